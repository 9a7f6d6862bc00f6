//! Reads any part of a tree with the memory of one path: see [`PageFeed`].
//!
//! **Invariant**: the entries are those that [`Tree::get`] and [`Tree::seek`] give.

use std::ops::Range;
use std::rc::Rc;

use bytes::BytesMut;

use super::entries::Entries;
use super::seek::DEPTH_MAX;
use super::{Entry, FIRST_GAPS_MAX, Link, Node, PageFeed, Tree, link_to};

/// A command on fewer entries takes them one by one, in the order in which it names them.
pub(crate) const MANY_ENTRIES_MIN: usize = 64;

/// A path from the root to a leaf. If it moves in one direction, it reads each page once.
pub(crate) struct Cursor<'a, E: Entry> {
    tree: &'a Tree<E>,
    feed: &'a PageFeed,
    /// The nodes below the root.
    path: Vec<Level<E>>,
}

struct Level<E> {
    node: Rc<Node<E>>,
    /// The index of its link, and the positions of its entries.
    index: usize,
    covered: Range<usize>,
}

impl<E: Entry> Cursor<'_, E> {
    /// Moves to a leaf. `way` gets the links of a node and its first position, and chooses one.
    fn descend(&mut self, way: impl Fn(&[Link<E>], usize) -> Option<usize>) {
        for depth in 0..DEPTH_MAX {
            let (node, start) = match depth.checked_sub(1).map(|above| &self.path[above]) {
                Some(level) => (&*level.node, level.covered.start),
                None => (&self.tree.root, 0),
            };
            let Node::Inner(links) = node else { return };
            let Some(index) = way(links, start) else {
                return self.path.truncate(depth);
            };
            if self
                .path
                .get(depth)
                .is_some_and(|level| level.index == index)
            {
                continue;
            }
            let before = links[..index].iter().map(|link| link.entries);
            let start = before.fold(start, usize::saturating_add);
            let level = Level {
                node: self.feed.node(&links[index], &self.tree.pages),
                index,
                covered: start..start.saturating_add(links[index].entries),
            };
            self.path.truncate(depth);
            self.path.push(level);
        }
    }

    /// The end of the path, and the positions below it.
    fn last(&self) -> (&Node<E>, Range<usize>) {
        match self.path.last() {
            Some(level) => (&level.node, level.covered.clone()),
            None => (&self.tree.root, 0..usize::MAX),
        }
    }

    /// The entry at a position. None if its page is missing.
    pub(crate) fn get(&mut self, place: usize) -> Option<&E> {
        let (leaf, place) = self.leaf_at(place)?;
        leaf.get(place)
    }

    /// The leaf that has a position, and that position within it. None if its page is missing.
    fn leaf_at(&mut self, place: usize) -> Option<(&Entries<E>, usize)> {
        if !matches!(self.last(), (Node::Leaf(_), covered) if covered.contains(&place)) {
            self.descend(|links, start| Some(link_to(links, place.checked_sub(start)?)?.0));
        }
        match self.last() {
            (Node::Leaf(leaf), covered) => {
                let place = place.checked_sub(covered.start)?;
                (place < leaf.len()).then_some((leaf, place))
            }
            (Node::Inner(_), _) => None,
        }
    }

    /// The number of entries before a sort key, and the entry that has it.
    pub(crate) fn seek(&mut self, sort_key: &[u8]) -> (usize, Option<E>) {
        if let Some(spot) = self.feed.search(|| self.tree.seek(sort_key)) {
            return (spot.place, spot.entry);
        }
        self.descend(|links, _| {
            Some(
                links
                    .get(1..)?
                    .partition_point(|link| link.from <= *sort_key),
            )
        });
        match self.last() {
            (leaf @ Node::Leaf(_), covered) => {
                let spot = leaf.seek(&self.tree.pages, sort_key).behind(covered.start);
                (spot.place, spot.entry)
            }
            (Node::Inner(_), covered) => (covered.start, None),
        }
    }
}

/// The entries of a range with their positions, from either end. As [`super::Iter`], it skips
/// missing pages until the reader waits for them. An entry keeps its page in memory.
pub(crate) struct Walk<'a, E: Entry> {
    cursor: Cursor<'a, E>,
    places: Range<usize>,
    gaps_left: usize,
    /// The encoded form of the only entries that it returns.
    wanted: Option<BytesMut>,
}

