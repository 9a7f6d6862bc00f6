//! The size of a message or a record, by the rule of `docs/learn/stage-protocol.md`.
//!
//! A derived `Hash` visits every field, as a serializer would. Counting what it visits spares
//! students an encoding, and their build a serialization library.
//!
//! **Invariants**
//!
//! 1. A number counts by its value, because other languages have no integer types to choose from.
//! 2. No number counts more than the width of its type, on any machine.

use std::hash::{Hash, Hasher};

/// With this limit, a hash of 64 bits in Rust counts as much as one of 32 bits in JavaScript.
const NUMBER_BYTES_MAX: usize = 4;

/// The widths of the integer types above `u8`.
const INTEGER_WIDTHS: [usize; 4] = [2, 4, 8, 16];

/// The byte that a hasher gets after the text of a string.
const END_OF_STRING: u8 = 0xff;

/// The bytes that data counts in a budget.
pub fn size_of(data: &impl Hash) -> usize {
    let mut counter = ByteCounter::default();
    data.hash(&mut counter);
    counter.bytes
}

/// The size of an integer, given in the machine's byte order.
fn size_of_integer(bytes: &[u8]) -> usize {
    let is_zero = |byte: &&u8| **byte == 0;
    let leading_zeros = if cfg!(target_endian = "big") {
        bytes.iter().take_while(is_zero).count()
    } else {
        bytes.iter().rev().take_while(is_zero).count()
    };
    (bytes.len() - leading_zeros).clamp(1, NUMBER_BYTES_MAX)
}

#[derive(Default)]
struct ByteCounter {
    bytes: usize,
    previous: Previous,
}

/// What the hasher got last. A list of integers arrives as its length and one block of memory,
/// and only the next byte tells that from a `usize` and a string.
#[derive(Default)]
enum Previous {
    Length(usize),
    Integers {
        uncounted_bytes: usize,
    },
    #[default]
    Other,
}

impl ByteCounter {
    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.previous = Previous::Other;
    }

    /// The width of each integer, if the block can be the items of a list.
    fn width_of_items(&self, block: &[u8]) -> Option<usize> {
        let Previous::Length(length) = self.previous else {
            return None;
        };
        let fits = |width: &usize| length.checked_mul(*width) == Some(block.len());
        INTEGER_WIDTHS.into_iter().find(fits)
    }
}

impl Hasher for ByteCounter {
    fn write(&mut self, block: &[u8]) {
        let Some(width) = self.width_of_items(block) else {
            return self.add(block.len());
        };
        let bytes = block.chunks(width).map(size_of_integer).sum();
        self.add(bytes);
        let uncounted_bytes = block.len() - bytes;
        self.previous = Previous::Integers { uncounted_bytes };
    }

    fn write_u8(&mut self, byte: u8) {
        match (&self.previous, byte) {
            (Previous::Integers { uncounted_bytes }, END_OF_STRING) => {
                self.add(uncounted_bytes + 1);
            }
            _ => self.add(1),
        }
    }

    fn write_u16(&mut self, number: u16) {
        self.write_u128(number.into());
    }

    fn write_u32(&mut self, number: u32) {
        self.write_u128(number.into());
    }

    fn write_u64(&mut self, number: u64) {
        self.write_u128(number.into());
    }

    fn write_u128(&mut self, number: u128) {
        self.add(size_of_integer(&number.to_ne_bytes()));
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u128(number as u128);
        self.previous = Previous::Length(number);
    }

    fn write_isize(&mut self, _variant: isize) {
        self.add(1);
    }

    fn finish(&self) -> u64 {
        self.bytes as u64
    }
}

/// The standard library does not promise what it feeds a hasher. The budgets depend on it.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::Value;

    #[test]
    fn a_number_counts_by_its_value() {
        for (number, bytes) in [(0, 1), (255, 1), (256, 2), (1 << 16, 3), (u64::MAX, 4)] {
            assert_eq!(size_of(&number), bytes);
            assert_eq!(size_of(&Some(number as usize)), 1 + bytes);
            assert_eq!(size_of(&vec![number; 300]), 2 + 300 * bytes);
            assert_eq!(size_of(&[number as u32; 3]), 1 + 3 * bytes);
        }
        assert_eq!(size_of(&(-1_i8, -1_i16, -1_i64)), 1 + 2 + 4);
    }

    #[test]
    fn a_string_is_not_taken_for_a_list_of_integers() {
        for length in 0..40 {
            let text = "k".repeat(length);
            assert_eq!(size_of(&[&text]), 1 + length + 1);
            assert_eq!(size_of(&(2_usize, &text)), 1 + length + 1);
        }
    }

    #[test]
    fn a_value_counts_in_full_wherever_it_is() {
        let value = Value::plain(END_OF_STRING.into(), 500);
        assert_eq!(size_of(&value), 500);
        assert_eq!(size_of(&[&value]), 1 + 500);
        assert_eq!(size_of(&([7_u64], &value)), 2 + 500);
        let cart = Value::plain(1, 16).added_to(&[]);
        assert_eq!(size_of(&Value::plain(2, 16).added_to(&[cart])), 16 + 2 * 4);
    }
}
