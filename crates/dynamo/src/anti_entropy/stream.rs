//! Copying whole partitions here: those that this node gains, and those that it had to give up as
//! wrong.
//!
//! A stream pulls pages in key order from one source and merges them like any other records. Its
//! beginning is a *probe*: the replicas that can be asked say how far they have settled, and the
//! one with the highest watermark becomes the source. Its watermark and chain go into the ledger
//! before the first record, because they say what the copy will have settled when it is whole; so
//! another source may go on with a stream only if it has the same past. If it has settled less, it
//! shows that by its roots, as it must when the first source is lost for good.
//!
//! A copy that has begun is not wiped to begin anew from a source that has settled less: writes
//! were acknowledged because they are in it, and it would lose them.
//!
//! Progress is kept in the ledger every [`PAGES_KEPT_EVERY`] pages; a crash costs that many pages
//! at most.
//!
//! **It gives way.** At most [`STREAMS_MAX`] at a time, each with one page in flight, at the pace
//! of all that is brought here ([`super::pacing`]).
//!
//! A source may still settle an epoch in the moment in which a change begins, after it was asked.
//! Then what its rows said of that epoch is gone, the copy's root of it matches no other replica's,
//! and the copy is found wrong, wiped, and made once more with the higher watermark. It costs a
//! second copy and nothing else.
//!
//! What is written while the stream passes does not depend on it: writes reach this node by
//! themselves, and what of closed epochs is missing is brought by verification.
//!
//! A partition that this node has lost is copied from all other replicas ([`super::refill`]). One
//! that is *gained* needs no more than one source: it is read only after it was verified.
//!
//! **It does not wait for Paxos rounds.** As long as a partition of the present ring is being
//! filled here, Paxos rounds on its keys get no promise from this replica. With another one dead
//! they may need it to end, so a copy that waited for them would wait for ever. What the source has
//! of a Paxos round that is not known to be decided comes with the write intent on its keys, all of
//! it in one piece: so it counts here as it does there.
//!
//! **When no source is left.** A change may take a partition from replicas that are all
//! gone for good, because an administrator has given them up. Then there is nothing to copy, and
//! its new replicas begin with nothing: as if all epochs that are closed had been found empty. A
//! copy that had begun ends with what has come.
//!
//! Records do not tell what they have superseded, and the epochs that are still to be verified want
//! to know: every key that was written twice in the last hour, say, would be a difference. So the
//! last page brings the rows of such versions along. That spares the comparison most of its work,
//! and nothing depends on it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use mds_protocol::verification::chain;
use mds_storage::IndexRow;
use mds_storage::store::{
    BUCKET_COUNT, Leaves, Ledger, PartitionState, Prepare, Purpose, Settlement,
};
use mds_types::{Epoch, NodeId, PartitionId, Record, RingStage, RingUse, Version};

use super::refill::{Fences, Refill, is_refill};
use super::repair::row_of;
use super::serve::version;
use super::{AntiEntropy, Context, STEP_TIMEOUT_NS, SyncOp, decode_all};
use crate::store_io::{LedgerOrder, ROWS_JOINED_MAX};
use crate::sync_io::root_of;
use crate::wire::{Message, Seen, Status, Stream, StreamReply, Undecided, hash_of};

/// Partitions that are copied at a time.
const STREAMS_MAX: usize = 4;

/// Paxos rounds that were copied undecided and are remembered for each partition, at most. One that
/// is forgotten comes once more for each of its keys.
const TAKEN_MAX: usize = 256;

/// Partitions for which a source is looked for at a time: what is found together is written down
/// together.
const PROBES_MAX: usize = 64;

/// Progress is made durable after so many pages.
const PAGES_KEPT_EVERY: u32 = 64;

/// Whole copies that are written down together, at most.
const FINISHED_MAX: usize = 32;

/// A whole copy waits so long, at most, for others to be written down with it, nanoseconds: each
/// time is a synced write, for which all other records wait.
const FINISHED_WAIT_NS: u64 = 100_000_000;

/// A stream that failed is tried again after this long, nanoseconds.
const RETRY_NS: u64 = 300_000_000;

