//! What the core hands to the owner of the store, and what comes back.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::Shortage;
use mds_storage::hints::HintToken;
use mds_storage::space::DiskSpace;
use mds_storage::store::{Ledger, Prepare, PrepareReply, Purpose};
use mds_types::{Epoch, EpochFloors, Hlc, NodeId, PartitionId, Record, Version};

use super::{
    CacheChange, CacheWatch, Candidate, LedgerOrder, PinDone, PinOp, SequenceDone, SequenceOp,
};
use crate::net::links::LinkId;

/// Who waits for an answer of the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ticket {
    /// Where the answer goes: the link its request came by, or this node's own coordinator.
    pub reply_to: ReplyTo,
    /// The asker's number.
    pub id: u64,
    /// Bytes of the record that it has in the store's hands.
    pub bytes: usize,
}

/// Where a replica's answer goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplyTo {
    /// This node's own coordinator.
    Me,
    /// This node's own anti-entropy.
    AntiEntropy,
    /// The peer at the other end of a link.
    Link(LinkId),
}

/// A round that needs its promises no more.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndedRound {
    /// Sorted.
    pub keys: Vec<Bytes>,
    /// Its ballot.
    pub ballot: Version,
    /// It has stored something: its write intent ends, and the promise stays.
    pub is_decided: bool,
}

/// A record to merge, and why it comes.
pub type Merge = (Purpose, Record);

/// Work for the owner of the store.
#[derive(Debug, Default)]
pub struct StoreBatch {
    /// Who waits for the merge at the same index of `merges`.
    pub tickets: Vec<Ticket>,
    /// Records to merge, and why they come.
    pub merges: Vec<Merge>,
    /// Paxos prepares, each with who waits for the answer.
    pub asks: Vec<(Ticket, Prepare)>,
    /// What rounds on several keys have come to, each with who waits for the answer.
    pub joints: Vec<(Ticket, Prepare, Vec<Merge>)>,
    /// Steps of the acceptors of databases, in order.
    pub sequences: Vec<SequenceOp>,
    /// Rounds that had ended when the batch was begun.
    pub ended: Vec<EndedRound>,
    /// Rounds that have ended since: their promises may be in this batch.
    pub ended_since: Vec<EndedRound>,
    /// Which rounds may have left something over?
    pub asks_for_left_over: bool,
    /// There are rounds, and everything that was ever stored here lies at or below this stamp.
    pub rounds_above: Option<Hlc>,
    /// Databases are written only through sequencers from now on.
    pub expects_batches: bool,
    /// The cluster's level allows compressed values from now on.
    pub allows_compression: bool,
    /// Raft has no report of the damage that the store has refuted, so its record can go.
    pub forgets_damage: bool,
    /// A clock mark to make durable.
    pub mark: Option<Hlc>,
    /// Writes to keep for replicas that missed them.
    pub hints: Vec<(NodeId, Record)>,
    /// Targets of which the oldest hints are wanted.
    pub hint_reads: Vec<NodeId>,
    /// Hints that their targets have acknowledged.
    pub hints_delivered: Vec<(NodeId, HintToken)>,
    /// Targets whose hints are obsolete.
    pub hints_forgotten: Vec<NodeId>,
    /// The epoch, when it has changed.
    pub epoch: Option<Epoch>,
    /// What the versions of each epoch lie above, when it has changed.
    pub floors: Option<Arc<EpochFloors>>,
    /// What is to be promised about epochs and partitions, in order.
    pub orders: Vec<LedgerOrder>,
    /// What cuts ask for.
    pub pins: Vec<PinOp>,
    /// The databases whose changes eviction wants from now on.
    pub cache_watch: Option<CacheWatch>,
    /// Whether no other node holds this node's data. The core says so in each of its batches.
    pub is_only_copy: Option<bool>,
    /// Milliseconds since 1970, for the age of hints.
    pub wall_ms: u64,
    /// Monotonic nanoseconds, for syncing at intervals.
    pub mono_ns: u64,
}

