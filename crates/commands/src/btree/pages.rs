//! Pages: where collections lie that are too long for one record.
//!
//! The record of such a collection holds the tops of its trees ([`Tree`](crate::btree::Tree)). What
//! is below lies in pages: records of their own in the same slot, which no client sees. A command
//! looks only into those on its way, and what it changes waits in the collection's record at first.
//! Now and then some of that is written to pages, by a vote on these too. So a change costs nearly
//! the same however many elements there are, and is there whole or not at all.
//!
//! ```text
//! record   0 | elements                            all of them
//!          1 | trees 1 | name 20 | tag 2 | next page 8 | owner 8 ... | what only its type knows
//! page     00 p { tag 2 } name 20 | number 8   ->  a part of that tree
//!          ... number 0                        ->  the key of the collection that owns it
//!          ... numbers beyond 2^63             ->  numbers of pages that are litter
//! ```
//!
//! **Invariants**
//!
//! 1. Whoever links to a page has its hash: what is read belongs together, or is read anew.
//! 2. So no page changes unless the collection's own record does, and a vote that only looks into a
//!    page need not be on it.
//! 3. No name is given twice: trees are named after the vote that makes them.
//! 4. A tree that the record at its owner's key does not name is dead, and stays dead. An expired
//!    record keeps its trees until it is deleted: a clock that is set back would otherwise find the
//!    collection damaged.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_types::slot::{slot_of, tag_of_slot};
use mds_types::{Body, Collection, Hlc, NodeId, Version, planted};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use super::orphans::Dropped;
pub use super::orphans::Litter;
pub use super::reader::PageCache;
pub(crate) use super::reader::Shelf;
use crate::Scene;

const WHOLE: u8 = 0;
const PAGED: u8 = 1;

/// What the names of pages begin with, as clients would know them.
const PAGES_FROM: &[u8] = b"\0p{";

// Bytes of the parts of such a name.
const TAG_BYTES: usize = 2;
const NAME_BYTES: usize = 8 + 8 + 4;
const NUMBER_BYTES: usize = 8;
const PAGE_NAME_BYTES: usize = PAGES_FROM.len() + TAG_BYTES + 1 + NAME_BYTES + NUMBER_BYTES;

/// Such a name.
pub(crate) type PageName = [u8; PAGE_NAME_BYTES];

/// Trees of one collection, at most.
pub(crate) const HOMES_MAX: usize = u8::MAX as usize;

/// The page that says whom a tree belongs to.
const OWNER: u64 = 0;

/// From which length on collections are cut, and into what.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sizes {
    /// A collection up to so many bytes lies in its own record.
    pub whole_bytes_max: usize,
    /// What is put into one page, unless a single element is longer.
    pub page_bytes_max: usize,
    /// The measure of the changes that wait beside the links of one page. If it is zero none do:
    /// each is written to its page at once.
    pub late_bytes_max: usize,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes {
            whole_bytes_max: 16 * 1024,
            page_bytes_max: 4 * 1024,
            late_bytes_max: 8 * 1024,
        }
    }
}

/// Where the pages of a tree are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Home {
    /// The vote that has made it, and a number among the trees of that vote.
    name: (Version, u32),
    tag: [u8; TAG_BYTES],
    next_page: u64,
    /// The hash of its owner's key.
    owner: u64,
}

impl Home {
    fn put(&self, out: &mut BytesMut) {
        let (version, number) = self.name;
        out.put_u64(version.hlc.0);
        out.put_u64(version.node.0);
        out.put_u32(number);
        out.put_slice(&self.tag);
        out.put_u64(self.next_page);
        out.put_u64(self.owner);
    }

    fn take(bytes: &mut Bytes) -> Option<Home> {
        let version = Version {
            hlc: Hlc(bytes.try_get_u64().ok()?),
            node: NodeId(bytes.try_get_u64().ok()?),
        };
        Some(Home {
            name: (version, bytes.try_get_u32().ok()?),
            tag: bytes.try_get_u16().ok()?.to_be_bytes(),
            next_page: bytes.try_get_u64().ok()?,
            owner: bytes.try_get_u64().ok()?,
        })
    }

    /// What a page of it is called among the keys of its slot.
    pub(crate) fn page(&self, number: u64) -> Bytes {
        Bytes::copy_from_slice(&self.name_of(number))
    }

