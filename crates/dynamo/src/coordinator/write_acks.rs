//! A write that was sent: counting its acknowledgements, answering its client, keeping hints.
//!
//! The client is answered as soon as the result is certain. The operation stays until the last
//! replica has answered or failed, because those that failed get a [hint](super::hints).
//!
//! | Result | What the client may conclude |
//! |---|---|
//! | Written | The record is durable on W replicas. |
//! | Unavailable, not ready | Every replica has refused it, so nothing was done. |
//! | Unknown | Fewer than W have acknowledged it. It may become visible at any time, or never. |
//!
//! A replica *rejects* a write if it has promised a higher ballot to a Paxos round. It also rejects
//! a [strict](super::write::Admitted::is_strict) write if it has a newer record, and any other
//! write if that record is the result of a round. A write that misses its quorum for these reasons
//! goes to [`Hooks::take_write`].

use mds_protocol::quorum::{InDoubt, Outcome as Quorum, ReplicaSet, Shortfall, WriteQuorum};
use mds_types::{Hlc, NodeId, Record, StampKind, TopologyVersion, planted};

use super::Pending;
use super::hints::keep_hint;
use super::retries::fingerprint;
use super::write::{WriteClient, Writer};
use crate::api::{Now, Outcome, RequestError, Stamp};
use crate::hooks::{EndedWrite, RejectedWrite};
use crate::rings::Replicas;
use crate::wire::Status;
use crate::{Core, Hooks};

/// A replica that is slow with a large value gets this much longer before a hint is kept for it.
/// Storing the value again, and sending it again, would make the replica slower still.
const LAG_GRACE_NS: u64 = 10_000_000_000;

/// A record counts as concurrent with a write if its timestamp is at most this far ahead.
const CLOCKS_APART_US_MAX: u64 = 1_000_000;

const CLOCK_BEHIND: &str = "the key holds a value with a timestamp ahead of this node's clock: \
     nothing was done; send the write again";

const EPOCH_CLOSED: &str = "this node is behind: it assigned the write to an epoch that is already \
     closed. Nothing was done: send the write again";

/// A write in flight.
pub(crate) struct WriteOp {
    pub(crate) writer: Writer,
    pub(super) record: Record,
    pub(crate) replicas: Replicas,
    pub(super) quorum: WriteQuorum,
    pub(super) state: WriteState,
    pub(super) refusals: Refusals,
    /// The replicas that so far get it only through a [relay](super::relay).
    pub(super) routes: Vec<super::relay::Route>,
    /// False for a retry.
    pub(super) is_new: bool,
    pub(super) is_strict: bool,
    /// The request's own W.
    pub(super) asked_w: Option<mds_types::Quorum>,
    /// The version of the rings that its replicas come from.
    pub(crate) ring: TopologyVersion,
    pub(super) started_ns: u64,
    pub(crate) deadline_ns: u64,
    /// Its share of the window for large writes.
    pub(super) window_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteState {
    /// The client waits.
    Waiting,
    /// The client has its answer, and some replicas have not answered yet.
    Answered,
    /// A Paxos round decides the write and answers the client.
    InRound,
}

/// What becomes of a write that replicas have rejected, so that it cannot meet its quorum.
enum Rejected {
    /// A majority has stored it, and this many replicas have it or a newer record.
    Chosen {
        acked: u8,
    },
    /// A majority may still store it. The remaining answers say so, or help a round to prove that
    /// it is lost.
    AwaitsReplicas,
    NeedsRound,
}

/// What is known about the replicas that have not acknowledged a write.
#[derive(Default)]
pub(super) struct Refusals {
    /// One of them may have stored it all the same.
    may_be_applied: bool,
    /// One of them has rejected it.
    is_rejected: bool,
    /// One of them has closed its epoch.
    is_epoch_closed: bool,
    /// One of them has a record from a clock that is ahead of this node's.
    is_clock_behind: bool,
    /// Those that have certainly never stored it.
    never_stored: ReplicaSet,
    /// Those that have a newer record, and so need no hint.
    have_newer: ReplicaSet,
    /// Those that may get two copies of it.
    sent_twice: ReplicaSet,
}

/// Whether a newer record was stamped at about this time. It may then be ordered after a write that
/// it has superseded.
pub fn is_concurrent(newer: Hlc, now_us: u64) -> bool {
    let ahead_us = newer.physical_us().saturating_sub(now_us);
    ahead_us <= CLOCKS_APART_US_MAX || planted!(WrongClockBelieved)
}

fn add(set: &mut ReplicaSet, index: usize) {
    *set = set.union(ReplicaSet::from_iter([index]));
}

impl WriteOp {
    pub(crate) fn is_answered(&self) -> bool {
        self.state != WriteState::Waiting
    }

