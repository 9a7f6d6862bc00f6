//! The B-tree that stores a long collection.
//!
//! The root is in the collection's own record. All other nodes are [`pages`], which are read on
//! demand. A page that is not available counts as empty, and the [`PageReader`] records its name.
//! The caller then discards the result, loads the page and runs the command again.
//!
//! ```text
//! leaf    0 | entry | entry ...
//! inner   1 | page | entries | bytes | hash 8 | from ...      from: a part, the rest are numbers
//!         2 | page | entries | bytes | hash 8 | from | buffer ...         buffer: a part too
//!         5 | page | entries | bytes | hash 8 | from | buffer | updates ...     and updates
//! ```
//!
//! Changes are kept in a [`buffer`] with the link to their page, so most of them write only the
//! collection's own record. [`seek`] searches through buffers, [`cut`] removes ranges, [`pack`]
//! and [`early`] decide what is flushed to pages, and [`reclaim`] frees the space of removed
//! entries. The [`cache`] keeps pages between executions, each with an [`index`] for searches.
//! The inner nodes of hot trees stay [`decoded`].
//! A large tree [writes its changes through](write_through) to the leaves, and buffers only the
//! [`updates`] of their links. A large entry lies in [`overflow`] pages.
//! [`difference`] compares two versions of a tree.
//!
//! **Invariants**
//!
//! 1. All leaves have the same depth.
//! 2. In a sorted tree, the entries below a link sort at or after its `from`, and before the `from`
//!    of the next link. The first link of a node takes its lower bound from the parent.
//! 3. Pages respect their size limits only after [`Tree::pack`].

mod buffer;
mod build;
mod cache;
mod cut;
mod decoded;
mod difference;
mod early;
mod entries;
mod feed;
mod index;
pub(crate) mod local;
mod orphans;
mod overflow;
mod pack;
pub(crate) mod pages;
mod reader;
mod reclaim;
mod removals;
mod scan;
mod seek;
mod sorter;
#[cfg(test)]
pub(crate) mod tests;
mod updates;
mod walk;
mod write_through;

use std::cell::{Cell, OnceCell};
use std::cmp::Ordering;
use std::ops::Range;
use std::rc::Rc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use buffer::{Buffer, Change, Kind, NewEntry};
use cache::{Page, Shortcut};
pub use decoded::DecodedTrees;
use decoded::KnownLeaf;
pub(crate) use difference::{Changed, SharedRun};
use entries::Entries;
pub(crate) use feed::PageFeed;
use index::{Content, Written};
pub(crate) use removals::{REBUILT_BYTES_MAX, Removals};
pub(crate) use scan::Direction;
pub(crate) use seek::Spot;
pub(crate) use sorter::Sorter;
use updates::{Extent, Updates};
pub(crate) use walk::MANY_ENTRIES_MIN;

use crate::btree::pages::{Dropped, Location, Opened, PageReader};
use crate::part::{put_number, put_part, take_part};

const LEAF: u8 = 0;
const INNER: u8 = 1;
const INNER_BUFFERED: u8 = 2;
const OVERFLOW_HEAD: u8 = 3;
// 4 marks the root of an ordered hash: see `fields/ordered.rs`.
const INNER_UPDATED: u8 = 5;

/// Whether a page that begins with this byte is an inner node.
fn is_inner(kind: u8) -> bool {
    matches!(kind, INNER | INNER_BUFFERED | INNER_UPDATED)
}

/// A leaf in memory is split above this many entries, because inserting into it takes linear time.
const LEAF_ENTRIES_MAX: usize = 1024;

/// An inner node in memory is split above this many links, because each change scans them. A node
/// that fits into a page has fewer.
const INNER_LINKS_MAX: usize = 256;

/// The typical size of a link without its `from`.
const LINK_BYTES: usize = 20;

/// The typical number of links in an inner node.
const USUAL_LINKS: usize = 12;

/// How a kind of collection is typically used, which decides when it gets pages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Profile {
    Usual,
    /// It changes at its ends, and all the time, even while it is short.
    Queue,
    /// Its elements have similar sizes, and change one at a time.
    Even,
    /// Small elements change beside large ones.
    Uneven,
}

