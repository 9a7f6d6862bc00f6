//! The keys that commands work on, and how far these have come.
//!
//! **Invariants**
//!
//! 1. A key that nobody has put here is absent to commands, and named in [`Scene::missing`]:
//!    whoever stores what comes out has to begin anew with it.
//! 2. What a command leaves unchanged is not taken off, so that nobody stores it again.
//! 3. No key holds an empty collection.
//!
//! The pages of long collections are keys too, hidden from clients ([`crate::btree::pages`]).

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use indexmap::IndexMap;
use mds_types::random::SplitMix64;
use mds_types::{Body, Collection, FeatureLevel, Record, Version};
use xxhash_rust::xxh3::xxh3_64;

use super::args::Args;
use super::call::Call;
use super::events::Teller;
use super::space::{Growth, OUT_OF_SPACE};
use super::value::{Data, Form, Value};
use super::{Refusal, Spec, WRONG_TYPE, table};
use crate::Reply;
use crate::btree::pages::{
    Opened, PageCache, PageName, PageReader, PageWriter, Sizes, is_page, paged_record,
};

/// Where a value is not what its record says.
const DAMAGED: &str =
    "ERR the value at this key is damaged, or has a type that needs a newer version";

/// Steps that a command counts for, besides what it has to look at.
const RUN_STEPS: usize = 20;

/// Bytes that are looked at in one step.
const BYTES_PER_STEP: usize = 256;

/// What was found at a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    /// What is there; a tombstone is nothing.
    pub body: Body,
    /// Milliseconds since 1970, from which on nothing is there.
    pub expires_at_ms: Option<u64>,
    /// Its version, if that is known.
    pub version: Option<Version>,
}

impl Found {
    /// What a record says.
    pub fn of(record: &Record) -> Found {
        Found {
            body: record.body.clone(),
            expires_at_ms: record.expires_at_ms,
            version: Some(record.version),
        }
    }
}

/// What is to be stored at a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stored {
    /// What it holds from now on; a tombstone is nothing.
    pub body: Body,
    /// Milliseconds since 1970, from which on nothing is there.
    pub expires_at_ms: Option<u64>,
}

/// A key.
#[derive(Clone, Debug, Default)]
struct Cell {
    value: Option<Value>,
    /// The version that was found; none once it has changed.
    version: Option<Version>,
    /// When the value that was found expired, if it has.
    expired_at_ms: Option<u64>,
    /// The record that was found, if it is that of a paged collection, expired or not. Commands do
    /// not change this.
    paged: Option<Bytes>,
    is_changed: bool,
}

/// What can be taken back.
#[derive(Debug)]
struct Step {
    /// What cells were before it.
    before: BTreeMap<usize, Cell>,
    changes: u64,
    messages: usize,
}

/// A message that a script hands out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Published {
    /// Where.
    pub channel: Bytes,
    /// What is said.
    pub message: Bytes,
    /// Only for those that listen to this as a sharded channel.
    pub is_sharded: bool,
}

/// See the module's chapter.
#[derive(Debug)]
pub struct Scene {
    cells: IndexMap<Bytes, Cell>,
    missing: Vec<Bytes>,
    /// Cells that the command in hand may have emptied.
    edited: Vec<usize>,
    steps: Vec<Step>,
    messages: Vec<Published>,
    /// Counts what was changed, so that one can tell whether a command did.
    changes: u64,
    now_ms: u64,
    bytes_max: usize,
    /// See [`Scene::over_limit`].
    exceeded_limit: RefCell<Option<Refusal>>,
    is_read_only: bool,
    growth: Growth,
    random: SplitMix64,
    reader: PageReader,
    sizes: Sizes,
    level: FeatureLevel,
    vote: Version,
    /// Trees were named after it.
    names_trees: bool,
    /// What is told of changes.
    pub(crate) teller: Teller,
}

impl Default for Scene {
    fn default() -> Scene {
        Scene::new(0, 0, 0)
    }
}

