//! One command in hand: its words, and the keys among them.

use std::ops::Range;

use bytes::Bytes;
use mds_types::Collection;
use rustc_hash::FxHashMap;

use super::args::{Args, NOT_POSITIVE, SYNTAX_ERROR};
use super::value::Form;
use super::{Change, Group, Refusal, Spec, WorkingSet, glob};
use crate::args::NOT_NEGATABLE;
use crate::btree::PageFeed;
use crate::types::keys::check_timeout;
use crate::{Flags, Reply, cursor, integer};

/// The reply of a command, or its error.
pub(crate) type Outcome = Result<Reply, Refusal>;

/// What the function of a command gets: its arguments, and the keys that it works on.
pub(crate) struct Call<'a> {
    pub(crate) db: &'a mut WorkingSet,
    pub(crate) spec: &'static Spec,
    pub(crate) words: &'a [Bytes],
}

impl Args for Call<'_> {
    fn len(&self) -> usize {
        self.words.len()
    }

    fn arg(&self, index: usize) -> &[u8] {
        self.words.arg(index)
    }
}

impl<'a> Call<'a> {
    pub(crate) fn new(db: &'a mut WorkingSet, spec: &'static Spec, words: &'a [Bytes]) -> Call<'a> {
        Call { db, spec, words }
    }

    /// All words from `index` on.
    pub(crate) fn rest(&self, index: usize) -> &'a [Bytes] {
        self.words.get(index..).unwrap_or_default()
    }

    pub(crate) fn word(&self, index: usize) -> &'a Bytes {
        static NOTHING: Bytes = Bytes::new();
        self.words.get(index).unwrap_or(&NOTHING)
    }

    /// A number of elements to take.
    pub(crate) fn count(&self, index: usize) -> Result<usize, Refusal> {
        let count = integer(self.word(index)).and_then(|count| usize::try_from(count).ok());
        count.ok_or(NOT_POSITIVE.into())
    }

    /// The argument as an integer above zero.
    pub(crate) fn positive(&self, index: usize) -> Option<usize> {
        self.count(index).ok().filter(|count| *count > 0)
    }

    /// The optional count of `SPOP` and `ZPOPMIN`, which is their last argument.
    pub(crate) fn optional_count(&self) -> Result<Option<usize>, Refusal> {
        match self.len() {
            2 => Ok(None),
            3 => self.count(2).map(Some),
            _ => Err(SYNTAX_ERROR.into()),
        }
    }

    pub(crate) fn see<F: Form>(&mut self, index: usize) -> Result<Option<&F>, Refusal> {
        self.db.see(self.word(index))
    }

    pub(crate) fn edit<F: Form>(&mut self, index: usize) -> Result<Option<&mut F>, Refusal> {
        self.db.edit(self.word(index))
    }

    pub(crate) fn fill<F: Form>(&mut self, index: usize) -> Result<&mut F, Refusal> {
        self.db.fill(self.word(index))
    }

    /// Deletes the key in argument `index`, and returns whether it existed.
    pub(crate) fn delete(&mut self, index: usize) -> bool {
        self.notify(self.word(index), Change::Generic, "del");
        self.db.delete(self.word(index))
    }

    /// Parses `[timeout] numkeys key ... end [COUNT count]`, as `LMPOP` and its kin take it.
    /// Returns the keys, the end to pop from, and the count.
    pub(crate) fn pop_arguments<End: Copy>(
        &self,
        ends: &[(&str, End)],
    ) -> Result<(&'a [Bytes], End, usize), Refusal> {
        let has_timeout = self.spec.has(Flags::BLOCKING);
        let (keys, at) = self.counted_keys(1 + usize::from(has_timeout))?;
        let end = self.choice(at, ends).ok_or(SYNTAX_ERROR)?;
        let count = match self.rest(at + 1).len() {
            0 => 1,
            left @ 2.. if self.is(at + 1, "COUNT") => {
                let count = self
                    .positive(at + 2)
                    .ok_or("ERR count should be greater than 0")?;
                (left == 2).then_some(count).ok_or(SYNTAX_ERROR)?
            }
            _ => return Err(SYNTAX_ERROR.into()),
        };
        if has_timeout {
            check_timeout(self, 1)?;
        }
        Ok((keys, end, count))
    }

    /// The keys behind their number, and where the words go on.
    pub(crate) fn counted_keys(&self, at: usize) -> Result<(&'a [Bytes], usize), Refusal> {
        let count = self.positive(at);
        let count = count.ok_or("ERR numkeys should be greater than 0")?;
        let keys = self.rest(at + 1).get(..count);
        let keys = keys.ok_or("ERR Number of keys can't be greater than number of args")?;
        Ok((keys, at + 1 + count))
    }
}

/// The places from one number to another, both of which may count from the end.
pub(crate) fn places_between(first: i64, last: i64, length: usize) -> Range<usize> {
    let length = length as i64;
    let from_start = |number: i64| if number < 0 { length + number } else { number };
    let (first, last) = (from_start(first).max(0), from_start(last).min(length - 1));
    match first <= last {
        true => first as usize..last as usize + 1,
        false => 0..0,
    }
}

/// How many of `length` there are.
pub(crate) fn count_of(length: usize) -> Outcome {
    Ok(Reply::length(length))
}

