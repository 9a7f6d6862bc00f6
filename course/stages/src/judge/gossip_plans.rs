//! The trials of the stage about gossip. They have no clients.

use super::draft::{Draft, ms};
use crate::node::NodeId;
use crate::sim::plan::{Act, Plan};

const NODES: u32 = 16;

/// A run goes on so long after its last change: the time to learn of it, and some to forget it.
const AFTERMATH_MS: u64 = 6_500;

pub(super) fn join(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, NODES);
    let contact = draft.any_node();
    happen(&mut draft, Act::JoinThrough(contact));
    finish(draft)
}

pub(super) fn death(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, NODES);
    let node = victim(&mut draft);
    happen(&mut draft, Act::Kill(node));
    finish(draft)
}

/// Three neighbours crash, in case only a few nodes relay what the others say.
pub(super) fn several_deaths(seed: u64) -> Plan {
    const DEATHS: u32 = 3;
    let mut draft = Draft::new(seed, NODES);
    let last = victim(&mut draft).max(DEATHS);
    for node in last + 1 - DEATHS..=last {
        happen(&mut draft, Act::Kill(node));
    }
    finish(draft)
}

/// In half of the seeds the link joins neighbours, in case only those watch each other.
pub(super) fn broken_link(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, NODES);
    let node = victim(&mut draft);
    draft.targets.retain(|&other| other != node);
    let other = if seed % 2 == 1 {
        node % NODES + 1
    } else {
        draft.any_node()
    };
    happen(&mut draft, Act::Cut(node, other));
    finish(draft)
}

pub(super) fn comeback(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, NODES);
    let node = victim(&mut draft);
    // The node has run for longer than it gets to be noticed again, so a counter that restarts at
    // zero does not catch up in time.
    let at = draft.random.millis(5_500..6_000);
    draft.crash(node, at..at + ms(5_100));
    finish(draft)
}

pub(super) fn lost_messages(seed: u64) -> Plan {
    let mut draft = Draft::new(seed, NODES);
    draft.plan.loss = 0.05;
    let node = victim(&mut draft);
    happen(&mut draft, Act::Kill(node));
    draft.targets.retain(|&other| other != node);
    let contact = draft.any_node();
    happen(&mut draft, Act::JoinThrough(contact));
    finish(draft)
}

/// Often the first or the last node, in case that one watches all others.
fn victim(draft: &mut Draft) -> NodeId {
    match draft.plan.seed % 5 {
        1 => 1,
        2 => NODES,
        _ => draft.any_node(),
    }
}

fn happen(draft: &mut Draft, act: Act) {
    let at = draft.random.millis(500..1_500);
    draft.plan.faults.push(vec![(at, act)]);
}

fn finish(mut draft: Draft) -> Plan {
    draft.plan.until = draft.plan.last_start() + ms(AFTERMATH_MS);
    draft.plan
}
