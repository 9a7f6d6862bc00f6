//! The sources from which commands read pages.
//!
//! **Invariants**
//!
//! 1. A page is used only if it has the hash in its link. So it may come from anywhere, and caches
//!    need no invalidation.
//! 2. The cache decides only which pages are missing and how many are lent. If none is missing,
//!    replies and writes are the same with any cache. With [decoded trees](super::decoded) the
//!    replies and the entries are the same, but small nodes may be merged earlier.
//! 3. Every page that is decoded or indexed counts as lent, unless it was placed. So the limit on
//!    lent pages bounds the work of a command, however much is cached.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mds_types::planted;
use rustc_hash::FxHashMap;

use super::cache::{Page, PageCache, Shortcut};
use super::index::Index;
use super::local::LocalPages;
use super::pages::PageName;
use super::{DecodedTrees, Entry};
use crate::PageSources;
use crate::headroom::Headroom;

/// Read-ahead: a scan requests this many pages at once, plus twice the number it has.
const AHEAD: usize = 4;

/// A reader does not add longer pages to the cache. They hold a single element.
const KEPT_PAGE_BYTES_MAX: usize = 64 * 1024;

/// A command that reads adds longer ones too, such as those of a string, until it has read this
/// much.
const KEPT_WHOLE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The pages that commands can read, and the names of those that were missing.
#[derive(Clone, Default)]
pub(crate) struct PageReader(Rc<RefCell<Pages>>);

/// A source of the pages that are neither placed nor cached.
type Lender = Box<dyn Fn(&PageName) -> Option<Bytes>>;

#[derive(Default)]
struct Pages {
    cache: Option<PageCache>,
    decoded_trees: Option<DecodedTrees>,
    lender: Option<Lender>,
    local: Option<LocalPages>,
    /// The number of pages taken from these, and its limit.
    lent: usize,
    lent_max: usize,
    /// Whether the cache gets the pages that were placed or are local.
    keeps_read_pages: bool,
    /// Whether searches follow [shortcuts](Shortcut). The first search decides it.
    takes_shortcuts: Option<bool>,
    /// The size of the pages that were read, and its limit.
    read_bytes: usize,
    read_bytes_max: Option<usize>,
    /// A local page has changed after its root was read, so the run is in vain.
    is_overtaken: bool,
    there: FxHashMap<Bytes, Option<Bytes>>,
    /// The pages that were read.
    opened: FxHashMap<PageName, Arc<Page>>,
    /// The results of [`PageReader::join`].
    joined: FxHashMap<PageName, Bytes>,
    /// The pages that were neither placed nor lent.
    missing: BTreeSet<Bytes>,
    /// A page did not have the hash in its parent's link.
    is_torn: bool,
    headroom: Headroom,
}

fn has_hash(page: &Page, hash: u64) -> bool {
    page.hash == hash || planted!(PageBelieved)
}

fn cached(cache: Option<&PageCache>, name: &PageName, hash: u64) -> Option<Arc<Page>> {
    cache?.get(name).filter(|page| has_hash(page, hash))
}

impl Pages {
    /// The cache, if it stands before a lender. It then gets the searched and written pages.
    fn filled_cache(&self) -> Option<&PageCache> {
        self.lender.as_ref().and(self.cache.as_ref())
    }

    fn open(&mut self, name: PageName, hash: u64) -> Option<Arc<Page>> {
        let is_it = |page: &Arc<Page>| has_hash(page, hash);
        if let Some(page) = self.opened.get(&name).filter(|page| is_it(page)) {
            return Some(page.clone());
        }
        let page = match self.there.get(&name[..]) {
            _ if self.is_stopped() => None,
            Some(page) => {
                let page = page.clone().map(Page::of).filter(is_it);
                self.is_torn |= page.is_none();
                let page = page?;
                self.keep_read(name, &page);
                Some(page)
            }
            None if self.lent >= self.lent_max => None,
            None => {
                let lend = || self.lender.as_ref()?(&name).map(Page::of).filter(is_it);
                let lent = cached(self.cache.as_ref(), &name, hash).or_else(lend);
                let lent = lent.or_else(|| self.read_local(name, hash));
                self.lent += usize::from(lent.is_some());
                lent
            }
        };
        let Some(page) = page else {
            self.missing.insert(Bytes::copy_from_slice(&name));
            return None;
        };
        self.headroom.spend(page.bytes.len());
        self.read_bytes += page.bytes.len();
        if let Some(local) = &mut self.local {
            local.note_used(&page.bytes);
        }
        self.opened.insert(name, page.clone());
        Some(page)
    }

