//! What has lately happened to keys, in a table of fixed size, for decisions on which nothing rests
//! but speed.
//!
//! **Invariant**: a key may be forgotten early, when another one takes its place; it is not
//! mistaken for that one.

use xxhash_rust::xxh3::xxh3_64;

use crate::api::Now;

/// Keys that are remembered, at most.
const PLACES: usize = 2_048;

#[derive(Clone, Copy, Default)]
struct Place<T> {
    hash: u64,
    until_ns: u64,
    value: T,
}

/// See the module's chapter.
pub(super) struct Lately<T>(Vec<Place<T>>);

impl<T: Copy + Default> Default for Lately<T> {
    fn default() -> Lately<T> {
        Lately(vec![Place::default(); PLACES])
    }
}

impl<T: Copy> Lately<T> {
    /// Remembers something of a key until then, monotonic nanoseconds.
    pub(super) fn note(&mut self, key: &[u8], value: T, until_ns: u64) {
        let hash = xxh3_64(key);
        self.0[hash as usize % PLACES] = Place {
            hash,
            until_ns,
            value,
        };
    }

    pub(super) fn of(&self, now: Now, key: &[u8]) -> Option<T> {
        let hash = xxh3_64(key);
        let place = &self.0[hash as usize % PLACES];
        (place.hash == hash && place.until_ns > now.mono_ns).then_some(place.value)
    }
}
