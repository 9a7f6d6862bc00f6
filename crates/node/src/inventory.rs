//! What a replica stores: keys, bytes and tombstones by database, and its biggest keys.
//!
//! **Invariants**
//!
//! 1. Only a partition that was read to its end is in an inventory. Totals are kept by partition,
//!    so that a sum over the cluster can count each partition once.
//! 2. Memory is one page of records, the totals, and [`BIG_KEYS_MAX`] names for each database.

use std::collections::BTreeMap;

use mds_commands::{bytes_in_pages, type_name};
use mds_storage::pace::Pace;
use mds_storage::store::{StoreError, StoreReader, Usage};
use mds_types::database::{LIBRARIES, database_of};
use mds_types::{PartitionId, Record};

use crate::activity::KeyName;
use crate::store_io::Flushes;

/// An inventory keeps this many of the biggest keys of each database.
pub const BIG_KEYS_MAX: usize = 100;

/// The records of one database in one partition. Bytes are uncompressed, and those of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// Keys that clients see.
    pub keys: u64,
    /// Their records, the pages of long collections, and search indexes.
    pub bytes: u64,
    /// What they count against a size limit. A long collection counts with its elements instead of
    /// its pages, which may be packed, or hold garbage.
    pub cache_bytes: u64,
    /// The part of `cache_bytes` that belongs to keys with a TTL.
    pub volatile_bytes: u64,
    /// Tombstones, and expired and flushed records, which wait for garbage collection.
    pub tombstones: u64,
    /// The size of these.
    pub tombstone_bytes: u64,
}

/// One of the biggest keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BigKey {
    /// The key.
    pub name: KeyName,
    /// Its partition.
    pub partition: PartitionId,
    /// As `TYPE` says it.
    pub type_name: &'static str,
    /// The size of its name and value, including the pages of a long collection.
    pub bytes: u64,
}

/// The result of reading some partitions. A database of `None` is the Cluster keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Inventory {
    /// The partitions that were read, with the totals of each database that has records there.
    pub partitions: BTreeMap<PartitionId, BTreeMap<Option<u8>, Totals>>,
    /// The biggest keys of each database, the biggest first.
    pub big_keys: BTreeMap<Option<u8>, Vec<BigKey>>,
}

impl Inventory {
    /// Adds a partition without its big keys.
    ///
    /// # Errors
    /// The store's. The partition then has no totals.
    pub fn add_totals(
        &mut self,
        reader: &StoreReader,
        partition: PartitionId,
        wall_ms: u64,
        pace: &dyn Pace,
    ) -> Result<(), StoreError> {
        self.insert(partition, reader.usage(partition, wall_ms, pace)?);
        Ok(())
    }

    fn insert(&mut self, partition: PartitionId, all: BTreeMap<Option<u8>, Usage>) {
        let totals_of = |usage: Usage| Totals {
            keys: usage.census.keys,
            bytes: usage.live_bytes,
            cache_bytes: usage.cache_bytes,
            volatile_bytes: usage.volatile_bytes,
            tombstones: usage.dead_records,
            tombstone_bytes: usage.dead_bytes,
        };
        let totals = (all.into_iter()).map(|(database, usage)| (database, totals_of(usage)));
        let used = totals.filter(|(_, totals)| *totals != Totals::default());
        self.partitions.insert(partition, used.collect());
    }

    /// The size of all records, including tombstones.
    pub fn bytes(&self) -> u64 {
        let totals = self.partitions.values().flat_map(BTreeMap::values);
        totals.map(|part| part.bytes + part.tombstone_bytes).sum()
    }

    /// Reads a partition and adds it. `on_page` gets the number of records of each page.
    ///
    /// # Errors
    /// The store's. The partition then has no totals.
    pub fn read(
        &mut self,
        reader: &StoreReader,
        partition: PartitionId,
        wall_ms: u64,
        pace: &dyn Pace,
        mut on_page: impl FnMut(usize),
    ) -> Result<(), StoreError> {
        let usage = reader.read_usage(partition, wall_ms, pace, |records| {
            let flushes = Flushes::in_partition(reader, partition);
            for record in records {
                if flushes.is_visible_key(record, wall_ms) && record.key != LIBRARIES {
                    self.rank(partition, record);
                }
            }
            on_page(records.len());
        })?;
        self.insert(partition, usage);
        Ok(())
    }

