//! A replica's side of a snapshot: its hold and its pins.
//!
//! The core holds by keeping the batches for its own store, from the one after the pin's. Whether a
//! hold has lasted is therefore a fact about this queue, not about a clock.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use mds_protocol::sequence::{Batch, Header};
use mds_storage::space::DiskLevel;
use mds_storage::store::{Ledger, PartitionState, Pin};
use mds_types::database::{DatabaseCount, slot_of_database};
use mds_types::slot::partition_of_slot;
use mds_types::{PartitionId, TopologyVersion, planted};

use super::{
    Core, DISTANT_HOLD_MS_MAX, NS_PER_MS, OPERATIONS_MAX, PIN_IDLE_MS_MAX, PINS_MAX, Snapshots,
};
use crate::api::Now;
use crate::memory::Pressure;
use crate::store_io::{
    PinDone, PinOp, PinQuery, ReadAnswer, ReadQuery, ReplyTo, SharedPin, StoreBatch, Ticket,
};
use crate::wire::{PinnedAcceptor, SnapshotReply, SnapshotRequest, SnapshotStep, Status};

/// After a pin could not be read, other replicas are preferred for so long.
const DISTRUSTED_MS: u64 = 10 * 60 * 1_000;

/// A backup's pin that was not read for so long may have to give way to a new one.
const STALE_MS: u64 = 2_000;

#[derive(Default)]
pub(crate) struct Pins {
    hold: Option<Hold>,
    /// The batches that wait for the end of the hold. The store's backlog bounds them.
    withheld: VecDeque<StoreBatch>,
    /// By snapshot.
    pins: BTreeMap<u64, Pinned>,
    reads_in_flight: usize,
    distrusted_until_ns: u64,
}

struct Hold {
    reply_to: ReplyTo,
    request: SnapshotRequest,
    ends_ns: u64,
    /// The batch that takes the pin has gone to the store.
    has_begun: bool,
}

struct Pinned {
    pin: SharedPin,
    /// Its hold has lasted until the release.
    is_confirmed: bool,
    tracks_changes: bool,
    expires_ns: u64,
    /// The level of the disk when it was taken.
    disk: DiskLevel,
}

impl Pins {
    /// The pin that gives way if there is no room for another. A follower takes one each second, so
    /// a few lost releases would otherwise stop it for a minute.
    fn in_the_way(&self, now: Now) -> Option<u64> {
        let of_backups = self.pins.iter().filter(|(_, it)| it.tracks_changes);
        let (snapshot, oldest) = of_backups.min_by_key(|(_, it)| it.expires_ns)?;
        let is_stale = oldest.expires_ns + STALE_MS * NS_PER_MS <= expiry_ns(now);
        (self.pins.len() >= PINS_MAX && is_stale).then_some(*snapshot)
    }

    /// Whether writes wait for a snapshot's coordinator.
    pub(crate) fn is_holding(&self) -> bool {
        self.hold.is_some()
    }

    pub(super) fn hold_ends_ns(&self) -> Option<u64> {
        self.hold.as_ref().map(|hold| hold.ends_ns)
    }

    /// The next batch that may go to the store. `new` is this turn's.
    pub(crate) fn next_batch(&mut self, new: &mut StoreBatch) -> Option<StoreBatch> {
        let mut take_new = || (!new.is_empty()).then(|| std::mem::take(new));
        if self.hold.is_none() && self.withheld.is_empty() {
            return take_new();
        }
        self.withheld.extend(take_new());
        let is_holding = self.hold.as_ref().is_some_and(|hold| hold.has_begun);
        if is_holding && !planted!(StoresWhileHeld) {
            return None;
        }
        let batch = self.withheld.pop_front()?;
        if let Some(hold) = &mut self.hold {
            let id = hold.request.snapshot;
            let is_its_pin = |op: &_| matches!(op, PinOp::Take(it, _) if *it == id);
            hold.has_begun |= batch.pins.iter().any(is_its_pin);
        }
        Some(batch)
    }
}

fn reply(request: &SnapshotRequest, status: Status) -> SnapshotReply {
    SnapshotReply {
        id: request.id,
        snapshot: request.snapshot,
        step: request.step,
        status: status as i32,
        ..SnapshotReply::default()
    }
}

