//! Coordinating reads.
//!
//! R replicas are asked, this node's own first and then the nearest. A further one is asked as soon
//! as one fails, and when one is slow (**hedging**; Dean and Barroso, *The Tail at Scale*, 2013).
//! If the answers agree, the client hears them. If not, the newest is written back, and the client
//! hears it once W replicas are known to hold it (**blocking read repair**), while the repair of
//! the rest goes on behind the reply.
//!
//! The other replicas send their record only if it differs from this node's
//! ([conditional reads](crate::net::batched)).
//!
//! A record from the future (a wrong clock has stamped it) that too few replicas hold, and the
//! others refuse, was never acknowledged. The read ignores it, so that one such replica cannot stop
//! reads.
//!
//! A replica that has promised a ballot to a Paxos round rejects a write-back. The read pauses and
//! asks again. If that round does not end, the read has it finished by a new one.
//!
//! A read of a key that a pending batch writes goes to the sequencer, which
//! alone knows whether the batch is committed. So does a read that finds a record from before a
//! flush, because the sequencer replaces that with a tombstone, whose version `WATCH` can rely on.
//!
//! If one replica has a record and another has settled its epoch without it, the remaining replicas
//! decide ([`AbsenceRule`](mds_protocol::quorum::AbsenceRule)).
//!
//! A key that has only just expired may be renewed by a command that began in time and is still
//! running. So the read goes to the sequencer, or waits for a Paxos round on the key and is
//! repeated. Either way it follows that command.
//!
//! "Absent" is an answer. An expired or deleted key is a record like any other here; only the
//! client sees it as absent.

use std::time::Duration;

use bytes::Bytes;
use mds_protocol::quorum::{Outcome as Quorum, ReadQuorum, ReplicaSet, check_quorum};
use mds_protocol::sequence::is_flushed;
use mds_types::{FeatureLevel, Hlc, NodeId, Record, TopologyVersion, Version, planted};

use super::{OpKind, Pending, backoff_ns_max, unavailable};
use crate::api::{Now, Outcome, RequestError, RequestOptions, Tag, check_key};
use crate::hooks::UndecidedRead;
use crate::loading::{before_any_expiry, is_loading};
use crate::net::exchange::{Encoded, Reading, ReplicaRequest};
use crate::rings::{ReadDemand, Replicas};
use crate::slab::Deadlines;
use crate::wire::{Purpose, Status, TracedOp};
use crate::{Core, Hooks};

/// A read asks its replicas so often, at most, if what they answered turns out to be out of date.
/// Each time a replica has settled more than it had, so that once again is enough, nearly always.
const TIMES_READ_MAX: u8 = 4;

/// The pauses of a read that has met a Paxos round grow no more after so many.
const BACKOFFS_MAX: u8 = 5;

/// A read that finds a Paxos round on several keys undecided so often ends it.
const INTENT_BACKOFFS_MAX: u8 = 4;

/// If promises keep the same record out for so long, their round counts as abandoned. A round of
/// distant nodes has its two round trips more.
const KEPT_OUT_NS_MAX: u64 = 100_000_000;

/// A read in flight.
pub(crate) struct ReadOp {
    pub(crate) tag: Tag,
    key: Bytes,
    pub(crate) replicas: Replicas,
    quorum: ReadQuorum,
    /// W: replicas that must hold a repaired record before the client hears it.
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
    /// A replica that keeps the newest record out because of a Paxos round: it is asked again in a
    /// moment.
    preempted_by: Option<usize>,
    /// The record that promises have kept out last, and since when.
    kept_out: Option<(Version, u64)>,
    /// A replica that refused the newest record because it lies in the future.
    refused_future: Option<usize>,
    /// A replica is not certain that what it has shown is decided.
    is_tied: bool,
    /// The last flush of its database that one of its replicas knows of.
    flushed: Hlc,
    /// From then on, who shows something from the future counts as failed.
    passes_future_over: bool,
    /// What it answers has to be the newest of a majority.
    is_strict: bool,
    renewals: Renewals,
    /// The version of the rings that it goes by.
    pub(crate) ring: TopologyVersion,
    started: Now,
    pub(crate) deadline_ns: u64,
}

