//! The replica's side of a database: it checks a sequencer's requests, passes them to the store,
//! and knows the acceptor as the store last reported it.
//!
//! **Invariants**
//!
//! 1. A ballot is confirmed only if no higher one was handed to the store.
//! 2. A fetch is answered only after a promise is durable, which has ended all plain writes.
//! 3. A scan waits for the batch that is pending when it arrives, since that may be committed.
//! 4. A replica asks for a new batch if its pending one stays undecided, or if it gains the
//!    database in a ring change. It is not ready before it has accepted one under both rings.
//! 5. The limits in this node's settings never refuse a batch that a takeover proposes again. No
//!    other batch can be committed before that one.
//! 6. A replica that is sent a record of a batch which it lacks asks for a new batch. That starts
//!    its [catching up](super::catch_up).
//! 7. After a load it asks for a new batch too. Only that one shows that it has the whole load.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use mds_dynamo::anti_entropy::is_moving;
use mds_dynamo::net::exchange::encode;
use mds_dynamo::replica::is_key;
use mds_protocol::sequence::{Acceptor, Batch, BatchId, Commits};
use mds_storage::store::{PartitionState, SequenceRefusal};
use mds_types::database::{database_of, prefix};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::{
    Body, Collection, Epoch, Hlc, NodeId, Record, RingStage, RingUse, TopologyVersion, Version,
    planted,
};
use xxhash_rust::xxh3::xxh3_64;

use super::backlog::Backlog;
use super::catch_up::{CatchUp, PAGE_BYTES_MAX};
use super::mailbox::{Output, Scope};
use crate::loading::closed_in;
use crate::memory::LARGE_BYTES;
use crate::store_io::{
    ReadAnswer, ReadQuery, ReplyTo, SequenceDone, SequenceOp, SequenceStep, Ticket,
};
use crate::wire::{SequenceReply, SequenceRequest, Status, Step};

/// A replica asks for a new batch after its last one has been pending for this long, and repeats
/// that at this interval.
const PENDING_NS_MAX: u64 = 400_000_000;

/// A commit follows its batch by the sequencer's round trip to a majority. By way of this replica,
/// that is at most so many times the round trip to its farthest peer.
pub(super) const COMMIT_ROUND_TRIPS: u64 = 2;

/// The keys of a database share so many timestamps of their latest change.
const CHANGE_SLOTS: usize = 256;

/// The ID in the ticket of a step that gets no answer. Requests have greater ones.
const UNANSWERED: u64 = 0;

/// What has become of a request.
enum Served {
    Done,
    /// The store has it.
    Queued,
    /// Its batch waits until this replica has caught up.
    Deferred,
    /// It is answered with these batches.
    Page(Vec<Bytes>),
}

/// What a sequencer needs to know of the replica on its own node.
pub(super) struct Local {
    /// The highest ballot that it has seen.
    pub seen: Version,
    /// Without a gap: the ballot of its last batch, and the number of the last that it has merged.
    pub applied: Option<(Version, u64)>,
}

#[derive(Default)]
pub(super) struct Replica {
    acceptor: Acceptor,
    seen: Version,
    /// The node to which this one has left the database under that ballot.
    successor: Option<(Version, NodeId)>,
    /// The batches that change keys, and that the store has still to answer.
    in_store: VecDeque<BatchId>,
    /// The number of all batches that the store has still to answer.
    storing: usize,
    pub backlog: Backlog,
    pub catch_up: CatchUp,
    /// The store has refused a record of a later batch since the acceptor last changed.
    pub is_behind: bool,
    /// Its partition was being refilled since then, so the store's acceptor has an unknown gap.
    was_refilling: bool,
    /// The batch for which a commit was last handed to the store.
    committing: Option<(Version, u64)>,
    /// When the acceptor last changed, or a new batch was last asked for.
    stirred_ns: u64,
    /// When the store has last failed to log a promise or a batch.
    pub unlogged_ns: Option<u64>,
    /// When the lists, sorted sets and streams with each hash were last written.
    changes: Vec<Hlc>,
}

impl Replica {
    pub(super) fn restore(&mut self, acceptor: Acceptor) {
        if !acceptor.is_forgotten() {
            self.seen = self.seen.max(acceptor.promise());
        }
        self.acceptor = acceptor;
    }

