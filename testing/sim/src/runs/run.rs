//! One run: a cluster is born, suffers, heals, and is examined. All of it follows from the seed.
//!
//! 1. **Birth**: three nodes start on empty disks, find each other by gossip, and an administrator
//!    forms the cluster.
//! 2. **Faults**: clients work while the schedule of the seed does its worst. Safety is watched.
//! 3. **Healing**: all faults end. Within bounds of simulated time clients must get on, hints must
//!    drain, and the replicas must become equal. Then the oracle looks at everything.

mod availability;
mod healing;
pub(crate) mod health;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

use mds_cluster::{MemberStage, MemberState};
use mds_types::NodeId;

use crate::checks::exemptions::Exemption;
use crate::checks::oracle::Violation;
use crate::random::Random;
use crate::runs::programs::{archive, redis_replica, stray_writes};
use crate::runs::progress::LinkTrial;
use crate::runs::recipes::{self, Destroyed};
use crate::runs::regions;
use crate::runs::swarm::{self, Swarm};
use crate::runs::{INIT_AGAIN_NS, World};
use crate::runs::{progress, redis};
use crate::workloads::client::Workload;
use crate::world::deployment::{Deployment, Trial};
use crate::world::event::Event;
use crate::world::faults::{
    Action, Counts, FaultConfig, LongFault, MILLISECOND_NS, SECOND_NS, Schedule, draw_schedule,
};
use crate::world::feature::Feature;
use crate::world::node::Process;
use crate::world::regions::{Layout, RegionTrial};
use crate::world::rings::RingConfig;
use crate::world::tape::{self, Focus, Tape};
use crate::world::trace::Detail;
pub(crate) use healing::{RING_ENDS, RING_NS_MAX, bounded, heal};

/// The cluster has to be born and complete within this time, nanoseconds.
const BIRTH_NS_MAX: u64 = 30 * SECOND_NS;

/// A machine loses its power while the cluster is born in one of so many cases.
const BIRTH_CRASH_ONE_IN: u64 = 6;

/// Keys have one writer each in one of so many runs.
const ONE_WRITER_ONE_IN: u64 = 5;

/// The nodes run without Paxos in one of so many runs.
const NO_PAXOS_ONE_IN: u64 = 4;

/// Nodes do not scrub in one of so many runs.
const UNSCRUBBED_ONE_IN: u64 = 3;

/// A disk is damaged in one of so many runs that allow it.
const DAMAGE_ONE_IN: u64 = 4;

/// No backups are taken in one of so many runs.
const WITHOUT_BACKUPS_ONE_IN: u64 = 2;

/// In one of so many runs with backups, a second client writes them to files.
const FILES_ONE_IN: u64 = 2;

/// The faults of a run that always has damage last long enough for most of its repair.
const DAMAGE_FAULTS_NS_MIN: u64 = 10 * SECOND_NS;

/// The faults last this much longer in several regions, where each step takes longer.
const REGION_FAULTS_NS: u64 = 4 * SECOND_NS;

