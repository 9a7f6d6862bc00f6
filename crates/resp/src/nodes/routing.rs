//! Whether a client goes by the map of slots, and when it hears that the map has changed.
//!
//! Any node takes any request, so nobody has to be redirected. But libraries for Redis Cluster look
//! at the map again only when a node is gone or says `MOVED`: without that word they would never
//! use a node that has joined or come back. Clients that know nothing of clusters must not hear it.
//!
//! **Who goes by the map.** Whoever says `READONLY`; and whoever names keys of many partitions, one
//! after the other, and this node comes first for all of them in one map. That map may omit nodes,
//! because they were down when the client loaded it. By chance that happens to one connection in
//! 2^36. A client whose keys are elsewhere again and again is not looked at any longer.
//!
//! **When it hears of a change.** When another node comes first for its key, and once whenever a
//! node has come or gone since its first command, also before the client was recognised: some
//! libraries leave commands with a dead node until another node replies `MOVED`. The client then
//! reloads the slot map, and is served like any other client meanwhile.

use std::time::Duration;

use mds_protocol::Placement;
use mds_types::{FifoMap, NodeId, PartitionId, TopologyVersion};

use super::failover::HOSTS_MAX;

/// Bits of chance against which a client goes by the map. [`MISSES_MAX`] runs cost four of them,
/// and the choice among maps less than two.
const CERTAIN_BITS: f32 = 42.0;

/// Whoever has named so many keys of others does not go by it.
const MISSES_MAX: u8 = 16;

/// Between two `MOVED` on one connection.
const MOVED_EVERY: Duration = Duration::from_secs(1);

/// Between two looks at who serves.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The nodes that clients are sent to, and how often that has changed.
#[derive(Debug, Default)]
pub(crate) struct SlotMap {
    serving: Vec<NodeId>,
    changes: u32,
    next_look_ns: u64,
    /// The cached result of [`SlotMap::own_bits`], with its ring version.
    own_bits: (TopologyVersion, f32),
    /// A hash of the map that Lettuce has last got from this node, by its host.
    pub(crate) given_to_lettuce: FifoMap<String, u64, HOSTS_MAX>,
}

impl SlotMap {
    /// This node's [`share_bits`] in the complete map.
    pub(crate) fn own_bits(&mut self, placement: &Placement, me: NodeId) -> f32 {
        if self.own_bits.0 != placement.version() {
            self.own_bits = (placement.version(), share_bits(placement, me, &[]));
        }
        self.own_bits.1
    }

    /// How often it has changed, by a look at these nodes if the last one is old.
    pub(crate) fn changes(&mut self, now_ns: u64, serving: impl Iterator<Item = NodeId>) -> u32 {
        if now_ns >= self.next_look_ns {
            self.next_look_ns = now_ns + LOOK_EVERY.as_nanos() as u64;
            let serving: Vec<NodeId> = serving.collect();
            if self.serving != serving {
                self.serving = serving;
                self.changes += 1;
            }
        }
        self.changes
    }
}

/// Different partitions that were named in a row, all of them this node's in one map.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Run {
    partitions: Vec<PartitionId>,
    /// The nodes that this map has to omit.
    omitted: Vec<NodeId>,
}

impl Run {
    /// Adds a partition. False if no map that leaves it a majority sends a client here for it.
    fn add(&mut self, partition: PartitionId, placement: &Placement, me: NodeId) -> bool {
        let replicas = placement.replicas(partition);
        let Some(place) = replicas.iter().position(|node| *node == me) else {
            return false;
        };
        let later = replicas[place..].iter();
        if 2 * later.filter(|node| !self.omitted.contains(node)).count() <= replicas.len() {
            return false;
        }
        for node in &replicas[..place] {
            if !self.omitted.contains(node) {
                self.omitted.push(*node);
            }
        }
        if !self.partitions.contains(&partition) {
            self.partitions.push(partition);
        }
        true
    }

    /// Whether it is too long to be chance. `own_bits`: [`share_bits`] in the complete map.
    fn is_certain(&self, placement: &Placement, me: NodeId, own_bits: f32) -> bool {
        let keys = self.partitions.len() as f32;
        // No map gives more than the complete one, so most runs need no look at all partitions.
        if keys * own_bits < CERTAIN_BITS {
            return false;
        }
        let choice_bits = self.omitted.len() as f32 * (placement.loads().count() as f32).log2();
        keys * share_bits(placement, me, &self.omitted) >= CERTAIN_BITS + choice_bits
    }
}

