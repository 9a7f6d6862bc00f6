//! The exceptions to ask, compare and repair. A first reading can skip this file.
//!
//! **Collected tombstones.** If one replica has a record and another has settled its epoch without
//! it, the remaining replicas decide ([`AbsenceRule`](mds_protocol::quorum::AbsenceRule)).
//!
//! **Wrong clocks.** A record from the future that too few replicas hold, and the others refuse,
//! was never acknowledged. The read ignores it, so that one such replica cannot stop reads.
//!
//! **Paxos.** A replica that has promised a ballot to a Paxos round rejects a write-back. The read
//! pauses and asks again. If that round does not end, the read has it finished by a new one.
//!
//! **Sequencers and flushes.** A read of a key that a pending batch writes goes to the sequencer,
//! which alone knows whether the batch is committed. So does a read that finds a record from before
//! a flush, because the sequencer replaces that with a tombstone, whose version `WATCH` can rely
//! on.
//!
//! **Renewals.** A key that has only just expired may be renewed by a command that began in time
//! and is still running. So the read goes to the sequencer, or waits for a Paxos round on the key
//! and is repeated. Either way it follows that command.

use mds_protocol::quorum::{Outcome as Quorum, Shortfall};
use mds_protocol::sequence::is_flushed;
use mds_types::{Hlc, HlcClock, NodeId, Record, Version, planted};

use super::compare::visible;
use super::{ReadOp, Step};
use crate::api::{Now, Outcome, RequestError};
use crate::coordinator::{Pending, backoff_ns_max, unavailable};
use crate::hooks::UndecidedRead;
use crate::loading::{before_any_expiry, is_loading};
use crate::wire::Status;
use crate::{Core, Hooks};

/// A read asks its replicas this often, at most, if their answers turn out to be out of date. Each
/// time a replica has settled more than before, so one repetition is nearly always enough.
const TIMES_READ_MAX: u8 = 4;

/// The pauses of a read that has met a Paxos round grow no more after so many.
const BACKOFFS_MAX: u8 = 5;

/// A read that finds a Paxos round on several keys undecided so often ends it.
const INTENT_BACKOFFS_MAX: u8 = 4;

/// If promises keep the same record out for so long, their round counts as abandoned. A round of
/// distant nodes has its two round trips more.
const KEPT_OUT_NS_MAX: u64 = 100_000_000;

/// The state of a read that only the exceptions need.
#[derive(Default)]
pub(super) struct Exceptions {
    /// A replica that keeps the newest record out because of a Paxos round: it is asked again in a
    /// moment.
    pub(super) preempted_by: Option<usize>,
    /// The record that promises have kept out last, and since when.
    kept_out: Option<(Version, u64)>,
    /// A replica has answered with a record under a write intent, which may not be decided.
    pub(super) is_tied: bool,
    /// A replica that refused the newest record because it lies in the future.
    refused_future: Option<usize>,
    /// A replica that answers with a record from the future counts as failed.
    ignores_future: bool,
    /// The last flush of its database that one of its replicas knows of.
    flushed: Hlc,
    renewals: Renewals,
}

/// Whether a read has waited for the commands that may renew its expired key.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Renewals {
    #[default]
    Unchecked,
    /// It waits for a Paxos round that it has asked for at this time.
    Awaited(Now),
    /// All that began before this time have ended, so the read judges expiry by it.
    Ended(Now),
}

/// The newest record of a read, if it has an expiry.
pub(super) struct Expiring {
    record: Record,
    /// When the read began.
    started: Now,
    /// The time by which the expiry is judged.
    at: Now,
    /// The read does not wait for commands that may renew the key.
    is_final: bool,
}

/// What becomes of a read whose record has an expiry.
pub(super) enum Expiry {
    /// Its client gets this.
    Decided(Result<Outcome, RequestError>),
    /// The record has only just expired, and a running command may renew it.
    MayBeRenewed,
}

impl Exceptions {
    /// A replica knows of this flush of the key's database.
    pub(super) fn note_flush(&mut self, flushed: Hlc) {
        let flushed = planted!(FlushIgnored => Hlc(0), else flushed);
        self.flushed = self.flushed.max(flushed);
    }

    /// Whether the newest record may be a part of what a Paxos round on several keys has stored.
    /// Such a part must not spread by itself.
    pub(super) fn forbids_repair(&self) -> bool {
        self.is_tied && !planted!(SideSpreadsTied)
    }
}