/// How a run is made.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed draws the features of the run, which decide most of the other settings. None: the
    /// run is a preset.
    pub swarm: Option<Swarm>,
    /// Nodes of the cluster. None: three, or five in a share of the runs.
    pub nodes: Option<usize>,
    /// The nodes are dealt over this many zones. None: they have no zones.
    pub zones: Option<usize>,
    /// Clients that work at a time.
    pub clients: usize,
    /// How clients share the keys. None: as anybody likes, or one writer per key in a share of the
    /// runs.
    pub workload: Option<Workload>,
    /// How long the faults last, nanoseconds of simulated time.
    pub faults_ns: u64,
    /// Large faults, written by hand, counted from the moment when the clients begin. None: drawn
    /// from the seed.
    pub schedule: Option<Schedule>,
    /// A fault that shapes the whole run. None: drawn from the seed, unless there is a schedule,
    /// the clients speak RESP, or health is checked.
    pub long_fault: Option<LongFault>,
    /// Rates of small faults. None: drawn from the seed.
    pub faults: Option<FaultConfig>,
    /// How the ring changes. None: drawn from the seed.
    pub rings: Option<RingConfig>,
    /// Whether the leader looks after a ring that is drawn. None: in a share of the runs.
    pub is_auto: Option<bool>,
    /// Machines may lose their power while the cluster is born.
    pub is_birth_hard: bool,
    /// Which large faults of the schedule happen, by their number. None: all.
    pub keep: Option<BTreeSet<usize>>,
    /// Nodes know votes, and some clients count. None: in most of the runs.
    pub votes: Option<bool>,
    /// The clients speak RESP to the front-end, instead of submitting requests to the core.
    pub is_resp: bool,
    /// The configuration of the cluster is drawn, and this happens to it. None: N is 3 at first,
    /// and all nodes have the same settings.
    pub trial: Option<Trial>,
    /// With [`Trial::OneSickNode`]: three equal nodes meet this, and no sick node.
    pub link_trial: Option<LinkTrial>,
    /// The cluster is in several regions, which are drawn, and this happens to it.
    pub regions: Option<RegionTrial>,
    /// A node's store is damaged for good. None: in a share of the runs that draw their faults.
    pub has_damage: Option<bool>,
    /// The damage is that a part of the store goes back in time.
    pub has_rollback: bool,
    /// After the faults, Redis clients use a cache with values of mixed sizes while its replicas
    /// leave and return.
    pub has_mixed_cache: bool,
    /// After the faults, Redis clients fill a database that evicts only keys with a TTL.
    pub has_volatile_cache: bool,
    /// Nodes assess the health of the cluster again and again, and that is checked.
    pub checks_health: bool,
    /// Clients take backups, and these are checked. Beside Redis clients there may be an import.
    /// None: in a share of the runs whose schedule is drawn.
    pub backups: Option<bool>,
    /// In their place, three continuous backups run side by side, each at its own pace.
    pub has_followers: bool,
    /// At the end this is destroyed, and the administrator follows the manual.
    pub recipe: Option<Destroyed>,
    /// How much of the run is written down.
    pub detail: Detail,
    /// What of it is told to programs.
    pub focus: Option<Focus>,
}

impl Settings {
    /// Whether the seed chooses the long fault.
    pub(crate) fn draws_long_fault(&self) -> bool {
        self.long_fault.is_none() && self.schedule.is_none() && !self.is_resp && !self.checks_health
    }

    /// The seed switches each feature on or off, as far as `swarm` leaves that open.
    pub fn of_swarm(swarm: Swarm) -> Settings {
        Settings {
            swarm: Some(swarm),
            ..Settings::default()
        }
    }

    /// Redis clients work, on three to five nodes. Such a run is shorter, with denser races.
    pub fn resp() -> Settings {
        Settings {
            is_resp: true,
            votes: Some(true),
            faults_ns: 5 * SECOND_NS,
            is_birth_hard: false,
            ..Settings::default()
        }
    }

    /// Redis clients work on a cluster whose configuration is drawn.
    pub fn drawn(trial: Trial) -> Settings {
        Settings {
            trial: Some(trial),
            faults: (trial == Trial::OneSickNode).then(FaultConfig::none),
            has_damage: Some(false),
            backups: Some(false),
            ..Settings::resp()
        }
    }

    /// Health is checked, for longer than usual: nodes take seconds to notice some faults. All
    /// nodes are of this version, so that they can ask each other.
    pub fn checking_health() -> Settings {
        Settings {
            checks_health: true,
            faults_ns: 20 * SECOND_NS,
            votes: Some(true),
            ..Settings::default()
        }
    }

    /// These settings, for a cluster in several regions.
    #[must_use]
    pub fn in_regions(self, trial: RegionTrial) -> Settings {
        let is_good = trial == RegionTrial::CutOff;
        Settings {
            regions: Some(trial),
            clients: 7,
            workload: Some(Workload::Anybody),
            faults_ns: self.faults_ns + REGION_FAULTS_NS,
            long_fault: Some(LongFault::None),
            faults: is_good.then(FaultConfig::none),
            is_birth_hard: self.is_birth_hard && !is_good,
            votes: Some(true),
            has_damage: Some(false),
            backups: Some(false),
            ..self
        }
    }