/// What one connection's keys say of its client.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) enum Routing {
    /// It has sent no command yet.
    #[default]
    New,
    /// Not known yet.
    Watched {
        run: Run,
        /// The ring of the run.
        ring: TopologyVersion,
        /// Keys that have ended a run.
        misses: u8,
        /// The changes of the map until its first command.
        heard: u32,
    },
    /// It asks whomever it is connected to.
    Anywhere,
    /// It goes by the map. When it may be told again, monotonic nanoseconds.
    ByMap {
        /// It reads from any replica.
        reads: bool,
        next_ns: u64,
        /// The changes of the map that it knows of; none: all so far.
        heard: Option<u32>,
    },
}

impl Routing {
    /// A connection at its first command, after so many changes of the [`SlotMap`].
    pub(crate) fn watched(changes: u32) -> Routing {
        Routing::Watched {
            run: Run::default(),
            ring: TopologyVersion(0),
            misses: 0,
            heard: changes,
        }
    }

    /// Its client reads from replicas, so it knows a cluster.
    pub(crate) fn reads_replicas(&mut self, reads: bool) {
        let (next_ns, heard) = match self {
            Routing::ByMap { next_ns, heard, .. } => (*next_ns, *heard),
            Routing::Watched { heard, .. } => (0, Some(*heard)),
            Routing::New | Routing::Anywhere => (0, None),
        };
        *self = Routing::ByMap {
            reads,
            next_ns,
            heard,
        };
    }

    /// A key was named. `own_bits`: [`share_bits`] in the complete map.
    pub(crate) fn note(
        &mut self,
        partition: PartitionId,
        placement: &Placement,
        me: NodeId,
        own_bits: f32,
    ) {
        let Routing::Watched {
            run,
            ring,
            misses,
            heard,
        } = self
        else {
            return;
        };
        if *ring != placement.version() {
            (*ring, *misses, *run) = (placement.version(), 0, Run::default());
        }
        let known = run.partitions.len();
        if !run.add(partition, placement, me) {
            run.partitions.clear();
            run.omitted.clear();
            *misses += 1;
            if *misses >= MISSES_MAX {
                *self = Routing::Anywhere;
            }
        } else if run.partitions.len() > known && run.is_certain(placement, me, own_bits) {
            *self = Routing::ByMap {
                reads: false,
                next_ns: 0,
                heard: Some(*heard),
            };
        }
    }

    /// The node that the client is to hear of. `changes`: of the [`SlotMap`]; `serving`: the
    /// replicas of its key that can be asked, the first one first.
    pub(crate) fn redirect_target(
        &mut self,
        now_ns: u64,
        me: NodeId,
        changes: u32,
        serving: impl Iterator<Item = NodeId> + Clone,
    ) -> Option<NodeId> {
        let Routing::ByMap {
            reads,
            next_ns,
            heard,
        } = self
        else {
            return None;
        };
        let is_news = *heard.get_or_insert(changes) != changes;
        let is_here = match *reads {
            true => serving.clone().any(|node| node == me),
            false => serving.clone().next() == Some(me),
        };
        if now_ns < *next_ns || is_here && !is_news {
            return None;
        }
        let other = serving.into_iter().find(|&node| node != me)?;
        *next_ns = now_ns + MOVED_EVERY.as_nanos() as u64;
        *heard = Some(changes);
        Some(other)
    }
}

/// How many bits of chance it takes that a key is this node's, in a map without the `omitted`
/// nodes: 1 if it comes first for half of the partitions.
fn share_bits(placement: &Placement, me: NodeId, omitted: &[NodeId]) -> f32 {
    let partitions = (0..placement.partition_count()).map(PartitionId);
    let own = partitions.filter(|&one| {
        let mut replicas = placement.replicas(one).iter();
        replicas.find(|node| !omitted.contains(node)) == Some(&me)
    });
    let own = own.count().max(1) as f32;
    (f32::from(placement.partition_count().max(1)) / own).log2()
}

#[cfg(test)]
mod tests {
    use mds_types::random::SplitMix64;
    use mds_types::{ClusterConfig, Topology, TopologyMember};

    use super::*;

    const ME: NodeId = NodeId(1);

    fn ring(nodes: u64) -> Placement {
        let members = (1..=nodes).map(|index| TopologyMember {
            node: NodeId(index),
            region: String::new(),
            zone: format!("zone-{index}"),
            weight: 100,
            placed_as: None,
        });
        let topology = Topology {
            version: TopologyVersion(nodes),
            members: members.collect(),
        };
        Placement::compute(&topology, &ClusterConfig::default())
    }