    pub(crate) fn name_of(&self, number: u64) -> PageName {
        let (version, tree) = self.name;
        let mut whole = [0; PAGE_NAME_BYTES];
        let mut name = &mut whole[..];
        name.put_slice(PAGES_FROM);
        name.put_slice(&self.tag);
        name.put_u8(b'}');
        name.put_u64(version.hlc.0);
        name.put_u64(version.node.0);
        name.put_u32(tree);
        name.put_u64(number);
        whole
    }

    /// The number for a new page.
    pub(crate) fn new_page(&mut self) -> u64 {
        self.next_page += 1;
        self.next_page - 1
    }
}

/// Whether a key is called as pages are.
pub fn is_page(key: &[u8]) -> bool {
    key.len() == PAGE_NAME_BYTES && key.starts_with(PAGES_FROM)
}

/// A tree, as its pages name it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct TreeName(Bytes);

impl TreeName {
    /// The tree that a page belongs to, by the name that its slot has for that page; and whether it
    /// is the page that says who owns it.
    pub fn of_page(key: &Bytes) -> Option<(TreeName, bool)> {
        let length = PAGE_NAME_BYTES - NUMBER_BYTES;
        let number = key.get(length..).filter(|_| is_page(key))?;
        let is_owner = number.iter().all(|byte| *byte == 0);
        Some((TreeName(key.slice(..length)), is_owner))
    }

    /// What the names of its pages begin with, and nothing else's.
    pub fn prefix(&self) -> &Bytes {
        &self.0
    }

    /// The page that says who owns it.
    pub fn owner_page(&self) -> Bytes {
        self.page(OWNER)
    }

    /// Behind the names of its pages, and before those of others.
    pub fn end(&self) -> Bytes {
        self.page(u64::MAX)
    }

    pub(super) fn page(&self, number: u64) -> Bytes {
        [&self.0[..], &number.to_be_bytes()].concat().into()
    }

    /// Whether this is a record's collection, and it has the tree.
    pub fn is_in(&self, body: &Body) -> bool {
        paged_record(body).is_some_and(|record| self.is_named_by(record))
    }

    fn is_named_by(&self, record: &Bytes) -> bool {
        homes_in(record).any(|home| home.name_of(OWNER).starts_with(&self.0))
    }

    /// The owner pages of the trees that `old` names and `new` does not.
    pub fn dropped<'a>(old: &'a Body, new: &'a Body) -> impl Iterator<Item = Bytes> + 'a {
        let homes = |body| paged_record(body).into_iter().flat_map(homes_in);
        let is_kept = move |home: &Home| homes(new).any(|kept| kept.name == home.name);
        let dropped = homes(old).filter(move |home| !is_kept(home));
        dropped.map(|home| home.page(OWNER))
    }
}

/// The bytes of a collection's own record, if the collection lies in pages.
pub(crate) fn paged_record(body: &Body) -> Option<&Bytes> {
    match body {
        Body::Collection(Collection::Page, _) | Body::Value(_) | Body::Tombstone => None,
        Body::Collection(_, bytes) => (bytes.first() == Some(&PAGED)).then_some(bytes),
    }
}

/// The homes that such a record names.
fn homes_in(record: &Bytes) -> impl Iterator<Item = Home> + use<> {
    let mut rest = record.slice(1..);
    let count = rest.try_get_u8().unwrap_or(0);
    (0..count).map_while(move |_| Home::take(&mut rest))
}

/// Deletes pages of a tree that no collection names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sweep {
    /// The tree.
    pub tree: TreeName,
    /// The key of its collection, as the tree's first page says; none if that is gone.
    pub owner: Option<Bytes>,
    /// The pages.
    pub pages: Vec<Bytes>,
}

impl Sweep {
    /// Deletes the pages and returns their number. None, with nothing deleted, if the tree has
    /// another owner by now, or its owner still names it.
    ///
    /// The owner is judged as it was found: an earlier command of the same vote may have renamed
    /// it, which the owner page shows only when the scene is settled.
    pub fn run(&self, scene: &mut Scene) -> Option<usize> {
        let is_alive = scene.page(&self.tree.owner_page()).is_some_and(|owner| {
            let is_named = |record| self.tree.is_named_by(record);
            self.owner.as_ref() != Some(&owner)
                || scene.paged_as_found(&owner).is_some_and(is_named)
        });
        if is_alive && !planted!(LivingTreeSwept) {
            return None;
        }
        let deleted = self
            .pages
            .iter()
            .filter_map(|page| scene.replace(page, None));
        Some(deleted.count())
    }
}

