//! An allocator that counts for each thread. A test program installs it with
//! `#[global_allocator] static COUNTING: Counting = Counting;`.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr::null_mut;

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
    static IS_ELSEWHERE: Cell<bool> = const { Cell::new(false) };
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
    let before = in_use();
    PEAK.set(before);
    work();
    Usage {
        count: COUNT.get(),
        allocated: ALLOCATED.get(),
        peak: (PEAK.get() - before).cast_unsigned(),
    }
}

/// The bytes that this thread has allocated, less those that it has freed.
pub fn in_use() -> isize {
    IN_USE.get()
}

/// Runs `work` that stands for a disk or another machine. What it allocates counts nowhere, neither
/// now nor when it is freed.
pub fn elsewhere<T>(work: impl FnOnce() -> T) -> T {
    let before = IS_ELSEWHERE.replace(true);
    let result = work();
    IS_ELSEWHERE.set(before);
    result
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

/// The layout with one more byte at its end, which says whether the allocation counts.
fn with_flag(layout: Layout) -> Option<Layout> {
    Layout::from_size_align(layout.size() + 1, layout.align()).ok()
}

// SAFETY: every call is passed to the system's allocator, with the same alignment and one more
// byte. The counters have no destructors, so they can be used at any time. The default `realloc`
// calls these two methods.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the size is not zero.
        let memory = with_flag(layout).map_or(null_mut(), |whole| unsafe { System.alloc(whole) });
        if memory.is_null() {
            return memory;
        }
        let counts = !IS_ELSEWHERE.get();
        // SAFETY: this is the last byte of the allocation.
        unsafe { memory.add(layout.size()).cast::<bool>().write(counts) };
        if counts {
            COUNT.set(COUNT.get() + 1);
            ALLOCATED.set(ALLOCATED.get() + layout.size());
            IN_USE.set(IN_USE.get() + layout.size().cast_signed());
            PEAK.set(PEAK.get().max(IN_USE.get()));
        }
        memory
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: the caller promises that `alloc` has returned this memory for this layout. So it
        // has the flag, and the system's allocator knows it by the longer layout.
        unsafe {
            if memory.add(layout.size()).cast::<bool>().read() {
                IN_USE.set(IN_USE.get() - layout.size().cast_signed());
            }
            System.dealloc(memory, with_flag(layout).unwrap_unchecked());
        }
    }
}