/// An element of a tree.
pub(crate) trait Entry: Clone + std::fmt::Debug + 'static {
    /// Whether changes are spread over the whole tree, instead of occurring mostly at its ends.
    const IS_SCATTERED: bool;

    const PROFILE: Profile = Profile::Usual;

    fn put(&self, out: &mut BytesMut);

    /// Reads what [`Entry::put`] wrote.
    fn take(bytes: &mut Bytes) -> Option<Self>;

    /// The encoded length of the entry at the start of these bytes, and its [`Entry::bytes`].
    fn measure(bytes: &[u8]) -> Option<(usize, usize)>;

    /// An upper bound of its encoded length.
    fn bytes(&self) -> usize;

    /// Entries are sorted by the bytes of their sort keys, which are unique. Empty in a tree that
    /// is ordered by position only.
    fn sort_key(&self) -> Bytes;

    /// Compares the sort key of the encoded entry at the start of these bytes.
    fn cmp_written(bytes: &[u8], sort_key: &[u8]) -> Option<Ordering>;

    /// The first four bytes of that sort key, for all entries of a type or for none.
    fn head_written(_bytes: &[u8]) -> Option<u32> {
        None
    }

    /// Compares its sort key.
    fn cmp_sort_key(&self, sort_key: &[u8]) -> Ordering {
        self.sort_key()[..].cmp(sort_key)
    }
}

/// Compares a sort key that is a number followed by a name. The other key may be a prefix of a
/// number.
pub(crate) fn cmp_numbered(number: u64, name: &[u8], mut sort_key: &[u8]) -> Ordering {
    match sort_key.try_get_u64() {
        Ok(other) => number.cmp(&other).then_with(|| name.cmp(sort_key)),
        Err(_) => number.to_be_bytes()[..].cmp(sort_key),
    }
}

/// A B-tree of entries.
#[derive(Clone, Debug)]
pub(crate) struct Tree<E: Entry> {
    root: Node<E>,
    pages: Pages,
}

#[derive(Clone, Debug, Default)]
struct Pages {
    location: Option<Location>,
    reader: PageReader,
    /// The tree has written changes through. Its root then keeps the form with updates, because
    /// release 0.6.0 refuses such a root, but takes such a page for an empty one.
    may_have_updates: bool,
    /// Pages that were unlinked.
    dropped: Vec<Dropped>,
    /// The bytes that removals and shorter replacements have taken away since the tree was packed.
    shrunk_bytes: usize,
    /// The changes of single entries since the root was read.
    changes: usize,
    /// The searches by sort key since then.
    searches: Cell<usize>,
    /// The tree stays [`decoded`] for so many more executions, even if it is not hot in them.
    decoded_executions_left: usize,
}

impl Pages {
    /// Decodes a page.
    fn node<E: Entry>(&self, number: u64, hash: u64) -> Option<Node<E>> {
        if overflow::is_head(number) {
            return self.overflow_leaf(number, hash);
        }
        let name = self.location.as_ref()?.name_of(number);
        Node::of_page(&*self.reader.open(name, hash)?)
    }
}

#[derive(Clone, Debug)]
enum Node<E> {
    Leaf(Entries<E>),
    Inner(Vec<Link<E>>),
}

/// A pointer from an inner node to a child.
#[derive(Clone, Debug)]
struct Link<E> {
    from: Bytes,
    /// The number of entries below it, and their bytes.
    entries: usize,
    bytes: usize,
    /// None if the child has not been stored yet.
    page: Option<u64>,
    hash: u64,
    /// What the child's page does not contain yet: new links to leaves, and then changes.
    updates: Updates,
    buffer: Buffer,
    /// The child's page must be written: it does not exist, or the buffer lacks some of its
    /// changes.
    is_changed: bool,
    /// It comes from an update, so its child is a leaf that may have become small.
    is_updated_leaf: bool,
    /// Neither `from` nor the buffer is a slice of a page.
    owns_bytes: bool,
    /// A savepoint shares it until it changes.
    node: OnceCell<Rc<Node<E>>>,
    /// The child's page, once a search has found that it is a leaf.
    leaf: OnceCell<KnownLeaf>,
    shortcut: Shortcut,
}

