//! **A cut is of one instant, and meets every write quorum: no member stores anything between its
//! own pin and the last one, and each partition is pinned on enough replicas that hold all of it.**
//!
//! It is checked from what the stores have done, when a client is given the cut. A torn backup
//! needs further bad luck, such as a transaction in those milliseconds.

use std::collections::BTreeMap;

use mds_types::{NodeId, PartitionId, RingStage, RingUse, TopologyVersion};

use super::Broken;
use super::agreed_rings::{AgreedRings, Placed};

const ONE_INSTANT: &str = "no member of a cut stores anything before all have pinned";
const QUORUM: &str = "the members of a cut meet every write quorum";

/// A replica's pin.
pub(crate) struct Pin {
    pub(crate) node: usize,
    pub(crate) id: NodeId,
    pub(crate) at_ns: u64,
    /// The newest agreed version of the rings at that time.
    pub(crate) ring: TopologyVersion,
    /// Those of its partitions that the replica holds completely.
    pub(crate) whole: Vec<PartitionId>,
}

#[derive(Default)]
pub(crate) struct Cuts {
    /// By cut, in the order in which they were taken. Each has the time of its store's next write.
    pins: BTreeMap<u64, Vec<(Pin, Option<u64>)>>,
    /// The cuts that each node has pinned since its last write.
    holding: BTreeMap<usize, Vec<u64>>,
}

impl Cuts {
    pub(crate) fn pinned(&mut self, cut: u64, pin: Pin) {
        self.holding.entry(pin.node).or_default().push(cut);
        self.pins.entry(cut).or_default().push((pin, None));
    }

    /// A store takes records, or a step of a sequencer.
    pub(crate) fn stored(&mut self, node: usize, now_ns: u64) {
        for cut in self.holding.remove(&node).unwrap_or_default() {
            let pins = self.pins.entry(cut).or_default().iter_mut();
            for (_, stored_ns) in pins.filter(|(pin, _)| pin.node == node) {
                stored_ns.get_or_insert(now_ns);
            }
        }
    }

    /// The time of a cut's last pin. The cut has all that was acknowledged before.
    pub(crate) fn instant_ns(&self, cut: u64) -> Option<u64> {
        Some(self.pins.get(&cut)?.last()?.0.at_ns)
    }

    /// A client is given a cut of these partitions.
    pub(crate) fn taken(
        &self,
        cut: u64,
        mut partitions: impl Iterator<Item = PartitionId>,
        rings: &AgreedRings,
    ) -> Option<Broken> {
        let pins = self.pins.get(&cut).map_or(&[][..], Vec::as_slice);
        let Some((last, _)) = pins.last() else {
            return Some((QUORUM, format!("cut {cut:x} has no pin")));
        };
        let is_early =
            |(_, stored_ns): &&(Pin, Option<u64>)| stored_ns.is_some_and(|it| it < last.at_ns);
        if let Some((early, _)) = pins.iter().find(is_early) {
            let (early, late) = (early.node + 1, last.node + 1);
            let detail = format!("cut {cut:x}: node {early} stored before node {late} pinned");
            return Some((ONE_INSTANT, detail));
        }
        let placed = rings.of(last.ring)?;
        partitions.find_map(|partition| {
            let members = pins
                .iter()
                .filter(|(pin, _)| pin.whole.contains(&partition));
            let members: Vec<NodeId> = members.map(|(pin, _)| pin.id).collect();
            let stage = placed.rings.stage;
            let detail = || format!("cut {cut:x} has {partition} whole on {members:?}, in {stage}");
            (!meet_all_writes(&members, partition, placed)).then(|| (QUORUM, detail()))
        })
    }
}

/// Whether these replicas meet every write quorum of a ring that has all acknowledged writes.
fn meet_all_writes(members: &[NodeId], partition: PartitionId, placed: &Placed) -> bool {
    use RingStage::{Cleanup, ReadBoth, ReadNext};
    let complete = match placed.rings.stage {
        Cleanup => RingUse::NEXT,
        ReadBoth | ReadNext => RingUse::BOTH,
        _ => RingUse::CURRENT,
    };
    let mut rings = placed.replicas(partition, complete);
    rings.any(|(replicas, config)| {
        let others = replicas.iter().filter(|it| !members.contains(it)).count();
        others < usize::from(config.write_quorum.min(config.replicas / 2 + 1))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_between_two_pins_is_seen() {
        let pin = |node: usize, at_ns| Pin {
            node,
            id: NodeId(node as u64),
            at_ns,
            ring: TopologyVersion(1),
            whole: Vec::new(),
        };
        let broken = |stored_ns| {
            let mut cuts = Cuts::default();
            cuts.pinned(7, pin(0, 10));
            cuts.stored(0, stored_ns);
            cuts.pinned(7, pin(1, 20));
            let broken = cuts.taken(7, std::iter::empty(), &AgreedRings::default());
            broken.map(|it| it.0)
        };
        assert_eq!([broken(19), broken(21)], [Some(ONE_INSTANT), None]);
    }
}
