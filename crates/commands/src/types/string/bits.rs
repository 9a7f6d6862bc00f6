//! Strings as bitmaps. Bit 0 is the most significant bit of the first byte.

use bytes::Bytes;

use super::bitfield::{read, write};
use super::{Range, Text, padded};
use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome, count_of, flag};
use crate::spec::{Spec, commands};
use crate::{Args, Refusal, Reply, integer};

pub(super) const INVALID_OFFSET: &str = "ERR bit offset is not an integer or out of range";

fn setbit(call: &mut Call<'_>) -> Outcome {
    let offset = offset(call.arg(2))?;
    let bit = match call.arg(3) {
        b"0" => 0,
        b"1" => 1,
        _ => return Err("ERR bit is not an integer or out of range".into()),
    };
    let old = call.string(1)?.unwrap_or_default();
    let length = length_for(call, offset)?;
    let old_bit = read(&old.bytes, offset, 1);
    if length > old.bytes.len() || old_bit != bit {
        let mut new = padded(&old.bytes, length);
        write(&mut new, offset, 1, bit);
        call.store(1, old.with(new), "setbit");
    }
    flag(old_bit == 1)
}

fn getbit(call: &mut Call<'_>) -> Outcome {
    let offset = offset(call.arg(2))?;
    let bytes = call.string(1)?.unwrap_or_default().bytes;
    length_for(call, offset)?;
    flag(read(&bytes, offset, 1) == 1)
}

fn bitcount(call: &mut Call<'_>) -> Outcome {
    let span = Span::parse(call, 2)?;
    let bytes = call.string(1)?.unwrap_or_default().bytes;
    let range = span.range.within(span.length_of(&bytes));
    let ones = range.map_or(0, |range| count(&bytes, span.bits(range)));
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
    let Some(Text { bytes, .. }) = call.string(1)? else {
        return Ok(Reply::Integer(-i64::from(bit)));
    };
    let range = span.range.clamped(span.length_of(&bytes));
    // Zeros follow the value, but not a range with an explicit end.
    let past_end = (!bit && !span.has_end).then_some(bytes.len() * 8);
    let found = range.and_then(|range| position(&bytes, bit, span.bits(range)).or(past_end));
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

fn new_operation(words: &[Bytes]) -> Option<&'static str> {
    let (name, operation) = Operation::of(words)?;
    (operation.needs_two() || operation == Operation::One).then_some(name)
}

fn start_without_end(words: &[Bytes]) -> Option<&'static str> {
    (words.len() == 3).then_some("without an end")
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
    let sources = call.strings(3)?.into_iter();
    let sources: Vec<_> = sources.map(|it| it.unwrap_or_default().bytes).collect();
    let length = sources.iter().map(|bytes| bytes.len()).max().unwrap_or(0);
    if length == 0 {
        call.delete(2);
        return count_of(0);
    }
    call.db.check_length(length)?;
    let result = operation.apply(&sources[0], &sources[1..], length);
    call.store(2, Text::default().with(result), "set");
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
    fn length_of(&self, bytes: &[u8]) -> usize {
        bytes.len() * if self.is_of_bits { 8 } else { 1 }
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
    usize::try_from(offset / 8)
        .ok()
        .filter(|&byte| byte < call.db.bytes_max())
        .map(|byte| byte + 1)
        .ok_or_else(|| call.db.over_limit(INVALID_OFFSET))
}

/// Counts the set bits in an inclusive range.
fn count(bytes: &[u8], (first, last): (usize, usize)) -> i64 {
    let part = bytes.get(first / 8..=last / 8).unwrap_or_default();
    let (Some(head), Some(tail)) = (part.first(), part.last()) else {
        return 0;
    };
    let all: i64 = part.iter().map(|byte| i64::from(byte.count_ones())).sum();
    let before = u32::from(*head) >> (8 - first % 8);
    let after = u32::from(*tail) & (0x7f >> (last % 8));
    all - i64::from(before.count_ones() + after.count_ones())
}

/// Finds the first bit with this value in an inclusive range.
fn position(bytes: &[u8], bit: bool, (first, last): (usize, usize)) -> Option<usize> {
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
    "BITCOUNT" -2 [READONLY] key(R) => bitcount, "Counts the bits that are set",
        new_option: Some(start_without_end);
    "BITPOS" -3 [READONLY] key(R) => bitpos, "Finds the first set or clear bit";
    "BITOP" -4 [WRITE DENYOOM] range(2, -1, 1, W, R) => bitop,
        "Stores a bitwise operation on values", new_option: Some(new_operation);
};