impl<E> Default for Node<E> {
    fn default() -> Node<E> {
        Node::Leaf(Entries::default())
    }
}

impl<E: Entry> Default for Tree<E> {
    fn default() -> Tree<E> {
        Tree {
            root: Node::default(),
            pages: Pages::default(),
        }
    }
}

impl<E: Entry> Node<E> {
    fn of_page(page: &Page) -> Option<Node<E>> {
        let mut node = Node::take(page.bytes.clone())?;
        if let Some(index) = page.index_of::<E>()
            && let (Content::Inner(inner), Node::Inner(links)) = (&index.content, &mut node)
        {
            for (link, bytes) in links.iter_mut().zip(inner.removed_bytes()) {
                link.buffer.set_removed_bytes(bytes);
            }
        }
        Some(node)
    }

    fn take(mut bytes: Bytes) -> Option<Node<E>> {
        let kind = bytes.try_get_u8().ok()?;
        if !is_inner(kind) {
            return (kind == LEAF).then(|| Entries::read(bytes).map(Node::Leaf))?;
        }
        let mut links = Vec::with_capacity(USUAL_LINKS.max(bytes.len().min(1_024) / LINK_BYTES));
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let link = Written::read(&mut rest, kind)?;
            let extent = Extent {
                entries: link.entries,
                bytes: link.bytes,
            };
            links.push(Link {
                updates: Updates::of(&bytes, link.updates),
                buffer: Buffer::of(bytes.slice_ref(link.buffer)),
                ..Link::stored(bytes.slice_ref(link.from), extent, link.page, link.hash)
            });
        }
        Some(Node::Inner(links))
    }

    /// Every link must have a page.
    fn put(&self, out: &mut BytesMut) {
        self.put_with_updates(out, false);
    }

    /// `may_have_updates` gives an inner node the form with updates, even if it has none.
    fn put_with_updates(&self, out: &mut BytesMut, may_have_updates: bool) {
        match self {
            Node::Leaf(leaf) => {
                out.put_u8(LEAF);
                leaf.put(out);
            }
            Node::Inner(links) => {
                let has_updates = links.iter().any(|link| !link.updates.is_empty());
                let kind = if may_have_updates || has_updates {
                    INNER_UPDATED
                } else if links.iter().any(|link| link.buffer.bytes() > 0) {
                    INNER_BUFFERED
                } else {
                    INNER
                };
                out.put_u8(kind);
                for link in links {
                    put_number(out, link.page.unwrap_or_default());
                    put_number(out, link.entries as u64);
                    put_number(out, link.bytes as u64);
                    out.put_u64(link.hash);
                    put_part(out, &link.from);
                    if kind != INNER {
                        link.buffer.put(out);
                    }
                    if kind == INNER_UPDATED {
                        link.updates.put(out);
                    }
                }
            }
        }
    }

    fn extent(&self) -> (usize, usize) {
        match self {
            Node::Leaf(leaf) => (leaf.len(), leaf.bytes()),
            Node::Inner(links) => {
                let both = links.iter().map(|link| (link.entries, link.bytes));
                both.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
            }
        }
    }

    /// The bytes of its entries or links, without buffers.
    fn own_bytes(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.bytes(),
            Node::Inner(links) => links.iter().map(Link::own_bytes).sum(),
        }
    }

    /// The approximate size of its page, including buffers.
    fn page_bytes(&self) -> usize {
        let buffer = |link: &Link<E>| link.buffered_bytes() + 2;
        let buffer: usize = match self {
            Node::Leaf(_) => 0,
            Node::Inner(links) => links.iter().map(buffer).sum(),
        };
        1 + self.own_bytes() + buffer
    }

    fn change(&mut self, place: usize, change: &Change<'_, E>) {
        let links = match self {
            Node::Leaf(leaf) => return leaf.change(place, change),
            Node::Inner(links) => links,
        };
        let way = match change.kind {
            Kind::Insert => link_for(links, place, &change.entry),
            Kind::Remove | Kind::Replace => link_to(links, place),
        };
        let Some((index, place)) = way else { return };
        links[index].change(place, change);
        // The parent splits the child, so that all leaves keep the same depth.
        if links[index].node.get().is_some_and(|it| it.is_too_wide()) {
            self.split_child(index);
        }
    }

    /// The number of its entries or links.
    fn width(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.len(),
            Node::Inner(links) => links.len(),
        }
    }

    fn is_too_wide(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.len() > LEAF_ENTRIES_MAX,
            Node::Inner(links) => links.len() > INNER_LINKS_MAX,
        }
    }

    /// Keeps `width` entries or links, and returns a link to a new node with the rest.
    fn split_off(&mut self, width: usize) -> Link<E> {
        match self {
            Node::Leaf(leaf) => {
                let others = leaf.split_off(width);
                Link::of(between(leaf.last(), others.first()), Node::Leaf(others))
            }
            Node::Inner(links) => {
                let others = links.split_off(width);
                let from = others.first().map(|link| link.from.clone());
                Link::of(from.unwrap_or_default(), Node::Inner(others))
            }
        }
    }

    /// Splits a child in two.
    fn split_child(&mut self, index: usize) {
        let Node::Inner(links) = self else { return };
        let Some(child) = links[index].decoded_mut() else {
            return;
        };
        let link = child.split_off(child.width() / 2);
        let first = &mut links[index];
        first.entries = first.entries.saturating_sub(link.entries);
        first.bytes = first.bytes.saturating_sub(link.bytes);
        first.mark_changed();
        links.insert(index + 1, link);
    }
}

