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
use crate::encoded::STRING_OVERHEAD_BYTES;
use crate::{Encoder, OUT_OF_MEMORY, Refusal};

/// The pages of a longer range count as lent even if they are cached, which bounds its work.
const SHORT_BYTES_MAX: usize = 32 * 1024;

type Scanned = Result<(), Refusal>;
type Visit<'a> = &'a mut dyn FnMut(&[u8]) -> Scanned;

/// The order in which a range is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Direction {
    Forward,
    Backward,
}

impl Direction {
    fn each<T>(
        self,
        mut items: impl DoubleEndedIterator<Item = T>,
        visit: impl FnMut(T) -> Scanned,
    ) -> Scanned {
        match self {
            Direction::Forward => items.try_for_each(visit),
            Direction::Backward => items.rev().try_for_each(visit),
        }
    }
}

/// The pages of one scan.
#[derive(Clone, Copy)]
struct Scanner<'a> {
    pages: &'a Pages,
    direction: Direction,
    is_long: bool,
    /// The levels that may still follow.
    depth: usize,
}

impl<E: Entry> Tree<E> {
    fn scanner(&self) -> Scanner<'_> {
        Scanner {
            pages: &self.pages,
            direction: Direction::Forward,
            is_long: false,
            depth: DEPTH_MAX,
        }
    }

    /// Visits the entries at these positions in their order, until `visit` fails. The pages that
    /// it reads enter the cache.
    pub(crate) fn scan(&self, places: Range<usize>, visit: Visit<'_>) -> Scanned {
        self.root.scan(self.scanner(), places, visit)
    }

    /// Copies the entries at these positions into a reply. `add` gets each in its encoded form.
    ///
    /// # Errors
    /// There is no memory for the reply.
    pub(crate) fn show(
        &self,
        places: Range<usize>,
        direction: Direction,
        reply: &mut Encoder,
        add: impl Fn(&mut Encoder, &[u8]) -> Option<()>,
    ) -> Scanned {
        let bytes = self.bytes_of(places.len());
        let reply_bytes = bytes.saturating_add(places.len() * STRING_OVERHEAD_BYTES);
        if !self.pages.reader.reserve(reply_bytes) {
            return Err(OUT_OF_MEMORY.into());
        }
        reply.expect(reply_bytes);
        let scanner = Scanner {
            direction,
            is_long: bytes > SHORT_BYTES_MAX,
            ..self.scanner()
        };
        let visit = &mut |entry: &[u8]| {
            add(reply, entry);
            Ok(())
        };
        self.root.scan(scanner, places, visit)
    }

    /// The entry at a position. Unless entries are large, no page is decoded.
    pub(crate) fn read_one(&self, place: usize) -> Option<E> {
        match self.read_short(place..place + 1) {
            Some(mut entries) => entries.pop(),
            None => self.get(place).cloned(),
        }
    }

    /// Copies the entries at these positions out of their pages, without decoding those. `None` if
    /// the range is long, or the tree has no pages.
    pub(crate) fn read_short(&self, places: Range<usize>) -> Option<Vec<E>> {
        if self.location().is_none() || self.bytes_of(places.len()) > SHORT_BYTES_MAX {
            return None;
        }
        let mut found = Vec::with_capacity(places.len());
        let scanned = self.scan(places, &mut |entry| {
            found.extend(E::take(&mut Bytes::copy_from_slice(entry)));
            Ok(())
        });
        scanned.ok().map(|()| found)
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
    fn scan(&self, scanner: Scanner<'_>, places: Range<usize>, visit: Visit<'_>) -> Scanned {
        let direction = scanner.direction;
        let links = match self {
            Node::Inner(links) => links,
            Node::Leaf(leaf) => {
                let places = places.start..places.end.min(leaf.len());
                return direction.each(places, |place| visit(&leaf.encoded(place)));
            }
        };
        let first = match direction {
            Direction::Forward => 0,
            Direction::Backward => {
                (links.iter()).fold(0, |sum, link| link.entries.saturating_add(sum))
            }
        };
        let mut child = first..first;
        direction.each(links.iter(), |link| {
            child = match direction {
                Direction::Forward => child.end..child.end.saturating_add(link.entries),
                Direction::Backward => child.start.saturating_sub(link.entries)..child.start,
            };
            let Some(places) = within(&places, child.clone()) else {
                return Ok(());
            };
            let is_skimmed = link.is_skimmed() && link.updates.is_empty();
            let Some(page) = link.page.filter(|_| is_skimmed) else {
                return link.node(scanner.pages).scan(scanner, places, visit);
            };
            let buffered = Buffered {
                steps: link.buffer.steps::<E>(),
                entry_at: &|start| first_entry::<E>(link.buffer.bytes_from(start)),
                below: &|places, visit| scanner.scan::<E>((page, link.hash), places, visit),
            };
            buffered.scan(direction, places, visit)
        })
    }
}

