//! Strings as bitmaps. Bit 0 is the most significant bit of the first byte.

use std::rc::Rc;

use bytes::Bytes;

use super::bitfield::{read, write};
use super::content::Content;
use super::{Range, Text, padded};
use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome, count_of, flag};
use crate::spec::{Spec, commands};
use crate::value::{Data, Value};
use crate::{Args, Change, Refusal, Reply, integer};

pub(super) const INVALID_OFFSET: &str = "ERR bit offset is not an integer or out of range";

/// `BITOP` combines paged strings in pieces of this size.
const PIECE_BYTES: usize = 32 * 1024;

/// The most bytes in the pages of a result of `BITOP`.
const RESULT_BYTES_MAX: usize = 128 * 1024 * 1024;

fn setbit(call: &mut Call<'_>) -> Outcome {
    let offset = offset(call.arg(2))?;
    let bit = match call.arg(3) {
        b"0" => 0,
        b"1" => 1,
        _ => return Err("ERR bit is not an integer or out of range".into()),
    };
    let old = call.content(1)?.unwrap_or_default();
    let length = length_for(call, offset)?;
    let mut byte = [byte_at(&old, length - 1)];
    let old_bit = read(&byte, offset % 8, 1);
    if length > old.len() || old_bit != bit {
        write(&mut byte, offset % 8, 1, bit);
        call.patch(old, length, &[(length - 1, byte)], "setbit");
    }
    flag(old_bit == 1)
}

fn getbit(call: &mut Call<'_>) -> Outcome {
    let offset = offset(call.arg(2))?;
    let content = call.content(1)?.unwrap_or_default();
    let byte = byte_at(&content, length_for(call, offset)? - 1);
    flag(read(&[byte], offset % 8, 1) == 1)
}

/// Bytes past the end are zero.
fn byte_at(content: &Content, index: usize) -> u8 {
    content.read(index..index + 1).first().copied().unwrap_or(0)
}

fn bitcount(call: &mut Call<'_>) -> Outcome {
    let span = Span::parse(call, 2)?;
    let content = call.content(1)?.unwrap_or_default();
    let range = span.range.within(span.length_of(&content));
    let ones = range.map_or(0, |range| content.count(span.bits(range)));
    Ok(Reply::Integer(ones))
}

fn bitpos(call: &mut Call<'_>) -> Outcome {
    let bit = match call.integer(2)? {
        0 => false,
        1 => true,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    let span = Span::parse(call, 3)?;
    // An absent key is an endless run of zeros.
    let Some(content) = call.content(1)? else {
        return Ok(Reply::Integer(-i64::from(bit)));
    };
    let range = span.range.clamped(span.length_of(&content));
    // Zeros follow the value, but not a range with an explicit end.
    let past_end = (!bit && !span.has_end).then_some(content.len() * 8);
    let found = range.and_then(|range| content.position(bit, span.bits(range)).or(past_end));
    Ok(found.map_or(Reply::Integer(-1), Reply::length))
}

/// An operation of `BITOP`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// The bits of the first source that no other has.
    Diff,
    /// The bits of the other sources that the first does not have.
    Diff1,
    /// The bits of the first source that another has too.
    AndOr,
    /// The bits that exactly one source has.
    One,
}

impl Operation {
    fn of(words: &[Bytes]) -> Option<(&'static str, Operation)> {
        use Operation::{And, AndOr, Diff, Diff1, Not, One, Or, Xor};
        let names = ["AND", "OR", "XOR", "NOT", "DIFF", "DIFF1", "ANDOR", "ONE"];
        let all = [And, Or, Xor, Not, Diff, Diff1, AndOr, One];
        names
            .into_iter()
            .zip(all)
            .find(|(name, _)| words.is(1, name))
    }

    /// Whether it compares the first source with the union of the others.
    fn needs_two(self) -> bool {
        matches!(self, Operation::Diff | Operation::Diff1 | Operation::AndOr)
    }

