//! Which nodes hold which partition, and how many partitions have a quorum.

use mds_protocol::Placement;
use mds_types::{NodeId, PartitionId, Ring, RingUse, Rings};

use crate::health::Partitions;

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
    /// For each member: its position among the nodes, its service, and whether `reform` gave it up.
    members: Vec<(Option<usize>, Service, bool)>,
}

impl Layout {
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
                let (config, each) = (&used.ring.config, used.placed.replicas_each);
                let replicas = &used.placed.replicas[partition * each..][..each];
                let replicas = || replicas.iter().map(|&member| used.members[member]);
                let readers = replicas().filter(|(_, does, _)| does.reads).count();
                let writers = replicas().filter(|(_, does, _)| does.writes).count();
                // After `reform`, a quorum is at most all replicas that are left.
                let left = match rings.lost {
                    Some(_) => replicas().filter(|(.., is_lost)| !is_lost).count().max(1),
                    None => usize::MAX,
                };
                let quorum = |wanted: u8| usize::from(wanted).min(left);
                let r = usize::from(used.is_read) * quorum(config.read_quorum);
                let w = quorum(config.write_quorum);
                let w_paxos = w.max(quorum(config.replicas / 2 + 1));
                found.reads_fail |= readers < r;
                found.writes_fail |= writers < w;
                is_unavailable |= readers < r || writers < w_paxos;
                is_degraded |= writers < usize::from(config.replicas);
                found.fewest = found.fewest.min((writers, config.replicas.into()));
                let is_needed = |does: Service| {
                    (does.reads && readers <= r) || (does.writes && writers <= w_paxos)
                };
                let these = replicas().filter(|(_, does, _)| is_needed(*does));
                needed.extend(these.filter_map(|(node, ..)| node));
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

    fn in_use<'a>(&'a self, rings: &'a Rings, nodes: &[(NodeId, Service)]) -> Vec<InUse<'a>> {
        let (reads, writes) = (rings.stage.reads(), rings.stage.writes());
        let current = Some((&self.current, &rings.current, reads.current));
        let next = self.next.as_ref().zip(rings.next.as_ref());
        let next = next.map(|(placed, ring)| (placed, ring, reads.next));
        let used = [
            current.filter(|_| writes.current),
            next.filter(|_| writes.next),
        ];
        let member = |id: NodeId| {
            let index = nodes.binary_search_by_key(&id, |(id, _)| *id).ok();
            let service = index.map_or(Service::default(), |index| nodes[index].1);
            let is_lost = rings.lost.as_ref().is_some_and(|lost| lost.contains(&id));
            (index, service, is_lost)
        };
        let in_use = |(placed, ring, is_read): (&'a Placed, &'a Ring, bool)| {
            let members = placed.ring.topology.members.iter();
            InUse {
                placed,
                ring,
                is_read,
                members: members.map(|one| member(one.node)).collect(),
            }
        };
        used.into_iter().flatten().map(in_use).collect()
    }
}
