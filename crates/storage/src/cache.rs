//! Records that the engine holds, kept in memory: what a point lookup asks after the tables and
//! before the engine.
//!
//! A merge compares with the current record of its key, and a read answers with it. Right after a
//! write that is in a table; once the table is flushed, it would take a search of the engine, which
//! costs several times as much as all else that the store does for a write. So a table that
//! goes leaves its records here, and so does a lookup that had to ask the engine. What is asked for
//! often stays (see [`shard`]); scans go by without a trace.
//!
//! **Invariant.** For a key that is in no table, what is here is what the engine shows; or nothing
//! is here. So:
//!
//! 1. A table's records are taken in, or what is older of them here goes, *before* the table goes,
//!    and after the engine shows them.
//! 2. What a lookup found in the engine is taken in only if no table was taken in, and nothing was
//!    forgotten, since before that lookup looked into the tables: it holds a [`Ticket`] of that
//!    moment.
//! 3. What is removed from the engine otherwise, when a partition is wiped, is forgotten
//!    afterwards; nothing comes in meanwhile.
//!
//! What it does not do: remember that a key is absent. And it believes the engine: what a disk
//! loses without a trace can still be here, so the scrub looks beneath it, and what is to be
//! rebuilt is forgotten first.

mod intake;
mod large;
mod shard;

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use mds_types::cache::{CacheUse, Resizable};
use mds_types::prefetch::prefetch;
use mds_types::{PartitionId, Record, planted};
use parking_lot::{Mutex, MutexGuard, RwLock};

use self::intake::Intake;
use self::large::LargeRecords;
use self::shard::Shard;
use crate::prefetch::{GROUP_KEYS, Hashes};
use crate::table::{KeyHashing, Table};

/// Default bound, bytes.
pub(crate) const CACHE_BYTES_MAX: usize = 48 * 1024 * 1024;

/// Longer records have a [cache of their own](large), because each would evict a hundred others.
const RECORD_BYTES_MAX: usize = 16 * 1024;

/// The first capacity of the cache of large records, beside a record cache of this size.
pub fn large_cache_bytes(cache_bytes_max: usize) -> usize {
    cache_bytes_max / 3
}

/// Each shard has a lock and its share of the bytes. They are many, because a lookup waits while
/// its shard is resized.
const SHARDS: usize = 256;

/// With less than this each, bytes, fewer locks are better than smaller shares.
const SHARD_BYTES_MIN: usize = 128 * 1024;

/// A moment, as far as the cache is concerned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ticket(u64);

/// Records that the engine holds.
pub(crate) struct RecordCache {
    /// A power of two of them. None: no cache.
    shards: Box<[Mutex<Shard>]>,
    bytes_max: AtomicUsize,
    pub(crate) large: LargeRecords,
    /// Gives the caches the capacities that are due now.
    pub(crate) resize: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// How often something was taken in or forgotten. Held while a lookup's finding comes in.
    changes: RwLock<u64>,
    /// The hash function of the tables, so that one hash prefetches in both.
    hashing: KeyHashing,
}

impl RecordCache {
    /// Of up to about `bytes_max` bytes; with 0 nothing is kept.
    pub(crate) fn new(bytes_max: usize, secret: u64) -> RecordCache {
        let shards = match bytes_max {
            0 => 0,
            _ => 1 << (bytes_max / SHARD_BYTES_MIN).clamp(1, SHARDS).ilog2(),
        };
        let shard = |_| Mutex::new(Shard::new(bytes_max / shards));
        RecordCache {
            shards: (0..shards).map(shard).collect(),
            bytes_max: bytes_max.into(),
            large: LargeRecords::new(large_cache_bytes(bytes_max)),
            resize: OnceLock::new(),
            changes: RwLock::new(0),
            hashing: KeyHashing(secret),
        }
    }

    /// To be taken before the tables are asked.
    pub(crate) fn ticket(&self) -> Ticket {
        Ticket(*self.changes.read())
    }

