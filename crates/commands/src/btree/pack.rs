//! Prepares a tree for storage: flushes buffers, and splits and merges pages.
//!
//! If changes are scattered, the links of an inner node share its buffer space. With a hundred
//! links, each flush would write a page for one or two changes. So such trees have narrow inner
//! nodes with large buffers (a B-epsilon tree). They are deeper, but a change costs only a fraction
//! of a page write per level. A large tree [writes through](super::write_through) instead. None of
//! these sizes is part of the format.

use bytes::{Bytes, BytesMut};

use super::index::Index;
use super::{Entry, Link, Node, Pages, Profile, Tree, early, overflow};
use crate::btree::pages::{Dropped, PageWriter};

/// An inner node takes at least this many links of any length. Otherwise a tree could grow without
/// bound.
const LINKS_MIN: usize = 4;

/// An inner node with at most this many links reads its sibling, to see whether they can merge.
const SPARSE_LINKS_MAX: usize = 2;

/// A queue of up to this many leaves has narrow inner nodes, which keep its root short. A longer
/// one has wide nodes, because trimming it reads all inner nodes that it cuts off.
const NARROW_PAGES_MAX: usize = 512;

/// The size limits of the parts of a tree.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    writes_through: bool,
    pub(super) leaf_bytes_max: usize,
    /// The links of an inner node, without their buffers.
    inner_bytes_max: usize,
    /// The buffers of an inner node.
    buffer: Watermarks,
    /// The buffers of the root, which every read and write has to process.
    root_buffer: Watermarks,
}

/// Above the high-water mark, buffers are flushed until the rest is below the low-water mark.
#[derive(Clone, Copy, Default)]
struct Watermarks {
    high_bytes: usize,
    low_bytes: usize,
}

/// Whether a node is the first and the last of its level.
#[derive(Clone, Copy)]
pub(super) struct Edges {
    is_first: bool,
    is_last: bool,
}

impl Edges {
    pub(super) const BOTH: Edges = Edges {
        is_first: true,
        is_last: true,
    };

    pub(super) fn of_child(self, index: usize, count: usize) -> Edges {
        Edges {
            is_first: self.is_first && index == 0,
            is_last: self.is_last && index + 1 == count,
        }
    }
}

impl Shape {
    fn of<E: Entry>(writer: &PageWriter<'_>, tree_bytes: usize) -> Shape {
        let (page, buffer) = (writer.sizes.page_bytes_max, writer.sizes.late_bytes_max);
        let marks = |high_bytes, low_bytes| Watermarks {
            high_bytes,
            low_bytes,
        };
        let is_scattered = E::IS_SCATTERED && buffer > 0;
        if is_scattered && tree_bytes > writer.sizes.buffered_tree_bytes_max {
            // Updates are short, so many links can share a buffer.
            Shape {
                writes_through: true,
                leaf_bytes_max: page,
                inner_bytes_max: page / 4,
                buffer: marks(2 * buffer, 3 * buffer / 2),
                root_buffer: marks(2 * buffer, buffer),
            }
        } else if is_scattered {
            Shape {
                writes_through: false,
                leaf_bytes_max: page,
                inner_bytes_max: page / 16,
                buffer: marks(2 * buffer, 3 * buffer / 2),
                // Flush everything, because a write to any page costs the extra round trip.
                root_buffer: marks(buffer, 0),
            }
        } else if E::PROFILE == Profile::Queue && writer.keeps_records_short() {
            // The root is rewritten for each push and each pop, so it buffers little.
            let is_narrow = tree_bytes <= NARROW_PAGES_MAX * page;
            Shape {
                writes_through: false,
                leaf_bytes_max: page,
                inner_bytes_max: if is_narrow { page / 8 } else { page },
                buffer: marks(buffer / 8, buffer / 32),
                root_buffer: marks(buffer / 8, 0),
            }
        } else {
            Shape {
                writes_through: false,
                leaf_bytes_max: page,
                inner_bytes_max: page,
                buffer: marks(buffer, buffer / 2),
                root_buffer: marks(buffer / 2, buffer / 4),
            }
        }
    }

