//! Full repair: verifying partitions whose epoch index is lost on some replica.
//!
//! The rules and their proof are in `mds_protocol::full_repair`. This part exchanges the replicas'
//! reports, has the decisions written to the ledger, and starts the pages of the passes ([`page`]).
//!
//! **Invariants**
//!
//! 1. A report says only what the ledger in force says, or what passes under this version of the
//!    rings have shown. After a restart, the passes resume from their checkpoint in the ledger.
//! 2. Nothing is sent or recorded by an excluded replica.
//! 3. A partition has one page in flight, and a node [`PAGES_MAX`]. Pages share the pace of copies
//!    and repairs, also if they are equal.
//! 4. Where no replica lacks rows, nothing is sent.

mod page;

use std::collections::BTreeMap;

use mds_protocol::full_repair::{Decision, FullRepair, Report, Situation};
use mds_protocol::pass::Position;
use mds_storage::store::{Checkpoint, CheckpointScope, Ledger, PartitionState, Settlement};
use mds_types::{Epoch, NodeId, PartitionId, RingStage, TopologyVersion};

use super::settling::may_settle;
use super::{AntiEntropy, Context, is_moving, settled_of};
use crate::rings::RingMap;
use crate::store_io::LedgerOrder;
use crate::sync_io::PartitionSize;
use crate::wire::{Message, RepairReport, RepairReports, hash_bytes, hash_of};

pub(super) use self::page::PageOp;

/// Pages in flight on one node, at most.
const PAGES_MAX: usize = 4;

/// Decisions are taken and reports are sent at most this often, nanoseconds.
const LOOK_NS: u64 = 100_000_000;

/// Reports are repeated this often while nothing changes, nanoseconds.
const REPORT_AGAIN_NS: u64 = 2_000_000_000;

/// An order that has not changed the ledger is repeated after this long, nanoseconds.
const ORDER_AGAIN_NS: u64 = 1_000_000_000;

/// The only replica of a partition settles up to this many epochs one by one, which reads each
/// epoch's index. For more, one scan of the records is cheaper.
pub const BACKLOG_EPOCHS_MAX: u64 = 256;

/// The full repairs of this node.
#[derive(Debug, Default)]
pub(super) struct FullRepairs {
    /// The version of the rings that they run under.
    version: TopologyVersion,
    partitions: BTreeMap<PartitionId, Running>,
    pages: usize,
    next_look_ns: u64,
    next_report_ns: u64,
    next_order_ns: u64,
}

#[derive(Debug)]
struct Running {
    repair: FullRepair,
    /// The operation of the page in flight.
    page: Option<u64>,
    /// After a page has failed, the next one waits until then.
    not_before_ns: u64,
    pages_since_checkpoint: u32,
    size: PartitionSize,
}

impl Running {
    fn scope(&self, ring: TopologyVersion) -> CheckpointScope {
        let target = self.repair.report().target;
        CheckpointScope::FullRepair { target, ring }
    }

    /// Counts a page that is done, and records the positions when that is due.
    fn note_page(&mut self, cx: &mut Context<'_>, partition: PartitionId, ring: TopologyVersion) {
        self.pages_since_checkpoint += 1;
        if self.pages_since_checkpoint < cx.config.copies.checkpoint_pages {
            return;
        }
        self.pages_since_checkpoint = 0;
        let checkpoint = Checkpoint {
            scope: self.scope(ring),
            positions: self.repair.positions(),
        };
        cx.order(LedgerOrder::Checkpoint(partition, checkpoint));
    }

    fn bytes_left(&self) -> u64 {
        let left = |position| match position {
            Position::Start => self.size.whole,
            Position::After(_) => self.size.left,
            Position::End => 0,
        };
        self.repair.positions().into_values().map(left).sum()
    }
}

impl FullRepairs {
    /// An estimate of the stored bytes that the repairs which have begun have still to compare.
    pub(super) fn bytes_left(&self) -> u64 {
        self.partitions.values().map(Running::bytes_left).sum()
    }

    /// Whether no repair has a target.
    pub(super) fn is_at_rest(&self) -> bool {
        !self.partitions.values().any(|it| it.repair.is_running())
    }

    /// The epoch up to which a full repair has verified a partition, if one has. The exempt
    /// members need not be complete.
    pub(super) fn verified(
        &self,
        partition: PartitionId,
        is_exempt: impl Fn(NodeId) -> bool,
    ) -> Option<Epoch> {
        self.partitions
            .get(&partition)?
            .repair
            .verified_without(is_exempt)
    }

    /// The members that a partition's full repair waits for, if it needs one: those that cannot be
    /// reached, or else those that are not complete.
    pub(super) fn blocked_by(
        &self,
        cx: &Context<'_>,
        partition: PartitionId,
    ) -> Option<Vec<NodeId>> {
        let repair = &self.partitions.get(&partition)?.repair;
        let (reachable, away): (Vec<_>, Vec<_>) =
            repair.unconfirmed().partition(|node| cx.is_usable(*node));
        Some(if away.is_empty() { reachable } else { away })
    }
}

