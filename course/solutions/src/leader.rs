//! Stage 2: single-leader replication, with synchronous followers.
//!
//! **Invariants**
//!
//! 1. Only the leader answers clients, since a follower may lag.
//! 2. The leader shows a write, to its writer or to a reader, only when all followers have it. So
//!    whichever follower takes over has everything that any client has seen.
//! 3. A node keeps the write with the highest position, in whatever order the writes arrive.
//!
//! It assumes one failover. To survive a second, the new leader would first have to send its
//! followers the writes that it has and they may lack.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use mds_stages::{Context, Key, Node, NodeId, Request, RequestId, Response, Value};

/// The place of a write in the order of all writes. Each leader has a higher ID than the one
/// before, so the ID serves as its term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Position {
    term: NodeId,
    index: u64,
}

#[derive(Clone, Hash, Debug)]
pub(crate) struct Entry {
    position: Position,
    key: Key,
    value: Value,
}

#[derive(Clone, Hash, Debug)]
pub(crate) enum Message {
    Forward(RequestId, Request),
    Replicate(Entry),
    Replicated(Position),
}

/// A write that the leader has sent to its followers.
struct Uncommitted {
    id: RequestId,
    entry: Entry,
    waiting_for: BTreeSet<NodeId>,
}

#[derive(Default)]
pub(crate) struct Replica {
    entries: BTreeMap<Key, Entry>,
    last_index: u64,
    uncommitted: BTreeMap<Position, Uncommitted>,
}

impl Node for Replica {
    type Message = Message;
    type Timer = Infallible;
    type Record = Entry;

    fn start(_ctx: &mut Context<Self>, log: Vec<Entry>) -> Self {
        let mut replica = Replica::default();
        for entry in log {
            replica.apply(entry);
        }
        replica
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        let leader = ctx.members()[0];
        if leader != ctx.id() {
            return ctx.send(leader, Message::Forward(id, request));
        }
        match request {
            Request::Get { key } => {
                let value = self.entries.get(&key).map(|entry| entry.value.clone());
                ctx.reply(id, Response::Value(value));
            }
            Request::Put { key, value, .. } => self.replicate(ctx, id, key, value),
            Request::GetLocal { .. } | Request::CompareAndSet { .. } => {
                ctx.reply(id, Response::Failed);
            }
        }
    }

    fn on_message(&mut self, ctx: &mut Context<Self>, from: NodeId, message: Message) {
        match message {
            Message::Forward(id, request) => self.on_request(ctx, id, request),
            Message::Replicate(entry) => {
                let position = entry.position;
                self.store(ctx, entry);
                ctx.send(from, Message::Replicated(position));
            }
            Message::Replicated(position) => {
                if let Some(write) = self.uncommitted.get_mut(&position) {
                    write.waiting_for.remove(&from);
                }
                self.commit_if_replicated(ctx, position);
            }
        }
    }

    fn on_timer(&mut self, _ctx: &mut Context<Self>, timer: Infallible) {
        match timer {}
    }
}

impl Replica {
    fn replicate(&mut self, ctx: &mut Context<Self>, id: RequestId, key: Key, value: Value) {
        self.last_index += 1;
        let position = Position {
            term: ctx.id(),
            index: self.last_index,
        };
        let entry = Entry {
            position,
            key,
            value,
        };
        for follower in ctx.peers() {
            ctx.send(follower, Message::Replicate(entry.clone()));
        }
        let write = Uncommitted {
            id,
            entry,
            waiting_for: BTreeSet::from_iter(ctx.peers()),
        };
        self.uncommitted.insert(position, write);
        self.commit_if_replicated(ctx, position);
    }

    fn commit_if_replicated(&mut self, ctx: &mut Context<Self>, position: Position) {
        let is_replicated = |write: &Uncommitted| write.waiting_for.is_empty();
        if self.uncommitted.get(&position).is_some_and(is_replicated)
            && let Some(write) = self.uncommitted.remove(&position)
        {
            self.store(ctx, write.entry);
            ctx.reply(write.id, Response::Written);
        }
    }

    fn store(&mut self, ctx: &mut Context<Self>, entry: Entry) {
        ctx.append(entry.clone());
        ctx.sync();
        self.apply(entry);
    }

    fn apply(&mut self, entry: Entry) {
        self.last_index = self.last_index.max(entry.position.index);
        let stored = self.entries.get(&entry.key);
        if stored.is_none_or(|stored| stored.position < entry.position) {
            self.entries.insert(entry.key.clone(), entry);
        }
    }
}
