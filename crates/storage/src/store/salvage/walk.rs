//! The walk over the partitions of a damaged engine, and the cell from which it resumes.
//!
//! ```text
//! format 1 | count 2 | (partition that is left 2)* | count 2 | (lost partition 2)* | last key
//! ```
//!
//! **Invariant**: the cell counts only for a copy with the [`unfinished`] mark. An older release
//! leaves the cell alone, but begins the copy again without that mark.

use std::collections::BTreeSet;
use std::io;

use bytes::{Buf, BufMut, Bytes};
use mds_disk::cell::DurableCell;
use mds_disk::{Disk, remove_durably};
use mds_types::PartitionId;

use super::{Order, StoreError, failed};
use crate::engine::{Engine, Mark, RunItem};
use crate::keys::{Keyspace, engine_range, user_key};
use crate::stored;

const CELL: &str = "salvage.progress";
const FORMAT_1: u8 = 1;

/// Room for all partitions twice, and for the longest key.
const CELL_BYTES_MAX: usize = 128 * 1024;

/// The records and bytes that are read from the old engine at a time. These are stored bytes,
/// because a page is never expanded as a whole.
const PAGE_RECORDS: usize = 4_096;
const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// The mark of a copy that is under way. No store reaches it.
pub(super) fn unfinished(order: Order) -> Mark {
    Mark {
        segment: u64::MAX,
        step: order.grant as u32,
    }
}

fn cell() -> DurableCell {
    DurableCell::with_bytes_max(CELL, CELL_BYTES_MAX)
}

pub(super) struct Walk {
    pub(super) left: BTreeSet<PartitionId>,
    /// The last key that was copied of the first partition that is left.
    after: Option<Bytes>,
    pub(super) lost: BTreeSet<PartitionId>,
}

impl Walk {
    /// Partitions that are known to be damaged are not read.
    pub(super) fn new(here: &BTreeSet<PartitionId>, damaged: &BTreeSet<PartitionId>) -> Walk {
        Walk {
            left: here - damaged,
            after: None,
            lost: here & damaged,
        }
    }

    pub(super) fn save(&self, disk: &dyn Disk) -> Result<(), StoreError> {
        let mut bytes = vec![FORMAT_1];
        for partitions in [&self.left, &self.lost] {
            bytes.put_u16_le(partitions.len() as u16);
            partitions
                .iter()
                .for_each(|partition| bytes.put_u16_le(partition.0));
        }
        bytes.put_slice(self.after.as_deref().unwrap_or_default());
        let written = cell().write(disk, &bytes).map_err(io::Error::other);
        written.map_err(failed("record the progress of the salvage"))
    }

    /// `None` if the cell is missing or damaged.
    pub(super) fn load(disk: &dyn Disk) -> Option<Walk> {
        let bytes = cell().read(disk).ok()??;
        let mut rest = bytes.strip_prefix(&[FORMAT_1])?;
        let mut partitions = || -> Option<BTreeSet<PartitionId>> {
            let count = rest.try_get_u16_le().ok()?;
            (0..count)
                .map(|_| rest.try_get_u16_le().ok().map(PartitionId))
                .collect()
        };
        Some(Walk {
            left: partitions()?,
            lost: partitions()?,
            after: (!rest.is_empty()).then(|| Bytes::copy_from_slice(rest)),
        })
    }

    pub(super) fn forget(disk: &dyn Disk) -> Result<(), StoreError> {
        remove_durably(disk, CELL).map_err(failed("delete the progress of the salvage"))
    }

    pub(super) fn next_page(
        &mut self,
        engine: &dyn Engine,
    ) -> Result<Option<Vec<RunItem>>, StoreError> {
        let Some(&partition) = self.left.first() else {
            return Ok(None);
        };
        let page = match self.read_page(engine, partition) {
            Err(error) if error.is_damage() => {
                tracing::warn!(%partition, %error, "salvage: a partition is damaged");
                self.lost.insert(partition);
                Vec::new()
            }
            page => page?,
        };
        if self.after.is_none() {
            self.left.pop_first();
        }
        Ok(Some(page))
    }

    fn read_page(
        &mut self,
        engine: &dyn Engine,
        partition: PartitionId,
    ) -> Result<Vec<RunItem>, StoreError> {
        let (from, to) = engine_range(partition, Keyspace::Eventual, self.after.take().as_deref());
        let page = engine.scan(&from, &to, PAGE_RECORDS, PAGE_BYTES)?;
        for (key, value) in &page.pairs {
            if !stored::decode(value.clone()).is_ok_and(|record| record.key == user_key(key)) {
                return Err(StoreError::corrupt(
                    "engine",
                    0,
                    "a value is not its record",
                ));
            }
        }
        let last = page.pairs.last().filter(|_| page.more);
        self.after = last.map(|(key, _)| user_key(key));
        let pairs = page.pairs.into_iter();
        Ok(pairs.map(|(key, value)| (key, Some(value))).collect())
    }
}