/// Whether a read has waited for the commands that may renew its expired key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Renewals {
    Unchecked,
    /// It waits for a Paxos round that it has asked for at this time.
    Awaited(Now),
    /// All that began before this time have ended, so the read judges expiry by it.
    Ended(Now),
}

/// The record whose fingerprint a read has sent, or its absence.
enum Offered {
    /// It is the newest of the quorum, which has had no other answer than "same" since.
    Newest,
    Earlier(Option<Box<Record>>),
}

impl ReadOp {
    /// Its key, and the record for its conditional reads: the newest at the time of the first.
    pub(crate) fn offer(&mut self) -> (&Bytes, Option<&Record>) {
        let record = match self.offered.get_or_insert(Offered::Newest) {
            Offered::Newest => self.quorum.newest(),
            Offered::Earlier(record) => record.as_deref(),
        };
        (&self.key, record)
    }

    /// Its newest record was kept out. For how long that same one has been, nanoseconds.
    fn note_kept_out(&mut self, now: Now) -> u64 {
        let newest = self.quorum.newest().map(|record| record.version);
        if self.kept_out.map(|(version, _)| version) != newest {
            self.kept_out = newest.map(|version| (version, now.mono_ns));
        }
        self.kept_out
            .map_or(0, |(_, since_ns)| now.mono_ns.saturating_sub(since_ns))
    }
}

/// When reads ask a further replica, or try again.
pub(crate) struct Hedging {
    pub(crate) due: Deadlines,
    /// Smoothed latency of replica reads and its deviation.
    latency_us: (u64, u64),
}

impl Hedging {
    /// Another node has answered a read that began at `started`. Its distance does not count.
    pub(super) fn note_latency(&mut self, started: Now, now: Now, distance: Duration) {
        let latency_us = now.mono_ns.saturating_sub(started.mono_ns) / 1_000;
        let latency_us = latency_us.saturating_sub(distance.as_micros() as u64);
        let (mean_us, deviation_us) = self.latency_us;
        let off_us = latency_us.abs_diff(mean_us);
        self.latency_us = (
            (mean_us * 7 + latency_us) / 8,
            (deviation_us * 3 + off_us) / 4,
        );
    }
}

impl Default for Hedging {
    fn default() -> Hedging {
        Hedging {
            due: Deadlines::default(),
            latency_us: (2_000, 1_000),
        }
    }
}

impl Core {
    /// Begins a read.
    ///
    /// # Errors
    /// When it is refused at once; else the answer comes through [`Hooks::answer`].
    pub fn begin_read(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        key: Bytes,
        options: &RequestOptions,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        check_key(&key)?;
        self.coordinating()?;
        let config = self.rings.config();
        let write_quorum = options.write_quorum.unwrap_or(config.w());
        let needed = options.read_quorum.unwrap_or(config.r());
        for (name, quorum) in [("r", needed), ("w", write_quorum)] {
            check_quorum(name, quorum, config.replicas)
                .map_err(|error| RequestError::BadRequest(error.to_string()))?;
        }
        if let Some(seen) = options.seen {
            self.observe_client(now, seen)?;
        }
        let Err(key) = self.begin_shared_read(now, (key, options), (tag, deadline_ns)) else {
            return Ok(());
        };
        let mut op = self.new_read(now, (key, options), (tag, deadline_ns));
        self.admit_quorum(&op.replicas, op.readable, &mut op.quorum)?;
        let traced = self.traces.are_wanted(now).then(|| op.key.clone());
        let (needed, replicas) = (op.quorum.needed(), op.replicas);
        let id = self.pending.insert(Pending::Read(op));
        self.deadlines.insert(deadline_ns, id);
        if let Some(key) = traced {
            self.trace(now, id, (TracedOp::Get, &key), (needed, &replicas), None);
        }
        self.settle_read(hooks, now, id);
        self.schedule_hedge(now, id);
        Ok(())
    }

