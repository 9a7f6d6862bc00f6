//! What eviction learns from the local replica: how merges change the keys of caches, and pages of
//! these keys without their values.

use bytes::Bytes;
use mds_commands::bytes_in_pages;
use mds_protocol::sequence::is_key;
use mds_storage::store::{Previous, StoreError, StoreReader};
use mds_types::database::{database_of, prefix};
use mds_types::{Hlc, Kind, Record, Version};

use super::PAGE_BYTES_MAX;

/// A page ends when it has this many keys, or when this many records or bytes were read for it.
const PAGE_KEYS: usize = 4_096;
const PAGE_RECORDS: u64 = 32 * 1024;
const PAGE_BYTES: u64 = 4 * 1024 * 1024;

/// Records that are read from the store at a time.
const READ_RECORDS: usize = 1_024;

/// What eviction needs to know of a key that exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyInfo {
    /// The version of its record.
    pub version: Version,
    /// The size of its record and its pages.
    pub bytes: u64,
    /// Its expiry, milliseconds since 1970.
    pub expires_at_ms: Option<u64>,
}

impl KeyInfo {
    /// `None` for a tombstone or a page.
    fn of(record: &Record) -> Option<KeyInfo> {
        is_key(record).then(|| KeyInfo {
            version: record.version,
            bytes: (record.encoded_len() + bytes_in_pages(&record.body)) as u64,
            expires_at_ms: record.expires_at_ms,
        })
    }

    fn of_previous(previous: &Previous) -> Option<KeyInfo> {
        let record = previous.collectable.as_ref();
        record.is_none_or(is_key).then(|| KeyInfo {
            version: previous.version,
            bytes: (previous.bytes + record.map_or(0, |it| bytes_in_pages(&it.body))) as u64,
            expires_at_ms: record.and_then(|it| it.expires_at_ms),
        })
    }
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
    pub databases: u16,
}

impl CacheWatch {
    /// The change to report when `new` has replaced `old`, if any.
    pub(super) fn change(self, old: Option<&Previous>, new: &Record) -> Option<CacheChange> {
        if self.databases == 0 || self.databases & (1 << database_of(&new.key)?) == 0 {
            return None;
        }
        // A record that could not be read is not reported, so a tombstone may have deleted one.
        let may_delete = old.is_none() && new.kind() == Kind::Tombstone;
        let (old, info) = (old.and_then(KeyInfo::of_previous), KeyInfo::of(new));
        (old.is_some() || info.is_some() || may_delete).then(|| CacheChange {
            key: new.key.clone(),
            stamp: new.version.hlc,
            old,
            new: info,
        })
    }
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

pub(super) fn answer(reader: &StoreReader, query: &CacheQuery) -> Result<CachePage, StoreError> {
    let prefix = prefix(query.database);
    let is_beyond = |key: &Bytes| match &query.until {
        Some(until) => key > until,
        None => key[..] > prefix[..] && !key.starts_with(&prefix),
    };
    let (partition, limits) = (reader.partition_of(&prefix), (READ_RECORDS, PAGE_BYTES_MAX));
    let (mut page, mut after) = (CachePage::default(), query.after.clone());
    while page.keys.len() < PAGE_KEYS && page.records < PAGE_RECORDS && page.bytes < PAGE_BYTES {
        let (records, has_more) = reader.readable_page(partition, Some(&after), limits)?;
        for record in &records {
            if is_beyond(&record.key) {
                return Ok(page);
            }
            page.records += 1;
            page.bytes += record.encoded_len() as u64;
            let info = KeyInfo::of(record).filter(|_| record.key.starts_with(&prefix));
            // A record's key shares the memory of its value.
            page.keys
                .extend(info.map(|info| (Bytes::copy_from_slice(&record.key), info)));
        }
        match records.last() {
            Some(last) if has_more && query.until.as_ref() != Some(&last.key) => {
                after = Bytes::copy_from_slice(&last.key);
            }
            _ => return Ok(page),
        }
    }
    page.end = Some(after);
    Ok(page)
}
