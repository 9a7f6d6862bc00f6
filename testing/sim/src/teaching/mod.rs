//! The simulator as the course and the lab use it.
//!
//! - [`play`]: a small cluster whose requests and faults a user chooses;
//! - [`sweep`]: a workload that is measured for each combination of some parameters.
//!
//! Teaching is the last group: it may import the other four, and none of them imports it.

pub mod play;
pub mod sweep;
