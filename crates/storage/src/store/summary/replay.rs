//! Restoring the summary after a start: the checkpoint, and the changes of the replayed memtables.
//!
//! The WAL does not say what a record has replaced, so each of its keys is looked up in the engine
//! once. That happens in the background, and a clean shutdown leaves nothing to look up.
//!
//! **Invariant**: a key is looked up for the oldest memtable that has it, before that is flushed.

use std::collections::BTreeMap;

use mds_disk::Disk;
use mds_types::slot::partition_of;

use super::checkpoint::Checkpoint;
use super::totals::{Group, Share};
use super::{Acceptors, Changes, Describe, Place, Shared, StoreReader, Summary};
use crate::engine::Engine;
use crate::store::StoreOptions;
use crate::table::Table;

/// The keys that one step looks up.
const STEP_KEYS: usize = 256;

fn is_empty(engine: &dyn Engine) -> bool {
    let mut has_key = false;
    let visited = engine.visit_keys(&[], &[0xff], &mut |_| {
        has_key = true;
        false
    });
    visited.is_ok() && !has_key
}

fn changes_of(
    describe: Describe,
    table: &Table,
    older: &[&Table],
    acceptors: &Acceptors,
) -> Changes {
    let mut changes = Changes::default();
    // In key order, so that consecutive lookups read the same blocks.
    for entry in table
        .partitions()
        .flat_map(|partition| table.sorted(partition))
    {
        let key = || entry.key_bytes();
        match older.iter().rev().find_map(|table| table.get(entry.key())) {
            Some(old) if old.gone => {}
            Some(old) => {
                let share = Share::of_entry(describe, old);
                changes.subtract(&share, key, Place::Beneath, acceptors);
            }
            None => changes.unresolved.push(key()),
        }
        if !entry.gone {
            changes.add(&Share::of_entry(describe, entry), key, acceptors);
        }
    }
    changes
}

impl Summary {
    /// `tables` are the replayed memtables, the oldest first.
    pub(in crate::store) fn recover(
        (disk, engine): (&dyn Disk, &dyn Engine),
        options: &StoreOptions,
        tables: &[&Table],
        acceptors: &Acceptors,
    ) -> Summary {
        let oldest = tables.first().map_or(0, |table| table.segment());
        let flushed = oldest.saturating_sub(1);
        let mut summary = Summary {
            describe: options.describe,
            partition_count: options.partition_count,
            checkpoint: Checkpoint::unknown(flushed, options.partition_count),
            was_saved: false,
            changes: BTreeMap::new(),
            ingested: Default::default(),
        };
        let Some(describe) = options.describe else {
            return summary;
        };
        let saved = Checkpoint::read(disk, options.partition_count);
        summary.was_saved = saved.is_some();
        let is_oldest_frozen = tables.len() > 1;
        let fits = |saved: &Checkpoint| {
            saved.segment == flushed || saved.segment == oldest && is_oldest_frozen
        };
        if let Some(saved) = saved.filter(fits) {
            summary.checkpoint = saved;
        } else if is_empty(engine) {
            summary.checkpoint = Checkpoint {
                segment: flushed,
                ..Checkpoint::default()
            };
        }
        for (at, table) in tables.iter().enumerate() {
            let changes = changes_of(describe, table, &tables[..at], acceptors);
            summary.changes.insert(table.segment(), changes);
        }
        summary
    }

    pub(super) fn is_replaying(&self) -> bool {
        self.changes
            .values()
            .any(|changes| !changes.unresolved.is_empty())
    }
}

impl Shared {
    /// Looks up some replayed keys of the segments up to `last`. False if none is left. The caller
    /// holds the flusher's lock.
    pub(super) fn replay_some(&self, last: u64) -> bool {
        let next = |(segment, changes): (&u64, &Changes)| {
            let keys = changes.unresolved.rchunks(STEP_KEYS).next()?;
            Some((*segment, changes.unresolved.len(), keys.to_vec()))
        };
        let next = (self.tables.read().summary.changes.range(..=last)).find_map(next);
        let Some(((segment, end, keys), describe)) = next.zip(self.options.describe) else {
            return false;
        };
        let mut found = Vec::with_capacity(keys.len());
        for key in keys {
            let partition = partition_of(&key, self.options.partition_count);
            let old = self.get_from_engine(&key);
            let share = old.map(|old| old.map(|record| Share::of(describe, partition, &record)));
            found.push((partition, key, share));
        }
        let tables = &mut *self.tables.write();
        let changes = tables.summary.changes.entry(segment).or_default();
        // The writer may have appended keys meanwhile.
        changes.unresolved.drain(end - found.len()..end);
        for (partition, key, share) in found {
            match share {
                Ok(Some(old)) => changes.subtract(&old, || key, Place::Beneath, &tables.acceptors),
                Ok(None) => {}
                Err(_) => changes.tallies.doubt(Group::of(partition, &key)),
            }
        }
        true
    }
}

impl StoreReader {
    /// Ends [`NoTotals::Replaying`](super::NoTotals::Replaying).
    ///
    /// It may wait for a flush, and for a lookup of each key in the WAL.
    pub fn finish_replay(&self) {
        while self.shared.tables.read().summary.is_replaying() {
            let _flushing = self.shared.flushing.lock();
            self.shared.replay_some(u64::MAX);
        }
    }
}
