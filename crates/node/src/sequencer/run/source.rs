//! Where the commands of a run find their keys: in its own writes, the overlay, and the store.

mod totals;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::search::{Catalog, KeyPage};
use mds_commands::{DecodedTrees, Found, NotListed, TreeName, is_page};
use mds_protocol::sequence::{Header, is_flushed, is_key};
use mds_storage::store::{MergedState, StoreReader};
use mds_types::database::{before_keys, client_key, client_name, key_in, prefix, put_key_in};
use mds_types::{Body, Hlc, Record, Version, planted};

use super::indexes::{Indexes, is_document};
use super::writes::Writes;
use super::{Entry, Obstacle, Overlay, Progress, ReadAhead, Stop};
use crate::loading::covers;
use crate::sequencer::count::KeyCount;
use crate::sequencer::first_batch::has_expired_before;
use crate::sequencer::overlay::HashedKey;

/// A database with fewer keys is read for its size, so that expired keys do not count.
pub(super) const SMALL_KEYS: usize = 1_024;

/// The bytes that one step of a scan reads from the store, at most.
const SCAN_STEP_BYTES: usize = 1024 * 1024;

/// The records that one step of building a search index reads, at most.
const BUILD_STEP_RECORDS: usize = 256;

/// The flushed records that a run remembers for deletion, at most.
const MISSING_TOMBSTONES_MAX: usize = 4_096;

/// The commands whose keys are prefetched together, and the most keys among them.
const PREFETCHED_COMMANDS: usize = 32;
const PREFETCHED_KEYS_MAX: usize = 1_024;

/// An execution remembers for so many keys whether they are counted.
const REMEMBERED_KEYS_MAX: usize = 1_024;

/// What a run knows of its database besides the store.
#[derive(Debug, Default)]
pub(in crate::sequencer) struct Known {
    pub(super) overlay: Overlay,
    /// What it has written so far.
    pub(super) writes: Writes,
    pub(super) count: KeyCount,
    pub(super) indexes: Indexes,
    /// The last flush.
    flushed: Hlc,
    /// See [`Header::legacy_stamp`].
    legacy_stamp: Hlc,
    /// Keys that read as deleted and still need a tombstone, such as those from before that flush.
    missing_tombstones: BTreeSet<Bytes>,
    /// In a run on the own copy, later records of the store are not at hand.
    visible_top: Option<Hlc>,
}

impl Known {
    pub(in crate::sequencer) fn new(
        overlay: Overlay,
        head: &Header,
        count: KeyCount,
        indexes: Indexes,
    ) -> Known {
        Known {
            overlay,
            count,
            indexes,
            flushed: head.flushed_after(),
            legacy_stamp: head.legacy_stamp,
            ..Known::default()
        }
    }

    /// The state of the store alone, after one of its batches.
    pub(super) fn of_merged(state: &MergedState) -> Known {
        let mut known = Known {
            flushed: state.flushed,
            legacy_stamp: state.legacy_stamp,
            visible_top: (!planted!(OwnCopyMixesBatches)).then_some(state.top),
            ..Known::default()
        };
        known.count.keys = state.keys;
        if state.has_indexes {
            known.indexes = Indexes::Unread;
        }
        known
    }

    /// Whether a stored record is included in the number of keys.
    fn is_counted(&self, record: &Record) -> bool {
        is_key(record)
            && !is_flushed(record, self.flushed)
            && !has_expired_before(self.legacy_stamp, record)
    }

    /// The record of a key, or that it is absent. `None` if the store has to be asked.
    fn get(&self, key: &[u8]) -> Option<Option<&Record>> {
        let key = HashedKey::new(key);
        (self.writes.get(key).map(Some)).or_else(|| self.overlay.get(key))
    }
}