impl AntiEntropy {
    /// The ledger or the groups have changed.
    pub(super) fn regroup_full_repairs(&mut self, ledger: &Ledger, version: TopologyVersion) {
        let full = &mut self.full;
        let is_same_version = std::mem::replace(&mut full.version, version) == version;
        full.next_order_ns = 0;
        full.partitions.retain(|partition, running| {
            let before = running.repair.report();
            let starts_over = running.repair.set_own(own_report(ledger, *partition));
            if running.repair.report() != before {
                full.next_report_ns = 0;
            }
            let stays = is_same_version
                && self.progress.contains_key(partition)
                && running.repair.is_needed();
            if let Some(id) = running.page.take_if(|_| starts_over || !stays) {
                self.ops.remove(id);
                full.pages -= 1;
            }
            stays
        });
        let held = self.progress.keys().copied();
        let lacking: Vec<PartitionId> = held.filter(|it| ledger.lacks_rows(*it)).collect();
        for partition in lacking {
            self.full_repair_of(ledger, partition);
        }
    }

    /// The full repair of a partition of this node, which is created if there is none.
    fn full_repair_of(&mut self, ledger: &Ledger, partition: PartitionId) -> Option<&mut Running> {
        let members = self.progress.get(&partition)?.members();
        let full = &mut self.full;
        Some(full.partitions.entry(partition).or_insert_with(|| {
            full.next_report_ns = 0;
            let mut running = Running {
                repair: FullRepair::new(own_report(ledger, partition), members),
                page: None,
                not_before_ns: 0,
                pages_since_checkpoint: 0,
                size: PartitionSize::default(),
            };
            if let Some(positions) = ledger.positions(partition, running.scope(full.version)) {
                running.repair.resume(positions);
            }
            running
        }))
    }

    /// Starts a full repair of the partitions that have no other replica and a long backlog of
    /// epochs. With no member to pull from, it settles them all at once.
    pub(super) fn skip_backlogs(&mut self, cx: &mut Context<'_>) {
        let Some(ledger) = &self.ledger else { return };
        if cx.now.mono_ns < self.full.next_order_ns || !takes_part(cx) {
            return;
        }
        let alone = self.progress.iter().filter(|(_, it)| it.is_alone());
        let behind = alone.map(|(partition, _)| *partition).filter(|partition| {
            ledger.partition(*partition).settled.0 + BACKLOG_EPOCHS_MAX < ledger.closed.0
                && may_settle(cx.rings, ledger, *partition)
                && !ledger.lacks_rows(*partition)
        });
        let targets: Vec<_> = behind.map(|it| (it, ledger.closed)).collect();
        if !targets.is_empty() {
            tracing::info!(
                partitions = targets.len(),
                up_to_epoch = ledger.closed.0,
                "settling a backlog of epochs by a full repair"
            );
            self.full.next_order_ns = cx.now.mono_ns + ORDER_AGAIN_NS;
            cx.order(LedgerOrder::BeginFullRepairs(targets));
        }
    }

    /// Takes the decisions that are due, and sends this node's reports.
    pub(super) fn tick_full_repairs(&mut self, cx: &mut Context<'_>) {
        let now_ns = cx.now.mono_ns;
        if self.full.partitions.is_empty() || now_ns < self.full.next_look_ns || !takes_part(cx) {
            return;
        }
        self.full.next_look_ns = now_ns + LOOK_NS;
        if now_ns >= self.full.next_order_ns {
            self.decide_full_repairs(cx);
        }
        if now_ns >= self.full.next_report_ns {
            self.full.next_report_ns = now_ns + REPORT_AGAIN_NS;
            self.send_reports(cx);
        }
    }

    fn decide_full_repairs(&mut self, cx: &mut Context<'_>) {
        let Some(ledger) = &self.ledger else { return };
        let (mut targets, mut wrong) = (Vec::new(), Vec::new());
        let (mut settled, mut lowered) = (Vec::new(), Vec::new());
        for (&partition, Running { repair, .. }) in &self.full.partitions {
            let Some(needed) = needed_by_ring(cx.rings, ledger, partition) else {
                continue;
            };
            let situation = Situation {
                closed: ledger.closed,
                needed,
                are_all_reachable: repair.members().all(|node| cx.is_usable(node)),
                may_settle: may_settle(cx.rings, ledger, partition),
            };
            let at = |epoch, chain| Settlement {
                partition,
                epoch,
                chain,
            };
            match repair.decide(situation) {
                Some(Decision::SetTarget(target)) => targets.push((partition, target)),
                Some(Decision::Settle(epoch, chain)) => settled.push(at(epoch, chain)),
                Some(Decision::LowerCopy(epoch, chain)) => lowered.push(at(epoch, chain)),
                Some(Decision::Wipe) => wrong.push(partition),
                None => continue,
            }
            self.full.next_order_ns = cx.now.mono_ns + ORDER_AGAIN_NS;
        }
        if let Some((_, target)) = targets.first() {
            tracing::info!(
                partitions = targets.len(),
                up_to_epoch = target.0,
                "starting a full repair, because a replica has lost its epoch index"
            );
            cx.order(LedgerOrder::BeginFullRepairs(targets));
        }
        if !settled.is_empty() {
            cx.order(LedgerOrder::FinishFullRepairs(settled));
        }
        if !lowered.is_empty() {
            cx.order(LedgerOrder::LowerStreams(lowered));
        }
        if !wrong.is_empty() {
            self.on_wrong(cx, &wrong);
        }
    }

