//! Strings as arrays of integers of any width: `BITFIELD`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::bits::{INVALID_OFFSET, length_for, offset};
use super::padded;
use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::{Args, Need, Refusal, Reply, integer};

const INVALID_TYPE: &str = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 \
                            is not supported but i64 is.";

fn bitfield(call: &mut Call<'_>) -> Outcome {
    run(call, &parse(call.words)?)
}

fn bitfield_ro(call: &mut Call<'_>) -> Outcome {
    let operations = parse(call.words)?;
    if !operations.iter().all(Operation::is_read) {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }
    run(call, &operations)
}

/// Whether a `BITFIELD` is valid and has only `GET` subcommands.
fn only_reads(words: &[Bytes]) -> bool {
    parse(words).is_ok_and(|operations| operations.iter().all(Operation::is_read))
}

/// One subcommand.
#[derive(Clone, Copy, Debug)]
struct Operation {
    action: Action,
    kind: Kind,
    /// The offset of its first bit.
    offset: u64,
    overflow: Overflow,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

/// What to do with a number that does not fit.
#[derive(Clone, Copy, Debug)]
enum Overflow {
    /// Only its lowest bits are kept.
    Wrap,
    /// The nearest number that fits is written.
    Saturate,
    /// Nothing is written.
    Fail,
}

/// The type of an integer: up to 64 bits with a sign, up to 63 without.
#[derive(Clone, Copy, Debug)]
struct Kind {
    is_signed: bool,
    bits: u32,
}

fn parse(words: &[Bytes]) -> Result<Vec<Operation>, Refusal> {
    let mut operations = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut index = 2;
    while index < words.len() {
        let operands = if words.is(index, "SET") || words.is(index, "INCRBY") {
            3
        } else if words.is(index, "GET") {
            2
        } else if words.is(index, "OVERFLOW") {
            1
        } else {
            return Err(SYNTAX_ERROR.into());
        };
        if index + operands >= words.len() {
            return Err(SYNTAX_ERROR.into());
        }
        if operands == 1 {
            let named = words.choice(index + 1, Overflow::NAMES);
            overflow = named.ok_or("ERR Invalid OVERFLOW type specified")?;
        } else {
            let kind = Kind::parse(words.arg(index + 1)).ok_or(INVALID_TYPE)?;
            operations.push(Operation {
                kind,
                offset: kind.offset(words.arg(index + 2))?,
                action: Action::parse(words, index)?,
                overflow,
            });
        }
        index += operands + 1;
    }
    Ok(operations)
}

/// Runs the subcommands in order, and stores their writes as one change.
fn run(call: &mut Call<'_>, operations: &[Operation]) -> Outcome {
    let old = call.content(1)?.unwrap_or_default();
    let mut length = 0;
    for operation in operations {
        length_for(call, operation.offset)?;
        if !operation.is_read() {
            let last = operation.offset + u64::from(operation.kind.bits - 1);
            length = length.max(length_for(call, last)?);
        }
    }
    let mut written = BTreeMap::<usize, [u8; 1]>::new();
    let mut replies = Vec::with_capacity(operations.len());
    for operation in operations {
        let (offset, bits) = (operation.offset % 8, operation.kind.bits);
        let first = (operation.offset / 8) as usize;
        let covered = first..first + (offset as usize + bits as usize).div_ceil(8);
        let mut bytes = padded(&old.read(covered.clone()), covered.len());
        for (index, [byte]) in written.range(covered.clone()) {
            bytes[index - first] = *byte;
        }
        let before = operation.kind.number(read(&bytes, offset, bits));
        let fit = |number| operation.kind.fit(number, operation.overflow);
        let after = match operation.action {
            Action::Get => Some(before),
            Action::Set(number) => fit(operation.kind.operand(number)),
            Action::Add(change) => fit(before + i128::from(change)),
        };
        if let Some(after) = after.filter(|after| *after != before) {
            write(&mut bytes, offset, bits, after as u64);
            written.extend(covered.zip(bytes.into_iter().map(|byte| [byte])));
        }
        let shown = after.map(|after| match operation.action {
            Action::Add(_) => after,
            Action::Get | Action::Set(_) => before,
        });
        let shown = shown.and_then(|number| i64::try_from(number).ok());
        replies.push(shown.map_or(Reply::Nil, Reply::Integer));
    }
    // Redis extends the value even if an overflow has prevented the write.
    if length > old.len() || !written.is_empty() {
        call.patch(old, length, &Vec::from_iter(written), "setbit");
    }
    Ok(Reply::Array(replies))
}

impl Operation {
    fn is_read(&self) -> bool {
        matches!(self.action, Action::Get)
    }
}

impl Action {
    fn parse(words: &[Bytes], index: usize) -> Result<Action, Refusal> {
        if words.is(index, "GET") {
            Ok(Action::Get)
        } else if words.is(index, "SET") {
            Ok(Action::Set(words.integer(index + 3)?))
        } else {
            Ok(Action::Add(words.integer(index + 3)?))
        }
    }
}

impl Overflow {
    const NAMES: &[(&str, Overflow)] = &[
        ("WRAP", Overflow::Wrap),
        ("SAT", Overflow::Saturate),
        ("FAIL", Overflow::Fail),
    ];
}

impl Kind {
    /// Reads a type such as `i16`.
    fn parse(text: &[u8]) -> Option<Kind> {
        let (is_signed, bits) = match text.split_first()? {
            (b'i', bits) => (true, bits),
            (b'u', bits) => (false, bits),
            _ => return None,
        };
        let bits_max = if is_signed { 64 } else { 63 };
        let bits = u32::try_from(integer(bits)?).ok()?;
        (1..=bits_max)
            .contains(&bits)
            .then_some(Kind { is_signed, bits })
    }

