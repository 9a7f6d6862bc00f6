//! The index of deadlines: the keys of a partition in the order in which they become garbage.
//!
//! It is a keyspace of the engine, with empty values:
//!
//! ```text
//! deadline 8, big-endian | key
//! ```
//!
//! **Invariants**
//!
//! 1. A flush removes the entry of each record that it replaces. So the index has one entry for
//!    each record with a deadline, however often that is renewed.
//! 2. An entry is only a hint, which a reader compares with the record. A torn flush or an
//!    unreadable record can leave a stale one. It goes with the next flush after a reader has met
//!    it.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use mds_types::{PartitionId, Record};

use super::{Describe, Shared, StoreError, StoreReader};
use crate::engine::RunItem;
use crate::keys::{ENGINE_KEY_PREFIX_BYTES, Keyspace, engine_key};

/// The memory of an entry beside its key, including what its flush needs.
const ENTRY_BYTES: usize = 112;

/// The stale entries that wait for a flush, and the bytes of their keys, at most.
const STALE_ENTRIES_MAX: usize = 4_096;
const STALE_BYTES_MAX: usize = 512 * 1024;

/// The keys that one page takes from the engine have so many bytes, and one key more at most.
const PAGE_KEY_BYTES_MAX: usize = 1024 * 1024;

/// A listing of the index takes so many entries at a time.
const LISTED_ENTRIES_MAX: usize = 4_096;

/// A page looks so far ahead for the next deadline. Renewals leave long ranges of removed entries,
/// which the engine has to read until it has compacted them.
const LOOKAHEAD_MS: u64 = 60_000;

/// A position in the index. The default precedes all entries.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Deadline {
    /// Milliseconds since 1970.
    pub at_ms: u64,
    /// The key.
    pub key: Bytes,
}

impl Deadline {
    fn first_at(at_ms: u64) -> Deadline {
        let key = Bytes::new();
        Deadline { at_ms, key }
    }

    pub(super) fn engine_key(&self, partition: PartitionId) -> Bytes {
        let key = [&self.at_ms.to_be_bytes(), &self.key[..]].concat();
        engine_key(partition, Keyspace::Deadlines, &key)
    }

    fn of_engine_key(key: &[u8]) -> Option<Deadline> {
        let (at_ms, key) = key.get(ENGINE_KEY_PREFIX_BYTES..)?.split_first_chunk()?;
        Some(Deadline {
            at_ms: u64::from_be_bytes(*at_ms),
            key: Bytes::copy_from_slice(key),
        })
    }

    pub(super) fn is_of(&self, describe: Describe, record: &Record) -> bool {
        describe(&record.key, &record.body, record.expires_at_ms).deadline_ms == Some(self.at_ms)
    }
}

pub(super) type IndexEntry = (PartitionId, Deadline);

/// What one memtable changes in the index. An entry that is both removed and added stays.
#[derive(Clone, Default)]
pub(super) struct IndexChanges {
    pub(super) added: BTreeSet<IndexEntry>,
    pub(super) removed: Vec<IndexEntry>,
}

impl IndexChanges {
    pub(super) fn bytes(&self) -> usize {
        (self.added.len() + self.removed.len()) * ENTRY_BYTES
    }
}

/// Entries that readers have found without their record.
#[derive(Default)]
pub(in crate::store) struct StaleEntries {
    entries: Vec<IndexEntry>,
    bytes: usize,
}

impl StaleEntries {
    fn offer(&mut self, partition: PartitionId, deadline: Deadline) {
        if self.entries.len() < STALE_ENTRIES_MAX && self.bytes < STALE_BYTES_MAX {
            // The key may share the memory of a memtable.
            let key = Bytes::copy_from_slice(&deadline.key);
            self.bytes += key.len();
            self.entries.push((partition, Deadline { key, ..deadline }));
        }
    }
}

/// The part of a flush that belongs to the index.
#[derive(Default)]
pub(in crate::store) struct IndexRun {
    pub(super) changes: Arc<IndexChanges>,
    pub(super) stale: Vec<IndexEntry>,
}

impl IndexRun {
    /// Merges it into a sorted run of records.
    pub(in crate::store) fn merged_with(
        &self,
        records: impl Iterator<Item = RunItem>,
    ) -> impl Iterator<Item = RunItem> {
        let added = self.changes.added.iter().map(|entry| (entry, true));
        let removed = self.changes.removed.iter().chain(&self.stale);
        let mut entries: Vec<_> = added.chain(removed.map(|entry| (entry, false))).collect();
        // The sort is stable, so an addition wins.
        entries.sort_by_key(|(entry, _)| *entry);
        entries.dedup_by_key(|(entry, _)| *entry);
        let item = |((partition, deadline), is_added): (&IndexEntry, bool)| {
            (deadline.engine_key(*partition), is_added.then(Bytes::new))
        };
        let mut entries = entries.into_iter().map(item).peekable();
        let mut records = records.peekable();
        std::iter::from_fn(move || {
            let is_next = |entry: &RunItem| records.peek().is_none_or(|item| entry.0 < item.0);
            entries.next_if(is_next).or_else(|| records.next())
        })
    }
}

impl Shared {
    /// The caller holds the flusher's lock, so the engine does not change.
    pub(super) fn index_run(&self, describe: Describe, segment: u64) -> IndexRun {
        let mut stale = std::mem::take(&mut *self.stale_deadlines.lock()).entries;
        stale.retain(|(_, deadline)| {
            let record = self.get_from_engine(&deadline.key);
            record
                .is_ok_and(|record| record.is_none_or(|record| !deadline.is_of(describe, &record)))
        });
        let tables = self.tables.read();
        let changes = tables.summary.changes.get(&segment);
        let changes = changes
            .map(|changes| changes.index.clone())
            .unwrap_or_default();
        IndexRun { changes, stale }
    }
}

