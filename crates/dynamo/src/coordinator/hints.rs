//! Hinted handoff: what a replica missed is kept by the coordinator and delivered on its return.
//!
//! Hints lie in the store's hint logs, bounded in bytes and age. Per target one batch at a time is
//! read, sent as ordinary writes, and dropped from the log once all of it is acknowledged; then the
//! next. That window of one batch is the throttle: a node that returns is not flooded. When a
//! delivery fails, the next waits, longer each time up to [`BACKOFF_NS_MAX`].
//!
//! Hints only shorten the time a replica is behind. They are never counted in a quorum, and nothing
//! relies on their arrival. Delivering one twice is harmless: merging is idempotent.
//!
//! A replica refuses hints of an epoch that it has closed. Pongs therefore tell it whether hints
//! are still to come, and it asks for early epochs only after the last one. Its own pongs name the
//! epoch that it has closed, and hints up to that epoch are dropped without being sent.

use std::collections::BTreeMap;

use mds_storage::hints::HintToken;
use mds_types::{NodeId, Record, planted};

use super::Pending;
use crate::Core;
use crate::api::Now;
use crate::net::exchange::ReplicaRequest;
use crate::observe::stats::CoreStats;
use crate::replica::outbox::Outbox;
use crate::wire::{Purpose, Status};

/// A first failed delivery is tried again after this long.
const BACKOFF_NS_MIN: u64 = 200_000_000;

/// No delivery waits longer than this for its next try, while its target can be reached.
pub(crate) const BACKOFF_NS_MAX: u64 = 10_000_000_000;

/// A batch has to be acknowledged within this time.
const DELIVERY_TIMEOUT_NS: u64 = 10_000_000_000;

/// Bytes of hints on their way to the store, at most; beyond, hints are dropped and counted, and
/// repair has to do.
pub const HINT_BACKLOG_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Who has hints waiting.
#[derive(Debug, Default)]
pub(crate) struct Hinting {
    targets: BTreeMap<NodeId, Target>,
}

#[derive(Debug, Default)]
struct Target {
    pending: u64,
    in_flight: bool,
    backoff_ns: u64,
    not_before_ns: u64,
    /// The wall time of its oldest hint: that of the first write of the latest batch that was read
    /// for it, or else the time at which its hints were first counted.
    oldest_ms: Option<u64>,
}

/// A batch of hints on its way.
pub(crate) struct Delivery {
    pub(crate) target: NodeId,
    token: HintToken,
    unacked: usize,
    count: u64,
    /// Hints that the target has refused for good, or would have.
    obsolete: u64,
}

impl Hinting {
    pub(crate) fn set_pending(&mut self, pending: Vec<(NodeId, u64)>) {
        for target in self.targets.values_mut() {
            target.pending = 0;
        }
        for (node, count) in pending {
            self.targets.entry(node).or_default().pending = count;
        }
        self.targets
            .retain(|_, target| target.pending > 0 || target.in_flight);
    }

    /// How many wait for whom.
    fn pending(&self) -> Vec<(NodeId, u64)> {
        let targets = self.targets.iter();
        let waiting = targets.filter(|(_, target)| target.pending > 0);
        waiting
            .map(|(node, target)| (*node, target.pending))
            .collect()
    }

    pub(crate) fn has_some_for(&self, node: NodeId) -> bool {
        self.targets.get(&node).is_some_and(|it| it.pending > 0)
    }

    pub(crate) fn pending_total(&self) -> u64 {
        self.targets.values().map(|target| target.pending).sum()
    }

    /// The wall time of the oldest hint for any target.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        let waiting = self.targets.values().filter(|target| target.pending > 0);
        waiting.filter_map(|target| target.oldest_ms).min()
    }

    /// Ends a delivery; the next waits if this one failed.
    fn landed(&mut self, now_ns: u64, node: NodeId, ok: bool) {
        let Some(target) = self.targets.get_mut(&node) else {
            return;
        };
        target.in_flight = false;
        target.backoff_ns = match ok {
            true => 0,
            false => (target.backoff_ns * 2).clamp(BACKOFF_NS_MIN, BACKOFF_NS_MAX),
        };
        target.not_before_ns = now_ns + target.backoff_ns;
    }
}

/// Keeps a write for a replica that missed it, if there is room.
pub fn keep_hint(store: &mut Outbox, stats: &mut CoreStats, node: NodeId, record: &Record) {
    if !store.has_room_for_hint(record.encoded_len()) {
        stats.hints_dropped += 1;
        return;
    }
    store.keep_hint(node, record.clone());
}

impl Core {
    /// How many hints wait here for whom.
    pub fn hints_pending(&self) -> Vec<(NodeId, u64)> {
        self.hinting.pending()
    }

    /// The store has counted the hints. A target that has had its last one learns so at once.
    pub(crate) fn on_hints_pending(&mut self, now: Now, pending: Vec<(NodeId, u64)>) {
        let before = self.hinting.pending();
        self.hinting.set_pending(pending);
        for target in self.hinting.targets.values_mut() {
            target.oldest_ms.get_or_insert(now.wall_us / 1_000);
        }
        if before.iter().any(|it| !self.hinting.has_some_for(it.0)) {
            self.send_pongs(now);
        }
    }

