//! Reading the epoch index as a stream: the rows of the memtables, merged with those of the run
//! files. Hashing, repairs, copies, the search for tombstones and the scrub all read it this way.
//!
//! **Invariants**
//!
//! 1. Rows come in the order of bucket and key. Each key comes once, with its greatest version.
//! 2. Each row that is in the index when a call begins is seen, whatever is flushed meanwhile. The
//!    memtables are read first, and then the files of all earlier segments.
//! 3. Memory does not grow with the epoch.
//! 4. A page that begins where another has ended reads no block of a file again.

use std::ops::ControlFlow;

use bytes::Bytes;
use mds_types::{Epoch, PartitionId, planted};

use super::{Lookup, StoreError, StoreReader};
use crate::epoch_index::Leaves;
use crate::row::{IndexRow, RowPosition, RowScope, sort_rows};
use crate::runs::{Merge, RunInfo};
use crate::table::{FirstRows, Table};

/// The rows that are taken from a memtable at a time. Each time costs a pass over its keys.
const TABLE_ROWS_MAX: usize = 8 * 1024;

/// Consecutive rows of the epoch index.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RowPage {
    /// In the order of bucket and key.
    pub rows: Vec<IndexRow>,
    /// Whether further rows follow.
    pub has_more: bool,
}

impl RowPage {
    /// Where the next page begins, if there is one.
    pub fn next(&self) -> Option<RowPosition> {
        let last = self.rows.last().filter(|_| self.has_more)?;
        Some(RowPosition::behind(last))
    }
}

