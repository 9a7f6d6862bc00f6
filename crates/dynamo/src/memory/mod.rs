//! The memory limit of a node: fixed bounds for its caches and queues, and admission control for
//! everything whose size depends on a request.
//!
//! The [`Budget`] gives the fixed bounds. It cannot cover large commands, replies and the state of
//! thousands of connections, so the node also compares the real memory use of its process with the
//! limit. That number comes from an injected [`Gauge`]. To a core it is an input like the time.
//! Two caches also use the [`spare`] memory.
//!
//! | Memory in use | Refused |
//! |---|---|
//! | Above 3/4 of the limit | New work of more than 64 KiB |
//! | Above 7/8 | New work of more than 1 KiB, and large records from other nodes |
//!
//! **Invariants**
//!
//! 1. Without a limit nothing is refused, and the gauge is read only for reports and caches.
//! 2. Work of up to 1 KiB is never refused, so a node can always be inspected.
//! 3. A refusal comes before anything is written, or is equivalent to a lost message.
//! 4. No memory is reserved, so no failure can leak a reservation.

mod budget;
mod spare;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

pub use budget::{Budget, LIMIT_BYTES_MIN, pinned_bytes_of};
pub use spare::{CacheShares, MachineMemory};

/// Work up to this size is never refused.
pub(crate) const SMALL_BYTES: usize = 1024;

/// Work above this size is refused first.
pub const LARGE_BYTES: usize = 64 * 1024;

/// The gauge is read again when about this much may have been allocated.
const MEASURE_EVERY_BYTES: u64 = 256 * 1024;

/// Measures the memory of the process.
pub trait Gauge: Send + Sync {
    /// The bytes that count against the limit. It has to take microseconds.
    fn used_bytes(&self) -> u64;

    /// Returns freed memory to the operating system, including what the calling thread keeps.
    fn release(&self) {}

    /// The memory of the machine, if it is known.
    fn machine(&self) -> Option<MachineMemory> {
        None
    }
}

/// A gauge that a test sets.
impl Gauge for AtomicU64 {
    fn used_bytes(&self) -> u64 {
        self.load(Relaxed)
    }
}

/// How close a node is to its limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Pressure {
    /// Up to 3/4 of the limit is in use.
    #[default]
    Low,
    /// Up to 7/8.
    High,
    /// More.
    Critical,
}

/// The limit and the use of memory, for metrics and `INFO`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemoryReport {
    /// 0 if there is none.
    pub limit_bytes: u64,
    /// What counts against the limit.
    pub used_bytes: u64,
    /// Requests and messages that were refused, and connections that were closed, to save memory.
    pub refusals: u64,
}

/// The budget and the gauge of one node. Clones share them.
#[derive(Clone, Default)]
pub struct Memory(Arc<Shared>);

#[derive(Default)]
struct Shared {
    budget: Budget,
    gauge: Option<Arc<dyn Gauge>>,
    /// The last measurement.
    used: AtomicU64,
    /// What has been noted since.
    noted: AtomicU64,
    refusals: AtomicU64,
}

impl Memory {
    /// The memory of a process with this budget.
    pub fn new(budget: Budget, gauge: Arc<dyn Gauge>) -> Memory {
        Memory(Arc::new(Shared {
            budget,
            gauge: Some(gauge),
            ..Shared::default()
        }))
    }

    /// The fixed bounds.
    pub fn budget(&self) -> &Budget {
        &self.0.budget
    }

    /// Whether there is a limit.
    pub fn is_limited(&self) -> bool {
        self.0.budget.limit.is_some()
    }

    /// Reads the gauge.
    pub fn measure(&self) {
        let (Some(gauge), Some(limit)) = (&self.0.gauge, self.0.budget.limit) else {
            return;
        };
        let mut used = gauge.used_bytes();
        // Memory that the allocator merely keeps must not cause refusals.
        if used > limit / 2 {
            gauge.release();
            used = gauge.used_bytes();
        }
        self.0.used.store(used, Relaxed);
        self.0.noted.store(0, Relaxed);
    }

    /// The bytes that the caches may take in addition, or else have to give back. Zero if the
    /// machine's memory is not known.
    pub fn spare_bytes(&self) -> i64 {
        let spare = |gauge: &Arc<dyn Gauge>| {
            Some((gauge.machine()?).spare_bytes(gauge.used_bytes(), self.0.budget.limit))
        };
        self.0.gauge.as_ref().and_then(spare).unwrap_or(0)
    }

    /// Returns freed memory to the operating system.
    pub fn release(&self) {
        self.0.gauge.iter().for_each(|gauge| gauge.release());
    }

    /// Notes that about this much is being allocated, which makes the next measurement due sooner.
    pub fn note(&self, bytes: usize) {
        let bytes = bytes as u64;
        if self.is_limited()
            && self.0.noted.fetch_add(bytes, Relaxed) + bytes >= MEASURE_EVERY_BYTES
        {
            self.measure();
        }
    }

    /// The pressure at the last measurement.
    pub fn pressure(&self) -> Pressure {
        match (self.room(), self.reserve()) {
            (_, 0) => Pressure::Critical,
            (0, _) => Pressure::High,
            _ => Pressure::Low,
        }
    }

