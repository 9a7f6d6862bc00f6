//! A table: the records of one log segment, in memory, until the engine holds them.
//!
//! A table shares the memory of what was appended to the log: each batch is encoded once, into one
//! buffer, and keys and records here are slices of it. So a table's memory is bounded by its
//! segment's bytes plus about 100 bytes for each distinct key, and nothing is copied again on the
//! way to the engine.
//!
//! Point lookups go through a hash index ([`slots`]). The entries of each partition are
//! chained, so that a partition can be scanned without a second index; order is made when asked
//! for ([`order`]).
//!
//! The epoch index needs every (epoch, key) that was *written*, not only what is current: the row
//! of a record that is replaced by one of another epoch is therefore kept *aside*, with the rows of
//! versions that never were current.
//!
//! A record that was collected leaves an entry that is *gone*: it hides what the engine still holds
//! of its key, until the flush removes that.

mod journal;
mod order;
mod rows;
mod slots;

use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use mds_types::prefetch::prefetch;
use mds_types::{DecodeError, Epoch, Kind, PartitionId, Record, Version};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::journal::Journal;
pub(crate) use self::journal::View;
pub(crate) use self::order::PartitionKeys;
pub(crate) use self::rows::FirstRows;
use self::slots::Slots;
use crate::epoch_index::Leaves;
use crate::ledger::{NeededRows, PartitionLedger};
use crate::prefetch::{GROUP_KEYS, Hashes};
use crate::row::{IndexRow, Rank, sort_rows};

/// The memory of a row besides its record: its entry, its place in the hash map, and the index row
/// that a flush makes of it.
const ROW_OVERHEAD_BYTES: usize = 256;

/// No entry.
const NONE: u32 = u32::MAX;

/// A record as a table holds it.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The record's binary form.
    pub(crate) encoded: Bytes,
    pub(crate) version: Version,
    pub(crate) partition: PartitionId,
    pub(crate) epoch: Epoch,
    /// Whether the record was collected: there is none of this key any more.
    pub(crate) gone: bool,
    pub(crate) kind: Kind,
    /// Whether it has an expiry or is a collection.
    pub(crate) is_collectable: bool,
    /// Whether it is a [live key](is_live_key).
    pub(crate) is_live_key: bool,
    key_at: u8,
    key_len: u16,
}

impl Entry {
    fn key_range(&self) -> std::ops::Range<usize> {
        let at = usize::from(self.key_at);
        at..at + usize::from(self.key_len)
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.encoded[self.key_range()]
    }

    /// The key, sharing the record's memory.
    pub(crate) fn key_bytes(&self) -> Bytes {
        self.encoded.slice(self.key_range())
    }

    pub(crate) fn record(&self) -> Result<Record, DecodeError> {
        Record::decode(self.encoded.clone())
    }

    /// What it leaves in the index of its epoch.
    fn written(&self) -> Written {
        Written {
            partition: self.partition,
            epoch: self.epoch,
            key: self.key_bytes(),
            version: WrittenVersion::Record(self.encoded.clone()),
        }
    }
}

/// Something that was written, of which a row can be made. Making it digests the value, so it is
/// put off until somebody asks.
#[derive(Clone, Debug)]
pub(crate) struct Written {
    pub(crate) partition: PartitionId,
    pub(crate) epoch: Epoch,
    key: Bytes,
    version: WrittenVersion,
}

#[derive(Clone, Debug)]
enum WrittenVersion {
    /// A record, in its binary form.
    Record(Bytes),
    /// A row alone.
    Rank(Rank),
}

impl Written {
    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    fn rank(&self) -> Result<Rank, DecodeError> {
        match &self.version {
            WrittenVersion::Record(encoded) => Ok(Record::decode(encoded.clone())?.rank()),
            WrittenVersion::Rank(rank) => Ok(*rank),
        }
    }

