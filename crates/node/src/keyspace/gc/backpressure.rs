//! Backpressure: keeps clients from creating garbage faster than it is deleted, and from filling a
//! cache faster than it evicts.
//!
//! A collector that has fallen behind computes a delay ([`Controller`]) and announces it in its
//! pongs. A coordinator holds back its *replies* to writes in that collector's partitions for that
//! long ([`DelayedReplies`]), which slows down every client that waits for replies. The writes
//! themselves run at once, so none is reordered, refused or timed out.
//!
//! **Invariants**
//!
//! 1. The delay grows only while deletion is overdue, makes progress, and is not at least twice as
//!    fast as the creation of new garbage. Many keys that expire together therefore delay no
//!    moderate writer, and neither does a collector that cannot delete.
//! 2. A reply is held for [`DELAY_US_MAX`] at most, and leaves exactly once.

use std::collections::{BTreeMap, HashMap};

use mds_types::NodeId;

use crate::api::Tag;

/// How often the delay is adjusted.
const INTERVAL_NS: u64 = 250_000_000;

/// The shortest and the longest delay. Clients commonly time out after a second or more.
const DELAY_US_MIN: u32 = 2_000;
const DELAY_US_MAX: u32 = 500_000;

/// Replies that a node holds back, at most. Further ones leave at once.
const DELAYED_MAX: usize = 64 * 1024;

/// What happened to one kind of garbage in the current interval, in records. Eviction counts bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Flow {
    /// New records that can become garbage.
    pub created: i64,
    pub deleted: i64,
    pub is_overdue: bool,
}

/// The collector's side.
#[derive(Debug, Default)]
pub(crate) struct Controller {
    /// Of expiring keys, of pages, and of eviction.
    pub(super) flows: [Flow; 3],
    next_ns: u64,
    delay_us: u32,
}

impl Controller {
    pub(crate) fn add_eviction(&mut self, flow: Flow) {
        let [.., sum] = &mut self.flows;
        sum.created += flow.created;
        sum.deleted += flow.deleted;
        sum.is_overdue |= flow.is_overdue;
    }

    /// The new delay, if an interval has ended and changed it.
    pub(crate) fn adjust(&mut self, now_ns: u64) -> Option<u32> {
        if now_ns < self.next_ns {
            return None;
        }
        self.next_ns = now_ns + INTERVAL_NS;
        let is_losing = |it: &Flow| it.is_overdue && it.deleted > 0 && 2 * it.created > it.deleted;
        let delay_us = match std::mem::take(&mut self.flows).iter().any(is_losing) {
            true => (2 * self.delay_us).clamp(DELAY_US_MIN, DELAY_US_MAX),
            false if self.delay_us > DELAY_US_MIN => self.delay_us * 3 / 4,
            false => 0,
        };
        (std::mem::replace(&mut self.delay_us, delay_us) != delay_us).then_some(delay_us)
    }
}

/// The coordinator's side.
#[derive(Debug)]
pub(crate) struct DelayedReplies<T> {
    /// The collectors that ask for a delay, this node among them.
    delays_us: BTreeMap<NodeId, u32>,
    /// Requests in flight whose replies will be held.
    marked: HashMap<Tag, u32>,
    /// By the time at which they leave, and a serial number.
    held: BTreeMap<(u64, u64), (Tag, T)>,
    count: u64,
}

impl<T> Default for DelayedReplies<T> {
    fn default() -> Self {
        DelayedReplies {
            delays_us: BTreeMap::new(),
            marked: HashMap::new(),
            held: BTreeMap::new(),
            count: 0,
        }
    }
}

impl<T> DelayedReplies<T> {
    pub(crate) fn set_delay(&mut self, collector: NodeId, delay_us: u32) {
        match delay_us {
            0 => self.delays_us.remove(&collector),
            _ => self.delays_us.insert(collector, delay_us.min(DELAY_US_MAX)),
        };
    }

    pub(crate) fn delay_us(&self, collector: NodeId) -> u32 {
        self.delays_us.get(&collector).copied().unwrap_or(0)
    }

    pub(crate) fn is_active(&self) -> bool {
        !self.delays_us.is_empty()
    }

    /// A request that may create garbage for this collector begins.
    pub(crate) fn mark(&mut self, tag: Tag, collector: NodeId) {
        if let Some(delay_us) = self.delays_us.get(&collector)
            && self.marked.len() + self.held.len() < DELAYED_MAX
        {
            self.marked.insert(tag, *delay_us);
        }
    }

    /// Takes the marked replies out of `replies`.
    pub(crate) fn hold(&mut self, now_ns: u64, replies: &mut Vec<(Tag, T)>) {
        if self.marked.is_empty() {
            return;
        }
        for (tag, reply) in std::mem::take(replies) {
            let Some(delay_us) = self.marked.remove(&tag) else {
                replies.push((tag, reply));
                continue;
            };
            self.count += 1;
            let at_ns = now_ns + u64::from(delay_us) * 1_000;
            self.held.insert((at_ns, self.count), (tag, reply));
        }
    }

    /// Appends the replies that are due by `by_ns`.
    pub(crate) fn release(&mut self, by_ns: u64, replies: &mut Vec<(Tag, T)>) {
        while let Some(first) = self.held.first_entry().filter(|it| it.key().0 <= by_ns) {
            replies.push(first.remove());
        }
    }

    pub(crate) fn next_ns(&self) -> Option<u64> {
        self.held.first_key_value().map(|((at_ns, _), _)| *at_ns)
    }

    pub(crate) fn held(&self) -> usize {
        self.held.len()
    }

    /// Replies that were delayed since the start.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delay_after(controller: &mut Controller, intervals: u64, flow: Flow) -> u32 {
        for _ in 0..intervals {
            controller.flows[0] = flow;
            controller.adjust(controller.next_ns);
        }
        controller.delay_us
    }

    #[test]
    fn the_delay_grows_only_while_clients_outrun_an_overdue_collector() {
        for (created, deleted, is_overdue, expected_us) in [
            (1_000, 1_000, true, DELAY_US_MAX),
            (400, 1_000, true, 0),
            (9_000, 1_000, false, 0),
            (9_000, 0, true, 0),
        ] {
            let flow = Flow {
                created,
                deleted,
                is_overdue,
            };
            let mut controller = Controller::default();
            assert_eq!(delay_after(&mut controller, 10, flow), expected_us);
            assert_eq!(delay_after(&mut controller, 22, Flow::default()), 0);
        }
    }

    #[test]
    fn only_marked_replies_wait_and_none_longer_than_the_limit() {
        let mut delayed = DelayedReplies::default();
        let [slow, other, unmarked] = [1, 2, 3].map(|id| Tag { front: 0, id });
        delayed.set_delay(NodeId(1), u32::MAX);
        delayed.mark(slow, NodeId(1));
        delayed.mark(other, NodeId(2));
        let mut replies = vec![(slow, ()), (other, ()), (unmarked, ())];
        delayed.hold(0, &mut replies);
        let limit_ns = u64::from(DELAY_US_MAX) * 1_000;
        delayed.release(limit_ns - 1, &mut replies);
        assert_eq!(replies, [(other, ()), (unmarked, ())]);
        delayed.release(limit_ns, &mut replies);
        assert_eq!((replies[2], delayed.held()), ((slow, ()), 0));
    }
}
