//! The hash index of a memtable: open addressing with linear probing.
//!
//! A slot has 32 bits of a key's hash and the number of its entry. It holds no key, so eight slots
//! share a CPU cache line, the line follows from the hash alone, and growing reads no record.
//!
//! **Invariant**: at most half of the slots are in use, and none is ever freed.

use mds_types::prefetch::prefetch;

const EMPTY: u64 = 0;

const SLOTS_MIN: usize = 16;

#[derive(Debug)]
pub(super) struct Slots {
    /// A power of two of them. The low half is the number of the entry plus one.
    slots: Vec<u64>,
    used: usize,
}

impl Slots {
    /// An index that takes so many keys before it grows.
    pub(super) fn with_capacity(keys: usize) -> Slots {
        Slots {
            slots: vec![EMPTY; (2 * keys).next_power_of_two().max(SLOTS_MIN)],
            used: 0,
        }
    }

    fn place(&self, probe: usize) -> usize {
        probe & (self.slots.len() - 1)
    }

    pub(super) fn prefetch(&self, hash: u64) {
        prefetch(&self.slots[self.place(hash as u32 as usize)]);
    }

    /// The first entry with this hash that `is_it` confirms.
    #[inline]
    pub(super) fn find(&self, hash: u64, is_it: impl Fn(u32) -> bool) -> Option<u32> {
        let mut probe = hash as u32 as usize;
        loop {
            let slot = self.slots[self.place(probe)];
            let entry = (slot as u32).checked_sub(1)?;
            if (slot >> 32) as u32 == hash as u32 && is_it(entry) {
                return Some(entry);
            }
            probe = probe.wrapping_add(1);
        }
    }

    /// Adds the entry of a key that is not here yet.
    pub(super) fn insert(&mut self, hash: u64, entry: u32) {
        self.used += 1;
        if 2 * self.used > self.slots.len() {
            let larger = vec![EMPTY; 2 * self.slots.len()];
            let old = std::mem::replace(&mut self.slots, larger);
            let used = old.into_iter().filter(|slot| *slot != EMPTY);
            used.for_each(|slot| self.put(slot));
        }
        self.put(hash << 32 | u64::from(entry + 1));
    }

    fn put(&mut self, slot: u64) {
        let mut place = self.place((slot >> 32) as usize);
        while self.slots[place] != EMPTY {
            place = self.place(place + 1);
        }
        self.slots[place] = slot;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_with_equal_hashes_are_all_found_after_growing() {
        // Three entries share each hash, and their probes wrap around the end of the slots.
        let hash = |entry: u32| u64::MAX - u64::from(entry / 3);
        let mut slots = Slots::with_capacity(0);
        for entry in 0..300 {
            assert_eq!(slots.find(hash(entry), |it| it == entry), None);
            slots.insert(hash(entry), entry);
        }
        for entry in 0..300 {
            assert_eq!(slots.find(hash(entry), |it| it == entry), Some(entry));
        }
        assert_eq!(slots.find(hash(300), |_| true), None);
    }
}
