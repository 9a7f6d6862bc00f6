//! Listing the live keys of a partition, without their values.
//!
//! A listing costs what it returns: it seeks to its prefix, takes the tables' live keys from an
//! order of their own, and reads only the [headers](super::headers) of the engine's records. It
//! passes the engine's tombstones with the [skip cache](super::skips), so that it reads each once.
//!
//! **Invariants**, as for [scans](super::scan)
//!
//! 1. A page has every key in its range that was live from the start of the call to its end. For
//!    that the tables are looked at before the skip cache and the engine.
//! 2. No header is older than a record that was visible when the call began.
//! 3. The work for one page is bounded, and each page ends after the key at which it began.

use std::ops::Bound;

use bytes::Bytes;
use mds_types::database::client_name;
use mds_types::{Body, Epoch, PartitionId, Record, Version, glob};

use super::headers::Visited;
use super::skips::{RECORD_COST, SKIPPED_COST_MIN, Skip, successor};
use super::{StoreError, StoreReader, Tables};
use crate::keys::{Keyspace, behind_prefix, engine_key};
use crate::table::{PartitionKeys, Table, is_live_key};

/// The cost of the records that one page reads, in bytes: about 25,000 tombstones.
const PAGE_COST_MAX: usize = 8 * 1024 * 1024;

/// The live keys that one step takes from the engine, and from each table.
const STEP_KEYS_MAX: usize = 4_096;

/// The keys that [`StoreReader::find_key`] looks at in each table.
const SEARCHED_KEYS_MAX: usize = 32 * 1024;

/// The keys of a partition that have a prefix, from some key on.
#[derive(Clone, Copy, Debug)]
pub struct KeySpan<'a> {
    /// The partition.
    pub partition: PartitionId,
    /// Only keys that begin with these bytes.
    pub prefix: &'a [u8],
    /// Only keys after this one.
    pub after: Option<&'a [u8]>,
    /// Only keys whose names in their keyspace match this [pattern](glob). Empty: all keys.
    pub pattern: &'a [u8],
}

impl KeySpan<'_> {
    fn matches(&self, key: &[u8]) -> bool {
        self.pattern.is_empty() || glob::matches(self.pattern, client_name(key))
    }

    /// The smallest key that it may have.
    fn start(&self) -> Bytes {
        let prefix = Bytes::copy_from_slice(self.prefix);
        self.after.map_or_else(Bytes::new, successor).max(prefix)
    }

    fn engine_key(&self, key: &[u8]) -> Bytes {
        engine_key(self.partition, Keyspace::Eventual, key)
    }

    /// The smallest engine key after all that have the prefix.
    fn engine_end(&self) -> Bytes {
        // There is one, because of the byte of the keyspace.
        behind_prefix(&self.engine_key(self.prefix)).unwrap_or_default()
    }
}

/// The first live keys of a [`KeySpan`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyPage {
    /// Their [headers](Record::header), in key order.
    pub headers: Vec<Record>,
    /// The key up to which the page is complete. `None`: to the end of the span.
    pub end: Option<Bytes>,
}

/// The earlier of two ends, where `None` is the end of the span.
fn earlier(one: Option<Bytes>, other: Option<Bytes>) -> Option<Bytes> {
    one.into_iter().chain(other).min()
}

/// Changes whenever a table leaves the memory.
fn oldest_segment(tables: &Tables) -> u64 {
    let oldest = tables.frozen.front();
    oldest.map_or(tables.active.segment(), |table| table.segment())
}

/// Each key up to `end` once, in order. A key of a table comes as a header that is not known yet.
fn merged(of_tables: Vec<Bytes>, mut found: Vec<Record>, end: Option<&Bytes>) -> Vec<Record> {
    if !of_tables.is_empty() {
        found.extend(of_tables.into_iter().map(|key| Record {
            key,
            version: Version::default(),
            epoch: Epoch::default(),
            expires_at_ms: None,
            body: Body::Tombstone,
        }));
        // The sort is stable, and merges the sorted runs that it finds.
        found.sort_by(|one, other| one.key.cmp(&other.key));
        found.dedup_by(|later, first| later.key == first.key);
    }
    found.truncate(found.partition_point(|one| end.is_none_or(|end| one.key <= end)));
    found
}