/// What is known of streams between their pages.
#[derive(Debug, Default)]
pub(super) struct Streams {
    /// Partitions with an operation in flight.
    busy: BTreeSet<PartitionId>,
    /// Of these, the ones for which a source is looked for.
    probing: usize,
    /// When partitions may be looked at again: after a failure, or when the ledger should know.
    not_before_ns: BTreeMap<PartitionId, u64>,
    /// What was given up here and is filled again.
    refills: BTreeMap<PartitionId, Refill>,
    pub(super) fences: Fences,
    /// Up to which key each has come, ahead of what the ledger knows, and pages since that was
    /// told.
    at: BTreeMap<PartitionId, (Bytes, u32)>,
    /// Paxos rounds that have come with all of their keys although they are not known to be
    /// decided.
    taken: BTreeMap<PartitionId, VecDeque<Version>>,
    /// Whole copies that are to be written down as such, and until when they may wait for that.
    finished: Vec<PartitionId>,
    finished_until_ns: u64,
    /// The chain of a partition in which nothing was ever written, up to this epoch.
    nothing: (Epoch, u128),
}

impl Streams {
    /// Whose copy a partition takes next that is filled again, and whether it is the first. None if
    /// no source can be asked now.
    fn refill_from(
        &mut self,
        partition: PartitionId,
        usable: &[NodeId],
        turn: usize,
    ) -> Option<(NodeId, bool)> {
        let refill = self.refills.entry(partition).or_default();
        let is_left = |node: &&NodeId| !refill.done.contains(node);
        let left: Vec<NodeId> = usable.iter().filter(is_left).copied().collect();
        let source = match refill.source.filter(|source| left.contains(source)) {
            Some(source) => source,
            None => {
                let source = *left.get(turn % left.len().max(1))?;
                // What another one has brought says nothing of what this one has.
                self.at.remove(&partition);
                self.taken.remove(&partition);
                refill.source = Some(source);
                source
            }
        };
        Some((source, refill.done.is_empty()))
    }

    /// Whether nothing is being copied, nor waits to be written down.
    pub(super) fn is_at_rest(&self) -> bool {
        self.busy.is_empty() && self.finished.is_empty()
    }
}

/// A stream's step in flight.
pub(super) enum StreamOp {
    /// Asking who has settled how far.
    Probe {
        partition: PartitionId,
        waiting: BTreeSet<NodeId>,
        best: Option<Settlement>,
    },
    /// A page was asked for.
    Page {
        partition: PartitionId,
        source: NodeId,
    },
    /// Its records are being merged.
    Merging {
        partition: PartitionId,
        last: Option<Bytes>,
        more: bool,
        left: usize,
        has_failed: bool,
        since_ns: u64,
        /// To be kept when they are there.
        superseded: Vec<(Epoch, IndexRow)>,
        /// The Paxos round that they belong to, if it is not known to be decided.
        undecided: Option<Version>,
    },
}

impl StreamOp {
    fn partition(&self) -> PartitionId {
        match self {
            StreamOp::Probe { partition, .. }
            | StreamOp::Page { partition, .. }
            | StreamOp::Merging { partition, .. } => *partition,
        }
    }

    /// Whether it waits for this node.
    pub(super) fn waits_for(&self, node: NodeId) -> bool {
        match self {
            StreamOp::Probe { waiting, .. } => waiting.contains(&node),
            StreamOp::Page { source, .. } => *source == node,
            StreamOp::Merging { .. } => false,
        }
    }
}

impl AntiEntropy {
    /// Begins what has to be copied here, as far as there is room.
    pub(super) fn tick_streams(&mut self, cx: &mut Context<'_>) {
        let Some(ledger) = self.ledger.clone() else {
            return;
        };
        self.streams.fences.update(cx, &ledger);
        if self.pacing.may_go_on(cx.now) {
            self.begin_streams(cx, &ledger);
        }
        self.write_finished_down(cx);
    }

