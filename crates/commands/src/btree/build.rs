//! Builds a tree of sorted entries, with little more memory than their encoded form.
//!
//! Until the tree is packed, it has no name and hence no pages. So the entries wait in **chunks**:
//! links without a page, whose buffers insert them into an empty leaf. Later commands of the same
//! execution read and change such a tree like any other. Packing turns one chunk after the other
//! into leaves, and leaves the inner nodes to [`super::pack`].
//!
//! **Invariant**: a chunk is never [skimmed](Link::is_skimmed), because that needs a page.

use std::cell::OnceCell;

use bytes::{Bytes, BytesMut};

use super::buffer::{Buffer, Change};
use super::pages::PageWriter;
use super::{Entry, INNER_LINKS_MAX, Link, Node, PageFeed, Pages, Tree, between};

/// The size of a chunk. A tree with less is one decoded leaf.
const CHUNK_BYTES: usize = 64 * 1024;

/// The links of an inner node before the tree is packed.
const LINKS: usize = INNER_LINKS_MAX / 4;

/// A link to these entries, which follow `last`.
fn chunk_of<E: Entry>(last: Option<&E>, entries: &[E]) -> Link<E> {
    let from = between(last, entries.first());
    if entries.len() > 1 {
        let mut buffer = Buffer::default();
        for (place, entry) in entries.iter().enumerate() {
            buffer.push(place, &Change::put(None, entry));
        }
        // The copy has no spare capacity, but does not count its changes as added.
        for buffer in [Buffer::of(buffer.to_vec().into()), buffer] {
            let chunk = Link {
                entries: entries.len(),
                bytes: entries.iter().map(Entry::bytes).sum(),
                buffer,
                is_changed: false,
                node: OnceCell::new(),
                ..Link::of(from.clone(), Node::default())
            };
            if !chunk.is_skimmed() {
                return chunk;
            }
        }
    }
    Link::of(from, Node::Leaf(entries.iter().cloned().collect()))
}

impl<E: Entry> Tree<E> {
    /// A tree of entries that are in order. It ends early if memory runs out.
    pub(crate) fn built(entries: impl Iterator<Item = E>, feed: &PageFeed) -> Tree<E> {
        let mut links = Vec::new();
        let mut last = None;
        let mut waiting = Vec::new();
        let mut bytes = 0;
        for entry in entries {
            // A large entry is alone, and is not copied.
            if !waiting.is_empty() && bytes + entry.bytes() > CHUNK_BYTES {
                if !feed.reserve(bytes) {
                    return Tree::default();
                }
                links.push(chunk_of(last.as_ref(), &waiting));
                last = waiting.pop();
                bytes = 0;
                waiting.clear();
            }
            bytes += entry.bytes();
            waiting.push(entry);
        }
        if links.is_empty() {
            return Tree::of(waiting);
        }
        links.push(chunk_of(last.as_ref(), &waiting));
        while links.len() > LINKS {
            let mut below = links.into_iter();
            let parents = std::iter::from_fn(|| {
                let children = Vec::from_iter(below.by_ref().take(LINKS));
                let from = children.first()?.from.clone();
                Some(Link::of(from, Node::Inner(children)))
            });
            links = parents.collect();
        }
        Tree {
            root: Node::Inner(links),
            pages: Pages::default(),
        }
    }

    /// A copy that shares no pages with it.
    pub(crate) fn copy(&self, feed: &PageFeed) -> Tree<E> {
        Tree::built(self.walk_all(feed), feed)
    }

    /// Whether it is more than one leaf.
    pub(crate) fn is_long(&self) -> bool {
        matches!(self.root, Node::Inner(_))
    }

    /// Writes the chunks of a tree that is about to get its first pages.
    pub(super) fn store_chunks(&mut self, writer: &mut PageWriter<'_>) {
        if let (Node::Inner(links), None) = (&mut self.root, &self.pages.location) {
            self.pages.location = Some(writer.location_of(None));
            self.pages.store_chunks(links, writer);
        }
    }
}

impl Pages {
    fn store_chunks<E: Entry>(&mut self, links: &mut Vec<Link<E>>, writer: &mut PageWriter<'_>) {
        for mut link in std::mem::take(links) {
            if link.is_changed || link.entries == 0 {
                if let Some(Node::Inner(below)) = link.decoded_mut() {
                    self.store_chunks(below, writer);
                }
                links.push(link);
                continue;
            }
            link.node(self);
            let chunk = link.take_decoded().unwrap_or_default();
            let first = links.len();
            let page_bytes = writer.sizes.page_bytes_max;
            // Scattered insertions would soon split every full leaf.
            let leaf_bytes = page_bytes - usize::from(E::IS_SCATTERED) * page_bytes / 4;
            links.extend(leaves_of(link.from, chunk, leaf_bytes));
            for leaf in &mut links[first..] {
                // A longer one may need overflow pages.
                if leaf.bytes <= writer.sizes.leaf_bytes_max() {
                    self.store_and_free(leaf, writer);
                }
            }
        }
    }

    /// Writes the page of a decoded child as it is, and frees the child.
    pub(super) fn store_and_free<E: Entry>(
        &mut self,
        link: &mut Link<E>,
        writer: &mut PageWriter<'_>,
    ) {
        let Some(location) = &mut self.location else {
            return;
        };
        let Some(node) = link.node.take() else { return };
        let mut page = BytesMut::with_capacity(node.page_bytes());
        node.put(&mut page);
        // The copy has no spare capacity.
        let page = Bytes::copy_from_slice(&page);
        let number = *link.page.get_or_insert_with(|| location.new_page());
        link.hash = writer.write(location, number, page.clone());
        link.is_changed = false;
        // Packing may read it again, to merge it with a neighbour.
        self.reader.put(location.page(number), Some(page));
    }
}

/// Splits a chunk into leaves of up to this size, or of one entry.
fn leaves_of<E: Entry>(from: Bytes, mut chunk: Node<E>, leaf_bytes: usize) -> Vec<Link<E>> {
    let sizes = match &chunk {
        Node::Leaf(leaf) => leaf.sizes(),
        Node::Inner(_) => Vec::new(),
    };
    let mut leaves = Vec::new();
    let mut bytes = 0;
    for (place, size) in sizes.into_iter().enumerate().rev() {
        if bytes > 0 && bytes + size > leaf_bytes {
            leaves.push(chunk.split_off(place + 1));
            bytes = 0;
        }
        bytes += size;
    }
    leaves.push(Link::of(from, chunk));
    leaves.reverse();
    leaves
}
