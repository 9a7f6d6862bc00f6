//! The true wall time, and how far from it a clock without a fault may be.
//!
//! The clocks of the machines keep within these bounds, and the oracle judges expiry by them.

/// What the simulated wall clocks show when a run begins, microseconds since 1970: 2030-01-01.
pub(crate) const WALL_START_US: i128 = 1_893_456_000_000_000;

/// A bad crystal is wrong by at most this much, parts per million: under half a second in a run.
pub(crate) const BAD_DRIFT_PPM_MAX: u64 = 4_000;

/// A wall clock is wrong by at most this much, microseconds. Well below the skew that nodes refuse.
pub(crate) const WALL_ERROR_US_MAX: u64 = 250_000;

/// What a wall clock would show that is right, microseconds since 1970.
pub(crate) fn true_wall_us(sim_ns: u64) -> u64 {
    WALL_START_US as u64 + sim_ns / 1_000
}

/// By how much a wall clock that no fault has touched can be wrong by then, microseconds.
pub(crate) fn wall_error_us_max(sim_ns: u64) -> u64 {
    // One more for each of the two roundings.
    WALL_ERROR_US_MAX + sim_ns / 1_000 * BAD_DRIFT_PPM_MAX / 1_000_000 + 2
}
