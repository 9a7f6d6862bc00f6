//! Reads bytes of a paged string, and counts and finds its bits.
//!
//! Nodes are named by level and index. The tree counts as endless: above the root is a chain of
//! nodes with index 0, and all nodes beside them are empty.

use std::ops::Range;

use bytes::Bytes;

use super::super::bits::{count, position};
use super::super::padded;
use super::{Change, Link, PagedString, overwrite, page_number, patches_in};

impl PagedString {
    /// The bytes in a range, which lies within the string.
    pub(crate) fn read(&self, range: Range<usize>) -> Bytes {
        if range.is_empty() || !self.reader.reserve(range.len()) {
            return Bytes::new();
        }
        // A string of one page needs no copy.
        if range == (0..self.leaf_bytes) && !self.changes.contains_key(&0) {
            let page = self.page(0, 0);
            if page.len() == range.len() {
                return page;
            }
        }
        let mut out = vec![0; range.len()];
        self.read_into(range.start, &mut out);
        out.into()
    }

    /// Copies the bytes from an offset on into a buffer of zeros.
    pub(crate) fn read_into(&self, offset: usize, out: &mut [u8]) {
        let end = offset + out.len();
        let leaves = offset / self.leaf_bytes..end.div_ceil(self.leaf_bytes);
        let mut copy = |index: u64| {
            let mut put = |within: usize, part: &[u8]| {
                let start = index as usize * self.leaf_bytes + within;
                let (from, to) = (start.max(offset), end.min(start + part.len()));
                if from < to {
                    out[from - offset..to - offset]
                        .copy_from_slice(&part[from - start..to - start]);
                }
            };
            match self.changes.get(&index) {
                Some(Change {
                    leaf: Some(leaf), ..
                }) => put(0, leaf),
                change => {
                    put(0, &self.page(0, index));
                    let patches = change.map_or(&[][..], |change| &change.patches);
                    patches_in(patches).for_each(|(within, part)| put(within, part));
                }
            }
            None::<()>
        };
        let mut leaves = leaves.start as u64..leaves.end as u64;
        match leaves.end - leaves.start <= self.fan_out {
            true => leaves.find_map(copy),
            false => self.find_leaf(true, &leaves, &mut copy),
        };
    }

    /// Counts the set bits in an inclusive range.
    pub(crate) fn count(&self, (first, last): (usize, usize)) -> i64 {
        self.ones_before(last as u64 + 1) - self.ones_before(first as u64)
    }

    /// Finds the first bit with this value in an inclusive range.
    pub(crate) fn position(&self, bit: bool, (first, last): (usize, usize)) -> Option<usize> {
        let leaf_bits = 8 * self.leaf_bytes;
        let leaves = (first / leaf_bits) as u64..(last / leaf_bits) as u64 + 1;
        let found = self.find_leaf(bit, &leaves, &mut |index| {
            let start = index as usize * leaf_bits;
            let within = (
                first.saturating_sub(start),
                (last - start).min(leaf_bits - 1),
            );
            let leaf = self.with_leaf(index, |leaf| padded(leaf, self.leaf_bytes));
            let found = position(&leaf, bit, within).map(|at| start + at);
            // Only the first leaf can have all of its matches before the range.
            (found.is_some() || index > leaves.start).then_some(found)
        });
        found.flatten()
    }

    /// The number of set bits before an offset.
    pub(super) fn ones_before(&self, bit: u64) -> i64 {
        let sum = |node: &[u8], links: u64| -> i64 {
            let links = Link::all_in(node).take(usize::try_from(links).unwrap_or(usize::MAX));
            links.map(|link| link.ones.cast_signed()).sum()
        };
        if bit >= 8 * self.length as u64 {
            return sum(&self.root, u64::MAX) + self.ones_gained(0..u64::MAX);
        }
        let leaf_bits = 8 * self.leaf_bytes as u64;
        let (leaf, within) = (bit / leaf_bits, (bit % leaf_bits) as usize);
        let mut ones = sum(&self.root, leaf / self.span(self.height)) + self.ones_gained(0..leaf);
        for level in 0..self.height {
            let index = leaf / self.span(level);
            if let before @ 1.. = index % self.fan_out {
                ones += sum(&self.node(level + 1, index / self.fan_out), before);
            }
        }
        if within > 0 {
            ones += self.with_leaf(leaf, |leaf| match leaf.len() {
                0 => 0,
                length => count(leaf, (0, within.min(8 * length) - 1)),
            });
        }
        ones
    }

