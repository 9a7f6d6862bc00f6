//! The index of a page: where its entries, links and buffered changes begin.
//!
//! A search in an encoded page would have to measure everything before its key. The index is built
//! once, stays with the page in the [cache](super::cache), and is never stored.
//!
//! **Invariant**: apart from its shortcuts, an index depends only on the bytes of its page and on
//! the type of the entries.

use std::any::TypeId;
use std::cmp::Ordering;
use std::ops::Range;

use bytes::Buf;
use mds_types::prefetch::prefetch_up_to;

use super::buffer::{Step, add_steps};
use super::cache::Shortcut;
use super::entries::USUAL_BYTES;
use super::{Entry, INNER, INNER_UPDATED, LEAF, is_inner};
use crate::part::{read_number, read_part};

/// The bytes that are prefetched of each array in an index, which is all of a usual one.
pub(super) const PREFETCHED_BYTES_MAX: usize = 1_024;

pub(super) struct Index {
    /// A discarded execution may have used the page's name in a tree of another type.
    entry_type: TypeId,
    pub(super) content: Content,
}

pub(super) enum Content {
    Leaf(Leaf),
    Inner(Inner),
}

pub(super) struct Leaf {
    /// The [head](head_of) of each sort key. Empty for a type without [`Entry::head_written`].
    heads: Box<[u32]>,
    starts: Box<[u32]>,
}

pub(super) struct Inner {
    /// The [head](head_of) of each `from` but the first.
    heads: Box<[u32]>,
    children: Box<[ChildStart]>,
    steps: Box<[Step]>,
    /// The bytes that the buffer of each link removes. Empty if no link has changes.
    removed_bytes: Box<[usize]>,
}

/// Where a link begins: in its page, among the steps, and among the entries.
#[derive(Clone)]
struct ChildStart {
    offset: u32,
    step: u32,
    before: usize,
    shortcut: Shortcut,
}

/// What a search needs of a link.
pub(super) struct Child<'a> {
    pub(super) link: Written<'a>,
    pub(super) is_first: bool,
    /// The entries below the earlier links.
    pub(super) before: usize,
    pub(super) steps: &'a [Step],
    pub(super) shortcut: &'a Shortcut,
}

impl Index {
    /// None if the page is damaged.
    pub(super) fn of<E: Entry>(page: &[u8]) -> Option<Index> {
        Some(Index {
            entry_type: TypeId::of::<E>(),
            content: match *page.first()? {
                LEAF => Content::Leaf(Leaf::of::<E>(page)?),
                kind if is_inner(kind) => Content::Inner(Inner::of::<E>(page, kind)?),
                _ => return None,
            },
        })
    }

    pub(super) fn is_of<E: Entry>(&self) -> bool {
        self.entry_type == TypeId::of::<E>()
    }

    /// Starts to load what a search reads first, so that its CPU cache misses overlap.
    pub(super) fn prefetch(&self) {
        match &self.content {
            Content::Leaf(leaf) => {
                prefetch_up_to(&*leaf.heads, PREFETCHED_BYTES_MAX);
                prefetch_up_to(&*leaf.starts, PREFETCHED_BYTES_MAX);
            }
            Content::Inner(inner) => {
                prefetch_up_to(&*inner.heads, PREFETCHED_BYTES_MAX);
                prefetch_up_to(&*inner.children, PREFETCHED_BYTES_MAX);
            }
        }
    }

    /// The memory that it has allocated.
    pub(super) fn bytes(&self) -> usize {
        match &self.content {
            Content::Leaf(it) => size_of_val(&*it.heads) + size_of_val(&*it.starts),
            Content::Inner(it) => {
                let links = size_of_val(&*it.heads) + size_of_val(&*it.children);
                links + size_of_val(&*it.steps) + size_of_val(&*it.removed_bytes)
            }
        }
    }
}

/// The first four bytes of a sort key, padded with zeros. They decide most comparisons.
fn head_of(sort_key: &[u8]) -> u32 {
    let byte = |at| sort_key.get(at).copied().unwrap_or(0);
    u32::from_be_bytes(std::array::from_fn(byte))
}

/// The positions of the heads that equal that of a sort key. Unlike a binary search, counting has
/// no branches and loads all cache lines at once.
fn ties(heads: &[u32], sort_key: &[u8]) -> Range<usize> {
    let (head, mut start, mut end) = (head_of(sort_key), 0, 0);
    for other in heads {
        start += u32::from(*other < head);
        end += u32::from(*other <= head);
    }
    start as usize..end as usize
}

/// Enough capacity for the items of most pages.
fn usual_items(page: &[u8]) -> usize {
    (page.len() / USUAL_BYTES).min(1_024)
}

impl Leaf {
    fn of<E: Entry>(page: &[u8]) -> Option<Leaf> {
        let mut heads = Vec::with_capacity(usual_items(page));
        let (mut starts, mut start) = (Vec::with_capacity(usual_items(page)), 1);
        while start < page.len() {
            starts.push(start as u32);
            heads.extend(E::head_written(&page[start..]));
            start += E::measure(&page[start..])?.0;
        }
        // Copies, because an allocator may keep the spare capacity of a shrunk block.
        Some(Leaf {
            heads: heads[..].into(),
            starts: starts[..].into(),
        })
    }

