//! The coordinator: it takes a client's request, asks the replicas, and counts their answers.
//!
//! - [`write`](mod@write), then [`write_acks`]: a write; [`retries`]: repeating one;
//!   [`large_writes`]: admission control; [`relay`]: its way to other regions;
//! - [`read`]: a read, which asks, compares and repairs; [`shared_quorum`]: its fast path;
//! - [`scan`], [`listing`] and [`cursors`]: pages of a partition; [`merge`]: their k-way merge;
//! - [`hints`]: hinted handoff;
//! - [`reply_memory`]: answers that do not fit into memory.
//!
//! Each operation in flight is an entry of one slab. This file routes events to those entries.

pub mod cursors;
pub mod hints;
pub mod large_writes;
mod listing;
pub mod merge;
pub(crate) mod read;
pub(crate) mod relay;
mod reply_memory;
pub mod retries;
mod scan;
pub(crate) mod shared_quorum;
pub mod write;
mod write_acks;

use mds_protocol::quorum::Shortfall;
use mds_types::NodeId;

use crate::api::{Now, Outcome, RequestError, Tag};
use crate::net::exchange::ReplicaReply;
use crate::observe::ability::RECHECK_NS;
use crate::observe::poll::{PollAnswer, PollOp};
use crate::wire::Status;
use crate::{Core, Hooks};

pub use write_acks::is_concurrent;

pub use crate::observe::stats::OpKind;

/// Set in the ids of requests that are not the coordinator's. Their replies go to
/// [`Hooks::on_reply`]. It is the top bit of a slab's index, which no slab reaches.
pub const FOREIGN_ID_BIT: u64 = 1 << 31;

/// Whether an id has the [`FOREIGN_ID_BIT`].
pub fn is_foreign_id(id: u64) -> bool {
    id & FOREIGN_ID_BIT != 0
}

/// The first pause of an operation that a Paxos round has preempted.
pub const BACKOFF_NS_MIN: u64 = 500_000;

const BACKOFF_NS_MAX: u64 = 50_000_000;

/// The longest pause after so many earlier ones.
pub fn backoff_ns_max(backoffs: u32) -> u64 {
    (BACKOFF_NS_MIN << backoffs.min(16)).min(BACKOFF_NS_MAX)
}

/// The error for a quorum that cannot be met.
pub fn unavailable(short: Shortfall) -> RequestError {
    RequestError::Unavailable {
        needed: short.needed,
        got: short.got,
        of: short.of,
    }
}

/// An operation in flight. Anti-entropy keeps its own.
pub(crate) enum Pending {
    Write(write_acks::WriteOp),
    Read(read::ReadOp),
    SharedRead(shared_quorum::SharedRead),
    Scan(scan::ScanOp),
    HintDelivery(hints::Delivery),
    StatusPoll(Box<PollOp>),
}

impl Core {
    /// Refuses a request unless this node may coordinate it.
    #[inline]
    pub fn coordinating(&self) -> Result<(), RequestError> {
        match self.own_trouble() {
            Some(trouble) => Err(RequestError::NotReady(trouble.to_string())),
            None => Ok(()),
        }
    }

    /// Refuses a request if so many more bytes may not be in flight.
    #[inline]
    pub fn check_room(&self, bytes: usize) -> Result<(), RequestError> {
        match self.pending_bytes + bytes > self.config.pending_bytes_max {
            true => Err(self.config.too_many_bytes()),
            false => Ok(()),
        }
    }

    /// Counts how a request has ended, and answers its client.
    fn finish(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        started_ns: u64,
        kind: OpKind,
        tag: Tag,
        result: Result<Outcome, RequestError>,
    ) {
        self.stats.count(
            kind,
            now.mono_ns.saturating_sub(started_ns),
            result.as_ref().err(),
        );
        hooks.answer(tag, result);
    }

    /// An answer of a replica to one of this node's operations.
    pub(crate) fn on_reply(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        from: NodeId,
        id: u64,
        reply: ReplicaReply,
    ) {
        self.unshare_read(id);
        let Some(reply) = self.admit_reply(hooks, now, id, reply) else {
            return;
        };
        if is_foreign_id(id) {
            return hooks.on_reply(self, now, from, id, reply);
        }
        if self.traces.has(id) {
            self.trace_reply(id, from, &reply);
        }
        let op = self.pending.get_mut(id);
        if let Some(Pending::Write(op)) = &op {
            self.relays.note_answer(now, &op.routes, from);
        }
        match (op, reply) {
            (Some(Pending::Write(_)), ReplicaReply::Newer(top, never)) => {
                self.on_write_superseded(hooks, now, id, from, top, never);
            }
            (Some(Pending::Write(_)), ReplicaReply::Preempted(top, never)) => {
                self.on_write_rejected(hooks, now, id, from, top, never);
            }
            (Some(Pending::Read(_)), ReplicaReply::Newer(..)) => {
                self.on_repair_superseded(hooks, now, id, from);
            }
            (Some(_), ReplicaReply::Preempted(..)) => {
                self.on_reply(hooks, now, from, id, ReplicaReply::Put(Status::Outvoted));
            }
            // For a hint, a newer record is as good as the one that was sent.
            (Some(_), ReplicaReply::Newer(..)) => {
                self.on_reply(hooks, now, from, id, ReplicaReply::Put(Status::Ok));
            }
            (Some(Pending::Write(_)), ReplicaReply::Put(status)) => {
                self.on_write_reply(hooks, now, id, from, status);
            }
            (Some(Pending::Read(_)), ReplicaReply::Get(status, reading)) => {
                self.on_get_reply(hooks, now, id, from, status, reading);
            }
            (Some(Pending::Read(_)), ReplicaReply::Put(status)) => {
                self.on_repair_reply(hooks, now, id, from, status);
            }
            (Some(Pending::Scan(_)), ReplicaReply::Page(status, page)) => {
                self.on_page_reply(hooks, now, id, from, status, page);
            }
            (Some(Pending::Scan(_)), ReplicaReply::Count(status, count)) => {
                self.on_count_reply(hooks, now, id, from, status, count);
            }
            (Some(Pending::HintDelivery(_)), ReplicaReply::Put(status)) => {
                self.on_hint_reply(now, id, status);
            }
            (Some(Pending::StatusPoll(_)), ReplicaReply::Get(status, reading)) => {
                self.on_poll_answer(hooks, id, from, PollAnswer::Holding(status, reading));
            }
            // The operation has ended, or the answer is not one to its question.
            _ => {}
        }
    }

