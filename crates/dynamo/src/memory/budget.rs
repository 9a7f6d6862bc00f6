//! The sizes of all caches and queues of a node, as a function of its memory limit.
//!
//! **Invariants**
//!
//! 1. Without a limit, and with a large one, every part has its default size. Only the filters and
//!    indexes of the engine keep growing, because they follow the data.
//! 2. No part shrinks when the limit grows.
//! 3. Caches, memtables and indexes together take less than half of the limit. The rest is for the
//!    program itself and for requests in progress.
//! 4. A record of the maximum size fits into every queue.

use mds_storage::engine::EngineOptions;
use mds_storage::store::StoreOptions;
use mds_types::limits::{COMMAND_BYTES_MAX, DATABASE_SCRIPT_BYTES_MAX, ELEMENT_BYTES_MAX};

use crate::coordinator::hints::HINT_BACKLOG_BYTES_MAX;
use crate::net::links::LINK_BACKLOG_BYTES_MAX;

/// The smallest limit that a node starts with. It is decimal, so that both `256M` and `256Mi` pass.
pub const LIMIT_BYTES_MIN: u64 = 256_000_000;

const MIB: usize = 1024 * 1024;

/// The approximate memory of one key whose expiry event is scheduled.
const EXPIRY_KEY_BYTES: usize = 200;

/// The upper bounds that follow from a memory limit. Sizes are in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Budget {
    /// The limit of the whole process.
    pub limit: Option<u64>,

    /// One memtable with its index. There are up to three.
    pub memtable: usize,
    /// The block cache of the storage engine.
    pub engine_cache: usize,
    /// The Bloom filters and block indexes that the storage engine keeps in memory.
    pub engine_pinned: usize,
    /// The record cache, without [spare memory](super::CacheShares): `cache_bytes_max`.
    pub record_cache: usize,
    /// The cache of pages of long collections, without spare memory.
    pub page_cache: usize,
    /// The decoded inner nodes of hot long collections.
    pub decoded_trees: usize,
    /// Each of the two generations of recent Paxos results.
    pub recent_results: usize,
    /// The large values whose digests are kept for quorum reads. Most are in a cache anyway.
    pub digested: usize,
    /// The Merkle leaves of the epoch index.
    pub epoch_index: usize,
    /// Each of the two indexes of garbage collection.
    pub gc_index: usize,
    /// The candidates for eviction, of all databases with a size limit.
    pub eviction_pool: usize,
    /// The times at which the keys of these databases were read.
    pub eviction_reads: usize,
    /// The number of keys whose `expired` event is scheduled.
    pub expiry_keys: usize,
    /// The table of the keys that clients cache.
    pub tracking: usize,

    /// The values of requests in progress: `pending_bytes_max`.
    pub pending: usize,
    /// One command in a database.
    pub command: usize,
    /// One element of a collection in a database.
    pub element: usize,
    /// Large writes that have been sent to the replicas.
    pub large_writes: usize,
    /// Unsent data on one connection to another node.
    pub link: usize,
    /// The batches of all databases that are kept for lagging replicas, or until this replica has
    /// caught up. They are dropped when memory gets short.
    pub batch_backlog: usize,
    /// Records that wait for the store thread.
    pub store_queue: usize,
    /// Hints that wait for the store thread.
    pub hint_queue: usize,
    /// Records that a thread has read from disk for the data thread.
    pub disk_reads: usize,
    /// The number of point reads in flight. Each has a thread.
    pub reads_in_flight: usize,
    /// The records that one run of a sequencer has read ahead.
    pub read_ahead: usize,
    /// The pages that copies have requested and not yet merged.
    pub copy_window: usize,
    /// Each of the two runs that copies collect for direct ingestion.
    pub copy_run: usize,
    /// The records in one group of Paxos promises.
    pub promised: usize,
    /// The records that all Redis commands in progress have collected for their replies.
    pub collected: usize,
    /// The expected replies of one connection's commands in progress.
    pub pipeline: usize,
    /// Replies that Redis clients have not read: `resp_untaken_bytes_max`.
    pub unread_replies: usize,
    /// HTTP request bodies.
    pub http_bodies: usize,
    /// The number of HTTP connections: `http_connections_max`.
    pub http_connections: usize,
    /// One script.
    pub script: usize,
    /// The number of long scripts that run at a time.
    pub script_threads: usize,
}

/// The memory for the engine's filters and indexes, of a process that may use so much. Above 2 GiB
/// most other caches have their full size, which leaves a larger share.
pub fn pinned_bytes_of(memory_bytes: u64) -> u64 {
    (memory_bytes / 18).max(memory_bytes.saturating_sub(2 << 30) / 4)
}

