//! What writer, readers and flusher share.

use std::convert::Infallible;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use mds_disk::Disk;
use mds_types::slot::partition_of;
use mds_types::{Collection, DecodeError, Epoch, PartitionId, Record};
use parking_lot::{Mutex, RwLock};

use super::chores::Chores;
use super::compression::Conversion;
use super::flush::Flushing;
use super::skips::SkipCache;
use super::summary::{Schedule, Spans, StaleEntries};
use super::{Merged, StoreError, StoreOptions, Tables};
use crate::cache::{RecordCache, Ticket};
use crate::engine::{Backlog, Engine, Mark, ReadLimits, ReadPool};
use crate::keys::{Keyspace, with_engine_key};
use crate::ledger::{ChangeError, Ledger, LedgerFile};
use crate::log::segment_path;
use crate::prefetch::Hashes;
use crate::row::Rank;
use crate::runs::Runs;
use crate::stored;
use crate::table::{Entry, KeyHashing, Table};

/// The longest record that a thread reads from a blob file, or expands, if others wait for it.
pub(super) const BRIEF_BYTES_MAX: usize = 16 * 1024;

/// The state of one store.
pub(super) struct Shared {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) read_pool: ReadPool,
    /// The engine's durable mark.
    pub(super) mark: Mutex<Mark>,
    pub(super) options: StoreOptions,
    /// Held for moments only: lookups, and the change of one batch.
    pub(super) tables: RwLock<Tables>,
    /// What the engine holds, beneath the tables.
    pub(super) cache: RecordCache,
    /// What listings need not read of the engine.
    pub(super) skips: Mutex<SkipCache>,
    pub(super) runs: Runs,
    pub(super) ledger: LedgerFile,
    /// Held by the one that flushes.
    pub(super) flushing: Mutex<Flushing>,
    pub(super) conversion: Conversion,
    pub(super) ingestion: Mutex<super::ingestion::Ingestion>,
    /// It is locked before the tables.
    pub(super) count_schedule: Mutex<Schedule>,
    pub(super) stale_deadlines: Mutex<StaleEntries>,
    /// The last count of the expired keys of each partition.
    pub(super) expired: Mutex<std::collections::BTreeMap<PartitionId, Arc<Spans>>>,
    /// Held for moments only.
    pub(super) chores: Mutex<Chores>,
    /// See [`StoreReader::damaged_partitions`](super::StoreReader::damaged_partitions).
    pub(super) damaged: Mutex<Option<std::collections::BTreeSet<PartitionId>>>,
    pub(super) read_permission: super::trust::ReadPermission,
    /// Present while the store is being backed up.
    pub(super) tracking: Mutex<Option<super::tracking::Tracking>>,
    pub(super) demand: Mutex<Option<super::tracking::Demand>>,
    poison: OnceLock<Arc<str>>,
    epoch: AtomicU64,
    counters: [AtomicU64; Counter::COUNT],
}

/// What is counted.
#[derive(Clone, Copy)]
pub(super) enum Counter {
    Applied,
    Superseded,
    Same,
    EpochClosed,
    Settled,
    NotHere,
    Promised,
    Unreadable,
    RowsAlone,
    Collected,
    LogBytes,
    Syncs,
    Flushes,
    EpochsDropped,
    CacheHits,
    EngineWaits,
    EngineGets,
}

impl Counter {
    const COUNT: usize = Counter::EngineGets as usize + 1;
}

/// Counters since the store was opened, and gauges of now.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct StoreStats {
    /// Records that won and were written.
    pub applied: u64,
    /// Records that lost to a newer one.
    pub superseded: u64,
    /// Records that were there already.
    pub same: u64,
    /// Writes and hints refused because their epoch is closed.
    pub epoch_closed: u64,
    /// Records refused because the partition's watermark has passed their epoch.
    pub settled: u64,
    /// Records refused because their partition is not here.
    pub not_here: u64,
    /// Records refused because a vote was promised that nothing so old comes in.
    pub promised: u64,
    /// Reads of a record or an index row that failed in a merge, a Paxos prepare or a collection.
    pub unreadable: u64,
    /// Superseded versions that left their row.
    pub rows_alone: u64,
    /// Dead records that were collected.
    pub collected: u64,
    /// Lookups of single keys that were in no table, and in the cache.
    pub cache_hits: u64,
    /// Lookups of single keys that asked the engine.
    pub engine_gets: u64,
    /// Those that may have waited for the disk. Lookups that overlap count as one.
    pub engine_waits: u64,
    /// Bytes of the engine's records in memory, roughly.
    pub cache_bytes: u64,
    /// Bytes of bucket hashes in memory, roughly.
    pub index_bytes: u64,
    /// Bytes appended to the log.
    pub log_bytes: u64,
    /// Syncs of the log.
    pub syncs: u64,
    /// Segments flushed to the engine.
    pub flushes: u64,
    /// Epochs whose index was dropped unverified, because it was too large or damaged.
    pub epochs_dropped: u64,
    /// Keys in the active and the frozen tables.
    pub table_records: u64,
    /// Bytes of records in the active and the frozen tables.
    pub table_bytes: u64,
    /// Tables that wait to be flushed.
    pub frozen_tables: u64,
    /// Run files of the epoch index.
    pub run_files: u64,
    /// Bytes in them.
    pub run_bytes: u64,
    /// Bytes of the engine on disk, roughly.
    pub engine_bytes: u64,
    /// The engine's garbage and compaction debt.
    pub backlog: Backlog,
    /// Whether the store has stopped after a failure.
    pub poisoned: bool,
    /// Partitions in which the engine has met damage.
    pub damaged_partitions: u64,
}

