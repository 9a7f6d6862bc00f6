//! How a replica that has lost its WAL becomes an acceptor again.
//!
//! It has forgotten its promise, and a last batch that may be committed on it and one other
//! replica. It therefore refuses every request of a sequencer, and sends Prepare to *all* other
//! replicas. After their promises no older ballot can commit anything more, and every batch that
//! was committed with this replica's help is on one of them or precedes one that is. The replica
//! adopts their highest promise and their highest batch, and has a gap.
//!
//! It takes two passes. Every sequencer is a replica and refuses a ballot below its own, so after
//! the first pass each term from before the loss is outvoted or has ended. If it has ended after a
//! majority of promises, one of these is durable on another replica, and the second pass exceeds
//! it.
//!
//! Waiting for a batch under a new ballot, as a joining replica does, would need a majority without
//! this replica. A database with two replicas has none.

use std::collections::BTreeMap;

use mds_protocol::sequence::Acceptor;
use mds_types::database::prefix;
use mds_types::{Hlc, NodeId, RingUse, Version};

use super::mailbox::Scope;
use crate::store_io::{ReplyTo, SequenceOp, SequenceStep, Ticket};
use crate::wire::{SequenceReply, SequenceRequest, Status, Step};

const PASSES: u8 = 2;
/// A request that was refused, or the write of the adopted state, is repeated after this long.
const RETRY_NS: u64 = 200_000_000;
/// A request without an answer is repeated after this long. The answer may carry a large batch.
const ANSWER_NS_MAX: u64 = 20_000_000_000;

/// The recovery of a forgotten acceptor.
#[derive(Default)]
pub(super) struct Recovery {
    passes_done: u8,
    /// The states of the replicas that have promised in this pass.
    promised: BTreeMap<NodeId, Acceptor>,
    /// The ID of the request that each replica has not answered, and when it was sent.
    asked: BTreeMap<NodeId, (u64, u64)>,
    /// The next ballot has to exceed this.
    top: Hlc,
    not_before_ns: u64,
}

impl Recovery {
    pub(super) fn tick(&mut self, cx: &mut Scope<'_>) {
        let now_ns = cx.now.mono_ns;
        if now_ns < self.not_before_ns || !cx.is_serving {
            return;
        }
        // A node that is no replica has promised only under rings that have ended.
        let is_replica = cx.rings.holds_in(RingUse::BOTH, cx.partition(), cx.view.me);
        let mut left = cx.acceptors(prefix(cx.database)).nodes().to_vec();
        left.retain(|node| {
            let is_excluded = cx.rings.rings().excluded.contains(node);
            is_replica && *node != cx.view.me && !is_excluded && !self.promised.contains_key(node)
        });
        if !left.is_empty() {
            self.asked.retain(|_, (_, at)| now_ns < *at + ANSWER_NS_MAX);
            left.retain(|node| !self.asked.contains_key(node) && cx.is_usable(*node));
            return self.ask(cx, &left);
        }
        if self.passes_done + 1 < PASSES {
            self.passes_done += 1;
            return self.promised.clear();
        }
        self.not_before_ns = now_ns + RETRY_NS;
        let ticket = Ticket {
            reply_to: ReplyTo::Me,
            id: 0,
            bytes: 0,
        };
        let step = SequenceStep::Adopt(Box::new(Acceptor::recovered(self.promised.values())));
        let database = cx.database;
        cx.store.sequence(SequenceOp {
            ticket,
            database,
            step,
        });
    }

    fn ask(&mut self, cx: &mut Scope<'_>, nodes: &[NodeId]) {
        if nodes.is_empty() {
            return;
        }
        let Ok(Some((ballot, _))) = cx.new_ballot(self.top) else {
            return;
        };
        let request = SequenceRequest {
            id: cx.new_id(),
            topology: cx.rings.version().0,
            database: cx.database.into(),
            step: Step::Prepare as i32,
            ballot: Some(ballot.into()),
            ..SequenceRequest::default()
        };
        for node in nodes {
            if cx.ask_replica(*node, &request) {
                self.asked.insert(*node, (request.id, cx.now.mono_ns));
            }
        }
    }

    /// Whether a reply answers one of its requests.
    pub(super) fn awaits(&self, from: NodeId, reply: &SequenceReply) -> bool {
        self.asked.get(&from).is_some_and(|(id, _)| *id == reply.id)
    }

    pub(super) fn on_reply(&mut self, cx: &mut Scope<'_>, from: NodeId, reply: SequenceReply) {
        self.asked.remove(&from);
        if reply.status == Status::Outvoted as i32 {
            let top = Version::from(reply.top.unwrap_or_default()).hlc;
            // A distant replica gets newer batches before the next ballot arrives, and would refuse
            // each ballot for as long as clients write. So that ballot leads by that time.
            let lead_us = cx.distance_ns(from) / 1_000 * 3 / 2;
            let top = top.max(Hlc::from_physical_us(top.physical_us() + lead_us));
            // A timestamp from a wrong clock would keep it from drawing any ballot.
            self.top = cx.observe(top).map_or(self.top, |()| top.max(self.top));
            return;
        }
        match Acceptor::decode_with_batch(reply.acceptor, reply.batch) {
            Ok(acceptor) if reply.status == Status::Ok as i32 => {
                self.promised.insert(from, acceptor);
            }
            _ => self.not_before_ns = cx.now.mono_ns + RETRY_NS,
        }
    }

    pub(super) fn on_peer_lost(&mut self, peer: NodeId) {
        self.asked.remove(&peer);
    }
}
