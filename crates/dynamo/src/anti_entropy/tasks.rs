//! What a node owes the ring: acknowledging its versions, making place for what it gains, saying
//! when it is ready, and giving up what it has lost.
//!
//! **Invariants**
//!
//! 1. A version is acknowledged only when every request that was begun under an older one has
//!    ended, and when it is in the ledger: a node that is started again serves nothing until it
//!    knows that version again ([`AntiEntropy::is_behind_its_word`]).
//! 2. `Prepare` is acknowledged only when all partitions that this node gains are empty and ready
//!    to take writes.
//! 3. Ready means: every partition of this node whose replicas change is whole, and every epoch
//!    before E1 is verified in the group of both rings. A replica with a full disk only has to give
//!    the others what it has (see `mds_protocol::verification`).
//! 4. A partition that was lost is wiped only when every member has acknowledged a ring without it.

use std::collections::BTreeSet;

use mds_cluster::MemberState;
use mds_cluster::state::StoreReport;
use mds_storage::store::PartitionState;
use mds_types::{Epoch, NodeId, PartitionId, RingStage, RingUse, TopologyVersion};

use super::{AntiEntropy, Context, is_moving, settled_of};
use crate::CLOSED_BEHIND;
use crate::rings::RingMap;
use crate::store_io::LedgerOrder;

/// Orders to wipe or acknowledge are repeated after this long, if nothing has come of them,
/// nanoseconds.
const REPEAT_NS: u64 = 1_000_000_000;

/// What is under way towards the ring.
#[derive(Debug, Default)]
pub(super) struct RingTasks {
    /// An order to settle is on its way to the store.
    pub(super) is_settling: bool,
    /// Whether this node has been excluded from a ring change, as far as it knows since its start.
    pub(super) was_excluded: bool,
    /// The replicas of this node's partitions that the change does not wait for to catch up, and
    /// the version of the rings under which that was found.
    source_only: BTreeSet<(TopologyVersion, PartitionId, NodeId)>,
    /// Partitions for which a stream was begun in this life and under this change.
    begun: BTreeSet<PartitionId>,
    /// Since when `begun` counts: the change's first version that this node saw.
    begun_under: TopologyVersion,
    /// No order is given again before this.
    ordered_until_ns: u64,
    /// What was told to the control part last.
    told: Option<RingReport>,
}

impl RingTasks {
    /// A stream was begun for a partition.
    pub(super) fn begun(&mut self, partition: PartitionId) {
        self.begun.insert(partition);
    }
}

/// What this node says of itself to those that lead the change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RingReport {
    /// It has acknowledged this version: all requests begun under older ones have ended, and it is
    /// durable.
    pub acked: TopologyVersion,
    /// Under this version it holds everything that the next ring gives it.
    pub is_ready: bool,
    /// This epoch would let anti-entropy close a gap in the batches of a database, or refill a
    /// partition.
    pub wanted_epoch: Epoch,
    /// The state of its store, while that needs a repair.
    pub store: Option<StoreReport>,
}

impl AntiEntropy {
    /// Whether this node, started again, knows less of the ring than it had acknowledged.
    pub(crate) fn is_behind_its_word(&self, rings: &RingMap) -> bool {
        let ledger = self.ledger.as_ref();
        ledger.is_some_and(|ledger| ledger.acked > rings.version())
    }

    /// Whether this node has still to acknowledge the rings in force.
    pub(crate) fn owes_acknowledgement(&self, rings: &RingMap) -> bool {
        let ledger = self.ledger.as_ref();
        ledger.is_some_and(|ledger| ledger.acked < rings.version())
    }

