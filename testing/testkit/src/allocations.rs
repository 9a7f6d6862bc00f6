//! An allocator that counts for each thread. A test program installs it with
//! `#[global_allocator] static COUNTING: Counting = Counting;`.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// What a piece of work has allocated.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Allocations and reallocations.
    pub count: u64,
    /// Bytes in total.
    pub allocated: usize,
    /// The most bytes at one time, beyond what was in use before.
    pub peak: usize,
}

thread_local! {
    static COUNT: Cell<u64> = const { Cell::new(0) };
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
    static IN_USE: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

/// Runs `work`, and returns what this thread has allocated for it.
///
/// # Panics
/// If [`Counting`] is not the global allocator, since every budget would then be met.
pub fn measure(work: impl FnOnce()) -> Usage {
    COUNT.set(0);
    drop(std::hint::black_box(Box::new(0)));
    assert_eq!(COUNT.replace(0), 1, "the global allocator does not count");
    ALLOCATED.set(0);
    IN_USE.set(0);
    PEAK.set(0);
    work();
    Usage {
        count: COUNT.get(),
        allocated: ALLOCATED.get(),
        peak: PEAK.get().cast_unsigned(),
    }
}

/// Runs `work` within [`measure`], and leaves it out of [`Usage::count`].
pub fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    let before = COUNT.get();
    let result = work();
    COUNT.set(before);
    result
}

/// The system's allocator, with counters.
pub struct Counting;

// SAFETY: every call is passed to the system's allocator unchanged. The counters have no
// destructors, so they can be used at any time. The default `realloc` calls these two methods.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        COUNT.set(COUNT.get() + 1);
        ALLOCATED.set(ALLOCATED.get() + layout.size());
        IN_USE.set(IN_USE.get() + layout.size().cast_signed());
        PEAK.set(PEAK.get().max(IN_USE.get()));
        // SAFETY: as the caller promises.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        IN_USE.set(IN_USE.get() - layout.size().cast_signed());
        // SAFETY: as the caller promises.
        unsafe { System.dealloc(memory, layout) }
    }
}
