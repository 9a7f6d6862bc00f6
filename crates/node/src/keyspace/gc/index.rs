//! The garbage that a node knows of, in bounded memory.
//!
//! **Invariant**: an entry that does not fit is returned to the caller, never dropped silently.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use crate::store_io::Cost;

/// Memory of an entry beside its key, about.
const ENTRY_BYTES: usize = 96;

/// Keys in the order of their expiry, each with the cost of its deletion.
#[derive(Debug, Default)]
pub(super) struct ExpiryIndex {
    entries: BTreeMap<(u64, Bytes), Cost>,
    memory: usize,
}

impl ExpiryIndex {
    pub(super) fn insert(&mut self, at_ms: u64, key: &[u8], cost: Cost) {
        // A copy, because the key may share its memory with the value.
        let entry = (at_ms, Bytes::copy_from_slice(key));
        if self.entries.insert(entry, cost).is_none() {
            self.memory += ENTRY_BYTES + key.len();
        }
    }

    pub(super) fn remove(&mut self, at_ms: u64, key: &Bytes) {
        if self.entries.remove(&(at_ms, key.clone())).is_some() {
            self.memory -= ENTRY_BYTES + key.len();
        }
    }

    /// The key that expires first, if it does so by `by_ms`: its expiry, itself, and its cost.
    pub(super) fn first(&self, by_ms: u64) -> Option<(u64, Bytes, Cost)> {
        let ((at_ms, key), cost) = self.entries.first_key_value()?;
        (*at_ms <= by_ms).then(|| (*at_ms, key.clone(), *cost))
    }

    /// Takes out the key that expires last, if the index needs more memory than this.
    pub(super) fn pop_excess(&mut self, memory_max: usize) -> Option<(u64, Bytes)> {
        let ((at_ms, key), _) = (self.memory > memory_max).then(|| self.entries.pop_last())??;
        self.memory -= ENTRY_BYTES + key.len();
        Some((at_ms, key))
    }

    pub(super) fn memory(&self) -> usize {
        self.memory
    }
}

/// Pages that stand for orphans, each once, in the order in which they become due.
#[derive(Debug, Default)]
pub(super) struct PageQueue {
    order: VecDeque<(u64, Bytes)>,
    queued: BTreeSet<Bytes>,
    memory: usize,
}

impl PageQueue {
    /// False if there is no room for it.
    pub(super) fn push(&mut self, due_ns: u64, page: &[u8], memory_max: usize) -> bool {
        if self.queued.contains(page) {
            return true;
        }
        if self.memory + ENTRY_BYTES + page.len() > memory_max {
            return false;
        }
        let page = Bytes::copy_from_slice(page);
        self.memory += ENTRY_BYTES + page.len();
        self.queued.insert(page.clone());
        self.order.push_back((due_ns, page));
        true
    }

    /// Puts a tree first that was begun. There is always room: only a job that ends does this.
    pub(super) fn resume(&mut self, page: Bytes) {
        if self.queued.insert(page.clone()) {
            self.memory += ENTRY_BYTES + page.len();
            self.order.push_front((0, page));
        }
    }

    /// Whether a page that was not begun is due. Those that were begun stand in front.
    pub(super) fn has_due(&self, by_ns: u64) -> bool {
        let mut waiting = self.order.iter().filter(|(due_ns, _)| *due_ns > 0);
        waiting.next().is_some_and(|(due_ns, _)| *due_ns <= by_ns)
    }

    pub(super) fn pop_due(&mut self, now_ns: u64) -> Option<Bytes> {
        self.order.front().filter(|(due_ns, _)| *due_ns <= now_ns)?;
        let (_, page) = self.order.pop_front()?;
        self.memory -= ENTRY_BYTES + page.len();
        self.queued.remove(&page);
        Some(page)
    }

    pub(super) fn memory(&self) -> usize {
        self.memory
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_ENTRIES: usize = 2 * (ENTRY_BYTES + 1);

    #[test]
    fn a_full_index_gives_back_the_keys_that_expire_last() {
        let mut index = ExpiryIndex::default();
        let cost = Cost {
            bytes: 7,
            has_pages: false,
        };
        for (at_ms, key) in [(20, b"b"), (30, b"c"), (10, b"a"), (10, b"a")] {
            index.insert(at_ms, key, cost);
        }
        assert_eq!(index.pop_excess(TWO_ENTRIES), Some((30, "c".into())));
        assert_eq!(index.pop_excess(TWO_ENTRIES), None);
        assert_eq!(index.first(9), None);
        index.remove(10, &"a".into());
        assert_eq!(index.first(20), Some((20, "b".into(), cost)));
        index.remove(20, &"b".into());
        assert_eq!(index.memory, 0);
    }

    #[test]
    fn a_page_is_queued_once_and_a_full_queue_refuses() {
        let mut queue = PageQueue::default();
        let pushed = [b"a", b"b", b"a", b"c"].map(|page| queue.push(5, page, TWO_ENTRIES));
        assert_eq!(pushed, [true, true, true, false]);
        let popped = [4, 5, 5, 5].map(|now_ns| queue.pop_due(now_ns));
        assert_eq!(popped, [None, Some("a".into()), Some("b".into()), None]);
        assert_eq!(queue.memory(), 0);
    }
}
