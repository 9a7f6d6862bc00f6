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
//! 2. A salvage that replaces the engine removes it. One that is given up does not.
//! 3. A disk that refuses the cell delays no report and fails no request.
//! 4. Without a salvage only evidence ends it: a start that finds the whole engine intact *refutes*
//!    it. The store then counts as undamaged. The cell stays until Raft has no report either,
//!    because only the cell makes the next start gather that evidence again.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use bytes::BufMut;
use mds_disk::cell::DurableCell;
use mds_disk::datadir::DAMAGE_RECORD;
use mds_disk::{Disk, remove_durably};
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
    let (numbers, _) = bytes.strip_prefix(&[FORMAT_1])?.as_chunks();
    let partitions = numbers
        .iter()
        .map(|number| PartitionId(u16::from_le_bytes(*number)));
    Some(partitions.collect())
}

impl Store {
    /// At a start: refutes the record, or has the engine find again any damage that would pass the
    /// checks of a read.
    pub(super) fn check_recorded_damage(&mut self) {
        if self.damage_record.partitions.is_none() {
            return;
        }
        tracing::info!("the store has met damage before: checking the engine's files");
        match self.reader().prove_intact() {
            Ok(true) => {
                tracing::info!("all files and records are intact: the store is not damaged");
                *self.shared.damaged.lock() = None;
            }
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "the engine has failed its check"),
        }
    }

    /// Whether damage is recorded, but this start has found the engine intact and met none since.
    pub fn is_damage_refuted(&self) -> bool {
        self.damage_record.partitions.is_some() && self.reader().damaged_partitions().is_none()
    }

    /// Removes the record of damage if it is refuted. After a failure the next start checks again.
    pub fn forget_refuted_damage(&mut self) {
        if !self.is_damage_refuted() {
            return;
        }
        // A failed removal may have taken effect, so new damage has to write the cell in any case.
        self.damage_record.partitions = None;
        if let Err(error) = remove_durably(&*self.shared.disk, DAMAGE_RECORD) {
            tracing::warn!(%error, "cannot delete the refuted record of damage");
        }
    }

    /// Returns the [damaged partitions](super::StoreReader::damaged_partitions), and makes them
    /// durable if they have changed. It then stops a store whose engine is unusable, because a
    /// write could be neither flushed nor backed up.
    pub fn record_damage(&mut self, mono_ns: u64) -> Option<BTreeSet<PartitionId>> {
        self.shared.follow_trust();
        let partitions = self.reader().damaged_partitions()?;
        let disk = &*self.shared.disk;
        self.damage_record.update(disk, &partitions, mono_ns);
        if self.shared.engine.scrubbing().trust() == Trust::Unusable {
            self.shared.poison(
                "a table of the engine was overwritten with another; without other replicas, \
                 restore a backup into an empty directory",
            );
        }
        Some(partitions)
    }
}
