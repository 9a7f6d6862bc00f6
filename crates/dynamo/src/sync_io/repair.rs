//! What the repair of an epoch reads: pages of the epoch index, and the records of missing rows.

use std::ops::ControlFlow;

use bytes::Bytes;
use mds_storage::store::{StoreError, StoreReader};
use mds_storage::{IndexRow, RowPosition, RowScope};
use mds_types::{Epoch, PartitionId, Record};

use super::{BYTES_MAX, ROWS_MAX, SyncAnswer, records};

/// One comparison passes at most so many of this replica's rows, which may be far more than the
/// other replica has.
const OWN_ROWS_MAX: usize = 64 * ROWS_MAX;

/// An answer with neighbours ends at the first requested key beyond so many records.
const NEIGHBOURS_MAX: usize = 1024;

/// A scan for neighbours reads pages of this size.
const SCAN_RECORDS: usize = 512;
const SCAN_BYTES: usize = 64 * 1024;

/// About what a lookup reads besides its record. A scan ends if it wastes more for each record.
const LOOKUP_WASTE_BYTES: usize = 2 * 1024;

/// A page of the rows of these buckets. In the first one, it begins behind the key `after`.
pub(super) fn rows(
    reader: &StoreReader,
    partition: PartitionId,
    epoch: Epoch,
    buckets: &[u16],
    after: Option<&[u8]>,
) -> Result<SyncAnswer, StoreError> {
    let scope = RowScope {
        buckets: Some(buckets),
        ..RowScope::of(epoch, partition)
    };
    let from = match buckets.first().zip(after) {
        Some((bucket, key)) => RowPosition::behind_key(partition, *bucket, key),
        None => scope.start(),
    };
    let page = reader.row_page(&scope, from, ROWS_MAX, BYTES_MAX)?;
    Ok(SyncAnswer::Rows {
        rows: page.rows,
        more: page.has_more,
    })
}

/// Compares sorted rows of another replica, all of one partition, with this replica's.
pub(super) fn missing_rows(
    reader: &StoreReader,
    epoch: Epoch,
    theirs: &[IndexRow],
) -> Result<SyncAnswer, StoreError> {
    let mut missing = Vec::new();
    let mut rest = theirs.iter().peekable();
    let mut own_rows = 0;
    if let Some(first) = theirs.first() {
        let mut buckets: Vec<u16> = theirs.iter().map(|row| row.bucket).collect();
        buckets.dedup();
        let scope = RowScope {
            buckets: Some(&buckets),
            ..RowScope::of(epoch, first.partition)
        };
        let flow = reader.visit_rows(&scope, RowPosition::at(first), &mut |own| {
            while let Some(row) = rest.next_if(|row| row.order() <= own.order()) {
                if row.key != own.key || row.rank() > own.rank() {
                    missing.push(row.clone());
                }
            }
            own_rows += 1;
            if rest.peek().is_some() && own_rows < OWN_ROWS_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        if flow.is_continue() {
            missing.extend(rest.by_ref().cloned());
        }
    }
    let unchecked = rest.cloned().collect();
    Ok(SyncAnswer::MissingRows {
        missing,
        unchecked,
        has_read_many: own_rows >= ROWS_MAX,
    })
}

/// The records of these ascending keys, and their *neighbours*: the records of an epoch that lie
/// between them. Where those are rare, or the scan fails, the keys are only looked up.
pub(super) fn records_with_neighbours(
    reader: &StoreReader,
    keys: &[Bytes],
    epoch: Epoch,
) -> Result<SyncAnswer, StoreError> {
    let mut found = Vec::new();
    // A scan begins behind a key.
    let mut taken = records(reader, &keys[..keys.len().min(1)], &mut found)?;
    if let Some(first) = keys.first() {
        let mut scan = Scan {
            wanted: &keys[taken..],
            bytes: found.iter().map(Record::encoded_len).sum(),
            found: &mut found,
        };
        let end = scan.run(reader, first, epoch);
        taken = keys.len() - scan.wanted.len();
        if end == ScanEnd::GivenUp {
            // If the next key fails, the answer ends before it.
            taken += records(reader, &keys[taken..], &mut found).unwrap_or(0);
        }
    }
    Ok(SyncAnswer::Records {
        records: found,
        taken,
    })
}

struct Scan<'a> {
    /// The requested keys that it has not reached.
    wanted: &'a [Bytes],
    found: &'a mut Vec<Record>,
    bytes: usize,
}

#[derive(PartialEq, Eq)]
enum ScanEnd {
    AnswerIsComplete,
    GivenUp,
}

impl Scan<'_> {
    fn run(&mut self, reader: &StoreReader, first: &Bytes, epoch: Epoch) -> ScanEnd {
        let partition = reader.partition_of(first);
        let pages = reader.pages(partition, Some(first.clone()), SCAN_RECORDS, SCAN_BYTES);
        for page in pages.map_while(Result::ok) {
            let found_before = self.found.len();
            let mut wasted_bytes = 0;
            for record in page {
                let absent = self.wanted.partition_point(|key| *key < record.key);
                self.wanted = &self.wanted[absent..];
                let Some(next) = self.wanted.first() else {
                    return ScanEnd::AnswerIsComplete;
                };
                let is_requested = *next == record.key;
                if self.bytes >= BYTES_MAX || (is_requested && self.found.len() >= NEIGHBOURS_MAX) {
                    return ScanEnd::AnswerIsComplete;
                }
                if !is_requested && record.epoch != epoch {
                    wasted_bytes += record.encoded_len();
                    continue;
                }
                // The result of an undecided Paxos round must not spread.
                if reader.is_tied(&record.key) {
                    return ScanEnd::GivenUp;
                }
                self.wanted = &self.wanted[usize::from(is_requested)..];
                self.bytes += record.encoded_len();
                self.found.push(record);
            }
            if wasted_bytes > (self.found.len() - found_before) * LOOKUP_WASTE_BYTES {
                break;
            }
        }
        ScanEnd::GivenUp
    }
}
