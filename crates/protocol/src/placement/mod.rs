//! Placement: which members hold a partition, as a pure function of the agreed topology.
//!
//! Nobody stores the answer and nobody negotiates it: every node computes it from the member list
//! that Raft agreed on, in integers only, and gets the same. A change of this algorithm moves data,
//! so it must come with a new `placement_format` in the cluster configuration; a golden file
//! (`testdata/placement.golden`) notices when somebody forgets.
//!
//! # How
//!
//! 1. **Rendezvous.** Each (partition, member) pair gets a cost, `-log2(hash) / weight`, and a
//!    partition takes its N cheapest members, skipping those whose zone is already served while
//!    fresh zones are still needed ([`cost`]). A member's costs do not depend on other members, so
//!    joining or leaving disturbs nobody else. (Thaler and Ravishankar, *Using Name-Based Mappings
//!    to Increase Hit Rates*, 1998; weights as in Schindelhauer and Schomaker, 2005.)
//! 2. **Bounded loads.** Hashing alone leaves some members far above the mean. A member above its
//!    limit gives the partitions that fit it worst to members with room, along a shortest chain of
//!    hand-overs ([`balance`]). (Idea: Mirrokni, Thorup and Zadimoghaddam, *Consistent Hashing with
//!    Bounded Loads*, 2018.)
//! 3. **Primaries.** The cheapest replica comes first; the same hand-overs bound how often a member
//!    does. Order within a replica set moves no data.
//!
//! A cluster with replicas per region takes these steps in each region ([`regions`]).
//!
//! # What is guaranteed
//!
//! For a valid configuration, with P partitions, and members of weight zero left out:
//!
//! - a partition has min(N, members) distinct replicas, in min(N, zones) distinct zones;
//! - a member's *fair share* is its part by weight of all N x P replicas, within what the rules
//!   above allow: one replica of a partition per member; with at least N zones one per zone; with
//!   fewer, at least one in every zone ([`fair`]). So one big member, or the only member of a small
//!   zone, holds at most every partition once, and the rest falls to the others;
//! - **no member holds more than `max(floor(1.125 x fair), ceil(fair))` partitions.** The second
//!   term only matters below eight partitions a member, where whole partitions are coarse. Such an
//!   assignment always exists (the fair shares are a fractional one, and this is a flow with
//!   integral capacities), and the chains find it;
//! - no member comes first more often than `ceil(that limit / N)`;
//! - when one member joins or leaves, its own partitions move, plus few others: those that a limit
//!   pushes elsewhere than before. With equal weights and zones filled evenly, all that moves is at
//!   most half more than must, plus one replica in a hundred, plus eight; a big member or one whose
//!   coming changes what is fair between zones may move up to as much again as must, with the same
//!   addition;
//! - a member with the [seed](TopologyMember::seed), zone and weight of a former one gets exactly
//!   its partitions, and nothing else moves.
//!
//! What it does not do: it knows nothing of who is alive, of rings in transition, or of how large
//! or hot a partition is.

mod balance;
mod cost;
mod fair;
mod regions;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use mds_types::slot::partition_of;
use mds_types::{ClusterConfig, NodeId, PartitionId, Topology, TopologyMember, TopologyVersion};

/// Weights above this count as this. It keeps fair shares exact in 128-bit fixed point.
pub const WEIGHT_MAX: u32 = 1_000_000;

/// Who holds what.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Placement {
    version: TopologyVersion,
    partition_count: u16,
    replicas_each: usize,
    /// `replicas_each` nodes per partition, the first replica first.
    replicas: Vec<NodeId>,
    /// Per member with weight, sorted by node.
    loads: Vec<NodeLoad>,
    /// Sorted by name. Empty in a cluster without regions.
    regions: Vec<(String, Arc<Placement>)>,
    /// For each entry of `replicas`, its position in `regions`.
    region_of: Vec<u8>,
}

/// What one member holds, beside what would be fair.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeLoad {
    /// The member.
    pub node: NodeId,
    /// Partitions that it is a replica of.
    pub partitions: u32,
    /// Partitions that it is the first replica of.
    pub primaries: u32,
    /// Its fair share of partitions, in thousandths of one, rounded up.
    pub fair_share_milli: u64,
    /// The most partitions that placement gives it.
    pub limit: u32,
}

impl NodeLoad {
    /// Partitions held relative to the fair share, in thousandths: 1000 is exactly fair.
    pub fn ratio_milli(&self) -> u64 {
        u64::from(self.partitions) * 1_000_000 / self.fair_share_milli.max(1)
    }
}