/// The link that leads to a position, and that position within the child.
fn link_to<E>(links: &[Link<E>], place: usize) -> Option<(usize, usize)> {
    let mut before = 0;
    for (index, link) in links.iter().enumerate() {
        if place < before + link.entries {
            return Some((index, place - before));
        }
        before += link.entries;
    }
    None
}

/// The link that receives an entry inserted at a position, and that position within the child.
fn link_for<E: Entry>(
    links: &[Link<E>],
    place: usize,
    entry: &NewEntry<'_, E>,
) -> Option<(usize, usize)> {
    let (mut before, mut index) = (0, 0);
    while index + 1 < links.len() {
        let end = before + links[index].entries;
        let next = &links[index + 1].from;
        // At the boundary of two children, the sort key decides.
        if place < end || place == end && (next.is_empty() || entry.is_before(next)) {
            break;
        }
        (before, index) = (end, index + 1);
    }
    (index < links.len()).then(|| (index, place.saturating_sub(before)))
}

/// The shortest separator key between two adjacent entries.
fn between<E: Entry>(last: Option<&E>, first: Option<&E>) -> Bytes {
    let (Some(last), Some(first)) = (last, first) else {
        return Bytes::new();
    };
    separator(&last.sort_key(), &first.sort_key())
}

/// The shortest start of the sort key `first` that sorts after `last`.
fn separator(last: &[u8], first: &[u8]) -> Bytes {
    let common = last
        .iter()
        .zip(first)
        .take_while(|(one, other)| one == other);
    let length = common.count() + 1;
    // A slice would keep the whole page in memory.
    Bytes::copy_from_slice(&first[..length.min(first.len())])
}

impl<E: Entry> Link<E> {
    /// A link to a node that has not been stored yet.
    fn of(from: Bytes, node: Node<E>) -> Link<E> {
        let (entries, bytes) = node.extent();
        Link {
            page: None,
            is_changed: true,
            node: OnceCell::from(Rc::new(node)),
            ..Link::stored(from, Extent { entries, bytes }, 0, 0)
        }
    }

    /// A link to a page that has all changes.
    #[inline]
    fn stored(from: Bytes, extent: Extent, page: u64, hash: u64) -> Link<E> {
        Link {
            from,
            entries: extent.entries,
            bytes: extent.bytes,
            page: Some(page),
            hash,
            updates: Updates::default(),
            buffer: Buffer::default(),
            is_changed: false,
            is_updated_leaf: false,
            owns_bytes: false,
            node: OnceCell::new(),
            leaf: OnceCell::new(),
            shortcut: Shortcut::default(),
        }
    }

