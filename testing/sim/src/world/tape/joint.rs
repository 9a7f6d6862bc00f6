//! The quorums of a request during a ring change.
//!
//! **Invariants**
//!
//! 1. An operation counts in the rings that its coordinator used when the operation began.
//! 2. Each ring is counted by itself. A replica that is in both counts in both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mds_protocol::Placement;
use mds_types::{NodeId, Ring, Rings};

use super::Tape;
use super::event::{Place, Tally, What};
use super::requests::Asks;

/// What a request needs of one ring.
pub(super) struct RingQuorum {
    /// Machines, from 0.
    replicas: BTreeSet<usize>,
    need: u8,
    of: u8,
}

impl RingQuorum {
    pub(super) fn has(&self, node: usize) -> bool {
        self.replicas.contains(&node)
    }

    pub(super) fn tally(&self, counted: &BTreeSet<usize>) -> Tally {
        Tally {
            got: self.replicas.intersection(counted).count(),
            need: self.need,
            of: self.of,
        }
    }
}

impl Tape {
    /// What an operation that begins now on `node` needs of each ring, the current one first.
    /// Empty if that node knows of no change.
    pub(super) fn ring_quorums(&self, node: usize, asks: &Asks) -> Vec<RingQuorum> {
        let Some(rings) = self.changing.get(&node) else {
            return Vec::new();
        };
        let used = if asks.is_read() {
            rings.stage.reads()
        } else {
            rings.stage.writes()
        };
        let quorum = |ring: &Ring| {
            let replicas = self.replicas_in(ring, &asks.key);
            let machines = replicas.iter().filter_map(|id| self.ids.get(id));
            RingQuorum {
                replicas: machines.copied().collect(),
                need: self.needed_of(&ring.config, &ring.topology.members, asks),
                of: ring.config.replicas,
            }
        };
        rings.used(used).map(quorum).collect()
    }

    /// A node shows its rings.
    pub(super) fn look_at_change(&mut self, node: usize, rings: &Arc<Rings>) {
        if rings.next.is_some() {
            self.changing.insert(node, rings.clone());
        } else {
            self.changing.remove(&node);
        }
    }

    /// Tells where the newest agreed rings will place the keys, if that is news.
    pub(super) fn look_at_plan(&mut self, rings: &Rings) {
        let mut keys = BTreeMap::new();
        if let Some(next) = &rings.next {
            for key in self.keys() {
                let replicas = self.replicas_in(next, key).into_iter();
                let place = Place {
                    partition: self.partition_of(key).0,
                    replicas: replicas.map(|id| self.number(id)).collect(),
                };
                keys.insert(self.name(key), place);
            }
        }
        let before = std::mem::replace(&mut self.planned, keys.clone());
        if keys != before && !keys.is_empty() {
            let ring = rings.version.0;
            self.tell(What::Planned { ring, keys });
        }
    }

    fn replicas_in(&self, ring: &Ring, key: &[u8]) -> Vec<NodeId> {
        let placement = Placement::compute(&ring.topology, &ring.config);
        placement.replicas(self.partition_of(key)).to_vec()
    }
}
