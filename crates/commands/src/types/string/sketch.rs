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

const HEADER_BYTES: usize = 16;
const REGISTERS: usize = 16_384;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;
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

const CORRUPT: &str = "INVALIDOBJ Corrupted HLL object detected";

/// An empty sketch.
pub(super) fn empty() -> Vec<u8> {
    let mut sketch = b"HYLL".to_vec();
    sketch.resize(HEADER_BYTES, 0);
    sketch[ENCODING_AT] = SPARSE;
    Run::push(&mut sketch, 0, REGISTERS);
    sketch
}

/// Refuses a string that is not a sketch.
pub(super) fn check(bytes: &[u8]) -> Result<(), Refusal> {
    let is_sketch = bytes.len() >= HEADER_BYTES
        && bytes.starts_with(b"HYLL")
        && match bytes[ENCODING_AT] {
            DENSE => bytes.len() == DENSE_BYTES,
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
    if sketch[ENCODING_AT] == SPARSE {
        if value <= RUN_VALUE_MAX
            && let Some(is_raised) = raise_sparse(sketch, index, value)?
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

/// Raises all registers to those of another sketch.
pub(super) fn merge(sketch: &mut Vec<u8>, other: &[u8]) -> Result<(), Refusal> {
    let registers = &other[HEADER_BYTES..];
    if other[ENCODING_AT] == SPARSE {
        for run in runs(registers) {
            let (first, run) = run?;
            for index in (first..first + run.length).filter(|_| run.value > 0) {
                raise(sketch, index, run.value)?;
            }
        }
        return Ok(());
    }
    if sketch[ENCODING_AT] == SPARSE {
        *sketch = to_dense(sketch)?;
    }
    for index in 0..REGISTERS {
        raise(sketch, index, register(registers, index))?;
    }
    Ok(())
}

/// How many registers have each value.
pub(super) fn histogram(sketch: &[u8]) -> Result<[u32; 64], Refusal> {
    let mut histogram = [0; 64];
    let registers = &sketch[HEADER_BYTES..];
    if sketch[ENCODING_AT] == SPARSE {
        for run in runs(registers) {
            let (_, run) = run?;
            histogram[usize::from(run.value)] += run.length as u32;
        }
    } else {
        for four in registers.chunks_exact(3) {
            let four = u32::from_le_bytes([four[0], four[1], four[2], 0]);
            for shift in [0, 6, 12, 18] {
                histogram[(four >> shift & 63) as usize] += 1;
            }
        }
    }
    Ok(histogram)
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
struct Run {
    value: u8,
    length: usize,
    /// What it takes in the sketch.
    bytes: usize,
}

impl Run {
    /// The run that begins here.
    fn read(bytes: &[u8]) -> Option<Run> {
        let head = *bytes.first()?;
        let low = usize::from(head & 0x3f);
        let (value, length, bytes) = match head >> 6 {
            0 => (0, low + 1, 1),
            1 => (0, (low << 8 | usize::from(*bytes.get(1)?)) + 1, 2),
            _ => ((head >> 2 & 0x1f) + 1, usize::from(head & 3) + 1, 1),
        };
        Some(Run {
            value,
            length,
            bytes,
        })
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
fn raise_sparse(sketch: &mut Vec<u8>, index: usize, value: u8) -> Result<Option<bool>, Refusal> {
    let (mut previous, mut at, mut first) = (HEADER_BYTES, HEADER_BYTES, 0);
    let run = loop {
        let run = Run::read(&sketch[at..]).ok_or(CORRUPT)?;
        if index < first + run.length {
            break run;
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
        for index in (first..first + run.length).filter(|_| run.value > 0) {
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
