//! Placement: when a sequencer leaves its database to another replica. It affects only speed.
//!
//! In this order, the sequencer prefers:
//!
//! 1. a replica that is more [able](mds_dynamo::observe::ability) than its own node;
//! 2. a replica without a gap;
//! 3. for a database with a memory limit, the first able replica, which evicts and has to see the
//!    reads;
//! 4. the replica that has nearly all the clients, so that their commands need no extra hop.
//!
//! It hands over between two batches, so no command is interrupted and no replica gets a gap. If
//! it waits for its own disk, it hands over at once: the commands that wait have had no effect.

use mds_dynamo::observe::ability::Ability;
use mds_types::NodeId;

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

/// A handover waits this long for replicas that have not acknowledged the last batch.
const HANDOVER_NS_MAX: u64 = 100_000_000;

pub(super) struct Window {
    began_ns: u64,
    /// Another replica was more able when it began.
    was_outranked: bool,
}

impl Window {
    pub(super) fn new(now_ns: u64) -> Window {
        Window {
            began_ns: now_ns,
            was_outranked: false,
        }
    }
}

impl Term {
    /// Chooses a successor if another replica would be a better sequencer.
    pub(super) fn place(&mut self, cx: &mut Scope<'_>) {
        let (me, now_ns) = (cx.view.me, cx.now.mono_ns);
        if self.successor.is_some() {
            return;
        }
        let (candidates, ranking) = (cx.candidates(), cx.ranking());
        let ability = |node: &NodeId| ranking.of(*node, &candidates);
        let (acceptors, complete) = (self.acceptors, self.complete);
        let is_complete = |it: &NodeId| {
            acceptors
                .index_of(*it)
                .is_some_and(|it| complete.contains(it))
        };
        let (own, nodes) = (ability(&me), || candidates.nodes().iter().copied());
        let better = nodes().filter(|node| ability(node) < own);
        let better = better.min_by_key(|node| (ability(node), !is_complete(node)));
        if own > Ability::CutOff && better.is_some() {
            (self.successor, self.window.began_ns) = (better, now_ns);
            return;
        }
        let due_ns = (self.started_ns + TERM_NS_MIN).max(self.window.began_ns + WINDOW_NS);
        if !self.is_established || now_ns < due_ns {
            return;
        }
        self.window.began_ns = now_ns;
        // If a replica dies, the others lose it at slightly different times. That is no reason.
        if std::mem::replace(&mut self.window.was_outranked, better.is_some()) && better.is_some() {
            return self.successor = better;
        }
        let sessions = self.sessions.iter_mut();
        let counts = sessions.map(|(node, it)| (node, std::mem::take(&mut it.commands)));
        let counts: Vec<(NodeId, u64)> = counts.collect();
        let total: u64 = counts.iter().map(|(_, count)| count).sum();
        let is_dominant = |node: &NodeId| {
            let count = counts.iter().find(|(other, _)| other == node);
            total >= COMMANDS_MIN && count.is_some_and(|it| it.1 * 10 >= total * DOMINANT_TENTHS)
        };
        let mut good = nodes().filter(|node| ability(node) == Ability::Able && is_complete(node));
        let best = match cx.view.bounds.contains_key(&cx.database) {
            true => good.next(),
            false => good
                .clone()
                .find(is_dominant)
                .or_else(|| match is_complete(&me) {
                    true => None,
                    false => good.next(),
                }),
        };
        self.successor = best.filter(|node| *node != me && total > 0);
    }

    /// Ends the term in favour of its successor, once the replicas have its last batch.
    pub(super) fn hand_over(&mut self, cx: &Scope<'_>, successor: NodeId) {
        if self.late.is_empty() || cx.now.mono_ns >= self.window.began_ns + HANDOVER_NS_MAX {
            self.end = Some(End::Successor(successor));
        }
    }
}
