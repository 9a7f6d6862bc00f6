//! What a sequencer knows of its database besides its own store.
//!
//! The store merges a batch only after its commit, and may have a gap. The overlay has the latest
//! batches, including the one in flight, and the records that were fetched from a majority.
//!
//! **Invariant**: a record in the overlay is the current one of its key.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, Hasher};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use mds_protocol::sequence::Batch;
use mds_types::Record;

/// Committed batches that are kept for a store that is behind, at most. Beyond them it has to be
/// treated as one with a gap.
const BATCHES_MAX: usize = 32;

/// Those for a store that has a gap already. Every lookup of a new key searches all of them.
const BATCHES_WITH_GAP: usize = 2;

/// The memory of a fetched key besides its record.
const ENTRY_BYTES: usize = 160;

/// A key with its hash, which serves the run's writes and all batches.
#[derive(Clone, Copy)]
pub(super) struct HashedKey<'a> {
    pub bytes: &'a [u8],
    pub hash: u64,
}

impl HashedKey<'_> {
    pub(super) fn new(bytes: &[u8]) -> HashedKey<'_> {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::default);
        // `hash_one` would add a length prefix, which a single value does not need.
        let mut hasher = HASHER.build_hasher();
        hasher.write(bytes);
        let hash = hasher.finish();
        HashedKey { bytes, hash }
    }
}

/// A batch, and the indexes of its records by key.
#[derive(Debug)]
struct Indexed(Arc<Batch>, HashTable<u32>);

impl Indexed {
    fn new(batch: Arc<Batch>) -> Indexed {
        let hash = |index: &u32| HashedKey::new(&batch.writes()[*index as usize].key).hash;
        let mut indexes = HashTable::with_capacity(batch.writes().len());
        for index in 0..batch.writes().len() as u32 {
            indexes.insert_unique(hash(&index), index, hash);
        }
        Indexed(batch, indexes)
    }

    fn get(&self, key: HashedKey<'_>) -> Option<&Record> {
        let record = |index: &u32| &self.0.writes()[*index as usize];
        let index = self.1.find(key.hash, |it| record(it).key == key.bytes);
        index.map(record)
    }

    fn bytes(&self) -> usize {
        self.0.bytes().len()
    }
}

#[derive(Debug, Default)]
pub(super) struct Overlay {
    /// Consecutive, up to the last proposed one.
    batches: VecDeque<Indexed>,
    /// The number of the first of them, or of the next batch.
    first: u64,
    /// `None`: the key is absent. It is never iterated.
    fetched: HashMap<Bytes, Option<Record>>,
    fetched_bytes: usize,
    /// The last proposed batch is known to change no key.
    ends_unchanged: bool,
}

impl Overlay {
    /// The next batch will have this number.
    pub(super) fn new(next: u64) -> Overlay {
        Overlay {
            first: next,
            ..Overlay::default()
        }
    }

    /// The record of a key, or that it is absent. `None` if the overlay does not know.
    pub(super) fn get(&self, key: HashedKey<'_>) -> Option<Option<&Record>> {
        let written = self.batches.iter().rev().find_map(|batch| batch.get(key));
        match written {
            Some(record) => Some(Some(record)),
            None if self.fetched.is_empty() => None,
            None => self.fetched.get(key.bytes).map(Option::as_ref),
        }
    }

    /// The records of its batches whose keys follow `after`, the older batches first.
    pub(super) fn written_after(&self, after: &[u8]) -> impl Iterator<Item = &[Record]> {
        self.batches.iter().map(move |Indexed(batch, _)| {
            let writes = batch.writes();
            &writes[writes.partition_point(|record| record.key[..] <= *after)..]
        })
    }

    pub(super) fn insert_fetched(&mut self, key: Bytes, record: Option<Record>) {
        self.fetched_bytes += ENTRY_BYTES + record.as_ref().map_or(0, Record::encoded_len);
        self.fetched.insert(key, record);
    }

    pub(super) fn push(&mut self, batch: Arc<Batch>) {
        if !self.fetched.is_empty() {
            for record in batch.writes() {
                self.insert_fetched(record.key.clone(), Some(record.clone()));
            }
        }
        self.ends_unchanged = !batch.changes_keys();
        self.batches.push_back(Indexed::new(batch));
    }

    /// Whether the next batch may both flush and write. See [`mds_protocol::sequence`].
    pub(super) fn allows_reload(&self) -> bool {
        self.ends_unchanged
    }

    /// Whether it has all batches after `applied`, within its limits.
    pub(super) fn bridges(&self, applied: Option<u64>, bytes_max: usize) -> bool {
        let merged = applied.and_then(|applied| (applied + 1).checked_sub(self.first));
        merged.is_some_and(|merged| {
            let rest = self.batches.iter().skip(merged as usize);
            rest.len() <= BATCHES_MAX && rest.map(Indexed::bytes).sum::<usize>() <= bytes_max
        })
    }

    /// Drops what is not needed, or exceeds `bytes_max`. `applied`: the store has all batches up to
    /// this one. Returns whether the store has all that the overlay lacks.
    pub(super) fn trim(&mut self, applied: Option<u64>, bytes_max: usize) -> bool {
        let mut total: usize = self.batches.iter().map(Indexed::bytes).sum();
        let count_max = applied.map_or(BATCHES_WITH_GAP, |_| BATCHES_MAX);
        while let Some(first) = self.batches.front() {
            // The store merges the last batch only with the next message.
            let count = self.batches.len();
            let is_excess = count > count_max || count > 1 && total > bytes_max;
            if !is_excess && applied.is_none_or(|applied| applied < self.first) {
                break;
            }
            total -= first.bytes();
            self.batches.pop_front();
            self.first += 1;
        }
        let is_covered = applied.is_some_and(|applied| applied + 1 >= self.first);
        if is_covered || self.fetched_bytes > bytes_max {
            (self.fetched, self.fetched_bytes) = Default::default();
        }
        is_covered
    }
}
