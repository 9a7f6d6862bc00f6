//! The trials of the two stages about Raft. Those of the election have no clients.

use std::ops::Range;
use std::time::Duration;

use super::draft::{Draft, fast_or_slow_link, key, lagging_link, ms};
use crate::node::NodeId;
use crate::sim::adversary::{Aim, Ambush, Trigger};
use crate::sim::delay::Delay;
use crate::sim::plan::{Act, Action, Plan, Step};

/// The time between two faults: that for an election, and a little more.
const PHASE_MS: u64 = 2_200;

/// With clients, a phase also has time for some requests to succeed or to time out.
const BUSY_PHASE_MS: u64 = 3_300;

/// The steps of ambushes have numbers from here on, above those of a plan's own steps.
const FIRST_AMBUSH_STEP: u32 = 500;

const MIXED: &[Action] = &[Action::Get, Action::Get, Action::Put, Action::Swap];

const DEAD_LEADERS: &[Act] = &[
    Act::Aimed(Aim::KillLeader),
    Act::Aimed(Aim::KillLeader),
    Act::Aimed(Aim::StartAll),
];

const PARTITIONS: &[Act] = &[
    Act::Aimed(Aim::IsolateLeader { followers: 1 }),
    Act::Aimed(Aim::IsolateLeader { followers: 0 }),
    Act::Heal,
];

pub(super) fn calm_election(seed: u64) -> Plan {
    last_until(Draft::new(seed, 5), 5_000)
}

pub(super) fn dead_leaders(seed: u64) -> Plan {
    phases(seed, DEAD_LEADERS, PHASE_MS).plan
}

/// The first partition is there from the start, so its minority has no leader and campaigns.
pub(super) fn partitions(seed: u64) -> Plan {
    let mut draft = phases(seed, PARTITIONS, PHASE_MS);
    draft.partition(Duration::ZERO..ms(PHASE_MS - 100));
    draft.plan.duplication = 0.3;
    draft.plan
}

pub(super) fn forgotten_terms(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.power_failure(900..1_100);
    draft.power_failure(1_900..2_100);
    last_until(draft, 2_100 + PHASE_MS)
}

/// Both majorities need node 3, so safety rests on what that node remembers.
pub(super) fn shared_voter(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.plan.disk = Delay::Uniform(2.0, 20.0);
    draft
        .plan
        .faults
        .push(vec![(Duration::ZERO, Act::Cut(1, 2))]);
    draft.targets = vec![3];
    draft.crashes(0..1_200, 1..50, 1..3);
    last_until(draft, 1_200)
}

/// Node 3 misses an election, and then asks for votes in the same term. The winner has to remember
/// its vote for itself.
pub(super) fn late_candidate(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.crash(3, Duration::ZERO..ms(1_000));
    favour(&mut draft, 3, 1_000..2_000);
    draft.plan
}

/// As [`shared_voter`], but node 3 has missed a term. It refuses the winner's first append, and may
/// just then be asked by the other candidate.
pub(super) fn lagging_voter(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = Delay::Uniform(10.0, 50.0);
    draft.crash(3, Duration::ZERO..ms(1_000));
    draft.plan.faults.push(vec![(ms(1_000), Act::Cut(1, 2))]);
    for candidate in [1, 2] {
        draft.crash(candidate, ms(950)..ms(1_000));
    }
    last_until(draft, 1_800)
}

/// A vote often arrives when its candidate has gone on to a later term.
pub(super) fn late_votes(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = Delay::Uniform(1.0, 700.0);
    draft.plan.duplication = 0.3;
    last_until(draft, 4_000)
}

pub(super) fn calm_log(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    draft.plan.value_bytes = 500;
    draft.requests(80, 2_000..4_000, 20, MIXED);
    last_until(draft, 5_200)
}

pub(super) fn log_with_dead_leaders(seed: u64) -> Plan {
    busy_phases(seed, DEAD_LEADERS)
}

pub(super) fn log_with_partitions(seed: u64) -> Plan {
    busy_phases(seed, PARTITIONS)
}

pub(super) fn log_with_power_failures(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = Delay::Uniform(0.5, 2.0);
    draft.plan.disk = Delay::Uniform(2.0, 30.0);
    for at in [1_000, 2_000] {
        draft.requests(4, at - 60..at, 2, &[Action::Put]);
        draft.power_failure(at - 10..at);
    }
    draft.requests(4, 2_900..3_000, 2, MIXED);
    draft.plan
}

