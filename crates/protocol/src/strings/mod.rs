//! Redis' commands on one string key: the value that is there in; the value that follows and the
//! answer out.
//!
//! Whoever may decide about a key reads what is there, calls [`StringCommand::apply`] and writes
//! what that says. The words of the client are the only form in which a command is stored or sent,
//! so every node that gets them parses them anew, and parsing copies nothing but references.
//!
//! Answers and errors are those of Redis 7.2, and for commands that it does not have, those of
//! Redis 8.4. What differs is on purpose:
//!
//! - a value is gone in the very millisecond it expires in, as everywhere here, not one later;
//! - `PFCOUNT` only reads: Redis stores the estimate in the value;
//! - no `BITFIELD` writes beyond the longest value: Redis checks only where an integer begins;
//! - what is far too small for a signed integer saturates at its least value, where Redis wraps
//!   around near -2^63 and takes the greatest;
//! - of two mistakes in one command, the other one may be named.

mod big;
mod bitfield;
mod bits;
mod conditions;
mod double;
mod expiry;
mod hyperloglog;
mod lcs;
mod long_double;
mod multi_key;
mod numbers;
mod remove;
mod set;
mod sketch;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod versions;
mod words;

use std::borrow::Cow;

use bytes::Bytes;
use mds_types::Version;

pub use double::{double_text, parse_double};
pub use lcs::LcsCommand;
pub use long_double::LongDouble;
pub use multi_key::{MultiKeyCommand, Step};
pub use words::integer;
use words::{TOO_LONG, Words};

/// What is at a key. One that has expired is absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// The string itself.
    pub bytes: Bytes,
    /// Milliseconds since 1970, from which on the value is absent.
    pub expires_at_ms: Option<u64>,
}

/// What a command does to the value at its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// It stays as it is, or absent.
    Nothing,
    /// This takes its place. The bytes may share the memory of the command's words.
    Put(Value),
    /// It is removed.
    Delete,
}

/// What the client hears. RESP 2 and 3 differ only in how it is written.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Reply {
    /// The simple string `OK`.
    Ok,
    /// Another simple string.
    Status(&'static str),
    /// A simple string that a script has made: see [`Reply::line`].
    Line(Bytes),
    /// No value.
    Nil,
    /// Nothing in the place of a list.
    NilArray,
    /// A number.
    Integer(i64),
    /// A string of any bytes.
    Bulk(Bytes),
    /// A floating-point number, as [`double_text`] writes it.
    Double(Bytes),
    /// Yes or no, from a script; RESP 2 writes 1 or 0.
    Boolean(bool),
    /// The digits of a number of any size, from a script. It has no line breaks.
    BigNumber(Bytes),
    /// Text from a script, and three letters that name its format.
    Verbatim([u8; 3], Bytes),
    /// Several answers.
    Array(Vec<Reply>),
    /// Several answers, the order of which means nothing.
    Set(Vec<Reply>),
    /// Answers with names; RESP 2 writes an array of names and answers in turn.
    Map(Vec<(Reply, Reply)>),
    /// Arrays of two; RESP 2 writes all in one.
    Pairs(Vec<(Reply, Reply)>),
    /// Answers with names; RESP 2 writes arrays of two.
    ByKey(Vec<(Reply, Reply)>),
    /// Why nothing was done, with the code before it that Redis gives. It has no line breaks.
    Error(Cow<'static, str>),
}

fn on_one_line(text: &[u8]) -> Bytes {
    let plain = |byte: &u8| if b"\r\n".contains(byte) { b' ' } else { *byte };
    text.iter().map(plain).collect()
}

impl Reply {
    /// A string, or nil.
    fn bytes_of(value: Option<&Value>) -> Reply {
        value.map_or(Reply::Nil, |value| Reply::Bulk(value.bytes.clone()))
    }

    /// A floating-point number.
    pub fn double(number: f64) -> Reply {
        Reply::Double(double_text(number).into())
    }

    /// A simple string of any text: line breaks become spaces.
    pub fn line(text: &[u8]) -> Reply {
        Reply::Line(on_one_line(text))
    }

    /// A big number of any text: line breaks become spaces.
    pub fn big_number(text: &[u8]) -> Reply {
        Reply::BigNumber(on_one_line(text))
    }

    /// A string that is always the same.
    pub const fn text(text: &'static str) -> Reply {
        Reply::Bulk(Bytes::from_static(text.as_bytes()))
    }

    /// A number of things.
    pub fn length(length: usize) -> Reply {
        Reply::Integer(i64::try_from(length).unwrap_or(i64::MAX))
    }
}

/// What a command makes of a value that is no string.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OfOtherType {
    /// It refuses to do anything.
    Refused,
    /// It does not look at the value itself, and leaves it as it is.
    Kept,
    /// It puts another in its place, or removes it.
    Replaced,
}

