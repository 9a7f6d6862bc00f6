//! Clients' requests, and what belongs to each.
//!
//! A coordinator gives every operation a number that all messages about it carry. Which request an
//! operation serves is seen at its first message: it is about the request's key, and comes from a
//! node that has the request in its hands. From then on the number says it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use mds_node::store_io::{MergeResult, ReadAnswer, ReplyTo, StoreBatch, StoreDone, Ticket};
use mds_storage::store::{PrepareReply, Purpose};
use mds_types::{PartitionId, Quorum, Record, Version};

use super::Tape;
use super::event::{Tally, What};
use super::joint::RingQuorum;
use super::wish::Wish;

/// An operation of a coordinator: the machine, and its number there.
pub(super) type Op = (usize, u64);

/// An answer that a coordinator may count.
pub(super) enum Count {
    /// A replica has made a record durable, or has something newer.
    Ack { is_newest: bool },
    /// What a replica has.
    Read(Option<Record>),
    /// A replica has promised, and has this.
    Promise(Option<Record>),
}

/// What a request is at.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Phase {
    /// It reads, or writes plainly.
    #[default]
    Plain,
    /// A vote asks for promises.
    Promises,
    /// A vote stores its result.
    Accepts,
}

/// A client's request.
#[derive(Default)]
pub(super) struct Asks {
    pub(super) op: &'static str,
    pub(super) key: Bytes,
    /// The R or W that its client has asked for.
    pub(super) quorum: Option<Quorum>,
    pub(super) need: u8,
    pub(super) of: u8,
    /// During a ring change, these take the place of `need` and `of`.
    pub(super) rings: Vec<RingQuorum>,
    /// Machines that have it in their hands, the client's first.
    pub(super) hands: Vec<usize>,
    /// When it came to the last of them.
    pub(super) came_ns: u64,
    /// Those of which an operation for it has been seen.
    pub(super) known_at: BTreeSet<usize>,
    pub(super) phase: Phase,
    pub(super) counted: BTreeSet<usize>,
    /// What it writes.
    pub(super) record: Option<Record>,
    /// What replicas have said that they have.
    pub(super) answers: BTreeMap<usize, Option<Record>>,
    pub(super) has_disagreed: bool,
    pub(super) is_answered: bool,
    pub(super) is_done: bool,
}

impl Asks {
    pub(super) fn is_read(&self) -> bool {
        self.op == "get"
    }

    /// The count in its first ring, and in the second if it needs two.
    fn tallies(&self) -> (Tally, Option<Tally>) {
        let mut tallies = self.rings.iter().map(|ring| ring.tally(&self.counted));
        let first = tallies.next().unwrap_or(Tally {
            got: self.counted.len(),
            need: self.need,
            of: self.of,
        });
        (first, tallies.next())
    }
}

/// What there is to know of requests.
#[derive(Default)]
pub(super) struct Requests {
    pub(super) asks: Vec<Asks>,
    by_op: BTreeMap<Op, usize>,
    pub(super) by_asker: BTreeMap<(usize, u64), usize>,
    /// What each client of a play is about to ask, and the key that it is mainly about.
    pub(super) wishes: BTreeMap<usize, (Bytes, Wish)>,
    /// The version of a live key that the last read through each machine has returned.
    pub(super) last_reads: BTreeMap<(usize, Bytes), Option<Version>>,
    /// Hints on their way, by operation and target.
    hints: BTreeMap<(Op, usize), VecDeque<Bytes>>,
    /// Whom machines copy partitions from.
    copies: BTreeMap<(usize, PartitionId), usize>,
}

impl Requests {
    /// The request that an operation serves.
    pub(super) fn of(&self, op: Op) -> Option<u64> {
        self.by_op.get(&op).map(|index| *index as u64 + 1)
    }

    /// The record that the coordinator of a read has found on its own replica.
    pub(super) fn own_record(&self, op: Op) -> Option<&Record> {
        self.asks[*self.by_op.get(&op)?]
            .answers
            .get(&op.0)?
            .as_ref()
    }