impl StoreBatch {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.merges.is_empty()
            && self.asks.is_empty()
            && self.joints.is_empty()
            && self.sequences.is_empty()
            && self.ended.is_empty()
            && self.ended_since.is_empty()
            && !self.asks_for_left_over
            && self.rounds_above.is_none()
            && !self.expects_batches
            && !self.allows_compression
            && !self.forgets_damage
            && self.mark.is_none()
            && self.hints.is_empty()
            && self.hint_reads.is_empty()
            && self.hints_delivered.is_empty()
            && self.hints_forgotten.is_empty()
            && self.epoch.is_none()
            && self.floors.is_none()
            && self.orders.is_empty()
            && self.pins.is_empty()
            && self.cache_watch.is_none()
    }

    /// The records that it brings, and its Paxos prepares.
    pub fn records(&self) -> usize {
        let joint = self.joints.iter().map(|(_, _, merges)| merges.len());
        let sequenced = self.sequences.iter().map(SequenceOp::records);
        self.merges.len() + self.asks.len() + joint.chain(sequenced).sum::<usize>()
    }

    /// Adds a record to merge.
    pub fn push(&mut self, ticket: Ticket, purpose: Purpose, record: Record) {
        self.tickets.push(ticket);
        self.merges.push((purpose, record));
    }

    /// The rounds that have ended, but for those whose own messages are in this batch: they are
    /// over before any other round is answered. Else that would find their write intents, and go on
    /// with keys that it does not need, in the way of others.
    pub fn take_ended(&mut self) -> Vec<EndedRound> {
        let mut ended = std::mem::take(&mut self.ended);
        if self.ended_since.is_empty() {
            return ended;
        }
        let asked = self.asks.iter().map(|(_, ask)| ask.ballot);
        let stored = self.joints.iter().map(|(_, ask, _)| ask.ballot);
        let here: HashSet<Version> = asked.chain(stored).collect();
        let since = std::mem::take(&mut self.ended_since).into_iter();
        let (since, before) = since.partition(|round| here.contains(&round.ballot));
        self.ended_since = since;
        ended.extend::<Vec<EndedRound>>(before);
        ended
    }

    /// Joins a batch that came later to this one.
    pub fn append(&mut self, mut later: StoreBatch) {
        self.tickets.append(&mut later.tickets);
        self.merges.append(&mut later.merges);
        let has_votes = !self.asks.is_empty() || !self.joints.is_empty();
        self.asks.append(&mut later.asks);
        match has_votes {
            true => self.ended_since.append(&mut later.ended),
            false => self.ended.append(&mut later.ended),
        }
        self.ended_since.append(&mut later.ended_since);
        self.joints.append(&mut later.joints);
        self.sequences.append(&mut later.sequences);
        self.asks_for_left_over |= later.asks_for_left_over;
        self.rounds_above = self.rounds_above.or(later.rounds_above);
        self.expects_batches |= later.expects_batches;
        self.allows_compression |= later.allows_compression;
        self.forgets_damage |= later.forgets_damage;
        self.mark = later.mark.max(self.mark);
        self.hints.append(&mut later.hints);
        self.hint_reads.append(&mut later.hint_reads);
        self.hints_delivered.append(&mut later.hints_delivered);
        self.hints_forgotten.append(&mut later.hints_forgotten);
        self.epoch = later.epoch.max(self.epoch);
        self.floors = later.floors.or(self.floors.take());
        self.orders.append(&mut later.orders);
        self.pins.append(&mut later.pins);
        self.cache_watch = later.cache_watch.or(self.cache_watch);
        self.is_only_copy = later.is_only_copy.or(self.is_only_copy);
        self.wall_ms = later.wall_ms;
        self.mono_ns = later.mono_ns;
    }
}

/// How a merge ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MergeResult {
    /// The record is durable.
    Durable,
    /// Something newer is durable.
    Newer {
        /// Its stamp.
        top: Hlc,
        /// The record was certainly never here.
        never: bool,
    },
    /// Refused, leaving no trace: a round was promised that nothing so old comes in. Nothing below
    /// `top` does.
    Preempted {
        /// The stamp.
        top: Hlc,
        /// The record was certainly never here.
        never: bool,
    },
    /// Refused for now, leaving no trace: the disk is full, the flusher is behind, the partition is
    /// not here, or the present record cannot be read.
    Refused,
    /// A hint that is refused for good, leaving no trace: the present record cannot be read.
    Unreadable,
    /// Refused, leaving no trace: the record's epoch is closed here.
    EpochClosed,
    /// Refused, leaving no trace: the partition's watermark has passed the record's epoch.
    Settled,
    /// The store failed, or a read of it. Whether the record is there is not known.
    Failed,
}