impl ReadOp {
    /// The next step, if an exception decides it.
    pub(super) fn exceptional_step(&self) -> Option<Step> {
        if matches!(self.exceptions.renewals, Renewals::Awaited(_)) {
            return Some(Step::Wait);
        }
        if self.quorum.outcome() != Quorum::Met {
            return None;
        }
        if self.quorum.dispute().is_some() {
            if self.quorum.arbiters().is_empty() {
                return Some(Step::Fail(self.quorum.shortfall()));
            }
            return Some(self.ask_or_wait());
        }
        let newest = self.quorum.newest();
        if newest.is_some_and(|record| is_flushed(record, self.exceptions.flushed)) {
            return Some(Step::AnswerFlushed);
        }
        if self.exceptions.preempted_by.is_some() && !self.quorum.may_answer(self.write_quorum) {
            // All replicas are asked again in a moment. While rounds follow each other without a
            // pause, a lagging replica never agrees with another one, but the remaining ones may.
            if self.repairing.is_some() {
                return Some(Step::Wait);
            }
            return Some(Step::AskSpare);
        }
        None
    }

    /// Whether an answer counts as a failure of its replica: its record has another key, or is one
    /// from the future that the read ignores.
    pub(super) fn rejects(&self, record: Option<&Record>, clock: &HlcClock, time_us: u64) -> bool {
        let Some(record) = record else {
            return planted!(NotFoundIsFailure);
        };
        let is_future = || clock.check(time_us, record.version.hlc).is_err();
        record.key != self.key || (self.exceptions.ignores_future && is_future())
    }

    /// What [`Core::judge_expiry`] needs to know of this read and its newest record.
    pub(super) fn expiring(&self, newest: &Record, now: Now) -> Expiring {
        let renewals_ended = match self.exceptions.renewals {
            Renewals::Ended(at) => Some(at),
            Renewals::Unchecked | Renewals::Awaited(_) => None,
        };
        Expiring {
            record: newest.clone(),
            started: self.started,
            at: renewals_ended.unwrap_or(now),
            is_final: renewals_ended.is_some() || !self.is_strict,
        }
    }

    /// Its newest record was kept out. Returns for how long that same one has been, nanoseconds.
    fn note_kept_out(&mut self, now: Now) -> u64 {
        let newest = self.quorum.newest().map(|record| record.version);
        let kept_out = &mut self.exceptions.kept_out;
        if kept_out.map(|(version, _)| version) != newest {
            *kept_out = newest.map(|version| (version, now.mono_ns));
        }
        kept_out.map_or(0, |(_, since_ns)| now.mono_ns.saturating_sub(since_ns))
    }
}

impl Core {
    // ---- write-backs that are not stored ------------------------------------------------------

