//! Finding an entry of a sorted tree by its mark, without decoding the pages on the way.
//!
//! To decode a page is to make all of its late changes. Whoever looks for one mark needs less:
//! where the mark is in the leaf, and how each late change above that moves this place.
//!
//! **Invariant**: what is found is what the decoded pages hold.

use std::cmp::Ordering;

use bytes::{Buf, Bytes};

use super::buffer::{Kind, Skimmed, skim};
use super::entries::USUAL_BYTES;
use super::{Entry, FORK, FORK_WITH_LATE, LEAF, Link, Node, Pages};
use crate::part::{read_number, read_part};

/// Behind a link with more late changes the page is decoded: each search would go through them all.
const SKIMMED_BYTES_MAX: usize = 16 * 1024;

/// No tree is deeper, unless its pages are damaged.
const DEPTH_MAX: usize = 64;

/// Where a mark belongs.
pub(crate) struct Spot<E> {
    /// How many entries lie before it.
    pub(super) place: usize,
    /// The entry that has it.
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

    /// Where it is once these late changes are made.
    fn follow(&mut self, late: &[u8], mark: &[u8]) {
        prefetch(late);
        for Skimmed {
            place, kind, entry, ..
        } in skim::<E>(late)
        {
            if place != self.place {
                // Without a branch: no processor foresees on which side a change lies.
                let step = kind as isize * isize::from(place < self.place);
                self.place = self.place.wrapping_add_signed(step);
                continue;
            }
            match (kind, E::cmp_written(entry, mark)) {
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
    pub(super) fn seek(&self, pages: &Pages, mark: &[u8]) -> Spot<E> {
        match self {
            Node::Leaf(leaf) => {
                let place = leaf.count_before(mark);
                let entry = leaf.get(place).filter(|one| one.cmp_mark(mark).is_eq());
                let entry = entry.cloned();
                Spot { place, entry }
            }
            Node::Fork(links) => {
                let Some(others) = links.get(1..) else {
                    return Spot::FIRST;
                };
                let at = others.partition_point(|link| link.from[..] <= *mark);
                let before = links[..at].iter().map(|link| link.entries).sum();
                links[at].seek(pages, mark).behind(before)
            }
        }
    }
}

impl<E: Entry> Link<E> {
    fn seek(&self, pages: &Pages, mark: &[u8]) -> Spot<E> {
        if self.node.get().is_some() || self.late.bytes() > SKIMMED_BYTES_MAX {
            return self.node(pages).seek(pages, mark);
        }
        let page = self.page.and_then(|page| pages.read(page, self.hash));
        let Some(mut spot) = page.and_then(|page| in_page(pages, &page, mark, DEPTH_MAX)) else {
            return Spot::FIRST;
        };
        for late in self.late.parts() {
            spot.follow(late, mark);
        }
        spot
    }
}

/// A link as it stands in a page.
pub(super) struct Written<'a> {
    pub(super) page: u64,
    pub(super) entries: usize,
    pub(super) bytes: usize,
    pub(super) hash: u64,
    pub(super) from: &'a [u8],
    pub(super) late: &'a [u8],
}

impl<'a> Written<'a> {
    #[inline]
    pub(super) fn read(rest: &mut &'a [u8], has_late: bool) -> Option<Written<'a>> {
        Some(Written {
            page: read_number(rest)?,
            entries: usize::try_from(read_number(rest)?).ok()?,
            bytes: usize::try_from(read_number(rest)?).ok()?,
            hash: rest.try_get_u64().ok()?,
            from: read_part(rest)?,
            late: if has_late { read_part(rest)? } else { &[] },
        })
    }
}

/// None: a page is missing, or is none.
fn in_page<E: Entry>(pages: &Pages, page: &Bytes, mark: &[u8], depth: usize) -> Option<Spot<E>> {
    let (kind, mut rest) = page.split_first()?;
    let has_late = match *kind {
        LEAF => return in_leaf(page, mark),
        FORK => false,
        FORK_WITH_LATE => true,
        _ => return None,
    };
    let (mut link, mut before) = (Written::read(&mut rest, has_late)?, 0_usize);
    while let Some(next) = Written::read(&mut rest, has_late).filter(|next| next.from <= mark) {
        before = before.checked_add(link.entries)?;
        link = next;
    }
    let below = pages.read(link.page, link.hash)?;
    let mut spot = in_page(pages, &below, mark, depth.checked_sub(1)?)?;
    spot.follow(link.late, mark);
    Some(spot.behind(before))
}

fn in_leaf<E: Entry>(page: &Bytes, mark: &[u8]) -> Option<Spot<E>> {
    prefetch(page);
    let (mut starts, mut start) = (Vec::with_capacity(page.len() / USUAL_BYTES), 1);
    while start < page.len() {
        starts.push(start as u32);
        start += E::measure(&page[start..])?.0;
    }
    let order = |start: &u32| E::cmp_written(&page[*start as usize..], mark);
    let place = starts.partition_point(|start| order(start) == Some(Ordering::Less));
    let start = starts
        .get(place)
        .filter(|start| order(start) == Some(Ordering::Equal));
    let entry = start.and_then(|start| E::take(&mut page.slice(*start as usize..)));
    Some(Spot { place, entry })
}

/// Has the processor fetch all of these bytes at once. Whoever goes through entries learns from
/// each where the next one is, and would wait for memory line by line.
fn prefetch(bytes: &[u8]) {
    const LINE_BYTES: usize = 64;
    let lines = bytes.iter().take(SKIMMED_BYTES_MAX).step_by(LINE_BYTES);
    std::hint::black_box(lines.fold(0, |all, byte| all | byte));
}