    fn own_bytes(&self) -> usize {
        LINK_BYTES + self.from.len()
    }

    fn node(&self, pages: &Pages) -> &Node<E> {
        self.node.get_or_init(|| {
            let node = self.page.and_then(|page| pages.node::<E>(page, self.hash));
            Rc::new(self.child_of(node.unwrap_or_default()))
        })
    }

    /// Turns its decoded page into its child.
    fn child_of(&self, mut page: Node<E>) -> Node<E> {
        self.updates.apply(&mut page);
        self.buffer
            .replay(|place, change| page.change(place, change));
        page
    }

    /// The bytes of its updates and its buffer.
    fn buffered_bytes(&self) -> usize {
        self.updates.bytes() + self.buffer.bytes()
    }

    /// Has the page of its decoded child written, which leaves nothing to buffer.
    fn mark_changed(&mut self) {
        self.is_changed = true;
        self.shortcut = Shortcut::default();
        self.updates = Updates::default();
        self.buffer.clear();
    }

    fn change(&mut self, place: usize, change: &Change<'_, E>) {
        self.entries = self.entries.saturating_add_signed(change.kind as isize);
        self.bytes =
            (self.bytes.saturating_add(change.added_bytes)).saturating_sub(change.removed_bytes);
        if !self.is_changed {
            self.buffer.push(place, change);
        }
        if let Some(node) = self.decoded_mut() {
            node.change(place, change);
        }
    }

    /// The child, if it is decoded.
    fn decoded_mut(&mut self) -> Option<&mut Node<E>> {
        self.node.get_mut().map(Rc::make_mut)
    }

    fn take_decoded(&mut self) -> Option<Node<E>> {
        self.node.take().map(Rc::unwrap_or_clone)
    }

    /// The child, whose page is marked to be written.
    fn node_mut(&mut self, pages: &Pages) -> &mut Node<E> {
        self.node(pages);
        self.mark_changed();
        // `self.node` has just initialized the cell.
        self.decoded_mut().expect("a node that was read")
    }
}

impl<E: Entry> Tree<E> {
    /// A tree of entries that are already in order.
    pub(crate) fn of(entries: impl IntoIterator<Item = E>) -> Tree<E> {
        Tree {
            root: Node::Leaf(entries.into_iter().collect()),
            pages: Pages::default(),
        }
    }

    /// A tree of entries in any order.
    pub(crate) fn sorted(entries: impl Iterator<Item = E>) -> Tree<E> {
        let mut entries: Vec<E> = entries.collect();
        entries.sort_by_cached_key(Entry::sort_key);
        Tree::of(entries)
    }

    /// Decodes a tree that is stored entirely in its record.
    pub(crate) fn take_whole(bytes: Bytes) -> Option<Tree<E>> {
        Some(Tree {
            root: Node::Leaf(Entries::read(bytes)?),
            pages: Pages::default(),
        })
    }

    /// Decodes the tree that ends a record: its root if a location is left, or else its entries.
    pub(crate) fn take_last(mut opened: Opened) -> Option<Tree<E>> {
        match opened.locations.pop() {
            Some(location) => Tree::take_root(location, opened.bytes, opened.reader),
            None => Tree::take_whole(opened.bytes),
        }
    }

    /// Writes what [`Tree::take_last`] reads. The tree has been [packed](Tree::pack).
    pub(crate) fn put_last(&self, out: &mut BytesMut) {
        match self.location() {
            Some(_) => self.put_root(out),
            None => self.put_whole(out),
        }
    }

    /// Decodes the root of a tree that has pages.
    pub(crate) fn take_root(
        location: Location,
        bytes: Bytes,
        reader: PageReader,
    ) -> Option<Tree<E>> {
        let may_have_updates = bytes.first() == Some(&INNER_UPDATED);
        let mut tree = Tree {
            root: Node::take(bytes)?,
            pages: Pages {
                may_have_updates,
                location: Some(location),
                reader,
                ..Pages::default()
            },
        };
        tree.take_decoded_nodes();
        Some(tree)
    }

