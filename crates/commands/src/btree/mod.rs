//! Entries in an order, in pages if there are many.
//!
//! The pages are the leaves and forks of a tree whose top lies in the collection's own record. They
//! are read when something looks into them. Where a page is not at hand nothing is, and the
//! [`Shelf`] knows that it was wanted: whoever runs commands begins anew with it, so that what came
//! of such a run does not matter.
//!
//! ```text
//! leaf   0 | entry | entry ...
//! fork   1 | page | entries | bytes | hash 8 | from ...      from: a part, the others are numbers
//!        2 | page | entries | bytes | hash 8 | from | late ...             late: a part too
//! ```
//!
//! What changes is not written to its page at once, but waits beside its link ([`buffer`]). So
//! most changes of a long collection are stored with its own record alone. [`seek`] finds an entry
//! among them, [`cut`] removes many at once, and [`pack`] decides what goes down to pages.
//!
//! **Invariants**
//!
//! 1. All leaves are equally deep.
//! 2. In a tree that is sorted nothing behind a link lies before its `from`, and nothing behind an
//!    earlier one lies there or beyond. For the first link of a fork the link to that fork says so.
//! 3. Pages are as long as they should be once [`Tree::pack`] is through, not before.

mod buffer;
mod cut;
mod entries;
mod orphans;
mod pack;
pub(crate) mod pages;
mod reader;
mod seek;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::cmp::Ordering;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use buffer::{Change, Late};
use entries::Entries;
pub(crate) use seek::Spot;
use seek::Written;

use crate::btree::pages::{Dropped, Home, Opened, Shelf};
use crate::part::{put_number, put_part, take_part};

const LEAF: u8 = 0;
const FORK: u8 = 1;
const FORK_WITH_LATE: u8 = 2;

/// A leaf in memory is cut when it has more entries: putting some into its middle takes time.
const LEAF_ENTRIES_MAX: usize = 1024;

/// A fork in memory is cut when it has more links: each change goes through them one by one. A
/// fork that fits into a page has fewer.
const FORK_LINKS_MAX: usize = 256;

/// Bytes of a link, but for its `from`, as a rule.
const LINK_BYTES: usize = 20;

/// What such a tree holds.
pub(crate) trait Entry: Clone + std::fmt::Debug {
    /// Whether such entries come and go anywhere in their tree, and not at its ends as a rule.
    const IS_SCATTERED: bool;

    fn put(&self, out: &mut BytesMut);

    /// Reads what [`Entry::put`] wrote.
    fn take(bytes: &mut Bytes) -> Option<Self>;

    /// How many of these bytes the entry at their beginning takes, as [`Entry::put`] wrote it; and
    /// its [`Entry::bytes`].
    fn measure(bytes: &[u8]) -> Option<(usize, usize)>;

    /// Bytes of that form, at most.
    fn bytes(&self) -> usize;

    /// Where it belongs: entries are sorted by the bytes of these, and no two have the same. Empty
    /// where they lie as they were put.
    fn mark(&self) -> Bytes;

    /// Compares the mark of the entry that is written at the beginning of these bytes.
    fn cmp_written(bytes: &[u8], mark: &[u8]) -> Option<Ordering>;

    /// Compares its mark.
    fn cmp_mark(&self, mark: &[u8]) -> Ordering {
        self.mark()[..].cmp(mark)
    }
}

/// Compares a mark that is a number with a name behind it. The other one may be a part of a number.
pub(crate) fn cmp_numbered(number: u64, name: &[u8], mut mark: &[u8]) -> Ordering {
    match mark.try_get_u64() {
        Ok(other) => number.cmp(&other).then_with(|| name.cmp(mark)),
        Err(_) => number.to_be_bytes()[..].cmp(mark),
    }
}

/// See the module's chapter.
#[derive(Clone, Debug)]
pub(crate) struct Tree<E> {
    top: Node<E>,
    pages: Pages,
}

