//! The checks: they run a world with its workloads, and judge what has happened.
//!
//! - [`run`]: the phases of one run; [`batch`]: many seeds in parallel; [`shrink`]: a smaller
//!   schedule for a failing seed;
//! - [`oracle`] and [`promises`]: invariants over the state of all nodes; [`checkers`]: properties
//!   of the clients' history alone;
//! - [`coverage`] and [`mutations`]: whether the runs reach every fault, and catch planted bugs;
//! - [`cores`]: a much smaller simulation of three cores.
//!
//! Checks depend on the [world](crate::world) and the [workloads](crate::workloads), and never on
//! [teaching](crate::teaching).

pub mod batch;
pub mod checkers;
pub mod cores;
pub mod coverage;
pub mod mutations;
pub(crate) mod oracle;
pub(crate) mod promises;
pub mod run;
pub mod shrink;
