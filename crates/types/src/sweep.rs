//! How long a sweep of seeds or cases is. Only tests have this module.
//!
//! `cargo test` runs the beginning of each long sweep. With `MDS_SWEEPS=full`, which `.ci/run`
//! sets, it runs all of it.

use std::env;
use std::ops::Range;

/// A short sweep has one seed in so many.
const SHORTENED_BY: u64 = 10;

/// Whether the sweeps run in full.
///
/// # Panics
/// If `MDS_SWEEPS` has an unknown value, which would otherwise shorten the sweeps unnoticed.
pub fn is_full() -> bool {
    let Some(value) = env::var_os("MDS_SWEEPS") else {
        return false;
    };
    assert_eq!(value, "full", "MDS_SWEEPS is either `full` or not set");
    true
}

/// One value for a short sweep, and another for a full one.
pub fn short_or_full<T>(short: T, full: T) -> T {
    if is_full() { full } else { short }
}

/// The seeds to run: all of them, or the first tenth, rounded up.
pub fn seeds(all: Range<u64>) -> Range<u64> {
    all.start..all.start + share(all.end - all.start)
}

/// The part of a count that belongs to the seeds that run: all of it, or a tenth, rounded up.
pub fn share(count: u64) -> u64 {
    short_or_full(count.div_ceil(SHORTENED_BY), count)
}
