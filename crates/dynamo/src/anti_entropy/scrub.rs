//! The slow rebuild: reading all that is here, comparing what is settled with the other replicas,
//! and bringing back what was lost under the hood.
//!
//! Verification compares what the index says was *received*. Whether the disk has it still is found
//! out here. A **pass** goes partition after partition, each at its time ([`schedule`]), and page
//! after page at a bounded rate. Of each step the store says what it found
//! (`mds_storage::store::Scrub`), and this is what follows:
//!
//! - A row above the watermark without its record: the record is fetched from another replica and
//!   merged like any other.
//! - Hashes that are not those of the rows: counted, logged, forgotten. They are rebuilt from the
//!   rows, which are the truth.
//! - Dead records: collected, by the same rule of the floor as everywhere.
//! - Damaged bytes: counted and logged; the walk skips them, and the node asks for a repair.
//! - A page of settled records: compared with all other replicas of the same past, as below.
//!
//! **Comparing a page** costs one question and one answer per replica, about 150 bytes for
//! [`SCRUB_LOOKS_MAX`] records, as long as all is well. Who differs answers with the hashes of the
//! buckets; of differing buckets the rows are read; of missing rows the records. What a majority of
//! the partition's replicas holds and this one lacks was lost here, and is merged as
//! `Purpose::Rebuild`; the proof stands with the store's `Scrub`. What only this replica holds is
//! *reported and kept*. Each replica repairs only itself: what another one lacks is for its own
//! scrub to find. The pages of the first replica also count for the others ([`coverage`]).
//!
//! **The same past** is a matter of moments, because watermarks rise several times an hour and not
//! everywhere at once. If the replicas' watermarks differ, the scrub reads the page again a little
//! later, and the partition's watermarks do not advance meanwhile ([`standstill`]). After
//! [`TRIES_MAX`] attempts the rest of the partition is left to the next pass.
//!
//! [`SCRUB_LOOKS_MAX`]: crate::sync_io::SCRUB_LOOKS_MAX

mod compare;
mod coverage;
mod fetch;
mod schedule;
mod sharing;
mod standstill;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_storage::IndexRow;
use mds_storage::store::{
    PartitionState, Scrub, ScrubFinding, ScrubOptions, ScrubStep, SettledRange,
};
use mds_types::{Epoch, NodeId, PartitionId, RingStage};

use super::exchange::Exchange;
use super::{AntiEntropy, Context, Progress, SyncOp};
use crate::store_io::LedgerOrder;
use crate::sync_io::{RangeAnswer, SyncAnswer, SyncQuery};
use crate::ticker::{QUIET_TICK_NS, TICK_NS};

use compare::Difference;
use coverage::Coverage;
use schedule::Schedule;
use standstill::Standstill;

/// The first pass begins this long after the start, or after the interval if that is shorter,
/// nanoseconds.
const FIRST_PASS_NS: u64 = 60_000_000_000;

/// A step that came to nothing is tried again after this long, and after so much longer each time,
/// nanoseconds.
const RETRY_NS: u64 = 200_000_000;

/// A step that came to nothing is tried again so often, at most.
const TRIES_MAX: u32 = 10;

/// A step counts as at least so many rows, whatever it found: bounds the messages of small
/// partitions.
pub const STEP_LOOKS_MIN: u64 = 64;

/// Values that expire within this time of a pass are not compared, milliseconds: clocks may differ,
/// and what one replica has collected another may still hold.
const LEFT_OUT_MS: u64 = 60 * 60 * 1_000;

/// What the slow rebuild has looked at, found and cost since the start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubStats {
    /// Passes over everything that ended.
    pub passes: u64,
    /// Passes among them in which some settled records were not compared with all other replicas.
    pub incomplete_passes: u64,
    /// Records and index rows looked at.
    pub looked_at: u64,
    /// Pages of settled records that were compared with other replicas.
    pub pages: u64,
    /// Bytes of messages that this node sent and received for it, answers to others' scrubs left
    /// out.
    pub bytes: u64,
    /// Records above the watermark that were lost here, and were brought back.
    pub restored: u64,
    /// Records below the watermark that were lost here, and were brought back.
    pub rebuilt: u64,
    /// Epochs of partitions whose hashes were not those of their rows, and were rebuilt.
    pub hashes_rebuilt: u64,
    /// Places at which stored bytes are damaged.
    pub damaged: u64,
    /// Records that were lost here and were found on no other replica.
    pub unfound: u64,
    /// Settled records that this replica holds and a majority of the others does not.
    pub unmatched: u64,
    /// Differences that no majority could decide, because replicas were away or are too few.
    pub undecided: u64,
    /// Partitions that were left to the next pass, in whole or in part.
    pub skipped: u64,
}

