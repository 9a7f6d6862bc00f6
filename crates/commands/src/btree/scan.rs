//! Visits a range of entries in their encoded form, without decoding the pages on the way.
//!
//! Undoing the changes in a buffer, newest first, splits a range into entries of that buffer and
//! ranges of the page below it. The inner pages of a path with [updates](super::updates) are
//! decoded all the same.
//!
//! **Invariant**: the entries are the same as with decoded pages.

use std::ops::Range;

use bytes::Bytes;

use super::buffer::{Kind, Step};
use super::index::Content;
use super::seek::DEPTH_MAX;
use super::{Entry, INNER_UPDATED, Node, Pages, Tree, overflow};
use crate::Refusal;

/// A longer range is read from decoded pages, which copies no entry.
const COPIED_BYTES_MAX: usize = 32 * 1024;

type Scanned = Result<(), Refusal>;

type Visit<'a> = &'a mut dyn FnMut(&[u8]) -> Scanned;

impl<E: Entry> Tree<E> {
    /// Visits the entries at these positions in their order, until `visit` fails. The pages that
    /// it reads enter the cache.
    pub(crate) fn scan(&self, places: Range<usize>, visit: Visit<'_>) -> Scanned {
        self.root.scan(&self.pages, places, visit)
    }

    /// The entries at these positions. For a short range, no page is decoded.
    pub(crate) fn read_range(&self, places: Range<usize>) -> impl DoubleEndedIterator<Item = E> {
        let mut copied = Vec::new();
        let mut decoded = places.clone();
        if self.location().is_some() && self.bytes_of(places.len()) <= COPIED_BYTES_MAX {
            let mut encoded = Vec::with_capacity(self.bytes_of(places.len()));
            let _ = self.scan(places, &mut |entry| {
                encoded.extend_from_slice(entry);
                Ok(())
            });
            let mut encoded = Bytes::from(encoded);
            copied.reserve_exact(decoded.len());
            copied.extend(std::iter::from_fn(|| E::take(&mut encoded)));
            decoded = 0..0;
        }
        let decoded = self.range(decoded).map(|(_, entry)| entry.clone());
        copied.into_iter().chain(decoded)
    }

    /// The entry at a position, as [`Tree::read_range`] finds it.
    pub(crate) fn read_one(&self, place: usize) -> Option<E> {
        self.read_range(place..place + 1).next()
    }
}

/// The part of a range that lies in a child, counted from the start of the child.
fn within(places: &Range<usize>, child: Range<usize>) -> Option<Range<usize>> {
    let start = places.start.max(child.start);
    let end = places.end.min(child.end);
    (start < end).then(|| start - child.start..end - child.start)
}

/// The entry at the start of these bytes.
fn first_entry<E: Entry>(bytes: &[u8]) -> &[u8] {
    &bytes[..E::measure(bytes).map_or(0, |(length, _)| length)]
}

impl<E: Entry> Node<E> {
    fn scan(&self, pages: &Pages, places: Range<usize>, visit: Visit<'_>) -> Scanned {
        let links = match self {
            Node::Inner(links) => links,
            Node::Leaf(leaf) => {
                let mut places = places.start..places.end.min(leaf.len());
                return places.try_for_each(|place| visit(&leaf.encoded(place)));
            }
        };
        let mut child = 0..0_usize;
        for link in links {
            child = child.end..child.end.saturating_add(link.entries);
            let Some(places) = within(&places, child.clone()) else {
                continue;
            };
            let is_skimmed = link.is_skimmed() && link.updates.is_empty();
            let Some(page) = link.page.filter(|_| is_skimmed) else {
                link.node(pages).scan(pages, places, visit)?;
                continue;
            };
            let buffered = Buffered {
                steps: link.buffer.steps::<E>(),
                entry_at: &|start| first_entry::<E>(link.buffer.bytes_from(start)),
                below: &|places, visit| {
                    pages.scan::<E>((page, link.hash), places, DEPTH_MAX, visit)
                },
            };
            buffered.scan(places, visit)?;
        }
        Ok(())
    }
}

