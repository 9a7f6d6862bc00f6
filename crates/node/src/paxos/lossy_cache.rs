//! A table of fixed size with recent facts about keys, for decisions that affect only speed.
//!
//! **Invariant**: a key may be forgotten early when another one takes its slot, but is not mistaken
//! for that one.

use xxhash_rust::xxh3::xxh3_64;

use crate::api::Now;

const SLOTS: usize = 2_048;

#[derive(Clone, Copy, Default)]
struct Slot<T> {
    hash: u64,
    until_ns: u64,
    value: T,
}

pub(crate) struct LossyCache<T>(Vec<Slot<T>>);

impl<T: Copy + Default> Default for LossyCache<T> {
    fn default() -> LossyCache<T> {
        LossyCache(vec![Slot::default(); SLOTS])
    }
}

impl<T: Copy> LossyCache<T> {
    /// Remembers a value for a key until a time on the monotonic clock.
    pub(crate) fn insert(&mut self, key: &[u8], value: T, until_ns: u64) {
        let hash = xxh3_64(key);
        self.0[hash as usize % SLOTS] = Slot {
            hash,
            until_ns,
            value,
        };
    }

    pub(crate) fn get(&self, now: Now, key: &[u8]) -> Option<T> {
        let hash = xxh3_64(key);
        let slot = &self.0[hash as usize % SLOTS];
        (slot.hash == hash && slot.until_ns > now.mono_ns).then_some(slot.value)
    }
}
