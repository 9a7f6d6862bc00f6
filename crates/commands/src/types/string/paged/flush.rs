//! Moves changes from the record of a paged string into its pages.
//!
//! Scattered changes cost a page each. A run therefore writes a bounded number of pages for them,
//! and leaves the other patches in the record for later runs.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::{Change, Link, PagedString, page_number};
use crate::btree::pages::{Location, PageWriter};

/// A flush writes at most as many leaves as the run has changed, rounded into this range.
const LEAVES_MIN: usize = 32;
const LEAVES_MAX: usize = 256;

/// Above this size of the changes in a record, a flush writes any number of leaves.
const KEPT_BYTES_MAX: usize = 1024 * 1024;

impl PagedString {
    /// Writes the pages that are due.
    pub(super) fn flush(&mut self, writer: &mut PageWriter<'_>) {
        let due = self.due_leaves(self.patch_bytes_max(writer.sizes));
        if due.is_empty() && self.location.is_none() {
            return;
        }
        let location = writer.location_of(self.location.clone());
        let mut links = BTreeMap::new();
        for index in due {
            let held = self
                .changes
                .get(&index)
                .and_then(|change| change.leaf.clone());
            self.leaves_held -= usize::from(held.is_some());
            let mut page = held.unwrap_or_else(|| self.with_leaf(index, Bytes::copy_from_slice));
            page.truncate(
                page.iter()
                    .rposition(|byte| *byte != 0)
                    .map_or(0, |at| at + 1),
            );
            let gained = self
                .changes
                .remove(&index)
                .map_or(0, |change| change.ones_gained);
            let ones = self.link(0, index).ones.saturating_add_signed(gained);
            links.insert(
                index,
                self.store((writer, &location), (0, index), page, ones),
            );
        }
        let last = links.keys().next_back().copied().unwrap_or(0);
        let mut level = 0;
        while level < self.height || last >= self.span(level + 1) {
            level += 1;
            let mut parents: Vec<u64> = links.keys().map(|index| index / self.fan_out).collect();
            // When the tree grows, the old root becomes a page.
            if level > self.height {
                parents.insert(0, 0);
            }
            parents.dedup();
            let store = |index| {
                let page = self.relinked(level, index, &links);
                let ones = Link::all_in(&page).map(|link| link.ones).sum();
                (
                    index,
                    self.store((writer, &location), (level, index), page, ones),
                )
            };
            links = parents.into_iter().map(store).collect();
        }
        self.root = self.relinked(level + 1, 0, &links);
        (self.height, self.location) = (level, Some(location));
    }

    /// The leaves to write, those with the longest patches first.
    fn due_leaves(&self, buffer_bytes_max: usize) -> Vec<u64> {
        let size = Change::bytes;
        let mut bytes: usize = self.changes.values().map(size).sum();
        if bytes <= buffer_bytes_max && !self.changes.values().any(|it| it.is_rewritten) {
            return Vec::new();
        }
        let mut changes: Vec<_> = self.changes.iter().collect();
        changes.sort_by_key(|(_, change)| Reverse((change.is_rewritten, size(change))));
        let most = self.leaves_held.clamp(LEAVES_MIN, LEAVES_MAX);
        let mut due = Vec::new();
        for (index, change) in changes {
            let kept_bytes_max = match due.len() < most {
                true => buffer_bytes_max / 2,
                false => KEPT_BYTES_MAX,
            };
            if bytes <= kept_bytes_max && !change.is_rewritten {
                break;
            }
            bytes -= size(change);
            due.push(*index);
        }
        due
    }

    /// An inner node with new links to some nodes of the level below.
    fn relinked(&self, level: u32, index: u64, links: &BTreeMap<u64, Link>) -> Bytes {
        let mut all: Vec<Link> = Link::all_in(&self.node(level, index)).collect();
        all.resize(self.fan_out as usize, Link::default());
        let first = index * self.fan_out;
        for (child, link) in links.range(first..first + self.fan_out) {
            all[(child - first) as usize] = *link;
        }
        while all.pop_if(|link| link.ones == 0).is_some() {}
        let mut page = BytesMut::new();
        all.iter().for_each(|link| link.put(&mut page));
        page.freeze()
    }

    /// Writes the page of a node, or deletes it if it has no set bit. Returns the link to it.
    fn store(
        &self,
        (writer, location): (&mut PageWriter<'_>, &Location),
        (level, index): (u32, u64),
        page: Bytes,
        ones: u64,
    ) -> Link {
        let number = page_number(level, index);
        if ones > 0 {
            let hash = writer.write(location, number, page);
            return Link { ones, hash };
        }
        if level <= self.height && self.link(level, index).ones > 0 {
            writer.free(location, number);
        }
        Link::default()
    }
}