pub(crate) fn flag(is_so: bool) -> Outcome {
    Ok(Reply::Integer(i64::from(is_so)))
}

/// What `HSCAN` and its kin are asked.
pub(crate) struct Scan<'a> {
    /// The [decoded](cursor::decode) cursor.
    pub(crate) cursor: u64,
    pub(crate) count: usize,
    pattern: Option<&'a Bytes>,
    /// False with the option `NOVALUES`.
    pub(crate) has_values: bool,
}

impl<'a> Scan<'a> {
    /// Reads the words from the cursor on.
    pub(crate) fn parse(call: &mut Call<'a>) -> Result<Scan<'a>, Refusal> {
        // Any number will do, with any sign.
        let text = std::str::from_utf8(call.word(2)).unwrap_or("x");
        let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
        let number = digits.parse::<u64>().ok();
        let number = number.filter(|_| !digits.starts_with('+'));
        if number.is_none() && !text.is_empty() {
            return Err("ERR invalid cursor".into());
        }
        let mut scan = Scan {
            cursor: cursor::decode(number.unwrap_or(0)),
            count: SCANNED,
            pattern: None,
            has_values: true,
        };
        let scanned = match call.spec.group {
            Group::Hash => Collection::Hash,
            Group::Set => Collection::Set,
            _ => Collection::SortedSet,
        };
        let there = call.db.value(call.word(1));
        if there.and_then(|value| value.data.collection()) != Some(scanned) {
            // Then Redis does not look at the options.
            return Ok(scan);
        }
        let mut index = 3;
        while index < call.len() {
            let has_operand = index + 1 < call.len();
            if call.is(index, "COUNT") && has_operand {
                index += 1;
                let number = usize::try_from(call.integer(index)?).ok();
                scan.count = number.filter(|count| *count > 0).ok_or(SYNTAX_ERROR)?;
            } else if call.is(index, "MATCH") && has_operand {
                index += 1;
                scan.pattern = Some(call.word(index));
            } else if call.is(index, "NOVALUES") {
                if scanned != Collection::Hash {
                    return Err("ERR NOVALUES option can only be used in HSCAN".into());
                }
                scan.has_values = false;
            } else {
                return Err(SYNTAX_ERROR.into());
            }
            index += 1;
        }
        Ok(scan)
    }

    /// Whether this element is asked for.
    pub(crate) fn takes(&self, name: &[u8]) -> bool {
        self.pattern
            .is_none_or(|pattern| glob::matches(pattern, name))
    }

    pub(crate) fn reply(elements: Reply, next: u64) -> Outcome {
        let next = Reply::Bulk(cursor::encode(next).to_string().into());
        Ok(Reply::Array(vec![next, elements]))
    }
}

/// Elements that a scan returns, if it does not say how many.
const SCANNED: usize = 10;

/// How many are drawn by lot.
pub(crate) enum Draw {
    /// Each once, so many at most.
    Different(usize),
    /// Perhaps the same several times.
    Any(usize),
}

impl Draw {
    /// What stands behind the key; one, if nothing does.
    pub(crate) fn parse(call: &Call<'_>) -> Result<Draw, Refusal> {
        if call.len() == 2 {
            return Ok(Draw::Any(1));
        }
        let number = call.integer(2)?;
        if number == i64::MIN {
            return Err(NOT_NEGATABLE.into());
        }
        // Of pairs there can be half as many.
        let is_too_much = call.len() > 3 && number.abs() > i64::MAX / 2;
        let why = "ERR value is out of range";
        if is_too_much {
            return Err(why.into());
        }
        if number < -DRAWN_MAX {
            return Err(call.db.over_limit(why));
        }
        let count = number.unsigned_abs() as usize;
        Ok(match number < 0 {
            true => Draw::Any(count),
            false => Draw::Different(count),
        })
    }

    /// Which places of `length` are drawn, if a reply with so many strings for each fits.
    pub(crate) fn places(
        &self,
        length: usize,
        strings: usize,
        random: &mut mds_types::random::SplitMix64,
        feed: &PageFeed,
    ) -> Result<Vec<usize>, Refusal> {
        let count = match *self {
            Draw::Any(count) if length > 0 => count,
            Draw::Any(count) | Draw::Different(count) => count.min(length),
        };
        feed.reserve_reply(strings * count, count * DRAWN_BYTES)?;
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        Ok(match *self {
            Draw::Any(_) if length == 0 => Vec::new(),
            Draw::Any(count) => (0..count).map(|_| below(length)).collect(),
            Draw::Different(count) if count >= length => (0..length).collect(),
            Draw::Different(count) => {
                // A Fisher-Yates shuffle that stores only the places it has changed.
                let mut moved = FxHashMap::default();
                let draw = |drawn| {
                    let other = drawn + below(length - drawn);
                    let displaced = moved.get(&drawn).copied().unwrap_or(drawn);
                    moved.insert(other, displaced).unwrap_or(other)
                };
                (0..count).map(draw).collect()
            }
        })
    }
}

/// The memory that it takes to draw an element and to find it in the order of its tree.
const DRAWN_BYTES: usize = 32;

/// Elements that are drawn with repetitions, at most: their answer has to fit in memory.
const DRAWN_MAX: i64 = 1 << 20;
