//! Which nodes hold which partition, and how many partitions have a quorum.

use std::collections::BTreeSet;

use mds_protocol::Placement;
use mds_types::limits::REGIONS_MAX;
use mds_types::{NodeId, PartitionId, Quorum, Ring, RingUse, Rings, TopologyMember};

use crate::health::{Operation, Partitions};
use crate::tally::{Tally, Work};

/// The replica sets of the current ring and the next one. Placement is expensive for large
/// clusters, so keep a layout for as long as it [fits](Layout::fits).
#[derive(Debug)]
pub struct Layout {
    current: Placed,
    next: Option<Placed>,
}

/// The replica sets of one ring.
#[derive(Debug)]
struct Placed {
    ring: Ring,
    /// `replicas_each` indexes into the ring's members per partition.
    replicas: Vec<usize>,
    replicas_each: usize,
    /// The number of partitions of each member.
    loads: Vec<u64>,
}

impl Placed {
    fn new(ring: &Ring) -> Placed {
        let placement = Placement::compute(&ring.topology, &ring.config);
        let members = &ring.topology.members;
        let partitions = (0..ring.config.partition_count).map(PartitionId);
        let replicas: Vec<usize> = partitions
            .flat_map(|partition| placement.replicas(partition))
            .filter_map(|node| members.iter().position(|member| member.node == *node))
            .collect();
        let mut loads = vec![0; members.len()];
        replicas.iter().for_each(|&member| loads[member] += 1);
        Placed {
            ring: ring.clone(),
            replicas,
            replicas_each: placement.replicas_each(),
            loads,
        }
    }

    fn load(&self, node: NodeId) -> u64 {
        let mut members = self.ring.topology.members.iter();
        let index = members.position(|member| member.node == node);
        index.map_or(0, |index| self.loads[index])
    }
}

/// What a node does as a replica.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Service {
    pub(crate) reads: bool,
    pub(crate) writes: bool,
}

/// The quorums of all partitions.
#[derive(Debug, Default)]
pub(crate) struct Quorums {
    pub(crate) partitions: Partitions,
    /// Whether some partition lacks R replicas.
    pub(crate) reads_fail: bool,
    /// Whether some partition lacks W replicas.
    pub(crate) writes_fail: bool,
    /// The fewest replicas that store the writes of any partition, and N of that ring.
    pub(crate) fewest: (usize, usize),
    /// For each node, how many of its partitions have no quorum without it.
    pub(crate) needed_by: Vec<u32>,
}

/// One ring as the requests of the present stage use it.
struct InUse<'a> {
    placed: &'a Placed,
    ring: &'a Ring,
    is_read: bool,
    members: Vec<Member>,
    /// A tally without replicas.
    empty: Tally<'a>,
}

/// A member of a ring.
#[derive(Clone, Copy)]
struct Member {
    /// Its position among the nodes.
    node: Option<usize>,
    /// The position of its region among those that N names.
    region: Option<usize>,
    does: Service,
    /// Whether `reform` gave it up.
    is_lost: bool,
}

impl<'a> InUse<'a> {
    fn replicas(&self, partition: usize) -> impl Iterator<Item = Member> {
        let each = self.placed.replicas_each;
        let replicas = &self.placed.replicas[partition * each..][..each];
        replicas.iter().map(|&member| self.members[member])
    }

    fn tally(&self, partition: usize) -> Tally<'a> {
        let mut tally = self.empty;
        for replica in self.replicas(partition) {
            tally.add(replica.region, replica.does, replica.is_lost);
        }
        tally
    }

    fn reads(&self, tally: &Tally) -> bool {
        !self.is_read || tally.meets(self.ring.config.r(), Work::Reads)
    }

    fn writes(&self, tally: &Tally) -> bool {
        tally.meets(self.ring.config.w(), Work::Writes)
    }

    /// Whether the partition has a quorum for an operation. Raft needs no partition.
    fn serves(&self, tally: &Tally, operation: Operation) -> bool {
        match operation {
            Operation::Default => self.reads(tally) && self.writes(tally),
            Operation::Local => tally.meets(Quorum::Local, Work::Writes),
            Operation::Majority => tally.has_majority(Work::Writes),
            Operation::Each => tally.meets(Quorum::Each, Work::Writes),
            Operation::Paxos => tally.can_decide(),
            Operation::Backups => !self.is_read || tally.can_snapshot(),
            Operation::Raft => true,
        }
    }
}

