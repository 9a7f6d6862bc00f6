//! Stage 4: linearizable reads and writes on majority quorums, by the ABD algorithm.
//!
//! The node that a client asks coordinates the request, in two phases. It *queries* a majority of
//! the key's replicas for the newest version. Then it *stores* a version on a majority: a write
//! stores a higher one, and a read the one that it has found.
//!
//! **Invariants**
//!
//! 1. When a request ends, a majority durably holds its version or a higher one. Any two majorities
//!    overlap, so every later request finds at least that version.
//! 2. No two writes have the same version, and no clock has a part in one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mds_stages::{Context, Key, Node, NodeId, Request, RequestId, Response, Value};

use super::ring::Ring;

const REPLICAS: usize = 3;
const QUORUM: usize = 2;

/// By then the client has given up.
const REQUEST_LIFETIME: Duration = Duration::from_secs(1);

/// A value with its version. Copies are ordered by their fields from the top.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Versioned {
    counter: u64,
    /// Breaks the tie between concurrent writes.
    writer: RequestId,
    value: Value,
}

#[derive(Clone, Hash, Debug)]
pub(crate) enum Message {
    Query(RequestId, Key),
    Found(RequestId, Option<Versioned>),
    Store(RequestId, Key, Versioned),
    Stored(RequestId),
}

#[derive(Clone, Debug)]
pub(crate) struct Expire(RequestId);

struct Querying {
    key: Key,
    /// None: the request is a read.
    new_value: Option<Value>,
    answers: BTreeMap<NodeId, Option<Versioned>>,
}

struct Storing {
    response: Response,
    /// A set, because an acknowledgement may arrive twice.
    holders: BTreeSet<NodeId>,
}

pub(crate) struct Replica {
    ring: Ring,
    copies: BTreeMap<Key, Versioned>,
    querying: BTreeMap<RequestId, Querying>,
    storing: BTreeMap<RequestId, Storing>,
}

impl Node for Replica {
    type Message = Message;
    type Timer = Expire;
    type Record = (Key, Versioned);

    fn start(ctx: &mut Context<Self>, log: Vec<(Key, Versioned)>) -> Self {
        let mut copies = BTreeMap::new();
        for (key, copy) in log {
            copies.insert(key, copy);
        }
        Replica {
            ring: Ring::new(ctx.members()),
            copies,
            querying: BTreeMap::new(),
            storing: BTreeMap::new(),
        }
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        let (key, new_value) = match request {
            Request::Get { key } => (key, None),
            Request::Put { key, value, .. } => (key, Some(value)),
            Request::GetLocal { .. } | Request::CompareAndSet { .. } => {
                return ctx.reply(id, Response::Failed);
            }
        };
        self.send_to_replicas(ctx, &key, Message::Query(id, key.clone()));
        let query = Querying {
            key,
            new_value,
            answers: BTreeMap::new(),
        };
        self.querying.insert(id, query);
        ctx.set_timer(REQUEST_LIFETIME, Expire(id));
    }

    fn on_message(&mut self, ctx: &mut Context<Self>, from: NodeId, message: Message) {
        match message {
            Message::Query(id, key) => {
                ctx.send(from, Message::Found(id, self.copies.get(&key).cloned()));
            }
            Message::Found(id, copy) => self.on_found(ctx, from, id, copy),
            Message::Store(id, key, copy) => {
                if self.copies.get(&key) < Some(&copy) {
                    ctx.append((key.clone(), copy.clone()));
                    ctx.sync();
                    self.copies.insert(key, copy);
                }
                ctx.send(from, Message::Stored(id));
            }
            Message::Stored(id) => self.on_stored(ctx, from, id),
        }
    }

    fn on_timer(&mut self, _ctx: &mut Context<Self>, Expire(id): Expire) {
        self.querying.remove(&id);
        self.storing.remove(&id);
    }
}

impl Replica {
    fn send_to_replicas(&self, ctx: &mut Context<Self>, key: &Key, message: Message) {
        for replica in self.ring.preference_list(key, REPLICAS) {
            ctx.send(replica, message.clone());
        }
    }

    fn on_found(
        &mut self,
        ctx: &mut Context<Self>,
        from: NodeId,
        id: RequestId,
        copy: Option<Versioned>,
    ) {
        let Some(query) = self.querying.get_mut(&id) else {
            return;
        };
        query.answers.insert(from, copy);
        if query.answers.len() >= QUORUM
            && let Some(query) = self.querying.remove(&id)
        {
            self.finish_query(ctx, id, query);
        }
    }

    fn finish_query(&mut self, ctx: &mut Context<Self>, id: RequestId, query: Querying) {
        let newest = query.answers.values().max().cloned().flatten();
        let is_unanimous = query.answers.values().all(|answer| *answer == newest);
        let (copy, response) = match (query.new_value, newest) {
            (Some(value), newest) => {
                let copy = Versioned {
                    counter: newest.map_or(0, |newest| newest.counter) + 1,
                    writer: id,
                    value,
                };
                (copy, Response::Written)
            }
            // Read repair. Only a minority may have this value, and a later read could miss it.
            (None, Some(newest)) if !is_unanimous => {
                let response = Response::Value(Some(newest.value.clone()));
                (newest, response)
            }
            (None, newest) => {
                return ctx.reply(id, Response::Value(newest.map(|newest| newest.value)));
            }
        };
        self.send_to_replicas(ctx, &query.key, Message::Store(id, query.key.clone(), copy));
        let holders = BTreeSet::new();
        self.storing.insert(id, Storing { response, holders });
    }

    fn on_stored(&mut self, ctx: &mut Context<Self>, from: NodeId, id: RequestId) {
        let Some(storing) = self.storing.get_mut(&id) else {
            return;
        };
        storing.holders.insert(from);
        if storing.holders.len() >= QUORUM {
            ctx.reply(id, storing.response.clone());
            self.storing.remove(&id);
        }
    }
}
