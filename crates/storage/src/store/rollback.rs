//! Noticing that a part of a store has gone back in time.
//!
//! After a partial restore, or on a disk that has lost writes, every checksum is right. A replica
//! would then answer as if it had all that it has acknowledged, and a sequencer would spread its
//! loss. So the progress of each part is also recorded in another folder:
//!
//! | Part | Its progress | Recorded in |
//! |---|---|---|
//! | The engine | Its [`Mark`] | The manifest |
//! | The WAL | Its synced length | [`WAL_WITNESS`]; the engine's mark names a segment too |
//! | The ledger | Its synced length | [`LEDGER_WITNESS`](crate::log::LEDGER_WITNESS) |
//!
//! **Invariants**
//!
//! 1. Progress is recorded after it is durable, so a crash never looks like a rollback.
//! 2. A refusal removes no evidence: the next start refuses too, unless the files are put back.
//! 3. An older release writes the manifest without a mark. The engine and [`WAL_WITNESS`] are then
//!    not compared with anything, because that release has not kept them current.
//!
//! A store that goes back as a whole is consistent. Only its cluster can tell that it is old.

use mds_disk::Disk;
use mds_disk::datadir::{ENGINE_DIR, LOG_DIR};
use mds_disk::synced_length::{LogPosition, SyncedLength};

use super::StoreError;
use super::shared::Shared;
use crate::engine::Mark;

/// A second [synced length](mds_disk::synced_length) of the WAL, outside its directory.
pub(super) const WAL_WITNESS: &str = "log.synced";

/// The marks that a store finds when it opens.
#[derive(Clone, Copy)]
pub(super) struct Marks {
    /// `None` if it is damaged.
    pub(super) in_engine: Option<Mark>,
    /// `None` if the manifest is missing or damaged, or an older release has written it.
    pub(super) in_manifest: Option<Mark>,
}

impl Marks {
    /// Compares the engine with the manifest, and with the segments that are still to be flushed.
    pub(super) fn check_engine(self, unflushed: &[u64]) -> Result<(), StoreError> {
        let Some(found) = self.in_engine else {
            return Ok(());
        };
        let has = found.segment;
        if let Some(expected) = self.in_manifest.filter(|expected| found < *expected) {
            let evidence = if has < expected.segment {
                format!(
                    "it ends with WAL segment {has}, but {} was flushed",
                    expected.segment
                )
            } else {
                "it lacks its latest changes".to_owned()
            };
            return StoreError::refuse_rollback(ENGINE_DIR, evidence);
        }
        // A flush begins when the segment before it is deleted, and the one after it exists.
        if let (Some(&oldest), Some(&newest)) = (unflushed.first(), unflushed.last())
            && (oldest < has || newest <= has)
        {
            let evidence = format!(
                "it has the segments {oldest} to {newest}, but the engine has ingested {has}"
            );
            return StoreError::refuse_rollback(LOG_DIR, evidence);
        }
        Ok(())
    }

    /// Compares the intact `end` of the WAL with [`WAL_WITNESS`].
    pub(super) fn check_wal(self, disk: &dyn Disk, end: LogPosition) -> Result<(), StoreError> {
        let witness = self.in_manifest.and(SyncedLength::read(disk, WAL_WITNESS));
        match witness {
            Some(synced) if end < synced => {
                let evidence = format!(
                    "it ends at byte {} of segment {}, but was synced up to byte {} of segment {}",
                    end.length, end.number, synced.length, synced.number
                );
                StoreError::refuse_rollback(LOG_DIR, evidence)
            }
            _ => Ok(()),
        }
    }
}

impl Shared {
    /// Takes over the marks of a store that has passed the checks. If they could not be compared,
    /// the engine gets a new mark, which no earlier copy of it has.
    pub(super) fn adopt_marks(&self, marks: Marks, is_new: bool) -> Result<(), StoreError> {
        *self.mark.lock() = marks.in_engine.or(marks.in_manifest).unwrap_or_default();
        if marks.in_manifest.is_none() {
            let removed = mds_disk::remove_durably(&*self.disk, WAL_WITNESS);
            removed.map_err(|error| StoreError::io(format!("remove {WAL_WITNESS}"), error))?;
        }
        let were_compared = marks.in_engine.is_some() && marks.in_manifest.is_some();
        if were_compared || is_new {
            return Ok(());
        }
        let flushed = Mark {
            segment: self.oldest_segment().saturating_sub(1),
            step: 0,
        };
        let present = *self.mark.lock();
        self.mark_if_room(present.max(flushed).next_step())
    }

    /// Marks the engine after it has ingested a segment. The caller holds the flusher's lock.
    pub(super) fn mark_flush(&self, segment: u64) -> Result<(), StoreError> {
        let present = *self.mark.lock();
        self.set_mark(present.max(Mark { segment, step: 0 }))
    }

    /// Marks the engine after a step of a wipe or a direct ingestion. The caller holds the
    /// flusher's lock.
    pub(super) fn mark_step(&self) -> Result<(), StoreError> {
        let next = self.mark.lock().next_step();
        self.mark_if_room(next)
    }

    /// Without room the engine keeps its mark, because a store has to open and to wipe on a full
    /// disk.
    fn mark_if_room(&self, mark: Mark) -> Result<(), StoreError> {
        match self.set_mark(mark) {
            Err(error) if error.shortage().is_some() => Ok(()),
            marked => marked,
        }
    }

    fn set_mark(&self, mark: Mark) -> Result<(), StoreError> {
        self.engine.set_mark(mark)?;
        *self.mark.lock() = mark;
        Ok(())
    }
}
