//! Litter: pages of a living tree that were cut off, and are too many for one vote to delete.
//!
//! The vote that cuts them off stores lists of their numbers instead, as pages of the same tree
//! behind all others. The sweep finds these, and deletes each with all that it lists. A version
//! that knows nothing of litter leaves it until the tree is dead.
//!
//! **Invariant**: what is listed is linked to no more, and no number is given twice. So it can go
//! at any time, without a look at its collection.

use bytes::{Bytes, BytesMut};
use mds_types::Body;

use super::pages::{Desk, Home, TreeName};
use crate::part::{put_number, read_number};
use crate::{Scene, Stored};

/// The numbers of lists are greater than this, and those of all other pages less.
const LISTS_FROM: u64 = 1 << 63;

/// Pages that one vote deletes, at most.
const LISTED_MAX: usize = 512;

/// Their bytes, unless it is one: replicas tell a vote what they have at its keys.
const LISTED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A page that was cut off.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dropped {
    pub(crate) number: u64,
    /// Its length, about.
    pub(crate) bytes: usize,
}

/// How many of these pages one vote deletes.
fn share_of(pages: &[Dropped]) -> usize {
    let mut bytes = 0_usize;
    let fitting = pages.iter().take(LISTED_MAX).take_while(|page| {
        bytes = bytes.saturating_add(page.bytes);
        bytes <= LISTED_BYTES_MAX
    });
    fitting.count().max(1)
}

impl Desk<'_> {
    /// Deletes pages, or leaves them as litter.
    pub(crate) fn free_all(&mut self, home: &mut Home, mut pages: &[Dropped]) {
        if share_of(pages) >= pages.len() {
            return pages.iter().for_each(|page| self.free(home, page.number));
        }
        while let Some(listed) = pages.split_off(..share_of(pages)) {
            let mut list = BytesMut::new();
            listed
                .iter()
                .for_each(|page| put_number(&mut list, page.number));
            let number = LISTS_FROM | home.new_page();
            self.write(home, number, list.freeze());
        }
    }
}

impl TreeName {
    /// Behind the pages that hold its entries, and before the lists of its litter.
    pub fn before_litter(&self) -> Bytes {
        self.page(LISTS_FROM)
    }
}

/// Deletes a list of litter, and the pages on it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Litter {
    tree: TreeName,
    list: Bytes,
}

impl Litter {
    /// Pages on one list, at most.
    pub const PAGES_MAX: usize = LISTED_MAX;

    /// Their bytes, at most, unless it is one page.
    pub const BYTES_MAX: usize = LISTED_BYTES_MAX;

    /// Of the page with this name, if that is such a list.
    pub fn of_page(name: &Bytes) -> Option<Litter> {
        let (tree, _) = TreeName::of_page(name)?;
        let list = name.clone();
        (list > tree.before_litter()).then_some(Litter { tree, list })
    }

    /// Does so, unless it was done. Returns the number of pages deleted.
    pub fn run(&self, scene: &mut Scene) -> usize {
        let mut count = 0;
        let list = scene.page(&self.list).unwrap_or_default();
        let mut numbers = &list[..];
        while let Some(number) = read_number(&mut numbers) {
            // Whatever is there: the run that finds these keys is the one that counts.
            let tombstone = Stored {
                body: Body::Tombstone,
                expires_at_ms: None,
            };
            scene.write(&self.tree.page(number), tombstone);
            count += 1;
        }
        count + usize::from(scene.replace(&self.list, None).is_some())
    }
}
