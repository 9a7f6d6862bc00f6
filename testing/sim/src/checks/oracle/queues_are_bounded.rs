//! **What waits in a node is bounded: operations, bytes of writes, merges for the store, hints for
//! it, and bytes for each peer, whoever is slow or away.**
//!
//! Each queue has a limit with a name in the core. Simulated nodes have small limits for operations
//! and bytes of writes, so that these are reached and refusals happen; the others are the real
//! ones.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use mds_commands::Sizes;
use mds_node::memory::{Budget, Memory};
use mds_node::{
    CoreConfig, CoreStats, GcConfig, HINT_BACKLOG_BYTES_MAX, LINK_BACKLOG_BYTES_MAX, LayerConfig,
    STORE_BACKLOG_MAX,
};
use mds_storage::store::{Ledger, PartitionState};
use mds_types::database::BASE_DATABASES;
use mds_types::limits::KEY_BYTES_MAX;

use super::Broken;

const INVARIANT: &str = "queues stay within their limits";

/// Requests that a simulated node takes at a time.
pub(crate) const PENDING_MAX: usize = 32;

/// Bytes of writes that a simulated node takes at a time.
pub(crate) const PENDING_BYTES_MAX: usize = 192 * 1024;

/// Nodes of the simulator scrub all they hold this often, milliseconds.
const SCRUB_INTERVAL_MS: u64 = 1_500;

/// Deliveries of hints come on top of what clients asked: one for each other node, at most.
const DELIVERIES_MAX: u64 = 8;

/// The copy of a partition requests so many pages ahead, at most.
const COPY_REQUESTS_MAX: u64 = 128;

/// What a record has besides its key and value, bytes; and some to spare.
const RECORD_HEADER_BYTES: usize = 64;

/// The backlog of batches in the runs that have a small one.
const SMALL_BACKLOG_BYTES: usize = 1_024;

/// Lists are cut as soon as they have some elements: so votes are on their pages too. Sorted trees
/// write through from about twice that size.
const SIZES: Sizes = Sizes {
    whole_bytes_max: 300,
    page_bytes_max: 300,
    late_bytes_max: 200,
    buffered_tree_bytes_max: 60,
};

/// The limits of simulated nodes.
pub(crate) fn limits(scrubs: bool, me: mds_types::NodeId) -> (CoreConfig, LayerConfig) {
    let core = CoreConfig {
        pending_max: PENDING_MAX,
        pending_bytes_max: PENDING_BYTES_MAX,
        scrub_interval_ms: if scrubs { SCRUB_INTERVAL_MS } else { 0 },
        ..CoreConfig::default()
    };
    let layers = LayerConfig {
        collections: SIZES,
        run_ahead_commands: 1,
        // Garbage collection races with clients. On some nodes its index overflows.
        gc: GcConfig {
            delay_ms: 50,
            retry_ms: 500,
            scan_interval_ms: 10_000,
            rounds_max: 4,
            index_bytes_max: if me.0.is_multiple_of(2) {
                1_000
            } else {
                1 << 20
            },
            ..GcConfig::default()
        },
        ..LayerConfig::default()
    };
    (core, layers)
}

/// Memory without a limit, whose backlog holds one or two batches.
pub(crate) fn with_small_backlog() -> Memory {
    let budget = Budget {
        batch_backlog: SMALL_BACKLOG_BYTES,
        ..Budget::default()
    };
    Memory::new(budget, Arc::new(AtomicU64::new(0)))
}

/// Looks at what waits in a node.
pub(crate) fn check(node: usize, stats: &CoreStats, ledger: Option<&Ledger>) -> Option<Broken> {
    let pending_max = PENDING_MAX as u64 + DELIVERIES_MAX;
    // A write is admitted by its value; what is kept of it is a little longer.
    let pending_bytes_max = PENDING_BYTES_MAX + KEY_BYTES_MAX + RECORD_HEADER_BYTES;
    // A reply that is short passes a full link until it is twice as full.
    let link_bytes_max = 2 * LINK_BACKLOG_BYTES_MAX as u64;
    // A replica may also be asking for one empty batch of each database.
    let operations_max = pending_max + u64::from(BASE_DATABASES);
    let partitions = ledger.into_iter().flat_map(Ledger::partitions);
    let copies =
        partitions.filter(|(_, entry)| matches!(entry.state, PartitionState::Streaming { .. }));
    let repairs_max = pending_max + copies.count() as u64 * COPY_REQUESTS_MAX;
    let gauges = [
        ("operations", stats.pending, operations_max),
        ("repair requests", stats.pending_repairs, repairs_max),
        (
            "bytes of writes",
            stats.pending_bytes,
            pending_bytes_max as u64,
        ),
        (
            "merges for the store",
            stats.store_backlog,
            STORE_BACKLOG_MAX as u64,
        ),
        (
            "bytes of hints",
            stats.hint_backlog_bytes,
            HINT_BACKLOG_BYTES_MAX as u64,
        ),
        ("bytes for a peer", stats.link_backlog_bytes, link_bytes_max),
    ];
    let (what, is, most) = gauges.into_iter().find(|(_, is, most)| is > most)?;
    let detail = format!("node {} queues {is} {what}; the limit is {most}", node + 1);
    Some((INVARIANT, detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_beyond_its_limit_is_seen() {
        let mut stats = CoreStats::default();
        assert_eq!(check(0, &stats, None), None);
        stats.pending = PENDING_MAX as u64;
        assert_eq!(check(0, &stats, None), None);
        stats.pending = 2 * PENDING_MAX as u64;
        let (_, detail) = check(0, &stats, None).unwrap();
        assert_eq!(detail, "node 1 queues 64 operations; the limit is 56");
        stats.pending = 0;
        stats.link_backlog_bytes = u64::MAX;
        assert!(check(0, &stats, None).is_some());
    }
}
