//! The global allocator: mimalloc, behind a small cache of freed blocks in each thread.
//!
//! mimalloc reuses a freed block only after all other free blocks of its page. Once long-lived data
//! has left holes in many pages, most allocations of a request therefore miss the CPU's caches.
//! This cache hands out the block that was freed last.
//!
//! **Invariants**
//!
//! 1. A block in the list for `n` words comes from mimalloc, has at least `n` words, and is used by
//!    nobody. Its first word points to the next block of the list.
//! 2. A list has room only while its thread is certain to empty it before it ends.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;

use mimalloc::MiMalloc;

const WORD_BYTES: usize = size_of::<usize>();

/// Longer blocks are not cached.
const WORDS_MAX: usize = 64;

/// The limits of one list. A cached block keeps its page of 64 KiB in memory.
const LIST_BLOCKS_MAX: usize = 64;
const LIST_BYTES_MAX: usize = 4 * 1024;

/// The freed blocks of one size.
struct List {
    first: Cell<*mut u8>,
    /// The blocks that it can still take.
    room: Cell<usize>,
}

struct Lists {
    /// By the words of a block, minus one.
    by_size: [List; WORDS_MAX],
    has_been_opened: Cell<bool>,
}

/// Empties the lists when their thread ends.
struct Closer;

thread_local! {
    // It has no destructor, so other destructors can still use it.
    static LISTS: Lists = const {
        Lists {
            by_size: [const { List::new() }; WORDS_MAX],
            has_been_opened: Cell::new(false),
        }
    };
    static CLOSER: Closer = const { Closer };
}

impl List {
    const fn new() -> List {
        List {
            first: Cell::new(ptr::null_mut()),
            room: Cell::new(0),
        }
    }

    fn pop(&self) -> Option<*mut u8> {
        let block = self.first.get();
        if block.is_null() {
            return None;
        }
        // SAFETY: invariant 1.
        self.first.set(unsafe { block.cast::<*mut u8>().read() });
        self.room.set(self.room.get() + 1);
        Some(block)
    }

    /// # Safety
    /// The block has to be as invariant 1 says.
    unsafe fn push(&self, block: *mut u8) {
        // SAFETY: mimalloc aligns each block to a word at least.
        unsafe { block.cast::<*mut u8>().write(self.first.get()) };
        self.first.set(block);
        self.room.set(self.room.get() - 1);
    }
}

/// The position of the list for a layout, if its blocks are cached. mimalloc rounds each size up to
/// whole words, also when it resizes a block.
fn list_of(layout: Layout) -> Option<usize> {
    let at = layout.size().wrapping_sub(1) / WORD_BYTES;
    (at < WORDS_MAX && layout.align() <= WORD_BYTES).then_some(at)
}

/// The lists of this thread. They are not `Sync`, so the reference cannot leave it.
fn lists() -> &'static Lists {
    // SAFETY: the lists have no destructor, so they are valid for as long as this thread runs.
    unsafe { &*LISTS.with(ptr::from_ref) }
}

#[cold]
#[inline(never)]
fn open(lists: &Lists) {
    // This comes first, because registering the destructor may allocate and free.
    lists.has_been_opened.set(true);
    if CLOSER.try_with(|_| ()).is_ok() {
        for (list, words) in lists.by_size.iter().zip(1..) {
            let blocks = LIST_BYTES_MAX / (words * WORD_BYTES);
            list.room.set(blocks.min(LIST_BLOCKS_MAX));
        }
    }
}

/// Returns the cached blocks of this thread to mimalloc.
fn empty_thread_cache() {
    for list in &lists().by_size {
        while let Some(block) = list.pop() {
            // SAFETY: invariant 1.
            unsafe { mimalloc::sys::mi_free(block.cast()) };
        }
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        empty_thread_cache();
        lists().by_size.iter().for_each(|list| list.room.set(0));
    }
}

/// The allocator of the binary.
pub struct Allocator;

impl Allocator {
    /// Returns freed memory to the operating system, including what this thread has cached.
    pub fn release() {
        empty_thread_cache();
        // SAFETY: any thread may call it at any time.
        unsafe { mimalloc::sys::mi_collect(true) };
    }
}