    /// These settings, with a node's store damaged in every run.
    #[must_use]
    pub fn damaging(self) -> Settings {
        Settings {
            has_damage: Some(true),
            faults_ns: self.faults_ns.max(DAMAGE_FAULTS_NS_MIN),
            votes: Some(true),
            is_auto: Some(false),
            long_fault: Some(LongFault::None),
            ..self
        }
    }

    /// These settings, with nothing but a disaster and the manual's recipe for it.
    #[must_use]
    pub fn only_destroying(self, destroyed: Destroyed) -> Settings {
        Settings {
            recipe: Some(destroyed),
            is_resp: true,
            votes: Some(true),
            faults_ns: SECOND_NS / 2,
            schedule: Some(Schedule::new()),
            faults: Some(FaultConfig::none()),
            is_birth_hard: false,
            backups: Some(false),
            ..self
        }
    }

    /// Nothing goes wrong: a good network, good disks, an empty schedule.
    pub fn in_peace() -> Settings {
        Settings {
            schedule: Some(Schedule::new()),
            faults: Some(FaultConfig::none()),
            rings: Some(RingConfig::none()),
            is_birth_hard: false,
            ..Settings::default()
        }
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            swarm: None,
            nodes: None,
            zones: None,
            clients: 5,
            workload: None,
            faults_ns: 12 * SECOND_NS,
            schedule: None,
            long_fault: None,
            faults: None,
            rings: None,
            is_auto: None,
            is_birth_hard: true,
            keep: None,
            votes: None,
            is_resp: false,
            trial: None,
            link_trial: None,
            regions: None,
            checks_health: false,
            has_damage: None,
            has_rollback: false,
            has_mixed_cache: false,
            has_volatile_cache: false,
            backups: None,
            has_followers: false,
            recipe: None,
            detail: Detail::Nothing,
            focus: None,
        }
    }
}

/// What a run came to.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The seed: the run can be had again from it.
    pub seed: u64,
    /// Equal for equal runs.
    pub trace_hash: u64,
    /// Events that the world handled.
    pub events: u64,
    /// Operations of clients, by how they ended.
    pub endings: BTreeMap<&'static str, usize>,
    /// Writes that were acknowledged.
    pub acknowledged: usize,
    /// Faults that happened, by name.
    pub faults: Counts,
    /// What the nodes came to do, by name.
    pub reached: Counts,
    /// How often each exemption of the checks was used.
    pub exemptions: BTreeMap<Exemption, u64>,
    /// How long the run lasted, nanoseconds of simulated time.
    pub sim_ns: u64,
    /// Large faults in the schedule, whether they happened or not.
    pub scheduled: usize,
    /// What was broken. Empty: the run passed.
    pub violations: Vec<Violation>,
    /// The timeline, as far as it was kept.
    pub lines: Vec<String>,
    /// What was asked to be told.
    pub told: Vec<tape::event::Event>,
}

/// Makes the run of a seed. A panic anywhere in it is a violation like any other.
pub fn run(seed: u64, settings: &Settings) -> Report {
    count_panics();
    let before = PANICS.get();
    let caught = catch_unwind(AssertUnwindSafe(|| live(seed, settings)));
    let mut report = caught.unwrap_or_else(|_| Report {
        seed,
        ..Report::default()
    });
    if PANICS.get() > before {
        let detail = "the run panicked: see the message on standard error".to_owned();
        let at_ns = report.sim_ns;
        report.violations.push(Violation {
            at_ns,
            invariant: "nothing panics",
            detail,
        });
    }
    report
}

thread_local! {
    /// Panics on this thread, those that were caught on the way included.
    static PANICS: Cell<u64> = const { Cell::new(0) };
}

fn count_panics() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            PANICS.set(PANICS.get() + 1);
            before(info);
        }));
    });
}

