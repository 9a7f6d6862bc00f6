//! Pages for a command that passes through a long collection, and needs each of them only once.
//!
//! A tree keeps the nodes that it decodes, and its reader keeps their pages, until the execution
//! ends. A feed lets that happen for the first pages of a command. It reads each further page
//! through a reader of its own, so that the page is freed with its node.
//!
//! **Invariant**: a page that the feed cannot get is asked of the tree's reader. So that reader
//! knows all pages that are missing or torn.

use std::cell::Cell;
use std::rc::Rc;

use super::pages::{PageCache, PageName, PageReader};
use super::{Entry, Link, Node, Pages};
use crate::Source;

/// The memory of the nodes that one command leaves decoded for the next.
const KEPT_BYTES_MAX: usize = 1024 * 1024;

/// What an entry or a link takes in a decoded node, besides its bytes.
const DECODED_ITEM_BYTES: usize = 64;

/// What a search keeps, which is about one leaf.
const SEARCH_BYTES: usize = 4 * 1024;

/// So many searches through cached pages count as one lent page, which bounds their time.
const SEARCHES_PER_PAGE: usize = 64;

/// The source of the pages and the memory of one command.
pub(crate) struct PageFeed {
    reader: PageReader,
    source: Option<Rc<dyn Source>>,
    cache: Option<PageCache>,
    kept_bytes: Cell<usize>,
    cached_searches: Cell<usize>,
}

impl PageFeed {
    /// `source` and `cache` are those of the reader. Without a source, pages are in memory anyway.
    pub(crate) fn new(
        reader: PageReader,
        source: Option<Rc<dyn Source>>,
        cache: Option<PageCache>,
    ) -> PageFeed {
        PageFeed {
            reader,
            source,
            cache,
            kept_bytes: Cell::new(0),
            cached_searches: Cell::new(0),
        }
    }

    /// Whether there is memory for so many more bytes. If not, the execution is refused.
    pub(crate) fn reserve(&self, bytes: usize) -> bool {
        self.reader.reserve(bytes)
    }

    pub(super) fn is_out_of_memory(&self) -> bool {
        self.reader.is_out_of_memory()
    }

    /// Whether the result of the execution will be discarded.
    pub(crate) fn is_in_vain(&self) -> bool {
        self.reader.is_short() || self.is_out_of_memory()
    }

    /// Does a search whose pages the tree keeps, if there is room for them. The pages that it finds
    /// in the cache need none.
    pub(super) fn search<T>(&self, search: impl FnOnce() -> T) -> Option<T> {
        if self.kept_bytes.get() >= KEPT_BYTES_MAX
            || !self.reader.count_as_lent(0, 0) && self.source.is_some()
        {
            return None;
        }
        let lent = self.reader.lent();
        let found = search();
        let is_cached = self.source.is_some() && self.reader.lent() == lent && !self.is_in_vain();
        if is_cached {
            self.cached_searches.update(|searches| searches + 1);
            let pages = usize::from(self.cached_searches.get().is_multiple_of(SEARCHES_PER_PAGE));
            self.reader.count_as_lent(pages, 0);
        } else {
            self.kept_bytes.update(|bytes| bytes + SEARCH_BYTES);
        }
        Some(found)
    }

    /// The child of a link, with its buffered changes.
    pub(super) fn node<E: Entry>(&self, link: &Link<E>, pages: &Pages) -> Rc<Node<E>> {
        if self.kept_bytes.get() < KEPT_BYTES_MAX {
            let node = link.node(pages);
            let bytes = node.page_bytes() + node.width() * DECODED_ITEM_BYTES;
            self.kept_bytes.update(|kept| kept + bytes);
        }
        if let Some(node) = link.node.get() {
            return node.clone();
        }
        let node = link.page.and_then(|number| {
            let once = self.read_once(pages, number, link.hash);
            once.or_else(|| pages.node(number, link.hash))
        });
        Rc::new(link.child_of(node.unwrap_or_default()))
    }

    fn read_once<E: Entry>(&self, pages: &Pages, number: u64, hash: u64) -> Option<Node<E>> {
        let may_read = || self.reader.count_as_lent(0, 0);
        let source = self.source.clone().filter(|_| may_read())?;
        let once = Pages {
            location: pages.location.clone(),
            ..Pages::default()
        };
        let lender = move |name: &PageName| source.page(name);
        once.reader.set_lender(Box::new(lender), usize::MAX);
        if let Some(cache) = &self.cache {
            once.reader.set_cache(cache, usize::MAX);
        }
        let node: Node<E> = once.node(number, hash)?;
        let count = once.reader.lent().max(1);
        self.reader.count_as_lent(count, node.page_bytes() / count);
        Some(node)
    }
}
