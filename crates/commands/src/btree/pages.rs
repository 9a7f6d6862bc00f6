//! Pages: the storage of collections that are too long for one record.
//!
//! The record of such a collection holds the roots of its [trees](super::Tree). The other nodes are
//! pages: hidden records in the same slot. A command reads only the pages on its path, and buffers
//! its changes in the collection's record. When a buffer is flushed, the Paxos round includes the
//! pages that it writes. So a change is atomic, and its cost hardly depends on the collection's
//! size.
//!
//! ```text
//! record   0 | elements                            without pages
//!          1 | trees 1 | name 20 | tag 2 | next page 8 | owner 8 ... | data of its type
//!          2 | header | one of these               a hash with expiring fields
//! page     00 p { tag 2 } name 20 | number 8   ->  a node of that tree
//!          ... number 0                        ->  the key of the collection that owns it
//!          ... numbers beyond 2^63             ->  a list of orphaned pages
//! ```
//!
//! **Invariants**
//!
//! 1. Every link has the hash of its page, so a reader detects an inconsistent read and repeats it.
//! 2. Hence a page changes only together with the collection's record, and a Paxos round need not
//!    include the pages that it only reads.
//! 3. Names are never reused, because a tree is named after the ballot that creates it.
//! 4. A tree that its owner's record does not name is garbage for good. An expired record keeps its
//!    trees until it is deleted; otherwise a clock that is set back would find it damaged.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::slot::{slot_of, tag_of_slot};
use mds_types::{Body, Collection, Hlc, NodeId, Version, planted};
use xxhash_rust::xxh3::xxh3_64;

use super::Profile;
pub use super::cache::PageCache;
pub(crate) use super::orphans::Dropped;
pub use super::orphans::OrphanList;
pub(crate) use super::reader::PageReader;
use crate::types::keys::{PACKED_FIELDS_MAX, PACKED_MAX};
use crate::{FieldTimes, WorkingSet};

const WHOLE: u8 = 0;
const PAGED: u8 = 1;

/// The prefix of page names, without the prefix of a database.
const PAGES_FROM: &[u8] = b"\0p{";

// The lengths of the parts of a page name.
const TAG_BYTES: usize = 2;
const NAME_BYTES: usize = 8 + 8 + 4;
const NUMBER_BYTES: usize = 8;
const PAGE_NAME_BYTES: usize = PAGES_FROM.len() + TAG_BYTES + 1 + NAME_BYTES + NUMBER_BYTES;

/// The key of a page.
pub(crate) type PageName = [u8; PAGE_NAME_BYTES];

/// The most trees that one collection has.
pub(crate) const TREES_MAX: usize = u8::MAX as usize;

/// The most bytes that one command moves into pages, if a record could hold them instead. A Paxos
/// round on several keys writes little more.
pub const MOVED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A value may always be rewritten if it is at most this many times as long as the arguments of the
/// commands that change it.
const REWRITE_FACTOR: usize = 4;

/// A run that has written this many pages writes no more of them just to keep records short.
const OPTIONAL_PAGES_MAX: usize = 256;

/// The number of the page that names a tree's owner.
const OWNER: u64 = 0;

/// The sizes that decide when a collection is stored in pages, and how large these are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sizes {
    /// A value of up to this size is stored in its own record. For a list, a stream or a
    /// collection of many elements that gets small changes, the limit is an eighth of it.
    pub whole_bytes_max: usize,
    /// The size of a page, unless a single element is longer.
    pub page_bytes_max: usize,
    /// The size of the buffered changes in one page. With zero, every change is written to its leaf
    /// at once.
    pub late_bytes_max: usize,
    /// A sorted tree above this size [writes its changes through](super::write_through).
    pub buffered_tree_bytes_max: usize,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes {
            whole_bytes_max: 16 * 1024,
            page_bytes_max: 4 * 1024,
            late_bytes_max: 8 * 1024,
            buffered_tree_bytes_max: 12 * SMALL_CACHE_BYTES,
        }
    }
}

/// The page cache that [`Sizes::buffered_tree_bytes_max`] is meant for.
const SMALL_CACHE_BYTES: usize = 16 * 1024 * 1024;

/// A small hash has at most this many times the usual size of a collection in one record. By
/// default that holds all that Redis packs, with a number or an expiry for each field.
const SMALL_HASH_FACTOR: usize = 5;

/// A database stores a string in one record up to this many times [`Sizes::whole_bytes_max`].
/// Most cached values are shorter, and are only written and read whole, where pages cost more.
const WHOLE_STRING_FACTOR: usize = 64;

