//! How the costs of an activity grow with the data. These are counts, so they are the same on any
//! machine. A test program has to install the [counting allocator](crate::allocations).

mod devices;

pub use self::devices::{metered_disk, metered_engine};
use crate::allocations::{in_use, measure};

/// The large size is so many times the small one.
pub const SCALE: u64 = 10;

/// At the large size, the peak of memory may be this much of that at the small size. Each file of
/// the epoch index takes some, and the files of tests are tiny.
const PEAK_PERCENT_MAX: u64 = 125;

/// What an activity has cost on this thread.
#[derive(Clone, Copy, Debug)]
pub struct Costs {
    /// From a [`metered_disk`] or a [`metered_engine`].
    pub read_bytes: u64,
    /// Between nodes, or requests to another machine.
    pub messages: u64,
    /// The bytes of those.
    pub sent_bytes: u64,
    /// The most heap at one time. It includes what was allocated before, so memory that the
    /// activity frees cannot hide what it takes.
    pub peak_bytes: i64,
}

impl Costs {
    /// Runs an activity. The caller adds its messages.
    pub fn of(activity: impl FnOnce()) -> Costs {
        let read_before = devices::bytes_read();
        let held_before = in_use();
        let usage = measure(activity);
        Costs {
            read_bytes: devices::bytes_read() - read_before,
            messages: 0,
            sent_bytes: 0,
            peak_bytes: held_before as i64 + usage.peak as i64,
        }
    }
}

/// How reads and messages may grow. Memory never may.
#[derive(Clone, Copy, Debug)]
pub enum Growth {
    /// The activity costs what has changed, and that is the same at both sizes.
    Flat,
    /// It has to handle all the data.
    Linear,
}

impl Growth {
    fn percent_max(self) -> u64 {
        match self {
            Growth::Flat => 125,
            Growth::Linear => 120 * SCALE,
        }
    }
}

/// Calls `costs_at` with a size and with [`SCALE`] times that, and prints what it returns. The
/// small size has to fill the activity's pages and buffers.
///
/// # Panics
/// If a cost grows faster than it may.
#[track_caller]
pub fn assert_growth(growth: Growth, size: u64, costs_at: impl FnMut(u64) -> Costs) {
    assert_growth_with_buffers(growth, size, 0, costs_at);
}

/// As [`assert_growth`], for an activity with buffers of a fixed size that a quick test cannot
/// fill. The large size may use so many more bytes of those.
///
/// # Panics
/// As there.
#[track_caller]
pub fn assert_growth_with_buffers(
    growth: Growth,
    size: u64,
    buffer_bytes: u64,
    mut costs_at: impl FnMut(u64) -> Costs,
) {
    let [small, large] = [size, SCALE * size].map(|size| {
        let unrelated_bytes = in_use() as i64;
        let mut costs = costs_at(size);
        costs.peak_bytes -= unrelated_bytes;
        println!("at {size}: {costs:?}");
        costs
    });
    let counts = |costs: Costs| [costs.read_bytes, costs.messages, costs.sent_bytes];
    let names = ["bytes read", "messages", "bytes sent"];
    for ((name, small), large) in names.iter().zip(counts(small)).zip(counts(large)) {
        let large_max = small * growth.percent_max() / 100;
        assert!(large <= large_max, "{small} {name} grow to {large}");
    }
    let [small, large] = [small, large].map(|costs| u64::try_from(costs.peak_bytes).unwrap());
    let large_max = small * PEAK_PERCENT_MAX / 100 + buffer_bytes;
    assert!(
        large <= large_max,
        "{small} bytes of memory grow to {large}"
    );
}
