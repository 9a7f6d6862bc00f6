//! The working set: the keys that commands run on, with the changes made so far.
//!
//! **Invariants**
//!
//! 1. A key that the caller has not placed, and that its [`Source`] does not know, is absent to
//!    commands and is listed in [`WorkingSet::missing`]. The caller must read it and run the
//!    commands again.
//! 2. Only changed keys are returned for storing.
//! 3. No key holds an empty collection.
//!
//! The pages of long collections are keys too, hidden from clients ([`crate::btree::pages`]).

mod flush;
mod indexing;
mod loading;
mod reading;
mod sizes;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::IndexMap;
use mds_types::database::DatabaseCount;
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::random::SplitMix64;
use mds_types::{Body, Collection, Record, Version};

use self::flush::BeforeFlush;
pub use self::flush::check_flush;
pub use self::reading::PageSources;
use super::args::Args;
use super::call::Call;
use super::events::Teller;
use super::headroom::OUT_OF_MEMORY;
use super::space::{Growth, Shortage};
use super::value::{Data, Form, Value};
use super::{Refusal, Spec, WRONG_TYPE, table};
use crate::btree::pages::{
    PageCache, PageName, PageReader, PageWriter, Sizes, has_moved_to, is_page, paged_record,
};
use crate::btree::{DecodedTrees, PageFeed};
use crate::search::maintain::SearchState;
use crate::search::{Catalog, KeyPage};
use crate::types::string::paged::PagedString;
use crate::{Encoder, Reply};

/// The error for a collection that cannot be decoded.
const DAMAGED: &str =
    "ERR the value at this key is damaged, or has a type that needs a newer version";

/// The base cost of a command, in steps.
const RUN_STEPS: usize = 20;

/// The bytes that cost one more step.
const BYTES_PER_STEP: usize = 256;

/// Up to this size, a collection takes about as much memory as its elements have bytes.
const MEASURED_BYTES_MAX: usize = 1024 * 1024;

/// The commands whose work grows with a paged string, although their arguments do not.
const READ_WHOLE_STRINGS: [&str; 4] = ["BITOP", "COPY", "DIGEST", "DUMP"];

/// The stored state of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    /// Its value, or a tombstone.
    pub body: Body,
    /// The Unix time in milliseconds at which it expires.
    pub expires_at_ms: Option<u64>,
    /// Its version, if that is known.
    pub version: Option<Version>,
}

impl Found {
    /// The state in a record.
    pub fn of(record: &Record) -> Found {
        Found {
            body: record.body.clone(),
            expires_at_ms: record.expires_at_ms,
            version: Some(record.version),
        }
    }
}

/// The new state of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stored {
    /// Its value, or a tombstone.
    pub body: Body,
    /// The Unix time in milliseconds at which it expires.
    pub expires_at_ms: Option<u64>,
}

/// Supplies keys and pages when commands first use them.
pub trait Source: std::fmt::Debug {
    /// The stored state of a key, under its client's name for it. `None` if that is not at hand.
    fn find(&self, key: &Bytes) -> Option<Option<Found>>;

    /// The search indexes of the database, if it has any.
    fn catalog(&self) -> Option<Arc<Catalog>> {
        None
    }

    /// Where hot collections stay decoded for the next working set, if anywhere.
    fn decoded_trees(&self) -> Option<DecodedTrees> {
        None
    }

    /// Whether it will read the keys that were not at hand, and then have the commands run again.
    fn has_deferred_keys(&self) -> bool {
        false
    }

    /// The next documents from this key on. `None` if keys cannot be listed now.
    fn documents_from(&self, _key: &[u8]) -> Option<KeyPage> {
        None
    }

    /// The next keys that exist at this time and begin with a prefix, from `first` on.
    fn keys_from(&self, _prefix: &[u8], _first: &[u8], _now_ms: u64) -> Result<KeyPage, NotListed> {
        Err(NotListed::Unsupported)
    }

    /// The number of keys, if it is known, and too large to count them.
    fn key_count(&self) -> Option<u64> {
        None
    }

    /// The cursor with which any `SCAN` continues after a key.
    fn cursor_after(&self, _key: &[u8]) -> u64 {
        0
    }

    /// Whether an import or a restore is changing keys with this prefix.
    fn is_loading(&self, _prefix: &[u8]) -> bool {
        false
    }
}

impl dyn Source {
    /// The content of a page, if it is at hand.
    pub(crate) fn page(&self, name: &PageName) -> Option<Bytes> {
        match self.find(&Bytes::copy_from_slice(name))??.body {
            Body::Collection(Collection::Page, page) => Some(page),
            _ => None,
        }
    }
}

/// Why a [`Source`] lists no keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotListed {
    /// It never does.
    Unsupported,
    /// It will have the commands run again when it can.
    Later,
    /// Its store cannot be read, or is incomplete.
    Failed,
}

