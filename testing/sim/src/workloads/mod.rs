//! The workloads: simulated clients, which send requests and record the replies.
//!
//! - [`client`]: reads, writes and scans; [`counters`], [`lists`] and [`weak_writers`]: clients
//!   with one purpose each, built on [`crowd`];
//! - [`redis`]: clients that speak RESP, and the model of Redis that checks their replies;
//! - [`documents`]: commands on search indexes, and the model that checks their queries;
//! - [`backups`]: the client that takes snapshots and reads them.
//!
//! Workloads import the [checks](crate::checks) and the [world](crate::world). They reach the nodes
//! only through the events of an [`Env`](crate::world::env::Env), and cannot make time pass.

pub(crate) mod backups;
pub(crate) mod client;
pub(crate) mod counters;
pub(crate) mod crowd;
pub(crate) mod documents;
pub(crate) mod lists;
pub(crate) mod redis;
pub(crate) mod weak_writers;
