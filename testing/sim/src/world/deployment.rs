//! The configuration of a cluster, drawn from the seed: its size, N and how that changes, the
//! limits of each node, and a cache.
//!
//! It has generators of its own, so runs without it are not changed by it. R and W are always
//! majorities of N, so that every history has to be serializable.

mod swarm;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use mds_cluster::Quorums;
use mds_node::memory::{Budget, LIMIT_BYTES_MIN, Memory};
use mds_node::{CoreConfig, LayerConfig};
use mds_types::limits::VALUE_BYTES_MAX;

use crate::random::Random;
use crate::world::faults::{Action, Counts, SECOND_NS, Schedule, sickness};
use crate::world::rings::{RingAct, RingConfig};
pub(crate) use swarm::Shape;

/// The size of a disk that is not low, and its reserve.
pub(crate) const DISK_BYTES: u64 = 1 << 30;
pub(crate) const RESERVE_BYTES: u64 = 8 << 20;

/// `value_bytes_max` of the nodes that have a low one.
pub(crate) const LOW_VALUE_BYTES_MAX: usize = 64 * 1024;

/// A node with a low `value_bytes_max` or with little free memory refuses a value of this size.
pub(crate) const OVERSIZED_BYTES: usize = 70_000;

/// The memory that such a node has left before it refuses all but the smallest work.
const SHORT_MEMORY_BYTES: u64 = 130_000;

/// The memory that any other node uses.
const USUAL_MEMORY_BYTES: u64 = 20_000_000;

/// Redis needs at least this much memory for a key, besides its name and value.
pub(crate) const REDIS_KEY_BYTES: u64 = 56;

/// The length of the names of cached keys.
pub(crate) const CACHE_NAME_BYTES: usize = 12;

/// Founders, machines that join later, and N at first. Common ones are listed several times.
const SHAPES: [(usize, usize, u8); 16] = [
    (1, 0, 1),
    (1, 0, 1),
    (1, 0, 1),
    (1, 2, 1),
    (1, 2, 1),
    (2, 0, 1),
    (2, 0, 2),
    (3, 0, 1),
    (3, 0, 2),
    (3, 0, 3),
    (3, 0, 3),
    (3, 0, 3),
    (3, 0, 3),
    (3, 0, 3),
    (4, 0, 3),
    (5, 0, 5),
];

/// One run in this many changes N, has nodes with different limits, or has a cache.
const N_CHANGES_ONE_IN: u64 = 3;
const UNEQUAL_ONE_IN: u64 = 3;
const CACHE_ONE_IN: u64 = 2;

/// One cache in this many is a large one, in runs that check progress.
const LARGE_CACHE_ONE_IN: u64 = 10;

/// One run with random faults in this many aborts a ring change, or has a node leave.
const ABORT_ONE_IN: u64 = 5;
const LEAVE_ONE_IN: u64 = 4;

/// What happens to a cluster whose configuration is drawn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trial {
    /// Faults of all kinds, on any nodes. The histories of Redis clients are checked.
    RandomFaults,
    /// One node has one lasting fault. The clients of the others have to be served in time.
    OneSickNode,
}

/// The settings that may differ between nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Limits {
    value_bytes_max: usize,
    memory_max: Option<u64>,
    pub(crate) is_short_of_memory: bool,
}

impl Limits {
    const NONE: Limits = Limits {
        value_bytes_max: VALUE_BYTES_MAX,
        memory_max: None,
        is_short_of_memory: false,
    };

    fn draw(random: &mut Random, trial: Trial) -> Limits {
        let mut limits = Limits::NONE;
        match random.below(6) {
            0..=2 => limits.value_bytes_max = LOW_VALUE_BYTES_MAX,
            3 => limits.memory_max = Some(LIMIT_BYTES_MIN * random.between(1, 4)),
            4 => {
                limits.memory_max = Some(LIMIT_BYTES_MIN);
                // It would stop scripts, which the model of Redis does not expect.
                limits.is_short_of_memory = trial == Trial::OneSickNode;
            }
            _ => {}
        }
        limits
    }

    /// Whether the node accepts a value of [`OVERSIZED_BYTES`].
    pub(crate) fn accept_oversized(self) -> bool {
        self.value_bytes_max >= OVERSIZED_BYTES && !self.is_short_of_memory
    }

