//! A database node: the Dynamo store of [`mds_dynamo`], and the layers that make it a Redis.
//!
//! [`Node`] does no I/O. It takes requests, bytes from peers and the results of the store, and
//! hands its outputs to a [`Driver`]. The runtime and the simulator are two shells around it.
//!
//! - [`api`]: requests and their results; [`front`]: what a client protocol implements;
//! - [`node`]: the inputs; [`driver`]: the end of a turn; [`worker`]: jobs for other threads;
//! - [`router`]: which protocol serves a request;
//! - [`layers`]: the state above the store, and the store's calls into it;
//! - [`paxos`]: the proposer, for commands that read before they write;
//! - [`sequencer`]: one order for all commands of a database;
//! - [`keyspace`]: blocked clients, eviction, garbage collection, events and pub/sub;
//! - [`snapshot`]: consistent snapshots, for backups; [`loading`]: imports;
//! - [`activity`]: hot keys and slow commands; [`inventory`]: keys and bytes by database.
//!
//! The parts of the store that front-ends and shells need are re-exported here.

pub mod activity;
pub mod api;
mod codec;
mod config;
mod driver;
pub mod front;
pub mod inventory;
mod keyspace;
mod layers;
mod loading;
mod node;
mod paxos;
mod router;
mod sequencer;
pub mod snapshot;
pub mod store_io;
#[cfg(test)]
mod tests;
mod worker;

pub use mds_commands::{DecodedTrees, PageCache};
pub use mds_dynamo::anti_entropy::{
    Copying, RingReport, STEP_TIMEOUT_NS, ScrubStats, SyncReport, SyncStats,
};
pub use mds_dynamo::coordinator::hints::HINT_BACKLOG_BYTES_MAX;
pub use mds_dynamo::coordinator::large_writes::{LARGE_VALUE_BYTES, LARGE_WRITE_WAIT_MS_MAX};
pub use mds_dynamo::net::handshake;
pub use mds_dynamo::net::links::{Direction, LINK_BACKLOG_BYTES_MAX, LinkId};
pub use mds_dynamo::net::window::{WINDOW_BYTES_MIN, Window};
pub use mds_dynamo::observe::condition::{Condition, Trouble, Unserved};
pub use mds_dynamo::observe::poll::Inquiry;
pub use mds_dynamo::observe::stats::{CoreStats, LATENCY_BUCKETS, LatencyHistogram, Outcomes};
pub use mds_dynamo::observe::{digest, epoch_set};
pub use mds_dynamo::replica::outbox::STORE_BACKLOG_MAX;
pub use mds_dynamo::replica::self_repair::{RepairStep, salvage_order};
pub use mds_dynamo::slab::Slab;
pub use mds_dynamo::standalone::fixed_view_with;
pub use mds_dynamo::{CLOSED_BEHIND, CopyConfig, CoreConfig, listing, memory, sync_io, wire};

pub use self::codec::publish_of;
pub use self::config::{GcConfig, LayerConfig};
pub use self::driver::{Driver, Due, GATHERED_MAX};
pub use self::node::Node;

pub use self::worker::{JobDone, WorkerJob};
