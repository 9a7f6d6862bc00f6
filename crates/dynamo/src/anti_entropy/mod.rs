//! Anti-entropy: comparing closed epochs with the other replicas, and becoming equal.
//!
//! Hints and read repair bring most of what a replica missed; this is what proves that nothing is
//! missing (DeCandia et al., *Dynamo*, 2007, section 4.7). A **round** reads the roots of this
//! replica's closed epochs that are not settled yet and tells them to each other member of the
//! partitions' groups, many in one message. Who answers *differs* is compared more closely
//! ([`repair`]); when all have answered *equal* to the same root, the watermark rises. The rules
//! and their proof are in `mds_protocol::verification`; what is equal is the store's to say, and it
//! says so once more, on its own thread, before it raises a watermark.
//!
//! Where a replica has lost its rows, the records are compared instead ([`full_repair`]).
//!
//! **Each replica pulls** what it lacks and none pushes, so two replicas never repair one another
//! in circles.
//!
//! **Invariants**
//!
//! 1. A watermark rises only in a group that holds all replicas of all rings in force, under one
//!    version of the rings, and not while the partition changes hands.
//! 2. A member that is away blocks settling, and nothing else: rounds with the others go on.
//! 3. All of it is bounded: one comparison in flight per member, [`repair::REPAIRS_MAX`] repairs,
//!    bounded pages; a member that does not answer is asked less and less often.
//! 4. A cluster in which nothing was written costs a few messages an epoch, and nothing between.

mod context;
mod exchange;
mod full_repair;
mod pacing;
mod refill;
mod repair;
mod report;
pub(crate) mod reunion;
mod rounds;
mod scrub;
mod serve;
mod settling;
mod stream;
mod tasks;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mds_protocol::verification::Progress;
use mds_storage::space::CopyTarget;
use mds_storage::store::{Ledger, PartitionState, Purpose};
use mds_types::{Epoch, NodeId, PartitionId, Record, RingUse, Rings, TopologyVersion};

use crate::rings::RingMap;
use crate::slab::{Deadlines, Slab};
use crate::store_io::{LedgerOrder, ReplyTo, StoreDone, Ticket};
use crate::sync_io::{SyncAnswer, SyncQuery};
use crate::wire::{Message, Status};

pub(crate) use context::Context;
pub use full_repair::BACKLOG_EPOCHS_MAX;
use full_repair::{FullRepairs, PageOp};
use pacing::Pacing;
use repair::RepairOp;
pub use report::{Copying, SyncReport};
use rounds::CompareOp;
use scrub::ScrubOp;
pub use scrub::{STEP_LOOKS_MIN, ScrubStats};
use serve::failed_answer;
use stream::StreamOp;
pub use tasks::RingReport;
use tasks::RingTasks;

/// A question to a member, or to this node's own store, has to be answered within this time,
/// nanoseconds.
pub const STEP_TIMEOUT_NS: u64 = 10_000_000_000;

/// What anti-entropy has cost and brought since the start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SyncStats {
    /// Messages sent, questions and answers.
    pub messages: u64,
    /// Bytes in them.
    pub bytes: u64,
    /// Messages received, likewise.
    pub messages_received: u64,
    /// Bytes in them.
    pub bytes_received: u64,
    /// (partition, epoch) pairs compared with another replica.
    pub comparisons: u64,
    /// Of these, those that differed.
    pub differences: u64,
    /// Index rows received.
    pub rows: u64,
    /// Index rows sent.
    pub rows_sent: u64,
    /// Records received to repair what was missing here.
    pub records: u64,
    /// Records sent to repair what was missing elsewhere.
    pub records_sent: u64,
    /// Records received while whole partitions were copied here.
    pub streamed: u64,
    /// Bytes of these.
    pub streamed_bytes: u64,
    /// Records sent to replicas that copy whole partitions from here.
    pub streamed_sent: u64,
    /// Partitions that were copied here to the end.
    pub partitions_streamed: u64,
    /// (partition, epoch) pairs that this replica has settled.
    pub settled: u64,
    /// Partitions that were found to be wrong here, and were wiped to be copied anew.
    pub rebuilt: u64,
    /// Partitions whose watermark a full repair has raised.
    pub full_repairs: u64,
}