    /// The shape of the leaves that are written through, each for a single change. A flush leaves
    /// them large, so that it writes no more pages than in any other tree.
    pub(super) fn with_small_leaves(self) -> Shape {
        Shape {
            leaf_bytes_max: self.leaf_bytes_max / 4,
            ..self
        }
    }

    /// The marks of an inner page. Above a few leaves, rewriting large buffers would cost more than
    /// they save.
    fn buffer_of<E: Entry>(self, links: &[Link<E>], writer: &PageWriter<'_>) -> Watermarks {
        if !E::IS_SCATTERED || !writer.keeps_records_short() {
            return self.buffer;
        }
        let bytes: usize = links.iter().map(|link| link.bytes).sum();
        Watermarks {
            high_bytes: self.buffer.high_bytes.min(bytes / 3),
            low_bytes: self.buffer.low_bytes.min(bytes / 4),
        }
    }

    fn bytes_max<E>(self, node: &Node<E>) -> usize {
        match node {
            Node::Leaf(_) => self.leaf_bytes_max,
            Node::Inner(_) => self.inner_bytes_max,
        }
    }
}

impl<E: Entry> Tree<E> {
    /// Prepares the changes for storage. Returns whether the collection should be stored entirely
    /// in its record, in which case it gives up its pages.
    pub(crate) fn pack(&mut self, writer: &mut PageWriter<'_>) -> bool {
        if writer.is_whole(
            E::PROFILE,
            self.root.extent(),
            self.pages.location.is_some(),
        ) {
            if self.pages.location.is_some() {
                self.detach();
            }
            return true;
        }
        self.pack_in_pages(writer);
        false
    }

    /// Prepares the tree for storage in pages.
    pub(crate) fn pack_in_pages(&mut self, writer: &mut PageWriter<'_>) {
        let shape = Shape::of::<E>(writer, self.bytes());
        self.reclaim(writer);
        self.pages.location = Some(writer.location_of(self.pages.location.take()));
        let mut links = match std::mem::take(&mut self.root) {
            Node::Inner(links) => links,
            leaf => vec![Link::of(Bytes::new(), leaf)],
        };
        let is_flush_due = |links: &[Link<E>], writer: &PageWriter<'_>| {
            E::IS_SCATTERED && writer.keeps_records_short() && early::is_due(links, writer.sizes)
        };
        let writes_pages = |links: &[Link<E>]| {
            early::is_write_through_due(links)
                || links.iter().any(|link| link.is_changed)
                || links.iter().map(Link::buffer_weight).sum::<usize>()
                    > shape.root_buffer.high_bytes
                || is_flush_due(links, writer)
        };
        if shape.writes_through && writes_pages(&links) {
            self.pages.write_through(&mut links, writer, shape);
        }
        if is_flush_due(&links, writer) {
            self.pages.flush(&mut links, Watermarks::default());
        }
        let root_buffer = (shape, shape.root_buffer);
        self.pages
            .settle(&mut links, writer, root_buffer, Edges::BOTH);
        // A root with a single child is replaced by that child.
        while let [link] = &mut links[..]
            && !link.has_overflow()
            && matches!(link.node(&self.pages), Node::Inner(_))
        {
            self.pages.free(link);
            match link.take_decoded() {
                Some(Node::Inner(below)) => links = below,
                _ => break,
            }
            self.pages
                .settle(&mut links, writer, root_buffer, Edges::BOTH);
        }
        loop {
            let root = Node::Inner(links);
            if root.own_bytes() <= shape.bytes_max(&root) {
                self.root = root;
                break;
            }
            let root = Link::of(Bytes::new(), root);
            let mut parts = Vec::new();
            root.divide(shape, Edges::BOTH, &mut parts);
            if parts.len() == 1 {
                let root = parts.pop().and_then(|mut root| root.take_decoded());
                self.root = root.unwrap_or_default();
                break;
            }
            self.pages.store(&mut parts, writer);
            links = parts;
        }
        if let Some(location) = &mut self.pages.location {
            overflow::drop_with_heads(&mut self.pages.dropped, writer.sizes);
            writer.free_all(location, &std::mem::take(&mut self.pages.dropped));
        }
    }
}