/// The pass under way, and what there was.
#[derive(Debug, Default)]
pub(super) struct Scrubbing {
    /// When the next pass is due.
    pub(super) due_ns: Option<u64>,
    pass: Option<Pass>,
    coverage: BTreeMap<PartitionId, Coverage>,
    /// The walk over a gap in the coverage. The pass waits for it.
    gap: Option<Walk>,
    is_step_in_flight: bool,
    /// Since the last pass, some settled records were not compared with all other replicas.
    is_incomplete: bool,
    /// Up to when what was read so far uses up the rate.
    paced_until_ns: u64,
    standstill: Option<Standstill>,
    pub(super) stats: ScrubStats,
}

impl Scrubbing {
    /// The walk to which the current step belongs.
    fn walk(&mut self) -> Option<&mut Walk> {
        let of_pass = self.pass.as_mut().map(|pass| &mut pass.walk);
        self.gap.as_mut().or(of_pass)
    }

    fn has_work_at(&self, now_ns: u64) -> bool {
        self.gap.is_some() || self.pass.as_ref().is_some_and(|pass| pass.is_due(now_ns))
    }

    /// A tick's worth may be read ahead of time: the scrub runs only in ticks.
    fn is_paced_at(&self, now_ns: u64) -> bool {
        self.paced_until_ns > now_ns + TICK_NS
    }
}

#[derive(Debug)]
struct Pass {
    schedule: Schedule,
    walk: Walk,
    /// When the walk may begin.
    due_ns: u64,
    before: ScrubStats,
}

impl Pass {
    fn is_due(&self, now_ns: u64) -> bool {
        self.due_ns <= now_ns + TICK_NS
    }
}

/// A walk within one partition.
#[derive(Debug)]
struct Walk {
    at: Scrub,
    tries: u32,
    /// The rest of the partition is not compared: the others have another past.
    is_apart: bool,
}

impl Walk {
    fn new(at: Scrub) -> Walk {
        Walk {
            at,
            tries: 0,
            is_apart: false,
        }
    }
}

/// A step of a pass in flight.
pub(super) struct ScrubOp {
    phase: Phase,
    pub(super) exchange: Exchange,
    partition: PartitionId,
    /// Where the walk stands behind this step, and whether it is over.
    next: Option<(Scrub, bool)>,
    /// What remains to be compared.
    range: Option<SettledRange>,
    /// Rows above the watermark without their records.
    lost: BTreeMap<Bytes, (Epoch, IndexRow)>,
    difference: Option<Box<Difference>>,
    /// What there was when the step began.
    before: ScrubStats,
}

enum Phase {
    /// This node's own store is looking.
    Own,
    /// A replica was asked for lost records.
    Lost { asked: NodeId, left: Vec<NodeId> },
    /// All others were told a root.
    Sums {
        waiting: BTreeSet<NodeId>,
        equal: usize,
        differing: BTreeMap<NodeId, Vec<u128>>,
    },
    /// Rows of those that differ are read, one after another.
    Theirs { asked: NodeId },
    /// This node's own rows of the same range.
    Mine,
    /// A replica was asked for the records of differing rows.
    Records { asked: NodeId },
    /// Records are being merged.
    Merging,
}

impl ScrubOp {
    /// Whether it waits for this node.
    pub(super) fn waits_for(&self, node: NodeId) -> bool {
        match &self.phase {
            Phase::Own | Phase::Mine | Phase::Merging => false,
            Phase::Lost { asked, .. } | Phase::Theirs { asked } | Phase::Records { asked } => {
                *asked == node
            }
            Phase::Sums { waiting, .. } => waiting.contains(&node),
        }
    }
}

