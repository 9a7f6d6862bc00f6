//! Making a tree ready to be stored: which late changes go down, and how pages are cut and joined.
//!
//! Where changes are scattered, those that wait in a fork are shared among all of its links. With a
//! hundred links a page would be written for the sake of one or two changes. So such trees have
//! narrow forks with room for many changes (a B-epsilon tree): they are deeper, and yet a change
//! costs a small part of a page at each level. None of these sizes is a part of the format.

use bytes::{Bytes, BytesMut};

use super::{Entry, Link, Node, Pages, Tree};
use crate::btree::pages::{Desk, Sizes};

/// A fork has so many links, however long they are: else trees would grow without end.
const LINKS_MIN: usize = 4;

/// Bytes that the parts of a tree may have.
#[derive(Clone, Copy)]
struct Shape {
    leaf_bytes_max: usize,
    /// The links of a fork, without their late changes.
    fork_bytes_max: usize,
    /// The late changes of a fork.
    late: Marks,
    /// Those of the top, which whoever reads or changes anything pays for.
    top_late: Marks,
}

/// Beyond the high mark late changes go down, until those that are left are within the low one.
#[derive(Clone, Copy)]
struct Marks {
    high_bytes: usize,
    low_bytes: usize,
}

impl Shape {
    fn of<E: Entry>(sizes: Sizes) -> Shape {
        let (page, late) = (sizes.page_bytes_max, sizes.late_bytes_max);
        let marks = |high_bytes, low_bytes| Marks {
            high_bytes,
            low_bytes,
        };
        match E::IS_SCATTERED && late > 0 {
            true => Shape {
                leaf_bytes_max: page,
                fork_bytes_max: page / 16,
                late: marks(2 * late, 3 * late / 2),
                // All at once: a vote that writes any page takes two rounds.
                top_late: marks(late, 0),
            },
            false => Shape {
                leaf_bytes_max: page,
                fork_bytes_max: page,
                late: marks(late, late / 2),
                top_late: marks(late / 2, late / 4),
            },
        }
    }

    fn bytes_max<E>(self, node: &Node<E>) -> usize {
        match node {
            Node::Leaf(_) => self.leaf_bytes_max,
            Node::Fork(_) => self.fork_bytes_max,
        }
    }
}

impl<E: Entry> Tree<E> {
    /// Makes all that has changed ready to be stored. Returns whether the collection should lie
    /// whole in its record: then its pages are no more.
    pub(crate) fn pack(&mut self, desk: &mut Desk<'_>) -> bool {
        let (entries, bytes) = self.top.extent();
        if desk.is_whole(entries, bytes, self.pages.home.is_some()) {
            if self.pages.home.is_some() {
                self.detach();
            }
            return true;
        }
        self.pack_in_pages(desk);
        false
    }

    /// Makes it ready to be stored in pages.
    pub(crate) fn pack_in_pages(&mut self, desk: &mut Desk<'_>) {
        let mut home = desk.home_of(self.pages.home.take());
        desk.free_all(&mut home, &std::mem::take(&mut self.pages.dropped));
        self.pages.home = Some(home);
        let mut links = match std::mem::take(&mut self.top) {
            Node::Fork(links) => links,
            leaf => vec![Link::of(Bytes::new(), leaf)],
        };
        let shape = Shape::of::<E>(desk.sizes);
        self.pages
            .settle(&mut links, desk, shape.top_late, (true, true));
        // A top with one way down is none.
        while let [link] = &mut links[..]
            && matches!(link.node(&self.pages), Node::Fork(_))
        {
            self.pages.free(link, desk);
            match link.node.take().map(|node| *node) {
                Some(Node::Fork(below)) => links = below,
                _ => break,
            }
            self.pages
                .settle(&mut links, desk, shape.top_late, (true, true));
        }
        loop {
            let top = Link::of(Bytes::new(), Node::Fork(links));
            let mut parts = Vec::new();
            top.divide(shape, (true, true), &mut parts);
            if parts.len() == 1 {
                let top = parts.pop().and_then(|mut top| top.node.take());
                self.top = top.map_or_else(Node::default, |top| *top);
                return;
            }
            self.pages.store(&mut parts, desk);
            links = parts;
        }
    }
}

impl Pages {
    /// Gives all that has changed below a fork its page, but for so much that may wait beside these
    /// links. `edges`: whether nothing lies before them, and behind them.
    fn settle<E: Entry>(
        &mut self,
        links: &mut Vec<Link<E>>,
        desk: &mut Desk<'_>,
        marks: Marks,
        (is_first, is_last): (bool, bool),
    ) {
        let shape = Shape::of::<E>(desk.sizes);
        self.take_in(links, marks);
        if !links.iter().any(|link| link.is_changed) {
            return;
        }
        let count = links.len();
        for (index, link) in links.iter_mut().enumerate() {
            let edges = (is_first && index == 0, is_last && index + 1 == count);
            if link.is_changed
                && let Some(Node::Fork(below)) = link.node.get_mut().map(|node| &mut **node)
            {
                self.settle(below, desk, shape.late, edges);
            }
        }
        let mut joined: Vec<Link<E>> = Vec::with_capacity(count);
        for link in links.drain(..) {
            if link.entries == 0 {
                self.free(&link, desk);
                continue;
            }
            match joined.last_mut() {
                Some(last) if last.may_join(&link, shape) => {
                    self.free(&link, desk);
                    last.join(self, link);
                }
                _ => joined.push(link),
            }
        }
        let count = joined.len();
        for (index, link) in joined.into_iter().enumerate() {
            let edges = (is_first && index == 0, is_last && index + 1 == count);
            link.divide(shape, edges, links);
        }
        self.store(links, desk);
    }

