//! The checks: they judge plain values, such as records, views of the cluster and histories.
//!
//! - [`history`]: what clients did and heard; [`keys`]: the keys that are checked elsewhere;
//! - [`oracle`]: invariants over the state of all nodes; [`checkers`]: properties of the history
//!   alone;
//! - [`indexes`]: search indexes against their documents;
//! - [`exemptions`]: the named reasons for which a failed check is no violation;
//! - [`true_time`]: the time by which they judge.
//!
//! Checks import no other group. Nodes and clients report to them, and a run asks for the verdict.

pub mod checkers;
pub(crate) mod exemptions;
pub(crate) mod history;
pub(crate) mod indexes;
pub(crate) mod keys;
pub(crate) mod oracle;
pub(crate) mod true_time;
