//! What nodes report about the entries that they apply. Clients alone would seldom notice that a
//! committed entry was replaced, because its client has usually given up by then.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::leadership::ELECTION_TIME;
use super::{Kind, Violation};
use crate::node::NodeId;
use crate::sim::Run;
use crate::sim::claim::Claim;
use crate::sim::history::entry;
use crate::sim::topology::Topology;
use crate::sim::trace::Event;

/// A follower has at least this long to apply an acknowledged write.
const APPLYING_TIME: Duration = Duration::from_secs(1);

pub(super) fn check_agreement(run: &Run) -> Result<(), Violation> {
    let mut first_at_index = BTreeMap::new();
    let mut highest_indexes: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (place, (at, event)) in run.trace.events.iter().enumerate() {
        let Event::Reported(node, Claim::Applied { index, request }) = *event else {
            continue;
        };
        let highest = highest_indexes.entry(node).or_default();
        let next = *highest + 1;
        if index > next {
            let sentence = format!(
                "node {node} applied index {index}, but has never reported index {next}. Entries \
                 without a request count too."
            );
            return Err(Violation::new(Kind::SkippedEntry, sentence).shown_by([place], *at));
        }
        *highest = index.max(*highest);
        let (first_place, first_node, committed) = *first_at_index
            .entry(index)
            .or_insert((place, node, request));
        if committed != request {
            let sentence = format!(
                "node {node} applied {} at index {index}, where node {first_node} had applied {}. \
                 An entry that one node has applied must never be replaced.",
                entry(&run.history, request),
                entry(&run.history, committed)
            );
            return Err(
                Violation::new(Kind::DivergentLogs, sentence).shown_by([first_place, place], *at)
            );
        }
    }
    Ok(())
}

/// Checks the writes after the last fault and its election. A node that applies one of those has
/// applied all earlier entries too.
pub(super) fn check_replicated(nodes: u32, run: &Run) -> Result<(), Violation> {
    let mut topology = Topology::new(nodes);
    let mut calm_from = ELECTION_TIME;
    let mut applied = BTreeSet::new();
    for (at, event) in &run.trace.events {
        match event {
            Event::Act(act) => {
                topology.apply(act);
                calm_from = *at + ELECTION_TIME;
            }
            Event::Reported(node, Claim::Applied { request, .. }) => {
                applied.insert((*node, *request));
            }
            _ => {}
        }
    }
    for (place, write) in run.history.iter().enumerate() {
        let is_due = write.start >= calm_from && write.end + APPLYING_TIME <= run.end;
        let lacks_it = |&node: &NodeId| {
            topology.reaches_majority(node) && !applied.contains(&(node, Some(write.id)))
        };
        if is_due
            && write.is_acknowledged_write()
            && let Some(node) = (1..=nodes).find(lacks_it)
        {
            let sentence = format!(
                "{write} was acknowledged, but {:.1?} later node {node} had not reported it as \
                 applied.",
                run.end - write.end
            );
            return Err(Violation::new(Kind::NotReplicated, sentence)
                .by(place)
                .shown_by([], run.end));
        }
    }
    Ok(())
}
