//! What eviction learns from the local replica: how merges change the keys of caches, and pages of
//! these keys without their values.

use bytes::Bytes;
use mds_commands::{bytes_in_pages, key_expiry};
use mds_protocol::sequence::is_key_or_index;
use mds_storage::store::{Previous, StoreError, StoreReader};
use mds_types::database::{database_of, prefix};
use mds_types::{Kind, Record, planted};

use super::{CacheChange, CachePage, CacheQuery, CacheWatch, KeyInfo, PAGE_BYTES_MAX};

/// A page ends when it has this many keys, or when this many records or bytes were read for it.
const PAGE_KEYS: usize = 4_096;
const PAGE_RECORDS: u64 = 32 * 1024;
const PAGE_BYTES: u64 = 4 * 1024 * 1024;

/// Records that are read from the store at a time.
const READ_RECORDS: usize = 1_024;

fn has_ttl(record: &Record) -> bool {
    let expiry = key_expiry(&record.body, record.expires_at_ms);
    planted!(FieldExpiryEvicts => record.expires_at_ms, else expiry).is_some()
}

/// `None` for a tombstone or a page.
fn info_of(record: &Record) -> Option<KeyInfo> {
    is_key_or_index(record).then(|| KeyInfo {
        version: record.version,
        bytes: (record.encoded_len() + bytes_in_pages(&record.body)) as u64,
        expires_at_ms: record.expires_at_ms,
        has_ttl: has_ttl(record),
    })
}

fn info_of_previous(previous: &Previous) -> Option<KeyInfo> {
    let record = previous.collectable.as_ref();
    record.is_none_or(is_key_or_index).then(|| KeyInfo {
        version: previous.version,
        bytes: (previous.bytes + record.map_or(0, |it| bytes_in_pages(&it.body))) as u64,
        expires_at_ms: record.and_then(|it| it.expires_at_ms),
        has_ttl: record.is_some_and(has_ttl),
    })
}

/// The change to report when `new` has replaced `old`, if any.
pub(super) fn change(
    watch: CacheWatch,
    old: Option<&Previous>,
    new: &Record,
) -> Option<CacheChange> {
    if watch.databases == 0 || watch.databases & (1 << database_of(&new.key)?) == 0 {
        return None;
    }
    // A record that could not be read is not reported, so a tombstone may have deleted one.
    let may_delete = old.is_none() && new.kind() == Kind::Tombstone;
    let (old, info) = (old.and_then(info_of_previous), info_of(new));
    (old.is_some() || info.is_some() || may_delete).then(|| CacheChange {
        key: new.key.clone(),
        stamp: new.version.hlc,
        old,
        new: info,
    })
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
            let info = info_of(record).filter(|_| record.key.starts_with(&prefix));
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