/// Records whose deadline has come.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DuePage {
    /// In the order of their deadlines. Damaged records are skipped.
    pub records: Vec<Record>,
    /// No further deadline precedes this position. `None` if the partition has none at all.
    pub next: Option<Deadline>,
}

impl StoreReader {
    /// The records with a deadline from `from` up to and including `until_ms`. A page ends after
    /// `limit` entries, or with the record that reaches `bytes_max`. `None` if the partition has no
    /// index yet.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn due_page(
        &self,
        partition: PartitionId,
        (from, until_ms): (&Deadline, u64),
        (limit, bytes_max): (usize, usize),
    ) -> Result<Option<DuePage>, StoreError> {
        let mut page = DuePage::default();
        let totals = self.totals(partition);
        if totals.is_ok_and(|all| all.values().all(|totals| totals.deadlines == 0)) {
            return Ok(Some(page));
        }
        let is_indexed = || self.has_deadline_index(partition);
        let Some(describe) = self.shared.options.describe.filter(|_| is_indexed()) else {
            return Ok(None);
        };
        let mut deadlines = self.deadlines(partition, from, until_ms, limit.max(1))?;
        let mut bytes = 0;
        while deadlines.len() > 1
            && bytes < bytes_max.max(1)
            && let Some(deadline) = deadlines.pop_first()
        {
            match self.get(&deadline.key) {
                Ok(Some(record)) if deadline.is_of(describe, &record) => {
                    bytes += record.encoded_len();
                    page.records.push(record);
                }
                // The flush of that memtable removes the entry.
                Ok(_) if self.shared.tables.read().get(&deadline.key).is_some() => {}
                Ok(_) => (self.shared.stale_deadlines.lock()).offer(partition, deadline),
                Err(error) if error.is_damage() => {}
                Err(error) => return Err(error),
            }
        }
        page.next = deadlines.pop_first().map(|next| Deadline {
            key: Bytes::copy_from_slice(&next.key),
            ..next
        });
        // Below feature level 15, a flush may have dropped entries meanwhile.
        Ok(is_indexed().then_some(page))
    }

    /// The first `limit` keys in a range that have a deadline, in key order. Some may have lost it
    /// since. It reads the partition's whole index, but no record. `None` if there is no index yet.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn keys_with_deadlines(
        &self,
        partition: PartitionId,
        is_in_range: impl Fn(&Bytes) -> bool,
        limit: usize,
    ) -> Result<Option<BTreeSet<Bytes>>, StoreError> {
        let mut keys = BTreeSet::new();
        let mut from = Deadline::default();
        while from.at_ms < u64::MAX && self.has_deadline_index(partition) {
            let mut entries = self.deadlines(partition, &from, u64::MAX, LISTED_ENTRIES_MAX)?;
            from = entries.pop_last().unwrap_or(Deadline::first_at(u64::MAX));
            for entry in entries.iter().filter(|entry| is_in_range(&entry.key)) {
                // The key may share the memory of a memtable.
                keys.insert(Bytes::copy_from_slice(&entry.key));
                if keys.len() > limit {
                    keys.pop_last();
                }
            }
        }
        Ok(self.has_deadline_index(partition).then_some(keys))
    }

    fn has_deadline_index(&self, partition: PartitionId) -> bool {
        let checkpoint = &self.shared.tables.read().summary.checkpoint;
        self.shared.options.describe.is_some() && !checkpoint.unindexed.contains(&partition)
    }

    /// Up to `limit` consecutive entries from `from` up to `until_ms`, followed by the position
    /// at which the index continues.
    pub(super) fn deadlines(
        &self,
        partition: PartitionId,
        from: &Deadline,
        until_ms: u64,
        limit: usize,
    ) -> Result<BTreeSet<Deadline>, StoreError> {
        let mut end = Deadline::first_at(until_ms.max(from.at_ms).saturating_add(LOOKAHEAD_MS));
        let mut found = BTreeSet::new();
        // Memtables first: what is flushed meanwhile is then seen twice, and not never.
        for changes in self.shared.tables.read().summary.changes.values() {
            let added = changes.index.added.range((partition, from.clone())..);
            let added = added.take_while(|entry| entry.0 == partition && entry.1 < end);
            found.extend(
                added
                    .take(limit.saturating_add(1))
                    .map(|entry| entry.1.clone()),
            );
        }
        let first_later = found.iter().find(|entry| entry.at_ms > until_ms);
        if let Some(first) = first_later.or(found.iter().nth(limit)) {
            end = first.clone();
        }
        let range = [from, &end].map(|bound| bound.engine_key(partition));
        let mut count = 0;
        let mut bytes = 0;
        let engine = self.shared.readable_engine()?;
        let visited = engine.visit_keys(&range[0], &range[1], &mut |key| {
            let Some(deadline) = Deadline::of_engine_key(key) else {
                return true;
            };
            if deadline.at_ms > until_ms || count == limit || bytes >= PAGE_KEY_BYTES_MAX {
                end = deadline;
                return false;
            }
            found.insert(deadline);
            count += 1;
            bytes += key.len();
            true
        });
        self.shared.noting_damage(Some(partition), visited)?;
        found.retain(|entry| *entry < end);
        found.insert(end);
        Ok(found.into_iter().take(limit.saturating_add(1)).collect())
    }
}