/// A key.
#[derive(Clone, Debug, Default)]
struct Cell {
    value: Option<Value>,
    /// The version that was found; none once it has changed.
    version: Option<Version>,
    /// When the value that was found expired, if it has.
    expired_at_ms: Option<u64>,
    /// That value, for [`WorkingSet::without_expiry`].
    expired: Option<Box<Value>>,
    /// The record that was found, if it is that of a paged collection, expired or not. Commands do
    /// not change this.
    paged: Option<Bytes>,
    is_changed: bool,
    /// The search indexes have its last change.
    is_indexed: bool,
    /// A batch of expired fields has been purged from it.
    is_purged: bool,
    /// The ID of the last savepoint that has kept its previous state, or 0.
    saved_in: u32,
}

/// A savepoint.
#[derive(Debug)]
struct Step {
    id: u32,
    /// The previous states of the cells that have changed since, by their indexes, oldest first.
    before: Vec<(usize, Cell)>,
    /// The cells from this index on need no previous state. A rollback drops them, and the source
    /// supplies their keys again.
    first_droppable: usize,
    keys_found: usize,
    changes: u64,
    messages: usize,
    was_flushed: bool,
}

impl Step {
    /// Whether it has to keep this state of a cell before that changes.
    fn lacks(&self, index: usize, cell: &Cell) -> bool {
        index < self.first_droppable && cell.saved_in != self.id
    }
}

/// A pub/sub message from a script, or a keyspace event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Published {
    /// Its channel.
    pub channel: Bytes,
    /// Its payload.
    pub message: Bytes,
    /// It is for the subscribers of a sharded channel.
    pub is_sharded: bool,
}

impl Published {
    /// The length of its channel and its payload.
    pub fn bytes(&self) -> usize {
        self.channel.len() + self.message.len()
    }
}

/// Knows the subscribers of all nodes.
pub trait Audience: std::fmt::Debug + Send + Sync {
    /// The number of clients that receive a message on this channel now.
    fn receivers(&self, channel: &[u8], is_sharded: bool) -> usize;
}

/// The keys that commands run on.
#[derive(Debug)]
pub struct WorkingSet {
    cells: IndexMap<Bytes, Cell, RandomState>,
    /// The cell that was used last. A command looks its key up several times.
    latest: usize,
    /// The cells that [`WorkingSet::take_new_keys`] has covered.
    cells_taken: usize,
    source: Option<Rc<dyn Source>>,
    before_flush: Option<BeforeFlush>,
    missing: Vec<Bytes>,
    /// The replies that [`WorkingSet::guess_missing_values`] has changed.
    guessed_values: usize,
    /// The keys that existed when they were placed.
    keys_found: usize,
    /// The size of the values that the source has supplied, each counted once.
    found_bytes: usize,
    /// Cells that the running command may have emptied.
    edited: Vec<usize>,
    steps: Vec<Step>,
    steps_begun: u32,
    messages: Vec<Published>,
    audience: Option<Arc<dyn Audience>>,
    /// Counts changes, which shows whether a command has made any.
    changes: u64,
    now_ms: u64,
    /// See [`WorkingSet::expired_by_ms`].
    expired_by_ms: u64,
    bytes_max: usize,
    /// See [`WorkingSet::allow_large_values`].
    element_bytes_max: Option<usize>,
    /// The total length of the arguments of writes.
    argument_bytes: usize,
    /// The bytes that the running command has copied out of paged strings, and their limit.
    assembled_bytes: usize,
    assembled_bytes_max: usize,
    /// See [`WorkingSet::limit_keys`]: the cells at that time, and the limit.
    key_limit: (usize, usize),
    /// See [`WorkingSet::over_limit`].
    exceeded_limit: RefCell<Option<Refusal>>,
    is_read_only: bool,
    /// See [`WorkingSet::allow_encoded_replies`].
    encodes_replies: bool,
    /// Whether commands of an import or a restore have run on it.
    is_load: bool,
    growth: Growth,
    /// Why commands may not add data, if they may not.
    pub shortage: Shortage,
    /// The databases of the cluster.
    pub databases: DatabaseCount,
    random: SplitMix64,
    reader: PageReader,
    /// The cache that the reader has.
    cache: Option<PageCache>,
    sizes: Sizes,
    tree_name: Version,
    /// Trees were named after it.
    names_trees: bool,
    /// The state of keyspace events.
    pub(crate) teller: Teller,
    pub(crate) search: SearchState,
    /// See [`WorkingSet::take_extra_steps`].
    work_bytes: usize,
}

impl Default for WorkingSet {
    fn default() -> WorkingSet {
        WorkingSet::new(0, 0, 0)
    }
}

