//! Reading a partition in key order: the tables and the engine, merged.
//!
//! A key may be in several places. The newest record is in the first of these that has it: the
//! active table, the frozen ones from new to old, the engine, because a record enters the active
//! table only if it wins over all of them. So losers are told by where they are and are never
//! decoded.
//!
//! **Bounds.** Each place is asked for its first few entries only. What one place gave ends at some
//! key; if it has more, nothing can be said about keys beyond, for it may have the newest record of
//! one of them. The least of these ends is the *horizon* of a page: up to it everything is known.
//! The horizon is never before the first key, so each step gets further.
//!
//! **Order.** Tables are looked at before the engine: what is flushed in between is then seen
//! twice, not never. No page is a snapshot, but no record in it is older than one that was visible
//! when the call began.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_types::{PartitionId, Record};

use super::{StoreError, StoreReader};
use crate::engine::{Engine, EngineError, EnginePage, Visitor};
use crate::keys::{Keyspace, engine_range, user_key};
use crate::stored;
use crate::table::Entry;

/// Bytes of records that [`StoreReader::scan`] reads at a time.
const SCAN_STEP_BYTES: usize = 64 * 1024 * 1024;

/// [`Engine::visit`], or a method like it.
type Visit = fn(&dyn Engine, &[u8], &[u8], Visitor<'_>) -> Result<bool, EngineError>;

/// The first entries behind some key in the tables: of each key the newest.
pub(super) struct TablePart {
    pub(super) newest: BTreeMap<Bytes, Entry>,
    /// Beyond this key a table has entries that are not here.
    pub(super) horizon: Option<Bytes>,
}

/// A record that was not decoded yet.
enum Found {
    InTable(Entry),
    InEngine(Bytes),
}

impl Found {
    fn encoded_len(&self) -> usize {
        match self {
            Found::InTable(entry) => entry.encoded.len(),
            Found::InEngine(value) => stored::plain_len(value),
        }
    }
}

impl StoreReader {
    /// A page of a partition: the first records behind the key `after`, in key order, the newest of
    /// each key, tombstones included; and whether more follow.
    ///
    /// A page has up to `limit` records (0 is taken as 1) of up to `bytes_max` bytes in their
    /// binary form together, or one record that is longer. It may be shorter than both bounds allow
    /// although more follow, because records that newer ones replaced count too while it is made.
    /// An empty page is the last. In memory are at most `bytes_max` and one record from the engine;
    /// records of tables are shared, not copied.
    ///
    /// Not a snapshot: a record that is written meanwhile may be seen or not. A page ends before a
    /// damaged record; only the page that would begin with it fails.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn scan_page(
        &self,
        partition: PartitionId,
        after: Option<&[u8]>,
        limit: usize,
        bytes_max: usize,
    ) -> Result<(Vec<Record>, bool), StoreError> {
        let visit: Visit = |engine, from, to, visitor| engine.visit(from, to, visitor);
        self.page_through(visit, partition, after, limit, bytes_max)
    }

    /// As [`StoreReader::scan_page`], and lets the engine check its files with the same reads.
    pub(super) fn scrub_page(
        &self,
        partition: PartitionId,
        after: Option<&[u8]>,
        limit: usize,
        bytes_max: usize,
    ) -> Result<(Vec<Record>, bool), StoreError> {
        let visit: Visit = |engine, from, to, visitor| {
            let visited = engine.scrubbing().visit_to_scrub(from, to, visitor);
            visited.unwrap_or_else(|| engine.visit(from, to, visitor))
        };
        self.page_through(visit, partition, after, limit, bytes_max)
    }

    fn page_through(
        &self,
        visit: Visit,
        partition: PartitionId,
        after: Option<&[u8]>,
        mut limit: usize,
        bytes_max: usize,
    ) -> Result<(Vec<Record>, bool), StoreError> {
        let mut behind: Option<Bytes> = None;
        loop {
            let after = behind.as_deref().or(after);
            let step = self.scan_step(visit, partition, after, limit.max(1), bytes_max);
            let (records, end) = match step {
                Err(error) if error.is_damage() && limit > 1 => {
                    limit /= 2;
                    continue;
                }
                step => step?,
            };
            // Records that are gone were all there was on the way: an empty page would be the last.
            match end {
                Some(end) if records.is_empty() => behind = Some(end),
                end => return Ok((records, end.is_some())),
            }
        }
    }

    /// As [`StoreReader::scan_page`], and the cache keeps the records that `is_wanted` chooses. A
    /// lookup of each would read its block of the engine again.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn scan_into_cache(
        &self,
        partition: PartitionId,
        after: Option<&[u8]>,
        (limit, bytes_max): (usize, usize),
        is_wanted: impl Fn(&Record) -> bool,
    ) -> Result<(Vec<Record>, bool), StoreError> {
        let ticket = self.shared.cache.ticket();
        let (records, has_more) = self.scan_page(partition, after, limit, bytes_max)?;
        for record in records.iter().filter(|record| is_wanted(record)) {
            if self.shared.tables.read().get(&record.key).is_none() {
                let mut encoded = Vec::with_capacity(record.encoded_len());
                record.encode(&mut encoded);
                (self.shared.cache).fill(ticket, partition, &record.key, &encoded.into());
            }
        }
        Ok((records, has_more))
    }

    /// All pages of a partition behind the key `after`, each as [`StoreReader::scan_page`] reads
    /// it. The iterator ends after the last page, which may be empty, or after an error.
    pub fn pages(
        &self,
        partition: PartitionId,
        after: Option<Bytes>,
        limit: usize,
        bytes_max: usize,
    ) -> impl Iterator<Item = Result<Vec<Record>, StoreError>> {
        let mut next = Some(after);
        std::iter::from_fn(move || {
            let page = self.scan_page(partition, next.take()?.as_deref(), limit, bytes_max);
            Some(page.map(|(records, has_more)| {
                next = records
                    .last()
                    .filter(|_| has_more)
                    .map(|it| Some(it.key.clone()));
                records
            }))
        })
    }

    /// The records of one step behind `after`; the key up to which it came, unless that was the
    /// partition's end.
    fn scan_step(
        &self,
        visit: Visit,
        partition: PartitionId,
        after: Option<&[u8]>,
        limit: usize,
        bytes_max: usize,
    ) -> Result<(Vec<Record>, Option<Bytes>), StoreError> {
        self.shared.check_sound()?;
        let tables = self.table_part(partition, after, limit, bytes_max);
        let (from, to) = range_up_to(partition, after, tables.horizon.as_deref());
        let mut page = EnginePage::default();
        let mut read_bytes = 0usize;
        let engine = self.shared.readable_engine()?;
        let has_more = visit(engine, &from, &to, &mut |key, value| {
            read_bytes = read_bytes.saturating_add(key.len() + stored::plain_len(&value));
            page.pairs.push((Bytes::copy_from_slice(key), value));
            page.pairs.len() < limit && read_bytes < bytes_max
        });
        page.more = self.shared.noting_damage(Some(partition), has_more)?;
        let engine_end = match page.pairs.last() {
            Some((key, _)) if page.more => Some(user_key(key)),
            _ => None,
        };
        // The engine was asked for nothing beyond the tables' horizon.
        let horizon = engine_end.or(tables.horizon);
        let mut newest: BTreeMap<Bytes, Found> = tables
            .newest
            .into_iter()
            .map(|(key, entry)| (key, Found::InTable(entry)))
            .collect();
        for (key, value) in page.pairs {
            newest
                .entry(user_key(&key))
                .or_insert(Found::InEngine(value));
        }
        let mut records = Vec::new();
        let mut bytes = 0usize;
        let mut last = None;
        for (key, found) in newest {
            bytes = bytes.saturating_add(found.encoded_len());
            let is_full = records.len() == limit || (bytes > bytes_max && !records.is_empty());
            if is_full || horizon.as_ref().is_some_and(|end| key > *end) {
                return Ok((records, last));
            }
            match found {
                Found::InTable(entry) if entry.gone => {}
                Found::InTable(entry) => records.push(self.shared.decode(&entry)?),
                Found::InEngine(value) => records.push(self.shared.decode_engine(&key, value)?),
            }
            last = Some(key);
        }
        Ok((records, horizon))
    }

    /// The first `limit` records of a partition behind the key `after`, as
    /// [`StoreReader::scan_page`] gives them, however long they are: for callers that know that
    /// their records are short. Fewer than `limit` means that the partition ends there.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn scan(
        &self,
        partition: PartitionId,
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Record>, StoreError> {
        self.shared.check_sound()?;
        let mut records = Vec::new();
        let mut pages = self.pages(
            partition,
            after.map(Bytes::copy_from_slice),
            limit,
            SCAN_STEP_BYTES,
        );
        while records.len() < limit
            && let Some(page) = pages.next()
        {
            records.extend(page?);
        }
        records.truncate(limit);
        Ok(records)
    }

    /// Of the tables the first entries behind `after`: up to `limit`, and no further than the one
    /// with which they come to `bytes_max` bytes.
    pub(super) fn table_part(
        &self,
        partition: PartitionId,
        after: Option<&[u8]>,
        limit: usize,
        bytes_max: usize,
    ) -> TablePart {
        let (active, frozen) = {
            let tables = self.shared.tables.read();
            (tables.active.keys(partition), tables.frozen.clone())
        };
        let of_tables = frozen
            .iter()
            .map(|table| table.keys(partition))
            .chain([active]);
        // One more tells whether they are all.
        let firsts = of_tables.flat_map(|keys| keys.first(after, limit.saturating_add(1)));
        let mut keys: Vec<Bytes> = firsts.collect();
        keys.sort();
        keys.dedup();
        let (mut entries, mut bytes, mut horizon) = (Vec::new(), 0, None);
        let tables = self.shared.tables.read();
        for (index, key) in keys.iter().enumerate() {
            // What was flushed meanwhile is with the engine.
            if let Some(entry) = tables.get(key) {
                bytes += entry.encoded.len();
                entries.push((key.clone(), entry.clone()));
            }
            if index + 1 >= limit || bytes >= bytes_max {
                horizon = (index + 1 < keys.len()).then(|| key.clone());
                break;
            }
        }
        drop(tables);
        let newest = entries.into_iter().collect();
        TablePart { newest, horizon }
    }
}

/// The engine's range behind `after`, up to and including `last` if there is one.
pub(super) fn range_up_to(
    partition: PartitionId,
    after: Option<&[u8]>,
    last: Option<&[u8]>,
) -> (Bytes, Bytes) {
    let (from, to) = engine_range(partition, Keyspace::Eventual, after);
    match last {
        // The first key behind `last` is where the range behind it begins.
        Some(_) => (from, engine_range(partition, Keyspace::Eventual, last).0),
        None => (from, to),
    }
}