    fn send_reports(&mut self, cx: &mut Context<'_>) {
        let mut by_member: BTreeMap<NodeId, Vec<RepairReport>> = BTreeMap::new();
        for (partition, Running { repair, .. }) in &self.full.partitions {
            let report = report_to_wire(*partition, repair.report());
            for member in repair.members() {
                by_member.entry(member).or_default().push(report.clone());
            }
        }
        let topology = self.full.version.0;
        for (member, reports) in by_member {
            let message = Message::RepairReports(RepairReports { topology, reports });
            self.send(cx, member, &message);
        }
    }

    /// Takes a member's reports. Returns this node's own about the same partitions; none if the
    /// member's do not count here.
    pub(super) fn on_repair_reports(
        &mut self,
        cx: &Context<'_>,
        from: NodeId,
        theirs: &RepairReports,
    ) -> Option<RepairReports> {
        let topology = self.full.version.0;
        if theirs.topology != topology || !takes_part(cx) {
            return None;
        }
        let ledger = self.ledger.clone()?;
        let mut reports = Vec::new();
        for (partition, report) in theirs.reports.iter().filter_map(report_from_wire) {
            let progress = self.progress.get(&partition);
            if !progress.is_some_and(|it| it.members().any(|node| node == from)) {
                continue;
            }
            let mut own = own_report(&ledger, partition);
            if report.rows_lost > own.settled {
                self.full_repair_of(&ledger, partition);
            }
            if let Some(running) = self.full.partitions.get_mut(&partition) {
                running.repair.heard(from, report);
                own = running.repair.report();
            }
            reports.push(report_to_wire(partition, own));
        }
        Some(RepairReports { topology, reports })
    }

    /// Starts the next pages, as far as there is room and the pace allows.
    pub(super) fn begin_pages(&mut self, cx: &mut Context<'_>) {
        if self.full.partitions.is_empty() || !takes_part(cx) {
            return;
        }
        let Some(ledger) = &self.ledger else { return };
        let mut pages = Vec::new();
        for (&partition, running) in &mut self.full.partitions {
            if self.full.pages + pages.len() >= PAGES_MAX {
                break;
            }
            if running.page.is_none()
                && running.not_before_ns <= cx.now.mono_ns
                && needed_by_ring(cx.rings, ledger, partition).is_some()
                && let Some(next) = running.repair.next_page(|node| cx.is_usable(node))
            {
                pages.push((partition, next));
            }
        }
        if pages.is_empty() || !self.pacing.may_go_on(cx.now) {
            return;
        }
        for (partition, (source, after)) in pages {
            self.begin_page(cx, partition, source, after);
        }
    }
}

/// The others do not pull from an excluded replica, so its passes would prove nothing.
fn takes_part(cx: &Context<'_>) -> bool {
    !cx.rings.rings().excluded.contains(&cx.view.me)
}

/// The epoch up to which a ring change needs a partition to be verified; zero if none does. `None`
/// in those stages of a change in which a full repair would have to be repeated before it counts.
fn needed_by_ring(rings: &RingMap, ledger: &Ledger, partition: PartitionId) -> Option<Epoch> {
    if rings.stage() == RingStage::Stable || !is_moving(rings, partition) {
        return Some(Epoch(0));
    }
    let needed = Epoch(rings.rings().first_epoch?.0.saturating_sub(1));
    (rings.stage() == RingStage::Stream && needed <= ledger.closed).then_some(needed)
}

fn own_report(ledger: &Ledger, partition: PartitionId) -> Report {
    let entry = ledger.partition(partition);
    let settled = settled_of(ledger, partition);
    let if_unsettled = |epoch: Epoch| if epoch > settled { epoch } else { Epoch(0) };
    Report {
        is_held: entry.state == PartitionState::Held,
        settled,
        chain: entry.chain,
        rows_lost: if_unsettled(ledger.rows_lost(partition)),
        target: if_unsettled(entry.repair_target),
        is_complete: false,
    }
}

fn report_to_wire(partition: PartitionId, report: Report) -> RepairReport {
    RepairReport {
        partition: u32::from(partition.0),
        is_held: report.is_held,
        settled: report.settled.0,
        chain: hash_bytes(report.chain),
        rows_lost: report.rows_lost.0,
        target: report.target.0,
        is_complete: report.is_complete,
    }
}

fn report_from_wire(wire: &RepairReport) -> Option<(PartitionId, Report)> {
    let report = Report {
        is_held: wire.is_held,
        settled: Epoch(wire.settled),
        chain: hash_of(&wire.chain)?,
        rows_lost: Epoch(wire.rows_lost),
        target: Epoch(wire.target),
        is_complete: wire.is_complete,
    };
    Some((PartitionId(u16::try_from(wire.partition).ok()?), report))
}
