//! A small simulator: one event queue, one seed, N control parts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::FaultyDisk;
use mds_disk::datadir::{DataDir, Place};
use mds_raft::RaftTiming;
use mds_raft::exec::lock;
use mds_raft::state::{ClusterState, Quorums};
use mds_types::random::SplitMix64;
use mds_types::{
    ClusterConfig, ClusterId, FeatureLevel, IncarnationId, MemberInfo, NodeId, RequestId,
    RingStage, TopologyVersion,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::admin::{AdminError, AdminReply, AdminRequest, RingRequest};
use crate::config::{ControlConfig, ControlError, RingMode};
use crate::control::Control;
use crate::gossip::GossipTiming;
use crate::view::{ClusterView, MemberState, RaftRole};

pub(super) const MS: u64 = 1_000_000;
pub(super) const SECOND: u64 = 1_000 * MS;

/// Events at one instant of which it is a bug if they do not end.
const EVENTS_PER_INSTANT_MAX: u64 = 10_000;

enum Event {
    Turn {
        node: usize,
    },
    Datagram {
        to: usize,
        bytes: Bytes,
    },
    Message {
        to: usize,
        bytes: Bytes,
    },
    Synced {
        node: usize,
        life: u64,
    },
    /// The data core has drained what it began under older versions.
    Acked {
        node: usize,
        life: u64,
        version: TopologyVersion,
    },
    /// The data core holds what it gains.
    Ready {
        node: usize,
        life: u64,
        version: TopologyVersion,
    },
}

pub(super) struct Node {
    pub(super) disk: FaultyDisk,
    pub(super) control: Option<Control>,
    /// Why the last start or life ended, if it did not end by the test's hand.
    pub(super) died_of: Option<String>,
    pub(super) addr: String,
    pub(super) region: String,
    zone: String,
    /// Counts starts, so that what belongs to an earlier life is recognised.
    life: u64,
    next_turn: Option<u64>,
    syncing: bool,
    /// The agreed state that was last compared with the others', its cluster and its index.
    compared: Option<((ClusterId, u64), ClusterState)>,
    /// The version that the data core, played by the test, has drained for.
    drained: TopologyVersion,
    /// How far this node's physical clock is ahead, microseconds.
    pub(super) clock_ahead_us: u64,
    /// The features that the version which runs there knows.
    pub(super) knows: FeatureLevel,
    /// The level that its configuration holds the cluster at.
    pub(super) level_max: Option<FeatureLevel>,
    pub(super) admin: Vec<Result<AdminReply, AdminError>>,
    /// The messages that it gets, if they are kept.
    pub(super) heard: Option<Vec<Bytes>>,
}

pub(super) struct World {
    pub(super) now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    next_seq: u64,
    pub(super) rng: SplitMix64,
    pub(super) nodes: Vec<Node>,
    by_addr: BTreeMap<String, usize>,
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// What distance adds to a message from the first node to the second, nanoseconds.
    pub(super) delays: BTreeMap<(usize, usize), u64>,
    pub(super) loss_percent: u64,
    pub(super) epoch_interval_ms: Option<u64>,
    pub(super) ring_mode: RingMode,
    pub(super) wanted_quorums: Option<Quorums>,
    pub(super) awaits_approval: bool,
    /// Nodes whose data core neither drains nor gets ready.
    pub(super) stuck: BTreeSet<usize>,
    pub(super) snapshot_every: u64,
    /// How long a sync takes, at most.
    pub(super) sync_ns_max: u64,
    /// The seeds of the nodes that start from now on.
    pub(super) seeds: Vec<String>,
    /// What was applied up to an index is the same wherever it was applied.
    digests: BTreeMap<(ClusterId, u64), u64>,
    /// Copies of a single node write different logs, so their states are not compared.
    pub(super) has_copies_of_single_node: bool,
    trace: u64,
    events: u64,
}

impl World {
    /// `count` nodes with fresh disks, all started; the first two are the seeds.
    pub(super) fn new(seed: u64, count: usize) -> World {
        let mut world = World {
            now: SECOND,
            queue: BTreeMap::new(),
            next_seq: 0,
            rng: SplitMix64::new(seed),
            nodes: Vec::new(),
            by_addr: BTreeMap::new(),
            cut: BTreeSet::new(),
            delays: BTreeMap::new(),
            loss_percent: 2,
            epoch_interval_ms: None,
            ring_mode: RingMode::Operator,
            wanted_quorums: None,
            awaits_approval: false,
            stuck: BTreeSet::new(),
            snapshot_every: 40,
            sync_ns_max: 8 * MS,
            seeds: vec!["node-0:1".to_owned(), "node-1:1".to_owned()],
            digests: BTreeMap::new(),
            has_copies_of_single_node: false,
            trace: seed,
            events: 0,
        };
        for _ in 0..count {
            world.add_node();
        }
        world
    }

    /// One more node with a fresh disk, started.
    pub(super) fn add_node(&mut self) -> usize {
        let seed = self.rng.draw();
        let node = self.add_stopped(FaultyDisk::new(seed));
        self.start(node);
        node
    }

    pub(super) fn add_stopped(&mut self, disk: FaultyDisk) -> usize {
        let node = self.nodes.len();
        let addr = format!("node-{node}:1");
        self.by_addr.insert(addr.clone(), node);
        self.nodes.push(Node {
            disk,
            control: None,
            died_of: None,
            heard: None,
            addr,
            region: String::new(),
            zone: format!("zone-{}", node % 3),
            life: 0,
            next_turn: None,
            syncing: false,
            compared: None,
            drained: TopologyVersion(0),
            clock_ahead_us: 0,
            knows: FeatureLevel::KNOWN,
            level_max: None,
            admin: Vec::new(),
        });
        node
    }

    fn open(&mut self, node: usize) -> Result<Control, String> {
        let seed = self.rng.draw();
        let fresh = IncarnationId(self.rng.next_u128());
        let config = self.config(node, seed);
        let disk = Arc::new(self.nodes[node].disk.clone());
        let home = DataDir::open_or_create(disk.clone(), "memory", fresh)
            .map_err(|error| error.to_string())?;
        let place = Place {
            address: config.info.peer_addr.clone(),
            listens: config.info.peer_addr.clone(),
            ..Place::default()
        };
        home.check_place(&place)
            .map_err(|error| error.to_string())?;
        home.note_place(&place).map_err(|error| error.to_string())?;
        let boot = home.next_boot().map_err(|error| error.to_string())?;
        let mut control = Control::open(disk, home, boot, config, self.now)
            .map_err(|error: ControlError| error.to_string())?;
        control.know(self.nodes[node].knows);
        if let Some(max) = self.nodes[node].level_max {
            control.hold_level(max);
        }
        Ok(control)
    }

    fn config(&self, node: usize, seed: u64) -> ControlConfig {
        let node = &self.nodes[node];
        ControlConfig {
            info: MemberInfo {
                name: name_at(&node.addr),
                peer_addr: node.addr.clone(),
                region: node.region.clone(),
                zone: node.zone.clone(),
                weight: 100,
                ..MemberInfo::default()
            },
            seeds: self.seeds.clone(),
            raft: RaftTiming {
                snapshot_every_entries: self.snapshot_every,
                ..RaftTiming::default()
            },
            gossip: GossipTiming::default(),
            epoch_interval_ms: self.epoch_interval_ms,
            seed,
            auto_add_members: true,
            ring_mode: self.ring_mode,
            wanted_quorums: self.wanted_quorums.clone(),
            awaits_approval: self.awaits_approval,
        }
    }

    /// Starts a stopped node. If it cannot start, it stays stopped and `died_of` says why.
    pub(super) fn start(&mut self, node: usize) {
        assert!(self.nodes[node].control.is_none(), "it runs");
        let opened = self.open(node);
        let entry = &mut self.nodes[node];
        entry.life += 1;
        entry.next_turn = None;
        entry.syncing = false;
        entry.drained = TopologyVersion(0);
        entry.died_of = None;
        match opened {
            Ok(control) => {
                entry.control = Some(control);
                self.after(node);
            }
            Err(reason) => entry.died_of = Some(reason),
        }
    }

    /// Kill, with or without a loss of power.
    pub(super) fn crash(&mut self, node: usize, lose_power: bool) {
        if let Some(control) = self.nodes[node].control.take() {
            control.kill();
        }
        if lose_power {
            self.nodes[node].disk.crash();
        } else {
            self.nodes[node].disk.process_crash();
        }
    }

    /// A node goes in peace: what it has to say leaves before its process ends.
    pub(super) fn leave(&mut self, node: usize) {
        let now = self.now;
        if let Some(control) = &mut self.nodes[node].control {
            control.leave(now);
            self.after(node);
        }
        self.crash(node, false);
    }

    pub(super) fn restart(&mut self, node: usize) {
        self.crash(node, true);
        self.start(node);
    }

    /// A stopped node's directory is lost, and it starts on an empty one, at the same address.
    pub(super) fn wipe(&mut self, node: usize) {
        self.nodes[node].disk = FaultyDisk::new(self.rng.draw());
        self.start(node);
    }

    /// A stopped node gets a new address.
    pub(super) fn rename(&mut self, node: usize) {
        self.take_name(node, node);
    }

    /// A stopped node gets a new address, and the name of another.
    pub(super) fn take_name(&mut self, node: usize, other: usize) {
        let addr = format!("node-{other}-at-{}:1", self.now / MS);
        let old = std::mem::replace(&mut self.nodes[node].addr, addr.clone());
        self.by_addr.remove(&old);
        self.by_addr.insert(addr, node);
    }

    pub(super) fn cut_off(&mut self, one: usize) {
        for other in 0..self.nodes.len() {
            if other != one {
                self.cut.insert((one, other));
                self.cut.insert((other, one));
            }
        }
    }

    /// Cuts the network between these nodes and all others.
    pub(super) fn split(&mut self, one_side: &[usize]) {
        for other in (0..self.nodes.len()).filter(|node| !one_side.contains(node)) {
            for one in one_side {
                self.cut.insert((*one, other));
                self.cut.insert((other, *one));
            }
        }
    }

    /// These messages reach a node now, whatever is cut.
    pub(super) fn deliver(&mut self, node: usize, messages: &[Bytes]) {
        let control = self.nodes[node].control.as_mut().expect("it runs");
        for bytes in messages {
            control.on_message(self.now, bytes.clone());
        }
        self.after(node);
    }

    pub(super) fn heal(&mut self) {
        self.cut.clear();
    }

    pub(super) fn init(&mut self, node: usize, expected_nodes: usize) {
        self.init_with(node, expected_nodes, ClusterConfig::default());
    }

    pub(super) fn init_with(&mut self, node: usize, expected_nodes: usize, config: ClusterConfig) {
        let request = AdminRequest::Init {
            config,
            expected_nodes,
        };
        self.administer(node, request);
    }

    pub(super) fn administer(&mut self, node: usize, request: AdminRequest) {
        let now = self.now;
        if let Some(control) = &mut self.nodes[node].control {
            control.on_admin(now, 1, request);
            self.after(node);
        }
    }

    pub(super) fn control(&self, node: usize) -> &Control {
        self.nodes[node].control.as_ref().expect("the node runs")
    }

    pub(super) fn view(&self, node: usize) -> &ClusterView {
        self.control(node).view()
    }

    pub(super) fn id(&self, node: usize) -> NodeId {
        self.view(node).me
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|node| self.nodes[*node].control.is_some())
            .collect()
    }

    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |node: &usize| self.view(*node).raft.role == RaftRole::Leader;
        // A leader that is cut off does not know yet that it leads nobody.
        self.running()
            .into_iter()
            .filter(leads)
            .max_by_key(|node| self.view(*node).raft.term)
    }

    pub(super) fn clusters(&self) -> BTreeSet<ClusterId> {
        self.running()
            .into_iter()
            .map(|node| self.view(node).cluster)
            .filter(|cluster| !cluster.is_none())
            .collect()
    }

    /// All running nodes have the same agreed state.
    pub(super) fn agree(&self) -> bool {
        let mut states = self.running().into_iter().map(|node| {
            let view = self.view(node);
            (
                &view.members,
                &view.rings,
                &view.floors,
                view.epoch,
                view.cluster,
            )
        });
        let first = states.next();
        states.all(|state| Some(state) == first)
    }

    pub(super) fn standing_is(&self, standing: &MemberState, nodes: &[usize]) -> bool {
        nodes
            .iter()
            .all(|node| self.view(*node).standing == *standing)
    }

    /// Runs until `done`, at most for `limit` nanoseconds. Returns how long it took.
    #[track_caller]
    pub(super) fn run_until(&mut self, limit: u64, done: impl Fn(&World) -> bool) -> u64 {
        let start = self.now;
        while !done(self) {
            let waited = self.now - start;
            assert!(
                waited <= limit,
                "not within {} ms:\n{}",
                limit / MS,
                self.describe()
            );
            self.step();
        }
        self.now - start
    }

    pub(super) fn run_for(&mut self, duration: u64) {
        let end = self.now + duration;
        while self
            .queue
            .keys()
            .next()
            .is_some_and(|(time, _)| *time <= end)
        {
            self.step();
        }
        self.now = end;
    }

    fn step(&mut self) {
        let Some(((time, _), event)) = self.queue.pop_first() else {
            // Nothing is alive any more: only the test can change that.
            self.now += 10 * MS;
            return;
        };
        self.events = if time > self.now { 0 } else { self.events + 1 };
        assert!(self.events < EVENTS_PER_INSTANT_MAX, "time stands still");
        self.now = self.now.max(time);
        match event {
            Event::Turn { node } => {
                if self.nodes[node].next_turn == Some(time) {
                    self.nodes[node].next_turn = None;
                    self.note(&[1, node as u8]);
                    self.after(node);
                }
            }
            Event::Datagram { to, bytes } => {
                self.note(&bytes);
                let now = self.now;
                if let Some(control) = &mut self.nodes[to].control {
                    control.on_datagram(now, &bytes);
                    self.after(to);
                }
            }
            Event::Message { to, bytes } => {
                self.note(&bytes);
                if let Some(heard) = &mut self.nodes[to].heard {
                    heard.push(bytes.clone());
                }
                let now = self.now;
                if let Some(control) = &mut self.nodes[to].control {
                    control.on_message(now, bytes);
                    self.after(to);
                }
            }
            Event::Acked {
                node,
                life,
                version,
            } => {
                if let Some(control) = self.control_of(node, life) {
                    control.on_acked(version);
                    self.after(node);
                }
            }
            Event::Ready {
                node,
                life,
                version,
            } => {
                if let Some(control) = self.control_of(node, life) {
                    control.on_ready(version);
                    self.after(node);
                }
            }
            Event::Synced { node, life } => {
                let now = self.now;
                let entry = &mut self.nodes[node];
                if entry.life == life
                    && let Some(control) = &mut entry.control
                {
                    entry.syncing = false;
                    // A failure shows in the outputs.
                    let _ = control.sync_storage(now);
                    self.after(node);
                }
            }
        }
    }

    fn control_of(&mut self, node: usize, life: u64) -> Option<&mut Control> {
        let entry = &mut self.nodes[node];
        entry.control.as_mut().filter(|_| entry.life == life)
    }

    /// What a data core does when the rings change: it drains, it streams.
    fn play_core(&mut self, node: usize) {
        if self.stuck.contains(&node) {
            return;
        }
        let view = self.control(node).view().clone();
        let rings = &view.rings;
        if rings.version <= self.nodes[node].drained || view.raft.role == RaftRole::None {
            return;
        }
        self.nodes[node].drained = rings.version;
        let (life, version) = (self.nodes[node].life, rings.version);
        let at = self.now + self.between(MS, 80 * MS);
        self.schedule(
            at,
            Event::Acked {
                node,
                life,
                version,
            },
        );
        let gains = rings
            .next
            .as_ref()
            .is_some_and(|ring| ring.topology.member(view.me).is_some());
        if rings.stage == RingStage::Stream && gains {
            let at = self.now + self.between(50 * MS, 500 * MS);
            self.schedule(
                at,
                Event::Ready {
                    node,
                    life,
                    version,
                },
            );
        }
    }

    /// Lets a core that was stuck go on.
    pub(super) fn unstick(&mut self, node: usize) {
        self.stuck.remove(&node);
        self.nodes[node].drained = TopologyVersion(0);
        self.after(node);
    }

    /// Asks a node for a change of the ring.
    pub(super) fn ask(&mut self, node: usize, request: u128, ask: RingRequest) {
        let now = self.now;
        let request = AdminRequest::Ring {
            request: RequestId(request),
            ask,
        };
        if let Some(control) = &mut self.nodes[node].control {
            control.on_admin(now, 2, request);
            self.after(node);
        }
    }

    /// Asks a node to form the cluster anew without `lost`, or what that would come to.
    pub(super) fn reform(&mut self, node: usize, lost: Option<BTreeSet<NodeId>>) {
        let now = self.now;
        if let Some(control) = &mut self.nodes[node].control {
            control.on_admin(now, 3, AdminRequest::Reform { lost });
            self.after(node);
        }
    }

    /// A turn, and what comes of it.
    fn after(&mut self, node: usize) {
        let now = self.now;
        let entry = &mut self.nodes[node];
        let Some(control) = &mut entry.control else {
            return;
        };
        control.turn(now, now / 1_000 + entry.clock_ahead_us);
        let outputs = control.outputs();
        let deadline = control.next_deadline();
        entry
            .admin
            .extend(outputs.admin.into_iter().map(|(_, answer)| answer));
        if let Some(reason) = outputs.fatal {
            entry.died_of = Some(reason);
            entry.control = None;
            return;
        }
        if !self.has_copies_of_single_node {
            self.check_agreement(node);
        }
        self.play_core(node);
        for (addr, bytes) in outputs.datagrams {
            self.transmit(node, &addr, bytes, true);
        }
        for (_, addr, bytes) in outputs.messages {
            self.transmit(node, &addr, bytes, false);
        }
        if self.view(node).standing.goes_over() {
            // Its process begins again, as a real one does.
            self.crash(node, false);
            return self.start(node);
        }
        if outputs.wants_sync && !self.nodes[node].syncing {
            self.nodes[node].syncing = true;
            let life = self.nodes[node].life;
            let limit = self.sync_ns_max;
            let at = self.now + self.between(MS, limit);
            self.schedule(at, Event::Synced { node, life });
        }
        if let Some(deadline) = deadline {
            let at = deadline.max(self.now);
            if self.nodes[node]
                .next_turn
                .is_none_or(|planned| at < planned)
            {
                self.nodes[node].next_turn = Some(at);
                self.schedule(at, Event::Turn { node });
            }
        }
    }

    fn transmit(&mut self, from: usize, addr: &str, bytes: Bytes, datagram: bool) {
        let Some(&to) = self.by_addr.get(addr) else {
            return;
        };
        if self.cut.contains(&(from, to)) || self.rng.draw() % 100 < self.loss_percent {
            return;
        }
        let copies = if self.rng.draw() % 100 < self.loss_percent {
            2
        } else {
            1
        };
        let delay = self.delays.get(&(from, to)).copied().unwrap_or(0);
        for _ in 0..copies {
            let at = self.now + delay + self.between(MS / 5, 3 * MS);
            let bytes = bytes.clone();
            let event = if datagram {
                Event::Datagram { to, bytes }
            } else {
                Event::Message { to, bytes }
            };
            self.schedule(at, event);
        }
    }

    pub(super) fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.rng.draw() % (high - low)
    }

    fn schedule(&mut self, at: u64, event: Event) {
        self.next_seq += 1;
        self.queue.insert((at, self.next_seq), event);
    }

    /// A state is compared with what others had at the same index; again only once it has changed,
    /// for to encode it is dear.
    fn check_agreement(&mut self, node: usize) {
        let Some(applied) = self.control(node).local.consensus.applied() else {
            return;
        };
        let cluster = self.view(node).cluster;
        let applied = lock(&applied);
        let Some(last) = applied.last else { return };
        let compared = &mut self.nodes[node].compared;
        let is_known = |(key, state): &((ClusterId, u64), ClusterState)| {
            *key == (cluster, last.index) && *state == applied.state
        };
        if compared.as_ref().is_some_and(is_known) {
            return;
        }
        *compared = Some(((cluster, last.index), applied.state.clone()));
        let digest = xxh3_64_with_seed(&applied.state.encode().unwrap(), last.index);
        let agreed = *self.digests.entry((cluster, last.index)).or_insert(digest);
        assert_eq!(
            agreed, digest,
            "node {node} differs at entry {}",
            last.index
        );
    }

    fn note(&mut self, bytes: &[u8]) {
        self.trace = xxh3_64_with_seed(bytes, self.trace ^ self.now);
    }

    /// Differs when anything happened differently.
    pub(super) fn trace(&self) -> u64 {
        self.trace
    }

    pub(super) fn describe(&self) -> String {
        let mut text = format!("at {} ms\n", self.now / MS);
        for (node, entry) in self.nodes.iter().enumerate() {
            match &entry.control {
                None => text += &format!("  {node}: down, {:?}\n", entry.died_of),
                Some(control) => {
                    let view = control.view();
                    let alive = view.peers.values().filter(|peer| peer.alive).count();
                    text += &format!(
                        "  {node}: {} boot {} {:?} of {} {:?} leader {:?} term {} applied {} \
                        voters {} members {} peers {}/{} epoch {} {:?} {:?}\n",
                        view.me,
                        view.my_boot,
                        view.standing,
                        view.cluster,
                        view.raft.role,
                        view.raft.leader,
                        view.raft.term,
                        view.raft.applied,
                        view.raft.voters.len(),
                        view.members.len(),
                        alive,
                        view.peers.len(),
                        view.epoch,
                        view.transition,
                        control.counters(),
                    );
                }
            }
        }
        text
    }
}

