//! What eviction learns from the local replica: how merges change the keys of caches, and pages of
//! these keys without their values.

use bytes::Bytes;
use mds_commands::{bytes_in_pages, key_expiry};
use mds_protocol::sequence::is_key_or_index;
use mds_storage::store::{Previous, StoreError, StoreReader, Totals};
use mds_types::database::{database_of, prefix};
use mds_types::{Kind, Record, planted};

use super::{CacheChange, CachePage, CacheQuery, CacheWatch, KeyInfo, PAGE_BYTES_MAX};

/// A page ends when it has this many keys, or when this many records or bytes were read for it.
const PAGE_KEYS: usize = 4_096;
const PAGE_RECORDS: u64 = 32 * 1024;
const PAGE_BYTES: u64 = 4 * 1024 * 1024;

/// Records that are read from the store at a time.
const READ_RECORDS: usize = 1_024;

/// In the time that a scan takes for one record, so many entries of the deadline index are read.
const ENTRIES_PER_RECORD: u64 = 4;

/// In that time it also passes over so many bytes of values.
const BYTES_PER_RECORD: u64 = 1_024;

/// A lookup takes as long as a scan of so many records.
const RECORDS_PER_LOOKUP: u64 = 8;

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
    if watch.databases.is_empty() || !watch.databases.contains(database_of(&new.key)?) {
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
    let partition = reader.partition_of(prefix(query.database));
    let totals = reader.totals(partition).ok();
    let totals = totals.and_then(|totals| totals.get(&Some(query.database)).copied());
    if query.is_volatile_only
        && totals.is_some_and(|totals| are_deadlines_rare(&totals))
        && let Some(page) = page_of_deadlines(reader, query)?
    {
        return Ok(page);
    }
    scan_page(reader, query)
}

/// Whether a page of keys with a TTL costs less through the index of deadlines than by a scan.
fn are_deadlines_rare(totals: &Totals) -> bool {
    let records = totals.live_records + totals.flushed_records + totals.tombstones;
    let skipped_bytes = totals.bytes().saturating_sub(totals.volatile_bytes);
    let records = records + skipped_bytes / BYTES_PER_RECORD;
    let wanted = totals.deadlines.min(PAGE_KEYS as u64);
    let scanned = records.saturating_mul(wanted.max(1)) / totals.deadlines.max(1);
    totals.deadlines / ENTRIES_PER_RECORD + wanted * RECORDS_PER_LOOKUP < scanned
}

/// `None` if the store has no index of deadlines.
fn page_of_deadlines(
    reader: &StoreReader,
    query: &CacheQuery,
) -> Result<Option<CachePage>, StoreError> {
    let prefix = prefix(query.database);
    let is_in_range = |key: &Bytes| {
        let is_before_end = query.until.as_ref().is_none_or(|until| key <= until);
        key.starts_with(prefix) && *key > query.after && is_before_end
    };
    let partition = reader.partition_of(prefix);
    let Some(keys) = reader.keys_with_deadlines(partition, is_in_range, PAGE_KEYS)? else {
        return Ok(None);
    };
    let mut page = CachePage::default();
    for key in keys {
        let record = match reader.get(&key) {
            Err(error) if error.is_damage() => None,
            record => record?,
        };
        page.records += 1;
        page.bytes += record.as_ref().map_or(0, Record::encoded_len) as u64;
        let info = record.as_ref().and_then(info_of);
        page.keys.extend(info.map(|info| (key.clone(), info)));
        if page.records == PAGE_KEYS as u64 || page.bytes >= PAGE_BYTES {
            page.end = Some(key).filter(|key| query.until.as_ref() != Some(key));
            break;
        }
    }
    Ok(Some(page))
}

fn scan_page(reader: &StoreReader, query: &CacheQuery) -> Result<CachePage, StoreError> {
    let prefix = prefix(query.database);
    let is_beyond = |key: &Bytes| match &query.until {
        Some(until) => key > until,
        None => key[..] > prefix[..] && !key.starts_with(prefix),
    };
    let partition = reader.partition_of(prefix);
    let limits = (READ_RECORDS, PAGE_BYTES_MAX);
    let (mut page, mut after) = (CachePage::default(), query.after.clone());
    while page.keys.len() < PAGE_KEYS && page.records < PAGE_RECORDS && page.bytes < PAGE_BYTES {
        let (records, has_more) = reader.readable_page(partition, Some(&after), limits)?;
        for record in &records {
            if is_beyond(&record.key) {
                return Ok(page);
            }
            page.records += 1;
            page.bytes += record.encoded_len() as u64;
            let info = info_of(record).filter(|_| record.key.starts_with(prefix));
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
