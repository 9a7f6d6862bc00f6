//! The store's side of the disk reserve: measuring it, refusing what would use it up, and getting
//! deletes into the engine soon. The levels are those of [`DiskLevel`]; what clients are refused is
//! decided by the core.
//!
//! **Invariants**
//!
//! 1. A tombstone from anti-entropy is never refused: collection waits until all replicas have it.
//! 2. Clock marks, promises, ledger changes and collection are never refused for the reserve.

use mds_protocol::sequence::Batch;
use mds_storage::space::{DiskLevel, DiskSpace, Reserve};
use mds_storage::store::Purpose;
use mds_types::{Kind, Record};

use super::{MergeResult, StoreBatch, StoreDone, StoreIo, Ticket};

/// The disk is measured this often, and after each 64th of the reserve that was written.
const MEASURE_EVERY_NS: u64 = 100_000_000;
const MEASURES_PER_RESERVE: u64 = 64;

/// The core is told of a new level at once, and of other changes this often.
const REPORT_EVERY_NS: u64 = 1_000_000_000;

/// On a low disk the log is flushed this often. Each flush leaves index files, of which there may
/// not be too many: for every [`RUN_FILES_PER_PAUSE`] the pause is once more as long.
const FLUSH_EVERY_NS: u64 = 2_000_000_000;
const RUN_FILES_PER_PAUSE: u64 = 32;

/// What the store knows of its disk.
#[derive(Default)]
pub(super) struct SpaceWatch {
    reserve: Reserve,
    level: DiskLevel,
    /// Bytes of records since the last measurement.
    written_bytes: u64,
    measure_at_ns: u64,
    reported: Option<DiskSpace>,
    report_at_ns: u64,
    flush_at_ns: u64,
}

/// Whether a replica stores a record at this level.
fn admits(level: DiskLevel, purpose: Purpose, record: &Record) -> bool {
    let is_tombstone = record.kind() == Kind::Tombstone;
    let is_awaited = matches!(
        purpose,
        Purpose::Write | Purpose::Accept { .. } | Purpose::Batch | Purpose::Repair
    );
    match level {
        DiskLevel::Ample | DiskLevel::Low => true,
        DiskLevel::Scarce => is_tombstone || is_awaited,
        DiskLevel::Exhausted => is_tombstone && purpose == Purpose::Sync,
    }
}

impl StoreIo {
    /// Keeps this reserve from now on. Without one the disk is used until it is full.
    pub fn set_reserve(&mut self, reserve: Reserve) {
        self.space.reserve = reserve;
    }

    /// Measures the disk if that is due, and takes out of a group what it has no room for.
    pub(super) fn keep_reserve(&mut self, group: &mut StoreBatch, done: &mut StoreDone) {
        if self.space.reserve == Reserve::default() {
            return;
        }
        self.measure(group, done);
        let level = self.space.level;
        if level >= DiskLevel::Low && group.mono_ns >= self.space.flush_at_ns {
            let pauses = 1 + self.store.reader().runs().len() as u64 / RUN_FILES_PER_PAUSE;
            self.space.flush_at_ns = group.mono_ns + pauses * FLUSH_EVERY_NS;
            if let Err(error) = self.store.flush_early() {
                self.note_failure(error, done);
            }
        }
        if level < DiskLevel::Scarce {
            return;
        }
        let mut keeps = |ticket: Ticket, merges: &[(Purpose, Record)]| {
            let is_kept = merges.iter().all(|(why, it)| admits(level, *why, it));
            if !is_kept {
                done.merges.push((ticket, MergeResult::Refused));
            }
            is_kept
        };
        let tickets = std::mem::take(&mut group.tickets).into_iter();
        (group.tickets, group.merges) = tickets
            .zip(std::mem::take(&mut group.merges))
            .filter(|(ticket, merge)| keeps(*ticket, std::slice::from_ref(merge)))
            .unzip();
        group
            .joints
            .retain(|(ticket, _, merges)| keeps(*ticket, merges));
    }

    /// Whether a sequencer's batch is kept on this disk.
    pub(super) fn has_room_for_batch(&self, batch: &Batch) -> bool {
        let mut records = batch.writes().iter();
        records.all(|record| admits(self.space.level, Purpose::Batch, record))
    }

    /// Whether copied values are kept on this disk.
    pub(super) fn has_room_for_copies(&self) -> bool {
        self.space.level < DiskLevel::Scarce
    }

    /// Whether a record that comes for this purpose is kept on this disk.
    pub fn has_room_for(&self, purpose: Purpose, record: &Record) -> bool {
        admits(self.space.level, purpose, record)
    }

    fn measure(&mut self, group: &StoreBatch, done: &mut StoreDone) {
        let watch = &mut self.space;
        let joints = group.joints.iter().map(|(ticket, ..)| ticket);
        let merged = group.tickets.iter().chain(joints).map(|it| it.bytes);
        let hinted = group.hints.iter().map(|(_, record)| record.encoded_len());
        watch.written_bytes += merged.chain(hinted).sum::<usize>() as u64;
        if group.mono_ns < watch.measure_at_ns
            && watch.written_bytes < watch.reserve.bytes() / MEASURES_PER_RESERVE
        {
            return;
        }
        (watch.written_bytes, watch.measure_at_ns) = (0, group.mono_ns + MEASURE_EVERY_NS);
        let Some(capacity) = self.disk.capacity() else {
            return;
        };
        let space = watch.reserve.judge(capacity, watch.level);
        let is_due = group.mono_ns >= watch.report_at_ns && watch.reported != Some(space);
        if std::mem::replace(&mut watch.level, space.level) != space.level || is_due {
            (watch.reported, watch.report_at_ns) = (Some(space), group.mono_ns + REPORT_EVERY_NS);
            done.disk = Some(space);
        }
    }
}