/// What one pass over the engine has found.
#[derive(Default)]
struct EnginePass {
    page: KeyPage,
    cost: usize,
    /// The start and the cost of the range without a live key that the pass is in.
    gap: Option<(Bytes, usize)>,
    gap_end: Vec<u8>,
    skips: Vec<Skip>,
}

impl EnginePass {
    /// Returns whether the pass goes on: it has neither enough keys, nor has it cost enough.
    fn take(&mut self, visited: Visited<'_>, span: KeySpan<'_>, limit: usize) -> bool {
        let key = visited.key;
        self.cost += visited.cost;
        if is_live_key(&visited.record) {
            self.end_gap();
            if span.matches(key) {
                self.page.headers.push(visited.into_header());
            }
        } else if let Some(tree_end) = &visited.tree_end {
            self.extend_gap(key, tree_end, visited.cost);
        } else {
            self.extend_gap(key, key, visited.cost);
            self.gap_end.push(0);
        }
        if self.page.headers.len() >= limit || self.cost >= PAGE_COST_MAX {
            self.page.end = Some(Bytes::copy_from_slice(key));
        }
        self.page.end.is_none()
    }

    fn extend_gap(&mut self, start: &[u8], end: &[u8], cost: usize) {
        let gap = (self.gap).get_or_insert_with(|| (Bytes::copy_from_slice(start), 0));
        gap.1 = gap.1.saturating_add(cost);
        end.clone_into(&mut self.gap_end);
    }

    fn end_gap(&mut self) {
        if let Some((start, cost @ SKIPPED_COST_MIN..)) = self.gap.take() {
            self.skips.push(Skip {
                start,
                end: Bytes::copy_from_slice(&self.gap_end),
                cost,
            });
        }
    }
}

