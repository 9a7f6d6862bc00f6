//! Sorts entries by their sort keys, with little more memory than their encoded form.
//!
//! It sorts a short run at a time, and encodes it in segments. The runs are then merged, and each
//! segment is freed with the last of its entries. So a [tree](super::Tree::built) of the result
//! grows as the sorter shrinks.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::{Bytes, BytesMut};

use super::{Entry, PageFeed};

/// A run ends at either of these sizes.
const RUN_ENTRIES_MAX: usize = 4_096;
const RUN_BYTES_MAX: usize = 512 * 1024;

/// A segment ends with the entry that takes it to this size.
const SEGMENT_BYTES: usize = 2 * 1024;

/// Entries in any order.
pub(crate) struct Sorter<'a, E> {
    feed: &'a PageFeed,
    len: usize,
    /// The entries that are in no run yet, and their bytes.
    waiting: Vec<E>,
    waiting_bytes: usize,
    runs: Vec<Run>,
}

/// Encoded segments in reverse order.
struct Run(Vec<Bytes>);

impl Run {
    fn take<E: Entry>(&mut self) -> Option<E> {
        let entry = E::take(self.0.last_mut()?);
        self.0.pop_if(|segment| segment.is_empty());
        entry
    }
}

impl<'a, E: Entry> Sorter<'a, E> {
    pub(crate) fn new(feed: &'a PageFeed) -> Sorter<'a, E> {
        Sorter {
            feed,
            len: 0,
            waiting: Vec::new(),
            waiting_bytes: 0,
            runs: Vec::new(),
        }
    }

    pub(crate) fn of(entries: impl Iterator<Item = E>, feed: &'a PageFeed) -> Sorter<'a, E> {
        let mut sorter = Sorter::new(feed);
        let entries = entries.take_while(|_| !feed.is_out_of_memory());
        entries.for_each(|entry| sorter.push(entry));
        sorter
    }

    pub(crate) fn push(&mut self, entry: E) {
        if self.waiting.len() >= RUN_ENTRIES_MAX || self.waiting_bytes >= RUN_BYTES_MAX {
            self.end_run();
        }
        self.len += 1;
        self.waiting_bytes += entry.bytes();
        self.waiting.push(entry);
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    fn end_run(&mut self) {
        if !self.feed.reserve(std::mem::take(&mut self.waiting_bytes)) {
            return self.waiting.clear();
        }
        self.waiting.sort_by_cached_key(Entry::sort_key);
        let mut segments = Vec::new();
        let mut segment = BytesMut::new();
        let mut entries = self.waiting.drain(..);
        while let Some(entry) = entries.next() {
            entry.put(&mut segment);
            if segment.len() >= SEGMENT_BYTES || entries.len() == 0 {
                segments.push(Bytes::copy_from_slice(&segment));
                segment.clear();
            }
        }
        segments.reverse();
        self.runs.push(Run(segments));
    }

    /// The entries in their order. Some are missing if memory has run out.
    pub(crate) fn sorted(mut self) -> impl Iterator<Item = E> + use<E> {
        if self.runs.is_empty() {
            self.waiting.sort_by_cached_key(Entry::sort_key);
        } else {
            self.end_run();
        }
        let mut runs = self.runs;
        let mut heads: Vec<Option<E>> = runs.iter_mut().map(Run::take).collect();
        let rank = |run: usize, head: &Option<E>| Some(Reverse((head.as_ref()?.sort_key(), run)));
        let ranks = heads.iter().enumerate();
        let mut ranks = BinaryHeap::from_iter(ranks.filter_map(|(run, head)| rank(run, head)));
        let merged = std::iter::from_fn(move || {
            let Reverse((_, run)) = ranks.pop()?;
            let entry = std::mem::replace(&mut heads[run], runs[run].take());
            ranks.extend(rank(run, &heads[run]));
            entry
        });
        self.waiting.into_iter().chain(merged)
    }
}
