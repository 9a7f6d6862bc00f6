//! JSON documents, with the commands of RedisJSON.
//!
//! ```text
//! record   0 | the text of the document, without white space
//! ```
//!
//! **Invariants**
//!
//! 1. A stored text is valid and within the limits, so reading the root is a copy.
//! 2. A change at a path stores the whole document again. If it fails at any match, nothing is
//!    stored.
//! 3. The work of a command is at most proportional to its documents and arguments.
//! 4. Storing, restoring, reading and indexing a document build no tree of it, which could take 30
//!    times its size.

mod edit;
mod format;
mod normalise;
pub(crate) mod outline;
pub(crate) mod path;
mod read;
mod select;
#[cfg(test)]
mod tests;
pub(crate) mod text;
mod value;
mod write;

use bytes::Bytes;
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::{Body, Collection};

use self::normalise::normalise;
use self::outline::Outline;
use self::path::Path;
use self::value::{Json, NESTING_MAX, TOO_DEEP};
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::value::{Data, Value};
use crate::work::Work;
use crate::{Args, OUT_OF_MEMORY, Refusal, WRONG_TYPE, WorkingSet};

/// The first byte of a record, as of any collection without pages.
const FORMAT: u8 = 0;

/// The work that any command may do, and what each byte of a document adds to that.
const BASE_WORK_BYTES: usize = 4 * 1024 * 1024;
const WORK_PER_BYTE: usize = 128;

/// What a stored byte counts for, in bytes of [`Work`].
const STORING_FACTOR: usize = 2;

/// The memory of a parsed value or name besides its text, and that of an array or object.
const VALUE_BYTES: usize = 64;
const CONTAINER_BYTES: usize = 320;

/// Parsing a shorter text needs no check of the free memory.
const UNCHECKED_BYTES_MAX: usize = 16 * 1024;

const NO_KEY: &str = "ERR could not perform this operation on a key that doesn't exist";

/// The text of the document in a record.
pub fn json_text(body: &Body) -> Option<Bytes> {
    match body {
        Body::Collection(Collection::Json, record) => Some(text_in(record)),
        _ => None,
    }
}

/// A JSON text as it would be stored.
///
/// # Errors
/// Why it is not a valid document.
pub fn normalised_json(text: &[u8]) -> Result<Bytes, Refusal> {
    let mut normalised = Vec::with_capacity(text.len());
    normalise(text, &mut normalised)?;
    Ok(normalised.into())
}

/// Whether a JSON command that writes may change other values here than in Redis. There, a write
/// may skip or repeat some of several matches, an index before an array is its first element, a
/// name keeps its backslashes and loses its leading spaces, and the lowest index overflows.
pub fn has_ambiguous_json_path(words: &[Bytes]) -> bool {
    let [name, _, path, rest @ ..] = words else {
        return false;
    };
    let is_json = name
        .get(..5)
        .is_some_and(|start| start.eq_ignore_ascii_case(b"JSON."));
    let lacks_path = rest.is_empty() && words.is(0, "JSON.STRAPPEND");
    let is_lowest = |index: &Bytes| crate::integer(index) == Some(i64::MIN);
    if words.is(0, "JSON.ARRTRIM") && rest.iter().any(is_lowest) {
        return true;
    }
    is_json && !lacks_path && !Path::parse(path).is_ok_and(|path| path.is_plain())
}

pub(crate) fn text_in(record: &Bytes) -> Bytes {
    record.slice(record.len().min(1)..)
}

impl WorkingSet {
    /// The text of the document at a key.
    pub(crate) fn json_text(&mut self, key: &Bytes) -> Result<Option<Bytes>, Refusal> {
        match self.value(key).map(|value| &value.data) {
            None => Ok(None),
            Some(Data::Closed(Collection::Json, record)) => Ok(Some(text_in(record))),
            Some(_) => Err(WRONG_TYPE.into()),
        }
    }

    /// Builds the tree of a text, if there is memory for that.
    fn parse_json(&self, text: &[u8]) -> Result<Json, Refusal> {
        let memory_of = |byte: &u8| match byte {
            b',' | b':' => VALUE_BYTES,
            b'[' | b'{' => CONTAINER_BYTES,
            _ => 1,
        };
        self.admit_json(text, text.iter().map(memory_of).sum())?;
        Json::parse(text).map_err(|why| self.invalid_json(why))
    }