impl StoreReader {
    /// The first live keys of a span that `is_wanted` accepts: up to `limit` (0 is taken as 1), and
    /// no further than the one with which their headers come to `bytes_max`. Keys that have expired
    /// are included. A page may be short, or even empty, without being the last.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn key_page(
        &self,
        span: KeySpan<'_>,
        (limit, bytes_max): (usize, usize),
        is_wanted: &dyn Fn(&Record) -> bool,
    ) -> Result<KeyPage, StoreError> {
        let mut page = KeyPage::default();
        let (mut step_keys, mut bytes, mut cost) = (limit.clamp(1, STEP_KEYS_MAX), 0, 0);
        loop {
            let after = page.end.as_deref().or(span.after);
            let step = self.key_step(KeySpan { after, ..span }, step_keys, &mut cost)?;
            page.headers.reserve(step.headers.len());
            for header in step.headers.into_iter().filter(is_wanted) {
                bytes += header.encoded_len();
                page.headers.push(header);
                if page.headers.len() >= limit || bytes >= bytes_max {
                    page.end = page.headers.last().map(|last| last.key.clone());
                    return Ok(page);
                }
            }
            page.end = step.end;
            if page.end.is_none() || cost >= PAGE_COST_MAX {
                return Ok(page);
            }
            step_keys = STEP_KEYS_MAX.min(2 * step_keys);
        }
    }

    /// The header of a key's newest record, which may be a tombstone.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn header(&self, key: &[u8]) -> Result<Option<Record>, StoreError> {
        let record = self.get_or(key, || {
            let partition = self.partition_of(key);
            let mut found = None;
            let from = engine_key(partition, Keyspace::Eventual, key);
            let to = successor(&from);
            self.visit_headers(partition, (from, &to), |visited| {
                found = Some(visited.into_header());
                false
            })?;
            Ok(found)
        })?;
        Ok(record.as_ref().map(Record::header))
    }

    /// Searches the first keys of a span, those of tombstones too. Returns one that `is_it`
    /// accepts, or else the key up to which it has searched, or `None` at the end of the span.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn find_key(
        &self,
        span: KeySpan<'_>,
        is_it: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Option<Bytes>, StoreError> {
        self.shared.check_sound()?;
        let (keys, tables_end) = self.table_keys(span, Table::keys, SEARCHED_KEYS_MAX);
        if let Some(key) = keys.iter().find(|key| is_it(key)) {
            return Ok(Some(Bytes::copy_from_slice(key)));
        }
        let (from, to) = (span.engine_key(&span.start()), span.engine_end());
        let mut cost = 0;
        let mut last = None;
        self.visit_headers(span.partition, (from, &to), |visited| {
            let key = visited.key;
            cost += visited.cost;
            if tables_end.as_deref().is_some_and(|end| key > end) {
                return false;
            }
            if is_it(key) || cost >= PAGE_COST_MAX {
                last = Some(Bytes::copy_from_slice(key));
            }
            last.is_none()
        })?;
        Ok(last.or(tables_end))
    }

    /// The first keys of each table, and the key up to which these are all.
    fn table_keys(
        &self,
        span: KeySpan<'_>,
        keys_of: fn(&Table, PartitionId) -> PartitionKeys,
        limit: usize,
    ) -> (Vec<Bytes>, Option<Bytes>) {
        let (active, frozen) = {
            let tables = self.shared.tables.read();
            (
                keys_of(&tables.active, span.partition),
                tables.frozen.clone(),
            )
        };
        let (start, mut all, mut end) = (span.start(), Vec::new(), None);
        let frozen = frozen.iter().map(|table| keys_of(table, span.partition));
        for keys in frozen.chain([active]) {
            let keys = keys.first_with_prefix(Bound::Included(&start[..]), span.prefix, limit);
            end = earlier(end, keys.last().filter(|_| keys.len() == limit).cloned());
            all.extend(keys);
        }
        (all, end)
    }

    /// Merges up to `limit` live keys of each table and of the engine.
    fn key_step(
        &self,
        span: KeySpan<'_>,
        limit: usize,
        cost: &mut usize,
    ) -> Result<KeyPage, StoreError> {
        self.shared.check_sound()?;
        let oldest = oldest_segment(&self.shared.tables.read());
        let (mut of_tables, tables_end) = self.table_keys(span, Table::live_keys, limit);
        let of_engine = self.engine_keys(span, tables_end.as_deref(), limit, cost)?;
        *cost += RECORD_COST * of_tables.len();
        let end = earlier(of_engine.end, tables_end);
        of_tables.retain(|key| span.matches(key));
        let mut headers = merged(of_tables, of_engine.headers, end.as_ref());

        let (entries, has_flushed) = {
            let tables = self.shared.tables.read();
            let entry_of =
                |(at, header): (usize, &Record)| Some((at, tables.get(&header.key)?.clone()));
            let entries = Vec::from_iter(headers.iter().enumerate().filter_map(entry_of));
            (entries, oldest_segment(&tables) != oldest)
        };
        let mut entries = entries.into_iter().peekable();
        for (at, header) in headers.iter_mut().enumerate() {
            let newest = match entries.next_if(|(other, _)| *other == at) {
                Some((_, entry)) if entry.is_live_key => Some(self.shared.decode(&entry)?.header()),
                Some(_) => None,
                // The table that is gone may have had a newer record than the engine showed.
                None if has_flushed => self.header(&header.key)?,
                None => continue,
            };
            match newest {
                Some(newest) => *header = newest,
                None => header.body = Body::Tombstone,
            }
        }
        headers.retain(is_live_key);
        Ok(KeyPage { headers, end })
    }

    /// Up to `limit` live keys of the engine, no further than `last`.
    fn engine_keys(
        &self,
        span: KeySpan<'_>,
        last: Option<&[u8]>,
        limit: usize,
        cost: &mut usize,
    ) -> Result<KeyPage, StoreError> {
        let (shared, partition) = (&*self.shared, span.partition);
        let generation = shared.skips.lock().generation();
        let end = last.map_or_else(|| span.engine_end(), |it| span.engine_key(&successor(it)));
        let mut from = span.start();
        let mut pass = EnginePass {
            cost: *cost,
            ..EnginePass::default()
        };
        while pass.page.end.is_none() {
            let skip = shared.skips.lock().next_from(partition, &from).cloned();
            let skip = skip.filter(|skip| span.engine_key(&skip.start) < end);
            let to = (skip.as_ref()).map_or(end.clone(), |skip| span.engine_key(&skip.start));
            let range = (span.engine_key(&from), &to[..]);
            self.visit_headers(partition, range, |visited| pass.take(visited, span, limit))?;
            let Some(skip) = skip.filter(|_| pass.page.end.is_none()) else {
                break;
            };
            pass.cost += RECORD_COST + skip.start.len();
            pass.extend_gap(&skip.start, &skip.end, skip.cost);
            from = skip.end;
        }
        pass.end_gap();
        shared.skips.lock().learn(generation, partition, pass.skips);
        *cost = pass.cost;
        Ok(pass.page)
    }
}
