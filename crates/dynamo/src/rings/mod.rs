//! Who is to be asked, in the ring and in the one that it changes to.
//!
//! Placement is computed once per ring, not per request. While the ring changes, the replicas of a
//! request are one list, the current ring's first and then those that are only in the next one, and
//! two sets of indexes say who belongs to which. A quorum is counted in each ring by itself
//! (`Needs`); which of them a read or a write needs follows from the stage (`mds_types::ring`).
//!
//! [`demand`] says what each kind of request asks for, and [`quorums`] which replicas meet that.
//!
//! What it does not do: know who can be reached.

mod demand;
mod quorums;
#[cfg(test)]
mod region_tests;
mod weak_writes;

use std::sync::Arc;

use mds_protocol::Placement;
use mds_protocol::quorum::{REPLICAS_JOINT_MAX, ReplicaSet};
use mds_types::limits::REGIONS_MAX;
use mds_types::{
    ClusterConfig, NodeId, PartitionId, Ring, RingStage, RingUse, Rings, TopologyVersion,
};

pub(crate) use self::demand::{Demand, ReadDemand};

/// The agreed rings, with placement.
#[derive(Debug)]
pub struct RingMap {
    rings: Arc<Rings>,
    current: Arc<Placement>,
    next: Option<Arc<Placement>>,
    me: NodeId,
    /// This node's setting `region`, which counts only while no ring has a region for it.
    region_setting: String,
    /// The number of this node's region in the present ring and in the next, if it has replicas.
    homes: [Option<u8>; 2],
}

impl Default for RingMap {
    fn default() -> RingMap {
        RingMap::new(Arc::default(), NodeId(0), "")
    }
}

impl RingMap {
    pub(crate) fn new(rings: Arc<Rings>, me: NodeId, region_setting: &str) -> RingMap {
        let placed = |ring: &Ring| Arc::new(Placement::compute(&ring.topology, &ring.config));
        let mut map = RingMap {
            current: placed(&rings.current),
            next: rings.next.as_ref().map(placed),
            rings,
            me,
            region_setting: region_setting.to_owned(),
            homes: [None; 2],
        };
        map.homes = map.region_numbers(me, region_setting);
        map
    }

    /// The number of a node's region in the present ring and in the next, if it has replicas there.
    /// The rings differ in the node's region while that is renamed.
    fn region_numbers(&self, node: NodeId, setting: &str) -> [Option<u8>; 2] {
        let present = self.rings.region_of(node).unwrap_or(setting);
        let next = self.rings.next.as_ref().zip(self.next.as_ref());
        let in_next = next.and_then(|(ring, placement)| {
            placement.region_number(ring.region_of(node).unwrap_or(present))
        });
        [self.current.region_number(present), in_next]
    }

    /// The number of this node's region in one of this map's placements.
    #[inline]
    fn home_in(&self, placement: &Placement) -> Option<u8> {
        let is_next = !std::ptr::eq(placement, &*self.current);
        self.homes[usize::from(is_next)]
    }

    /// Follows the agreed rings. What is placed as before is not placed anew: a stage that only
    /// moves on costs nothing, and the ring that was the next one is known already when it becomes
    /// the present one.
    pub(crate) fn adopt(&mut self, rings: Arc<Rings>) {
        if self.rings == rings {
            return;
        }
        let known = |ring: &Ring| {
            let before = [
                (Some(&self.rings.current), Some(&self.current)),
                (self.rings.next.as_ref(), self.next.as_ref()),
            ];
            let before = before
                .into_iter()
                .filter_map(|(ring, placed)| ring.zip(placed));
            before
                .filter(|(known, _)| known.places_like(ring))
                .map(|(_, placed)| placed.clone())
                .next()
                .unwrap_or_else(|| Arc::new(Placement::compute(&ring.topology, &ring.config)))
        };
        let (current, next) = (known(&rings.current), rings.next.as_ref().map(known));
        (self.rings, self.current, self.next) = (rings, current, next);
        self.homes = self.region_numbers(self.me, &self.region_setting);
    }

    /// The rings as Raft has agreed on them.
    pub fn rings(&self) -> &Arc<Rings> {
        &self.rings
    }

    /// Placement of the present ring.
    pub fn current(&self) -> &Arc<Placement> {
        &self.current
    }

    /// Placement of the present ring within this node's region, if that holds replicas. Otherwise
    /// that of the whole ring.
    pub fn nearby(&self) -> &Arc<Placement> {
        let home = self.home_in(&self.current);
        home.map_or(&self.current, |number| {
            &self.current.regions()[usize::from(number)].1
        })
    }

    /// Placement of the ring that the present one changes to.
    pub fn next(&self) -> Option<&Arc<Placement>> {
        self.next.as_ref()
    }

