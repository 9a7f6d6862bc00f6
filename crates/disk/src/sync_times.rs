//! A histogram of how long this process has waited for syncs of real files.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The bounds double from this one, up to 8 s. The last bucket has no bound.
const FIRST_BOUND_US: u64 = 125;
const BUCKETS: usize = 18;

static COUNTS: [AtomicU64; BUCKETS] = [const { AtomicU64::new(0) }; BUCKETS];
static SUM_US: AtomicU64 = AtomicU64::new(0);

fn bound_seconds(index: usize) -> f64 {
    match index + 1 < BUCKETS {
        true => (FIRST_BOUND_US << index) as f64 / 1e6,
        false => f64::INFINITY,
    }
}

pub(crate) fn record(duration: Duration) {
    let exceeded = (0..BUCKETS).take_while(|index| duration.as_secs_f64() > bound_seconds(*index));
    COUNTS[exceeded.count()].fetch_add(1, Relaxed);
    SUM_US.fetch_add(duration.as_micros() as u64, Relaxed);
}

/// The upper bound of each bucket in seconds, and its syncs. The counts are not cumulative.
pub fn buckets() -> Vec<(f64, u64)> {
    let bucket = |index| (bound_seconds(index), COUNTS[index].load(Relaxed));
    (0..BUCKETS).map(bucket).collect()
}

/// The time of all syncs together.
pub fn sum_seconds() -> f64 {
    SUM_US.load(Relaxed) as f64 / 1e6
}