/// Figure 8 of the Raft paper, on three nodes. Two leaders in turn take a write that reaches
/// nobody. The first is elected again, and is cut off as soon as it believes its write to be
/// committed. The second may then win, with a later term in its log.
pub(super) fn old_entry(seed: u64) -> Plan {
    const END_MS: u64 = 5_000;
    let mut draft = Draft::new(seed, 3);
    ambush(&mut draft, Trigger::Election, &[Action::Put], END_MS);
    ambush(&mut draft, Trigger::Election, &[Action::Put], END_MS);
    ambush(&mut draft, Trigger::Commit, &[], END_MS);
    draft.requests(3, END_MS - 500..END_MS, 1, &[Action::Put]);
    draft.plan
}

/// Late copies of appends and of forwarded requests arrive, also after their leader has crashed.
pub(super) fn duplicates(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = fast_or_slow_link();
    draft.plan.disk = Delay::Uniform(0.1, 0.3);
    draft.plan.duplication = 1.0;
    draft.requests(20, 1_000..1_200, 1, &[Action::Get, Action::Put]);
    draft
        .plan
        .faults
        .push(vec![(ms(1_200), Act::Aimed(Aim::KillLeader))]);
    draft.requests(3, 2_000..2_100, 1, MIXED);
    draft.plan
}

/// Node 1 leads twice. In between, the entries that it has copied only to node 2 are replaced, so
/// what it knew of that node's log is false.
pub(super) fn second_reign(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    for (start, follower, writes) in [(0, 2, 6), (2_500, 3, 1)] {
        favour(&mut draft, 1, start..start + 700);
        let cut = (ms(start + 800), Act::Isolate(vec![1, follower]));
        draft
            .plan
            .faults
            .push(vec![cut, (ms(start + 2_000), Act::Heal)]);
        draft.targets = vec![1];
        draft.requests(writes, start + 810..start + 850, 1, &[Action::Put]);
        draft
            .plan
            .add_step(ms(start + 1_800), 5, key(0), Action::Get);
    }
    draft.plan
}

/// As [`second_reign`], but node 2's acknowledgements of the replaced entries arrive once more,
/// when node 1 leads again.
pub(super) fn late_acknowledgements(seed: u64) -> Plan {
    Plan {
        duplication: 1.0,
        duplicate_delay: ms(2_400),
        ..second_reign(seed)
    }
}

/// Node 2 replaces the end of node 1's log with fewer entries, the last of which node 3 lacks. Then
/// node 1 restarts, and it or node 3 campaigns. Its replaced entries must not have come back.
pub(super) fn truncated_log(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    for (at, isolated, leader, writes) in [(800, 1, 1, 8), (1_800, 1, 2, 1), (2_000, 3, 2, 1)] {
        let cut = (ms(at), Act::Isolate(vec![isolated]));
        draft.plan.faults.push(vec![cut]);
        draft.targets = vec![leader];
        draft.requests(writes, at + 10..at + 50, 1, &[Action::Put]);
    }
    favour(&mut draft, 1, 0..700);
    favour(&mut draft, 2, 1_000..1_700);
    draft
        .plan
        .faults
        .push(vec![(ms(2_500), Act::Isolate(vec![2]))]);
    draft.crash(1, ms(2_500)..ms(2_500));
    let candidate = if seed.is_multiple_of(2) { 1 } else { 3 };
    favour(&mut draft, candidate, 2_510..3_300);
    draft.targets = vec![candidate];
    draft.requests(2, 3_400..3_450, 1, &[Action::Put]);
    draft.plan
}

/// Node 1 does not learn that node 3 has succeeded it. Node 2 stores a write of node 3 without a
/// vote, restarts, and hears from node 1 again. In the next majority, only node 2 has that write.
pub(super) fn deposed_leader(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 5);
    favour(&mut draft, 1, 0..700);
    keep_restarting(&mut draft, &[4, 5], 810..1_600);
    draft.crash(2, ms(2_200)..ms(2_200));
    let acts = [
        (800, Act::Isolate(vec![1, 2])),
        (1_700, Act::Isolate(vec![2, 3, 4])),
        (1_700, Act::Cut(1, 5)),
        (2_200, Act::Isolate(vec![1, 2])),
        (2_200, Act::Partition(vec![5])),
        (2_500, Act::Isolate(vec![1, 2, 5])),
    ];
    for (at, act) in acts {
        draft.plan.faults.push(vec![(ms(at), act)]);
    }
    let steps = [
        (720, 1, Action::Put),
        (1_750, 3, Action::Put),
        (1_950, 3, Action::SwapAt(1)),
        (2_100, 1, Action::Put),
        (3_600, 5, Action::Get),
    ];
    for (at, via, action) in steps {
        draft.plan.add_step(ms(at), via, key(0), action);
    }
    draft.plan
}

