//! A compact index of consecutive blocks: which block can hold a key.
//!
//! It has the last key of each block, front-coded in groups. A search bisects the groups and scans
//! one. With keys that share a prefix, a block needs about 10 bytes.
//!
//! ```text
//! entry   length shared with the previous key | length of the rest | block length | rest
//! ```
//!
//! The three numbers are variable-length integers.

use std::cmp::Ordering;

use super::read::{put_varint, take_varint};

/// The blocks in one group.
const GROUP_BLOCKS: usize = 16;

/// A block in its file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Place {
    /// The number of blocks before it in the index.
    pub(super) number: usize,
    pub(super) offset: u64,
    pub(super) bytes: u32,
}

#[derive(Default)]
pub(super) struct BlockIndex {
    groups: Vec<Group>,
    /// The last key of each group. They lie together, so that bisecting touches little memory.
    last_keys: Vec<u8>,
    entries: Vec<u8>,
    blocks: usize,
    /// The offset behind the last block.
    end: u64,
}

struct Group {
    /// The offset of its first block.
    offset: u64,
    entries_at: u32,
    last_key_at: u32,
}

fn shared_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

impl BlockIndex {
    /// Adds a block, whose last key is not below the previous one. `None` if it does not directly
    /// follow the previous block, or if the index is full.
    pub(super) fn push(&mut self, last_key: &[u8], offset: u64, bytes: u32) -> Option<()> {
        if self.blocks > 0 && offset != self.end {
            return None;
        }
        if self.blocks.is_multiple_of(GROUP_BLOCKS) {
            self.groups.push(Group {
                offset,
                entries_at: self.entries.len().try_into().ok()?,
                last_key_at: self.last_keys.len().try_into().ok()?,
            });
        }
        let previous_at = self.groups.last()?.last_key_at as usize;
        let shared = shared_len(&self.last_keys[previous_at..], last_key);
        let rest = &last_key[shared..];
        for number in [shared, rest.len(), bytes as usize] {
            put_varint(&mut self.entries, number as u64);
        }
        self.entries.extend_from_slice(rest);
        self.last_keys.truncate(previous_at + shared);
        self.last_keys.extend_from_slice(rest);
        (self.blocks, self.end) = (self.blocks + 1, offset + u64::from(bytes));
        Some(())
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.groups.shrink_to_fit();
        self.last_keys.shrink_to_fit();
        self.entries.shrink_to_fit();
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.groups[..]) + self.last_keys.len() + self.entries.len()
    }

    fn last_key(&self, group: usize) -> &[u8] {
        let next = self.groups.get(group + 1);
        let end = next.map_or(self.last_keys.len(), |next| next.last_key_at as usize);
        &self.last_keys[self.groups[group].last_key_at as usize..end]
    }

    /// The first block whose last key is not below this one.
    pub(super) fn find(&self, key: &[u8]) -> Option<Place> {
        let (mut low, mut high) = (0, self.groups.len());
        while low < high {
            let middle = (low + high) / 2;
            match self.last_key(middle) < key {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        let group = self.groups.get(low)?;
        let mut entries = &self.entries[group.entries_at as usize..];
        let (mut number, mut offset) = (low * GROUP_BLOCKS, group.offset);
        // The bytes that `key` shares with the previous last key, which is below it.
        let mut matched = 0;
        loop {
            let shared = take_varint(&mut entries)? as usize;
            let rest_len = take_varint(&mut entries)? as usize;
            let bytes = take_varint(&mut entries)? as u32;
            let rest = entries.split_off(..rest_len)?;
            let is_below = match shared.cmp(&matched) {
                Ordering::Greater => true,
                Ordering::Less => false,
                Ordering::Equal => {
                    let more = shared_len(rest, &key[matched..]);
                    matched += more;
                    rest.get(more) < key.get(matched)
                }
            };
            if !is_below {
                return Some(Place {
                    number,
                    offset,
                    bytes,
                });
            }
            (number, offset) = (number + 1, offset + u64::from(bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Few letters, so that keys repeat and are prefixes of each other.
    fn any_key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(&[0u8, 1, 255][..]), 1..7)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn it_finds_what_a_linear_search_finds(
            mut blocks in prop::collection::vec((any_key(), 1..100_000u32), 0..80),
            keys in prop::collection::vec(any_key(), 40),
        ) {
            blocks.sort();
            let (mut index, mut places, mut offset) = (BlockIndex::default(), Vec::new(), 77);
            for (number, (last_key, bytes)) in blocks.iter().enumerate() {
                index.push(last_key, offset, *bytes).unwrap();
                places.push(Place { number, offset, bytes: *bytes });
                offset += u64::from(*bytes);
            }
            for key in keys.iter().chain(blocks.iter().map(|(key, _)| key)) {
                let first = blocks.iter().position(|(last_key, _)| last_key >= key);
                prop_assert_eq!(index.find(key), first.map(|first| places[first]));
            }
        }
    }

    #[test]
    fn a_gap_between_blocks_is_refused() {
        let mut index = BlockIndex::default();
        assert_eq!(index.push(b"a", 0, 10), Some(()));
        assert_eq!(index.push(b"b", 11, 10), None);
    }
}