    pub(super) fn acceptor(&self) -> &Acceptor {
        &self.acceptor
    }

    /// Whether it has lost its acceptor with its WAL, and has not recovered it yet.
    pub(super) fn is_forgotten(&self) -> bool {
        self.acceptor.is_forgotten()
    }

    pub(super) fn seen(&self) -> Version {
        self.seen
    }

    /// The node that is probably the sequencer.
    pub(super) fn holder(&self) -> Option<NodeId> {
        let successor = self.successor.filter(|(ballot, _)| *ballot >= self.seen);
        let seen = self.is_fenced().then_some(self.seen.node);
        successor.map(|(_, node)| node).or(seen)
    }

    pub(super) fn note_successor(&mut self, ballot: Version, node: NodeId) {
        self.successor = Some((ballot, node));
    }

    /// Whether it refuses plain writes and Paxos rounds.
    pub(super) fn is_fenced(&self) -> bool {
        self.seen > Version::default()
    }

    pub(super) fn is_complete(&self, cx: &Scope<'_>) -> bool {
        !self.catch_up.is_active()
            && cx.ledger_entry().is_some_and(|entry| {
                entry.state == PartitionState::Held && self.acceptor.is_complete(entry.settled)
            })
    }

    pub(super) fn local(&self, cx: &Scope<'_>) -> Local {
        let applied = (self.acceptor.position().0, self.acceptor.applied().number);
        Local {
            seen: self.seen,
            applied: self.is_complete(cx).then_some(applied),
        }
    }

    /// The acceptor, unless it is forgotten or the store is about to change its keys.
    pub(super) fn current_acceptor(&self) -> Option<&Acceptor> {
        (self.in_store.is_empty() && !self.is_forgotten()).then_some(&self.acceptor)
    }

    /// The epoch whose verification would close its gap, if it has one.
    pub(super) fn gap(&self, cx: &Scope<'_>) -> Option<Epoch> {
        let entry = cx
            .ledger_entry()
            .filter(|it| it.state == PartitionState::Held)?;
        self.acceptor.gap().filter(|gap| *gap > entry.settled)
    }

    /// That epoch, if it can be verified now.
    pub(super) fn closable_gap(&self, cx: &Scope<'_>) -> Option<Epoch> {
        let gap = self.gap(cx)?;
        let acceptors = cx.acceptors(prefix(cx.database));
        let are_all_here = usize::from(cx.usable(&acceptors).len()) == acceptors.nodes().len();
        (are_all_here && cx.rings.stage() == RingStage::Stable).then_some(gap)
    }

    /// The latest batch that changes keys, and is not known to be merged or dropped.
    pub(super) fn undecided(&self) -> Option<BatchId> {
        let pending = self.acceptor.pending().filter(|it| it.changes_keys());
        self.in_store.back().copied().or(pending.map(|it| it.id()))
    }

    pub(super) fn is_undecided(&self, id: BatchId) -> bool {
        self.in_store.contains(&id) || self.acceptor.pending().is_some_and(|it| it.id() == id)
    }

    /// Whether a key may have changed after a command found no elements under this version.
    pub(super) fn has_changed_since(&self, key: &[u8], seen: Version) -> bool {
        let slot = self.changes.get(xxh3_64(key) as usize % CHANGE_SLOTS);
        slot.is_some_and(|changed| *changed > seen.hlc) || self.acceptor.flushed() > seen.hlc
    }

    /// Whether it is in the next ring for this database, and has no batch of both rings yet.
    pub(super) fn lacks_joint_batch(&self, cx: &Scope<'_>) -> bool {
        let (rings, partition) = (cx.rings, cx.partition());
        rings.stage() == RingStage::Stream
            && self.acceptor.ring() < rings.version()
            && rings.holds_in(RingUse::NEXT, partition, cx.view.me)
            && is_moving(rings, partition)
            && !planted!(ReadyWithoutBatch)
    }