    fn begin_streams(&mut self, cx: &mut Context<'_>, ledger: &Ledger) {
        for partition in (0..cx.rings.partition_count()).map(PartitionId) {
            let streams = &self.streams;
            let may_probe = streams.probing < PROBES_MAX;
            let may_copy = streams.busy.len() - streams.probing < STREAMS_MAX;
            if !may_probe && !may_copy {
                return;
            }
            let not_before_ns = self.streams.not_before_ns.get(&partition);
            if self.streams.busy.contains(&partition)
                || not_before_ns.is_some_and(|&at_ns| at_ns > cx.now.mono_ns)
            {
                continue;
            }
            match &ledger.partition(partition).state {
                PartitionState::Absent if may_probe && wants_stream(cx, partition) => {
                    self.probe(cx, partition);
                }
                PartitionState::Streaming { .. } if may_copy && may_stream(cx, partition) => {
                    self.next_page(cx, partition);
                }
                _ => {}
            }
        }
    }

    /// Has the ledger say which copies are whole, those of a while together.
    fn write_finished_down(&mut self, cx: &mut Context<'_>) {
        let streams = &mut self.streams;
        let is_last = streams.busy.len() == streams.probing;
        let is_due = is_last
            || streams.finished.len() >= FINISHED_MAX
            || cx.now.mono_ns >= streams.finished_until_ns;
        if is_due && !streams.finished.is_empty() {
            let finished = std::mem::take(&mut streams.finished);
            for partition in &finished {
                // The ledger should know by then.
                let at_ns = cx.now.mono_ns + RETRY_NS;
                streams.not_before_ns.insert(*partition, at_ns);
            }
            cx.order(LedgerOrder::FinishStreams(finished));
        }
    }

    /// Begins a partition that no replica has any more.
    fn begin_with_nothing(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let closed = self.ledger.as_ref().map(|ledger| ledger.closed);
        let Some(closed) = closed else { return };
        let (known, mut so_far) = self.streams.nothing;
        if known < closed {
            let nothing = root_of(&Leaves::empty(BUCKET_COUNT));
            for epoch in known.0 + 1..=closed.0 {
                so_far = chain(so_far, Epoch(epoch), nothing);
            }
            self.streams.nothing = (closed, so_far);
        }
        tracing::warn!(%partition,
            "no replica of this partition is left: the partition starts empty");
        self.rest_stream(cx, partition);
        self.tasks.begun(partition);
        let nothing = Settlement {
            partition,
            epoch: closed,
            chain: so_far,
        };
        cx.order(LedgerOrder::BeginStreams(vec![nothing]));
    }

    fn probe(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        if is_left_by_all(cx, partition) {
            return self.begin_with_nothing(cx, partition);
        }
        let sources = sources(cx, partition);
        let op = StreamOp::Probe {
            partition,
            waiting: sources.iter().copied().collect(),
            best: None,
        };
        let id = self.ops.insert(SyncOp::Stream(op));
        self.deadlines.insert(cx.now.mono_ns + STEP_TIMEOUT_NS, id);
        self.streams.busy.insert(partition);
        self.streams.probing += 1;
        let message = Message::Stream(Stream {
            id,
            topology: cx.rings.version().0,
            partition: u32::from(partition.0),
            after: None,
            is_probe: true,
            begun_at: 0,
            takes_undecided: false,
            taken: Vec::new(),
            newer_than: 0,
            fence: 0,
        });
        for source in sources {
            if !self.send(cx, source, &message) {
                self.on_probed(cx, id, source, None);
            }
        }
        // There is no source.
        if let Some(SyncOp::Stream(StreamOp::Probe { waiting, .. })) = self.ops.get(id)
            && waiting.is_empty()
        {
            self.on_stream_failed(cx, id);
        }
    }

