//! The workload and the faults of each trial, as a function of the seed.
//!
//! Most plans end with final reads, which begin when all faults have been over for [`SETTLING`].
//! Only a node that is lost for good stays down.

use std::time::Duration;

use super::draft::{Draft, fast_or_slow_link, key, lagging_link, ms};
use crate::node::NodeId;
use crate::sim::delay::Delay;
use crate::sim::plan::{Act, Action, Fault, Plan, SETTLING};

/// When the new node of stage 3 joins.
pub(super) const JOIN_AT: Duration = Duration::from_secs(3);

/// When the node of stage 7 comes back.
pub(super) const RETURN_AT: Duration = Duration::from_secs(5);

const READS_AND_WRITES: &[Action] = &[Action::Get, Action::Put];
const MOSTLY_READS: &[Action] = &[Action::Get, Action::Get, Action::Get, Action::Put];
const MOSTLY_WRITES: &[Action] = &[Action::Get, Action::Put, Action::Put, Action::Put];

pub(super) fn one_node_with_crashes(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 1);
    draft.requests(60, 0..600, 3, READS_AND_WRITES);
    draft.crashes(0..600, 40..160, 5..30);
    draft.finish()
}

pub(super) fn lag(seed: u64) -> Plan {
    lagging_cluster(seed).finish()
}

pub(super) fn failover(seed: u64) -> Plan {
    lost_member(seed, 1)
}

pub(super) fn lost_follower(seed: u64) -> Plan {
    lost_member(seed, 2 + (seed % 2) as NodeId)
}

fn lost_member(seed: u64, node: NodeId) -> Plan {
    let mut draft = lagging_cluster(seed);
    let at = draft.random.millis(100..600);
    let removal = (at + ms(20), Act::Remove(node));
    draft.plan.faults.push(vec![(at, Act::Kill(node)), removal]);
    draft.finish()
}

fn lagging_cluster(seed: u64) -> Draft {
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = lagging_link();
    draft.requests(80, 0..800, 3, READS_AND_WRITES);
    draft
}

pub(super) fn new_node(seed: u64) -> Plan {
    const KEYS: u64 = 600;
    let mut draft = Draft::new(seed, 4);
    draft.plan.value_bytes = 500;
    draft.load(0..KEYS, Duration::ZERO, ms(4));
    draft.plan.faults.push(vec![(JOIN_AT, Act::Join)]);
    draft.targets.push(5);
    let join_ms = JOIN_AT.as_millis() as u64;
    draft.requests(40, join_ms - 10..join_ms + 30, KEYS, READS_AND_WRITES);
    draft.finish()
}

pub(super) fn dead_node(seed: u64) -> Plan {
    let mut draft = quorum_cluster(seed);
    let node = draft.any_node();
    let at = draft.random.millis(0..600);
    draft.crash(node, at..ms(2_200));
    draft.requests(20, 2_200..2_400, 2, MOSTLY_READS);
    draft.finish()
}

/// Writes stay on a single replica for long, while some reads are very fast.
pub(super) fn slow_writes(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    draft.plan.link = fast_or_slow_link();
    draft.plan.duplication = 0.1;
    draft.requests(60, 0..300, 1, &[Action::Get]);
    draft.requests(10, 0..300, 1, &[Action::Put]);
    draft.finish()
}

pub(super) fn wrong_clocks(seed: u64) -> Plan {
    let mut draft = quorum_cluster(seed);
    for node in 1..=draft.plan.nodes {
        let ahead_ms = draft.random.below(1_000) as i64 - 500;
        let act = Act::Clock { node, ahead_ms };
        draft.plan.faults.push(vec![(Duration::ZERO, act)]);
    }
    draft.finish()
}

pub(super) fn power_failures(seed: u64) -> Plan {
    let mut draft = quorum_cluster(seed);
    // A slow disk leaves more time between a hasty acknowledgement and the end of its sync.
    draft.plan.disk = Delay::Uniform(2.0, 20.0);
    for period in [100..250, 300..450, 500..650, 700..850] {
        draft.power_failure(period);
    }
    draft.finish()
}

fn quorum_cluster(seed: u64) -> Draft {
    let mut draft = Draft::new(seed, 5);
    draft.plan.link = lagging_link();
    draft.plan.duplication = 0.1;
    draft.requests(80, 0..900, 2, MOSTLY_READS);
    draft
}