// The methods are not inlined, because the binary is optimised for size.
// SAFETY: each block is one of mimalloc's, and by invariant 1 a cached one fits its layout.
unsafe impl GlobalAlloc for Allocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if let Some(at) = list_of(layout)
            && let Some(block) = lists().by_size[at].pop()
        {
            return block;
        }
        // SAFETY: the caller's promises are passed on.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if let Some(at) = list_of(layout) {
            let lists = lists();
            if lists.by_size[at].room.get() > 0 {
                // SAFETY: the caller gives up a block of this allocator with this layout.
                return unsafe { lists.by_size[at].push(block) };
            }
            if !lists.has_been_opened.get() {
                open(lists);
            }
        }
        // SAFETY: the caller's promises are passed on.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are passed on.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller's promises are passed on.
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }
}

#[cfg(test)]
mod tests {
    use mds_types::random::SplitMix64;

    use super::*;

    /// A block that is filled with one byte.
    struct Block {
        start: *mut u8,
        layout: Layout,
        byte: u8,
    }

    impl Block {
        fn new(size: usize, align: usize, byte: u8) -> Block {
            let layout = Layout::from_size_align(size, align).unwrap();
            // SAFETY: no test asks for an empty block.
            Block::filled(unsafe { Allocator.alloc(layout) }, layout, byte)
        }

        fn filled(start: *mut u8, layout: Layout, byte: u8) -> Block {
            assert_eq!(start.addr() % layout.align(), 0);
            // SAFETY: the block has just been allocated.
            unsafe {
                assert!(MiMalloc.usable_size(start) >= layout.size());
                start.write_bytes(byte, layout.size());
            }
            Block {
                start,
                layout,
                byte,
            }
        }

        fn resized(self, size: usize) -> Block {
            let old = std::mem::ManuallyDrop::new(self);
            let layout = Layout::from_size_align(size, old.layout.align()).unwrap();
            // SAFETY: the old block is not used again.
            let start = unsafe { Allocator.realloc(old.start, old.layout, size) };
            Block::filled(start, layout, old.byte)
        }
    }

    impl Drop for Block {
        fn drop(&mut self) {
            // SAFETY: it owns the block, which is initialised.
            unsafe {
                let bytes = std::slice::from_raw_parts(self.start, self.layout.size());
                assert!(bytes.iter().all(|byte| *byte == self.byte));
                Allocator.dealloc(self.start, self.layout);
            }
        }
    }

    fn has_cached_blocks() -> bool {
        (lists().by_size.iter()).any(|list| !list.first.get().is_null())
    }

    #[test]
    fn the_block_that_was_freed_last_is_reused_first() {
        let blocks = [(); 3].map(|()| Block::new(100, 8, 1));
        let last = blocks[2].start;
        drop(blocks);
        assert_eq!(Block::new(97, 1, 2).start, last);
        empty_thread_cache();
        assert!(!has_cached_blocks());
    }

    #[test]
    fn blocks_fit_their_layouts_and_never_overlap() {
        let mut random = SplitMix64::new(1);
        let mut blocks = Vec::<Block>::new();
        for step in 0..50_000 {
            let size = 1 + random.below(700) as usize;
            let at = random.below(400) as usize;
            if at >= blocks.len() {
                blocks.push(Block::new(size, 1 << random.below(7), step as u8));
            } else if step % 3 == 0 {
                let resized = blocks.swap_remove(at).resized(size);
                blocks.push(resized);
            } else {
                blocks.swap_remove(at);
            }
        }
    }

    #[test]
    fn a_thread_that_ends_keeps_no_block() {
        struct Last(std::sync::mpsc::Sender<bool>);
        impl Drop for Last {
            fn drop(&mut self) {
                drop(Block::new(8, 8, 1));
                self.0.send(has_cached_blocks()).unwrap();
            }
        }
        thread_local!(static LAST: Cell<Option<Last>> = const { Cell::new(None) });

        let (sender, has_cached) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            // Destructors run in the reverse order of their registration.
            LAST.set(Some(Last(sender)));
            drop([(); 3].map(|()| Block::new(8, 8, 1)));
            assert!(has_cached_blocks());
        });
        assert_eq!(has_cached.recv(), Ok(false));
    }
}