fn is_whole(ledger: &Ledger, partition: PartitionId) -> bool {
    ledger.partition(partition).state == PartitionState::Held || planted!(CutOfStreamingReplica)
}

fn partitions_of(request: &SnapshotRequest) -> impl Iterator<Item = PartitionId> {
    let numbers = request
        .partitions
        .iter()
        .chain(request.parts.iter().map(|it| &it.partition));
    numbers.map(|number| PartitionId(u16::try_from(*number).unwrap_or(u16::MAX)))
}

fn expiry_ns(now: Now) -> u64 {
    now.mono_ns + PIN_IDLE_MS_MAX * NS_PER_MS
}

impl Snapshots {
    pub(super) fn serve(
        &mut self,
        core: &mut Core,
        now: Now,
        reply_to: ReplyTo,
        request: SnapshotRequest,
    ) {
        let served = match SnapshotStep::try_from(request.step) {
            Ok(SnapshotStep::Prepare) => self.may_pin(core, now, &request).map(|()| {
                let op = PinOp::Prepare(reply_to, request.clone());
                core.store.batch.pins.push(op);
            }),
            Ok(SnapshotStep::Hold) => self.hold(core, now, reply_to, &request),
            Ok(SnapshotStep::Release) => self.release(core, &request).map(|()| {
                self.send_reply(core, reply_to, reply(&request, Status::Ok));
            }),
            Ok(SnapshotStep::Read) => self.read_pin(core, now, reply_to, &request),
            Ok(SnapshotStep::Keep) => {
                if let Some(pinned) = self.pins.pins.get_mut(&request.snapshot) {
                    pinned.expires_ns = expiry_ns(now);
                }
                Ok(())
            }
            Ok(SnapshotStep::Drop) => {
                return self.drop_pins(core, |snapshot| snapshot == request.snapshot);
            }
            Err(_) => Err(Status::Malformed),
        };
        if let Err(status) = served {
            self.send_reply(core, reply_to, reply(&request, status));
        }
    }

    /// Whether this node is a replica for those who go by the request's version of the rings.
    fn serves_ring_of(&self, core: &Core, request: &SnapshotRequest) -> Result<(), Status> {
        if !core.is_replica_serving() {
            return Err(Status::NotServing);
        }
        match TopologyVersion(request.topology) < core.rings.rings().accepted_from {
            true => Err(Status::StaleTopology),
            false => Ok(()),
        }
    }

    fn may_pin(
        &mut self,
        core: &mut Core,
        now: Now,
        request: &SnapshotRequest,
    ) -> Result<(), Status> {
        self.serves_ring_of(core, request)?;
        if partitions_of(request).any(|it| it.0 >= core.rings.partition_count()) {
            return Err(Status::Malformed);
        }
        if let Some(stale) = self.pins.in_the_way(now) {
            self.drop_pins(core, |snapshot| snapshot == stale);
        }
        match self.pins.pins.len() >= PINS_MAX || self.is_short_of_memory(core) {
            true => Err(Status::Overloaded),
            false => Ok(()),
        }
    }

    fn is_short_of_memory(&self, core: &Core) -> bool {
        core.config.memory.pressure() == Pressure::Critical
    }

    fn disk_level(&self, core: &Core) -> DiskLevel {
        core.disks.own.map(|it| it.level).unwrap_or_default()
    }

    /// Whether this replica counts in the quorums of a partition, by this ledger.
    fn counts_in(&self, core: &Core, ledger: &Ledger, partition: PartitionId) -> bool {
        let is_rebuilding = core.is_rebuilding(partition) && !planted!(CutOfStreamingReplica);
        is_whole(ledger, partition) && !is_rebuilding
    }

