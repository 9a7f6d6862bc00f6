//! Flushing: one frozen table, the oldest, into the engine and the epoch index.
//!
//! **The order is law**, because the engine keeps what arrives last, not what is newest: replaying
//! segment n over n+1 would bring old values back. So, for segment n:
//!
//! 1. the [summary](super::summary) includes it, and then the engine ingests its records and gets
//!    its [mark](super::rollback), durably;
//! 2. its run files are written, durably; the last one is the *commit point*;
//! 3. the manifest is replaced, and the segment's file is deleted, durably;
//! 4. only then is n+1 handed over.
//!
//! A crash before the commit point finds the segment and flushes it again, onto an engine that
//! holds part of it and nothing later. A crash after it finds the commit point and deletes the
//! segment.
//!
//! **A full disk** stops a flush where it is, with [`StoreError::Full`], as do other shortages; the
//! next attempt goes on there. It looks for room first: it writes as many bytes as the table holds
//! to a file of no meaning and removes it. While those do not fit the engine is left alone, because
//! an engine that ran out of room is opened again by the next run, and makes readers wait
//! meanwhile. Nor is it handed a run twice because the *run files* found no room: what it has
//! confirmed is remembered.

use std::collections::BTreeMap;
use std::sync::Arc;

use mds_disk::Shortage;
use mds_types::prefetch::prefetch;
use mds_types::{DecodeError, Epoch, Kind, PartitionId, Record, planted};

use super::StoreError;
use super::collect::Search;
use super::shared::{Counter, Shared};
use super::summary::{Counted, IndexRun};
use crate::engine::EngineError;
use crate::epoch_index::Leaves;
use crate::keys::{Keyspace, engine_key};
use crate::ledger::has_passed;
use crate::log::LOG_DIR;
use crate::pace::{Pace, Unpaced};
use crate::row::sort_rows;
use crate::runs::IndexRow;
use crate::table::Table;

/// More room than a table's bytes that a flush wants to see after it found the disk full, in bytes:
/// for indexes, run files and a little compaction.
const ROOM_SPARE_BYTES: usize = 1024 * 1024;

/// What is written to see whether there is room. Where the log's start-up would clear it away.
const ROOM_PROBE: &str = "log/room.tmp";

/// Bytes that a probe writes at a time.
const ROOM_PROBE_WRITE_BYTES: usize = 64 * 1024;

/// Rows that are flushed between two looks at whether to give way: some tens of microseconds.
const ROWS_A_STEP: usize = 64;

/// Bytes that are flushed between two looks at whether to give way. They take time to compress.
const BYTES_A_STEP: usize = 32 * 1024;

/// What one attempt to flush leaves to the next.
#[derive(Default)]
pub(super) struct Flushing {
    /// The segment that the engine has confirmed, though its run files are not all written.
    ingested: Option<u64>,
    /// The last attempt found the disk full, or met another shortage.
    was_short: Option<Shortage>,
    /// Where the search for dead records stands.
    pub(super) search: Search,
    pub(super) counted: Option<Counted>,
}

/// What the run files of a table will hold, made one partition after the other.
struct Rows {
    by_epoch: Result<BTreeMap<Epoch, Vec<IndexRow>>, DecodeError>,
    next: u16,
}

impl Rows {
    fn new() -> Rows {
        Rows {
            by_epoch: Ok(BTreeMap::new()),
            next: 0,
        }
    }

    fn add_next(&mut self, flusher: &Flusher, table: &Table) {
        if let Ok(rows) = &mut self.by_epoch
            && let Err(error) = flusher.add_rows(table, PartitionId(self.next), rows)
        {
            self.by_epoch = Err(error);
        }
        self.next += 1;
    }

    /// Adds the remaining partitions. There is one epoch at least, as the segment's commit point.
    fn finish(
        mut self,
        flusher: &Flusher,
        table: &Table,
    ) -> Result<BTreeMap<Epoch, Vec<IndexRow>>, StoreError> {
        while self.next < flusher.shared.options.partition_count {
            self.add_next(flusher, table);
        }
        let in_table = |error| StoreError::record("table", 0, error);
        let mut rows = self.by_epoch.map_err(in_table)?;
        if rows.is_empty() {
            rows.insert(Epoch(0), Vec::new());
        }
        Ok(rows)
    }
}

/// Flushes frozen tables, and does the writer's [chores](super::chores) when none waits: on a
/// thread of its own, or in turns.
#[derive(Clone)]
pub struct Flusher {
    pub(super) shared: Arc<Shared>,
    pub(super) pace: Arc<dyn Pace>,
}

impl Flusher {
    pub(super) fn new(shared: Arc<Shared>) -> Flusher {
        Flusher {
            shared,
            pace: Arc::new(Unpaced),
        }
    }

    /// Has it pause between small pieces of its work, as long as nobody waits for that.
    pub fn set_pace(&mut self, pace: Arc<dyn Pace>) {
        self.pace = pace;
    }