    fn memory(self) -> Memory {
        let used = match self.memory_max.filter(|_| self.is_short_of_memory) {
            Some(limit) => limit / 8 * 7 - SHORT_MEMORY_BYTES,
            None => USUAL_MEMORY_BYTES,
        };
        let memory = Memory::new(Budget::new(self.memory_max), Arc::new(AtomicU64::new(used)));
        memory.measure();
        memory
    }
}

/// A database with a size limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Cache {
    pub(crate) bytes_max: u64,
    pub(crate) value_bytes: usize,
    /// As after `start --maxmemory`: the limit is that of every database, and of each node's
    /// memory. Other caches are so small that clients fill them within seconds.
    pub(crate) is_large: bool,
}

impl Cache {
    fn draw(random: &mut Random, trial: Trial) -> Cache {
        let is_large = trial == Trial::OneSickNode && random.below(LARGE_CACHE_ONE_IN) == 0;
        let mut cache = Cache {
            bytes_max: LIMIT_BYTES_MIN,
            value_bytes: 20,
            is_large,
        };
        if !is_large {
            cache.value_bytes = [20, 100, 2_000][random.index(3)];
            cache.bytes_max = random.between(20, 80) * cache.key_bytes_in_redis();
        }
        cache
    }

    /// The memory of one of its keys in Redis, at least.
    pub(crate) fn key_bytes_in_redis(self) -> u64 {
        (CACHE_NAME_BYTES + self.value_bytes) as u64 + REDIS_KEY_BYTES
    }
}

/// A drawn configuration.
#[derive(Clone, Debug)]
pub(crate) struct Deployment {
    pub(crate) trial: Trial,
    pub(crate) founders: usize,
    late: usize,
    pub(crate) quorums: Quorums,
    /// N after each change of the ring. The machines that come late join in the first.
    changes: Vec<u8>,
    limits: Vec<Limits>,
    pub(crate) cache: Option<Cache>,
    pub(crate) epoch_interval_ms: u64,
}

fn majorities_of(replicas: u8) -> Quorums {
    Quorums::of(replicas, replicas / 2 + 1, replicas / 2 + 1)
}

impl Deployment {
    pub(crate) fn draw(random: &Random, trial: Trial) -> Deployment {
        let (founders, late, replicas) = SHAPES[random.part("shape", 0).index(SHAPES.len())];
        let machines = founders + late;

        let mut of_changes = random.part("changes of n", 0);
        let mut changes = Vec::from_iter((late > 0).then_some(3));
        if machines > 1 && of_changes.below(N_CHANGES_ONE_IN) == 0 {
            for _ in 0..of_changes.between(1, 2) {
                let before = changes.last().copied().unwrap_or(replicas);
                let other = of_changes.between(1, machines as u64 - 1) as u8;
                changes.push(other + u8::from(other >= before));
            }
        }

        let mut of_cache = random.part("cache", 0);
        let has_cache = of_cache.below(CACHE_ONE_IN) == 0;
        let cache = has_cache.then(|| Cache::draw(&mut of_cache, trial));

        let mut of_limits = random.part("limits", 0);
        let mut limits = vec![Limits::NONE; machines];
        if let Some(cache) = cache.filter(|it| it.is_large) {
            limits.fill(Limits {
                memory_max: Some(cache.bytes_max),
                ..Limits::NONE
            });
        } else if of_limits.below(UNEQUAL_ONE_IN) == 0 {
            limits.fill_with(|| Limits::draw(&mut of_limits, trial));
            limits[of_limits.index(machines)] = Limits::NONE;
        }
        Deployment {
            trial,
            founders,
            late,
            quorums: majorities_of(replicas),
            changes,
            limits,
            cache,
            epoch_interval_ms: random.part("epoch interval", 1).between(500, 2_000),
        }
    }

    pub(crate) fn of_three_equal_nodes(trial: Trial) -> Deployment {
        Deployment {
            trial,
            founders: 3,
            late: 0,
            quorums: majorities_of(3),
            changes: Vec::new(),
            limits: Vec::new(),
            cache: None,
            epoch_interval_ms: 1_000,
        }
    }

    pub(crate) fn rings(&self) -> RingConfig {
        RingConfig {
            is_looked_after: true,
            late: self.late,
            ..RingConfig::none()
        }
    }

