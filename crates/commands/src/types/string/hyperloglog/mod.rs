//! Cardinality estimates: `PFADD`, `PFCOUNT`, `PFMERGE` and `PFDEBUG`.
//!
//! A dense sketch becomes a [paged string](super::paged) at its first small change, so that the
//! next ones write only patches.

mod estimate;
mod sketch;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use self::estimate::estimate;
use self::sketch::{COUNTED_BITS, DENSE_BYTES, HEADER_BYTES, INDEX_BITS};
use super::Text;
use super::content::Content;
use crate::call::{Call, Outcome, flag};
use crate::spec::{Spec, commands};
use crate::{Args, Refusal, Reply};

/// `PFADD` looks up this many registers one by one. For more, a copy of the sketch is cheaper.
const LOOKUPS_MAX: usize = 8;

/// Sketches are compared in blocks of this size, and each block gets at most one patch.
const BLOCK_BYTES: usize = 128;

/// A change is small if its patches have at most this size.
const SMALL_CHANGE_BYTES: usize = 128;

/// A string that has the header of a sketch.
struct Sketch {
    content: Content,
    header: [u8; HEADER_BYTES],
}

impl Sketch {
    /// The sketch at the key in argument `index`.
    fn at(call: &mut Call<'_>, index: usize) -> Result<Option<Sketch>, Refusal> {
        let Some(content) = call.content(index)? else {
            return Ok(None);
        };
        let header = content.array(0);
        // An error for a missing page would keep the other pages from being fetched with it.
        if content.len() != DENSE_BYTES || !call.db.is_short_of_pages() {
            sketch::check(&header, content.len())?;
        }
        Ok(Some(Sketch { content, header }))
    }

    fn is_dense(&self) -> bool {
        !sketch::is_sparse(&self.header)
    }

    /// Whether an element leaves a dense sketch as it is.
    fn covers(&self, element: &[u8]) -> bool {
        let (index, value) = register_of(element);
        sketch::read_register(index, |offset| self.content.array(offset)) >= value
    }

    fn bytes(&self, call: &mut Call<'_>) -> Result<Bytes, Refusal> {
        // Commands hold one source at a time, so only an overlong one counts towards the limit.
        let bytes = match self.content.len() {
            length @ ..=DENSE_BYTES => self.content.read(0..length),
            length => call.db.assemble(&self.content, 0..length)?,
        };
        match bytes.is_empty() {
            true => Err(crate::OUT_OF_MEMORY.into()),
            false => Ok(bytes),
        }
    }
}

fn pfadd(call: &mut Call<'_>) -> Outcome {
    let (old, elements) = (Sketch::at(call, 1)?, call.rest(2));
    if let Some(old) = &old
        && old.is_dense()
        && elements.len() <= LOOKUPS_MAX
        && elements.iter().all(|element| old.covers(element))
    {
        return flag(false);
    }
    let before = bytes_or_empty(call, old.as_ref())?;
    let (mut new, mut is_changed) = (before.to_vec(), old.is_none());
    for element in elements {
        let (index, value) = register_of(element);
        is_changed |= sketch::raise(&mut new, index, value)?;
    }
    if is_changed {
        store(call, old, &before, new)?;
    }
    flag(is_changed)
}

fn pfcount(call: &mut Call<'_>) -> Outcome {
    if call.len() > 2 {
        return estimate(&union(call, 1)?.0).map(Reply::Integer);
    }
    let Some(one) = Sketch::at(call, 1)? else {
        return Ok(Reply::Integer(0));
    };
    let bytes = one.bytes(call)?;
    match sketch::known_estimate(&bytes) {
        Some(known) => Ok(Reply::Integer(known.cast_signed())),
        None => estimate(&bytes).map(Reply::Integer),
    }
}

