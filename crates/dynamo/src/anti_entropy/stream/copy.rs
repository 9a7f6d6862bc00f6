//! The state of one partition's copy between its passes.
//!
//! All sources have the same settled records, so these come only once. A gained partition needs
//! nothing else, and any source continues where another has stopped. A refill also needs the
//! unsettled records of each source.
//!
//! **Invariants**
//!
//! 1. All settled records up to `copied` have come.
//! 2. In a refill, all unsettled records of a source have come up to its position. No position
//!    exceeds `copied`, so that follows from a checkpoint.

use std::collections::VecDeque;

use bytes::Bytes;
use mds_protocol::pass::{Position, Positions};
use mds_storage::store::{Checkpoint, CheckpointScope, Ledger, PartitionState, Settlement};
use mds_types::{NodeId, PartitionId, Version};

/// The most undecided Paxos rounds that a copy remembers. One that is forgotten comes once more for
/// each of its keys.
const TAKEN_MAX: usize = 256;

/// Progress that the ledger is to record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Milestone {
    /// A gained partition has come up to and including this key.
    Copied(Bytes),
    Refilled(Checkpoint),
    Whole,
}

/// The keys and records that a pass reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Span {
    pub(super) from: Position,
    pub(super) to: Position,
    pub(super) skips_settled: bool,
}

#[derive(Debug)]
pub(super) struct PartitionCopy {
    pub(super) watermark: Settlement,
    pub(super) is_refill: bool,
    copied: Position,
    positions: Positions,
    /// The source of the latest pass, and whether that has failed.
    source: Option<NodeId>,
    pub(super) has_failed: bool,
    /// The undecided Paxos rounds that have come with all of their keys.
    pub(super) taken: VecDeque<Version>,
    pub(super) pages_since_checkpoint: u32,
}

/// The watermark and the chain of a partition that is being copied.
pub(super) fn watermark_of(ledger: &Ledger, partition: PartitionId) -> Option<Settlement> {
    let PartitionState::Streaming { settled, chain, .. } = ledger.partition(partition).state else {
        return None;
    };
    Some(Settlement {
        partition,
        epoch: settled,
        chain,
    })
}

impl PartitionCopy {
    /// The copy as far as the ledger has recorded it.
    pub(super) fn resume(ledger: &Ledger, watermark: Settlement, is_refill: bool) -> PartitionCopy {
        let positions = ledger.positions(watermark.partition, CheckpointScope::Refill);
        let positions = positions.filter(|_| is_refill).cloned().unwrap_or_default();
        let copied = match &ledger.partition(watermark.partition).state {
            PartitionState::Streaming { after, .. } if !is_refill && !after.is_empty() => {
                Position::After(after.clone())
            }
            _ => positions.values().max().cloned().unwrap_or_default(),
        };
        PartitionCopy {
            watermark,
            is_refill,
            copied,
            positions,
            source: None,
            has_failed: false,
            taken: VecDeque::new(),
            pages_since_checkpoint: 0,
        }
    }

    pub(super) fn positions(&self) -> &Positions {
        &self.positions
    }

    pub(super) fn has_all_settled(&self) -> bool {
        self.copied == Position::End
    }

    /// Whether a source with this watermark has all that the copy will have settled.
    pub(super) fn accepts(&self, source: Settlement) -> bool {
        source == self.watermark || source.epoch > self.watermark.epoch
    }

    /// Chooses a source that has something left. Copies are spread over the near ones, and after a
    /// failure each source gets its turn.
    pub(super) fn next_source(
        &self,
        mut usable: Vec<NodeId>,
        spread: usize,
        is_distant: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        usable.retain(|node| self.positions.get(node) != Some(&Position::End));
        if let Some(last) = usable.iter().position(|node| Some(*node) == self.source) {
            return Some(usable[(last + usize::from(self.has_failed)) % usable.len()]);
        }
        let first = spread.checked_rem(usable.len())?;
        usable.rotate_left(first);
        usable.into_iter().min_by_key(|node| is_distant(*node))
    }

    /// Begins a pass. A source that a refill has read less far than another first catches up.
    pub(super) fn begin_pass(&mut self, source: NodeId) -> Span {
        self.has_failed = false;
        if self.source.replace(source) != Some(source) && self.is_refill {
            // Another source may have other records of these rounds.
            self.taken.clear();
        }
        let position = self.positions.get(&source).cloned().unwrap_or_default();
        if self.is_refill && position < self.copied {
            Span {
                from: position,
                to: self.copied.clone(),
                skips_settled: true,
            }
        } else {
            Span {
                from: self.copied.clone(),
                to: Position::End,
                skips_settled: false,
            }
        }
    }

    /// A pass has come up to a position within its span.
    pub(super) fn advance(&mut self, source: NodeId, position: Position, round: Option<Version>) {
        self.copied = position.clone().max(self.copied.clone());
        self.positions.insert(source, position);
        self.taken.extend(round);
        self.taken
            .drain(..self.taken.len().saturating_sub(TAKEN_MAX));
        self.pages_since_checkpoint += 1;
    }

    /// A source does not hold the partition, because it is refilling too.
    pub(super) fn note_empty(&mut self, source: NodeId) {
        if self.has_all_settled() {
            self.positions.insert(source, Position::End);
        }
    }

    pub(super) fn milestone(&self) -> Milestone {
        if self.is_refill {
            Milestone::Refilled(Checkpoint {
                scope: CheckpointScope::Refill,
                positions: self.positions.clone(),
            })
        } else if self.has_all_settled() {
            Milestone::Whole
        } else {
            Milestone::Copied(self.copied.key().unwrap_or_default())
        }
    }
}