/// What the steps of the computation share: members by index, in the order of their seeds.
struct Ring {
    nodes: Vec<NodeId>,
    seeds: Vec<NodeId>,
    weights: Vec<u32>,
    /// Zones are numbered in order of their names.
    zone_of: Vec<u16>,
    zone_count: usize,
    partition_count: u16,
    /// Replicas per partition: min(N, members).
    replicas_each: usize,
}

impl Ring {
    fn new<'a>(
        members: impl Iterator<Item = &'a TopologyMember>,
        partition_count: u16,
        replicas: u8,
    ) -> Ring {
        let mut members: Vec<_> = members.filter(|member| member.weight > 0).collect();
        members.sort_by_key(|member| member.node);
        members.dedup_by_key(|member| member.node);
        members.sort_by_key(|member| member.seed());
        let mut zones: Vec<String> = members.iter().map(|member| member.location()).collect();
        zones.sort_unstable();
        zones.dedup();
        let zone_index = |zone: String| zones.partition_point(|other| *other < zone) as u16;
        Ring {
            nodes: members.iter().map(|member| member.node).collect(),
            seeds: members.iter().map(|member| member.seed()).collect(),
            weights: members
                .iter()
                .map(|member| member.weight.min(WEIGHT_MAX))
                .collect(),
            zone_of: members
                .iter()
                .map(|member| zone_index(member.location()))
                .collect(),
            zone_count: zones.len(),
            partition_count,
            replicas_each: usize::from(replicas).min(members.len()),
        }
    }

    /// Zones that each partition must reach.
    fn zones_each(&self) -> usize {
        self.zone_count.min(self.replicas_each)
    }
}

impl Placement {
    /// Computes the placement. `config` is expected to be valid; a topology without members of
    /// weight above zero gives empty replica sets.
    ///
    /// Takes 0.2 ms for 3 members and 256 partitions, 8 ms for 100 and 1024, and more than a second
    /// for 1000 and 16384 (`docs/scaling.md`). Compute it once per topology version.
    pub fn compute(topology: &Topology, config: &ClusterConfig) -> Placement {
        if !config.regions.is_empty() {
            return regions::compute(topology, config);
        }
        let ring = Ring::new(
            topology.members.iter(),
            config.partition_count,
            config.replicas,
        );
        Placement::of_ring(&ring, topology.version)
    }

    fn of_ring(ring: &Ring, version: TopologyVersion) -> Placement {
        let shares = fair::shares(ring);
        let limits: Vec<u32> = shares.iter().map(|share| share.limit()).collect();
        let mut sets = balance::rendezvous(ring);
        balance::bound_loads(ring, &limits, &mut sets);
        balance::bound_primaries(ring, &limits, &mut sets);

        let mut loads: Vec<NodeLoad> = (0..ring.nodes.len())
            .map(|member| NodeLoad {
                node: ring.nodes[member],
                partitions: 0,
                primaries: 0,
                fair_share_milli: shares[member].milli(),
                limit: limits[member],
            })
            .collect();
        let mut replicas = Vec::with_capacity(sets.len() * ring.replicas_each);
        for set in &sets {
            for (place, &member) in set.iter().enumerate() {
                let load = &mut loads[usize::from(member)];
                load.partitions += 1;
                load.primaries += u32::from(place == 0);
                replicas.push(load.node);
            }
        }
        loads.sort_by_key(|load| load.node);
        Placement {
            version,
            partition_count: ring.partition_count,
            replicas_each: ring.replicas_each,
            replicas,
            loads,
            regions: Vec::new(),
            region_of: Vec::new(),
        }
    }

    /// The topology this follows from.
    pub fn version(&self) -> TopologyVersion {
        self.version
    }

    /// Partitions of the cluster.
    pub fn partition_count(&self) -> u16 {
        self.partition_count
    }

    /// Replicas of each partition: min(N, members with weight).
    pub fn replicas_each(&self) -> usize {
        self.replicas_each
    }

    /// The replica set of a partition, first replica first. Empty for an empty ring, and for a
    /// partition that does not exist.
    pub fn replicas(&self, partition: PartitionId) -> &[NodeId] {
        let start = usize::from(partition.0) * self.replicas_each;
        self.replicas
            .get(start..start + self.replicas_each)
            .unwrap_or_default()
    }

    /// The replica set of a key.
    pub fn replicas_of_key(&self, key: &[u8]) -> &[NodeId] {
        if self.partition_count == 0 {
            return &[];
        }
        self.replicas(partition_of(key, self.partition_count))
    }

    /// What each member with weight holds, in order of node id.
    pub fn loads(&self) -> impl ExactSizeIterator<Item = &NodeLoad> {
        self.loads.iter()
    }
}
