//! The records that have expired and are not deleted yet, which counts for clients leave out.
//!
//! The index of deadlines names the candidates. Only a record can tell its size, and whether the
//! key or just a field has expired. So the due part of the index is divided into [`Span`]s, each
//! with the sums of its records and a fingerprint of its entries.
//!
//! **Invariants**
//!
//! 1. A call reads the due entries, and the records of those spans that are new or have changed.
//! 2. The spans of all partitions take about [`MEMORY_BYTES_MAX`] at most. Beyond that, neighbours
//!    are merged, which reads nothing.
//! 3. The numbers of keys are exact unless an expired key is written or deleted during the call. An
//!    expired record that is replaced by one with the same expiry may keep its former size.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use mds_types::{Census, Hlc, PartitionId, Record};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::totals::{Group, Share, Sign, Tallies};
use super::{Deadline, Describe, Facts, NoTotals, StoreError, StoreReader, Totals, flushed};
use crate::pace::Pace;

const MEMORY_BYTES_MAX: usize = 4 * 1024 * 1024;
const PARTITION_BYTES_MAX: usize = 64 * 1024;

/// The entries of a span that has not been merged, at most.
const SPAN_ENTRIES: usize = 16;

/// The entries that are read from the index at a time.
const PAGE_ENTRIES: usize = 256;

/// The records that are read at a time from a partition without totals.
const PAGE_RECORDS: usize = 512;
const PAGE_BYTES: usize = 1024 * 1024;

/// A count of up to one page is repeated if the totals change meanwhile, so often at most.
const RETRIES_MAX: usize = 3;

/// A keyspace as clients see it at one time. Sizes are uncompressed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    /// The keys that have not expired.
    pub census: Census,
    /// The size of their records, of the pages of long collections, and of search indexes.
    pub live_bytes: u64,
    /// What they count against a size limit: see [`Totals::cache_bytes`].
    pub cache_bytes: u64,
    /// The part of `cache_bytes` that belongs to keys with a TTL.
    pub volatile_bytes: u64,
    /// Tombstones, and expired and flushed records.
    pub dead_records: u64,
    /// The size of the dead records.
    pub dead_bytes: u64,
}

impl Usage {
    fn new(totals: &Totals, expired: Expired, now_ms: u64) -> Usage {
        let expired_keys = expired.keys.min(totals.expiring);
        let expiring = totals.expiring - expired_keys;
        let expiry_sum_ms = totals.expiry_sum_ms.wrapping_sub(expired.expiry_sum_ms);
        let left_ms = expiry_sum_ms.wrapping_sub(expiring.wrapping_mul(now_ms));
        Usage {
            census: Census {
                keys: totals.keys.saturating_sub(expired_keys),
                expiring,
                left_ms: left_ms.cast_signed().max(0).cast_unsigned(),
            },
            live_bytes: totals.live_bytes.saturating_sub(expired.bytes) + totals.page_bytes,
            cache_bytes: totals.cache_bytes.saturating_sub(expired.cache_bytes),
            volatile_bytes: totals.volatile_bytes.saturating_sub(expired.volatile_bytes),
            dead_records: totals.tombstones + totals.flushed_records + expired_keys,
            dead_bytes: totals.tombstone_bytes + totals.flushed_bytes + expired.bytes,
        }
    }
}

/// The part of [`Totals`] that belongs to expired keys.
#[derive(Clone, Copy, Default)]
struct Expired {
    keys: u64,
    expiry_sum_ms: u64,
    bytes: u64,
    cache_bytes: u64,
    volatile_bytes: u64,
}

impl Expired {
    /// These totals have only expired keys.
    fn of(totals: &Totals) -> Expired {
        Expired {
            keys: totals.keys,
            expiry_sum_ms: totals.expiry_sum_ms,
            bytes: totals.live_bytes,
            cache_bytes: totals.cache_bytes,
            volatile_bytes: totals.volatile_bytes,
        }
    }

    fn plus(self, other: Expired) -> Expired {
        Expired {
            keys: self.keys + other.keys,
            expiry_sum_ms: self.expiry_sum_ms.wrapping_add(other.expiry_sum_ms),
            bytes: self.bytes + other.bytes,
            cache_bytes: self.cache_bytes + other.cache_bytes,
            volatile_bytes: self.volatile_bytes + other.volatile_bytes,
        }
    }
}

