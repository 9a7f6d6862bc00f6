//! Step 1 of a read: asking the replicas.
//!
//! R replicas are asked, this node's own first and then the nearest. A further one is asked as soon
//! as one fails, and when one is slow (**hedging**; Dean and Barroso, *The Tail at Scale*, 2013).
//!
//! The other replicas send their record only if it differs from this node's
//! (conditional reads, in `net/batched.rs`).

use std::time::Duration;

use bytes::Bytes;
use mds_protocol::quorum::{ReadQuorum, ReplicaSet};
use mds_types::{NodeId, Record};

use super::{ReadOp, Step};
use crate::api::{Now, RequestError};
use crate::coordinator::{Pending, unavailable};
use crate::net::exchange::ReplicaRequest;
use crate::rings::Replicas;
use crate::slab::Deadlines;
use crate::{Core, Hooks};

/// The record whose fingerprint a read has sent, or its absence.
pub(super) enum Offered {
    /// It is the newest of the quorum, which has had no other answer than "same" since.
    Newest,
    Earlier(Option<Box<Record>>),
}

/// When reads ask a further replica, or try again.
pub(crate) struct Hedging {
    pub(crate) due: Deadlines,
    /// The smoothed latency of replica reads.
    mean_us: u64,
    /// The smoothed deviation from that mean.
    deviation_us: u64,
}

impl Hedging {
    /// Another node has answered a read that began at `started`. Its distance does not count.
    pub(crate) fn note_latency(&mut self, started: Now, now: Now, distance: Duration) {
        let latency_us = now.mono_ns.saturating_sub(started.mono_ns) / 1_000;
        let latency_us = latency_us.saturating_sub(distance.as_micros() as u64);
        let off_us = latency_us.abs_diff(self.mean_us);
        self.mean_us = (self.mean_us * 7 + latency_us) / 8;
        self.deviation_us = (self.deviation_us * 3 + off_us) / 4;
    }
}

impl Default for Hedging {
    fn default() -> Hedging {
        Hedging {
            due: Deadlines::default(),
            mean_us: 2_000,
            deviation_us: 1_000,
        }
    }
}

impl ReadOp {
    /// The next step of a read that lacks answers.
    pub(super) fn ask_or_wait(&self) -> Step {
        if self.quorum.to_ask(self.asked).is_empty() {
            Step::Wait
        } else {
            Step::Ask
        }
    }

    /// The replicas that have not been asked, and whose answers would count.
    fn spare(&self) -> ReplicaSet {
        let unasked = self.quorum.outstanding().without(self.asked);
        unasked.intersection(self.readable)
    }

    /// Its key, and the record for its conditional reads: the newest at the time of the first.
    pub(crate) fn offer(&mut self) -> (&Bytes, Option<&Record>) {
        let record = match self.offered.get_or_insert(Offered::Newest) {
            Offered::Newest => self.quorum.newest(),
            Offered::Earlier(record) => record.as_deref(),
        };
        (&self.key, record)
    }

    /// Keeps a copy of the offered record, because the next answer may replace it as the newest.
    pub(super) fn keep_offer(&mut self) {
        if let Some(Offered::Newest) = self.offered {
            let newest = self.quorum.newest().cloned();
            self.offered = Some(Offered::Earlier(newest.map(Box::new)));
        }
    }
}

impl Core {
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

    /// Asks one more replica. Returns whether there was one.
    pub(super) fn ask_another(&mut self, now: Now, id: u64) -> bool {
        while let Some(Pending::Read(op)) = self.pending.get(id) {
            let needed = op.quorum.to_ask(op.asked);
            let among = if needed.is_empty() {
                op.spare()
            } else {
                needed
            };
            let Some(index) = self.preferred(&op.replicas, among) else {
                return false;
            };
            if self.ask_replica(now, id, index, op.replicas.nodes()[index]) {
                return true;
            }
            if let Some(Pending::Read(op)) = self.pending.get_mut(id) {
                op.quorum.fail(index);
            }
        }
        false
    }

    /// Asks `node`, the replica with this index. False if the request could not be sent.
    fn ask_replica(&mut self, now: Now, id: u64, index: usize, node: NodeId) -> bool {
        let is_conditional = node != self.view.me && self.is_batched(id) && self.is_usable(node);
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return false;
        };
        op.asked = op.asked.union(ReplicaSet::from_iter([index]));
        if is_conditional {
            // It leaves at the end of the turn, with the fingerprint of the local record.
            self.conditional_reads.push((id, index));
            return true;
        }
        let request = ReplicaRequest::get(op.key.clone());
        let deadline_ns = op.deadline_ns;
        self.ask(now, node, id, request, deadline_ns)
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

    pub(crate) fn is_prompt(&self, node: NodeId) -> bool {
        !self.abilities.answers_late(node, self.view.me) && !self.disks.is_scarce(node)
    }

    /// Drops the answers of a read, which are out of date, and asks again, beginning with the
    /// replica `first`. The read gets a new id, so that replies still on their way are ignored.
    pub(super) fn read_again(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64, first: usize) {
        let Some(Pending::Read(mut op)) = self.pending.remove(id) else {
            return;
        };
        op.quorum = op.quorum.again();
        op.repairing = None;
        op.offered = None;
        op.times_read = op.times_read.saturating_add(1);
        op.exceptions.preempted_by = None;
        op.exceptions.is_tied = false;
        op.asked = ReplicaSet::from_iter([first]);
        let node = op.replicas.nodes()[first];
        let request = ReplicaRequest::get(op.key.clone());
        let deadline_ns = op.deadline_ns;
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

    // ---- hedging ------------------------------------------------------------------------------

    /// When the replicas that are asked now count as slow.
    pub(crate) fn hedge_at_ns(&self, now: Now, asked: impl Iterator<Item = NodeId>) -> u64 {
        let hedge_us = (self.hedging.mean_us + 4 * self.hedging.deviation_us)
            .clamp(self.config.hedge_us_min, self.config.hedge_us_max);
        now.mono_ns + hedge_us * 1_000 + self.answers_ns(asked)
    }

    /// Sets the timer for asking a further replica, if there is one.
    pub(super) fn schedule_hedge(&mut self, now: Now, id: u64) {
        if let Some(Pending::Read(op)) = self.pending.get(id)
            && !op.spare().is_empty()
        {
            let awaited = op.asked.intersection(op.quorum.outstanding());
            let awaited = awaited.iter().filter_map(|index| op.replicas.node(index));
            let due_ns = self.hedge_at_ns(now, awaited);
            self.hedging.due.insert(due_ns, id);
        }
    }

    /// A read has waited long enough: it asks a further replica, or all of them again if it has
    /// paused for a Paxos round.
    pub(crate) fn on_hedge_due(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        self.unshare_read(id);
        let Some(Pending::Read(op)) = self.pending.get_mut(id) else {
            return;
        };
        if let Some(first) = op.exceptions.preempted_by.take() {
            return self.read_again(hooks, now, id, first);
        }
        if op.repairing.is_none() && self.ask_another(now, id) {
            self.stats.hedges += 1;
            self.schedule_hedge(now, id);
        }
    }
}
