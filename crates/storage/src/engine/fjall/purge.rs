//! Purging: what was removed leaves the disk, and its room comes back.
//!
//! A removed key is a mark in a young table, above the pair that it hides. Both go when a
//! compaction brings them together in the last level. A value that was stored apart is only counted
//! as stale then, and stays in its file among the others. And the files that a compaction has
//! replaced stay for as long as fjall remembers the version before. Ordinary compaction does all
//! that in the course of further writes, or never. So whenever something is stale, and enough time
//! has passed, everything is rewritten:
//!
//! 1. all tables are merged into the last level: no mark and nothing hidden is left. The
//!    compaction's [companion](super::companion) moves each value that lies among stale ones into a
//!    new file;
//! 2. files of which nothing is in use any more are dropped. Where removals have left stale values
//!    among others only now, both are done once more;
//! 3. the versions before are forgotten, and with them go their files.
//!
//! **Its cost is bounded**: the more it has to write, the longer it waits after the last one
//! ([`pause_for`]). Where most was removed there is little to write, and no wait. It gives up, and
//! tries again later, when runs queue up behind it, and does not begin without room for a copy of
//! what is left.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fjall::{AbstractTree, AnyTree, Database, Keyspace, SeqNo};
use lsm_tree::ValueType;
use lsm_tree::compaction::PullDown;
use parking_lot::Mutex;

use super::super::EngineError;
use super::super::purging::pause_for;
use super::companion::Companion;
use super::write_behind::numbers_in;
use super::{BLOBS_DIRECTORY, L0_RUNS_BEHIND, TABLES_DIRECTORY};

/// Tables of this many bytes are written.
const TABLE_BYTES: u64 = 64 * 1024 * 1024;

/// Beyond a copy of what is left, this much room has to be free, bytes.
const ROOM_SPARE_BYTES: u64 = 256 * 1024 * 1024;

/// Runs that queue up behind a purge before it gives up: fewer than those with which the engine
/// says that it is behind.
const RUNS_IN_QUEUE_MAX: usize = L0_RUNS_BEHIND * 2 / 3;

/// The first merge finds what removals leave stale, the second one moves what lies beside it.
const MERGES_MAX: usize = 2;

/// A level that is empty when all tables are in the last one and in the first.
const EMPTY_LEVEL: u8 = 1;

/// What the database holds, as far as it is known without reading it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Held {
    /// Pairs and removals in all tables.
    pub(super) entries: u64,
    pub(super) removals: u64,
    pub(super) bytes: u64,
    /// Of them, bytes of values stored apart that nothing refers to.
    pub(super) stale_bytes: u64,
    /// Bytes of values that the store has replaced with tombstones, as the store reports them.
    pub(super) superseded_bytes: u64,
}

impl Held {
    pub(super) fn of(records: &Keyspace) -> Held {
        Held {
            entries: records.tree.approximate_len() as u64,
            removals: records.tree.tombstone_count(),
            bytes: records.tree.disk_space(),
            stale_bytes: records.tree.stale_blob_bytes(),
            superseded_bytes: 0,
        }
    }

    /// Bytes that are left when all that is stale is gone, about: each removal takes a pair with
    /// it.
    fn lasting_bytes(self) -> u64 {
        let pairs = self.entries.saturating_sub(self.removals);
        let lasting = pairs.saturating_sub(self.removals);
        let bytes = self.bytes.saturating_sub(self.stale_bytes);
        (u128::from(bytes) * u128::from(lasting) / u128::from(pairs.max(1))) as u64
    }

    /// How long after the last purge the next one is due; `None` if there is nothing to purge.
    pub(super) fn pause(self) -> Option<Duration> {
        let is_stale = self.removals > 0 || self.stale_bytes > 0 || self.superseded_bytes > 0;
        let rewritten = self.lasting_bytes().saturating_sub(self.superseded_bytes);
        // Each byte freed pays for one byte rewritten, so purging keeps up with any delete rate.
        is_stale.then(|| pause_for(rewritten.saturating_sub(self.superseded_bytes)))
    }
}

/// Values to be moved out of files that hold stale ones.
#[derive(Clone)]
pub(super) struct Moving {
    tree: AnyTree,
    from: Arc<HashSet<u64>>,
}

impl Moving {
    pub(super) fn of(records: &Keyspace) -> Moving {
        let version = records.tree.current_version();
        Moving {
            tree: records.tree.clone(),
            from: Arc::new(version.gc_stats().keys().copied().collect()),
        }
    }

    /// Whether so many runs have queued up meanwhile that writers would soon have to wait.
    pub(super) fn is_in_the_way(&self) -> bool {
        self.tree.l0_run_count() >= RUNS_IN_QUEUE_MAX
    }

    /// Whether the newest value of a key lies in one of these files. If an older one is asked for
    /// it does no harm to move that.
    pub(super) fn includes(&self, key: &[u8]) -> Result<bool, fjall::LsmError> {
        if self.from.is_empty() {
            return Ok(false);
        }
        let entry = self.tree.get_internal_entry(key, SeqNo::MAX)?;
        let apart = entry.filter(|entry| entry.key.value_type == ValueType::Indirection);
        let file = apart.and_then(|entry| file_of(&entry.value));
        Ok(file.is_some_and(|file| self.from.contains(&file)))
    }
}

/// The number of the file that a reference to a value stored apart names: its second number, after
/// the offset.
fn file_of(reference: &[u8]) -> Option<u64> {
    let mut numbers = reference.split_inclusive(|byte| byte & 0x80 == 0);
    let number = numbers.nth(1)?;
    let bits = number.iter().rev();
    bits.map(|byte| u64::from(byte & 0x7f))
        .try_fold(0u64, |number, bits| Some(number.checked_mul(128)? | bits))
}

