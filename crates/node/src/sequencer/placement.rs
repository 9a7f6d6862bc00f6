//! Placement: when a sequencer leaves its database to another replica. It affects only speed.
//!
//! In this order, the sequencer prefers:
//!
//! 1. a replica that is more [able](mds_dynamo::observe::ability) than its own node;
//! 2. a replica without a gap;
//! 3. a replica in the primary region, while that is a quorum by itself;
//! 4. of distant replicas, the one for which the clients [wait least](super::locality);
//! 5. for a database with a memory limit, the first able replica nearby, which on a LAN evicts;
//! 6. the replica nearby that has nearly all the clients, so that they need no extra hop.
//!
//! It hands over between two batches, so no command is interrupted and no replica gets a gap. If
//! it waits for its own disk, it hands over at once: the commands that wait have had no effect.

use mds_dynamo::observe::ability::Ability;
use mds_dynamo::rings::Replicas;
use mds_types::NodeId;

use super::locality::{Place, Survey};
use super::mailbox::Scope;
use super::term::{End, Term};

/// The sequencer counts the commands of each node for this long.
const WINDOW_NS: u64 = 500_000_000;

/// A window with fewer commands shows no preference.
const COMMANDS_MIN: u64 = 16;

/// The share of the commands that draws the sequencer to a node, in tenths.
const DOMINANT_TENTHS: u64 = 9;

/// A term lasts this long before it is given up for speed.
const TERM_NS_MIN: u64 = 500_000_000;

/// A handover waits this long for replicas that have not acknowledged the last batch, besides one
/// round trip for that batch and one for the batch in flight.
const HANDOVER_NS_MAX: u64 = 100_000_000;

/// A distant region falls silent without closing its connections. A replica whose links are idle
/// reports that up to this long, and so many round trips, after the sequencer has noticed it.
const NOTICE_NS: u64 = 1_500_000_000;
const NOTICE_ROUND_TRIPS: u64 = 3;

pub(super) struct Window {
    began_ns: u64,
    /// Since when another replica was more able at the beginning of each.
    outranked_ns: Option<u64>,
}

impl Window {
    pub(super) fn new(now_ns: u64) -> Window {
        Window {
            began_ns: now_ns,
            outranked_ns: None,
        }
    }
}

impl Term {
    /// The round trip from a replica to its nearest majority. `None` if this node reaches none.
    pub(super) fn majority_ns(&self, cx: &Scope<'_>, node: NodeId) -> Option<u64> {
        if node == cx.view.me && cx.farthest_ns(&self.acceptors) == 0 {
            return Some(0);
        }
        let quorum = (&self.acceptors, cx.rings.result_needs(&self.acceptors, 0));
        let nearest = cx.nearest_quorum(node, quorum, cx.usable(&self.acceptors));
        nearest.map(|(_, majority_ns)| majority_ns)
    }

    fn is_complete(&self, node: NodeId) -> bool {
        let index = self.acceptors.index_of(node);
        index.is_some_and(|it| self.complete.contains(it))
    }

    /// Whether a replica is in the primary region, and has a quorum near it. Then no client waits
    /// less for a sequencer elsewhere, because each batch of that one would cross to this region.
    fn commits_in_primary(&self, cx: &Scope<'_>, node: NodeId) -> bool {
        cx.rings.config().regions.primary() == Some(cx.view.region_of(node))
            && self.majority_ns(cx, node) == Some(0)
    }

    /// The replicas in ring order, but the distant ones last, by what clients here would wait.
    fn nearest_first(&self, cx: &Scope<'_>, candidates: &Replicas) -> Vec<NodeId> {
        let mut nodes = candidates.nodes().to_vec();
        nodes.sort_by_key(|node| match cx.distance_ns(*node) {
            0 => 0,
            distance_ns => distance_ns + self.majority_ns(cx, *node).unwrap_or(0),
        });
        nodes
    }