// ---- passes and steps ---------------------------------------------------------------------------

impl AntiEntropy {
    /// Time for the scrub: begins a pass when one is due, and goes on with it.
    pub(super) fn tick_scrub(&mut self, cx: &mut Context<'_>) {
        let interval_ns = interval_ns(cx);
        if interval_ns == 0 {
            return;
        }
        let first_ns = cx.now.mono_ns + interval_ns.min(FIRST_PASS_NS);
        let due_ns = *self.scrub.due_ns.get_or_insert(first_ns);
        if self.scrub.pass.is_none() && cx.now.mono_ns >= due_ns {
            self.scrub.due_ns = Some(cx.now.mono_ns + interval_ns);
            let options = scrub_options(cx);
            let interval_ms = cx.config.scrub_interval_ms;
            let partitions = cx.rings.partition_count();
            let schedule = Schedule::new(partitions, interval_ms, cx.now.mono_ns, cx.now.wall_ms());
            let Some((first, _)) = self.next_scrubbed(schedule, None) else {
                return;
            };
            self.scrub.pass = Some(Pass {
                schedule,
                walk: Walk::new(Scrub::new(first, options)),
                due_ns: cx.now.mono_ns,
                before: self.scrub.stats,
            });
        }
        self.scrub_on(cx);
    }

    /// The next partition on a schedule that is here, and when it is due.
    fn next_scrubbed(
        &self,
        schedule: Schedule,
        last: Option<PartitionId>,
    ) -> Option<(PartitionId, u64)> {
        let ledger = self.ledger.as_ref()?;
        let is_held = |(partition, _): &(PartitionId, u64)| {
            ledger.partition(*partition).state == PartitionState::Held
                && self.progress.contains_key(partition)
        };
        schedule.behind(last).find(is_held)
    }

    /// Whether nothing of the scrub is to be done in the next ticks.
    pub(super) fn is_scrub_resting(&self, now_ns: u64) -> bool {
        let scrub = &self.scrub;
        let next_ns = now_ns + QUIET_TICK_NS;
        !scrub.has_work_at(next_ns) || scrub.is_paced_at(next_ns)
    }

    /// Begins the next step, if one is due and the rate allows it.
    fn scrub_on(&mut self, cx: &mut Context<'_>) {
        if self.scrub.is_step_in_flight || self.scrub.is_paced_at(cx.now.mono_ns) {
            return;
        }
        // The tries of a page share a standstill, so no gap comes between them.
        if self.scrub.gap.is_none() && self.scrub.standstill.is_none() {
            self.apply_coverage(cx);
        }
        let scrub = &mut self.scrub;
        let has_work = scrub.has_work_at(cx.now.mono_ns);
        let Some(walk) = scrub.walk().filter(|_| has_work) else {
            return;
        };
        let at = walk.at.clone();
        let op = ScrubOp {
            phase: Phase::Own,
            exchange: Exchange::default(),
            partition: at.partition(),
            next: None,
            range: None,
            lost: BTreeMap::new(),
            difference: None,
            before: scrub.stats,
        };
        let id = self.ops.insert(SyncOp::Scrub(Box::new(op)));
        scrub.is_step_in_flight = true;
        self.begin_step(cx, id);
        cx.ask(id, SyncQuery::Scrub(Box::new(at)));
    }

    /// The step is done with.
    fn end_scrub_step(&mut self, cx: &mut Context<'_>, id: u64) {
        let Some(SyncOp::Scrub(op)) = self.ops.remove(id) else {
            return;
        };
        self.scrub_behind(cx, op.partition, op.next);
        self.scrub_on(cx);
    }