    fn ones_gained(&self, leaves: Range<u64>) -> i64 {
        self.changes.range(leaves).map(|it| it.1.ones_gained).sum()
    }

    /// Calls `look` on the leaves in a range that have a bit of this value, in order, until it
    /// returns something.
    pub(super) fn find_leaf<T>(
        &self,
        bit: bool,
        leaves: &Range<u64>,
        look: &mut impl FnMut(u64) -> Option<T>,
    ) -> Option<T> {
        let top = (0..).find(|level| self.span(*level) >= leaves.end)?;
        self.find_below((top, 0), bit, leaves, look)
    }

    fn find_below<T>(
        &self,
        (level, index): (u32, u64),
        bit: bool,
        leaves: &Range<u64>,
        look: &mut impl FnMut(u64) -> Option<T>,
    ) -> Option<T> {
        let span = self.span(level);
        let covered = index * span..(index + 1) * span;
        let link = self.link(level, index);
        let ones = link.ones.cast_signed() + self.ones_gained(covered.clone());
        let bits = span.saturating_mul(8 * self.leaf_bytes as u64);
        if ones.cast_unsigned() == if bit { 0 } else { bits } {
            return None;
        }
        let Some(below) = level.checked_sub(1) else {
            return look(index);
        };
        let (start, end) = (covered.start.max(leaves.start), covered.end.min(leaves.end));
        if level <= self.height && link.ones > 0 && self.node(level, index).is_empty() {
            // The page is missing. One empty leaf tells a search to stop instead of reading on.
            return look(start);
        }
        let mut children = start / self.span(below)..end.div_ceil(self.span(below));
        children.find_map(|child| self.find_below((below, child), bit, leaves, look))
    }

    /// Calls `look` on the current bytes of a leaf, which may lack trailing zeros.
    pub(super) fn with_leaf<T>(&self, index: u64, look: impl FnOnce(&[u8]) -> T) -> T {
        let Some(change) = self.changes.get(&index) else {
            return look(&self.page(0, index));
        };
        if let Some(leaf) = &change.leaf {
            return look(leaf);
        }
        let mut leaf = self.page(0, index).to_vec();
        patches_in(&change.patches).for_each(|(offset, part)| overwrite(&mut leaf, offset, part));
        look(&leaf)
    }

    /// The stored link to a node.
    pub(super) fn link(&self, level: u32, index: u64) -> Link {
        if level <= self.height {
            let parent = self.node(level + 1, index / self.fan_out);
            return Link::at(&parent, index % self.fan_out);
        }
        let links = Link::all_in(&self.root).filter(|_| index == 0);
        Link {
            ones: links.map(|link| link.ones).sum(),
            hash: 0,
        }
    }

    /// The stored links of an inner node. Those above the root have none.
    pub(super) fn node(&self, level: u32, index: u64) -> Bytes {
        match level.checked_sub(self.height + 1) {
            None => self.page(level, index),
            Some(0) if index == 0 => self.root.clone(),
            Some(_) => Bytes::new(),
        }
    }

    fn page(&self, level: u32, index: u64) -> Bytes {
        let link = self.link(level, index);
        let location = self.location.as_ref().filter(|_| link.ones > 0);
        let name = location.map(|it| it.name_of(page_number(level, index)));
        let page = name.and_then(|name| self.reader.read_and_keep(name, link.hash));
        page.unwrap_or_default()
    }
}
