//! An allocator that counts the bytes of each thread.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// What a piece of work has allocated, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    /// In total.
    pub(crate) allocated: usize,
    /// At most at one time, beyond what was in use before.
    pub(crate) peak: usize,
}

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
    static IN_USE: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

pub(crate) fn measure(work: impl FnOnce()) -> Usage {
    ALLOCATED.set(0);
    IN_USE.set(0);
    PEAK.set(0);
    work();
    Usage {
        allocated: ALLOCATED.get(),
        peak: PEAK.get().cast_unsigned(),
    }
}

struct Counting;

// SAFETY: every call is passed to the system's allocator unchanged. The counters have no
// destructors, so they can be used at any time. The default `realloc` calls these two methods.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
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

#[global_allocator]
static COUNTING: Counting = Counting;
