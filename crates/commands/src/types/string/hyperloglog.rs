//! Cardinality estimates: `PFADD`, `PFCOUNT`, `PFMERGE` and `PFDEBUG`.

use std::f64::consts::LN_2;

use super::{Text, sketch};
use crate::call::{Call, Outcome, flag};
use crate::spec::{Spec, commands};
use crate::{Args, Refusal, Reply};

/// Bits of a hash that select the register.
const INDEX_BITS: u32 = 14;
/// The remaining bits, whose trailing zeros are counted.
const COUNTED_BITS: u32 = 64 - INDEX_BITS;

fn pfadd(call: &mut Call<'_>) -> Outcome {
    let old = call.string(1)?;
    let (mut new, mut is_changed) = (copy_of(old.as_ref())?, old.is_none());
    for element in call.rest(2) {
        let (index, value) = register_of(element);
        is_changed |= sketch::raise(&mut new, index, value)?;
    }
    if is_changed {
        store(call, old, new)?;
    }
    flag(is_changed)
}

fn pfcount(call: &mut Call<'_>) -> Outcome {
    let estimate_of = |bytes: &[u8]| Ok(Reply::Integer(estimate(&sketch::histogram(bytes)?)));
    if call.len() > 2 {
        return estimate_of(&union(call, 1)?);
    }
    let Some(Text { bytes, .. }) = call.string(1)? else {
        return Ok(Reply::Integer(0));
    };
    sketch::check(&bytes)?;
    match sketch::known_estimate(&bytes) {
        Some(estimate) => Ok(Reply::Integer(estimate.cast_signed())),
        None => estimate_of(&bytes),
    }
}

fn pfmerge(call: &mut Call<'_>) -> Outcome {
    let sources = union(call, 2)?;
    let old = call.string(1)?;
    let mut new = copy_of(old.as_ref())?;
    sketch::merge(&mut new, &sources)?;
    store(call, old, new)?;
    Ok(Reply::Ok)
}

fn pfdebug(call: &mut Call<'_>) -> Outcome {
    let mut text = call
        .string(2)?
        .ok_or("ERR The specified key does not exist")?;
    sketch::check(&text.bytes)?;
    let is_sparse = sketch::is_sparse(&text.bytes);
    if is_sparse && (call.is(1, "GETREG") || call.is(1, "TODENSE")) {
        text = text.with(sketch::to_dense(&text.bytes)?);
        call.check_string_length(text.bytes.len())?;
        call.store(2, text.clone(), "pfadd");
    }
    match &call.word(1).to_ascii_uppercase()[..] {
        b"GETREG" => {
            let registers = sketch::registers(&text.bytes);
            Ok(Reply::Array(
                registers.map(|it| Reply::Integer(it.into())).collect(),
            ))
        }
        b"TODENSE" => flag(is_sparse),
        b"ENCODING" => Ok(Reply::Status(if is_sparse { "sparse" } else { "dense" })),
        b"DECODE" if is_sparse => sketch::describe_runs(&text.bytes).map(Reply::string),
        b"DECODE" => Err("ERR HLL encoding is not sparse".into()),
        _ => {
            let name = String::from_utf8_lossy(call.word(1));
            Err(format!("ERR Unknown PFDEBUG subcommand '{name}'").into())
        }
    }
}

/// A copy of a sketch to change; an empty sketch for an absent key.
fn copy_of(text: Option<&Text>) -> Result<Vec<u8>, Refusal> {
    match text {
        Some(text) => sketch::check(&text.bytes).map(|()| text.bytes.to_vec()),
        None => Ok(sketch::empty()),
    }
}

/// The union of the sketches at the keys from argument `first` on.
fn union(call: &mut Call<'_>, first: usize) -> Result<Vec<u8>, Refusal> {
    let mut union = sketch::empty();
    for text in call.strings(first)?.into_iter().flatten() {
        sketch::check(&text.bytes)?;
        sketch::merge(&mut union, &text.bytes)?;
    }
    Ok(union)
}

fn store(call: &mut Call<'_>, old: Option<Text>, mut new: Vec<u8>) -> Result<(), Refusal> {
    sketch::forget_estimate(&mut new);
    call.check_string_length(new.len())?;
    call.store(1, old.unwrap_or_default().with(new), "pfadd");
    Ok(())
}

/// The register of an element, and the value that the element raises it to.
fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur_64a(element, 0xadc8_3b19);
    let index = hash & ((1 << INDEX_BITS) - 1);
    let zeroes = (hash >> INDEX_BITS).trailing_zeros().min(COUNTED_BITS);
    (index as usize, zeroes as u8 + 1)
}

/// Austin Appleby's MurmurHash2 with 64 bits, in the variant for machines with 64 bits.
fn murmur_64a(bytes: &[u8], seed: u64) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    const SHIFT: u32 = 47;
    let mut hash = seed ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    let (words, rest) = bytes.as_chunks();
    for word in words {
        let mut word = u64::from_le_bytes(*word).wrapping_mul(FACTOR);
        word ^= word >> SHIFT;
        hash = (hash ^ word.wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let mut word = [0; 8];
        word[..rest.len()].copy_from_slice(rest);
        hash = (hash ^ u64::from_le_bytes(word)).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> SHIFT).wrapping_mul(FACTOR);
    hash ^ hash >> SHIFT
}

/// The estimate of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches"
/// (arXiv:1702.01284), which Redis uses too. It is unbiased for small and large cardinalities.
fn estimate(histogram: &[u32; 64]) -> i64 {
    let registers = f64::from(1 << INDEX_BITS);
    let highest = COUNTED_BITS as usize + 1;
    let mut sum = registers * tau((registers - f64::from(histogram[highest])) / registers);
    for count in histogram[1..highest].iter().rev() {
        sum = (sum + f64::from(*count)) * 0.5;
    }
    sum += registers * sigma(f64::from(histogram[0]) / registers);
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

pub(crate) const COMMANDS: &[Spec] = commands! { HyperLogLog:
    "PFADD" -2 [WRITE DENYOOM FAST] key(W) => pfadd, "Adds elements to a HyperLogLog";
    "PFCOUNT" -2 [READONLY] all(R, R) => pfcount, "Estimates the number of distinct elements";
    "PFMERGE" -2 [WRITE DENYOOM] all(RW, R) => pfmerge, "Merges HyperLogLogs";
    "PFDEBUG" 3 [WRITE DENYOOM ADMIN] second(RW) => pfdebug,
        "Shows or converts the encoding of a HyperLogLog", level: FeatureLevel::REDIS_7_4;
};