/// The entries of the index after the previous span, up to and including `last`.
#[derive(Clone)]
struct Span {
    last: Deadline,
    entries: usize,
    /// The sum of [`DueEntry::fingerprint`], modulo 2^64.
    fingerprint: u64,
    /// By database.
    sums: Vec<(Option<u8>, Expired)>,
    /// The times at which exactly these keys are expired.
    valid_ms: Range<u64>,
    /// The span is valid until the memtable of this segment is flushed. A hash with an expired
    /// field can get another TTL and keep its entry, and a flush hides that from the fingerprint.
    valid_to_segment: u64,
}

impl Span {
    fn empty() -> Span {
        Span {
            last: Deadline::default(),
            entries: 0,
            fingerprint: 0,
            sums: Vec::new(),
            valid_ms: 0..u64::MAX,
            valid_to_segment: u64::MAX,
        }
    }

    fn add(&mut self, database: Option<u8>, expired: Expired) {
        if let Some((_, sum)) = self.sums.iter_mut().find(|(other, _)| *other == database) {
            *sum = sum.plus(expired);
        } else {
            self.sums.reserve_exact(1);
            self.sums.push((database, expired));
        }
    }

    fn restrict_to(&mut self, times_ms: Range<u64>) {
        self.valid_ms.start = self.valid_ms.start.max(times_ms.start);
        self.valid_ms.end = self.valid_ms.end.min(times_ms.end);
    }

    fn append(&mut self, next: Span) {
        self.last = next.last;
        self.entries += next.entries;
        self.fingerprint = self.fingerprint.wrapping_add(next.fingerprint);
        self.restrict_to(next.valid_ms);
        self.valid_to_segment = self.valid_to_segment.min(next.valid_to_segment);
        for (database, expired) in next.sums {
            self.add(database, expired);
        }
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Span>() + self.last.key.len() + size_of_val(&self.sums[..])
    }
}

/// The due part of one partition's index, as a count has found it.
#[derive(Default)]
pub(in crate::store) struct Spans {
    /// The last `FLUSHDB` of each keyspace. The totals exclude older keys, and so do the spans.
    flushes: BTreeMap<Option<u8>, Hlc>,
    list: Vec<Span>,
}

impl Spans {
    fn push(&mut self, span: Span, bytes_max: usize) {
        self.list.push(span);
        while self.memory_bytes() > bytes_max {
            let pair_entries = |at: &usize| self.list[at - 1].entries + self.list[*at].entries;
            let Some(second) = (1..self.list.len()).min_by_key(pair_entries) else {
                return;
            };
            let span = self.list.remove(second);
            self.list[second - 1].append(span);
        }
    }

    pub(in crate::store) fn memory_bytes(&self) -> usize {
        self.list.iter().map(Span::memory_bytes).sum()
    }

    fn entries(&self) -> usize {
        self.list.iter().map(|span| span.entries).sum()
    }

    fn sum(&self, database: Option<u8>) -> Expired {
        let sums = self.list.iter().flat_map(|span| &span.sums);
        sums.filter(|(other, _)| *other == database)
            .fold(Expired::default(), |sum, (_, part)| sum.plus(*part))
    }
}

#[derive(Clone)]
struct DueEntry {
    deadline: Deadline,
    /// A hash of the entry, and of what the memtables hold of its key.
    fingerprint: u64,
}

/// A position among the due entries. Its clones share the page.
#[derive(Clone, Default)]
struct Cursor {
    page: Arc<[DueEntry]>,
    taken: usize,
    next_page: Deadline,
}

/// One count of a partition's expired keys.
struct Count<'a> {
    reader: &'a StoreReader,
    pace: &'a dyn Pace,
    describe: Describe,
    partition: PartitionId,
    now_ms: u64,
    /// The segment of the oldest memtable.
    segment: u64,
    cursor: Cursor,
    spans: Spans,
}

