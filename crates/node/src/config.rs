//! The settings of the layers above the store.

use mds_commands::{Events, Sizes};

use crate::memory::Budget;

/// The settings of Paxos, the sequencers and the keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LayerConfig {
    /// The length from which collections are split into pages, and the size of those.
    pub collections: Sizes,
    /// Timings and limits of garbage collection.
    pub gc: GcConfig,
    /// The keyspace events that are enabled until a client changes them.
    pub events: Events,
    /// A sequencer runs commands while its last batch is in flight, once so many of them wait.
    pub run_ahead_commands: usize,
}

impl Default for LayerConfig {
    fn default() -> Self {
        LayerConfig {
            collections: Sizes::default(),
            gc: GcConfig::default(),
            events: Events::default(),
            run_ahead_commands: 32,
        }
    }
}

/// Timings and limits of the garbage collection of expired keys and orphaned pages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GcConfig {
    /// How long after a key has expired, or pages were orphaned, their deletion begins.
    pub delay_ms: u64,
    /// The shortest pause between two scans of a partition. It doubles while deletions fail.
    pub retry_ms: u64,
    /// A partition is scanned this often even if nothing is known to be missed, unless that would
    /// take more than 1% of the time.
    pub scan_interval_ms: u64,
    /// Records that scans read in a second, at most. Each KiB counts as one more record.
    pub scan_rows_per_s: u32,
    /// Deletion rounds in flight, at most.
    pub rounds_max: usize,
    /// Memory of the expiry index, and of the queue of orphaned pages, at most.
    pub index_bytes_max: usize,
}

impl Default for GcConfig {
    fn default() -> Self {
        GcConfig {
            delay_ms: 1_000,
            retry_ms: 5_000,
            scan_interval_ms: 600_000,
            scan_rows_per_s: 50_000,
            rounds_max: 1_024,
            index_bytes_max: Budget::default().gc_index,
        }
    }
}