    /// What every message about data carries.
    #[inline]
    pub fn version(&self) -> TopologyVersion {
        self.rings.version
    }

    /// How far a ring change has come.
    #[inline]
    pub fn stage(&self) -> RingStage {
        self.rings.stage
    }

    /// The number of partitions.
    #[inline]
    pub fn partition_count(&self) -> u16 {
        self.current.partition_count()
    }

    /// Whether a node holds a partition, in any ring that is written to.
    pub fn is_holder(&self, partition: PartitionId, node: NodeId) -> bool {
        self.holds_in(self.rings.stage.writes(), partition, node)
    }

    /// Whether a node is a replica of a partition in one of these rings.
    pub fn holds_in(&self, rings: RingUse, partition: PartitionId, node: NodeId) -> bool {
        let holds = |placed: &Placement| placed.replicas(partition).contains(&node);
        (rings.current && holds(&self.current))
            || (rings.next && self.next.as_ref().is_some_and(|next| holds(next)))
    }

    /// The replicas of a partition in these rings.
    #[inline]
    pub fn replicas(&self, partition: PartitionId, rings: RingUse) -> Replicas {
        let mut replicas = Replicas {
            partition,
            ..Replicas::default()
        };
        if rings.current {
            for &node in self.current.replicas(partition) {
                replicas.add(node, RingUse::CURRENT);
            }
        }
        if rings.next
            && let Some(next) = &self.next
        {
            for &node in next.replicas(partition) {
                replicas.add(node, RingUse::NEXT);
            }
        }
        replicas
    }

    /// The replicas that a write goes to.
    #[inline]
    pub fn write_replicas(&self, partition: PartitionId) -> Replicas {
        self.replicas(partition, self.rings.stage.writes())
    }

    /// Whether each key has a single replica in the present ring.
    pub(crate) fn has_one_copy(&self) -> bool {
        let ring = &self.rings.current;
        ring.topology.members.len().min(ring.config.replicas.into()) == 1
    }

    /// The configuration that new requests go by: that of the ring they are read from.
    #[inline]
    pub fn config(&self) -> &ClusterConfig {
        match (&self.rings.next, self.rings.stage.reads()) {
            (Some(next), rings) if rings.next => &next.config,
            _ => &self.rings.current.config,
        }
    }

    /// The replicas of each region other than this node's, in the ring that is written to last.
    pub fn distant_regions(&self, replicas: &Replicas) -> [ReplicaSet; REGIONS_MAX] {
        let next = self
            .next
            .as_ref()
            .filter(|_| self.rings.stage.writes().next);
        let placement = next.unwrap_or(&self.current);
        let mut regions = demand::split_by_region(placement, replicas.partition, replicas.nodes());
        if let Some(home) = self.home_in(placement) {
            regions[usize::from(home)] = ReplicaSet::EMPTY;
        }
        regions
    }
}

/// The nodes that a request may concern, and which ring each belongs to.
#[derive(Clone, Copy, Debug)]
pub struct Replicas {
    nodes: [NodeId; REPLICAS_JOINT_MAX as usize],
    len: u8,
    partition: PartitionId,
    /// Those of the current ring, by index.
    current: ReplicaSet,
    /// Those of the next ring.
    next: ReplicaSet,
}

impl Default for Replicas {
    fn default() -> Replicas {
        Replicas {
            nodes: [NodeId(0); REPLICAS_JOINT_MAX as usize],
            len: 0,
            partition: PartitionId(0),
            current: ReplicaSet::EMPTY,
            next: ReplicaSet::EMPTY,
        }
    }
}

impl Replicas {
    fn add(&mut self, node: NodeId, ring: RingUse) {
        let index = self.index_of(node).unwrap_or(usize::from(self.len));
        let Some(place) = self.nodes.get_mut(index) else {
            return;
        };
        *place = node;
        self.len = self.len.max(index as u8 + 1);
        let only = ReplicaSet::from_iter([index]);
        if ring.current {
            self.current = self.current.union(only);
        }
        if ring.next {
            self.next = self.next.union(only);
        }
    }

    /// The nodes, those of the current ring first.
    #[inline]
    pub fn nodes(&self) -> &[NodeId] {
        &self.nodes[..usize::from(self.len)]
    }

    /// Those that belong to one of these rings.
    pub fn of(&self, rings: RingUse) -> ReplicaSet {
        let pick = |of: ReplicaSet, is_used| match is_used {
            true => of,
            false => ReplicaSet::EMPTY,
        };
        pick(self.current, rings.current).union(pick(self.next, rings.next))
    }

