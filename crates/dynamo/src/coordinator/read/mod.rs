//! The coordinator of a read: ask, compare, repair.
//!
//! 1. [`ask`]: R replicas are asked for their record, and one more if a replica fails or is slow.
//! 2. [`compare`]: if their answers agree, the client gets that answer.
//! 3. [`repair`]: if not, the newest record is written back, and the client gets it once W replicas
//!    hold it.
//!
//! [`Core::begin_read`] begins a read, and [`Core::settle_read`] takes its next step after each
//! event. What Paxos rounds, sequencers, expiry and wrong clocks add to this is in [`exceptions`].
//!
//! "Absent" is an answer. An expired or deleted key is a record like any other here; only the
//! client sees it as absent.

mod ask;
mod compare;
mod exceptions;
mod repair;

use bytes::Bytes;
use mds_protocol::quorum::{ReadQuorum, ReplicaSet, Shortfall, check_quorum};
use mds_types::TopologyVersion;

use self::ask::Offered;
use self::exceptions::Exceptions;
use super::{OpKind, Pending, unavailable};
use crate::api::{Now, Outcome, RequestError, RequestOptions, Tag, check_key};
use crate::rings::{ReadDemand, Replicas};
use crate::wire::TracedOp;
use crate::{Core, Hooks};

pub(crate) use self::ask::Hedging;
pub(super) use self::exceptions::{has_expiry, is_internal};

/// A read in flight.
pub(crate) struct ReadOp {
    pub(crate) tag: Tag,
    key: Bytes,
    pub(crate) replicas: Replicas,
    /// The answers so far, and the newest record among them.
    quorum: ReadQuorum,
    /// W: replicas that must hold a repaired record before the client gets it.
    write_quorum: u8,
    /// The replicas whose answers count.
    readable: ReplicaSet,
    /// Replicas that were asked, by index.
    asked: ReplicaSet,
    /// What a replica has that answers "same"; see [`ReadOp::offer`].
    offered: Option<Offered>,
    /// Set while the newest record is being written back: replicas it was sent to and that have not
    /// failed. From then on the newest record is settled, and later answers are ignored.
    repairing: Option<ReplicaSet>,
    /// How often its replicas were asked.
    times_read: u8,
    /// What it answers has to be the newest of a majority.
    is_strict: bool,
    exceptions: Exceptions,
    /// The version of the rings that it goes by.
    pub(crate) ring: TopologyVersion,
    started: Now,
    pub(crate) deadline_ns: u64,
}

/// What a read does next.
enum Step {
    /// It waits for a reply or a timer.
    Wait,
    /// The replicas that were asked cannot decide it, so it asks another one.
    Ask,
    /// It writes the newest record back.
    Repair,
    /// Its client gets the newest record.
    Answer,
    /// Too few replicas can answer.
    Fail(Shortfall),
    /// Too few replicas can store the write-back.
    FailRepair(Shortfall),
    /// A Paxos round holds up its repair. It asks a further replica, if there is one.
    AskSpare,
    /// A flush of its database has deleted the newest record.
    AnswerFlushed,
}

impl Core {
    /// Coordinates a read. Its answer goes to [`Hooks::answer`].
    ///
    /// # Errors
    /// If it is refused at once. Nothing was sent then.
    pub fn begin_read(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        key: Bytes,
        options: &RequestOptions,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        self.check_read(now, &key, options)?;
        // The fast path gives the key back if the read needs a quorum of its own.
        let Err(key) = self.begin_shared_read(now, (key, options), (tag, deadline_ns)) else {
            return Ok(());
        };
        let mut op = self.new_read(now, key, options, tag, deadline_ns);
        self.admit_quorum(&op.replicas, op.readable, &mut op.quorum)?;
        let id = self.register_read(now, op);
        self.settle_read(hooks, now, id);
        self.schedule_hedge(now, id);
        Ok(())
    }

    /// Takes the steps that the state of a read calls for, until it has to wait or has ended.
    pub(super) fn settle_read(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        while let Some(Pending::Read(op)) = self.pending.get(id) {
            match op.next_step() {
                Step::Wait => return,
                Step::Ask => {
                    self.ask_another(now, id);
                }
                Step::Repair => self.begin_repair(hooks, now, id),
                Step::Answer => return self.answer_read(hooks, now, id),
                Step::Fail(short) => return self.end_read(hooks, now, id, Err(unavailable(short))),
                Step::FailRepair(short) => return self.on_repair_failed(hooks, now, id, short),
                Step::AskSpare => {
                    if !self.ask_another(now, id) {
                        return;
                    }
                }
                Step::AnswerFlushed => return self.answer_flushed(hooks, now, id),
            }
        }
    }