    /// Whether it has refilled its partition, and has had no batch since. Only a batch tells it
    /// which epoch has to be verified before it is consistent again.
    fn has_unknown_gap(&self, cx: &Scope<'_>) -> bool {
        let state = cx.ledger_entry().map(|entry| &entry.state);
        (self.was_refilling || self.acceptor.gap().is_none())
            && !self.acceptor.is_unused()
            && !self.is_forgotten()
            && state == Some(&PartitionState::Held)
    }

    /// Returns whether it needs a new batch.
    pub(super) fn tick(&mut self, cx: &mut Scope<'_>) -> bool {
        self.backlog.expire(cx.now.mono_ns);
        self.continue_catching_up(cx);
        let state = cx.ledger_entry().map(|entry| &entry.state);
        self.was_refilling |= state.is_some_and(|state| *state != PartitionState::Held)
            && cx
                .rings
                .holds_in(RingUse::CURRENT, cx.partition(), cx.view.me);
        let pending = self.acceptor.pending();
        let has_load_ended =
            self.acceptor.last().header().is_loading && closed_in(cx.view, cx.database).is_none();
        let is_waiting = pending.is_some_and(|batch| batch.changes_keys())
            || has_load_ended
            || self.has_unknown_gap(cx)
            || self.is_behind
            || self.catch_up.is_active();
        let is_stuck = is_waiting && cx.rings.is_holder(cx.partition(), cx.view.me);
        let is_due = cx.is_serving
            && (is_stuck || self.lacks_joint_batch(cx))
            && cx.now.mono_ns
                >= self.stirred_ns + PENDING_NS_MAX + COMMIT_ROUND_TRIPS * cx.span_ns();
        if is_due {
            self.stirred_ns = cx.now.mono_ns;
        }
        is_due
    }

    /// `decoded`: the batch in the request, if this node has made it.
    pub(super) fn serve(
        &mut self,
        cx: &mut Scope<'_>,
        from: ReplyTo,
        request: SequenceRequest,
        decoded: Option<Arc<Batch>>,
    ) {
        let (id, step) = (request.id, request.step);
        let status = match self.try_serve(cx, from, request, decoded) {
            Ok(Served::Queued) => return,
            Ok(Served::Done) => Status::Ok,
            Ok(Served::Deferred) => return self.answer_lagging(cx, from, id),
            Ok(Served::Page(batches)) => {
                let mut reply = self.reply(cx, id, Status::Ok);
                reply.records = batches;
                return cx.answer_sequencer(from, reply);
            }
            Err(status) => {
                cx.stats.replica_refusals += 1;
                if step == Step::Accept as i32 {
                    cx.output(Output::BatchRefused);
                }
                status
            }
        };
        if step != Step::Commit as i32 {
            let mut reply = self.reply(cx, id, status);
            reply.top = (status == Status::Outvoted).then(|| self.seen.into());
            cx.answer_sequencer(from, reply);
        }
    }