impl Scene {
    /// A scene without keys. `now_ms` counts from 1970; no value becomes longer than `bytes_max`;
    /// what is drawn by lot depends on `seed`.
    pub fn new(now_ms: u64, bytes_max: usize, seed: u64) -> Scene {
        Scene {
            cells: IndexMap::new(),
            missing: Vec::new(),
            edited: Vec::new(),
            steps: Vec::new(),
            messages: Vec::new(),
            changes: 0,
            now_ms,
            bytes_max,
            exceeded_limit: RefCell::new(None),
            is_read_only: false,
            growth: Growth::Allowed,
            random: SplitMix64::new(seed),
            reader: PageReader::default(),
            sizes: Sizes::default(),
            level: FeatureLevel::KNOWN,
            vote: Version::default(),
            names_trees: false,
            teller: Teller::default(),
        }
    }

    /// Sets the unique name for new B-trees, and how long collections are split into pages.
    pub fn set_trees(&mut self, name: Version, sizes: Sizes) {
        (self.vote, self.sizes) = (name, sizes);
    }

    /// What is stored or answered has to be understood by nodes that know no more than this.
    pub fn set_level(&mut self, level: FeatureLevel) {
        self.level = level;
    }

    /// What all nodes know.
    pub fn level(&self) -> FeatureLevel {
        self.level
    }

    /// Puts a key here, by the name that commands have for it.
    pub fn place(&mut self, key: Bytes, found: Option<Found>) {
        let is_alive = |found: &Found| found.expires_at_ms.is_none_or(|at_ms| at_ms > self.now_ms);
        let version = found.as_ref().and_then(|found| found.version);
        let expired = found.as_ref().filter(|found| !is_alive(found));
        let expired_at_ms = expired.and_then(|found| found.expires_at_ms);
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
        let value = found.and_then(|found| {
            let data = match found.body {
                Body::Value(bytes) => Data::String(bytes),
                Body::Collection(collection, bytes) => Data::Closed(collection, bytes),
                Body::Tombstone => return None,
            };
            let expires_at_ms = found.expires_at_ms;
            Some(Value {
                data,
                expires_at_ms,
            })
        });
        let cell = Cell {
            value,
            version,
            expired_at_ms,
            paged,
            is_changed: false,
        };
        self.cells.insert(key, cell);
    }

    /// Lets commands look into so many pages that nobody has put here, wherever these come from:
    /// what links to a page knows its hash.
    pub fn lend(&mut self, pages_max: usize, page: impl Fn(&Bytes) -> Option<Bytes> + 'static) {
        let lender = move |name: &PageName| {
            let page = page(&Bytes::copy_from_slice(name))?;
            Some((xxh3_64(&page), page))
        };
        self.reader.set_lender(Box::new(lender), pages_max);
    }

    /// As [`Scene::lend`], from a cache, which knows the hashes already.
    pub fn lend_from(&mut self, pages_max: usize, cache: &PageCache) {
        let cache = cache.clone();
        let lender = move |name: &PageName| cache.get(name);
        self.reader.set_lender(Box::new(lender), pages_max);
    }

    /// The pages that commands wanted to look into, and that nobody has put here or lent.
    pub fn pages_wanted(&self) -> Vec<Bytes> {
        self.reader.missing()
    }

    /// Into how many of these they have looked.
    pub fn pages_lent(&self) -> usize {
        self.reader.lent()
    }

