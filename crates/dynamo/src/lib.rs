//! A Dynamo store: quorum reads and writes, hinted handoff and anti-entropy.
//!
//! Every node is both a *coordinator*, which takes a client's request to the replicas of its key,
//! and a *replica*. The design is that of DeCandia et al., *Dynamo*, 2007, with strict quorums and
//! with timestamps in place of vector clocks.
//!
//! [`Core`] is the state of both on one node. It does no I/O: its inputs are method calls, and its
//! outputs collect in buffers until the end of a *turn*. All requests of a turn therefore share one
//! write to each peer, and one sync of the store.
//!
//! This crate has no Redis commands, no Paxos proposer and no sequencer. The crate `mds-node` adds
//! these through [`Hooks`]. Their messages and stored state pass through here, and the keys of
//! Redis databases are recognised by their prefix.
//!
//! [`standalone`] runs the store without them. `cargo run -p mds-dynamo --example three_cores`
//! shows a quorum write and a read repair on three such nodes.
//!
//! In reading order:
//!
//! - [`coordinator`]: writes, reads, scans and hints; [`replica`]: the other side;
//! - [`rings`]: the replicas of each key; [`clock`]: this node's time among the others';
//! - [`net`] and [`wire`]: connections and messages;
//! - [`store_io`] and [`sync_io`]: the work of the store's threads;
//! - [`anti_entropy`]: how replicas converge;
//! - [`observe`]: readiness, counters and traces; [`memory`]: the memory limit.
//!
//! **Invariants**
//!
//! 1. Only the replicas of a key in the agreed rings count in its quorums.
//! 2. A write is stamped once. Only a Paxos round stamps it again, after a majority has proved that
//!    its first version is lost.
//! 3. An error says "nothing was done" only if no replica can have done anything.
//! 4. Every queue is bounded. Beyond its bound, requests are refused.
//! 5. The same inputs give the same outputs: there is no clock, no randomness and no iteration in
//!    hash order.

pub mod anti_entropy;
pub mod api;
pub mod clock;
mod config;
pub mod coordinator;
mod core;
pub mod hooks;
pub mod listing;
pub mod loading;
pub mod memory;
pub mod net;
pub mod observe;
pub mod replica;
pub mod rings;
pub mod slab;
pub mod standalone;
pub mod store_io;
pub mod sync_io;
pub mod ticker;
pub mod wire;

pub use self::config::{CopyConfig, CoreConfig};
pub use self::core::{CLOSED_BEHIND, Core};
pub use self::hooks::Hooks;
