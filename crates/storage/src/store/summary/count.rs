//! Counting a partition: reading its records in the engine, to get its totals and its deadlines.
//!
//! That is needed after an upgrade or a salvage, and when totals are in doubt. A routine count ends
//! errors that nothing has noticed. The flusher counts while no memtable waits, so the engine does
//! not change during a step.
//!
//! **Invariants**
//!
//! 1. A [`Progress`] has the totals of the engine's records up to its last key. Each flush adjusts
//!    them.
//! 2. The checkpoint has a progress only after the engine has its deadlines. A restart resumes
//!    there.
//! 3. Counting reads [`BYTES_PER_S`] at most, and holds [`ENTRY_BYTES_MAX`] of deadlines.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_types::database::DatabaseCount;
use mds_types::{Epoch, Hlc, PartitionId};

use super::totals::{Group, Share, Sign, Tallies};
use super::{Describe, Shared, StoreError, flushed};
use crate::engine::EngineError;
use crate::keys::{ENGINE_KEY_PREFIX_BYTES, Keyspace, engine_range};
use crate::store::{Flusher, Store};
use crate::table::Table;

/// The rate of a count. A record counts as [`RECORD_BYTES`] more than its length.
const BYTES_PER_S: u64 = 64 * 1024 * 1024;
const RECORD_BYTES: u64 = 256;

/// One step reads so many bytes, and one record more at most.
const STEP_BYTES: u64 = 1024 * 1024;

/// Progress becomes durable after so many steps, or when its deadlines take so much memory.
const STEPS_PER_CHECKPOINT: usize = 256;
const ENTRY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The epochs between two routine counts: 43 days by default.
const ROUTINE_EPOCHS: u64 = 4_096;

const TICK_NS: u64 = 1_000_000_000;

/// The pause after a failed step, and between two flushes for totals in doubt.
const PAUSE_TICKS: u64 = 10;

/// How far the count of a partition has come.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    pub(super) partition: PartitionId,
    /// Empty at the start.
    pub(super) last_key: Bytes,
    pub(super) tallies: Tallies,
}

/// Progress that the checkpoint does not have yet.
pub(in crate::store) struct Counted {
    progress: Progress,
    /// The engine keys of the deadlines.
    entries: Vec<Bytes>,
    entry_bytes: usize,
    steps: usize,
    is_complete: bool,
}

/// When the flusher may count.
#[derive(Default)]
pub(in crate::store) struct Schedule {
    next_tick_ns: u64,
    /// What it may read until the next tick.
    allowed_bytes: u64,
    paused_ticks: u64,
    ticks_until_cut: u64,
    /// These are not counted again before the next start, which a repair includes.
    damaged: BTreeSet<PartitionId>,
}

impl Store {
    /// Decides what has to be counted, and sets the pace.
    pub(in crate::store) fn tick_summary(&mut self, mono_ns: u64) -> Result<(), StoreError> {
        let shared = &*self.shared;
        let mut schedule = shared.count_schedule.lock();
        if mono_ns < schedule.next_tick_ns {
            return Ok(());
        }
        schedule.next_tick_ns = mono_ns.saturating_add(TICK_NS);
        schedule.paused_ticks = schedule.paused_ticks.saturating_sub(1);
        schedule.ticks_until_cut = schedule.ticks_until_cut.saturating_sub(1);
        schedule.allowed_bytes = u64::from(schedule.paused_ticks == 0) * BYTES_PER_S;
        // Only a flush brings the doubt of a memtable to the checkpoint, where a count ends it.
        if !shared.review_totals() || schedule.ticks_until_cut > 0 {
            return Ok(());
        }
        schedule.ticks_until_cut = PAUSE_TICKS;
        drop(schedule);
        self.try_cut()
    }
}