    fn on_probed(&mut self, cx: &mut Context<'_>, id: u64, from: NodeId, said: Option<Settlement>) {
        let Some(SyncOp::Stream(StreamOp::Probe { waiting, best, .. })) = self.ops.get_mut(id)
        else {
            return;
        };
        if !waiting.remove(&from) {
            return;
        }
        if said.is_some_and(|said| best.is_none_or(|best| said.epoch > best.epoch)) {
            *best = said;
        }
        if !waiting.is_empty() {
            return;
        }
        let Some(best) = *best else {
            return self.on_stream_failed(cx, id);
        };
        self.ops.remove(id);
        self.streams.busy.remove(&best.partition);
        self.streams.probing -= 1;
        self.streams.at.remove(&best.partition);
        self.streams.taken.remove(&best.partition);
        self.streams.refills.remove(&best.partition);
        self.rest_stream(cx, best.partition);
        self.tasks.begun(best.partition);
        cx.order(LedgerOrder::BeginStreams(vec![best]));
    }

    fn next_page(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let Some(ledger) = &self.ledger else {
            return;
        };
        let PartitionState::Streaming { after, settled, .. } = &ledger.partition(partition).state
        else {
            return;
        };
        let (begun_at, mut after) = (settled.0, after.clone());
        let fence = self.streams.fences.of(partition);
        if ledger.closed < fence || cx.has_forgotten_acceptor(partition) {
            return self.rest_stream(cx, partition);
        }
        let sources = sources(cx, partition);
        // One after another gets its turn when the last one failed.
        let turn = self.stats.messages as usize;
        let is_refill = is_refill(cx, partition);
        let source = match is_refill {
            true => self.streams.refill_from(partition, &sources, turn),
            false => sources
                .get(turn % sources.len().max(1))
                .map(|source| (*source, true)),
        };
        let Some((source, is_first)) = source else {
            let refill = self.streams.refills.get(&partition);
            let others = other_replicas(cx, partition);
            let is_there = refill.is_some_and(|it| it.is_complete(cx, &others));
            return match is_there || is_left_by_all(cx, partition) {
                true => self.finish_stream(cx, partition),
                false => self.rest_stream(cx, partition),
            };
        };
        match self.streams.at.get(&partition) {
            Some((at, _)) => after = at.clone(),
            None if is_refill => after = Bytes::new(),
            None => {}
        }
        let taken = self.streams.taken.get(&partition).into_iter().flatten();
        let taken = taken.map(|round| Seen {
            hlc: round.hlc.0,
            node: round.node.0,
        });
        let taken = taken.collect();
        let op = StreamOp::Page { partition, source };
        let id = self.ops.insert(SyncOp::Stream(op));
        let message = Message::Stream(Stream {
            id,
            topology: cx.rings.version().0,
            partition: u32::from(partition.0),
            after: (!after.is_empty()).then_some(after),
            is_probe: false,
            begun_at,
            takes_undecided: true,
            taken,
            newer_than: if is_first { 0 } else { begun_at },
            fence: fence.0,
        });
        if !self.send(cx, source, &message) {
            self.ops.remove(id);
            return self.rest_stream(cx, partition);
        }
        self.deadlines.insert(cx.now.mono_ns + STEP_TIMEOUT_NS, id);
        self.streams.busy.insert(partition);
    }

    /// A source has answered.
    pub(super) fn on_stream_reply(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        from: NodeId,
        reply: &StreamReply,
    ) {
        let Some(SyncOp::Stream(op)) = self.ops.get(id) else {
            return;
        };
        let partition = op.partition();
        let is_ok = reply.status == Status::Ok as i32;
        let said = hash_of(&reply.chain).filter(|_| is_ok);
        let said = said.map(|chain| Settlement {
            partition,
            epoch: Epoch(reply.settled),
            chain,
        });
        match *op {
            StreamOp::Probe { .. } => self.on_probed(cx, id, from, said),
            StreamOp::Page { .. } => match said {
                Some(said) => self.take_page(cx, id, said, reply),
                None => {
                    let is_empty = reply.status == Status::NotReplica as i32;
                    self.on_stream_failed(cx, id);
                    if let Some(refill) = self.streams.refills.get_mut(&partition)
                        && is_empty
                        && !refill.done.is_empty()
                    {
                        refill.done.insert(from);
                    }
                }
            },
            StreamOp::Merging { .. } => {}
        }
    }

