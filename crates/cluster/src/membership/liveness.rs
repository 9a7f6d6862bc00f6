//! A node's observations over time: which members are gone, and which are ready to join.

use std::collections::{BTreeMap, BTreeSet};

use mds_raft::state::ClusterState;
use mds_types::NodeId;

use crate::config::RingMode;
use crate::gossip::Peer;
use crate::view::MemberStage;

/// A member that has left the ring counts as gone if this leader has not seen it alive for this
/// many nanoseconds.
const UNHEARD_NS: u64 = 5_000_000_000;

/// Changes of the ring are considered this often, nanoseconds.
const LOOK_EVERY_NS: u64 = 1_000_000_000;

/// Joiners that come within this time of each other join in one change, nanoseconds.
const JOINERS_SETTLE_NS: u64 = 2_000_000_000;

/// The waiting member that has the address of the member `of`.
pub(crate) fn successor(
    state: &ClusterState,
    of: NodeId,
    waiting: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    let addr = &state.members.get(&of)?.info.peer_addr;
    let has_it = |node: &NodeId| {
        let member = state.members.get(node);
        *node != of && member.is_some_and(|member| member.info.peer_addr == *addr)
    };
    let has_addr = !addr.is_empty();
    waiting
        .iter()
        .find(|node| has_addr && has_it(node))
        .copied()
}

/// The observations of one leadership, or of one node that waits to enter the ring.
#[derive(Default)]
pub(crate) struct Liveness {
    /// Since when each member has been dead without a break.
    dead_since_ns: BTreeMap<NodeId, u64>,
    /// The live waiting members, and when that set last changed.
    joiners: BTreeSet<NodeId>,
    joiners_since_ns: u64,
    next_ns: u64,
}

impl Liveness {
    /// Updates the observations from gossip. In auto mode, returns the members to remove: those
    /// that have been dead for long enough, and dead ones whose address another member has.
    pub(crate) fn look(
        &mut self,
        now_ns: u64,
        me: NodeId,
        state: &ClusterState,
        peers: &BTreeMap<NodeId, Peer>,
        mode: RingMode,
    ) -> BTreeSet<NodeId> {
        let alive = |node: &NodeId| *node == me || peers.get(node).is_some_and(|peer| peer.alive);
        let joiners: BTreeSet<NodeId> = state
            .members
            .iter()
            .filter(|(node, member)| {
                member.stage == MemberStage::Waiting && member.boot > 0 && alive(node)
            })
            .map(|(node, _)| *node)
            .collect();
        if joiners != self.joiners {
            self.joiners = joiners;
            self.joiners_since_ns = now_ns;
        }
        self.dead_since_ns
            .retain(|node, _| state.members.contains_key(node) && !alive(node));
        for node in state.members.keys().filter(|node| !alive(node)) {
            self.dead_since_ns.entry(*node).or_insert(now_ns);
        }
        let RingMode::Auto { remove_after_ms } = mode else {
            return BTreeSet::new();
        };
        let mut gone = self.succeeded(now_ns, state, peers);
        if let Some(after_ms) = remove_after_ms {
            gone.extend(self.dead_for(now_ns, after_ms.saturating_mul(1_000_000)));
        }
        gone
    }

    /// Dead members at whose address another directory answers: a node that was wiped, or a new
    /// machine in an old one's place. They will not return.
    fn succeeded(
        &self,
        now_ns: u64,
        state: &ClusterState,
        peers: &BTreeMap<NodeId, Peer>,
    ) -> BTreeSet<NodeId> {
        let unheard = self.unheard(now_ns);
        // A member that gossip does not know at all may be about to contact a leader that has just
        // started.
        let is_dead = |node: &NodeId| {
            unheard.contains(node) || peers.get(node).is_some_and(|peer| !peer.alive)
        };
        let dead = self.dead_since_ns.keys().filter(|node| is_dead(node));
        dead.filter(|node| successor(state, **node, &self.joiners).is_some())
            .copied()
            .collect()
    }

    /// Members that gossip has not shown alive for [`UNHEARD_NS`]: dead, or not known to it at all.
    pub(crate) fn unheard(&self, now_ns: u64) -> BTreeSet<NodeId> {
        self.dead_for(now_ns, UNHEARD_NS)
    }

    fn dead_for(&self, now_ns: u64, for_ns: u64) -> BTreeSet<NodeId> {
        let dead = self.dead_since_ns.iter();
        dead.filter(|(_, since_ns)| now_ns.saturating_sub(**since_ns) >= for_ns)
            .map(|(node, _)| *node)
            .collect()
    }

    /// Whether the ring is to be considered now.
    pub(crate) fn is_due(&self, now_ns: u64) -> bool {
        now_ns >= self.next_ns
    }

    /// Schedules the next check of the ring, if one was due.
    pub(crate) fn looked(&mut self, now_ns: u64) {
        if self.is_due(now_ns) {
            self.next_ns = now_ns + LOOK_EVERY_NS;
        }
    }

    /// Whether the set of joiners has been stable for a while.
    pub(crate) fn joiners_settled(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.joiners_since_ns) >= JOINERS_SETTLE_NS
    }
}
