//! Takes the pages of a long read from the node's own store, so that the read runs once.
//!
//! A page is **cold** if reading it waits for the disk. A scan waits for a cold page, and reads the
//! next children of the same parent with it. Scattered lookups would wait for each of their pages,
//! so they soon leave them missing. Their caller then reads all of them together.
//!
//! **Invariants**
//!
//! 1. A run waits [`FIRST_WAITS`] times, and once more for each [`PAGES_PER_WAIT`] that it uses.
//! 2. A wait fetches at most [`FIRST_AHEAD`] more pages than the run has used.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use mds_types::database::key_in;
use mds_types::{Body, Collection, Record, Version};
use rustc_hash::FxHashMap;

use super::index::Written;
use super::is_inner;
use super::pages::PageName;

/// Enough for the path to the first leaf.
const FIRST_WAITS: usize = 8;

/// Fewer than the children of any usual inner page.
const PAGES_PER_WAIT: usize = 4;

/// The pages that the first wait fetches ahead, and the most that any does.
const FIRST_AHEAD: usize = 4;
const AHEAD_MAX: usize = 63;

/// Pages that were fetched ahead and not used are dropped beyond this size.
const UNUSED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The parent of a page is sought among so many of the latest inner pages.
const PARENTS_MAX: usize = 32;

/// The records of this node, which may be older or newer than those that a quorum has.
pub trait LocalStore: Send + Sync {
    /// The record of a key, or that it is absent. `None` if reading it would wait for the disk.
    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Record>>;

    /// Waits for the records of these keys, which are read together. It may leave out any of them.
    fn get_together(&self, keys: Vec<Bytes>) -> Vec<Record>;
}

/// The pages of a [`LocalStore`], for one run.
pub struct LocalPages {
    store: Arc<dyn LocalStore>,
    database: Option<u8>,
    /// The newest version of the records whose pages are read.
    roots: Option<Version>,
    /// The inner pages that the run has used last, the latest first.
    parents: VecDeque<Bytes>,
    /// By their stored keys.
    unused: FxHashMap<Bytes, Record>,
    used: usize,
    waits: usize,
}

/// What the store has under the name of a page.
pub(super) struct LocalPage {
    /// None if it is deleted.
    pub(super) bytes: Option<Bytes>,
    /// It was written after the roots.
    pub(super) is_newer: bool,
}

/// The names and hashes of the children of an inner page, if it is in the same tree as `name`.
fn children(page: &[u8], mut name: PageName) -> Vec<(PageName, u64)> {
    let Some((kind, mut rest)) = page.split_first() else {
        return Vec::new();
    };
    let links = std::iter::from_fn(|| Written::read(&mut rest, *kind));
    let child = |link: Written<'_>| {
        *name.last_chunk_mut()? = link.page.to_be_bytes();
        Some((name, link.hash))
    };
    links.map_while(child).collect()
}

impl LocalPages {
    /// The pages in a database, or on the Cluster port. `roots` is the newest version of the
    /// records that the run has got.
    pub fn new(store: Arc<dyn LocalStore>, database: Option<u8>, roots: Option<Version>) -> Self {
        LocalPages {
            store,
            database,
            roots,
            parents: VecDeque::new(),
            unused: FxHashMap::default(),
            used: 0,
            waits: 0,
        }
    }

    /// The run uses this page, from whatever source.
    pub(super) fn note_used(&mut self, page: &Bytes) {
        self.used += 1;
        if page.first().is_some_and(|kind| is_inner(*kind)) {
            self.parents.truncate(PARENTS_MAX - 1);
            self.parents.push_front(page.clone());
        }
    }

    /// Reads the page that a link names. `has` tells the links whose pages the run has at hand.
    pub(super) fn read(
        &mut self,
        link: (PageName, u64),
        may_wait: bool,
        has: impl Fn(&(PageName, u64)) -> bool,
    ) -> Option<LocalPage> {
        let key = self.stored_key(&link.0);
        let at_hand = self.unused.remove(&key).map(Some);
        let record = match at_hand.or_else(|| self.store.get_from_memory(&key)) {
            Some(record) => record?,
            None if may_wait && self.waits < FIRST_WAITS + self.used / PAGES_PER_WAIT => {
                self.wait_for(key, &self.following(link, has))?
            }
            None => return None,
        };
        Some(LocalPage {
            is_newer: Some(record.version) > self.roots,
            bytes: match record.body {
                Body::Collection(Collection::Page, page) => Some(page),
                _ => None,
            },
        })
    }

    fn stored_key(&self, name: &PageName) -> Bytes {
        match self.database {
            Some(database) => key_in(database, name),
            None => Bytes::copy_from_slice(name),
        }
    }

    /// The pages that a scan needs after this one. None if no scan seems to have led to it.
    fn following(
        &self,
        link: (PageName, u64),
        has: impl Fn(&(PageName, u64)) -> bool,
    ) -> Vec<PageName> {
        let mut families = self.parents.iter().map(|page| children(page, link.0));
        // The hash in the parent is outdated if the link has an update.
        let is_link = |sibling: &(PageName, u64)| sibling.0 == link.0;
        let siblings = families
            .find(|family| family.iter().any(is_link))
            .unwrap_or_default();
        let mut sides = siblings.split(is_link);
        let before = sides.next().unwrap_or(&[]);
        let after = sides.next().unwrap_or(&[]);
        let count = AHEAD_MAX.min(FIRST_AHEAD + self.used);
        let lacking = |link: &(PageName, u64)| (!has(link)).then_some(link.0);
        if before.last().is_none_or(&has) {
            after.iter().take(count).filter_map(lacking).collect()
        } else if after.first().is_none_or(&has) {
            before
                .iter()
                .rev()
                .take(count)
                .filter_map(lacking)
                .collect()
        } else {
            Vec::new()
        }
    }

    fn wait_for(&mut self, key: Bytes, following: &[PageName]) -> Option<Record> {
        self.waits += 1;
        if self.unused.values().map(Record::encoded_len).sum::<usize>() > UNUSED_BYTES_MAX {
            self.unused.clear();
        }
        let others = following.iter().map(|name| self.stored_key(name));
        let others = others.filter(|key| !self.unused.contains_key(key));
        let records = (self.store).get_together([key.clone()].into_iter().chain(others).collect());
        (self.unused).extend(
            records
                .into_iter()
                .map(|record| (record.key.clone(), record)),
        );
        self.unused.remove(&key)
    }
}