    /// Counts the acknowledgement of the replica `from`. A relay acknowledges only its own copy.
    #[inline]
    fn count_ack(&mut self, index: usize, from: NodeId) {
        self.quorum.ack(index);
        planted!(RelayAcksForAll => {
            let routes = self.routes.iter().filter(|route| route.relay == from);
            for behind in routes.filter_map(|route| self.replicas.index_of(route.replica)) {
                self.quorum.ack(behind);
            }
        });
    }

    /// These replicas get a second copy. They may store one copy and refuse the other.
    pub(super) fn note_sent_twice(&mut self, replicas: ReplicaSet) {
        self.refusals.sent_twice = self.refusals.sent_twice.union(replicas);
        self.refusals.may_be_applied |= !replicas.is_empty();
    }

    /// Whether a Paxos round can decide it. For a retry it cannot: no replica can prove that it has
    /// never stored the first attempt.
    fn suits_round(&self) -> bool {
        self.refusals.is_rejected && self.is_new && !self.is_answered()
    }

    /// Whether no replica that has answered can have stored it.
    fn is_undone(&self) -> bool {
        self.quorum.acked_count() == 0 && (!self.refusals.may_be_applied || planted!(ClaimsUndone))
    }

    /// Why the replicas refuse its version, if they would accept a new one.
    fn stale_version(&self) -> Option<&'static str> {
        if self.refusals.is_epoch_closed {
            Some(EPOCH_CLOSED)
        } else {
            self.refusals.is_clock_behind.then_some(CLOCK_BEHIND)
        }
    }

    /// The error of a write that cannot reach its quorum. `None` while the remaining replicas
    /// decide between "nothing was done" and "unknown".
    fn error(&self) -> Option<RequestError> {
        let Shortfall {
            needed, got, of, ..
        } = self.quorum.shortfall();
        if !self.is_undone() {
            let record = &self.record;
            let stamp = Stamp {
                version: record.version,
                epoch: record.epoch,
                content: fingerprint(&record.key, record.value(), record.expires_at_ms),
            };
            return Some(RequestError::Unknown {
                needed,
                got,
                of,
                stamp,
            });
        }
        self.quorum
            .outstanding()
            .is_empty()
            .then(|| match self.stale_version() {
                Some(why) => RequestError::NotReady(why.to_owned()),
                None => RequestError::Unavailable { needed, got: 0, of },
            })
    }
}

impl Core {
    /// A replica has answered.
    pub(super) fn on_write_reply(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        from: NodeId,
        status: Status,
    ) {
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Some(index) = op.replicas.index_of(from) else {
            return;
        };
        if status == Status::Ok {
            op.count_ack(index, from);
            return self.settle_write(hooks, now, id);
        }
        if status == Status::EpochClosed {
            op.refusals.is_epoch_closed = true;
            self.readiness.heard_closed(from, op.record.epoch);
        }
        self.on_write_failed(hooks, now, id, index, status.is_definite_refusal());
    }

    /// Answers the client once the quorum is decided, and ends the operation after the last reply.
    pub(super) fn settle_write(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let Some(Pending::Write(op)) = self.pending.get(id) else {
            return;
        };
        let is_over = op.quorum.outstanding().is_empty();
        if !op.is_answered() {
            match op.quorum.outcome() {
                Quorum::Pending => {}
                Quorum::Met => {
                    let version = op.record.version;
                    let acked = op.quorum.acked_count();
                    self.answer_write(hooks, now, id, Ok(Outcome::Written { version, acked }));
                }
                Quorum::Impossible { .. } if op.suits_round() => match self.judge_rejected(op) {
                    Rejected::Chosen { acked } => {
                        let version = op.record.version;
                        self.answer_write(hooks, now, id, Ok(Outcome::Written { version, acked }));
                    }
                    Rejected::AwaitsReplicas => {}
                    Rejected::NeedsRound => {
                        self.hand_to_round(hooks, now, id);
                        return self.settle_write(hooks, now, id);
                    }
                },
                Quorum::Impossible { .. } => {
                    if let Some(error) = op.error() {
                        self.answer_write(hooks, now, id, Err(error));
                    }
                }
            }
        }
        if is_over {
            self.end_write(id);
        }
    }