/// Whether what a record holds is a collection that lies in pages, or one of these.
pub fn is_in_pages(body: &Body) -> bool {
    match body {
        Body::Collection(Collection::Page, _) => true,
        Body::Collection(_, bytes) => bytes.first() == Some(&PAGED),
        Body::Value(_) | Body::Tombstone => false,
    }
}

/// What a record holds of a collection.
pub(crate) struct Opened {
    /// The homes of its trees; none if it is whole.
    pub(crate) homes: Vec<Home>,
    pub(crate) bytes: Bytes,
    pub(crate) shelf: Shelf,
}

impl Opened {
    pub(crate) fn new(mut bytes: Bytes, shelf: Shelf) -> Option<Opened> {
        let mut homes = Vec::new();
        if bytes.try_get_u8().ok()? == PAGED {
            for _ in 0..bytes.try_get_u8().ok()? {
                homes.push(Home::take(&mut bytes)?);
            }
        }
        Some(Opened {
            homes,
            bytes,
            shelf,
        })
    }

    /// Whether the pages know another key as their owner's.
    pub(crate) fn has_moved_to(&self, key: &[u8]) -> bool {
        let owner = xxh3_64(key);
        self.homes.iter().any(|home| home.owner != owner)
    }
}

/// The record of a collection that is whole begins so.
pub(crate) fn whole(bytes_max: usize) -> BytesMut {
    let mut out = BytesMut::with_capacity(1 + bytes_max);
    out.put_u8(WHOLE);
    out
}

/// That of one with these trees.
pub(crate) fn paged(homes: &[&Home]) -> BytesMut {
    let mut out = BytesMut::new();
    out.put_u8(PAGED);
    out.put_u8(homes.len() as u8);
    homes.iter().for_each(|home| home.put(&mut out));
    out
}

/// Where a collection is made ready to be stored.
pub(crate) struct Desk<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) sizes: Sizes,
    /// What groups of a stream have not acknowledged may go into pages.
    pub(crate) pages_pending: bool,
    /// No value becomes longer.
    pub(crate) bytes_max: usize,
    /// What trees are named after that are made now, and how many were.
    pub(crate) vote: Version,
    pub(crate) trees: &'a mut u32,
    /// Pages to be written; nothing where one is to be deleted.
    pub(crate) written: &'a mut Vec<(Bytes, Option<Bytes>)>,
}

impl Desk<'_> {
    /// Whether so much is better kept in one piece. What lies in pages stays there for a while.
    pub(crate) fn is_whole(&self, elements: usize, bytes: usize, has_pages: bool) -> bool {
        let most = match has_pages {
            true => self.sizes.whole_bytes_max / 4,
            false => self.sizes.whole_bytes_max,
        };
        bytes <= most || elements <= FEW && bytes <= self.bytes_max
    }

    /// The home of a tree: the one that it has, or a new one.
    pub(crate) fn home_of(&mut self, home: Option<Home>) -> Home {
        let owner = xxh3_64(self.key);
        let home = match home {
            Some(home) if home.owner == owner => return home,
            Some(home) => Home { owner, ..home },
            None => {
                *self.trees += 1;
                Home {
                    name: (self.vote, *self.trees),
                    tag: tag_of_slot(slot_of(self.key)),
                    next_page: OWNER + 1,
                    owner,
                }
            }
        };
        self.written
            .push((home.page(OWNER), Some(self.key.clone())));
        home
    }

    /// Stores a page, and returns its hash.
    pub(crate) fn write(&mut self, home: &Home, number: u64, page: Bytes) -> u64 {
        let hash = xxh3_64(&page);
        self.written.push((home.page(number), Some(page)));
        hash
    }

    pub(crate) fn free(&mut self, home: &Home, number: u64) {
        self.written.push((home.page(number), None));
    }
}

/// So few elements are kept in one piece, however long they are: cutting them would gain nothing.
const FEW: usize = 8;
