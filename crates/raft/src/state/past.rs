//! What becomes of the agreed state when the cluster is formed anew from what is left of it, and
//! what the new one remembers of the old.
//!
//! The members that are left stay what they were, with the starts that were agreed on. Whoever held
//! nothing and is gone is struck out at once. Who is gone and was on the ring is **lost**: it stays
//! on the ring until a change takes it off, because only such a change brings what it held to
//! others; the leader begins it by itself.
//!
//! **Invariants** (tested)
//!
//! 1. The epoch jumps by [`EPOCHS_SKIPPED`]. The old cluster may have been further than anybody who
//!    is left knows, and records stamped in epochs that are not agreed on here may lie on those who
//!    are left. None of these numbers is given out a second time, with another floor.
//! 2. The version of the ring grows, and no message of an older one is accepted.
//! 3. A change that can be called off is. One that is past that goes on to its end, without the
//!    lost.

use std::collections::BTreeSet;

use mds_types::{ClusterId, Epoch, NodeId};
use serde::{Deserialize, Serialize};

use super::{ClusterState, Response};

/// Epochs that the old cluster may have begun without anybody who is left having heard of it.
pub const EPOCHS_SKIPPED: u64 = 16;

/// Former clusters that are remembered: their nodes are told that they are out.
pub const FORMER_MAX: usize = 64;

/// What a cluster that was formed anew remembers of those before it. Empty in any other.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Past {
    /// The clusters that it took the place of, the latest last.
    pub clusters: Vec<ClusterId>,
    /// Members that were given up and are on the ring still: it is to change without them.
    pub lost: BTreeSet<NodeId>,
}

impl Past {
    /// Whether there is nothing to remember.
    pub fn is_empty(&self) -> bool {
        self.clusters.is_empty() && self.lost.is_empty()
    }
}

impl ClusterState {
    /// The state of the cluster that `left` go on as, under the id `cluster`.
    #[must_use]
    pub fn formed_anew(&self, cluster: ClusterId, left: &BTreeSet<NodeId>) -> ClusterState {
        let mut state = self.clone();
        let gone: BTreeSet<NodeId> = state.members.keys().copied().collect();
        let gone = gone.difference(left);
        if let Some(request) = state.transition.as_ref().map(|open| open.request)
            && state.abort_transition(request) != Response::Done
        {
            for node in gone.clone() {
                state.exclude(request, *node, true);
            }
        }
        for node in gone {
            match state.is_on_a_ring(*node) {
                true => drop(state.past.lost.insert(*node)),
                false => state.strike_out(*node),
            }
        }
        if state.past.clusters.len() >= FORMER_MAX {
            state.past.clusters.remove(0);
        }
        state.past.clusters.push(state.cluster);
        state.repairs.revoke_grants();
        state.cluster = cluster;
        state.epoch = Epoch(state.epoch.0 + EPOCHS_SKIPPED);
        let floor = state.floors.latest();
        state.floors.begin(state.epoch, floor);
        state.raise_version();
        state.accepted_from = state.topology.version;
        state
    }

    fn is_on_a_ring(&self, node: NodeId) -> bool {
        let next = self.transition.as_ref().map(|open| &open.topology);
        let mut rings = [Some(&self.topology), next].into_iter().flatten();
        rings.any(|ring| ring.member(node).is_some())
    }
}
