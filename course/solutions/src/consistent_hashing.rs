//! Stage 3: each key lives on one node, which a ring chooses.
//!
//! **Invariants**
//!
//! 1. A node serves a key only while the current ring gives it that key. It checks this again for
//!    a forwarded request, because the ring may have changed on the way.
//! 2. A node that starts serves nothing until all others have handed over its keys.
//!
//! It assumes that no node fails during a handover, and that nodes join one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::mem;

use mds_stages::{Context, Key, Node, NodeId, Request, RequestId, Response, Value};

use super::ring::Ring;

#[derive(Clone, Hash, Debug)]
pub(crate) enum Message {
    Forward(RequestId, Request),
    ClaimKeys,
    Handover(Vec<(Key, Value)>),
}

#[derive(Clone, Hash, Debug)]
pub(crate) enum Record {
    Put(Key, Value),
    HandedOver(Key),
}

pub(crate) struct Shard {
    ring: Ring,
    values: BTreeMap<Key, Value>,
    /// The nodes whose handover has not arrived.
    waiting_for: BTreeSet<NodeId>,
    /// The requests that wait for those handovers.
    postponed: Vec<(RequestId, Request)>,
}

impl Node for Shard {
    type Message = Message;
    type Timer = Infallible;
    type Record = Record;

    fn start(ctx: &mut Context<Self>, log: Vec<Record>) -> Self {
        let mut shard = Shard {
            ring: Ring::new(ctx.members()),
            values: BTreeMap::new(),
            waiting_for: BTreeSet::from_iter(ctx.peers()),
            postponed: Vec::new(),
        };
        for record in log {
            shard.apply(record);
        }
        for peer in ctx.peers() {
            ctx.send(peer, Message::ClaimKeys);
        }
        shard
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        self.ring.update(ctx.members());
        let owner = self.owner(request.key());
        if owner != ctx.id() {
            ctx.send(owner, Message::Forward(id, request));
        } else if self.waiting_for.is_empty() {
            self.serve(ctx, id, request);
        } else {
            self.postponed.push((id, request));
        }
    }

    fn on_message(&mut self, ctx: &mut Context<Self>, from: NodeId, message: Message) {
        match message {
            Message::Forward(id, request) => self.on_request(ctx, id, request),
            Message::ClaimKeys => self.hand_over(ctx, from),
            Message::Handover(values) => {
                for (key, value) in values {
                    self.write(ctx, Record::Put(key, value));
                }
                ctx.sync();
                self.waiting_for.remove(&from);
                for (id, request) in mem::take(&mut self.postponed) {
                    self.on_request(ctx, id, request);
                }
            }
        }
    }

    fn on_timer(&mut self, _ctx: &mut Context<Self>, timer: Infallible) {
        match timer {}
    }
}

impl Shard {
    fn owner(&self, key: &Key) -> NodeId {
        self.ring.preference_list(key, 1)[0]
    }

    fn serve(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        let response = match request {
            Request::Get { key } => Response::Value(self.values.get(&key).cloned()),
            Request::Put { key, value, .. } => {
                self.write(ctx, Record::Put(key, value));
                ctx.sync();
                Response::Written
            }
            Request::GetLocal { .. } | Request::CompareAndSet { .. } => Response::Failed,
        };
        ctx.reply(id, response);
    }

    fn hand_over(&mut self, ctx: &mut Context<Self>, claimant: NodeId) {
        self.ring.update(ctx.members());
        let mut moving = Vec::from_iter(self.values.clone());
        moving.retain(|(key, _)| self.owner(key) == claimant);
        for (key, _) in &moving {
            self.write(ctx, Record::HandedOver(key.clone()));
        }
        ctx.sync();
        ctx.send(claimant, Message::Handover(moving));
    }

    fn write(&mut self, ctx: &mut Context<Self>, record: Record) {
        ctx.append(record.clone());
        self.apply(record);
    }

    fn apply(&mut self, record: Record) {
        match record {
            Record::Put(key, value) => self.values.insert(key, value),
            Record::HandedOver(key) => self.values.remove(&key),
        };
    }
}
