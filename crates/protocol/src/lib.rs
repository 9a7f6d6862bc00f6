//! Decisions as plain values: who holds a key, and when have enough replicas answered.
//!
//! Nothing here performs anything. There is no socket, file, clock, task, lock or random number in
//! this crate (clippy's lists in `clippy.toml` enforce it): what has happened is an argument, what
//! follows from it is the result. So each rule can be read in one place and tested by itself, and
//! the node, the simulator and the tools cannot disagree about it.
//!
//! - [`placement`]: topology in, replica sets out;
//! - [`quorum`]: answers in; met, impossible or pending out, and what has to be repaired;
//! - [`clocks`]: the members' clocks in, whose is wrong out;
//! - [`round_trips`]: the times of answers in, the distance of each peer out;
//! - [`merkle`]: two trees in, the leaves that differ out;
//! - [`verification`]: who was seen to hold the same in, what is proven out;
//! - [`full_repair`]: the same where the epoch index is lost.

pub mod clocks;
pub mod full_repair;
#[cfg(test)]
mod golden;
pub mod merkle;
pub mod pass;
pub mod placement;
pub mod quorum;
pub mod round_trips;
pub mod sequence;
pub mod verification;

pub use placement::{NodeLoad, Placement};
pub use quorum::{
    Need, Needs, Outcome, QuorumError, REPLICAS_JOINT_MAX, ReadQuorum, ReplicaSet, RingSide,
    Shortfall, WriteQuorum, check_quorum,
};