impl Count<'_> {
    fn run(mut self, known: &Spans) -> Result<Spans, StoreError> {
        if known.flushes == self.spans.flushes {
            for span in &known.list {
                let start = self.cursor.clone();
                if self.is_unchanged(span)? {
                    self.keep(span.clone());
                } else {
                    self.cursor = start;
                    self.read_records(Some(&span.last))?;
                }
            }
        }
        self.read_records(None)?;
        self.spans.list.shrink_to_fit();
        Ok(self.spans)
    }

    /// Moves the cursor past the span.
    fn is_unchanged(&mut self, span: &Span) -> Result<bool, StoreError> {
        let mut fingerprint = 0u64;
        while let Some(entry) = self.next_entry(Some(&span.last))? {
            fingerprint = fingerprint.wrapping_add(entry.fingerprint);
        }
        Ok(fingerprint == span.fingerprint
            && span.valid_ms.contains(&self.now_ms)
            && self.segment <= span.valid_to_segment)
    }

    fn keep(&mut self, span: Span) {
        let share = MEMORY_BYTES_MAX / usize::from(self.reader.shared.options.partition_count);
        self.spans.push(span, share.min(PARTITION_BYTES_MAX));
    }

    /// Makes new spans of the entries up to and including `last`.
    fn read_records(&mut self, last: Option<&Deadline>) -> Result<(), StoreError> {
        loop {
            let mut span = Span::empty();
            while span.entries < SPAN_ENTRIES
                && let Some(entry) = self.next_entry(last)?
            {
                let record = match self.reader.get_uncached(&entry.deadline.key) {
                    Err(error) if error.is_damage() => None,
                    record => record?,
                };
                self.extend(&mut span, entry, record);
            }
            if span.entries == 0 {
                return Ok(());
            }
            // The key may share the memory of a memtable.
            span.last.key = Bytes::copy_from_slice(&span.last.key);
            self.keep(span);
        }
    }

    fn extend(&self, span: &mut Span, entry: DueEntry, record: Option<Record>) {
        let database = Group::of(self.partition, &entry.deadline.key).database();
        let flushed = self.spans.flushes.get(&database).copied().unwrap_or(Hlc(0));
        let totals = record
            .filter(|record| record.version.hlc >= flushed)
            .filter(|record| entry.deadline.is_of(self.describe, record))
            .map(|record| Share::of(self.describe, self.partition, &record).totals)
            .unwrap_or_default();
        let expiry_ms = (totals.expiring > 0).then_some(totals.expiry_sum_ms);
        match expiry_ms {
            Some(expiry_ms) if expiry_ms <= self.now_ms => {
                span.add(database, Expired::of(&totals));
                span.restrict_to(expiry_ms..u64::MAX);
            }
            Some(expiry_ms) => span.restrict_to(0..expiry_ms),
            None => {}
        }
        if expiry_ms != Some(entry.deadline.at_ms) {
            span.valid_to_segment = self.segment;
        }
        span.entries += 1;
        span.fingerprint = span.fingerprint.wrapping_add(entry.fingerprint);
        span.last = entry.deadline;
    }

    /// The next due entry, unless it lies beyond `last`.
    fn next_entry(&mut self, last: Option<&Deadline>) -> Result<Option<DueEntry>, StoreError> {
        if self.cursor.taken == self.cursor.page.len() && self.cursor.next_page.at_ms <= self.now_ms
        {
            self.read_page()?;
        }
        let next = self.cursor.page.get(self.cursor.taken);
        let next = next.filter(|entry| last.is_none_or(|last| entry.deadline <= *last));
        self.cursor.taken += usize::from(next.is_some());
        Ok(next.cloned())
    }

    fn read_page(&mut self) -> Result<(), StoreError> {
        self.pace.step();
        let reader = self.reader;
        let from = &self.cursor.next_page;
        let mut deadlines = reader.deadlines(self.partition, from, self.now_ms, PAGE_ENTRIES)?;
        let next_page = deadlines.pop_last().unwrap_or_default();
        let tables = reader.shared.tables.read();
        let due_entry = |deadline: Deadline| {
            let mut fingerprint = xxh3_64_with_seed(&deadline.key, deadline.at_ms);
            if let Some(entry) = tables.get(&deadline.key) {
                let state = [entry.version.hlc.0, entry.version.node.0, entry.gone.into()];
                let state = state.map(u64::to_le_bytes);
                fingerprint = xxh3_64_with_seed(state.as_flattened(), fingerprint);
            }
            DueEntry {
                deadline,
                fingerprint,
            }
        };
        self.cursor = Cursor {
            page: deadlines.into_iter().map(due_entry).collect(),
            taken: 0,
            next_page,
        };
        Ok(())
    }
}

