//! The flushes of the databases in a partition, as one or several replicas know them.

use bytes::Bytes;
use mds_protocol::sequence::is_flushed;
use mds_storage::store::StoreReader;
use mds_types::database::{DatabaseCount, database_of, databases_in, slot_of_database};
use mds_types::{Hlc, PartitionId, Record};

/// The timestamp of the last flush of each database, by its number. Trailing zeros are left out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Flushes(Vec<u64>);

impl Flushes {
    /// Those that a replica knows to be committed.
    pub fn in_partition(reader: &StoreReader, partition: PartitionId) -> Flushes {
        let mut flushes = Flushes::default();
        for database in databases_in(partition, reader.partition_count()) {
            flushes.add(database, reader.flushed(slot_of_database(database)));
        }
        flushes
    }

    /// Adds a flush, unless a later one of its database is known.
    pub fn add(&mut self, database: u8, Hlc(flushed): Hlc) {
        let index = usize::from(database);
        if flushed > self.0.get(index).copied().unwrap_or(0) {
            self.0.resize(self.0.len().max(index + 1), 0);
            self.0[index] = flushed;
        }
    }

    /// Adds what another replica knows.
    pub fn merge(&mut self, other: &Flushes) {
        for (database, flushed) in DatabaseCount::MAX.all().zip(&other.0) {
            self.add(database, Hlc(*flushed));
        }
    }

    /// Whether one of them has deleted this record.
    pub fn hide(&self, record: &Record) -> bool {
        let flushed = || self.0.get(usize::from(database_of(&record.key)?));
        !self.0.is_empty() && flushed().is_some_and(|it| is_flushed(record, Hlc(*it)))
    }

    /// The value of a record, unless it is deleted, expired or flushed.
    pub fn live_value<'a>(&self, record: &'a Record, wall_ms: u64) -> Option<&'a Bytes> {
        record.visible_value(wall_ms).filter(|_| !self.hide(record))
    }

    /// Whether clients see a record as a key: it has a live value, and is no page of a collection.
    pub fn is_visible_key(&self, record: &Record, wall_ms: u64) -> bool {
        record.is_visible_key(wall_ms) && !self.hide(record)
    }

    /// The form on the wire.
    pub fn to_wire(&self) -> Vec<u64> {
        self.0.clone()
    }

    /// Reads the form on the wire.
    pub fn from_wire(flushed: Vec<u64>) -> Flushes {
        Flushes(flushed)
    }
}