    /// Goes on behind a step: in its partition, in the next one, or not at all.
    fn scrub_behind(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        behind: Option<(Scrub, bool)>,
    ) {
        let options = scrub_options(cx);
        let schedule = self.scrub.pass.as_ref().map(|pass| pass.schedule);
        let next = schedule.and_then(|schedule| self.next_scrubbed(schedule, Some(partition)));
        let scrub = &mut self.scrub;
        scrub.standstill = None;
        scrub.is_step_in_flight = false;
        if let (Some((at, false)), Some(walk)) = (behind, scrub.walk()) {
            walk.at = at;
            walk.tries = 0;
            return;
        }
        if scrub.gap.take().is_some() {
            return;
        }
        let Some(pass) = &mut scrub.pass else { return };
        match next {
            Some((next, due_ns)) => {
                pass.due_ns = due_ns;
                pass.walk = Walk::new(Scrub::new(next, options));
            }
            None => {
                scrub.stats.passes += 1;
                if std::mem::take(&mut scrub.is_incomplete) {
                    scrub.stats.incomplete_passes += 1;
                    tracing::warn!(
                        "the scrub is incomplete: some records were not compared with all other \
                         replicas, because a replica was unreachable or a ring change was in \
                         progress"
                    );
                }
                let (before, after) = (pass.before, scrub.stats);
                tracing::info!(
                    looked_at = after.looked_at - before.looked_at,
                    pages = after.pages - before.pages,
                    bytes = after.bytes - before.bytes,
                    restored = after.restored - before.restored,
                    rebuilt = after.rebuilt - before.rebuilt,
                    "scrub of all local partitions finished"
                );
                scrub.pass = None;
            }
        }
    }

    /// The step came to nothing: again, later; or on behind it.
    pub(super) fn on_scrub_failed(&mut self, cx: &mut Context<'_>, id: u64) {
        let Some(SyncOp::Scrub(op)) = self.ops.remove(id) else {
            return;
        };
        if op.range.is_some() {
            self.begin_standstill(cx.now.mono_ns, op.partition);
        }
        let scrub = &mut self.scrub;
        scrub.is_step_in_flight = false;
        let Some(walk) = scrub.walk() else { return };
        walk.tries += 1;
        let gives_up = walk.tries >= TRIES_MAX;
        walk.is_apart |= gives_up;
        let rest_ns = RETRY_NS * u64::from(walk.tries);
        scrub.paced_until_ns = scrub.paced_until_ns.max(cx.now.mono_ns + rest_ns + TICK_NS);
        if gives_up {
            scrub.stats.skipped += 1;
            scrub.is_incomplete = true;
            tracing::info!(
                partition = %op.partition,
                "the scrub skipped the verified records of a partition, because other replicas are \
                 unreachable or have verified different epochs; the next scrub will try again"
            );
            self.scrub_behind(cx, op.partition, op.next);
        }
    }

    fn scrub_op(&mut self, id: u64) -> Option<&mut ScrubOp> {
        match self.ops.get_mut(id) {
            Some(SyncOp::Scrub(op)) => Some(op),
            _ => None,
        }
    }

    fn set_phase(&mut self, cx: &mut Context<'_>, id: u64, phase: Phase) {
        if let Some(op) = self.scrub_op(id) {
            op.phase = phase;
            self.begin_step(cx, id);
        }
    }

    // ---- what this node's own store found ------------------------------------------------------

    pub(super) fn on_scrub_own(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        answer: Option<SyncAnswer>,
    ) {
        let Some(op) = self.scrub_op(id) else { return };
        match (&op.phase, answer) {
            (Phase::Own, Some(SyncAnswer::Scrub(found))) => {
                let (next, step) = *found;
                self.take_step(cx, id, next, step);
            }
            (Phase::Mine, Some(SyncAnswer::Range(RangeAnswer::Rows(rows, next)))) => {
                self.hold_against(cx, id, &rows, next);
            }
            _ => self.on_scrub_failed(cx, id),
        }
    }

    fn take_step(&mut self, cx: &mut Context<'_>, id: u64, next: Scrub, step: ScrubStep) {
        let partition = next.partition();
        self.pace_scrub(cx, &step);
        let lost = self.take_findings(cx, partition, step.findings, next.options().dead_by_ms);
        let is_apart = self.scrub.walk().is_none_or(|walk| walk.is_apart);
        let is_stable = cx.rings.stage() == RingStage::Stable;
        self.scrub.is_incomplete |=
            step.range.is_some() && !self.can_compare_with_all(cx, partition);
        let Some(op) = self.scrub_op(id) else { return };
        op.next = Some((next, step.is_done));
        op.range = step.range.filter(|_| is_stable && !is_apart);
        op.lost = lost;
        let others = self.others(cx, partition);
        self.ask_for_lost(cx, id, others);
    }