#[derive(Clone, Debug, Default)]
struct Pages {
    home: Option<Home>,
    shelf: Shelf,
    /// Pages that were cut off.
    dropped: Vec<Dropped>,
}

impl Pages {
    fn read(&self, number: u64, hash: u64) -> Option<Bytes> {
        self.shelf.read(self.home.as_ref()?.name_of(number), hash)
    }
}

#[derive(Clone, Debug)]
enum Node<E> {
    Leaf(Entries<E>),
    Fork(Vec<Link<E>>),
}

/// A way down.
#[derive(Clone, Debug)]
struct Link<E> {
    from: Bytes,
    /// Entries below it, and their bytes.
    entries: usize,
    bytes: usize,
    /// None: it was not stored yet.
    page: Option<u64>,
    hash: u64,
    /// What its page does not have yet.
    late: Late,
    /// Its page has to be written: there is none, or it has changed by more than is late.
    is_changed: bool,
    node: OnceCell<Box<Node<E>>>,
}

impl<E> Default for Node<E> {
    fn default() -> Node<E> {
        Node::Leaf(Entries::default())
    }
}

impl<E> Default for Tree<E> {
    fn default() -> Tree<E> {
        Tree {
            top: Node::default(),
            pages: Pages::default(),
        }
    }
}

impl<E: Entry> Node<E> {
    fn take(mut bytes: Bytes) -> Option<Node<E>> {
        let has_late = match bytes.try_get_u8().ok()? {
            LEAF => return Some(Node::Leaf(Entries::read(bytes)?)),
            FORK => false,
            FORK_WITH_LATE => true,
            _ => return None,
        };
        let (mut links, mut rest) = (Vec::new(), &bytes[..]);
        while !rest.is_empty() {
            let link = Written::read(&mut rest, has_late)?;
            links.push(Link {
                page: Some(link.page),
                entries: link.entries,
                bytes: link.bytes,
                hash: link.hash,
                from: bytes.slice_ref(link.from),
                late: Late::of(bytes.slice_ref(link.late)),
                is_changed: false,
                node: OnceCell::new(),
            });
        }
        Some(Node::Fork(links))
    }

    /// All links have their pages.
    fn put(&self, out: &mut BytesMut) {
        match self {
            Node::Leaf(leaf) => {
                out.put_u8(LEAF);
                leaf.put(out);
            }
            Node::Fork(links) => {
                let has_late = links.iter().any(|link| link.late.bytes() > 0);
                out.put_u8(if has_late { FORK_WITH_LATE } else { FORK });
                for link in links {
                    put_number(out, link.page.unwrap_or_default());
                    put_number(out, link.entries as u64);
                    put_number(out, link.bytes as u64);
                    out.put_u64(link.hash);
                    put_part(out, &link.from);
                    if has_late {
                        link.late.put(out);
                    }
                }
            }
        }
    }

    fn extent(&self) -> (usize, usize) {
        match self {
            Node::Leaf(leaf) => (leaf.len(), leaf.bytes()),
            Node::Fork(links) => {
                let both = links.iter().map(|link| (link.entries, link.bytes));
                both.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
            }
        }
    }

