//! Step 3 of a read: repairing the replicas that lack the newest record.
//!
//! The newest record is written back, and the client gets it once W replicas are known to hold it
//! (**blocking read repair**). Without that wait, a later read could ask other replicas and return
//! an older value. The repair of the remaining replicas goes on after the reply.

use mds_protocol::quorum::ReplicaSet;
use mds_types::{NodeId, Record, planted};

use super::{ReadOp, Step};
use crate::api::Now;
use crate::coordinator::Pending;
use crate::net::exchange::Encoded;
use crate::wire::{Purpose, Status};
use crate::{Core, Hooks};

impl ReadOp {
    /// The next step of a read whose newest record is on too few replicas.
    pub(super) fn repair_or_wait(&self) -> Step {
        let Some(sent) = self.repairing else {
            return Step::Repair;
        };
        match self.quorum.repair_shortfall(self.write_quorum, sent) {
            // Those that hold the record and those that may still acknowledge it are enough.
            None => Step::Wait,
            Some(short) => Step::FailRepair(short),
        }
    }
}

impl Core {
    /// Writes the newest record back to each replica that is not known to have it.
    pub(super) fn begin_repair(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        if op.exceptions.forbids_repair() {
            return self.await_intent(hooks, now, id);
        }
        op.repairing = Some(ReplicaSet::EMPTY);
        let replicas = op.replicas;
        let holders = op.quorum.durable_on();
        let targets = op.quorum.repairable(op.write_quorum).without(holders);
        let timeout_ms = (op.deadline_ns.saturating_sub(now.mono_ns) / 1_000_000) as u32;
        let Some(newest) = self.record_to_write_back(now, id) else {
            return;
        };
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

    /// A copy of the newest record. It keeps its version, so it never replaces a later write.
    fn record_to_write_back(&mut self, now: Now, id: u64) -> Option<Record> {
        let Some(Pending::Read(op)) = self.pending.get(id) else {
            return None;
        };
        let mut newest = op.quorum.newest().cloned()?;
        planted!(RepairRestamped => {
            let hlc = self.clock.now(self.time.stamping_us(now));
            newest.version.node = self.view.me;
            newest.version.hlc = hlc.unwrap_or(newest.version.hlc);
        });
        Some(newest)
    }

    /// A replica has acknowledged or refused a write-back.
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
        if status != Status::Ok {
            return self.on_repair_refused(hooks, now, id, index, status);
        }
        if let Some(version) = op.quorum.newest().map(|newest| newest.version) {
            op.quorum.repair_acked(index, version);
            self.settle_read(hooks, now, id);
        }
    }
}
