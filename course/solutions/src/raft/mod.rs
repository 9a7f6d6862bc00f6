//! Stages 10 and 11: Raft. Stage 10 needs only [`election`], and appends without entries.
//!
//! **Invariants**
//!
//! 1. A node votes once in a term, even across a crash. So a term has at most one leader.
//! 2. Two logs with the same term at an index are equal up to that index.
//! 3. A node votes only for a log that is at least as up to date as its own, and a leader counts
//!    copies only for entries of its own term. So each leader has all committed entries.
//! 4. A client hears only the result of a committed entry. That includes reads.
//!
//! It assumes fixed members, and never compacts its log.

mod election;
mod replication;
mod storage;
mod store;

use std::collections::{BTreeMap, BTreeSet};

use mds_stages::{Context, Node, NodeId, Request, RequestId};

use replication::{Append, Progress};
use storage::{Position, Record, Storage};
use store::Store;

#[derive(Clone, Hash, Debug)]
pub(crate) enum Message {
    RequestVote {
        term: u64,
        last: Position,
    },
    Vote {
        term: u64,
    },
    Append {
        term: u64,
        append: Append,
    },
    Appended {
        term: u64,
        matched: usize,
    },
    /// The follower's log can match the leader's at most up to `retry_after`.
    Refused {
        term: u64,
        retry_after: usize,
    },
    Forward(RequestId, Request),
}

#[derive(Clone, Debug)]
pub(crate) enum Timer {
    /// Only the latest of these counts.
    Election {
        number: u64,
    },
    Heartbeat {
        term: u64,
    },
}

enum Role {
    Follower {
        leader: Option<NodeId>,
    },
    Candidate {
        voters: BTreeSet<NodeId>,
    },
    Leader {
        followers: BTreeMap<NodeId, Progress>,
    },
}

pub(crate) struct Server {
    storage: Storage,
    role: Role,
    election_timers: u64,
    /// The entries up to this index are committed, and applied to the store.
    committed: usize,
    store: Store,
}

impl Node for Server {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn start(ctx: &mut Context<Self>, log: Vec<Record>) -> Self {
        let mut server = Server {
            storage: Storage::recover(log),
            role: Role::Follower { leader: None },
            election_timers: 0,
            committed: 0,
            store: Store::default(),
        };
        server.reset_election_timer(ctx);
        server
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        match self.role {
            Role::Leader { .. } => self.propose(ctx, Some((id, request))),
            Role::Follower {
                leader: Some(leader),
            } => ctx.send(leader, Message::Forward(id, request)),
            // `Failed` could be false: the network may have given a leader a copy of the request.
            Role::Follower { leader: None } | Role::Candidate { .. } => {}
        }
    }

    fn on_message(&mut self, ctx: &mut Context<Self>, from: NodeId, message: Message) {
        let their_term = message.term().unwrap_or(self.storage.term);
        if their_term > self.storage.term {
            self.storage.save_vote(ctx, their_term, None);
            self.role = Role::Follower { leader: None };
        }
        // The sender will hear of the new term from its leader, or from a candidate.
        if their_term < self.storage.term {
            return;
        }
        match message {
            Message::RequestVote { last, .. } => self.on_request_vote(ctx, from, last),
            Message::Vote { .. } => self.on_vote(ctx, from),
            Message::Append { append, .. } => self.on_append(ctx, from, append),
            Message::Appended { matched, .. } => self.on_appended(ctx, from, matched),
            Message::Refused { retry_after, .. } => self.on_refused(ctx, from, retry_after),
            Message::Forward(id, request) => self.on_request(ctx, id, request),
        }
    }

    fn on_timer(&mut self, ctx: &mut Context<Self>, timer: Timer) {
        match timer {
            Timer::Election { number } if number == self.election_timers => self.campaign(ctx),
            Timer::Heartbeat { term } if term == self.storage.term => self.send_heartbeats(ctx),
            Timer::Election { .. } | Timer::Heartbeat { .. } => {}
        }
    }
}

impl Message {
    fn term(&self) -> Option<u64> {
        match *self {
            Message::RequestVote { term, .. }
            | Message::Vote { term }
            | Message::Append { term, .. }
            | Message::Appended { term, .. }
            | Message::Refused { term, .. } => Some(term),
            Message::Forward(..) => None,
        }
    }
}

fn majority(ctx: &Context<Server>) -> usize {
    ctx.members().len() / 2 + 1
}
