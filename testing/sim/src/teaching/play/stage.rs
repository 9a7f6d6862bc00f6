//! The run of a play: the birth of its cluster, and its acts.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use mds_cluster::{Quorums, RingMode};
use mds_exec::Watched;
use mds_node::api::{Request, RequestOptions};
use mds_types::IncarnationId;

use super::act::Act;
use super::address::{NODES_MAX, Play};
use super::programs;
use crate::random::Random;
use crate::runs::run::is_complete;
use crate::runs::{INIT_AGAIN_NS, PLAY_CLIENTS, World};
use crate::workloads::client::Workload;
use crate::world::event::{Asker, ClientEvent, Event as WorldEvent};
use crate::world::faults::{FaultConfig, MILLISECOND_NS, SECOND_NS, Traffic};
use crate::world::node::Process;
use crate::world::rings::{RingAct, RingConfig};
use crate::world::tape::event::{Event, What};
use crate::world::tape::wish::Wish;
use crate::world::tape::{Focus, Tape};
use crate::world::trace::Detail;
use crate::world::tuning::Tuning;

/// Nodes are named so that, of five, `cart` lies on 3, 1 and 5: what teaches can rely on it.
const NAMES_SEED: u64 = 30;

/// How far apart nodes are, microseconds.
const DELAY_US: (u64, u64) = (8_000, 14_000);

/// How far a client is from a node, nanoseconds.
const CLIENT_NS: (u64, u64) = (5 * MILLISECOND_NS, 8 * MILLISECOND_NS);

/// How long a sync of a disk takes, microseconds.
const SYNC_US: (u64, u64) = (3_000, 6_000);

/// A client waits for so long, nanoseconds: a little longer than a node tries.
pub(crate) const PATIENCE_NS: u64 = 2_500 * MILLISECOND_NS;

/// The cluster has to be born within this time, nanoseconds.
const BIRTH_NS_MAX: u64 = 30 * SECOND_NS;

/// Reads through each node before the play begins, so that it knows how fast the others are: else
/// its first reads would ask one replica too many.
const WARM_UP_READS: usize = 4;

/// A database has its first sequencer after this long, nanoseconds.
const FIRST_TAKEOVER_NS: u64 = 400 * MILLISECOND_NS;

/// A play begins so long after everybody has heard of a new epoch, nanoseconds.
const REST_NS: u64 = 60 * MILLISECOND_NS;

/// What has happened is told this often, nanoseconds of simulated time.
const TELL_EVERY_NS: u64 = 100 * MILLISECOND_NS;

/// A play that is performed.
pub(crate) struct Stage {
    pub(crate) world: World,
    asked: usize,
    /// Machines that have joined.
    joined: usize,
    cuts: BTreeSet<(usize, usize)>,
}

pub(super) fn perform(play: &Play, hear: &mut dyn FnMut(Event) -> ControlFlow<()>) {
    let mut stage = Stage::new(play);
    if let Err(error) = stage.be_born(play) {
        let what = What::Error { error };
        let _ = hear(Event { at: 0.0, what });
        return;
    }
    let mut opening = Vec::new();
    let sites = &stage.world.env.network.sites;
    let mut zones = Vec::from_iter((0..play.nodes).map(|node| sites.zone_of(node)));
    zones.retain(|zone| !zone.is_empty());
    stage.world.env.note(|tape| {
        tape.begin();
        opening = tape.opening(|cluster| {
            (cluster.seed, cluster.epoch_interval_ms) = (play.seed, play.epoch_interval_ms);
            let of_nodes = |(name, nodes): &(String, usize)| vec![name.clone(); *nodes];
            cluster.regions = play.regions.iter().flat_map(of_nodes).collect();
            cluster.zones.clone_from(&zones);
        });
    });
    let _ = opening.into_iter().try_for_each(&mut *hear).is_continue()
        && stage.go_on(play, hear).is_continue();
}

impl Stage {
    /// A cluster at rest, of which no events are told. Its clients are next to the nodes.
    pub(crate) fn for_workload(play: &Play, tuning: Tuning) -> Result<Stage, String> {
        let mut stage = Stage::new(play);
        stage.world.config.partition_count = tuning.partitions;
        let env = &mut stage.world.env;
        (env.tape, env.tuning, env.client_ns) = (None, Some(tuning), (0, 0));
        stage.be_born(play).map(|()| stage)
    }

