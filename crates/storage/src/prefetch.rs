//! Groups of keys whose memory is prefetched together.
//!
//! A lookup in a large hash table is a chain of CPU cache misses, which cost more than all of its
//! instructions. The store therefore takes keys in groups, and requests one link of the chain for
//! every key of a group before it follows any, so that the misses overlap.

/// The keys in one group. Their memory has to fit into the fastest CPU cache.
pub(crate) const GROUP_KEYS: usize = 32;

/// The hashes of a group of keys.
pub(crate) struct Hashes {
    all: [u64; GROUP_KEYS],
    len: usize,
}

impl Hashes {
    /// The first [`GROUP_KEYS`] of these.
    pub(crate) fn of(hashes: impl Iterator<Item = u64>) -> Hashes {
        let (mut all, mut len) = ([0; GROUP_KEYS], 0);
        for (place, hash) in all.iter_mut().zip(hashes) {
            *place = hash;
            len += 1;
        }
        Hashes { all, len }
    }

    pub(crate) fn as_slice(&self) -> &[u64] {
        &self.all[..self.len]
    }

    pub(crate) fn retain(&mut self, mut stays: impl FnMut(u64) -> bool) {
        let before = std::mem::take(&mut self.len);
        for at in 0..before {
            if stays(self.all[at]) {
                self.all[self.len] = self.all[at];
                self.len += 1;
            }
        }
    }
}
