//! Derives the number of keys from the totals of the store.
//!
//! The store lacks the last batches, and merges them while a run reads it. So each key that those
//! batches or the run have written is taken out of the totals, and added as it is now.
//!
//! **Invariant**: the totals are used only if these keys had the same records before and after
//! they were read. Versions never fall, so the records were the same in between.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_protocol::sequence::{is_flushed, is_key};
use mds_storage::store::{Deadline, StoreError, StoreReader};
use mds_types::database::prefix;
use mds_types::{Record, Version};

use super::{Known, SCAN_STEP_BYTES, SMALL_KEYS, Source};
use crate::sequencer::first_batch::{expired_before_ms, has_expired_before};

/// The store gets no new batch during a run, so its records soon stop changing.
const ATTEMPTS_MAX: usize = 8;

/// The newest record of each key that the store may not have merged yet.
type Unmerged<'a> = BTreeMap<&'a Bytes, &'a Record>;

impl Source {
    /// `None` if the store has no totals now, or has not merged the last flush.
    pub(in crate::sequencer) fn keys_from_totals(&self) -> Result<Option<u64>, StoreError> {
        let (Some(store), Some(worker)) = (&self.store, &self.worker) else {
            return Ok(None);
        };
        let known = self.known.borrow();
        worker.switched(|| derive(store, self.database, &known))
    }
}

fn derive(store: &StoreReader, database: u8, known: &Known) -> Result<Option<u64>, StoreError> {
    let written = (known.overlay.written_after(&[]).flatten()).chain(known.writes.records());
    let mut unmerged = Unmerged::new();
    unmerged.extend(written.map(|record| (&record.key, record)));
    let current = unmerged.values().filter(|record| known.is_counted(record));
    let current = current.count() as u64;

    let mut before = stored_keys(store, &unmerged, known)?;
    for _ in 0..ATTEMPTS_MAX {
        let Ok(totals) = store.totals_since(database, known.flushed) else {
            return Ok(None);
        };
        let after = stored_keys(store, &unmerged, known)?;
        if after == before {
            let replaced = after.iter().flatten().filter(|stored| stored.is_in_totals);
            let replaced = replaced.count() as u64;
            let expired = expired_before_first_batch(store, database, &unmerged, known)?;
            return Ok((totals.keys + current).checked_sub(replaced + expired));
        }
        before = after;
    }
    Ok(None)
}

/// What the store has of a key.
#[derive(PartialEq, Eq)]
struct Stored {
    version: Version,
    is_in_totals: bool,
}

fn stored_keys(
    store: &StoreReader,
    unmerged: &Unmerged<'_>,
    known: &Known,
) -> Result<Vec<Option<Stored>>, StoreError> {
    let stored = |record: Record| Stored {
        version: record.version,
        is_in_totals: is_in_totals(&record, known),
    };
    let read = |key: &&Bytes| Ok(store.get(key)?.map(stored));
    unmerged.keys().map(read).collect()
}

fn is_in_totals(record: &Record, known: &Known) -> bool {
    is_key(record) && !is_flushed(record, known.flushed)
}

/// The other keys that the totals include and the number does not. See [`has_expired_before`].
fn expired_before_first_batch(
    store: &StoreReader,
    database: u8,
    unmerged: &Unmerged<'_>,
    known: &Known,
) -> Result<u64, StoreError> {
    let prefix = prefix(database);
    let partition = store.partition_of(prefix);
    let until_ms = expired_before_ms(known.legacy_stamp);
    let is_meant = |record: &&Record| {
        record.key.starts_with(prefix)
            && !unmerged.contains_key(&record.key)
            && is_in_totals(record, known)
            && has_expired_before(known.legacy_stamp, record)
    };
    let mut keys = 0;
    let mut next = Some(Deadline::default());
    while let Some(from) = next.filter(|from| from.at_ms < until_ms) {
        let page = store.due_page(partition, (&from, until_ms), (SMALL_KEYS, SCAN_STEP_BYTES))?;
        let page = page.unwrap_or_default();
        keys += page.records.iter().filter(is_meant).count() as u64;
        next = page.next;
    }
    Ok(keys)
}