    fn try_serve(
        &mut self,
        cx: &mut Scope<'_>,
        reply_to: ReplyTo,
        request: SequenceRequest,
        decoded: Option<Arc<Batch>>,
    ) -> Result<Served, Status> {
        let step = Step::try_from(request.step).map_err(|_| Status::Malformed)?;
        let ballot = Version::from(request.ballot.ok_or(Status::Malformed)?);
        let (ring, database) = (TopologyVersion(request.topology), cx.database);
        let (rings, partition) = (cx.rings, cx.partition());
        if !cx.is_serving || self.is_forgotten() {
            return Err(Status::NotServing);
        }
        if ring < rings.rings().accepted_from && step != Step::Commit {
            return Err(Status::StaleTopology);
        }
        if ring <= rings.version() && !rings.holds_in(RingUse::BOTH, partition, cx.view.me) {
            return Err(Status::NotReplica);
        }
        self.backlog.note_replicated(request.replicated);
        let ticket = Ticket {
            reply_to,
            id: request.id,
            bytes: 0,
        };
        let commits = || Commits::take(&mut request.payload.clone()).map_err(|_| Status::Malformed);
        let step = match step {
            Step::Prepare if ballot < self.seen => return Err(Status::Outvoted),
            Step::Prepare => {
                observe(cx, ballot.hlc)?;
                let bytes = self.acceptor.last().bytes().len();
                cx.node.links.announce_transfer(cx.node.now.mono_ns, bytes);
                SequenceStep::Prepare(ballot)
            }
            Step::Accept => {
                if cx.store.is_full() {
                    return Err(Status::Overloaded);
                }
                let batch = decoded.map_or_else(|| decode(request.payload), Ok)?;
                self.admit(cx, ballot, &batch)?;
                self.note_arrival(cx, &batch);
                let is_new =
                    ballot >= self.seen && (ballot, batch.id().number) > self.acceptor.position();
                if !request.is_in_order || request.is_needed && self.catch_up.is_stuck() {
                    if is_new {
                        self.catch_up = CatchUp::default();
                    }
                    SequenceStep::Accept(ballot, ring, batch)
                } else if is_new && self.catch_up.is_active() {
                    self.seen = ballot;
                    self.catch_up.defer(ballot, ring, batch);
                    self.continue_catching_up(cx);
                    return Ok(Served::Deferred);
                } else {
                    SequenceStep::AcceptInOrder(ballot, ring, batch)
                }
            }
            Step::Batches => {
                let page = self.read_backlog(cx, request.payload, request.bytes_max)?;
                return Ok(Served::Page(page));
            }
            Step::Commit | Step::Confirm => {
                self.commit(cx, commits()?);
                return (ballot >= self.seen)
                    .then_some(Served::Done)
                    .ok_or(Status::Outvoted);
            }
            Step::Fetch => {
                let is_held = cx
                    .ledger_entry()
                    .is_some_and(|it| it.state == PartitionState::Held);
                let is_its = |key: &Bytes| is_key(key) && database_of(key) == Some(database);
                if !request.keys.iter().all(is_its) {
                    return Err(Status::Malformed);
                } else if ballot < self.seen {
                    return Err(Status::Outvoted);
                } else if !is_held {
                    return Err(Status::NotServing);
                } else if self.acceptor.promise() == Version::default() {
                    return Err(Status::Overloaded);
                }
                let query = ReadQuery::Fetch {
                    database,
                    commits: commits()?,
                    keys: request.keys,
                    bytes_max: request.bytes_max.try_into().unwrap_or(usize::MAX),
                    lists_keys: request.lists_keys,
                };
                cx.stats.replica_gets += 1;
                cx.store.ask(ticket, query);
                return Ok(Served::Queued);
            }
        };
        self.seen = self.seen.max(ballot);
        self.hand_to_store(cx, reply_to, ticket.id, step);
        Ok(Served::Queued)
    }

    fn hand_to_store(
        &mut self,
        cx: &mut Scope<'_>,
        reply_to: ReplyTo,
        id: u64,
        step: SequenceStep,
    ) {
        let mut bytes = 0;
        if let Some(batch) = step.batch() {
            bytes = batch.bytes().len();
            self.storing += 1;
            self.in_store
                .extend(batch.changes_keys().then(|| batch.id()));
        }
        let database = cx.database;
        cx.store.sequence(SequenceOp {
            ticket: Ticket {
                reply_to,
                id,
                bytes,
            },
            database,
            step,
        });
    }

    /// The page of batches that a lagging replica asks for.
    fn read_backlog(
        &mut self,
        cx: &mut Scope<'_>,
        mut ids: Bytes,
        bytes_max: u64,
    ) -> Result<Vec<Bytes>, Status> {
        let merged = BatchId::take(&mut ids).map_err(|_| Status::Malformed)?;
        let last = BatchId::take(&mut ids).map_err(|_| Status::Malformed)?;
        let bytes_max = bytes_max.clamp(1, PAGE_BYTES_MAX as u64) as usize;
        let now_ns = cx.now.mono_ns;
        let mut page = self.backlog.read(last, bytes_max, now_ns);
        if page.is_empty() {
            // Another batch may have been committed in place of its pending one.
            page = self.backlog.read(merged, bytes_max, now_ns);
        }
        let bytes = page.iter().map(Bytes::len).sum();
        if !cx.config.memory.admits_from_reserve(bytes) {
            return Err(Status::Overloaded);
        }
        cx.node.links.announce_transfer(now_ns, bytes);
        Ok(page)
    }

