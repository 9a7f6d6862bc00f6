//! Finding the highest feature level that all members support.
//!
//! While a member supports a higher level than the cluster uses, it reports that to the leader. A
//! leader that has such a report from every member proposes the level. A node that does not support
//! the cluster's level stops with an error.
//!
//! **Invariants**
//!
//! 1. A report counts only while the start that sent it is the member's committed one, because the
//!    next start may be of an older version.
//! 2. A member without a report supports only the present level. Members that were given up, or are
//!    being removed as dead, do not count: their removal may need a new feature. Below the floor
//!    no ring change advances, so no member counts that a change has excluded.
//! 3. A member that holds the level back only offers less. It still takes part at any level that it
//!    supports, and the level never falls.
//! 4. No leader proposes a level while the cluster's state holds it. Members go on reporting, so
//!    the level rises as soon as it is released.
//! 5. A new cluster rises to the floor without reports, so it serves although a founder is down.

use std::collections::BTreeMap;

use mds_raft::state::ClusterState;
use mds_types::{FeatureLevel, NodeId};

use crate::control::local::LocalNode;
use crate::view::MemberState;
use crate::wire::Body;

/// The interval between reports, nanoseconds. Older versions drop them.
const TELL_EVERY_NS: u64 = 5_000_000_000;

/// The feature levels of this node and of the other members.
pub(crate) struct FeatureLevels {
    /// The highest level that this version supports.
    own: FeatureLevel,
    /// What this node lets the level rise to: at most `own`.
    offered: FeatureLevel,
    /// The other members' reports, each with the nonce of its start. Bounded by the member list.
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

    /// Notes the report of a member's committed start.
    pub(crate) fn heard(&mut self, node: NodeId, nonce: u64, level: FeatureLevel) {
        self.heard.insert(node, (nonce, level));
    }

    /// The highest level that all members offer. `my_boot` is the number of this start, which may
    /// not be committed yet.
    pub(crate) fn of_all(&self, me: NodeId, my_boot: u64, state: &ClusterState) -> FeatureLevel {
        if self.offered <= state.level || state.access.holds_level() {
            return state.level;
        }
        let floor = self.offered.min(FeatureLevel::FLOOR);
        if state.level < floor && my_boot <= 1 && state.is_being_founded_by(me) {
            return floor;
        }
        let is_below_floor = state.level < FeatureLevel::FLOOR;
        let members = state.members.iter();
        let is_written_off = |node: &NodeId| {
            let open = state.transition.as_ref();
            open.is_some_and(|open| {
                open.excluded.contains(node)
                    && (is_below_floor || open.topology.member(*node).is_none())
            })
        };
        let asked =
            members.filter(|(node, _)| !state.past.lost.contains(node) && !is_written_off(node));
        let known = asked.map(|(node, member)| match self.heard.get(node) {
            _ if *node == me => self.offered,
            Some((nonce, level)) if *nonce == member.boot_nonce => *level,
            _ => state.level,
        });
        known.min().unwrap_or(state.level)
    }

    /// Reports this node's level to the leader, if the cluster's is lower. Stops the node if it
    /// does not support the cluster's level.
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