    /// Whether the result of the run will be discarded, whatever else it reads.
    fn is_stopped(&self) -> bool {
        self.headroom.is_exhausted
            || self.is_overtaken
            || self.read_bytes_max.is_some_and(|max| self.read_bytes > max)
    }

    fn read_local(&mut self, name: PageName, hash: u64) -> Option<Arc<Page>> {
        let has = |(name, hash): &(PageName, u64)| {
            self.opened.contains_key(name)
                || self.there.contains_key(&name[..])
                || cached(self.cache.as_ref(), name, *hash).is_some()
        };
        // If a page is missing already, the run is repeated in any case.
        let may_wait = self.missing.is_empty();
        let found = self.local.as_mut()?.read((name, hash), may_wait, has)?;
        let page = found.bytes.map(Page::of);
        let Some(page) = page.filter(|page| has_hash(page, hash)) else {
            self.is_overtaken |= found.is_newer;
            return None;
        };
        Some(self.keep_read(name, &page).unwrap_or(page))
    }

    /// Adds a copy of a page to the cache if it belongs there, and returns that copy.
    fn keep_read(&self, name: PageName, page: &Page) -> Option<Arc<Page>> {
        let cache = self.cache.as_ref().filter(|_| self.keeps_read_pages)?;
        self.keep_in(cache, name, page)
    }

    fn keep_in(&self, cache: &PageCache, name: PageName, page: &Page) -> Option<Arc<Page>> {
        if page.bytes.len() > KEPT_PAGE_BYTES_MAX && self.read_bytes >= KEPT_WHOLE_BYTES_MAX {
            return None;
        }
        let known = cache.get(&name).filter(|known| known.hash == page.hash);
        Some(known.unwrap_or_else(|| {
            let hash = page.hash;
            let bytes = Bytes::copy_from_slice(&page.bytes);
            let index = None;
            let copy = Arc::new(Page { hash, bytes, index });
            cache.insert(name, copy.clone());
            copy
        }))
    }

    fn open_indexed<E: Entry>(&mut self, name: PageName, hash: u64) -> Option<Arc<Page>> {
        let page = self.open(name, hash)?;
        match page.index_of::<E>() {
            Some(_) => Some(page),
            None => self.index::<E>(name, &page),
        }
    }

    /// Gives a page its index, here and in the cache. None if the page is damaged.
    fn index<E: Entry>(&mut self, name: PageName, page: &Page) -> Option<Arc<Page>> {
        let (hash, index) = (page.hash, Some(Index::of::<E>(&page.bytes)?));
        let cached = self.cache.as_ref().and_then(|cache| cache.get(&name));
        let is_kept = self.filled_cache().is_some() && page.bytes.len() <= KEPT_PAGE_BYTES_MAX;
        let (bytes, cache) = match cached.filter(|cached| cached.hash == hash) {
            Some(cached) => (cached.bytes.clone(), &self.cache),
            None if is_kept => (Bytes::copy_from_slice(&page.bytes), &self.cache),
            None => (page.bytes.clone(), &None),
        };
        let page = Arc::new(Page { hash, bytes, index });
        if let Some(cache) = cache {
            cache.insert(name, page.clone());
        }
        self.opened.insert(name, page.clone());
        Some(page)
    }
}

impl PageReader {
    pub(crate) fn put(&self, name: Bytes, page: Option<Bytes>) {
        self.0.borrow_mut().there.insert(name, page);
    }

    pub(crate) fn set_lender(&self, lender: Lender, pages_max: usize) {
        let pages = &mut *self.0.borrow_mut();
        (pages.lender, pages.lent_max) = (Some(lender), pages_max);
    }

