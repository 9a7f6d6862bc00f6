//! Pins: what a store held at one instant, readable while the store goes on.
//!
//! A pin shares the frozen tables, and has a view of the active one and a snapshot of the engine.
//! Taking it copies no record. It lives in memory only.
//!
//! **Invariants**
//!
//! 1. No later merge, flush, collection or wipe changes what a pin shows.
//! 2. The tables are taken before the engine's snapshot. What the flusher moves in between is then
//!    in the pin twice, not never.
//! 3. Only the writer takes a pin, so records, watermarks and acceptors are of the same instant.
//! 4. No pin is read while the engine may return wrong values, because a backup would keep them.

mod changes;
mod key_list;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use mds_protocol::sequence::Acceptor;
use mds_types::{Epoch, PartitionId, Record, planted};
use parking_lot::Mutex;

pub use self::changes::Since;
use super::shared::Shared;
use super::tracking::Life;
use super::{Acceptors, FsyncPolicy, Ledger, Store, StoreError, StoreReader};
use crate::engine::Snapshot;
use crate::keys::{ENGINE_KEY_PREFIX_BYTES, Keyspace, engine_key, engine_range};
use crate::stored;
use crate::table::{Entry, Table, View};

/// The writer waits while a reader is in the active table, so a reader takes only this many entries
/// at a time.
const ENTRIES_AT_A_TIME: usize = 256;

/// How long a [`Bookmark`] lasts.
const BOOKMARK_NS: u64 = 5_000_000_000;

/// Some partitions of a store, as they were at one instant.
pub struct Pin {
    shared: Arc<Shared>,
    /// For each, the newest entry of each key in the tables, in key order. The first scan makes it.
    partitions: BTreeMap<PartitionId, OnceLock<Vec<Entry>>>,
    active: Arc<View>,
    /// Oldest first.
    frozen: Vec<Arc<Table>>,
    engine: Box<dyn Snapshot>,
    ledger: Arc<Ledger>,
    acceptors: Acceptors,
    life: Life,
    lowest_watermark: Epoch,
    listed: Mutex<Option<changes::Listed>>,
}

/// Keeps the table that was active at the last pin for a few seconds, even if it is flushed. A
/// continuous backup then finds all changes in memory.
#[derive(Default)]
pub(super) struct Bookmark {
    /// The table, once it is frozen.
    pub(super) table: Option<Arc<Table>>,
    since_ns: Option<u64>,
}

