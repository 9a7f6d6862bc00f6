//! Settling: raising the watermark of a partition, once all of its replicas were seen equal.
//!
//! What is said here is a proposal. The store looks once more whether its rows are still those that
//! were compared, on the thread that changes them, and refuses if not. A replica that is behind may
//! *follow* one that has settled: it was compared as equal, or its chain will not match and it is
//! found wrong.

use std::collections::{BTreeMap, BTreeSet};

use mds_protocol::verification::Progress;
use mds_storage::store::{Ledger, PartitionState, Settlement};
use mds_types::{Epoch, PartitionId, RingStage};

use super::{AntiEntropy, Context, is_moving, settled_of};
use crate::rings::RingMap;
use crate::store_io::LedgerOrder;
use crate::sync_io::RootOf;

impl AntiEntropy {
    /// A closed epoch's set is not what it was when others were seen equal to it.
    pub(super) fn on_settle_refused(&mut self, refused: &[(PartitionId, Epoch)]) {
        for (partition, epoch) in refused {
            if let Some(progress) = self.progress.get_mut(partition) {
                progress.changed(*epoch);
            }
        }
    }

    /// Raises the watermarks that may rise.
    pub(super) fn settle_verified(&mut self, cx: &mut Context<'_>) {
        let Some(ledger) = self.ledger.clone() else {
            return;
        };
        let mut roots = Vec::new();
        for (&partition, progress) in &self.progress {
            if !may_settle(cx.rings, &ledger, partition) {
                continue;
            }
            let settled = ledger.partition(partition).settled;
            let last = self.standstill_at(cx.now.mono_ns, partition);
            let verified = progress.verified(settled, last.unwrap_or(ledger.closed));
            roots.extend(verified.into_iter().map(|(epoch, root)| RootOf {
                partition,
                epoch,
                root,
            }));
        }
        if !roots.is_empty() && !self.tasks.is_settling {
            self.tasks.is_settling = true;
            cx.order(LedgerOrder::Settle(roots));
        }
    }

    /// Settles the partitions that have no other replica to compare with.
    pub(super) fn settle_alone(&mut self, cx: &mut Context<'_>, roots: &[RootOf]) {
        let Some(ledger) = self.ledger.clone() else {
            return;
        };
        let alone = roots.iter().filter(|root| {
            let progress = self.progress.get(&root.partition);
            progress.is_some_and(Progress::is_alone)
                && may_settle(cx.rings, &ledger, root.partition)
        });
        let mut alone: Vec<RootOf> = alone.copied().collect();
        alone.sort_unstable_by_key(|root| (root.partition, root.epoch));
        if !alone.is_empty() && !self.tasks.is_settling {
            self.tasks.is_settling = true;
            cx.order(LedgerOrder::Settle(alone));
        }
    }

    /// A member has settled what this replica has not: it was seen equal, so it is; or it is wrong.
    pub(super) fn follow(
        &mut self,
        cx: &mut Context<'_>,
        followed: Vec<(PartitionId, Epoch, u128)>,
    ) {
        let Some(ledger) = &self.ledger else {
            return;
        };
        let mut last: BTreeMap<PartitionId, (Epoch, u128)> = BTreeMap::new();
        for (partition, epoch, chain) in followed {
            let is_held = ledger.partition(partition).state == PartitionState::Held;
            // Epochs that are not closed here yet have to be closed first.
            if is_held && epoch <= ledger.closed && epoch > ledger.partition(partition).settled {
                let known = last.entry(partition).or_insert((epoch, chain));
                *known = (*known).max((epoch, chain));
            }
        }
        let others = last.into_iter();
        let others: Vec<Settlement> = others
            .map(|(partition, (epoch, chain))| Settlement {
                partition,
                epoch,
                chain,
            })
            .collect();
        if !others.is_empty() {
            cx.order(LedgerOrder::Follow(others));
        }
    }

    /// Takes note of who keeps epochs from being settled, and since when.
    pub(super) fn note_blockers(&mut self, cx: &mut Context<'_>) {
        let Some(ledger) = &self.ledger else {
            return;
        };
        let mut blockers = BTreeSet::new();
        for (&partition, progress) in &self.progress {
            let settled = settled_of(ledger, partition);
            if let Some(members) = self.full.blocked_by(cx, partition) {
                blockers.extend(members);
            } else if settled < ledger.closed {
                blockers.extend(progress.blocked_by(settled));
            }
        }
        self.blocked.retain(|node, _| blockers.contains(node));
        for node in blockers {
            self.blocked.entry(node).or_insert(cx.now.wall_ms());
        }
    }
}

/// Whether a partition's watermark may move: it is held, and does not change hands.
pub(super) fn may_settle(rings: &RingMap, ledger: &Ledger, partition: PartitionId) -> bool {
    ledger.partition(partition).state == PartitionState::Held
        && (rings.stage() == RingStage::Stable || !is_moving(rings, partition))
}