    fn hold(
        &mut self,
        core: &mut Core,
        now: Now,
        reply_to: ReplyTo,
        request: &SnapshotRequest,
    ) -> Result<(), Status> {
        self.may_pin(core, now, request)?;
        if self.pins.hold.is_some() {
            return Err(Status::Overloaded);
        }
        self.pins.hold = Some(Hold {
            reply_to,
            request: request.clone(),
            ends_ns: now.mono_ns + u64::from(request.hold_ms.min(DISTANT_HOLD_MS_MAX)) * NS_PER_MS,
            has_begun: false,
        });
        let op = PinOp::Take(request.snapshot, partitions_of(request).collect());
        core.store.batch.pins.push(op);
        Ok(())
    }

    fn release(&mut self, core: &mut Core, request: &SnapshotRequest) -> Result<(), Status> {
        let serves = self.serves_ring_of(core, request);
        let pins = &mut self.pins;
        let has_lasted = pins
            .hold
            .take_if(|it| it.request.snapshot == request.snapshot);
        let has_lasted = has_lasted.is_some() || planted!(HoldUnconfirmed);
        let confirmed = serves.and_then(|()| match pins.pins.get_mut(&request.snapshot) {
            Some(pinned) if has_lasted => {
                pinned.is_confirmed = true;
                Ok(())
            }
            _ => Err(Status::NotReplica),
        });
        confirmed.inspect_err(|_| self.drop_pins(core, |snapshot| snapshot == request.snapshot))
    }

    pub(crate) fn on_pins_done(&mut self, core: &mut Core, now: Now, all: Vec<PinDone>) {
        for done in all {
            match done {
                PinDone::Prepared(reply_to, request) => {
                    self.on_prepared_pin(core, now, reply_to, request)
                }
                PinDone::Taken(snapshot, pin) => self.on_pinned(core, now, snapshot, pin),
            }
        }
    }

    fn on_prepared_pin(
        &mut self,
        core: &mut Core,
        now: Now,
        reply_to: ReplyTo,
        request: SnapshotRequest,
    ) {
        let ledger = core.sync.ledger();
        let counts =
            |it: &PartitionId| ledger.is_some_and(|ledger| self.counts_in(core, ledger, *it));
        let held = partitions_of(&request).filter(counts);
        let reply = SnapshotReply {
            partitions: held.map(|partition| partition.0.into()).collect(),
            is_last_resort: now.mono_ns < self.pins.distrusted_until_ns
                || self.disk_level(core) > DiskLevel::Ample
                || core.readiness.is_leaving,
            ..reply(&request, Status::Ok)
        };
        self.send_reply(core, reply_to, reply);
    }

    fn on_pinned(&mut self, core: &mut Core, now: Now, snapshot: u64, pin: Option<SharedPin>) {
        let hold = self.pins.hold.as_ref();
        let Some(hold) = hold.filter(|hold| hold.request.snapshot == snapshot) else {
            return core.store.batch.pins.extend(pin.map(PinOp::Drop));
        };
        let (reply_to, mut reply) = (hold.reply_to, reply(&hold.request, Status::Ok));
        let is_complete = |pin: &SharedPin| {
            partitions_of(&hold.request).all(|it| self.counts_in(core, pin.0.ledger(), it))
        };
        match pin {
            Some(pin) if is_complete(&pin) => {
                reply.acceptors = acceptors_of(&pin.0, core.rings.partition_count());
                let pinned = Pinned {
                    pin,
                    is_confirmed: false,
                    tracks_changes: hold.request.tracks_changes,
                    expires_ns: expiry_ns(now),
                    disk: self.disk_level(core),
                };
                self.pins.pins.insert(snapshot, pinned);
            }
            pin => {
                reply.status = Status::NotServing as i32;
                self.pins.hold = None;
                core.store.batch.pins.extend(pin.map(PinOp::Drop));
            }
        }
        self.send_reply(core, reply_to, reply);
    }

    fn read_pin(
        &mut self,
        core: &mut Core,
        now: Now,
        reply_to: ReplyTo,
        request: &SnapshotRequest,
    ) -> Result<(), Status> {
        let pins = &mut self.pins;
        partitions_of(request).next().ok_or(Status::Malformed)?;
        let pinned = pins.pins.get_mut(&request.snapshot);
        let pinned = pinned.filter(|it| {
            it.is_confirmed && partitions_of(request).all(|partition| it.pin.0.has(partition))
        });
        let pinned = pinned.ok_or(Status::NotReplica)?;
        pinned.expires_ns = expiry_ns(now);
        if pins.reads_in_flight >= OPERATIONS_MAX {
            return Err(Status::Overloaded);
        }
        pins.reads_in_flight += 1;
        let query = PinQuery {
            pin: pinned.pin.clone(),
            request: request.clone(),
        };
        let ticket = Ticket {
            reply_to,
            id: request.id,
            bytes: 0,
        };
        core.store.ask(ticket, ReadQuery::Pin(Box::new(query)));
        Ok(())
    }