pub(super) struct Source {
    database: u8,
    known: RefCell<Known>,
    /// None if the store has a gap.
    store: Option<StoreReader>,
    /// The store with a gap, if programs may guess records from it, and the keys of their guesses.
    unverified: Option<StoreReader>,
    guessed: RefCell<Vec<Bytes>>,
    /// None on the data thread.
    worker: Option<Progress>,
    /// Present on a worker thread that reads the store.
    read_ahead: Option<RefCell<ReadAhead>>,
    /// The thread must not wait for the disk.
    pub is_brief: bool,
    /// Present on the data thread.
    decoded_trees: Option<DecodedTrees>,
    bytes_read: Cell<usize>,
    /// The keys, without pages, that the current execution has asked for.
    pub keys_found: Cell<usize>,
    /// The first of them, by their clients' names, and whether each is in the count.
    counted_keys: RefCell<Vec<(Bytes, bool)>>,
    /// The prefixes that a load has closed, and whether the execution has asked for such a key.
    closed: Option<Vec<Vec<u8>>>,
    pub has_found_closed: Cell<bool>,
    /// See [`Run::listing`](super::Run::listing), and whether the execution has missed it.
    listing: Option<Option<Arc<BTreeSet<Bytes>>>>,
    pub needs_listing: Cell<bool>,
    /// A script on the data thread has wanted to list keys.
    pub needs_worker: Cell<bool>,
    /// See [`Known::visible_top`], and whether such a record was met.
    visible_top: Option<Hlc>,
    is_overtaken: Cell<bool>,
    /// So many of the last commands have keys that were not prefetched.
    unprefetched: Cell<usize>,
    /// Memory for the stored form of a key.
    stored_key: RefCell<Vec<u8>>,
}

impl Source {
    pub(super) fn new(
        database: u8,
        known: Known,
        (store, unverified): (Option<StoreReader>, Option<StoreReader>),
        worker: Option<Progress>,
        read_ahead: Option<ReadAhead>,
        closed: Option<Vec<Vec<u8>>>,
        listing: Option<Option<Arc<BTreeSet<Bytes>>>>,
    ) -> Source {
        Source {
            database,
            visible_top: known.visible_top,
            is_overtaken: Cell::new(false),
            known: RefCell::new(known),
            store,
            unverified,
            guessed: RefCell::default(),
            is_brief: worker.is_none(),
            decoded_trees: None,
            worker,
            read_ahead: read_ahead.map(RefCell::new),
            bytes_read: Cell::new(0),
            keys_found: Cell::new(0),
            counted_keys: RefCell::default(),
            closed,
            has_found_closed: Cell::new(false),
            listing,
            needs_listing: Cell::new(false),
            needs_worker: Cell::new(false),
            unprefetched: Cell::new(usize::MAX),
            stored_key: RefCell::default(),
        }
    }

    pub(super) fn with_decoded_trees(mut self, trees: Option<&DecodedTrees>) -> Source {
        self.decoded_trees = trees.cloned();
        self
    }

