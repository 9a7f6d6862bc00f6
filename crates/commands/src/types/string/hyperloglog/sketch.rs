//! The bytes of a HyperLogLog, as Redis stores them and expects them back.
//!
//! A header comes first: the mark `HYLL`, one byte for the encoding, three without a meaning, and
//! the last estimate in eight bytes, whose highest bit says that it is out of date. Then follow
//! 16384 registers. **Dense** they take six bits each, the lowest ones of a byte first. **Sparse**
//! they are runs of equal ones:
//!
//! ```text
//! 00llllll           l+1 registers with zero
//! 01llllll llllllll  l+1 registers with zero
//! 1vvvvvll           l+1 registers with v+1
//! ```
//!
//! Each change is made as Redis makes it, so both write the same bytes.

use crate::Refusal;

/// Bits of a hash that select the register.
pub(super) const INDEX_BITS: u32 = 14;
/// The remaining bits, whose trailing zeros are counted.
pub(super) const COUNTED_BITS: u32 = 64 - INDEX_BITS;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;
pub(super) const HEADER_BYTES: usize = 16;
pub(super) const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;
/// A word is eight dense registers.
const WORD_BYTES: usize = 6;
/// The highest bit of each register in a word.
pub(super) const HIGH_BITS: u64 = 0x8208_2082_0820;
/// A sparse one that would grow beyond is made dense (`hll-sparse-max-bytes`).
const SPARSE_BYTES_MAX: usize = 3_000;
/// The greatest register that a run can have.
const RUN_VALUE_MAX: u8 = 32;
/// The longest run of registers above zero.
const RUN_LENGTH_MAX: usize = 4;
/// The longest run of zeroes in one byte.
const ZEROES_SHORT_MAX: usize = 64;
/// From the run before a change on, so many steps are taken to join equal ones.
const JOIN_STEPS: usize = 5;

const ENCODING_AT: usize = 4;
const ESTIMATE_AT: usize = 8;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const OUT_OF_DATE: u8 = 0x80;

pub(super) const CORRUPT: &str = "INVALIDOBJ Corrupted HLL object detected";

/// An empty sketch.
pub(super) fn empty() -> Vec<u8> {
    let mut sketch = b"HYLL".to_vec();
    sketch.resize(HEADER_BYTES, 0);
    sketch[ENCODING_AT] = SPARSE;
    Run::push(&mut sketch, 0, REGISTERS);
    sketch
}

/// Refuses a string of this length that is not a sketch.
pub(super) fn check(header: &[u8; HEADER_BYTES], length: usize) -> Result<(), Refusal> {
    let is_sketch = length >= HEADER_BYTES
        && header.starts_with(b"HYLL")
        && match header[ENCODING_AT] {
            DENSE => length == DENSE_BYTES,
            encoding => encoding == SPARSE,
        };
    match is_sketch {
        true => Ok(()),
        false => Err("WRONGTYPE Key is not a valid HyperLogLog string value.".into()),
    }
}

/// The estimate in the header, unless a change has come after it.
pub(super) fn known_estimate(sketch: &[u8]) -> Option<u64> {
    let bytes = sketch.get(ESTIMATE_AT..HEADER_BYTES)?;
    let estimate = u64::from_le_bytes(bytes.try_into().ok()?);
    (estimate >> 63 == 0).then_some(estimate)
}

/// Marks the estimate in the header as stale.
pub(super) fn forget_estimate(sketch: &mut [u8]) {
    sketch[HEADER_BYTES - 1] |= OUT_OF_DATE;
}

/// Raises a register to `value`, if it is lower; returns whether it was.
pub(super) fn raise(sketch: &mut Vec<u8>, index: usize, value: u8) -> Result<bool, Refusal> {
    raise_from(sketch, &mut { Cursor::START }, index, value)
}

/// The run at which the search for a sparse register begins.
#[derive(Clone, Copy)]
struct Cursor {
    offset: usize,
    register: usize,
}

impl Cursor {
    const START: Cursor = Cursor {
        offset: HEADER_BYTES,
        register: 0,
    };
}

/// As [`raise`]. Calls for ascending registers may share a cursor.
fn raise_from(
    sketch: &mut Vec<u8>,
    cursor: &mut Cursor,
    index: usize,
    value: u8,
) -> Result<bool, Refusal> {
    if sketch[ENCODING_AT] == SPARSE {
        if value <= RUN_VALUE_MAX
            && let Some(is_raised) = raise_sparse(sketch, cursor, index, value)?
        {
            return Ok(is_raised);
        }
        *sketch = to_dense(sketch)?;
    }
    let registers = &mut sketch[HEADER_BYTES..];
    let is_raised = register(registers, index) < value;
    if is_raised {
        set_register(registers, index, value);
    }
    Ok(is_raised)
}