/// What became of a [`StoreBatch`].
#[derive(Debug, Default)]
pub struct StoreDone {
    /// One for each ticket, in their order. Those that the disk had no room for come first.
    pub merges: Vec<(Ticket, MergeResult)>,
    /// One for each prepare; none if the store could not answer.
    pub asked: Vec<(Ticket, Option<PrepareReply>)>,
    /// One for each step of an acceptor.
    pub sequenced: Vec<SequenceDone>,
    /// What was done for cuts.
    pub pins: Vec<PinDone>,
    /// Rounds that may have been cut short, each with one of its keys: those on several keys that
    /// are not known to be decided, and where promises take much room, those with the oldest.
    pub left_over: Option<Vec<(Version, Bytes)>>,
    /// How much of the room for promises is used. It is measured together with `left_over`.
    pub promise_room_used_percent: u64,
    /// Keys of records that other replicas have, and that a promise keeps out here.
    pub kept_out: Vec<Bytes>,
    /// The databases that were sent records of batches which this replica has still to get.
    pub lagging: BTreeSet<u8>,
    /// What the merged records mean for garbage collection, in the order of their merges.
    pub candidates: Vec<Candidate>,
    /// How they have changed the keys of watched databases, in the same order.
    pub cache_changes: Vec<CacheChange>,
    /// The id of the batch's [`CacheWatch`].
    pub cache_watch_id: Option<u64>,
    /// With that id: the sizes of the watched databases after these changes, where they are known.
    pub cache_sizes: Vec<super::CacheSize>,
    /// The mark is durable.
    pub mark: Option<Hlc>,
    /// The mark could not be made durable; it may be tried again.
    pub mark_refused: bool,
    /// Hints read for delivery, with the token that says they were delivered. Empty: there are
    /// none.
    pub hint_batches: Vec<(NodeId, Vec<Record>, Option<HintToken>)>,
    /// Hints kept, and hints dropped for want of room.
    pub hints_stored: u64,
    /// Hints that no room was left for, or that could not be written.
    pub hints_dropped: u64,
    /// Bytes of the hints that the batch held, kept or dropped.
    pub hint_bytes_taken: usize,
    /// Hints waiting per target, when that may have changed.
    pub hints_pending: Option<Vec<(NodeId, u64)>>,
    /// Merges were refused because there was too little of this, or of nothing; none if there were
    /// no merges.
    pub found_shortage: Option<Option<Shortage>>,
    /// A new measurement of the disk.
    pub disk: Option<DiskSpace>,
    /// The store has stopped: why, in words.
    pub failed: Option<String>,
    /// What the store has promised, when that has changed.
    pub ledger: Option<Arc<Ledger>>,
    /// An order to settle was carried out; these were refused because the store's own root is
    /// another.
    pub settled: Option<Vec<(PartitionId, Epoch)>>,
    /// A [`LedgerOrder::Ingest`] has ended: whether its records are durable.
    pub ingested: Option<bool>,
    /// Pairs that were settled.
    pub settled_count: u64,
    /// Partitions whose watermark a full repair has raised.
    pub fully_repaired: u64,
    /// Dead records that were removed because all replicas were proved to have them.
    pub collected: u64,
    /// Records below the watermark that were lost here and are there again.
    pub rebuilt: u64,
    /// Partitions that turned out to be wrong here: another replica has settled with another chain.
    pub wrong: Vec<PartitionId>,
    /// The partitions in which the engine has met damage, when there is more of it.
    pub damaged: Option<Vec<u16>>,
    /// The store had a record of damage, and this start has found it intact. It is told once.
    pub is_damage_refuted: bool,
}

impl StoreDone {
    /// Whether the core has to hear of it although it had asked for nothing: what went on by itself
    /// has come somewhere. The changes of the ledger and of the hints that wait are told once, so
    /// they must not be dropped.
    pub(super) fn is_news(&self) -> bool {
        self.failed.is_some()
            || self.damaged.is_some()
            || self.is_damage_refuted
            || self.ledger.is_some()
            || self.ingested.is_some()
            || self.disk.is_some()
            || self.collected > 0
            || !self.kept_out.is_empty()
            || self.hints_pending.is_some()
    }
}
