//! Merges, the log, tables and the engine: what the store counts.

use mds_disk::sync_times;
use mds_storage::store::StoreStats;

use crate::database::{Reading, Sample};

/// All that the store counts.
pub(super) fn store_samples(store: &StoreStats) -> Vec<Sample> {
    let merges = [
        ("applied", store.applied),
        ("superseded", store.superseded),
        ("same", store.same),
        ("epoch_closed", store.epoch_closed),
        ("settled", store.settled),
        ("not_here", store.not_here),
        ("promised", store.promised),
    ];
    let merges = merges.map(|(result, count)| {
        Sample::counter("store_merges", "Records merged, by result.", count).with("result", result)
    });
    let mut samples = Vec::from(merges);
    samples.extend(samples! {
        counter "store_rows_alone" = store.rows_alone,
            "Superseded versions that were recorded only as a row in the epoch index.";
        counter "store_unreadable" = store.unreadable,
            "Reads of stored records that failed in a write, a Paxos prepare or garbage \
             collection.";
        counter "store_collected" = store.collected,
            "Records removed by garbage collection: tombstones of verified epochs, and expired \
             values.";
        counter "store_cache_hits" = store.cache_hits,
            "Point lookups that missed the memtables and hit the record cache.";
        counter "store_engine_gets" = store.engine_gets,
            "Point lookups that went to the storage engine.";
        gauge "store_cache_bytes" = store.cache_bytes,
            "Approximate size of the record cache in bytes.";
        gauge "store_index_bytes" = store.index_bytes,
            "Approximate size of the Merkle bucket hashes in memory, in bytes.";
        counter "store_log_bytes" = store.log_bytes, "Bytes appended to the WAL.";
        counter "store_log_syncs" = store.syncs, "Syncs of the WAL.";
        counter "store_flushes" = store.flushes, "WAL segments flushed to the storage engine.";
        counter "store_epochs_dropped" = store.epochs_dropped,
            "Epochs whose index was dropped before verification, because it was too large or \
             damaged.";
        gauge "store_table_records" = store.table_records,
            "Records in memtables, not yet flushed to the storage engine.";
        gauge "store_table_bytes" = store.table_bytes, "Bytes of records in memtables.";
        gauge "store_frozen_tables" = store.frozen_tables, "Memtables waiting to be flushed.";
        gauge "store_run_files" = store.run_files, "Files of the epoch index.";
        gauge "store_run_bytes" = store.run_bytes, "Bytes of the epoch index.";
        gauge "store_engine_bytes" = store.engine_bytes,
            "Approximate size of the storage engine on disk, in bytes.";
        gauge "store_garbage_bytes" = store.backlog.garbage_bytes,
            "Estimated bytes of overwritten and deleted values in the storage engine's files.";
        gauge "store_compaction_debt_bytes" = store.backlog.debt_bytes,
            "Bytes that compaction has to merge or move before it can rest.";
        gauge "store_snapshot_bytes" = store.backlog.snapshot_bytes,
            "Estimated bytes of overwritten and deleted values that stay on disk for a snapshot.";
        gauge "store_unconverted_bytes" = store.backlog.unconverted_bytes,
            "Bytes of files in an older format that are still to be converted.";
        gauge "store_compaction_stalled" = store.backlog.is_stalled.into(),
            "1 if compaction cannot go on, for lack of space or because of a damaged file.";
        gauge "store_poisoned" = store.poisoned.into(), "1 if the store stopped after a failure.";
        gauge "store_damaged_partitions" = store.damaged_partitions,
            "Partitions in which the storage engine has met damage that is not repaired yet.";
    });
    samples.push(Sample {
        name: "disk_sync_duration_seconds",
        help: "Duration of the syncs of the WAL and other files, except the storage engine's.",
        labels: Vec::new(),
        reading: Reading::Histogram {
            buckets: sync_times::buckets(),
            sum: sync_times::sum_seconds(),
        },
    });
    samples
}
