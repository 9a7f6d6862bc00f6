//! Removes many entries from anywhere in a tree.
//!
//! A command first finds the entries in the tree's order, which reads each page once, and notes
//! a few bytes for each. They then become buffered changes, which need no page. A long run of
//! adjacent entries is [cut](super::cut) off instead. [`super::reclaim`] decides what is written.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::buffer::{Buffer, Change, Kind, NewEntry};
use super::cut::CUT_ENTRIES_MIN;
use super::{Entry, PageFeed, Tree};

/// A run of adjacent entries is cut off from this size on. That rewrites the leaves at its ends.
const CUT_BYTES_MIN: usize = 32 * 1024;

/// A tree is built again if more than this is removed, and at most this stays.
pub(crate) const REBUILT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A copy that does not keep the page of the entry in memory.
fn unshared<E: Entry>(entry: E) -> Option<E> {
    let mut encoded = BytesMut::with_capacity(entry.bytes());
    entry.put(&mut encoded);
    E::take(&mut encoded.freeze())
}

/// The entries to remove from one tree, which must not change meanwhile.
#[derive(Default)]
pub(crate) struct Removals {
    count: usize,
    /// The entries of short runs. Each position counts without the earlier ones.
    singles: Buffer,
    /// The long runs, at their positions without those entries.
    cuts: Vec<Range<usize>>,
    /// The last run, its bytes, and the bytes of each entry while it is short.
    run: Range<usize>,
    run_bytes: usize,
    run_sizes: Vec<usize>,
}

impl Removals {
    /// Adds an entry, unless one at this position or a later one was added.
    pub(crate) fn add<E: Entry>(&mut self, place: usize, entry: &E) {
        if place < self.run.end {
            return;
        }
        if place > self.run.end {
            self.end_run::<E>();
            self.run.start = place;
        }
        self.run.end = place + 1;
        self.count += 1;
        self.run_bytes += entry.bytes();
        if self.is_run_long() {
            self.run_sizes.clear();
        } else {
            self.run_sizes.push(entry.bytes());
        }
    }

    fn is_run_long(&self) -> bool {
        self.run_bytes >= CUT_BYTES_MIN && self.run.len() >= CUT_ENTRIES_MIN
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    fn end_run<E: Entry>(&mut self) {
        let start = self.run.start - self.singles.added_changes();
        if self.is_run_long() {
            self.cuts.push(start..start + self.run.len());
        }
        self.run_bytes = 0;
        for removed_bytes in self.run_sizes.drain(..) {
            let removal = Change::<E> {
                kind: Kind::Remove,
                removed_bytes,
                added_bytes: 0,
                entry: NewEntry::Written(&[]),
            };
            self.singles.push(start, &removal);
        }
    }
}

impl<E: Entry> Tree<E> {
    /// Returns the number of these entries. An execution that will be discarded removes none.
    pub(crate) fn remove_all(&mut self, mut removals: Removals, feed: &PageFeed) -> usize {
        removals.end_run::<E>();
        // The changes are copied into the root's buffers, and from there into pages.
        if feed.is_in_vain() || !feed.reserve(2 * removals.singles.bytes()) {
            return 0;
        }
        let singles = removals.singles;
        singles.replay(|place, removal| self.change(place, removal));
        for run in removals.cuts.into_iter().rev() {
            self.cut(run);
        }
        if self.pages.shrunk_bytes > REBUILT_BYTES_MAX && self.bytes() <= REBUILT_BYTES_MAX {
            *self = Tree::built(self.walk_all(feed).filter_map(unshared), feed);
        }
        removals.count
    }

    /// Removes the entries with these ascending sort keys that `is_removed` accepts, and returns
    /// their number.
    pub(crate) fn take_out_all(
        &mut self,
        sort_keys: impl Iterator<Item = Bytes>,
        feed: &PageFeed,
        mut is_removed: impl FnMut(&E) -> bool,
    ) -> usize {
        let mut cursor = self.cursor(feed);
        let mut removals = Removals::default();
        for sort_key in sort_keys.take_while(|_| !feed.is_out_of_memory()) {
            if let (place, Some(entry)) = cursor.seek(&sort_key)
                && is_removed(&entry)
            {
                removals.add(place, &entry);
            }
        }
        drop(cursor);
        self.remove_all(removals, feed)
    }
}
