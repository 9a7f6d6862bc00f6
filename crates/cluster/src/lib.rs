//! Who is reachable (gossip) and who is a member (Raft), as one watchable value.
//!
//! The entry point is [`Control`]: a value that takes datagrams, messages and the time, and gives
//! out datagrams, messages and a [`ClusterView`] whenever it changed. It owns no thread, no socket
//! and no clock; the only I/O it does itself is on the [`mds_disk::Disk`] that it is given. So
//! the deployed node and the simulator run the same code, Raft included:
//!
//! - [`mds_raft`]: what the cluster agrees on ([`state`]), and Raft, by which it does;
//! - `gossip`: SWIM, by foca;
//! - [`reform`]: forming the cluster anew from the nodes that are left, when the others are gone
//!   for good;
//! - [`control`]: birth, joining, announcing, leading; and what is shown of it;
//! - [`Overheard`]: what goes between two nodes, for somebody who looks on;
//! - [`hello`]: whether a data connection's other side is who it should be.

pub mod control;
mod gossip;
pub mod hello;
mod outbox;
mod overheard;
pub mod reform;
pub mod view;
mod wire;

pub use control::{
    AdminError, AdminReply, AdminRequest, Control, ControlConfig, ControlCounters, ControlError,
    ControlOutputs, RingMode, RingRequest,
};
pub use gossip::{GossipCounters, GossipTiming};
pub use hello::{Hello, HelloRefusal, check_hello};
pub use mds_raft::state::{Quorums, RequestFate, RingChange};
pub use mds_raft::{Chain, RaftTiming, exec, rt, state};
pub use overheard::Overheard;
pub use view::{
    ClusterView, MemberStage, MemberView, PeerView, RaftRole, RaftStatus, Standing, TransitionView,
};
