//! The commands that turn one paged string into another.

use std::collections::BTreeSet;
use std::ops::Range;

use super::PagedString;
use crate::difference::{Edits, NeedsWhole, word};

/// Changed bytes with fewer equal ones between them share one command, whose own words take as
/// many.
const GAP_BYTES_MAX: usize = 48;

/// The lengths of a dense HyperLogLog, and of its header.
const SKETCH_BYTES: usize = 12_304;
const SKETCH_HEADER_BYTES: usize = 16;

impl PagedString {
    pub(crate) fn edits_since(
        &self,
        old: &PagedString,
        edits: &mut Edits,
    ) -> Result<(), NeedsWhole> {
        let has_same_shape = self.leaf_bytes == old.leaf_bytes && self.fan_out == old.fan_out;
        if !has_same_shape || self.length < old.length {
            return Err(NeedsWhole);
        }
        let mut ranges = Vec::new();
        for leaf in self.leaves_changed_since(old) {
            let start = leaf as usize * self.leaf_bytes;
            let old_bytes = old.with_leaf(leaf, <[u8]>::to_vec);
            let new_bytes = self.with_leaf(leaf, <[u8]>::to_vec);
            let byte = |bytes: &[u8], offset: usize| bytes.get(offset).copied().unwrap_or(0);
            for offset in 0..old_bytes.len().max(new_bytes.len()) {
                if byte(&old_bytes, offset) != byte(&new_bytes, offset) {
                    include(&mut ranges, start + offset);
                }
            }
        }
        if self.length > old.length {
            include(&mut ranges, self.length - 1);
        }
        // `PFCOUNT` stores its result in the header, on a replica too.
        if self.length == SKETCH_BYTES && !ranges.is_empty() {
            ranges.push(0..SKETCH_HEADER_BYTES);
        }
        for range in ranges {
            edits.add("SETRANGE", [word(range.start), self.read(range)]);
        }
        Ok(())
    }

    /// The leaves whose pages or patches differ.
    fn leaves_changed_since(&self, old: &PagedString) -> BTreeSet<u64> {
        let patched = self.changes.keys().chain(old.changes.keys()).copied();
        let mut leaves: BTreeSet<u64> = patched.collect();
        leaves.retain(|leaf| {
            let [old, new] = [old, self].map(|string| string.changes.get(leaf));
            old.map(|change| &change.patches) != new.map(|change| &change.patches)
        });
        let root_level = self.height.max(old.height) + 1;
        self.add_rewritten_leaves(old, root_level, 0, &mut leaves);
        leaves
    }

    fn add_rewritten_leaves(
        &self,
        old: &PagedString,
        level: u32,
        index: u64,
        leaves: &mut BTreeSet<u64>,
    ) {
        let old_link = old.link(level, index);
        let new_link = self.link(level, index);
        let are_empty = old_link.ones == 0 && new_link.ones == 0;
        // A root, and what is above it, has no hash.
        let have_hashes = level <= self.height.min(old.height);
        let are_equal = old_link.ones == new_link.ones && old_link.hash == new_link.hash;
        if are_empty || have_hashes && are_equal {
            return;
        }
        let Some(below) = level.checked_sub(1) else {
            leaves.insert(index);
            return;
        };
        let are_missing = [(old, old_link), (self, new_link)].map(|(string, link)| {
            level <= string.height && link.ones > 0 && string.node(level, index).is_empty()
        });
        if are_missing.contains(&true) {
            return;
        }
        for child in index * self.fan_out..(index + 1) * self.fan_out {
            self.add_rewritten_leaves(old, below, child, leaves);
        }
    }
}

/// Adds an offset to ascending ranges.
fn include(ranges: &mut Vec<Range<usize>>, offset: usize) {
    match ranges.last_mut() {
        Some(last) if offset <= last.end + GAP_BYTES_MAX => last.end = offset + 1,
        _ => ranges.push(offset..offset + 1),
    }
}
