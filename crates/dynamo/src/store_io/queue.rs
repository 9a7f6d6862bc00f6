//! The store's queue: which records are merged together, and when orders get their turn.
//!
//! The owner of the [`StoreIo`](super::StoreIo) puts in what the core makes
//! ([`StoreQueue::push`]), and takes the next group out whenever the store is free
//! ([`StoreQueue::next_group`]). All that waits by then is one group and costs one sync: that is
//! the group commit. It needs no timer: when idle, a batch of one goes at once; under load, groups
//! grow by themselves.
//!
//! **Orders about epochs and partitions stand back.** Each takes some milliseconds (a ledger that
//! is written and synced, a page of rows that is compared), and a change of the ring brings many at
//! once. No client waits for one; so whatever is to be merged goes first, and behind each group of
//! merges one order is carried out. That merges overtake orders is harmless: a
//! promise holds from when it is reported to be durable, not from when it is asked for.
//!
//! **Invariants**
//!
//! 1. Records are merged in the order in which they came, each once.
//! 2. No group takes in another batch once it has [`GROUP_RECORDS_MAX`] records or
//!    [`GROUP_BYTES_MAX`] bytes: this bounds how long the first of them waits.
//! 3. An order never comes before a merge that was there earlier: an epoch is closed when
//!    everything that was accepted of it is in. Orders stay in order among themselves.
//! 4. A round on several keys is over before the next one on any of them is answered: where all of
//!    the first is still in a group, the second's question begins another.
//! 5. A group brings one order with it, joined with those of its kind that follow, unless more
//!    than [`ORDERS_WAITING_MAX`] stand back.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use mds_types::Version;

use super::{LedgerOrder, StoreBatch};
use crate::api::Now;

/// Records in a group beyond which nothing more is joined to it.
const GROUP_RECORDS_MAX: usize = 4_096;

/// Bytes of records in a group beyond which nothing more is joined to it: a small write does not
/// wait for all the large ones behind it.
const GROUP_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Orders that stand back, at most: more than so many are carried out, even if merges wait.
const ORDERS_WAITING_MAX: usize = 64;

/// What waits for the store. See the module's chapter.
#[derive(Debug, Default)]
pub struct StoreQueue {
    groups: VecDeque<Group>,
    /// Orders of groups that have been taken.
    orders: VecDeque<LedgerOrder>,
}

/// Batches that have been joined.
#[derive(Debug, Default)]
struct Group {
    batch: StoreBatch,
    /// Bytes of its records.
    bytes: usize,
    /// Rounds on several keys of which it has messages.
    rounds: HashSet<Version>,
    /// The keys of those that are over by its end.
    ending: HashSet<Bytes>,
}

impl Group {
    fn new(batch: StoreBatch) -> Group {
        let mut group = Group::default();
        group.note(&batch);
        group.batch = batch;
        group
    }

    fn join(&mut self, batch: StoreBatch) {
        self.note(&batch);
        self.batch.append(batch);
    }

    fn note(&mut self, batch: &StoreBatch) {
        self.bytes += batch.tickets.iter().map(|it| it.bytes).sum::<usize>();
        self.bytes += batch
            .sequences
            .iter()
            .map(|it| it.ticket.bytes)
            .sum::<usize>();
        let asked = batch.asks.iter().map(|(_, ask)| ask);
        let asked = asked.filter(|ask| ask.keys.len() > 1);
        let stored = batch.joints.iter().map(|(_, ask, _)| ask);
        self.rounds
            .extend(asked.chain(stored).map(|ask| ask.ballot));
        for round in batch.ended.iter().chain(&batch.ended_since) {
            if self.rounds.contains(&round.ballot) {
                self.ending.extend(round.keys.iter().cloned());
            }
        }
    }

    /// Whether a round would be answered before one on its keys is over that has ended earlier.
    fn answers_too_early(&self, batch: &StoreBatch) -> bool {
        let ends = |key: &Bytes| {
            let mut ended = batch.ended.iter().chain(&batch.ended_since);
            self.ending.contains(key)
                || ended
                    .any(|round| self.rounds.contains(&round.ballot) && round.keys.contains(key))
        };
        !self.rounds.is_empty() && batch.asks.iter().any(|(_, ask)| ask.keys.iter().any(ends))
    }

    fn is_full(&self) -> bool {
        self.batch.merges.len() >= GROUP_RECORDS_MAX || self.bytes >= GROUP_BYTES_MAX
    }
}

impl StoreQueue {
    /// Puts a batch behind all that waits.
    pub fn push(&mut self, batch: StoreBatch) {
        match self.groups.back_mut() {
            Some(last) if !last.is_full() && !last.answers_too_early(&batch) => last.join(batch),
            _ => self.groups.push_back(Group::new(batch)),
        }
    }

    /// Whether nothing waits. The store is then left alone for
    /// [`StoreIo::rest_ms`](super::StoreIo::rest_ms).
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.orders.is_empty()
    }

    /// What is to be done now, for [`StoreIo::begin`](super::StoreIo::begin). If nothing waits it
    /// is an empty group, which does what has become due by itself.
    pub fn next_group(&mut self, now: Now) -> StoreBatch {
        let mut group = match self.groups.pop_front() {
            Some(group) => group.batch,
            None => StoreBatch {
                wall_ms: now.wall_ms(),
                mono_ns: now.mono_ns,
                ..StoreBatch::default()
            },
        };
        self.orders.extend(group.orders.drain(..));
        group.orders.extend(self.next_order());
        while self.orders.len() > ORDERS_WAITING_MAX {
            group.orders.extend(self.next_order());
        }
        group
    }

    /// The first of the orders that stand back, joined with those of its kind that follow: each
    /// costs a synced write of the ledger.
    fn next_order(&mut self) -> Option<LedgerOrder> {
        let mut first = self.orders.pop_front()?;
        while let Some(next) = self.orders.pop_front() {
            if let Some(other) = first.join(next) {
                self.orders.push_front(other);
                break;
            }
        }
        Some(first)
    }
}

#[cfg(test)]
mod tests;