    /// If W is a majority, the write always needs a round. With another W, the quorum becomes
    /// impossible before it is known what a majority says.
    fn judge_rejected(&self, op: &WriteOp) -> Rejected {
        if op.ring != self.rings.version() {
            return Rejected::NeedsRound;
        }
        let majority = self.rings.round_needs(&op.replicas);
        let stored = op.quorum.acked();
        let stored_or_newer = stored.union(op.refusals.have_newer);
        let write_quorum = self.rings.write_needs(&op.replicas, op.asked_w);
        if op.is_strict && majority.are_met_by(stored) && write_quorum.are_met_by(stored_or_newer) {
            let acked = stored_or_newer.len();
            return Rejected::Chosen { acked };
        }
        let outstanding = op.quorum.outstanding();
        if !outstanding.is_empty() && majority.are_met_by(stored.union(outstanding)) {
            return Rejected::AwaitsReplicas;
        }
        Rejected::NeedsRound
    }

    fn answer_write(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        result: Result<Outcome, RequestError>,
    ) {
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        op.state = WriteState::Answered;
        let writer = op.writer;
        let is_ok = result.is_ok();
        let ended = EndedWrite {
            record: &op.record,
            tag: writer.tag(),
            is_first_success: is_ok && op.is_new,
        };
        hooks.on_write_end(now, ended, &self.view, &mut self.links);
        let bytes = std::mem::take(&mut op.window_bytes);
        if is_ok && bytes > 0 {
            let target_ns = self.config.latency_target_ns();
            (self.large_writes).acknowledge(bytes, op.started_ns, now.mono_ns, target_ns);
        } else {
            self.large_writes.release(bytes);
        }
        self.traces
            .note_answer((id, self.time.own_wall_us), is_ok, None);
        if !op.quorum.outstanding().is_empty() {
            (self.answered_writes).push(id, |earlier| self.pending.contains(earlier));
        }
        self.answer_writer(hooks, now, writer, result);
    }

    pub(crate) fn answer_writer(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        writer: Writer,
        result: Result<Outcome, RequestError>,
    ) {
        match writer {
            Writer::Client(client) => self.finish(
                hooks,
                now,
                client.started_ns,
                client.kind,
                client.tag,
                result,
            ),
            Writer::Peer { link, id, .. } => hooks.answer_peer(&mut self.links, link, id, result),
        }
    }

    /// The last replica has answered. Those that lack the record get a hint, if any may have it.
    fn end_write(&mut self, id: u64) {
        self.traces.end(id);
        let Some(Pending::Write(op)) = self.pending.get(id) else {
            return;
        };
        if let Writer::Client(WriteClient {
            request_id: Some(request_id),
            ..
        }) = op.writer
            && op.is_undone()
            && op.stale_version().is_some()
        {
            // A retry needs a new version.
            self.request_ids.forget(request_id);
        }
        if op.state != WriteState::InRound {
            self.pending_bytes = self.pending_bytes.saturating_sub(op.record.encoded_len());
            if op.quorum.acked_count() > 0 || op.refusals.may_be_applied {
                let lacking = op.quorum.unacked().without(op.refusals.have_newer);
                for node in lacking.iter().filter_map(|index| op.replicas.node(index)) {
                    keep_hint(&mut self.store, &mut self.stats, node, &op.record);
                }
            }
        }
        self.pending.discard(id);
    }

    // ---- replicas that do not store the write -------------------------------------------------

    /// The record could not be sent to the replica with this index.
    pub(super) fn on_write_unsent(&mut self, id: u64, index: usize) {
        if let Some(Pending::Write(op)) = self.pending.get_mut(id) {
            planted!(HintCounts => {
                self.store.keep_hint(op.replicas.nodes()[index], op.record.clone());
                op.quorum.ack(index);
            });
            add(&mut op.refusals.never_stored, index);
            op.quorum.fail(index);
        }
    }

    /// A replica has failed. Unless `is_definite`, it may have stored the record before.
    pub(super) fn on_write_failed(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        index: usize,
        is_definite: bool,
    ) {
        if let Some(Pending::Write(op)) = self.pending.get_mut(id)
            && op.quorum.outstanding().contains(index)
        {
            op.refusals.may_be_applied |= !is_definite;
            op.quorum.fail(index);
            self.settle_write(hooks, now, id);
        }
    }