    fn can_compare_with_all(&self, cx: &Context<'_>, partition: PartitionId) -> bool {
        let progress = self.progress.get(&partition);
        let mut members = progress.into_iter().flat_map(Progress::members);
        cx.rings.stage() == RingStage::Stable && members.all(|node| cx.is_usable(node))
    }

    fn pace_scrub(&mut self, cx: &mut Context<'_>, step: &ScrubStep) {
        let rate = u64::from(cx.config.scrub_rows_per_s.max(1));
        let scrub = &mut self.scrub;
        scrub.stats.looked_at += step.looked_at;
        let looks_ns = step.cost().max(STEP_LOOKS_MIN) * 1_000_000_000 / rate;
        scrub.paced_until_ns = scrub.paced_until_ns.max(cx.now.mono_ns) + looks_ns;
    }

    /// Does what follows from findings; the rows that lack their records are returned.
    fn take_findings(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        findings: Vec<ScrubFinding>,
        dead_by_ms: u64,
    ) -> BTreeMap<Bytes, (Epoch, IndexRow)> {
        let mut lost: BTreeMap<Bytes, (Epoch, IndexRow)> = BTreeMap::new();
        let mut dead = Vec::new();
        for finding in findings {
            match finding {
                ScrubFinding::Dead(found) => {
                    if found.expired_at_ms.is_none() || !cx.leaves_to_round(&found) {
                        dead.push(found);
                    }
                }
                ScrubFinding::HashesDiffer { epoch, buckets } => {
                    tracing::error!(
                        %partition, epoch = epoch.0, buckets = buckets.len(),
                        "the Merkle tree of an epoch does not match its index rows: rebuilding it \
                         from the rows"
                    );
                    self.scrub.stats.hashes_rebuilt += 1;
                    let order = LedgerOrder::ForgetHashes(partition, epoch);
                    cx.order(order);
                }
                ScrubFinding::Lost { epoch, row } => {
                    // What comes back must not be added to hashes that have its row already.
                    let order = LedgerOrder::ForgetHashes(partition, epoch);
                    if !cx.has_ordered(&order) {
                        cx.order(order);
                    }
                    let greatest = lost.entry(row.key.clone()).or_insert((epoch, row.clone()));
                    if row.version > greatest.1.version {
                        *greatest = (epoch, row);
                    }
                }
                ScrubFinding::Damaged { what } => {
                    tracing::error!(%partition, what,
                        "stored data is damaged: check this node's disk");
                    self.scrub.stats.damaged += 1;
                }
            }
        }
        if !dead.is_empty() {
            // A pass may take a day. If it began while most clocks were ahead, and they are right
            // by now, what it took for expired is alive.
            let dead_by_ms = dead_by_ms.min(scrub_options(cx).dead_by_ms);
            cx.order(LedgerOrder::CollectDead {
                partition,
                dead,
                dead_by_ms,
            });
        }
        lost
    }

    /// The other replicas of a partition that can be asked.
    fn others(&self, cx: &Context<'_>, partition: PartitionId) -> Vec<NodeId> {
        let progress = self.progress.get(&partition);
        let members = progress.into_iter().flat_map(Progress::members);
        members.filter(|node| cx.is_usable(*node)).collect()
    }
}

fn interval_ns(cx: &Context<'_>) -> u64 {
    cx.config.scrub_interval_ms.saturating_mul(1_000_000)
}

/// What is dead by now on all clocks, and what may not be so for long. The floor follows the
/// slowest clock of the cluster, so that a fast one collects nothing too early.
fn scrub_options(cx: &Context<'_>) -> ScrubOptions {
    let floor_ms = cx.view.floors.latest().physical_us() / 1_000;
    let skew_ms = cx.config.clock_skew_us_max / 1_000;
    ScrubOptions {
        dead_by_ms: cx.now.wall_ms().min(floor_ms).saturating_sub(skew_ms),
        left_out_ms: cx.now.wall_ms().max(floor_ms).saturating_add(LEFT_OUT_MS),
    }
}