    pub(crate) fn on_pin_read(
        &mut self,
        core: &mut Core,
        now: Now,
        (ticket, snapshot): (Ticket, u64),
        answer: Option<ReadAnswer>,
    ) {
        self.pins.reads_in_flight -= 1;
        let request = SnapshotRequest {
            id: ticket.id,
            ..super::request(snapshot, SnapshotStep::Read)
        };
        let fits = |bytes| core.config.memory.admits_from_reserve(bytes);
        let reply = match answer {
            Some(ReadAnswer::Pin(page)) if fits(page.record_bytes()) => SnapshotReply {
                records: page.records,
                end: page.end,
                settled: page.settled,
                parts: page.parts,
                ..reply(&request, Status::Ok)
            },
            Some(_) => reply(&request, Status::Overloaded),
            // The pin is damaged, or its engine was reopened. The next snapshot should do without
            // it.
            None => {
                self.pins.distrusted_until_ns = now.mono_ns + DISTRUSTED_MS * NS_PER_MS;
                self.drop_pins(core, |it| it == snapshot);
                reply(&request, Status::NotReplica)
            }
        };
        self.send_reply(core, ticket.reply_to, reply);
    }

    /// Ends a hold that is over, and drops the pins that are idle or cost too much.
    pub(crate) fn expire_pins(&mut self, core: &mut Core, now: Now) {
        let pins = &mut self.pins;
        if let Some(hold) = pins.hold.take_if(|hold| hold.ends_ns <= now.mono_ns)
            && !planted!(HoldUnconfirmed)
        {
            self.drop_pins(core, |snapshot| snapshot == hold.request.snapshot);
        }
        let why = |pinned: &Pinned| match () {
            () if pinned.expires_ns <= now.mono_ns => Some("it is not being read"),
            () if self.disk_level(core) > pinned.disk => Some("the disk is filling up"),
            () if self.is_short_of_memory(core) => Some("memory is short"),
            () => core.stopped().map(|_| "this node has stopped"),
        };
        let mut pins = self.pins.pins.iter();
        if let Some((ended, reason)) = pins.find_map(|(snapshot, it)| Some((*snapshot, why(it)?))) {
            tracing::warn!(reason, "dropping the snapshot of a backup");
            self.drop_pins(core, |snapshot| snapshot == ended);
        }
    }

    /// Ends the hold and drops the pins of some snapshots.
    pub(super) fn drop_pins(&mut self, core: &mut Core, is_over: impl Fn(u64) -> bool) {
        let pins = &mut self.pins;
        pins.hold.take_if(|hold| is_over(hold.request.snapshot));
        let dropped = pins.pins.extract_if(.., |snapshot, _| is_over(*snapshot));
        let dropped = dropped.map(|(_, pinned)| PinOp::Drop(pinned.pin));
        core.store.batch.pins.extend(dropped);
    }
}

fn acceptors_of(pin: &Pin, partition_count: u16) -> Vec<PinnedAcceptor> {
    let pinned = |database: u8| {
        let slot = slot_of_database(database);
        let state = pin.acceptors().get(&slot);
        let state = state.filter(|_| pin.has(partition_of_slot(slot, partition_count)))?;
        let header = Header {
            sessions: Bytes::new(),
            ..state.last().header().clone()
        };
        let mut acceptor = Vec::new();
        state.put(&mut acceptor);
        Some(PinnedAcceptor {
            database: database.into(),
            acceptor: acceptor.into(),
            last: Batch::new(header, Vec::new()).bytes().clone(),
        })
    };
    DatabaseCount::MAX.all().filter_map(pinned).collect()
}