    /// The record of a key, if it is here.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Record> {
        let hash = self.hashing.of(key);
        let short = self.shard(hash)?.get(hash);
        let encoded = short.or_else(|| self.large.get(hash))?;
        // Of two keys with the same hash one is not here.
        let record = Record::decode(encoded).ok();
        record.filter(|record| record.key == key)
    }

    /// Prefetches the records with these hashes.
    pub(crate) fn prefetch(&self, hashes: &Hashes) {
        self.for_each(hashes, Shard::prefetch_bucket);
        self.for_each(hashes, Shard::prefetch_record);
    }

    /// Takes in what a lookup found in the engine, unless something has changed since its ticket.
    pub(crate) fn fill(&self, ticket: Ticket, partition: PartitionId, key: &[u8], encoded: &Bytes) {
        let hash = self.hashing.of(key);
        let changes = self.changes.read();
        if *changes != ticket.0 {
            return;
        }
        if encoded.len() > RECORD_BYTES_MAX {
            self.large.insert(hash, partition, encoded.clone());
        } else if let Some(mut shard) = self.shard(hash) {
            shard.insert(hash, partition, encoded);
        }
    }

    /// Takes in the records of a table that is about to go; `step` hears of each by its number.
    /// [`Intake`] decides which of its new keys come in.
    pub(crate) fn take_in(&self, table: &Table, step: impl Fn(usize)) {
        if self.shards.is_empty() {
            return;
        }
        self.change();
        let mut at = 0;
        let resize = || self.resize.get().map_or((), |resize| resize());
        let mut new_short = Intake::new(|| self.bytes_max.load(Relaxed), resize);
        let mut new_large = Intake::new(|| self.large.capacity(), resize);
        for group in table.entries().chunks(GROUP_KEYS) {
            group.iter().for_each(|entry| prefetch(&entry.encoded[..]));
            let hashes = Hashes::of(group.iter().map(|entry| self.hashing.of(entry.key())));
            self.prefetch(&hashes);
            for (entry, &hash) in group.iter().zip(hashes.as_slice()) {
                step(at);
                at += 1;
                let was_large = self.large.remove(hash);
                if entry.is_live_key
                    && !entry.gone
                    && entry.encoded.len() > RECORD_BYTES_MAX
                    && (was_large || new_large.admits(entry.encoded.len()))
                {
                    // The table's buffer holds other records too.
                    let encoded = Bytes::copy_from_slice(&entry.encoded);
                    self.large.insert(hash, entry.partition, encoded);
                }
                let Some(mut shard) = self.shard(hash) else {
                    return;
                };
                if entry.gone || entry.encoded.len() > RECORD_BYTES_MAX {
                    shard.remove(hash);
                } else if shard.contains(hash) {
                    if !planted!(CacheKeepsOld) {
                        shard.insert(hash, entry.partition, &entry.encoded);
                    }
                } else if new_short.admits(entry.encoded.len()) {
                    shard.insert(hash, entry.partition, &entry.encoded);
                }
            }
            // No shard is locked here.
            new_short.make_room();
            new_large.make_room();
        }
    }

    /// Forgets a key, because the engine is not to be believed, or has something else now.
    pub(crate) fn forget(&self, key: &[u8]) {
        self.change();
        let hash = self.hashing.of(key);
        self.large.remove(hash);
        if let Some(mut shard) = self.shard(hash) {
            shard.remove(hash);
        }
    }

    /// Forgets partitions of which something has been removed from the engine, past the tables.
    pub(crate) fn forget_partitions(&self, partitions: &[PartitionId]) {
        self.change();
        // A lookup for each record that is kept, while readers of its shard wait.
        let gone: BTreeSet<PartitionId> = partitions.iter().copied().collect();
        self.large
            .remove_partitions(|partition| gone.contains(&partition));
        for shard in &self.shards {
            shard.lock().remove_partitions(|it| gone.contains(&it));
        }
    }

    /// Its memory, including that of replaced records which are not evicted yet.
    pub(crate) fn bytes(&self) -> u64 {
        (self.usage().bytes + self.large.usage().bytes) as u64
    }

    /// From here on no older ticket counts. Whoever was let in before has come in.
    fn change(&self) {
        *self.changes.write() += 1;
    }

    /// Chosen by bits of the hash that the shard does not use.
    fn shard(&self, hash: u64) -> Option<MutexGuard<'_, Shard>> {
        let index = (hash >> 32) as usize & self.shards.len().checked_sub(1)?;
        Some(self.shards[index].lock())
    }

    fn for_each(&self, hashes: &Hashes, visit: impl Fn(&Shard, u64)) {
        for &hash in hashes.as_slice() {
            if let Some(shard) = self.shard(hash) {
                visit(&shard, hash);
            }
        }
    }
}