/// Raises all registers to those of another sketch. A sparse one stays sparse if it can.
pub(super) fn merge(sketch: &mut Vec<u8>, other: &[u8]) -> Result<(), Refusal> {
    let mut cursor = Cursor::START;
    if is_sparse(other) {
        for run in runs(&other[HEADER_BYTES..]) {
            let (first, run) = run?;
            for index in run.raised(first) {
                raise_from(sketch, &mut cursor, index, run.value)?;
            }
        }
    } else if is_sparse(sketch) {
        for (place, _) in words(other).enumerate().filter(|(_, word)| *word != 0) {
            for index in 8 * place..8 * (place + 1) {
                if let value @ 1.. = register(&other[HEADER_BYTES..], index) {
                    raise_from(sketch, &mut cursor, index, value)?;
                }
            }
        }
    } else {
        let (own, _) = sketch[HEADER_BYTES..].as_chunks_mut();
        for (bytes, other) in own.iter_mut().zip(words(other)) {
            let greater = maxima(word(bytes), other).to_le_bytes();
            bytes.copy_from_slice(&greater[..WORD_BYTES]);
        }
    }
    Ok(())
}

/// The greater value of each register in two words.
fn maxima(one: u64, other: u64) -> u64 {
    // The highest bit of a register survives the subtraction if its lower bits are not less.
    let by_lower_bits = (one | HIGH_BITS) - (other & !HIGH_BITS);
    let not_less = (one & !other | !(one ^ other) & by_lower_bits) & HIGH_BITS;
    let mask = (not_less << 1) - (not_less >> 5);
    one & mask | other & !mask
}

fn word(bytes: &[u8; WORD_BYTES]) -> u64 {
    let mut all = [0; 8];
    all[..WORD_BYTES].copy_from_slice(bytes);
    u64::from_le_bytes(all)
}

/// The registers of a dense sketch, eight at a time.
pub(super) fn words(sketch: &[u8]) -> impl Iterator<Item = u64> {
    sketch[HEADER_BYTES..].as_chunks().0.iter().map(word)
}

/// One register of a dense sketch. `read` returns the three bytes at an offset.
pub(super) fn read_register(index: usize, read: impl FnOnce(usize) -> [u8; 3]) -> u8 {
    register(&read(HEADER_BYTES + index / 4 * 3), index % 4)
}

/// Whether it has the sparse encoding.
pub(super) fn is_sparse(sketch: &[u8]) -> bool {
    sketch[ENCODING_AT] == SPARSE
}

/// The runs of a sparse sketch, as `PFDEBUG DECODE` shows them.
pub(super) fn describe_runs(sketch: &[u8]) -> Result<String, Refusal> {
    let texts = runs(&sketch[HEADER_BYTES..]).map(|run| {
        run.map(|(_, run)| match (run.value, run.bytes) {
            (0, 1) => format!("z:{}", run.length),
            (0, _) => format!("Z:{}", run.length),
            (value, _) => format!("v:{value},{}", run.length),
        })
    });
    Ok(texts.collect::<Result<Vec<_>, _>>()?.join(" "))
}

/// The registers of a dense sketch.
pub(super) fn registers(sketch: &[u8]) -> impl Iterator<Item = u8> {
    (0..REGISTERS).map(|index| register(&sketch[HEADER_BYTES..], index))
}

/// Registers in a row with one value.
#[derive(Clone, Copy)]
pub(super) struct Run {
    pub(super) value: u8,
    pub(super) length: usize,
    /// What it takes in the sketch.
    pub(super) bytes: usize,
}

impl Run {
    /// The run that begins here.
    pub(super) const fn read(bytes: &[u8]) -> Option<Run> {
        let (value, length, bytes) = match *bytes {
            [head @ ..0x40, ..] => (0, head as usize + 1, 1),
            [head @ 0x80..=0xff, ..] => ((head >> 2 & 0x1f) + 1, (head & 3) as usize + 1, 1),
            [head, low, ..] => (0, u16::from_be_bytes([head & 0x3f, low]) as usize + 1, 2),
            _ => return None,
        };
        Some(Run {
            value,
            length,
            bytes,
        })
    }

    /// Its registers above zero, if it begins at register `first`.
    fn raised(self, first: usize) -> std::ops::Range<usize> {
        first..first + if self.value > 0 { self.length } else { 0 }
    }