    /// Refuses a text that is too long, or for whose processing there is no memory.
    fn admit_json(&self, text: &[u8], memory_bytes: usize) -> Result<(), Refusal> {
        if text.len() > VALUE_BYTES_MAX {
            return Err(self.json_too_long());
        }
        if text.len() > UNCHECKED_BYTES_MAX && !self.page_reader().reserve(memory_bytes) {
            return Err(OUT_OF_MEMORY.into());
        }
        Ok(())
    }

    fn invalid_json(&self, why: Refusal) -> Refusal {
        if why == TOO_DEEP {
            self.over_limit(why)
        } else {
            why
        }
    }

    fn json_too_long(&self) -> Refusal {
        let limit = self.bytes_max().min(VALUE_BYTES_MAX) - 1;
        self.over_limit(format!(
            "ERR a JSON document may have at most {limit} bytes"
        ))
    }

    /// Validates the text of a document, and returns its stored form.
    pub(crate) fn json_data(&self, text: &[u8]) -> Result<Data, Refusal> {
        self.admit_json(text, text.len())?;
        let mut record = Vec::with_capacity(1 + text.len());
        record.push(FORMAT);
        match normalise(text, &mut record) {
            Err(why) if record.len() <= VALUE_BYTES_MAX => Err(self.invalid_json(why)),
            _ => self.checked_json_record(record),
        }
    }

    fn checked_json_record(&self, record: Vec<u8>) -> Result<Data, Refusal> {
        if record.len() > self.bytes_max().min(VALUE_BYTES_MAX) {
            return Err(self.json_too_long());
        }
        Ok(Data::Closed(Collection::Json, record.into()))
    }
}

/// A call of a JSON command.
struct JsonCall<'a, 'c> {
    call: &'a mut Call<'c>,
    work: &'a Work,
}

impl JsonCall<'_, '_> {
    /// The argument at this position, which is about to be parsed.
    fn argument(&self, at: usize) -> Result<&[u8], Refusal> {
        let text = self.call.word(at);
        self.work.allow(WORK_PER_BYTE * text.len());
        self.work.spend(text.len())?;
        Ok(text)
    }

    /// The argument at this position as a value.
    fn value(&self, at: usize) -> Result<Json, Refusal> {
        self.call.db.parse_json(self.argument(at)?)
    }

    /// The argument at this position as a path. The default is the root, in the legacy syntax.
    fn path(&self, at: usize) -> Result<Path, Refusal> {
        Path::parse(self.call.words.get(at).map_or(b".", |word| word))
    }

    /// The document whose key is at this position.
    fn document(&mut self, at: usize) -> Result<Option<Outline>, Refusal> {
        let text = self.call.db.json_text(self.call.word(at))?;
        self.work
            .allow(WORK_PER_BYTE * text.as_ref().map_or(0, Bytes::len));
        Ok(text.map(Outline::new))
    }

    /// A document as a tree to be changed, if there is memory for writing it again.
    fn editable(&self, document: &Outline) -> Result<Json, Refusal> {
        self.work.spend(document.text.len())?;
        self.call
            .db
            .admit_json(&document.text, document.text.len())?;
        Ok(Json::Closed(document.text.clone()))
    }

    /// Stores a changed document under the key at this position.
    fn store(&mut self, at: usize, document: &Json, event: &'static str) -> Result<(), Refusal> {
        if document.nesting() > NESTING_MAX {
            return Err(self.call.db.over_limit(TOO_DEEP));
        }
        let mut record = vec![FORMAT];
        document.write(&mut record);
        self.store_data(at, self.call.db.checked_json_record(record)?, event)
    }

    /// Replaces the value of the key at this position, which keeps its expiry.
    fn store_data(&mut self, at: usize, data: Data, event: &'static str) -> Result<(), Refusal> {
        let key = self.call.word(at);
        let value = Value {
            data,
            expires_at_ms: self.call.db.expiry_of(key).flatten(),
        };
        self.work.spend(STORING_FACTOR * value.data.bytes())?;
        self.call.db.replace(key, Some(value));
        self.call.changed(at, event);
        Ok(())
    }

    /// Refuses to copy arguments to so many places that no document could hold them.
    fn check_copies(&self, arguments: &[Bytes], copies: usize) -> Result<(), Refusal> {
        let bytes = arguments
            .iter()
            .map(Bytes::len)
            .sum::<usize>()
            .saturating_mul(copies);
        if bytes > VALUE_BYTES_MAX {
            return Err(self.call.db.json_too_long());
        }
        self.work.spend(bytes)?;
        self.work.allow(STORING_FACTOR * bytes);
        Ok(())
    }

