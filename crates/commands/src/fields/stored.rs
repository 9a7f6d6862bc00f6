//! The fields of a hash or a set in one record, for as long as no command has changed them.
//!
//! A few searches and a copy into a reply cost less in the encoded form than decoding it does.

use std::cell::{Cell, OnceCell};

use bytes::Bytes;

use super::Map;
use crate::part::{part_bytes, read_part};

/// Further searches use a map.
const LINEAR_SEARCHES_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct Stored {
    encoded: Bytes,
    has_values: bool,
    pub(super) len: usize,
    /// As [`Fields::bytes`](super::Fields::bytes).
    pub(super) bytes: usize,
    searches: Cell<usize>,
    map: OnceCell<Map>,
}

impl Stored {
    /// None if the bytes are malformed.
    pub(super) fn new(encoded: Bytes, has_values: bool) -> Option<Stored> {
        let mut rest = &encoded[..];
        let mut len = 0;
        let mut bytes = 0;
        while !rest.is_empty() {
            let (name, value) = read_field(&mut rest, has_values)?;
            len += 1;
            bytes += part_bytes(name.len()) + part_bytes(value.len());
        }
        Some(Stored {
            encoded,
            has_values,
            len,
            bytes,
            searches: Cell::new(0),
            map: OnceCell::new(),
        })
    }

    /// The names and values.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.encoded[..];
        std::iter::from_fn(move || read_field(&mut rest, self.has_values))
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Bytes> {
        self.searches.update(|searches| searches + 1);
        if self.searches.get() > LINEAR_SEARCHES_MAX {
            return self.map().get(name).cloned();
        }
        let (_, value) = self.iter().find(|(other, _)| *other == name)?;
        Some(self.encoded.slice_ref(value))
    }

    pub(super) fn map(&self) -> &Map {
        self.map.get_or_init(|| {
            let share = |part| self.encoded.slice_ref(part);
            // Most changes add one field.
            let mut map = Map::with_capacity_and_hasher(self.len + 1, Default::default());
            map.extend(self.iter().map(|(name, value)| (share(name), share(value))));
            map
        })
    }

    pub(super) fn take_map(&mut self) -> Map {
        self.map();
        self.map.take().unwrap_or_default()
    }
}

/// Takes a name and its value off the front.
#[inline]
pub(super) fn read_field<'a>(
    rest: &mut &'a [u8],
    has_values: bool,
) -> Option<(&'a [u8], &'a [u8])> {
    let name = read_part(rest)?;
    let value = if has_values { read_part(rest)? } else { &[] };
    Some((name, value))
}
