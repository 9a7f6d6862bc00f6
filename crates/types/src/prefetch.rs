//! Software prefetching: a hint to the CPU that changes no result.

/// The unit in which a CPU loads memory.
const LINE_BYTES: usize = 64;

/// The hardware follows a longer read by itself.
const BYTES_MAX: usize = 256;

/// Starts to load the beginning of a value into the CPU's cache.
#[inline]
pub fn prefetch<T: ?Sized>(value: &T) {
    prefetch_up_to(value, BYTES_MAX);
}

/// Starts to load up to `bytes_max` of a value into the CPU's cache.
#[inline]
pub fn prefetch_up_to<T: ?Sized>(value: &T, bytes_max: usize) {
    let start = std::ptr::from_ref(value).cast::<u8>();
    let skew = start.addr() % LINE_BYTES;
    let mut at = 0;
    while at < skew + size_of_val(value).min(bytes_max) {
        prefetch_line(start.wrapping_sub(skew).wrapping_add(at));
        at += LINE_BYTES;
    }
}

/// Starts to load the memory that follows a slice of a larger buffer.
#[inline]
pub fn prefetch_behind(slice: &[u8]) {
    let end = slice.as_ptr_range().end;
    for at in (0..2 * BYTES_MAX).step_by(LINE_BYTES) {
        prefetch_line(end.wrapping_add(at));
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
