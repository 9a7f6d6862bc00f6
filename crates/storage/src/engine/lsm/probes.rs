//! Bounds the reads of the disk that lookups start without waiting for them.
//!
//! A **probe** reads a block with `RWF_NOWAIT`. If the page cache lacks the block, the call fails,
//! but Linux starts the read all the same. Once such reads have filled the device's queue, the next
//! probe blocks its thread. So the key of a failed probe stays **unread** until a lookup has waited
//! for the disk, and no probe is made while too many keys are unread.
//!
//! **Invariant**: once [`UNREAD_KEYS_MAX`] keys are unread, probes fail no faster than lookups that
//! wait come to their end.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

/// With the 64 reads of the pool, this stays below the 128 requests that many devices queue.
const UNREAD_KEYS_MAX: usize = 32;

#[derive(Default)]
pub(super) struct Probes {
    /// The hashes of the unread keys, oldest first.
    unread: Mutex<VecDeque<u64>>,
    /// Their number, which most lookups need without the lock.
    unread_count: AtomicUsize,
}

impl Probes {
    pub(super) fn are_allowed(&self) -> bool {
        self.unread_count.load(Ordering::Relaxed) < UNREAD_KEYS_MAX
    }

    pub(super) fn note_failed(&self, key: &[u8]) {
        let hash = xxh3_64(key);
        let mut unread = self.unread.lock();
        if !unread.contains(&hash) {
            unread.push_back(hash);
        }
        self.unread_count.store(unread.len(), Ordering::Relaxed);
    }

    /// A lookup that may wait has ended. If its key had no probe, the oldest unread key is
    /// forgotten instead, because the request for that one may have been dropped.
    pub(super) fn note_read(&self, key: &[u8]) {
        if self.unread_count.load(Ordering::Relaxed) == 0 {
            return;
        }
        let hash = xxh3_64(key);
        let mut unread = self.unread.lock();
        let position = unread.iter().position(|other| *other == hash);
        unread.remove(position.unwrap_or(0));
        self.unread_count.store(unread.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Probes these keys, each twice, for as long as that is allowed. Returns their number.
    fn fail(probes: &Probes, keys: std::ops::Range<u32>) -> usize {
        let allowed = keys.take_while(|_| probes.are_allowed());
        let probe = |key: &u32| (0..2).for_each(|_| probes.note_failed(&key.to_be_bytes()));
        allowed.inspect(probe).count()
    }

    #[test]
    fn each_read_that_ends_allows_one_more_failed_probe() {
        let probes = Probes::default();
        assert_eq!(fail(&probes, 0..1_000), UNREAD_KEYS_MAX);
        probes.note_read(&5_u32.to_be_bytes());
        probes.note_read(b"a key without a probe");
        assert_eq!(fail(&probes, 1_000..2_000), 2);
    }
}
