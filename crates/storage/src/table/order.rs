//! The keys that a table has of a partition, in their order.
//!
//! Writes do not pay for it. Whoever scans sorts in the keys that have come since the scan before,
//! and holds no lock meanwhile that a write or a lookup needs. So a page costs what it holds, and
//! not what the table does.
//!
//! **Invariant**: an order has the key of each entry of its partition below its mark. No key ever
//! leaves a table.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use mds_types::PartitionId;
use parking_lot::Mutex;

use super::Table;

#[derive(Debug, Default)]
pub(super) struct KeyOrder {
    keys: Mutex<BTreeSet<Bytes>>,
    /// Entries that the table had when keys were last sorted in.
    mark: AtomicU32,
}

/// An order, and the keys that it lacks.
pub(crate) struct PartitionKeys {
    order: Arc<KeyOrder>,
    unsorted: Vec<Bytes>,
    mark: u32,
}

impl Table {
    /// The keys of a partition that are here now.
    pub(crate) fn keys(&self, partition: PartitionId) -> PartitionKeys {
        let order = self.orders.lock().entry(partition).or_default().clone();
        let sorted = order.mark.load(Ordering::Acquire);
        let unsorted = self.partition_from(partition, sorted);
        PartitionKeys {
            order,
            unsorted: unsorted.map(|entry| entry.key_bytes()).collect(),
            mark: self.entries.len() as u32,
        }
    }
}

impl PartitionKeys {
    /// The first `limit` of them behind `after`, ascending.
    pub(crate) fn first(self, after: Option<&[u8]>, limit: usize) -> Vec<Bytes> {
        let mut keys = self.order.keys.lock();
        if self.order.mark.load(Ordering::Acquire) < self.mark {
            match self.unsorted.len() > keys.len() {
                true => keys.append(&mut self.unsorted.into_iter().collect()),
                false => keys.extend(self.unsorted),
            }
            self.order.mark.store(self.mark, Ordering::Release);
        }
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = keys.range::<[u8], _>((from, Bound::Unbounded));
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