    fn take_page(&mut self, cx: &mut Context<'_>, id: u64, said: Settlement, reply: &StreamReply) {
        let partition = said.partition;
        let begun = self.ledger.as_ref().map(|ledger| {
            let state = &ledger.partition(partition).state;
            matches!(state, PartitionState::Streaming { settled, chain, .. }
                if *settled <= said.epoch && (*settled < said.epoch || *chain == said.chain))
        });
        let records = decode_all(&reply.records);
        let superseded = reply.superseded.iter().map(|of_epoch| {
            let row = row_of(partition, of_epoch.row.clone()?)?;
            Some((Epoch(of_epoch.epoch), row))
        });
        let superseded: Option<Vec<_>> = superseded.collect();
        let (Some(true), Some(records), Some(superseded)) = (begun, records, superseded) else {
            return self.on_stream_failed(cx, id);
        };
        let is_its = |round: &Undecided| {
            let is_key = |record: &Record| round.keys.binary_search(&record.key).is_ok();
            round.keys.is_sorted() && !records.is_empty() && records.iter().all(is_key)
        };
        if !reply.undecided.as_ref().is_none_or(is_its) {
            return self.on_stream_failed(cx, id);
        }
        let last = records.last().map(|record| record.key.clone());
        let last = reply.up_to.clone().or(last);
        let round = reply.undecided.as_ref().map(|round| Prepare {
            keys: round.keys.clone(),
            ballot: version(round.hlc, round.node),
            epoch: Epoch(round.epoch),
            wants_lineage: false,
            is_cleanup: false,
        });
        let bytes: usize = records.iter().map(Record::encoded_len).sum();
        self.stats.streamed += records.len() as u64;
        self.stats.streamed_bytes += bytes as u64;
        self.pacing.note_bytes(cx.now, bytes);
        if let Some(SyncOp::Stream(op)) = self.ops.get_mut(id) {
            *op = StreamOp::Merging {
                partition,
                last,
                more: reply.more,
                left: round.as_ref().map_or(records.len(), |_| 1),
                has_failed: false,
                since_ns: cx.now.mono_ns,
                superseded,
                undecided: round.as_ref().map(|round| round.ballot),
            };
        }
        self.deadlines.insert(cx.now.mono_ns + STEP_TIMEOUT_NS, id);
        if let Some(round) = round {
            if !cx.merge_undecided(id, round, records) {
                self.on_merged(id, Status::ClockSkew);
            }
            return;
        }
        let is_empty = records.is_empty();
        let records = records.into_iter().map(|record| (Purpose::Sync, record));
        self.merge(cx, id, records);
        if is_empty {
            self.on_page_merged(cx, id);
        }
    }

    /// The store has merged one record of a page.
    pub(super) fn on_stream_merged(&mut self, cx: &mut Context<'_>, id: u64, status: Status) {
        let Some(SyncOp::Stream(StreamOp::Merging {
            left, has_failed, ..
        })) = self.ops.get_mut(id)
        else {
            return;
        };
        *left = left.saturating_sub(1);
        *has_failed |= status != Status::Ok;
        if *left == 0 {
            self.on_page_merged(cx, id);
        }
    }

    fn on_page_merged(&mut self, cx: &mut Context<'_>, id: u64) {
        let Some(SyncOp::Stream(StreamOp::Merging {
            partition,
            last,
            more,
            has_failed,
            since_ns,
            superseded,
            undecided,
            ..
        })) = self.ops.remove(id)
        else {
            return;
        };
        self.streams.busy.remove(&partition);
        self.note_merged_page(cx, since_ns);
        if has_failed {
            return self.rest_stream(cx, partition);
        }
        if let Some(ballot) = undecided {
            let taken = self.streams.taken.entry(partition).or_default();
            taken.push_back(ballot);
            taken.drain(..taken.len().saturating_sub(TAKEN_MAX));
        }
        for rows in superseded.chunks(ROWS_JOINED_MAX) {
            cx.order(LedgerOrder::Rows(rows.to_vec()));
        }
        if !more {
            self.on_copied(cx, partition);
            return self.tick_streams(cx);
        }
        let streams = &mut self.streams;
        let Some(last) = last else {
            return self.rest_stream(cx, partition);
        };
        let (at, pages) = streams.at.entry(partition).or_default();
        *at = last.clone();
        *pages += 1;
        if *pages >= PAGES_KEPT_EVERY && !streams.refills.contains_key(&partition) {
            *pages = 0;
            let order = LedgerOrder::AdvanceStreams(vec![(partition, last)]);
            cx.order(order);
        }
        self.tick_streams(cx);
    }

