//! Change tracking: what a store keeps, while it is backed up, to list the keys that have changed.
//!
//! It keeps the rows of the epoch index beyond their collection. And it remembers where each of its
//! recent *lives*, from one opening to the next, has ended. That tells a restart from a directory
//! that was replaced by an older copy, whose changes no row shows.
//!
//! **Invariants**
//!
//! 1. Every row of a settled epoch after `kept_after` is in a table or a run file, unless the
//!    ledger says that it is lost. The cell changes before such a file is removed.
//! 2. Without a readable cell nothing is kept and no life is known, which costs one full read.
//!
//! ```text
//! format 1 | kept after 8 | until 8 | life 8 | (life 8 | segment 8 | greatest timestamp 8)*
//! ```

use bytes::{Buf, BufMut};
use mds_disk::cell::DurableCell;
use mds_disk::remove_durably;
use mds_types::{Epoch, planted};

use super::shared::Shared;
use super::{Store, StoreError};
use crate::runs::{RunInfo, TRACKING};

const FORMAT: u8 = 1;

/// Rows are kept for at most this many epochs, and tracking ends so long after the last backup. It
/// is eight days by default, which is enough for a weekly backup.
pub(super) const KEPT_EPOCHS_MAX: u64 = 768;

/// The rows take at most this part of the engine's size, or else [`KEPT_BYTES_MIN`]. With more
/// changes, a full read costs no more than a read of each changed key.
const KEPT_PART: u64 = 4;
const KEPT_BYTES_MIN: u64 = 16 * 1024 * 1024;

const LIVES_MAX: usize = 8;

/// How far a life of a store has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Life {
    /// A random number. Zero is none.
    pub(super) id: u64,
    pub(super) segment: u64,
    /// The greatest timestamp that was stored.
    pub(super) greatest: u64,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Tracking {
    pub(super) kept_after: Epoch,
    /// Tracking ends when this epoch is collected.
    until: Epoch,
    /// The ID of this life, from its first backup on.
    life: u64,
    /// The newest is first.
    ended: Vec<Life>,
}

impl Tracking {
    /// Whether the store has all that it had at this point of an earlier life.
    pub(super) fn continues(&self, point: Life) -> bool {
        let end = self.ended.iter().find(|it| it.id == point.id);
        end.is_some_and(|end| point.segment <= end.segment && point.greatest <= end.greatest)
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT];
        let ended = self
            .ended
            .iter()
            .flat_map(|it| [it.id, it.segment, it.greatest]);
        let numbers = [self.kept_after.0, self.until.0, self.life].into_iter();
        numbers.chain(ended).for_each(|it| bytes.put_u64_le(it));
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Tracking> {
        let (rows, _) = bytes.strip_prefix(&[FORMAT])?.as_chunks::<24>();
        let rows = rows.iter().map(|row| &row[..]);
        let mut rows = rows.map(|mut row| [(); 3].map(|()| row.get_u64_le()));
        let [kept_after, until, life] = rows.next()?;
        let ended = rows.map(|[id, segment, greatest]| Life {
            id,
            segment,
            greatest,
        });
        Some(Tracking {
            kept_after: Epoch(kept_after),
            until: Epoch(until),
            life,
            ended: ended.collect(),
        })
    }
}

/// What the backups of this life have asked for. A store does not know their locations, so it
/// learns from their requests how far back the least frequent one reaches.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    /// The lowest watermark at the latest one.
    latest: Epoch,
    /// The most epochs that one has reached back.
    span: u64,
}

impl Demand {
    /// No backup needs the rows up to this epoch, even if it is a little late.
    fn needless(self, collected: Epoch, spare_epochs: u64) -> Epoch {
        let reach = self.span + self.span / 4 + spare_epochs;
        self.latest.min(Epoch(collected.0.saturating_sub(reach)))
    }
}

/// The newest of the collected epochs whose rows are needless, or do not fit.
fn newest_excess(runs: &[RunInfo], [needless, collected]: [Epoch; 2], bytes_max: u64) -> Epoch {
    let (mut kept, mut bytes) = (runs.iter().rev().filter(|it| it.epoch <= collected), 0);
    let excess = kept.find(|it| {
        bytes += it.bytes;
        bytes > bytes_max || it.epoch <= needless
    });
    excess.map_or(Epoch(0), |it| it.epoch)
}

impl Shared {
    /// Rows of epochs after this one are kept. `None` without tracking.
    pub(super) fn kept_after(&self) -> Option<Epoch> {
        self.tracking.lock().as_ref().map(|it| it.kept_after)
    }

