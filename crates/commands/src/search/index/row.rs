//! What an index keeps about one document. With it, a deletion or a sort reads no document.
//!
//! ```text
//! row       key | columns | (term | value of its posting) ...       all parts; the terms ascend
//! columns   (words | first value, a part) for each field
//! ```

use bytes::{Bytes, BytesMut};
use mds_types::planted;

use super::pair::read_pair;
use super::term::Class;
use crate::part::{put_part, read_number, read_part, take_part};

/// The first byte of a first value, which is empty if the field has none.
pub(super) const NUMBER: u8 = 0;
pub(super) const STRING: u8 = 1;
pub(super) const LONG_STRING: u8 = 2;

#[derive(Clone, Default)]
pub(crate) struct Row {
    pub(crate) key: Bytes,
    columns: Bytes,
    terms: Bytes,
}

/// The first value of a field.
#[derive(PartialEq)]
pub(crate) enum First {
    Absent,
    Number(f64),
    String(Bytes),
    /// Only the document has it.
    LongString,
}

/// The term of a key that expires.
pub(super) fn expiry_term(expires_at_ms: Option<u64>) -> Option<Vec<u8>> {
    let at_ms = expires_at_ms.filter(|_| !planted!(IndexIgnoresExpiry))?;
    Some(Class::Expiry.integer(0, at_ms))
}

/// Encodes a row. Each term comes with the value of its posting, in any order.
pub(super) fn encode<T: AsRef<[u8]> + Ord>(
    key: &[u8],
    columns: &[u8],
    mut terms: Vec<(T, T)>,
) -> Bytes {
    terms.sort_unstable();
    terms.dedup();
    let mut row = BytesMut::with_capacity(key.len() + 3 * columns.len());
    put_part(&mut row, key);
    put_part(&mut row, columns);
    for (term, value) in terms {
        put_part(&mut row, term.as_ref());
        put_part(&mut row, value.as_ref());
    }
    row.freeze()
}

impl Row {
    pub(crate) fn of(mut bytes: Bytes) -> Option<Row> {
        Some(Row {
            key: take_part(&mut bytes)?,
            columns: take_part(&mut bytes)?,
            terms: bytes,
        })
    }

    /// Encodes it with another expiry of its key.
    pub(super) fn with_expiry(&self, expires_at_ms: Option<u64>) -> Bytes {
        let expiry = expiry_term(expires_at_ms);
        let mut terms = Vec::from_iter(self.terms());
        terms.retain(|(term, _)| term.first() != Some(&(Class::Expiry as u8)));
        if let Some(term) = &expiry {
            terms.push((term.as_slice(), b"".as_slice()));
        }
        encode(&self.key, &self.columns, terms)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.key.len() + self.columns.len() + self.terms.len()
    }

    /// Each term with the value of its posting.
    pub(crate) fn terms(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.terms[..];
        std::iter::from_fn(move || read_pair(&mut rest))
    }

    fn columns(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let mut rest = &self.columns[..];
        std::iter::from_fn(move || Some((read_number(&mut rest)?, read_part(&mut rest)?)))
    }

    /// The words in each field.
    pub(crate) fn word_counts(&self) -> impl Iterator<Item = u64> {
        self.columns().map(|(words, _)| words)
    }

    pub(crate) fn first(&self, field: u8) -> First {
        match self.columns().nth(field.into()) {
            Some((_, [NUMBER, bytes @ ..])) => bytes
                .try_into()
                .map(f64::from_le_bytes)
                .map_or(First::Absent, First::Number),
            Some((_, [STRING, bytes @ ..])) => First::String(self.columns.slice_ref(bytes)),
            Some((_, [LONG_STRING])) => First::LongString,
            _ => First::Absent,
        }
    }
}