impl WorkingSet {
    /// An empty working set. `now_ms` is the Unix time, `bytes_max` the size limit of a value, and
    /// `seed` the seed of commands such as `SPOP`.
    pub fn new(now_ms: u64, bytes_max: usize, seed: u64) -> WorkingSet {
        WorkingSet {
            cells: IndexMap::default(),
            latest: 0,
            cells_taken: 0,
            source: None,
            before_flush: None,
            missing: Vec::new(),
            guessed_values: 0,
            keys_found: 0,
            found_bytes: 0,
            edited: Vec::new(),
            steps: Vec::new(),
            steps_begun: 0,
            messages: Vec::new(),
            audience: None,
            changes: 0,
            now_ms,
            expired_by_ms: now_ms,
            bytes_max,
            element_bytes_max: None,
            argument_bytes: 0,
            assembled_bytes: 0,
            assembled_bytes_max: VALUE_BYTES_MAX,
            key_limit: (0, usize::MAX),
            exceeded_limit: RefCell::new(None),
            is_read_only: false,
            encodes_replies: false,
            is_load: false,
            growth: Growth::Allowed,
            shortage: Shortage::Disk,
            databases: DatabaseCount::BASE,
            random: SplitMix64::new(seed),
            reader: PageReader::default(),
            cache: None,
            sizes: Sizes::default(),
            tree_name: Version::default(),
            names_trees: false,
            teller: Teller::default(),
            search: SearchState::default(),
            work_bytes: 0,
        }
    }

    /// Sets the unique name for new B-trees, and how long collections are split into pages.
    pub fn set_trees(&mut self, name: Version, sizes: Sizes) {
        (self.tree_name, self.sizes) = (name, sizes);
    }

    /// Lets one command read this much of paged strings. The default is the size of one value,
    /// because a reply may have to fit into a frame between two nodes.
    pub fn set_assembled_bytes_max(&mut self, bytes: usize) {
        self.assembled_bytes_max = bytes;
    }

    /// Lets commands return [`Reply::Encoded`]. It suits a caller that only passes replies on.
    pub fn allow_encoded_replies(&mut self) {
        self.encodes_replies = true;
    }

    /// Refuses commands once they have used this many more keys than the working set has now.
    pub fn limit_keys(&mut self, keys_max: usize) {
        self.key_limit = (self.cells.len(), keys_max);
    }

    /// Adds a key, under its client's name for it.
    pub fn place(&mut self, key: Bytes, found: Option<Found>) {
        let is_alive = |found: &Found| found.expires_at_ms.is_none_or(|at_ms| at_ms > self.now_ms);
        let version = found.as_ref().and_then(|found| found.version);
        let expired = found.as_ref().filter(|found| !is_alive(found));
        let expired_at_ms = expired.and_then(|found| found.expires_at_ms);
        let expired = expired.and_then(|it| Value::of(it.body.clone(), it.expires_at_ms));
        let expired = expired.map(Box::new);
        let paged = found.as_ref().and_then(|found| paged_record(&found.body));
        let paged = paged.cloned();
        let found = found.filter(is_alive);
        if is_page(&key) {
            let page = found.as_ref().and_then(|found| match &found.body {
                Body::Collection(Collection::Page, page) => Some(page.clone()),
                _ => None,
            });
            self.reader.put(key.clone(), page);
        }
        let value = found.and_then(|found| Value::of(found.body, found.expires_at_ms));
        self.keys_found += usize::from(value.is_some() && !is_page(&key));
        let cell = Cell {
            value,
            version,
            expired_at_ms,
            expired,
            paged,
            is_changed: false,
            is_indexed: false,
            is_purged: false,
            saved_in: 0,
        };
        self.latest = self.cells.insert_full(key, cell).0;
    }

    /// Lets commands read up to `pages_max` pages that were not placed. Any source will do, because
    /// the link to a page contains its hash.
    pub fn lend(&mut self, pages_max: usize, page: impl Fn(&Bytes) -> Option<Bytes> + 'static) {
        let lender = move |name: &PageName| page(&Bytes::copy_from_slice(name));
        self.reader.set_lender(Box::new(lender), pages_max);
    }

    /// As [`WorkingSet::lend`], from a cache. Beside a lender or a source, the cache is asked
    /// first, and gets the pages that commands search or write.
    pub fn lend_from(&mut self, pages_max: usize, cache: &PageCache) {
        self.reader.set_cache(cache, pages_max);
        self.cache = Some(cache.clone());
    }

    /// Takes all keys that were not placed from a source, and up to `pages_max` pages.
    pub fn set_source(&mut self, source: Rc<dyn Source>, pages_max: usize) {
        self.source = Some(source.clone());
        self.search.found = source.catalog();
        let trees = source.decoded_trees();
        let trees = trees.inspect(DecodedTrees::begin_execution);
        self.reader.set_decoded_trees(trees);
        let lender = move |name: &PageName| source.page(name);
        self.reader.set_lender(Box::new(lender), pages_max);
    }

    /// Stops commands that need more than the [free memory](PageCache::with_free_memory).
    pub fn limit_memory(&mut self, cache: &PageCache) {
        self.reader.limit_memory(cache);
    }