impl Sizes {
    /// The longest string that a database stores in one record. The length, the expiry and the name
    /// of a longer one are read and changed without its content.
    pub fn string_record_bytes_max(self) -> usize {
        (self.whole_bytes_max.saturating_mul(WHOLE_STRING_FACTOR)).min(VALUE_BYTES_MAX)
    }

    /// The same sizes for a node with this cache. Buffering is cheaper than writing through while
    /// most inner pages are cached, so the limit between the two grows with the cache.
    pub fn for_cache(self, cache: &PageCache) -> Sizes {
        let factor = (cache.capacity() / SMALL_CACHE_BYTES).max(1);
        Sizes {
            buffered_tree_bytes_max: self.buffered_tree_bytes_max.saturating_mul(factor),
            ..self
        }
    }

    /// The same sizes for a cluster in which some nodes cannot read link updates.
    pub fn without_write_through(self) -> Sizes {
        Sizes {
            buffered_tree_bytes_max: usize::MAX,
            ..self
        }
    }

    /// Whether a tree with so many fields of a hash is small enough to be read at once.
    pub(crate) fn is_small_hash(self, fields: usize, bytes: usize) -> bool {
        fields <= PACKED_FIELDS_MAX
            && bytes <= self.whole_bytes_max.saturating_mul(SMALL_HASH_FACTOR)
    }
}

/// Identifies the pages of a tree.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Location {
    /// The ballot of the Paxos round that created the tree, and its number within that round.
    name: (Version, u32),
    tag: [u8; TAG_BYTES],
    next_page: u64,
    /// The hash of its owner's key.
    owner: u64,
}

impl Location {
    fn put(&self, out: &mut BytesMut) {
        let (version, number) = self.name;
        out.put_u64(version.hlc.0);
        out.put_u64(version.node.0);
        out.put_u32(number);
        out.put_slice(&self.tag);
        out.put_u64(self.next_page);
        out.put_u64(self.owner);
    }

    fn take(bytes: &mut Bytes) -> Option<Location> {
        let version = Version {
            hlc: Hlc(bytes.try_get_u64().ok()?),
            node: NodeId(bytes.try_get_u64().ok()?),
        };
        Some(Location {
            name: (version, bytes.try_get_u32().ok()?),
            tag: bytes.try_get_u16().ok()?.to_be_bytes(),
            next_page: bytes.try_get_u64().ok()?,
            owner: bytes.try_get_u64().ok()?,
        })
    }

    /// The key of one of its pages.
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

    /// Allocates a page number.
    pub(crate) fn new_page(&mut self) -> u64 {
        self.next_page += 1;
        self.next_page - 1
    }
}

/// Whether a key has the form of a page name.
pub fn is_page(key: &[u8]) -> bool {
    key.len() == PAGE_NAME_BYTES && key.starts_with(PAGES_FROM)
}

/// The common prefix of a tree's page names.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct TreeName(Bytes);

impl TreeName {
    /// The names of all pages begin with this.
    pub const PREFIX: &[u8] = PAGES_FROM;

    /// The number of trees that the collection in this record has.
    pub fn count_in(body: &Body) -> usize {
        paged_record(body).map_or(0, |record| locations_in(record).count())
    }

    /// The tree of a page, and whether the page is its owner page. `key` has no database prefix.
    pub fn of_page(key: &Bytes) -> Option<(TreeName, bool)> {
        let length = PAGE_NAME_BYTES - NUMBER_BYTES;
        let number = key.get(length..).filter(|_| is_page(key))?;
        let is_owner = number.iter().all(|byte| *byte == 0);
        Some((TreeName(key.slice(..length)), is_owner))
    }

    /// The prefix that only its pages have.
    pub fn prefix(&self) -> &Bytes {
        &self.0
    }

    /// The name of the page that holds its owner's key.
    pub fn owner_page(&self) -> Bytes {
        self.page(OWNER)
    }

    /// A name that sorts after its pages and before those of the next tree.
    pub fn end(&self) -> Bytes {
        self.page(u64::MAX)
    }

    pub(super) fn page(&self, number: u64) -> Bytes {
        [&self.0[..], &number.to_be_bytes()].concat().into()
    }

    /// Whether the collection in this record has the tree.
    pub fn is_in(&self, body: &Body) -> bool {
        paged_record(body).is_some_and(|record| self.is_named_by(record))
    }

    fn is_named_by(&self, record: &Bytes) -> bool {
        locations_in(record).any(|location| location.name_of(OWNER).starts_with(&self.0))
    }