    /// Milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Makes what commands have changed ready to be stored, and looks for what they have missed.
    /// To be called behind the last one, before one asks for what is missing.
    pub fn settle(&mut self) {
        let (mut written, mut trees) = (Vec::new(), 0);
        let changed = self.cells.iter_mut().filter(|(_, cell)| cell.is_changed);
        for (key, cell) in changed {
            let Some(value) = &mut cell.value else {
                continue;
            };
            // Pages know the name of their collection.
            if let Data::Closed(collection, bytes) = &value.data
                && *collection != Collection::Page
                && Opened::new(bytes.clone(), PageReader::default())
                    .is_some_and(|opened| opened.has_moved_to(key))
            {
                value.data.open(&self.reader);
            }
            value.data.close(&mut PageWriter {
                key,
                sizes: self.sizes,
                pages_pending: self.level >= FeatureLevel::PENDING_PAGES,
                bytes_max: self.bytes_max,
                ballot: self.vote,
                trees: &mut trees,
                written: &mut written,
            });
        }
        self.names_trees |= trees > 0;
        for (name, page) in written {
            let index = self.index_of(&name);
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

    /// Keys that commands have asked for, and that nobody has put here.
    pub fn missing(&self) -> &[Bytes] {
        &self.missing
    }

    /// Whether what is to be stored has the name of its vote.
    pub fn names_trees(&self) -> bool {
        self.names_trees
    }

    /// Commands have looked into pages that nobody has put here or lent: what they have made does
    /// not count.
    pub fn is_short_of_pages(&self) -> bool {
        self.reader.is_short()
    }

    /// Pages were not what their collection says of them: it was changed while they were read, or
    /// it is damaged. What commands have made of it does not count.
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

    /// The version of what is at a key, if something is, and no command has changed it.
    pub fn version(&self, key: &[u8]) -> Option<Version> {
        let cell = self.cells.get(key)?;
        cell.version.filter(|_| cell.value.is_some())
    }

    /// Whether nothing is at a key, and nothing has been since its record had this version, or
    /// since it had none. A tombstone that was collected cannot tell.
    pub fn is_absent_since(&self, key: &[u8], version: Option<Version>) -> bool {
        let cell = self.cells.get(key);
        cell.is_none_or(|cell| cell.value.is_none() && !cell.is_changed && cell.version <= version)
    }

    /// The keys that were put here or asked for, without pages.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.cells.keys().filter(|key| !is_page(key))
    }

    /// Whether something is at a key.
    pub fn is_there(&self, key: &[u8]) -> bool {
        self.cells.get(key).is_some_and(|cell| cell.value.is_some())
    }

    /// The length of the string at a key; zero if there is none.
    pub fn string_bytes(&self, key: &[u8]) -> usize {
        let value = self.cells.get(key).and_then(|cell| cell.value.as_ref());
        match value.map(|value| &value.data) {
            Some(Data::String(bytes)) => bytes.len(),
            _ => 0,
        }
    }

    /// Whether commands have changed anything.
    pub fn is_changed(&self) -> bool {
        self.changes > 0
    }

    /// Grows with every change.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Writes a key, whatever is there.
    pub fn write(&mut self, key: &Bytes, stored: Stored) {
        self.changes += 1;
        let index = self.index_of(key);
        let data = match stored.body {
            Body::Value(bytes) => Some(Data::String(bytes)),
            Body::Collection(collection, bytes) => Some(Data::Closed(collection, bytes)),
            Body::Tombstone => None,
        };
        let expires_at_ms = stored.expires_at_ms;
        self.cells[index] = Cell {
            value: data.map(|data| Value {
                data,
                expires_at_ms,
            }),
            paged: self.cells[index].paged.take(),
            is_changed: true,
            ..Cell::default()
        };
    }

    /// The keys with what is to be stored there, if anything is.
    pub fn into_results(mut self) -> impl Iterator<Item = (Bytes, Option<Stored>)> {
        self.settle();
        self.cells.into_iter().map(|(key, cell)| {
            let stored = cell.is_changed.then(|| Stored {
                expires_at_ms: cell.value.as_ref().and_then(|value| value.expires_at_ms),
                body: match cell.value {
                    Some(value) => value.data.into_body(),
                    None => Body::Tombstone,
                },
            });
            (key, stored)
        })
    }

    /// From here on [`Scene::end_step`] can take back what is done. Steps may lie within others.
    pub fn begin_step(&mut self) {
        self.steps.push(Step {
            before: BTreeMap::new(),
            changes: self.changes,
            messages: self.messages.len(),
        });
    }

    /// Keeps what was done since [`Scene::begin_step`], or takes it back.
    pub fn end_step(&mut self, is_kept: bool) {
        let Some(step) = self.steps.pop() else {
            return;
        };
        if !is_kept {
            self.changes = step.changes;
            self.messages.truncate(step.messages);
        }
        for (index, cell) in step.before {
            if !is_kept {
                self.cells[index] = cell;
            } else if let Some(outer) = self.steps.last_mut() {
                outer.before.entry(index).or_insert(cell);
            }
        }
    }

    /// Hands a message out, once what is done here is stored.
    ///
    /// # Errors
    /// If nothing may be written here.
    pub fn publish(&mut self, message: Published) -> Result<(), Refusal> {
        self.check_write()?;
        self.messages.push(message);
        Ok(())
    }

    /// What was to be handed out.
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
    /// As [`Scene::run`].
    pub fn run_spec(&mut self, spec: &'static Spec, words: &[Bytes]) -> Result<Reply, Refusal> {
        let row = words.get(1).map_or(spec, |argument| spec.resolve(argument));
        let existed = self.existing_keys(row, words);
        let outcome = self.call(spec, words);
        self.publish_events(existed, outcome.is_ok());
        outcome
    }

    fn call(&mut self, spec: &'static Spec, words: &[Bytes]) -> Result<Reply, Refusal> {
        let function = spec.run.ok_or_else(|| unknown_command(words))?;
        let row = spec.check(words)?;
        row.check_level(self.level)?;
        if row.is_write(words) {
            self.begin_write(|| row.adds_data(words))?;
        }
        if row.adds_arguments() {
            self.check_arguments(words)?;
        }
        let outcome = function(&mut Call::new(self, spec, words));
        while let Some(index) = self.edited.pop() {
            let value = &mut self.cells[index].value;
            if value.as_ref().is_some_and(|value| value.data.is_empty()) {
                *value = None;
            }
        }
        outcome
    }

    /// Records that a command has exceeded a limit of this database, where Redis has none or a
    /// higher one, and returns the error. A transaction is aborted then.
    pub fn over_limit(&self, why: impl Into<Refusal>) -> Refusal {
        let why = why.into();
        self.exceeded_limit.replace(Some(why.clone()));
        why
    }

    /// The last error given to [`Scene::over_limit`] since this was last called.
    pub fn take_exceeded_limit(&mut self) -> Option<Refusal> {
        self.exceeded_limit.take()
    }

    /// What a command counts for among the steps that a script may take.
    pub fn steps_of(&self, spec: Option<&Spec>, words: &[Bytes]) -> usize {
        let row = spec.map(|spec| spec.resolve(words.arg(1)));
        let keys = row.into_iter().flat_map(|row| row.keys.of(words));
        let looked_at = keys.map(|index| {
            let cell = self.cells.get(&words[index]);
            match cell.and_then(|cell| cell.value.as_ref()) {
                None => 0,
                Some(value) => match &value.data {
                    Data::String(bytes) | Data::Closed(_, bytes) => bytes.len(),
                    // It was decoded before; what lies in pages is not, but for a part.
                    open => open.bytes().min(self.sizes.whole_bytes_max) / 16,
                },
            }
        });
        let bytes = looked_at.sum::<usize>() + words.iter().map(Bytes::len).sum::<usize>();
        RUN_STEPS + bytes / BYTES_PER_STEP
    }

    // ---- for the commands ---------------------------------------------------------------------

    /// What is drawn by lot.
    pub fn random(&mut self) -> &mut SplitMix64 {
        &mut self.random
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Lets a command that writes begin, or refuses it.
    pub(crate) fn begin_write(&mut self, adds_data: impl FnOnce() -> bool) -> Result<(), Refusal> {
        self.check_write()?;
        if self.growth != Growth::Allowed && adds_data() {
            return Err(OUT_OF_SPACE.into());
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

    /// Refuses a command whose words together would not fit into a value.
    pub(crate) fn check_arguments(&self, words: &[Bytes]) -> Result<(), Refusal> {
        self.check_length(words.iter().map(|word| word.len() + 10).sum())
    }

    pub(crate) fn check_length(&self, bytes: usize) -> Result<(), Refusal> {
        match bytes > self.bytes_max {
            true => Err(self.over_limit(format!(
                "ERR the value would be longer than the limit of {} bytes",
                self.bytes_max
            ))),
            false => Ok(()),
        }
    }

    fn index_of(&mut self, key: &Bytes) -> usize {
        if let Some(index) = self.cells.get_index_of(key) {
            return index;
        }
        self.missing.push(key.clone());
        self.cells.insert_full(key.clone(), Cell::default()).0
    }

    /// A cell that is about to be changed.
    fn cell(&mut self, key: &Bytes) -> &mut Cell {
        let index = self.index_of(key);
        let cell = &mut self.cells[index];
        if let Some(step) = self.steps.last_mut() {
            step.before.entry(index).or_insert_with(|| cell.clone());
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
        let index = self.index_of(key);
        self.cells[index].paged.as_ref()
    }

    /// What is at a key, as it is.
    pub(crate) fn value(&mut self, key: &Bytes) -> Option<&Value> {
        let index = self.index_of(key);
        self.cells[index].value.as_ref()
    }

    /// The collection at a key, to be read.
    pub(crate) fn see<F: Form>(&mut self, key: &Bytes) -> Result<Option<&F>, Refusal> {
        let index = self.index_of(key);
        let Some(value) = &mut self.cells[index].value else {
            return Ok(None);
        };
        if value.data.collection() != Some(F::COLLECTION) {
            return Err(WRONG_TYPE.into());
        }
        value.data.open(&self.reader).ok_or(DAMAGED)?;
        Ok(F::of(&value.data))
    }

    /// The collection at a key, to be changed; [`Scene::changed`] says that it was.
    pub(crate) fn edit<F: Form>(&mut self, key: &Bytes) -> Result<Option<&mut F>, Refusal> {
        if self.see::<F>(key)?.is_none() {
            return Ok(None);
        }
        let index = self.index_of(key);
        self.edited.push(index);
        let value = &mut self.cell(key).value;
        Ok(value.as_mut().and_then(|value| F::of_mut(&mut value.data)))
    }

    /// The collection at a key, to be filled: where nothing is there is a new one, which is gone
    /// again if it stays empty.
    pub(crate) fn fill<F: Form>(&mut self, key: &Bytes) -> Result<&mut F, Refusal> {
        if self.see::<F>(key)?.is_none() {
            self.cell(key).value = Some(Value {
                data: F::default().into(),
                expires_at_ms: None,
            });
        }
        self.edit(key)?.ok_or(DAMAGED.into())
    }

    /// A command has changed what is at a key.
    pub(crate) fn changed(&mut self, key: &Bytes) {
        self.changes += 1;
        let cell = self.cell(key);
        (cell.is_changed, cell.version) = (true, None);
    }

    /// Puts something in the place of what is at a key, or nothing; returns what was there.
    pub(crate) fn replace(&mut self, key: &Bytes, value: Option<Value>) -> Option<Value> {
        let cell = self.cell(key);
        let is_changed = value.is_some() || cell.value.is_some();
        if is_changed {
            (cell.is_changed, cell.version) = (true, None);
        }
        let before = std::mem::replace(&mut cell.value, value);
        self.changes += u64::from(is_changed);
        before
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
        let index = self.index_of(key);
        let cell = &self.cells[index];
        let is_due = !cell.is_changed && cell.expired_at_ms.is_some_and(|at_ms| at_ms <= by_ms);
        if is_due {
            self.changed(key);
        }
        is_due
    }

    /// A copy of what is at a key, to be put elsewhere.
    pub(crate) fn copy(&mut self, key: &Bytes) -> Result<Option<Value>, Refusal> {
        let Some(mut value) = self.value(key).cloned() else {
            return Ok(None);
        };
        if value.data.collection().is_some() {
            value.data.open(&self.reader).ok_or(DAMAGED)?;
            value.data.detach();
        }
        Ok(Some(value))
    }

    /// Puts a collection in the place of what is at a key; nothing, if it is empty.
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