    fn new(play: &Play) -> Stage {
        let random = Random::new(play.seed);
        let rings = RingConfig {
            is_looked_after: true,
            mode: RingMode::Operator,
            // As many as may ever come, whether they do or not: that changes nothing else.
            late: NODES_MAX - play.nodes,
            acts: 0,
            abort_ppm: 0,
        };
        let faults = FaultConfig {
            delay_us_min: DELAY_US.0,
            delay_us_max: DELAY_US.1,
            sync_us_min: SYNC_US.0,
            sync_us_max: SYNC_US.1,
            ..FaultConfig::none()
        };
        let mut world = World::new(
            &random,
            play.nodes,
            &rings,
            0,
            Workload::Anybody,
            faults,
            Detail::Nothing,
        );
        world.config = world.config.with_quorums(play.quorums.clone());
        world.env.scrubs = false;
        world.env.describe = None;
        world.env.client_ns = CLIENT_NS;
        // Messages are slow so that they can be watched, not because the nodes are far apart.
        world.env.ignored_round_trip = std::time::Duration::from_micros(2 * DELAY_US.1);
        let network = &mut world.env.network;
        network.conditions = play.conditions.clone();
        network.sites.zones = play.zones;
        for (site, (region, nodes)) in play.regions.iter().enumerate() {
            network.sites.regions.push(region.clone());
            network.sites.of_nodes.extend(vec![site; *nodes]);
            for other in 0..site {
                network
                    .sites
                    .set_round_trip(site, other, play.round_trip_ns);
            }
        }
        if play.votes {
            world.env.votes = true;
            world.env.watch.expect_votes();
        }
        let focus = Focus {
            // It is said when the cluster is born.
            from_ns: u64::MAX,
            to_ns: u64::MAX,
            keys: Some(play.keys()),
            layers: play.layers.clone(),
        };
        let mut tape = Tape::new(focus, world.config.partition_count);
        tape.database = play.database;
        tape.has_paxos = play.votes;
        world.env.tape = Some(Box::new(tape));
        for (node, machine) in world.machines.iter_mut().enumerate() {
            machine.name_first(name_of(node));
            machine.change_clock(|clock| clock.be_exact());
            machine.raise_epoch_every(play.epoch_interval_ms);
        }
        Stage {
            world,
            asked: 0,
            joined: 0,
            cuts: BTreeSet::new(),
        }
    }

    /// The cluster is formed, and comes to rest.
    fn be_born(&mut self, play: &Play) -> Result<(), String> {
        let world = &mut self.world;
        for node in 0..play.nodes {
            let at_ns = node as u64 * 10 * MILLISECOND_NS;
            world.env.at(at_ns, WorldEvent::Start { node });
        }
        let is_formed = |world: &World| {
            let mut processes = world.processes();
            processes.any(|process| process.view().config.is_some())
        };
        while world.env.now_ns < BIRTH_NS_MAX && !is_formed(world) {
            world.env.after(0, WorldEvent::Init { node: 0 });
            world.run(world.env.now_ns + INIT_AGAIN_NS, is_formed);
        }
        let is_ready = |process: &Process| {
            let view = process.view();
            view.raft.leader.is_some() && view.epoch.0 > 0
        };
        let is_born = |world: &World| is_complete(world) && world.processes().all(is_ready);
        if !world.run(BIRTH_NS_MAX, is_born) && world.env.violations.is_empty() {
            let seconds = BIRTH_NS_MAX / SECOND_NS;
            return Err(format!(
                "the cluster did not form within {seconds} s: links or disks are too slow, or \
                 too many packets are lost"
            ));
        }
        world.look_after_ring();
        for round in 0..WARM_UP_READS {
            for node in 0..play.nodes {
                let key = Bytes::from(format!("nothing {round}"));
                self.ask(play, node, &Wish::Get, &key);
            }
            self.world.run_for(60 * MILLISECOND_NS);
        }
        if play.database.is_some() {
            // The first replica writes alone, so it becomes the sequencer whatever the timing is.
            let key = Bytes::from("nothing");
            let mut replicas = Vec::new();
            (self.world.env).note(|tape| replicas = tape.replicas(&play.stored(&key)));
            let first = (replicas.first())
                .and_then(|number| number.checked_sub(1))
                .ok_or("the database has no replica")?;
            self.ask(play, first, &Wish::Delete, &key);
            self.world.run_for(FIRST_TAKEOVER_NS);
            // Every node learns which that is.
            for node in 0..play.nodes {
                self.ask(play, node, &Wish::Delete, &key);
            }
            self.world.run_for(FIRST_TAKEOVER_NS);
        }
        // It is quiet then for the longest time.
        let epoch = |world: &World| world.processes().map(|it| it.view().epoch.0).max();
        let before = epoch(&self.world);
        let is_next = |world: &World| {
            let mut processes = world.processes();
            processes.all(|process| Some(process.view().epoch.0) > before)
        };
        self.world
            .run(self.world.env.now_ns + BIRTH_NS_MAX, is_next);
        self.world.run_for(REST_NS);
        Ok(())
    }

