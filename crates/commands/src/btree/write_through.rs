//! A large sorted tree writes its changes through to the leaves, instead of buffering them.
//!
//! Buffered elements make the inner pages a quarter of a tree, so these do not stay in memory, and
//! each search reads several from the disk. But a command has read the leaf before it changes an
//! element. So a large tree rewrites that leaf at once, and buffers only the [new link to
//! it](super::updates). Its inner pages then are a few percent of its size, and a command reads and
//! writes about one small record.
//!
//! Inner pages still have buffered changes if the tree was smaller, was written by an older
//! release, or has had too many changes at once. A write that meets them flushes them first, within
//! its budget. So a tree changes its form as it is used, and is valid at every step.
//!
//! **Invariants**
//!
//! 1. No buffered change lies on the way from an update to its leaf. The new leaf has those changes
//!    already, so they would be applied twice.
//! 2. An execution writes through or flushes at most [`PAGES_PER_CHANGE`] pages for each of its
//!    changes, and [`EXTRA_PAGES`] more. Full buffers are flushed besides, as in any tree.

use std::cell::OnceCell;
use std::rc::Rc;

use bytes::Bytes;
use mds_types::planted;

use super::pack::{Edges, Shape};
use super::pages::PageWriter;
use super::seek::read_indexed;
use super::updates::{Extent, Update};
use super::{Entry, LEAF_ENTRIES_MAX, Link, Node, Pages};

const PAGES_PER_CHANGE: usize = 8;
const EXTRA_PAGES: usize = 64;

/// An execution that has written so many pages buffers its other changes: in a Paxos round, which
/// may write about three times as many, and in a database.
const ROUND_PAGES_MAX: usize = 1_024;
const BATCH_PAGES_MAX: usize = 4_096;

/// The link to a decoded leaf, with the `from` of its update.
type ChangedLeaf<E> = (Link<E>, Edges);

/// What the steps of one write-through share.
struct Pass<'a, 'w> {
    writer: &'a mut PageWriter<'w>,
    shape: Shape,
    pages_left: usize,
}

impl Pages {
    /// Writes the buffered changes of the root through.
    pub(super) fn write_through<E: Entry>(
        &mut self,
        links: &mut Vec<Link<E>>,
        writer: &mut PageWriter<'_>,
        shape: Shape,
    ) {
        let stored = links.iter().filter(|link| link.buffer.has_stored_changes());
        let stored: usize = stored.map(|link| link.buffer.steps::<E>().len()).sum();
        let pages_max = if writer.has_overflow {
            BATCH_PAGES_MAX
        } else {
            ROUND_PAGES_MAX
        };
        let wanted = EXTRA_PAGES + PAGES_PER_CHANGE * (self.changes + stored);
        let mut pass = Pass {
            pages_left: wanted.min(pages_max.saturating_sub(writer.written.len())),
            writer,
            shape: shape.with_small_leaves(),
        };
        self.write_links_through(links, &mut pass, Edges::BOTH, |link| {
            link.buffer.bytes() > 0
        });
    }

    /// These links belong to a node that will be written. `is_due` chooses among them.
    fn write_links_through<E: Entry>(
        &mut self,
        links: &mut Vec<Link<E>>,
        pass: &mut Pass<'_, '_>,
        edges: Edges,
        is_due: fn(&Link<E>) -> bool,
    ) {
        self.split_beside_overflow(links);
        let count = links.len();
        for (index, link) in links.iter_mut().enumerate() {
            let edges = edges.of_child(index, count);
            if !link.is_changed && is_due(link) && pass.pages_left > 0 && !link.has_overflow() {
                self.write_link_through(link, pass, edges);
            }
            if link.is_changed
                && let Some(Node::Inner(below)) = link.decoded_mut()
            {
                self.write_links_through(below, pass, edges, |link| {
                    link.buffer.added_changes() > 0
                });
            }
        }
    }

    /// Turns the buffered changes of a link into updates, or else flushes them to its child.
    fn write_link_through<E: Entry>(
        &mut self,
        link: &mut Link<E>,
        pass: &mut Pass<'_, '_>,
        edges: Edges,
    ) {
        let mut leaves = Vec::new();
        // More changes may all be in one leaf, which only the link's own nodes have split.
        if link.buffer.added_changes() <= LEAF_ENTRIES_MAX
            && let Node::Inner(below) = self.fresh_child(link)
            && let Some(height) = self.find_leaves(below, Bytes::new(), edges, &mut leaves)
            && let Some(pages) = self.pages_for(&leaves, pass)
            && let Some(pages_left) = pass.pages_left.checked_sub(pages)
        {
            pass.pages_left = pages_left;
            // The execution will be repeated. Until then it only looks for the other missing pages.
            if self.reader.is_short() {
                return link.buffer.clear();
            }
            let mut updates = Vec::with_capacity(leaves.len());
            for leaf in leaves {
                self.write_leaf(leaf, pass, &mut updates);
            }
            link.node.take();
            link.buffer.clear();
            link.updates.add(height, updates);
            self.may_have_updates = true;
        } else {
            link.node_mut(self);
            pass.pages_left -= 1;
        }
    }