    /// Whether anybody needs its row, by what its partition has promised. Digests nothing.
    pub(crate) fn is_needed(&self, entry: &PartitionLedger) -> Result<bool, DecodeError> {
        let needed = entry.needed_rows(self.epoch);
        if needed != NeededRows::Tombstones {
            return Ok(needed == NeededRows::All);
        }
        match &self.version {
            WrittenVersion::Record(encoded) => {
                Ok(needed.include(Record::decode(encoded.clone())?.kind()))
            }
            WrittenVersion::Rank((_, kind, _)) => Ok(needed.include(*kind)),
        }
    }

    pub(crate) fn row(&self, bucket_count: u16) -> Result<IndexRow, DecodeError> {
        let (key, rank) = (self.key.clone(), self.rank()?);
        Ok(IndexRow::new(self.partition, bucket_count, key, rank))
    }
}

/// The leaves of what one table holds of a partition and an epoch.
pub(crate) fn leaves_of(
    written: impl Iterator<Item = Written>,
    bucket_count: u16,
    row_seed: u64,
) -> Result<Leaves, DecodeError> {
    let rows: Result<Vec<IndexRow>, DecodeError> =
        written.map(|written| written.row(bucket_count)).collect();
    let mut rows = rows?;
    // Of each key the greatest.
    sort_rows(&mut rows);
    Ok(Leaves::of(&rows, bucket_count, row_seed))
}

/// A row that was put aside.
#[derive(Clone, Debug)]
struct Aside {
    written: Written,
    /// The next older one of the same key.
    previous: u32,
    /// The next older one of the same partition.
    previous_here: u32,
}

/// The records of one segment.
#[derive(Debug)]
pub(crate) struct Table {
    segment: u64,
    hashing: KeyHashing,
    by_key: Slots,
    entries: Vec<Entry>,
    /// For each entry, the next older one of the same partition.
    previous: Vec<u32>,
    /// The newest entry of each partition.
    newest: Vec<u32>,
    journal: Journal,
    /// Rows of versions that are not current here: replaced by one of another epoch, or beaten
    /// before they came.
    aside: Vec<Aside>,
    /// The newest in `aside` of each partition.
    newest_aside: Vec<u32>,
    /// The newest in `aside` of each key.
    aside_by_key: HashMap<Bytes, u32, KeyHashing>,
    bytes: usize,
    /// The first and the last epoch of its rows.
    epochs: Option<(Epoch, Epoch)>,
    /// Entries of each partition that were tombstones when they were put: collection looks for
    /// these alone.
    tombstones: HashMap<PartitionId, Vec<u32>>,
    has_removals: bool,
    superseded_bytes: u64,
    /// Of the partitions that were scanned.
    orders: Mutex<HashMap<PartitionId, Arc<order::KeyOrder>>>,
    /// Of the partitions whose live keys were listed.
    live_orders: Mutex<HashMap<PartitionId, order::LiveOrder>>,
}

impl Table {
    pub(crate) fn new(segment: u64, partition_count: u16, hash_seed: u64) -> Table {
        Table {
            segment,
            hashing: KeyHashing(hash_seed),
            by_key: Slots::with_capacity(0),
            entries: Vec::new(),
            previous: Vec::new(),
            newest: vec![NONE; usize::from(partition_count)],
            journal: Journal::new(partition_count),
            aside: Vec::new(),
            newest_aside: vec![NONE; usize::from(partition_count)],
            aside_by_key: HashMap::with_hasher(KeyHashing(hash_seed)),
            bytes: 0,
            epochs: None,
            tombstones: HashMap::new(),
            has_removals: false,
            superseded_bytes: 0,
            orders: Mutex::default(),
            live_orders: Mutex::default(),
        }
    }

    /// The empty table of the next segment. It expects as many keys as this one has.
    pub(crate) fn successor(&self, segment: u64) -> Table {
        let keys = self.len() + self.len() / 16;
        Table {
            by_key: Slots::with_capacity(self.len()),
            entries: Vec::with_capacity(keys),
            previous: Vec::with_capacity(keys),
            ..Table::new(segment, self.newest.len() as u16, self.hashing.0)
        }
    }