    fn expect_at_most(&self, words: usize) -> Result<(), Refusal> {
        if self.call.len() > words {
            return Err(self.call.wrong_number());
        }
        Ok(())
    }
}

fn run(call: &mut Call<'_>, function: fn(&mut JsonCall<'_, '_>) -> Outcome) -> Outcome {
    let work = call.db.begin_work(BASE_WORK_BYTES);
    let outcome = function(&mut JsonCall { call, work: &work });
    call.db.end_work(&work);
    outcome
}

pub(crate) const COMMANDS: &[Spec] = commands! { Json:
    "JSON.ARRAPPEND" -4 [WRITE DENYOOM] key(RW) => |call| run(call, edit::append_elements),
        "Appends values to arrays";
    "JSON.ARRINDEX" -4 [READONLY] key(R) => |call| run(call, read::index_of),
        "Finds a value in arrays";
    "JSON.ARRINSERT" -5 [WRITE DENYOOM] key(RW) => |call| run(call, edit::insert_elements),
        "Inserts values into arrays";
    "JSON.ARRLEN" -2 [READONLY] key(R) => |call| run(call, read::array_length),
        "Returns the lengths of arrays";
    "JSON.ARRPOP" -2 [WRITE] key(RW) => |call| run(call, edit::pop),
        "Removes and returns an element of arrays";
    "JSON.ARRTRIM" 5 [WRITE] key(RW) => |call| run(call, edit::trim),
        "Keeps a range of the elements of arrays";
    "JSON.CLEAR" -2 [WRITE] key(RW) => |call| run(call, edit::clear),
        "Empties arrays and objects, and sets numbers to zero";
    "JSON.DEBUG" -2 [READONLY] second(R) => |call| run(call, read::debug),
        "With MEMORY, returns the stored bytes of values";
    "JSON.DEL" -2 [WRITE] key(RW) => |call| run(call, write::delete),
        "Deletes values";
    "JSON.FORGET" -2 [WRITE] key(RW) => |call| run(call, write::delete),
        "Deletes values";
    "JSON.GET" -2 [READONLY] key(R) => |call| run(call, read::get),
        "Returns the values at one or more paths";
    "JSON.MERGE" 4 [WRITE DENYOOM] key(RW) => |call| run(call, write::merge),
        "Applies a merge patch";
    "JSON.MGET" -3 [READONLY] range(1, -2, 1, R, R) => |call| run(call, read::get_many),
        "Returns the values at a path of several documents";
    "JSON.MSET" -4 [WRITE DENYOOM] range(1, -1, 3, RW, RW) => |call| run(call, write::set_many),
        "Sets values in several documents atomically";
    "JSON.NUMINCRBY" 4 [WRITE] key(RW) => |call| run(call, edit::add),
        "Adds to numbers";
    "JSON.NUMMULTBY" 4 [WRITE] key(RW) => |call| run(call, edit::multiply),
        "Multiplies numbers";
    "JSON.NUMPOWBY" 4 [WRITE] key(RW) => |call| run(call, edit::raise),
        "Raises numbers to a power";
    "JSON.OBJKEYS" -2 [READONLY] key(R) => |call| run(call, read::object_keys),
        "Returns the names in objects";
    "JSON.OBJLEN" -2 [READONLY] key(R) => |call| run(call, read::object_length),
        "Returns the sizes of objects";
    "JSON.RESP" -2 [READONLY] key(R) => |call| run(call, read::resp),
        "Returns values as nested replies";
    "JSON.SET" -4 [WRITE DENYOOM] key(RW) => |call| run(call, write::set),
        "Sets a document, or values in it";
    "JSON.STRAPPEND" -3 [WRITE DENYOOM] key(RW) => |call| run(call, edit::append_text),
        "Appends to strings";
    "JSON.STRLEN" -2 [READONLY] key(R) => |call| run(call, read::string_length),
        "Returns the lengths of strings";
    "JSON.TOGGLE" 3 [WRITE] key(RW) => |call| run(call, edit::toggle),
        "Negates booleans";
    "JSON.TYPE" -2 [READONLY] key(R) => |call| run(call, read::type_of),
        "Returns the types of values";
};