    fn go_on(
        &mut self,
        play: &Play,
        hear: &mut dyn FnMut(Event) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let zero_ns = self.world.env.now_ns;
        for (at_ns, act) in &play.acts {
            if *at_ns > play.until_ns {
                break;
            }
            self.run_to(zero_ns + at_ns, hear)?;
            self.act(play, act);
        }
        self.run_to(zero_ns + play.until_ns, hear)?;
        let hash = format!("{:016x}", self.world.env.trace.hash());
        let mut end = None;
        self.world.env.note(|tape| end = Some(tape.end(hash)));
        end.into_iter().try_for_each(hear)
    }

    /// Lets things happen up to a moment, and tells of them meanwhile.
    fn run_to(
        &mut self,
        until_ns: u64,
        hear: &mut dyn FnMut(Event) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        while self.world.env.now_ns < until_ns {
            let next_ns = until_ns.min(self.world.env.now_ns + TELL_EVERY_NS);
            self.world.run(next_ns, |_| false);
            for broken in std::mem::take(&mut self.world.env.violations) {
                let (invariant, detail) = (broken.invariant, broken.detail);
                let env = &mut self.world.env;
                env.note(|tape| tape.is_broken(invariant, detail));
            }
            self.tell(hear)?;
        }
        ControlFlow::Continue(())
    }

    /// Tells what has happened.
    fn tell(&mut self, hear: &mut dyn FnMut(Event) -> ControlFlow<()>) -> ControlFlow<()> {
        let mut events = Vec::new();
        self.world.env.note(|tape| events = tape.take());
        events.into_iter().try_for_each(hear)
    }

    pub(crate) fn act(&mut self, play: &Play, act: &Act) {
        let world = &mut self.world;
        match *act {
            Act::Ask {
                node,
                ref wish,
                ref key,
            } => self.ask(play, node, wish, key),
            Act::Kill(node) => {
                if world.machines[node].process.is_some() {
                    world.machines[node].kill(&mut world.env);
                }
            }
            Act::Start(node) => world.start(node),
            Act::Freeze(node) => world.stand_still(node),
            Act::Thaw(node) => {
                let life = world.machines[node].life;
                world.resume(node, life);
            }
            Act::Cut(one, other) => {
                let (pair, pairs) = ends(one, other);
                if self.cuts.insert(pair) {
                    world.env.cut(Traffic::Everything, &pairs);
                }
            }
            Act::Mend(one, other) => {
                let (pair, pairs) = ends(one, other);
                if self.cuts.remove(&pair) {
                    world.env.mend(Traffic::Everything, &pairs);
                }
            }
            Act::Disk(node, by_ns) => world.env.slow_disk(node, by_ns),
            Act::Clock(node, by_us) => world.turn_clock(node, by_us),
            Act::Join => {
                let node = world.founders + self.joined;
                self.joined += 1;
                world.act_on_ring(RingAct::Join { node });
            }
            Act::Leave(node) => world.act_on_ring(RingAct::Leave { node }),
            Act::Quorum(replicas, read, write) => {
                let quorums = Quorums::of(replicas, read, write);
                world.act_on_ring(RingAct::Become { quorums });
            }
        }
    }

    /// A client asks a node, and waits for an answer for a while.
    fn ask(&mut self, play: &Play, node: usize, wish: &Wish, name: &Bytes) {
        self.asked += 1;
        let client = PLAY_CLIENTS + self.asked;
        let mut seen = Watched::Absent;
        self.world.env.note(|tape| {
            tape.wishes(client, play.stored(name), wish);
            if let Wish::Exec { watched, .. } = wish {
                seen = tape.last_read(node, play.stored(watched));
            }
        });
        let op = programs::op(play, wish, name, seen);
        let from = Asker { client, attempt: 1 };
        let options = RequestOptions::default();
        let env = &mut self.world.env;
        let delay_ns = env.some_ns(CLIENT_NS.0, CLIENT_NS.1);
        env.ask_node(delay_ns, node, from, Request { op, options });
        env.client_after(PATIENCE_NS, client, ClientEvent::Timeout { attempt: 1 });
    }
}

/// What a node is called. Where keys lie follows from that, so it is the same in all plays.
fn name_of(node: usize) -> IncarnationId {
    let mut random = Random::new(NAMES_SEED).part("name", node);
    IncarnationId(random.bits_128() | 1)
}

/// A link by its two ends, and both its directions.
fn ends(one: usize, other: usize) -> ((usize, usize), [(usize, usize); 2]) {
    let pair = (one.min(other), one.max(other));
    (pair, [pair, (pair.1, pair.0)])
}