    /// The record of a key, or that it is absent. `None` if that is not at hand, which includes a
    /// record that the store cannot read. A flushed record appears as a tombstone.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Record>> {
        let mut record = self.get_stored(key)?;
        let bytes = record.as_ref().map_or(0, Record::encoded_len);
        self.bytes_read.set(self.bytes_read.get() + bytes);
        let known = &mut *self.known.borrow_mut();
        if let Some(record) = record.as_mut().filter(|it| is_flushed(it, known.flushed)) {
            if known.missing_tombstones.len() < MISSING_TOMBSTONES_MAX {
                known.missing_tombstones.insert(Bytes::copy_from_slice(key));
            }
            let hlc = known.flushed;
            record.version = Version {
                hlc,
                ..record.version
            };
            (record.body, record.expires_at_ms) = (Body::Tombstone, None);
        }
        Some(record)
    }

    /// Another replica holds an expired record of this key. If there is none here, the run writes a
    /// tombstone all the same.
    pub(super) fn note_expired_elsewhere(&self, key: &Bytes) {
        if self.get_stored(key) == Some(None) {
            self.known
                .borrow_mut()
                .missing_tombstones
                .insert(key.clone());
        }
    }

    pub(super) fn is_closed(&self, key: &[u8]) -> bool {
        self.closed.as_ref().is_some_and(|it| covers(it, key))
    }

    fn get_stored(&self, key: &[u8]) -> Option<Option<Record>> {
        match self.known.borrow().get(key) {
            Some(record) => Some(record.cloned()),
            None => self.read(key),
        }
    }

    /// Whether a key is in the count. `None` if that is not at hand.
    pub(super) fn counts(&self, key: &[u8]) -> Option<bool> {
        let known = self.known.borrow();
        if known.count.keys.is_none() || is_page(client_name(key)) {
            return Some(false);
        }
        let counts = |record: &Record| known.is_counted(record);
        if let Some(record) = known.get(key) {
            return Some(record.is_some_and(counts));
        }
        Some(match self.store.as_ref()?.live_version_in_tables(key) {
            Some(None) => false,
            Some(Some(version)) if version.hlc > known.legacy_stamp => version.hlc >= known.flushed,
            _ => self.read(key)?.as_ref().is_some_and(counts),
        })
    }

    /// [`Source::counts`] for the keys that an execution has written. It has found them in the same
    /// order, so most need no second lookup.
    pub(super) fn counts_of_written<'a>(
        &self,
        keys: impl Iterator<Item = &'a Bytes>,
    ) -> Vec<Option<bool>> {
        let counted_keys = self.counted_keys.borrow();
        let mut found = counted_keys.iter();
        let counts = |key: &Bytes| {
            let name = Some(client_name(key)).filter(|name| !is_page(name));
            match name.and_then(|name| found.find(|(other, _)| other == name)) {
                Some((_, is_counted)) => {
                    debug_assert_ne!(self.counts(key), Some(!is_counted));
                    Some(*is_counted)
                }
                None => self.counts(key),
            }
        };
        keys.map(counts).collect()
    }

    /// The keys that have not expired. `None` if one step of a scan cannot read all records.
    pub(super) fn visible_keys_if_small(&self, now_ms: u64) -> Option<u64> {
        let known = self.known.borrow();
        let mut keys = 0;
        let end = self.scan(&before_keys(self.database), SMALL_KEYS, &mut |record| {
            keys += u64::from(known.is_counted(record) && record.is_visible_key(now_ms));
        })?;
        end.is_none().then_some(keys)
    }

    /// Visits the current records after a key. Returns the last key of their range, unless that
    /// reaches the end of the database. `None` if the store cannot be read.
    fn scan(
        &self,
        after: &Bytes,
        records_max: usize,
        visit: &mut dyn FnMut(&Record),
    ) -> Option<Option<Bytes>> {
        let store = self.store.as_ref()?;
        let known = self.known.borrow();
        let prefix = prefix(self.database);
        let partition = store.partition_of(prefix);
        let scan = || store.scan_page(partition, Some(after), records_max, SCAN_STEP_BYTES);
        let (stored, has_more) = self.worker.as_ref()?.switched(scan).ok()?;
        let mut own = stored
            .iter()
            .filter(|record| record.key.starts_with(prefix));
        if own.any(|record| self.is_later(record)) {
            return None;
        }
        let last = stored.last().filter(|_| has_more).map(|it| &it.key);
        let end = last.filter(|key| key.starts_with(prefix) || key[..] < prefix[..]);
        let is_within = |record: &&Record| end.is_none_or(|end| record.key <= end);
        let committed = known.overlay.written_after(after);
        let written = known.writes.records().iter().filter(|it| it.key > after);
        let all = (stored.iter())
            .chain(committed.flat_map(|records| records.iter().take_while(is_within)))
            .chain(written.filter(is_within));
        let mut current = BTreeMap::new();
        current.extend(all.map(|record| (&record.key, record)));
        current
            .into_values()
            .filter(|record| record.key.starts_with(prefix))
            .for_each(visit);
        Some(end.map(|key| Bytes::copy_from_slice(key)))
    }

    /// The next keys whose records pass a test. `None` if the store cannot be read here.
    fn stored_from(&self, first: &Bytes, passes: &dyn Fn(&Record) -> bool) -> Option<KeyPage> {
        let mut keys = Vec::new();
        let flushed = self.known.borrow().flushed;
        let mut add = |record: &Record| {
            if passes(record) && !is_flushed(record, flushed) {
                keys.push(client_key(&record.key));
            }
        };
        self.get_stored(first)?.iter().for_each(&mut add);
        let last = self.scan(first, BUILD_STEP_RECORDS, &mut add)?;
        // The next range begins with the last key again, or behind the tree that it belongs to.
        let last = last.as_ref().map(client_key);
        let next = last.map(|last| TreeName::of_page(&last).map_or(last, |(tree, _)| tree.end()));
        Some(KeyPage { keys, next })
    }

    /// A listed key may have been deleted since, so each is fetched.
    fn existing_among_listed(&self, first: &Bytes, now_ms: u64) -> Result<KeyPage, NotListed> {
        let Some(mut page) = self.listed_from(first) else {
            return Err(if self.needs_listing.get() {
                NotListed::Later
            } else {
                NotListed::Failed
            });
        };
        page.keys.retain(|key| {
            let stored = key_in(self.database, key);
            let record = self.get(&stored);
            // The run is repeated with these records.
            self.guessed
                .borrow_mut()
                .extend(record.is_none().then_some(stored));
            record
                .flatten()
                .is_some_and(|record| record.is_visible_key(now_ms))
        });
        Ok(page)
    }

    /// The next keys that a majority has listed, for a store with a gap. `None` if it has too many.
    fn listed_from(&self, first: &Bytes) -> Option<KeyPage> {
        self.needs_listing.set(self.listing.is_none());
        let listed = self.listing.as_ref()?.as_ref()?;
        let mut keys = BTreeSet::from_iter(self.keys_written()).split_off(first);
        keys.extend(
            listed
                .range(first.clone()..)
                .take(BUILD_STEP_RECORDS + 1)
                .cloned(),
        );
        let mut keys = keys.iter().map(client_key);
        Some(KeyPage {
            keys: keys.by_ref().take(BUILD_STEP_RECORDS).collect(),
            next: keys.next(),
        })
    }

    fn read(&self, key: &[u8]) -> Option<Option<Record>> {
        let record = match self.read_ahead() {
            Some(mut read_ahead) => read_ahead.get(key),
            None => self.store.as_ref()?.get_without_waiting(key),
        };
        record.filter(|record| !record.as_ref().is_some_and(|record| self.is_later(record)))
    }

    /// Whether a record of the store is of a later batch than the run may see.
    fn is_later(&self, record: &Record) -> bool {
        let is_later = self.visible_top.is_some_and(|top| record.version.hlc > top);
        self.is_overtaken.update(|was| was || is_later);
        is_later
    }

    /// Stops a run whose current commands have met such a record.
    pub(super) fn check_not_overtaken(&self) -> Result<(), Obstacle> {
        if self.is_overtaken.get() {
            return Err(Obstacle::Stop(Stop::StoreChanged));
        }
        Ok(())
    }

    pub(super) fn read_ahead(&self) -> Option<RefMut<'_, ReadAhead>> {
        self.read_ahead.as_ref().map(RefCell::borrow_mut)
    }

    /// Does the work of a program, whose cold keys may be deferred.
    pub(super) fn deferring<T>(&self, work: impl FnOnce() -> T) -> T {
        let Some(read_ahead) = &self.read_ahead else {
            return work();
        };
        read_ahead.borrow_mut().is_in_program = true;
        let result = work();
        read_ahead.borrow_mut().is_in_program = false;
        result
    }

    pub(super) fn begin_execution(&self) {
        self.keys_found.set(0);
        self.counted_keys.borrow_mut().clear();
    }

    fn remember_if_counted(&self, key: &Bytes, record: Option<&Record>) {
        let known = self.known.borrow();
        let mut counted_keys = self.counted_keys.borrow_mut();
        if known.count.keys.is_some() && !is_page(key) && counted_keys.len() < REMEMBERED_KEYS_MAX {
            let is_counted = record.is_some_and(|record| known.is_counted(record));
            counted_keys.push((key.clone(), is_counted));
        }
    }

    /// Forgets an execution, before which it had read so many bytes.
    pub(super) fn discard_execution(&self, bytes_read: usize) {
        self.bytes_read.set(bytes_read);
        self.has_found_closed.set(false);
    }

    /// To be called before each command, with that and the following ones. From time to time it
    /// prefetches their keys, so that the CPU cache misses overlap.
    pub(super) fn prefetch<'a>(&self, entries: impl ExactSizeIterator<Item = &'a Entry>) {
        let waiting = entries.len();
        if let Some(mut read_ahead) = self.read_ahead() {
            read_ahead.skip_to(waiting);
        }
        if let Some(store) = &self.store
            && waiting <= self.unprefetched.get()
        {
            (self.unprefetched).set(waiting.saturating_sub(PREFETCHED_COMMANDS));
            let next = entries.take(PREFETCHED_COMMANDS);
            let keys = next.flat_map(|it| &it.work).flat_map(|it| &it.keys);
            store.prefetch(keys.take(PREFETCHED_KEYS_MAX).map(|key| &key[..]));
        }
    }

    /// What the store with a gap has at a key. The key has to be fetched all the same.
    fn guess(&self, key: Bytes) -> Option<Option<Record>> {
        let (store, worker) = (self.unverified.as_ref()?, self.worker.as_ref()?);
        let record = worker.switched(|| store.get(&key)).ok()?;
        let flushed = self.known.borrow().flushed;
        self.guessed.borrow_mut().push(key);
        Some(record.filter(|it| !is_flushed(it, flushed)))
    }

    /// The keys whose records were guessed since the last call.
    pub(super) fn take_guessed(&self) -> Vec<Bytes> {
        self.guessed.take()
    }

    /// Whether the record of a key is from this run, an earlier batch or a majority.
    pub(super) fn is_certain(&self, key: &[u8]) -> bool {
        self.known.borrow().get(key).is_some()
    }

    /// Whether a worker thread may find keys that are not at hand here.
    pub(super) fn has_more_on_worker(&self) -> bool {
        self.is_brief && self.store.is_some()
    }

    pub(super) fn bytes_read(&self) -> usize {
        self.bytes_read.get()
    }

    /// `existed`: what [`Source::counts`] has said of its key.
    pub(super) fn write(&self, record: Record, existed: bool) {
        let known = &mut *self.known.borrow_mut();
        let change = i64::from(is_key(&record)) - i64::from(existed);
        known.count.add(change);
        if !known.missing_tombstones.is_empty() {
            known.missing_tombstones.remove(&record.key);
        }
        known.writes.insert(record);
    }

    /// The keys to which the run has given a value.
    pub(super) fn keys_written(&self) -> Vec<Bytes> {
        let known = self.known.borrow();
        let values = known
            .writes
            .records()
            .iter()
            .filter(|record| is_key(record));
        values.map(|record| record.key.clone()).collect()
    }

    pub(super) fn has_writes(&self) -> bool {
        !self.known.borrow().writes.records().is_empty()
    }

    pub(super) fn allows_reload(&self) -> bool {
        self.known.borrow().overlay.allows_reload()
    }

    pub(super) fn needs_tombstones(&self) -> bool {
        !self.known.borrow().missing_tombstones.is_empty()
    }

    pub(super) fn take_missing_tombstones(&self) -> BTreeSet<Bytes> {
        std::mem::take(&mut self.known.borrow_mut().missing_tombstones)
    }

    pub(super) fn count(&self) -> RefMut<'_, KeyCount> {
        RefMut::map(self.known.borrow_mut(), |known| &mut known.count)
    }

    pub(super) fn indexes(&self) -> RefMut<'_, Indexes> {
        RefMut::map(self.known.borrow_mut(), |known| &mut known.indexes)
    }

    pub(super) fn take_known(&self) -> Known {
        self.known.take()
    }
}

