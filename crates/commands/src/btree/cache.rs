//! The pages that a node keeps in memory between executions, with their [indexes](super::index).
//!
//! **Invariants**
//!
//! 1. A [`Page`] never changes, and its hash and its index follow from its bytes. Readers compare
//!    the hash with their link, so an outdated page, or one from a discarded execution, is a miss.
//! 2. Pages and indexes together stay within the capacity. No page is part of a larger buffer.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use mds_types::cache::{CacheUse, Resizable};
use parking_lot::{Mutex, MutexGuard};
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use rustc_hash::FxBuildHasher;
use xxhash_rust::xxh3::xxh3_64;

use super::Entry;
use super::index::Index;
use super::pages::PageName;
use crate::headroom::FreeMemory;

/// The approximate overhead of a cached page.
const ENTRY_BYTES: usize = 144 + size_of::<Page>();

/// The cache shrinks in steps of this size, between which other threads can use it.
const SHRINK_STEP_BYTES: u64 = 1024 * 1024;

/// The content of a page.
pub(crate) struct Page {
    pub(super) hash: u64,
    pub(super) bytes: Bytes,
    /// None until the page is searched.
    pub(super) index: Option<Index>,
}

impl Page {
    pub(crate) fn of(bytes: Bytes) -> Arc<Page> {
        let (hash, index) = (xxh3_64(&bytes), None);
        Arc::new(Page { hash, bytes, index })
    }

    /// The approximate memory that it takes while it is kept.
    pub(super) fn memory_bytes(&self) -> usize {
        ENTRY_BYTES + self.bytes.len() + self.index.as_ref().map_or(0, Index::bytes)
    }

    /// Its index, if that was built for this type of entries.
    pub(super) fn index_of<E: Entry>(&self) -> Option<&Index> {
        self.index.as_ref().filter(|index| index.is_of::<E>())
    }
}

/// Leads from a link straight to the indexed page that a search has found through it. A lookup in
/// the cache would miss the CPU's caches three more times. It keeps no page in memory.
#[derive(Clone, Default, Debug)]
pub(super) struct Shortcut(OnceLock<Weak<Page>>);

impl Shortcut {
    pub(super) fn follow(&self, hash: u64) -> Option<Arc<Page>> {
        self.0.get()?.upgrade().filter(|page| page.hash == hash)
    }

    /// Only the first call counts.
    pub(super) fn set(&self, page: &Arc<Page>) {
        self.0.get_or_init(|| Arc::downgrade(page));
    }
}

/// Recently written or read pages, shared by all threads.
#[derive(Clone)]
pub struct PageCache {
    shared: Arc<Shared>,
    pub(super) free: Option<FreeMemory>,
}

struct Shared {
    /// The hasher has no seed, so eviction is deterministic. Clients cannot choose page names.
    pages: Mutex<Cache<PageName, Arc<Page>, ByMemory, FxBuildHasher>>,
    hits: AtomicU64,
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<PageName, Arc<Page>> for ByMemory {
    fn weight(&self, _: &PageName, page: &Arc<Page>) -> u64 {
        page.memory_bytes() as u64
    }
}

impl PageCache {
    /// A cache of this capacity.
    pub fn new(bytes_max: usize) -> PageCache {
        let (hasher, lifecycle) = Default::default();
        let shared = Shared {
            pages: Mutex::new(Cache::with(bytes_max as u64, ByMemory, hasher, lifecycle)),
            hits: AtomicU64::new(0),
        };
        PageCache {
            shared: Arc::new(shared),
            free: None,
        }
    }

    /// Limits the memory of the commands that run with this cache.
    pub fn with_free_memory(mut self, free: FreeMemory) -> PageCache {
        self.free = Some(free);
        self
    }

    /// Stores a copy of a page, or removes a deleted page.
    pub fn put(&self, name: &[u8], page: Option<&Bytes>) {
        let Ok(name) = PageName::try_from(name) else {
            return;
        };
        match page {
            Some(page) => self.insert(name, Page::of(Bytes::copy_from_slice(page))),
            None => drop(self.shared.pages.lock().remove(&name)),
        }
    }

    pub(super) fn capacity(&self) -> usize {
        self.shared.pages.lock().capacity() as usize
    }

    pub(super) fn insert(&self, name: PageName, page: Arc<Page>) {
        self.shared.pages.lock().insert(name, page);
    }

    pub(super) fn get(&self, name: &PageName) -> Option<Arc<Page>> {
        let page = self.shared.pages.lock().get(name).cloned()?;
        self.count_hit();
        Some(page)
    }

    pub(super) fn count_hit(&self) {
        self.shared.hits.fetch_add(1, Relaxed);
    }

    /// Whether it is far from evicting a page, and so need not know which pages are used.
    pub(super) fn has_room(&self) -> bool {
        let pages = self.shared.pages.lock();
        pages.weight() < pages.capacity() / 8 * 7
    }
}

impl Resizable for PageCache {
    fn usage(&self) -> CacheUse {
        let bytes = self.shared.pages.lock().weight() as usize;
        CacheUse {
            bytes,
            live_bytes: bytes,
            hits: self.shared.hits.load(Relaxed),
        }
    }

    fn set_capacity(&self, bytes_max: usize) {
        loop {
            let mut cached = self.shared.pages.lock();
            let least = cached.weight().saturating_sub(SHRINK_STEP_BYTES);
            cached.set_capacity(least.max(bytes_max as u64));
            MutexGuard::unlock_fair(cached);
            if least <= bytes_max as u64 {
                return;
            }
        }
    }
}

impl std::fmt::Debug for PageCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} pages", self.shared.pages.lock().len())
    }
}
