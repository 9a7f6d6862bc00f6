//! The entry of all trees of an index: a key and a value, each a part.

use std::cmp::Ordering;

use bytes::{Bytes, BytesMut};

use crate::btree::{Entry, Profile};
use crate::part::{measure_part, number_bytes, put_part, read_part, take_part};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Pair<const IS_SCATTERED: bool> {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
}

/// An entry of a tree that changes anywhere.
pub(crate) type Scattered = Pair<true>;

/// An entry of a tree that grows at its end.
pub(crate) type Appended = Pair<false>;

/// The key and the value at the start of these bytes.
pub(crate) fn read_pair<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    Some((read_part(bytes)?, read_part(bytes)?))
}

impl<const IS_SCATTERED: bool> Entry for Pair<IS_SCATTERED> {
    const IS_SCATTERED: bool = IS_SCATTERED;

    const PROFILE: Profile = if IS_SCATTERED {
        Profile::Even
    } else {
        Profile::Queue
    };

    fn put(&self, out: &mut BytesMut) {
        put_part(out, &self.key);
        put_part(out, &self.value);
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        Some(Pair {
            key: take_part(bytes)?,
            value: take_part(bytes)?,
        })
    }

    #[inline]
    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        let (key_bytes, _) = measure_part(bytes)?;
        let (value_bytes, _) = measure_part(&bytes[key_bytes..])?;
        Some((key_bytes + value_bytes, key_bytes + value_bytes))
    }

    fn bytes(&self) -> usize {
        let bytes_of = |part: &Bytes| number_bytes(part.len() as u64) + part.len();
        bytes_of(&self.key) + bytes_of(&self.value)
    }

    fn sort_key(&self) -> Bytes {
        self.key.clone()
    }

    fn cmp_written(mut bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        Some(read_part(&mut bytes)?.cmp(sort_key))
    }

    fn cmp_sort_key(&self, sort_key: &[u8]) -> Ordering {
        self.key[..].cmp(sort_key)
    }
}