    pub(crate) fn set_cache(&self, cache: &PageCache, pages_max: usize) {
        let pages = &mut *self.0.borrow_mut();
        (pages.cache, pages.lent_max) = (Some(cache.clone()), pages_max);
    }

    pub(crate) fn set_sources(&self, sources: PageSources) {
        let pages = &mut *self.0.borrow_mut();
        pages.cache = sources.cache;
        pages.local = sources.local;
        pages.lent_max = sources.pages_max;
        pages.read_bytes_max = Some(sources.bytes_max);
        pages.keeps_read_pages = true;
    }

    pub(crate) fn read_bytes(&self) -> usize {
        self.0.borrow().read_bytes
    }

    pub(crate) fn set_decoded_trees(&self, trees: Option<DecodedTrees>) {
        self.0.borrow_mut().decoded_trees = trees;
    }

    pub(super) fn decoded_trees(&self) -> Option<DecodedTrees> {
        self.0.borrow().decoded_trees.clone()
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

    /// The bytes that commands may still allocate.
    pub(crate) fn free_memory(&self) -> usize {
        let pages = self.0.borrow();
        pages
            .headroom
            .free
            .as_ref()
            .map_or(usize::MAX, |free| free())
    }

    /// The part of the free memory that commands may use before they are stopped.
    pub(crate) fn spare_memory(&self) -> usize {
        self.0.borrow_mut().headroom.spare_bytes()
    }

    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.0.borrow().headroom.is_exhausted
    }

    pub(crate) fn count_script_write(&self, old_bytes: usize, new_bytes: usize) {
        let headroom = &mut self.0.borrow_mut().headroom;
        let bytes = headroom.script_result_bytes.get_or_insert(0);
        *bytes = bytes.saturating_sub(old_bytes) + new_bytes;
    }

    /// Counts other work as so many lent pages. False once commands have to stop.
    pub(crate) fn count_as_lent(&self, count: usize, page_bytes: usize) -> bool {
        let pages = &mut *self.0.borrow_mut();
        pages.lent += count;
        pages.headroom.spend(count * page_bytes);
        pages.lent < pages.lent_max && !pages.headroom.is_exhausted
    }

    pub(crate) fn lent(&self) -> usize {
        self.0.borrow().lent
    }

    /// The page with this name and hash. A page that is not available is recorded as missing.
    pub(crate) fn read(&self, name: PageName, hash: u64) -> Option<Bytes> {
        Some(self.open(name, hash)?.bytes.clone())
    }

    /// As [`PageReader::read`]. A cache before a lender gets the page.
    pub(crate) fn read_and_keep(&self, name: PageName, hash: u64) -> Option<Bytes> {
        let pages = &mut *self.0.borrow_mut();
        let lent = pages.lent;
        let page = pages.open(name, hash)?;
        if let Some(cache) = pages.filled_cache().filter(|_| pages.lent > lent) {
            pages.keep_in(cache, name, &page);
        }
        Some(page.bytes.clone())
    }

    /// The concatenation of the pages that `head` lists, of which the first is the longest. All
    /// that are not available are recorded as missing.
    pub(super) fn join(
        &self,
        head: PageName,
        parts: impl ExactSizeIterator<Item = (PageName, u64)>,
    ) -> Option<Bytes> {
        let pages = &mut *self.0.borrow_mut();
        if let Some(joined) = pages.joined.get(&head) {
            return Some(joined.clone());
        }
        let (count, mut joined) = (parts.len(), Some(Vec::new()));
        for (name, hash) in parts {
            joined = pages
                .open(name, hash)
                .zip(joined)
                .map(|(page, mut joined)| {
                    if joined.is_empty() {
                        joined.reserve_exact(count * page.bytes.len());
                    }
                    joined.extend_from_slice(&page.bytes);
                    joined
                });
            pages.opened.remove(&name);
        }
        let joined = Bytes::from(joined?);
        pages.joined.insert(head, joined.clone());
        Some(joined)
    }

    /// As [`PageReader::read`], with an index if the page has one already.
    pub(super) fn open(&self, name: PageName, hash: u64) -> Option<Arc<Page>> {
        self.0.borrow_mut().open(name, hash)
    }