impl mds_commands::Source for Source {
    fn catalog(&self) -> Option<Arc<Catalog>> {
        self.indexes().catalog().cloned()
    }

    fn decoded_trees(&self) -> Option<DecodedTrees> {
        self.decoded_trees.clone()
    }

    fn has_deferred_keys(&self) -> bool {
        self.read_ahead().is_some_and(|reads| reads.deferred() > 0)
    }

    fn documents_from(&self, key: &[u8]) -> Option<KeyPage> {
        let first = key_in(self.database, key);
        if self.store.is_none() {
            return self.listed_from(&first);
        }
        self.stored_from(&first, &is_document)
    }

    fn keys_from(&self, start: &[u8], first: &[u8], now_ms: u64) -> Result<KeyPage, NotListed> {
        (self.has_found_closed).update(|has_found| has_found || self.is_loading(start));
        let first = key_in(self.database, first);
        let mut page = if self.store.is_none() {
            self.existing_among_listed(&first, now_ms)?
        } else if self.is_brief {
            self.needs_worker.set(true);
            return Err(NotListed::Later);
        } else {
            let is_there = |record: &Record| record.is_visible_key(now_ms);
            self.stored_from(&first, &is_there)
                .ok_or(NotListed::Failed)?
        };
        page.keys.retain(|key| key.starts_with(start));
        page.next.take_if(|next| !next.starts_with(start));
        Ok(page)
    }