    pub(crate) fn put_whole(&self, out: &mut BytesMut) {
        match &self.root {
            Node::Leaf(leaf) => leaf.put(out),
            Node::Inner(_) => self.iter().for_each(|entry| entry.put(out)),
        }
    }

    pub(crate) fn put_root(&self, out: &mut BytesMut) {
        out.reserve(self.root.page_bytes());
        self.root.put_with_updates(out, self.pages.may_have_updates);
    }

    /// Writes the root with a length prefix, so that more data can follow.
    pub(crate) fn put_root_as_part(&self, out: &mut BytesMut) {
        let mut root = BytesMut::with_capacity(self.root.page_bytes());
        self.put_root(&mut root);
        put_part(out, &root);
    }

    /// Reads what [`Tree::put_root_as_part`] wrote, and takes the last of the locations.
    pub(crate) fn take_root_as_part(opened: &mut Opened) -> Option<Tree<E>> {
        let root = take_part(&mut opened.bytes)?;
        Tree::take_root(opened.locations.pop()?, root, opened.reader.clone())
    }

    pub(crate) fn location(&self) -> Option<&Location> {
        self.pages.location.as_ref()
    }

    /// Whether a page was missing, so that the running command's result will be discarded.
    pub(crate) fn is_short_of_pages(&self) -> bool {
        self.pages.reader.is_short()
    }