/// Writes and reads have their own trials, so that cheap reads cannot pay for writing to all nodes.
pub(super) fn calm_writes(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    draft.requests(120, 0..2_000, 5, &[Action::Put]);
    draft.finish()
}

/// A design that leaves writes wherever they land has to ask all nodes.
pub(super) fn calm_reads(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    draft.load(0..5, Duration::ZERO, ms(1));
    draft.requests(120, 200..2_000, 5, &[Action::Get]);
    draft.finish()
}

pub(super) fn partition(seed: u64) -> Plan {
    let mut draft = writing_cluster(seed);
    draft.partition(ms(200)..ms(2_500));
    draft.finish()
}

pub(super) fn partition_with_crashes(seed: u64) -> Plan {
    let mut draft = writing_cluster(seed);
    draft.partition(ms(200)..ms(2_500));
    draft.crashes(500..2_400, 50..250, 10..100);
    draft.finish()
}

/// A node is cut off alone, and then lost for good with all that only it has stored.
pub(super) fn lost_node(seed: u64) -> Plan {
    let mut draft = writing_cluster(seed);
    let node = draft.any_node();
    let at = draft.random.millis(200..1_000);
    draft.lose(node, at);
    draft.finish()
}

/// Two nodes take writes in a partition. When it heals, the others cannot finish a sync: their
/// disks stall, and they crash, again and again. So it does not matter when a design hands off.
pub(super) fn crashes_in_handoff(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    let heal_at = ms(1_000);
    let mut receivers = draft.targets.clone();
    draft.targets = draft.partition(Duration::ZERO..heal_at);
    // A stalled node handles no further message, so each crash may cost only one write.
    draft.requests(4, 150..300, 30, &[Action::Put]);
    receivers.retain(|node| !draft.targets.contains(node));
    for &node in &receivers {
        draft.stalls(node, heal_at..ms(2_500));
    }
    draft.targets = receivers;
    draft.finish()
}

fn writing_cluster(seed: u64) -> Draft {
    let mut draft = Draft::new(seed, 5);
    draft.requests(80, 0..2_000, 30, MOSTLY_WRITES);
    draft
}

pub(super) fn carts(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    draft.requests(30, 0..400, 3, &[Action::AddToCart]);
    draft.finish()
}

/// The writes of one coordinator overtake each other, so a read can see a dot without the one
/// before it.
pub(super) fn overtaking_carts(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    draft.plan.link = fast_or_slow_link();
    draft.requests(10, 0..200, 1, &[Action::AddToCart]);
    draft.targets = vec![draft.any_node()];
    draft.requests(10, 0..150, 1, &[Action::AddToCart]);
    draft.finish()
}

pub(super) fn carts_with_lost_node(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    let node = draft.any_node();
    let at = draft.random.millis(200..300);
    // A write follows a read, which a node cannot answer alone. So the cut has to fall in between.
    draft.lose(node, at);
    draft.requests(20, 0..1_000, 4, &[Action::AddToCart]);
    draft.targets = vec![node];
    let cut_ms = at.as_millis() as u64;
    draft.requests(10, cut_ms - 30..cut_ms, 4, &[Action::AddToCart]);
    draft.finish()
}

pub(super) fn carts_with_faults(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    draft.requests(50, 0..2_000, 4, &[Action::AddToCart]);
    draft.partition(ms(300)..ms(1_700));
    draft.crashes(0..2_000, 50..250, 10..100);
    draft.finish()
}

pub(super) fn long_absence(seed: u64) -> Plan {
    stale_replica(seed, 0, |node| {
        vec![(ms(3_000), Act::Kill(node)), (RETURN_AT, Act::Start(node))]
    })
}

pub(super) fn old_backup(seed: u64) -> Plan {
    stale_replica(seed, 0, |node| {
        vec![
            (ms(3_000), Act::Backup(node)),
            (RETURN_AT - ms(20), Act::Kill(node)),
            (RETURN_AT - ms(10), Act::Restore(node)),
            (RETURN_AT, Act::Start(node)),
        ]
    })
}

