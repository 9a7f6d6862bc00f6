//! The checkpoint: the totals up to one WAL segment, and how far counting has come.
//!
//! ```text
//! cell of: format 1 | segment 8 | epoch of the last routine count 8 | tallies
//!          | unindexed partitions | partitions to count | progress, if a count is under way
//! tallies:    count 2 | (group 2 | in doubt 1 | flush 8 | oldest 8 | newest 8 | 14 sums of 8)*
//! partitions: count 2 | (partition 2)*
//! progress:   partition 2 | tallies | the last counted key
//! ```
//!
//! **Invariants**
//!
//! 1. It is written only under the flusher's lock.
//! 2. One that is missing, damaged or of another segment is no error: all partitions are counted.
//! 3. If there is no room to replace it, it is deleted, because a flush or a wipe makes room.

use std::collections::BTreeSet;
use std::io;

use bytes::{Buf, BufMut, Bytes};
use mds_disk::cell::{CellError, DurableCell, TEMPORARY_SUFFIX};
use mds_disk::{Disk, Shortage, remove_durably};
use mds_types::{Epoch, PartitionId};

use super::count::{Counted, Progress};
use super::totals::{Group, Tallies};
use super::{IndexRun, Shared, StoreError};
use crate::log::TOTALS;
use crate::store::Flusher;
use crate::table::Table;

const FORMAT_1: u8 = 1;

/// More than the tallies of the greatest number of partitions need.
const BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Checkpoint {
    /// It includes this segment and all earlier ones.
    pub(super) segment: u64,
    pub(super) tallies: Tallies,
    /// Partitions that have neither totals nor a complete index of deadlines.
    pub(super) unindexed: BTreeSet<PartitionId>,
    /// Partitions that wait for a count, including the unindexed ones.
    pub(super) to_count: BTreeSet<PartitionId>,
    /// The closed epoch from which the next routine count is timed. Zero if none is known yet.
    pub(super) counted_in: Epoch,
    pub(super) progress: Option<Progress>,
}

fn cell() -> DurableCell {
    DurableCell::with_bytes_max(TOTALS, BYTES_MAX)
}

impl Checkpoint {
    /// That of an engine about which nothing is known.
    pub(super) fn unknown(segment: u64, partition_count: u16) -> Checkpoint {
        let all: BTreeSet<PartitionId> = (0..partition_count).map(PartitionId).collect();
        Checkpoint {
            segment,
            unindexed: all.clone(),
            to_count: all,
            ..Checkpoint::default()
        }
    }

    /// The engine holds exactly these records of a partition, and has their deadlines.
    pub(super) fn set(&mut self, partition: PartitionId, tallies: &Tallies, partition_count: u16) {
        for group in Group::all_in(partition, partition_count) {
            *self.tallies.get_mut(group) = tallies.get(group);
        }
        self.unindexed.remove(&partition);
        self.to_count.remove(&partition);
        self.progress.take_if(|count| count.partition == partition);
    }

    pub(super) fn read(disk: &dyn Disk, partition_count: u16) -> Option<Checkpoint> {
        let bytes = cell().read(disk).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the totals, so the records are counted again");
            None
        })?;
        let mut rest = bytes.strip_prefix(&[FORMAT_1])?;
        let partition = |rest: &mut &[u8]| {
            let number = rest.try_get_u16_le().ok()?;
            (number < partition_count).then_some(PartitionId(number))
        };
        let partitions = |rest: &mut &[u8]| -> Option<BTreeSet<PartitionId>> {
            let count = rest.try_get_u16_le().ok()?;
            (0..count).map(|_| partition(rest)).collect()
        };
        Some(Checkpoint {
            segment: rest.try_get_u64_le().ok()?,
            counted_in: Epoch(rest.try_get_u64_le().ok()?),
            tallies: Tallies::take(&mut rest, partition_count)?,
            unindexed: partitions(&mut rest)?,
            to_count: partitions(&mut rest)?,
            progress: match rest {
                [] => None,
                _ => Some(Progress {
                    partition: partition(&mut rest)?,
                    tallies: Tallies::take(&mut rest, partition_count)?,
                    last_key: Bytes::copy_from_slice(rest),
                }),
            },
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT_1];
        bytes.put_u64_le(self.segment);
        bytes.put_u64_le(self.counted_in.0);
        self.tallies.put(&mut bytes);
        for partitions in [&self.unindexed, &self.to_count] {
            bytes.put_u16_le(partitions.len() as u16);
            partitions
                .iter()
                .for_each(|partition| bytes.put_u16_le(partition.0));
        }
        if let Some(progress) = &self.progress {
            bytes.put_u16_le(progress.partition.0);
            progress.tallies.put(&mut bytes);
            bytes.put_slice(&progress.last_key);
        }
        bytes
    }
}

impl Shared {
    /// The error is never a shortage.
    pub(super) fn save_checkpoint(&self) -> Result<(), StoreError> {
        let bytes = {
            let summary = &self.tables.read().summary;
            if self.durable_describe(summary).is_none() {
                return Ok(());
            }
            summary.checkpoint.encode()
        };
        let disk = &*self.disk;
        let saved = match cell().write(disk, &bytes) {
            Err(CellError::Io { source, .. }) if Shortage::of(&source).is_some() => {
                // The next write removes it too.
                let _ = disk.remove(&format!("{TOTALS}{TEMPORARY_SUFFIX}"));
                remove_durably(disk, TOTALS)
            }
            written => written.map_err(io::Error::other),
        };
        let doing = format!("write {TOTALS}");
        saved.map_err(|source| StoreError::Io { doing, source })
    }
}

impl Flusher {
    /// Adds the oldest memtable to the checkpoint, unless an earlier attempt has done so. Returns
    /// what the engine has to ingest with its records.
    pub(in crate::store) fn summarize(
        &self,
        table: &Table,
        counted: &mut Option<Counted>,
    ) -> Result<IndexRun, StoreError> {
        let shared = &*self.shared;
        let segment = table.segment();
        let describe = shared.durable_describe(&shared.tables.read().summary);
        let Some(describe) = describe else {
            let unknown = Checkpoint::unknown(segment, shared.options.partition_count);
            shared.tables.write().summary.checkpoint = unknown;
            return Ok(IndexRun::default());
        };
        while shared.replay_some(segment) {}
        self.keep_counted(counted)?;
        if shared.tables.read().summary.checkpoint.segment < segment {
            let progress = self.progress_after(describe, table);
            let summary = &mut shared.tables.write().summary;
            if let Some(changes) = summary.changes.get(&segment) {
                summary.checkpoint.tallies.merge(&changes.tallies);
            }
            summary.checkpoint.segment = segment;
            summary.checkpoint.progress = progress;
        }
        shared.save_checkpoint()?;
        Ok(shared.index_run(describe, segment))
    }

    /// A wipe has left nothing of these partitions.
    pub(in crate::store) fn summarize_wipe(
        &self,
        emptied: &[PartitionId],
        counted: &mut Option<Counted>,
    ) -> Result<(), StoreError> {
        let options = &self.shared.options;
        if emptied.is_empty() || options.describe.is_none() {
            return Ok(());
        }
        *counted = None;
        for partition in emptied {
            let checkpoint = &mut self.shared.tables.write().summary.checkpoint;
            checkpoint.set(*partition, &Tallies::default(), options.partition_count);
        }
        let saved = self.shared.save_checkpoint();
        saved.map_err(|error| self.shared.poison(error.to_string()))
    }
}