    /// Chooses a successor if another replica would be a better sequencer.
    pub(super) fn place(&mut self, cx: &mut Scope<'_>) {
        let (me, now_ns) = (cx.view.me, cx.now.mono_ns);
        if self.successor.is_some() {
            return;
        }
        let (candidates, ranking) = (cx.candidates(), cx.ranking());
        let ability = |node: &NodeId| ranking.of(*node, &candidates);
        let (own, in_order) = (ability(&me), self.nearest_first(cx, &candidates));
        let nodes = || in_order.iter().copied();
        let better = nodes().filter(|node| ability(node) < own);
        let better = better.min_by_key(|node| (ability(node), !self.is_complete(*node)));
        if own > Ability::CutOff && better.is_some() {
            (self.successor, self.window.began_ns) = (better, now_ns);
            return;
        }
        let due_ns = (self.started_ns + TERM_NS_MIN).max(self.window.began_ns + WINDOW_NS);
        if !self.is_established || now_ns < due_ns {
            return;
        }
        self.window.began_ns = now_ns;
        // A replica that lags would need its own acknowledgement, and so have to skip batches.
        let better = better.filter(|node| self.is_complete(*node));
        // If a replica dies, the others lose it at slightly different times. That is no reason.
        let since_ns = better.and(self.window.outranked_ns);
        self.window.outranked_ns = better.map(|_| since_ns.unwrap_or(now_ns));
        let notice_ns = match cx.span_ns() {
            0 => 0,
            span_ns => NOTICE_NS + NOTICE_ROUND_TRIPS * span_ns,
        };
        if since_ns.is_some_and(|since_ns| now_ns >= since_ns + notice_ns) {
            return self.successor = better;
        }
        let fit = nodes().filter(|node| ability(node) <= own && self.is_complete(*node));
        let mut fit: Vec<NodeId> = fit.collect();
        let mut in_primary = fit.clone();
        in_primary.retain(|node| self.commits_in_primary(cx, *node));
        if let Some(first) = in_primary.first() {
            if cx.view.region_of(me) != cx.view.region_of(*first) {
                self.successor = Some(*first);
                return;
            }
            fit = in_primary;
        }
        let good = fit
            .iter()
            .copied()
            .filter(|node| ability(node) == Ability::Able);
        self.successor = self.follow_clients(cx, &fit, good.collect());
    }

    /// Ends a window, and returns the replica that would serve its commands better. `fit`: those
    /// that have no gap, and are as able as this node. `good`: those of them that are fully able.
    fn follow_clients(
        &mut self,
        cx: &Scope<'_>,
        fit: &[NodeId],
        good: Vec<NodeId>,
    ) -> Option<NodeId> {
        let (me, ranking) = (cx.view.me, cx.ranking());
        let (mut counts, mut commands) = (Vec::new(), Vec::new());
        for (node, it) in self.sessions.iter_mut() {
            counts.push((node, std::mem::take(&mut it.commands)));
            commands.push((node, std::mem::take(&mut it.client_commands)));
        }
        let total: u64 = counts.iter().map(|(_, count)| count).sum();
        if total == 0 {
            return None;
        }
        let place = |node: NodeId| {
            let majority_ns = self.majority_ns(cx, node).unwrap_or(0);
            Place { node, majority_ns }
        };
        let others = fit.iter().filter(|node| **node != me);
        let others: Vec<Place> = others.map(|node| place(*node)).collect();
        let survey = Survey {
            present: place(me),
            others: &others,
            commands: &commands,
            distance_ns: &|one, other| ranking.distance_ns(one, other),
        };
        if let Some(node) = self.locality.decide(cx.now.mono_ns, &survey) {
            return Some(node);
        }
        // No move within a region may be one that a move by distance would undo.
        let is_near = |node: &NodeId| *node == me || survey.is_as_good(*node);
        let is_dominant = |node: &NodeId| {
            let count = counts.iter().find(|(other, _)| other == node);
            total >= COMMANDS_MIN && count.is_some_and(|it| it.1 * 10 >= total * DOMINANT_TENTHS)
        };
        let mut near = good.iter().copied().filter(is_near);
        let preferred = match cx.view.bounds.contains_key(&cx.database) {
            true => near.next(),
            false => near.find(is_dominant),
        };
        let without_gap = good.first().copied().filter(|_| !self.is_complete(me));
        preferred.or(without_gap).filter(|node| *node != me)
    }

    /// Ends the term in favour of its successor, once the replicas have its last batch.
    pub(super) fn hand_over(&mut self, cx: &Scope<'_>, successor: NodeId) {
        let until_ns = self.window.began_ns + HANDOVER_NS_MAX + 2 * cx.span_ns();
        if self.late.is_empty() || cx.now.mono_ns >= until_ns {
            self.end = Some(End::Successor(successor));
        }
    }
}