    /// The owner pages of the trees that `old` names and `new` does not.
    pub fn dropped<'a>(old: &'a Body, new: &'a Body) -> impl Iterator<Item = Bytes> + 'a {
        let locations = |body| paged_record(body).into_iter().flat_map(locations_in);
        let is_kept =
            move |location: &Location| locations(new).any(|kept| kept.name == location.name);
        let dropped = locations(old).filter(move |location| !is_kept(location));
        dropped.map(|location| location.page(OWNER))
    }
}

/// The bytes of a collection's own record, if the collection has pages.
pub(crate) fn paged_record(body: &Body) -> Option<&Bytes> {
    match body {
        Body::Collection(Collection::Page, _) | Body::Value(_) | Body::Tombstone => None,
        Body::Collection(_, bytes) => has_pages(bytes).then_some(bytes),
    }
}

fn has_pages(record: &[u8]) -> bool {
    record.get(FieldTimes::bytes_in(record)) == Some(&PAGED)
}

/// The locations in such a record.
fn locations_in(record: &Bytes) -> impl Iterator<Item = Location> + use<> {
    let mut rest = record.slice(FieldTimes::bytes_in(record) + 1..);
    let count = rest.try_get_u8().unwrap_or(0);
    (0..count).map_while(move |_| Location::take(&mut rest))
}

/// Garbage collection of the pages of a tree that no collection names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sweep {
    /// The tree.
    pub tree: TreeName,
    /// The key in the tree's owner page, or None if that page is gone.
    pub owner: Option<Bytes>,
    /// The pages.
    pub pages: Vec<Bytes>,
}

impl Sweep {
    /// Deletes the pages and returns their number. Returns None and deletes nothing if the tree has
    /// another owner by now, or if its owner still names it.
    ///
    /// The check uses the owner as it was loaded: an earlier command of the same Paxos round may
    /// have renamed it, which the owner page shows only when the working set is settled.
    pub fn run(&self, db: &mut WorkingSet) -> Option<usize> {
        let is_alive = db.page(&self.tree.owner_page()).is_some_and(|owner| {
            let is_named = |record| self.tree.is_named_by(record);
            self.owner.as_ref() != Some(&owner) || db.paged_as_found(&owner).is_some_and(is_named)
        });
        if is_alive && !planted!(LivingTreeSwept) {
            return None;
        }
        let deleted = self.pages.iter().filter_map(|page| db.replace(page, None));
        Some(deleted.count())
    }
}

/// Whether a record is a page, or a collection that has pages.
pub fn is_in_pages(body: &Body) -> bool {
    match body {
        Body::Collection(Collection::Page, _) => true,
        Body::Collection(_, bytes) => has_pages(bytes),
        Body::Value(_) | Body::Tombstone => false,
    }
}

/// A collection's record with its header decoded.
pub(crate) struct Opened {
    /// The locations of its trees; empty if the record holds all elements.
    pub(crate) locations: Vec<Location>,
    pub(crate) bytes: Bytes,
    pub(crate) reader: PageReader,
    /// The header of a hash with expiring fields.
    pub(crate) field_times: Option<FieldTimes>,
    /// Fields that have expired at this time are absent.
    pub(crate) now_ms: u64,
}

impl Opened {
    pub(crate) fn new(mut bytes: Bytes, reader: PageReader) -> Option<Opened> {
        let field_times = FieldTimes::read(&bytes);
        bytes.advance(FieldTimes::bytes_in(&bytes));
        let mut locations = Vec::new();
        if bytes.try_get_u8().ok()? == PAGED {
            for _ in 0..bytes.try_get_u8().ok()? {
                locations.push(Location::take(&mut bytes)?);
            }
        }
        Some(Opened {
            locations,
            bytes,
            reader,
            field_times,
            now_ms: 0,
        })
    }

    /// Has the collection decoded as it is at this time.
    pub(crate) fn at(self, now_ms: u64) -> Opened {
        Opened { now_ms, ..self }
    }
}

/// Whether the owner pages of the collection in this record name a key other than this one.
pub(crate) fn has_moved_to(record: &Bytes, key: &[u8]) -> bool {
    has_pages(record) && locations_in(record).any(|location| location.owner != xxh3_64(key))
}

/// Starts the record of a collection without pages.
pub(crate) fn whole(bytes_max: usize) -> BytesMut {
    let mut out = BytesMut::with_capacity(1 + bytes_max);
    out.put_u8(WHOLE);
    out
}