fn pfmerge(call: &mut Call<'_>) -> Outcome {
    let (sources, has_dense) = union(call, 2)?;
    let old = Sketch::at(call, 1)?;
    let before = bytes_or_empty(call, old.as_ref())?;
    let mut new = match has_dense && sketch::is_sparse(&before) {
        true => sketch::to_dense(&before)?,
        false => before.to_vec(),
    };
    sketch::merge(&mut new, &sources)?;
    store(call, old, &before, new)?;
    Ok(Reply::Ok)
}

fn pfdebug(call: &mut Call<'_>) -> Outcome {
    let mut text = call
        .string(2)?
        .ok_or("ERR The specified key does not exist")?;
    let header = text.bytes.first_chunk().unwrap_or(&[0; HEADER_BYTES]);
    sketch::check(header, text.bytes.len())?;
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

fn bytes_or_empty(call: &mut Call<'_>, old: Option<&Sketch>) -> Result<Bytes, Refusal> {
    old.map_or_else(|| Ok(sketch::empty().into()), |old| old.bytes(call))
}

/// The dense union of the sketches at the keys from argument `first` on, and whether one of them
/// is dense.
fn union(call: &mut Call<'_>, first: usize) -> Result<(Vec<u8>, bool), Refusal> {
    let sources = (first..call.len()).filter_map(|index| Sketch::at(call, index).transpose());
    let sources = sources.collect::<Result<Vec<_>, _>>()?;
    let start = bytes_or_empty(call, sources.first())?;
    let mut union = match sketch::is_sparse(&start) {
        true => sketch::to_dense(&start)?,
        false => start.into(),
    };
    for source in sources.iter().skip(1) {
        sketch::merge(&mut union, &source.bytes(call)?)?;
    }
    Ok((union, sources.iter().any(Sketch::is_dense)))
}

/// Replaces the sketch at the first key, whose bytes were `before`.
fn store(
    call: &mut Call<'_>,
    old: Option<Sketch>,
    before: &[u8],
    mut new: Vec<u8>,
) -> Result<(), Refusal> {
    sketch::forget_estimate(&mut new);
    call.check_string_length(new.len())?;
    if let Some(old) = old.filter(|old| old.is_dense()) {
        let patches = differences(before, &new);
        let changed: usize = patches.iter().map(|(_, part)| part.len()).sum();
        if changed <= SMALL_CHANGE_BYTES || matches!(old.content, Content::Paged(_)) {
            let paged = Content::Paged(call.db.in_pages(old.content, 0));
            call.patch(paged, new.len(), &patches, "pfadd");
            return Ok(());
        }
    }
    let text = Text {
        bytes: new.into(),
        expires_at_ms: call.db.expiry_of(call.word(1)).flatten(),
    };
    call.store(1, text, "pfadd");
    Ok(())
}

/// The patches that turn one string into another of the same length.
fn differences<'a>(old: &[u8], new: &'a [u8]) -> Vec<(usize, &'a [u8])> {
    let blocks = old.chunks(BLOCK_BYTES).zip(new.chunks(BLOCK_BYTES));
    let changed = blocks.enumerate().filter(|(_, (old, new))| old != new);
    let patches = changed.filter_map(|(block, (old, new))| {
        let mut places = (0..new.len()).filter(|at| old.get(*at) != new.get(*at));
        let first = places.next()?;
        let last = places.next_back().unwrap_or(first);
        Some((block * BLOCK_BYTES + first, &new[first..=last]))
    });
    patches.collect()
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

pub(crate) const COMMANDS: &[Spec] = commands! { HyperLogLog:
    "PFADD" -2 [WRITE DENYOOM FAST BATCH] key(W) => pfadd, "Adds elements to a HyperLogLog";
    "PFCOUNT" -2 [READONLY] all(R, R) => pfcount, "Estimates the number of distinct elements";
    "PFMERGE" -2 [WRITE DENYOOM] all(RW, R) => pfmerge, "Merges HyperLogLogs";
    "PFDEBUG" 3 [WRITE DENYOOM ADMIN] second(RW) => pfdebug,
        "Shows or converts the encoding of a HyperLogLog";
};