impl Pages {
    /// Flushes, joins and splits the changed children of an inner node.
    fn settle<E: Entry>(
        &mut self,
        links: &mut Vec<Link<E>>,
        writer: &mut PageWriter<'_>,
        (shape, marks): (Shape, Watermarks),
        edges: Edges,
    ) {
        self.flush(links, marks);
        if !links.iter().any(Link::may_have_shrunk) {
            return;
        }
        let count = links.len();
        for (index, link) in links.iter_mut().enumerate() {
            let edges = edges.of_child(index, count);
            if link.is_changed
                && let Some(Node::Inner(below)) = link.decoded_mut()
            {
                self.flush_removals(below, writer, edges.is_first || edges.is_last);
                let marks = shape.buffer_of(below, writer);
                self.settle(below, writer, (shape, marks), edges);
            }
        }
        let mut joined: Vec<Link<E>> = Vec::with_capacity(count);
        for link in links.drain(..) {
            if link.entries == 0 {
                self.free(&link);
                continue;
            }
            match joined.last_mut() {
                Some(last) if last.may_join(self, &link, shape) => {
                    link.node(self);
                    self.free(&link);
                    last.join(self, link);
                }
                _ => joined.push(link),
            }
        }
        let count = joined.len();
        for (index, link) in joined.into_iter().enumerate() {
            let edges = edges.of_child(index, count);
            link.divide(shape, edges, links);
        }
        self.store(links, writer);
    }

    /// Flushes buffers while these links hold too many changes. The largest go first, because each
    /// page write costs the same.
    fn flush<E: Entry>(&self, links: &mut Vec<Link<E>>, marks: Watermarks) {
        self.split_beside_overflow(links);
        let sizes = links.iter().map(Link::buffer_weight);
        let mut bytes: usize = sizes.clone().sum();
        if bytes > marks.high_bytes {
            for (index, late_bytes) in largest_first(sizes.enumerate().collect()) {
                if bytes <= marks.low_bytes || late_bytes == 0 {
                    break;
                }
                bytes -= late_bytes;
                links[index].node_mut(self);
            }
        }
        // The remaining pages of an empty subtree are deleted.
        for link in links.iter_mut().filter(|link| link.entries == 0) {
            link.node_mut(self);
        }
    }

    /// Unlinks the page of a child that was read.
    fn free<E>(&mut self, link: &Link<E>) {
        if let Some((location, number)) = self.location.as_ref().zip(link.page) {
            let bytes = self.reader.length_of(&location.name_of(number));
            self.dropped.push(Dropped { number, bytes });
        }
    }

    /// Writes the changed pages. Their children must have been written.
    fn store<E: Entry>(&mut self, links: &mut [Link<E>], writer: &mut PageWriter<'_>) {
        for link in links.iter_mut().filter(|link| link.is_changed) {
            let is_large = writer.has_overflow
                && link.bytes > writer.sizes.leaf_bytes_max()
                && matches!(link.node.get().map(|it| &**it), Some(Node::Leaf(it)) if it.len() == 1);
            if is_large || link.has_overflow() {
                self.free(link);
                link.page = None;
            }
            let (Some(location), Some(node)) = (&mut self.location, link.node.get()) else {
                continue;
            };
            let mut page = BytesMut::with_capacity(node.page_bytes());
            node.put(&mut page);
            link.is_changed = false;
            if is_large {
                let page = page.freeze();
                let sort_key = E::take(&mut page.slice(1..)).map(|entry| entry.sort_key());
                let (head, hash) =
                    writer.write_overflow(location, &page, &sort_key.unwrap_or_default());
                (link.page, link.hash) = (Some(head), hash);
                continue;
            }
            let number = *link.page.get_or_insert_with(|| location.new_page());
            // Caches count a page by its length, so it must not have much spare capacity.
            let page = match page.capacity() - page.len() > page.len() / 32 {
                true => Bytes::copy_from_slice(&page),
                false => page.freeze(),
            };
            link.hash = writer.write(location, number, page.clone());
            let name = location.name_of(number);
            let is_inner = matches!(**node, Node::Inner(_));
            let stays_decoded = is_inner && self.decoded_executions_left > 0;
            if E::IS_SCATTERED && !stays_decoded {
                self.reader.keep(name, link.hash, page, Index::of::<E>);
            } else if is_inner {
                // Most leaves of a queue are not read again soon.
                self.reader.keep(name, link.hash, page, |_| None);
            }
        }
    }
}