/// A world with a cluster of `count` nodes, all active.
#[track_caller]
pub(super) fn born(seed: u64, count: usize) -> World {
    let mut world = World::new(seed, count);
    gather(&mut world);
    world.init(0, count);
    let all: Vec<usize> = (0..count).collect();
    world.run_until(10 * SECOND, |world| {
        world.standing_is(&MemberState::Active, &all) && world.agree()
    });
    world
}

/// Waits until every running node sees every other.
#[track_caller]
pub(super) fn gather(world: &mut World) {
    world.run_until(15 * SECOND, |world| {
        let running = world.running();
        running.iter().all(|node| {
            let view = world.view(*node);
            view.peers.values().filter(|peer| peer.alive).count() + 1 == running.len()
        })
    });
}

/// A copy that was taken while its node was stopped in order.
pub(super) fn copy_of(disk: &FaultyDisk) -> FaultyDisk {
    let copy = copy_in_use(disk);
    mds_disk::datadir::note_closed(&copy).unwrap();
    copy
}

/// The same bytes on another disk.
pub(super) fn copy_in_use(disk: &FaultyDisk) -> FaultyDisk {
    use mds_disk::Disk;
    let copy = FaultyDisk::new(77);
    for (path, _) in disk.files() {
        if let Some((dir, _)) = path.rsplit_once('/') {
            copy.create_dir(dir).unwrap();
            copy.sync_dir("").unwrap();
        }
        let mut file = copy.create(&path).unwrap();
        file.append(&disk.read(&path).unwrap()).unwrap();
        file.sync().unwrap();
        copy.sync_dir(path.rsplit_once('/').map_or("", |(dir, _)| dir))
            .unwrap();
    }
    copy
}

/// A host keeps its name when it gets a new address.
fn name_at(addr: &str) -> String {
    let host = addr.trim_end_matches(":1");
    host.split("-at-").next().unwrap_or(host).to_owned()
}