    fn is_first(ring: &Placement, partition: PartitionId) -> bool {
        ring.replicas(partition).first() == Some(&ME)
    }

    /// What a connection looks like after so many keys, each in a partition that `may` allows.
    fn after(
        keys: usize,
        ring: &Placement,
        seed: u64,
        may: impl Fn(PartitionId) -> bool,
    ) -> Routing {
        let (mut random, mut routing) = (SplitMix64::new(seed), Routing::watched(0));
        let bits = share_bits(ring, ME, &[]);
        for _ in 0..keys {
            let partition = loop {
                let count = u64::from(ring.partition_count());
                let partition = PartitionId(random.below(count) as u16);
                if may(partition) {
                    break partition;
                }
            };
            routing.note(partition, ring, ME, bits);
        }
        routing
    }

    #[test]
    fn clients_that_go_by_the_map_are_known_and_no_others() {
        for nodes in [2, 3, 5, 12] {
            let ring = ring(nodes);
            let by_map = after(400, &ring, nodes, |partition| is_first(&ring, partition));
            assert!(matches!(by_map, Routing::ByMap { .. }), "{nodes}");
            for seed in 0..2_000 {
                assert_eq!(after(400, &ring, seed, |_| true), Routing::Anywhere);
            }
        }
        let alone = after(1_000, &ring(1), 1, |_| true);
        assert!(
            matches!(alone, Routing::Watched { .. }),
            "all keys are here anyway"
        );
        let few = after(1_000, &ring(3), 1, |partition| {
            partition.0 < 20 && is_first(&ring(3), partition)
        });
        assert!(matches!(few, Routing::Watched { .. }), "chance may do that");
    }

    #[test]
    fn they_are_known_whichever_node_their_map_omits() {
        for nodes in [3, 4, 5, 12] {
            let ring = ring(nodes);
            for omitted in (2..=nodes).map(NodeId) {
                let by_map = after(400, &ring, omitted.0, |partition| {
                    let mut replicas = ring.replicas(partition).iter();
                    replicas.find(|node| **node != omitted) == Some(&ME)
                });
                let is_known = matches!(by_map, Routing::ByMap { .. });
                assert!(is_known, "{nodes} without {omitted}");
            }
        }
    }

    #[test]
    fn they_hear_once_in_a_while_that_another_node_comes_first() {
        let second_ns = MOVED_EVERY.as_nanos() as u64;
        let [me, other] = [ME, NodeId(2)];
        let mut routing = Routing::ByMap {
            reads: false,
            next_ns: 0,
            heard: None,
        };
        let mut hears = |now_ns, serving: &[NodeId]| {
            routing.redirect_target(now_ns, me, 7, serving.iter().copied())
        };
        assert_eq!(hears(1, &[me, other]), None);
        assert_eq!(hears(2, &[]), None);
        assert_eq!(hears(3, &[other, me]), Some(other));
        assert_eq!(hears(4, &[other, me]), None, "it was told just now");
        assert_eq!(hears(3 + second_ns, &[other, me]), Some(other));
        let mut reader = Routing::default();
        reader.reads_replicas(true);
        assert_eq!(
            reader.redirect_target(1, me, 7, [other, me].into_iter()),
            None
        );
        assert_eq!(
            reader.redirect_target(1, me, 7, [other].into_iter()),
            Some(other)
        );
        let mut plain = Routing::Anywhere;
        assert_eq!(plain.redirect_target(1, me, 7, [other].into_iter()), None);
    }

    #[test]
    fn they_hear_once_that_a_node_has_gone() {
        let [me, other, third] = [1, 2, 3].map(NodeId);
        let (mut map, mut routing) = (SlotMap::default(), Routing::default());
        routing.reads_replicas(false);
        let mut hears = |now_ms: u64, serving: &[NodeId]| {
            let now_ns = now_ms * 1_000_000;
            let changes = map.changes(now_ns, serving.iter().copied());
            routing.redirect_target(now_ns, me, changes, serving.iter().copied())
        };
        assert_eq!(hears(0, &[me, other, third]), None);
        assert_eq!(hears(50, &[me, other]), None, "nobody has looked");
        assert_eq!(hears(200, &[me, other]), Some(other));
        assert_eq!(hears(9_000, &[me, other]), None);
        assert_eq!(hears(9_500, &[me]), None, "there is nobody else");
    }
}
