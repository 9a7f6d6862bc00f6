//! Pins: what a store held at one instant, readable while the store goes on.
//!
//! A pin shares the frozen tables, copies the entries of the active one, and has a snapshot of the
//! engine. It lives in memory only.
//!
//! **Invariants**
//!
//! 1. No later merge, flush, collection or wipe changes what a pin shows.
//! 2. The tables are taken before the engine's snapshot. What the flusher moves in between is then
//!    in the pin twice, not never.
//! 3. Only the writer takes a pin, so records, watermarks and acceptors are of the same instant.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use mds_protocol::sequence::Acceptor;
use mds_types::{PartitionId, Record, planted};

use super::shared::Shared;
use super::{Acceptors, Ledger, Store, StoreError, StoreReader};
use crate::engine::Snapshot;
use crate::keys::{ENGINE_KEY_PREFIX_BYTES, Keyspace, engine_key, engine_range};
use crate::table::{Entry, Table};

/// An active table with more entries is frozen before a pin, because writes wait while it is
/// copied.
const COPIED_ENTRIES_MAX: usize = 4_096;

/// Some partitions of a store, as they were at one instant.
pub struct Pin {
    shared: Arc<Shared>,
    partitions: BTreeMap<PartitionId, InTables>,
    /// Oldest first.
    frozen: Vec<Arc<Table>>,
    engine: Box<dyn Snapshot>,
    ledger: Arc<Ledger>,
    acceptors: Acceptors,
}

/// What the tables held of one partition.
struct InTables {
    active: Vec<Entry>,
    /// The newest entry of each key, in key order. The first reader makes it.
    sorted: OnceLock<Vec<Entry>>,
}

/// The records of a range of keys.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PinnedPage {
    /// In key order, tombstones included.
    pub records: Vec<Record>,
    /// The last key of the range. `None` if the range includes all that was asked for.
    pub end: Option<Bytes>,
}

/// The bounds of a page. It ends with the record that reaches one of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageLimit {
    /// The number of keys.
    pub records: usize,
    /// The bytes of the records.
    pub bytes: usize,
}

impl PageLimit {
    /// Counts a record, and returns whether the page has room for another.
    fn take(&mut self, bytes: usize) -> bool {
        self.records = self.records.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
        self.records > 0 && self.bytes > 0
    }
}

impl Store {
    /// Makes the next [`Store::pin`] quick, if a table can be frozen now.
    ///
    /// # Errors
    /// If the store is or becomes poisoned.
    pub fn prepare_pin(&mut self) -> Result<(), StoreError> {
        let entries = self.shared.tables.read().active.len();
        match entries > COPIED_ENTRIES_MAX {
            true => self.try_cut(),
            false => Ok(()),
        }
    }

    /// Pins these partitions. It reads and writes no file.
    ///
    /// # Errors
    /// If the store is poisoned, or the engine is closed.
    pub fn pin(&mut self, partitions: &[PartitionId]) -> Result<Pin, StoreError> {
        let shared = &self.shared;
        shared.check_sound()?;
        let early = planted!(EnginePinnedFirst => Some(shared.engine.snapshot()?), else None);
        let tables = shared.tables.read();
        let copy = |partition: &PartitionId| {
            let active = tables.active.partition(*partition).cloned().collect();
            let sorted = OnceLock::new();
            (*partition, InTables { active, sorted })
        };
        let partitions = partitions.iter().map(copy).collect();
        let frozen = tables.frozen.iter().cloned().collect();
        let acceptors = tables.acceptors.clone();
        drop(tables);
        Ok(Pin {
            shared: shared.clone(),
            partitions,
            frozen,
            engine: early.map_or_else(|| shared.engine.snapshot(), Ok)?,
            ledger: shared.ledger.get(),
            acceptors,
        })
    }
}

impl Pin {
    /// Whether this partition was pinned.
    pub fn has(&self, partition: PartitionId) -> bool {
        self.partitions.contains_key(&partition)
    }

    /// The states and watermarks of the partitions.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The acceptors of the sequences, with their pending batches.
    pub fn acceptors(&self) -> &Acceptors {
        &self.acceptors
    }