    fn rank(&mut self, partition: PartitionId, record: &Record) {
        let value_bytes = record.value().map_or(0, |value| value.len());
        let bytes = (record.key.len() + value_bytes + bytes_in_pages(&record.body)) as u64;
        let biggest = self.big_keys.entry(database_of(&record.key)).or_default();
        let rank = biggest.partition_point(|key| key.bytes >= bytes);
        if rank < BIG_KEYS_MAX {
            biggest.truncate(BIG_KEYS_MAX - 1);
            let key = BigKey {
                name: KeyName::new(None, &record.key),
                partition,
                type_name: type_name(record.collection()),
                bytes,
            };
            biggest.insert(rank, key);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use std::sync::Arc;

    use mds_disk::FaultyDisk;
    use mds_storage::engine::memory::MemoryEngine;
    use mds_storage::pace::Unpaced;
    use mds_storage::store::{Store, StoreOptions};
    use mds_types::database::key_in;
    use mds_types::{Body, Collection, Epoch, Hlc, NodeId, Version};

    use super::*;

    fn record(key: Bytes, body: Body, expires_at_ms: Option<u64>) -> Record {
        let (hlc, node) = (Hlc(1), NodeId(1));
        Record {
            key,
            version: Version { hlc, node },
            epoch: Epoch(0),
            expires_at_ms,
            body,
        }
    }

    fn value(bytes: usize) -> Body {
        Body::Value(vec![0; bytes].into())
    }

    #[test]
    fn records_are_counted_by_database_and_the_biggest_keys_are_kept() {
        let options = StoreOptions {
            partition_count: 1,
            ..StoreOptions::default()
        };
        let (disk, engine) = (FaultyDisk::new(1), MemoryEngine::new());
        let mut store = Store::open(Arc::new(disk), Arc::new(engine), options).unwrap();
        // More than one page, with sizes in no order.
        let strings = (0..1_000).map(|n| {
            let key = key_in(2, format!("{n:03}").as_bytes());
            record(key, value(n * 7 % 1_000), None)
        });
        let page = Body::Collection(Collection::Page, vec![0; 4_000].into());
        let mut records: Vec<Record> = strings.collect();
        records.push(record(key_in(2, b"page"), page, None));
        let index = Body::Collection(Collection::Index, vec![0; 4_000].into());
        records.push(record(key_in(2, b"index"), index, None));
        let live_bytes: usize = records.iter().map(Record::encoded_len).sum();
        records.extend([
            record(key_in(2, b"deleted"), Body::Tombstone, None),
            record(key_in(2, b"expired"), value(5_000), Some(10)),
            record(Bytes::from("plain"), value(1), Some(11)),
            record(Bytes::from(LIBRARIES), value(9), None),
        ]);
        store.merge(&records).unwrap();

        let (mut inventory, mut read) = (Inventory::default(), 0);
        let on_page = |records| read += records;
        inventory
            .read(&store.reader(), PartitionId(0), 10, &Unpaced, on_page)
            .unwrap();
        assert_eq!(read, 1_006);
        let totals = &inventory.partitions[&PartitionId(0)];
        let two = totals[&Some(2)];
        assert_eq!((two.keys, two.bytes), (1_000, live_bytes as u64));
        assert!(two.tombstones == 2 && two.tombstone_bytes > 5_000);
        assert_eq!(totals[&None].keys, 1);
        let biggest = &inventory.big_keys[&Some(2)];
        let sizes: Vec<u64> = biggest.iter().map(|key| key.bytes).collect();
        assert_eq!(sizes, (907..1_007).rev().collect::<Vec<_>>());
        assert_eq!(biggest[0].name.start, b"857");
        assert_eq!(inventory.big_keys[&None].len(), 1);
    }
}