    fn key_count(&self) -> Option<u64> {
        self.count().keys.filter(|keys| *keys >= SMALL_KEYS as u64)
    }

    fn cursor_after(&self, key: &[u8]) -> u64 {
        mds_dynamo::listing::database_cursor(key)
    }

    fn is_loading(&self, prefix: &[u8]) -> bool {
        let overlaps = |closed: &Vec<u8>| closed.starts_with(prefix) || prefix.starts_with(closed);
        self.closed.iter().flatten().any(overlaps)
    }

    fn find(&self, key: &Bytes) -> Option<Option<Found>> {
        (self.keys_found).update(|count| count + usize::from(!is_page(key)));
        let stored = &mut *self.stored_key.borrow_mut();
        stored.clear();
        put_key_in(self.database, key, stored);
        self.has_found_closed
            .update(|it| it || self.is_closed(stored));
        let guess = || self.guess(Bytes::copy_from_slice(stored));
        let remember = |record: &Option<Record>| self.remember_if_counted(key, record.as_ref());
        let record = self.get(stored).inspect(remember).or_else(guess)?;
        Some(record.map(|record| Found {
            body: record.body,
            expires_at_ms: record.expires_at_ms,
            version: Some(record.version),
        }))
    }
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the records of database {}", self.database)
    }
}