impl Budget {
    /// The budget of a process with this limit.
    pub fn new(limit: Option<u64>) -> Budget {
        // One part in `divisor` of the limit, and at most the default.
        let share = |divisor: usize, default: usize| {
            let part = limit.and_then(|limit| usize::try_from(limit / divisor as u64).ok());
            part.map_or(default, |part| part.min(default))
        };
        let store = StoreOptions::default();
        let long_collections = share(16, 112 * MIB);
        let decoded_trees = long_collections / 7;
        Budget {
            limit,
            memtable: share(24, usize::MAX),
            engine_cache: share(48, EngineOptions::default().cache_bytes as usize),
            engine_pinned: limit.map_or(EngineOptions::default().pinned_bytes, pinned_bytes_of)
                as usize,
            // A 32nd, together with the cache of large records.
            record_cache: share(43, store.cache_bytes_max),
            page_cache: long_collections - decoded_trees,
            decoded_trees,
            recent_results: share(128, 24 * MIB),
            epoch_index: share(64, store.index_bytes_max),
            gc_index: share(128, 32 * MIB),
            eviction_pool: share(10, 128 * MIB),
            eviction_reads: share(40, 32 * MIB),
            expiry_keys: share(64 * EXPIRY_KEY_BYTES, 256 * 1024),
            tracking: share(64, 16 * MIB),
            pending: share(8, 256 * MIB),
            command: share(8, COMMAND_BYTES_MAX),
            // A sixteenth of what the first 128 MiB leave, which an idle node may use.
            element: share(16, ELEMENT_BYTES_MAX + 8 * MIB).max(16 * MIB) - 8 * MIB,
            large_writes: share(32, 64 * MIB),
            link: share(16, LINK_BACKLOG_BYTES_MAX),
            // 256 MiB of batches, and their entries.
            batch_backlog: share(6, 320 * MIB),
            store_queue: share(8, 128 * MIB),
            hint_queue: share(32, HINT_BACKLOG_BYTES_MAX),
            disk_reads: share(32, usize::MAX),
            reads_in_flight: share(8 * MIB, store.reads_in_flight),
            read_ahead: share(64, 64 * MIB),
            digested: share(64, 64 * MIB),
            copy_window: share(32, 32 * MIB),
            copy_run: share(32, 48 * MIB),
            promised: share(8, usize::MAX),
            collected: share(4, usize::MAX),
            pipeline: share(32, usize::MAX),
            unread_replies: share(4, 1024 * MIB),
            http_bodies: share(8, 256 * MIB),
            http_connections: share(MIB / 2, 1024),
            script: share(4, DATABASE_SCRIPT_BYTES_MAX),
            script_threads: share(256 * MIB, 4).max(2),
        }
    }
}

impl Default for Budget {
    fn default() -> Budget {
        Budget::new(None)
    }
}

#[cfg(test)]
mod tests {
    use mds_types::limits::RECORD_BYTES_MAX;

    use super::*;

    /// Everything that stays full while the node is idle.
    fn resident(budget: &Budget) -> usize {
        (StoreOptions::default().frozen_tables_max + 1) * budget.memtable
            + budget.engine_cache
            + budget.engine_pinned
            + budget.record_cache
            + mds_storage::large_cache_bytes(budget.record_cache)
            + budget.page_cache
            + budget.decoded_trees
            + 2 * budget.recent_results
            + budget.epoch_index
            + 2 * budget.gc_index
            + budget.eviction_pool
            + budget.eviction_reads
            + budget.expiry_keys * EXPIRY_KEY_BYTES
            + budget.tracking
    }

    #[test]
    fn caches_leave_half_of_any_limit_and_the_largest_value_fits() {
        for limit in (0..40).map(|step| LIMIT_BYTES_MIN * (4 + step * step) / 4) {
            let budget = Budget::new(Some(limit));
            assert!((resident(&budget) as u64) < limit / 2, "{budget:?}");
            // The other queues take one record of any size when they are empty.
            let Budget {
                pending,
                collected,
                unread_replies,
                http_bodies,
                ..
            } = budget;
            let smallest = pending.min(collected).min(unread_replies).min(http_bodies);
            assert!(smallest > RECORD_BYTES_MAX, "{budget:?}");
        }
    }

    #[test]
    fn a_large_limit_changes_no_default() {
        let (large, none) = (Budget::new(Some(8 << 30)), Budget::default());
        // These have no bound without a limit.
        let unbounded = Budget {
            limit: None,
            engine_pinned: none.engine_pinned,
            memtable: usize::MAX,
            disk_reads: usize::MAX,
            promised: usize::MAX,
            collected: usize::MAX,
            pipeline: usize::MAX,
            ..large
        };
        assert_eq!(unbounded, none);
        assert_eq!(large.engine_pinned, 1536 * MIB);
    }
}
