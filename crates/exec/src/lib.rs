//! Runs programs on records: commands, Lua scripts and transactions.
//!
//! A [`Program`] is a function of the values at its keys. This crate does no I/O and knows nothing
//! of replication: the caller supplies the records and the time, and decides what to do with the
//! writes. A run can therefore be repeated or discarded.
//!
//! | Module | Content |
//! |---|---|
//! | `program.rs` | a parsed command, script or transaction, and its form on the wire |
//! | `execution.rs` | programs and stored records in, replies and writes out |
//! | `transaction.rs` | `MULTI` to `EXEC`, and batches of pipelined commands |
//! | `load.rs` | the batches of an import, which take effect exactly once |
//! | `maintenance.rs` | eviction and garbage collection |
//! | `lua/` | scripts and functions |

mod execution;
mod load;
mod lua;
mod maintenance;
mod program;
mod transaction;
mod words;

pub use execution::{Effects, Environment, Execution};
pub use load::{LoadBatch, Loaded};
pub use lua::*;
pub use maintenance::Maintenance;
pub use program::Program;
pub use transaction::{COMMANDS_MAX, Transaction, Watched};