/// What this node knows of the verification of the partitions that it holds.
#[derive(Default)]
pub struct AntiEntropy {
    /// Operations in flight. Their numbers are their own: members answer by a message of another
    /// kind than a request's, and the store by [`ReplyTo::AntiEntropy`].
    ops: Slab<SyncOp>,
    deadlines: Deadlines,
    /// What became of records that were to be merged, until the end of the turn.
    merged: VecDeque<(u64, Status)>,
    /// What the store has promised.
    ledger: Option<Arc<Ledger>>,
    progress: BTreeMap<PartitionId, Progress>,
    /// The version of the rings that the groups were made from.
    grouped: Option<TopologyVersion>,
    members: BTreeMap<NodeId, Member>,
    /// The round under way: its operation's number.
    round: Option<u64>,
    next_round_ns: u64,
    /// Comparisons that found a difference, and wait to be looked at.
    differing: VecDeque<(NodeId, PartitionId, Epoch)>,
    /// The pairs among them and under repair: of one pair only one difference is looked at at a
    /// time, or the same records would come from several members.
    queued: BTreeSet<(PartitionId, Epoch)>,
    /// Partitions that are not compared, because a database in them is catching up in order. The
    /// store would refuse the records that a repair fetches.
    pub catching_up: BTreeSet<PartitionId>,
    repairs: usize,
    /// The repairs that have brought many records, and their partitions. Those are not compared
    /// meanwhile, because each comparison would have to hash all their rows again.
    filling: BTreeMap<u64, PartitionId>,
    /// Repairs that rest, and go on in this order.
    resting: VecDeque<u64>,
    pacing: Pacing,
    streams: stream::Streams,
    cursors: stream::Cursors,
    scrub: scrub::Scrubbing,
    full: FullRepairs,
    tasks: RingTasks,
    /// Since when something keeps the oldest open epoch from being settled, and who.
    blocked: BTreeMap<NodeId, u64>,
    stats: SyncStats,
    figures: report::Figures,
}

/// How it goes with one member.
#[derive(Debug, Default)]
struct Member {
    in_flight: bool,
    not_before_ns: u64,
    pause_ns: u64,
    /// Partitions that it said it had not, or not yet.
    lacks: BTreeSet<PartitionId>,
}

/// An operation of anti-entropy in flight.
enum SyncOp {
    Compare(CompareOp),
    Repair(Box<RepairOp>),
    Stream(StreamOp),
    Scrub(Box<ScrubOp>),
    Page(Box<PageOp>),
}

impl SyncOp {
    /// Whether it waits for this node.
    fn waits_for(&self, node: NodeId) -> bool {
        match self {
            SyncOp::Compare(op) => op.waits_for(node),
            SyncOp::Repair(op) => op.waits_for(node),
            SyncOp::Stream(op) => op.waits_for(node),
            SyncOp::Scrub(op) => op.waits_for(node),
            SyncOp::Page(op) => op.waits_for(node),
        }
    }
}

// ---- what the core tells it ---------------------------------------------------------------------

impl AntiEntropy {
    /// The store's promises have changed.
    pub(crate) fn on_ledger(&mut self, ledger: Arc<Ledger>, rings: &RingMap, me: NodeId) {
        let before = self.ledger.replace(ledger.clone());
        if let Some(before) = &before {
            self.stats.note_ledger(before, &ledger);
        }
        self.drop_outdated_copies(&ledger);
        let was_closed = before.map_or(Epoch(0), |before| before.closed);
        if ledger.closed > was_closed {
            // There is something to compare: at once.
            self.next_round_ns = 0;
            for member in self.members.values_mut() {
                member.not_before_ns = 0;
                member.pause_ns = 0;
            }
        }
        for (partition, progress) in &mut self.progress {
            let settled = ledger.partition(*partition).settled;
            progress.forget(settled);
        }
        self.regroup(rings, me);
    }

