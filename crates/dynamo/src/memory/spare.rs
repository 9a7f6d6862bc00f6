//! Gives the memory that nothing else needs to the caches.
//!
//! Each cache starts with its share of the [`Budget`](super::Budget), which is its **base**. Once a
//! second, and while a flush fills them, the node measures its process and its machine, and sets
//! new capacities.
//!
//! **Invariants**
//!
//! 1. No cache gets less than its base, or more than twice its live bytes beyond that.
//! 2. Caches grow only while the process is below 7/16 of its limit and of the machine's memory,
//!    and while a quarter of the machine's memory is available. Otherwise they give back what is
//!    lacking. So several nodes can share a machine.
//! 3. If the spare memory is too little for all, it is divided by their recent hits.
//! 4. After a refusal for lack of memory, caches have only their bases, so that a retry has room.

use mds_types::cache::CacheUse;

/// The sixteenths of its memory up to which a process lets its caches grow. Above half of its
/// limit, a node spends time on returning freed memory to the operating system.
const PROCESS_SIXTEENTHS: u64 = 7;

/// One part in so many of the machine's memory stays available.
const AVAILABLE_PARTS: u64 = 4;

/// One step takes one part in so many of the rest, because other nodes may take theirs meanwhile.
const STEP_PARTS: i64 = 8;

/// The weight that the earlier hits keep in each step with new ones. It halves in 23 steps.
const HITS_KEPT: f64 = 0.97;

/// Caches stay at their bases for so many steps after a refusal.
const STEPS_AFTER_REFUSAL: u32 = 3_600;

/// The memory of the machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MachineMemory {
    /// The physical memory.
    pub total_bytes: u64,
    /// What programs can still take without swapping. It includes the kernel's page cache.
    pub available_bytes: u64,
}

impl MachineMemory {
    /// The bytes that the caches of a process may take in addition, or else have to give back.
    pub(super) fn spare_bytes(self, process_bytes: u64, limit: Option<u64>) -> i64 {
        let usable = limit.unwrap_or(u64::MAX).min(self.total_bytes);
        let in_process = (usable / 16 * PROCESS_SIXTEENTHS).cast_signed() - process_bytes as i64;
        let reserved = self.total_bytes / AVAILABLE_PARTS;
        let in_machine = self.available_bytes.cast_signed() - reserved.cast_signed();
        in_process.min(in_machine).min(in_machine / STEP_PARTS)
    }
}

/// The part of the spare memory that one cache has.
#[derive(Clone, Copy, Debug)]
struct Share {
    base_bytes: usize,
    usage: CacheUse,
    recent_hits: f64,
    capacity: usize,
}

impl Share {
    /// The bytes beyond its base that it has a use for.
    fn wanted_bytes(&self) -> usize {
        (2 * self.usage.live_bytes).saturating_sub(self.base_bytes)
    }

    /// The part of those that it needs first: for what it holds, and an eighth more.
    fn needed_bytes(&self) -> usize {
        let needed = (self.usage.bytes / 8 * 9).saturating_sub(self.base_bytes);
        needed.min(self.wanted_bytes())
    }

    fn weight(&self) -> f64 {
        self.recent_hits + 1.0
    }
}

/// The capacities of some caches.
#[derive(Clone, Debug)]
pub struct CacheShares {
    shares: Vec<Share>,
    refusals: u64,
    steps_at_base: u32,
}

impl CacheShares {
    /// For empty caches with these bases.
    pub fn new(base_bytes: impl IntoIterator<Item = usize>) -> CacheShares {
        let share = |base_bytes| Share {
            base_bytes,
            usage: CacheUse::default(),
            recent_hits: 0.0,
            capacity: base_bytes,
        };
        CacheShares {
            shares: base_bytes.into_iter().map(share).collect(),
            refusals: 0,
            steps_at_base: 0,
        }
    }

    /// The capacity of each cache.
    pub fn capacities(&self) -> Vec<usize> {
        self.shares.iter().map(|share| share.capacity).collect()
    }

    /// Whether a recent refusal keeps the caches at their bases. Its time is counted in steps.
    pub fn is_held_back(&self) -> bool {
        self.steps_at_base > 0
    }

    /// Sets the capacities from the state of each cache, and the node's refusals since its start.
    /// `spare_bytes` is asked only if a cache wants more than its base.
    pub fn step(&mut self, usages: &[CacheUse], refusals: u64, spare_bytes: impl FnOnce() -> i64) {
        let mut pairs = self.shares.iter().zip(usages);
        let has_new_hits = pairs.any(|(share, usage)| usage.hits > share.usage.hits);
        for (share, usage) in self.shares.iter_mut().zip(usages) {
            if has_new_hits {
                let new_hits = usage.hits.saturating_sub(share.usage.hits);
                share.recent_hits = share.recent_hits * HITS_KEPT + new_hits as f64;
            }
            share.usage = *usage;
            share.capacity = share.base_bytes;
        }
        self.steps_at_base = if std::mem::replace(&mut self.refusals, refusals) < refusals {
            STEPS_AFTER_REFUSAL
        } else {
            self.steps_at_base.saturating_sub(1)
        };
        if self.steps_at_base == 0 && self.shares.iter().any(|share| share.wanted_bytes() > 0) {
            // A cache may fill its base at any time.
            let beyond_base = |share: &Share| share.usage.bytes as i64 - share.base_bytes as i64;
            let taken: i64 = self.shares.iter().map(beyond_base).sum();
            let bytes = usize::try_from(taken + spare_bytes()).unwrap_or(0);
            // Otherwise the room that one cache leaves empty would keep the other small.
            let left = self.divide(bytes, Share::needed_bytes);
            self.divide(left, |share| share.wanted_bytes() - share.needed_bytes());
        }
    }

