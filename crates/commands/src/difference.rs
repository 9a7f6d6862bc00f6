//! The Redis commands that turn one value of a key into a later one.
//!
//! A Redis that follows as a replica gets these instead of the commands that clients have sent.
//! Each type has its own module named `difference`, and long values are compared by [their
//! trees](crate::btree::Tree::changes_since).
//!
//! **Invariants**
//!
//! 1. The old value with the commands applied equals the new one, apart from hash fields that have
//!    expired and the times at which a stream's consumers were seen.
//! 2. Redis 7.0 has all these commands, except `HPEXPIREAT`. None depends on the time or on chance.
//! 3. The key is never empty between two commands, which would delete it with its expiry.
//! 4. The pages that are read follow the size of the change, not that of the value.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_types::Record;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use crate::PageCache;
use crate::btree::pages::PageReader;
use crate::value::{Data, Value};

/// A command has at most so many elements, fields or IDs.
const ITEMS_PER_COMMAND: usize = 256;

/// The approximate bytes that Redis' protocol adds to a word.
const WORD_OVERHEAD_BYTES: usize = 6;

/// The approximate bytes that deleting and creating a key take, besides its name and its value.
const WHOLE_OVERHEAD_BYTES: usize = 128;

/// One of the two values that are compared.
#[derive(Clone, Copy)]
pub struct Compared<'a> {
    /// The record of the key.
    pub record: &'a Record,
    /// The pages that [`Difference::NeedsPages`] has asked for. `None` for one that does not exist.
    pub pages: &'a BTreeMap<Bytes, Option<Bytes>>,
}

/// The result of [`difference`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Difference {
    /// These commands make the new value. There are none if the values are equal.
    Commands(Vec<Vec<Bytes>>),
    /// No commands express the change, or they would be longer than the new value.
    Whole,
    /// The comparison has to be repeated with these pages.
    NeedsPages {
        /// Those of the old value.
        old: Vec<Bytes>,
        /// Those of the new value.
        new: Vec<Bytes>,
    },
}

/// No commands express a change, or a page is missing.
#[derive(Debug)]
pub(crate) struct NeedsWhole;

/// The commands for one key.
pub(crate) struct Edits {
    key: Bytes,
    commands: Vec<Vec<Bytes>>,
}

pub(crate) fn word(value: impl ToString) -> Bytes {
    value.to_string().into()
}

impl Edits {
    pub(crate) fn add(&mut self, name: &'static str, arguments: impl IntoIterator<Item = Bytes>) {
        // The key follows a subcommand.
        let mut command = Vec::from_iter(name.split(' ').map(Bytes::from));
        command.push(self.key.clone());
        command.extend(arguments);
        self.commands.push(command);
    }

    /// Adds as many commands as the items need, and none without items.
    pub(crate) fn add_each<const WORDS: usize>(
        &mut self,
        name: &'static str,
        first_arguments: &[Bytes],
        items: impl IntoIterator<Item = [Bytes; WORDS]>,
    ) {
        let items = Vec::from_iter(items);
        for chunk in items.chunks(ITEMS_PER_COMMAND) {
            let arguments = first_arguments.iter().chain(chunk.as_flattened());
            self.add(name, arguments.cloned());
        }
    }

    fn bytes(&self) -> usize {
        let words = self.commands.iter().flatten();
        words.map(|word| word.len() + WORD_OVERHEAD_BYTES).sum()
    }
}

/// Compares two values of a key. Hash fields that have expired by `now_ms` are not added.
pub fn difference(
    key: &Bytes,
    old: Compared<'_>,
    new: Compared<'_>,
    cache: &PageCache,
    now_ms: u64,
) -> Difference {
    let old_reader = old.reader(cache);
    let new_reader = new.reader(cache);
    let (Some(old_value), Some(new_value)) = (old.value(&old_reader), new.value(&new_reader))
    else {
        return Difference::Whole;
    };
    let mut edits = Edits {
        key: key.clone(),
        commands: Vec::new(),
    };
    let compared = match (&old_value.data, &new_value.data) {
        (Data::String(old), Data::String(new)) if old == new => Ok(()),
        (Data::Closed(..), Data::Closed(..)) if old.record.body == new.record.body => Ok(()),
        (Data::Paged(old), Data::Paged(new)) => new.edits_since(old, &mut edits),
        (Data::Hash(old), Data::Hash(new)) => new.edits_since(old, now_ms, &mut edits),
        (Data::Set(old), Data::Set(new)) => new.edits_since(old, &mut edits),
        (Data::SortedSet(old), Data::SortedSet(new)) => new.edits_since(old, &mut edits),
        (Data::Stream(old), Data::Stream(new)) => new.edits_since(old, &mut edits),
        (Data::List(old_list), Data::List(new_list)) => {
            new_list.edits_since(old_list, absent_element(old.record, new.record), &mut edits)
        }
        _ => Err(NeedsWhole),
    };
    let whole_bytes = || whole_bytes(key, &new_value.data);
    let is_too_long = compared.is_ok() && edits.bytes() > whole_bytes();
    if old_reader.is_torn() || new_reader.is_torn() {
        return Difference::Whole;
    }
    if old_reader.is_short() || new_reader.is_short() {
        return Difference::NeedsPages {
            old: old_reader.missing(),
            new: new_reader.missing(),
        };
    }
    if compared.is_err() || is_too_long {
        return Difference::Whole;
    }
    match new_value.expires_at_ms {
        same if same == old_value.expires_at_ms => {}
        Some(at_ms) => edits.add("PEXPIREAT", [word(at_ms)]),
        None => edits.add("PERSIST", []),
    }
    Difference::Commands(edits.commands)
}

/// An estimate of the commands that create a value. Redis' protocol is longer than a record.
fn whole_bytes(key: &Bytes, data: &Data) -> usize {
    let value_bytes = match data {
        Data::Paged(string) => string.len(),
        other => 2 * other.bytes(),
    };
    WHOLE_OVERHEAD_BYTES + 2 * key.len() + value_bytes
}

/// A number that neither value contains, because it is the hash of both.
fn absent_element(old: &Record, new: &Record) -> u128 {
    let [old, new] = [old, new].map(|record| record.value().map_or(&[][..], |value| value));
    xxh3_128_with_seed(new, xxh3_64(old))
}

impl Compared<'_> {
    fn reader(&self, cache: &PageCache) -> PageReader {
        let reader = PageReader::default();
        reader.set_cache(cache, usize::MAX);
        for (name, page) in self.pages {
            reader.put(name.clone(), page.clone());
        }
        reader
    }

    /// With the hash fields that have expired, which a replica keeps until it is told.
    fn value(&self, reader: &PageReader) -> Option<Value> {
        let mut value = Value::of(self.record.body.clone(), self.record.expires_at_ms)?;
        value.data.open(reader, 0)?;
        Some(value)
    }
}