    /// The changes of the ring in their order, each with the N that it leads to.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (RingAct, u8)> {
        self.changes.iter().enumerate().map(|(place, &replicas)| {
            let quorums = majorities_of(replicas);
            match place == 0 && self.late > 0 {
                true => (RingAct::Grow { quorums }, replicas),
                false => (RingAct::Become { quorums }, replicas),
            }
        })
    }

    pub(crate) fn limits(&self, node: usize) -> Limits {
        self.limits.get(node).copied().unwrap_or(Limits::NONE)
    }

    /// Whether some nodes accept a value that others refuse.
    pub(crate) fn has_unequal_limits(&self) -> bool {
        !self.limits.iter().all(|it| it.accept_oversized())
    }

    /// The settings of a node's core. `small` has the simulator's short queues and timers, which
    /// make races likely. They would refuse requests, so progress is checked with the defaults.
    pub(crate) fn node_config(
        &self,
        node: usize,
        small: (CoreConfig, LayerConfig),
    ) -> (CoreConfig, LayerConfig) {
        let limits = self.limits(node);
        let memory = limits.memory();
        let (mut core, mut layers) = small;
        match self.trial {
            Trial::RandomFaults => {}
            Trial::OneSickNode => {
                core = CoreConfig {
                    pending_bytes_max: memory.budget().pending,
                    scrub_interval_ms: core.scrub_interval_ms,
                    ..CoreConfig::default()
                };
                layers = LayerConfig::default();
                layers.gc.index_bytes_max = memory.budget().gc_index;
            }
        }
        (core.value_bytes_max, core.memory) = (limits.value_bytes_max, memory);
        (core, layers)
    }

    /// Fits a drawn schedule to this cluster, and adds its ring changes and some sick nodes.
    pub(crate) fn adapt(&self, schedule: &mut Schedule, random: &mut Random, lasts_ns: u64) {
        schedule.retain(|(_, action)| match action {
            // The directory may hold the only copy, or a vote that Raft cannot do without.
            Action::Wipe { .. }
            | Action::CopyDirectory { .. }
            | Action::RestoreCopy { .. }
            | Action::StartClone { .. } => false,
            // Machines that join know only the founder's first address.
            Action::Move { .. } => self.late == 0,
            _ => true,
        });
        let mut at_ns = 0;
        for (act, _) in self.changes() {
            at_ns += random.below(lasts_ns / 3);
            schedule.push((at_ns, Action::Ring(act)));
        }
        if random.below(ABORT_ONE_IN) == 0 {
            let soon_ns = at_ns + random.below(2 * SECOND_NS);
            schedule.push((soon_ns, Action::Ring(RingAct::Abort)));
        }
        if random.below(LEAVE_ONE_IN) == 0 {
            let node = random.index(self.founders);
            let leave = Action::Ring(RingAct::Leave { node });
            schedule.push((random.below(lasts_ns), leave));
        }
        for _ in 0..random.between(1, 2) {
            let (node, at_ns) = (random.index(self.limits.len()), random.below(lasts_ns));
            let for_ns = random.between(SECOND_NS / 2, lasts_ns);
            let actions = sickness::Sickness::draw(random).actions(node, for_ns);
            schedule.extend(actions.into_iter().map(|action| (at_ns, action)));
        }
    }

    /// Counts what kind of cluster this is.
    pub(crate) fn count(&self, reached: &mut Counts) {
        reached.count(match self.founders {
            1 => "cluster of one node",
            2 => "cluster of two nodes",
            _ => "cluster of three or more nodes",
        });
        if self.has_unequal_limits() {
            reached.count("nodes with different limits");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_is_to_another_n_that_the_cluster_has_nodes_for() {
        for seed in 0..500 {
            let drawn = Deployment::draw(&Random::new(seed), Trial::RandomFaults);
            let mut before = drawn.quorums.replicas;
            for (_, replicas) in drawn.changes() {
                assert!((1..=drawn.limits.len()).contains(&replicas.into()));
                assert_ne!(std::mem::replace(&mut before, replicas), replicas);
            }
        }
    }

    #[test]
    fn a_node_that_is_short_of_memory_refuses_only_the_oversized_value() {
        let limits = Limits {
            memory_max: Some(LIMIT_BYTES_MIN),
            is_short_of_memory: true,
            ..Limits::NONE
        };
        assert!(!limits.memory().admits_from_reserve(OVERSIZED_BYTES));
        assert!(limits.memory().admits(10_000));
    }
}
