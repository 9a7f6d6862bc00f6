//! Flushes the root of a scattered tree before its buffers are full.
//!
//! Every execution writes the root's buffers again. It pays to flush them once these rewrites have
//! cost as much as a flush does: early with a single client, and late with large batches. A root
//! does not record how often it was written. So each execution flushes with a probability of
//! *buffered bytes / cost of a flush*, which has the same effect on average.
//!
//! **Invariant**: the draw is a function of the root, so a second execution writes the same pages.

use mds_types::random::SplitMix64;

use super::pages::Sizes;
use super::{Entry, Link, Node, Tree};

/// Buffers of up to this size are never flushed early.
const KEPT_BYTES: usize = 512;

/// What a flush costs besides its pages, in bytes: a Paxos round with pages has no fast path.
const FLUSH_BYTES: usize = 6 * 1024;

fn buffered_bytes<E: Entry>(links: &[Link<E>]) -> usize {
    links.iter().map(Link::buffered_bytes).sum()
}

/// Whether so many bytes, rewritten in each execution, have cost as much as removing them does.
fn draw<E: Entry>(links: &[Link<E>], bytes: usize, cost: usize) -> bool {
    let buffering = links.iter().filter(|link| link.buffered_bytes() > 0);
    let mix = |seed: u64, link: &Link<E>| seed.rotate_left(17) ^ link.hash ^ link.entries as u64;
    let seed = buffering.fold(bytes as u64, mix);
    bytes > KEPT_BYTES && SplitMix64::new(seed).below(cost as u64) < bytes as u64
}

/// Whether the buffers of a root with these links are flushed now.
pub(super) fn is_due<E: Entry>(links: &[Link<E>], sizes: Sizes) -> bool {
    let mut cost = FLUSH_BYTES;
    for link in links.iter().filter(|link| link.buffered_bytes() > 0) {
        // The child is a leaf, or an inner page with its buffers. A leaf may be one long element.
        let usual = (link.bytes / 3).min(2 * sizes.late_bytes_max);
        cost = cost.saturating_add(usual.max(link.bytes / link.entries.max(1)));
    }
    draw(links, buffered_bytes(links), cost)
}

/// Whether the changes in a root with these links are written through now. Waiting saves no leaf.
pub(super) fn is_write_through_due<E: Entry>(links: &[Link<E>]) -> bool {
    let bytes = links.iter().map(|link| link.buffer.bytes()).sum();
    draw(links, bytes, FLUSH_BYTES)
}

impl<E: Entry> Tree<E> {
    /// Whether the root has long buffers and no new change. Writes that change nothing would
    /// rewrite these forever, unless they add a change and so get a new draw.
    pub(crate) fn awaits_flush(&self) -> bool {
        matches!(&self.root, Node::Inner(links) if buffered_bytes(links) > KEPT_BYTES
            && links.iter().all(|link| link.buffer.added_changes() == 0))
    }
}