    /// Shorter sources are extended with zeros to `length`.
    fn apply(self, first: &[u8], others: &[Bytes], length: usize) -> Vec<u8> {
        fn merge(result: &mut [u8], other: &[u8], combine: impl Fn(u8, u8) -> u8) {
            let (common, rest) = result.split_at_mut(other.len());
            common
                .iter_mut()
                .zip(other)
                .for_each(|(a, b)| *a = combine(*a, *b));
            // For most operations zeros change nothing.
            if (combine(0, 0), combine(0xff, 0)) != (0, 0xff) {
                rest.iter_mut().for_each(|a| *a = combine(*a, 0));
            }
        }
        let mut result = padded(if self.needs_two() { &[] } else { first }, length);
        let mut repeated = vec![0; if self == Operation::One { length } else { 0 }];
        for other in others {
            let both = result.iter().zip(other).map(|(a, b)| a & b);
            repeated.iter_mut().zip(both).for_each(|(a, b)| *a |= b);
            match self {
                Operation::And => merge(&mut result, other, |a, b| a & b),
                Operation::Xor => merge(&mut result, other, |a, b| a ^ b),
                _ => merge(&mut result, other, |a, b| a | b),
            }
        }
        match self {
            Operation::And | Operation::Or | Operation::Xor => {}
            Operation::Not => merge(&mut result, &[], |a, _| !a),
            Operation::Diff => merge(&mut result, first, |others, first| first & !others),
            Operation::Diff1 => merge(&mut result, first, |others, first| others & !first),
            Operation::AndOr => merge(&mut result, first, |others, first| others & first),
            Operation::One => merge(&mut result, &repeated, |any, repeated| any & !repeated),
        }
        result
    }
}

fn bitop(call: &mut Call<'_>) -> Outcome {
    let (name, operation) = Operation::of(call.words).ok_or(SYNTAX_ERROR)?;
    if operation == Operation::Not && call.len() != 4 {
        return Err("ERR BITOP NOT must be called with a single source key.".into());
    }
    if operation.needs_two() && call.len() < 5 {
        let why = format!("ERR BITOP {name} must be called with at least two source keys.");
        return Err(why.into());
    }
    let sources = (3..call.len()).map(|index| Ok(call.content(index)?.unwrap_or_default()));
    let sources = sources.collect::<Result<Vec<_>, Refusal>>()?;
    let length = sources.iter().map(Content::len).max().unwrap_or(0);
    if length == 0 {
        call.delete(2);
        return count_of(0);
    }
    let combine = |range: std::ops::Range<usize>| {
        let pieces: Vec<_> = sources.iter().map(|it| it.read(range.clone())).collect();
        operation.apply(&pieces[0], &pieces[1..], range.len())
    };
    if sources.iter().all(|it| matches!(it, Content::Plain(_))) {
        call.db.check_length(length)?;
        call.store(2, Text::default().with(combine(0..length)), "set");
        return count_of(length);
    }
    let mut result = call.db.new_paged_string();
    result.extend_to(length);
    for start in (0..length).step_by(PIECE_BYTES) {
        let end = length.min(start + PIECE_BYTES);
        let has_ones =
            |it: &Content| start < it.len() && it.count((8 * start, 8 * end.min(it.len()) - 1)) > 0;
        if operation == Operation::Not || sources.iter().any(has_ones) {
            result.write(start, &combine(start..end));
        }
        if result.held_bytes() > RESULT_BYTES_MAX {
            let why = format!("ERR BITOP would write more than {RESULT_BYTES_MAX} bytes");
            return Err(call.db.over_limit(why));
        }
        if call.db.waits_for_pages() {
            break;
        }
    }
    let value = Value::lasting(Data::Paged(Rc::new(result)));
    call.db.replace(call.word(2), Some(value));
    call.notify(call.word(2), Change::String, "set");
    count_of(length)
}

/// The range arguments of `BITCOUNT` and `BITPOS`.
struct Span {
    range: Range,
    /// The range counts bits, not bytes.
    is_of_bits: bool,
    /// The client gave the end of the range.
    has_end: bool,
}

