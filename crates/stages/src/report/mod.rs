//! Shows a failure: as [`text`] in the terminal, or in the [`lab`]. Both use the same sentences.

mod json;
mod lab;
pub(crate) mod story;
mod text;
pub(crate) mod verdict;

use std::time::Duration;

/// A report has so many events at most. Only an endless loop or a whole unshrunk run has more.
const EVENTS_MAX: usize = 20_000;

fn millis(time: Duration) -> f64 {
    time.as_micros() as f64 / 1_000.0
}
