//! Clients of a cluster in several regions: where they ask, and with which quorums.
//!
//! A third of the keys is used only with `local`. Another third is used only with `each` and
//! majorities, and has to be linearizable. On the rest, each request chooses freely. All attempts
//! at an operation go to one region.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use mds_types::quorums::majority;
use mds_types::{ClusterConfig, Quorum};

use super::plan::Plan;
use super::{Clients, KEYS, key};
use crate::checks::history::{Kind, Reach, Regional};
use crate::random::Random;
use crate::world::env::Env;

/// The remainder of a key's number by this says how the key is used.
const KEY_CLASSES: u64 = 3;
const LOCAL_KEYS: u64 = 0;
const MIXED_KEYS: u64 = 1;

/// The first so many clients use only the local keys, so they never wait for another region.
const LOCAL_CLIENTS: usize = 4;

/// What clients know of the regions.
#[derive(Debug)]
pub(crate) struct Placing {
    /// The machines of each region.
    pub(crate) regions: Vec<Range<usize>>,
    /// The cluster's R and W.
    pub(crate) defaults: (Reach, Reach),
    /// N, unless it changes during the run.
    pub(crate) replicas: Option<u8>,
}

/// Whether a key is used only with `local`.
pub(crate) fn is_local_key(name: &Bytes) -> bool {
    (0..KEYS).any(|number| number % KEY_CLASSES == LOCAL_KEYS && key(number) == name)
}

impl Placing {
    pub(super) fn node_in(&self, region: usize, random: &mut Random) -> usize {
        let nodes = &self.regions[region];
        nodes.start + random.index(nodes.len())
    }

    /// While N changes, no number is certain to be a majority. Only the default is.
    fn draw_reach(&self, class: u64, default: Reach, random: &mut Random) -> Reach {
        let reach = match class {
            LOCAL_KEYS => Reach::Local,
            MIXED_KEYS => {
                [Reach::Local, Reach::Local, Reach::Each, Reach::Majority][random.index(4)]
            }
            _ => [Reach::Each, Reach::Majority][random.index(2)],
        };
        match reach {
            Reach::Majority if self.replicas.is_none() && default != reach => Reach::Each,
            _ => reach,
        }
    }

    /// The R and W of a request. It leaves out what is the default, unless `is_explicit`.
    pub(super) fn quorums(
        &self,
        asked: Regional,
        is_explicit: bool,
    ) -> (Option<Quorum>, Option<Quorum>) {
        let quorum = |reach: Reach, default: Reach| match reach {
            _ if reach == default && !is_explicit => None,
            Reach::Local => Some(Quorum::Local),
            Reach::Each => Some(Quorum::Each),
            Reach::Majority => self.replicas.map(|n| Quorum::Count(majority(n))),
        };
        (
            quorum(asked.r, self.defaults.0),
            quorum(asked.w, self.defaults.1),
        )
    }
}

impl Clients {
    /// From now on they ask by region, and give each request `distance_ms` longer.
    pub(crate) fn place(&mut self, placing: Placing, distance_ms: u32) {
        self.placing = Some(placing);
        for client in &mut self.clients {
            client.distance_ms = distance_ms;
        }
    }

    /// Whether a client uses only the local keys.
    pub(super) fn stays_local(&self, index: usize) -> bool {
        self.placing.is_some() && index < LOCAL_CLIENTS
    }

    /// The number of the key that a client uses in the place of this one.
    pub(super) fn key_for(&self, index: usize, number: u64) -> u64 {
        match self.stays_local(index) {
            true => number - number % KEY_CLASSES + LOCAL_KEYS,
            false => number,
        }
    }

    /// Gives a plan for the key of this number a region and its quorums, if there are regions.
    pub(super) fn placed(&mut self, index: usize, number: u64, plan: Plan) -> Plan {
        let Some(placing) = &self.placing else {
            return plan;
        };
        let (random, class) = (&mut self.clients[index].random, number % KEY_CLASSES);
        let regional = Regional {
            region: random.index(placing.regions.len()),
            r: placing.draw_reach(class, placing.defaults.0, random),
            w: placing.draw_reach(class, placing.defaults.1, random),
        };
        Plan {
            node: placing.node_in(regional.region, random),
            regional: Some(regional),
            ..plan
        }
    }

    /// Has the last client write a value with `each` through this node. Returns the value, which
    /// occurs nowhere else.
    pub(crate) fn probe(&mut self, node: usize, env: &mut Env) -> Bytes {
        let mut value = BytesMut::new();
        value.put_u64_le(self.history.operations.len() as u64);
        value.put_slice(b"the value of a probe");
        let value = value.freeze();
        let plan = Plan {
            key: key(MIXED_KEYS),
            kind: Kind::Put {
                value: value.clone(),
            },
            node,
            quorums: self.quorums,
            regional: Some(Regional {
                region: env.network.sites.of_node(node),
                r: Reach::Each,
                w: Reach::Each,
            }),
            expires_at_ms: None,
        };
        self.carry_out(self.clients.len() - 1, plan, env);
        value
    }

    /// Ends the asking by region, and gives the history the numbers that the oracle counts with.
    /// N may have changed, so they are those of the final `config`: a majority for `each` and for
    /// majorities, which meet each other, and one for `local`, which meets only a read of all.
    pub(crate) fn restate_in_numbers(&mut self, config: &ClusterConfig) {
        let number = |is_local: bool| {
            if is_local {
                1
            } else {
                majority(config.replicas)
            }
        };
        for operation in &mut self.history.operations {
            if let Some(regional) = operation.regional {
                operation.read_quorum = number(regional.r == Reach::Local);
                operation.write_quorum = number(regional.w == Reach::Local);
            }
        }
        for page in &mut self.history.pages {
            page.read_quorum = number(page.read_quorum == 1);
        }
        self.placing = None;
        self.expect(config);
    }
}
