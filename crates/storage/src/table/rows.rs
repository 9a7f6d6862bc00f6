//! A table's rows of the epoch index, in the order of the index.

use bytes::Bytes;
use mds_types::{DecodeError, Epoch};

use super::{Entry, Table, Written};
use crate::keys::bucket_of;
use crate::row::{IndexRow, RowPosition, RowScope};

/// The first rows of some tables.
#[derive(Default)]
pub(crate) struct FirstRows {
    /// In no order, and perhaps several of a key.
    pub(crate) rows: Vec<IndexRow>,
    /// From here on, the tables have rows that are left out.
    pub(crate) horizon: Option<RowPosition>,
}

impl Table {
    /// Adds up to `rows_max` rows from a position on. It digests only the values of those.
    pub(crate) fn add_first_rows(
        &self,
        scope: &RowScope<'_>,
        from: &RowPosition,
        bucket_count: u16,
        rows_max: usize,
        first: &mut FirstRows,
    ) -> Result<(), DecodeError> {
        if !self.may_have(scope.epoch) {
            return Ok(());
        }
        let partition = scope.partition;
        let mut keys = Vec::new();
        self.visit_keys(scope, |key| {
            let bucket = bucket_of(key, bucket_count);
            if ((partition, bucket), key) >= from.order() && scope.has_bucket(bucket) {
                keys.push((bucket, key));
            }
        });
        if keys.len() > rows_max {
            let (_, (bucket, key), _) = keys.select_nth_unstable(rows_max - 1);
            let end = RowPosition::behind_key(partition, *bucket, key);
            first.horizon = first.horizon.take().into_iter().chain([end]).min();
            keys.truncate(rows_max);
        }
        for (_, key) in keys {
            if let Some(rank) = self.row(scope.epoch, key)? {
                // A slice would keep the memory of the table after its flush.
                let key = Bytes::copy_from_slice(key);
                let row = IndexRow::new(partition, bucket_count, key, rank);
                first.rows.push(row);
            }
        }
        Ok(())
    }

    /// False if it surely has no row of an epoch.
    pub(super) fn may_have(&self, epoch: Epoch) -> bool {
        self.epochs
            .is_some_and(|(first, last)| (first..=last).contains(&epoch))
    }

    /// Visits the keys that have a row in the scope's epoch and partition, some more than once.
    fn visit_keys<'a>(&'a self, scope: &RowScope<'_>, mut visitor: impl FnMut(&'a [u8])) {
        if scope.only_tombstones {
            let tombstones = self.tombstones(scope.epoch, scope.partition);
            return tombstones.map(Entry::key).for_each(visitor);
        }
        self.partition(scope.partition)
            .filter(|entry| !entry.gone && entry.epoch == scope.epoch)
            .map(Entry::key)
            .for_each(&mut visitor);
        self.aside_of(scope.partition)
            .filter(|written| written.epoch == scope.epoch)
            .map(Written::key)
            .for_each(visitor);
    }
}