/// What came of an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purged {
    /// Nothing stale is left, but for what has come meanwhile.
    Whole,
    /// Runs queued up, or the engine is closing.
    GivenUp,
    /// There is no room for a copy of what is left.
    NoRoom,
}

/// Purges a database that nobody else compacts. Whoever ingests a run holds `ingesting`.
pub(super) fn purge(
    db: &Database,
    records: &Keyspace,
    companion: &Companion,
    ingesting: &Mutex<()>,
) -> Result<Purged, EngineError> {
    let lasting = Held::of(records).lasting_bytes();
    if lasting > 0 && free_bytes(records.path())? < lasting.saturating_add(ROOM_SPARE_BYTES) {
        return Ok(Purged::NoRoom);
    }
    for _ in 0..MERGES_MAX {
        let next = NextFiles::of(records)?;
        let moving = companion.move_along(Moving::of(records));
        let merged = records.tree.major_compact(TABLE_BYTES, watermark(db));
        drop(moving);
        if companion.has_given_up() {
            let _alone = ingesting.lock();
            next.remove_unlisted(records)?;
            return Ok(Purged::GivenUp);
        }
        merged.map_err(fjall::Error::from)?;
        // To merge nothing into nothing drops the files that are dead by now.
        let nothing = Arc::new(PullDown(EMPTY_LEVEL, EMPTY_LEVEL));
        let dropped = records.tree.compact(nothing, watermark(db));
        dropped.map_err(fjall::Error::from)?;
        if records.tree.stale_blob_bytes() == 0 {
            break;
        }
    }
    forget_earlier_versions(db, records)?;
    Ok(Purged::Whole)
}

fn watermark(db: &Database) -> SeqNo {
    db.supervisor.snapshot_tracker.get_seqno_safe_to_gc()
}

/// Forgets the versions that no snapshot needs, and with them go their files. fjall learns that
/// with the next version only, so it gets one with nothing new in it.
pub(super) fn forget_earlier_versions(
    db: &Database,
    records: &Keyspace,
) -> Result<(), EngineError> {
    records.start_ingestion()?.finish()?;
    let mut versions = records.tree.get_version_history_lock();
    let forgotten = versions.maintenance(records.path(), watermark(db));
    Ok(forgotten.map_err(fjall::Error::from)?)
}

/// The numbers from which on new files are named.
struct NextFiles {
    table: u64,
    blob: u64,
}

impl NextFiles {
    fn of(records: &Keyspace) -> Result<NextFiles, EngineError> {
        let newest = numbers_in(&records.path().join(BLOBS_DIRECTORY))?
            .into_iter()
            .max();
        Ok(NextFiles {
            table: records.tree.next_table_id(),
            blob: newest.map_or(0, |newest| newest + 1),
        })
    }

    /// Removes what a merge that was given up has left. While nothing is ingested, all newer files
    /// are in the current version, or its leftovers.
    fn remove_unlisted(&self, records: &Keyspace) -> Result<(), EngineError> {
        let version = records.tree.current_version();
        let tables: HashSet<u64> = version.iter_tables().map(|table| table.id()).collect();
        let blobs: HashSet<u64> = version.blob_files.iter().map(|file| file.id()).collect();
        for (directory, first, listed) in [
            (TABLES_DIRECTORY, self.table, tables),
            (BLOBS_DIRECTORY, self.blob, blobs),
        ] {
            let directory = records.path().join(directory);
            for number in numbers_in(&directory)? {
                if number >= first && !listed.contains(&number) {
                    fs::remove_file(directory.join(number.to_string()))?;
                }
            }
        }
        Ok(())
    }
}

/// Bytes that this user may still write on the disk of a directory.
fn free_bytes(directory: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(directory)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1024 * 1024 * 1024;

    fn held(entries: u64, removals: u64, bytes: u64, stale_bytes: u64) -> Held {
        Held {
            entries,
            removals,
            bytes,
            stale_bytes,
            superseded_bytes: 0,
        }
    }

    #[test]
    fn the_less_is_left_the_sooner_it_is_purged() {
        assert_eq!(held(100, 0, GIB, 0).pause(), None);
        assert_eq!(held(0, 0, 0, 0).pause(), None);
        let seconds = |held: Held| held.pause().unwrap().as_secs();
        assert_eq!(seconds(held(200, 100, GIB, 0)), 0, "all was removed");
        assert_eq!(seconds(held(0, 0, GIB, GIB)), 0);
        assert_eq!(seconds(held(101, 1, GIB, 0)), 506, "hardly anything");
        assert_eq!(seconds(held(150, 50, GIB, 0)), 256, "half of it");
        assert_eq!(seconds(held(100, 0, GIB, GIB / 2)), 256);
        // More removals than pairs: some removed nothing.
        assert_eq!(seconds(held(5, 5, GIB, 2 * GIB)), 0);
    }

    #[test]
    fn a_purge_is_due_at_once_when_tombstones_supersede_half_of_the_bytes() {
        let seconds = |superseded_bytes| {
            let held = Held {
                superseded_bytes,
                ..held(100, 0, GIB, 0)
            };
            held.pause().unwrap().as_secs()
        };
        assert_eq!(
            [1, GIB / 4, GIB / 2, 2 * GIB].map(seconds),
            [511, 256, 0, 0]
        );
    }

    #[test]
    fn a_reference_names_its_file() {
        assert_eq!(file_of(&[0x05, 0x07, 0x01, 0x01]), Some(7));
        assert_eq!(file_of(&[0x80, 0x80, 0x01, 0x81, 0x02, 0x01]), Some(257));
        assert_eq!(file_of(&[0x80]), None);
        assert_eq!(file_of(&[]), None);
    }
}
