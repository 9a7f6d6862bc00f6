//! Searches a sorted tree by sort key without decoding the pages on the path.
//!
//! Decoding a page applies all its buffered changes. A search needs less: the position of the key
//! in the leaf, and how each buffered change above the leaf shifts that position.
//!
//! **Invariant**: the result is the same as with decoded pages.

use std::cmp::Ordering;

use bytes::{Buf, Bytes};

use super::buffer::{Kind, Skimmed, skim};
use super::entries::USUAL_BYTES;
use super::{Entry, INNER, INNER_BUFFERED, LEAF, Link, Node, Pages};
use crate::part::{read_number, read_part};

/// A child with a larger buffer is decoded, because every search would scan that buffer.
const SKIMMED_BYTES_MAX: usize = 16 * 1024;

/// So is a child that has got more changes since it was read. Each of them searches first, and
/// would scan all the earlier ones.
const SKIMMED_CHANGES_MAX: usize = 128;

/// Only a damaged tree is deeper.
const DEPTH_MAX: usize = 64;

/// The result of a search for a sort key.
pub(crate) struct Spot<E> {
    /// The number of entries before it.
    pub(super) place: usize,
    /// The entry with that sort key.
    pub(crate) entry: Option<E>,
}

impl<E: Entry> Spot<E> {
    const FIRST: Spot<E> = Spot {
        place: 0,
        entry: None,
    };

    fn behind(self, entries: usize) -> Spot<E> {
        let place = self.place.saturating_add(entries);
        Spot { place, ..self }
    }

    /// Adjusts the result for these buffered changes.
    fn follow(&mut self, buffer: &[u8], sort_key: &[u8]) {
        prefetch(buffer);
        for Skimmed {
            place, kind, entry, ..
        } in skim::<E>(buffer)
        {
            if place != self.place {
                // No branch, because the processor cannot predict on which side a change is.
                let step = kind as isize * isize::from(place < self.place);
                self.place = self.place.wrapping_add_signed(step);
                continue;
            }
            match (kind, E::cmp_written(entry, sort_key)) {
                (Kind::Remove, _) => self.entry = None,
                (_, Some(Ordering::Less)) => self.place += 1,
                (_, Some(Ordering::Equal)) => {
                    self.entry = E::take(&mut Bytes::copy_from_slice(entry))
                }
                (_, Some(Ordering::Greater) | None) => {}
            }
        }
    }
}

impl<E: Entry> Node<E> {
    pub(super) fn seek(&self, pages: &Pages, sort_key: &[u8]) -> Spot<E> {
        match self {
            Node::Leaf(leaf) => {
                let place = leaf.count_before(sort_key);
                let entry = leaf
                    .get(place)
                    .filter(|one| one.cmp_sort_key(sort_key).is_eq());
                let entry = entry.cloned();
                Spot { place, entry }
            }
            Node::Inner(links) => {
                let Some(others) = links.get(1..) else {
                    return Spot::FIRST;
                };
                let at = others.partition_point(|link| link.from[..] <= *sort_key);
                let before = links[..at].iter().map(|link| link.entries).sum();
                links[at].seek(pages, sort_key).behind(before)
            }
        }
    }
}

impl<E: Entry> Link<E> {
    fn seek(&self, pages: &Pages, sort_key: &[u8]) -> Spot<E> {
        if self.node.get().is_some()
            || self.buffer.bytes() > SKIMMED_BYTES_MAX
            || self.buffer.added_changes() > SKIMMED_CHANGES_MAX
        {
            return self.node(pages).seek(pages, sort_key);
        }
        let page = self.page.and_then(|page| pages.read(page, self.hash));
        let Some(mut spot) = page.and_then(|page| in_page(pages, &page, sort_key, DEPTH_MAX))
        else {
            return Spot::FIRST;
        };
        for buffer in self.buffer.parts() {
            spot.follow(buffer, sort_key);
        }
        spot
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

/// None if a page is missing or damaged.
fn in_page<E: Entry>(
    pages: &Pages,
    page: &Bytes,
    sort_key: &[u8],
    depth: usize,
) -> Option<Spot<E>> {
    let (kind, mut rest) = page.split_first()?;
    let has_buffer = match *kind {
        LEAF => return in_leaf(page, sort_key),
        INNER => false,
        INNER_BUFFERED => true,
        _ => return None,
    };
    let (mut link, mut before) = (Written::read(&mut rest, has_buffer)?, 0_usize);
    while let Some(next) = Written::read(&mut rest, has_buffer).filter(|next| next.from <= sort_key)
    {
        before = before.checked_add(link.entries)?;
        link = next;
    }
    let below = pages.read(link.page, link.hash)?;
    let mut spot = in_page(pages, &below, sort_key, depth.checked_sub(1)?)?;
    spot.follow(link.buffer, sort_key);
    Some(spot.behind(before))
}

fn in_leaf<E: Entry>(page: &Bytes, sort_key: &[u8]) -> Option<Spot<E>> {
    prefetch(page);
    let (mut starts, mut start) = (Vec::with_capacity(page.len() / USUAL_BYTES), 1);
    while start < page.len() {
        starts.push(start as u32);
        start += E::measure(&page[start..])?.0;
    }
    let order = |start: &u32| E::cmp_written(&page[*start as usize..], sort_key);
    let place = starts.partition_point(|start| order(start) == Some(Ordering::Less));
    let start = starts
        .get(place)
        .filter(|start| order(start) == Some(Ordering::Equal));
    let entry = start.and_then(|start| E::take(&mut page.slice(*start as usize..)));
    Some(Spot { place, entry })
}

/// Prefetches these bytes. Each entry gives the offset of the next, so a scan would otherwise wait
/// for one cache line after the other.
fn prefetch(bytes: &[u8]) {
    const LINE_BYTES: usize = 64;
    let lines = bytes.iter().take(SKIMMED_BYTES_MAX).step_by(LINE_BYTES);
    std::hint::black_box(lines.fold(0, |all, byte| all | byte));
}