    /// The bytes that were left at the last measurement before the pressure is high.
    pub fn room(&self) -> usize {
        self.left_below(6)
    }

    /// The bytes that were left at the last measurement before the pressure is critical.
    pub fn reserve(&self) -> usize {
        self.left_below(7)
    }

    /// The bytes that have to be freed for the pressure to be low.
    pub fn excess(&self) -> usize {
        let high = self.0.budget.limit.map_or(u64::MAX, |limit| limit / 8 * 6);
        saturated(self.0.used.load(Relaxed).saturating_sub(high))
    }

    fn left_below(&self, eighths: u64) -> usize {
        self.0.budget.limit.map_or(usize::MAX, |limit| {
            saturated((limit / 8 * eighths).saturating_sub(self.0.used.load(Relaxed)))
        })
    }

    /// Whether new work may allocate this much. A refusal is counted.
    pub fn admits(&self, bytes: usize) -> bool {
        self.admits_more(bytes, bytes)
    }

    /// Whether work may grow by `more` to a size of `total`. A refusal is counted.
    pub fn admits_more(&self, total: usize, more: usize) -> bool {
        self.note(more);
        self.count(match total {
            _ if total <= SMALL_BYTES => true,
            _ if total <= LARGE_BYTES => more < self.reserve(),
            _ => more < self.room(),
        })
    }

    /// Whether work that some node has already admitted may go on with this many bytes. They are
    /// copied twice, as for the WAL and for the engine. A refusal is counted.
    pub fn admits_from_reserve(&self, bytes: usize) -> bool {
        self.note(bytes);
        self.count(bytes <= LARGE_BYTES || 2 * bytes < self.reserve())
    }

    /// The most bytes that [`Memory::admits_from_reserve`] takes now. None without a limit.
    pub fn batch_bytes_max(&self) -> Option<usize> {
        self.is_limited()
            .then(|| LARGE_BYTES.max(self.reserve() / 2))
    }

    fn count(&self, is_admitted: bool) -> bool {
        if !is_admitted {
            self.count_refusal();
        }
        is_admitted
    }

    /// Counts a refusal that the caller has decided on.
    pub fn count_refusal(&self) {
        self.0.refusals.fetch_add(1, Relaxed);
    }

    /// The refusals since the start.
    pub fn refusals(&self) -> u64 {
        self.0.refusals.load(Relaxed)
    }

    /// The current figures.
    pub fn report(&self) -> MemoryReport {
        MemoryReport {
            limit_bytes: self.0.budget.limit.unwrap_or(0),
            used_bytes: self.0.gauge.as_ref().map_or(0, |gauge| gauge.used_bytes()),
            refusals: self.refusals(),
        }
    }
}

fn saturated(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Configurations are compared by their budgets.
impl PartialEq for Memory {
    fn eq(&self, other: &Memory) -> bool {
        self.budget() == other.budget()
    }
}

impl Eq for Memory {}

impl std::fmt::Debug for Memory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Memory({:?})", self.0.budget.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    fn of_256_mib(gauge: Arc<dyn Gauge>) -> Memory {
        let memory = Memory::new(Budget::new(Some(256 << 20)), gauge);
        memory.measure();
        memory
    }

    #[test]
    fn large_work_is_refused_first_and_small_work_never() {
        for (used_mib, pressure, admitted, from_reserve) in [
            (100, Pressure::Low, [true, true, true, true], true),
            (190, Pressure::Low, [true, true, true, false], true),
            (200, Pressure::High, [true, true, false, false], true),
            (230, Pressure::Critical, [true, false, false, false], false),
        ] {
            let memory = of_256_mib(Arc::new(AtomicU64::new(used_mib << 20)));
            assert_eq!(memory.pressure(), pressure);
            let sizes = [SMALL_BYTES, LARGE_BYTES, MIB, 16 * MIB];
            assert_eq!(sizes.map(|bytes| memory.admits(bytes)), admitted);
            let refused = admitted.iter().filter(|it| !**it).count();
            assert_eq!(memory.report().refusals, refused as u64);
            assert_eq!(memory.admits_from_reserve(8 * MIB), from_reserve);
        }
    }

    #[test]
    fn many_small_allocations_lead_to_a_measurement() {
        let gauge = Arc::new(AtomicU64::new(0));
        let memory = of_256_mib(gauge.clone());
        gauge.store(250 << 20, Relaxed);
        let admitted = (0..1_000).take_while(|_| memory.admits(4096)).count();
        assert_eq!(admitted as u64, MEASURE_EVERY_BYTES / 4096 - 1);
    }

    #[test]
    fn memory_that_the_allocator_keeps_causes_no_refusal() {
        struct Keeping(AtomicU64);
        impl Gauge for Keeping {
            fn used_bytes(&self) -> u64 {
                self.0.used_bytes()
            }
            fn release(&self) {
                self.0.store(100 << 20, Relaxed);
            }
        }
        assert!(of_256_mib(Arc::new(Keeping((250 << 20).into()))).admits(16 * MIB));
    }

    #[test]
    fn without_a_limit_everything_is_admitted() {
        let memory = Memory::new(Budget::default(), Arc::new(AtomicU64::new(1 << 50)));
        memory.measure();
        assert!(memory.admits(1024 * MIB) && memory.pressure() == Pressure::Low);
    }
}
