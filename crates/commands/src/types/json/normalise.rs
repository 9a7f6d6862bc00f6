//! Validates a JSON text and writes the form in which it is stored, without building a tree.
//!
//! **Invariants**
//!
//! 1. The result and the errors are those of parsing a [`Json`](super::value::Json) and writing it:
//!    no white space, one spelling of each string and number, and each name once in its object.
//! 2. Besides the result, it needs memory only for the members of the objects that are open.

use std::fmt;
use std::ops::Range;

use mds_types::limits::VALUE_BYTES_MAX;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::{Deserializer, Serialize};

use super::text::child_end;
use super::value::{deserialize, write_closing, write_scalar};
use crate::Refusal;

/// Appends the normalised form of a text. It fails once that is longer than any record.
pub(super) fn normalise(text: &[u8], out: &mut Vec<u8>) -> Result<(), Refusal> {
    let names = Vec::new();
    deserialize(text, &mut Writer { out, names })
}

struct Writer<'a> {
    out: &'a mut Vec<u8>,
    /// Where the names of the open objects are in `out`.
    names: Vec<Range<u32>>,
}

impl Writer<'_> {
    fn scalar<E: de::Error>(&mut self, value: impl Serialize) -> Result<(), E> {
        write_scalar(value, self.out);
        // A number such as `1e15` grows.
        if self.out.len() > VALUE_BYTES_MAX {
            return Err(E::custom("the document is too long"));
        }
        Ok(())
    }

    /// Gives a repeated name its first place and its last value. The members of the object begin at
    /// `start`, and each is followed by a comma.
    fn merge_repeated_names(&mut self, start: usize, first_name: usize) {
        let text_of = |name: &Range<u32>| &self.out[name.start as usize..name.end as usize];
        let names = &mut self.names[first_name..];
        names.sort_unstable_by_key(|name| (text_of(name), name.start));
        let groups = || names.chunk_by(|left, right| text_of(left) == text_of(right));
        if groups().count() == names.len() {
            return;
        }
        let first_and_last = |group: &[Range<u32>]| (group[0].start, group[group.len() - 1].start);
        let mut kept = Vec::from_iter(groups().map(first_and_last));
        kept.sort_unstable();
        let members = self.out.split_off(start);
        for (_, last) in kept {
            let member = &members[last as usize - start..];
            self.out.extend_from_slice(&member[..=child_end(member, 0)]);
        }
    }
}

impl<'de> DeserializeSeed<'de> for &mut Writer<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Writer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.scalar(())
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.scalar(value)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<(), E> {
        self.scalar(number)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<(), E> {
        self.scalar(number)
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<(), E> {
        self.scalar(number)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        self.scalar(text)
    }

    /// The parser lends only a string without escapes, and such a string needs none.
    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<(), E> {
        self.out.push(b'"');
        self.out.extend_from_slice(text.as_bytes());
        self.out.push(b'"');
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<(), A::Error> {
        self.out.push(b'[');
        while from.next_element_seed(&mut *self)?.is_some() {
            self.out.push(b',');
        }
        write_closing(b']', self.out);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<(), A::Error> {
        self.out.push(b'{');
        let start = self.out.len();
        let first_name = self.names.len();
        let mut name_start = start;
        while from.next_key_seed(&mut *self)?.is_some() {
            self.names.push(name_start as u32..self.out.len() as u32);
            self.out.push(b':');
            from.next_value_seed(&mut *self)?;
            self.out.push(b',');
            name_start = self.out.len();
        }
        self.merge_repeated_names(start, first_name);
        self.names.truncate(first_name);
        write_closing(b'}', self.out);
        Ok(())
    }
}
