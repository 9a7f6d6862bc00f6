//! When each key was last read, in a fixed amount of memory.
//!
//! It works like a count-min sketch. A read writes its time into two cells, and the older of them
//! is the estimate.
//!
//! **Invariant**: the estimate is never before the last read. Collisions can make a cold key look
//! warmer, but no key looks colder than it is.

use mds_types::Hlc;
use xxhash_rust::xxh3::xxh3_64;

use crate::api::Now;

/// A cell holds the monotonic time in units of 17 ms. It wraps around after two years.
const UNIT_NS: u64 = 1 << 24;

/// The reads of a key are shared with other replicas once in this many units.
const SHARED_EVERY: u32 = 8;

/// The value of a cell that no read has written.
const NEVER: u32 = 0;

/// The hash of a key. Nodes send it to each other.
pub(super) fn hash_of(key: &[u8]) -> u64 {
    xxh3_64(key)
}

/// The end of the current unit.
fn time_of(now: Now) -> u32 {
    ((now.mono_ns / UNIT_NS + 1) as u32).max(NEVER + 1)
}

#[derive(Default)]
pub(super) struct ReadTimes {
    cells: Vec<u32>,
}

impl ReadTimes {
    /// Sets the memory. A change forgets all reads.
    pub(super) fn set_bytes(&mut self, bytes: usize) {
        let count = bytes / size_of::<u32>();
        if count != self.cells.len() {
            self.cells = vec![NEVER; count];
        }
    }

    fn places(&self, hash: u64) -> [usize; 2] {
        let count = self.cells.len() as u64;
        [hash >> 32, hash & u64::from(u32::MAX)].map(|half| ((half * count) >> 32) as usize)
    }

    /// Notes a read. Returns whether it is the first of its key for a while.
    pub(super) fn note(&mut self, now: Now, hash: u64) -> bool {
        let (time, mut is_first) = (time_of(now), false);
        for place in self.places(hash) {
            if let Some(cell) = self.cells.get_mut(place) {
                is_first |= std::mem::replace(cell, time) / SHARED_EVERY != time / SHARED_EVERY;
            }
        }
        is_first
    }

    /// The last read of a key by the wall clock, or zero.
    pub(super) fn last(&self, now: Now, hash: u64) -> Hlc {
        let age_of = |place: usize| {
            let cell = self.cells.get(place).filter(|it| **it != NEVER)?;
            Some(time_of(now).wrapping_sub(*cell))
        };
        let [Some(first), Some(second)] = self.places(hash).map(age_of) else {
            return Hlc(0);
        };
        let unit_end_us = now.wall_us + (UNIT_NS - now.mono_ns % UNIT_NS) / 1_000;
        let age_us = u64::from(first.max(second)) * UNIT_NS / 1_000;
        Hlc::from_physical_us(unit_end_us.saturating_sub(age_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_looks_colder_than_it_is_even_when_the_time_wraps_around() {
        let at = |ms: u64| Now {
            mono_ns: (UNIT_NS << 32) - 5_000_000_000 + ms * 1_000_000,
            wall_us: 1_800_000_000_000_000 + ms * 1_000,
        };
        let hash = |number: u64| hash_of(&number.to_le_bytes());
        let mut reads = ReadTimes::default();
        reads.set_bytes(64 * 1024);
        for number in 0..1_000 {
            reads.note(at(10 * number), hash(number));
        }
        let last_us = |number| reads.last(at(10_000), hash(number)).physical_us();
        assert!((0..1_000).all(|it| last_us(it) >= at(10 * it).wall_us));
        let close = (0..1_000).filter(|it| last_us(*it) < at(10 * it + 40).wall_us);
        let unread = (1_000..2_000).filter(|it| last_us(*it) == 0);
        assert!(close.count() > 950 && unread.count() > 950);
    }
}