impl Scanner<'_> {
    fn scan<E: Entry>(
        mut self,
        (number, hash): (u64, u64),
        places: Range<usize>,
        visit: Visit<'_>,
    ) -> Scanned {
        let reader = &self.pages.reader;
        let location = self.pages.location.as_ref();
        let Some(location) = location.filter(|_| self.depth > 0 && !reader.waits()) else {
            return Ok(());
        };
        self.depth -= 1;
        if overflow::is_head(number) {
            let node = self.pages.node::<E>(number, hash).unwrap_or_default();
            return node.scan(self, places, visit);
        }
        let name = location.name_of(number);
        let page = if self.is_long {
            reader.open_indexed::<E>(name, hash)
        } else {
            reader.read_indexed::<E>(name, hash)
        };
        let Some(page) = page else {
            return Ok(());
        };
        match page.index.as_ref().map(|index| &index.content) {
            Some(Content::Leaf(leaf)) => self
                .direction
                .each(leaf.entries(&page.bytes, places), visit),
            Some(Content::Inner(_)) if page.bytes.first() == Some(&INNER_UPDATED) => {
                let node = Node::<E>::of_page(&page).unwrap_or_default();
                node.scan(self, places, visit)
            }
            Some(Content::Inner(inner)) => {
                self.direction
                    .each(inner.children(&page.bytes, &places), |child| {
                        let link = &child.link;
                        let buffered = Buffered {
                            steps: child.steps,
                            entry_at: &|start| first_entry::<E>(&page.bytes[start..]),
                            below: &|places, visit| {
                                self.scan::<E>((link.page, link.hash), places, visit)
                            },
                        };
                        let covered = child.before..child.before.saturating_add(link.entries);
                        within(&places, covered).map_or(Ok(()), |places| {
                            buffered.scan(self.direction, places, visit)
                        })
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
    /// The positions of a range in the page, if no change falls within it.
    fn shifted(&self, places: &Range<usize>) -> Option<Range<usize>> {
        let mut start = places.start;
        for step in self.steps.iter().rev() {
            if step.place.wrapping_sub(start) < places.len() {
                return None;
            }
            let undone = start.saturating_add_signed(-(step.kind as isize));
            start = std::hint::select_unpredictable(step.place < start, undone, start);
        }
        Some(start..start.saturating_add(places.len()))
    }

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

    fn scan(&self, direction: Direction, places: Range<usize>, visit: Visit<'_>) -> Scanned {
        // Most short ranges are only shifted.
        if let Some(shifted) = self.shifted(&places) {
            return (self.below)(shifted, visit);
        }
        let pieces = self.pieces(places);
        let places = pieces[0].places.start..pieces[pieces.len() - 1].places.end;
        match direction {
            Direction::Forward => self.scan_forward(&pieces, places, visit),
            Direction::Backward => self.scan_backward(&pieces, places, visit),
        }
    }

    /// Visits the buffer's entry at the end of a piece.
    fn end_piece(&self, piece: &Piece, visit: Visit<'_>) -> Scanned {
        (piece.then).map_or(Ok(()), |start| visit((self.entry_at)(start as usize)))
    }

    fn scan_forward(&self, pieces: &[Piece], places: Range<usize>, visit: Visit<'_>) -> Scanned {
        let mut place = places.start;
        let mut pieces = pieces.iter().peekable();
        (self.below)(places, &mut |entry| {
            while let Some(piece) = pieces.next_if(|piece| piece.places.end <= place) {
                self.end_piece(piece, visit)?;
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
        pieces.try_for_each(|piece| self.end_piece(piece, visit))
    }

    fn scan_backward(&self, pieces: &[Piece], places: Range<usize>, visit: Visit<'_>) -> Scanned {
        let mut place = places.end;
        let mut shown = place..place;
        let mut pieces = pieces.iter().rev();
        (self.below)(places, &mut |entry| {
            place = place.saturating_sub(1);
            while place < shown.start
                && let Some(piece) = pieces.next()
            {
                self.end_piece(piece, visit)?;
                shown = piece.places.clone();
            }
            if shown.contains(&place) {
                visit(entry)?;
            }
            Ok(())
        })?;
        pieces.try_for_each(|piece| self.end_piece(piece, visit))
    }
}
