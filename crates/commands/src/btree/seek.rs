//! Searches a sorted tree by sort key without decoding the pages on the path.
//!
//! Decoding a page applies all its buffered changes. A search needs less: the position of the key
//! in the leaf, and how each buffered change above the leaf shifts that position. A page's
//! [index](super::index) has both at hand. The [updates](super::updates) on the path shift the
//! position too, and may lead to a newer leaf.
//!
//! **Invariant**: the result is the same as with decoded pages.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use mds_types::prefetch::prefetch;

use super::buffer::{Kind, Step};
use super::cache::{Page, Shortcut};
use super::index::{Content, Leaf};
use super::updates::NewestLeaf;
use super::{Entry, Link, Node, Pages, overflow};

/// A child with a larger buffer is decoded, because every search would scan that buffer.
const SKIMMED_BYTES_MAX: usize = 16 * 1024;

/// So is a child that has got more changes since it was read. Each of them searches first, and
/// would scan all the earlier ones.
const SKIMMED_CHANGES_MAX: usize = 128;

/// All links of a usual inner node.
const PREFETCHED_LINKS_MAX: usize = 32;

/// Only a damaged tree is deeper.
pub(super) const DEPTH_MAX: usize = 64;

/// The result of a search for a sort key.
pub(crate) struct Spot<E> {
    /// The number of entries before it.
    pub(super) place: usize,
    /// The entry with that sort key.
    pub(crate) entry: Option<E>,
}

impl<E: Entry> Spot<E> {
    pub(super) const FIRST: Spot<E> = Spot {
        place: 0,
        entry: None,
    };

    /// Wraps around, so that updates can take entries away.
    pub(super) fn behind(self, entries: usize) -> Spot<E> {
        let place = self.place.wrapping_add(entries);
        Spot { place, ..self }
    }

    fn in_leaf(leaf: &Leaf, page: &Bytes, sort_key: &[u8]) -> Spot<E> {
        let (place, start) = leaf.find::<E>(page, sort_key);
        let entry = start.and_then(|start| E::take(&mut page.slice(start..)));
        Spot { place, entry }
    }

    /// Adjusts the result for these buffered changes. `from` gives the bytes from an offset on.
    fn follow<'a>(&mut self, steps: &[Step], from: impl Fn(usize) -> &'a [u8], sort_key: &[u8]) {
        let mut steps = steps.iter();
        while let Some(step) = shift(&mut self.place, &mut steps) {
            let entry = from(step.start as usize);
            if step.kind == Kind::Remove {
                self.entry = None;
                continue;
            }
            match E::cmp_written(entry, sort_key) {
                Some(order @ (Ordering::Less | Ordering::Greater)) => {
                    let stride = usize::from(order.is_lt());
                    let run = sorted_run(steps.as_slice(), self.place + stride, stride);
                    let order_of = |it: &Step| E::cmp_written(from(it.start as usize), sort_key);
                    let alike = run.partition_point(|it| order_of(it) == Some(order));
                    self.place = self.place.wrapping_add(stride * (1 + alike));
                    steps = steps.as_slice()[alike..].iter();
                }
                Some(Ordering::Equal) => {
                    let length = E::measure(entry).map_or(0, |(length, _)| length);
                    self.entry = E::take(&mut Bytes::copy_from_slice(&entry[..length]));
                }
                None => {}
            }
        }
    }
}

/// The leading insertions at positions that go on from `place` with a stride of one or of zero.
/// Their entries ascend or descend, as scores do that are times, so they need no comparison each.
fn sorted_run(steps: &[Step], place: usize, stride: usize) -> &[Step] {
    let ends =
        |(at, it): (usize, &Step)| it.kind != Kind::Insert || it.place != place + at * stride;
    &steps[..steps
        .iter()
        .enumerate()
        .position(ends)
        .unwrap_or(steps.len())]
}

/// Shifts a position by the changes before it, up to the next change at that very position.
fn shift<'a>(place: &mut usize, steps: &mut std::slice::Iter<'a, Step>) -> Option<&'a Step> {
    let mut now = *place;
    let found = steps.find(|step| {
        if step.place == now {
            return true;
        }
        let shifted = now.wrapping_add_signed(step.kind as isize);
        now = std::hint::select_unpredictable(step.place < now, shifted, now);
        false
    });
    *place = now;
    found
}

impl<E: Entry> Node<E> {
    pub(super) fn seek(&self, pages: &Pages, sort_key: &[u8]) -> Spot<E> {
        match self.descend(pages, sort_key) {
            (spot, None) => spot,
            (start, Some(link)) => link.seek(pages, sort_key).behind(start.place),
        }
    }