    /// Another replica has answered the request for a page of its backlog.
    pub(super) fn on_page(&mut self, cx: &mut Scope<'_>, reply: SequenceReply) {
        self.catch_up.on_reply(cx, &reply);
        for bytes in reply.records {
            let Ok(batch) = decode(bytes) else { break };
            let origin = batch.id().origin;
            if cx.store.is_full() || self.admit(cx, origin, &batch).is_err() {
                break;
            }
            self.seen = self.seen.max(origin);
            self.note_arrival(cx, &batch);
            self.hand_to_store(cx, ReplyTo::Me, UNANSWERED, SequenceStep::Learn(batch));
        }
        self.continue_catching_up(cx);
    }

    fn continue_catching_up(&mut self, cx: &mut Scope<'_>) {
        if self.catch_up.is_active() && self.storing == 0 && !cx.store.is_full() {
            for step in self.catch_up.advance(cx, &self.acceptor, self.seen) {
                self.hand_to_store(cx, ReplyTo::Me, UNANSWERED, step);
            }
        }
    }

    fn answer_lagging(&self, cx: &mut Scope<'_>, to: ReplyTo, id: u64) {
        let mut reply = self.reply(cx, id, Status::Overloaded);
        reply.is_lagging = true;
        cx.answer_sequencer(to, reply);
    }

    fn admit(&self, cx: &mut Scope<'_>, ballot: Version, batch: &Batch) -> Result<(), Status> {
        let is_new = batch.id().origin == ballot;
        if is_new && !cx.config.memory.admits_from_reserve(batch.bytes().len()) {
            return Err(Status::Overloaded);
        }
        let is_valid = |it: &Record| {
            database_of(&it.key) == Some(cx.database)
                && it.value().map_or(0, Bytes::len) <= VALUE_BYTES_MAX
        };
        if !batch.writes().iter().all(is_valid) {
            return Err(Status::Malformed);
        }
        // A replica that has used half of its disk reserve leaves values to the others.
        if cx.disks.is_scarce(cx.view.me) && batch.writes().iter().any(|it| it.value().is_some()) {
            let acceptors = cx.acceptors(prefix(cx.database));
            let needs = || cx.rings.result_needs(&acceptors, 0);
            if cx.check_space(&acceptors, needs, true).is_ok() {
                return Err(Status::Overloaded);
            }
        }
        observe(cx, batch.header().top)?;
        cx.stats.replica_puts += batch.writes().len() as u64;
        Ok(())
    }

    /// Lets the clients that wait for the keys of a batch know of it.
    fn note_arrival(&mut self, cx: &mut Scope<'_>, batch: &Arc<Batch>) {
        cx.output(Output::Accepting(batch.clone()));
        for record in batch.writes() {
            use Collection::{List, SortedSet, Stream};
            if matches!(record.body, Body::Collection(List | SortedSet | Stream, _)) {
                self.changes.resize(CHANGE_SLOTS, Hlc(0));
                let slot = &mut self.changes[xxh3_64(&record.key) as usize % CHANGE_SLOTS];
                *slot = record.version.hlc.max(*slot);
            }
        }
    }

    /// Has the store merge the last batch, if these commits include it.
    fn commit(&mut self, cx: &mut Scope<'_>, commits: Commits) {
        let is_new = self.committing != Some(self.acceptor.position());
        let is_pending = is_new && self.acceptor.committed_by(&commits).is_some();
        if is_pending || self.in_store.iter().any(|id| commits.include(*id)) {
            self.committing = Some(self.acceptor.position());
            self.hand_to_store(cx, ReplyTo::Me, UNANSWERED, SequenceStep::Commit(commits));
        }
    }

    fn reply(&self, cx: &Scope<'_>, id: u64, status: Status) -> SequenceReply {
        SequenceReply {
            id,
            status: status as i32,
            is_complete: self.is_complete(cx),
            merged: self.acceptor.applied().number,
            ..SequenceReply::default()
        }
    }

