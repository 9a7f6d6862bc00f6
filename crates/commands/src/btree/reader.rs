//! The sources from which commands read pages.
//!
//! **Invariant**: a page is used only if it has the hash in its link. So it may come from anywhere,
//! and caches need no invalidation.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mds_types::planted;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use rustc_hash::{FxBuildHasher, FxHashMap};
use xxhash_rust::xxh3::xxh3_64;

use super::pages::{PageName, Sizes};
use crate::headroom::{FreeMemory, Headroom};

/// Read-ahead: a scan requests this many pages at once, plus twice the number it has.
const AHEAD: usize = 4;

/// The approximate overhead of a cached page.
const ENTRY_BYTES: usize = 160;

/// Recently written or read pages, shared by all threads.
#[derive(Clone)]
pub struct PageCache {
    pages: Arc<Mutex<Cached>>,
    free: Option<FreeMemory>,
}

/// The hasher has no seed, so eviction is deterministic. Clients cannot choose page names.
type Cached = Cache<PageName, (u64, Bytes), ByLength, FxBuildHasher>;

#[derive(Clone)]
struct ByLength;

impl Weighter<PageName, (u64, Bytes)> for ByLength {
    fn weight(&self, _: &PageName, (_, page): &(u64, Bytes)) -> u64 {
        (ENTRY_BYTES + page.len()) as u64
    }
}

impl PageCache {
    /// A cache of this capacity.
    pub fn new(bytes_max: usize) -> PageCache {
        let pages = bytes_max / Sizes::default().page_bytes_max;
        let (hasher, lifecycle) = Default::default();
        let cache = Cache::with(pages, bytes_max as u64, ByLength, hasher, lifecycle);
        PageCache {
            pages: Arc::new(Mutex::new(cache)),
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
        match page.map(|page| (xxh3_64(page), Bytes::copy_from_slice(page))) {
            Some(page) => self.pages.lock().insert(name, page),
            None => drop(self.pages.lock().remove(&name)),
        }
    }

    pub(crate) fn get(&self, name: &PageName) -> Option<(u64, Bytes)> {
        self.pages.lock().get(name).cloned()
    }
}

impl std::fmt::Debug for PageCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} pages", self.pages.lock().len())
    }
}

/// The pages that commands can read, and the names of those that were missing.
#[derive(Clone, Default)]
pub(crate) struct PageReader(Rc<RefCell<Pages>>);

/// A fallback source of pages with their hashes, such as the cache.
type Lender = Box<dyn Fn(&PageName) -> Option<(u64, Bytes)>>;

#[derive(Default)]
struct Pages {
    lender: Option<Lender>,
    /// The number of pages taken from the fallback, and its limit.
    lent: usize,
    lent_max: usize,
    there: HashMap<Bytes, Option<Bytes>>,
    /// The pages that were read, with their hashes.
    opened: FxHashMap<PageName, (u64, Bytes)>,
    /// The pages that were neither loaded nor in the fallback.
    missing: BTreeSet<Bytes>,
    /// A page did not have the hash in its parent's link.
    is_torn: bool,
    headroom: Headroom,
}

impl PageReader {
    pub(crate) fn put(&self, name: Bytes, page: Option<Bytes>) {
        self.0.borrow_mut().there.insert(name, page);
    }

    pub(crate) fn set_lender(&self, lender: Lender, pages_max: usize) {
        let pages = &mut *self.0.borrow_mut();
        (pages.lender, pages.lent_max) = (Some(lender), pages_max);
    }

    pub(crate) fn limit_memory(&self, cache: &PageCache) {
        self.0.borrow_mut().headroom.free.clone_from(&cache.free);
    }

    /// Notes that a command has written so many bytes, which are counted only under a limit.
    pub(crate) fn spend(&self, bytes: impl FnOnce() -> usize) {
        if self.0.borrow().headroom.free.is_some() {
            let bytes = bytes();
            self.0.borrow_mut().headroom.spend(bytes);
        }
    }

    /// Whether there is memory for a buffer of this size. If not, commands are stopped.
    pub(crate) fn reserve(&self, bytes: usize) -> bool {
        self.0.borrow_mut().headroom.reserve(bytes)
    }

    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.0.borrow().headroom.is_exhausted
    }

    pub(crate) fn lent(&self) -> usize {
        self.0.borrow().lent
    }

    /// The page with this name and hash. A page that is not available is recorded as missing.
    pub(crate) fn read(&self, name: PageName, hash: u64) -> Option<Bytes> {
        let pages = &mut *self.0.borrow_mut();
        let is_it = |(its, _): &(u64, Bytes)| *its == hash || planted!(PageBelieved);
        if let Some((_, page)) = pages.opened.get(&name).filter(|page| is_it(page)) {
            return Some(page.clone());
        }
        let page = match pages.there.get(&name[..]) {
            _ if pages.headroom.is_exhausted => {
                pages.missing.insert(Bytes::copy_from_slice(&name));
                None
            }
            Some(page) => {
                let page = page.clone().map(|page| (xxh3_64(&page), page));
                let page = page.filter(is_it);
                pages.is_torn |= page.is_none();
                page
            }
            None => {
                let lender = pages.lender.as_ref();
                let lender = lender.filter(|_| pages.lent < pages.lent_max);
                let lent = lender.and_then(|lend| lend(&name)).filter(is_it);
                match lent {
                    Some(_) => pages.lent += 1,
                    None => drop(pages.missing.insert(Bytes::copy_from_slice(&name))),
                }
                lent
            }
        }?;
        pages.headroom.spend(page.1.len());
        pages.opened.insert(name, page.clone());
        Some(page.1)
    }

    /// The length of a page that was read; zero for any other.
    pub(crate) fn length_of(&self, name: &PageName) -> usize {
        let pages = self.0.borrow();
        pages.opened.get(name).map_or(0, |(_, page)| page.len())
    }

    /// Whether so many pages are missing that a scan should stop and wait for them.
    pub(crate) fn waits(&self) -> bool {
        let pages = self.0.borrow();
        pages.missing.len() >= AHEAD + 2 * (pages.there.len() + pages.lent)
            || pages.headroom.is_exhausted && !pages.missing.is_empty()
    }

    pub(crate) fn missing(&self) -> Vec<Bytes> {
        self.0.borrow().missing.iter().cloned().collect()
    }

    pub(crate) fn is_short(&self) -> bool {
        !self.0.borrow().missing.is_empty()
    }

    pub(crate) fn is_torn(&self) -> bool {
        self.0.borrow().is_torn
    }
}

impl std::fmt::Debug for PageReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let pages = self.0.borrow();
        write!(f, "{} pages", pages.there.len())
    }
}