    /// What an acknowledgement for an operation is called.
    pub(super) fn word_of_ack(&self, op: Op) -> &'static str {
        let phase = self.by_op.get(&op).map(|index| self.asks[*index].phase);
        match phase {
            Some(Phase::Accepts) => "accepted",
            _ => "ack",
        }
    }

    pub(super) fn hint_leaves(&mut self, op: Op, to: usize, key: Bytes) {
        self.hints.entry((op, to)).or_default().push_back(key);
    }

    /// The key of the hint that a target answers to: in the order in which they came.
    pub(super) fn hint_answered(&mut self, op: Op, from: usize) -> Option<Bytes> {
        self.hints.get_mut(&(op, from))?.pop_front()
    }

    /// Another node has a request in its hands too.
    pub(super) fn handed_over(&mut self, request: u64, to: usize, now_ns: u64) {
        let asks = &mut self.asks[request as usize - 1];
        if !asks.hands.contains(&to) {
            asks.hands.push(to);
            asks.came_ns = now_ns;
        }
    }

    pub(super) fn copies_from(&mut self, place: (usize, PartitionId), from: usize) {
        self.copies.insert(place, from);
    }

    pub(super) fn copied_from(&mut self, place: (usize, PartitionId)) -> Option<usize> {
        self.copies.remove(&place)
    }

    /// A new start of a node has no operations yet.
    pub(super) fn forget(&mut self, node: usize) {
        self.by_op.retain(|(at, _), _| *at != node);
        self.hints.retain(|((at, _), _), _| *at != node);
    }

    /// The request that an operation serves, or is seen to serve now.
    pub(super) fn find(&mut self, op: Op, key: &Bytes, is_read: bool) -> Option<u64> {
        if !self.by_op.contains_key(&op) {
            let asks = self.asks.iter().enumerate();
            let fits = asks.filter(|(_, asks)| {
                let is_its = asks.key == *key && asks.is_read() == is_read;
                is_its && asks.hands.contains(&op.0) && !asks.is_answered
            });
            // The first to come of those without an operation there; else one that has begun anew.
            let found = fits.min_by_key(|(_, asks)| (asks.known_at.contains(&op.0), asks.came_ns));
            let index = found?.0;
            self.asks[index].known_at.insert(op.0);
            self.by_op.insert(op, index);
        }
        self.of(op)
    }
}

impl Tape {
    // ---- coordinators --------------------------------------------------------------------------

    /// The request that a coordinator's operation serves. A new operation fixes its quorums.
    fn serves(&mut self, op: Op, key: &Bytes, is_read: bool) -> Option<u64> {
        let is_new = self.requests.of(op).is_none();
        let request = self.requests.find(op, key, is_read)?;
        if is_new {
            let index = request as usize - 1;
            self.requests.asks[index].rings = self.ring_quorums(op.0, &self.requests.asks[index]);
        }
        Some(request)
    }

    /// A coordinator writes a record for a client.
    pub(super) fn writes(&mut self, op: Op, record: &Record) -> Option<u64> {
        let request = self.serves(op, &record.key, false)?;
        self.stamped(op, request, record, Phase::Plain);
        Some(request)
    }

    /// A vote stores what it has come to.
    pub(super) fn stores(&mut self, op: Op, record: &Record) -> Option<u64> {
        let request = self.serves(op, &record.key, false)?;
        self.stamped(op, request, record, Phase::Accepts);
        Some(request)
    }

    fn stamped(&mut self, op: Op, request: u64, record: &Record, phase: Phase) {
        let asks = &mut self.requests.asks[request as usize - 1];
        if asks.phase != phase {
            asks.phase = phase;
            asks.counted.clear();
        }
        let before = asks.record.replace(record.clone());
        if before.is_none_or(|before| before.version != record.version) {
            let record = self.seen(record);
            self.tell(What::Stamped {
                request,
                node: op.0 + 1,
                record,
            });
        }
    }

    /// A vote asks for promises.
    pub(super) fn asks_for_promises(
        &mut self,
        op: Op,
        key: &Bytes,
        ballot: Version,
    ) -> Option<u64> {
        let is_new = self.requests.of(op).is_none();
        let request = self.serves(op, key, false)?;
        if is_new {
            let asks = &mut self.requests.asks[request as usize - 1];
            asks.phase = Phase::Promises;
            asks.counted.clear();
            let ballot = self.stamp(ballot);
            self.tell(What::Vote {
                request,
                node: op.0 + 1,
                key: self.name(key),
                ballot,
            });
        }
        Some(request)
    }

    /// A coordinator asks a replica for what it has.
    pub(super) fn reads(&mut self, op: Op, key: &Bytes) -> Option<u64> {
        self.serves(op, key, true)
    }

