//! Whole clusters in one deterministic process.
//!
//! The nodes are the real ones: the core with its coordinator, replicas, hints and repair; gossip
//! and Raft; the storage log, the data directory and the hints. What is ours is the world around
//! them: [`faults`], network, disks, clocks, clients, and one queue of events. Everything random
//! comes from one seed, so a run can be had again, exactly, from one number: [`run()`].
//!
//! Why it works: no part of a node reads a clock, draws a random number, owns a thread or a socket.
//! They are driven in turns, and the simulator is one more shell that drives them. There is no
//! `if simulated` in production code, and no production logic here.
//!
//! Not simulated: the real engines (the reference engine in memory stands in for them), the kernel,
//! the shell with its threads and sockets, and HTTP.
//!
//! The groups form a line, and each imports only from those above it. All may use [`random`].
//!
//! | Group | Job |
//! |---|---|
//! | [`checks`] | The invariants, as judgements of plain values |
//! | [`world`] | Machines, network, clocks and faults around one queue of events |
//! | [`workloads`] | The clients |
//! | [`runs`] | Machines and clients put together, the phases of a run, and batches of runs |
//! | [`teaching`] | Plays and measured sweeps for the course |

// The server uses only `play` and `sweep`. What is not exported then is checked, but not compiled.
#![cfg_attr(
    not(feature = "runs"),
    allow(dead_code, unreachable_pub, unused_imports)
)]

mod checks;
mod random;
mod runs;
mod teaching;
mod workloads;
mod world;

pub use teaching::{play, sweep};
#[cfg(feature = "runs")]
pub use {
    checks::checkers,
    checks::exemptions::{Exemption, ExemptionTally},
    checks::oracle::Violation,
    runs::coverage::Coverage,
    runs::progress::LinkTrial,
    runs::recipes::Destroyed,
    runs::run::{Report, Settings, run},
    runs::shrink::shrink,
    runs::{batch, cores, coverage, mutations, run, shrink, swarm},
    workloads::client::Workload,
    world::deployment::Trial,
    world::network::Conditions,
    world::regions::RegionTrial,
    world::sick_links::LinkFault,
    world::trace::Detail,
    world::{distribution, faults, rings},
};
