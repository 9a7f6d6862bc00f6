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
//! tries again later, when runs queue up behind it.
//!
//! **It needs little room.** Values are moved out of as many files as there is room for, the
//! emptiest first; the other files wait for the next purge. If the disk is low and not even the
//! tables can be copied, the upper levels are merged down [in steps](super::stepwise) instead.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use fjall::{AbstractTree, AnyTree, Keyspace, SeqNo};
use lsm_tree::ValueType;
use lsm_tree::compaction::PullDown;

use super::super::EngineError;
use super::super::purging::pause_for;
use super::L0_RUNS_BEHIND;
use super::lookup::Blob;
use super::merge::{Abandoned, Merger};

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
    /// These are all files that hold stale values.
    is_complete: bool,
    /// Runs in level 0 when the merge began.
    runs_before: usize,
}

impl Moving {
    /// Chooses files with stale values, the emptiest first, whose live values fit in `budget`.
    pub(super) fn within(records: &Keyspace, mut budget: u64) -> Result<Moving, EngineError> {
        let version = records.tree.current_version();
        let mut live: BTreeMap<u64, u64> = BTreeMap::new();
        for table in version.iter_tables() {
            let references = table.list_blob_file_references();
            for file in references.map_err(fjall::Error::from)?.unwrap_or_default() {
                *live.entry(file.blob_file_id).or_default() += file.on_disk_bytes;
            }
        }
        let mut stale = Vec::new();
        for file in version.blob_files.iter() {
            if version.gc_stats().contains_key(&file.id()) {
                let live = live.get(&file.id()).copied().unwrap_or(0);
                let per_mille =
                    live.saturating_mul(1_000) / fs::metadata(file.path())?.len().max(1);
                stale.push((per_mille, live, file.id()));
            }
        }
        stale.sort_unstable();
        let mut from = HashSet::new();
        for &(_, live, file) in &stale {
            if let Some(left) = budget.checked_sub(live) {
                budget = left;
                from.insert(file);
            }
        }
        Ok(Moving {
            tree: records.tree.clone(),
            is_complete: from.len() == stale.len(),
            from: Arc::new(from),
            runs_before: records.tree.l0_run_count(),
        })
    }

    /// Whether so many runs have queued up meanwhile that writers would soon have to wait.
    pub(super) fn is_in_the_way(&self) -> bool {
        let runs = self.tree.l0_run_count();
        runs >= RUNS_IN_QUEUE_MAX && runs >= self.runs_before + RUNS_IN_QUEUE_MAX / 2
    }

    /// Whether the newest value of a key lies in one of these files. If an older one is asked for
    /// it does no harm to move that.
    pub(super) fn includes(&self, key: &[u8]) -> Result<bool, fjall::LsmError> {
        if self.from.is_empty() {
            return Ok(false);
        }
        let entry = self.tree.get_internal_entry(key, SeqNo::MAX)?;
        let apart = entry.filter(|entry| entry.key.value_type == ValueType::Indirection);
        let blob = apart.and_then(|entry| Blob::of(&entry.value));
        Ok(blob.is_some_and(|blob| self.from.contains(&blob.file)))
    }
}

/// What came of an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purged {
    /// Nothing stale is left, but for what has come meanwhile.
    Whole,
    /// It has freed some space, and another purge can free more.
    Partly,
    /// It has not come to an end.
    Abandoned(Abandoned),
}

impl Merger {
    /// Purges the database.
    pub(super) fn purge(&self) -> Result<Purged, EngineError> {
        let (tree, reserve) = (&self.records.tree, self.companion.reserve());
        let before = Held::of(&self.records);
        let mut is_complete = true;
        for _ in 0..MERGES_MAX {
            let free = self.companion.free_bytes();
            let version = tree.current_version();
            let tables: u64 = version.iter_levels().map(|level| level.size()).sum();
            drop(version);
            // Overwritten pairs count as lasting until they are merged. On a low disk the merge is
            // tried all the same: the companion stops it in time.
            let tables = tables.min(Held::of(&self.records).lasting_bytes());
            let budget = reserve.compaction_budget(free);
            if tables > budget && !reserve.is_near(free) {
                return Ok(Purged::Abandoned(Abandoned::NoRoom));
            }
            let moving = match Moving::within(&self.records, budget.saturating_sub(tables)) {
                Ok(moving) => moving,
                Err(error) => return self.abandon_if_damaged(error).map(Purged::Abandoned),
            };
            is_complete = moving.is_complete;
            let moving = self.companion.move_along(moving);
            let abandoned = self.merge(|below| tree.major_compact(reserve.table_bytes(), below));
            drop(moving);
            match abandoned? {
                Some(Abandoned::NoRoom) => {
                    return Ok(match self.merge_in_steps(budget)? {
                        Some(why) => Purged::Abandoned(why),
                        None => self.progress_since(before),
                    });
                }
                Some(why) => return Ok(Purged::Abandoned(why)),
                None => {}
            }
            // To merge nothing into nothing drops the files that are dead by now.
            let nothing = Arc::new(PullDown(EMPTY_LEVEL, EMPTY_LEVEL));
            self.merge(|below| tree.compact(nothing, below))?;
            self.forget_earlier_versions()?;
            if tree.stale_blob_bytes() == 0 {
                return Ok(Purged::Whole);
            }
        }
        Ok(match is_complete {
            true => Purged::Whole,
            false => self.progress_since(before),
        })
    }

    fn progress_since(&self, before: Held) -> Purged {
        match Held::of(&self.records).bytes < before.bytes {
            true => Purged::Partly,
            false => Purged::Abandoned(Abandoned::NoRoom),
        }
    }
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
        let file_of = |reference: &[u8]| Blob::of(reference).map(|blob| blob.file);
        assert_eq!(file_of(&[0x05, 0x07, 0x01, 0x01]), Some(7));
        assert_eq!(file_of(&[0x80, 0x80, 0x01, 0x81, 0x02, 0x01]), Some(257));
        assert_eq!(file_of(&[0x80]), None);
        assert_eq!(file_of(&[]), None);
    }
}
