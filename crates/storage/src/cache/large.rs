//! The records that are too long for the logs of the [shards](super::shard).
//!
//! Each has its own buffer, which readers share. So a lookup costs the same at any length.

use bytes::Bytes;
use mds_types::PartitionId;
use mds_types::cache::{CacheUse, Resizable};
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use rustc_hash::FxBuildHasher;

/// The partition and the binary form of a record.
type Held = (PartitionId, Bytes);

#[derive(Clone)]
struct ByLength;

impl Weighter<u64, Held> for ByLength {
    fn weight(&self, _: &u64, (_, encoded): &Held) -> u64 {
        encoded.len() as u64
    }
}

struct Records {
    /// By the hash of their key. The hasher has no seed, so eviction is deterministic.
    by_hash: Cache<u64, Held, ByLength, FxBuildHasher>,
    hits: u64,
}

pub(crate) struct LargeRecords(Mutex<Records>);

impl LargeRecords {
    pub(super) fn new(bytes_max: usize) -> LargeRecords {
        let by_hash = Cache::with(
            bytes_max as u64,
            ByLength,
            FxBuildHasher,
            Default::default(),
        );
        LargeRecords(Mutex::new(Records { by_hash, hits: 0 }))
    }

    /// The record under this hash. It may be that of another key.
    pub(super) fn get(&self, hash: u64) -> Option<Bytes> {
        let records = &mut *self.0.lock();
        let (_, encoded) = records.by_hash.get(&hash)?;
        records.hits += 1;
        Some(encoded.clone())
    }

    /// Adds a record. No other version of it may be here.
    pub(super) fn insert(&self, hash: u64, partition: PartitionId, encoded: Bytes) {
        self.0.lock().by_hash.insert(hash, (partition, encoded));
    }

    /// Whether there was a record under this hash.
    pub(super) fn remove(&self, hash: u64) -> bool {
        let by_hash = &mut self.0.lock().by_hash;
        !by_hash.is_empty() && by_hash.remove(&hash).is_some()
    }

    pub(super) fn remove_partitions(&self, is_gone: impl Fn(PartitionId) -> bool) {
        (self.0.lock().by_hash).retain(|_, (partition, _)| !is_gone(*partition));
    }

    pub(super) fn capacity(&self) -> usize {
        self.0.lock().by_hash.capacity() as usize
    }
}

impl Resizable for LargeRecords {
    fn usage(&self) -> CacheUse {
        let records = self.0.lock();
        let bytes = records.by_hash.weight() as usize;
        CacheUse {
            bytes,
            live_bytes: bytes,
            hits: records.hits,
        }
    }

    fn set_capacity(&self, bytes_max: usize) {
        self.0.lock().by_hash.set_capacity(bytes_max as u64);
    }
}