    /// Goes by the groups of the rings in force.
    pub(crate) fn regroup(&mut self, rings: &RingMap, me: NodeId) {
        let Some(ledger) = self.ledger.clone() else {
            return;
        };
        let version = rings.version();
        let is_new = self.grouped != Some(version);
        let excluded = &rings.rings().excluded;
        // No stage ends without the acknowledgement of a member, unless that is excluded.
        let has_missed_stage = ledger.acked.0 > 0 && ledger.acked < rings.rings().accepted_from;
        self.tasks.was_excluded |= has_missed_stage || excluded.contains(&me);
        for partition in (0..rings.partition_count()).map(PartitionId) {
            let is_here = matches!(
                ledger.partition(partition).state,
                PartitionState::Held | PartitionState::Streaming { .. }
            );
            if !is_here || !rings.holds_in(RingUse::BOTH, partition, me) {
                self.progress.remove(&partition);
                continue;
            }
            if !is_new && self.progress.contains_key(&partition) {
                continue;
            }
            let group = rings.replicas(partition, RingUse::BOTH);
            let others = group.nodes().iter().copied();
            let others = others.filter(|node| *node != me && !excluded.contains(node));
            let progress = self.progress.entry(partition).or_default();
            progress.regroup(version, others);
            progress.forget(settled_of(&ledger, partition));
        }
        self.grouped = Some(version);
        let progress = self.progress.values();
        let members: BTreeSet<NodeId> = progress.flat_map(Progress::members).collect();
        self.members.retain(|node, _| members.contains(node));
        for node in members {
            self.members.entry(node).or_default();
        }
        self.regroup_full_repairs(&ledger, version);
    }

    /// The store has carried out orders.
    pub(crate) fn on_store_done(&mut self, cx: &mut Context<'_>, done: &mut StoreDone) {
        if let Some(refused) = done.settled.take() {
            self.tasks.is_settling = false;
            self.on_settle_refused(&refused);
        }
        self.stats.settled += done.settled_count;
        self.stats.full_repairs += done.fully_repaired;
        if let Some(ledger) = done.ledger.take() {
            self.on_ledger(ledger, cx.rings, cx.view.me);
            self.on_task_done();
        }
        if let Some(is_durable) = done.ingested {
            self.on_ingested(cx, is_durable);
        }
        if !done.wrong.is_empty() {
            self.on_wrong(cx, &done.wrong);
        }
        self.scrub.stats.rebuilt += done.rebuilt;
    }

    /// Partitions whose sets were verified without what is here, or with what is not: they are
    /// copied anew.
    fn on_wrong(&mut self, cx: &mut Context<'_>, partitions: &[PartitionId]) {
        if self.tasks.was_excluded {
            tracing::warn!(
                ?partitions,
                "this node was excluded from a ring change, and the others have verified their \
                 data without it: copying these partitions again"
            );
        } else {
            for partition in partitions {
                tracing::error!(
                    %partition,
                    "this replica's data differs from the data verified on all replicas: removing \
                     the partition and copying it again"
                );
            }
        }
        self.stats.rebuilt += partitions.len() as u64;
        cx.order(LedgerOrder::Wipe(partitions.to_vec()));
    }

    /// The store has merged a record for an operation, or has not. What follows from it comes with
    /// [`AntiEntropy::settle`].
    pub(crate) fn on_merged(&mut self, id: u64, status: Status) {
        self.merged.push_back((id, status));
    }

    /// Whether there is something to [settle](AntiEntropy::settle).
    pub(crate) fn is_unsettled(&self) -> bool {
        !self.merged.is_empty()
    }

