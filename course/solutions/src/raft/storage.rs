//! What survives a crash: the term, the vote and the log. Each change is synced at once.

use mds_stages::{Context, NodeId, Request, RequestId};

use super::Server;

#[derive(Clone, Hash, Debug)]
pub(crate) struct Entry {
    pub(super) term: u64,
    pub(super) request: Option<(RequestId, Request)>,
}

/// Names an entry. Of two logs, the one with the greater last position is more up to date.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Position {
    pub(super) term: u64,
    /// From 1 on. The index 0 stands before all entries.
    pub(super) index: usize,
}

#[derive(Clone, Hash, Debug)]
pub(crate) enum Record {
    Vote {
        term: u64,
        vote: Option<NodeId>,
    },
    /// These entries replace all that follow an index.
    Entries {
        after: usize,
        entries: Vec<Entry>,
    },
}

#[derive(Default)]
pub(super) struct Storage {
    pub(super) term: u64,
    pub(super) vote: Option<NodeId>,
    pub(super) log: Vec<Entry>,
}

impl Storage {
    pub(super) fn recover(records: Vec<Record>) -> Storage {
        let mut storage = Storage::default();
        for record in records {
            storage.apply(record);
        }
        storage
    }

    pub(super) fn position(&self, index: usize) -> Position {
        let term = self.log[..index].last().map_or(0, |entry| entry.term);
        Position { term, index }
    }

    pub(super) fn last(&self) -> Position {
        self.position(self.log.len())
    }

    pub(super) fn save_vote(&mut self, ctx: &mut Context<Server>, term: u64, vote: Option<NodeId>) {
        self.save(ctx, Record::Vote { term, vote });
    }

    pub(super) fn save_entries(
        &mut self,
        ctx: &mut Context<Server>,
        after: usize,
        entries: Vec<Entry>,
    ) {
        self.save(ctx, Record::Entries { after, entries });
    }

    fn save(&mut self, ctx: &mut Context<Server>, record: Record) {
        ctx.append(record.clone());
        ctx.sync();
        self.apply(record);
    }

    fn apply(&mut self, record: Record) {
        match record {
            Record::Vote { term, vote } => {
                self.term = term;
                self.vote = vote;
            }
            Record::Entries { after, entries } => {
                self.log.truncate(after);
                self.log.extend(entries);
            }
        }
    }
}