    /// The encoded entries at these positions.
    pub(super) fn entries<'a>(
        &'a self,
        page: &'a [u8],
        places: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = &'a [u8]> {
        let start_of = |place| {
            self.starts
                .get(place)
                .map_or(page.len(), |start: &u32| *start as usize)
        };
        let places = places.start..places.end.min(self.starts.len());
        places.map(move |place| &page[start_of(place)..start_of(place + 1)])
    }

    /// The number of entries before a sort key, and the offset of the entry that has it.
    pub(super) fn find<E: Entry>(&self, page: &[u8], sort_key: &[u8]) -> (usize, Option<usize>) {
        let mut places = match self.heads.is_empty() {
            true => 0..self.starts.len(),
            false => ties(&self.heads, sort_key),
        };
        while !places.is_empty() {
            let middle = places.start.midpoint(places.end);
            let start = self.starts[middle] as usize;
            match E::cmp_written(&page[start..], sort_key) {
                Some(Ordering::Equal) => return (middle, Some(start)),
                Some(Ordering::Less) => places.start = middle + 1,
                Some(Ordering::Greater) | None => places.end = middle,
            }
        }
        (places.start, None)
    }
}

impl Inner {
    fn of<E: Entry>(page: &[u8], kind: u8) -> Option<Inner> {
        let mut heads = Vec::new();
        let mut children = Vec::new();
        let mut steps = Vec::new();
        let mut removed_bytes = Vec::new();
        let mut rest = &page[1..];
        let mut before = 0_usize;
        while !rest.is_empty() {
            children.push(ChildStart {
                offset: (page.len() - rest.len()) as u32,
                step: steps.len() as u32,
                before,
                shortcut: Shortcut::default(),
            });
            let link = Written::read(&mut rest, kind)?;
            let buffer_start = link
                .buffer
                .first()
                .and_then(|byte| page.element_offset(byte));
            let buffer_end = buffer_start.unwrap_or(0) + link.buffer.len();
            steps.reserve(link.buffer.len() / USUAL_BYTES);
            removed_bytes.push(add_steps::<E>(link.buffer, buffer_end, &mut steps));
            heads.push(head_of(link.from));
            before = before.checked_add(link.entries)?;
        }
        if steps.is_empty() {
            removed_bytes.clear();
        }
        Some(Inner {
            heads: heads.get(1..).unwrap_or_default().into(),
            children: children[..].into(),
            steps: steps[..].into(),
            removed_bytes: removed_bytes[..].into(),
        })
    }

    /// The bytes that the buffer of each link removes.
    pub(super) fn removed_bytes(&self) -> impl Iterator<Item = usize> {
        self.removed_bytes.iter().copied()
    }

    fn child<'a>(&'a self, page: &'a [u8], at: usize) -> Option<Child<'a>> {
        let start = self.children.get(at)?;
        let next = self.children.get(at + 1);
        let steps = start.step as usize..next.map_or(self.steps.len(), |next| next.step as usize);
        Some(Child {
            link: start.link(page)?,
            is_first: at == 0,
            before: start.before,
            steps: &self.steps[steps],
            shortcut: &start.shortcut,
        })
    }

    /// The children that may have these positions.
    pub(super) fn children<'a>(
        &'a self,
        page: &'a [u8],
        places: &Range<usize>,
    ) -> impl DoubleEndedIterator<Item = Child<'a>> + use<'a> {
        let count_to = |place| self.children.partition_point(|start| start.before <= place);
        let first = count_to(places.start).saturating_sub(1);
        (first..count_to(places.end)).filter_map(move |at| self.child(page, at))
    }

    /// The child that covers a sort key.
    pub(super) fn find<'a>(&'a self, page: &'a [u8], sort_key: &[u8]) -> Option<Child<'a>> {
        let ties = ties(&self.heads, sort_key);
        let tied = &self.children.get(1..)?[ties.clone()];
        let begins_before =
            |start: &ChildStart| start.link(page).is_some_and(|link| link.from <= sort_key);
        let child = self.child(page, ties.start + tied.partition_point(begins_before))?;
        // They arrive while the child is searched.
        prefetch_up_to(child.steps, PREFETCHED_BYTES_MAX);
        Some(child)
    }
}

impl ChildStart {
    fn link<'a>(&self, page: &'a [u8]) -> Option<Written<'a>> {
        Written::read(&mut page.get(self.offset as usize..)?, *page.first()?)
    }
}

/// An encoded link.
pub(super) struct Written<'a> {
    pub(super) page: u64,
    pub(super) entries: usize,
    pub(super) bytes: usize,
    pub(super) hash: u64,
    pub(super) from: &'a [u8],
    pub(super) buffer: &'a [u8],
    pub(super) updates: &'a [u8],
}

impl<'a> Written<'a> {
    /// `kind` is the first byte of its page.
    #[inline]
    pub(super) fn read(rest: &mut &'a [u8], kind: u8) -> Option<Written<'a>> {
        let has_buffer = kind != INNER;
        let has_updates = kind == INNER_UPDATED;
        Some(Written {
            page: read_number(rest)?,
            entries: usize::try_from(read_number(rest)?).ok()?,
            bytes: usize::try_from(read_number(rest)?).ok()?,
            hash: rest.try_get_u64().ok()?,
            from: read_part(rest)?,
            buffer: if has_buffer { read_part(rest)? } else { &[] },
            updates: if has_updates { read_part(rest)? } else { &[] },
        })
    }
}
