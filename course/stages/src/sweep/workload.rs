//! Turns a scenario into a plan: the operations, the faults, and a final read of each written key.

use std::collections::BTreeSet;
use std::time::Duration;

use mds_sweep::Zipf;

use super::scenario::{Load, Scenario};
use crate::node::NodeId;
use crate::random::Random;
use crate::sim::plan::{Act, Action, Plan, SETTLING, TIMEOUT};
use crate::sim::topology::Topology;

/// When the partition of a scenario begins.
const PARTITION_AT: Duration = Duration::from_secs(2);

const DURATION_MAX: Duration = Duration::from_secs(3_600);

/// Far enough apart that the final reads do not overload a slow design.
const FINAL_READ_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Planned {
    pub(super) plan: Plan,
    /// When the last operation of the workload begins.
    pub(super) duration: Duration,
}

pub(super) fn plan(scenario: &Scenario) -> Result<Planned, String> {
    let mut plan = scenario.cluster.clone();
    add_faults(&mut plan, &scenario.load);
    let duration = add_operations(&mut plan, &scenario.load);
    if duration > DURATION_MAX {
        return Err("the workload takes more than a simulated hour".to_owned());
    }
    if let Some((at, act)) = plan.acts().into_iter().find(|(at, _)| *at > duration) {
        return Err(format!(
            "at {at:?} {act}, but with seed {} the last request begins at {duration:.0?}: \
             raise `ops`",
            plan.seed
        ));
    }
    // Two timeouts, because a read-modify-write has two requests.
    add_recovery_and_final_reads(&mut plan, duration + 2 * TIMEOUT);
    plan.shuffle_numbers();
    Ok(Planned { plan, duration })
}

fn add_faults(plan: &mut Plan, load: &Load) {
    let mut nodes: Vec<NodeId> = (1..=plan.nodes).collect();
    let mut random = Random::new(plan.seed).fork("faults");
    random.shuffle(&mut nodes);
    let down = nodes.iter().take(load.down as usize);
    let kills = down.map(|&node| (Duration::ZERO, Act::Kill(node)));
    plan.faults.push(kills.collect());
    if !load.partition.is_zero() {
        random.shuffle(&mut nodes);
        let side = nodes[..nodes.len() / 2].to_vec();
        let cut = (PARTITION_AT, Act::Partition(side));
        let heal = (PARTITION_AT + load.partition, Act::Heal);
        plan.faults.push(vec![cut, heal]);
    }
    plan.faults.push(load.acts.clone());
}

/// Returns when the last one begins. Each choice has its own generator, so that varying one
/// parameter leaves the other choices as they were.
fn add_operations(plan: &mut Plan, load: &Load) -> Duration {
    let popularity = Zipf::new(load.keys, load.zipf);
    let joins = load.acts.iter().filter(|(_, act)| *act == Act::Join);
    let nodes = u64::from(plan.nodes) + joins.count() as u64;
    let mut at = Duration::ZERO;
    for number in 0..load.ops {
        let random = Random::new(plan.seed).fork(("operation", number));
        at += load.every.sample(&mut random.fork("time"));
        let via = 1 + random.fork("node").below(nodes) as NodeId;
        let key = format!("key-{}", popularity.key(random.fork("key").fraction()));
        let is_read = random.fork("action").chance(load.reads);
        let action = if is_read { Action::Get } else { load.write };
        plan.add_step(at, via, key, action);
    }
    at
}

/// Ends all faults, so that a write counts as lost only if it stays lost in a healthy cluster.
fn add_recovery_and_final_reads(plan: &mut Plan, recovery_at: Duration) {
    let mut topology = Topology::new(plan.nodes);
    for (_, act) in plan.acts() {
        topology.apply(&act);
    }
    let starts = topology.members.iter().map(|&node| Act::Start(node));
    let recovery = [Act::Heal].into_iter().chain(starts);
    plan.faults
        .push(recovery.map(|act| (recovery_at, act)).collect());

    let writes = plan.steps.iter().filter(|step| step.action != Action::Get);
    let keys: BTreeSet<String> = writes.map(|step| step.key.clone()).collect();
    let mut random = Random::new(plan.seed).fork("final reads");
    let mut at = recovery_at + SETTLING;
    for key in keys {
        plan.add_step(at, random.pick(&topology.members), key, Action::FinalGet);
        at += FINAL_READ_INTERVAL;
    }
}