    /// As [`PageReader::read`], with an index. A page that has one in the cache before a lender
    /// does not count as lent.
    pub(super) fn read_indexed<E: Entry>(&self, name: PageName, hash: u64) -> Option<Arc<Page>> {
        let pages = &mut *self.0.borrow_mut();
        let is_indexed = |page: &Page| page.index_of::<E>().is_some();
        if !pages.headroom.is_exhausted
            && let Some(page) = pages.filled_cache().and_then(|cache| cache.get(&name))
            && has_hash(&page, hash)
            && is_indexed(&page)
        {
            return Some(page);
        }
        pages.open_indexed::<E>(name, hash)
    }

    /// The page of a link's shortcut, or else the one that `read` finds. Shortcuts are made and
    /// taken only while the cache has room: it does not learn which pages they lead to, and each
    /// holds a few bytes of an evicted page.
    pub(super) fn by_shortcut(
        &self,
        shortcut: &Shortcut,
        hash: u64,
        read: impl FnOnce() -> Option<Arc<Page>>,
    ) -> Option<Arc<Page>> {
        let mut borrowed = self.0.borrow_mut();
        let pages = &mut *borrowed;
        let cache = pages.lender.as_ref().and(pages.cache.as_ref());
        let cache = cache.filter(|cache| {
            *(pages.takes_shortcuts).get_or_insert_with(|| cache.has_room())
                && !pages.headroom.is_exhausted
        });
        let Some(cache) = cache else {
            drop(borrowed);
            return read();
        };
        if let Some(page) = shortcut.follow(hash) {
            cache.count_hit();
            return Some(page);
        }
        drop(borrowed);
        read().inspect(|page| shortcut.set(page))
    }

    /// As [`PageReader::read_indexed`], but the page always counts as lent.
    pub(super) fn open_indexed<E: Entry>(&self, name: PageName, hash: u64) -> Option<Arc<Page>> {
        self.0.borrow_mut().open_indexed::<E>(name, hash)
    }

    /// The page with this name and hash, if the cache has it. It does not count as lent.
    pub(super) fn cached(&self, name: &PageName, hash: u64) -> Option<Arc<Page>> {
        cached(self.0.borrow().cache.as_ref(), name, hash)
    }

    /// Caches a page that is being written, with an index if it is likely to be searched.
    pub(super) fn keep(
        &self,
        name: PageName,
        hash: u64,
        bytes: Bytes,
        index_of: impl FnOnce(&[u8]) -> Option<Index>,
    ) {
        let pages = self.0.borrow();
        // With missing pages the execution is repeated, and needs the old content again.
        if let Some(cache) = pages.filled_cache()
            && pages.missing.is_empty()
            && bytes.len() <= KEPT_PAGE_BYTES_MAX
        {
            let index = index_of(&bytes);
            cache.insert(name, Arc::new(Page { hash, bytes, index }));
        }
    }

    /// Removes a page that is being deleted from the cache.
    pub(crate) fn forget(&self, name: &[u8]) {
        if let Some(cache) = self.0.borrow().filled_cache() {
            cache.put(name, None);
        }
    }

    /// The length of a page that was read; zero for any other.
    pub(crate) fn length_of(&self, name: &PageName) -> usize {
        let pages = self.0.borrow();
        pages.opened.get(name).map_or(0, |page| page.bytes.len())
    }

    /// Whether so many pages are missing that a scan should stop and wait for them.
    pub(crate) fn waits(&self) -> bool {
        let pages = self.0.borrow();
        pages.missing.len() >= AHEAD + 2 * (pages.there.len() + pages.lent)
            || pages.is_stopped() && !pages.missing.is_empty()
    }

    pub(crate) fn missing(&self) -> Vec<Bytes> {
        self.0.borrow().missing.iter().cloned().collect()
    }

    pub(crate) fn is_short(&self) -> bool {
        !self.0.borrow().missing.is_empty()
    }

    pub(crate) fn is_torn(&self) -> bool {
        let pages = self.0.borrow();
        pages.is_torn || pages.is_overtaken
    }
}

impl std::fmt::Debug for PageReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let pages = self.0.borrow();
        write!(f, "{} pages", pages.there.len())
    }
}
