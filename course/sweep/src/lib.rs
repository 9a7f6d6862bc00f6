//! Sweeps: a workload is measured for every combination of some parameters, with several seeds.
//!
//! This crate knows no simulator. `mydatastore simulate` and `cargo exercise sweep` give [`run`] a
//! [`Subject`] that measures the real code. A student's crate performs its own runs, and uses only
//! [`Results`].
//!
//! **Invariants**
//!
//! 1. A run depends only on its scenario, which its line of the CSV file contains.
//! 2. The CSV file holds all that the table and the chart need. So a sweep that is interrupted and
//!    resumed gives the same files as one that is not, on any number of threads.
//! 3. Every combination has the same seeds, and all are run with one seed before any with the next.

mod axis;
mod chart;
mod csv;
mod drift;
mod estimate;
pub mod metrics;
mod plan;
mod results;
mod runner;
mod table;
mod zipf;

pub use axis::Axis;
pub use csv::{measured_from_text, measured_to_text};
pub use estimate::Estimate;
pub use metrics::{Measured, Metric};
pub use plan::{Idle, Plan, RUNS_MAX, Stop, Subject, WINDOWS_MAX, settings};
pub use results::{Point, Results, Run};
pub use runner::{Existing, Options, run};
pub use zipf::Zipf;

#[cfg(test)]
mod tests;