/// A command on one string key, with all that the client said.
#[derive(Clone, Debug)]
pub struct StringCommand {
    /// In small letters.
    name: &'static str,
    key: Bytes,
    action: Action,
}

/// What is to be done, by the group that knows how.
#[derive(Clone, Debug)]
enum Action {
    Text(text::Text),
    Set(set::Set),
    Remove(remove::Remove),
    Number(numbers::Number),
    Bits(bits::Bits),
    Bitfield(bitfield::Bitfield),
    Expiry(expiry::Expiry),
    Sketch(hyperloglog::Sketch),
    Guarded(versions::Guarded),
}

/// Why a command is refused, as the client hears it.
type Refusal = Cow<'static, str>;

/// What follows from a command, if it is not refused.
type Outcome = Result<(Change, Reply), Refusal>;

impl StringCommand {
    /// Reads a command. `words[0]` is its name, in any case. `None`: not one of these commands, or
    /// one on several keys.
    pub fn parse(words: &[Bytes]) -> Option<Result<StringCommand, Cow<'static, str>>> {
        let entry = table::find(words)?;
        let words = Words::new(entry.name, words);
        if !entry.words.contains(&words.count()) {
            return Some(Err(words.wrong_number()));
        }
        Some((entry.parse)(&words).map(|action| StringCommand {
            name: entry.name,
            key: words.share(1),
            action,
        }))
    }

    /// The key that it reads or changes.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Never writes, whatever is there.
    pub fn is_read(&self) -> bool {
        match &self.action {
            Action::Text(text) => text.is_read(),
            Action::Bits(bits) => bits.is_read(),
            Action::Bitfield(bitfield) => bitfield.is_read(),
            Action::Expiry(expiry) => expiry.is_read(),
            Action::Sketch(sketch) => sketch.is_read(),
            Action::Set(_) | Action::Remove(_) | Action::Number(_) | Action::Guarded(_) => false,
        }
    }

    /// May add data: Redis refuses it when it is out of memory.
    pub fn adds_data(&self) -> bool {
        match &self.action {
            Action::Remove(_) | Action::Expiry(_) => false,
            Action::Guarded(guarded) => guarded.is_put(),
            _ => !self.is_read(),
        }
    }

    /// Overwrites whatever is there and answers the same always, as a plain `SET` does. Such a
    /// command needs no vote: [`StringCommand::apply`] gives one result for every value.
    pub fn is_blind(&self) -> bool {
        match &self.action {
            Action::Set(set) => set.is_blind(),
            _ => false,
        }
    }

    /// Whether it is a `SET` that returns the previous value, or compares it with another.
    pub fn is_comparing_set(&self) -> bool {
        matches!(&self.action, Action::Set(set) if set.compares())
    }

    /// What it makes of a value that is no string.
    pub fn of_other_type(&self) -> OfOtherType {
        match &self.action {
            Action::Expiry(expiry) if !expiry.shows_value() => OfOtherType::Kept,
            Action::Set(set) if !set.compares() => OfOtherType::Replaced,
            Action::Remove(remove::Remove::Always) | Action::Guarded(_) => OfOtherType::Replaced,
            _ => OfOtherType::Refused,
        }
    }

    /// Its client goes by the version that the key has then: no other command may change the value
    /// under the same one.
    pub fn is_versioned(&self) -> bool {
        matches!(&self.action, Action::Guarded(_))
    }

    /// What follows from the command if `current` is there. `now_ms` counts from 1970, and relative
    /// expiries from `now_ms`. No command makes a value longer than `bytes_max`.
    pub fn apply(&self, now_ms: u64, bytes_max: usize, current: Option<&Value>) -> (Change, Reply) {
        self.apply_to(now_ms, bytes_max, current, None)
    }

    /// What [`StringCommand::apply`] says, where the version of what is there is known. Without it,
    /// no condition of a version holds.
    pub fn apply_to(
        &self,
        now_ms: u64,
        bytes_max: usize,
        current: Option<&Value>,
        version: Option<Version>,
    ) -> (Change, Reply) {
        let context = Context {
            command: self.name,
            now_ms,
            bytes_max,
        };
        let current = current.filter(|value| value.expires_at_ms.is_none_or(|at| at > now_ms));
        let outcome = match &self.action {
            Action::Text(text) => text.apply(&context, current),
            Action::Set(set) => set.apply(&context, current),
            Action::Remove(remove) => remove.apply(current),
            Action::Number(number) => number.apply(&context, current),
            Action::Bits(bits) => bits.apply(&context, current),
            Action::Bitfield(bitfield) => bitfield.apply(&context, current),
            Action::Expiry(expiry) => expiry.apply(&context, current),
            Action::Sketch(sketch) => sketch.apply(&context, current),
            Action::Guarded(guarded) => guarded.apply(&context, current, version),
        };
        match outcome {
            // A blind command's change must not depend on what is there.
            Ok((Change::Delete, reply)) if current.is_none() && !self.is_blind() => {
                (Change::Nothing, reply)
            }
            Ok(outcome) => outcome,
            Err(refusal) => (Change::Nothing, Reply::Error(refusal)),
        }
    }
}