    /// Changes the cell. If that fails, as on a full disk, tracking ends.
    fn change_tracking(
        &self,
        change: impl FnOnce(&mut Option<Tracking>),
    ) -> Result<(), StoreError> {
        let mut tracking = self.tracking.lock();
        let before = tracking.clone();
        change(&mut tracking);
        let write = |it: &Tracking| DurableCell::new(TRACKING).write(&*self.disk, &it.encode());
        if *tracking == before || tracking.as_ref().is_some_and(|it| write(it).is_ok()) {
            return Ok(());
        }
        *tracking = None;
        self.remove_tracking()
    }

    fn remove_tracking(&self) -> Result<(), StoreError> {
        remove_durably(&*self.disk, TRACKING)
            .map_err(|error| self.poison(format!("cannot remove {TRACKING}: {error}")))
    }

    /// Notes a backup at this watermark, which reaches so many epochs back.
    pub(super) fn note_demand(&self, latest: Epoch, span: u64) {
        let mut demand = self.demand.lock();
        let span = demand.map_or(span, |it| it.span.max(span));
        *demand = Some(Demand { latest, span });
    }

    /// Records that the rows up to an epoch are about to be dropped.
    pub(super) fn give_up_rows(&self, epoch: Epoch) -> Result<(), StoreError> {
        self.change_tracking(|tracking| {
            if let Some(it) = tracking {
                it.kept_after = it.kept_after.max(epoch);
            }
        })
    }

    /// The epoch up to which rows may be dropped, now that `collected` needs them no more.
    pub(super) fn droppable_rows(&self, collected: Epoch) -> Result<Epoch, StoreError> {
        if self.kept_after().is_none() || planted!(DroppedRowsUnnoticed) {
            return Ok(collected);
        }
        self.change_tracking(|tracking| drop(tracking.take_if(|it| it.until <= collected)))?;
        let bytes_max = KEPT_BYTES_MIN.max(self.engine.disk_bytes() / KEPT_PART);
        let needless = self
            .demand
            .lock()
            .map(|demand| demand.needless(collected, self.options.backup_epochs_min))
            .unwrap_or_default();
        let needless = needless.max(Epoch(collected.0.saturating_sub(KEPT_EPOCHS_MAX)));
        self.give_up_rows(newest_excess(
            &self.runs.list(),
            [needless, collected],
            bytes_max,
        ))?;
        Ok(self.kept_after().map_or(collected, |it| it.min(collected)))
    }
}

impl Store {
    /// Begins or prolongs change tracking, before a pin whose positions a backup will keep.
    ///
    /// # Errors
    /// If the store is or becomes poisoned.
    pub fn track_changes(&mut self, random: u64) -> Result<(), StoreError> {
        self.shared.check_sound()?;
        let ledger = self.shared.ledger.get();
        self.shared.change_tracking(|tracking| {
            let settled = ledger.partitions().map(|(_, it)| it.no_new_rows());
            let it = tracking.get_or_insert_with(|| Tracking {
                kept_after: settled.max().unwrap_or_default(),
                ..Tracking::default()
            });
            // It is rounded, so that the cell is rarely written.
            it.until = Epoch((ledger.closed.0 + KEPT_EPOCHS_MAX).next_multiple_of(64));
            if it.life == 0 {
                it.life = random.max(1);
            }
        })
    }

    /// How far this life has come.
    pub(super) fn life(&self) -> Life {
        Life {
            id: self.shared.tracking.lock().as_ref().map_or(0, |it| it.life),
            segment: self.log.id(),
            greatest: self.history.greatest().unwrap_or_default().hlc.0,
        }
    }

    /// Reads the cell after recovery, and records the end of the previous life.
    pub(super) fn resume_tracking(&mut self) -> Result<(), StoreError> {
        let Some(read) = DurableCell::new(TRACKING)
            .read(&*self.shared.disk)
            .transpose()
        else {
            return Ok(());
        };
        let Some(tracking) = read.ok().and_then(|it| Tracking::decode(&it)) else {
            tracing::warn!("{TRACKING} cannot be read: the next backup reads all data");
            return self.shared.remove_tracking();
        };
        *self.shared.tracking.lock() = Some(tracking);
        let end = self.life();
        self.shared.change_tracking(|tracking| {
            if let Some(it) = tracking.as_mut().filter(|_| end.id != 0) {
                it.life = 0;
                it.ended.insert(0, end);
                it.ended.truncate(LIVES_MAX);
            }
        })
    }
}
