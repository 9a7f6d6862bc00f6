//! Lasting damage to one node's store: its place in the schedule, and what the nodes note for the
//! checks of its repair.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_types::database::database_of;
use mds_types::{Epoch, PartitionId, Quorum, TopologyVersion};

use crate::checks::oracle::quorums_are_held::Told;
use crate::random::Random;
use crate::world::env::Env;
use crate::world::faults::{Action, MILLISECOND_NS, SECOND_NS, Schedule};
use crate::world::node::rollback::EarlierStore;

const ROLLBACK_ATTEMPTS: u64 = 10;

/// The damage of a run.
#[derive(Default)]
pub(crate) struct Repairs {
    /// Some node's disk may be damaged in this run.
    pub(crate) are_drawn: bool,
    /// The damage is that a part of the store goes back in time.
    pub(crate) is_rollback: bool,
    /// The state to which it goes back.
    pub(crate) earlier: Option<EarlierStore>,
    /// The machine whose disk was damaged.
    pub(crate) node: Option<usize>,
    pub(crate) is_salvaged: bool,
    /// With it, the `witness` program works before the damage.
    pub(crate) witness: Option<Random>,
    /// Until the salvage: the latest epoch that each machine has stored.
    pub(crate) epochs: BTreeMap<usize, Epoch>,
    /// Until the salvage: the last acknowledged write of each key, with the rings of that time.
    pub(crate) told: BTreeMap<Bytes, (Told, TopologyVersion)>,
    /// The partitions that the salvaged store has just got back.
    pub(crate) refilled: Vec<PartitionId>,
}

impl Repairs {
    pub(crate) fn note_stored(&mut self, node: usize, epoch: Epoch) {
        if self.are_drawn && !self.is_salvaged {
            let latest = self.epochs.entry(node).or_default();
            *latest = epoch.max(*latest);
        }
    }

    pub(crate) fn note_told(&mut self, told: Told, ring: TopologyVersion) {
        // The write of a database may still be in a pending batch.
        let is_plain = told.is_write && database_of(&told.key).is_none();
        // The damaged store may have held the only copy of a write with a W of 1.
        let has_copies = told.w != Some(Quorum::Count(1));
        if self.are_drawn && !self.is_salvaged && is_plain && has_copies {
            self.told.insert(told.key.clone(), (told, ring));
        }
    }

    pub(crate) fn note_streamed(&mut self, node: usize, partition: PartitionId) {
        if self.is_salvaged && self.node == Some(node) {
            self.refilled.push(partition);
        }
    }
}

impl Env {
    /// Whether a machine has damage that no salvage has removed.
    pub(crate) fn is_damaged(&self, node: usize) -> bool {
        self.repairs.node == Some(node) && !self.repairs.is_salvaged
    }
}

/// Puts damage into a schedule, in the place of any other loss of a disk. Only the first of the
/// attempts that finds something to damage has an effect.
pub(crate) fn draw(schedule: &mut Schedule, random: &mut Random, nodes: usize, lasts_ns: u64) {
    use Action::{CopyDirectory, RestoreCopy, StartClone, Wipe};
    schedule.retain(|(_, it)| {
        !matches!(
            it,
            Wipe { .. } | CopyDirectory { .. } | RestoreCopy { .. } | StartClone { .. }
        )
    });
    for _ in 0..3 {
        let (node, draw) = (random.index(nodes), random.bits());
        let down_ns = random.between(50 * MILLISECOND_NS, SECOND_NS);
        let damage = Action::Damage {
            node,
            draw,
            down_ns,
        };
        schedule.push((random.between(lasts_ns / 8, lasts_ns / 2), damage));
    }
}

/// Gives all attempts at damage to one node, and adds more. A rollback needs an early attempt that
/// copies the store, and a later one after a flush.
pub(crate) fn draw_rollback(schedule: &mut Schedule, lasts_ns: u64) {
    let is_damage = |(_, action): &(u64, Action)| matches!(action, Action::Damage { .. });
    let first = schedule.iter().find(|entry| is_damage(entry)).cloned();
    schedule.retain(|entry| !is_damage(entry));
    if let Some((_, damage)) = first {
        let times = (1..ROLLBACK_ATTEMPTS).map(|step| step * lasts_ns / ROLLBACK_ATTEMPTS);
        schedule.extend(times.map(|at_ns| (at_ns, damage.clone())));
    }
}