    /// Bytes of its own page.
    fn own_bytes(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.bytes(),
            Node::Fork(links) => links.iter().map(Link::own_bytes).sum(),
        }
    }

    /// Bytes that it takes there with all that is late, about.
    fn page_bytes(&self) -> usize {
        let late = |link: &Link<E>| link.late.bytes() + 2;
        let late: usize = match self {
            Node::Leaf(_) => 0,
            Node::Fork(links) => links.iter().map(late).sum(),
        };
        1 + self.own_bytes() + late
    }

    fn change(&mut self, place: usize, change: &Change<E>) {
        let links = match self {
            Node::Leaf(leaf) => {
                return match change {
                    Change::Insert(entry) => leaf.insert(place, entry.clone()),
                    Change::Remove { .. } => leaf.remove(place),
                    Change::Replace { entry, .. } => leaf.replace(place, entry.clone()),
                };
            }
            Node::Fork(links) => links,
        };
        let way = match change {
            Change::Insert(entry) => way_for(links, place, entry),
            Change::Remove { .. } | Change::Replace { .. } => way_to(links, place),
        };
        let Some((index, place)) = way else { return };
        links[index].change(place, change);
        // Here and not there, so that all leaves stay equally deep.
        if links[index].node.get().is_some_and(|it| it.is_too_wide()) {
            self.cut_child(index);
        }
    }

    /// Its entries, or its links.
    fn width(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.len(),
            Node::Fork(links) => links.len(),
        }
    }

    fn is_too_wide(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.len() > LEAF_ENTRIES_MAX,
            Node::Fork(links) => links.len() > FORK_LINKS_MAX,
        }
    }

    /// Keeps so many entries or links, and returns a link to a new node with the others.
    fn split_off(&mut self, width: usize) -> Link<E> {
        match self {
            Node::Leaf(leaf) => {
                let others = leaf.split_off(width);
                Link::of(between(leaf.last(), others.first()), Node::Leaf(others))
            }
            Node::Fork(links) => {
                let others = links.split_off(width);
                let from = others.first().map(|link| link.from.clone());
                Link::of(from.unwrap_or_default(), Node::Fork(others))
            }
        }
    }

    /// Makes two of the node behind a link.
    fn cut_child(&mut self, index: usize) {
        let Node::Fork(links) = self else { return };
        let Some(child) = links[index].node.get_mut() else {
            return;
        };
        let link = child.split_off(child.width() / 2);
        let first = &mut links[index];
        first.entries = first.entries.saturating_sub(link.entries);
        first.bytes = first.bytes.saturating_sub(link.bytes);
        first.is_changed = true;
        first.late.clear();
        links.insert(index + 1, link);
    }
}

/// The link to an entry, and that one's place behind it.
fn way_to<E>(links: &[Link<E>], place: usize) -> Option<(usize, usize)> {
    let mut before = 0;
    for (index, link) in links.iter().enumerate() {
        if place < before + link.entries {
            return Some((index, place - before));
        }
        before += link.entries;
    }
    None
}

/// The link behind which an entry belongs that comes before the one at a place.
fn way_for<E: Entry>(links: &[Link<E>], place: usize, entry: &E) -> Option<(usize, usize)> {
    let (mut before, mut index) = (0, 0);
    while index + 1 < links.len() {
        let end = before + links[index].entries;
        let next = &links[index + 1].from;
        // Between two of them it belongs to the one that its mark says.
        if place < end || place == end && (next.is_empty() || entry.cmp_mark(next).is_lt()) {
            break;
        }
        (before, index) = (end, index + 1);
    }
    (index < links.len()).then(|| (index, place.saturating_sub(before)))
}

/// The numbers of the pages that a page leads to.
#[cfg(test)]
pub(crate) fn pages_below(page: Bytes) -> Vec<u64> {
    match Node::<crate::fields::Field>::take(page) {
        Some(Node::Fork(links)) => links.iter().filter_map(|link| link.page).collect(),
        _ => Vec::new(),
    }
}

/// The shortest mark that parts two neighbours.
fn between<E: Entry>(last: Option<&E>, first: Option<&E>) -> Bytes {
    let (Some(last), Some(first)) = (last, first) else {
        return Bytes::new();
    };
    let (last, first) = (last.mark(), first.mark());
    let common = last
        .iter()
        .zip(&first)
        .take_while(|(one, other)| one == other);
    let length = common.count() + 1;
    // It must not hold on to the page that it was read from.
    Bytes::copy_from_slice(&first[..length.min(first.len())])
}