impl Layout {
    /// The partitions of the current ring whose replicas are in fewer zones than they could be, if
    /// the members are in these zones.
    pub(crate) fn crowded_partitions<'a>(&self, zone_of: impl Fn(NodeId) -> &'a str) -> usize {
        let Placed {
            ring,
            replicas,
            replicas_each,
            ..
        } = &self.current;
        let members = &ring.topology.members;
        let zones = Vec::from_iter(
            members
                .iter()
                .map(|member| (&*member.region, zone_of(member.node))),
        );
        let holders = members
            .iter()
            .zip(&zones)
            .filter(|(member, _)| member.weight > 0);
        let all = BTreeSet::from_iter(holders.map(|(_, zone)| *zone));
        let is_crowded = |set: &&[usize]| {
            let replicas_in = |zone| set.iter().filter(|member| zones[**member] == zone).count();
            // With replicas per region, a replica can move only within its region.
            let could_move = |from: (&str, &str)| {
                let is_near = |to: &&(&str, &str)| ring.config.regions.is_empty() || to.0 == from.0;
                all.iter().filter(is_near).any(|to| replicas_in(*to) == 0)
            };
            let mut used = set.iter().map(|member| zones[*member]);
            used.any(|zone| replicas_in(zone) > 1 && could_move(zone))
        };
        replicas
            .chunks((*replicas_each).max(1))
            .filter(is_crowded)
            .count()
    }

    /// Computes the placement of these rings.
    pub fn new(rings: &Rings) -> Layout {
        Layout {
            current: Placed::new(&rings.current),
            next: rings.next.as_ref().map(Placed::new),
        }
    }

    /// Whether these rings place partitions as this layout does.
    pub fn fits(&self, rings: &Rings) -> bool {
        let fits_next = match (&self.next, &rings.next) {
            (Some(placed), Some(ring)) => placed.ring.places_like(ring),
            (placed, ring) => placed.is_none() && ring.is_none(),
        };
        fits_next && self.current.ring.places_like(&rings.current)
    }

    /// The most partitions that a node has in one of these rings.
    pub(crate) fn load(&self, node: NodeId, of: RingUse) -> u64 {
        let current = of.current.then(|| self.current.load(node));
        let next = self.next.as_ref().filter(|_| of.next);
        current.max(next.map(|next| next.load(node))).unwrap_or(0)
    }

    /// Counts quorums in every ring that is written to, each by itself, as a coordinator does.
    /// `nodes` is ordered by id.
    pub(crate) fn quorums(&self, rings: &Rings, nodes: &[(NodeId, Service)]) -> Quorums {
        let in_use = self.in_use(rings, nodes);
        let mut found = Quorums {
            fewest: (usize::MAX, 0),
            needed_by: vec![0; nodes.len()],
            ..Quorums::default()
        };
        let mut needed = Vec::new();
        for partition in 0..usize::from(rings.current.config.partition_count) {
            let (mut is_degraded, mut is_unavailable) = (false, false);
            needed.clear();
            for used in &in_use {
                let (n, tally) = (
                    usize::from(used.ring.config.replicas),
                    used.tally(partition),
                );
                let stores = |tally: &Tally| used.writes(tally) && tally.can_decide();
                found.reads_fail |= !used.reads(&tally);
                found.writes_fail |= !used.writes(&tally);
                is_unavailable |= !used.reads(&tally) || !stores(&tally);
                is_degraded |= tally.all.writers < n;
                found.fewest = found.fewest.min((tally.all.writers, n));
                let is_needed = |Member { region, does, .. }: &Member| {
                    let rest = tally.without(*region, *does);
                    // A replica with a full disk still serves the reads and deletions of commands.
                    let are_reads_served = used.reads(&rest) && rest.has_majority(Work::Reads);
                    (does.reads && !are_reads_served) || (does.writes && !stores(&rest))
                };
                let these = used.replicas(partition).filter(is_needed);
                needed.extend(these.filter_map(|replica| replica.node));
            }
            needed.sort_unstable();
            needed.dedup();
            needed.iter().for_each(|&node| found.needed_by[node] += 1);
            let counts = &mut found.partitions;
            counts.total += 1;
            counts.unavailable += u32::from(is_unavailable);
            counts.degraded += u32::from(is_degraded && !is_unavailable);
            counts.map.push(match (is_unavailable, is_degraded) {
                (true, _) => 'x',
                (false, true) => 'd',
                (false, false) => '.',
            });
        }
        found
    }

    /// The operations for which some partition has no quorum. `nodes` is ordered by id.
    pub(crate) fn failing(
        &self,
        rings: &Rings,
        nodes: &[(NodeId, Service)],
    ) -> BTreeSet<Operation> {
        let mut failing = BTreeSet::new();
        for used in self.in_use(rings, nodes) {
            for partition in 0..usize::from(rings.current.config.partition_count) {
                let tally = used.tally(partition);
                failing.extend((Operation::ALL.iter()).filter(|it| !used.serves(&tally, **it)));
            }
        }
        failing
    }

    /// The groups of nodes without which some partition has no quorum for requests. `nodes` is
    /// ordered by id, and `group_of` takes a position in it.
    pub(crate) fn needed_groups<Group: Ord>(
        &self,
        rings: &Rings,
        nodes: &[(NodeId, Service)],
        group_of: impl Fn(usize) -> Group,
    ) -> BTreeSet<Group> {
        let mut needed = BTreeSet::new();
        for used in self.in_use(rings, nodes) {
            for partition in 0..usize::from(rings.current.config.partition_count) {
                let all = used.tally(partition);
                for node in used.replicas(partition).filter_map(|replica| replica.node) {
                    let group = group_of(node);
                    let is_there = |replica: &Member| {
                        replica.node.is_some_and(|other| group_of(other) == group)
                    };
                    let lost = used.replicas(partition).filter(is_there);
                    let rest = lost.fold(all, |rest, one| rest.without(one.region, one.does));
                    if !(used.reads(&rest) && used.writes(&rest) && rest.can_decide()) {
                        needed.insert(group);
                    }
                }
            }
        }
        needed
    }

    /// The replicas of each partition in the current ring.
    pub(crate) fn replica_sets(&self) -> impl Iterator<Item = impl Iterator<Item = NodeId>> {
        let members = &self.current.ring.topology.members;
        let sets = self
            .current
            .replicas
            .chunks(self.current.replicas_each.max(1));
        sets.map(|set| set.iter().map(|member| members[*member].node))
    }

    /// The most replicas that these nodes have of one partition of the current ring, and the number
    /// of replicas that a partition has.
    pub(crate) fn share(&self, is_among: impl Fn(NodeId) -> bool) -> (usize, usize) {
        let (members, each) = (
            &self.current.ring.topology.members,
            self.current.replicas_each,
        );
        let are_among: Vec<bool> = members.iter().map(|it| is_among(it.node)).collect();
        let partitions = self.current.replicas.chunks(each.max(1));
        let shares =
            partitions.map(|replicas| replicas.iter().filter(|it| are_among[**it]).count());
        (shares.max().unwrap_or(0), each)
    }

    fn in_use<'a>(&'a self, rings: &'a Rings, nodes: &[(NodeId, Service)]) -> Vec<InUse<'a>> {
        let (reads, writes) = (rings.stage.reads(), rings.stage.writes());
        let current = Some((&self.current, &rings.current, reads.current));
        let next = self.next.as_ref().zip(rings.next.as_ref());
        let next = next.map(|(placed, ring)| (placed, ring, reads.next));
        let used = [
            current.filter(|_| writes.current),
            next.filter(|_| writes.next),
        ];
        let in_use = |(placed, ring, is_read): (&'a Placed, &'a Ring, bool)| {
            let member = |one: &TopologyMember| {
                let node = nodes.binary_search_by_key(&one.node, |(id, _)| *id).ok();
                let mut regions = ring.config.regions.replicas.keys().take(REGIONS_MAX);
                Member {
                    node,
                    region: regions.position(|name| *name == one.region),
                    does: node.map_or(Service::default(), |index| nodes[index].1),
                    is_lost: rings.lost.as_ref().is_some_and(|it| it.contains(&one.node)),
                }
            };
            let members: Vec<Member> = placed.ring.topology.members.iter().map(member).collect();
            let coordinators = std::array::from_fn(|region| {
                let there = members.iter().filter(|it| it.region == Some(region));
                there.filter(|it| it.does.reads).count()
            });
            InUse {
                placed,
                ring,
                is_read,
                members,
                empty: Tally::new(&ring.config, rings.lost.is_some(), coordinators),
            }
        };
        used.into_iter().flatten().map(in_use).collect()
    }
}
