//! The only place that reads the real clocks.
//!
//! The machine's wall clock stays inside the shell, which hands it to the core and to the control
//! part: they compare it with the other members'. Everything else in the process gets [`now`].

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use mds_node::api::{MachineTime, Now};

static START: OnceLock<Instant> = OnceLock::new();

/// The node's time at which the monotonic clock showed zero, microseconds since 1970. Zero while no
/// node runs in this process.
static NODE_START_US: AtomicU64 = AtomicU64::new(0);

/// The node's time, for any thread. It continues from the core's last turn by the monotonic clock,
/// so a jump of the wall clock shows only if the core has accepted it. In a process without a node
/// it is the machine's time.
pub fn now() -> Now {
    let MachineTime { mono_ns, wall_us } = machine();
    let wall_us = match NODE_START_US.load(Ordering::Relaxed) {
        0 => wall_us,
        start_us => start_us + mono_ns / 1_000,
    };
    Now { mono_ns, wall_us }
}

/// Makes the core's time that of [`now`].
pub(super) fn follow(node: Now) {
    let start_us = node.wall_us.saturating_sub(node.mono_ns / 1_000);
    NODE_START_US.store(start_us, Ordering::Relaxed);
}

/// Both clocks of the machine. Monotonic time counts from the first call.
pub(super) fn machine() -> MachineTime {
    let start = START.get_or_init(Instant::now);
    // A system clock before 1970 reads as 1970; peers then refuse the stamps, which is the right
    // alarm.
    let wall = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    MachineTime {
        mono_ns: start.elapsed().as_nanos() as u64,
        wall_us: wall.as_micros() as u64,
    }
}

/// The monotonic time of [`machine`] alone.
pub(super) fn mono_ns() -> u64 {
    START.get_or_init(Instant::now).elapsed().as_nanos() as u64
}

/// When monotonic time will read `mono_ns`.
pub(super) fn instant_at(mono_ns: u64) -> Instant {
    let start = *START.get_or_init(Instant::now);
    // Deadlines beyond any uptime are capped at a day: the sleeper looks again then.
    let elapsed_ns = start.elapsed().as_nanos() as u64;
    const DAY_NS: u64 = 86_400_000_000_000;
    start + std::time::Duration::from_nanos(mono_ns.min(elapsed_ns + DAY_NS))
}