impl Resizable for RecordCache {
    fn usage(&self) -> CacheUse {
        let usages = self.shards.iter().map(|shard| shard.lock().usage());
        usages.fold(CacheUse::default(), |sum, usage| CacheUse {
            bytes: sum.bytes + usage.bytes,
            live_bytes: sum.live_bytes + usage.live_bytes,
            hits: sum.hits + usage.hits,
        })
    }

    fn set_capacity(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Relaxed);
        for shard in &self.shards {
            shard.lock().set_capacity(bytes_max / self.shards.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mds_types::{Body, Epoch, Hlc, NodeId, Version};

    use super::*;

    const P: PartitionId = PartitionId(2);

    fn record(key: &str, hlc: u64, value_bytes: usize) -> (Record, Bytes) {
        let record = Record {
            key: Bytes::copy_from_slice(key.as_bytes()),
            version: Version {
                hlc: Hlc(hlc),
                node: NodeId(1),
            },
            epoch: Epoch(1),
            expires_at_ms: None,
            body: Body::Value(Bytes::from(vec![7; value_bytes])),
        };
        let mut encoded = Vec::new();
        record.encode(&mut encoded);
        (record, encoded.into())
    }

    fn table(records: &[(&str, u64, bool)]) -> Table {
        let mut table = Table::new(1, 4, 99);
        for &(key, hlc, is_gone) in records {
            let (record, encoded) = record(key, hlc, 10);
            match is_gone {
                true => table.put_gone(P, &record, encoded),
                false => drop(table.put(P, &record, encoded)),
            }
        }
        table
    }

    fn hlc(cache: &RecordCache, key: &str) -> Option<u64> {
        Some(cache.get(key.as_bytes())?.version.hlc.0)
    }

    #[test]
    fn a_table_that_goes_leaves_its_records_and_takes_those_that_are_gone() {
        let cache = RecordCache::new(1 << 20, 7);
        cache.take_in(&table(&[("a", 1, false), ("b", 1, false)]), |_| {});
        assert_eq!((hlc(&cache, "a"), hlc(&cache, "b")), (Some(1), Some(1)));
        cache.take_in(&table(&[("a", 2, false), ("b", 1, true)]), |_| {});
        assert_eq!((hlc(&cache, "a"), hlc(&cache, "b")), (Some(2), None));
        cache.forget(b"a");
        assert_eq!(hlc(&cache, "a"), None);
    }

    #[test]
    fn a_table_larger_than_the_cache_replaces_what_is_here_and_evicts_nothing() {
        let cache = RecordCache::new(64 * 1024, 7);
        cache.take_in(&table(&[("kept", 1, false), ("last", 1, false)]), |_| {});
        let keys: Vec<String> = (0..5_000).map(|key| key.to_string()).collect();
        let keys = keys.iter().map(String::as_str).chain(["last"]);
        let records: Vec<_> = keys.map(|key| (key, 2, false)).collect();
        cache.take_in(&table(&records), |_| {});
        let found = ["kept", "last", "4999"].map(|key| hlc(&cache, key));
        assert_eq!(found, [Some(1), Some(2), None]);
    }

    #[test]
    fn a_table_larger_than_the_cache_comes_in_whole_if_the_cache_may_grow() {
        let cache = std::sync::Arc::new(RecordCache::new(512 * 1024, 7));
        let weak = std::sync::Arc::downgrade(&cache);
        let resize = move || {
            let cache = weak.upgrade().unwrap();
            cache.set_capacity((2 * cache.usage().live_bytes).max(512 * 1024));
        };
        assert!(cache.resize.set(Box::new(resize)).is_ok());
        let keys: Vec<String> = (0..5_000).map(|key| format!("{key:0200}")).collect();
        let records: Vec<_> = keys.iter().map(|key| (&key[..], 2, false)).collect();
        cache.take_in(&table(&records), |_| {});
        let cached = keys.iter().filter_map(|key| hlc(&cache, key)).count();
        // The index is lossy.
        assert!(cached > 4_950, "{cached}");
    }

    #[test]
    fn a_key_has_only_its_newest_record_whatever_their_lengths() {
        let cache = RecordCache::new(1 << 20, 7);
        let lengths = [
            10,
            RECORD_BYTES_MAX,
            2 * RECORD_BYTES_MAX,
            10,
            RECORD_BYTES_MAX,
            1 << 20,
        ];
        for (version, bytes) in (1..).zip(lengths) {
            let (record, encoded) = record("a", version, bytes);
            let mut table = Table::new(1, 4, 99);
            table.put(P, &record, encoded);
            cache.take_in(&table, |_| {});
            assert_eq!(hlc(&cache, "a"), (bytes < 1 << 20).then_some(version));
        }
        let (_, large) = record("a", 9, RECORD_BYTES_MAX);
        let forget: [fn(&RecordCache); 2] = [
            |cache| cache.forget(b"a"),
            |cache| cache.forget_partitions(&[P]),
        ];
        for forget in forget {
            cache.fill(cache.ticket(), P, b"a", &large);
            assert_eq!(hlc(&cache, "a"), Some(9));
            forget(&cache);
            assert_eq!(hlc(&cache, "a"), None);
        }
    }

    #[test]
    fn a_late_finding_does_not_come_in() {
        let cache = RecordCache::new(1 << 20, 7);
        let (_, old) = record("a", 1, 10);
        let ticket = cache.ticket();
        cache.take_in(&table(&[("a", 2, false)]), |_| {});
        cache.fill(ticket, P, b"a", &old);
        assert_eq!(hlc(&cache, "a"), Some(2));
        cache.forget(b"a");
        cache.fill(ticket, P, b"a", &old);
        assert_eq!(hlc(&cache, "a"), None);
        for is_wiped in [false, true] {
            let ticket = cache.ticket();
            if is_wiped {
                cache.forget_partitions(&[P]);
            }
            cache.fill(ticket, P, b"a", &old);
            assert_eq!(hlc(&cache, "a").is_some(), !is_wiped);
        }
    }

    #[test]
    fn a_wiped_partition_is_forgotten_and_no_other() {
        let cache = RecordCache::new(1 << 20, 7);
        let (_, other) = record("z", 5, 10);
        cache.fill(cache.ticket(), PartitionId(3), b"z", &other);
        cache.take_in(&table(&[("a", 1, false), ("b", 1, false)]), |_| {});
        cache.forget_partitions(&[P]);
        let left = ["a", "b", "z"].map(|key| hlc(&cache, key));
        assert_eq!(left, [None, None, Some(5)]);
    }

    #[test]
    fn it_stays_within_its_bound_and_keeps_what_is_asked_for() {
        let cache = RecordCache::new(64 * 1024, 7);
        let (_, hot) = record("hot", 1, 10);
        cache.fill(cache.ticket(), P, b"hot", &hot);
        for number in 0..10_000 {
            let key = format!("key-{number}");
            let (_, cold) = record(&key, 1, 100);
            cache.fill(cache.ticket(), P, key.as_bytes(), &cold);
            assert!(cache.bytes() <= 64 * 1024);
            assert_eq!(hlc(&cache, "hot"), Some(1), "after {number} others");
        }
        let (_, long) = record("long", 1, 64 * 1024);
        cache.fill(cache.ticket(), P, b"long", &long);
        assert_eq!(hlc(&cache, "long"), None);
        let none = RecordCache::new(0, 7);
        none.fill(none.ticket(), P, b"hot", &hot);
        none.take_in(&table(&[("a", 1, false)]), |_| {});
        assert_eq!(
            (hlc(&none, "hot"), hlc(&none, "a"), none.bytes()),
            (None, None, 0)
        );
    }
}
