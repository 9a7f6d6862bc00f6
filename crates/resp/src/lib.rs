//! The Redis front-end: RESP 2 and 3 on a port of its own.
//!
//! A Redis client, a Redis *Cluster* client and `redis-cli` talk to any node as they talk to Redis.
//! This part turns bytes into requests and answers into bytes. It owns no socket, clock or task:
//! the node's shell drives it in turns ([`RespFront`] is a
//! [`Frontend`](mds_node::front::Frontend)), and a test or the simulator can as well.
//! Of the database it uses what `mds_node::api` and `mds_node::front` offer every front-end, and
//! the view of the cluster.
//!
//! | Module | Content |
//! |---|---|
//! | [`front`], `shared` | The interface to the shell; the state that all connections share |
//! | [`codec`], `layout`, [`reply`] | Bytes to commands, and replies to bytes |
//! | `connection/` | The state of one connection, in parts |
//! | `pipeline/` | Running a connection's commands in their order |
//! | `commands/` | What each command means, as an `Action` |
//! | `jobs/` | Commands that need several requests |
//! | `pubsub/` | Subscriptions, `MONITOR` and client-side caching |
//! | `limits/` | Memory, unread output and requests in flight |
//! | `nodes/` | State that front-ends exchange, redirects and failover |
//! | `stats/` | Counters and logs, for `INFO`, `SLOWLOG` and `ACL LOG` |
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

pub mod codec;
mod commands;
mod connection;
pub mod front;
mod jobs;
mod layout;
mod limits;
mod nodes;
mod pipeline;
mod pubsub;
mod rdb_file;
pub mod reply;
mod settings;
mod shared;
mod slab;
mod stats;
#[cfg(test)]
mod tests;

pub use commands::REDIS_VERSION;
pub use commands::config::Maxmemory;
pub use commands::known_scripts::SCRIPTS_BYTES_MAX;
pub use connection::PIPELINE_MAX;
pub use connection::outbound::{OUTPUT_BYTES_PAUSE, OUTPUT_BYTES_PAUSE_CROWDED};
pub use front::RespFront;
pub use jobs::{
    COMBINED_BYTES_MAX, GATHER_IN_FLIGHT_MAX, KEYS_MAX, SCAN_PAGES_MAX, WALK_IN_FLIGHT_MAX,
};
pub use limits::output::LISTENER_BYTES_MAX;
pub use nodes::failover::SentinelSettings;
pub use pubsub::monitor::MONITOR_LINE_BYTES_MAX;
pub use pubsub::subscriptions::SUBSCRIPTION_OVERHEAD_BYTES;
pub use pubsub::tracking::PREFIXES_MAX;
pub use rdb_file::{RdbFile, SaveAtStop, Saves};
pub use settings::ClientSettings;
pub use stats::acl_log::REFUSALS_MAX;
pub use stats::command_log::SLOW_MAX;
pub use stats::usage::{Usage, UsageGauge};