impl Shared {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        engine: Arc<dyn Engine>,
        options: StoreOptions,
        tables: Tables,
        runs: Runs,
        ledger: LedgerFile,
    ) -> Shared {
        let cache = RecordCache::new(options.cache_bytes_max, options.secret);
        Shared {
            cache,
            skips: Mutex::new(SkipCache::beside_cache_of(options.cache_bytes_max)),
            read_pool: super::overlap::read_pool(Arc::clone(&engine), &options),
            disk,
            engine,
            options,
            tables: RwLock::new(tables),
            runs,
            ledger,
            mark: Mutex::default(),
            flushing: Mutex::default(),
            conversion: Conversion::default(),
            count_schedule: Mutex::default(),
            stale_deadlines: Mutex::default(),
            expired: Mutex::default(),
            ingestion: Mutex::default(),
            chores: Mutex::default(),
            damaged: Mutex::default(),
            read_permission: Default::default(),
            tracking: Mutex::default(),
            demand: Mutex::default(),
            poison: OnceLock::new(),
            epoch: AtomicU64::new(0),
            counters: std::array::from_fn(|_| AtomicU64::new(0)),
        }
    }

    pub(super) fn value_bytes_max(&self) -> usize {
        self.options.value_bytes_max
    }

    pub(super) fn hashing(&self) -> KeyHashing {
        KeyHashing(self.options.secret)
    }

    /// Prefetches the current records of a [group](crate::prefetch::GROUP_KEYS) of keys.
    pub(super) fn prefetch<'a>(&self, tables: &Tables, keys: impl Iterator<Item = &'a [u8]>) {
        let mut hashes = Hashes::of(keys.map(|key| self.hashing().of(key)));
        if hashes.as_slice().len() > 1 {
            tables.active.prefetch(&mut hashes);
            for table in tables.frozen.iter().rev() {
                table.prefetch(&mut hashes);
            }
            self.cache.prefetch(&hashes);
        }
    }

    /// Refuses to go on after a failure.
    pub(super) fn check_sound(&self) -> Result<(), StoreError> {
        match self.poison.get() {
            None => Ok(()),
            Some(cause) => Err(StoreError::Poisoned {
                cause: cause.clone(),
            }),
        }
    }

    pub(super) fn is_poisoned(&self) -> bool {
        self.poison.get().is_some()
    }

    /// Stops the store for good; the first cause is kept.
    pub(super) fn poison(&self, cause: impl Into<String>) -> StoreError {
        let cause = self.poison.get_or_init(|| {
            let cause = cause.into();
            tracing::error!(cause, "stopping the store after a failure");
            cause.into()
        });
        StoreError::Poisoned {
            cause: cause.clone(),
        }
    }

    /// Stops the store, unless there was only too little of something.
    pub(super) fn poison_unless_short(&self, error: StoreError) -> StoreError {
        match error.shortage() {
            Some(_) => error,
            None => self.poison(error.to_string()),
        }
    }

    /// Confines a failed read to the record that it was for: `None`, and the failure is counted and
    /// logged. Errors of the whole store stay errors.
    pub(super) fn readable<T>(&self, read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
        match read {
            Err(error) if error.is_unreadable() => {
                self.add(Counter::Unreadable, 1);
                tracing::error!(%error, "a stored record cannot be read");
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    /// Changes the ledger, durably.
    pub(super) fn change_ledger(&self, change: impl FnOnce(&mut Ledger)) -> Result<(), StoreError> {
        match self.ledger.change(&*self.disk, change) {
            Ok(()) => Ok(()),
            Err(ChangeError::Short(shortage)) => Err(StoreError::short(shortage)),
            Err(ChangeError::Broken(why)) => {
                Err(self.poison(format!("cannot write the epoch ledger: {why}")))
            }
        }
    }

    /// The rank of a key's row in an epoch, as far as the memtables have one.
    pub(super) fn row_in_tables(
        &self,
        epoch: Epoch,
        key: &[u8],
    ) -> Result<Option<Rank>, StoreError> {
        let tables = self.tables.read();
        let frozen = tables.frozen.iter().map(|table| &**table);
        let mut greatest = None;
        for table in frozen.chain([&tables.active]) {
            let row = table.row(epoch, key);
            greatest = greatest.max(row.map_err(|error| StoreError::record("table", 0, error))?);
        }
        Ok(greatest)
    }

    /// The record of a key that is in no table: from the cache, else from the engine, and then it
    /// is kept. `ticket`: of before the tables were asked.
    pub(super) fn get_beneath_tables(
        &self,
        ticket: Ticket,
        partition: PartitionId,
        key: &[u8],
    ) -> Result<Option<Record>, StoreError> {
        if let Some(record) = self.get_from_cache(key) {
            return Ok(Some(record));
        }
        let Some(value) = self.engine_value(partition, key)? else {
            return Ok(None);
        };
        self.decode_and_cache(ticket, partition, key, value)
            .map(Some)
    }

    /// As [`Shared::decode_engine`], and the cache keeps the plain record. It keeps no page: a scan
    /// of one long collection would evict all keys, and hot pages have a cache of their own.
    pub(super) fn decode_and_cache(
        &self,
        ticket: Ticket,
        partition: PartitionId,
        key: &[u8],
        value: Bytes,
    ) -> Result<Record, StoreError> {
        let plain = stored::expand(value);
        let record = self.check_decoded(key, plain.clone().and_then(Record::decode))?;
        if let Ok(plain) = plain
            && record.collection() != Some(Collection::Page)
        {
            self.cache.fill(ticket, partition, key, &plain);
        }
        Ok(record)
    }

    /// As [`Shared::get_beneath_tables`]. `None` if that would wait for the disk, or fail.
    pub(super) fn get_without_waiting(
        &self,
        ticket: Ticket,
        key: &[u8],
        bytes_max: usize,
    ) -> Option<Option<Record>> {
        if let Some(record) = self.get_from_cache(key) {
            return Some(Some(record));
        }
        let partition = partition_of(key, self.options.partition_count);
        let Some(value) = self.engine_value_without_waiting(partition, key, bytes_max)? else {
            return Some(None);
        };
        let record = self.decode_and_cache(ticket, partition, key, value).ok()?;
        Some(Some(record))
    }

    /// See [`Engine::try_get`]. It also leaves out a value that expands to more than `bytes_max`.
    pub(super) fn engine_value_without_waiting(
        &self,
        partition: PartitionId,
        key: &[u8],
        bytes_max: usize,
    ) -> Option<Option<Bytes>> {
        let engine = self.readable_engine().ok()?;
        let limits = ReadLimits {
            may_wait: false,
            bytes_max,
        };
        let get = |key: &[u8]| engine.try_get(key, limits);
        let value = with_engine_key(partition, Keyspace::Eventual, key, get)?;
        if let Some(value) = &value
            && stored::is_compressed(value)
            && stored::plain_len(value) > bytes_max
        {
            return None;
        }
        self.add(Counter::EngineGets, 1);
        Some(value)
    }

    /// The record of a key in the cache.
    pub(super) fn get_from_cache(&self, key: &[u8]) -> Option<Record> {
        let record = self.cache.get(key)?;
        self.add(Counter::CacheHits, 1);
        Some(record)
    }

    /// The record of a key in the engine.
    pub(super) fn get_from_engine(&self, key: &[u8]) -> Result<Option<Record>, StoreError> {
        let partition = partition_of(key, self.options.partition_count);
        let value = self.engine_value(partition, key)?;
        value
            .map(|value| self.decode_engine(key, value))
            .transpose()
    }

    /// The stored form of a key's record in the engine.
    pub(super) fn engine_value(
        &self,
        partition: PartitionId,
        key: &[u8],
    ) -> Result<Option<Bytes>, StoreError> {
        self.add(Counter::EngineGets, 1);
        self.add(Counter::EngineWaits, 1);
        let get = |key: &[u8]| self.readable_engine()?.get(key);
        let value = with_engine_key(partition, Keyspace::Eventual, key, get);
        self.noting_damage(Some(partition), value)
    }

    /// Reads an engine value, which must be a record of this key.
    pub(super) fn decode_engine(&self, key: &[u8], value: Bytes) -> Result<Record, StoreError> {
        self.check_decoded(key, stored::decode(value))
    }

    /// As [`Shared::decode_engine`], but a compressed value is left empty.
    pub(super) fn decode_header(&self, key: &[u8], value: Bytes) -> Result<Record, StoreError> {
        self.check_decoded(key, stored::decode_header(value))
    }

    /// Passes on what was decoded of an engine value, if it is a record of this key.
    pub(super) fn check_decoded(
        &self,
        key: &[u8],
        decoded: Result<Record, DecodeError>,
    ) -> Result<Record, StoreError> {
        match decoded {
            Ok(record) if record.key == key => Ok(record),
            other => Err(self.damaged_record(key, other.err())),
        }
    }

    /// Notes that the engine's value of a key cannot be decoded, or else is that of another key.
    pub(super) fn damaged_record(&self, key: &[u8], cause: Option<DecodeError>) -> StoreError {
        let file = format!("engine {}", self.engine.name());
        let error = match cause {
            None => StoreError::corrupt(file, 0, "a record is stored under the wrong key"),
            Some(cause) => StoreError::record(&file, 0, cause),
        };
        let partition = partition_of(key, self.options.partition_count);
        let Err(error) = self.noting_damage::<Infallible>(Some(partition), Err(error));
        error
    }

    /// Reads a table's entry. It was valid when it went in, so a failure is broken memory.
    pub(super) fn decode(&self, entry: &Entry) -> Result<Record, StoreError> {
        entry
            .record()
            .map_err(|error| StoreError::record("table", 0, error))
    }

    pub(super) fn wants_flush(&self) -> bool {
        !self.tables.read().frozen.is_empty()
    }

    pub(super) fn segment_path_of(&self, table: &Table) -> String {
        segment_path(table.segment())
    }

    /// Takes note of the epoch; whether it is a later one.
    pub(super) fn raise_epoch(&self, epoch: Epoch) -> bool {
        self.epoch.fetch_max(epoch.0, Relaxed) < epoch.0
    }

    pub(super) fn add(&self, counter: Counter, count: u64) {
        self.counters[counter as usize].fetch_add(count, Relaxed);
    }

    pub(super) fn count_merges(&self, outcomes: &[Merged]) {
        let mut counts = [0; 9];
        for outcome in outcomes {
            counts[*outcome as usize] += 1;
        }
        let add = |counter, outcome| self.add(counter, counts[outcome as usize]);
        add(Counter::Applied, Merged::Applied);
        add(Counter::Superseded, Merged::Superseded);
        add(Counter::Same, Merged::Same);
        if counts[3..] != [0; 6] {
            add(Counter::EpochClosed, Merged::EpochClosed);
            add(Counter::Settled, Merged::Settled);
            add(Counter::NotHere, Merged::NotHere);
            add(Counter::Promised, Merged::Promised);
        }
    }

    pub(super) fn stats(&self) -> StoreStats {
        let count = |counter: Counter| self.counters[counter as usize].load(Relaxed);
        let runs = self.runs.list();
        let (table_records, table_bytes, frozen_tables, index_bytes) = {
            let tables = self.tables.read();
            let frozen = tables.frozen.iter().map(|table| &**table);
            let all = frozen.chain([&tables.active]);
            let sums = all.fold((0, 0), |(records, bytes), table| {
                (records + table.len(), bytes + table.bytes())
            });
            (sums.0, sums.1, tables.frozen.len(), tables.index.bytes())
        };
        StoreStats {
            applied: count(Counter::Applied),
            superseded: count(Counter::Superseded),
            same: count(Counter::Same),
            epoch_closed: count(Counter::EpochClosed),
            settled: count(Counter::Settled),
            not_here: count(Counter::NotHere),
            promised: count(Counter::Promised),
            unreadable: count(Counter::Unreadable),
            rows_alone: count(Counter::RowsAlone),
            collected: count(Counter::Collected),
            cache_hits: count(Counter::CacheHits),
            engine_gets: count(Counter::EngineGets),
            engine_waits: count(Counter::EngineWaits),
            cache_bytes: self.cache.bytes(),
            index_bytes: index_bytes as u64,
            log_bytes: count(Counter::LogBytes),
            syncs: count(Counter::Syncs),
            flushes: count(Counter::Flushes),
            epochs_dropped: count(Counter::EpochsDropped),
            table_records: table_records as u64,
            table_bytes: table_bytes as u64,
            frozen_tables: frozen_tables as u64,
            run_files: runs.len() as u64,
            run_bytes: runs.iter().map(|info| info.bytes).sum(),
            engine_bytes: self.engine.disk_bytes(),
            backlog: self.engine.compaction().backlog(),
            poisoned: self.is_poisoned(),
            damaged_partitions: self.damaged.lock().iter().flatten().count() as u64,
        }
    }
}
