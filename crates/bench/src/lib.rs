//! A load generator: what `mydatastore bench` does.
//!
//! It sends reads and writes to any server of the Redis protocol, or to `/v1/kv`, and says how many
//! a second were answered, how long they took, what they cost in processor time, and, if asked,
//! whether what was read was right. A [`Plan`] goes in, a [`Report`] comes out, as a document, a
//! [`table`] or a picture ([`svg`]).
//!
//! Rules it is built on:
//!
//! - **Latency counts from when a request should have been sent** (`schedule`), so that a stall is
//!   never left out.
//! - **Percentiles come from one histogram** of all values (`tally`), never from averages of
//!   percentiles.
//! - **Cost is the kernel's accounting** of all processes of the cluster (`processes`), not of the
//!   one that is asked.
//! - **It is cheap**: it shares a machine with what it measures. One thread, one poller, one read
//!   and one write for each batch of a connection, and nothing is allocated for a request
//!   (`worker`, `connection`).
//! - **The same seed gives the same operations** (`random`, `workload`): in each thread, one
//!   sequence of kinds and keys. Which connection takes which of them, and so how they overlap, is
//!   the run's own.
//!
//! It is a client like any other: it knows the database by its protocols only. Of its crates it
//! uses the generator of random numbers.
//!
//! What it does not do: several machines at once; transactions and scans; a check for
//! linearizability. Verification (`verify`) checks what overlapping quorums promise.

mod assembly;
mod channel;
mod connection;
mod keys;
mod phase;
mod plan;
mod processes;
mod progress;
mod random;
mod readiness;
mod report;
mod run;
mod schedule;
mod shared;
pub mod svg;
pub mod table;
mod tally;
mod value;
mod verify;
mod wire;
mod worker;
mod workload;

pub use keys::Distribution;
pub use plan::{Login, Pace, Plan, Protocol, Target, Until, Verify};
pub use processes::Named;
pub use progress::live_line;
pub use report::Report;
pub use run::{BenchError, run};
pub use schedule::Arrivals;
pub use workload::{Mix, Workload};
