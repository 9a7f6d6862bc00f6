//! The end of a run: all faults end, the cluster gets well within bounds, and the oracle looks at
//! everything.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_types::{ClusterConfig, NodeId, Quorum, Record};

use super::is_complete;
use crate::checks::checkers::linearizable::{self, EFFORT_DEFAULT, Verdict};
use crate::checks::checkers::{Op, OpKind, Outcome, ops_of};
use crate::checks::history::{Ending, Operation};
use crate::checks::keys;
use crate::checks::oracle::{self, Violation, settles_in_time};
use crate::runs::World;
use crate::runs::under_hood;
use crate::workloads::client::Workload;
use crate::world::faults::SECOND_NS;
use crate::world::node::Process;

/// After the faults, every client has to succeed again within this time, nanoseconds.
const PROGRESS_NS_MAX: u64 = 20 * SECOND_NS;

/// Every node has to apply in that time all that any node has ever shown as applied.
const RAFT_CATCHES_UP: &str = "all nodes apply the committed cluster state";

/// A change of the ring that is under way when the faults end comes to its end within this,
/// nanoseconds.
pub(crate) const RING_NS_MAX: u64 = 90 * SECOND_NS;

/// No transition stays open.
pub(crate) const RING_ENDS: &str = "a ring change finishes after the faults";

/// Replicas that lost a partition have removed it within this, nanoseconds.
const GIVE_UP_NS_MAX: u64 = 30 * SECOND_NS;

/// How often every client has to succeed in that time.
const PROGRESS_SUCCESSES: u64 = 4;

/// All hints have to be delivered within this, nanoseconds: a failed delivery may be repeated
/// as late as 10 s afterwards, and may itself have taken 10 s.
const DRAIN_NS_MAX: u64 = 45 * SECOND_NS;

/// Epochs that are closed on all replicas are settled within this, nanoseconds: who has been away
/// is asked again as late as 5 s afterwards, and a question that nobody answers is given up after
/// 10 s.
const SETTLED_NS_MAX: u64 = 60 * SECOND_NS;

/// What may be collected is gone within this, nanoseconds.
const COLLECTED_NS_MAX: u64 = 30 * SECOND_NS;

/// A sweep over all keys takes no longer than this, nanoseconds.
const SWEEP_NS_MAX: u64 = 20 * SECOND_NS;

/// What the network delayed on streams has arrived after this long, nanoseconds: a packet is late
/// by half a second at most, and what waits is sent again within 1.6 s.
const SETTLE_NS: u64 = 3 * SECOND_NS;

/// After the faults all nodes that hold data reach each other.
const NODES_MEET: &str = "nodes reach each other after the faults";

/// Every key can be read, absent ones too.
const HEALTHY_ANSWERS: &str = "a healthy cluster answers";

/// Placements per key that are tried to find out whether a history happens to be linearizable.
const COUNTING_EFFORT: u64 = 20_000;