impl Span {
    /// Parses `[start [end [BYTE | BIT]]]` at `index`.
    fn parse(call: &Call<'_>, index: usize) -> Result<Span, Refusal> {
        let given = call.len().saturating_sub(index);
        let first = if given > 0 { call.integer(index)? } else { 0 };
        let last = if given > 1 {
            call.integer(index + 1)?
        } else {
            -1
        };
        let is_of_bits = call.is(index + 2, "BIT");
        if given > 3 || given == 3 && !is_of_bits && !call.is(index + 2, "BYTE") {
            return Err(SYNTAX_ERROR.into());
        }
        Ok(Span {
            range: Range { first, last },
            is_of_bits,
            has_end: given > 1,
        })
    }

    /// The length of a value in the unit of the range.
    fn length_of(&self, content: &Content) -> usize {
        content.len() * if self.is_of_bits { 8 } else { 1 }
    }

    /// Converts a first and a last index to bit offsets.
    fn bits(&self, (first, last): (usize, usize)) -> (usize, usize) {
        match self.is_of_bits {
            true => (first, last),
            false => (first * 8, last * 8 + 7),
        }
    }
}

/// Parses a bit offset.
pub(super) fn offset(text: &[u8]) -> Result<u64, Refusal> {
    let offset = integer(text).and_then(|offset| u64::try_from(offset).ok());
    offset.ok_or(INVALID_OFFSET.into())
}

/// The length in bytes of a value that contains this bit, unless that exceeds the size limit.
pub(super) fn length_for(call: &Call<'_>, offset: u64) -> Result<usize, Refusal> {
    let length = usize::try_from(offset / 8 + 1).unwrap_or(usize::MAX);
    call.db.check_growth(length, INVALID_OFFSET)?;
    Ok(length)
}

/// Counts all set bits.
pub(super) fn ones_in(bytes: &[u8]) -> i64 {
    let (words, rest) = bytes.as_chunks();
    let words = words.iter().map(|word| u64::from_ne_bytes(*word));
    let all = words.chain(rest.iter().map(|byte| u64::from(*byte)));
    all.map(|word| i64::from(word.count_ones())).sum()
}

/// Counts the set bits in an inclusive range.
pub(super) fn count(bytes: &[u8], (first, last): (usize, usize)) -> i64 {
    let part = bytes.get(first / 8..=last / 8).unwrap_or_default();
    let (Some(head), Some(tail)) = (part.first(), part.last()) else {
        return 0;
    };
    let all = ones_in(part);
    let before = u32::from(*head) >> (8 - first % 8);
    let after = u32::from(*tail) & (0x7f >> (last % 8));
    all - i64::from(before.count_ones() + after.count_ones())
}

/// Finds the first bit with this value in an inclusive range.
pub(super) fn position(bytes: &[u8], bit: bool, (first, last): (usize, usize)) -> Option<usize> {
    let flip = if bit { 0 } else { 0xff };
    let part = bytes.get(first / 8..=last / 8)?;
    let mut candidates = part.iter().enumerate().map(|(index, byte)| {
        let at = (first / 8 + index) * 8;
        let head = 0xff_u8 >> first.saturating_sub(at);
        let tail = 0xff_u8 << (at + 7).saturating_sub(last);
        (at, (byte ^ flip) & head & tail)
    });
    let (at, ones) = candidates.find(|(_, ones)| *ones != 0)?;
    Some(at + ones.leading_zeros() as usize)
}

pub(crate) const COMMANDS: &[Spec] = commands! { Bitmap:
    "SETBIT" 4 [WRITE DENYOOM] key(RW) => setbit, "Sets or clears a bit";
    "GETBIT" 3 [READONLY FAST] key(R) => getbit, "Returns a bit";
    "BITCOUNT" -2 [READONLY] key(R) => bitcount, "Counts the bits that are set";
    "BITPOS" -3 [READONLY] key(R) => bitpos, "Finds the first set or clear bit";
    "BITOP" -4 [WRITE DENYOOM] range(2, -1, 1, W, R) => bitop,
        "Stores a bitwise operation on values";
};
