//! Software prefetching.
//!
//! A lookup in a large hash table is a chain of CPU cache misses, which cost more than all of its
//! instructions. The store therefore takes keys in groups, and requests one link of the chain for
//! every key of a group before it follows any, so that the misses overlap. A prefetch is only a
//! hint, and changes no result.

/// The keys in one group. Their memory has to fit into the fastest CPU cache.
pub(crate) const GROUP_KEYS: usize = 32;

/// The unit in which a CPU loads memory.
const LINE_BYTES: usize = 64;

/// The hardware follows a longer read by itself.
const BYTES_MAX: usize = 256;

/// Starts to load the beginning of a value into the CPU's cache.
#[inline]
pub(crate) fn prefetch<T: ?Sized>(value: &T) {
    let start = std::ptr::from_ref(value).cast::<u8>();
    let skew = start.addr() % LINE_BYTES;
    let mut at = 0;
    while at < skew + size_of_val(value).min(BYTES_MAX) {
        prefetch_line(start.wrapping_sub(skew).wrapping_add(at));
        at += LINE_BYTES;
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn prefetch_line(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every x86-64 CPU has the instruction, and it faults on no address.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
}

#[cfg(target_arch = "aarch64")]
#[inline]
fn prefetch_line(address: *const u8) {
    // SAFETY: the instruction changes no register and no memory, and faults on no address.
    unsafe {
        std::arch::asm!(
            "prfm pldl1keep, [{}]",
            in(reg) address,
            options(nostack, readonly, preserves_flags)
        );
    }
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn prefetch_line(_: *const u8) {}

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