fn live(seed: u64, settings: &Settings) -> Report {
    let random = Random::new(seed);
    let features = settings.swarm.map(|swarm| swarm.draw(seed));
    let of_features = features.map(|features| swarm::settings(features, &random, settings));
    let settings = of_features.as_ref().unwrap_or(settings);
    let drawn_faults = FaultConfig::draw(&mut random.part("rates", 0));
    let faults = settings.faults.clone().unwrap_or(drawn_faults);
    let drawn_rings = RingConfig::draw(&mut random.part("rings", 0));
    let drawn_rings = drawn_rings.in_drawn_mode(&mut random.part("ring mode", 0), settings.is_auto);
    let deployment = settings.trial.map(|trial| match settings.link_trial {
        Some(_) => Deployment::of_three_equal_nodes(trial),
        None => Deployment::draw(&random, trial),
    });
    let drawn_rings = deployment.as_ref().map_or(drawn_rings, Deployment::rings);
    let layout = settings.regions.map(|it| Layout::draw(&random, it));
    let drawn_rings = layout.as_ref().map_or(drawn_rings, Layout::rings);
    let cluster = features.map(|features| swarm::cluster::Cluster::draw(features, &random));
    let (deployment, layout, drawn_rings) = match cluster {
        Some(cluster) => (Some(cluster.deployment), cluster.layout, cluster.rings),
        None => (deployment, layout, drawn_rings),
    };
    // Five: more than replicas, so that no node holds everything.
    let drawn = match random.part("nodes", 0).below(4) {
        _ if settings.is_resp => redis::draw_nodes(&random),
        0 => 5,
        _ => 3,
    };
    let drawn = deployment.as_ref().map_or(drawn, |it| it.founders);
    let drawn = layout.as_ref().map_or(drawn, Layout::founders);
    let workload = match random.part("workload", 0).below(ONE_WRITER_ONE_IN) {
        0 => Workload::OneWriterPerKey,
        _ => Workload::Anybody,
    };
    let is_without_paxos = random.part("votes", 0).below(NO_PAXOS_ONE_IN) == 0;
    let (nodes, votes) = (
        settings.nodes.unwrap_or(drawn),
        settings.votes.unwrap_or(!is_without_paxos),
    );
    let is_drawn = settings.long_fault.is_none() && settings.schedule.is_none();
    let settings = &with_long_fault(settings, &random, nodes, votes);
    let rings = settings.rings.clone().unwrap_or(drawn_rings);
    let mut world = World::new(
        &random,
        nodes,
        &rings,
        settings.clients,
        settings.workload.unwrap_or(workload),
        faults,
        settings.detail,
    );
    if settings.recipe == Some(Destroyed::Zone) {
        // Every node of the zone has partitions to lose.
        let count = &mut world.config.partition_count;
        *count = (nodes as u16).next_power_of_two().max(*count);
    }
    if let Some(focus) = &settings.focus {
        let mut tape = Tape::new(focus.clone(), world.config.partition_count);
        tape.has_paxos = votes;
        world.env.tape = Some(Box::new(tape));
    }
    if let Some(features) = features {
        world.env.line(|| format!("features: {features}"));
    }
    world.env.features = features;
    world.env.network.sites.zones = settings.zones;
    world.env.scrubs = random.part("scrubs", 0).below(UNSCRUBBED_ONE_IN) != 0;
    world.env.has_small_backlogs = random.part("backlogs", 0).below(2) == 0;
    let mut sizes = random.part("copies", 0);
    if sizes.below(2) == 0 {
        world.env.copies.page_bytes = 128 << sizes.below(4);
        world.env.copies.checkpoint_pages = 1 << sizes.below(3);
        world.env.copies.run_pages = 1 << sizes.below(4);
    }
    let is_short = matches!(settings.long_fault, None | Some(LongFault::None));
    let may_damage = is_drawn && is_short && votes && !rings.is_auto() && !settings.checks_health;
    let is_damaged = may_damage && random.part("damage", 0).below(DAMAGE_ONE_IN) == 0;
    world.env.repairs.are_drawn = settings.has_damage.unwrap_or(is_damaged);
    world.env.repairs.is_rollback = settings.has_rollback;
    prepare_for_long_fault(&mut world, settings.long_fault);
    if votes {
        world.env.votes = true;
        world.env.watch.expect_votes();
    }
    if let Some(deployment) = &deployment {
        deploy(&mut world, deployment);
    }
    if let Some(layout) = &layout {
        layout.deploy(&mut world);
    }
    let cut_off = (layout.as_ref()).filter(|_| settings.regions == Some(RegionTrial::CutOff));
    let one_sick_node = deployment
        .as_ref()
        .filter(|it| it.trial == Trial::OneSickNode);
    if world.machines.len() > usize::from(world.config.replicas) {
        world.env.reached.count("more nodes than replicas");
    }
    if rings.is_auto() {
        world.env.reached.count("leader manages the ring");
    }
    if birth(&mut world, &random, settings.is_birth_hard) {
        match (one_sick_node, cut_off) {
            (Some(deployment), _) if let Some(trial) = settings.link_trial => {
                progress::suffer_links(&mut world, &random, deployment, trial);
            }
            (Some(deployment), _) => progress::suffer(&mut world, &random, deployment),
            (_, Some(layout)) => regions::cut_off::suffer(&mut world, &random, layout),
            _ if settings.is_resp => redis::suffer(&mut world, &random, settings, &rings),
            _ => suffer(&mut world, &random, settings, &rings),
        }
    }
    if world.env.violations.is_empty() && one_sick_node.is_none() {
        match settings.is_resp {
            _ if features.is_some() => swarm::phases::heal(&mut world, &random),
            true => redis::heal(&mut world, &random),
            false => heal(&mut world),
        }
    }
    if settings.has_mixed_cache && world.env.violations.is_empty() {
        progress::check_mixed_cache(&mut world, &random);
    }
    if settings.has_volatile_cache && world.env.violations.is_empty() {
        progress::check_volatile_cache(&mut world, &random);
    }
    let is_preset = features.is_none();
    if let Some(deployment) = deployment.filter(|_| is_preset && world.env.violations.is_empty()) {
        progress::check_recovered(&mut world, &random, &deployment);
    }
    if let Some(layout) = &layout {
        regions::voters::await_spread(&mut world);
        layout.count_change(&mut world);
    }
    if settings.checks_health {
        health::check_healed(&mut world);
    }
    if let Some(destroyed) = settings.recipe.filter(|_| world.env.violations.is_empty()) {
        recipes::follow(&mut world, &random, destroyed);
    }
    report(seed, world)
}