    /// Parses a bit offset or, after a `#`, an index into an array of this type.
    fn offset(self, text: &[u8]) -> Result<u64, Refusal> {
        match text.strip_prefix(b"#") {
            Some(index) => offset(index)?
                .checked_mul(u64::from(self.bits))
                .ok_or(INVALID_OFFSET.into()),
            None => offset(text),
        }
    }

    /// Interprets the lowest bits as a number of this type.
    fn number(self, bits: u64) -> i128 {
        let unused = 64 - self.bits;
        match self.is_signed {
            true => i128::from((bits << unused).cast_signed() >> unused),
            false => i128::from(bits << unused >> unused),
        }
    }

    /// The operand of `SET`. For an unsigned type Redis reads -1 as 2^64 - 1.
    fn operand(self, number: i64) -> i128 {
        match self.is_signed {
            true => i128::from(number),
            false => i128::from(number.cast_unsigned()),
        }
    }

    /// Applies the overflow rule. `None`: nothing is written.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i128> {
        let (least, greatest) = match self.is_signed {
            true => (-1 << (self.bits - 1), (1 << (self.bits - 1)) - 1),
            false => (0, (1 << self.bits) - 1),
        };
        let fitting = number.clamp(least, greatest);
        match overflow {
            _ if fitting == number => Some(number),
            Overflow::Wrap => Some(self.number(number as u64)),
            Overflow::Saturate => Some(fitting),
            Overflow::Fail => None,
        }
    }
}

/// The index of the byte with this bit, and 16 bytes from there, big-endian and zero-padded.
fn window(bytes: &[u8], offset: u64) -> (usize, u128) {
    let first = usize::try_from(offset / 8).unwrap_or(usize::MAX);
    let there = bytes.get(first..).unwrap_or_default();
    let mut window = [0; 16];
    let length = there.len().min(window.len());
    window[..length].copy_from_slice(&there[..length]);
    (first, u128::from_be_bytes(window))
}

/// Reads up to 64 bits at `offset`. Bits past the end are zero.
pub(super) fn read(bytes: &[u8], offset: u64, bits: u32) -> u64 {
    let (_, window) = window(bytes, offset);
    (window << (offset % 8) >> (128 - bits)) as u64
}

/// Writes the lowest bits of a number. All of them have to be within `bytes`.
pub(super) fn write(bytes: &mut [u8], offset: u64, bits: u32, number: u64) {
    let (first, window) = window(bytes, offset);
    let mask = u128::MAX << (128 - bits) >> (offset % 8);
    let number = u128::from(number) << (128 - bits) >> (offset % 8);
    let window = (window & !mask | number & mask).to_be_bytes();
    for (byte, new) in bytes.iter_mut().skip(first).zip(window) {
        *byte = new;
    }
}

pub(crate) const COMMANDS: &[Spec] = commands! { Bitmap:
    "BITFIELD" -2 [WRITE DENYOOM] key(RW) => bitfield, "Reads and writes integers in a value",
        access: Some(|words| only_reads(words).then_some(Need::READ)), only_reads: Some(only_reads);
    "BITFIELD_RO" -2 [READONLY FAST] key(R) => bitfield_ro, "Reads integers in a value";
};