    /// Searches the decoded nodes. If the search goes on in a page, returns the link to that page
    /// and the position at which it starts.
    fn descend(&self, pages: &Pages, sort_key: &[u8]) -> (Spot<E>, Option<&Link<E>>) {
        let (mut node, mut before) = (self, 0_usize);
        loop {
            let links = match node {
                Node::Leaf(leaf) => {
                    let place = leaf.count_before(sort_key);
                    let entry = leaf
                        .get(place)
                        .filter(|one| one.cmp_sort_key(sort_key).is_eq());
                    let entry = entry.cloned();
                    return (Spot { place, entry }.behind(before), None);
                }
                Node::Inner(links) => links,
            };
            let Some(others) = links.get(1..) else {
                return (Spot::FIRST.behind(before), None);
            };
            // The binary search would otherwise wait for memory twice in each step.
            for link in others.iter().take(PREFETCHED_LINKS_MAX) {
                prefetch(&link.from[..]);
            }
            let at = others.partition_point(|link| is_at_most(&link.from, sort_key));
            if let Some(page) = links[at].known_leaf() {
                prefetch(page);
            }
            links[at].buffer.prefetch();
            before = before.saturating_add(links[..at].iter().map(|link| link.entries).sum());
            if links[at].is_skimmed() {
                return (Spot::FIRST.behind(before), Some(&links[at]));
            }
            node = links[at].node(pages);
        }
    }
}

/// `from <= sort_key`. Most separators are so short that a call of `memcmp` would take longer.
pub(super) fn is_at_most(from: &[u8], sort_key: &[u8]) -> bool {
    let mut first = from.iter().zip(sort_key).take(size_of::<u64>());
    match first.find(|(one, other)| one != other) {
        Some((one, other)) => one < other,
        None => from <= sort_key,
    }
}

impl<E: Entry> Link<E> {
    /// Whether its child is searched without being decoded.
    pub(super) fn is_skimmed(&self) -> bool {
        self.node.get().is_none()
            && self.buffer.bytes() <= SKIMMED_BYTES_MAX
            && self.buffer.added_changes() <= SKIMMED_CHANGES_MAX
    }

    /// Searches its page, and then its buffer.
    fn seek(&self, pages: &Pages, sort_key: &[u8]) -> Spot<E> {
        let Some(mut spot) = self.seek_in_page(pages, sort_key) else {
            return Spot::FIRST;
        };
        let from = |start| self.buffer.bytes_from(start);
        spot.follow(self.buffer.steps::<E>(), from, sort_key);
        // Only wrong counts lead beyond the end.
        spot.place = spot.place.min(self.entries);
        spot
    }

    /// None if a page is missing or damaged.
    fn seek_in_page(&self, pages: &Pages, sort_key: &[u8]) -> Option<Spot<E>> {
        let mut newest = NewestLeaf::default();
        if let Some(page) = self.known_leaf() {
            return in_indexed_page(pages, page, sort_key, newest, DEPTH_MAX);
        }
        let child = (self.page?, self.hash);
        if overflow::is_head(child.0) {
            return pages.seek_in_overflow(child, sort_key);
        }
        let page = read_child::<E>(pages, &self.shortcut, child)?;
        self.remember_if_leaf(&page);
        let gained = self.updates.search(sort_key, &mut newest);
        Some(in_indexed_page(pages, &page, sort_key, newest, DEPTH_MAX)?.behind(gained))
    }
}

/// None if the page is missing or damaged.
pub(super) fn read_indexed<E: Entry>(
    pages: &Pages,
    (number, hash): (u64, u64),
) -> Option<Arc<Page>> {
    let name = pages.location.as_ref()?.name_of(number);
    pages.reader.read_indexed::<E>(name, hash)
}

/// As [`read_indexed`], by the link's shortcut if possible.
fn read_child<E: Entry>(
    pages: &Pages,
    shortcut: &Shortcut,
    (number, hash): (u64, u64),
) -> Option<Arc<Page>> {
    let read = || read_indexed::<E>(pages, (number, hash));
    pages.reader.by_shortcut(shortcut, hash, read)
}

fn in_indexed_page<'a, E: Entry>(
    pages: &Pages,
    page: &'a Page,
    sort_key: &[u8],
    mut newest: NewestLeaf<'a>,
    depth: usize,
) -> Option<Spot<E>> {
    let index = page.index.as_ref()?;
    index.prefetch();
    let child = match &index.content {
        Content::Leaf(leaf) => return Some(Spot::in_leaf(leaf, &page.bytes, sort_key)),
        Content::Inner(inner) => inner.find(&page.bytes, sort_key)?,
    };
    let link = &child.link;
    let (target, gained) = match newest.descend((!child.is_first).then_some(link.from)) {
        // The links above count the updated leaf itself among what was gained.
        Some(leaf) => (
            (leaf.page, leaf.hash),
            link.entries.wrapping_sub(leaf.new.entries),
        ),
        None => (
            (link.page, link.hash),
            newest.search(link.updates, sort_key),
        ),
    };
    let spot = if overflow::is_head(target.0) {
        pages.seek_in_overflow(target, sort_key)?
    } else {
        let below = read_child::<E>(pages, child.shortcut, target)?;
        in_indexed_page(pages, &below, sort_key, newest, depth.checked_sub(1)?)?
    };
    let mut spot = spot.behind(gained);
    spot.follow(child.steps, |start| &page.bytes[start..], sort_key);
    Some(spot.behind(child.before))
}