    /// Gives each cache up to what it `asks` for, and returns the rest. The most modest one is
    /// served first, and what it leaves goes to the others.
    fn divide(&mut self, mut bytes: usize, asks: fn(&Share) -> usize) -> usize {
        let demand = |share: &Share| asks(share) as f64 / share.weight();
        let mut waiting = Vec::from_iter(&mut self.shares);
        waiting.sort_by(|one, other| demand(other).total_cmp(&demand(one)));
        while let Some(share) = waiting.pop() {
            let others: f64 = waiting.iter().map(|other| other.weight()).sum();
            let part = bytes as f64 * (share.weight() / (share.weight() + others));
            let given = asks(share).min(part as usize).min(bytes);
            share.capacity += given;
            bytes -= given;
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const BASE: usize = 64 * MIB;
    /// What a node needs besides its caches.
    const REST: usize = 100 * MIB;

    /// A node with two caches, which fill at once as far as there is data for them.
    #[derive(Clone)]
    struct Node {
        shares: CacheShares,
        refusals: u64,
        usages: [CacheUse; 2],
        data_bytes: [usize; 2],
        hits_per_step: [u64; 2],
        limit: Option<u64>,
    }

    impl Node {
        fn with_data(data_mib: [usize; 2]) -> Node {
            Node {
                shares: CacheShares::new([BASE; 2]),
                refusals: 0,
                usages: Default::default(),
                data_bytes: data_mib.map(|mib| mib * MIB),
                hits_per_step: [1_000; 2],
                limit: None,
            }
        }

        fn bytes(&self) -> usize {
            REST + self.usages.iter().map(|usage| usage.bytes).sum::<usize>()
        }

        fn cached_mib(&self) -> [usize; 2] {
            self.usages.map(|usage| usage.bytes / MIB)
        }

        fn step(&mut self, machine: MachineMemory) {
            let spare_bytes = machine.spare_bytes(self.bytes() as u64, self.limit);
            self.shares
                .step(&self.usages, self.refusals, || spare_bytes);
            for (at, usage) in self.usages.iter_mut().enumerate() {
                usage.bytes = self.data_bytes[at].min(self.shares.capacities()[at]);
                usage.live_bytes = usage.bytes;
                usage.hits += self.hits_per_step[at];
            }
        }
    }

    /// Runs nodes in step on a machine of 16 GiB. Returns the least memory that was available.
    fn run(nodes: &mut [Node], other_programs_mib: usize) -> usize {
        let total = 16_384 * MIB;
        let available = |nodes: &[Node]| {
            total - other_programs_mib * MIB - nodes.iter().map(Node::bytes).sum::<usize>()
        };
        let steps = (0..300).map(|_| {
            let machine = MachineMemory {
                total_bytes: total as u64,
                available_bytes: available(nodes) as u64,
            };
            nodes.iter_mut().for_each(|node| node.step(machine));
            available(nodes) / MIB
        });
        steps.min().unwrap()
    }

    #[test]
    fn data_that_fits_is_cached_whole_whatever_its_hits() {
        let mut nodes = [Node::with_data([2_000; 2])];
        nodes[0].hits_per_step = [1_000, 0];
        run(&mut nodes, 0);
        assert_eq!(nodes[0].cached_mib(), [2_000; 2]);
    }

    #[test]
    fn a_refusal_takes_the_spare_memory_away_for_an_hour() {
        let mut nodes = [Node::with_data([500; 2])];
        run(&mut nodes, 0);
        nodes[0].refusals += 1;
        for _ in 0..12 {
            run(&mut nodes, 0);
            assert_eq!(nodes[0].cached_mib(), [64; 2]);
        }
        run(&mut nodes, 0);
        assert_eq!(nodes[0].cached_mib(), [500; 2]);
    }

    #[test]
    fn small_data_needs_no_measurement() {
        let mut shares = CacheShares::new([BASE]);
        let usage = CacheUse {
            bytes: BASE,
            live_bytes: BASE / 2,
            hits: 5,
        };
        shares.step(&[usage], 0, || panic!("it has measured"));
        assert_eq!(shares.capacities(), [BASE]);
    }

    #[test]
    fn a_process_stays_below_half_of_its_limit_and_keeps_its_bases() {
        for (limit_mib, expected_mib) in [(256, 228), (2_048, 896), (65_536, 7_168)] {
            let mut nodes = [Node::with_data([50_000; 2])];
            nodes[0].limit = Some(limit_mib * MIB as u64);
            run(&mut nodes, 0);
            assert_eq!(nodes[0].bytes().div_ceil(MIB), expected_mib);
        }
    }

    #[test]
    fn memory_moves_to_the_hits_and_stays_there_while_the_node_is_idle() {
        let mut nodes = [Node::with_data([50_000; 2])];
        for (hits_per_step, larger) in [([900, 100], 0), ([100, 900], 1), ([0, 0], 1)] {
            nodes[0].hits_per_step = hits_per_step;
            run(&mut nodes, 0);
            let cached = nodes[0].cached_mib();
            assert!(cached[larger] > 7 * cached[1 - larger], "{cached:?}");
        }
    }

    #[test]
    fn nodes_leave_a_quarter_of_their_machine_and_give_way_to_other_programs() {
        for count in [3, 8] {
            let mut nodes = vec![Node::with_data([50_000; 2]); count];
            let least_mib = run(&mut nodes, 0);
            assert!((4_096..4_200).contains(&least_mib), "{least_mib}");
            run(&mut nodes, 4_000);
            let taken_mib = nodes.iter().map(Node::bytes).sum::<usize>() / MIB;
            assert!((8_000..=8_288).contains(&taken_mib), "{taken_mib}");
        }
    }
}