impl Bookmark {
    pub(super) fn has_expired(&mut self, mono_ns: u64) -> bool {
        mono_ns
            >= self
                .since_ns
                .get_or_insert(mono_ns)
                .saturating_add(BOOKMARK_NS)
    }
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
    /// Pins these partitions.
    ///
    /// # Errors
    /// If the store is poisoned, or the engine is closed.
    pub fn pin(&mut self, partitions: &[PartitionId]) -> Result<Pin, StoreError> {
        let life = self.life();
        // No later delta would notice the records that a crash has taken back.
        if life.id != 0 && self.shared.options.fsync != FsyncPolicy::Always {
            self.sync()?;
        }
        let shared = &self.shared;
        shared.check_sound()?;
        let early = planted!(EnginePinnedFirst => Some(shared.engine.snapshot()?), else None);
        let mut tables = shared.tables.write();
        let (active, acceptors) = (tables.active.view(), tables.acceptors.clone());
        let mut frozen = Vec::from_iter(tables.frozen.iter().cloned());
        drop(tables);
        let oldest = frozen.first().map_or(life.segment, |it| it.segment());
        let bookmark =
            std::mem::replace(&mut self.bookmark, (life.id != 0).then(Bookmark::default));
        let flushed = bookmark.and_then(|it| it.table);
        frozen.splice(..0, flushed.filter(|it| it.segment() + 1 == oldest));
        Ok(Pin {
            shared: shared.clone(),
            partitions: partitions.iter().map(|it| (*it, OnceLock::new())).collect(),
            active,
            frozen,
            life,
            lowest_watermark: shared.ledger.get().settled_everywhere().unwrap_or_default(),
            listed: Mutex::default(),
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
        self.shared.check_trusted()?;
        let is_before = |key: &[u8]| after.is_some_and(|after| key <= after);
        // Each source gives its first records. All are known up to the least of their ends.
        let mut ends = Vec::new();
        let mut found: BTreeMap<Bytes, Option<Record>> = BTreeMap::new();

        let (from, to) = engine_range(partition, Keyspace::Eventual, after);
        let (mut left, mut pairs) = (limit, Vec::new());
        let has_more = self.engine.visit(&from, &to, &mut |key, value| {
            let key = key.get(ENGINE_KEY_PREFIX_BYTES..).unwrap_or_default();
            let has_room = left.take(stored::plain_len(&value));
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
        place: (PartitionId, &[u16]),
        keys: &[Bytes],
        limit: PageLimit,
    ) -> Result<PinnedPage, StoreError> {
        self.get_knowing(&[], place, keys, limit)
    }

    /// As [`Pin::get`]. `known` has the entries of some keys, in order, which saves their lookups.
    fn get_knowing(
        &self,
        known: &[Entry],
        (partition, pending): (PartitionId, &[u16]),
        keys: &[Bytes],
        limit: PageLimit,
    ) -> Result<PinnedPage, StoreError> {
        self.shared.check_sound()?;
        self.shared.check_trusted()?;
        let mut known = known.iter().peekable();
        let mut batches = Vec::from_iter(self.pending(pending));
        let read = |key: &Bytes| {
            let entry = known.next_if(|it| it.key() == key).map(Cow::Borrowed);
            let entry = entry.or_else(|| self.entry(key).map(Cow::Owned));
            let entry = entry.filter(|it| it.partition == partition);
            let mut record = match entry {
                Some(entry) => self.decode(&entry)?,
                None => self
                    .engine
                    .get(&engine_key(partition, Keyspace::Eventual, key))?
                    .map(|it| self.shared.decode_engine(key, it))
                    .transpose()?,
            };
            for batch in &mut batches {
                if let Some(pending) = seek(batch, key) {
                    record = newer(record, pending);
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

    /// Reads a frozen table, or else the one that was active.
    fn with_table<T>(&self, frozen: Option<&Arc<Table>>, read: impl FnOnce(&Table) -> T) -> T {
        if let Some(table) = frozen {
            return read(table);
        }
        let tables = self.shared.tables.read();
        read(self.active.frozen.get().map_or(&tables.active, |it| it))
    }

    fn entry(&self, key: &[u8]) -> Option<Entry> {
        let active = self.with_table(None, |table| table.get_in(&self.active, key));
        active.or_else(|| self.frozen.iter().rev().find_map(|it| it.get(key).cloned()))
    }

    /// The newest entry of each key that was put from a segment and a put on, in key order.
    fn entries_from(&self, partition: PartitionId, (segment, put): (u64, u32)) -> Vec<Entry> {
        let mut entries = Vec::new();
        for frozen in [None].into_iter().chain(self.frozen.iter().rev().map(Some)) {
            let view = frozen.is_none().then_some(&*self.active);
            let first = match frozen.map_or(self.life.segment, |it| it.segment()) {
                own if own < segment => break,
                own if own == segment => put,
                _ => 0,
            };
            let puts = |table: &Table| table.puts(view, partition, first);
            let (mut puts, mut indexes) = (self.with_table(frozen, puts), Vec::new());
            while !puts.is_at_end() {
                self.with_table(frozen, |table| {
                    indexes.extend((0..ENTRIES_AT_A_TIME).map_while(|_| puts.next(table)));
                });
            }
            indexes.sort_unstable();
            indexes.dedup();
            entries.reserve(indexes.len());
            for indexes in indexes.chunks(ENTRIES_AT_A_TIME) {
                self.with_table(frozen, |table| {
                    entries.extend(table.entries_in(view, indexes));
                });
            }
        }
        // The sort is stable, so the entry of the newest table stays the first of its key.
        crate::sort_by_key_bytes(&mut entries, Entry::key);
        entries.dedup_by(|a, b| a.key() == b.key());
        entries
    }

    fn entries(&self, partition: PartitionId) -> &[Entry] {
        let Some(sorted) = self.partitions.get(&partition) else {
            return &[];
        };
        sorted.get_or_init(|| self.entries_from(partition, (0, 0)))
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
}

/// Moves sorted records on to a key, and returns its record if they have one.
fn seek<'a>(records: &mut &'a [Record], key: &Bytes) -> Option<&'a Record> {
    if records.first()?.key > key {
        return None;
    }
    *records = &records[records.partition_point(|it| it.key < key)..];
    records.first().filter(|it| it.key == key)
}

fn newer(stored: Option<Record>, pending: &Record) -> Option<Record> {
    let stored = stored.filter(|stored| stored.version >= pending.version);
    stored.or_else(|| Some(pending.clone()))
}