/// Starts the record of a collection with these trees.
pub(crate) fn paged(locations: &[&Location]) -> BytesMut {
    let mut out = BytesMut::with_capacity(2 + locations.len() * size_of::<Location>());
    out.put_u8(PAGED);
    out.put_u8(locations.len() as u8);
    locations.iter().for_each(|location| location.put(&mut out));
    out
}

/// Collects the page writes of a collection that is being encoded.
pub(crate) struct PageWriter<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) sizes: Sizes,
    /// The total length of the arguments of the run's writes.
    pub(crate) argument_bytes: usize,
    /// The longest collection without pages.
    pub(crate) bytes_max: usize,
    /// Whether large entries get [overflow](super::overflow) pages.
    pub(crate) has_overflow: bool,
    /// Whether an import or a restore is building the collection.
    pub(crate) is_load: bool,
    /// The ballot that names new trees, and the number of trees named after it.
    pub(crate) ballot: Version,
    pub(crate) trees: &'a mut u32,
    /// The pages to write. None deletes a page.
    pub(crate) written: &'a mut Vec<(Bytes, Option<Bytes>)>,
}

/// Redis packs names and values of up to 64 bytes, which is this fraction of the default size of a
/// collection in one record.
const PACKED_PARTS: usize = 256;

impl PageWriter<'_> {
    /// Whether a collection of this size belongs in its own record. The threshold is lower for one
    /// that has pages, so that it does not switch back and forth.
    pub(crate) fn is_whole(
        &self,
        profile: Profile,
        (elements, bytes): (usize, usize),
        has_pages: bool,
    ) -> bool {
        let is_strict =
            has_pages || self.keeps_records_short() && bytes > REWRITE_FACTOR * self.argument_bytes;
        let (mut most, mut few) = (self.sizes.whole_bytes_max, FEW);
        // Redis keeps the order of a set only while it is packed. See also `keeps_hash_order`.
        let is_many = elements > PACKED_MAX / (1 + usize::from(has_pages));
        match profile {
            Profile::Even | Profile::Uneven if is_strict && is_many => most /= 8,
            Profile::Queue if is_strict => most /= 8,
            Profile::Uneven if is_strict && bytes <= MOVED_BYTES_MAX => few = 0,
            _ => {}
        }
        // More elements may follow, and one round could not move a full record into pages then.
        let can_move = has_pages || bytes <= MOVED_BYTES_MAX;
        if self.is_load && can_move && bytes > self.sizes.leaf_bytes_max() {
            few = 0;
        }
        if has_pages {
            most /= 4;
        }
        bytes <= most || elements <= few && bytes <= self.bytes_max
    }

    /// Whether a hash without pages has to keep its order, and to be scanned in one call. `lengths`
    /// are those of its names and values.
    pub(crate) fn keeps_hash_order(
        &self,
        (fields, bytes): (usize, usize),
        mut lengths: impl Iterator<Item = usize>,
    ) -> bool {
        let whole_bytes_max = self.sizes.whole_bytes_max;
        let is_packed = |length| length <= whole_bytes_max / PACKED_PARTS;
        fields <= PACKED_FIELDS_MAX
            && (bytes <= whole_bytes_max || bytes <= self.bytes_max && lengths.all(is_packed))
    }

    /// Whether pages are written early, so that the next changes rewrite shorter records.
    pub(crate) fn keeps_records_short(&self) -> bool {
        self.written.len() < OPTIONAL_PAGES_MAX
    }

    /// The existing location of a tree or a new one. Writes the owner page if necessary.
    pub(crate) fn location_of(&mut self, location: Option<Location>) -> Location {
        let owner = xxh3_64(self.key);
        let location = match location {
            Some(location) if location.owner == owner => return location,
            Some(location) => Location { owner, ..location },
            None => {
                *self.trees += 1;
                Location {
                    name: (self.ballot, *self.trees),
                    tag: tag_of_slot(slot_of(self.key)),
                    next_page: OWNER + 1,
                    owner,
                }
            }
        };
        self.written
            .push((location.page(OWNER), Some(self.key.clone())));
        location
    }

    /// Stores a page, and returns its hash.
    pub(crate) fn write(&mut self, location: &Location, number: u64, page: Bytes) -> u64 {
        let hash = xxh3_64(&page);
        self.written.push((location.page(number), Some(page)));
        hash
    }

    pub(crate) fn free(&mut self, location: &Location, number: u64) {
        self.written.push((location.page(number), None));
    }
}

/// Up to this many elements of similar size stay in their record at any length, because pages would
/// gain little.
pub const FEW: usize = 8;
