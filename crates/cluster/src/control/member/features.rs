//! Finding out what all members know, so that it may be used.
//!
//! While the program knows more than is in force, each member tells whoever leads. A leader that
//! has heard it from all has the next level agreed on. A version that comes to take part in a
//! cluster with features it does not know stops, and says so.
//!
//! **Invariants**
//!
//! 1. What a member has said counts for the very start that said it, as long as that is the one
//!    that is agreed on: the next start may be of an older version.
//! 2. A member that has said nothing knows no more than what is in force. Only those that were
//!    given up, or are being removed as dead, are not asked: their removal may need a new feature.
//! 3. A member that holds the level offers less than it knows, and that is all: it takes part at
//!    any level that it knows, and the level never falls.

use std::collections::BTreeMap;

use mds_raft::state::ClusterState;
use mds_types::{FeatureLevel, NodeId};

use crate::control::local::LocalNode;
use crate::view::MemberState;
use crate::wire::Body;

/// What is not in force yet is told again this often, nanoseconds. Older versions drop it unread.
const TELL_EVERY_NS: u64 = 5_000_000_000;

/// Who knows what.
pub(crate) struct FeatureLevels {
    /// What this version knows.
    own: FeatureLevel,
    /// What this node lets the level rise to: at most `own`.
    offered: FeatureLevel,
    /// What others have said, with the number drawn at the start that said it. Bounded by the
    /// member list.
    heard: BTreeMap<NodeId, (u64, FeatureLevel)>,
    told: Option<NodeId>,
    next_ns: u64,
}

impl FeatureLevels {
    pub(crate) fn new(own: FeatureLevel) -> FeatureLevels {
        FeatureLevels {
            own,
            offered: own,
            heard: BTreeMap::new(),
            told: None,
            next_ns: 0,
        }
    }

    /// Offers no level above `max`.
    pub(crate) fn hold(&mut self, max: FeatureLevel) {
        self.offered = self.own.min(max);
    }

    /// A member's present start says what it knows.
    pub(crate) fn heard(&mut self, node: NodeId, nonce: u64, level: FeatureLevel) {
        self.heard.insert(node, (nonce, level));
    }

    /// The features that all members know.
    pub(crate) fn of_all(&self, me: NodeId, state: &ClusterState) -> FeatureLevel {
        if self.offered <= state.level {
            return state.level;
        }
        let members = state.members.iter();
        let is_removed_as_dead = |node: &NodeId| {
            let open = state.transition.as_ref();
            open.is_some_and(|open| {
                open.excluded.contains(node) && open.topology.member(*node).is_none()
            })
        };
        let asked = members
            .filter(|(node, _)| !state.past.lost.contains(node) && !is_removed_as_dead(node));
        let known = asked.map(|(node, member)| match self.heard.get(node) {
            _ if *node == me => self.offered,
            Some((nonce, level)) if *nonce == member.boot_nonce => *level,
            _ => state.level,
        });
        known.min().unwrap_or(state.level)
    }

    /// Tells the leader what this node offers, unless it is in force; stops if it knows too little.
    pub(crate) fn report(&mut self, local: &mut LocalNode) {
        let Some(agreed) = local.consensus.state(|state| state.level) else {
            return;
        };
        if agreed > self.own {
            return local.refuse(too_old(agreed, self.own));
        }
        let is_member = matches!(local.standing(), MemberState::Active | MemberState::Waiting);
        if agreed >= self.offered || !is_member {
            return;
        }
        let leader = local.consensus.leader();
        if leader == self.told && local.now_ns < self.next_ns {
            return;
        }
        (self.told, self.next_ns) = (leader, local.now_ns + TELL_EVERY_NS);
        if let Some(leader) = leader.filter(|leader| *leader != local.me) {
            let level = self.offered;
            local.outbox.send(leader, Body::SupportsLevel { level });
        }
    }
}

fn too_old(agreed: FeatureLevel, own: FeatureLevel) -> String {
    format!(
        "this version is too old for the cluster: the cluster uses feature level {agreed}, and \
         this node supports levels up to {own}. Start a newer version on the same data directory"
    )
}
