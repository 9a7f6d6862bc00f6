//! Shows a failure: as [`text`] in the terminal, or in the [`lab`]. Both use the same sentences.

mod json;
mod lab;
pub(crate) mod story;
mod text;
pub(crate) mod verdict;

use std::time::Duration;

use crate::judge::Counterexample;
use crate::rules::Kind;

/// A report has so many events at most. Only a whole unshrunk run has more.
const EVENTS_MAX: usize = 20_000;

/// An endless exchange shows its pattern early, and all its messages would be drawn at once.
const ENDLESS_EVENTS_MAX: usize = 1_000;

fn events_max(example: &Counterexample) -> usize {
    match example.violation.kind {
        Kind::Endless => ENDLESS_EVENTS_MAX,
        _ => EVENTS_MAX,
    }
}

fn millis(time: Duration) -> f64 {
    time.as_micros() as f64 / 1_000.0
}