impl Shared {
    /// Lists the partitions to count. Returns whether the active memtable's changes are in doubt.
    fn review_totals(&self) -> bool {
        let closed = self.ledger.get().closed;
        let partition_count = self.options.partition_count;
        let tables = &mut *self.tables.write();
        if self.durable_describe(&tables.summary).is_none() {
            return false;
        }
        let checkpoint = &mut tables.summary.checkpoint;
        if checkpoint.counted_in == Epoch(0) {
            checkpoint.counted_in = closed;
        } else if closed.0.saturating_sub(checkpoint.counted_in.0) >= ROUTINE_EPOCHS {
            checkpoint.counted_in = closed;
            (checkpoint.to_count).extend((0..partition_count).map(PartitionId));
        }
        let segment = tables.active.segment();
        let active = &mut tables.summary.changes.entry(segment).or_default().tallies;
        for group in DatabaseCount::MAX.all().map(Group::of_database) {
            let flushed = flushed(&tables.acceptors, group);
            if flushed == Hlc(0) {
                continue;
            }
            checkpoint.tallies.get_mut(group).follow_flush(flushed);
            active.get_mut(group).follow_flush(flushed);
        }
        for group in Group::all(partition_count) {
            if checkpoint.tallies.get(group).is_suspect() {
                checkpoint.to_count.insert(group.partition(partition_count));
            }
        }
        Group::all(partition_count).any(|group| active.get(group).is_in_doubt)
    }

    /// The partition to count now, if any.
    fn next_to_count(&self) -> Option<(Describe, PartitionId)> {
        let schedule = self.count_schedule.lock();
        let tables = self.tables.read();
        let checkpoint = &tables.summary.checkpoint;
        // The checkpoint may include a frozen memtable that the engine lacks.
        if schedule.allowed_bytes == 0 || !tables.frozen.is_empty() {
            return None;
        }
        let begun = checkpoint.progress.iter().map(|count| &count.partition);
        let mut waiting = begun.chain(&checkpoint.to_count);
        let next = waiting.find(|partition| !schedule.damaged.contains(partition))?;
        Some((self.durable_describe(&tables.summary)?, *next))
    }

    /// Whether [`Flusher::summarize_some`] has work.
    pub(in crate::store) fn wants_summary(&self) -> bool {
        let is_replaying = self.tables.read().summary.is_replaying();
        is_replaying || self.next_to_count().is_some()
    }
}

impl Flusher {
    /// Does a step of the replay or of a count. False if none is due.
    ///
    /// # Errors
    /// As [`Flusher::work`].
    pub(in crate::store) fn summarize_some(&self) -> Result<bool, StoreError> {
        let shared = &*self.shared;
        let mut flushing = shared.flushing.lock();
        if shared.replay_some(u64::MAX) {
            return Ok(true);
        }
        let next = shared.next_to_count();
        let Some((describe, partition)) = next.filter(|_| !shared.engine.is_behind()) else {
            return Ok(false);
        };
        let counted = (flushing.counted).get_or_insert_with(|| self.resume_count(partition));
        if let Err(error) = self.count_step(describe, counted) {
            let partition = counted.progress.partition;
            tracing::warn!(%partition, %error, "cannot count the records of a partition");
            flushing.counted = None;
            let mut schedule = shared.count_schedule.lock();
            if error.is_damage() {
                schedule.damaged.insert(partition);
            } else {
                schedule.pause();
            }
            return Ok(true);
        }
        let is_full =
            counted.steps >= STEPS_PER_CHECKPOINT || counted.entry_bytes >= ENTRY_BYTES_MAX;
        if is_full || counted.is_complete {
            // Most partitions may be empty, and counting those again costs less than a sync.
            let is_worth_saving = !counted.progress.last_key.is_empty()
                || shared.tables.read().summary.checkpoint.to_count.len() <= 1;
            let mut kept = self.keep_counted(&mut flushing.counted);
            if is_worth_saving {
                kept = kept.and_then(|()| shared.save_checkpoint());
            }
            kept.map_err(|error| shared.poison_unless_short(error))?;
        }
        self.step();
        Ok(true)
    }

    fn resume_count(&self, partition: PartitionId) -> Counted {
        let tables = self.shared.tables.read();
        let begun = tables.summary.checkpoint.progress.clone();
        let start = Progress {
            partition,
            last_key: Bytes::new(),
            tallies: Tallies::default(),
        };
        Counted {
            progress: (begun.filter(|count| count.partition == partition)).unwrap_or(start),
            entries: Vec::new(),
            entry_bytes: 0,
            steps: 0,
            is_complete: false,
        }
    }