    /// A read that has asked no replica yet.
    fn new_read(
        &self,
        now: Now,
        (key, options): (Bytes, &RequestOptions),
        (tag, deadline_ns): (Tag, u64),
    ) -> ReadOp {
        // What is read may have to be written back to replicas that are not read: they are on the
        // list.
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
            preempted_by: None,
            kept_out: None,
            refused_future: None,
            is_tied: false,
            flushed: Hlc(0),
            passes_future_over: false,
            is_strict: self.view.level >= FeatureLevel::VOTES
                && self.rings.is_majority(|config| reading.r(config))
                && self.rings.is_majority(|config| reading.write_back(config)),
            renewals: Renewals::Unchecked,
            ring: self.rings.version(),
            started: now,
            deadline_ns,
        }
    }

    /// Turns a [shared read](super::shared_quorum) into an ordinary one. Other operations stay.
    pub(crate) fn unshare_read(&mut self, id: u64) {
        let Some(Pending::SharedRead(read)) = self.pending.get_mut(id) else {
            return;
        };
        let (key, own, peer) = (std::mem::take(&mut read.key), read.own.take(), read.peer);
        let (started, client) = (read.started, (read.tag, read.deadline_ns));
        let mut op = self.new_read(started, (key, &RequestOptions::default()), client);
        let own_index = op.replicas.index_of(self.view.me);
        op.asked = own_index.into_iter().chain(peer.map(|it| it.0)).collect();
        if let Some((index, own)) = own_index.zip(own) {
            op.quorum.answer_settled(index, own.record, own.settled);
            op.flushed = planted!(FlushIgnored => Hlc(0), else own.flushed);
            op.offered = Some(Offered::Newest);
        }
        self.deadlines.insert(op.deadline_ns, id);
        if let Some(pending) = self.pending.get_mut(id) {
            *pending = Pending::Read(op);
        }
    }

    /// Takes out of a quorum the replicas that cannot be asked now.
    ///
    /// # Errors
    /// When too few can: nothing is sent.
    pub(crate) fn admit_quorum(
        &self,
        replicas: &Replicas,
        readable: ReplicaSet,
        quorum: &mut ReadQuorum,
    ) -> Result<(), RequestError> {
        for index in readable.iter() {
            if replicas
                .node(index)
                .is_none_or(|node| !self.is_usable(node))
            {
                quorum.fail(index);
            }
        }
        match quorum.hopeless() {
            Some(short) => Err(unavailable(short)),
            None => Ok(()),
        }
    }

    /// Which of these replicas to ask next: this node's own first, then the nearest, then in the
    /// order of the ring. Slow ones come last, and so do those that leave values to the others for
    /// lack of space.
    pub(crate) fn preferred(&self, replicas: &Replicas, among: ReplicaSet) -> Option<usize> {
        let own = replicas.index_of(self.view.me);
        let own = own.filter(|&index| among.contains(index));
        let in_order = || own.into_iter().chain(among.iter());
        let is_prompt = |index: &usize| self.is_prompt(replicas.nodes()[*index]);
        let prompt = self.nearest(replicas, in_order().filter(is_prompt));
        prompt.or_else(|| self.nearest(replicas, in_order()))
    }

    pub(super) fn is_prompt(&self, node: NodeId) -> bool {
        !self.abilities.answers_late(node, self.view.me) && !self.disks.is_scarce(node)
    }

    /// Asks one more replica, if there is one.
    fn ask_another(&mut self, now: Now, id: u64) -> bool {
        loop {
            let Some(Pending::Read(op)) = self.pending.get(id) else {
                return false;
            };
            let needed = op.quorum.to_ask(op.asked);
            let unasked = op.quorum.outstanding().without(op.asked);
            let spare = unasked.intersection(op.readable);
            let among = if needed.is_empty() { spare } else { needed };
            let Some(index) = self.preferred(&op.replicas, among) else {
                return false;
            };
            let node = op.replicas.nodes()[index];
            let is_conditional =
                node != self.view.me && self.is_batched(id) && self.is_usable(node);
            let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
                return false;
            };
            op.asked = op.asked.union(ReplicaSet::from_iter([index]));
            if is_conditional {
                self.conditional_reads.push((id, index));
                return true;
            }
            let (request, deadline_ns) = (ReplicaRequest::get(op.key.clone()), op.deadline_ns);
            if self.ask(now, node, id, request, deadline_ns) {
                return true;
            }
            if let Some(Pending::Read(op)) = self.pending.get_mut(id) {
                op.quorum.fail(index);
            }
        }
    }

    /// When the replicas that are asked now count as slow.
    pub(super) fn hedge_at_ns(&self, now: Now, asked: impl Iterator<Item = NodeId>) -> u64 {
        let (latency_us, deviation_us) = self.hedging.latency_us;
        let hedge_us = (latency_us + 4 * deviation_us)
            .clamp(self.config.hedge_us_min, self.config.hedge_us_max);
        now.mono_ns + hedge_us * 1_000 + self.answers_ns(asked)
    }

    fn schedule_hedge(&mut self, now: Now, id: u64) {
        if let Some(Pending::Read(op)) = self.pending.get_mut(id)
            && !op
                .quorum
                .outstanding()
                .without(op.asked)
                .intersection(op.readable)
                .is_empty()
        {
            let (replicas, awaited) = (op.replicas, op.asked.intersection(op.quorum.outstanding()));
            let awaited = awaited.iter().filter_map(|index| replicas.node(index));
            self.hedging.due.insert(self.hedge_at_ns(now, awaited), id);
        }
    }

    /// A read has waited long enough: it asks a further replica.
    pub(crate) fn on_hedge_due(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        self.unshare_read(id);
        if let Some(Pending::Read(op)) = self.pending.get_mut(id)
            && let Some(first) = op.preempted_by.take()
        {
            return self.read_again(hooks, now, id, first);
        }
        let is_waiting = match self.pending.get_mut(id) {
            Some(Pending::Read(op)) => op.repairing.is_none(),
            _ => false,
        };
        if is_waiting && self.ask_another(now, id) {
            self.stats.hedges += 1;
            self.schedule_hedge(now, id);
        }
    }

    /// A replica's answer.
    pub(crate) fn on_get_reply(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        from: NodeId,
        status: Status,
        reading: Reading,
    ) {
        let Reading {
            record,
            settled,
            is_tied,
            is_pending,
            flushed,
        } = reading;
        if (is_pending || is_tied) && self.leave_to_sequencer(hooks, now, id, is_pending) {
            return;
        }
        let time_us = self.time.stamping_us(now);
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Some(index) = op.replicas.index_of(from) else {
            return;
        };
        let is_foreign = record.as_ref().is_some_and(|record| record.key != op.key);
        let is_future = |record: &Record| {
            let stamp = record.version.hlc;
            self.clock.check(time_us, stamp).is_err()
        };
        let is_unwelcome = (planted!(NotFoundIsFailure) && record.is_none())
            || (op.passes_future_over && record.as_ref().is_some_and(is_future));
        if status != Status::Ok || is_foreign || is_unwelcome {
            return self.on_read_failed(hooks, now, id, index);
        }
        if op.repairing.is_some() {
            return;
        }
        if let Some(record) = &record
            && self.clock.observe(time_us, record.version.hlc).is_err()
        {
            // Readable all the same: it was accepted when the clocks stood otherwise.
            self.stats.clock_skew_refusals += 1;
        }
        op.is_tied |= is_tied;
        if let Some(Offered::Newest) = op.offered {
            let newest = op.quorum.newest().cloned();
            op.offered = Some(Offered::Earlier(newest.map(Box::new)));
        }
        op.quorum.answer_settled(index, record, settled);
        self.on_counted(hooks, now, id, from, flushed);
    }

    /// A replica has the record of [`ReadOp::offer`]. `reading` has the rest of its answer.
    pub(crate) fn on_same_reply(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        from: NodeId,
        reading: Reading,
    ) {
        if self.end_shared_read(hooks, now, id, Some(from), reading.flushed) {
            return;
        }
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        match (&op.offered, op.replicas.index_of(from)) {
            // That record has passed the checks of an answer already.
            (Some(Offered::Newest), Some(index)) if op.repairing.is_none() => {
                op.quorum.answer_with_newest(index, reading.settled);
                self.on_counted(hooks, now, id, from, reading.flushed);
            }
            (Some(_), _) => {
                let record = op.offer().1.cloned();
                self.on_get_reply(
                    hooks,
                    now,
                    id,
                    from,
                    Status::Ok,
                    Reading { record, ..reading },
                );
            }
            (None, _) => {}
        }
    }

    /// An answer has been counted in the quorum.
    fn on_counted(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64, from: NodeId, flushed: Hlc) {
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        op.flushed = (op.flushed).max(planted!(FlushIgnored => Hlc(0), else flushed));
        if from != self.view.me {
            let distance = self.links.round_trips().distance(from);
            self.hedging.note_latency(op.started, now, distance);
        }
        self.settle_read(hooks, now, id);
    }

    /// A replica acknowledged (or refused) a write-back.
    pub(crate) fn on_repair_reply(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        from: NodeId,
        status: Status,
    ) {
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Some(index) = op.replicas.index_of(from) else {
            return;
        };
        if status == Status::Settled && op.times_read < TIMES_READ_MAX {
            return self.read_again(hooks, now, id, index);
        }
        if status == Status::Outvoted {
            // The round stores something newer within a moment, or proves that no read may see
            // this.
            if op.preempted_by.is_none() {
                op.preempted_by = Some(index);
                let pause_ns = backoff_ns_max(op.times_read.min(BACKOFFS_MAX).into());
                self.hedging.due.insert(now.mono_ns + pause_ns, id);
                let round_ns = 2 * self.links.round_trips().farthest().as_nanos() as u64;
                if op.note_kept_out(now) >= KEPT_OUT_NS_MAX + round_ns {
                    op.kept_out = None;
                    let key = op.key.clone();
                    hooks.finish_round(self, now, key);
                }
            }
            return;
        }
        if status == Status::ClockSkew {
            op.refused_future = Some(index);
        }
        if status != Status::Ok {
            return self.on_read_failed(hooks, now, id, index);
        }
        if let Some(version) = op.quorum.newest().map(|newest| newest.version) {
            op.quorum.repair_acked(index, version);
            self.settle_read(hooks, now, id);
        }
    }

    /// A replica has something newer than what a reader writes back. If too few hold exactly that,
    /// a later reader could find something older: so all replicas are asked again.
    pub(crate) fn on_repair_superseded(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        from: NodeId,
    ) {
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        if !op.is_strict || planted!(NewerCountsForRead) {
            return self.on_repair_reply(hooks, now, id, from, Status::Ok);
        }
        match op.replicas.index_of(from) {
            Some(first) if op.times_read < TIMES_READ_MAX => self.read_again(hooks, now, id, first),
            // The key is written all the time: a pause helps.
            _ => self.on_repair_reply(hooks, now, id, from, Status::Outvoted),
        }
    }

    /// A replica has settled the epoch of the newest record that was found, and has neither it nor
    /// anything newer: it was deleted or overwritten everywhere, and that was proved and forgotten
    /// meanwhile. So the answers are out of date, and all replicas are asked again, that replica
    /// first. Under another number, so that what is still on its way counts for nothing.
    fn read_again(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64, first: usize) {
        let Some(Pending::Read(mut op)) = self.pending.remove(id) else {
            return;
        };
        op.quorum = op.quorum.again();
        (op.repairing, op.offered) = (None, None);
        op.times_read = op.times_read.saturating_add(1);
        op.preempted_by = None;
        op.is_tied = false;
        op.asked = ReplicaSet::from_iter([first]);
        let node = op.replicas.nodes()[first];
        let (key, deadline_ns) = (op.key.clone(), op.deadline_ns);
        let request = ReplicaRequest::get(key);
        let before = id;
        let id = self.pending.insert(Pending::Read(op));
        self.traces.renumber(before, id);
        self.deadlines.insert(deadline_ns, id);
        if !self.ask(now, node, id, request, deadline_ns)
            && let Some(Pending::Read(op)) = self.pending.get_mut(id)
        {
            op.quorum.fail(first);
        }
        self.settle_read(hooks, now, id);
        self.schedule_hedge(now, id);
    }

    /// A replica failed this read: it could not be asked, refused, or was lost.
    pub(crate) fn on_read_failed(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        index: usize,
    ) {
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        match &mut op.repairing {
            Some(sent) => *sent = sent.without(ReplicaSet::from_iter([index])),
            None => {
                op.quorum.fail(index);
            }
        }
        self.settle_read(hooks, now, id);
    }

    pub(crate) fn on_read_deadline(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        let short = match op.repairing {
            None if op.preempted_by.is_none() => op.quorum.shortfall(),
            _ => {
                let short = op
                    .quorum
                    .repair_shortfall(op.write_quorum, ReplicaSet::EMPTY);
                short.unwrap_or(op.quorum.shortfall())
            }
        };
        let error = RequestError::TimedOut {
            needed: short.needed,
            got: short.got,
            of: short.of,
        };
        self.end_read(hooks, now, id, Err(error));
    }

    /// Does what the state of a read asks for: ask more replicas, repair, answer.
    pub(super) fn settle_read(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        loop {
            let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
                return;
            };
            match op.quorum.outcome() {
                _ if matches!(op.renewals, Renewals::Awaited(_)) => return,
                Quorum::Pending => {
                    if op.quorum.to_ask(op.asked).is_empty() {
                        return;
                    }
                    self.ask_another(now, id);
                }
                Quorum::Impossible { .. } => {
                    let short = op.quorum.hopeless().unwrap_or(op.quorum.shortfall());
                    return self.end_read(hooks, now, id, Err(unavailable(short)));
                }
                Quorum::Met if op.quorum.dispute().is_some() => {
                    if op.quorum.arbiters().is_empty() {
                        let error = unavailable(op.quorum.shortfall());
                        return self.end_read(hooks, now, id, Err(error));
                    }
                    if op.quorum.to_ask(op.asked).is_empty() {
                        return;
                    }
                    self.ask_another(now, id);
                }
                Quorum::Met
                    if op
                        .quorum
                        .newest()
                        .is_some_and(|it| is_flushed(it, op.flushed)) =>
                {
                    if !self.leave_to_sequencer(hooks, now, id, true) {
                        self.end_read(hooks, now, id, Ok(visible(None, now)));
                    }
                    return;
                }
                Quorum::Met if op.quorum.may_answer(op.write_quorum) => {
                    let is_stale = op.repairing.is_none() && !op.quorum.stale().is_empty();
                    let result = match op.quorum.newest() {
                        Some(newest) if has_expiry(hooks, newest) => {
                            let (started, newest) = (op.started, newest.clone());
                            let (at, is_final) = match op.renewals {
                                Renewals::Ended(at) => (at, true),
                                _ => (now, !op.is_strict),
                            };
                            let shown = self.show(hooks, (started, at), now, Some(&newest));
                            if shown.is_ok()
                                && !is_final
                                && hooks.may_be_renewed(self, now, &newest)
                            {
                                return self.follow_renewals(hooks, now, id);
                            }
                            shown
                        }
                        newest => Ok(visible(newest, now)),
                    };
                    if is_stale && result.is_ok() {
                        // Enough replicas hold it: the repair of the rest goes on behind the reply.
                        self.begin_repair(hooks, now, id);
                    }
                    return self.end_read(hooks, now, id, result);
                }
                // All replicas are asked again in a moment.
                Quorum::Met if op.preempted_by.is_some() => {
                    // Beside rounds without a pause, a lagging replica never agrees with another
                    // one. The remaining replicas may.
                    if op.repairing.is_some() || !self.ask_another(now, id) {
                        return;
                    }
                }
                Quorum::Met => match op.repairing {
                    None => self.begin_repair(hooks, now, id),
                    Some(sent) => {
                        // The quorum can still be met by those that have it and those still asked.
                        let short = op.quorum.repair_shortfall(op.write_quorum, sent);
                        let Some(short) = short else {
                            return;
                        };
                        if !op.passes_future_over
                            && let Some(first) = op.refused_future
                        {
                            op.passes_future_over = true;
                            return self.read_again(hooks, now, id, first);
                        }
                        // A replica that lags in a database takes no write-back of later batches.
                        if !self.leave_to_sequencer(hooks, now, id, false) {
                            self.end_read(hooks, now, id, Err(unavailable(short)));
                        }
                        return;
                    }
                },
            }
        }
    }

    /// Puts a read behind the commands that are running on its key.
    fn follow_renewals(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        if self.leave_to_sequencer(hooks, now, id, false) {
            return;
        }
        let Some(Pending::Read(mut op)) = self.pending.remove(id) else {
            return;
        };
        op.renewals = Renewals::Awaited(now);
        let (key, deadline_ns) = (op.key.clone(), op.deadline_ns);
        // Under another number, so that late answers of replicas count for nothing.
        let waiting = self.pending.insert(Pending::Read(op));
        self.traces.renumber(id, waiting);
        self.deadlines.insert(deadline_ns, waiting);
        hooks.await_commands(self, now, waiting, key, deadline_ns);
    }

    /// The round of [`Core::follow_renewals`] has ended. If it has failed, as on full disks, the
    /// read goes on too: a renewal would hardly have succeeded.
    pub fn on_renewals_ended(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        if let Some(Pending::Read(op)) = self.pending.get_mut(id)
            && let Renewals::Awaited(since) = op.renewals
        {
            op.renewals = Renewals::Ended(since);
            let (replicas, readable) = (op.replicas, op.readable);
            let first = self.preferred(&replicas, readable).unwrap_or_default();
            self.read_again(hooks, now, id, first);
        }
    }

    /// What a client whose read began at `started` sees of the current record at the time `at`.
    ///
    /// # Errors
    /// If that depends on the time, and this node cannot tell the time.
    pub fn show(
        &mut self,
        hooks: &mut dyn Hooks,
        (started, at): (Now, Now),
        now: Now,
        record: Option<&Record>,
    ) -> Result<Outcome, RequestError> {
        if let Some(record) = record.filter(|record| has_expiry(hooks, record)) {
            if is_loading(&self.view, &record.key) {
                return Ok(visible(Some(record), before_any_expiry(now)));
            }
            self.time.check_for_expiry(started, now, &self.links)?;
            if record.value().is_some() && record.visible_value(at.wall_ms()).is_none() {
                hooks.on_expired(&record.key);
            }
        }
        Ok(visible(record, at))
    }

    /// Leaves a read to the sequencer of its key's database, because a batch or a write intent
    /// concerns the key. False if there is none, or if a weak read could not reach it.
    fn leave_to_sequencer(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        is_pending: bool,
    ) -> bool {
        let Some(Pending::Read(op)) = self.pending.get(id) else {
            return false;
        };
        let nodes = op.replicas.nodes().iter().enumerate();
        let usable = nodes
            .filter(|(_, it)| self.is_usable(**it))
            .map(|(index, _)| index);
        let has_majority = self
            .rings
            .round_needs(&op.replicas)
            .are_met_by(usable.collect());
        if !op.is_strict && !has_majority {
            return false;
        }
        let read = UndecidedRead {
            key: op.key.clone(),
            tag: op.tag,
            started: op.started,
            deadline_ns: op.deadline_ns,
            is_pending,
        };
        let Some(taken) = hooks.take_read(self, now, read) else {
            return false;
        };
        match taken {
            Ok(()) => {
                self.pending.remove(id);
                self.traces.end(id);
            }
            Err(error) => self.end_read(hooks, now, id, Err(error)),
        }
        true
    }

    /// The answers differ: writes the newest back to each replica that is not known to have it.
    fn begin_repair(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let time_us = self.time.stamping_us(now);
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        // Half of what a Paxos round on several keys has stored must not spread by itself. The
        // round ends within a moment, or this read has it finished.
        if op.is_tied && !planted!(SideSpreadsTied) {
            let first = op.asked.iter().next().unwrap_or_default();
            op.preempted_by = Some(first);
            let pauses = op.times_read.min(BACKOFFS_MAX);
            let (is_stuck, key) = (pauses >= INTENT_BACKOFFS_MAX, op.key.clone());
            let pause_ns = backoff_ns_max(pauses.into());
            self.hedging.due.insert(now.mono_ns + pause_ns, id);
            if is_stuck {
                hooks.finish_round(self, now, key);
            }
            return;
        }
        op.repairing = Some(ReplicaSet::EMPTY);
        let Some(mut newest) = op.quorum.newest().cloned() else {
            return;
        };
        planted!(RepairRestamped => {
            newest.version.node = self.view.me;
            newest.version.hlc = self.clock.now(time_us).unwrap_or(newest.version.hlc);
        });
        let replicas = op.replicas;
        let targets = (op.quorum.repairable(op.write_quorum)).without(op.quorum.durable_on());
        let timeout_ms = (op.deadline_ns.saturating_sub(now.mono_ns) / 1_000_000) as u32;
        self.stats.disagreements += 1;
        let mut encoded = Encoded::new(&newest);
        let mut sent = ReplicaSet::EMPTY;
        for (index, &node) in replicas.nodes().iter().enumerate() {
            if targets.contains(index)
                && self.is_usable(node)
                && self.send_put(node, id, &mut encoded, Purpose::Repair, timeout_ms)
            {
                sent = sent.union(ReplicaSet::from_iter([index]));
                self.stats.repairs += 1;
            }
        }
        if let Some(Pending::Read(op)) = self.pending.get_mut(id) {
            op.repairing = Some(sent);
        }
    }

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
}

/// Whether a key belongs to a database, or is another one that only sequencers and Paxos rounds
/// write.
#[inline]
pub(super) fn is_internal(key: &[u8]) -> bool {
    key.starts_with(b"\0{")
}

/// Whether what a client sees of a record depends on the time.
pub(crate) fn has_expiry(hooks: &dyn Hooks, record: &Record) -> bool {
    record.expires_at_ms.is_some()
        || (record.collection().is_some() && hooks.has_expiring_parts(record))
}

/// What a client sees of a record.
fn visible(record: Option<&Record>, now: Now) -> Outcome {
    let value = record.and_then(|record| record.visible_value(now.wall_ms()).cloned());
    Outcome::Read {
        version: record.map(|record| record.version),
        expires_at_ms: record
            .filter(|_| value.is_some())
            .and_then(|record| record.expires_at_ms),
        collection: record
            .filter(|_| value.is_some())
            .and_then(Record::collection),
        value,
    }
}
