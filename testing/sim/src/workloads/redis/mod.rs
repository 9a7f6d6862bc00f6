//! Clients that speak RESP to the real front-end, on both ports.
//!
//! The clients send pipelines, transactions, scripts and blocking commands, and mix them with
//! plain writes of the same keys. They work on one small *group* of keys at a time. A group lies
//! in one slot and no command uses two groups, so each group's history is checked separately, and
//! is short enough for an exhaustive search.
//!
//! **Invariants**
//!
//! 1. The history of each group is strictly serializable: a sequential Redis ([`model`]) gives the
//!    same replies in some order of the requests that respects real time.
//! 2. In that order, the requests of one connection to a database are in the order they were sent.
//!    On the Cluster port, and in runs that begin without sequencers, this holds for each key.
//! 3. A request that was refused has no effect. One without a reply has effect at most once.
//! 4. After the faults, every key can be read.
//! 5. Once all keys are deleted, garbage collection deletes all pages.
//! 6. No sequencer finds the number of keys in its batches wrong.
//! 7. A backup has each group as a power failure would have left it ([`backups`]).
//!
//! [`workload`] draws the requests, [`clients`] sends them and records the [`history`], [`reply`]
//! parses the replies, and [`search`] looks for the order. The phases of a run with these clients
//! are in `runs/redis.rs`.

pub(crate) mod backups;
pub(crate) mod clients;
pub(crate) mod history;
pub(crate) mod model;
pub(crate) mod reply;
pub(crate) mod search;
pub(crate) mod workload;
