//! Placement: when a sequencer leaves its database to another replica. It affects only speed.
//!
//! In this order, the sequencer prefers:
//!
//! 1. another replica, if its own node is about to stop or is short of disk space;
//! 2. a replica without a gap;
//! 3. for a database with a memory limit, the first replica, which evicts and has to see the reads;
//! 4. the replica that has nearly all the clients, so that their commands need no extra hop.
//!
//! It hands over between two batches, so no command is interrupted and no replica gets a gap.

use mds_types::NodeId;

use super::post::Scope;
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

/// The beginning of the current window.
pub(super) struct Window(u64);

impl Window {
    pub(super) fn new(now_ns: u64) -> Window {
        Window(now_ns)
    }
}

impl Term {
    /// Chooses a successor if another replica would be a better sequencer.
    pub(super) fn place(&mut self, cx: &mut Scope<'_>) {
        let (me, now_ns) = (cx.view.me, cx.now.mono_ns);
        if !self.is_established || self.successor.is_some() {
            return;
        }
        let candidates = cx.candidates();
        let is_fit = |node: &NodeId| cx.is_usable(*node) && !cx.disks.is_scarce(*node);
        let fit = || candidates.nodes().iter().copied().filter(is_fit);
        let (acceptors, complete) = (self.acceptors, self.complete);
        let is_complete = |it: &NodeId| {
            acceptors
                .index_of(*it)
                .is_some_and(|it| complete.contains(it))
        };
        if now_ns < self.started_ns + TERM_NS_MIN {
            return;
        }
        if cx.is_leaving || !is_fit(&me) {
            let others = || fit().filter(|node| *node != me);
            self.successor = others().find(is_complete).or(others().next());
            return self.window.0 = now_ns;
        }
        if now_ns < self.window.0 + WINDOW_NS {
            return;
        }
        self.window.0 = now_ns;
        let sessions = self.sessions.iter_mut();
        let counts = sessions.map(|(node, it)| (node, std::mem::take(&mut it.commands)));
        let counts: Vec<(NodeId, u64)> = counts.collect();
        let total: u64 = counts.iter().map(|(_, count)| count).sum();
        let is_dominant = |node: &NodeId| {
            let count = counts.iter().find(|(other, _)| other == node);
            total >= COMMANDS_MIN && count.is_some_and(|it| it.1 * 10 >= total * DOMINANT_TENTHS)
        };
        let mut good = fit().filter(is_complete);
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
        if self.late.is_empty() || cx.now.mono_ns >= self.window.0 + HANDOVER_NS_MAX {
            self.end = Some(End::Successor(successor));
        }
    }
}