    /// All that a source has of a partition has come.
    fn on_copied(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        if let Some(refill) = self.streams.refills.get_mut(&partition) {
            refill.done.extend(refill.source.take());
            if !refill.is_complete(cx, &other_replicas(cx, partition)) {
                self.streams.at.remove(&partition);
                return;
            }
        }
        self.finish_stream(cx, partition);
    }

    /// All that there is of a partition has come.
    fn finish_stream(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let streams = &mut self.streams;
        streams.at.remove(&partition);
        streams.taken.remove(&partition);
        streams.refills.remove(&partition);
        if streams.finished.is_empty() {
            streams.finished_until_ns = cx.now.mono_ns + FINISHED_WAIT_NS;
        }
        streams.finished.push(partition);
        self.rest_stream(cx, partition);
    }

    /// A step came to nothing: its partition rests for a while.
    pub(super) fn on_stream_failed(&mut self, cx: &mut Context<'_>, id: u64) {
        if let Some(SyncOp::Stream(op)) = self.ops.remove(id) {
            self.streams.busy.remove(&op.partition());
            self.streams.probing -= usize::from(matches!(op, StreamOp::Probe { .. }));
            if let Some(refill) = self.streams.refills.get_mut(&op.partition()) {
                refill.source = None;
            }
            self.rest_stream(cx, op.partition());
        }
    }

    fn rest_stream(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let at_ns = cx.now.mono_ns + RETRY_NS;
        self.streams.not_before_ns.insert(partition, at_ns);
    }
}

/// Whether a partition that is not here belongs here: this node gains it, or has wiped it as
/// wrong.
fn wants_stream(cx: &Context<'_>, partition: PartitionId) -> bool {
    let me = cx.view.me;
    match cx.rings.stage() {
        RingStage::Stable | RingStage::Cleanup => cx.rings.is_holder(partition, me),
        _ => cx.rings.holds_in(RingUse::BOTH, partition, me),
    }
}

/// Whether records may be copied now: into a gained partition only when every new write reaches
/// it.
fn may_stream(cx: &Context<'_>, partition: PartitionId) -> bool {
    let is_gained = !cx.rings.holds_in(RingUse::CURRENT, partition, cx.view.me);
    match cx.rings.stage() {
        RingStage::Prepare | RingStage::WriteBoth => !is_gained,
        _ => true,
    }
}

/// The other replicas of a partition that can be asked now.
fn sources(cx: &Context<'_>, partition: PartitionId) -> Vec<NodeId> {
    let mut sources = other_replicas(cx, partition);
    sources.retain(|node| cx.is_usable(*node));
    sources
}

/// The replicas that a partition may be copied from.
fn other_replicas(cx: &Context<'_>, partition: PartitionId) -> Vec<NodeId> {
    let rings = match cx.rings.stage() {
        RingStage::Cleanup => RingUse::NEXT,
        _ => RingUse::CURRENT,
    };
    let excluded = &cx.rings.rings().excluded;
    let replicas = cx.rings.replicas(partition, rings);
    let nodes = replicas.nodes().iter().copied();
    nodes
        .filter(|node| *node != cx.view.me && !excluded.contains(node))
        .collect()
}

/// Whether all others that had a partition are excluded from the change under way.
fn is_left_by_all(cx: &Context<'_>, partition: PartitionId) -> bool {
    let excluded = &cx.rings.rings().excluded;
    let replicas = cx.rings.replicas(partition, RingUse::CURRENT);
    let mut others = replicas.nodes().iter();
    !excluded.is_empty() && others.all(|node| *node == cx.view.me || excluded.contains(node))
}