    /// What there is to tell, if it is something new.
    pub(crate) fn take_ring_report(
        &mut self,
        rings: &RingMap,
        me: NodeId,
        (has_joint_batches, wanted_epoch): (bool, Epoch),
        store: Option<StoreReport>,
    ) -> Option<RingReport> {
        if self.ledger.is_none() && store.is_none() {
            return None;
        }
        let acked = self
            .ledger
            .as_ref()
            .map_or(TopologyVersion(0), |it| it.acked);
        let report = RingReport {
            acked,
            is_ready: acked == rings.version() && has_joint_batches && self.is_ready(rings, me),
            wanted_epoch: wanted_epoch.max(self.streams.fences.closing_epoch()),
            store,
        };
        (self.tasks.told.replace(report.clone()).as_ref() != Some(&report)).then_some(report)
    }

    /// Does what the ring asks of this node now.
    pub(super) fn tick_tasks(&mut self, cx: &mut Context<'_>, has_drained: bool) {
        let (rings, me) = (cx.rings, cx.view.me);
        self.follow_change(rings);
        self.tasks.source_only.clear();
        if cx.disks.is_any_low() {
            for (&partition, progress) in &self.progress {
                let replicas = progress.members().chain([me]);
                let source_only = replicas.filter(|node| cx.is_source_only(partition, *node));
                let found = source_only.map(|node| (rings.version(), partition, node));
                self.tasks.source_only.extend(found);
            }
        }
        if cx.now.mono_ns < self.tasks.ordered_until_ns {
            return;
        }
        let Some(ledger) = self.ledger.clone() else {
            return;
        };
        let wiped = self.to_wipe(rings, me);
        if !wiped.is_empty() {
            self.tasks.ordered_until_ns = cx.now.mono_ns + REPEAT_NS;
            cx.order(LedgerOrder::Wipe(wiped));
            return;
        }
        // The order that came with the epoch is lost if the store had no room, or was behind, just
        // then.
        let closed = Epoch(cx.closing.0.saturating_sub(CLOSED_BEHIND));
        if ledger.closed < closed {
            self.tasks.ordered_until_ns = cx.now.mono_ns + REPEAT_NS;
            cx.order(LedgerOrder::Close(closed));
        }
        self.acknowledge(cx, has_drained);
    }

    /// A node that does not serve yet still acknowledges a stable ring. Otherwise no change could
    /// begin that replaces the dead member who keeps the feature level from rising.
    pub(super) fn acknowledge_below_floor(&mut self, cx: &mut Context<'_>, has_drained: bool) {
        if cx.view.standing == MemberState::AwaitingUpgrade
            && cx.rings.stage() == RingStage::Stable
            && cx.now.mono_ns >= self.tasks.ordered_until_ns
        {
            self.acknowledge(cx, has_drained);
        }
    }

    fn acknowledge(&mut self, cx: &mut Context<'_>, has_drained: bool) {
        let rings = cx.rings;
        if self.owes_acknowledgement(rings) && has_drained && self.is_prepared(rings, cx.view.me) {
            self.tasks.ordered_until_ns = cx.now.mono_ns + REPEAT_NS;
            cx.order(LedgerOrder::Acknowledge(rings.version()));
        }
    }

    /// Whether the ledger does not say yet what this node owes: an epoch that is closed, or a
    /// version to acknowledge.
    pub(super) fn owes_word(&self, rings: &RingMap, epoch: Epoch) -> bool {
        let closed = epoch.0.saturating_sub(CLOSED_BEHIND);
        let ledger = self.ledger.as_ref();
        ledger.is_some_and(|ledger| ledger.closed.0 < closed) || self.owes_acknowledgement(rings)
    }

    /// An order may be given again: the ledger has changed.
    pub(super) fn on_task_done(&mut self) {
        self.tasks.ordered_until_ns = 0;
    }

    /// Streams of an earlier change count no more.
    fn follow_change(&mut self, rings: &RingMap) {
        let tasks = &mut self.tasks;
        let is_changing = rings.stage() != RingStage::Stable;
        if !is_changing {
            tasks.begun.clear();
            tasks.begun_under = TopologyVersion(0);
        } else if tasks.begun_under == TopologyVersion(0) {
            tasks.begun_under = rings.version();
        }
    }

