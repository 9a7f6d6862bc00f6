//! What the store reports to eviction. The [`Inspector`](super::Inspector) computes the sizes.

use bytes::Bytes;
use mds_storage::store::StoreReader;
use mds_types::database::{DatabaseSet, prefix, slot_of_database};
use mds_types::{Hlc, Version};

/// What eviction needs to know of a key that exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyInfo {
    /// The version of its record.
    pub version: Version,
    /// The size of its record and its pages.
    pub bytes: u64,
    /// Its expiry, milliseconds since 1970.
    pub expires_at_ms: Option<u64>,
    /// Whether `TTL` reports one. A hash whose fields all expire has an expiry, but no TTL.
    pub has_ttl: bool,
}

/// A merge has created, overwritten or deleted a key of a cache.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CacheChange {
    /// The key.
    pub key: Bytes,
    /// The timestamp of the merged record.
    pub stamp: Hlc,
    /// What the key was before. None also if its record could not be read.
    pub old: Option<KeyInfo>,
    /// What it is now.
    pub new: Option<KeyInfo>,
}

/// Selects the databases whose changes the store reports.
///
/// It is also a barrier. The store returns `id` after it has reported every change that a reader
/// could see when the watch was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CacheWatch {
    /// It grows with each watch.
    pub id: u64,
    /// One bit for each database.
    pub databases: DatabaseSet,
}

impl CacheWatch {
    /// Only the store's writer may ask, so that no merge comes in between.
    pub(super) fn sizes(self, reader: &StoreReader) -> Vec<CacheSize> {
        let size_of = |database| {
            let totals = reader.totals(reader.partition_of(prefix(database))).ok()?;
            let totals = totals.get(&Some(database))?;
            Some(CacheSize {
                database,
                flushed: reader.flushed(slot_of_database(database)),
                bytes: totals.cache_bytes,
                volatile_bytes: totals.volatile_bytes,
            })
        };
        self.databases.iter().filter_map(size_of).collect()
    }
}

/// The size of a database, from the totals of the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CacheSize {
    /// The database.
    pub database: u8,
    /// Its last flush. Older keys are not included.
    pub flushed: Hlc,
    /// The sum of [`KeyInfo::bytes`] over its keys.
    pub bytes: u64,
    /// The sum over its keys with a TTL.
    pub volatile_bytes: u64,
}

/// Asks for the first keys in a range of a database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CacheQuery {
    /// The database.
    pub database: u8,
    /// The range starts after this key.
    pub after: Bytes,
    /// Its last key. None if it reaches the end of the database.
    pub until: Option<Bytes>,
    /// The page may leave out the keys without a TTL.
    pub is_volatile_only: bool,
}

/// The answer to a [`CacheQuery`]. It skips damaged records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CachePage {
    /// In key order, including those that have expired or were flushed.
    pub keys: Vec<(Bytes, KeyInfo)>,
    /// The last key that the page covers. None if it covers the whole range.
    pub end: Option<Bytes>,
    /// The records that were read for it, including tombstones and the pages of collections.
    pub records: u64,
    /// Their size.
    pub bytes: u64,
}