    /// A reader writes the newest back to who is behind.
    pub(super) fn repairs(&mut self, op: Op, record: &Record) -> Option<u64> {
        let request = self.requests.of(op)?;
        let asks = &mut self.requests.asks[request as usize - 1];
        if !std::mem::replace(&mut asks.has_disagreed, true) {
            let is_behind = |had: &Option<Record>| {
                let had = had.as_ref().map(|had| had.version);
                had != Some(record.version)
            };
            let answers = asks.answers.iter().filter(|(_, had)| is_behind(had));
            let behind: Vec<usize> = answers.map(|(node, _)| node + 1).collect();
            if !behind.is_empty() {
                let record = self.seen(record);
                self.tell(What::Disagree {
                    request,
                    behind,
                    record,
                });
            }
        }
        Some(request)
    }

    /// A coordinator hears an answer of a replica.
    pub(super) fn count(&mut self, op: Op, from: usize, count: Count) {
        let Some(request) = self.requests.of(op) else {
            return;
        };
        let is_strict = self.is_strict();
        let asks = &self.requests.asks[request as usize - 1];
        let is_replica = asks.rings.is_empty() || asks.rings.iter().any(|ring| ring.has(from));
        let is_beyond = asks.phase == Phase::Plain && self.is_beyond_quorum(asks, from);
        let asks = &mut self.requests.asks[request as usize - 1];
        let (what, record) = match (count, asks.phase) {
            (Count::Read(record), Phase::Plain) if asks.is_read() => (None, record),
            // Something newer there does not count for a write that has to be the newest.
            (Count::Ack { is_newest }, Phase::Plain)
                if !asks.is_read() && (is_newest || !is_strict) =>
            {
                (None, None)
            }
            (Count::Promise(record), Phase::Promises) => (Some("promise"), record),
            (Count::Ack { is_newest: true }, Phase::Accepts) => (Some("accepted"), None),
            _ => return,
        };
        if asks.is_read() {
            asks.answers.insert(from, record.clone());
        }
        if is_replica && !is_beyond && asks.counted.insert(from) {
            let (Tally { got, need, of }, next) = asks.tallies();
            let record = record.as_ref().map(|record| self.seen(record));
            self.tell(What::Counted {
                request,
                from: from + 1,
                got,
                need,
                of,
                next,
                what,
                record,
            });
        }
    }

    // ---- a coordinator that is a replica itself ------------------------------------------------

    /// A node hands work to its own store.
    pub(crate) fn hands_to_store(&mut self, node: usize, batch: &StoreBatch) {
        for (ticket, (purpose, record)) in batch.tickets.iter().zip(&batch.merges) {
            let op = (node, ticket.id);
            if ticket.reply_to != ReplyTo::Me || !self.follows(&record.key) {
                continue;
            }
            match purpose {
                Purpose::Write => self.writes(op, record),
                Purpose::Accept { .. } => self.stores(op, record),
                Purpose::Repair => self.repairs(op, record),
                _ => None,
            };
        }
        for op in &batch.sequences {
            self.hands_over_step(node, op);
        }
        for (ticket, ask) in &batch.asks {
            if ticket.reply_to == ReplyTo::Me
                && let Some(key) = ask.keys.first()
            {
                self.asks_for_promises((node, ticket.id), key, ask.ballot);
            }
        }
    }

    /// A node hears from its own store.
    pub(crate) fn hears_from_store(&mut self, node: usize, done: &StoreDone) {
        for (ticket, result) in &done.merges {
            let is_newest = match result {
                MergeResult::Durable => true,
                MergeResult::Newer { .. } => false,
                _ => continue,
            };
            if ticket.reply_to == ReplyTo::Me {
                self.count((node, ticket.id), node, Count::Ack { is_newest });
            }
        }
        for step in &done.sequenced {
            self.has_done_step(node, step);
        }
        for (ticket, asked) in &done.asked {
            if ticket.reply_to == ReplyTo::Me
                && let Some(PrepareReply::Promise { held, .. }) = asked
            {
                let record = held.first().and_then(|held| held.record.clone());
                self.count((node, ticket.id), node, Count::Promise(record));
            }
        }
    }

    /// A node reads what it has itself.
    pub(crate) fn reads_here(
        &mut self,
        node: usize,
        ticket: &Ticket,
        key: &Bytes,
        answer: Option<&ReadAnswer>,
    ) {
        let op = (node, ticket.id);
        if ticket.reply_to == ReplyTo::Me
            && self.reads(op, key).is_some()
            && let Some(ReadAnswer::Record { record, .. }) = answer
        {
            self.count(op, node, Count::Read(record.clone()));
        }
    }
}