    /// Has pages take in their late changes, if there are too many beside these links: those with
    /// most of them, since each page costs the same.
    fn take_in<E: Entry>(&self, links: &mut [Link<E>], marks: Marks) {
        let mut bytes: usize = links.iter().map(|link| link.late.bytes()).sum();
        let mut longest: Vec<usize> = (0..links.len()).collect();
        if bytes > marks.high_bytes {
            longest.sort_by_key(|index| std::cmp::Reverse(links[*index].late.bytes()));
            for index in longest {
                let late_bytes = links[index].late.bytes();
                if bytes <= marks.low_bytes || late_bytes == 0 {
                    break;
                }
                bytes -= late_bytes;
                links[index].node_mut(self);
            }
        }
        // What is left of a tree that is empty is deleted.
        for link in links.iter_mut().filter(|link| link.entries == 0) {
            link.node_mut(self);
        }
    }

    fn free<E>(&self, link: &Link<E>, desk: &mut Desk<'_>) {
        if let Some((home, page)) = self.home.as_ref().zip(link.page) {
            desk.free(home, page);
        }
    }

    /// Writes the pages that have changed, and all below them was.
    fn store<E: Entry>(&mut self, links: &mut [Link<E>], desk: &mut Desk<'_>) {
        for link in links.iter_mut().filter(|link| link.is_changed) {
            let (Some(home), Some(node)) = (&mut self.home, link.node.get()) else {
                continue;
            };
            let mut page = BytesMut::with_capacity(node.page_bytes());
            node.put(&mut page);
            let number = *link.page.get_or_insert_with(|| home.new_page());
            link.hash = desk.write(home, number, page.freeze());
            link.is_changed = false;
        }
    }
}

impl<E: Entry> Link<E> {
    /// Whether this and the next one are better one.
    fn may_join(&self, next: &Link<E>, shape: Shape) -> bool {
        if !self.is_changed && !next.is_changed {
            return false;
        }
        let (node, bytes) = match (self.node.get(), next.node.get()) {
            (Some(one), Some(other)) => (one, one.own_bytes() + other.own_bytes()),
            // Both are leaves if one is.
            (Some(node), None) | (None, Some(node)) if matches!(**node, Node::Leaf(_)) => {
                (node, self.bytes + next.bytes)
            }
            _ => return false,
        };
        bytes <= shape.bytes_max(node) / 2
    }

    fn join(&mut self, pages: &Pages, mut next: Link<E>) {
        next.node(pages);
        self.entries += next.entries;
        self.bytes += next.bytes;
        match (self.node_mut(pages), next.node.take().map(|node| *node)) {
            (Node::Leaf(leaf), Some(Node::Leaf(other))) => leaf.append(&other),
            (Node::Fork(links), Some(Node::Fork(mut other))) => {
                // As the first one it has taken what lies before its own mark, too.
                if let Some(first) = other.first_mut() {
                    first.from = next.from;
                }
                links.extend(other);
            }
            _ => {}
        }
    }

    /// Cuts it into as many as fit into pages. At the edges of a tree one stays full: there entries
    /// come one behind the other.
    fn divide(mut self, shape: Shape, edges: (bool, bool), parts: &mut Vec<Link<E>>) {
        let fits = |node: &Node<E>| node.own_bytes() <= shape.bytes_max(node);
        if !self.is_changed || self.node.get().is_none_or(|node| fits(node)) {
            return parts.push(self);
        }
        let Some(node) = self.node.take() else {
            return parts.push(self);
        };
        let (from, page, at) = (self.from, self.page, parts.len());
        let page_bytes_max = shape.bytes_max(&node);
        let mut node = *node;
        let lengths = match &node {
            Node::Leaf(entries) => lengths_of(entries.sizes(), 1, page_bytes_max, edges),
            Node::Fork(links) => {
                let sizes = links.iter().map(Link::own_bytes);
                lengths_of(sizes.collect(), LINKS_MIN, page_bytes_max, edges)
            }
        };
        // From the end, so that each split moves only the part that it takes off.
        for length in lengths.into_iter().skip(1).rev() {
            parts.push(node.split_off(node.width() - length));
        }
        parts.push(Link::of(from, node));
        parts[at..].reverse();
        parts[at].page = page;
    }
}

/// How many of these go into each part: `least` and more, but for the last part.
fn lengths_of(
    mut sizes: Vec<usize>,
    least: usize,
    page_bytes_max: usize,
    (is_first, is_last): (bool, bool),
) -> Vec<usize> {
    let total: usize = sizes.iter().sum();
    let most = match is_first == is_last {
        true => total / (1 + total * 3 / 2 / page_bytes_max.max(1)).max(2) + 1,
        false => page_bytes_max,
    };
    if is_first && !is_last {
        sizes.reverse();
    }
    let (mut lengths, mut bytes) = (vec![0], 0);
    for size in sizes {
        match lengths.last_mut() {
            Some(length) if *length < least || bytes + size <= most => *length += 1,
            _ => {
                lengths.push(1);
                bytes = 0;
            }
        }
        bytes += size;
    }
    if is_first && !is_last {
        lengths.reverse();
    }
    lengths
}
