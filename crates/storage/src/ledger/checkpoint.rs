//! Checkpoints: where a refill or a full repair resumes after a restart.
//!
//! ```text
//! checkpoint   scope 1 | (full repair) target 8 | ring version 8 | count 2 | position*
//! position     node 8 | kind 1 | (after) key length 2 | key
//! ```

use bytes::{Buf, BufMut, Bytes};
use mds_protocol::pass::{Position, Positions};
use mds_types::{Epoch, NodeId, PartitionId, TopologyVersion};

use super::{Ledger, PartitionState, kept_of};

/// The most positions in a ledger. They take about 1 MiB if all keys are long.
const POSITIONS_MAX: usize = 4_096;

const NO_CHECKPOINT: u8 = 0;
const REFILL: u8 = 1;
const FULL_REPAIR: u8 = 2;

const START: u8 = 0;
const AFTER: u8 = 1;
const END: u8 = 2;

/// The work for which a checkpoint counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CheckpointScope {
    /// The refill since the partition's last wipe.
    Refill,
    /// One full repair.
    FullRepair {
        /// The epoch that it verifies.
        target: Epoch,
        /// The version of the rings under which it runs.
        ring: TopologyVersion,
    },
}

/// The progress of the passes over a partition. All that they have brought is durable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    /// The work that the passes belong to.
    pub scope: CheckpointScope,
    /// How far they are.
    pub positions: Positions,
}

impl Ledger {
    /// The positions from which this work on a partition resumes, if any are recorded.
    pub fn positions(&self, partition: PartitionId, scope: CheckpointScope) -> Option<&Positions> {
        let checkpoint = self.partition(partition).checkpoint.as_ref()?;
        (checkpoint.scope == scope).then_some(&checkpoint.positions)
    }

    /// Replaces a partition's checkpoint, unless its work has ended or the ledger has no room.
    pub(crate) fn set_checkpoint(&mut self, partition: PartitionId, mut checkpoint: Checkpoint) {
        let others = self.partitions().filter(|(other, _)| *other != partition);
        let others = others.filter_map(|(_, entry)| entry.checkpoint.as_ref());
        let count: usize = others
            .chain([&checkpoint])
            .map(|one| one.positions.len())
            .sum();
        let Some(entry) = self.partition_mut(partition) else {
            return;
        };
        let is_running = match checkpoint.scope {
            CheckpointScope::Refill => matches!(entry.state, PartitionState::Streaming { .. }),
            CheckpointScope::FullRepair { target, .. } => {
                entry.state == PartitionState::Held && entry.settled < target
            }
        };
        for position in checkpoint.positions.values_mut() {
            if let Position::After(key) = position {
                *key = kept_of(key);
            }
        }
        if is_running && count <= POSITIONS_MAX {
            entry.checkpoint = Some(checkpoint);
        }
    }
}

pub(super) fn put(checkpoint: Option<&Checkpoint>, out: &mut Vec<u8>) {
    let Some(checkpoint) = checkpoint else {
        return out.put_u8(NO_CHECKPOINT);
    };
    match checkpoint.scope {
        CheckpointScope::Refill => out.put_u8(REFILL),
        CheckpointScope::FullRepair { target, ring } => {
            out.put_u8(FULL_REPAIR);
            out.put_u64_le(target.0);
            out.put_u64_le(ring.0);
        }
    }
    out.put_u16_le(checkpoint.positions.len() as u16);
    for (node, position) in &checkpoint.positions {
        out.put_u64_le(node.0);
        match position {
            Position::Start => out.put_u8(START),
            Position::After(key) => {
                out.put_u8(AFTER);
                out.put_u16_le(key.len() as u16);
                out.put_slice(key);
            }
            Position::End => out.put_u8(END),
        }
    }
}

/// Reads what [`put`] wrote. The outer `None` means malformed bytes.
pub(super) fn take(bytes: &mut Bytes) -> Option<Option<Checkpoint>> {
    let scope = match bytes.try_get_u8().ok()? {
        NO_CHECKPOINT => return Some(None),
        REFILL => CheckpointScope::Refill,
        FULL_REPAIR => CheckpointScope::FullRepair {
            target: Epoch(bytes.try_get_u64_le().ok()?),
            ring: TopologyVersion(bytes.try_get_u64_le().ok()?),
        },
        _ => return None,
    };
    let mut positions = Positions::new();
    for _ in 0..bytes.try_get_u16_le().ok()? {
        let node = NodeId(bytes.try_get_u64_le().ok()?);
        let position = match bytes.try_get_u8().ok()? {
            START => Position::Start,
            AFTER => {
                let length = usize::from(bytes.try_get_u16_le().ok()?);
                Position::After((length <= bytes.len()).then(|| bytes.split_to(length))?)
            }
            END => Position::End,
            _ => return None,
        };
        positions.insert(node, position);
    }
    Some(Some(Checkpoint { scope, positions }))
}