/// What is so while a command is applied.
struct Context {
    /// Its name, for errors.
    command: &'static str,
    now_ms: u64,
    bytes_max: usize,
}

impl Context {
    /// The change that leaves `bytes` until they expire, which may have been long ago.
    fn put(&self, bytes: impl Into<Bytes>, expires_at_ms: Option<u64>) -> Result<Change, Refusal> {
        let bytes = bytes.into();
        self.check_length(bytes.len())?;
        Ok(self.keep(bytes, expires_at_ms))
    }

    /// What [`Context::put`] says of bytes that are there already: their length is not judged.
    fn keep(&self, bytes: Bytes, expires_at_ms: Option<u64>) -> Change {
        if expires_at_ms.is_some_and(|at| at <= self.now_ms) {
            return Change::Delete;
        }
        Change::Put(Value {
            bytes,
            expires_at_ms,
        })
    }

    fn check_length(&self, length: usize) -> Result<(), Refusal> {
        if length > self.bytes_max {
            return Err(TOO_LONG.into());
        }
        Ok(())
    }
}

/// Whether an error from applying a command means that `bytes_max` was too small for it.
pub fn is_over_limit(error: &str) -> bool {
    [TOO_LONG, bits::INVALID_OFFSET, lcs::NO_MEMORY].contains(&error)
}

/// The bytes that are there; none if nothing is.
fn bytes_of(current: Option<&Value>) -> &[u8] {
    current.map_or(&[], |value| &value.bytes)
}

/// When the value that is there expires.
fn expiry_of(current: Option<&Value>) -> Option<u64> {
    current.and_then(|value| value.expires_at_ms)
}

/// A copy with zeroes behind it, up to `length` if it is shorter.
fn padded(bytes: &[u8], length: usize) -> Vec<u8> {
    let mut copy = Vec::with_capacity(length.max(bytes.len()));
    copy.extend_from_slice(bytes);
    if copy.len() < length {
        copy.resize(length, 0);
    }
    copy
}
