//! The copied records that are ahead of a replica's batches, as a restart finds them again.
//!
//! Such records make a database inconsistent ([`order`](super::order)). Recovery finds those of the
//! newest WAL segment as it replays them. For all older segments there is a cell, with the greatest
//! timestamp in each database:
//!
//! ```text
//! format 1 | slot 2 | timestamp 8 | slot 2 | timestamp 8 ...
//! ```
//!
//! **Invariants**
//!
//! 1. The cell is brought up to date after a segment is synced, and before the next one exists.
//! 2. It exists only while it has an entry, so a consistent replica does not write it.
//! 3. A damaged cell counts for all databases.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};
use mds_disk::cell::{CellError, DurableCell};
use mds_disk::datadir::UNCHECKED_COPIES;
use mds_disk::{Disk, remove_durably};
use mds_types::Hlc;
use mds_types::database::{DatabaseCount, slot_of_database};

use super::StoreError;

const FORMAT_1: u8 = 1;

/// What the cell holds.
pub(super) struct UncheckedCell {
    tops: BTreeMap<u16, Hlc>,
}

impl UncheckedCell {
    /// `greatest`: no record of the store has a greater timestamp.
    pub(super) fn read(disk: &dyn Disk, greatest: Hlc) -> Result<UncheckedCell, StoreError> {
        let decoded = match DurableCell::new(UNCHECKED_COPIES).read(disk) {
            Ok(None) => Some(BTreeMap::new()),
            Ok(Some(bytes)) => decode(&bytes),
            Err(CellError::Io { path, source }) => {
                return Err(StoreError::io(format!("read {path}"), source));
            }
            Err(_) => None,
        };
        let tops = decoded.unwrap_or_else(|| {
            tracing::warn!(
                file = UNCHECKED_COPIES,
                "a file is damaged: each database counts as inconsistent until it is written to"
            );
            let slots = DatabaseCount::MAX.all().map(slot_of_database);
            slots.map(|slot| (slot, greatest)).collect()
        });
        Ok(UncheckedCell { tops })
    }

    pub(super) fn tops(&self) -> &BTreeMap<u16, Hlc> {
        &self.tops
    }

    pub(super) fn update(
        &mut self,
        disk: &dyn Disk,
        tops: BTreeMap<u16, Hlc>,
    ) -> Result<(), StoreError> {
        if tops == self.tops {
            return Ok(());
        }
        let updated = if tops.is_empty() {
            remove_durably(disk, UNCHECKED_COPIES)
        } else {
            let written = DurableCell::new(UNCHECKED_COPIES).write(disk, &encode(&tops));
            written.map_err(|error| match error {
                CellError::Io { source, .. } => source,
                other => std::io::Error::other(other),
            })
        };
        updated.map_err(|error| StoreError::io(format!("write {UNCHECKED_COPIES}"), error))?;
        self.tops = tops;
        Ok(())
    }
}

fn encode(tops: &BTreeMap<u16, Hlc>) -> Vec<u8> {
    let mut bytes = vec![FORMAT_1];
    for (slot, top) in tops {
        bytes.put_u16_le(*slot);
        bytes.put_u64_le(top.0);
    }
    bytes
}

fn decode(bytes: &[u8]) -> Option<BTreeMap<u16, Hlc>> {
    let mut entries = bytes.strip_prefix(&[FORMAT_1])?;
    let mut tops = BTreeMap::new();
    while entries.has_remaining() {
        let slot = entries.try_get_u16_le().ok()?;
        let top = entries.try_get_u64_le().ok()?;
        tops.insert(slot, Hlc(top));
    }
    Some(tops)
}