    /// Notes that a script has replaced so many bytes of its results by so many others.
    pub fn count_script_write(&self, old_bytes: usize, new_bytes: usize) {
        self.reader.count_script_write(old_bytes, new_bytes);
    }

    /// Whether commands were stopped for lack of memory. All results are then invalid.
    pub fn is_out_of_memory(&self) -> bool {
        self.reader.is_out_of_memory()
    }

    /// The pages that commands tried to read, and that were neither placed nor lent.
    pub fn pages_wanted(&self) -> Vec<Bytes> {
        self.reader.missing()
    }

    /// The number of lent pages that commands have read.
    pub fn pages_lent(&self) -> usize {
        self.reader.lent()
    }

    /// Milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Keys and hash fields with an expiry up to this time are absent. It is the present time,
    /// except within [`WorkingSet::without_expiry`].
    pub fn expired_by_ms(&self) -> u64 {
        self.expired_by_ms
    }

    /// Runs commands for which nothing has expired, and which emit no keyspace events. A replica
    /// needs this: its source ran them earlier, and sends a deletion for each key that expires.
    pub fn without_expiry<T>(&mut self, run: impl FnOnce(&mut WorkingSet) -> T) -> T {
        for cell in self.cells.values_mut().filter(|cell| !cell.is_changed) {
            if let Some(value) = cell.expired.take() {
                cell.value = Some(*value);
                cell.expired_at_ms = None;
            }
        }
        let teller = std::mem::take(&mut self.teller);
        self.expired_by_ms = 0;
        self.is_load = true;
        let result = run(self);
        (self.teller, self.expired_by_ms) = (teller, self.now_ms);
        result
    }

    /// Encodes the changed collections, which may reveal more missing pages. Call it after the last
    /// command and before [`WorkingSet::missing`].
    pub fn settle(&mut self) {
        self.update_indexes();
        let (mut written, mut trees) = (Vec::new(), 0);
        let has_overflow = self.element_bytes_max.is_some();
        let bytes_max = match has_overflow {
            true => self.bytes_max.min(self.sizes.leaf_bytes_max()),
            false => self.bytes_max,
        };
        let changed = self.cells.iter_mut().filter(|(_, cell)| cell.is_changed);
        // Encoding takes memory too, and would be in vain.
        for (key, cell) in changed.take_while(|_| !self.reader.is_out_of_memory()) {
            let Some(value) = &mut cell.value else {
                continue;
            };
            // Pages know the name of their collection.
            if let Data::Closed(collection, bytes) = &value.data
                && *collection != Collection::Page
                && has_moved_to(bytes, key)
            {
                value.data.open(&self.reader, self.now_ms);
            }
            if let Data::String(bytes) = &value.data
                && has_overflow
                && bytes.len() > self.sizes.string_record_bytes_max()
            {
                let string = PagedString::new(self.sizes, self.reader.clone());
                value.data = Data::Paged(string.with_wide_leaves(bytes).into());
            }
            value.data.close(&mut PageWriter {
                key,
                sizes: self.sizes,
                argument_bytes: self.argument_bytes,
                bytes_max,
                has_overflow,
                is_load: self.is_load,
                ballot: self.tree_name,
                trees: &mut trees,
                written: &mut written,
            });
        }
        self.names_trees |= trees > 0;
        for (name, page) in written {
            // Paxos needs a promise for each page that it overwrites. A source need not read it.
            let index = match self.source {
                Some(_) => self.cells.insert_full(name, Cell::default()).0,
                None => self.index_of(&name),
            };
            let value = page.map(|page| Value {
                data: Data::Closed(Collection::Page, page),
                expires_at_ms: None,
            });
            self.cells[index] = Cell {
                value,
                is_changed: true,
                ..Cell::default()
            };
        }
        for name in self.reader.missing() {
            self.index_of(&name);
        }
    }

    /// Keys that commands have used, and that were not placed.
    pub fn missing(&self) -> &[Bytes] {
        &self.missing
    }

    /// Whether the results contain the name given to [`WorkingSet::set_trees`].
    pub fn names_trees(&self) -> bool {
        self.names_trees
    }

    /// Whether commands have read pages that were neither placed nor lent. Their results are then
    /// invalid.
    pub fn is_short_of_pages(&self) -> bool {
        self.reader.is_short()
    }

    /// Whether a page did not match its link, because the collection changed while it was read or
    /// is damaged. The results are then invalid.
    pub fn is_torn(&self) -> bool {
        self.reader.is_torn()
    }

    /// Whether commands that write are refused from now on.
    pub fn set_read_only(&mut self, is_read_only: bool) {
        self.is_read_only = is_read_only;
    }

    /// Whether commands may add data.
    pub fn growth(&self) -> Growth {
        self.growth
    }

    /// Sets whether commands may add data from now on.
    pub fn set_growth(&mut self, growth: Growth) {
        self.growth = growth;
    }