    /// The first records of a pinned partition after the key `after`. The pending batches of the
    /// slots in `pending` count as merged. A page may be empty and yet not be the last.
    ///
    /// # Errors
    /// As [`StoreReader::get`], and if the engine has been closed since.
    pub fn scan(
        &self,
        (partition, pending): (PartitionId, &[u16]),
        after: Option<&[u8]>,
        limit: PageLimit,
    ) -> Result<PinnedPage, StoreError> {
        planted!(CutReadsStore => {
            let reader = StoreReader::new(self.shared.clone());
            let (records, more) = reader.scan_page(partition, after, limit.records, limit.bytes)?;
            let end = records.last().filter(|_| more).map(|it| it.key.clone());
            return Ok(PinnedPage { records, end });
        });
        self.shared.check_sound()?;
        let is_before = |key: &[u8]| after.is_some_and(|after| key <= after);
        // Each source gives its first records. All are known up to the least of their ends.
        let mut ends = Vec::new();
        let mut found: BTreeMap<Bytes, Option<Record>> = BTreeMap::new();

        let (from, to) = engine_range(partition, Keyspace::Eventual, after);
        let (mut left, mut pairs) = (limit, Vec::new());
        let has_more = self.engine.visit(&from, &to, &mut |key, value| {
            let key = key.get(ENGINE_KEY_PREFIX_BYTES..).unwrap_or_default();
            let has_room = left.take(value.len());
            pairs.push(self.shared.decode_engine(key, value));
            has_room
        })?;
        for record in pairs {
            let record = record?;
            found.insert(record.key.clone(), Some(record));
        }
        ends.extend(found.keys().next_back().filter(|_| has_more).cloned());

        let (entries, mut left) = (self.entries(partition), limit);
        for entry in &entries[entries.partition_point(|it| is_before(it.key()))..] {
            found.insert(entry.key_bytes(), self.decode(entry)?);
            if !left.take(entry.encoded.len()) {
                ends.push(entry.key_bytes());
                break;
            }
        }

        for batch in self.pending(pending) {
            let mut left = limit;
            for record in &batch[batch.partition_point(|it| is_before(&it.key))..] {
                let place = found.entry(record.key.clone()).or_default();
                *place = newer(place.take(), record);
                if !left.take(record.encoded_len()) {
                    ends.push(record.key.clone());
                    break;
                }
            }
        }

        let end = ends.into_iter().min();
        found.retain(|key, _| end.as_ref().is_none_or(|end| key <= end));
        self.page(found.into_iter().map(Ok), limit, end)
    }

    /// As [`Pin::scan`], but only for these keys, which are in ascending order.
    ///
    /// # Errors
    /// As there.
    pub fn get(
        &self,
        (partition, pending): (PartitionId, &[u16]),
        keys: &[Bytes],
        limit: PageLimit,
    ) -> Result<PinnedPage, StoreError> {
        self.shared.check_sound()?;
        let entries = self.entries(partition);
        let read = |key: &Bytes| {
            let mut record = match entries.binary_search_by(|it| it.key().cmp(key)) {
                Ok(index) => self.decode(&entries[index])?,
                Err(_) => self.get_from_engine(partition, key)?,
            };
            for batch in self.pending(pending) {
                if let Ok(index) = batch.binary_search_by(|it| it.key.cmp(key)) {
                    record = newer(record, &batch[index]);
                }
            }
            Ok((key.clone(), record))
        };
        self.page(keys.iter().map(read), limit, None)
    }

    /// Ends a page at its limit, or else at `end`.
    fn page(
        &self,
        found: impl Iterator<Item = Result<(Bytes, Option<Record>), StoreError>>,
        mut limit: PageLimit,
        mut end: Option<Bytes>,
    ) -> Result<PinnedPage, StoreError> {
        let mut records = Vec::new();
        for found in found {
            let (key, record) = found?;
            planted!(CutSkipsIntents => if self.shared.tables.read().intents.holds(&key) {
                continue;
            });
            let has_room = limit.take(record.as_ref().map_or(0, Record::encoded_len));
            records.extend(record);
            if !has_room {
                end = Some(key);
                break;
            }
        }
        Ok(PinnedPage { records, end })
    }

    fn entries(&self, partition: PartitionId) -> &[Entry] {
        let Some(tables) = self.partitions.get(&partition) else {
            return &[];
        };
        tables.sorted.get_or_init(|| {
            let frozen = self.frozen.iter().rev();
            let older = frozen.flat_map(|table| table.partition(partition));
            let mut entries: Vec<Entry> = tables.active.iter().chain(older).cloned().collect();
            // The sort is stable, so the newest entry of a key stays the first.
            entries.sort_by(|a, b| a.key().cmp(b.key()));
            entries.dedup_by(|a, b| a.key() == b.key());
            entries
        })
    }

    /// The records of the pending batch of each of these slots.
    fn pending<'a>(&'a self, slots: &'a [u16]) -> impl Iterator<Item = &'a [Record]> {
        let acceptors = slots.iter().filter_map(|slot| self.acceptors.get(slot));
        acceptors
            .filter_map(Acceptor::pending)
            .map(|it| it.writes())
    }

    /// `None` if the record was collected.
    fn decode(&self, entry: &Entry) -> Result<Option<Record>, StoreError> {
        (!entry.gone).then(|| self.shared.decode(entry)).transpose()
    }

    fn get_from_engine(
        &self,
        partition: PartitionId,
        key: &[u8],
    ) -> Result<Option<Record>, StoreError> {
        let from = engine_key(partition, Keyspace::Eventual, key);
        let (to, _) = engine_range(partition, Keyspace::Eventual, Some(key));
        let mut found = None;
        self.engine.visit(&from, &to, &mut |_, value| {
            found = Some(value);
            true
        })?;
        let decode = |value| self.shared.decode_engine(key, value);
        found.map(decode).transpose()
    }
}

fn newer(stored: Option<Record>, pending: &Record) -> Option<Record> {
    let stored = stored.filter(|stored| stored.version >= pending.version);
    stored.or_else(|| Some(pending.clone()))
}