impl StoreReader {
    /// Shows the rows of a scope from a position on to a visitor, until that breaks. A later call
    /// continues cheaply with the row at which it broke. Of an epoch that is settled, or whose
    /// index was dropped, there may be some rows, all or none.
    ///
    /// # Errors
    /// If a run file cannot be read, and if the store is poisoned.
    pub fn visit_rows(
        &self,
        scope: &RowScope<'_>,
        mut from: RowPosition,
        visitor: &mut dyn FnMut(&IndexRow) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, StoreError> {
        self.shared.check_sound()?;
        let ledger = self.shared.ledger.get();
        let partition = scope.partition;
        if !ledger.partition(partition).is_indexed() {
            return Ok(ControlFlow::Continue(()));
        }
        let mut visitor = |row: &IndexRow| {
            planted!(RowGoesWithRecord => {
                let current = self.get(&row.key).ok().flatten();
                if current.is_none_or(|record| record.version != row.version) {
                    return ControlFlow::Continue(());
                }
            });
            visitor(row)
        };
        loop {
            let (in_tables, first_unflushed) = self.first_rows_in_tables(scope, &from)?;
            let is_wanted = |file: &RunInfo| {
                file.segment < first_unflushed
                    && !ledger.is_void(partition, file.segment)
                    && (!scope.only_tombstones || file.may_have_tombstones(partition))
            };
            let mut in_files = self.shared.runs.merge(scope.epoch, &from, is_wanted)?;
            let flow = visit_to_horizon(scope, &in_tables, &mut in_files, &mut visitor)?;
            in_files.park();
            match in_tables.horizon {
                Some(horizon) if flow.is_continue() => from = horizon,
                _ => return Ok(flow),
            }
        }
    }

    /// The rows are sorted. Also returns the segment of the oldest memtable.
    fn first_rows_in_tables(
        &self,
        scope: &RowScope<'_>,
        from: &RowPosition,
    ) -> Result<(FirstRows, u64), StoreError> {
        let bucket_count = self.shared.options.bucket_count;
        let mut first = FirstRows::default();
        let mut first_unflushed = u64::MAX;
        let mut add = |table: &Table| {
            first_unflushed = first_unflushed.min(table.segment());
            table
                .add_first_rows(scope, from, bucket_count, TABLE_ROWS_MAX, &mut first)
                .map_err(|error| StoreError::record("table", 0, error))
        };
        let frozen = {
            let tables = self.shared.tables.read();
            add(&tables.active)?;
            tables.frozen.clone()
        };
        for table in &frozen {
            add(table)?;
        }
        sort_rows(&mut first.rows);
        Ok((first, first_unflushed))
    }

    /// The first rows from a position on: up to `rows_max` with `key_bytes_max` of keys, but at
    /// least one.
    ///
    /// # Errors
    /// As [`StoreReader::visit_rows`].
    pub fn row_page(
        &self,
        scope: &RowScope<'_>,
        from: RowPosition,
        rows_max: usize,
        key_bytes_max: usize,
    ) -> Result<RowPage, StoreError> {
        let mut rows = Vec::new();
        let mut key_bytes = 0;
        let flow = self.visit_rows(scope, from, &mut |row| {
            key_bytes += row.key.len();
            let is_full = rows.len() >= rows_max || key_bytes > key_bytes_max;
            if is_full && !rows.is_empty() {
                return ControlFlow::Break(());
            }
            rows.push(detached(row));
            ControlFlow::Continue(())
        })?;
        let has_more = flow.is_break();
        Ok(RowPage { rows, has_more })
    }

    /// The first rows of a partition's unsettled epochs whose versions may be superseded: up to
    /// `rows_max` with `key_bytes_max` of keys. A copy of the records does not bring those rows.
    ///
    /// # Errors
    /// As [`StoreReader::visit_rows`].
    pub fn superseded_rows(
        &self,
        partition: PartitionId,
        rows_max: usize,
        key_bytes_max: usize,
    ) -> Result<Vec<(Epoch, IndexRow)>, StoreError> {
        let mut reached = self.ledger().partition(partition).settled;
        let mut found = Vec::new();
        let mut key_bytes = 0;
        let next_behind = |epoch| self.shared.tables.read().index.next_behind(epoch);
        while let Some(epoch) = next_behind(reached) {
            let scope = RowScope::of(epoch, partition);
            let flow = self.visit_rows(&scope, scope.start(), &mut |row| {
                // A record that is not in memory is not read: one row too many does no harm.
                if let Lookup::Found(record) = self.get_in_memory(&row.key)
                    && record.version == row.version
                {
                    return ControlFlow::Continue(());
                }
                key_bytes += row.key.len();
                if found.len() >= rows_max || key_bytes > key_bytes_max {
                    return ControlFlow::Break(());
                }
                found.push((epoch, detached(row)));
                ControlFlow::Continue(())
            })?;
            if flow.is_break() {
                break;
            }
            reached = epoch;
        }
        Ok(found)
    }

    /// The leaves of a partition's Merkle tree for an epoch, computed from its rows.
    ///
    /// # Errors
    /// As [`StoreReader::visit_rows`].
    pub fn rebuilt_leaves(
        &self,
        epoch: Epoch,
        partition: PartitionId,
    ) -> Result<Leaves, StoreError> {
        let options = &self.shared.options;
        let mut leaves = Leaves::empty(options.bucket_count);
        let scope = RowScope::of(epoch, partition);
        let _ = self.visit_rows(&scope, scope.start(), &mut |row| {
            leaves.add(row.bucket, row.hash(options.row_seed));
            ControlFlow::Continue(())
        })?;
        Ok(leaves)
    }

    /// All rows of an epoch, of one partition or of all. It is for tests, because it has no limit.
    ///
    /// # Errors
    /// As [`StoreReader::visit_rows`].
    pub fn index_rows(
        &self,
        epoch: Epoch,
        partition: Option<PartitionId>,
    ) -> Result<Vec<IndexRow>, StoreError> {
        let mut rows = Vec::new();
        let all = (0..self.shared.options.partition_count).map(PartitionId);
        for partition in all.filter(|other| partition.is_none_or(|wanted| wanted == *other)) {
            let scope = RowScope::of(epoch, partition);
            let page = self.row_page(&scope, scope.start(), usize::MAX, usize::MAX)?;
            rows.extend(page.rows);
        }
        Ok(rows)
    }
}

/// A copy that does not keep the memory of a block.
fn detached(row: &IndexRow) -> IndexRow {
    IndexRow {
        key: Bytes::copy_from_slice(&row.key),
        ..*row
    }
}

/// Merges both sources, as far as the rows of the memtables are complete.
fn visit_to_horizon(
    scope: &RowScope<'_>,
    in_tables: &FirstRows,
    in_files: &mut Merge<'_>,
    visitor: &mut impl FnMut(&IndexRow) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, StoreError> {
    let mut table_rows = in_tables.rows.iter().peekable();
    loop {
        let of_files = next_in_scope(scope, in_files)?;
        let candidates = of_files.into_iter().chain(table_rows.peek().copied());
        let first = candidates.min_by(|a, b| a.order_greatest_first(b));
        let horizon = in_tables.horizon.as_ref();
        let Some(row) = first.filter(|row| horizon.is_none_or(|end| row.order() < end.order()))
        else {
            return Ok(ControlFlow::Continue(()));
        };
        if visitor(row).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        table_rows.next_if(|other| other.order() == row.order());
        if of_files.is_some_and(|other| other.order() == row.order()) {
            in_files.advance()?;
        }
    }
}

/// Skips the buckets that are not wanted.
fn next_in_scope<'a>(
    scope: &RowScope<'_>,
    in_files: &'a mut Merge<'_>,
) -> Result<Option<&'a IndexRow>, StoreError> {
    loop {
        let row = in_files.peek();
        let Some(row) = row.filter(|row| row.partition == scope.partition) else {
            return Ok(None);
        };
        match scope.bucket_from(row.bucket) {
            None => return Ok(None),
            Some(bucket) if bucket == row.bucket => return Ok(in_files.peek()),
            Some(bucket) => in_files.skip_to(&RowPosition::start_of(scope.partition, bucket))?,
        }
    }
}