    /// The replica with this index has refused a write-back.
    pub(super) fn on_repair_refused(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        index: usize,
        status: Status,
    ) {
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        match status {
            // It has settled the record's epoch, and has neither the record nor a newer one. So the
            // record was deleted or overwritten everywhere, and the answers are out of date.
            Status::Settled if op.times_read < TIMES_READ_MAX => {
                self.read_again(hooks, now, id, index);
            }
            Status::Outvoted => self.await_round(hooks, now, id, index),
            Status::ClockSkew => {
                op.exceptions.refused_future = Some(index);
                self.on_read_failed(hooks, now, id, index);
            }
            _ => self.on_read_failed(hooks, now, id, index),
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
        let Some(Pending::Read(op)) = self.pending.get(id) else {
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

    /// Too few replicas can store the write-back. The read fails, unless it has another way.
    pub(super) fn on_repair_failed(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        short: Shortfall,
    ) {
        if let Some(Pending::Read(op)) = self.pending.get_mut(id)
            && !op.exceptions.ignores_future
            && let Some(first) = op.exceptions.refused_future
        {
            op.exceptions.ignores_future = true;
            return self.read_again(hooks, now, id, first);
        }
        // A replica that lags in a database takes no write-back of later batches.
        if !self.leave_to_sequencer(hooks, now, id) {
            self.end_read(hooks, now, id, Err(unavailable(short)));
        }
    }

    // ---- Paxos --------------------------------------------------------------------------------

    /// Pauses a read whose write-back the replica with this index has rejected for a promise. The
    /// round stores something newer within a moment, or proves that no read may see the record.
    fn await_round(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64, index: usize) {
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        if op.exceptions.preempted_by.is_some() {
            return;
        }
        op.exceptions.preempted_by = Some(index);
        let pause_ns = backoff_ns_max(op.times_read.min(BACKOFFS_MAX).into());
        self.hedging.due.insert(now.mono_ns + pause_ns, id);
        let round_ns = 2 * self.links.round_trips().farthest().as_nanos() as u64;
        if op.note_kept_out(now) >= KEPT_OUT_NS_MAX + round_ns {
            op.exceptions.kept_out = None;
            let key = op.key.clone();
            hooks.finish_round(self, now, key);
        }
    }

    /// Pauses a read that has found a write intent. Its round ends within a moment, or the read has
    /// it finished.
    pub(super) fn await_intent(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        let first = op.asked.iter().next().unwrap_or_default();
        op.exceptions.preempted_by = Some(first);
        let pauses = op.times_read.min(BACKOFFS_MAX);
        let pause_ns = backoff_ns_max(pauses.into());
        self.hedging.due.insert(now.mono_ns + pause_ns, id);
        if pauses >= INTENT_BACKOFFS_MAX {
            let key = op.key.clone();
            hooks.finish_round(self, now, key);
        }
    }

    // ---- sequencers and flushes ---------------------------------------------------------------

    /// Ends a read whose newest record is from before a flush.
    pub(super) fn answer_flushed(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        if !self.leave_to_sequencer(hooks, now, id) {
            self.end_read(hooks, now, id, Ok(visible(None, now)));
        }
    }

    /// Leaves a read to the sequencer of its key's database, because a batch or a write intent
    /// concerns the key. False if there is none, or if a weak read could not reach it.
    pub(super) fn leave_to_sequencer(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) -> bool {
        let Some(Pending::Read(op)) = self.pending.get(id) else {
            return false;
        };
        let nodes = op.replicas.nodes().iter().enumerate();
        let usable = nodes
            .filter(|(_, node)| self.is_usable(**node))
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

    // ---- expiry and renewals ------------------------------------------------------------------

    /// Decides what a client sees of a record with an expiry, unless it is too early for that.
    pub(super) fn judge_expiry(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        expiring: Expiring,
    ) -> Expiry {
        let record = &expiring.record;
        let shown = self.show(hooks, (expiring.started, expiring.at), now, Some(record));
        if shown.is_ok() && !expiring.is_final && hooks.may_be_renewed(self, now, record) {
            Expiry::MayBeRenewed
        } else {
            Expiry::Decided(shown)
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

    /// Puts a read behind the commands that are running on its key.
    pub(super) fn follow_renewals(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        if self.leave_to_sequencer(hooks, now, id) {
            return;
        }
        let Some(Pending::Read(mut op)) = self.pending.remove(id) else {
            return;
        };
        op.exceptions.renewals = Renewals::Awaited(now);
        let key = op.key.clone();
        let deadline_ns = op.deadline_ns;
        // It gets a new id, so that late answers of replicas are ignored.
        let waiting = self.pending.insert(Pending::Read(op));
        self.traces.renumber(id, waiting);
        self.deadlines.insert(deadline_ns, waiting);
        hooks.await_commands(self, now, waiting, key, deadline_ns);
    }

    /// The round of [`Core::follow_renewals`] has ended. If it has failed, as on full disks, the
    /// read goes on too: a renewal would hardly have succeeded.
    pub fn on_renewals_ended(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        if let Some(Pending::Read(op)) = self.pending.get_mut(id)
            && let Renewals::Awaited(since) = op.exceptions.renewals
        {
            op.exceptions.renewals = Renewals::Ended(since);
            let replicas = op.replicas;
            let readable = op.readable;
            let first = self.preferred(&replicas, readable).unwrap_or_default();
            self.read_again(hooks, now, id, first);
        }
    }
}

/// Whether a key belongs to a database, or is another one that only sequencers and Paxos rounds
/// write.
#[inline]
pub(crate) fn is_internal(key: &[u8]) -> bool {
    key.starts_with(b"\0{")
}

/// Whether what a client sees of a record depends on the time.
pub(crate) fn has_expiry(hooks: &dyn Hooks, record: &Record) -> bool {
    record.expires_at_ms.is_some()
        || (record.collection().is_some() && hooks.has_expiring_parts(record))
}
