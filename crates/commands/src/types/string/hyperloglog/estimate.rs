//! The cardinality of a [sketch], by the estimator of Otmar Ertl, "New cardinality estimation
//! algorithms for HyperLogLog sketches" (arXiv:1702.01284), which Redis uses too.
//!
//! The estimator needs the number of registers at zero, and the sum of `2^-value` over the others.
//! While all values are below 32, one integer holds both, and tables give the terms of several
//! registers at once. Redis' floating-point sum is exact then too, so the results are equal.

use std::f64::consts::LN_2;

use super::sketch::{self, COUNTED_BITS, HEADER_BYTES, HIGH_BITS, REGISTERS, Run};
use crate::Refusal;

/// The binary places of the sum.
const FRACTION_BITS: u32 = 32;
/// The count of the registers at zero begins at this bit, above the greatest sum.
const ZEROS_SHIFT: u32 = 48;

const fn term(value: usize) -> u64 {
    match value {
        0 => 1 << ZEROS_SHIFT,
        _ => (1 << FRACTION_BITS) >> value,
    }
}

/// The terms of two dense registers.
static PAIRS: [u64; 1 << 12] = {
    let (mut table, mut pair) = ([0; 1 << 12], 0);
    while pair < table.len() {
        table[pair] = term(pair & 63) + term(pair >> 6);
        pair += 1;
    }
    table
};

/// The terms and the length of each sparse run of one byte. Other runs have the length zero.
static RUNS: [(u64, usize); 256] = {
    let (mut table, mut byte) = ([(0, 0); 256], 0);
    while byte < table.len() {
        if let Some(run) = Run::read(&[byte as u8]) {
            table[byte] = (term(run.value as usize) * run.length as u64, run.length);
        }
        byte += 1;
    }
    table
};

/// Estimates the number of distinct elements.
pub(super) fn estimate(sketch: &[u8]) -> Result<i64, Refusal> {
    let terms = match sketch::is_sparse(sketch) {
        true => sparse_terms(&sketch[HEADER_BYTES..]).ok_or(sketch::CORRUPT)?,
        false => match dense_terms(sketch) {
            Some(terms) => terms,
            None => return Ok(by_histogram(sketch)),
        },
    };
    let sum = (terms % (1 << ZEROS_SHIFT)) as f64 / (1_u64 << FRACTION_BITS) as f64;
    Ok(cardinality((terms >> ZEROS_SHIFT) as f64, sum))
}

/// `None` if a register has 32 or more.
fn dense_terms(sketch: &[u8]) -> Option<u64> {
    let (mut terms, mut seen) = (0, 0);
    for word in sketch::words(sketch) {
        let pair = |shift: u32| PAIRS[(word >> shift & 0xfff) as usize];
        terms += pair(0) + pair(12) + pair(24) + pair(36);
        seen |= word;
    }
    (seen & HIGH_BITS == 0).then_some(terms)
}

/// `None` if the runs do not cover exactly all registers.
fn sparse_terms(mut runs: &[u8]) -> Option<u64> {
    let (mut terms, mut left) = (0, REGISTERS);
    while let [head, rest @ ..] = runs {
        let (added, length, rest) = match RUNS[usize::from(*head)] {
            (_, 0) => {
                let run = Run::read(runs)?;
                (term(0) * run.length as u64, run.length, &runs[run.bytes..])
            }
            (added, length) => (added, length, rest),
        };
        left = left.checked_sub(length)?;
        (terms, runs) = (terms + added, rest);
    }
    (left == 0).then_some(terms)
}

/// The estimate for any dense sketch.
pub(super) fn by_histogram(sketch: &[u8]) -> i64 {
    let mut histogram = [0_u32; 64];
    sketch::registers(sketch).for_each(|value| histogram[usize::from(value)] += 1);
    let (registers, highest) = (REGISTERS as f64, COUNTED_BITS as usize + 1);
    let mut sum = registers * tau((registers - f64::from(histogram[highest])) / registers);
    for count in histogram[1..highest].iter().rev() {
        sum = (sum + f64::from(*count)) * 0.5;
    }
    cardinality(histogram[0].into(), sum)
}

fn cardinality(zeros: f64, sum: f64) -> i64 {
    let registers = REGISTERS as f64;
    let sum = sum + registers * sigma(zeros / registers);
    (0.5 / LN_2 * registers * registers / sum).round() as i64
}

/// The contribution of registers at zero: the sum of `x^(2^k) * 2^(k-1)`, and `x`.
fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut factor, mut sum) = (1.0, x);
    loop {
        x *= x;
        let before = sum;
        sum += x * factor;
        factor += factor;
        if sum == before {
            return sum;
        }
    }
}

/// The contribution of registers below the highest value.
fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut factor, mut sum) = (1.0, 1.0 - x);
    loop {
        x = x.sqrt();
        let before = sum;
        factor *= 0.5;
        sum -= (1.0 - x) * (1.0 - x) * factor;
        if sum == before {
            return sum / 3.0;
        }
    }
}