/// Gives a world its drawn configuration, before any node has started.
fn deploy(world: &mut World, deployment: &Deployment) {
    world.env.line(|| format!("{deployment:?}"));
    world.config.replicas = deployment.quorums.replicas;
    world.config.read_quorum = deployment.quorums.read;
    world.config.write_quorum = deployment.quorums.write;
    world.clients.expect(&world.config);
    for machine in world.machines.iter_mut() {
        machine.raise_epoch_every(deployment.epoch_interval_ms);
    }
    // The simulator's scrubs read everything every few seconds.
    world.env.scrubs &= !deployment.cache.is_some_and(|it| it.is_large);
    world.redis.widen(world.machines.len());
    deployment.count(&mut world.env.reached);
    world.env.deployment = Some(deployment.clone());
}

/// The settings with their long fault drawn, and with what that needs.
fn with_long_fault(settings: &Settings, random: &Random, nodes: usize, votes: bool) -> Settings {
    let mut settings = settings.clone();
    if settings.draws_long_fault() {
        let random = &mut random.part("long fault", 0);
        settings.long_fault = Some(LongFault::draw(random, nodes, settings.faults_ns, votes));
    }
    if let Some(LongFault::LinkDown { .. }) = settings.long_fault {
        settings.schedule.get_or_insert_default();
        settings.rings.get_or_insert_with(RingConfig::none);
        // With one writer per key, keys are written less and less.
        settings.workload.get_or_insert(Workload::Anybody);
    }
    settings
}

fn prepare_for_long_fault(world: &mut World, fault: Option<LongFault>) {
    if let Some(interval_ms) = fault.and_then(LongFault::epoch_interval_ms) {
        for node in 0..world.machines.len() {
            world.machines[node].raise_epoch_every(interval_ms);
        }
    }
    if let Some(LongFault::Absence { run_files_max, .. }) = fault {
        world.env.run_files_max = Some(run_files_max);
    }
}