impl StoreReader {
    /// The totals of a partition by database, with the keys that have expired at `now_ms` counted
    /// as dead. `None` is the Cluster keyspace. It may wait as [`StoreReader::finish_replay`] does.
    ///
    /// # Errors
    /// As [`StoreReader::read_usage`], which answers until the partition has totals.
    pub fn usage(
        &self,
        partition: PartitionId,
        now_ms: u64,
        pace: &dyn Pace,
    ) -> Result<BTreeMap<Option<u8>, Usage>, StoreError> {
        self.shared.check_sound()?;
        self.kept_usage(partition, now_ms, pace)
            .or_else(|_| self.read_usage(partition, now_ms, pace, |_| {}))
    }

    /// As [`StoreReader::usage`], from all records of the partition, which `on_page` sees too. It
    /// is not a snapshot.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn read_usage(
        &self,
        partition: PartitionId,
        now_ms: u64,
        pace: &dyn Pace,
        mut on_page: impl FnMut(&[Record]),
    ) -> Result<BTreeMap<Option<u8>, Usage>, StoreError> {
        let no_facts: Describe = |_, _, _| Facts::default();
        let describe = self.shared.options.describe.unwrap_or(no_facts);
        let acceptors = self.acceptors();
        let mut all = Tallies::default();
        let mut expired = Tallies::default();
        for page in self.pages(partition, None, PAGE_RECORDS, PAGE_BYTES) {
            let records = page?;
            for record in &records {
                let share = Share::of(describe, partition, record);
                all.apply(&share, Sign::Add, &acceptors);
                if share.totals.keys > 0 && !record.is_visible_key(now_ms) {
                    expired.apply(&share, Sign::Add, &acceptors);
                }
            }
            on_page(&records);
            pace.step();
        }
        let usage = |group: Group| {
            let expired = Expired::of(&expired.get(group).totals);
            let usage = Usage::new(&all.get(group).totals, expired, now_ms);
            (group.database(), usage)
        };
        let groups = Group::all_in(partition, self.shared.options.partition_count);
        Ok(groups.map(usage).collect())
    }

    fn kept_usage(
        &self,
        partition: PartitionId,
        now_ms: u64,
        pace: &dyn Pace,
    ) -> Result<BTreeMap<Option<u8>, Usage>, NoTotals> {
        let current_totals = || {
            self.finish_replay();
            self.totals(partition)
        };
        let mut retries = 0;
        loop {
            let totals = current_totals()?;
            let mut spans = Arc::default();
            if totals.values().any(|totals| totals.expiring > 0) {
                spans = Arc::new(self.count_expired(partition, now_ms, pace)?);
            }
            (self.shared.expired.lock()).insert(partition, Arc::clone(&spans));
            let is_exact = current_totals()? == totals;
            if is_exact || spans.entries() > PAGE_ENTRIES || retries == RETRIES_MAX {
                let usage = |(database, totals)| {
                    (database, Usage::new(&totals, spans.sum(database), now_ms))
                };
                return Ok(totals.into_iter().map(usage).collect());
            }
            retries += 1;
        }
    }

    fn count_expired(
        &self,
        partition: PartitionId,
        now_ms: u64,
        pace: &dyn Pace,
    ) -> Result<Spans, NoTotals> {
        let shared = &*self.shared;
        let known = shared.expired.lock().get(&partition).cloned();
        let tables = shared.tables.read();
        let oldest = tables.frozen.front().map_or(&tables.active, Arc::as_ref);
        let groups = Group::all_in(partition, shared.options.partition_count);
        let flushes = groups.map(|group| (group.database(), flushed(&tables.acceptors, group)));
        let count = Count {
            reader: self,
            pace,
            describe: shared.options.describe.ok_or(NoTotals::Uncounted)?,
            partition,
            now_ms,
            segment: oldest.segment(),
            cursor: Cursor::default(),
            spans: Spans {
                flushes: flushes.collect(),
                list: Vec::new(),
            },
        };
        drop(tables);
        count.run(&known.unwrap_or_default()).map_err(|error| {
            tracing::warn!(%partition, %error, "cannot count the expired keys of a partition");
            NoTotals::Uncounted
        })
    }
}
