//! Backups: their format and flows, and the I/O around them. The command line and the node use it.
//!
//! | Module | Content |
//! |---|---|
//! | [`format`](mod@format) | without I/O: the files, and writing, checking and restoring them |
//! | `location.rs`, `directory.rs`, `s3/` | where backups are stored |
//! | `api.rs`, `snapshots.rs` | reading a cluster through its HTTP API |
//! | `pipeline.rs` | reading, compressing and storing at the same time |
//! | `follower/` | the continuous backup: its schedule, its threads and its lease |

mod api;
mod directory;
pub mod follower;
pub mod format;
mod location;
mod pipeline;
#[cfg(feature = "s3")]
mod s3;
mod snapshots;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::format::Host;

pub use self::api::{Api, Request, Response, attempt};
pub use self::location::{Access, Location, Reads};
pub use self::pipeline::pipelined;
pub use self::snapshots::{COMMAND, Manner, Snapshots};

/// A random number.
pub fn random() -> u64 {
    RandomState::new().hash_one(0)
}

/// The Unix time in milliseconds.
fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

/// Lets a node on this machine serve its clients before the calling thread.
pub fn lower_priority() {
    const NICENESS: libc::c_int = 10;
    // SAFETY: `nice` takes no pointer. On Linux it applies to one thread, and those that it starts.
    unsafe { libc::nice(NICENESS) };
}

/// The host of work that nobody watches or interrupts.
pub struct Unwatched;

impl Host for Unwatched {
    fn now_ms(&self) -> u64 {
        wall_ms()
    }

    fn pause(&self, ms: u64) {
        std::thread::sleep(Duration::from_millis(ms));
    }

    fn note(&self, _: &str) {}

    fn progress(&self, _: &str, _: (u64, u64), _: &str) -> mds_transfer::Result<()> {
        Ok(())
    }
}
