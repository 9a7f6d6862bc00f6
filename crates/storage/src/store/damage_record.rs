//! The record of the damage that the engine has met. It outlives a restart, because Raft may have
//! had no leader to record it, and nothing may read the damaged block again for a day.
//!
//! ```text
//! format 1 | partition 2 | partition 2 ...
//! ```
//!
//! **Invariants**
//!
//! 1. The cell exists only if the present engine has met damage. So a cell that cannot be read
//!    stands for damage in unknown partitions.
//! 2. Only a salvage that replaces the engine removes it. One that is given up does not.
//! 3. A disk that refuses the cell delays no report and fails no request.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use bytes::{Buf, BufMut};
use mds_disk::Disk;
use mds_disk::cell::DurableCell;
use mds_disk::datadir::DAMAGE_RECORD;
use mds_types::PartitionId;

use super::{Store, StoreError};
use crate::engine::Trust;

const FORMAT_1: u8 = 1;

/// The pause after a failed write of the cell.
const RETRY_NS: u64 = 1_000_000_000;

/// What the cell holds.
pub(super) struct DamageRecord {
    /// `None` if there is no cell.
    partitions: Option<BTreeSet<PartitionId>>,
    retry_at_ns: u64,
}

impl DamageRecord {
    pub(super) fn read(disk: &dyn Disk) -> Result<DamageRecord, StoreError> {
        let exists = match disk.open(DAMAGE_RECORD) {
            Ok(_) => true,
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            Err(error) => return Err(StoreError::io(format!("open {DAMAGE_RECORD}"), error)),
        };
        Ok(DamageRecord {
            partitions: exists.then(|| read_partitions(disk).unwrap_or_default()),
            retry_at_ns: 0,
        })
    }

    pub(super) fn partitions(&self) -> Option<BTreeSet<PartitionId>> {
        self.partitions.clone()
    }

    fn update(&mut self, disk: &dyn Disk, partitions: &BTreeSet<PartitionId>, mono_ns: u64) {
        if self.partitions.as_ref() == Some(partitions) || mono_ns < self.retry_at_ns {
            return;
        }
        let mut bytes = vec![FORMAT_1];
        for partition in partitions {
            bytes.put_u16_le(partition.0);
        }
        match DurableCell::new(DAMAGE_RECORD).write(disk, &bytes) {
            Ok(()) => self.partitions = Some(partitions.clone()),
            Err(error) => {
                tracing::warn!(%error, "cannot record on disk that the store is damaged");
                self.retry_at_ns = mono_ns.saturating_add(RETRY_NS);
            }
        }
    }
}

fn read_partitions(disk: &dyn Disk) -> Option<BTreeSet<PartitionId>> {
    let bytes = DurableCell::new(DAMAGE_RECORD).read(disk).ok()??;
    let numbers = bytes.strip_prefix(&[FORMAT_1])?.chunks_exact(2);
    let partitions = numbers.map(|mut number| PartitionId(number.get_u16_le()));
    Some(partitions.collect())
}

impl Store {
    /// Returns the [damaged partitions](super::StoreReader::damaged_partitions), and makes them
    /// durable if they have changed. It then stops a store whose engine is unusable, because a
    /// write could be neither flushed nor backed up.
    pub fn record_damage(&mut self, mono_ns: u64) -> Option<BTreeSet<PartitionId>> {
        self.shared.follow_trust();
        let partitions = self.reader().damaged_partitions()?;
        let disk = &*self.shared.disk;
        self.damage_record.update(disk, &partitions, mono_ns);
        if self.shared.engine.trust() == Trust::Unusable {
            self.shared.poison(
                "a table of the engine was overwritten with another; without other replicas, \
                 restore a backup into an empty directory",
            );
        }
        Some(partitions)
    }
}
