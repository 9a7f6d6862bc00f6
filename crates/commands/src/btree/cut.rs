//! Removes a range of entries without reading the leaves that it covers completely.
//!
//! **Invariants**
//!
//! 1. An inner node that stays keeps at least one link, because some of its entries stay.
//! 2. Every unlinked page is recorded as dropped, and [`Tree::pack`] frees it.

use std::ops::Range;

use super::{Entry, Link, Node, Pages, Tree};
use crate::btree::pages::Dropped;

/// Fewer entries are removed one by one, as buffered changes.
pub(super) const CUT_ENTRIES_MIN: usize = 9;

impl<E: Entry> Tree<E> {
    /// Removes the entries in this range.
    pub(crate) fn cut(&mut self, places: Range<usize>) {
        if places.start == 0 && places.end >= self.len() {
            // The whole tree becomes garbage, so its pages need not be read.
            *self = Tree::default();
        } else if places.len() < CUT_ENTRIES_MIN {
            places.rev().for_each(|place| drop(self.remove(place)));
        } else {
            let height = self.height_at(places.start);
            self.root.cut(&mut self.pages, &places, height);
        }
    }

    /// The number of inner nodes above an entry, which is the same for all entries.
    pub(super) fn height_at(&self, mut place: usize) -> usize {
        let (mut node, mut height) = (&self.root, 0);
        while let Node::Inner(links) = node
            && let Some((index, within)) = super::link_to(links, place)
        {
            if links[index].has_overflow() {
                return height + 1;
            }
            (node, place, height) = (links[index].node(&self.pages), within, height + 1);
        }
        height
    }
}

impl<E: Entry> Node<E> {
    fn cut(&mut self, pages: &mut Pages, places: &Range<usize>, height: usize) {
        let links = match self {
            Node::Leaf(leaf) => return leaf.cut(places.clone()),
            Node::Inner(links) => links,
        };
        let (mut end, height) = (0, height.saturating_sub(1));
        links.retain_mut(|link| {
            let start = end;
            end += link.entries;
            let cut = places.start.max(start)..places.end.min(end);
            if cut.is_empty() {
                return true;
            }
            if cut == (start..end) {
                link.drop_pages(pages, height);
                return false;
            }
            let node = link.node_mut(pages);
            node.cut(pages, &(cut.start - start..cut.end - start), height);
            (link.entries, link.bytes) = node.extent();
            true
        });
    }
}

impl<E: Entry> Link<E> {
    /// `height` is that of the node that the link points to.
    pub(super) fn drop_pages(&self, pages: &mut Pages, height: usize) {
        let bytes = match (height > 0).then(|| self.node(pages)) {
            Some(fork @ Node::Inner(below)) => {
                below
                    .iter()
                    .for_each(|link| link.drop_pages(pages, height - 1));
                fork.page_bytes()
            }
            _ => self.bytes.saturating_add(self.buffer.removed_bytes::<E>()),
        };
        let dropped = self.page.map(|number| Dropped { number, bytes });
        pages.dropped.extend(dropped);
    }
}
