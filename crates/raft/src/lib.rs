//! What the cluster agrees on, and Raft, by which it does: openraft, run by our own executor, over
//! our own log, state machine and messages.
//!
//! - [`state`]: what is agreed on: members, starts, ring, epoch. Pure;
//! - [`exec`] and [`rt`]: the executor that runs Raft's tasks in turns, and Raft's runtime on it;
//! - [`LogStore`], [`Machine`] and [`Net`]: openraft's log, state machine and network, on disk and
//!   in messages;
//! - [`Raft`]: a running one.
//!
//! A node asks with a pre-vote before it disturbs a leader: see [`RaftTiming`].

pub mod binary;
mod chain;
pub mod exec;
mod log;
mod machine;
mod net;
mod random;
mod rpc;
pub mod rt;
#[cfg(not(test))]
mod running;
pub mod state;
mod timing;
pub mod whole_file;

use mds_types::NodeId;

use crate::rt::Rt;
use crate::state::{Command, Response};

pub use chain::Chain;
pub use log::{LogStore, OpenMode};
pub use machine::{Applied, Machine};
pub use net::{Net, Post, Questions, Sender};
pub use rpc::{AppendReply, RaftReply, RaftRpc};
#[cfg(not(test))]
pub use running::{Outcome, Raft, Written};
pub use timing::RaftTiming;

openraft::declare_raft_types!(
    /// The types that Raft is built of.
    pub TypeConfig:
        D = Command,
        R = Response,
        NodeId = NodeId,
        Node = openraft::EmptyNode,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = Rt,
);

/// Which entry of the log.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// Who leads in which term, or asks to.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// An entry of the log.
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
/// Who takes part, and the entry that says so.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// Where in the log a snapshot stands.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
/// A state to go on from.
pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, Vec<u8>>;

#[cfg(test)]
mod tests;