    /// The version of a key that exists and that no command has changed.
    pub fn version(&self, key: &[u8]) -> Option<Version> {
        let cell = self.cells.get(key)?;
        cell.version.filter(|_| cell.value.is_some())
    }

    /// Whether a key has been absent ever since its record had this version, or since it had no
    /// record. A tombstone that garbage collection has removed goes unnoticed.
    pub fn is_absent_since(&self, key: &[u8], version: Option<Version>) -> bool {
        let cell = self.cells.get(key);
        cell.is_none_or(|cell| cell.value.is_none() && !cell.is_changed && cell.version <= version)
    }

    /// The keys that were placed or used, without pages.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.cells.keys().filter(|key| !is_page(key))
    }

    /// Those of its [keys](WorkingSet::keys) that were added since the last call.
    pub(crate) fn take_new_keys(&mut self) -> Vec<Bytes> {
        let from = std::mem::replace(&mut self.cells_taken, self.cells.len());
        let keys = self.cells[from..].keys().filter(|key| !is_page(key));
        keys.cloned().collect()
    }

    /// The number of keys that commands have created, less those that they have deleted.
    pub fn keys_gained(&self) -> i64 {
        let keys = self.keys().filter(|key| self.is_there(key)).count();
        keys as i64 - self.keys_found as i64
    }

    /// Whether a key was placed or used, and does not exist.
    pub fn is_known_absent(&self, key: &[u8]) -> bool {
        self.cells.get(key).is_some_and(|cell| cell.value.is_none())
    }

    /// Whether a key exists.
    pub fn is_there(&self, key: &[u8]) -> bool {
        self.cells.get(key).is_some_and(|cell| cell.value.is_some())
    }

    /// The memory of the string at a key; zero if there is none.
    pub fn string_bytes(&self, key: &[u8]) -> usize {
        let value = self.cells.get(key).and_then(|cell| cell.value.as_ref());
        match value.map(|value| &value.data) {
            Some(Data::String(bytes)) => bytes.len(),
            Some(Data::Unloaded(None, bytes)) => *bytes,
            Some(Data::Paged(string)) => string.held_bytes(),
            _ => 0,
        }
    }

    /// The memory of a key's new value. `None` if it has none, or one that may lie in pages.
    pub fn changed_bytes(&self, key: &[u8]) -> Option<usize> {
        let cell = self.cells.get(key).filter(|cell| cell.is_changed)?;
        match cell.value.as_ref().map(|value| &value.data) {
            None => Some(0),
            Some(Data::String(bytes) | Data::Closed(Collection::Json, bytes)) => Some(bytes.len()),
            Some(Data::Paged(_) | Data::Closed(..) | Data::Unloaded(..)) => None,
            Some(opened) => Some(opened.bytes()).filter(|bytes| *bytes <= MEASURED_BYTES_MAX),
        }
    }

    /// Whether a key exists, and when it expires.
    pub fn expiry_of(&mut self, key: &Bytes) -> Option<Option<u64>> {
        self.metadata(key).map(|value| value.expires_at_ms)
    }

    /// Whether commands have changed anything.
    pub fn is_changed(&self) -> bool {
        self.changes > 0
    }

    /// Grows with every change.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Grows with every change and every message.
    pub fn effects(&self) -> u64 {
        self.changes + self.messages.len() as u64
    }

    /// Overwrites a key.
    pub fn write(&mut self, key: &Bytes, stored: Stored) {
        self.changes += 1;
        let index = self.index_without_content(key);
        self.cells[index] = Cell {
            value: Value::of(stored.body, stored.expires_at_ms),
            paged: self.cells[index].paged.take(),
            is_changed: true,
            ..Cell::default()
        };
    }

    /// All keys, each with its new state if it has changed. None has, if memory has run out.
    pub fn into_results(mut self) -> impl Iterator<Item = (Bytes, Option<Stored>)> {
        self.take_results()
    }

    /// As [`WorkingSet::into_results`]. Under a memory limit, ask [`WorkingSet::is_out_of_memory`]
    /// afterwards.
    pub fn take_results(&mut self) -> impl Iterator<Item = (Bytes, Option<Stored>)> + use<> {
        self.settle();
        let is_valid = !self.is_out_of_memory();
        let reader = self.reader.clone();
        let cells = std::mem::take(&mut self.cells);
        cells.into_iter().map(move |(key, cell)| {
            if cell.is_changed && cell.value.is_none() && is_page(&key) {
                reader.forget(&key);
            }
            let tombstone = Stored {
                body: Body::Tombstone,
                expires_at_ms: None,
            };
            let stored = (cell.is_changed && is_valid)
                .then(|| cell.value.map_or(tombstone, Value::into_stored));
            (key, stored)
        })
    }

    /// Sets a savepoint. Savepoints can be nested.
    pub fn begin_step(&mut self) {
        // After each savepoint, a change would copy the decoded nodes on its path.
        self.reader.set_decoded_trees(None);
        self.steps_begun += 1;
        self.steps.push(Step {
            id: self.steps_begun,
            before: Vec::new(),
            first_droppable: match self.source {
                Some(_) => self.cells.len(),
                None => usize::MAX,
            },
            keys_found: self.keys_found,
            changes: self.changes,
            messages: self.messages.len(),
            was_flushed: self.is_flushed(),
        });
    }

    /// Releases the last savepoint, or rolls back to it.
    pub fn end_step(&mut self, is_kept: bool) {
        let Some(step) = self.steps.pop() else {
            return;
        };
        if !is_kept {
            self.roll_back(step);
        } else if let Some(outer) = self.steps.last_mut() {
            for (index, cell) in step.before {
                self.cells[index].saved_in = outer.id;
                if outer.lacks(index, &cell) {
                    outer.before.push((index, cell));
                }
            }
        }
    }

    fn roll_back(&mut self, step: Step) {
        self.changes = step.changes;
        self.messages.truncate(step.messages);
        for (index, cell) in step.before.into_iter().rev() {
            self.cells[index] = cell;
        }
        if !step.was_flushed {
            self.undo_flush();
        }
        self.cells.truncate(step.first_droppable);
        self.edited.retain(|index| *index < step.first_droppable);
        self.cells_taken = self.cells_taken.min(step.first_droppable);
        self.keys_found = step.keys_found;
    }

    /// Sets who counts the receivers of messages.
    pub fn set_audience(&mut self, audience: Option<Arc<dyn Audience>>) {
        self.audience = audience;
    }

    /// Queues a message, to be published once the results are stored. Returns the number of its
    /// receivers, if there is an [`Audience`].
    ///
    /// # Errors
    /// The working set is read-only.
    pub fn publish(&mut self, message: Published) -> Result<Option<usize>, Refusal> {
        self.check_write()?;
        let audience = self.audience.as_ref();
        let receivers = audience.map(|all| all.receivers(&message.channel, message.is_sharded));
        self.messages.push(message);
        Ok(receivers)
    }

    /// The messages that are queued.
    pub fn messages(&self) -> &[Published] {
        &self.messages
    }

    /// Takes the queued messages.
    pub fn take_messages(&mut self) -> Vec<Published> {
        std::mem::take(&mut self.messages)
    }

    /// Looks a command up and runs it.
    ///
    /// # Errors
    /// The error reply. The command has changed nothing then.
    pub fn run(&mut self, words: &[Bytes]) -> Result<Reply, Refusal> {
        let spec = table::find(words.arg(0)).ok_or_else(|| unknown_command(words))?;
        self.run_spec(spec, words)
    }

    /// Runs a command whose row has been looked up.
    ///
    /// # Errors
    /// As [`WorkingSet::run`].
    pub fn run_spec(&mut self, spec: &'static Spec, words: &[Bytes]) -> Result<Reply, Refusal> {
        let row = words.get(1).map_or(spec, |argument| spec.resolve(argument));
        if self.source.is_some() && row.takes(words.len()) {
            for at in row.keys.of(words) {
                self.load(&words[at]);
            }
        }
        let existed = self.existing_keys(row, words);
        let outcome = self.call(spec, words);
        self.publish_events(existed, outcome.is_ok());
        outcome
    }

    fn call(&mut self, spec: &'static Spec, words: &[Bytes]) -> Result<Reply, Refusal> {
        let function = spec.run.ok_or_else(|| unknown_command(words))?;
        let row = spec.check(words)?;
        if self.is_out_of_memory() {
            return Err(OUT_OF_MEMORY.into());
        }
        let (before, keys_max) = self.key_limit;
        if self.cells.len().saturating_sub(before) > keys_max {
            return Err(self.over_limit(format!("ERR more than {keys_max} keys are used")));
        }
        let is_write = row.is_write(words);
        if is_write {
            self.begin_write(|| row.adds_data(words))?;
            self.argument_bytes += words.iter().map(Bytes::len).sum::<usize>();
        }
        self.assembled_bytes = 0;
        if row.adds_arguments() {
            self.check_arguments(row, words)?;
        }
        let outcome = function(&mut Call::new(self, spec, words));
        if is_write {
            let bytes = || self.steps_of(Some(spec), words) * BYTES_PER_STEP;
            self.reader.spend(bytes);
        }
        while let Some(index) = self.edited.pop() {
            let value = &mut self.cells[index].value;
            if value.as_ref().is_some_and(|value| value.data.is_empty()) {
                *value = None;
            }
        }
        outcome
    }

    /// Records that a command has exceeded a limit of this database, where Redis has none or a
    /// higher one, and returns the error. A script or a transaction is aborted then.
    pub fn over_limit(&self, why: impl Into<Refusal>) -> Refusal {
        let why = why.into();
        self.exceeded_limit.replace(Some(why.clone()));
        why
    }

    /// The last error given to [`WorkingSet::over_limit`] since this was last called.
    pub fn take_exceeded_limit(&mut self) -> Option<Refusal> {
        self.exceeded_limit.take()
    }

    /// The cost of a command in steps, for the limits of scripts and transactions.
    pub fn steps_of(&self, spec: Option<&Spec>, words: &[Bytes]) -> usize {
        let row = spec.map(|spec| spec.resolve(words.arg(1)));
        let keys = row.into_iter().flat_map(|row| row.keys.of(words));
        let reads_all = || row.is_some_and(|row| READ_WHOLE_STRINGS.contains(&row.name));
        let looked_at = keys.map(|index| {
            let cell = self.cells.get(&words[index]);
            match cell.and_then(|cell| cell.value.as_ref()) {
                None => 0,
                Some(value) => match &value.data {
                    Data::Paged(string) if reads_all() => string.stored_bytes(),
                    Data::Paged(_) => self.sizes.page_bytes_max,
                    Data::Closed(Collection::String, bytes) if reads_all() => {
                        crate::bytes_in_pages(&Body::Collection(Collection::String, bytes.clone()))
                    }
                    Data::String(bytes) | Data::Closed(_, bytes) => bytes.len(),
                    Data::Unloaded(_, bytes) => *bytes,
                    // It is decoded already, except for most of its pages.
                    open => open.bytes().min(self.sizes.whole_bytes_max) / 16,
                },
            }
        });
        let bytes = looked_at.sum::<usize>() + words.iter().map(Bytes::len).sum::<usize>();
        RUN_STEPS + bytes / BYTES_PER_STEP
    }

    // ---- for the commands ---------------------------------------------------------------------

    /// The random number generator.
    pub fn random(&mut self) -> &mut SplitMix64 {
        &mut self.random
    }

    /// The reply with these elements.
    pub(crate) fn reply(&self, elements: Encoder) -> Reply {
        let encoded = elements.finish();
        if self.encodes_replies {
            Reply::Encoded(encoded)
        } else {
            encoded.decode()
        }
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    pub(crate) fn sizes(&self) -> Sizes {
        self.sizes
    }

    pub(crate) fn new_paged_string(&self) -> PagedString {
        PagedString::new(self.sizes, self.reader.clone())
    }

    /// For a command that may pass through much of a long collection.
    pub(crate) fn feed(&self) -> PageFeed {
        PageFeed::new(self.reader.clone(), self.source.clone(), self.cache.clone())
    }

    /// Whether so many pages are missing that a command should stop and wait for them.
    pub(crate) fn waits_for_pages(&self) -> bool {
        self.reader.waits() || self.is_out_of_memory()
    }

    /// Refuses a command that copies too much out of paged strings.
    pub(crate) fn count_assembled(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.assembled_bytes += bytes;
        match self.assembled_bytes > self.assembled_bytes_max {
            true => Err(self.over_limit(format!(
                "ERR the command would read more than {} bytes of long strings: read them in \
                parts with GETRANGE",
                self.assembled_bytes_max
            ))),
            false => Ok(()),
        }
    }

    /// Lets a command that writes begin, or refuses it.
    pub(crate) fn begin_write(&mut self, adds_data: impl FnOnce() -> bool) -> Result<(), Refusal> {
        self.check_write()?;
        if self.growth != Growth::Allowed && adds_data() {
            return Err(self.shortage.error().into());
        }
        if self.growth == Growth::RefusedUntilWrite {
            self.growth = Growth::Allowed;
        }
        Ok(())
    }

    pub(crate) fn check_write(&self) -> Result<(), Refusal> {
        match self.is_read_only {
            true => Err("ERR Write commands are not allowed from read-only scripts.".into()),
            false => Ok(()),
        }
    }

    /// A cell that is about to be changed.
    fn cell(&mut self, key: &Bytes) -> &mut Cell {
        let index = self.index_of(key);
        self.cell_at(index)
    }

    fn cell_at(&mut self, index: usize) -> &mut Cell {
        let cell = &mut self.cells[index];
        if let Some(step) = self.steps.last_mut().filter(|step| step.lacks(index, cell)) {
            step.before.push((index, cell.clone()));
            cell.saved_in = step.id;
        }
        cell
    }

    /// What a page holds.
    pub(crate) fn page(&mut self, name: &Bytes) -> Option<Bytes> {
        match &self.value(name)?.data {
            Data::Closed(Collection::Page, page) => Some(page.clone()),
            _ => None,
        }
    }

    /// The record of the paged collection that was at a key before any command ran, expired or not.
    pub(crate) fn paged_as_found(&mut self, key: &Bytes) -> Option<&Bytes> {
        let index = self.index_without_content(key);
        self.cells[index].paged.as_ref()
    }

    /// The value of a key, without decoding it.
    pub(crate) fn value(&mut self, key: &Bytes) -> Option<&Value> {
        let index = self.index_of(key);
        self.cells[index].value.as_ref()
    }

    /// Decodes the value at a key, which must have this type.
    pub(crate) fn open(&mut self, key: &Bytes, kind: Collection) -> Result<Option<&Data>, Refusal> {
        let index = self.index_of(key);
        let Some(value) = &mut self.cells[index].value else {
            return Ok(None);
        };
        if value.data.collection() != Some(kind) {
            return Err(WRONG_TYPE.into());
        }
        value
            .data
            .open(&self.reader, self.expired_by_ms)
            .ok_or(DAMAGED)?;
        Ok(Some(&value.data))
    }

    /// The collection at a key, to be read.
    pub(crate) fn see<F: Form>(&mut self, key: &Bytes) -> Result<Option<&F>, Refusal> {
        Ok(self.open(key, F::COLLECTION)?.and_then(F::of))
    }

    /// The collection at a key, to be changed; [`WorkingSet::changed`] says that it was.
    pub(crate) fn edit<F: Form>(&mut self, key: &Bytes) -> Result<Option<&mut F>, Refusal> {
        if self.see::<F>(key)?.is_none() {
            return Ok(None);
        }
        let index = self.index_of(key);
        self.edited.push(index);
        let value = &mut self.cell_at(index).value;
        Ok(value.as_mut().and_then(|value| F::of_mut(&mut value.data)))
    }

    /// The collection at a key, to be filled. An absent key gets a new one, which is removed again
    /// if it stays empty.
    pub(crate) fn fill<F: Form>(&mut self, key: &Bytes) -> Result<&mut F, Refusal> {
        if self.see::<F>(key)?.is_none() {
            self.cell(key).value = Some(Value {
                data: F::default().into(),
                expires_at_ms: None,
            });
        }
        self.edit(key)?.ok_or(DAMAGED.into())
    }

    /// Marks a key as changed.
    pub(crate) fn changed(&mut self, key: &Bytes) {
        self.changes += 1;
        self.cell(key).mark_changed();
    }

    /// Replaces or deletes the value of a key, and returns the old value.
    pub(crate) fn replace(&mut self, key: &Bytes, value: Option<Value>) -> Option<Value> {
        let cell = self.cell(key);
        let is_changed = value.is_some() || cell.value.is_some();
        if is_changed {
            cell.mark_changed();
        }
        let before = std::mem::replace(&mut cell.value, value);
        self.changes += u64::from(is_changed);
        before
    }

    /// Deletes a key without loading its value, and returns whether it existed.
    pub(crate) fn delete(&mut self, key: &Bytes) -> bool {
        let index = self.index_without_content(key);
        let cell = self.cell_at(index);
        let existed = cell.value.take().is_some();
        if existed {
            cell.mark_changed();
        }
        self.changes += u64::from(existed);
        existed
    }

    /// Changes the expiry time of a key that exists.
    pub(crate) fn set_expiry(&mut self, key: &Bytes, expires_at_ms: Option<u64>) {
        if let Some(value) = &mut self.cell(key).value {
            value.expires_at_ms = expires_at_ms;
            self.changed(key);
        }
    }

    /// Deletes the value at a key if it had expired by `by_ms` and no command has written the key.
    /// Returns whether it did.
    pub(crate) fn delete_expired(&mut self, key: &Bytes, by_ms: u64) -> bool {
        let index = self.index_without_content(key);
        let cell = &self.cells[index];
        let is_due = !cell.is_changed && cell.expired_at_ms.is_some_and(|at_ms| at_ms <= by_ms);
        if is_due {
            self.changed(key);
        }
        is_due
    }

    /// Notes that expired fields are purged from a key. False if that has been done before.
    pub(crate) fn begin_purge(&mut self, key: &Bytes) -> bool {
        !std::mem::replace(&mut self.cell(key).is_purged, true)
    }

    /// A copy of what is at a key, to be put elsewhere.
    pub(crate) fn copy(&mut self, key: &Bytes) -> Result<Option<Value>, Refusal> {
        let Some(mut value) = self.value(key).cloned() else {
            return Ok(None);
        };
        if value.data.collection().is_some() {
            value
                .data
                .open(&self.reader, self.expired_by_ms)
                .ok_or(DAMAGED)?;
            if !self.reader.reserve(value.data.bytes()) {
                return Err(OUT_OF_MEMORY.into());
            }
            value.data.detach(&self.feed());
        }
        Ok(Some(value))
    }

    /// Replaces the value of a key by a collection. An empty one deletes the key.
    pub(crate) fn put<F: Form>(&mut self, key: &Bytes, form: F) {
        let value = (!form.is_empty()).then(|| Value {
            data: form.into(),
            expires_at_ms: None,
        });
        self.replace(key, value);
    }
}

fn unknown_command(words: &[Bytes]) -> Refusal {
    let name = words.arg(0);
    let name = String::from_utf8_lossy(&name[..name.len().min(128)]);
    format!("ERR unknown command '{name}'").into()
}
