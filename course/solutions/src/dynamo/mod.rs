//! Stages 5 to 7: a store in the style of Dynamo, which stays writable in a partition.
//!
//! | Stage | Adds | In |
//! |---|---|---|
//! | 5 | Sloppy quorums, hinted handoff, last write wins | [`coordinator`], [`handoff`], [`lww`] |
//! | 6 | Version vectors in place of timestamps | [`siblings`] |
//! | 7 | Anti-entropy | [`anti_entropy`], [`merkle`] |
//!
//! **Invariants**
//!
//! 1. A node changes its copy of a key only by [`Versions::merge`]. So copies converge, however
//!    often and in whatever order they are exchanged.
//! 2. A node acknowledges only what it has synced.
//!
//! A sweep can set the parameters `n`, `r`, `w`, and `quorum` (`sloppy` or `strict`). The members
//! are taken to be fixed.

mod anti_entropy;
mod coordinator;
mod handoff;
mod lww;
mod merkle;
mod siblings;
mod versions;

use std::collections::BTreeMap;

use mds_stages::{Context, Key, Node, NodeId, Request, RequestId, Response};

use super::ring::Ring;
use coordinator::{Pending, Quorums};
use handoff::Hint;
use merkle::Tree;
use versions::Versions;

pub(crate) type WithTimestamps = Dynamo<lww::LastWriteWins, false>;
pub(crate) type WithVersionVectors = Dynamo<siblings::Siblings, false>;
pub(crate) type WithMerkleTrees = Dynamo<siblings::Siblings, true>;

#[derive(Clone, Hash, Debug)]
pub(crate) enum Message<V> {
    Read(RequestId, Key),
    Found(RequestId, V),
    Write {
        id: RequestId,
        key: Key,
        versions: V,
        /// The replicas for which the receiver stands in.
        hint_for: Vec<NodeId>,
    },
    Written(RequestId),
    /// Copies to merge, without an acknowledgement.
    Repair(Vec<(Key, V)>),
    Handoff(Vec<(Hint, V)>),
    HandedOff(Vec<Hint>),
    /// Positions in the Merkle tree, with the sender's hashes.
    Hashes(Vec<(u32, u64)>),
    /// Leaves that differ, with the sender's copies in them.
    Leaves(Vec<u32>, Vec<(Key, V)>),
}

#[derive(Clone, Debug)]
pub(crate) enum Timer {
    AskStandIns(RequestId),
    Expire(RequestId),
    Handoff,
    AntiEntropy,
}

#[derive(Clone, Hash, Debug)]
pub(crate) enum Record<V> {
    Copy(Key, V),
    HintKept(Hint),
    HintDelivered(Hint),
}

pub(crate) struct Dynamo<V, const ANTI_ENTROPY: bool> {
    ring: Ring,
    quorums: Quorums,
    copies: BTreeMap<Key, V>,
    /// The requests that this node coordinates.
    pending: BTreeMap<RequestId, Pending<V>>,
    hints: Vec<Hint>,
    /// For each peer, a tree over the keys of which both are replicas.
    trees: BTreeMap<NodeId, Tree>,
}

impl<V: Versions, const ANTI_ENTROPY: bool> Node for Dynamo<V, ANTI_ENTROPY> {
    type Message = Message<V>;
    type Timer = Timer;
    type Record = Record<V>;

    fn start(ctx: &mut Context<Self>, log: Vec<Record<V>>) -> Self {
        let mut node = Dynamo {
            ring: Ring::new(ctx.members()),
            quorums: Quorums::from_parameters(ctx),
            copies: BTreeMap::new(),
            pending: BTreeMap::new(),
            hints: Vec::new(),
            trees: BTreeMap::new(),
        };
        for record in log {
            node.apply(ctx.id(), record);
        }
        node.hand_off(ctx);
        if ANTI_ENTROPY {
            node.send_roots(ctx);
        }
        node
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        match request {
            Request::Get { key } => self.begin_read(ctx, id, key),
            Request::Put {
                key,
                value,
                context,
            } => self.begin_write(ctx, id, key, value, context),
            Request::GetLocal { key } => ctx.reply(id, self.copy(&key).into_response()),
            Request::CompareAndSet { .. } => ctx.reply(id, Response::Failed),
        }
    }

    fn on_message(&mut self, ctx: &mut Context<Self>, from: NodeId, message: Message<V>) {
        match message {
            Message::Read(id, key) => ctx.send(from, Message::Found(id, self.copy(&key))),
            Message::Found(id, versions) => self.on_found(ctx, from, id, versions),
            Message::Write {
                id,
                key,
                versions,
                hint_for,
            } => {
                self.keep_hints(ctx, id, &key, hint_for);
                self.store(ctx, vec![(key, versions)]);
                ctx.send(from, Message::Written(id));
            }
            Message::Written(id) => self.on_written(ctx, from, id),
            Message::Repair(copies) => self.store(ctx, copies),
            Message::Handoff(writes) => self.on_handoff(ctx, from, writes),
            Message::HandedOff(hints) => self.on_handed_off(ctx, hints),
            Message::Hashes(hashes) => self.on_hashes(ctx, from, hashes),
            Message::Leaves(leaves, copies) => self.on_leaves(ctx, from, &leaves, copies),
        }
    }

    fn on_timer(&mut self, ctx: &mut Context<Self>, timer: Timer) {
        match timer {
            Timer::AskStandIns(id) => self.ask_stand_ins(ctx, id),
            Timer::Expire(id) => {
                self.pending.remove(&id);
            }
            Timer::Handoff => self.hand_off(ctx),
            Timer::AntiEntropy => self.send_roots(ctx),
        }
    }
}

/// The node's own storage.
impl<V: Versions, const ANTI_ENTROPY: bool> Dynamo<V, ANTI_ENTROPY> {
    fn replicas(&self, key: &Key) -> Vec<NodeId> {
        self.ring.preference_list(key, self.quorums.replicas)
    }

    fn copy(&self, key: &Key) -> V {
        self.copies.get(key).cloned().unwrap_or_default()
    }

    /// Merges copies into this node's own, and syncs.
    fn store(&mut self, ctx: &mut Context<Self>, copies: Vec<(Key, V)>) {
        for (key, theirs) in copies {
            let ours = self.copy(&key);
            let merged = ours.clone().merge(theirs);
            if merged != ours {
                self.log(ctx, Record::Copy(key, merged));
            }
        }
        ctx.sync();
    }

    fn log(&mut self, ctx: &mut Context<Self>, record: Record<V>) {
        ctx.append(record.clone());
        self.apply(ctx.id(), record);
    }

    fn apply(&mut self, me: NodeId, record: Record<V>) {
        match record {
            Record::Copy(key, versions) => {
                if ANTI_ENTROPY {
                    self.update_trees(me, &key, &versions);
                }
                self.copies.insert(key, versions);
            }
            Record::HintKept(hint) => self.hints.push(hint),
            Record::HintDelivered(hint) => self.hints.retain(|kept| *kept != hint),
        }
    }
}
