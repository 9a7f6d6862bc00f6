//! A node of `start` asks for the ring changes that bring it onto the ring. The
//! [growth policy](crate::membership::growth) chooses them, as it does for the leader in auto mode.
//!
//! **Invariants**
//!
//! 1. One request is under way at a time.
//! 2. A change that an administrator aborts is not requested again before a restart.

use mds_raft::state::{ClusterState, Quorums};
use mds_types::RequestId;

use crate::admin::{AdminError, AdminReply, RingRequest};
use crate::config::RingMode;
use crate::control::local::LocalNode;
use crate::membership::growth::{self, Facts, Step};
use crate::membership::liveness::Liveness;
use crate::view::MemberStage;

/// The ID of these requests among those of administrators, which count upwards from 0.
pub(crate) const OWN_REQUEST: u64 = u64::MAX;

/// Only a member at whose address another directory answers counts as gone.
const MODE: RingMode = RingMode::Auto {
    remove_after_ms: None,
};

/// This node's way onto the ring.
#[derive(Default)]
pub(crate) struct RingEntry {
    liveness: Liveness,
    is_asking: bool,
    /// Whether a change that adds this node has begun during this start.
    has_begun: bool,
    /// Why the last request has failed. Two joiners request the same change, and one is refused, so
    /// this is logged only if the request is still needed.
    refusal: Option<String>,
    logged: String,
}

impl RingEntry {
    /// The request that is due now, if any.
    pub(crate) fn tick(&mut self, local: &mut LocalNode) -> Option<(RequestId, RingRequest)> {
        let wanted = local.config.wanted_quorums.clone()?;
        let copy =
            |state: &ClusterState| self.is_needed(local, state, &wanted).then(|| state.clone());
        let state = local.consensus.state(copy)??;
        let now_ns = local.now_ns;
        let peers = local.gossip.peers();
        let gone = self.liveness.look(now_ns, local.me, &state, peers, MODE);
        let is_due = self.liveness.is_due(now_ns) || local.due_change.is_approved();
        if self.is_asking || !is_due {
            return None;
        }
        self.liveness.looked(now_ns);
        let request = RequestId(local.rng.next_u128());
        let step = growth::next(&Facts {
            me: local.me,
            state: &state,
            peers,
            gone: &gone,
            joiners_settled: self.liveness.joiners_settled(now_ns),
            wanted: Some(&wanted),
            request,
        });
        if matches!(&step, Step::Begin(_, change) if !local.may_begin(change)) {
            return None;
        }
        let refusal = self.refusal.take();
        let forced = false;
        let asked = match step {
            Step::Idle => return None,
            Step::Wait(reason) => {
                self.log(reason);
                return None;
            }
            Step::Begin(request, change) => (request, RingRequest::Change(change)),
            Step::Abort(request) => (request, RingRequest::Abort),
            Step::Exclude(request, node) => (request, RingRequest::Exclude { node, forced }),
            Step::Remove(node) => (request, RingRequest::Remove { node, forced }),
        };
        if let Some(reason) = refusal {
            self.log(reason);
        }
        self.is_asking = true;
        Some(asked)
    }

    /// The last request has been answered.
    pub(crate) fn on_answer(&mut self, answer: Result<AdminReply, AdminError>) {
        self.is_asking = false;
        self.refusal = answer.err().map(|error| error.to_string());
    }

    /// Whether this node has a reason to ask for a change.
    fn is_needed(&mut self, local: &LocalNode, state: &ClusterState, wanted: &Quorums) -> bool {
        let me = state.members.get(&local.me);
        let acknowledged = me.filter(|me| me.boot >= local.start.boot);
        match acknowledged.map(|me| me.stage) {
            Some(MemberStage::Joining) => {
                self.has_begun = true;
                false
            }
            Some(MemberStage::Waiting) => !self.has_begun,
            Some(MemberStage::Active) => growth::first_ring_lacks_replicas(state, local.me, wanted),
            Some(MemberStage::Leaving | MemberStage::Left) | None => false,
        }
    }

    fn log(&mut self, reason: String) {
        if reason != self.logged {
            tracing::info!("this node stores no data yet: {reason}");
            self.logged = reason;
        }
    }
}
