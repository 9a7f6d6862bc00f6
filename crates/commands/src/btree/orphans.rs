//! Orphaned pages: pages that were unlinked from a live tree, too many for one Paxos round to
//! delete.
//!
//! The round that unlinks them stores lists of their numbers instead, as pages at the end of the
//! same tree. Garbage collection finds each list and deletes it with its pages. A version that does
//! not know these lists leaves them until the whole tree is garbage.
//!
//! **Invariant**: no link points to a listed page, and page numbers are never reused. So a listed
//! page can be deleted at any time without reading its collection.

use bytes::{Bytes, BytesMut};
use mds_types::Body;

use super::pages::{Location, PageWriter, TreeName};
use crate::part::{put_number, read_number};
use crate::{Stored, WorkingSet};

/// Lists have page numbers above this, and all other pages below.
const LISTS_FROM: u64 = 1 << 63;

/// The most pages that one Paxos round deletes.
const LISTED_MAX: usize = 512;

/// The most bytes of those pages, unless there is only one. Acceptors send the current values in
/// their promises.
const LISTED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A page that was unlinked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dropped {
    pub(crate) number: u64,
    /// Its approximate length.
    pub(crate) bytes: usize,
}

/// How many of these pages one Paxos round deletes.
fn share_of(pages: &[Dropped]) -> usize {
    let mut bytes = 0_usize;
    let fitting = pages.iter().take(LISTED_MAX).take_while(|page| {
        bytes = bytes.saturating_add(page.bytes);
        bytes <= LISTED_BYTES_MAX
    });
    fitting.count().max(1)
}

impl PageWriter<'_> {
    /// Deletes pages, or lists them as orphans if they are too many.
    pub(crate) fn free_all(&mut self, location: &mut Location, mut pages: &[Dropped]) {
        if share_of(pages) >= pages.len() {
            return pages
                .iter()
                .for_each(|page| self.free(location, page.number));
        }
        while let Some(listed) = pages.split_off(..share_of(pages)) {
            let mut list = BytesMut::new();
            listed
                .iter()
                .for_each(|page| put_number(&mut list, page.number));
            let number = LISTS_FROM | location.new_page();
            self.write(location, number, list.freeze());
        }
    }
}

impl TreeName {
    /// A name that sorts after the tree's data pages and before its lists of orphans.
    pub fn before_orphan_lists(&self) -> Bytes {
        self.page(LISTS_FROM)
    }
}

/// Deletes a list of orphaned pages, and the pages on it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OrphanList {
    tree: TreeName,
    list: Bytes,
}

impl OrphanList {
    /// The most pages on one list.
    pub const PAGES_MAX: usize = LISTED_MAX;

    /// The most bytes of those pages, unless there is only one.
    pub const BYTES_MAX: usize = LISTED_BYTES_MAX;

    /// The deletion of the page with this name, if that page is a list.
    pub fn of_page(name: &Bytes) -> Option<OrphanList> {
        let (tree, _) = TreeName::of_page(name)?;
        let list = name.clone();
        (list > tree.before_orphan_lists()).then_some(OrphanList { tree, list })
    }

    /// The name of the page that holds the list.
    pub fn page(&self) -> &Bytes {
        &self.list
    }

    /// Deletes the list and its pages, if they still exist. Returns the number of pages deleted.
    pub fn run(&self, db: &mut WorkingSet) -> usize {
        let mut count = 0;
        let list = db.page(&self.list).unwrap_or_default();
        let mut numbers = &list[..];
        while let Some(number) = read_number(&mut numbers) {
            // The write is blind. If the key was not loaded, the caller loads it and runs again.
            let tombstone = Stored {
                body: Body::Tombstone,
                expires_at_ms: None,
            };
            db.write(&self.tree.page(number), tombstone);
            count += 1;
        }
        count + usize::from(db.replace(&self.list, None).is_some())
    }
}
