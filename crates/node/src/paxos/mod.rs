//! The Paxos proposer: it runs a command that reads before it writes exactly once, and atomically.
//!
//! The protocol is CASPaxos (Rystsov, 2018), and the acceptors of a key are its replicas. In a
//! *round*, the proposer asks them to promise a ballot and to return their newest records
//! ([`prepare`]). It runs a batch of commands on the newest of these records
//! ([`evaluate`], [`decide`]), and sends the result with the ballot as its version ([`accept`]).
//! The result is committed when a majority, and at least W replicas, in each ring have accepted it.
//! Any node may start a round at any time: concurrent rounds slow each other down, but are safe.
//!
//! A round on several keys has one ballot, and each acceptor stores its result atomically. Until it
//! receives the commit, the acceptor keeps a *write intent* on the keys. A round that meets an
//! intent must include all of its keys, and so completes the work of a proposer that has failed.
//!
//! A plain write that too many replicas have rejected also goes through a round. The round finds
//! that its first version was chosen, or proves it lost and only then writes it again
//! ([`recover`]).
//!
//! The other modules, each with its own invariants:
//!
//! - [`proposer`]: the state, and the events that drive it; [`round`]: how a round starts and ends;
//! - [`context`]: what the proposer may use of the node, and what it returns;
//! - [`submission`]: a request and its caller; [`queue`]: batches of requests by key;
//! - [`routing`] and [`affinity`]: which node proposes; [`provisional`]: what if that node fails;
//! - [`fast_path`]: skipping the prepare phase; [`contention`]: backoff among proposers;
//! - [`distance`]: the round trips to replicas; [`shortcut`]: a proposer in the client's region;
//! - [`background`] and [`local_writes`]: rounds beside writes that no majority has;
//! - [`slow_disks`]: rounds that would wait for a slow disk;
//! - [`cleanup`]: promises and write intents of rounds that never ended.

mod accept;
mod affinity;
mod background;
mod cleanup;
mod contention;
mod context;
mod decide;
mod distance;
mod evaluate;
mod fast_path;
mod local_writes;
mod lossy_cache;
mod prepare;
mod proposer;
mod provisional;
mod queue;
mod recent_keys;
mod recover;
mod round;
mod routing;
mod shortcut;
mod slow_disks;
mod submission;
mod table;
mod wiring;

pub(crate) use background::Cause;
pub(crate) use context::{Context, Output};
pub(crate) use evaluate::{DAMAGED, environment_at, is_evictable, script_bytes};
pub(crate) use evaluate::{LongRun, LongRunDone};
pub(crate) use lossy_cache::LossyCache;
pub(crate) use proposer::Proposer;
pub(crate) use recover::Attempt;
pub(crate) use routing::{completion_of, forward_reply, reply_to_peer};
pub(crate) use submission::{Caller, Completion, Operation, Sender, Submission, check_keys};