    fn count_step(&self, describe: Describe, counted: &mut Counted) -> Result<(), StoreError> {
        let shared = &*self.shared;
        let progress = &mut counted.progress;
        let partition = progress.partition;
        let (from, to) = engine_range(partition, Keyspace::Eventual, Some(&progress.last_key));
        let acceptors = shared.tables.read().acceptors.clone();
        let mut records = 0;
        let mut bytes = 0;
        let mut decoded = Ok(());
        let has_more = (shared.readable_engine()?).visit(&from, &to, &mut |key, value| {
            let key = key.get(ENGINE_KEY_PREFIX_BYTES..).unwrap_or_default();
            decoded = shared.decode_engine(key, value).map(|record| {
                let share = Share::of(describe, partition, &record);
                progress.tallies.apply(&share, Sign::Add, &acceptors);
                if let Some((_, deadline)) = share.index_entry(|| record.key.clone()) {
                    let entry = deadline.engine_key(partition);
                    counted.entry_bytes += size_of::<Bytes>() + entry.len();
                    counted.entries.push(entry);
                }
                records += 1;
                bytes += RECORD_BYTES + record.encoded_len() as u64;
                progress.last_key = record.key;
            });
            decoded.is_ok() && records < shared.options.search_rows_max && bytes < STEP_BYTES
        });
        // The key shares the memory of its value.
        progress.last_key = Bytes::copy_from_slice(&progress.last_key);
        counted.is_complete = !shared.noting_damage(Some(partition), has_more)?;
        counted.steps += 1;
        let mut schedule = shared.count_schedule.lock();
        schedule.allowed_bytes = schedule.allowed_bytes.saturating_sub(bytes);
        decoded
    }

    /// Gives the counted deadlines to the engine, and the progress to the checkpoint in memory.
    /// After an error, those records are counted again.
    pub(super) fn keep_counted(&self, counted: &mut Option<Counted>) -> Result<(), StoreError> {
        let shared = &*self.shared;
        let Some(mut counted) = counted.take() else {
            return Ok(());
        };
        if !counted.entries.is_empty() {
            counted.entries.sort_unstable();
            let entries = counted.entries.into_iter();
            let ingested =
                (shared.engine).ingest(&mut entries.map(|key| (key, Some(Bytes::new()))));
            match ingested.inspect_err(|_| shared.count_schedule.lock().pause()) {
                // A failed write says nothing about the stored data.
                Err(error @ EngineError::Io(_)) => return Err(error.into()),
                ingested => shared.noting_damage(None, ingested)?,
            }
            shared.mark_step()?;
            shared.write_manifest(|_| true)?;
        }
        let progress = counted.progress;
        let checkpoint = &mut shared.tables.write().summary.checkpoint;
        if counted.is_complete {
            let partition_count = shared.options.partition_count;
            checkpoint.set(progress.partition, &progress.tallies, partition_count);
        } else {
            checkpoint.progress = Some(progress);
        }
        Ok(())
    }

    /// The checkpoint's progress once the engine has ingested this memtable. If a record cannot be
    /// read, the count starts again.
    pub(super) fn progress_after(&self, describe: Describe, table: &Table) -> Option<Progress> {
        let shared = &*self.shared;
        let mut progress = shared.tables.read().summary.checkpoint.progress.clone()?;
        let acceptors = shared.tables.read().acceptors.clone();
        let entries = table.sorted(progress.partition);
        for entry in entries.take_while(|entry| entry.key() <= &progress.last_key[..]) {
            if let Some(old) = shared.get_from_engine(entry.key()).ok()? {
                let share = Share::of(describe, progress.partition, &old);
                progress.tallies.apply(&share, Sign::Subtract, &acceptors);
            }
            if !entry.gone {
                let share = Share::of_entry(describe, entry);
                progress.tallies.apply(&share, Sign::Add, &acceptors);
            }
        }
        Some(progress)
    }
}

impl Schedule {
    fn pause(&mut self) {
        self.allowed_bytes = 0;
        self.paused_ticks = PAUSE_TICKS;
    }
}
