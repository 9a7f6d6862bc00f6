//! An approximate set of the keys that were inserted last, for decisions that affect only speed.
//!
//! It is a Bloom filter with one hash function, in two generations.
//!
//! **Invariant**: it contains the last [`GENERATION_KEYS`] keys, and at most an eighth of others.

use xxhash_rust::xxh3::xxh3_64;

/// About as many as a proposer keeps results for its fast path.
const GENERATION_KEYS: usize = 64 * 1024;

/// A word has 32 bits of the young generation, and above them the same bits of the old one.
const WORDS: usize = 16 * GENERATION_KEYS / 32;

#[derive(Default)]
pub(super) struct RecentKeys {
    /// Empty until the first key.
    words: Vec<u64>,
    young_keys: usize,
}

/// The word of a key, and its bit in the young generation.
fn locate(key: &[u8]) -> (usize, u64) {
    let hash = xxh3_64(key);
    ((hash / 32) as usize % WORDS, 1 << (hash % 32))
}

impl RecentKeys {
    pub(super) fn insert(&mut self, key: &[u8]) {
        self.words.resize(WORDS, 0);
        if self.young_keys == GENERATION_KEYS {
            self.words.iter_mut().for_each(|word| *word <<= 32);
            self.young_keys = 0;
        }
        let (index, bit) = locate(key);
        self.young_keys += usize::from(self.words[index] & bit == 0);
        self.words[index] |= bit;
    }

    pub(super) fn may_contain(&self, key: &[u8]) -> bool {
        let (index, bit) = locate(key);
        (self.words.get(index)).is_some_and(|word| word & (bit | bit << 32) != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_keys_are_there_and_most_others_are_not() {
        let (mut keys, count) = (RecentKeys::default(), 4 * GENERATION_KEYS);
        (0..count).for_each(|key| keys.insert(&key.to_le_bytes()));
        let has = |key: &usize| keys.may_contain(&key.to_le_bytes());
        assert!((count - GENERATION_KEYS..count).all(|key| has(&key)));
        assert!((0..GENERATION_KEYS).filter(has).count() < GENERATION_KEYS / 8);
    }
}