/// Starts the nodes and forms the cluster.
fn birth(world: &mut World, random: &Random, is_hard: bool) -> bool {
    let mut random = random.part("birth", 0);
    for node in 0..world.founders {
        world
            .env
            .after(random.below(500 * MILLISECOND_NS), Event::Start { node });
    }
    // Some machines lose their power in the middle of it.
    for node in 0..world.founders {
        if is_hard && random.below(BIRTH_CRASH_ONE_IN) == 0 {
            let down_ns = random.between(50 * MILLISECOND_NS, SECOND_NS);
            let operations = random.below(80);
            world.env.counts.count("power lost during bootstrap");
            world.act(Action::PowerLossInDisk {
                node,
                operations,
                down_ns,
            });
        }
    }
    let founder = random.index(world.founders);
    // The administrator asks again: it was too early, or the machine had no power and never
    // answered.
    while world.env.now_ns < BIRTH_NS_MAX && world.env.violations.is_empty() {
        world.env.after(0, Event::Init { node: founder });
        world.run_for(INIT_AGAIN_NS);
        let is_formed = |process: &Process| process.view().config.is_some();
        if world.processes().any(is_formed) {
            break;
        }
    }
    let is_complete = world.run(BIRTH_NS_MAX, is_complete);
    if !is_complete && world.env.violations.is_empty() {
        let detail = "the cluster did not become complete".to_owned();
        world
            .env
            .violated("a cluster initializes within a time limit", detail);
    }
    is_complete
}

/// Whether every node that is on the ring is active and reaches all others of it, and everybody
/// else waits. A node that lost its directory is somebody else now: it waits until it is let onto
/// the ring.
pub(crate) fn is_complete(world: &World) -> bool {
    let Some(newest) = world.newest_view() else {
        return false;
    };
    let lost = world.lost_disks();
    let is_on_ring = |process: &Process| {
        let member = newest.members.get(&process.node_id());
        member.is_some_and(|member| member.stage == MemberStage::Active)
    };
    let there = world.machines.iter().filter(|machine| !machine.is_bare);
    let holders: Vec<NodeId> = there
        .clone()
        .filter(|machine| !lost.contains(&machine.node))
        .filter_map(|machine| machine.process.as_ref())
        .filter(|process| is_on_ring(process))
        .map(Process::node_id)
        .collect();
    let reaches = |process: &Process| {
        let usable = process.usable_peers();
        let mut others = holders.iter().filter(|&&node| node != process.node_id());
        others.all(|node| usable.contains(node))
    };
    let stands = |process: &Process| match is_on_ring(process) {
        true => process.view().standing == MemberState::Active && reaches(process),
        // Whoever comes or goes may be on its way.
        false => matches!(
            process.view().standing,
            MemberState::Waiting | MemberState::Active
        ),
    };
    there.clone().count() > 0
        && there
            .map(|machine| machine.process.as_ref())
            .all(|process| process.is_some_and(stands))
}

/// The large faults and ring changes of a seed.
pub(crate) fn draw_faults(
    world: &World,
    random: &Random,
    settings: &Settings,
    rings: &RingConfig,
) -> Schedule {
    let faults_ns = settings.faults_ns;
    let mut on_ring = random.part("ring acts", 0);
    let mut absence = random.part("absence", 0);
    let mut damage = random.part("damage", 1);
    let mut of_regions = random.part("regions", 1);
    let nodes = world.machines.len();
    let mut drawn = match world.env.features {
        Some(features) => swarm::faults::draw(features, random, nodes, faults_ns),
        None => draw_schedule(&mut random.part("schedule", 0), nodes, faults_ns),
    };
    drawn.extend(rings.draw_acts(&mut on_ring, world.founders, faults_ns));
    drawn.extend(rings.draw_absence(&mut absence, world.founders, faults_ns));
    if world.env.repairs.are_drawn {
        crate::world::repairs::draw(&mut drawn, &mut damage, world.founders, faults_ns);
    }
    if world.env.repairs.is_rollback {
        crate::world::repairs::draw_rollback(&mut drawn, faults_ns);
    }
    if let Some(layout) = &world.env.layout {
        layout.adapt(&mut drawn, &mut of_regions, faults_ns);
    }
    drawn
}