pub(crate) fn heal(world: &mut World) {
    world.heal();
    world.await_repair();
    world.clients.forget_successes();
    bounded(
        world,
        PROGRESS_NS_MAX,
        "clients make progress after the faults",
        |world| is_complete(world) && world.clients.least_successes() >= PROGRESS_SUCCESSES,
    );
    let applied = world.env.watch.greatest_applied();
    bounded(world, PROGRESS_NS_MAX, RAFT_CATCHES_UP, |world| {
        world
            .processes()
            .all(|process| process.view().raft.applied >= applied)
    });
    bounded(world, RING_NS_MAX, RING_ENDS, World::is_ring_at_rest);
    say_what_the_ring_waits_for(world);
    world.clients.rest();
    world.counters.crowd.rest();
    world.lists.crowd.rest();
    world.weak_writers.crowd.rest();
    world.backups.rest();
    bounded(world, PROGRESS_NS_MAX, "every request ends", |world| {
        world.clients.are_idle()
            && world.counters.crowd.are_idle()
            && world.lists.crowd.are_idle()
            && world.weak_writers.crowd.are_idle()
    });
    for backup in std::mem::take(&mut world.backups.complete) {
        backup.add_to(&mut world.clients.history, &mut world.env);
        world.counters.add_backup(&backup);
    }
    if world.env.layout.is_some() {
        // Majorities were those of the N of their time, so earlier values of N do not matter.
        world.config = config_of_oracle(world);
        world.env.replicas_max = world.config.replicas;
        world.clients.restate_in_numbers(&world.config);
    }
    let are_reads_certain =
        world.config.read_quorum > world.env.replicas_max / 2 && world.config.r() != Quorum::Local;
    if let Some(wrong) = world.counters.wrong(are_reads_certain) {
        world.env.violated("counters are atomic", wrong);
    }
    for _ in 0..world.counters.answered() {
        world.env.reached.count("counter incremented by Paxos");
    }
    // Hints for a node that is gone for ever wait for ever, as long as the ring stays.
    let targets: BTreeSet<NodeId> = world.processes().map(Process::node_id).collect();
    bounded(world, DRAIN_NS_MAX, "hints drain", |world| {
        world
            .processes()
            .all(|process| process.hints_waiting(&targets) == 0)
    });
    for process in world.machines.iter().filter_map(|m| m.process.as_ref()) {
        let (node, waiting) = (process.node_id(), process.hints_waiting(&targets));
        world
            .env
            .line(|| format!("{waiting} hints are pending on node {node}"));
    }
    settle(world);
    // Resets and resends that the faults left on the way may still break a stream.
    world.run_for(SETTLE_NS);
    bounded(world, PROGRESS_NS_MAX, NODES_MEET, is_complete);
    // Who was refused meanwhile, and begins anew with an empty directory, joins by itself in auto
    // mode.
    bounded(world, RING_NS_MAX, RING_ENDS, World::is_ring_at_rest);
    give_up(world);
    if world.env.violations.is_empty() {
        super::check_summaries(world);
        under_hood::lose_and_find(world);
    }
    judge_lists(world);
    if world.env.violations.is_empty() {
        world.weak_writers.check_all(&mut world.env);
    }
    sweep(world);
    census(world);
    if world.env.violations.is_empty()
        && let Some(replicas) = replicas(world)
    {
        let (history, watch) = (&world.clients.history, &world.env.watch);
        let config = &config_of_oracle(world);
        let lost = |key: &Bytes| placed(world, key).len() - holders(world, key).len();
        let broken = oracle::examine(&replicas, history, watch, config, lost);
        for (invariant, detail) in broken {
            world.env.violated(invariant, detail);
        }
        judge_registers(world);
    }
}

/// What was pushed to lists is accounted for, now that nothing is on its way any more.
fn judge_lists(world: &mut World) {
    if !world.env.votes || !world.env.violations.is_empty() {
        return;
    }
    world.lists.look(&mut world.env);
    bounded(world, SWEEP_NS_MAX, HEALTHY_ANSWERS, |world| {
        world.lists.have_looked()
    });
    if let Some(wrong) = world.lists.wrong() {
        let invariant = "each list element is popped once, and none is lost";
        world.env.violated(invariant, wrong);
    }
    for _ in 0..world.lists.taken() {
        world.env.reached.count("element popped from a list");
    }
}

/// If the ring did not come to rest: how far it is, and whom it waits for.
fn say_what_the_ring_waits_for(world: &mut World) {
    let is_open = |violation: &Violation| violation.invariant == RING_ENDS;
    if world.env.violations.iter().any(is_open)
        && let Some(view) = world.newest_view()
    {
        let change = &view.transition;
        let text = format!("the ring's state at the end: {change:?}");
        world.env.line(|| text);
    }
}

/// What is closed on all replicas gets settled, if none of them has lost its disk.
fn settle(world: &mut World) {
    let Some(goal) = world
        .closed_everywhere()
        .filter(|_| world.is_ring_at_rest())
    else {
        return;
    };
    let until_ns = world.env.now_ns + SETTLED_NS_MAX;
    let is_settled = |world: &World| world.behind_in_settling(goal).is_none();
    match world.run(until_ns, is_settled) {
        true => {
            world.env.reached.count("all closed epochs verified");
            collect(world);
        }
        false => {
            if let Some(behind) = world.behind_in_settling(goal)
                && world.env.violations.is_empty()
            {
                world.env.violated(settles_in_time::INVARIANT, behind);
            }
        }
    }
}

/// Tombstones go when they may.
fn collect(world: &mut World) {
    let until_ns = world.env.now_ns + COLLECTED_NS_MAX;
    while world.env.violations.is_empty()
        && let Some(left) = world.tombstone_left()
    {
        if world.env.now_ns >= until_ns {
            return world.env.violated(oracle::COLLECTED_IN_TIME, left);
        }
        world.run_for(SECOND_NS);
    }
}

