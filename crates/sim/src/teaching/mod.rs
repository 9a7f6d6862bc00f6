//! The simulator as the course and the lab use it.
//!
//! - [`play`]: a small cluster whose requests and faults a user chooses;
//! - [`sweep`]: a workload that is measured for each combination of some parameters.
//!
//! Teaching depends on the other three groups, and none of them depends on it.

pub mod play;
pub mod sweep;
