//! The Redis front-end: RESP 2 and 3 on a port of its own.
//!
//! A Redis client, a Redis *Cluster* client and `redis-cli` talk to any node as they talk to Redis.
//! This part turns bytes into requests and answers into bytes. It owns no socket, clock or task:
//! the node's shell drives it in turns ([`RespFront`] is a
//! [`Frontend`](mds_node::front::Frontend)), and a test or the simulator can as well.
//! Of the database it uses what `mds_node::api` and `mds_node::front` offer every front-end, and
//! the view of the cluster.
//!
//! - [`codec`]: bytes to commands;
//! - [`reply`]: replies to bytes;
//! - [`front`]: connections, order, bounds;
//! - `commands`: what each command means, as an `action`;
//! - `jobs`: commands that need several requests.
//!
//! # What is like Redis, and what is not
//!
//! Replies and error texts are those of Redis wherever it has one. A pipeline behaves as if its
//! commands ran one after the other. Beyond that the promises are the database's own:
//! `docs/guarantees.md`. In short: a command, a script or a transaction is one step on the keys of
//! one slot; over several slots `MSET`, `DEL` and `FLUSHALL` are not atomic; `SCAN`, `KEYS` and
//! `DBSIZE` see no snapshot.
//!
//! Every node answers for the whole cluster, `SCAN`, `KEYS` and `DBSIZE` included. A cluster client
//! that asks each node and adds up counts every key once per node; asking any one of them is
//! enough.
//!
//! One command is ours: `MDS.CONSISTENCY [R n] [W n] [TIMEOUT ms] [SESSION yes|no]` chooses, for
//! the commands that follow on this connection, how many replicas must answer a read, how many must
//! hold a write, and how long to wait for them. Without arguments it shows what holds; `DEFAULT`
//! undoes it.
//!
//! A connection carries the greatest version that it has seen along with its requests, so that its
//! later writes get later stamps through any coordinator.

mod action;
mod activity;
mod answer;
mod batch;
mod census;
mod clients;
pub mod codec;
mod command_log;
mod commands;
mod conn;
mod connection_ids;
mod cursors;
mod epilogue;
mod errands;
mod failover;
pub mod front;
mod hang_up;
mod hazards;
mod hearsay;
mod invalidations;
mod jobs;
mod known_scripts;
mod last_reads;
mod layout;
mod long_reads;
mod monitor;
mod news;
mod order;
mod output;
mod output_limit;
mod pause;
mod pressure;
mod refusals;
pub mod reply;
mod routing;
mod running;
mod series;
mod settings;
mod slab;
mod space;
mod subscriptions;
mod tally;
#[cfg(test)]
mod tests;
mod throttle;
mod tracking;
mod usage;

pub use command_log::SLOW_MAX;
pub use commands::REDIS_VERSION;
pub use conn::{OUTPUT_BYTES_PAUSE, OUTPUT_BYTES_PAUSE_CROWDED, PIPELINE_MAX};
pub use failover::SentinelSettings;
pub use front::RespFront;
pub use jobs::{
    COMBINED_BYTES_MAX, GATHER_IN_FLIGHT_MAX, KEYS_MAX, SCAN_PAGES_MAX, WALK_IN_FLIGHT_MAX,
};
pub use known_scripts::SCRIPTS_BYTES_MAX;
pub use monitor::MONITOR_LINE_BYTES_MAX;
pub use output_limit::LISTENER_BYTES_MAX;
pub use refusals::REFUSALS_MAX;
pub use settings::ClientSettings;
pub use subscriptions::SUBSCRIPTION_OVERHEAD_BYTES;
pub use tracking::PREFIXES_MAX;
pub use usage::{Usage, UsageGauge};
