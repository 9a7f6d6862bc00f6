//! Placement by region: each region is placed by itself, as if it were the whole cluster.
//!
//! **Invariants**
//!
//! 1. Every partition has the configured number of replicas in each region, if the region has that
//!    many members with weight. Members of other regions hold nothing.
//! 2. A change in one region moves no data in another. Naming the region of a cluster that has only
//!    one moves nothing at all.
//! 3. The first replica is in a region with the most replicas, where a majority is nearest. Such
//!    regions take turns.

use std::sync::Arc;

use mds_types::{ClusterConfig, PartitionId, Topology};

use super::{NodeLoad, Placement, Ring};

pub(super) fn compute(topology: &Topology, config: &ClusterConfig) -> Placement {
    let place = |(name, &replicas): (&String, &u8)| {
        let members = topology.members.iter().filter(|it| it.region == *name);
        let ring = Ring::new(members, config.partition_count, replicas);
        let placement = Placement::of_ring(&ring, topology.version);
        (name.clone(), Arc::new(placement))
    };
    let regions: Vec<_> = config.regions.replicas.iter().map(place).collect();
    let sizes = || regions.iter().map(|(_, it)| it.replicas_each);
    let largest = sizes().enumerate().filter(|it| Some(it.1) == sizes().max());
    let largest: Vec<usize> = largest.map(|(region, _)| region).collect();

    let (mut replicas, mut region_of) = (Vec::new(), Vec::new());
    for partition in 0..config.partition_count {
        let first = largest[usize::from(partition) % largest.len()];
        for region in (first..regions.len()).chain(0..first) {
            let nodes = regions[region].1.replicas(PartitionId(partition));
            replicas.extend_from_slice(nodes);
            region_of.extend(nodes.iter().map(|_| region as u8));
        }
    }

    let replicas_each = sizes().sum();
    let loads = regions.iter().flat_map(|(_, it)| it.loads());
    let mut loads: Vec<NodeLoad> = loads
        .map(|it| NodeLoad {
            primaries: 0,
            ..*it
        })
        .collect();
    loads.sort_by_key(|load| load.node);
    for first in replicas.iter().step_by(usize::max(replicas_each, 1)) {
        if let Ok(index) = loads.binary_search_by_key(first, |load| load.node) {
            loads[index].primaries += 1;
        }
    }
    Placement {
        version: topology.version,
        partition_count: config.partition_count,
        replicas_each,
        replicas,
        loads,
        regions,
        region_of,
    }
}

impl Placement {
    /// The regions that hold replicas, in the order of their names, each with its own placement.
    /// Empty in a cluster without regions.
    pub fn regions(&self) -> &[(String, Arc<Placement>)] {
        &self.regions
    }

    /// The position of a region in [`Placement::regions`], if it holds any replicas.
    pub fn region_number(&self, name: &str) -> Option<u8> {
        let is_it = |it: &(String, Arc<Placement>)| it.0 == name && it.1.replicas_each > 0;
        self.regions.iter().position(is_it).map(|it| it as u8)
    }

    /// For each of a partition's [replicas](Placement::replicas), the number of its region. Empty
    /// in a cluster without regions.
    pub fn regions_of(&self, partition: PartitionId) -> &[u8] {
        let start = usize::from(partition.0) * self.replicas_each;
        let regions = self.region_of.get(start..start + self.replicas_each);
        regions.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use mds_types::{NodeId, Quorums, TopologyMember};

    use super::*;

    /// Members are numbered from 1, and alternate between two zones.
    fn placed(regions: &[&str], n: &str) -> Placement {
        let member = |(index, region): (usize, &&str)| TopologyMember {
            node: NodeId(index as u64 + 1),
            region: (*region).to_owned(),
            zone: (index % 2).to_string(),
            weight: 100,
            placed_as: None,
        };
        let topology = Topology {
            members: regions.iter().enumerate().map(member).collect(),
            ..Topology::default()
        };
        let quorums = Quorums::new(n.parse().unwrap(), None, None);
        Placement::compute(&topology, &ClusterConfig::default().with_quorums(quorums))
    }

    fn partitions() -> impl Iterator<Item = PartitionId> {
        (0..ClusterConfig::default().partition_count).map(PartitionId)
    }

    #[test]
    fn each_region_has_its_number_of_replicas_and_others_have_none() {
        let regions = ["us", "us", "us", "us", "eu", "eu", "eu", "asia"];
        let placement = placed(&regions, "us=3,eu=2");
        for partition in partitions() {
            let nodes = placement.replicas(partition).iter();
            let found: Vec<&str> = nodes.map(|it| regions[it.0 as usize - 1]).collect();
            assert_eq!(found, ["us", "us", "us", "eu", "eu"]);
            assert_eq!(placement.regions_of(partition), [1, 1, 1, 0, 0]);
        }
        assert_eq!(placement.region_number("asia"), None);
        assert_eq!(placement.loads().map(|it| it.primaries).sum::<u32>(), 256);
    }

    #[test]
    fn a_second_region_moves_nothing_in_the_first() {
        let before = placed(&[""; 5], "3");
        let named = placed(&["us"; 5], "us=3");
        let grown = placed(
            &["us", "us", "us", "us", "us", "eu", "eu", "eu"],
            "us=3,eu=3",
        );
        for partition in partitions() {
            assert_eq!(named.replicas(partition), before.replicas(partition));
            let in_us = grown.regions()[1].1.replicas(partition);
            assert_eq!(in_us, before.replicas(partition));
        }
        let first_in_eu = partitions().filter(|it| grown.regions_of(*it)[0] == 0);
        assert_eq!(first_in_eu.count(), 128);
    }
}
