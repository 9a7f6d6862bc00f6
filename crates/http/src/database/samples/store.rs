//! Merges, the log, tables and the engine: what the store counts.

use mds_storage::store::StoreStats;

use crate::database::Sample;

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
        Sample::counter("store_merges", "Records merged, by what came of it.", count)
            .with("result", result)
    });
    let mut samples = Vec::from(merges);
    samples.extend(samples! {
        counter "store_rows_alone" = store.rows_alone,
            "Superseded versions that left their row in the epoch index.";
        counter "store_unreadable" = store.unreadable,
            "Reads of stored records that failed in a write, a Paxos prepare or a collection.";
        counter "store_collected" = store.collected,
            "Dead records that were collected: tombstones of settled epochs, and expired values.";
        counter "store_cache_hits" = store.cache_hits,
            "Lookups of single keys that were in no table, and in the cache of what the engine \
            holds.";
        counter "store_engine_gets" = store.engine_gets,
            "Lookups of single keys that asked the engine.";
        gauge "store_cache_bytes" = store.cache_bytes,
            "Bytes of the engine's records in memory, roughly.";
        gauge "store_index_bytes" = store.index_bytes, "Bytes of bucket hashes in memory, roughly.";
        counter "store_log_bytes" = store.log_bytes, "Bytes appended to the log.";
        counter "store_log_syncs" = store.syncs, "Syncs of the log.";
        counter "store_flushes" = store.flushes, "Segments flushed to the engine.";
        counter "store_epochs_dropped" = store.epochs_dropped,
            "Epochs whose index was dropped unverified, because it was too large or damaged.";
        gauge "store_table_records" = store.table_records, "Records not yet in the engine.";
        gauge "store_table_bytes" = store.table_bytes, "Bytes of records not yet in the engine.";
        gauge "store_frozen_tables" = store.frozen_tables, "Tables waiting to be flushed.";
        gauge "store_run_files" = store.run_files, "Files of the epoch index.";
        gauge "store_run_bytes" = store.run_bytes, "Bytes of the epoch index.";
        gauge "store_engine_bytes" = store.engine_bytes, "Bytes of the engine on disk, roughly.";
        gauge "store_poisoned" = store.poisoned.into(), "1 if the store stopped after a failure.";
    });
    samples
}
