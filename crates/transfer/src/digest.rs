//! A digest of a value that is the same however a server stores it.
//!
//! It leaves out what a replica does not get exactly: the cached count of a HyperLogLog, and of a
//! stream the counters, the times and the numbers of deliveries.

use xxhash_rust::xxh3::Xxh3Default;

use crate::floats::Floats;
use crate::value::StreamState;
use crate::{Key, Kind, Obstacle, Piece, Result, Sink};

const SKETCH_HEADER_BYTES: usize = 16;
const REGISTERS: usize = 16_384;

/// What is compared of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    pub(crate) kind: &'static str,
    pub(crate) digest: u128,
    /// Those of a JSON document, which the digest leaves out.
    pub(crate) floats: Floats,
    pub(crate) expires_at_ms: Option<u64>,
}

/// Summarizes one key.
pub struct Digest {
    /// Hash fields that have expired by now are left out.
    now_ms: u64,
    key: Option<Key>,
    /// The pieces whose order matters, and the sum of the hashes of the others.
    ordered: Xxh3Default,
    sum: u128,
    pieces: u64,
    floats: Floats,
    /// `None` if there was no key, or nothing of it is left.
    pub summary: Option<Summary>,
    pub(crate) has_obstacle: bool,
}

/// Redis changes the order of an object's members when it deletes one.
fn sorted_json(text: &[u8]) -> Option<Vec<u8>> {
    let mut document: serde_json::Value = serde_json::from_slice(text).ok()?;
    document.sort_all_objects();
    serde_json::to_vec(&document).ok()
}

fn feed(hash: &mut Xxh3Default, parts: &[&[u8]]) {
    for part in parts {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
}

impl Digest {
    /// A digest of what has not expired at this time.
    pub fn new(now_ms: u64) -> Digest {
        Digest {
            now_ms,
            key: None,
            ordered: Xxh3Default::new(),
            sum: 0,
            pieces: 0,
            floats: Floats::default(),
            summary: None,
            has_obstacle: false,
        }
    }

    fn add(&mut self, parts: &[&[u8]]) {
        let mut hash = Xxh3Default::new();
        feed(&mut hash, parts);
        self.sum = self.sum.wrapping_add(hash.digest128());
    }

    fn add_state(&mut self, state: &StreamState) {
        self.add(&[&state.last_id.0.to_be_bytes()]);
        for group in &state.groups {
            self.add(&[&group.name.0, &group.last_id.0.to_be_bytes()]);
            for pending in &group.pending {
                let consumer = pending.consumer.clone().unwrap_or_default();
                self.add(&[&group.name.0, &pending.id.0.to_be_bytes(), &consumer.0]);
            }
        }
    }
}

impl Sink for Digest {
    fn begin(&mut self, key: &Key) -> Result<()> {
        *self = Digest::new(self.now_ms);
        self.key = Some(key.clone());
        Ok(())
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        let is_list = self.key.as_ref().is_some_and(|key| key.kind == Kind::List);
        let is_json = self.key.as_ref().is_some_and(|key| key.kind == Kind::Json);
        match piece {
            Piece::Bytes(text) if is_json => {
                let (floats, rest) = Floats::split(&sorted_json(&text).map_or(text, Into::into));
                self.floats = floats;
                self.ordered.update(&rest);
            }
            Piece::Bytes(bytes) => match registers(&bytes).filter(|_| self.pieces == 0) {
                Some(registers) => self.add(&[&registers]),
                None => self.ordered.update(&bytes),
            },
            Piece::Element(element) if is_list => feed(&mut self.ordered, &[&element]),
            Piece::Element(member) => self.add(&[&member]),
            Piece::Field(.., Some(at_ms)) if at_ms <= self.now_ms => return Ok(()),
            Piece::Field(name, value, at_ms) => {
                self.add(&[&name, &value, &at_ms.unwrap_or(0).to_le_bytes()]);
            }
            // The sum makes -0 into 0, as some encodings do.
            Piece::Member(member, score) => self.add(&[&member, &(score + 0.0).to_le_bytes()]),
            Piece::Entry(id, fields) => {
                feed(
                    &mut self.ordered,
                    &[&id.0.to_be_bytes(), &fields.len().to_le_bytes()],
                );
                fields.iter().for_each(|it| feed(&mut self.ordered, &[it]));
            }
            Piece::State(state) => self.add_state(&state),
        }
        self.pieces += 1;
        Ok(())
    }

    fn end(&mut self) -> Result<()> {
        let key = self
            .key
            .take()
            .filter(|key| self.pieces > 0 || key.kind == Kind::String);
        self.summary = key.map(|key| Summary {
            kind: key.kind.name(),
            floats: std::mem::take(&mut self.floats),
            digest: self.ordered.digest128().wrapping_add(self.sum),
            expires_at_ms: key.expires_at_ms,
        });
        Ok(())
    }

    fn obstacle(&mut self, _: Obstacle) -> Result<()> {
        self.has_obstacle = true;
        Ok(())
    }
}

/// The registers of a HyperLogLog in either encoding. `None` if the string is something else.
fn registers(string: &[u8]) -> Option<Vec<u8>> {
    let encoding = *string.strip_prefix(b"HYLL")?.first()?;
    let body = string.get(SKETCH_HEADER_BYTES..)?;
    let (mut registers, mut bytes) = (Vec::new(), body.iter().copied());
    if encoding == 0 {
        let (groups, []) = body.get(..=REGISTERS).unwrap_or(body).as_chunks() else {
            return None;
        };
        for [low, middle, high] in groups {
            let bits = u32::from_le_bytes([*low, *middle, *high, 0]);
            registers.extend([0, 6, 12, 18].map(|shift| (bits >> shift & 0x3f) as u8));
        }
    }
    while let Some(head) = bytes
        .next()
        .filter(|_| encoding == 1 && registers.len() <= REGISTERS)
    {
        let low = usize::from(head & 0x3f);
        let (value, count) = match head {
            ..0x40 => (0, low),
            0x40..0x80 => (0, low << 8 | usize::from(bytes.next()?)),
            _ => ((head >> 2 & 0x1f) + 1, low & 3),
        };
        registers.resize(registers.len() + count + 1, value);
    }
    (registers.len() == REGISTERS).then_some(registers)
}