    /// A replica has a newer record. That may have been written and read before this write began,
    /// so a strict write counts it as a rejection.
    ///
    /// For other writes the last writer wins, and the replica counts as an acknowledgement. But if
    /// its record lies in the future, the clocks disagree and no client would ever read this write.
    /// And the result of a round was computed without this write, so it does not stand for it.
    pub(super) fn on_write_superseded(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        from: NodeId,
        newer: Hlc,
        never: bool,
    ) {
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        let index = op.replicas.index_of(from);
        if op.is_strict && !planted!(NewerCounts) {
            if let Some(index) = index {
                add(&mut op.refusals.have_newer, index);
            }
            return self.on_write_rejected(hooks, now, id, from, newer, never);
        }
        let now_us = self.time.stamping_us(now);
        let _ = self.clock.observe(now_us, newer);
        if is_concurrent(newer, now_us) {
            let is_result = !newer.is(StampKind::PlainWrite);
            if is_result && op.is_new && !op.is_strict && !planted!(ResultSupersedesWeakWrite) {
                return self.on_write_rejected(hooks, now, id, from, newer, never);
            }
            return self.on_write_reply(hooks, now, id, from, Status::Ok);
        }
        op.refusals.is_clock_behind = true;
        if let Some(index) = index {
            self.on_write_failed(hooks, now, id, index, true);
        }
    }

    /// A replica rejects all versions below `top`. `never`: it has certainly never stored this one.
    pub(super) fn on_write_rejected(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        from: NodeId,
        top: Hlc,
        never: bool,
    ) {
        let _ = self.clock.observe(self.time.stamping_us(now), top);
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Some(index) = op.replicas.index_of(from) else {
            return;
        };
        op.refusals.is_rejected = true;
        if never && !op.refusals.sent_twice.contains(index) {
            add(&mut op.refusals.never_stored, index);
        }
        hooks.on_write_conflict(now, &op.record.key);
        self.on_write_failed(hooks, now, id, index, true);
    }

    fn hand_to_round(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        op.state = WriteState::InRound;
        // The round counts these bytes from now on.
        self.pending_bytes = self.pending_bytes.saturating_sub(op.record.encoded_len());
        (self.large_writes).release(std::mem::take(&mut op.window_bytes));
        let write = RejectedWrite {
            writer: op.writer,
            record: op.record.clone(),
            attempt: InDoubt {
                version: op.record.version,
                epoch: op.record.epoch,
                never: op.refusals.never_stored,
            },
            ring: op.ring,
            asked_w: self.rings.w_of_round(op.asked_w),
            is_local: self.rings.is_local_write(op.asked_w),
            deadline_ns: op.deadline_ns,
        };
        hooks.take_write(self, now, write);
    }

    // ---- replicas that are slow ---------------------------------------------------------------

    /// Stops waiting for impaired replicas if another one has rejected the write. A Paxos round
    /// among the others can decide it sooner.
    pub(crate) fn bypass_for_write(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        if let Some(Pending::Write(op)) = self.pending.get(id)
            && op.suits_round()
        {
            let w = op.asked_w.map_or(0, |w| self.rings.count_for(w));
            let needs = self.rings.result_needs(&op.replicas, w);
            for index in self.ranking().dispensable(&op.replicas, needs).iter() {
                self.on_write_failed(hooks, now, id, index, false);
            }
        }
    }

    pub(super) fn on_write_deadline(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        if let Some(Pending::Write(op)) = self.pending.get_mut(id)
            && op.is_answered()
            && op.record.encoded_len() >= super::large_writes::LARGE_VALUE_BYTES
            && now.mono_ns < op.deadline_ns + LAG_GRACE_NS
        {
            return self.deadlines.insert(op.deadline_ns + LAG_GRACE_NS, id);
        }
        self.stop_waiting(hooks, now, id);
    }

    /// Counts all replicas that have not answered as failed.
    pub(super) fn stop_waiting(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        for index in op.quorum.outstanding().iter() {
            op.refusals.may_be_applied = true;
            op.quorum.fail(index);
        }
        self.settle_write(hooks, now, id);
    }

    /// Makes room by ending the oldest write that only waits for slow replicas. They get hints
    /// instead. False if there is no such write.
    pub fn end_oldest_answered_write(&mut self, hooks: &mut dyn Hooks, now: Now) -> bool {
        let Some(id) = self.answered_writes.pop() else {
            return false;
        };
        self.stop_waiting(hooks, now, id);
        true
    }
}