    /// Writes a run, if it has any registers. Each kind's bounds have to be kept.
    fn push(bytes: &mut Vec<u8>, value: u8, length: usize) {
        let Some(last) = length.checked_sub(1) else {
            return;
        };
        match value {
            0 if length <= ZEROES_SHORT_MAX => bytes.push(last as u8),
            0 => bytes.extend([0x40 | (last >> 8) as u8, last as u8]),
            _ => bytes.push(0x80 | (value - 1) << 2 | last as u8),
        }
    }
}

/// All runs, each with the number of its first register. They have to cover all registers.
fn runs(mut bytes: &[u8]) -> impl Iterator<Item = Result<(usize, Run), Refusal>> {
    let mut first = 0;
    std::iter::from_fn(move || {
        if bytes.is_empty() && first == REGISTERS {
            return None;
        }
        let Some(run) = Run::read(bytes).filter(|run| first + run.length <= REGISTERS) else {
            (bytes, first) = (&[], REGISTERS);
            return Some(Err(CORRUPT.into()));
        };
        let run_first = first;
        first += run.length;
        bytes = &bytes[run.bytes..];
        Some(Ok((run_first, run)))
    })
}

/// What [`raise`] does, while the sketch may stay sparse. `None`: it has to become dense.
fn raise_sparse(
    sketch: &mut Vec<u8>,
    cursor: &mut Cursor,
    index: usize,
    value: u8,
) -> Result<Option<bool>, Refusal> {
    let (mut previous, mut at, mut first) = (cursor.offset, cursor.offset, cursor.register);
    let run = loop {
        let run = Run::read(&sketch[at..]).ok_or(CORRUPT)?;
        if index < first + run.length {
            break run;
        }
        // No join can extend this run to a later register.
        if first + RUN_LENGTH_MAX <= index {
            (cursor.offset, cursor.register) = (at, first);
        }
        (previous, at, first) = (at, at + run.bytes, first + run.length);
    };
    if run.value >= value {
        return Ok(Some(false));
    }
    let mut parts = Vec::with_capacity(5);
    Run::push(&mut parts, run.value, index - first);
    Run::push(&mut parts, value, 1);
    Run::push(&mut parts, run.value, first + run.length - index - 1);
    let length = sketch.len() - run.bytes + parts.len();
    if length > sketch.len().max(SPARSE_BYTES_MAX) {
        return Ok(None);
    }
    sketch.splice(at..at + run.bytes, parts);
    join(sketch, previous);
    Ok(Some(true))
}

/// Joins neighbours with one value, where a change may have made some.
fn join(sketch: &mut Vec<u8>, mut at: usize) {
    for _ in 0..JOIN_STEPS {
        let Some(run) = Run::read(&sketch[at..]) else {
            return;
        };
        let next = Run::read(&sketch[at + run.bytes..])
            .filter(|next| run.value > 0 && next.value == run.value)
            .map(|next| run.length + next.length)
            .filter(|length| *length <= RUN_LENGTH_MAX);
        if let Some(length) = next {
            let mut joined = Vec::with_capacity(1);
            Run::push(&mut joined, run.value, length);
            sketch.splice(at..at + 2, joined);
        } else {
            at += run.bytes;
        }
    }
}

/// The dense form of a sparse sketch.
pub(super) fn to_dense(sketch: &[u8]) -> Result<Vec<u8>, Refusal> {
    let mut dense = sketch[..HEADER_BYTES].to_vec();
    dense[ENCODING_AT] = DENSE;
    dense.resize(DENSE_BYTES, 0);
    for run in runs(&sketch[HEADER_BYTES..]) {
        let (first, run) = run?;
        for index in run.raised(first) {
            set_register(&mut dense[HEADER_BYTES..], index, run.value);
        }
    }
    Ok(dense)
}

/// The two bytes that a register is in, and by how many bits it is shifted there. The last register
/// ends with the last byte, and has no second one.
fn place(registers: &[u8], index: usize) -> (usize, u16, usize) {
    let (byte, shift) = (index * 6 / 8, index * 6 % 8);
    let second = registers.get(byte + 1).copied().unwrap_or(0);
    (byte, u16::from_le_bytes([registers[byte], second]), shift)
}

fn register(registers: &[u8], index: usize) -> u8 {
    let (_, two, shift) = place(registers, index);
    (two >> shift & 63) as u8
}

fn set_register(registers: &mut [u8], index: usize, value: u8) {
    let (byte, two, shift) = place(registers, index);
    let two = two & !(63 << shift) | u16::from(value) << shift;
    for (old, new) in registers.iter_mut().skip(byte).zip(two.to_le_bytes()) {
        *old = new;
    }
}
