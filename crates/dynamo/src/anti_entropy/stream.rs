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
//! | Module | Job |
//! |---|---|
//! | `probe` | Choosing the watermark |
//! | `copy` | How far each source was read, and which pass comes next |
//! | `pass`, `page` | Requesting, checking and merging the pages of one source |
//! | `window` | How many pages are in flight |
//! | `cursors` | The source's side of that window |
//! | `runs` | Collecting settled records for direct ingestion |
//! | `progress` | The bytes and the time left |
//!
//! **It resumes.** A failed page costs the pages in flight, and a restart those since the last
//! checkpoint. The ledger records a position only when all records before it are durable.
//!
//! **It gives way.** Pages are merged at the pace of all that is brought here ([`super::pacing`]).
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

mod copy;
mod cursors;
mod page;
mod pass;
mod probe;
mod progress;
mod runs;
mod window;

use std::collections::{BTreeMap, BTreeSet};

use mds_storage::store::{Ledger, PartitionState, Settlement};
use mds_types::{Epoch, NodeId, PartitionId, RingStage, RingUse};

use self::copy::{Milestone, PartitionCopy, watermark_of};
pub(super) use self::cursors::{Cursors, Turn};
use self::pass::Pass;
use self::progress::Progress;
use self::runs::Runs;
use self::window::Window;
use super::refill::{Fences, is_refill};
use super::{AntiEntropy, Context, SyncOp};
use crate::store_io::LedgerOrder;
use crate::wire::{Status, StreamReply, hash_of};

/// The most partitions that are copied at a time.
const PASSES_MAX: usize = 32;

/// Partitions for which a source is looked for at a time: what is found together is written down
/// together.
const PROBES_MAX: usize = 64;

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
    /// The partitions whose watermark is being chosen.
    probing: BTreeSet<PartitionId>,
    copies: BTreeMap<PartitionId, PartitionCopy>,
    /// The pass of each copy that is reading a source now.
    passes: BTreeMap<PartitionId, Pass>,
    windows: BTreeMap<NodeId, Window>,
    runs: Runs,
    pub(super) progress: Progress,
    /// See [`super::Copying::checked_pages`].
    pub(super) checked_pages: u64,
    /// When partitions may be looked at again: after a failure, or when the ledger should know.
    not_before_ns: BTreeMap<PartitionId, u64>,
    pub(super) fences: Fences,
    /// Whole copies that are to be written down as such, and until when they may wait for that.
    finished: Vec<PartitionId>,
    finished_until_ns: u64,
    /// The chain of a partition in which nothing was ever written, up to this epoch.
    nothing: (Epoch, u128),
}

