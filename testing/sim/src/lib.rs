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

mod checks;
mod random;
mod runs;
mod teaching;
mod workloads;
mod world;

pub use checks::checkers;
pub use checks::exemptions::{Exemption, ExemptionTally};
pub use checks::oracle::Violation;
pub use coverage::Coverage;
pub use runs::recipes::Destroyed;
pub use runs::run::{Report, Settings, run};
pub use runs::shrink::shrink;
pub use runs::{batch, cores, coverage, mutations, run, shrink, swarm};
pub use teaching::{play, sweep};
pub use workloads::client::Workload;
pub use world::deployment::Trial;
pub use world::network::Conditions;
pub use world::regions::RegionTrial;
pub use world::sick_links::LinkFault;
pub use world::trace::Detail;
pub use world::{distribution, faults, rings};
