//! Step 2 of a read: comparing the answers.
//!
//! [`ReadQuorum`](mds_protocol::quorum::ReadQuorum) keeps the newest record, and which replicas
//! hold it. [`ReadOp::next_step`] concludes from that whether the client may get it.

use mds_protocol::quorum::{Outcome as Quorum, ReplicaSet};
use mds_types::{Hlc, NodeId, Record};

use super::ask::Offered;
use super::exceptions::{Expiry, has_expiry};
use super::{ReadOp, Step};
use crate::api::{Now, Outcome};
use crate::coordinator::Pending;
use crate::net::exchange::Reading;
use crate::wire::Status;
use crate::{Core, Hooks};

impl ReadOp {
    /// Decides what the read does next.
    pub(super) fn next_step(&self) -> Step {
        if let Some(step) = self.exceptional_step() {
            return step;
        }
        match self.quorum.outcome() {
            Quorum::Pending => self.ask_or_wait(),
            Quorum::Met if self.quorum.may_answer(self.write_quorum) => Step::Answer,
            Quorum::Met => self.repair_or_wait(),
            Quorum::Impossible { .. } => {
                Step::Fail(self.quorum.hopeless().unwrap_or(self.quorum.shortfall()))
            }
        }
    }
}

impl Core {
    /// A replica has answered with its record, or that it has none.
    pub(crate) fn on_get_reply(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        from: NodeId,
        status: Status,
        reading: Reading,
    ) {
        let is_undecided = reading.is_pending || reading.is_tied;
        if is_undecided && self.leave_to_sequencer(hooks, now, id) {
            return;
        }
        let time_us = self.time.stamping_us(now);
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Some(index) = op.replicas.index_of(from) else {
            return;
        };
        if status != Status::Ok || op.rejects(reading.record.as_ref(), &self.clock, time_us) {
            return self.on_read_failed(hooks, now, id, index);
        }
        if op.repairing.is_some() {
            return;
        }
        if let Some(record) = &reading.record
            && self.clock.observe(time_us, record.version.hlc).is_err()
        {
            // It is readable all the same: it was accepted when the clocks showed another time.
            self.stats.clock_skew_refusals += 1;
        }
        op.exceptions.is_tied |= reading.is_tied;
        op.keep_offer();
        op.quorum
            .answer_settled(index, reading.record, reading.settled);
        self.on_counted(hooks, now, id, from, reading.flushed);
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
                let (_, offered) = op.offer();
                let record = offered.cloned();
                let reading = Reading { record, ..reading };
                self.on_get_reply(hooks, now, id, from, Status::Ok, reading);
            }
            (None, _) => {}
        }
    }

    /// An answer has been counted in the quorum.
    fn on_counted(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64, from: NodeId, flushed: Hlc) {
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        op.exceptions.note_flush(flushed);
        if from != self.view.me {
            let distance = self.links.round_trips().distance(from);
            self.hedging.note_latency(op.started, now, distance);
        }
        self.settle_read(hooks, now, id);
    }

    /// A replica has failed this read or its write-back: it could not be asked, refused, or was
    /// lost.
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

    /// Answers the client with the newest record.
    pub(super) fn answer_read(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let Some(Pending::Read(op)) = self.pending.get(id) else {
            return;
        };
        let has_stale_replicas = op.repairing.is_none() && !op.quorum.stale().is_empty();
        let result = match op.quorum.newest() {
            Some(newest) if has_expiry(hooks, newest) => {
                match self.judge_expiry(hooks, now, op.expiring(newest, now)) {
                    Expiry::Decided(result) => result,
                    Expiry::MayBeRenewed => return self.follow_renewals(hooks, now, id),
                }
            }
            newest => Ok(visible(newest, now)),
        };
        if has_stale_replicas && result.is_ok() {
            // Enough replicas hold it, so the client does not wait for the repair of the rest.
            self.begin_repair(hooks, now, id);
        }
        self.end_read(hooks, now, id, result);
    }
}

/// What a client sees of a record.
pub(super) fn visible(record: Option<&Record>, now: Now) -> Outcome {
    let value = record.and_then(|record| record.visible_value(now.wall_ms()).cloned());
    let live = record.filter(|_| value.is_some());
    Outcome::Read {
        version: record.map(|record| record.version),
        expires_at_ms: live.and_then(|record| record.expires_at_ms),
        collection: live.and_then(Record::collection),
        value,
    }
}
