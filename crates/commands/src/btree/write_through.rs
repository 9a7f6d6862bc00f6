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
//! 2. An execution writes through at most [`PAGES_PER_CHANGE`] pages for each of its changes, and
//!    [`EXTRA_PAGES`] more.

use bytes::Bytes;
use mds_types::planted;

use super::pack::{Edges, Shape};
use super::pages::PageWriter;
use super::updates::{Extent, Update};
use super::{Entry, LEAF_ENTRIES_MAX, Link, Node, Pages};

const PAGES_PER_CHANGE: usize = 4;
const EXTRA_PAGES: usize = 64;

/// An execution that has written so many pages buffers its other changes: in a Paxos round, which
/// may write about three times as many, and in a database.
const ROUND_PAGES_MAX: usize = 1_024;
const BATCH_PAGES_MAX: usize = 4_096;

/// The leaves that the buffered changes of a link belong to.
#[derive(Clone, Copy)]
struct ChangedLeaves {
    count: usize,
    /// The levels of inner pages above them.
    height: u8,
}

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
            shape,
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
        // More changes may all be in one leaf, which only the decoded nodes have split.
        let leaves = (link.buffer.added_changes() <= LEAF_ENTRIES_MAX).then(|| {
            // Only a fresh node tells its stored changes from those of the link.
            link.node.take();
            self.changed_leaves(link, pass.writer)
        });
        let leaves = leaves.flatten();
        match leaves.filter(|leaves| leaves.height > 0 && leaves.count <= pass.pages_left) {
            Some(leaves) if !self.reader.is_short() => {
                let mut updates = Vec::with_capacity(leaves.count);
                if let Some(Node::Inner(below)) = link.take_decoded() {
                    self.write_leaves(below, Bytes::new(), pass, edges, &mut updates);
                }
                link.buffer.clear();
                link.updates.add(leaves.height, updates);
                pass.pages_left -= leaves.count;
                self.may_have_updates = true;
            }
            _ => {
                link.node_mut(self);
                pass.pages_left -= 1;
            }
        }
    }

    /// Decodes the paths of a link's buffered changes. `None` if a page on them has to be written.
    fn changed_leaves<E: Entry>(
        &self,
        link: &Link<E>,
        writer: &PageWriter<'_>,
    ) -> Option<ChangedLeaves> {
        let mut all = ChangedLeaves {
            count: 0,
            height: 0,
        };
        let Node::Inner(below) = link.node(self) else {
            let needs_overflow = writer.has_overflow && link.bytes > writer.sizes.leaf_bytes_max();
            return (!needs_overflow).then_some(ChangedLeaves { count: 1, ..all });
        };
        for child in below {
            if child.is_changed {
                return None;
            }
            if child.buffer.added_changes() == 0 {
                continue;
            }
            let has_changes = child.buffer.has_stored_changes() && !planted!(LinkUpdateOverChanges);
            if has_changes || child.has_overflow() {
                return None;
            }
            let leaves = self.changed_leaves(child, writer)?;
            all.count += leaves.count;
            all.height = leaves.height.checked_add(1)?;
        }
        Some(all)
    }

    /// Writes the [changed leaves](Pages::changed_leaves) below these links, which begin at `from`.
    fn write_leaves<E: Entry>(
        &mut self,
        links: Vec<Link<E>>,
        from: Bytes,
        pass: &mut Pass<'_, '_>,
        edges: Edges,
        updates: &mut Vec<Update>,
    ) {
        let count = links.len();
        for (index, mut link) in links.into_iter().enumerate() {
            if link.buffer.added_changes() == 0 {
                continue;
            }
            let edges = edges.of_child(index, count);
            if index == 0 {
                link.from = from.clone();
            }
            if let Some(Node::Inner(below)) = link.decoded_mut() {
                self.write_leaves(std::mem::take(below), link.from, pass, edges, updates);
                continue;
            }
            let mut old = link.extent_of_page();
            let mut leaves = Vec::new();
            link.mark_changed();
            link.divide(pass.shape, edges, &mut leaves);
            let first = pass.writer.written.len();
            self.store(&mut leaves, pass.writer);
            // Packing may read them again, to merge them with a neighbour.
            for (name, page) in &pass.writer.written[first..] {
                self.reader.put(name.clone(), page.clone());
            }
            updates.extend(leaves.into_iter().map(|leaf| Update {
                page: leaf.page.unwrap_or_default(),
                hash: leaf.hash,
                new: Extent {
                    entries: leaf.entries,
                    bytes: leaf.bytes,
                },
                old: std::mem::take(&mut old),
                from: leaf.from,
            }));
        }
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
