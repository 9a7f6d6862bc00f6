//! **A continuous backup that has stalled, or has never run, is reported.**
//!
//! The follower here only reports, as `PUT /v1/backup/follower` does. Its last delta is about a
//! minute older than the run, so that the run need not wait for the threshold. It goes on
//! reporting that delta, or dies after its first report that the cluster has noted.

use mds_cluster::state::Follower;
use mds_cluster::{AdminRequest, RingRequest};
use mds_health::{Health, Level};
use mds_types::RequestId;

use super::{Truth, checked};
use crate::checks::true_time::true_wall_us;
use crate::random::Random;
use crate::runs::World;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};
use crate::world::node::{ControlInput, Process};

const REPORTED: &str = "a stalled backup is reported";

const LOCATION: &str = "/backups";

/// The manual's minute, the 15 s for which a silent follower counts as running, and a second for
/// the errors of clocks.
const LAG_MS_MAX: u64 = 76_000;

/// The age of the last delta when the faults begin, at least and at most.
const AGE_MS: (u64, u64) = (58_000, 80_000);

const REPORT_EVERY_NS: u64 = SECOND_NS;

/// After the faults, all nodes report the backup, and forget it on request, within this time.
const WAIT_NS_MAX: u64 = 40 * SECOND_NS;

/// A follower that stores nothing any more.
pub(crate) struct StalledBackup {
    stored_ms: u64,
    dies: bool,
    next_report_ns: u64,
    random: Random,
}

fn true_wall_ms(world: &World) -> u64 {
    true_wall_us(world.env.now_ns) / 1_000
}

fn knows(process: &Process) -> bool {
    process.view().followers.contains_key(LOCATION)
}

pub(crate) fn stall(world: &mut World, random: &Random) {
    let mut random = random.part("stalled backup", 0);
    world.env.backup_setting = Some(LOCATION);
    world.stalled_backup = Some(StalledBackup {
        stored_ms: true_wall_ms(world) - random.between(AGE_MS.0, AGE_MS.1),
        dies: random.below(2) == 0,
        next_report_ns: 0,
        random,
    });
}

/// Sends the follower's report to a random node, if one is due.
pub(super) fn report(world: &mut World) {
    let now_ns = world.env.now_ns;
    let is_noted = world.processes().any(knows);
    let Some(backup) = &mut world.stalled_backup else {
        return;
    };
    if now_ns < backup.next_report_ns || backup.dies && is_noted {
        return;
    }
    backup.next_report_ns = now_ns + REPORT_EVERY_NS;
    let machine = &world.machines[backup.random.index(world.machines.len())];
    let Some(process) = machine.process.as_ref() else {
        return;
    };
    let received_ms = process.wall_us(now_ns) / 1_000;
    let follower = Follower {
        id: 1,
        runner: "the simulator".to_owned(),
        location: LOCATION.to_owned(),
        stored_ms: backup.stored_ms,
        received_ms,
        first_received_ms: received_ms,
        ..Follower::default()
    };
    ask(world, machine.node, RingRequest::NoteFollower(follower));
}

fn ask(world: &mut World, node: usize, ask: RingRequest) {
    if world.machines[node].held_back.is_none() {
        let request = RequestId(0);
        let input = ControlInput::Admin(AdminRequest::Ring { request, ask });
        world.control(node, input);
    }
}

fn finds(health: &Health, kind: &str) -> bool {
    let mut findings = health.findings.iter();
    findings.any(|finding| finding.kind == kind)
}

/// Checks the assessment that the node on this machine has just made. The lag is measured by the
/// nodes' clocks, so with a wrong clock only [`check_reported`] demands anything.
pub(super) fn judge(world: &mut World, machine: usize, health: &Health) {
    let Some(backup) = &world.stalled_backup else {
        return;
    };
    let lag_ms = true_wall_ms(world) - backup.stored_ms;
    let is_known = world.machines[machine].process.as_ref().is_some_and(knows);
    if finds(health, "backup_not_running") {
        world.env.reached.count("health: missing backup reported");
    } else if !is_known && health.level == Level::Well {
        let detail = format!("node {} hides that its backup has never run", machine + 1);
        world.env.violated(REPORTED, detail);
    } else if finds(health, "backup_lag") {
        world.env.reached.count("health: stalled backup reported");
    } else if is_known && lag_ms > LAG_MS_MAX && world.env.wrong_clocks.is_empty() {
        let detail = format!("node {} hides a lag of {lag_ms} ms", machine + 1);
        world.env.violated(REPORTED, detail);
    }
}

/// After the faults, every node reports the backup until an administrator has it forgotten.
pub(crate) fn check_reported(world: &mut World) {
    if world.stalled_backup.is_none() {
        return;
    }
    let truth = Truth::shared();
    let until_ns = world.env.now_ns + WAIT_NS_MAX;
    for machine in 0..world.machines.len() {
        while world.env.violations.is_empty() && !world.machines[machine].is_bare {
            let assessed = checked(world, &truth, machine);
            if assessed.is_some_and(|(health, _)| finds(&health, "backup_lag")) {
                break;
            }
            if world.env.now_ns >= until_ns {
                let detail = format!("node {} says nothing after the faults", machine + 1);
                world.env.violated(REPORTED, detail);
            }
        }
    }
    world.env.backup_setting = None;
    world.stalled_backup = None;
    forget_all(world);
}

/// Runs `backup forget` until no node knows the follower. A report that a node still retries can
/// bring it back, so this is repeated before health is required to be well.
pub(super) fn forget_all(world: &mut World) {
    let until_ns = world.env.now_ns + WAIT_NS_MAX;
    for machine in (0..world.machines.len()).cycle() {
        if !world.env.violations.is_empty() || !world.processes().any(knows) {
            return;
        }
        if world.env.now_ns >= until_ns {
            let detail = "the backup is not forgotten".to_owned();
            return world.env.violated("a healthy cluster answers", detail);
        }
        let forget = RingRequest::ForgetFollower(LOCATION.to_owned());
        ask(world, machine, forget);
        world.run_for(200 * MILLISECOND_NS);
    }
}
