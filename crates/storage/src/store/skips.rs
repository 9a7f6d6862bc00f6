//! The skip cache: ranges of the engine that a listing of keys need not read.
//!
//! To the engine a tombstone is an ordinary value, so a listing would read every tombstone each
//! time. Instead it remembers *skips*: ranges without a live key.
//!
//! **Invariants**
//!
//! 1. A skip is true of the engine, except for the keys of the tables. A flush corrects the skips
//!    after the engine has the table's records, and before the table goes.
//! 2. What a listing has read is kept only if no flush has corrected the skips since it began.
//! 3. Skips do not overlap, and their memory is bounded. Any of them may be forgotten.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use mds_types::PartitionId;

use crate::table::Table;

/// What reading a record costs besides its length, in bytes.
pub(super) const RECORD_COST: usize = 256;

/// A skip has to save at least this cost, because the engine has to seek after it.
pub(super) const SKIPPED_COST_MIN: usize = 32 * 1024;

/// The memory of a skip besides its keys.
const SKIP_BYTES: usize = 256;

/// The skips may take one part in this many of the record cache's size, in addition to it.
const CACHE_SHARE: usize = 8;

/// The keys `start <= key < end` of a partition.
#[derive(Clone, Debug)]
pub(super) struct Skip {
    pub(super) start: Bytes,
    pub(super) end: Bytes,
    /// The approximate cost of reading the range.
    pub(super) cost: usize,
}

/// The smallest key that is greater than this one.
pub(super) fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

impl Skip {
    fn bytes(&self) -> usize {
        SKIP_BYTES + self.start.len() + self.end.len()
    }

    /// Its parts that lie between these new live keys, which are sorted.
    /// If those would be too small, only the first and the last part are kept.
    fn split(&self, keys: &[&[u8]]) -> Vec<Skip> {
        let step = match self.cost / (keys.len() + 1) >= SKIPPED_COST_MIN {
            true => 1,
            false => keys.len(),
        };
        let parts = (0..=keys.len()).step_by(step);
        let cost = self.cost / (keys.len() / step + 1);
        let part = |index: usize| Skip {
            start: (index.checked_sub(1)).map_or(self.start.clone(), |it| successor(keys[it])),
            end: (keys.get(index)).map_or(self.end.clone(), |it| Bytes::copy_from_slice(it)),
            cost,
        };
        parts.map(part).collect()
    }
}

/// The skips of one store.
#[derive(Debug, Default)]
pub(super) struct SkipCache {
    /// By partition, and by their start.
    skips: BTreeMap<PartitionId, BTreeMap<Bytes, Skip>>,
    bytes: usize,
    bytes_max: usize,
    /// The number of changes of the engine.
    generation: u64,
}

impl SkipCache {
    pub(super) fn beside_cache_of(cache_bytes_max: usize) -> SkipCache {
        SkipCache {
            bytes_max: cache_bytes_max / CACHE_SHARE,
            ..SkipCache::default()
        }
    }

    /// To be asked before the engine is read, for [`SkipCache::learn`].
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// The skip that contains a key.
    fn containing(&self, partition: PartitionId, key: &[u8]) -> Option<&Skip> {
        let mut before = (self.skips.get(&partition)?).range::<[u8], _>((Unbounded, Included(key)));
        let (_, skip) = before.next_back()?;
        (*key < *skip.end).then_some(skip)
    }

    /// The skip that contains a key, or else the first one after it.
    pub(super) fn next_from(&self, partition: PartitionId, key: &[u8]) -> Option<&Skip> {
        let mut after = (self.skips.get(&partition)?).range::<[u8], _>((Excluded(key), Unbounded));
        (self.containing(partition, key)).or_else(|| Some(after.next()?.1))
    }

    /// Keeps what a listing has read.
    pub(super) fn learn(&mut self, generation: u64, partition: PartitionId, skips: Vec<Skip>) {
        if generation == self.generation {
            skips.into_iter().for_each(|it| self.insert(partition, it));
        }
    }

    /// Corrects the skips for a table that the engine has ingested.
    pub(super) fn on_flushed(&mut self, table: &Table) {
        self.generation += 1;
        let mut changed: BTreeMap<(PartitionId, Bytes), Vec<&[u8]>> = BTreeMap::new();
        for entry in table.entries().iter().filter(|entry| entry.is_live_key) {
            if let Some(skip) = self.containing(entry.partition, entry.key()) {
                let keys = changed.entry((entry.partition, skip.start.clone()));
                keys.or_default().push(entry.key());
            }
        }
        let mut parts = Vec::new();
        for ((partition, start), mut keys) in changed {
            if let Some(skip) = self.remove(partition, &start) {
                keys.sort_unstable();
                parts.extend(skip.split(&keys).into_iter().map(|it| (partition, it)));
            }
        }
        for (partition, part) in parts {
            self.insert(partition, part);
        }
    }

    /// Forgets everything, after keys were dropped from the engine.
    pub(super) fn clear(&mut self) {
        self.generation += 1;
        self.skips.clear();
        self.bytes = 0;
    }

    /// Adds a skip in place of those that it overlaps, if it saves enough.
    fn insert(&mut self, partition: PartitionId, skip: Skip) {
        if skip.cost < SKIPPED_COST_MIN || skip.start >= skip.end {
            return;
        }
        while let Some(other) = self.next_from(partition, &skip.start)
            && other.start < skip.end
        {
            let start = other.start.clone();
            self.remove(partition, &start);
        }
        self.bytes += skip.bytes();
        let skips = self.skips.entry(partition).or_default();
        skips.insert(skip.start.clone(), skip);
        if self.bytes > self.bytes_max {
            self.evict();
        }
    }

    fn remove(&mut self, partition: PartitionId, start: &[u8]) -> Option<Skip> {
        let skip = self.skips.get_mut(&partition)?.remove(start)?;
        self.bytes -= skip.bytes();
        Some(skip)
    }

    /// Frees a quarter of the memory. The skips that save least go first.
    fn evict(&mut self) {
        let mut all = Vec::new();
        for (partition, skips) in &self.skips {
            all.extend((skips.values()).map(|it| (it.cost, *partition, it.start.clone())));
        }
        all.sort_by_key(|(cost, ..)| *cost);
        for (_, partition, start) in all {
            if self.bytes <= self.bytes_max / 4 * 3 {
                break;
            }
            self.remove(partition, &start);
        }
    }
}