    /// The segment whose records these are.
    pub(crate) fn segment(&self) -> u64 {
        self.segment
    }

    /// Distinct keys.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.aside.is_empty()
    }

    /// Whether anything of a partition is here.
    pub(crate) fn holds(&self, partition: PartitionId) -> bool {
        self.partition(partition).next().is_some() || self.aside_of(partition).next().is_some()
    }

    /// The oldest epoch that something here was written in.
    pub(crate) fn first_epoch(&self) -> Option<Epoch> {
        self.epochs.map(|(first, _)| first)
    }

    /// Whether it says of something that it is gone.
    pub(crate) fn has_removals(&self) -> bool {
        self.has_removals
    }

    pub(crate) fn has_tombstones(&self) -> bool {
        !self.tombstones.is_empty()
    }

    /// Bytes of values in older tables and in the engine that its tombstones supersede.
    pub(crate) fn superseded_bytes(&self) -> u64 {
        self.superseded_bytes
    }

    pub(crate) fn note_superseded(&mut self, bytes: u64) {
        self.superseded_bytes += bytes;
    }

    /// Bytes of all records put in, replaced ones included, as their memory is shared.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The approximate memory that it takes besides its segment.
    pub(crate) fn overhead_bytes(&self) -> usize {
        (self.entries.len() + self.aside.len()) * ROW_OVERHEAD_BYTES + self.journal.bytes()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Entry> {
        let index = self.find(self.hashing.of(key), key)?;
        Some(&self.entries[index as usize])
    }

    fn find(&self, hash: u64, key: &[u8]) -> Option<u32> {
        let is_it = |index: u32| self.entries[index as usize].key() == key;
        self.by_key.find(hash, is_it)
    }

    /// Prefetches the records with these hashes, and leaves only the hashes that are not here.
    pub(crate) fn prefetch(&self, hashes: &mut Hashes) {
        for hash in hashes.as_slice() {
            self.by_key.prefetch(*hash);
        }
        let (mut found, mut count) = ([0; GROUP_KEYS], 0);
        hashes.retain(|hash| {
            let Some(index) = self.by_key.find(hash, |_| true) else {
                return true;
            };
            prefetch(&self.entries[index as usize]);
            found[count] = index as usize;
            count += 1;
            false
        });
        for index in &found[..count] {
            prefetch(&self.entries[*index].encoded[..]);
        }
    }

    /// Prefetches what a put of these keys reads.
    pub(crate) fn prefetch_keys<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        self.prefetch(&mut Hashes::of(keys.map(|key| self.hashing.of(key))));
    }

    /// Puts a record that won over whatever was here; `encoded` is its binary form.
    /// Returns the entry that it replaces in this table.
    pub(crate) fn put(
        &mut self,
        partition: PartitionId,
        record: &Record,
        encoded: Bytes,
    ) -> Option<Entry> {
        self.enter(partition, record, encoded, false)
    }

    /// Says that the record of this key is gone; `encoded` is the binary form of `header`, which is
    /// that record without its value.
    pub(crate) fn put_gone(&mut self, partition: PartitionId, header: &Record, encoded: Bytes) {
        self.has_removals = true;
        self.enter(partition, header, encoded, true);
    }

    /// Puts the row of a version that is not current.
    pub(crate) fn put_aside(
        &mut self,
        partition: PartitionId,
        epoch: Epoch,
        key: Bytes,
        rank: Rank,
    ) {
        self.bytes += key.len();
        self.note_epoch(epoch);
        self.keep_aside(Written {
            partition,
            epoch,
            key,
            version: WrittenVersion::Rank(rank),
        });
    }

    fn note_epoch(&mut self, epoch: Epoch) {
        let (first, last) = self.epochs.get_or_insert((epoch, epoch));
        *first = epoch.min(*first);
        *last = epoch.max(*last);
    }

    fn keep_aside(&mut self, written: Written) {
        let index = self.aside.len() as u32;
        let previous = self.aside_by_key.insert(written.key.clone(), index);
        let head = &mut self.newest_aside[usize::from(written.partition.0)];
        let previous_here = std::mem::replace(head, index);
        self.aside.push(Aside {
            written,
            previous: previous.unwrap_or(NONE),
            previous_here,
        });
    }

    fn enter(
        &mut self,
        partition: PartitionId,
        record: &Record,
        encoded: Bytes,
        gone: bool,
    ) -> Option<Entry> {
        self.bytes += encoded.len();
        self.note_epoch(record.epoch);
        let hash = self.hashing.of(&record.key);
        let known = self.find(hash, &record.key);
        let index = known.unwrap_or(self.entries.len() as u32);
        self.journal.note_put(partition, index);
        if !gone && record.kind() == Kind::Tombstone {
            self.tombstones.entry(partition).or_default().push(index);
        }
        let entry = Entry {
            key_at: Record::key_offset(&encoded) as u8,
            // The store has checked that it is at most 32 KiB.
            key_len: record.key.len() as u16,
            encoded,
            version: record.version,
            partition,
            epoch: record.epoch,
            gone,
            kind: record.kind(),
            is_collectable: is_collectable(record),
            is_live_key: !gone && is_live_key(record),
        };
        if known.is_some() {
            if self.entries[index as usize].is_live_key != entry.is_live_key
                && let Some(order) = self.live_orders.get_mut().get_mut(&partition)
            {
                order.note_toggled(index);
            }
            let old = std::mem::replace(&mut self.entries[index as usize], entry);
            self.journal.note_replaced(index, &old);
            if !old.gone && (gone || old.epoch != record.epoch) {
                self.keep_aside(old.written());
            }
            return Some(old).filter(|old| !old.gone);
        }
        let head = &mut self.newest[usize::from(partition.0)];
        self.previous.push(std::mem::replace(head, index));
        self.entries.push(entry);
        self.by_key.insert(hash, index);
        None
    }

    /// The entries of a partition, in no useful order.
    pub(crate) fn partition(&self, partition: PartitionId) -> impl Iterator<Item = &Entry> {
        self.partition_from(partition, 0)
    }

    /// The entries of a partition that came after the table had `first` entries.
    fn partition_from(&self, partition: PartitionId, first: u32) -> impl Iterator<Item = &Entry> {
        let mut next = self
            .newest
            .get(usize::from(partition.0))
            .copied()
            .unwrap_or(NONE);
        std::iter::from_fn(move || {
            let entry = self.entries.get(next as usize).filter(|_| next >= first)?;
            next = self.previous[next as usize];
            Some(entry)
        })
    }

    /// The entries of a partition that are tombstones of this epoch, some of them perhaps more than
    /// once.
    pub(crate) fn tombstones(
        &self,
        epoch: Epoch,
        partition: PartitionId,
    ) -> impl Iterator<Item = &Entry> {
        let all = self.tombstones.get(&partition).into_iter().flatten();
        let entries = all.map(|&index| &self.entries[index as usize]);
        entries.filter(move |entry| {
            // Something else may have taken its place.
            let is_dead = || {
                let record = entry.record();
                record.is_ok_and(|record| record.kind() == Kind::Tombstone)
            };
            entry.epoch == epoch && !entry.gone && is_dead()
        })
    }

    /// The rows of a partition that were put aside, in no useful order.
    fn aside_of(&self, partition: PartitionId) -> impl Iterator<Item = &Written> {
        let newest = self.newest_aside.get(usize::from(partition.0));
        let mut next = newest.copied().unwrap_or(NONE);
        std::iter::from_fn(move || {
            let aside = self.aside.get(next as usize)?;
            next = aside.previous_here;
            Some(&aside.written)
        })
    }

    /// The entries of a partition, by key.
    pub(crate) fn sorted(&self, partition: PartitionId) -> impl Iterator<Item = &Entry> {
        let entries: Vec<&Entry> = self
            .partition(partition)
            .inspect(|it| prefetch(*it))
            .collect();
        let entries = entries.into_iter().inspect(|it| prefetch(&it.encoded[..]));
        let mut by_key: Vec<(&[u8], &Entry)> = entries.map(|it| (it.key(), it)).collect();
        crate::sort_by_key_bytes(&mut by_key, |(key, _)| key);
        by_key.into_iter().map(|(_, entry)| entry)
    }

    /// All partitions that there could be, ascending.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        // As many as an id has room for, at most.
        (0..self.newest.len() as u16).map(PartitionId)
    }

    /// All entries, in no order.
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The row of a key in an epoch, if this table has one: the rank of its version.
    pub(crate) fn row(&self, epoch: Epoch, key: &[u8]) -> Result<Option<Rank>, DecodeError> {
        let current = self.get(key);
        let current = current.filter(|entry| !entry.gone && entry.epoch == epoch);
        let current = current.map(|entry| entry.written().rank());
        let mut greatest = current.transpose()?;
        let mut next = self.aside_by_key.get(key).copied().unwrap_or(NONE);
        while let Some(Aside {
            written, previous, ..
        }) = self.aside.get(next as usize)
        {
            if written.epoch == epoch {
                greatest = greatest.max(Some(written.rank()?));
            }
            next = *previous;
        }
        Ok(greatest)
    }

    /// What was written, of one epoch or all, and of one partition or all, in no useful order. Of a
    /// key and epoch there may be several: the greatest counts.
    pub(crate) fn written(
        &self,
        epoch: Option<Epoch>,
        partition: Option<PartitionId>,
    ) -> impl Iterator<Item = Written> {
        let (all, one) = match partition {
            None => (Some(self.entries.iter()), None),
            Some(partition) => (None, Some(self.partition(partition))),
        };
        let current = all.into_iter().flatten().chain(one.into_iter().flatten());
        // A quiet epoch is not searched for among the rows of others.
        let may_be_here = epoch.is_none_or(|epoch| self.may_have(epoch));
        let is_of = move |of: Epoch| epoch.is_none_or(|epoch| epoch == of);
        let current = current.filter(move |entry| !entry.gone && is_of(entry.epoch));
        let (all, one) = match partition {
            None => (Some(self.aside.iter().map(|aside| &aside.written)), None),
            Some(partition) => (None, Some(self.aside_of(partition))),
        };
        let aside = all.into_iter().flatten().chain(one.into_iter().flatten());
        let aside = aside.filter(move |written| is_of(written.epoch));
        let rows = current.map(Entry::written).chain(aside.cloned());
        may_be_here.then_some(rows).into_iter().flatten()
    }
}