    /// Has the engine's compaction thread pause between small pieces of its work.
    pub fn set_compaction_pace(&self, pace: Arc<dyn Pace>) {
        self.shared.engine.compaction().set_pace(pace);
    }

    /// A small piece of a flush is done. When as many tables wait as may, the writer will wait too
    /// once the segment is full: then there is no time for courtesy.
    pub(super) fn step(&self) {
        let waiting = self.shared.tables.read().frozen.len();
        if waiting < self.shared.options.frozen_tables_max {
            self.pace.step();
        }
    }

    /// Flushes the oldest frozen table, or does a bounded part of a chore. False if there is
    /// nothing to do now: no table waits, or the engine is behind with its own work (then ask again
    /// in a while), and no chore is due.
    ///
    /// # Errors
    /// A [shortage](StoreError::shortage): try again in a while; nothing is lost, and the attempt
    /// looks for room by itself. Else the store is poisoned.
    pub fn work(&self) -> Result<bool, StoreError> {
        if self.drop_damaged_index()? {
            return Ok(true);
        }
        let wants_engine = self.shared.wants_flush()
            || self.shared.ingestion.lock().is_waiting()
            || !self.shared.chores.lock().to_empty().is_empty();
        if wants_engine && self.shared.engine.is_behind() {
            return Ok(self.search_some());
        }
        Ok(self.flush_oldest()?
            || self.ingest_settled()?
            || self.empty_some()?
            || self.search_some()
            || self.summarize_some()?)
    }