/// The missing writes lie in the middle of the log, and either half is far over budget.
pub(super) fn damaged_disk(seed: u64) -> Plan {
    stale_replica(seed, 1_000, |node| {
        vec![
            (RETURN_AT - ms(20), Act::Kill(node)),
            (RETURN_AT - ms(10), Act::Damage(node, ms(2_000)..ms(3_000))),
            (RETURN_AT, Act::Start(node)),
        ]
    })
}

pub(super) fn nothing_missing(seed: u64) -> Plan {
    stale_replica(seed, 0, |node| {
        vec![
            (RETURN_AT - ms(20), Act::Kill(node)),
            (RETURN_AT, Act::Start(node)),
        ]
    })
}

/// One of three nodes lacks a few writes among many keys. After it had time to catch up, it is cut
/// off and asked for its own copies.
///
/// A key is loaded each millisecond. After a quiet second, the next second has the few writes, and
/// then the last `later_keys` are loaded.
fn stale_replica(seed: u64, later_keys: u64, fault: fn(NodeId) -> Fault) -> Plan {
    const KEYS: u64 = 2_000;
    let mut draft = Draft::new(seed, 3);
    draft.plan.value_bytes = 100;
    draft.plan.disk = Delay::Uniform(0.1, 0.3);
    let stale = draft.any_node();
    // A node that goes back to a backup would reuse the versions that it has given out since.
    draft.targets.retain(|&node| node != stale);
    let earlier_keys = KEYS - later_keys;
    let gap_ms = earlier_keys + 1_000;
    draft.load(0..earlier_keys, Duration::ZERO, ms(1));
    draft.load(earlier_keys..KEYS, ms(gap_ms + 1_000), ms(1));
    draft.plan.faults.push(fault(stale));
    let cut_at = RETURN_AT + SETTLING;
    let cut = (cut_at, Act::Partition(vec![stale]));
    draft.plan.faults.push(vec![cut]);
    let changed = [0; 4].map(|_| draft.random.below(earlier_keys));
    let created = KEYS;
    let unchanged = [0; 20].map(|_| draft.random.below(KEYS));
    let read_at = cut_at + ms(200);
    for number in changed.into_iter().chain([created]) {
        let at = draft.random.millis(gap_ms + 200..gap_ms + 900);
        draft.step(at, key(number), Action::Put);
    }
    for number in changed.into_iter().chain([created]).chain(unchanged) {
        draft
            .plan
            .add_step(read_at, stale, key(number), Action::FinalGetLocal);
    }
    draft.plan
}

pub(super) fn rivals(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.races(8, ms(600));
    draft.finish()
}

pub(super) fn rivals_with_dead_node(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.races(8, ms(600));
    let node = draft.any_node();
    let at = draft.random.millis(0..1_500);
    draft.crash(node, at..ms(4_000));
    draft.finish()
}

/// All quorums overlap only in node 3, so safety rests on what that node remembers.
pub(super) fn rivals_with_shared_acceptor(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = Delay::Uniform(2.0, 30.0);
    let cut = (Duration::ZERO, Act::Cut(1, 2));
    draft.plan.faults.push(vec![cut, (ms(1_400), Act::Heal)]);
    draft.targets = vec![3];
    draft.crashes(0..1_400, 1..40, 1..3);
    draft.targets = vec![1, 2];
    draft.races(6, ms(200));
    draft.requests(6, 0..1_400, 1, READS_AND_WRITES);
    // This ends the retries, which could go on until the final read and take most of the time.
    draft.power_failure(1_450..1_460);
    draft.finish()
}

/// A node writes a new key before and after a restart, and another node misses the second write.
/// If both writes have the same ballot, a reader cannot tell which is the later one.
pub(super) fn restarted_proposer(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    let proposer = draft.any_node();
    draft.targets.retain(|&node| node != proposer);
    let crash_at = draft.random.millis(20..150);
    draft.crash(proposer, crash_at..crash_at + ms(5));
    for at in [Duration::ZERO, crash_at + ms(10)] {
        draft.plan.add_step(at, proposer, key(0), Action::Put);
    }
    let cut = (crash_at, Act::Cut(proposer, draft.any_node()));
    draft.plan.faults.push(vec![cut, (ms(800), Act::Heal)]);
    draft.step(ms(500), key(0), Action::Get);
    draft.finish()
}

