//! The stored form of a record: its binary form, or that with a compressed value.
//!
//! ```text
//! 3 | length of the plain record 4 | the record's header and key | its value as one LZ4 block
//! ```
//!
//! **Invariants**
//!
//! 1. Only an engine holds the compressed form. The WAL, the cache, digests and the network have
//!    plain records.
//! 2. Limits on pages and on memory count [`plain_len`], never the stored length.
//! 3. Damaged bytes are an error. They never allocate more than the largest valid record.
//! 4. The same record always has the same compressed form, so simulations repeat.

use std::cell::RefCell;

use bytes::{BufMut, Bytes};
use lz4_flex::block::{
    CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size,
};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::record::HEADER_BYTES;
use mds_types::{DecodeError, Record};

use crate::engine::{HEAD_BYTES, Head};

/// The plain formats are those of [`Record::encode`], which must never use this number.
const COMPRESSED: u8 = 3;
const PLAIN_FORMATS: [u8; 2] = [1, 2];

/// The format and the plain length.
const PREFIX_BYTES: usize = 1 + 4;

// A head has the whole header, with the type of a collection.
const _: () = assert!(PREFIX_BYTES + HEADER_BYTES < HEAD_BYTES);

/// Shorter values rarely repeat enough of themselves to pay for the attempt.
const VALUE_BYTES_MIN: usize = 128;

/// Compression has to save one part in so many of a value.
const GAIN_PARTS: usize = 8;

/// A byte of an LZ4 block stands for no more plain bytes than this.
const EXPANSION_MAX: usize = 255;

/// Longer values get a scratch space of their own. The thread's stays small, and keeps the narrow
/// hash table that LZ4 gives up at 64 KiB.
const SHARED_SCRATCH_BYTES_MAX: usize = 63 * 1024;

thread_local! {
    static SCRATCH: RefCell<Scratch> = RefCell::default();
}

#[derive(Default)]
struct Scratch {
    table: CompressTable,
    block: Vec<u8>,
}

impl Scratch {
    fn compress(&mut self, head: &[u8], value: &[u8]) -> Option<Bytes> {
        let room = get_maximum_output_size(value.len());
        if self.block.len() < room {
            self.block = vec![0; room];
        }
        let length = compress_into_with_table(value, &mut self.block, &mut self.table).ok()?;
        if PREFIX_BYTES + length > value.len() - value.len() / GAIN_PARTS {
            return None;
        }
        let mut stored = Vec::with_capacity(PREFIX_BYTES + head.len() + length);
        stored.put_u8(COMPRESSED);
        stored.put_u32_le(u32::try_from(head.len() + value.len()).ok()?);
        stored.put_slice(head);
        stored.put_slice(&self.block[..length]);
        Some(stored.into())
    }
}

/// Splits the binary form of a record behind its key.
fn split(encoded: &[u8]) -> Option<(&[u8], &[u8])> {
    if !PLAIN_FORMATS.contains(encoded.first()?) {
        return None;
    }
    let header = encoded.get(..Record::key_offset(encoded))?;
    let key_length = u32::from_le_bytes(*header.last_chunk()?);
    encoded.split_at_checked(header.len().checked_add(key_length as usize)?)
}

/// The compressed form of a plain record. `None` if that gains too little, and for any other bytes.
pub fn compress(plain: &[u8]) -> Option<Bytes> {
    let (head, value) = split(plain)?;
    if !(VALUE_BYTES_MIN..=VALUE_BYTES_MAX).contains(&value.len()) {
        return None;
    }
    if value.len() > SHARED_SCRATCH_BYTES_MAX {
        return Scratch::default().compress(head, value);
    }
    SCRATCH.with_borrow_mut(|scratch| scratch.compress(head, value))
}

/// Whether a stored record has the compressed form.
pub fn is_compressed(stored: &[u8]) -> bool {
    stored.first() == Some(&COMPRESSED)
}

/// The length of a stored record in its plain form. It checks nothing.
pub fn plain_len(stored: &[u8]) -> usize {
    match stored.first_chunk::<PREFIX_BYTES>() {
        Some([COMPRESSED, length @ ..]) => u32::from_le_bytes(*length) as usize,
        _ => stored.len(),
    }
}

/// The header with the key, and the block, of a compressed record whose plain length is possible.
fn parts(stored: &[u8]) -> Result<(&[u8], &[u8]), DecodeError> {
    let parts = stored.get(PREFIX_BYTES..).and_then(split);
    let (head, block) = parts.ok_or(DecodeError::Malformed("compressed record"))?;
    let length_max = VALUE_BYTES_MAX.min(block.len().saturating_mul(EXPANSION_MAX));
    let length = plain_len(stored).saturating_sub(head.len());
    if !(1..=length_max).contains(&length) {
        return Err(DecodeError::Malformed("length of a compressed value"));
    }
    Ok((head, block))
}

/// The plain form of a stored record.
///
/// # Errors
/// If it is compressed and damaged.
pub fn expand(stored: Bytes) -> Result<Bytes, DecodeError> {
    if !is_compressed(&stored) {
        return Ok(stored);
    }
    let (head, block) = parts(&stored)?;
    let mut plain = vec![0; plain_len(&stored)];
    let (plain_head, value) = plain.split_at_mut(head.len());
    plain_head.copy_from_slice(head);
    if decompress_into(block, value).ok() != Some(value.len()) {
        return Err(DecodeError::Malformed("compressed value"));
    }
    Ok(plain.into())
}

/// Reads a stored record.
///
/// # Errors
/// If it is damaged.
pub fn decode(stored: Bytes) -> Result<Record, DecodeError> {
    expand(stored).and_then(Record::decode)
}

