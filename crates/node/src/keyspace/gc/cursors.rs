//! How far the collector has read the store's index of deadlines.
//!
//! **Invariant**: a deadline before the cursor of its partition has been in the collector's memory.
//! Whatever leaves that memory undeleted moves the cursor back, at once or at a set time.

use bytes::Bytes;
use mds_storage::store::Deadline;
use mds_types::PartitionId;

#[derive(Clone, Debug)]
struct Cursor {
    /// `None` if no deadline is ahead.
    next: Option<Deadline>,
    /// When it goes back to the start.
    rewind_ns: Option<u64>,
    /// The start and the end of the last read. It is not repeated at once, or a key that does not
    /// fit into memory would be read without pause.
    last_read: Option<(Deadline, u64)>,
}

/// The cursors of all partitions, and the one read that is under way.
#[derive(Debug, Default)]
pub(super) struct Cursors {
    cursors: Vec<Cursor>,
    reading: Option<PartitionId>,
    /// The search for a due partition starts here, so that each gets its turn.
    turn: usize,
    /// The last search has found nothing that is due at this time.
    idle_at_ms: Option<u64>,
}

impl Cursors {
    fn of(&mut self, partition: PartitionId) -> &mut Cursor {
        let index = usize::from(partition.0);
        if self.cursors.len() <= index {
            let start = Cursor {
                next: Some(Deadline::default()),
                rewind_ns: None,
                last_read: None,
            };
            self.cursors.resize(index + 1, start);
        }
        &mut self.cursors[index]
    }

    /// This deadline is not in memory.
    pub(super) fn missed(&mut self, partition: PartitionId, at_ms: u64, key: &[u8]) {
        let next = &mut self.of(partition).next;
        if (next.as_ref()).is_none_or(|next| (at_ms, key) < (next.at_ms, &next.key[..])) {
            let key = Bytes::copy_from_slice(key);
            *next = Some(Deadline { at_ms, key });
        }
    }

    /// Has the index of a partition read from its start, at this time at the latest.
    pub(super) fn rewind(&mut self, partition: PartitionId, at_ns: u64) {
        let rewind_ns = &mut self.of(partition).rewind_ns;
        *rewind_ns = Some(rewind_ns.map_or(at_ns, |earlier_ns| earlier_ns.min(at_ns)));
    }

    /// Begins a read, if a partition may have a deadline up to `until_ms`.
    pub(super) fn begin_read(
        &mut self,
        now_ns: u64,
        until_ms: u64,
        partition_count: u16,
        is_mine: impl Fn(PartitionId) -> bool,
    ) -> Option<(PartitionId, Deadline)> {
        if self.reading.is_some() || self.idle_at_ms == Some(until_ms) {
            return None;
        }
        let count = usize::from(partition_count);
        for index in (self.turn..self.turn + count).map(|turn| turn % count) {
            let partition = PartitionId(index as u16);
            let cursor = self.of(partition);
            let last_read = cursor
                .last_read
                .as_ref()
                .filter(|(_, read_until_ms)| *read_until_ms == until_ms);
            let is_due = |next: &Deadline| {
                next.at_ms <= until_ms && last_read.is_none_or(|(from, _)| from < next)
            };
            // A backlog is finished first, or keys that always fail could starve the rest.
            let is_behind = cursor.next.as_ref().is_some_and(is_due);
            if !is_behind && cursor.rewind_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() {
                cursor.next = Some(Deadline::default());
            }
            if let Some(from) = cursor
                .next
                .take_if(|next| is_due(next) && is_mine(partition))
            {
                cursor.last_read = Some((from.clone(), until_ms));
                self.turn = index + 1;
                self.reading = Some(partition);
                return Some((partition, from));
            }
        }
        self.idle_at_ms = Some(until_ms);
        None
    }

    /// Returns the partition that was read. The caller says where its cursor continues.
    pub(super) fn end_read(&mut self) -> Option<PartitionId> {
        self.reading.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: PartitionId = PartitionId(0);

    #[test]
    fn a_miss_during_a_read_is_not_passed_over_and_a_rewind_waits_for_its_time() {
        let begin = |cursors: &mut Cursors, now| {
            cursors.end_read();
            let read = cursors.begin_read(now, now, 1, |_| true);
            read.map(|(_, from)| from.at_ms)
        };
        let mut cursors = Cursors::default();
        assert_eq!(begin(&mut cursors, 1), Some(0));
        cursors.missed(P, 20, b"missed");
        cursors.missed(P, 30, b"the end of the page");
        cursors.rewind(P, 40);
        let reads = [19, 20, 39, 40, 41].map(|now| begin(&mut cursors, now));
        assert_eq!(reads, [None, Some(20), None, Some(0), None]);
    }
}
