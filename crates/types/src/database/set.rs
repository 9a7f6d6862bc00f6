//! Sets of databases.
//!
//! **Invariant**: a set of base databases is encoded as the 16-bit mask of release 0.6.0.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{BASE_DATABASES, DATABASES_MAX};

/// A byte of a varint has so many bits of the number, and one that says that more bytes follow.
const VARINT_BITS: u8 = 7;
const VARINT_GOES_ON: u8 = 1 << VARINT_BITS;
const VARINT_BYTES_MAX: usize = DATABASES_MAX.div_ceil(VARINT_BITS as usize);

/// A set of database numbers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct DatabaseSet([u64; DATABASES_MAX / 64]);

impl DatabaseSet {
    /// The set with these [base bits](DatabaseSet::base_bits) and [others](DatabaseSet::others).
    pub fn from_parts(base_bits: u32, others: &[u8]) -> DatabaseSet {
        let base = (0..BASE_DATABASES).filter(|database| base_bits >> database & 1 == 1);
        base.chain(others.iter().copied()).collect()
    }

    /// One bit for each base database.
    pub fn base_bits(self) -> u16 {
        self.0[0] as u16
    }

    /// The numbers of the other databases.
    pub fn others(mut self) -> Vec<u8> {
        self.0[0] &= !u64::from(u16::MAX);
        self.iter().collect()
    }

    /// Whether it has no database.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// How many databases it has.
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Whether it has a database.
    #[inline]
    pub fn contains(&self, database: u8) -> bool {
        self.0[usize::from(database / 64)] >> (database % 64) & 1 == 1
    }

    /// Adds a database.
    #[inline]
    pub fn insert(&mut self, database: u8) {
        self.0[usize::from(database / 64)] |= 1 << (database % 64);
    }

    /// Adds the databases of another set.
    #[inline]
    pub fn insert_all(&mut self, other: DatabaseSet) {
        for (word, added) in self.0.iter_mut().zip(other.0) {
            *word |= added;
        }
    }

    /// Takes out the lowest number.
    #[inline]
    pub fn pop_first(&mut self) -> Option<u8> {
        let index = self.0.iter().position(|word| *word != 0)?;
        let word = &mut self.0[index];
        let bit = word.trailing_zeros();
        *word &= *word - 1;
        Some(index as u8 * 64 + bit as u8)
    }

    /// The numbers, in ascending order.
    pub fn iter(mut self) -> impl Iterator<Item = u8> {
        std::iter::from_fn(move || self.pop_first())
    }
}

impl FromIterator<u8> for DatabaseSet {
    fn from_iter<I: IntoIterator<Item = u8>>(databases: I) -> DatabaseSet {
        let mut set = DatabaseSet::default();
        for database in databases {
            set.insert(database);
        }
        set
    }
}

impl fmt::Debug for DatabaseSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The bytes of a varint with one bit for each database, which is how postcard writes a `u16`.
impl Serialize for DatabaseSet {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut bytes = [0u8; VARINT_BYTES_MAX];
        let mut last = 0;
        for database in self.iter() {
            last = usize::from(database / VARINT_BITS);
            bytes[last] |= 1 << (database % VARINT_BITS);
        }
        let mut tuple = to.serialize_tuple(last + 1)?;
        for byte in &bytes[..last] {
            tuple.serialize_element(&(byte | VARINT_GOES_ON))?;
        }
        tuple.serialize_element(&bytes[last])?;
        tuple.end()
    }
}

impl<'de> Deserialize<'de> for DatabaseSet {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<DatabaseSet, D::Error> {
        from.deserialize_tuple(VARINT_BYTES_MAX, Varint)
    }
}

struct Varint;

impl<'de> Visitor<'de> for Varint {
    type Value = DatabaseSet;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a varint with one bit for each database")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut bytes: A) -> Result<DatabaseSet, A::Error> {
        let mut set = DatabaseSet::default();
        let mut first = 0;
        while let Some(byte) = bytes.next_element::<u8>()? {
            for bit in (0..VARINT_BITS).filter(|bit| byte >> bit & 1 == 1) {
                set.insert(u8::try_from(first + usize::from(bit)).map_err(A::Error::custom)?);
            }
            if byte & VARINT_GOES_ON == 0 {
                return Ok(set);
            }
            first += usize::from(VARINT_BITS);
        }
        Err(A::Error::custom("a set of databases does not end"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_set_and_survives_its_parts(numbers in any::<BTreeSet<u8>>()) {
            let set = DatabaseSet::from_iter(numbers.iter().copied());
            prop_assert!(set.iter().eq(numbers.iter().copied()));
            prop_assert_eq!((set.len(), set.is_empty()), (numbers.len(), numbers.is_empty()));
            prop_assert!((0..=u8::MAX).all(|it| set.contains(it) == numbers.contains(&it)));
            prop_assert_eq!(DatabaseSet::from_parts(set.base_bits().into(), &set.others()), set);
        }
    }
}
