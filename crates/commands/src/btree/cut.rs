//! Removing a run of entries without looking into the leaves that go whole.
//!
//! **Invariants**
//!
//! 1. A fork that stays keeps a link: it stays because some of its entries do.
//! 2. Each page that is linked to no more is among the dropped ones, which [`Tree::pack`] frees.

use std::ops::Range;

use super::{Entry, Link, Node, Pages, Tree};
use crate::btree::pages::Dropped;

/// So few entries are removed one by one: that is a late change for each.
const CUT_ENTRIES_MIN: usize = 9;

impl<E: Entry> Tree<E> {
    /// Removes the entries in these places.
    pub(crate) fn cut(&mut self, places: Range<usize>) {
        if places.start == 0 && places.end >= self.len() {
            // Nothing has to be known of its pages: the whole tree is dead.
            *self = Tree::default();
        } else if places.len() < CUT_ENTRIES_MIN {
            places.rev().for_each(|place| drop(self.remove(place)));
        } else {
            let height = self.height_at(places.start);
            self.top.cut(&mut self.pages, &places, height);
        }
    }

    /// The forks above an entry: as many as above any other.
    fn height_at(&self, mut place: usize) -> usize {
        let (mut node, mut height) = (&self.top, 0);
        while let Node::Fork(links) = node
            && let Some((index, within)) = super::way_to(links, place)
        {
            (node, place, height) = (links[index].node(&self.pages), within, height + 1);
        }
        height
    }
}

impl<E: Entry> Node<E> {
    fn cut(&mut self, pages: &mut Pages, places: &Range<usize>, height: usize) {
        let links = match self {
            Node::Leaf(leaf) => return leaf.cut(places.clone()),
            Node::Fork(links) => links,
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
    /// `height`: of what it leads to.
    fn drop_pages(&self, pages: &mut Pages, height: usize) {
        let bytes = match (height > 0).then(|| self.node(pages)) {
            Some(fork @ Node::Fork(below)) => {
                below
                    .iter()
                    .for_each(|link| link.drop_pages(pages, height - 1));
                fork.page_bytes()
            }
            _ => self.bytes.saturating_add(self.late.removed_bytes::<E>()),
        };
        let dropped = self.page.map(|number| Dropped { number, bytes });
        pages.dropped.extend(dropped);
    }
}