/// Whether a record is neither a tombstone nor hidden. It may have expired.
pub(crate) fn is_live_key(record: &Record) -> bool {
    record.kind() == Kind::Value && !record.is_hidden()
}

/// Whether garbage collection has to learn that this record is replaced.
pub(crate) fn is_collectable(record: &Record) -> bool {
    record.expires_at_ms.is_some() || record.collection().is_some()
}

/// Hashes keys with xxh3, seeded, so that nobody who does not know the seed can choose keys that
/// collide.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyHashing(pub(crate) u64);

impl KeyHashing {
    pub(crate) fn of(self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.0)
    }
}

impl BuildHasher for KeyHashing {
    type Hasher = KeyHasher;

    fn build_hasher(&self) -> KeyHasher {
        KeyHasher(self.0)
    }
}

pub(crate) struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn write_usize(&mut self, _length: usize) {
        // The length that a slice announces: xxh3 hashes it anyway.
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mds_types::{Body, Hlc, NodeId};

    pub(super) fn put(table: &mut Table, partition: u16, key: &str, hlc: u64, epoch: u64) {
        let record = Record {
            key: Bytes::copy_from_slice(key.as_bytes()),
            version: Version {
                hlc: Hlc(hlc),
                node: NodeId(1),
            },
            epoch: Epoch(epoch),
            expires_at_ms: None,
            body: Body::Value(Bytes::from(format!("{key}-{hlc}"))),
        };
        let mut encoded = Vec::new();
        record.encode(&mut encoded);
        table.put(PartitionId(partition), &record, Bytes::from(encoded));
    }

    #[test]
    fn the_last_put_of_a_key_is_found_and_partitions_stay_apart() {
        let mut table = Table::new(7, 4, 99);
        for (partition, key, hlc) in [(0, "b", 1), (1, "x", 2), (0, "a", 3), (0, "b", 4)] {
            put(&mut table, partition, key, hlc, 1);
        }
        assert_eq!(table.len(), 3);
        let record = table.get(b"b").unwrap().record().unwrap();
        assert_eq!(record.value().unwrap(), "b-4");
        assert!(table.get(b"c").is_none());
        let first = |partition, after, limit| {
            table
                .keys(PartitionId(partition))
                .first(after, limit)
                .concat()
        };
        assert_eq!(first(0, None, 10), b"ab");
        assert_eq!(first(0, None, 1), b"a");
        assert_eq!(first(0, Some(b"a"), 10), b"b");
        assert_eq!(first(0, Some(b"b"), 10), b"");
        assert_eq!(first(1, None, 10), b"x");
        assert_eq!(first(2, None, 10), b"");
        assert_eq!(first(9, None, 10), b"");
        let sorted = table.partitions().flat_map(|it| table.sorted(it));
        let order: Vec<_> = sorted.map(|e| (e.partition.0, e.key().to_vec())).collect();
        assert_eq!(
            order,
            [(0, b"a".to_vec()), (0, b"b".to_vec()), (1, b"x".to_vec())]
        );
    }

    #[test]
    fn a_replaced_record_of_another_epoch_is_still_among_the_written() {
        let mut table = Table::new(7, 4, 99);
        for (hlc, epoch) in [(1, 5), (2, 5), (3, 6), (4, 5)] {
            put(&mut table, 2, "k", hlc, epoch);
        }
        let rows = |table: &Table, only| {
            let written = table.written(None, only);
            let hlc = |one: &Written| one.row(64).unwrap().version.hlc.0;
            let mut rows: Vec<_> = written.map(|one| (one.epoch.0, hlc(&one))).collect();
            rows.sort_unstable();
            rows
        };
        assert_eq!(rows(&table, Some(PartitionId(2))), [(5, 2), (5, 4), (6, 3)]);
        assert_eq!(table.written(None, None).count(), 3);
        assert_eq!(table.written(None, Some(PartitionId(1))).count(), 0);
        let row = |epoch| table.row(Epoch(epoch), b"k").unwrap();
        let hlc = |epoch| row(epoch).map(|rank| rank.0.hlc.0);
        let count = |epoch| table.written(Some(Epoch(epoch)), None).count();
        assert_eq!((count(4), count(5), count(6)), (0, 2, 1));
        assert_eq!((hlc(4), hlc(5), hlc(6)), (None, Some(4), Some(3)));
    }

    #[test]
    fn what_is_gone_leaves_its_row_and_hides_its_key() {
        let mut table = Table::new(7, 4, 99);
        put(&mut table, 2, "k", 3, 5);
        let header = Record {
            body: Body::Tombstone,
            ..table.get(b"k").unwrap().record().unwrap()
        };
        let mut encoded = Vec::new();
        header.encode(&mut encoded);
        table.put_gone(PartitionId(2), &header, Bytes::from(encoded));
        assert!(table.get(b"k").unwrap().gone);
        assert_eq!(table.written(Some(Epoch(5)), None).count(), 1);
        assert_eq!(table.written(None, None).count(), 1);
        let row = table.row(Epoch(5), b"k").unwrap();
        assert_eq!(row.unwrap().0.hlc, Hlc(3));
        put(&mut table, 2, "k", 9, 7);
        assert!(!table.get(b"k").unwrap().gone);
        assert_eq!(table.written(None, None).count(), 2);
    }
}