    /// The most pages that these leaves become. A missing page looks like a leaf with all bytes
    /// below it, so each counts as one then.
    fn pages_for<E>(&self, leaves: &[ChangedLeaf<E>], pass: &Pass<'_, '_>) -> Option<usize> {
        if self.reader.is_short() {
            return Some(leaves.len());
        }
        leaves.iter().map(|(leaf, _)| pass.pages_for(leaf)).sum()
    }

    /// Decodes the child's page again, which separates the changes stored in that page from those
    /// buffered in the link. A page that is cached and indexed does not count as lent.
    fn fresh_child<E: Entry>(&self, link: &Link<E>) -> Node<E> {
        let page = (link.page).and_then(|page| read_indexed::<E>(self, (page, link.hash)));
        let node = page.and_then(|page| Node::of_page(&page));
        link.child_of(node.unwrap_or_default())
    }

    /// Collects the leaves that have got changes from above, and returns the levels of inner pages
    /// above them. `None` if a page on their paths has changes of its own.
    fn find_leaves<E: Entry>(
        &self,
        mut links: Vec<Link<E>>,
        from: Bytes,
        edges: Edges,
        leaves: &mut Vec<ChangedLeaf<E>>,
    ) -> Option<u8> {
        let count = links.len();
        let mut height = None;
        links.first_mut()?.from = from;
        for (index, mut link) in links.into_iter().enumerate() {
            if link.buffer.added_changes() == 0 {
                continue;
            }
            let has_changes = link.buffer.has_stored_changes() && !planted!(LinkUpdateOverChanges);
            if has_changes || link.has_overflow() {
                return None;
            }
            let edges = edges.of_child(index, count);
            let below = match self.fresh_child(&link) {
                Node::Inner(below) => self.find_leaves(below, link.from, edges, leaves)?,
                leaf => {
                    link.node = OnceCell::from(Rc::new(leaf));
                    leaves.push((link, edges));
                    0
                }
            };
            height = below.checked_add(1);
        }
        height
    }

    /// Writes a leaf, in parts if it has grown. It is not cached: most are not used again soon.
    fn write_leaf<E: Entry>(
        &mut self,
        (mut link, edges): ChangedLeaf<E>,
        pass: &mut Pass<'_, '_>,
        updates: &mut Vec<Update>,
    ) {
        let mut old = link.extent_of_page();
        let mut parts = Vec::with_capacity(2);
        link.mark_changed();
        link.divide(pass.shape, edges, &mut parts);
        for mut part in parts {
            self.store_and_free(&mut part, pass.writer);
            updates.push(Update {
                page: part.page.unwrap_or_default(),
                hash: part.hash,
                new: Extent {
                    entries: part.entries,
                    bytes: part.bytes,
                },
                old: std::mem::take(&mut old),
                from: part.from,
            });
        }
    }
}

impl Pass<'_, '_> {
    /// The most pages that a leaf becomes. `None` if it may need overflow pages.
    fn pages_for<E>(&self, leaf: &Link<E>) -> Option<usize> {
        let is_large = self.writer.has_overflow && leaf.bytes > self.writer.sizes.leaf_bytes_max();
        let bytes_max = self.shape.leaf_bytes_max.max(1);
        let splits = usize::from(leaf.bytes > bytes_max) * (2 * leaf.bytes / bytes_max);
        let parts = 1 + splits;
        (!is_large).then_some(parts.min(leaf.entries.max(1)))
    }
}

impl<E: Entry> Link<E> {
    /// Its counts without its buffered changes.
    fn extent_of_page(&self) -> Extent {
        let mut entries = self.entries;
        let mut bytes = self.bytes;
        self.buffer.replay::<E>(|_, change| {
            entries = entries.wrapping_add_signed(-(change.kind as isize));
            bytes = (bytes.wrapping_add(change.removed_bytes)).wrapping_sub(change.added_bytes);
        });
        Extent { entries, bytes }
    }
}
