//! The batches that a replica has merged, and keeps in memory for replicas that lag.
//!
//! Every replica has a backlog, so a takeover loses none of it.
//!
//! **Invariants**
//!
//! 1. It holds only committed batches, in the order of their numbers.
//! 2. A batch is dropped when every replica has it, when it is too old, or for lack of memory.

use std::collections::VecDeque;

use bytes::Bytes;
use mds_protocol::sequence::{Batch, BatchId};

/// A batch is kept for this long: ten minutes of absence, and the time to return.
const AGE_NS_MAX: u64 = 720_000_000_000;

/// No batch expires for this long after a replica has read some. It may need the next ones.
const READ_NS: u64 = 60_000_000_000;

/// The memory of an entry besides the bytes of its batch.
const ENTRY_BYTES: usize = 160;

struct Entry {
    id: BatchId,
    previous: BatchId,
    bytes: Bytes,
    merged_ns: u64,
}

impl Entry {
    fn memory(&self) -> usize {
        ENTRY_BYTES + self.bytes.len()
    }
}

#[derive(Default)]
pub(super) struct Backlog {
    entries: VecDeque<Entry>,
    memory: usize,
    /// Every replica has the batches up to this number.
    replicated: u64,
    read_ns: Option<u64>,
}

impl Backlog {
    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    /// This replica has merged a batch.
    pub(super) fn push(&mut self, batch: &Batch, now_ns: u64) {
        let id = batch.id();
        // A takeover may have proposed the last batch again.
        while let Some(entry) = self.entries.pop_back_if(|last| last.id.number >= id.number) {
            self.memory -= entry.memory();
        }
        if id.number > self.replicated {
            let entry = Entry {
                id,
                previous: batch.header().previous,
                bytes: batch.bytes().clone(),
                merged_ns: now_ns,
            };
            self.memory += entry.memory();
            self.entries.push_back(entry);
        }
    }

    /// Every replica has the batches up to this number.
    pub(super) fn note_replicated(&mut self, number: u64) {
        self.replicated = self.replicated.max(number);
        self.drop_while(|entry| entry.id.number <= number);
    }

    /// Drops the batches that are too old.
    pub(super) fn expire(&mut self, now_ns: u64) {
        if self.read_ns.is_none_or(|at_ns| now_ns >= at_ns + READ_NS) {
            self.drop_while(|entry| now_ns >= entry.merged_ns + AGE_NS_MAX);
        }
        let needed = self.entries.len().max(16);
        if self.entries.capacity() > 4 * needed {
            self.entries.shrink_to(needed);
        }
    }

    fn drop_while(&mut self, is_dropped: impl Fn(&Entry) -> bool) {
        while self.entries.front().is_some_and(&is_dropped) {
            self.drop_oldest();
        }
    }

    pub(super) fn drop_oldest(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.memory -= entry.memory();
        }
    }

    /// The consecutive batches that follow this one, up to the one that reaches `bytes_max`.
    pub(super) fn read(&mut self, mut after: BatchId, bytes_max: usize, now_ns: u64) -> Vec<Bytes> {
        let first = (self.entries).partition_point(|entry| entry.id.number <= after.number);
        let mut page = Vec::new();
        let mut bytes = 0;
        for entry in self.entries.range(first..) {
            if entry.previous != after || bytes >= bytes_max {
                break;
            }
            after = entry.id;
            bytes += entry.bytes.len();
            page.push(entry.bytes.clone());
            self.read_ns = Some(now_ns);
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use mds_protocol::sequence::{Commits, Header};
    use mds_types::Version;

    use super::*;

    /// Batches with the numbers 0 to 5.
    fn batches() -> Vec<Batch> {
        let next =
            |head: &Header| Some(head.next(Version::default(), Commits::default(), Bytes::new()));
        let headers = std::iter::successors(Some(Header::default()), next).take(6);
        headers
            .map(|header| Batch::new(header, Vec::new()))
            .collect()
    }

    #[test]
    fn a_page_ends_at_a_missing_batch_or_at_its_size() {
        let batches = batches();
        let mut backlog = Backlog::default();
        for number in [1, 2, 2, 4, 5] {
            backlog.push(&batches[number], 0);
        }
        let mut count = |after: usize, bytes| backlog.read(batches[after].id(), bytes, 0).len();
        assert_eq!(
            [0, 1, 2, 3, 5].map(|after| count(after, 1 << 20)),
            [2, 1, 0, 2, 0]
        );
        assert_eq!(count(0, 1), 1);
        backlog.note_replicated(5);
        backlog.push(&batches[5], 0);
        assert_eq!(backlog.memory(), 0);
    }

    #[test]
    fn batches_last_ten_minutes_and_longer_while_they_are_read() {
        let batches = batches();
        let mut backlog = Backlog::default();
        backlog.push(&batches[1], 0);
        backlog.expire(600_000_000_000);
        assert_eq!(backlog.read(batches[0].id(), 1, AGE_NS_MAX - 1).len(), 1);
        backlog.expire(AGE_NS_MAX);
        assert!(backlog.memory() > 0);
        backlog.expire(AGE_NS_MAX + READ_NS);
        assert_eq!(backlog.memory(), 0);
    }
}