impl<E: Entry> Link<E> {
    /// What it counts towards the watermarks. Updates count double, so that inner pages stay small.
    /// Lower marks would flush all buffered changes of a tree as soon as it has become large.
    fn buffer_weight(&self) -> usize {
        self.buffer.bytes() + 2 * self.updates.bytes()
    }

    fn may_have_shrunk(&self) -> bool {
        self.is_changed || self.is_updated_leaf
    }

    /// Whether this child and the next should be merged.
    fn may_join(&self, pages: &Pages, next: &Link<E>, shape: Shape) -> bool {
        if self.is_updated_leaf || next.is_updated_leaf {
            return self.bytes + next.bytes <= shape.with_small_leaves().leaf_bytes_max / 2;
        }
        if !self.is_changed && !next.is_changed {
            return false;
        }
        let (node, bytes) = match (self.node.get(), next.node.get()) {
            (Some(one), Some(other)) => (one, one.own_bytes() + other.own_bytes()),
            // Siblings are either all leaves or all inner nodes.
            (Some(node), None) | (None, Some(node)) if matches!(**node, Node::Leaf(_)) => {
                (node, self.bytes + next.bytes)
            }
            // Scattered removals thin out all inner nodes, and siblings rarely change together.
            (Some(node), None) | (None, Some(node))
                if E::IS_SCATTERED && node.width() <= SPARSE_LINKS_MAX =>
            {
                let (one, other) = (self.node(pages), next.node(pages));
                (node, one.own_bytes() + other.own_bytes())
            }
            _ => return false,
        };
        // The narrow nodes of a tree that has become large would bring their full buffers.
        let both = [self, next].into_iter().filter_map(|link| link.node.get());
        let is_overfull = shape.writes_through
            && both.map(|node| node.page_bytes()).sum::<usize>() > shape.buffer.low_bytes + bytes;
        bytes <= shape.bytes_max(node) / 2 && !is_overfull
    }

    fn join(&mut self, pages: &Pages, mut next: Link<E>) {
        next.node(pages);
        self.entries += next.entries;
        self.bytes += next.bytes;
        match (self.node_mut(pages), next.take_decoded()) {
            (Node::Leaf(leaf), Some(Node::Leaf(other))) => leaf.append(&other),
            (Node::Inner(links), Some(Node::Inner(mut other))) => {
                // As the first link, it also covered the entries before its own `from`.
                if let Some(first) = other.first_mut() {
                    first.from = next.from;
                    first.owns_bytes = false;
                }
                links.extend(other);
            }
            _ => {}
        }
    }

    /// Splits the child into nodes that fit into pages. At an edge of the tree the other nodes are
    /// left full, because entries are appended there.
    pub(super) fn divide(mut self, shape: Shape, edges: Edges, parts: &mut Vec<Link<E>>) {
        let fits = |node: &Node<E>| node.own_bytes() <= shape.bytes_max(node);
        if !self.is_changed || self.node.get().is_none_or(|node| fits(node)) {
            return parts.push(self);
        }
        let Some(mut node) = self.take_decoded() else {
            return parts.push(self);
        };
        let (from, page, at) = (self.from, self.page, parts.len());
        let page_bytes_max = shape.bytes_max(&node);
        let lengths = match &node {
            Node::Leaf(entries) => lengths_of(entries.sizes(), 1, page_bytes_max, edges),
            Node::Inner(links) => {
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

/// The number of items in each part. All but the last part get at least `least`.
fn lengths_of(
    mut sizes: Vec<usize>,
    least: usize,
    page_bytes_max: usize,
    Edges { is_first, is_last }: Edges,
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

/// Sorts pairs of a link's index and a size. It is not generic, so the sort is compiled only once.
pub(super) fn largest_first(mut sizes: Vec<(usize, usize)>) -> Vec<(usize, usize)> {
    sizes.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    sizes
}