    /// Asks the store for hints of every target that can be reached and has some.
    pub fn tick_hints(&mut self, now: Now) {
        self.forget_hints_of_nobody();
        let due: Vec<NodeId> = self
            .hinting
            .targets
            .iter()
            .filter(|(_, target)| {
                target.pending > 0 && !target.in_flight && target.not_before_ns <= now.mono_ns
            })
            .map(|(&node, _)| node)
            .filter(|&node| self.is_usable(node))
            .collect();
        for node in due {
            self.read_hints(node);
        }
    }

    /// Drops the hints of targets that are on no ring in force: a change was called off before they
    /// joined, or they have left. Should one join later, it begins empty and copies everything.
    fn forget_hints_of_nobody(&mut self) {
        let rings = self.rings.rings();
        let rings = [Some(&rings.current), rings.next.as_ref()];
        let is_on_ring = |node: &NodeId| {
            let mut rings = rings.iter().flatten();
            rings.any(|ring| ring.topology.member(*node).is_some())
        };
        let is_known = rings[0].is_some_and(|ring| !ring.topology.members.is_empty());
        if !is_known {
            return;
        }
        let targets = self.hinting.targets.iter_mut();
        let nobodys = targets
            .filter(|(node, target)| target.pending > 0 && !target.in_flight && !is_on_ring(node));
        for (node, target) in nobodys {
            tracing::info!(target_node = %node, hints = target.pending,
                "dropping hints for a node that is not on the ring");
            self.stats.hints_obsolete += target.pending;
            target.pending = 0;
            self.store.batch.hints_forgotten.push(*node);
        }
    }

    fn read_hints(&mut self, node: NodeId) {
        if let Some(target) = self.hinting.targets.get_mut(&node) {
            target.in_flight = true;
            self.store.batch.hint_reads.push(node);
        }
    }

    /// The store has read a batch of hints: send it.
    pub(crate) fn on_hints_read(
        &mut self,
        now: Now,
        target: NodeId,
        mut records: Vec<Record>,
        token: Option<HintToken>,
    ) {
        planted!(HintRestamped => for record in &mut records {
            let hlc = self.clock.now(self.time.stamping_us(now));
            record.version.node = self.view.me;
            record.version.hlc = hlc.unwrap_or(record.version.hlc);
        });
        let Some(token) = token else {
            return self.hinting.landed(now.mono_ns, target, false);
        };
        if records.is_empty() {
            return self.hinting.landed(now.mono_ns, target, true);
        }
        if let Some(known) = self.hinting.targets.get_mut(&target) {
            let written_us = records[0].version.hlc.physical_us();
            known.oldest_ms = Some(written_us / 1_000);
        }
        let count = records.len() as u64;
        if let Some(closed) = self.readiness.closed_on(target) {
            records.retain(|record| record.epoch > closed);
        }
        let delivery = Delivery {
            target,
            token,
            unacked: records.len(),
            count,
            obsolete: count - records.len() as u64,
        };
        if records.is_empty() {
            return self.end_delivery(now, delivery);
        }
        let id = self.pending.insert(Pending::HintDelivery(delivery));
        let deadline_ns = now.mono_ns + DELIVERY_TIMEOUT_NS;
        self.deadlines.insert(deadline_ns, id);
        for record in records {
            let request = ReplicaRequest::Put {
                record,
                purpose: Purpose::Hint,
            };
            if !self.ask(now, target, id, request, deadline_ns) {
                return self.on_delivery_failed(now, id);
            }
        }
    }

    /// The target has answered to one hint of a batch.
    pub(crate) fn on_hint_reply(&mut self, now: Now, id: u64, status: Status) {
        let is_refused = match status {
            Status::Ok => false,
            // The target has a newer version, or has promised one to a Paxos round.
            Status::Outvoted => false,
            // It will never take it: not its data any more, or a record that breaks its limits.
            Status::NotReplica | Status::Malformed => true,
            // Too late for a hint: what any replica has of that epoch, verification brings to all.
            Status::EpochClosed | Status::Settled => true,
            Status::Overloaded
            | Status::NotServing
            | Status::ClockSkew
            | Status::StorageFailed
            | Status::StaleTopology => return self.on_delivery_failed(now, id),
        };
        let Some(Pending::HintDelivery(delivery)) = self.pending.get_mut(id) else {
            return;
        };
        delivery.obsolete += u64::from(is_refused);
        delivery.unacked -= 1;
        if delivery.unacked > 0 {
            return;
        }
        if let Some(Pending::HintDelivery(delivery)) = self.pending.remove(id) {
            self.end_delivery(now, delivery);
        }
    }

    /// Drops a batch from the log, and reads the next.
    fn end_delivery(&mut self, now: Now, delivery: Delivery) {
        self.stats.hints_delivered += delivery.count - delivery.obsolete;
        self.stats.hints_obsolete += delivery.obsolete;
        self.store
            .batch
            .hints_delivered
            .push((delivery.target, delivery.token));
        self.hinting.landed(now.mono_ns, delivery.target, true);
        self.read_hints(delivery.target);
    }

    /// A batch did not arrive whole: it stays on disk and is sent again later.
    pub(crate) fn on_delivery_failed(&mut self, now: Now, id: u64) {
        if let Some(Pending::HintDelivery(delivery)) = self.pending.remove(id) {
            tracing::debug!(target_node = %delivery.target, "hinted handoff failed; will retry");
            self.hinting.landed(now.mono_ns, delivery.target, false);
        }
    }
}