    /// The position of a node among these replicas.
    #[inline]
    pub fn index_of(&self, node: NodeId) -> Option<usize> {
        self.nodes().iter().position(|&replica| replica == node)
    }

    /// The replica at a position.
    pub fn node(&self, index: usize) -> Option<NodeId> {
        self.nodes().get(index).copied()
    }
}

#[cfg(test)]
mod tests {
    use mds_types::{Quorum, Topology, TopologyMember};

    use super::*;

    fn ring(nodes: &[u64], replicas: u8) -> Ring {
        let member = |&node: &u64| TopologyMember {
            node: NodeId(node),
            region: String::new(),
            zone: String::new(),
            weight: 100,
            placed_as: None,
        };
        Ring {
            topology: Arc::new(Topology {
                version: TopologyVersion(1),
                members: nodes.iter().map(member).collect(),
            }),
            config: ClusterConfig {
                partition_count: 8,
                replicas,
                ..ClusterConfig::default()
            },
        }
    }

    fn changing(stage: RingStage) -> RingMap {
        RingMap::new(
            Arc::new(Rings {
                stage,
                current: ring(&[1, 2, 3], 3),
                next: Some(ring(&[3, 4, 5], 3)),
                ..Rings::default()
            }),
            NodeId(0),
            "",
        )
    }

    #[test]
    fn a_request_of_two_rings_asks_each_node_once() {
        let map = changing(RingStage::Stream);
        let replicas = map.write_replicas(PartitionId(0));
        let mut nodes: Vec<u64> = replicas.nodes().iter().map(|node| node.0).collect();
        nodes.sort_unstable();
        assert_eq!(nodes, [1, 2, 3, 4, 5]);
        let shared = replicas.index_of(NodeId(3)).unwrap();
        assert!(replicas.current.contains(shared) && replicas.next.contains(shared));
        assert_eq!((replicas.current.len(), replicas.next.len()), (3, 3));
        let mut quorum = map.write_quorum(&replicas, None);
        let index = |node| replicas.index_of(NodeId(node)).unwrap();
        quorum.ack(index(1));
        quorum.ack(index(2));
        assert_eq!(
            quorum.outcome(),
            mds_protocol::quorum::Outcome::Pending,
            "the next ring has nothing yet"
        );
        quorum.ack(index(3));
        quorum.ack(index(4));
        assert_eq!(quorum.outcome(), mds_protocol::quorum::Outcome::Met);
    }

    #[test]
    fn in_a_cluster_formed_anew_all_that_are_left_are_a_quorum_unless_a_request_asks_for_more() {
        let needs = |members: &[u64], lost: Option<&[u64]>| {
            let lost = lost.map(|lost| lost.iter().map(|&node| NodeId(node)).collect());
            let map = RingMap::new(
                Arc::new(Rings {
                    current: ring(members, 3),
                    lost,
                    ..Rings::default()
                }),
                NodeId(0),
                "",
            );
            let replicas = map.write_replicas(PartitionId(0));
            let read = |r: Option<Quorum>, has_token: bool| {
                let reading = ReadDemand {
                    r,
                    has_token,
                    ..ReadDemand::default()
                };
                map.read_quorum(&replicas, reading, None).needed()
            };
            let two = Some(Quorum::Count(2));
            let w = [None, two].map(|w| map.write_quorum(&replicas, w).needed());
            (w, [read(None, false), read(None, true), read(two, false)])
        };
        assert_eq!(needs(&[1, 2, 3], None), ([2, 2], [2, 2, 2]));
        assert_eq!(
            needs(&[1], None),
            ([2, 2], [2, 2, 2]),
            "strict in any other cluster"
        );
        assert_eq!(needs(&[1, 2, 3], Some(&[])), ([2, 2], [2, 2, 2]));
        assert_eq!(needs(&[1, 2, 3], Some(&[1])), ([2, 2], [2, 2, 2]));
        assert_eq!(needs(&[1, 2, 3], Some(&[1, 3])), ([1, 2], [1, 1, 2]));
        assert_eq!(needs(&[1, 2, 3], Some(&[1, 2, 3])), ([1, 2], [1, 1, 2]));
        assert_eq!(needs(&[1], Some(&[])), ([1, 2], [1, 1, 2]));
    }

    #[test]
    fn the_next_ring_is_not_placed_again_when_it_becomes_the_present_one() {
        let mut map = changing(RingStage::Cleanup);
        let next = map.next().cloned().unwrap();
        map.adopt(Arc::new(Rings {
            version: TopologyVersion(9),
            current: ring(&[3, 4, 5], 3),
            ..Rings::default()
        }));
        assert!(Arc::ptr_eq(map.current(), &next));
        assert!(map.next().is_none());
        assert_eq!(map.version(), TopologyVersion(9));
    }
}
