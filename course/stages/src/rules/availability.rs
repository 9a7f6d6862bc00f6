//! A request has to succeed if enough nodes are reachable, and the cluster is not changing.

use std::time::Duration;

use super::{Kind, Violation};
use crate::sim::history::Operation;
use crate::sim::plan::{Act, TIMEOUT};
use crate::sim::topology::Topology;

/// A request may fail if a fault begins or ends while it runs, or up to this long before.
pub(super) const GRACE: Duration = Duration::from_millis(100);

pub(super) fn check(
    nodes: u32,
    acts: &[(Duration, Act)],
    history: &[Operation],
    needed: usize,
    grace: Duration,
) -> Result<(), Violation> {
    for (place, operation) in history.iter().enumerate() {
        if operation.has_succeeded() {
            continue;
        }
        let sensitive = operation.start.saturating_sub(grace)..=operation.end;
        if acts.iter().any(|(at, _)| sensitive.contains(at)) {
            continue;
        }
        let mut topology = Topology::new(nodes);
        for (_, act) in acts.iter().filter(|(at, _)| *at < operation.start) {
            topology.apply(act);
        }
        let reachable = topology.reachable_from(operation.via);
        if reachable.len() < needed {
            continue;
        }
        let failure = match operation.response {
            None => format!("got no response within {TIMEOUT:?}"),
            Some(_) => "failed".to_owned(),
        };
        let circumstances = if reachable.len() == topology.members.len() {
            "all nodes were up and connected".to_owned()
        } else {
            format!("the nodes {reachable:?} were up and connected")
        };
        let sentence = format!("{operation} {failure}, although {circumstances}.");
        return Err(Violation::new(Kind::Unavailable, sentence).by(place));
    }
    Ok(())
}
