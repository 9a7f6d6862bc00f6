//! The workloads: simulated clients, and the history of their requests and replies.
//!
//! - [`client`]: reads, writes and scans; [`counters`], [`lists`] and [`weak_writers`]: clients
//!   with one purpose each, built on [`crowd`]; [`history`]: what they did and heard;
//! - [`redis`]: clients that speak RESP, and the model of Redis that checks their replies;
//! - [`backups`] and [`programs`]: backups and imports; [`recipes`]: disaster recovery.
//!
//! Workloads depend on the [world](crate::world), through which they send their requests. Those
//! that make up a phase of a run, such as [`redis`] and [`recipes`], also use the steps of
//! [`checks::run`](mod@crate::checks::run). None depends on [teaching](crate::teaching).

pub(crate) mod backups;
pub(crate) mod client;
pub(crate) mod counters;
pub(crate) mod crowd;
pub(crate) mod history;
pub(crate) mod lists;
pub(crate) mod programs;
pub(crate) mod recipes;
pub(crate) mod redis;
pub(crate) mod weak_writers;