pub(super) fn hunted_leaders(seed: u64) -> Plan {
    const END_MS: u64 = 3_500;
    let mut draft = Draft::new(seed, 3);
    for _ in 0..6 {
        let trigger = draft
            .random
            .pick(&[Trigger::Election, Trigger::Commit, Trigger::Commit]);
        let writes = vec![Action::Put; draft.random.below(4) as usize];
        ambush(&mut draft, trigger, &writes, END_MS);
    }
    draft.requests(30, 300..END_MS, 1, MIXED);
    draft.plan
}

pub(super) fn log_in_chaos(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, 3);
    draft.plan.link = lagging_link();
    draft.plan.loss = 0.05;
    draft.plan.duplication = 0.2;
    for at in [800, 1_600, 2_400] {
        draft.requests(12, at - 120..at, 2, MIXED);
        let kill = (ms(at), Act::Aimed(Aim::KillLeader));
        let start = (
            ms(at) + draft.random.millis(1..600),
            Act::Aimed(Aim::StartAll),
        );
        draft.plan.faults.push(vec![kill, start]);
    }
    draft.crashes(500..3_000, 100..700, 1..30);
    draft.requests(4, 3_100..3_300, 2, MIXED);
    draft.plan
}

/// Five nodes, with an act at the end of each phase but the last.
fn phases(seed: u64, acts: &[Act], phase_ms: u64) -> Draft {
    let mut draft = Draft::new(seed, 5);
    let mut at = ms(PHASE_MS);
    for act in acts {
        draft.plan.faults.push(vec![(at, act.clone())]);
        at += ms(phase_ms);
    }
    draft.plan.until = at;
    draft
}

/// Phases with requests at each act, during its election, and afterwards.
fn busy_phases(seed: u64, acts: &[Act]) -> Plan {
    let mut draft = phases(seed, acts, BUSY_PHASE_MS);
    for (at, _) in draft.plan.acts() {
        let at = at.as_millis() as u64;
        draft.requests(5, at - 50..at + 20, 1, MIXED);
        draft.requests(6, at + 100..at + 900, 1, MIXED);
        draft.requests(6, at + 2_010..at + 2_150, 1, MIXED);
    }
    draft.plan
}

/// Makes one node the only candidate, by restarting the others before their timeouts end.
fn favour(draft: &mut Draft, favourite: NodeId, period: Range<u64>) {
    let others: Vec<NodeId> = (1..=draft.plan.nodes)
        .filter(|&node| node != favourite)
        .collect();
    keep_restarting(draft, &others, period);
}

fn keep_restarting(draft: &mut Draft, nodes: &[NodeId], period: Range<u64>) {
    const RESTART_INTERVAL_MS: usize = 120;
    for at in period.step_by(RESTART_INTERVAL_MS) {
        for &node in nodes {
            draft.crash(node, ms(at)..ms(at));
        }
    }
}

fn ambush(draft: &mut Draft, trigger: Trigger, actions: &[Action], until_ms: u64) {
    let earlier = draft.plan.ambushes.iter().flat_map(|ambush| &ambush.steps);
    let numbers = FIRST_AMBUSH_STEP + earlier.count() as u32..;
    let step = |(number, &action)| Step {
        number,
        at: ms(1),
        via: 1,
        key: key(0),
        action,
    };
    draft.plan.ambushes.push(Ambush {
        trigger,
        until: ms(until_ms),
        steps: numbers.zip(actions).map(step).collect(),
        // A crash makes the node forget its clients, whose requests it might propose again.
        crash_after: draft.random.chance(0.5).then_some(ms(60)),
    });
}

fn last_until(mut draft: Draft, millis: u64) -> Plan {
    draft.plan.until = ms(millis);
    draft.plan
}