impl<E: Entry> Link<E> {
    /// To something that was not stored yet.
    fn of(from: Bytes, node: Node<E>) -> Link<E> {
        let (entries, bytes) = node.extent();
        Link {
            from,
            entries,
            bytes,
            page: None,
            hash: 0,
            late: Late::default(),
            is_changed: true,
            node: OnceCell::from(Box::new(node)),
        }
    }

    fn own_bytes(&self) -> usize {
        LINK_BYTES + self.from.len()
    }

    fn node(&self, pages: &Pages) -> &Node<E> {
        self.node.get_or_init(|| {
            let page = self.page.and_then(|page| pages.read(page, self.hash));
            let mut node = page.and_then(Node::take).unwrap_or_default();
            self.late.replay(|place, change| node.change(place, change));
            Box::new(node)
        })
    }

    fn change(&mut self, place: usize, change: &Change<E>) {
        let (gone, come) = match change {
            Change::Insert(entry) => ((0, 0), (1, entry.bytes())),
            Change::Remove { bytes } => ((1, *bytes), (0, 0)),
            Change::Replace { bytes, entry } => ((1, *bytes), (1, entry.bytes())),
        };
        self.entries = self.entries.saturating_add(come.0).saturating_sub(gone.0);
        self.bytes = self.bytes.saturating_add(come.1).saturating_sub(gone.1);
        if !self.is_changed {
            self.late.push(place, change);
        }
        if let Some(node) = self.node.get_mut() {
            node.change(place, change);
        }
    }

    /// Its page is to be written.
    fn node_mut(&mut self, pages: &Pages) -> &mut Node<E> {
        self.node(pages);
        self.is_changed = true;
        self.late.clear();
        // It was just read.
        self.node.get_mut().expect("a node that was read")
    }
}

impl<E: Entry> Tree<E> {
    /// Of entries in their order.
    pub(crate) fn of(entries: impl IntoIterator<Item = E>) -> Tree<E> {
        Tree {
            top: Node::Leaf(entries.into_iter().collect()),
            pages: Pages::default(),
        }
    }

    /// One that lies whole in its record.
    pub(crate) fn take_whole(bytes: Bytes) -> Option<Tree<E>> {
        Some(Tree {
            top: Node::Leaf(Entries::read(bytes)?),
            pages: Pages::default(),
        })
    }

    /// One that has pages.
    pub(crate) fn take_top(home: Home, bytes: Bytes, shelf: Shelf) -> Option<Tree<E>> {
        Some(Tree {
            top: Node::take(bytes)?,
            pages: Pages {
                home: Some(home),
                shelf,
                dropped: Vec::new(),
            },
        })
    }

    pub(crate) fn put_whole(&self, out: &mut BytesMut) {
        self.iter().for_each(|entry| entry.put(out));
    }

    pub(crate) fn put_top(&self, out: &mut BytesMut) {
        out.reserve(self.top.page_bytes());
        self.top.put(out);
    }

    /// Writes its top where something else follows.
    pub(crate) fn put_top_as_part(&self, out: &mut BytesMut) {
        let mut top = BytesMut::new();
        self.put_top(&mut top);
        put_part(out, &top);
    }

    /// Reads what [`Tree::put_top_as_part`] wrote, and takes the last of the homes.
    pub(crate) fn take_top_as_part(opened: &mut Opened) -> Option<Tree<E>> {
        let top = take_part(&mut opened.bytes)?;
        Tree::take_top(opened.homes.pop()?, top, opened.shelf.clone())
    }

    pub(crate) fn home(&self) -> Option<&Home> {
        self.pages.home.as_ref()
    }

