//! The size of a message or a record.
//!
//! A derived `Hash` visits every field, as a serializer would. Counting the bytes that it visits
//! spares students an encoding, and their build a serialization library.

use std::hash::{Hash, Hasher};

/// The bytes of a simple binary encoding: 1 for the tag of an enum, 4 for a length or a `usize`,
/// and one more than its text for a string.
pub(crate) fn size_of(value: &impl Hash) -> usize {
    let mut counter = ByteCounter(0);
    value.hash(&mut counter);
    counter.0
}

struct ByteCounter(usize);

impl Hasher for ByteCounter {
    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    fn write_isize(&mut self, _tag: isize) {
        self.0 += 1;
    }

    fn write_usize(&mut self, _length: usize) {
        self.0 += 4;
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Value;

    /// The standard library does not promise what it feeds a hasher. The budgets depend on it.
    #[test]
    fn sizes_are_those_of_a_binary_encoding() {
        assert_eq!(size_of(&Some(7_u64)), 1 + 8);
        assert_eq!(size_of(&"key"), 3 + 1);
        assert_eq!(size_of(&vec![1_u64, 2, 3]), 4 + 3 * 8);
        assert_eq!(size_of(&Value::plain(1, 500)), 500);
        let cart = Value::plain(1, 16).added_to(&[]);
        assert_eq!(size_of(&Value::plain(2, 16).added_to(&[cart])), 16 + 2 * 4);
    }
}