/// Starts the schedule of the settings, or the drawn one.
pub(crate) fn plan_faults(world: &mut World, drawn: Schedule, settings: &Settings) {
    world
        .env
        .line(|| "the clients and the faults start".to_owned());
    let mut schedule = settings.schedule.clone().unwrap_or(drawn);
    schedule.extend(
        settings
            .long_fault
            .into_iter()
            .flat_map(LongFault::schedule),
    );
    world.scheduled = schedule.len();
    for (number, (after_ns, action)) in schedule.into_iter().enumerate() {
        let is_kept = settings.keep.as_ref();
        if is_kept.is_none_or(|keep| keep.contains(&number)) {
            world.env.after(after_ns, Event::Act(action));
        }
    }
    world.look_after_ring();
}

/// Returns whether this run has backups.
pub(crate) fn start_backups(world: &mut World, random: &Random, settings: &Settings) -> bool {
    if world.env.has(Feature::RedisReplica) {
        redis_replica::start(world, random);
    }
    if settings.has_followers {
        archive::start_followers(world, random);
        stray_writes::start(world, random);
        if settings.backups != Some(true) {
            return true;
        }
    }
    let is_drawn = random
        .part("takes backups", 0)
        .below(WITHOUT_BACKUPS_ONE_IN)
        > 0;
    let has_backups = (settings.backups).unwrap_or(is_drawn && settings.schedule.is_none());
    if has_backups {
        world.backups.start(&mut world.env);
        if random.part("stores backups", 0).below(FILES_ONE_IN) == 0 {
            archive::start(world, random);
        }
    }
    has_backups
}

fn suffer(world: &mut World, random: &Random, settings: &Settings, rings: &RingConfig) {
    let drawn = draw_faults(world, random, settings, rings);
    plan_faults(world, drawn, settings);
    world.clients.work(&mut world.env);
    if world.env.votes {
        world.counters.crowd.begin(&mut world.env);
        world.lists.crowd.begin(&mut world.env);
        start_backups(world, random, settings);
    }
    if world.env.layout.is_some() && world.env.votes {
        world.weak_writers.begin(&mut world.env);
    }
    let until_ns = world.env.now_ns + settings.faults_ns;
    if settings.checks_health {
        health::check_until(world, until_ns);
    } else if let Some(LongFault::LinkDown { .. }) = settings.long_fault {
        availability::run_and_check(world, settings.faults_ns);
    } else {
        world.run(until_ns, |_| false);
    }
}

fn report(seed: u64, mut world: World) -> Report {
    check_summaries(&mut world);
    let names: Vec<String> = world
        .processes()
        .map(|process| process.node_id().to_string())
        .collect();
    world
        .env
        .line(|| format!("the run ends; the nodes were {}", names.join(", ")));
    for process in world
        .machines
        .iter()
        .filter_map(|machine| machine.process.as_ref())
    {
        process.tally(&mut world.env);
        if !world.env.violations.is_empty() {
            process.describe_state(&mut world.env);
        }
    }
    let told = told(seed, &mut world);
    Report {
        seed,
        trace_hash: world.env.trace.hash(),
        events: world.env.trace.events,
        endings: world.clients.endings(),
        acknowledged: world.clients.acknowledged(),
        faults: world.env.counts,
        reached: world.env.reached,
        exemptions: world.env.watch.exemptions.uses(),
        sim_ns: world.env.now_ns,
        scheduled: world.scheduled,
        violations: world.env.violations,
        lines: world.env.trace.into_lines(),
        told,
    }
}

/// What the recorder has taken down, if there is one.
fn told(seed: u64, world: &mut World) -> Vec<tape::event::Event> {
    let hash = format!("{:016x}", world.env.trace.hash());
    let broken = world.env.violations.first().cloned();
    let mut told = Vec::new();
    world.env.note(|tape| {
        if let Some(broken) = broken {
            tape.is_broken(broken.invariant, broken.detail);
        }
        told = tape.opening(|cluster| cluster.seed = seed);
        told.extend(tape.take());
        told.push(tape.end(hash));
    });
    told
}

fn check_summaries(world: &mut World) {
    if !world.env.violations.is_empty() {
        return;
    }
    for process in world
        .machines
        .iter()
        .filter_map(|machine| machine.process.as_ref())
    {
        process.check_summary(&mut world.env);
    }
}