    pub(crate) fn len(&self) -> usize {
        self.top.extent().0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes of all entries, at most.
    pub(crate) fn bytes(&self) -> usize {
        self.top.extent().1
    }

    /// The leaf with an entry, and the places that it covers.
    fn leaf_at(&self, place: usize) -> Option<(&Entries<E>, Range<usize>)> {
        let (mut node, mut covered) = (&self.top, 0..self.len());
        loop {
            let links = match node {
                Node::Leaf(leaf) => return Some((leaf, covered)),
                Node::Fork(links) => links,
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

    /// How many entries lie before a mark.
    pub(crate) fn count_before(&self, mark: &[u8]) -> usize {
        self.seek(mark).place
    }

    /// The entry with a mark, and its place.
    pub(crate) fn find(&self, mark: &[u8]) -> Option<(usize, E)> {
        let Spot { place, entry } = self.seek(mark);
        Some((place, entry?))
    }

    /// Puts an entry before the one at a place.
    pub(crate) fn insert(&mut self, place: usize, entry: E) {
        self.change(place, &Change::Insert(entry));
    }

    /// Puts an entry where it belongs; returns the one with the same mark, if there was one.
    pub(crate) fn put(&mut self, entry: E) -> Option<E> {
        let spot = self.seek(&entry.mark());
        self.put_at(spot, entry)
    }

    /// Where a mark belongs, until the tree is changed.
    pub(crate) fn seek(&self, mark: &[u8]) -> Spot<E> {
        self.top.seek(&self.pages, mark)
    }

    /// As [`Tree::put`], for whoever has just sought its mark.
    pub(crate) fn put_at(&mut self, spot: Spot<E>, entry: E) -> Option<E> {
        let change = match spot.entry.as_ref().map(E::bytes) {
            Some(bytes) => Change::Replace { bytes, entry },
            None => Change::Insert(entry),
        };
        self.change(spot.place, &change);
        spot.entry
    }

    /// Removes the entry with a mark, and returns it.
    pub(crate) fn take_out(&mut self, mark: &[u8]) -> Option<E> {
        let (place, entry) = self.find(mark)?;
        let bytes = entry.bytes();
        self.change(place, &Change::Remove { bytes });
        Some(entry)
    }

    pub(crate) fn remove(&mut self, place: usize) -> Option<E> {
        let entry = self.get(place)?.clone();
        let bytes = entry.bytes();
        self.change(place, &Change::Remove { bytes });
        Some(entry)
    }

    /// Puts an entry in the place of one with the same mark.
    pub(crate) fn replace(&mut self, place: usize, entry: E) -> Option<E> {
        let old = self.get(place)?.clone();
        let bytes = old.bytes();
        self.change(place, &Change::Replace { bytes, entry });
        Some(old)
    }

    fn change(&mut self, place: usize, change: &Change<E>) {
        self.top.change(place, change);
        if self.top.is_too_wide() {
            let link = Link::of(Bytes::new(), std::mem::take(&mut self.top));
            self.top = Node::Fork(vec![link]);
            self.top.cut_child(0);
        }
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &E> {
        self.range(0..self.len()).map(|(_, entry)| entry)
    }

    /// The entries in these places, with these.
    pub(crate) fn range(&self, places: Range<usize>) -> Iter<'_, E> {
        Iter {
            tree: self,
            places: places.start..places.end.min(self.len()),
            front: None,
            back: None,
        }
    }

    /// Makes it one that shares no pages with the one that it is a copy of.
    pub(crate) fn detach(&mut self) {
        *self = Tree::of(self.iter().cloned().collect::<Vec<E>>());
    }
}

/// Entries in their order, from both ends. Ends early where pages are missing.
pub(crate) struct Iter<'a, E> {
    tree: &'a Tree<E>,
    places: Range<usize>,
    front: Option<(&'a Entries<E>, Range<usize>)>,
    back: Option<(&'a Entries<E>, Range<usize>)>,
}

/// What is at a place, by the leaf that was looked into last.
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
    entry.ok_or_else(|| match tree.pages.shelf.waits() {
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
                    return Some((place, entry));
                }
                Err(missing) => self.places.start = missing.end.min(self.places.end),
            }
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
                    return Some((place, entry));
                }
                Err(missing) => self.places.end = missing.start.max(self.places.start),
            }
        }
        None
    }
}