    /// Answers the client, and ends the operation.
    pub(crate) fn end_read(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        result: Result<Outcome, RequestError>,
    ) {
        if let Some(Pending::Read(op)) = self.pending.get(id) {
            let at = (id, self.time.own_wall_us);
            self.traces
                .note_answer(at, result.is_ok(), op.quorum.newest());
            self.traces.end(id);
            self.finish(hooks, now, op.started.mono_ns, OpKind::Get, op.tag, result);
            self.pending.discard(id);
        }
    }

    pub(crate) fn on_read_deadline(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let Some(Pending::Read(op)) = self.pending.get(id) else {
            return;
        };
        let short = if op.repairing.is_none() && op.exceptions.preempted_by.is_none() {
            op.quorum.shortfall()
        } else {
            op.quorum
                .repair_shortfall(op.write_quorum, ReplicaSet::EMPTY)
                .unwrap_or(op.quorum.shortfall())
        };
        let error = RequestError::TimedOut {
            needed: short.needed,
            got: short.got,
            of: short.of,
        };
        self.end_read(hooks, now, id, Err(error));
    }

    /// Refuses an invalid key, R, W or version token, and any read while this node is not ready.
    #[inline]
    fn check_read(
        &mut self,
        now: Now,
        key: &Bytes,
        options: &RequestOptions,
    ) -> Result<(), RequestError> {
        check_key(key)?;
        self.coordinating()?;
        let config = self.rings.config();
        let write_quorum = options.write_quorum.unwrap_or(config.w());
        let read_quorum = options.read_quorum.unwrap_or(config.r());
        for (name, quorum) in [("r", read_quorum), ("w", write_quorum)] {
            check_quorum(name, quorum, config.replicas)
                .map_err(|error| RequestError::BadRequest(error.to_string()))?;
        }
        if let Some(seen) = options.seen {
            self.observe_client(now, seen)?;
        }
        Ok(())
    }

    /// A read that has asked no replica yet.
    fn new_read(
        &self,
        now: Now,
        key: Bytes,
        options: &RequestOptions,
        tag: Tag,
        deadline_ns: u64,
    ) -> ReadOp {
        // The list includes replicas that are not read, because a write-back may go to them.
        let replicas = self.rings.write_replicas(self.partition_of(&key));
        let reading = ReadDemand {
            r: options.read_quorum,
            w: options.write_quorum,
            is_internal: is_internal(&key),
            has_token: options.seen.is_some(),
        };
        let shown_from = self.rings.rings().shown_after_write_back_from(self.epoch());
        let quorum = self.rings.read_quorum(&replicas, reading, shown_from);
        let quorum = quorum.at_time(now.wall_ms());
        let write_quorum = self.rings.write_back_count(&replicas, reading).unwrap_or(0);
        let readable = quorum.readable();
        ReadOp {
            tag,
            key,
            replicas,
            quorum,
            write_quorum,
            readable,
            asked: ReplicaSet::EMPTY,
            offered: None,
            repairing: None,
            times_read: 1,
            is_strict: self.config.has_paxos
                && self.rings.is_majority(|config| reading.r(config))
                && self.rings.is_majority(|config| reading.write_back(config)),
            exceptions: Exceptions::default(),
            ring: self.rings.version(),
            started: now,
            deadline_ns,
        }
    }

    /// Puts a read among the operations in flight, and returns its id.
    #[inline]
    fn register_read(&mut self, now: Now, op: ReadOp) -> u64 {
        let traced = self.traces.are_wanted(now).then(|| op.key.clone());
        let needed = op.quorum.needed();
        let replicas = op.replicas;
        let deadline_ns = op.deadline_ns;
        let id = self.pending.insert(Pending::Read(op));
        self.deadlines.insert(deadline_ns, id);
        if let Some(key) = traced {
            self.trace(now, id, (TracedOp::Get, &key), (needed, &replicas), None);
        }
        id
    }

    /// Turns a [shared read](super::shared_quorum) into an ordinary one. Other operations stay.
    pub(crate) fn unshare_read(&mut self, id: u64) {
        let Some(Pending::SharedRead(read)) = self.pending.get_mut(id) else {
            return;
        };
        let key = std::mem::take(&mut read.key);
        let own = read.own.take();
        let peer_index = read.peer.map(|(index, _)| index);
        let started = read.started;
        let tag = read.tag;
        let deadline_ns = read.deadline_ns;
        let mut op = self.new_read(started, key, &RequestOptions::default(), tag, deadline_ns);
        let own_index = op.replicas.index_of(self.view.me);
        op.asked = own_index.into_iter().chain(peer_index).collect();
        if let Some((index, own)) = own_index.zip(own) {
            op.quorum.answer_settled(index, own.record, own.settled);
            op.exceptions.note_flush(own.flushed);
            op.offered = Some(Offered::Newest);
        }
        self.deadlines.insert(op.deadline_ns, id);
        if let Some(pending) = self.pending.get_mut(id) {
            *pending = Pending::Read(op);
        }
    }
}