    /// A peer is unreachable. What waits for it fails now, not at its deadline.
    pub fn on_peer_lost(&mut self, hooks: &mut dyn Hooks, now: Now, peer: NodeId) {
        self.unshare_reads();
        let ids = self.pending.ids();
        hooks.on_peer_lost(self, now, peer);
        for id in ids {
            match self.pending.get_mut(id) {
                Some(Pending::Write(op)) => {
                    if let Some(index) = op.replicas.index_of(peer) {
                        self.bypass_relays(now, id, Some(peer));
                        self.on_write_failed(hooks, now, id, index, false);
                    }
                }
                Some(Pending::Read(op)) => {
                    if let Some(index) = op.replicas.index_of(peer) {
                        self.on_read_failed(hooks, now, id, index);
                    }
                }
                Some(Pending::Scan(op)) => {
                    if let Some(index) = op.replicas.index_of(peer) {
                        self.on_scan_failed(hooks, now, id, index);
                    }
                }
                Some(Pending::HintDelivery(op)) if op.target == peer => {
                    self.on_delivery_failed(now, id);
                }
                Some(Pending::StatusPoll(_)) => {
                    self.on_poll_answer(hooks, id, peer, PollAnswer::Lost)
                }
                Some(Pending::HintDelivery(_) | Pending::SharedRead(_)) | None => {}
            }
        }
        let (sync, mut cx) = self.anti_entropy(hooks, now);
        sync.on_peer_lost(&mut cx, peer);
    }

    /// Handles the hedges and the deadlines that are due.
    pub fn expire_operations(&mut self, hooks: &mut dyn Hooks, now: Now) {
        while let Some(id) = self.hedging.due.pop_due(now.mono_ns) {
            self.bypass_relays(now, id, None);
            self.on_hedge_due(hooks, now, id);
        }
        while let Some(id) = self.deadlines.pop_due(now.mono_ns) {
            match self.is_in_grace(now, id) {
                true => self.deadlines.insert(now.mono_ns + RECHECK_NS, id),
                false => self.on_deadline(hooks, now, id),
            }
        }
    }

    fn on_deadline(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        match self.pending.get_mut(id) {
            Some(Pending::Write(_)) => self.on_write_deadline(hooks, now, id),
            Some(Pending::Read(_)) => self.on_read_deadline(hooks, now, id),
            Some(Pending::Scan(_)) => self.on_scan_deadline(hooks, now, id),
            Some(Pending::HintDelivery(_)) => self.on_delivery_failed(now, id),
            Some(Pending::StatusPoll(_)) => self.end_poll(hooks, id),
            Some(Pending::SharedRead(_)) | None => {}
        }
    }

    /// The number of operations in flight.
    #[inline]
    pub fn operations(&self) -> usize {
        self.pending.len()
    }

    /// The requests whose clients still wait, and the merges that the store has not answered.
    pub fn unanswered(&self) -> usize {
        let is_waited_for = |op: &&Pending| match op {
            Pending::Write(op) => !op.is_answered(),
            Pending::Read(_) | Pending::SharedRead(_) | Pending::Scan(_) => true,
            Pending::HintDelivery(_) | Pending::StatusPoll(_) => false,
        };
        self.pending.values().filter(is_waited_for).count()
            + self.large_writes.waiting_count()
            + self.store.merges_unanswered()
    }

    /// Ends all operations in flight, because the node shuts down.
    pub fn abandon_operations(&mut self, hooks: &mut dyn Hooks, now: Now, error: &RequestError) {
        self.unshare_reads();
        let ids = self.pending.ids();
        hooks.abandon(self, now, error);
        for id in ids {
            match self.pending.get_mut(id) {
                Some(Pending::Write(_)) => self.stop_waiting(hooks, now, id),
                Some(Pending::Read(_)) => self.end_read(hooks, now, id, Err(error.clone())),
                Some(Pending::Scan(_)) => self.end_scan(hooks, now, id, Err(error.clone())),
                Some(Pending::HintDelivery(_)) => self.on_delivery_failed(now, id),
                Some(Pending::StatusPoll(_)) => self.end_poll(hooks, id),
                Some(Pending::SharedRead(_)) | None => {}
            }
        }
        self.sync.abandon();
    }
}
