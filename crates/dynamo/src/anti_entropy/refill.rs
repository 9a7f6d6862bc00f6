//! Refilling: copying back a partition that this replica has lost, or has wiped as wrong.
//!
//! The replica may have acknowledged a write that its coordinator has not counted yet, or that is
//! still on its way to another replica. It may also have given Paxos promises. If it copied the
//! partition at once and then counted again, a quorum of it and a replica without that write would
//! miss an acknowledged write.
//!
//! The **fence** is an epoch that none of these writes and promises exceeds. Once every replica has
//! closed the fence, nothing more of them can arrive, and each write that can ever be acknowledged
//! is on another replica. The refill then reads all other replicas in turn: the first completely,
//! and of the others what came after the watermark.
//!
//! **Invariants**
//!
//! 1. The partition is `Streaming` until the refill ends, so it counts in no read, plain write or
//!    Paxos round. Batches of a sequencer that it accepts meanwhile are durable, and count.
//! 2. A source answers only if it has closed the fence and has no pending batch up to it, because
//!    such a batch may be committed.
//! 3. Every other replica is a source, unless a ring change excludes it or it is refilling too.
//! 4. Nothing is copied while an acceptor of one of the partition's databases is forgotten.
//!
//! A restart chooses a new fence. A node serves only after Raft has recorded its start, so its
//! epoch then covers all its earlier starts. The pages that came under the old fence still count,
//! because a further loss would have wiped the partition with its checkpoint.

use std::collections::BTreeMap;

use mds_protocol::pass::{Position, Positions};
use mds_storage::store::{Ledger, PartitionState};
use mds_types::{Epoch, NodeId, PartitionId, RingUse, planted};

use super::Context;
use crate::CLOSED_BEHIND;

/// The fence of each partition that is being refilled.
#[derive(Debug, Default)]
pub(super) struct Fences(BTreeMap<PartitionId, Epoch>);

impl Fences {
    /// Gives each lost partition a fence.
    pub(super) fn update(&mut self, cx: &Context<'_>, ledger: &Ledger) {
        if planted!(RefillCountsEarly) {
            return;
        }
        for (partition, entry) in ledger.partitions() {
            if is_empty_or_filling(&entry.state) && is_refill(cx, partition) {
                self.0.entry(partition).or_insert(cx.latest_epoch());
            }
        }
    }

    /// Drops the fences of partitions that are whole, or are being wiped once more.
    pub(super) fn on_ledger(&mut self, ledger: &Ledger) {
        let state = |partition: &PartitionId| &ledger.partition(*partition).state;
        self.0.retain(|it, _| is_empty_or_filling(state(it)));
    }

    /// The fence of a partition, or zero.
    pub(super) fn of(&self, partition: PartitionId) -> Epoch {
        self.0.get(&partition).copied().unwrap_or_default()
    }

    /// The epoch in which all fences are closed, or zero.
    pub(super) fn closing_epoch(&self) -> Epoch {
        let last = self.0.values().max();
        last.map_or(Epoch(0), |it| Epoch(it.0.saturating_add(CLOSED_BEHIND)))
    }
}

fn is_empty_or_filling(state: &PartitionState) -> bool {
    matches!(
        state,
        PartitionState::Absent | PartitionState::Streaming { .. }
    )
}

/// Whether this node has a partition in the present ring, so that a copy of it is a refill.
pub(super) fn is_refill(cx: &Context<'_>, partition: PartitionId) -> bool {
    let (rings, me) = (cx.rings, cx.view.me);
    rings.holds_in(RingUse::CURRENT, partition, me)
}

/// Whether a refill has read enough of the other replicas.
pub(super) fn is_complete(positions: &Positions, others: &[NodeId]) -> bool {
    let is_read = |node: &NodeId| positions.get(node) == Some(&Position::End);
    positions.keys().any(is_read) && (others.iter().all(is_read) || planted!(RefillFromOneSource))
}
