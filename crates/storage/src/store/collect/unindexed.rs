//! Finding the tombstones of epochs whose rows are lost: a scan of the partition's records.
//!
//! One scan covers all epochs that were settled when it began. No record of those can arrive behind
//! the cursor, because nothing is merged at or below the watermark. When `collected` has passed the
//! last epoch without rows, the search uses the index again.

use bytes::Bytes;
use mds_types::{Epoch, Hlc, Kind, PartitionId, Record};

use super::{PAGE_BYTES_MAX, SEARCH_DEAD_MAX, Search, SearchStep, header_of, is_below_floor};
use crate::store::{PartitionState, StoreError, StoreReader};

/// How far the scan of a partition has come.
#[derive(Clone)]
pub(super) struct Scan {
    after: Option<Bytes>,
    /// The watermark when it began.
    settled: Epoch,
    /// The floor when it began: its first pages were held against no higher one.
    floor: Hlc,
    /// The oldest epoch of a tombstone that is still above the floor.
    held_back: Option<Epoch>,
    wipes: u64,
}

impl SearchStep<'_> {
    /// Scans one page of a partition. False if more follow.
    pub(super) fn scan_records(
        &mut self,
        search: &mut Search,
        partition: PartitionId,
        floor: Hlc,
        reached: &mut Epoch,
    ) -> Result<bool, StoreError> {
        let entry = self.ledger.partition(partition);
        if entry.state != PartitionState::Held || entry.collected >= entry.settled {
            return Ok(true);
        }
        if self.rows_left == 0 || self.found.dead.len() >= SEARCH_DEAD_MAX {
            return Ok(false);
        }
        let wipes = self.wipes_of(partition);
        let begun = search.scans.get(&partition).cloned();
        let mut scan = begun.filter(|scan| scan.wipes == wipes).unwrap_or(Scan {
            after: None,
            settled: entry.settled,
            floor,
            held_back: None,
            wipes,
        });
        let reader = StoreReader::new(self.shared.clone());
        let after = scan.after.as_deref();
        let (records, more) = reader.scan_page(partition, after, self.rows_left, PAGE_BYTES_MAX)?;
        self.rows_left = self.rows_left.saturating_sub(records.len().max(1));
        // Copies, here and below: a key would keep the engine's whole block in memory.
        scan.after = records.last().map(|last| Bytes::copy_from_slice(&last.key));
        for record in records {
            if record.kind() != Kind::Tombstone || record.epoch > scan.settled {
                continue;
            }
            if is_below_floor(&record, floor) {
                let key = Bytes::copy_from_slice(&record.key);
                let header = header_of(Record { key, ..record });
                self.found.dead.push((partition, header));
            } else {
                self.found.held_back += 1;
                scan.held_back = Some(record.epoch.min(scan.held_back.unwrap_or(scan.settled)));
            }
        }
        if more {
            search.scans.insert(partition, scan);
            return Ok(false);
        }
        search.scans.remove(&partition);
        *reached = scan.settled;
        if let Some(epoch) = scan.held_back {
            search.held_back.insert(partition, (wipes, scan.floor));
            *reached = Epoch(epoch.0.saturating_sub(1));
        }
        Ok(true)
    }
}