    /// Partitions to remove: lost ones, and those that are to be gained and hold something old.
    fn to_wipe(&self, rings: &RingMap, me: NodeId) -> Vec<PartitionId> {
        let Some(ledger) = &self.ledger else {
            return Vec::new();
        };
        let (stage, is_settled) = (rings.stage(), rings.rings().settled);
        let has_promised = ledger.acked >= rings.version();
        let all = (0..rings.partition_count()).map(PartitionId);
        let is_to_go = |partition: &PartitionId| {
            let is_current = rings.holds_in(RingUse::CURRENT, *partition, me);
            let is_next = rings.holds_in(RingUse::NEXT, *partition, me);
            match &ledger.partition(*partition).state {
                PartitionState::Absent | PartitionState::Wiping => false,
                _ if is_current => false,
                // Before this node has promised to take writes to it, whatever is there is of old.
                PartitionState::Held if is_next => stage == RingStage::Prepare && !has_promised,
                PartitionState::Streaming { .. } if is_next => {
                    stage == RingStage::Prepare
                        && !has_promised
                        && !self.tasks.begun.contains(partition)
                }
                PartitionState::Held | PartitionState::Streaming { .. } => {
                    stage == RingStage::Stable && is_settled
                }
            }
        };
        all.filter(is_to_go).collect()
    }

    /// Whether all partitions that this node gains are ready to take writes.
    fn is_prepared(&self, rings: &RingMap, me: NodeId) -> bool {
        let Some(ledger) = &self.ledger else {
            return false;
        };
        if rings.stage() != RingStage::Prepare {
            return true;
        }
        let all = (0..rings.partition_count()).map(PartitionId);
        let mut gained = all.filter(|&partition| {
            rings.holds_in(RingUse::NEXT, partition, me)
                && !rings.holds_in(RingUse::CURRENT, partition, me)
        });
        gained.all(|partition| {
            matches!(
                ledger.partition(partition).state,
                PartitionState::Streaming { .. }
            )
        })
    }

    /// Whether this node holds, whole and verified, all that changes hands and is its own in the
    /// next ring.
    pub fn is_ready(&self, rings: &RingMap, me: NodeId) -> bool {
        let (Some(ledger), Some(first)) = (&self.ledger, rings.rings().first_epoch) else {
            return false;
        };
        if rings.stage() != RingStage::Stream {
            return false;
        }
        let needed = Epoch(first.0.saturating_sub(1));
        let mut all = (0..rings.partition_count()).map(PartitionId);
        all.all(|partition| {
            if !rings.holds_in(RingUse::NEXT, partition, me) || !is_moving(rings, partition) {
                return true;
            }
            let is_held = ledger.partition(partition).state == PartitionState::Held;
            let is_source_only = self.is_source_only(rings, partition, me);
            is_held && (is_source_only || self.is_verified_up_to(rings, partition, needed))
        })
    }

    fn is_source_only(&self, rings: &RingMap, partition: PartitionId, node: NodeId) -> bool {
        let replica = (rings.version(), partition, node);
        self.tasks.source_only.contains(&replica)
    }

    /// Whether all others of a partition's group were seen equal to this node in all epochs up to
    /// this one. Of a replica that is only a source, this node just needs to have everything.
    pub(super) fn is_verified_up_to(
        &self,
        rings: &RingMap,
        partition: PartitionId,
        needed: Epoch,
    ) -> bool {
        let (Some(ledger), Some(progress)) = (&self.ledger, self.progress.get(&partition)) else {
            return false;
        };
        let settled = settled_of(ledger, partition);
        let is_source_only = |node| self.is_source_only(rings, partition, node);
        progress.verified_up_to(settled, ledger.closed) >= needed
            || self.full.verified(partition, is_source_only) >= Some(needed)
    }
}
