//! The control plane's own round trips, for the timeouts of Raft and of announcements.
//!
//! It cannot use those of the data plane, which connects only to the members that Raft has told it
//! of. So it times requests that it sends anyway, one to each node at a time. A reply counts even
//! if its request has timed out.
//!
//! A relay can be a shorter path than the direct link. The estimate is a minimum, so it stays too
//! low for half a minute after the relay's use has ended. The latest sample corrects that.

use std::collections::BTreeMap;
use std::time::Duration;

use mds_protocol::round_trips::{DISTANCE_MAX, RoundTrips};
use mds_raft::RaftRpc;
use mds_types::NodeId;

use crate::wire::Body;

/// A timed request without a reply for this long counts as lost, and the next one is timed.
const LOST_AFTER: Duration = DISTANCE_MAX.saturating_mul(2);

/// Bounded by the nodes that gossip or Raft know.
#[derive(Default)]
pub(crate) struct Distances {
    round_trips: RoundTrips,
    /// The ID of the timed request to each node, and when it was sent.
    timed: BTreeMap<NodeId, (u64, Duration)>,
    /// The latest sample of each node.
    latest: BTreeMap<NodeId, Duration>,
}

impl Distances {
    /// Notes an outgoing message.
    pub(crate) fn sent(&mut self, to: NodeId, body: &Body, now_ns: u64) {
        let id = match body {
            Body::RaftRequest { id, rpc } if needs_no_sync(rpc) => *id,
            Body::Propose { id, .. } => *id,
            _ => return,
        };
        let now = Duration::from_nanos(now_ns);
        let timed = self.timed.entry(to).or_insert((id, now));
        if now >= timed.1 + LOST_AFTER {
            *timed = (id, now);
        }
    }

    /// Notes a reply, and returns the distance of its sender.
    pub(crate) fn answered(&mut self, from: NodeId, id: u64, now_ns: u64) -> Duration {
        if let Some(&(_, asked_at)) = self.timed.get(&from).filter(|timed| timed.0 == id) {
            self.timed.remove(&from);
            let now = Duration::from_nanos(now_ns);
            self.round_trips.sample(from, asked_at, now);
            self.latest.insert(from, now.saturating_sub(asked_at));
        }
        let estimate = self.round_trips.distance(from);
        let latest = self.latest.get(&from).copied().unwrap_or_default();
        if !estimate.is_zero() && latest > 2 * estimate {
            return latest.min(DISTANCE_MAX);
        }
        estimate
    }

    /// The greatest distance of any node.
    pub(crate) fn farthest(&self) -> Duration {
        self.round_trips.farthest()
    }

    /// Forgets the nodes that are gone.
    pub(crate) fn retain(&mut self, is_known: impl Fn(&NodeId) -> bool) {
        self.timed.retain(|node, _| is_known(node));
        self.latest.retain(|node, _| is_known(node));
        self.round_trips.retain(is_known);
    }
}

fn needs_no_sync(rpc: &RaftRpc) -> bool {
    match rpc {
        RaftRpc::Append(append) => append.entries.is_empty(),
        RaftRpc::PreVote(_) => true,
        RaftRpc::Vote(_) | RaftRpc::Snapshot { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The distance after replies that have taken so many milliseconds, one each second.
    fn distance_ms(samples_ms: &[u64]) -> u128 {
        let node = NodeId(1);
        let mut distances = Distances::default();
        let mut distance = Duration::ZERO;
        for (id, took_ms) in (0..).zip(samples_ms) {
            distances.timed.insert(node, (id, Duration::from_secs(id)));
            distance = distances.answered(node, id, (id * 1_000 + took_ms) * 1_000_000);
        }
        distance.as_millis()
    }

    #[test]
    fn the_short_path_of_a_former_relay_does_not_shorten_the_timeouts() {
        assert_eq!(distance_ms(&[400, 400, 90, 90]), 90);
        assert_eq!(distance_ms(&[400, 400, 90, 90, 400]), 400);
        assert_eq!(distance_ms(&[1, 1, 1, 400]), 0, "a pause on a LAN");
    }
}