    /// The end of a turn: operations hear what became of their records.
    pub(crate) fn settle(&mut self, cx: &mut Context<'_>) {
        while let Some((id, status)) = self.merged.pop_front() {
            match self.ops.get(id) {
                Some(SyncOp::Stream(_)) => self.on_stream_merged(cx, id, status),
                _ => self.on_fetched_merged(cx, id, status),
            }
        }
    }

    /// The store's reader has answered a question of this node's own, or of a member. `None`: it
    /// failed.
    pub(crate) fn on_read(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        question: &SyncQuery,
        answer: Option<SyncAnswer>,
    ) {
        if let ReplyTo::Link(link) = ticket.reply_to {
            let (status, mut answer) = match answer {
                Some(answer) => (Status::Ok, answer),
                None => (Status::StorageFailed, failed_answer(question)),
            };
            if let (SyncQuery::Compare { roots, .. }, SyncAnswer::Compared(answers)) =
                (question, &mut answer)
            {
                self.withhold_confirmations(cx.now.mono_ns, roots, answers);
            }
            if let (SyncQuery::Stream(query), SyncAnswer::Stream(page)) = (question, &answer)
                && let Some((id, next)) =
                    self.cursors.advance(link, ticket.id, query, page.as_ref())
            {
                cx.ask_for(ticket.reply_to, id, SyncQuery::Stream(next));
            }
            if let (SyncQuery::Range(query), SyncAnswer::Range(page)) = (question, &answer)
                && let Some(peer) = cx.peer(link)
            {
                self.on_range_served(cx, peer, query, page);
            }
            return self.answer(cx, link, ticket.id, status, answer);
        }
        let id = ticket.id;
        match (self.ops.get(id), answer) {
            (Some(SyncOp::Compare(CompareOp::Reading)), Some(SyncAnswer::Roots(roots))) => {
                self.on_own_roots(cx, id, &roots)
            }
            (Some(SyncOp::Compare(_)), _) => self.on_compare_failed(cx, id),
            (Some(SyncOp::Repair(_)), answer) => self.on_repair_own(cx, id, answer),
            (Some(SyncOp::Scrub(_)), answer) => self.on_scrub_own(cx, id, answer),
            (Some(SyncOp::Page(_)), answer) => self.on_page_own(cx, id, answer),
            (Some(SyncOp::Stream(_)) | None, _) => {}
        }
    }

    /// A member cannot be asked any more: what waits for it moves on at once.
    pub(crate) fn on_peer_lost(&mut self, cx: &mut Context<'_>, peer: NodeId) {
        for id in self.ops.ids() {
            if self.ops.get(id).is_some_and(|op| op.waits_for(peer)) {
                self.fail(cx, id);
            }
        }
    }

    /// When [`AntiEntropy::on_time`] is due, if it is, monotonic nanoseconds.
    pub(crate) fn due_ns(&mut self) -> Option<u64> {
        let ops = &self.ops;
        self.deadlines.prune(|id| ops.contains(id));
        let due = [self.deadlines.next_ns(), self.pacing.due_ns()];
        due.into_iter().flatten().min()
    }

    /// Time has passed: deadlines, and rests that are over.
    pub(crate) fn on_time(&mut self, cx: &mut Context<'_>) {
        while let Some(id) = self.deadlines.pop_due(cx.now.mono_ns) {
            self.on_deadline(cx, id);
        }
        if self.pacing.take_due(cx.now) && cx.is_at_work {
            self.bring_on(cx);
        }
    }