    pub(super) fn on_stored(&mut self, cx: &mut Scope<'_>, done: SequenceDone) {
        if done.acceptor.position() != self.acceptor.position() {
            self.stirred_ns = cx.now.mono_ns;
            self.is_behind = false;
            self.was_refilling = false;
        }
        if done.acceptor.flushed() > self.acceptor.flushed() {
            cx.output(Output::Flushed);
        }
        self.acceptor = done.acceptor.clone();
        if let Some(batch) = &done.merged {
            self.backlog.push(batch, cx.now.mono_ns);
        }
        if let Some(batch) = done.op.step.batch() {
            self.storing = self.storing.saturating_sub(1);
            self.in_store.pop_front_if(|_| batch.changes_keys());
            cx.time.note_stored(batch.header().top);
        }
        self.answer_step(cx, done);
        self.continue_catching_up(cx);
    }

    fn answer_step(&mut self, cx: &mut Scope<'_>, done: SequenceDone) {
        let Ticket { reply_to, id, .. } = done.op.ticket;
        let (status, top) = match done.result {
            Some(Ok(())) => (Status::Ok, None),
            Some(Err(SequenceRefusal::Outvoted(top))) => (Status::Outvoted, Some(top)),
            Some(Err(SequenceRefusal::EpochClosed)) => (Status::EpochClosed, None),
            Some(Err(SequenceRefusal::Lagging)) => {
                if let SequenceStep::AcceptInOrder(ballot, ring, batch) = done.op.step {
                    self.catch_up.defer(ballot, ring, batch);
                }
                if id != UNANSWERED {
                    self.answer_lagging(cx, reply_to, id);
                }
                return;
            }
            Some(Err(SequenceRefusal::NotHere)) | None => (Status::Overloaded, None),
        };
        if status == Status::Overloaded && !matches!(done.op.step, SequenceStep::Commit(_)) {
            self.unlogged_ns = Some(cx.now.mono_ns);
        }
        let mut reply = self.reply(cx, id, status);
        reply.top = top.map(Into::into);
        match done.op.step {
            SequenceStep::Commit(_) => return self.committing = None,
            SequenceStep::Adopt(_) => return self.restore(self.acceptor.clone()),
            _ if id == UNANSWERED => return,
            SequenceStep::Prepare(_) if status == Status::Ok => {
                let mut state = Vec::new();
                self.acceptor.put(&mut state);
                (reply.acceptor, reply.batch) =
                    (state.into(), self.acceptor.last().bytes().clone());
                reply.top = Some(done.legacy.top.into());
                reply.is_empty = done.legacy.is_empty;
                reply.intent_keys = done.legacy.intent_keys.into_iter().collect();
            }
            _ => {}
        }
        cx.answer_sequencer(reply_to, reply);
    }

    /// The store has read the keys of a fetch, or has failed to.
    pub(super) fn on_fetched(&self, cx: &mut Scope<'_>, ticket: Ticket, read: Option<ReadAnswer>) {
        let mut reply = self.reply(cx, ticket.id, Status::StorageFailed);
        if let Some(ReadAnswer::Records {
            records,
            listed,
            settled,
        }) = read
        {
            let found = records.iter().flatten().flatten();
            let bytes = found.map(Record::encoded_len).sum();
            reply.status = Status::Overloaded as i32;
            if cx.config.memory.admits_from_reserve(bytes) {
                let encoded = records.iter().map(|it| match it {
                    Some(record) => record.as_ref().map(encode).unwrap_or_default(),
                    None => SequenceReply::UNREADABLE,
                });
                reply.records = encoded.collect();
                (reply.is_listed, reply.listed) = (listed.is_some(), listed.unwrap_or_default());
                (reply.status, reply.settled) = (Status::Ok as i32, settled.0);
            }
        }
        cx.answer_sequencer(ticket.reply_to, reply);
    }
}

fn decode(bytes: Bytes) -> Result<Arc<Batch>, Status> {
    // Its records stay in the memtable, and must not keep a link's whole buffer alive.
    let bytes = match bytes.len() <= LARGE_BYTES {
        true => Bytes::copy_from_slice(&bytes),
        false => bytes,
    };
    let batch = Batch::decode(bytes).map_err(|_| Status::Malformed)?;
    Ok(Arc::new(batch))
}

fn observe(cx: &mut Scope<'_>, stamp: Hlc) -> Result<(), Status> {
    cx.observe(stamp).map_err(|_| {
        cx.stats.clock_skew_refusals += 1;
        Status::ClockSkew
    })
}