/// A node writes a new key, restarts and reads it, while answers to the write are still on their
/// way. This exposes a reused ballot even if acceptors refuse to promise it twice.
pub(super) fn late_answers(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = fast_or_slow_link();
    draft.plan.duplication = 0.5;
    let proposer = draft.any_node();
    draft.targets = vec![proposer];
    let crash_at = draft.random.millis(20..35);
    draft.step(Duration::ZERO, key(0), Action::Put);
    draft.crash(proposer, crash_at..crash_at + ms(1));
    draft.step(crash_at + ms(2), key(0), Action::Get);
    draft.finish()
}

/// A node misses some writes, and then all its answers arrive twice. Some syncs are slow, so both
/// copies can reach a proposer before its own answer does.
pub(super) fn stale_acceptor(seed: u64) -> Plan {
    const KEYS: u64 = 3;
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = Delay::Uniform(0.5, 2.0);
    draft.plan.disk = Delay::Uniform(1.0, 25.0);
    draft.plan.duplication = 1.0;
    let stale = draft.any_node();
    draft.crash(stale, Duration::ZERO..ms(900));
    draft.targets.retain(|&node| node != stale);
    draft.load(0..KEYS, ms(1), ms(300));
    for number in 0..KEYS {
        draft.step(ms(1_000 + 300 * number), key(number), Action::Get);
    }
    draft.finish()
}

/// An acceptor misses a writer's prepare, gets its accept, and then an older accept of a reader.
/// The writer is gone by then, so only that acceptor has the write. The cuts fit two round trips
/// of 4 ms each.
pub(super) fn missed_prepare(seed: u64) -> Plan {
    const KEYS: u64 = 6;
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = Delay::Mixture(vec![
        (0.8, Delay::Constant(2.0)),
        (0.2, Delay::Constant(40.0)),
    ]);
    draft.plan.disk = Delay::Constant(0.01);
    draft.random.shuffle(&mut draft.targets);
    let reader = draft.targets[0];
    let writer = draft.targets[1];
    let acceptor = draft.targets[2];
    for number in 0..KEYS {
        draft.plan.add_step(ms(0), reader, key(number), Action::Get);
        draft
            .plan
            .add_step(ms(10), writer, key(number), Action::Put);
        draft
            .plan
            .add_step(ms(300), reader, key(number), Action::Get);
    }
    draft.plan.faults.extend([
        vec![
            (ms(10), Act::Cut(writer, acceptor)),
            (ms(13), Act::Mend(writer, acceptor)),
        ],
        vec![(ms(16), Act::Cut(writer, reader))],
        vec![(ms(25), Act::Kill(writer))],
    ]);
    draft.plan
}

/// Only its own node accepts a write. That node then reads, and is cut off for good. Each cut
/// follows one round trip of 4 ms.
pub(super) fn unfinished_write(seed: u64) -> Plan {
    const KEYS: u64 = 4;
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = Delay::Constant(2.0);
    draft.plan.disk = Delay::Constant(0.01);
    let writer = draft.any_node();
    draft.targets.retain(|&node| node != writer);
    for number in 0..KEYS {
        draft.plan.add_step(ms(0), writer, key(number), Action::Put);
        draft
            .plan
            .add_step(ms(20), writer, key(number), Action::Get);
        draft.step(ms(300), key(number), Action::Get);
    }
    let cut = |at| (ms(at), Act::Partition(vec![writer]));
    draft.plan.faults.push(vec![cut(6), (ms(15), Act::Heal)]);
    draft.crash(writer, ms(10)..ms(11));
    draft.plan.faults.push(vec![cut(26)]);
    draft.plan
}

pub(super) fn rivals_with_duplicates(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = lagging_link();
    draft.plan.duplication = 1.0;
    draft.plan.loss = 0.2;
    draft.races(3, ms(100));
    draft.finish()
}

pub(super) fn rivals_in_chaos(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = lagging_link();
    draft.plan.loss = 0.05;
    draft.plan.duplication = 0.1;
    draft.races(6, ms(200));
    draft.requests(6, 0..1_200, 1, READS_AND_WRITES);
    draft.crashes(0..1_400, 10..90, 1..5);
    draft.finish()
}