impl Streams {
    /// Whether nothing is being copied, nor waits to be written down.
    pub(super) fn is_at_rest(&self) -> bool {
        self.probing.is_empty()
            && self.passes.is_empty()
            && self.runs.is_empty()
            && self.finished.is_empty()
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
    Merging { partition: PartitionId },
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
    /// Goes on with all copies, as far as there is room and the pace allows.
    pub(super) fn tick_streams(&mut self, cx: &mut Context<'_>) {
        let Some(ledger) = self.ledger.clone() else {
            return;
        };
        self.streams.fences.update(cx, &ledger);
        self.drop_copies(|partition, copy| copy.is_refill != is_refill(cx, partition));
        let may_begin = self.pacing.may_go_on(cx.now);
        self.merge_pages(cx);
        for partition in Vec::from_iter(self.streams.passes.keys().copied()) {
            self.request_pages(cx, partition);
        }
        if may_begin {
            self.begin_streams(cx, &ledger);
        }
        let streams = &mut self.streams;
        let is_idle = may_begin && streams.passes.is_empty();
        if let Some(run) = streams.runs.take_due(cx.config, cx.now.mono_ns, is_idle) {
            cx.order(LedgerOrder::Ingest(run));
        }
        self.write_finished_down(cx);
    }

    fn begin_streams(&mut self, cx: &mut Context<'_>, ledger: &Ledger) {
        let mut has_room = true;
        for (partition, entry) in ledger.partitions() {
            let streams = &self.streams;
            let is_resting = |at_ns: &u64| *at_ns > cx.now.mono_ns;
            if entry.state == PartitionState::Held
                || streams.probing.contains(&partition)
                || streams.passes.contains_key(&partition)
                || streams
                    .not_before_ns
                    .get(&partition)
                    .is_some_and(is_resting)
            {
                continue;
            }
            let may_probe = streams.probing.len() < PROBES_MAX;
            let may_copy = has_room && streams.passes.len() < PASSES_MAX;
            match entry.state {
                PartitionState::Absent if may_probe && wants_stream(cx, partition) => {
                    self.probe(cx, partition);
                }
                PartitionState::Streaming { .. } if may_copy && may_stream(cx, partition) => {
                    if let Some(source) = self.choose_source(cx, ledger, partition) {
                        has_room = self.begin_pass(cx, partition, source);
                    }
                }
                _ => {}
            }
        }
    }

    /// The source of a partition's next pass. Without one, the copy is finished or rests.
    fn choose_source(
        &mut self,
        cx: &mut Context<'_>,
        ledger: &Ledger,
        partition: PartitionId,
    ) -> Option<NodeId> {
        if ledger.closed < self.streams.fences.of(partition) || cx.has_forgotten_acceptor(partition)
        {
            self.rest_stream(cx, partition);
            return None;
        }
        let watermark = watermark_of(ledger, partition)?;
        let resume = || PartitionCopy::resume(ledger, watermark, is_refill(cx, partition));
        let copy = self.streams.copies.entry(partition).or_insert_with(resume);
        let sources = sources(cx, partition);
        if is_whole(cx, copy) || (sources.is_empty() && is_left_by_all(cx, partition)) {
            self.finish_stream(cx, partition);
            return None;
        }
        let spread = self.stats.messages as usize;
        let source = copy.next_source(sources, spread, |node| cx.is_distant(node));
        if source.is_none() {
            self.rest_stream(cx, partition);
        }
        source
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
        let chain = hash_of(&reply.chain).filter(|_| reply.status == Status::Ok as i32);
        let said = chain.map(|chain| Settlement {
            partition,
            epoch: Epoch(reply.settled),
            chain,
        });
        match (op, said) {
            (StreamOp::Probe { .. }, _) => {
                self.streams.progress.note_size(partition, reply.bytes_left);
                self.on_probed(cx, id, from, said);
            }
            (StreamOp::Page { .. }, Some(said)) => self.on_page(cx, said, reply),
            (StreamOp::Page { .. }, None) => {
                self.fail_pass(cx, partition);
                if let Some(copy) = self.streams.copies.get_mut(&partition)
                    && reply.status == Status::NotReplica as i32
                {
                    copy.note_empty(from);
                }
            }
            (StreamOp::Merging { .. }, _) => {}
        }
    }

    /// A step came to nothing: its partition rests for a while.
    pub(super) fn on_stream_failed(&mut self, cx: &mut Context<'_>, id: u64) {
        if let Some(SyncOp::Stream(op)) = self.ops.remove(id) {
            self.streams.probing.remove(&op.partition());
            self.fail_pass(cx, op.partition());
        }
    }

    /// The store has ingested a run. If it has not, the copies resume from the ledger.
    pub(super) fn on_ingested(&mut self, cx: &mut Context<'_>, is_durable: bool) {
        for (partition, milestone) in self.streams.runs.end_ingestion() {
            if is_durable {
                self.record(cx, partition, milestone);
            } else {
                self.drop_copies(|other, _| other == partition);
                self.rest_stream(cx, partition);
            }
        }
        self.tick_streams(cx);
    }

    /// Forgets the copies that are finished or wiped, or have got another watermark.
    pub(super) fn drop_outdated_copies(&mut self, ledger: &Ledger) {
        self.streams.fences.on_ledger(ledger);
        self.streams.progress.on_ledger(ledger);
        self.drop_copies(|partition, copy| watermark_of(ledger, partition) != Some(copy.watermark));
        if self.streams.copies.is_empty() {
            self.streams.windows.clear();
            self.streams.checked_pages = 0;
        }
    }

    fn drop_copies(&mut self, is_dropped: impl Fn(PartitionId, &PartitionCopy) -> bool) {
        let copies = &mut self.streams.copies;
        let dropped = copies.extract_if(.., |partition, copy| is_dropped(*partition, copy));
        for (partition, _) in Vec::from_iter(dropped) {
            self.end_pass(partition);
            self.streams.runs.forget(partition);
            self.streams.finished.retain(|other| *other != partition);
        }
    }

    /// All that there is of a partition has come.
    fn finish_stream(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        self.rest_stream(cx, partition);
        self.reach(cx, partition, Milestone::Whole);
    }

    /// Records a milestone as soon as all records before it are durable.
    fn reach(&mut self, cx: &mut Context<'_>, partition: PartitionId, milestone: Milestone) {
        match self.streams.runs.last_milestone(partition) {
            Some(waiting) => *waiting = milestone,
            None => self.record(cx, partition, milestone),
        }
    }

    fn record(&mut self, cx: &mut Context<'_>, partition: PartitionId, milestone: Milestone) {
        match milestone {
            Milestone::Copied(key) => cx.order(LedgerOrder::AdvanceStreams(vec![(partition, key)])),
            Milestone::Refilled(checkpoint) => {
                cx.order(LedgerOrder::Checkpoint(partition, checkpoint))
            }
            Milestone::Whole => {
                let streams = &mut self.streams;
                if streams.finished.is_empty() {
                    streams.finished_until_ns = cx.now.mono_ns + FINISHED_WAIT_NS;
                }
                streams.finished.push(partition);
            }
        }
    }

    /// Has the ledger say which copies are whole, those of a while together.
    fn write_finished_down(&mut self, cx: &mut Context<'_>) {
        let streams = &mut self.streams;
        let is_last = streams.passes.is_empty();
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

    fn rest_stream(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let at_ns = cx.now.mono_ns + RETRY_NS;
        self.streams.not_before_ns.insert(partition, at_ns);
    }
}

/// Whether a copy needs no further pass.
fn is_whole(cx: &Context<'_>, copy: &PartitionCopy) -> bool {
    if !copy.is_refill {
        return copy.has_all_settled();
    }
    let others = other_replicas(cx, copy.watermark.partition);
    super::refill::is_complete(copy.positions(), &others)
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
/// it, and only while the disk has room.
fn may_stream(cx: &Context<'_>, partition: PartitionId) -> bool {
    let is_gained = !cx.rings.holds_in(RingUse::CURRENT, partition, cx.view.me);
    match cx.rings.stage() {
        RingStage::Prepare | RingStage::WriteBoth => !is_gained,
        RingStage::Stream => !is_gained || cx.has_room_for_gains(),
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