    pub(crate) fn len(&self) -> usize {
        self.root.extent().0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An upper bound of the bytes of all entries.
    pub(crate) fn bytes(&self) -> usize {
        self.root.extent().1
    }

    /// The leaf that contains a position, and the range that it covers.
    fn leaf_at(&self, place: usize) -> Option<(&Entries<E>, Range<usize>)> {
        let (mut node, mut covered) = (&self.root, 0..self.len());
        loop {
            let links = match node {
                Node::Leaf(leaf) => return Some((leaf, covered)),
                Node::Inner(links) => links,
            };
            let mut start = covered.start;
            let link = links.iter().find(|link| {
                let is_it = place < start + link.entries;
                start += if is_it { 0 } else { link.entries };
                is_it
            })?;
            covered = start..start + link.entries;
            node = link.node(&self.pages);
        }
    }

    pub(crate) fn get(&self, place: usize) -> Option<&E> {
        let (entries, covered) = self.leaf_at(place)?;
        entries.get(place.checked_sub(covered.start)?)
    }

    pub(crate) fn first(&self) -> Option<&E> {
        self.get(0)
    }

    pub(crate) fn last(&self) -> Option<&E> {
        self.get(self.len().checked_sub(1)?)
    }

    /// The number of entries before a sort key.
    pub(crate) fn count_before(&self, sort_key: &[u8]) -> usize {
        self.seek(sort_key).place
    }

    /// The position and the entry with this sort key.
    pub(crate) fn find(&self, sort_key: &[u8]) -> Option<(usize, E)> {
        let Spot { place, entry } = self.seek(sort_key);
        Some((place, entry?))
    }

    /// Inserts an entry at a position.
    pub(crate) fn insert(&mut self, place: usize, entry: E) {
        self.change(place, &Change::put(None, &entry));
    }

    /// Inserts an entry in sort order. Returns the entry with the same sort key that it replaces.
    pub(crate) fn put(&mut self, entry: E) -> Option<E> {
        let spot = self.seek(&entry.sort_key());
        self.put_at(spot, entry)
    }

    /// Finds the position of a sort key, which is valid until the tree changes.
    pub(crate) fn seek(&self, sort_key: &[u8]) -> Spot<E> {
        self.pages.searches.update(|searches| searches + 1);
        self.root.seek(&self.pages, sort_key)
    }

    /// As [`Tree::put`], with the result of [`Tree::seek`].
    pub(crate) fn put_at(&mut self, spot: Spot<E>, entry: E) -> Option<E> {
        self.change(spot.place, &Change::put(spot.entry.as_ref(), &entry));
        spot.entry
    }

    /// Removes and returns the entry with this sort key.
    pub(crate) fn take_out(&mut self, sort_key: &[u8]) -> Option<E> {
        let (place, entry) = self.find(sort_key)?;
        self.change(place, &Change::remove(&entry));
        Some(entry)
    }

    pub(crate) fn remove(&mut self, place: usize) -> Option<E> {
        let entry = self.get(place)?.clone();
        self.change(place, &Change::remove(&entry));
        Some(entry)
    }

    /// Replaces the entry at a position with one that has the same sort key.
    pub(crate) fn replace(&mut self, place: usize, entry: E) -> Option<E> {
        let old = self.get(place)?.clone();
        self.change(place, &Change::put(Some(&old), &entry));
        Some(old)
    }

    fn change(&mut self, place: usize, change: &Change<'_, E>) {
        self.pages.changes += 1;
        self.pages.shrunk_bytes += change.removed_bytes.saturating_sub(change.added_bytes);
        self.root.change(place, change);
        if self.root.is_too_wide() {
            let link = Link::of(Bytes::new(), std::mem::take(&mut self.root));
            self.root = Node::Inner(vec![link]);
            self.root.split_child(0);
        }
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &E> {
        self.range(0..self.len()).map(|(_, entry)| entry)
    }

    /// The entries in a range, with their positions.
    pub(crate) fn range(&self, places: Range<usize>) -> Iter<'_, E> {
        Iter {
            tree: self,
            places: places.start..places.end.min(self.len()),
            front: None,
            back: None,
            gaps_left: FIRST_GAPS_MAX,
        }
    }

    /// Copies all entries, so that a cloned tree shares no pages with its original.
    pub(crate) fn detach(&mut self) {
        *self = Tree::of(self.iter().cloned().collect::<Vec<E>>());
    }
}

/// Before its first entry, an iterator skips only this many missing pages. Many callers need few
/// entries, and their read-ahead would otherwise triple with each level of the tree.
const FIRST_GAPS_MAX: usize = 3;

/// Iterates over entries from both ends. Stops early if pages are missing.
pub(crate) struct Iter<'a, E: Entry> {
    tree: &'a Tree<E>,
    places: Range<usize>,
    front: Option<(&'a Entries<E>, Range<usize>)>,
    back: Option<(&'a Entries<E>, Range<usize>)>,
    gaps_left: usize,
}

/// The entry at a position, or the range to skip. `leaf` caches the last leaf.
fn look<'a, E: Entry>(
    tree: &'a Tree<E>,
    leaf: &mut Option<(&'a Entries<E>, Range<usize>)>,
    place: usize,
) -> Result<&'a E, Range<usize>> {
    if !matches!(leaf, Some((_, covered)) if covered.contains(&place)) {
        *leaf = tree.leaf_at(place);
    }
    let Some((entries, covered)) = leaf else {
        return Err(0..usize::MAX);
    };
    let entry = entries.get(place - covered.start);
    entry.ok_or_else(|| match tree.pages.reader.waits() {
        true => 0..usize::MAX,
        false => covered.clone(),
    })
}

impl<'a, E: Entry> Iterator for Iter<'a, E> {
    type Item = (usize, &'a E);

    fn next(&mut self) -> Option<(usize, &'a E)> {
        while !self.places.is_empty() {
            let place = self.places.start;
            match look(self.tree, &mut self.front, place) {
                Ok(entry) => {
                    self.places.start += 1;
                    self.gaps_left = usize::MAX;
                    return Some((place, entry));
                }
                Err(_) if self.gaps_left == 0 => break,
                Err(missing) => self.places.start = missing.end.min(self.places.end),
            }
            self.gaps_left -= 1;
        }
        None
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, Some(self.places.len()))
    }
}

impl<E: Entry> DoubleEndedIterator for Iter<'_, E> {
    fn next_back(&mut self) -> Option<Self::Item> {
        while !self.places.is_empty() {
            let place = self.places.end - 1;
            match look(self.tree, &mut self.back, place) {
                Ok(entry) => {
                    self.places.end -= 1;
                    self.gaps_left = usize::MAX;
                    return Some((place, entry));
                }
                Err(_) if self.gaps_left == 0 => break,
                Err(missing) => self.places.end = missing.start.max(self.places.start),
            }
            self.gaps_left -= 1;
        }
        None
    }
}
