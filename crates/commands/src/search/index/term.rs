//! The keys of the inverted index. A *posting* is a term followed by a document number.
//!
//! ```text
//! term     class 1 | field 1 | string or number, if its class has one
//! string   its bytes, with 0 and 1 as 1 1 and 1 2 | 0
//! number   8 bytes that sort as the numbers do
//! ```
//!
//! **Invariant**: no term is a prefix of another, so the postings of a term are adjacent.

use std::ops::Range;

use sha1_smol::Sha1;
use xxhash_rust::xxh3::xxh3_64;

/// A longer text has no terms for its words, and the rest of a longer tag is hashed.
pub(crate) const SHORT_BYTES_MAX: usize = 256;

const NUMBER_BYTES: usize = 6;

#[derive(Clone, Copy)]
pub(crate) enum Class {
    /// A tag, a number or a word.
    Value = 0,
    /// The stem of a word, if the two differ.
    Stem = 1,
    /// The field has a long text.
    Long = 2,
    /// The document lacks the field.
    Missing = 3,
    /// The expiry of the key.
    Expiry = 4,
    /// The first expiry of a field of the hash.
    FieldExpiry = 5,
    /// The document cannot be indexed. Its row has the reason.
    Failed = 6,
    /// Not a posting: it maps a key to its document number.
    Name = 7,
    /// The field is [wide](super::entries): only its first value has a posting.
    Wide = 8,
}

impl Class {
    pub(crate) fn term(self, field: u8) -> Vec<u8> {
        vec![self as u8, field]
    }

    /// What the terms of all strings with this short prefix begin with.
    pub(crate) fn prefix(self, field: u8, prefix: &[u8]) -> Vec<u8> {
        let mut term = Vec::with_capacity(prefix.len() + 3);
        term.extend([self as u8, field]);
        for byte in prefix {
            match byte {
                0 | 1 => term.extend([1, byte + 1]),
                _ => term.push(*byte),
            }
        }
        term
    }

    pub(crate) fn string(self, field: u8, string: &[u8]) -> Vec<u8> {
        let mut term = self.prefix(field, &string[..string.len().min(SHORT_BYTES_MAX)]);
        if string.len() > SHORT_BYTES_MAX {
            term.extend(Sha1::from(string).digest().to_string().bytes());
        }
        term.push(0);
        term
    }

    pub(crate) fn integer(self, field: u8, integer: u64) -> Vec<u8> {
        [&[self as u8, field][..], &integer.to_be_bytes()].concat()
    }

    pub(crate) fn integers(self, field: u8, range: Range<u64>) -> Range<Vec<u8>> {
        self.integer(field, range.start)..self.integer(field, range.end.max(range.start))
    }
}

/// The string in a term. `None` if the term has only its start.
pub(crate) fn string_in(term: &[u8]) -> Option<Vec<u8>> {
    let [_class, _field, escaped @ .., 0] = term else {
        return None;
    };
    let mut string = Vec::with_capacity(escaped.len());
    let mut bytes = escaped.iter();
    while let Some(byte) = bytes.next() {
        string.push(if *byte == 1 {
            bytes.next()?.checked_sub(1)?
        } else {
            *byte
        });
    }
    (string.len() <= SHORT_BYTES_MAX).then_some(string)
}

/// A posting without its document number.
pub(crate) fn term_in(posting: &[u8]) -> &[u8] {
    &posting[..posting.len().saturating_sub(NUMBER_BYTES)]
}

/// An integer that sorts as this number does. Both zeros give the same.
pub(crate) fn ordered(number: f64) -> u64 {
    let bits = (number + 0.0).to_bits();
    if number < 0.0 { !bits } else { bits | 1 << 63 }
}

/// All keys that begin with these bytes.
pub(crate) fn starting_with(prefix: Vec<u8>) -> Range<Vec<u8>> {
    let mut end = prefix.clone();
    while end.pop_if(|last| *last == u8::MAX).is_some() {}
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    prefix..end
}

/// The hash keeps separators short, however long the common prefix of the keys is.
pub(crate) fn name_of(key: &[u8]) -> Vec<u8> {
    [&[Class::Name as u8], &xxh3_64(key).to_be_bytes()[..4], key].concat()
}

/// These bytes, followed by a document number.
pub(crate) fn numbered(start: &[u8], number: u64) -> Vec<u8> {
    [
        start,
        &number.to_be_bytes()[size_of::<u64>() - NUMBER_BYTES..],
    ]
    .concat()
}

/// The document number at the end of these bytes.
pub(crate) fn number_in(bytes: &[u8]) -> u64 {
    let mut number = [0; size_of::<u64>()];
    if let Some(last) = bytes.last_chunk::<NUMBER_BYTES>() {
        number[size_of::<u64>() - NUMBER_BYTES..].copy_from_slice(last);
    }
    u64::from_be_bytes(number)
}