/// Whoever is no replica of a partition any more removes what it held of it.
fn give_up(world: &mut World) {
    let until_ns = world.env.now_ns + GIVE_UP_NS_MAX;
    while world.env.violations.is_empty() {
        let keeps = |process: &&Process| process.keeps_too_much();
        let Some(node) = world.processes().find(keeps).map(Process::node_id) else {
            return;
        };
        if world.env.now_ns >= until_ns {
            let detail = format!(
                "node {node} still holds the data after {} s",
                GIVE_UP_NS_MAX / SECOND_NS
            );
            let invariant = "a former replica removes the partition's data";
            return world.env.violated(invariant, detail);
        }
        world.run_for(SECOND_NS);
    }
}

/// Reads every key from all replicas, through each node in turn, until the replicas are equal.
fn sweep(world: &mut World) {
    let mut difference = None;
    for node in there(world) {
        world
            .env
            .line(|| format!("all keys are read through node {}", node + 1));
        let held_by: Vec<u8> = world
            .clients
            .keys()
            .map(|key| holders(world, &key).len() as u8)
            .collect();
        let begun = world.clients.history.operations.len();
        world.clients.sweep(node, &held_by, &mut world.env);
        bounded(world, SWEEP_NS_MAX, HEALTHY_ANSWERS, |world| {
            !world.clients.is_sweeping()
        });
        let swept = &world.clients.history.operations[begun..];
        let failed = swept.iter().find(|read| read.ending == Ending::Failed);
        if let Some(detail) = failed.map(|read| format!("{read:?} through node {}", node + 1)) {
            world.env.violated(HEALTHY_ANSWERS, detail);
        }
        // Repairs go on behind the replies.
        world.run_for(SECOND_NS);
        if !world.env.violations.is_empty() {
            return;
        }
        let Some(replicas) = replicas(world) else {
            return;
        };
        let (watch, partitions) = (&world.env.watch, world.config.partition_count);
        difference = oracle::difference(&replicas, watch, partitions, |key| holders(world, key));
        if difference.is_none() {
            return;
        }
    }
    // Nobody reads the counters and lists here. What a node has voted on just before it died, and
    // lacks itself, comes when the epoch is compared.
    let until_ns = world.env.now_ns + SETTLED_NS_MAX;
    while let Some(found) = difference {
        let Some(mut replicas) = replicas(world) else {
            return;
        };
        let (watch, partitions) = (&world.env.watch, world.config.partition_count);
        let differ = |replicas: &[Vec<Record>]| {
            oracle::difference(replicas, watch, partitions, |key| holders(world, key))
        };
        difference = differ(&replicas);
        for records in &mut replicas {
            records.retain(|record| {
                !keys::is_counter(&record.key)
                    && !keys::is_list(&record.key)
                    && !keys::is_weak(&record.key)
            });
            records.retain(|record| !world.clients.history.is_foreign(&record.key));
        }
        if differ(&replicas).is_some() || world.env.now_ns >= until_ns {
            return world.env.violated("replicas converge", found);
        }
        if difference.is_some() {
            world.run_for(SECOND_NS);
        }
    }
}

/// Walks through and counts all partitions, through each node.
fn census(world: &mut World) {
    for node in there(world) {
        if !world.env.violations.is_empty() {
            return;
        }
        world
            .env
            .line(|| format!("all partitions are counted through node {}", node + 1));
        world.clients.census(node, &mut world.env);
        // Each page takes a round trip, and may hold a single record. So the limit is per answer.
        let answers = |world: &World| {
            let history = &world.clients.history;
            history.pages.len() + history.counts.len()
        };
        while world.clients.is_sweeping() && world.env.violations.is_empty() {
            let before = answers(world);
            bounded(world, SWEEP_NS_MAX, HEALTHY_ANSWERS, |world| {
                !world.clients.is_sweeping() || answers(world) > before
            });
        }
    }
}

/// Machines that are there.
fn there(world: &World) -> Vec<usize> {
    let machines = world.machines.iter().filter(|machine| !machine.is_bare);
    machines.map(|machine| machine.node).collect()
}

/// Something good has to happen within a bound of simulated time.
pub(crate) fn bounded(
    world: &mut World,
    within_ns: u64,
    invariant: &'static str,
    is_good: impl Fn(&World) -> bool,
) {
    if !world.env.violations.is_empty() {
        return;
    }
    let until_ns = world.env.now_ns + within_ns;
    if !world.run(until_ns, is_good) && world.env.violations.is_empty() {
        let detail = format!("not within {} s", within_ns / SECOND_NS);
        world.env.violated(invariant, detail);
    }
}

