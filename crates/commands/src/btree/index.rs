//! The index of a page: where its entries, links and buffered changes begin.
//!
//! A search in an encoded page would have to measure everything before its key. The index is built
//! once, stays with the page in the [cache](super::cache), and is never stored.
//!
//! **Invariant**: an index depends only on the bytes of its page and on the type of the entries.

use std::any::TypeId;
use std::cmp::Ordering;
use std::ops::Range;

use bytes::Buf;
use mds_types::prefetch::prefetch_up_to;

use super::buffer::{Step, add_steps};
use super::entries::USUAL_BYTES;
use super::{Entry, INNER, INNER_BUFFERED, LEAF};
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
    children: Box<[Child]>,
    steps: Box<[Step]>,
}

/// What a search needs of a link.
pub(super) struct Child {
    pub(super) page: u64,
    pub(super) hash: u64,
    /// The entries below the earlier links.
    pub(super) before: usize,
    /// The bytes that its buffer removes.
    removed_bytes: usize,
    from: Range<u32>,
    steps: Range<u32>,
}

impl Index {
    /// None if the page is damaged.
    pub(super) fn of<E: Entry>(page: &[u8]) -> Option<Index> {
        Some(Index {
            entry_type: TypeId::of::<E>(),
            content: match *page.first()? {
                LEAF => Content::Leaf(Leaf::of::<E>(page)?),
                INNER => Content::Inner(Inner::of::<E>(page, false)?),
                INNER_BUFFERED => Content::Inner(Inner::of::<E>(page, true)?),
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
                size_of_val(&*it.heads) + size_of_val(&*it.children) + size_of_val(&*it.steps)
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

fn widened(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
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

    /// The offsets of the entries at these positions.
    pub(super) fn starts(&self, places: Range<usize>) -> impl Iterator<Item = usize> {
        self.starts
            .iter()
            .take(places.end)
            .skip(places.start)
            .map(|start| *start as usize)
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
    fn of<E: Entry>(page: &[u8], has_buffer: bool) -> Option<Inner> {
        let (mut children, mut steps) = (Vec::new(), Vec::with_capacity(usual_items(page)));
        let (mut rest, mut before) = (&page[1..], 0_usize);
        while !rest.is_empty() {
            let link = Written::read(&mut rest, has_buffer)?;
            let from = link.from.as_ptr().addr() - page.as_ptr().addr();
            let (first, buffer_end) = (steps.len(), page.len() - rest.len());
            let removed_bytes = add_steps::<E>(link.buffer, buffer_end, &mut steps);
            children.push(Child {
                page: link.page,
                hash: link.hash,
                before,
                removed_bytes,
                from: from as u32..(from + link.from.len()) as u32,
                steps: first as u32..steps.len() as u32,
            });
            before = before.checked_add(link.entries)?;
        }
        let others = children.iter().skip(1);
        Some(Inner {
            heads: others.map(|it| head_of(&page[widened(&it.from)])).collect(),
            children: children.into(),
            steps: steps[..].into(),
        })
    }

    /// The bytes that the buffer of each link removes.
    pub(super) fn removed_bytes(&self) -> impl Iterator<Item = usize> {
        self.children.iter().map(|child| child.removed_bytes)
    }

    /// Each child, with its positions and its buffered changes. The last range has no end.
    pub(super) fn children(&self) -> impl Iterator<Item = (&Child, Range<usize>, &[Step])> {
        self.children.iter().enumerate().map(|(at, child)| {
            let end = self
                .children
                .get(at + 1)
                .map_or(usize::MAX, |next| next.before);
            (child, child.before..end, &self.steps[widened(&child.steps)])
        })
    }

    /// The child that covers a sort key, and its buffered changes.
    pub(super) fn find(&self, page: &[u8], sort_key: &[u8]) -> Option<(&Child, &[Step])> {
        let ties = ties(&self.heads, sort_key);
        let tied = &self.children.get(1..)?[ties.clone()];
        let at = ties.start + tied.partition_point(|it| page[widened(&it.from)] <= *sort_key);
        let child = &self.children[at];
        let steps = &self.steps[widened(&child.steps)];
        // They arrive while the child is searched.
        prefetch_up_to(steps, PREFETCHED_BYTES_MAX);
        Some((child, steps))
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
}

impl<'a> Written<'a> {
    #[inline]
    pub(super) fn read(rest: &mut &'a [u8], has_buffer: bool) -> Option<Written<'a>> {
        Some(Written {
            page: read_number(rest)?,
            entries: usize::try_from(read_number(rest)?).ok()?,
            bytes: usize::try_from(read_number(rest)?).ok()?,
            hash: rest.try_get_u64().ok()?,
            from: read_part(rest)?,
            buffer: if has_buffer { read_part(rest)? } else { &[] },
        })
    }
}