    /// Whether so many bytes, and a few more, can be written now. Says no when that cannot be found
    /// out.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.find_room(bytes).is_ok()
    }

    /// Looks for room for so many bytes, and a few more. The error is what there is too little of,
    /// if that can be told.
    fn find_room(&self, bytes: usize) -> Result<(), Option<Shortage>> {
        let disk = &*self.shared.disk;
        let wanted = bytes.saturating_add(ROOM_SPARE_BYTES);
        let probe = || {
            let mut file = disk.create(ROOM_PROBE)?;
            let zeros = [0; ROOM_PROBE_WRITE_BYTES];
            let mut left = wanted;
            while left > 0 {
                let count = left.min(zeros.len());
                file.append(&zeros[..count])?;
                left -= count;
            }
            Ok::<(), std::io::Error>(())
        };
        // An earlier probe that was cut short may be in the way; usually there is none.
        let _ = disk.remove(ROOM_PROBE);
        let probed = probe();
        let _ = disk.remove(ROOM_PROBE);
        probed.map_err(|error| Shortage::of(&error))
    }

    /// Flushes the oldest frozen table, however busy the engine is. A conversion that is due begins
    /// first, also if no table waits.
    pub(super) fn flush_oldest(&self) -> Result<bool, StoreError> {
        let mut flushing = self.shared.flushing.lock();
        self.shared.check_sound()?;
        if self.shared.conversion.is_due() {
            self.attempt(&mut flushing, 0, |_| self.begin_conversion())?;
        }
        let next = {
            let tables = self.shared.tables.read();
            let frozen = &tables.frozen;
            planted!(FlushNewestFirst => frozen.back(), else frozen.front()).cloned()
        };
        let Some(table) = next else {
            return Ok(false);
        };
        self.attempt(&mut flushing, table.bytes(), |flushing| {
            self.flush(&table, flushing)
        })?;
        self.shared.add(Counter::Flushes, 1);
        self.enforce_run_limits()?;
        Ok(true)
    }

    /// Does work that writes about so many bytes. After a shortage it first looks for room.
    pub(super) fn attempt(
        &self,
        flushing: &mut Flushing,
        bytes: usize,
        work: impl FnOnce(&mut Flushing) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        if let Some(before) = flushing.was_short
            && let Err(now) = self.find_room(bytes)
        {
            return Err(StoreError::short(now.unwrap_or(before)));
        }
        let done = work(flushing);
        flushing.was_short = done.as_ref().err().and_then(StoreError::shortage);
        done.map_err(|error| self.shared.poison_unless_short(error))
    }

    fn flush(&self, table: &Arc<Table>, flushing: &mut Flushing) -> Result<(), StoreError> {
        let shared = &*self.shared;
        self.pace.begin();
        planted!(SegmentDroppedFirst => self.remove_segment(table)?);
        let mut rows = Rows::new();
        if flushing.ingested != Some(table.segment()) {
            let index = self.summarize(table, &mut flushing.counted)?;
            self.ingest(table, &index, &mut rows)?;
            flushing.ingested = Some(table.segment());
        }
        shared.mark_flush(table.segment())?;
        let rows = rows.finish(self, table)?;
        let hashes = self.hashes(&rows);
        shared
            .runs
            .write_segment(table.segment(), &rows, &|| self.step())?;

        // The engine shows the records: the table may go, and leaves them to the cache.
        shared.cache.take_in(table, |row| self.step_at(row));
        shared.skips.lock().on_flushed(table);
        {
            let mut tables = shared.tables.write();
            for ((epoch, partition), hashes) in &hashes {
                tables.index.add_flushed(*epoch, *partition, hashes);
            }
            let frozen = &mut tables.frozen;
            planted!(FlushNewestFirst => frozen.pop_back(), else frozen.pop_front());
            let changes = tables.summary.take_flushed(table.segment());
            drop(tables);
            drop(changes);
        }

        planted!(ManifestReplacedLate => {
            return self.remove_segment(table).and_then(|()| shared.write_manifest(|_| true));
        });
        shared.write_manifest(|_| true)?;
        planted!(SegmentDroppedFirst => Ok(()), else self.remove_segment(table))
    }

    fn remove_segment(&self, table: &Table) -> Result<(), StoreError> {
        let shared = &*self.shared;
        let path = shared.segment_path_of(table);
        let removed = shared
            .disk
            .remove(&path)
            .and_then(|()| shared.disk.sync_dir(LOG_DIR));
        // Never "full", from which one would go on: n+1 may only follow when n is gone.
        removed.map_err(|source| StoreError::Io {
            doing: format!("remove {path}"),
            source,
        })
    }

    /// Also makes the rows of each partition, while its records are in the CPU's cache.
    fn ingest(&self, table: &Table, index: &IndexRun, rows: &mut Rows) -> Result<(), StoreError> {
        let entries = table.partitions().flat_map(|partition| {
            let sorted = table.sorted(partition);
            rows.add_next(self, table);
            sorted
        });
        let recode = self.recode();
        let mut bytes_since_step = 0;
        let run = entries.enumerate().map(|(at, entry)| {
            let key = engine_key(entry.partition, Keyspace::Eventual, entry.key());
            self.step_at(at);
            bytes_since_step += entry.encoded.len();
            if bytes_since_step >= BYTES_A_STEP {
                bytes_since_step = 0;
                self.step();
            }
            let is_tombstone = |record: Record| record.kind() == Kind::Tombstone;
            let is_gone = entry.gone
                || (planted!(TombstoneDropped) && entry.record().is_ok_and(is_tombstone));
            let stored = || recode(&entry.encoded).unwrap_or_else(|| entry.encoded.clone());
            (key, (!is_gone).then(stored))
        });
        match self.shared.engine.ingest(&mut index.merged_with(run)) {
            // A failed write says nothing about the stored data.
            Err(error @ EngineError::Io(_)) => return Err(error.into()),
            ingested => self.shared.noting_damage(None, ingested)?,
        }
        if table.superseded_bytes() > 0 {
            self.shared.engine.note_superseded(table.superseded_bytes());
        }
        Ok(())
    }

    /// [`Flusher::step`] for every so many rows.
    pub(super) fn step_at(&self, row: usize) {
        if row.is_multiple_of(ROWS_A_STEP) {
            self.step();
        }
    }

    /// The rows of a partition that anybody still needs, by epoch: of each key the greatest, in
    /// order.
    fn add_rows(
        &self,
        table: &Table,
        partition: PartitionId,
        rows: &mut BTreeMap<Epoch, Vec<IndexRow>>,
    ) -> Result<(), DecodeError> {
        let ledger = self.shared.ledger.get();
        let entry = ledger.partition(partition);
        if !entry.is_indexed() {
            return Ok(());
        }
        let kept_after = self.shared.kept_after();
        let is_kept = |epoch| kept_after.is_some_and(|it| it < epoch && epoch <= entry.settled);
        let mut of_partition: BTreeMap<Epoch, Vec<IndexRow>> = BTreeMap::new();
        for (at, written) in table.written(None, Some(partition)).enumerate() {
            self.step_at(at + 1);
            if is_kept(written.epoch) || written.is_needed(entry)? {
                let row = written.row(self.shared.options.bucket_count)?;
                of_partition.entry(written.epoch).or_default().push(row);
            }
        }
        for (epoch, mut of_epoch) in of_partition {
            sort_rows(&mut of_epoch);
            rows.entry(epoch).or_default().append(&mut of_epoch);
        }
        Ok(())
    }

    /// The hashes of these rows, as far as they count still.
    fn hashes(
        &self,
        rows: &BTreeMap<Epoch, Vec<IndexRow>>,
    ) -> BTreeMap<(Epoch, PartitionId), Leaves> {
        let ledger = self.shared.ledger.get();
        let options = &self.shared.options;
        let mut hashes = BTreeMap::new();
        for (&epoch, rows) in rows {
            for rows in rows.chunk_by(|a, b| a.partition == b.partition) {
                let partition = rows[0].partition;
                if !has_passed(ledger.partition(partition).no_new_rows(), epoch) {
                    self.step();
                    rows.iter().for_each(|row| prefetch(&row.key[..]));
                    let leaves = Leaves::of(rows, options.bucket_count, options.row_seed);
                    hashes.insert((epoch, partition), leaves);
                }
            }
        }
        hashes
    }
}
