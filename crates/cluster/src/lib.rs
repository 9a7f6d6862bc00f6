//! The control plane: gossip detects failures, and Raft agrees on the members.
//!
//! The entry point is [`Control`]: a state machine that takes datagrams, messages and the time, and
//! returns datagrams, messages and each new [`ClusterView`]. It owns no thread, no socket and no
//! clock; the only I/O it does itself is on the [`mds_disk::Disk`] that it is given. So the
//! deployed node and the simulator run the same code, Raft included.
//!
//! | Module | Content |
//! |---|---|
//! | [`view`], `gossip`, `config` | The published state; SWIM, by foca; the settings |
//! | `voters`, `bootstrap_plan` | The choice of Raft's voters; the durable plan of a new cluster |
//! | [`nearest`] | The nodes for a client, nearest first |
//! | [`force_new_cluster`] | The decision to continue with the survivors of a lost majority |
//! | `admin`, `wire`, `outbox` | Administrators' requests; messages between nodes |
//! | [`membership`] | The policy: when a cluster is founded, who joins and who is replaced |
//! | [`control`] | The state machine that drives all of this |
//! | `decoded`, [`hello`] | Messages for the simulator; the handshake of data connections |
//!
//! A module uses only those before it. [`mds_raft`] has Raft and the replicated [`state`].

mod admin;
mod bootstrap_plan;
mod config;
pub mod control;
mod decoded;
pub mod force_new_cluster;
mod gossip;
pub mod hello;
pub mod membership;
pub mod nearest;
mod outbox;
pub mod view;
mod voters;
mod wire;

pub use admin::{AdminError, AdminReply, AdminRequest, RingRequest};
pub use config::{ControlConfig, ControlError, RingMode};
pub use control::{Control, ControlCounters, ControlOutputs};
pub use decoded::{DecodedEntry, DecodedLog, DecodedMessage};
pub use gossip::{GossipCounters, GossipTiming};
pub use hello::{Hello, HelloRefusal, check_hello};
pub use mds_raft::state::{Quorums, RequestFate, RingChange};
pub use mds_raft::{Chain, RaftTiming, exec, rt, state};
pub use view::{
    ClusterView, MemberStage, MemberState, MemberView, PeerView, RaftRole, RaftStatus,
    TransitionView,
};
pub use voters::majority_region;
