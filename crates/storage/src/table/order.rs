//! The keys that a table has of a partition, in their order.
//!
//! Writes do not pay for it. Whoever scans sorts in the keys that have come since the scan before,
//! and holds no lock meanwhile that a write or a lookup needs. So a page costs what it holds, and
//! not what the table does.
//!
//! A second order has only the live keys, so that listing them costs nothing for each tombstone.
//!
//! **Invariant**: an order has the keys that its partition had at its mark. No key ever leaves a
//! table, but one that is deleted leaves the order of live keys.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use mds_types::PartitionId;
use parking_lot::Mutex;

use super::{Entry, Table};

#[derive(Debug, Default)]
pub(super) struct KeyOrder {
    keys: Mutex<BTreeSet<Bytes>>,
    /// The [`mark`] of the table when keys were last sorted in.
    mark: AtomicU64,
}

/// The state of a table, which only grows: its entries, and how often one was toggled.
fn mark(entries: usize, toggles: usize) -> u64 {
    (toggles as u64) << u32::BITS | entries as u64
}

/// The order of a partition's live keys.
#[derive(Debug, Default)]
pub(super) struct LiveOrder {
    order: Arc<KeyOrder>,
    /// The entries that the table had at the last listing.
    listed: u32,
    /// Those of the listed entries that were deleted or written again, once for each time.
    toggled: Vec<u32>,
}

impl LiveOrder {
    /// An entry has become a live key, or is none any more.
    pub(super) fn note_toggled(&mut self, index: u32) {
        if index < self.listed {
            self.toggled.push(index);
        }
    }
}

/// An order, and the changes that it lacks.
pub(crate) struct PartitionKeys {
    order: Arc<KeyOrder>,
    unsorted: Vec<Bytes>,
    deleted: Vec<Bytes>,
    mark: u64,
}

impl Table {
    /// The keys of a partition that are here now.
    pub(crate) fn keys(&self, partition: PartitionId) -> PartitionKeys {
        let order = self.orders.lock().entry(partition).or_default().clone();
        let sorted = order.mark.load(Ordering::Acquire);
        let unsorted = self.partition_from(partition, sorted as u32);
        PartitionKeys {
            order,
            unsorted: unsorted.map(Entry::key_bytes).collect(),
            deleted: Vec::new(),
            mark: mark(self.entries.len(), 0),
        }
    }

    /// Those of them that are [live keys](super::is_live_key).
    pub(crate) fn live_keys(&self, partition: PartitionId) -> PartitionKeys {
        let mut orders = self.live_orders.lock();
        let live = orders.entry(partition).or_default();
        live.listed = self.entries.len() as u32;
        let sorted = live.order.mark.load(Ordering::Acquire);
        let toggled = live.toggled[(sorted >> u32::BITS) as usize..].iter();
        let toggled = toggled.map(|index| &self.entries[*index as usize]);
        let added = self.partition_from(partition, sorted as u32);
        let unsorted = added.chain(toggled.clone()).filter(|it| it.is_live_key);
        let deleted = toggled.filter(|it| !it.is_live_key);
        PartitionKeys {
            order: live.order.clone(),
            unsorted: unsorted.map(Entry::key_bytes).collect(),
            deleted: deleted.map(Entry::key_bytes).collect(),
            mark: mark(self.entries.len(), live.toggled.len()),
        }
    }
}

impl PartitionKeys {
    /// The first `limit` of them behind `after`, ascending.
    pub(crate) fn first(self, after: Option<&[u8]>, limit: usize) -> Vec<Bytes> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.first_with_prefix(from, &[], limit)
    }

    /// The first `limit` of them from a bound on, ascending, up to the first without the prefix.
    pub(crate) fn first_with_prefix(
        self,
        from: Bound<&[u8]>,
        prefix: &[u8],
        limit: usize,
    ) -> Vec<Bytes> {
        let mut keys = self.order.keys.lock();
        if self.order.mark.load(Ordering::Acquire) < self.mark {
            match self.unsorted.len() > keys.len() {
                true => keys.append(&mut self.unsorted.into_iter().collect()),
                false => keys.extend(self.unsorted),
            }
            for key in &self.deleted {
                keys.remove(key);
            }
            self.order.mark.store(self.mark, Ordering::Release);
        }
        let behind = keys.range::<[u8], _>((from, Bound::Unbounded));
        let behind = behind.take_while(|key| key.starts_with(prefix));
        behind.take(limit).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::put;
    use super::*;

    #[test]
    fn each_key_is_sorted_in_once_however_scans_and_writes_take_turns() {
        let (mut table, partition) = (Table::new(7, 4, 99), PartitionId(1));
        put(&mut table, 1, "d", 1, 1);
        put(&mut table, 1, "b", 2, 1);
        let overtaken = table.keys(partition);
        put(&mut table, 1, "c", 3, 1);
        assert_eq!(table.keys(partition).first(None, 9), ["b", "c", "d"]);
        assert_eq!(overtaken.first(Some(b"b"), 1), ["c"]);
        for (partition, key) in [(1, "b"), (2, "x"), (1, "a")] {
            put(&mut table, partition, key, 4, 1);
        }
        let keys = table.keys(partition);
        assert_eq!(keys.unsorted, ["a"]);
        assert_eq!(keys.first(None, 9), ["a", "b", "c", "d"]);
        assert!(table.keys(partition).unsorted.is_empty());
    }
}
