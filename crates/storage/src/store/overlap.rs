//! Reading many keys, with several reads of the disk in flight.
//!
//! **Invariants**
//!
//! 1. What memory can answer, including the kernel's page cache, is read on the calling thread.
//!    The other keys go to the pool, [`reads_in_flight`](super::StoreOptions::reads_in_flight) at a
//!    time.
//! 2. Large records and errors are left to [`StoreReader::get`]. That bounds the memory of the
//!    reads in flight, and damage is reported in one place.

use std::sync::Arc;

use bytes::Bytes;
use mds_types::Record;
use mds_types::slot::partition_of;

use super::shared::{Counter, Shared};
use super::{StoreOptions, StoreReader};
use crate::engine::{Engine, ReadLimits, ReadPool};
use crate::keys::{Keyspace, engine_key};
use crate::stored;

/// A longer record is read alone. Its time depends on the disk's bandwidth more than on latency.
const RECORD_BYTES_MAX: usize = 256 * 1024;

pub(super) fn read_pool(engine: Arc<dyn Engine>, options: &StoreOptions) -> ReadPool {
    let limits = ReadLimits {
        may_wait: true,
        bytes_max: RECORD_BYTES_MAX,
    };
    let threads_max = usize::from(options.has_read_threads) * (options.reads_in_flight - 1);
    ReadPool::new(threads_max, move |key| engine.try_get(key, limits))
}

impl Shared {
    /// The stored form of each key's record in the engine.
    pub(super) fn engine_values<'a>(
        &self,
        keys: impl Iterator<Item = &'a [u8]>,
    ) -> impl Iterator<Item = Option<Option<Bytes>>> {
        let in_engine = |key: &[u8]| {
            let partition = partition_of(key, self.options.partition_count);
            engine_key(partition, Keyspace::Eventual, key)
        };
        let keys = Vec::from_iter(keys.map(in_engine));
        self.add(Counter::EngineWaits, u64::from(!keys.is_empty()));
        let values = self.read_pool.read_all(keys);
        values.map(|value| value.filter(|_| self.readable_engine().is_ok()))
    }
}

impl StoreReader {
    /// How many keys it reads from the disk at a time.
    pub fn reads_in_flight(&self) -> usize {
        self.shared.options.reads_in_flight
    }

    /// Reads these keys, which memory could not answer, so that [`StoreReader::get`] will not have
    /// to wait for them.
    pub fn warm(&self, cold: &[&[u8]]) {
        let shared = &*self.shared;
        if shared.options.has_read_threads && cold.len() > 1 {
            for keys in cold.chunks(shared.options.reads_in_flight) {
                shared.engine_values(keys.iter().copied()).for_each(drop);
            }
        }
    }

    /// As [`StoreReader::warm`], for keys that may be in memory.
    pub(super) fn warm_if_cold<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) {
        if self.shared.options.has_read_threads {
            let cold = keys.filter(|key| self.get_without_waiting(key).is_none());
            self.warm(&Vec::from_iter(cold.map(|key| &key[..])));
        }
    }

    /// The record of each key, or that it is absent, as [`StoreReader::get`] has it. `None` leaves
    /// a key to that method. The keys should be at most [`StoreReader::reads_in_flight`].
    pub fn get_together(&self, keys: &[Bytes]) -> Vec<Option<Option<Record>>> {
        let shared = &*self.shared;
        let ticket = shared.cache.ticket();
        let mut cold = Vec::new();
        let mut records = Vec::with_capacity(keys.len());
        for (index, key) in keys.iter().enumerate() {
            let found = self.get_or(key, || {
                let found = shared.get_without_waiting(ticket, key, RECORD_BYTES_MAX);
                cold.extend(found.is_none().then_some(index));
                Ok(found.flatten())
            });
            records.push(found.ok());
        }
        shared.add(Counter::EngineGets, cold.len() as u64);
        let values = shared.engine_values(cold.iter().map(|index| &keys[*index][..]));
        for (index, value) in cold.iter().zip(values) {
            let key = &keys[*index];
            records[*index] = match value {
                Some(None) => Some(None),
                Some(Some(value)) if stored::plain_len(&value) <= RECORD_BYTES_MAX => {
                    let partition = self.partition_of(key);
                    let record = shared.decode_and_cache(ticket, partition, key, value);
                    record.ok().map(Some)
                }
                _ => None,
            };
        }
        records
    }
}