/// Whether clients could have told the database from a store of atomic registers. Where there are
/// votes, or one writer per key, they must not be able to. Otherwise last write wins promises no
/// such thing, and the verdict is only counted: a batch has to show both.
fn judge_registers(world: &mut World) {
    let mut ops = ops_of(&world.clients.history);
    let n = config_of_oracle(world).replicas.max(world.env.replicas_max);
    let (r, w) = (world.config.read_quorum, world.config.write_quorum);
    let are_majorities = |r: u8, w: u8| r.min(w) > n / 2;
    let are_votes = world.env.votes && are_majorities(r, w);
    // What expires is no register, whoever writes it. Nor is a key that a request has read or
    // written with quorums of its own that are too small.
    let operations = &world.clients.history.operations;
    let is_none = |operation: &&Operation| {
        operation.expires_at_ms.is_some()
            || are_votes && !are_majorities(operation.read_quorum, operation.write_quorum)
    };
    let others: BTreeSet<&Bytes> = operations
        .iter()
        .filter(is_none)
        .map(|operation| &operation.key)
        .collect();
    ops.retain(|op| !others.contains(&op.key));
    // What was repeated under its own name is said to be done also if something newer has taken its
    // place, whether it was ever there or not.
    for op in &mut ops {
        if are_votes && operations[op.number].is_repeated && matches!(op.kind, OpKind::Write { .. })
        {
            op.outcome = Outcome::Unknown;
        }
    }
    let mut copies = Vec::new();
    for op in &ops {
        for _ in 0..operations[op.number].copies {
            copies.push(Op {
                number: operations.len() + copies.len(),
                outcome: Outcome::Unknown,
                ..op.clone()
            });
        }
    }
    ops.append(&mut copies);
    // Quorums that do not meet, since N has grown, make no registers.
    let is_alone = world.clients.workload() == Workload::OneWriterPerKey && r + w > n;
    let must_be = is_alone || are_votes;
    let effort = match must_be {
        true => EFFORT_DEFAULT,
        false => COUNTING_EFFORT,
    };
    let verdict = linearizable::check(&ops, effort);
    let name = match (&verdict, must_be) {
        (Verdict::Linearizable, true) => "history of registers",
        (Verdict::Linearizable, false) => "history linearizable",
        (Verdict::NotLinearizable(_), _) => "history not linearizable",
        (Verdict::Undecided { .. }, _) => "history undecided",
    };
    world.env.reached.count(name);
    let detail = match verdict {
        Verdict::Linearizable => return,
        Verdict::NotLinearizable(counterexample) => counterexample.to_string(),
        Verdict::Undecided { key } => format!("undecided for {key:?}: raise the effort"),
    };
    if must_be {
        let invariant = match are_votes {
            true => "with Paxos enabled, a key is an atomic register",
            false => "a key with one writer is an atomic register",
        };
        world.env.violated(invariant, detail);
    } else {
        world.env.line(|| format!("allowed here: {detail}"));
    }
}

/// By which promises are judged: N may have grown in the run, and then R + W has to be more than
/// the greatest N for a read to meet an earlier write.
fn config_of_oracle(world: &World) -> ClusterConfig {
    let newest = world.newest_view().and_then(|view| view.config.clone());
    newest.unwrap_or_else(|| world.config.clone())
}

/// The members that a key is placed on.
fn placed(world: &World, key: &Bytes) -> Vec<NodeId> {
    let newest = world
        .processes()
        .max_by_key(|process| process.view().raft.applied);
    newest.map_or_else(Vec::new, |process| process.holders(key))
}

/// Machines that hold a key and have not lost their disk.
fn holders(world: &World, key: &Bytes) -> Vec<usize> {
    let nodes = placed(world, key);
    let machines = world.machines.iter().enumerate();
    machines
        .filter(|(_, machine)| {
            let id = machine.process.as_ref().map(Process::node_id);
            id.is_some_and(|id| nodes.contains(&id))
        })
        .map(|(node, _)| node)
        .collect()
}

/// What each replica holds.
fn replicas(world: &mut World) -> Option<Vec<Vec<Record>>> {
    let lost = world.lost_disks();
    let machines = world.machines.iter().enumerate();
    let read: Result<Vec<_>, String> = machines
        .filter(|(_, machine)| machine.is_bare || machine.process.is_some())
        .map(|(node, machine)| match &machine.process {
            Some(process) if !lost.contains(&node) => process.all_records(),
            _ => Ok(Vec::new()),
        })
        .collect();
    match read {
        Ok(replicas) if replicas.len() == world.machines.len() => Some(replicas),
        Ok(_) => None,
        Err(error) => {
            world.env.violated("an undamaged store is readable", error);
            None
        }
    }
}