impl<E: Entry> Walk<'_, E> {
    /// Returns only entries that equal this one, and decodes no others.
    pub(crate) fn only(mut self, entry: &E) -> Self {
        entry.put(self.wanted.insert(BytesMut::new()));
        self
    }

    fn step(&mut self, is_forward: bool) -> Option<(usize, E)> {
        while !self.cursor.feed.is_out_of_memory() {
            let place = if is_forward {
                self.places.next()?
            } else {
                self.places.next_back()?
            };
            if let Some((leaf, mut within)) = self.cursor.leaf_at(place) {
                self.gaps_left = usize::MAX;
                let start = place - within;
                let rest = self.places.start.saturating_sub(start)
                    ..leaf.len().min(self.places.end.saturating_sub(start));
                if let Some(wanted) = &self.wanted {
                    let is_wanted = |at: &usize| *leaf.encoded(*at) == wanted[..];
                    let found = if is_forward {
                        let found = (within..rest.end).find(is_wanted);
                        self.places.start = start + found.map_or(rest.end, |at| at + 1);
                        found
                    } else {
                        let found = (rest.start..within + 1).rfind(is_wanted);
                        self.places.end = start + found.unwrap_or(rest.start);
                        found
                    };
                    let Some(found) = found else { continue };
                    within = found;
                }
                return Some((start + within, leaf.get(within)?.clone()));
            }
            if self.gaps_left == 0 || self.cursor.tree.pages.reader.waits() {
                break;
            }
            self.gaps_left -= 1;
            let (_, missing) = self.cursor.last();
            if is_forward {
                self.places.start = self.places.start.max(missing.end);
            } else {
                self.places.end = self.places.end.min(missing.start);
            }
        }
        self.places = 0..0;
        None
    }
}

impl<E: Entry> Iterator for Walk<'_, E> {
    type Item = (usize, E);

    fn next(&mut self) -> Option<(usize, E)> {
        self.step(true)
    }
}

impl<E: Entry> DoubleEndedIterator for Walk<'_, E> {
    fn next_back(&mut self) -> Option<(usize, E)> {
        self.step(false)
    }
}

impl<E: Entry> Tree<E> {
    pub(crate) fn cursor<'a>(&'a self, feed: &'a PageFeed) -> Cursor<'a, E> {
        Cursor {
            tree: self,
            feed,
            path: Vec::new(),
        }
    }

    /// As [`Tree::range`], for a command that keeps few of the entries, or none as they are.
    pub(crate) fn walk<'a>(&'a self, places: Range<usize>, feed: &'a PageFeed) -> Walk<'a, E> {
        Walk {
            cursor: self.cursor(feed),
            places: places.start..places.end.min(self.len()),
            gaps_left: FIRST_GAPS_MAX,
            wanted: None,
        }
    }

    /// All entries of a [walk](Tree::walk).
    pub(crate) fn walk_all<'a>(&'a self, feed: &'a PageFeed) -> impl Iterator<Item = E> {
        self.walk(0..self.len(), feed).map(|(_, entry)| entry)
    }

    /// What `copy` makes of the entries at these positions. They are read in the tree's order.
    pub(crate) fn pick<T: Clone>(
        &self,
        places: &[usize],
        feed: &PageFeed,
        mut copy: impl FnMut(usize, &E) -> T,
    ) -> std::iter::Flatten<std::vec::IntoIter<Option<T>>> {
        let mut order = Vec::from_iter(0..places.len());
        order.sort_unstable_by_key(|at| places[*at]);
        let mut cursor = self.cursor(feed);
        let mut picked = vec![None; places.len()];
        for same in order.chunk_by(|one, next| places[*one] == places[*next]) {
            let place = places[same[0]];
            let found = cursor.get(place).map(|entry| copy(place, entry));
            same.iter().for_each(|at| picked[*at].clone_from(&found));
            if feed.is_out_of_memory() {
                break;
            }
        }
        picked.into_iter().flatten()
    }

    /// The average of [`Entry::bytes`], times a number of entries.
    pub(crate) fn bytes_of(&self, entries: usize) -> usize {
        (self.bytes() / self.len().max(1)).saturating_mul(entries)
    }
}
