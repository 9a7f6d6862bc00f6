//! The shortcut: a key that only one region uses is proposed for in that region.
//!
//! If the distinguished proposer of a key is distant, a command first goes to the first of the
//! nearest replicas. That one takes it unless its acceptor has recently seen a distant node's round
//! on the key. Then several regions use the key, and the command goes to the distinguished
//! proposer, where they share rounds. So do the commands of a round that meets such a rival before
//! it has sent a result.
//!
//! **Invariants**
//!
//! 1. Only speed depends on it: any replica may propose at any time.
//! 2. Without distance, no command takes it.
//! 3. Only commands take it. The blocked clients of a key have to wait in one queue, and a plain
//!    write is routed only to keep it from racing with those of other nodes.

use bytes::Bytes;
use mds_dynamo::net::links::Links;
use mds_dynamo::rings::Replicas;
use mds_types::NodeId;

use super::round::Round;
use super::{Context, LossyCache, Operation, Proposer, Submission};
use crate::api::Now;

/// How long a key counts as used by another region.
const USED_ELSEWHERE_NS: u64 = 10_000_000_000;

/// The keys that distant nodes have used recently.
#[derive(Default)]
pub(super) struct UsedElsewhere(LossyCache<()>);

impl UsedElsewhere {
    pub(super) fn contains_any(&self, now: Now, keys: &[Bytes]) -> bool {
        keys.iter().any(|key| self.0.get(now, key).is_some())
    }
}

/// The first of the nearest of the most able replicas, unless that is the distinguished proposer.
fn nearer_proposer(cx: &Context<'_>, proposers: &Replicas) -> Option<NodeId> {
    if cx.farthest_ns(proposers) == 0 {
        return None;
    }
    let ability = |node: &NodeId| cx.ranking().of(*node, proposers);
    let nodes = || proposers.nodes().iter().copied();
    let distinguished = nodes().min_by_key(ability)?;
    // Two replicas of one distant region differ only by noise, which must not decide.
    let is_nearer = |node: &NodeId| 2 * cx.distance_ns(*node) < cx.distance_ns(distinguished);
    let able = nodes().filter(|node| ability(node) == ability(&distinguished));
    able.filter(is_nearer).min_by_key(|it| cx.distance_ns(*it))
}

impl Proposer {
    /// The replica that a submission goes to before the distinguished proposer, if any.
    pub(super) fn shortcut(
        &self,
        cx: &Context<'_>,
        submission: &Submission,
        proposers: &Replicas,
    ) -> Option<NodeId> {
        let node = nearer_proposer(cx, proposers)?;
        let is_open = matches!(submission.operation, Operation::Run(_))
            && !self.used_elsewhere.contains_any(cx.now, &submission.keys);
        is_open.then_some(node)
    }

    /// Whether a round competes with another region, and should leave its commands to the distant
    /// distinguished proposer.
    pub(super) fn should_leave_shortcut(&self, cx: &Context<'_>, round: &Round) -> bool {
        let key = &round.keys[0];
        !cx.config.farthest.is_zero()
            && (round.preempted_by.0 > 0 || self.contention.is_contended(cx.now, key))
            && self.used_elsewhere.contains_any(cx.now, &round.keys)
            && round.may_be_given_back()
            && nearer_proposer(cx, &cx.proposers(key)).is_some()
    }

    /// This node's acceptor has got a prepare or an accept of `node` on these keys.
    pub(crate) fn observe_proposer<'a>(
        &mut self,
        (now, links): (Now, &Links),
        node: NodeId,
        keys: impl IntoIterator<Item = &'a Bytes>,
    ) {
        if !links.round_trips().distance(node).is_zero() {
            for key in keys {
                (self.used_elsewhere.0).insert(key, (), now.mono_ns + USED_ELSEWHERE_NS);
            }
        }
    }
}
