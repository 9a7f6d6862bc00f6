//! The proposer's operations in flight, by id, and their timers.
//!
//! **Invariant**: no id is also the id of one of the core's own operations. Acceptors answer with
//! the same messages as replicas, so the id alone says whom a reply is for.

use std::collections::BTreeMap;

use mds_dynamo::coordinator::FOREIGN_ID_BIT;
use mds_dynamo::slab::{AnsweredWrites, Deadlines, Slab};

use super::Operation;
use super::round::Round;
use super::routing::Forwarded;
use crate::api::Tag;

pub(super) enum Entry {
    /// `None` while the proposer works on the round.
    Round(Option<Box<Round>>),
    Forwarded(Box<Forwarded>),
}

impl Entry {
    /// The request of a blocked client, if this is one.
    fn wait(&self) -> Option<Tag> {
        match self {
            Entry::Forwarded(it) if matches!(it.submission.operation, Operation::Block(_)) => {
                it.submission.caller.tag()
            }
            Entry::Forwarded(_) | Entry::Round(_) => None,
        }
    }
}

#[derive(Default)]
pub(super) struct Table {
    entries: Slab<Entry>,
    /// The ids of the entries that are waits of blocked clients.
    waits: BTreeMap<Tag, u64>,
    pub(super) deadlines: Deadlines,
    /// When rounds end a backoff, or stop waiting for slow nodes.
    pub(super) wakeups: Deadlines,
    /// The rounds that are [like answered writes](Round::is_like_answered_write).
    pub(super) committed: AnsweredWrites,
}

impl Table {
    /// The operations in flight. Waits are no load, and are not counted.
    pub(super) fn len(&self) -> usize {
        self.entries.len() - self.waits.len()
    }

    pub(super) fn wait_of(&self, tag: Tag) -> Option<u64> {
        self.waits.get(&tag).copied()
    }

    pub(super) fn insert(&mut self, entry: Entry, deadline_ns: u64) -> u64 {
        let wait = entry.wait();
        let id = self.entries.insert(entry) ^ FOREIGN_ID_BIT;
        self.waits.extend(wait.map(|tag| (tag, id)));
        self.deadlines.insert(deadline_ns, id);
        id
    }

    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut Entry> {
        self.entries.get_mut(id ^ FOREIGN_ID_BIT)
    }

    /// Returns a round that the proposer has worked on to its entry.
    pub(super) fn put_back(&mut self, round: Box<Round>) {
        if round.is_like_answered_write() {
            (self.committed).push(round.id, |id| self.entries.contains(id ^ FOREIGN_ID_BIT));
        }
        if let Some(Entry::Round(slot)) = self.get_mut(round.id) {
            *slot = Some(round);
        }
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Entry> {
        let entry = self.entries.remove(id ^ FOREIGN_ID_BIT)?;
        if let Some(tag) = entry.wait() {
            self.waits.remove(&tag);
        }
        Some(entry)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = u64> + use<> {
        self.entries.ids().into_iter().map(|id| id ^ FOREIGN_ID_BIT)
    }

    /// When the next timer of an operation in flight is due.
    pub(super) fn next_ns(&mut self) -> Option<u64> {
        // This runs in every turn, also on nodes that propose nothing.
        if self.entries.len() == 0 {
            return None;
        }
        let is_live = |id| self.entries.contains(id ^ FOREIGN_ID_BIT);
        self.deadlines.prune(is_live);
        self.wakeups.prune(is_live);
        let due = [self.deadlines.next_ns(), self.wakeups.next_ns()];
        due.into_iter().flatten().min()
    }
}