    /// Begins a round, repairs and streams, if there is something to do. `has_drained`: all
    /// requests that were begun under older versions of the rings have ended.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_>, has_drained: bool) {
        self.acknowledge_below_floor(cx, has_drained);
        if !cx.is_at_work || self.ledger.is_none() {
            return;
        }
        self.pacing.set_rate(cx.config.copies.bytes_per_s);
        // Who holds no data, not yet or no more, owes the ring its word all the same.
        self.tick_tasks(cx, has_drained);
        self.tick_report(cx);
        self.bring_on(cx);
        if cx.is_replica {
            self.tick_scrub(cx);
            self.begin_round(cx);
            self.tick_full_repairs(cx);
        }
    }

    /// Gives up all that is in flight: this node is shutting down.
    pub(crate) fn abandon(&mut self) {
        for id in self.ops.ids() {
            self.ops.remove(id);
        }
    }

    // ---- what the core asks it ------------------------------------------------------------------

    /// What the store has promised, once it is open.
    pub fn ledger(&self) -> Option<&Arc<Ledger>> {
        self.ledger.as_ref()
    }

    /// Operations in flight.
    pub fn in_flight(&self) -> usize {
        self.ops.len()
    }

    /// Whether nothing is under way, or left to be done, that ticks carry on. Epochs that others
    /// have not closed yet are asked about in quiet ticks, too.
    pub(crate) fn is_at_rest(&self, now_ns: u64, rings: &RingMap, epoch: Epoch) -> bool {
        self.ops.len() == 0
            && self.differing.is_empty()
            && self.resting.is_empty()
            && self.streams.is_at_rest()
            && self.full.is_at_rest()
            && self.figures.is_all_here()
            && !self.owes_word(rings, epoch)
            && self.is_scrub_resting(now_ns)
    }
}

// ---- common to its parts ------------------------------------------------------------------------

impl AntiEntropy {
    /// Goes on with what is brought here.
    fn bring_on(&mut self, cx: &mut Context<'_>) {
        if cx.is_replica {
            self.begin_repairs(cx);
            self.tick_streams(cx);
            self.begin_pages(cx);
            return;
        }
        // It may be about to hold something: it makes place for that before writes come.
        let next = cx.rings.rings().next.as_ref();
        if next.is_some_and(|ring| ring.topology.member(cx.view.me).is_some()) {
            self.tick_streams(cx);
        }
    }

    /// Has records merged here; the operation hears of each what became of it.
    fn merge(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        records: impl IntoIterator<Item = (Purpose, Record)>,
    ) {
        for (purpose, record) in records {
            if !cx.merge(id, purpose, record) {
                self.on_merged(id, Status::ClockSkew);
            }
        }
    }

    /// A page that was brought here is merged.
    fn note_merged_page(&mut self, cx: &Context<'_>, since_ns: u64) {
        let took_ns = cx.now.mono_ns.saturating_sub(since_ns);
        self.pacing.note_merged(cx.now, took_ns, cx.served);
    }

    /// Sends a question to a member. False: nothing was sent.
    fn send(&mut self, cx: &mut Context<'_>, to: NodeId, message: &Message) -> bool {
        let is_sent = cx.send(to, message);
        if is_sent {
            self.stats.note_sent(message);
        }
        is_sent
    }
}

/// Whether the replicas of a partition are others in the next ring.
pub fn is_moving(rings: &RingMap, partition: PartitionId) -> bool {
    let sorted = |nodes: &[NodeId]| {
        let mut nodes = nodes.to_vec();
        nodes.sort_unstable();
        nodes
    };
    rings.next().is_some_and(|next| {
        sorted(next.replicas(partition)) != sorted(rings.current().replicas(partition))
    })
}

/// What a node is to the ring change in progress, as it copies the partitions that it gains.
pub fn copy_target(rings: &Rings, node: NodeId) -> CopyTarget {
    if !rings.excluded.is_empty() && rings.current.topology.member(node).is_none() {
        CopyTarget::Replacement
    } else {
        CopyTarget::Other
    }
}

/// From where on a partition is compared: a stream brings what its source had settled.
pub fn settled_of(ledger: &Ledger, partition: PartitionId) -> Epoch {
    let entry = ledger.partition(partition);
    match &entry.state {
        PartitionState::Streaming { settled, .. } => entry.settled.max(*settled),
        _ => entry.settled,
    }
}