/// As [`decode`], for a reader that ignores the value: a compressed one is left empty.
pub(crate) fn decode_header(stored: Bytes) -> Result<Record, DecodeError> {
    if !is_compressed(&stored) {
        return Record::decode(stored);
    }
    let (head, _) = parts(&stored)?;
    Record::decode(stored.slice_ref(head))
}

/// The stored record with this head, with an empty key and value. `None` if it has another key.
pub(crate) fn header_in(key: &[u8], head: Head<'_>) -> Result<Option<Record>, DecodeError> {
    let mut plain = head.bytes;
    if is_compressed(plain) {
        let is_plain = |rest: &&[u8]| {
            rest.first()
                .is_some_and(|format| PLAIN_FORMATS.contains(format))
        };
        let rest = plain.get(PREFIX_BYTES..).filter(is_plain);
        plain = rest.ok_or(DecodeError::Malformed("compressed record"))?;
    }
    let (header, key_place) = Record::decode_without_key(plain)?;
    let length = plain.len() + head.value_bytes.saturating_sub(head.bytes.len());
    if length < key_place.end {
        return Err(DecodeError::Truncated("record key"));
    }
    if header.value().is_none() && length > key_place.end {
        return Err(DecodeError::Malformed("tombstone with a value"));
    }
    // The head may end within the key.
    let known = &plain[key_place.start..plain.len().min(key_place.end)];
    Ok((key_place.len() == key.len() && key.starts_with(known)).then_some(header))
}

#[cfg(test)]
mod tests {
    use mds_types::random::SplitMix64;
    use mds_types::{Body, Collection, Epoch, Version};

    use super::*;

    fn encoded(body: Body) -> (Record, Bytes) {
        let record = Record {
            key: Bytes::from_static(b"key"),
            version: Version::default(),
            epoch: Epoch(7),
            expires_at_ms: Some(9),
            body,
        };
        let mut plain = Vec::new();
        record.encode(&mut plain);
        (record, plain.into())
    }

    #[test]
    fn values_of_all_sizes_come_back() {
        for length in [VALUE_BYTES_MIN, 5_000, 70_000, VALUE_BYTES_MAX] {
            let value = Bytes::from(vec![0; length]);
            let page = Body::Collection(Collection::Page, value.clone());
            for (record, plain) in [page, Body::Value(value)].map(encoded) {
                let stored = compress(&plain).unwrap();
                assert_eq!(plain_len(&stored), plain.len());
                assert_eq!(compress(&stored), None);
                assert_eq!(decode_header(stored.clone()), Ok(record.header()));
                assert!(decode(stored) == Ok(record));
            }
        }
    }

    #[test]
    fn a_header_is_read_from_a_head_and_the_key() {
        let without_key = |record: &Record| Record {
            key: Bytes::new(),
            ..record.header()
        };
        let (mut record, _) = encoded(Body::Collection(Collection::Hash, vec![0; 500].into()));
        record.key = vec![b'k'; 100].into();
        let mut plain = Vec::new();
        record.encode(&mut plain);
        for stored in [&compress(&plain).unwrap()[..], &plain] {
            for length in 0..=stored.len() {
                let bytes = &stored[..length];
                let value_bytes = stored.len();
                let header = header_in(&record.key, Head { bytes, value_bytes });
                assert!(length < HEAD_BYTES || header == Ok(Some(without_key(&record))));
                let truncated = header_in(&record.key, Head::of(bytes));
                assert!(length > HEADER_BYTES + 100 || truncated.is_err());
            }
        }
        let (record, tombstone) = encoded(Body::Tombstone);
        assert_eq!(
            header_in(b"key", Head::of(&tombstone)),
            Ok(Some(without_key(&record)))
        );
        assert_eq!(header_in(b"kez", Head::of(&tombstone)), Ok(None));
        assert!(header_in(b"key", Head::of(&[&tombstone[..], b"v"].concat())).is_err());
    }

    #[test]
    fn the_form_is_stable() {
        let (_, head) = encoded(Body::Value(Bytes::new()));
        let block = b"\x1fa\x01\x00\xae\x60aaaaaa";
        let stored = [&[3, 241, 0, 0, 0], &head[..], block].concat();
        let (record, _) = encoded(Body::Value(vec![b'a'; 200].into()));
        assert_eq!(decode(stored.into()), Ok(record));
    }

    #[test]
    fn what_gains_little_stays_plain() {
        let mut random = SplitMix64::new(1);
        let mut noise: Vec<u8> = (0..900).map(|_| random.draw() as u8).collect();
        noise.resize(1_000, 0);
        let short = Body::Value(vec![0; VALUE_BYTES_MIN - 1].into());
        for (_, plain) in [Body::Value(noise.into()), short, Body::Tombstone].map(encoded) {
            assert_eq!(compress(&plain), None);
        }
        for no_record in [&[][..], &[1], &[0; 500], &[1; 500]] {
            assert_eq!(compress(no_record), None);
        }
    }

    #[test]
    fn damage_never_panics_and_never_changes_the_length() {
        let (_, plain) = encoded(Body::Value("some text ".repeat(50).into()));
        let stored = compress(&plain).unwrap();
        for length in 0..stored.len() {
            assert!(decode(stored.slice(..length)).is_err());
        }
        for bit in 8..8 * stored.len() {
            let mut damaged = stored.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let _ = decode_header(damaged.clone().into());
            if let Ok(record) = decode(damaged.into()) {
                assert_eq!(record.encoded_len(), plain.len());
            }
        }
        let mut huge = stored.to_vec();
        huge[3] = 0x80;
        assert!(parts(&huge).is_err());
    }
}
