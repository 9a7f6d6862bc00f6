//! Frees the space of removed entries.
//!
//! A buffered removal takes a few bytes, while its entry stays in a page below as *garbage*. The
//! size of a buffer therefore does not say when to flush it; the bytes that it removes do.
//!
//! **Invariants** of each inner node that a run writes within its [budget](RECLAIMING_PAGES_MAX)
//!
//! 1. No buffer removes more than half as many bytes as stay below its link. So the stored bytes
//!    are a small multiple of the live ones. A node at an edge of the tree may have one page of
//!    garbage in any case, because a queue is about to empty that leaf.
//! 2. All its buffers together remove at most [`GARBAGE_PAGES_MAX`] pages of bytes. So the first
//!    rule only ever applies to a small subtree, and no single removal rewrites a large one.
//!
//! Thousands of scattered removals touch nearly every leaf, so flushing them would rewrite the
//! tree in one batch. They [stop](Pages::push_removals) in the buffers of inner pages instead.

use super::buffer::Kind;
use super::pack::largest_first;
use super::{Entry, Link, Node, Pages, Tree};
use crate::btree::pages::PageWriter;

/// The garbage of one node's buffers, in pages. Above it, they are flushed until half is left.
const GARBAGE_PAGES_MAX: usize = 16;

/// A run that has written this many pages leaves garbage to later runs. A Paxos round may write
/// about three times as many.
const RECLAIMING_PAGES_MAX: usize = 1_024;

/// A tree is copied if one run has removed more than this many pages of bytes, and more than stay.
const REBUILT_AFTER_PAGES: usize = 128;

/// The most pages of bytes that are copied so.
const REBUILT_PAGES_MAX: usize = 512;

/// The fewest removals of one run that stop above the leaves.
const BULK_REMOVALS_MIN: usize = 1_024;

/// The most leaves that such a run rewrites, to free their garbage.
const BULK_LEAVES_MAX: usize = 512;

/// The size of an inner page with such removals, at most, in pages: directly above the leaves, and
/// higher up. A later write flushes the excess of a higher one through all levels below.
const BULK_NODE_PAGES_MAX: usize = 64;
const BULK_UPPER_PAGES_MAX: usize = 8;

impl<E: Entry> Tree<E> {
    /// Applies the rules to the root, if this run has made the tree smaller.
    pub(super) fn reclaim(&mut self, writer: &mut PageWriter<'_>) {
        let shrunk_bytes = std::mem::take(&mut self.pages.shrunk_bytes);
        if shrunk_bytes == 0 || self.pages.location.is_none() {
            return self.store_chunks(writer);
        }
        let page_bytes = writer.sizes.page_bytes_max;
        if shrunk_bytes > REBUILT_AFTER_PAGES * page_bytes
            && self.bytes() <= shrunk_bytes.min(REBUILT_PAGES_MAX * page_bytes)
            && writer.written.len() < RECLAIMING_PAGES_MAX
        {
            // That writes fewer pages than the removals would. The old tree is collected whole.
            return self.detach();
        }
        let is_bulk = shrunk_bytes >= self.bytes_of(BULK_REMOVALS_MIN)
            && self.bytes() > BULK_LEAVES_MAX * page_bytes
            && writer.sizes.late_bytes_max > 0;
        let height = if is_bulk { self.height_at(0) } else { 0 };
        if let Node::Inner(links) = &mut self.root {
            self.pages
                .push_removals(links, height, writer, &mut { BULK_LEAVES_MAX });
            self.pages.flush_removals(links, writer, true);
        }
    }
}

/// Whether the changes that this run has buffered in a node are mostly removals. An update of a
/// sorted tree is a removal and an insertion.
fn has_mostly_removals<E: Entry>(links: &[Link<E>]) -> bool {
    let mut all = 0;
    let mut removals = 0;
    for link in links {
        let mut kinds = Vec::new();
        link.buffer.replay::<E>(|_, change| kinds.push(change.kind));
        let added = kinds.iter().rev().take(link.buffer.added_changes());
        all += added.len();
        removals += added.filter(|kind| **kind == Kind::Remove).count();
    }
    3 * removals >= 2 * all
}

impl Pages {
    /// Moves removals down until they fit into an inner node, and writes and frees that at once.
    /// One with much garbage is flushed as usual, while there are `leaves_left` for that. `height`
    /// is that of the node with these links.
    fn push_removals<E: Entry>(
        &mut self,
        links: &mut [Link<E>],
        height: usize,
        writer: &mut PageWriter<'_>,
        leaves_left: &mut usize,
    ) {
        if height < 2 || !has_mostly_removals(links) {
            return;
        }
        let pages_max = match height {
            2 => BULK_NODE_PAGES_MAX,
            _ => BULK_UPPER_PAGES_MAX,
        };
        let page_bytes_max = pages_max * writer.sizes.page_bytes_max;
        for link in links {
            if !link.is_changed && link.buffer.added_changes() == 0 {
                continue;
            }
            let live_bytes = link.bytes;
            let node = link.node_mut(self);
            let fits = node.page_bytes() <= page_bytes_max;
            let Node::Inner(below) = node else { continue };
            let is_bulk = has_mostly_removals(below);
            if height == 2 {
                for empty in below.extract_if(.., |leaf| !leaf.is_changed && leaf.entries == 0) {
                    empty.drop_pages(self, 0);
                }
            }
            let garbage = below.iter().map(|child| child.buffer.removed_bytes::<E>());
            let is_freed =
                *leaves_left > 0 && garbage.fold(0, usize::saturating_add) > live_bytes / 2;
            let is_settled = |child: &Link<E>| !child.is_changed && child.entries > 0;
            if is_bulk && fits && !is_freed && !below.is_empty() && below.iter().all(is_settled) {
                self.store_and_free(link, writer);
            } else if height > 2 {
                self.push_removals(below, height - 1, writer, leaves_left);
            } else if is_freed {
                *leaves_left = leaves_left.saturating_sub(below.len());
            }
        }
    }

    /// Flushes the buffers of an inner node that have too much garbage below them.
    pub(super) fn flush_removals<E: Entry>(
        &self,
        links: &mut [Link<E>],
        writer: &PageWriter<'_>,
        is_at_edge: bool,
    ) {
        if writer.written.len() >= RECLAIMING_PAGES_MAX {
            return;
        }
        let garbage = links.iter().map(|link| link.buffer.removed_bytes::<E>());
        let garbage: Vec<(usize, usize)> = garbage.enumerate().collect();
        let mut total =
            (garbage.iter()).fold(0_usize, |sum, (_, bytes)| sum.saturating_add(*bytes));
        let page_bytes = writer.sizes.page_bytes_max;
        if is_at_edge && total <= page_bytes {
            return;
        }
        let kept_max = match GARBAGE_PAGES_MAX * page_bytes {
            bytes_max if total > bytes_max => bytes_max / 2,
            bytes_max => bytes_max,
        };
        for (index, bytes) in largest_first(garbage) {
            let link = &mut links[index];
            if total > kept_max || bytes > link.bytes / 2 {
                total = total.saturating_sub(bytes);
                link.node_mut(self);
            }
        }
    }
}