impl Pages {
    fn scan<E: Entry>(
        &self,
        (number, hash): (u64, u64),
        places: Range<usize>,
        depth: usize,
        visit: Visit<'_>,
    ) -> Scanned {
        let Some(location) = self
            .location
            .as_ref()
            .filter(|_| depth > 0 && !self.reader.waits())
        else {
            return Ok(());
        };
        if overflow::is_head(number) {
            return self
                .node::<E>(number, hash)
                .unwrap_or_default()
                .scan(self, places, visit);
        }
        let Some(page) = self
            .reader
            .read_indexed::<E>(location.name_of(number), hash)
        else {
            return Ok(());
        };
        let entry_at = &|start: usize| first_entry::<E>(&page.bytes[start..]);
        match page.index.as_ref().map(|index| &index.content) {
            Some(Content::Leaf(leaf)) => leaf
                .starts(places)
                .try_for_each(|start| visit(entry_at(start))),
            Some(Content::Inner(_)) if page.bytes.first() == Some(&INNER_UPDATED) => {
                let node = Node::<E>::of_page(&page).unwrap_or_default();
                node.scan(self, places, visit)
            }
            Some(Content::Inner(inner)) => {
                inner.children(&page.bytes, &places).try_for_each(|child| {
                    let link = &child.link;
                    let buffered = Buffered {
                        steps: child.steps,
                        entry_at,
                        below: &|places, visit| {
                            self.scan::<E>((link.page, link.hash), places, depth - 1, visit)
                        },
                    };
                    let covered = child.before..child.before.saturating_add(link.entries);
                    within(&places, covered).map_or(Ok(()), |places| buffered.scan(places, visit))
                })
            }
            None => Ok(()),
        }
    }
}

/// A page with the buffered changes of its link.
struct Buffered<'a, 'b> {
    steps: &'a [Step],
    entry_at: &'a dyn Fn(usize) -> &'b [u8],
    below: &'a dyn Fn(Range<usize>, Visit<'_>) -> Scanned,
}

/// Some positions of the page, perhaps none, and then the entry at an offset of the buffer.
struct Piece {
    places: Range<usize>,
    then: Option<u32>,
}

impl Buffered<'_, '_> {
    fn pieces(&self, places: Range<usize>) -> Vec<Piece> {
        let mut pieces = vec![Piece { places, then: None }];
        for step in self.steps.iter().rev() {
            let mut shifted = pieces.partition_point(|piece| piece.places.end <= step.place);
            if let Some(piece) = pieces
                .get_mut(shifted)
                .filter(|piece| piece.places.start <= step.place)
            {
                let then = (step.kind != Kind::Remove).then_some(step.start);
                let before = Piece {
                    places: piece.places.start..step.place,
                    then,
                };
                piece.places.start = step.place + usize::from(then.is_some());
                pieces.insert(shifted, before);
                shifted += 1;
            }
            let undo = |place: usize| place.saturating_add_signed(-(step.kind as isize));
            for piece in &mut pieces[shifted..] {
                piece.places = undo(piece.places.start)..undo(piece.places.end);
            }
        }
        pieces
    }

    fn scan(&self, places: Range<usize>, visit: Visit<'_>) -> Scanned {
        if self.steps.is_empty() {
            return (self.below)(places, visit);
        }
        let pieces = self.pieces(places);
        let mut place = pieces[0].places.start;
        let end = pieces[pieces.len() - 1].places.end;
        let mut pieces = pieces.iter().peekable();
        let end_piece = |piece: &Piece, visit: Visit<'_>| {
            piece
                .then
                .map_or(Ok(()), |start| visit((self.entry_at)(start as usize)))
        };
        (self.below)(place..end, &mut |entry| {
            while let Some(piece) = pieces.next_if(|piece| piece.places.end <= place) {
                end_piece(piece, visit)?;
            }
            if pieces
                .peek()
                .is_some_and(|piece| piece.places.start <= place)
            {
                visit(entry)?;
            }
            place += 1;
            Ok(())
        })?;
        pieces.try_for_each(|piece| end_piece(piece, visit))
    }
}
