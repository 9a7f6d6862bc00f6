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

impl<E: Entry> Tree<E> {
    /// Applies the rules to the root, if this run has made the tree smaller.
    pub(super) fn reclaim(&mut self, writer: &PageWriter<'_>) {
        let shrunk_bytes = std::mem::take(&mut self.pages.shrunk_bytes);
        if shrunk_bytes == 0 || self.pages.location.is_none() {
            return;
        }
        let page_bytes = writer.sizes.page_bytes_max;
        if shrunk_bytes > REBUILT_AFTER_PAGES * page_bytes
            && self.bytes() <= shrunk_bytes.min(REBUILT_PAGES_MAX * page_bytes)
            && writer.written.len() < RECLAIMING_PAGES_MAX
        {
            // That writes fewer pages than the removals would. The old tree is collected whole.
            self.detach();
        } else if let Node::Inner(links) = &mut self.root {
            self.pages.flush_removals(links, writer, true);
        }
    }
}

impl Pages {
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
