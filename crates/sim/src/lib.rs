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
//! | Group | Job |
//! |---|---|
//! | [`world`] | Machines, network, clocks and faults around one queue of events |
//! | [`workloads`] | The clients, and the history of their requests |
//! | [`checks`] | The phases of a run, and the invariants that it has to keep |
//! | [`teaching`] | Plays and measured sweeps for the course |

mod checks;
mod teaching;
mod workloads;
mod world;

pub use checks::oracle::Violation;
pub use checks::run::{Report, Settings, run};
pub use checks::shrink::shrink;
pub use checks::{batch, checkers, cores, coverage, mutations, run, shrink};
pub use coverage::Coverage;
pub use teaching::{play, sweep};
pub use workloads::client::Workload;
pub use workloads::recipes::Destroyed;
pub use world::deployment::Trial;
pub use world::network::Conditions;
pub use world::regions::RegionTrial;
pub use world::sick_links::LinkFault;
pub use world::trace::Detail;
pub use world::{distribution, faults, rings, swarm};
