//! Requests, hints, repairs and the scrub: what the core counts.

use mds_node::{CoreStats, LatencyHistogram, Outcomes};
use mds_types::database::DatabaseCount;

use crate::database::{Reading, Sample};

/// All that the core counts.
pub(super) fn core_samples(core: &CoreStats, databases: DatabaseCount) -> Vec<Sample> {
    let operations = [
        ("get", &core.gets),
        ("put", &core.puts),
        ("delete", &core.deletes),
        ("update", &core.updates),
        ("scan", &core.scans),
    ];
    let mut samples = Vec::new();
    for (operation, outcomes) in operations {
        samples.extend(outcome_samples(operation, outcomes));
    }
    for (operation, outcomes) in operations {
        samples.push(latency_sample(operation, &outcomes.latency));
    }
    samples.extend(samples! {
        gauge "pending_requests" = core.pending, "Requests that this node is coordinating now.";
        counter "votes" = core.votes, "Paxos rounds that this node ran as the proposer.";
        gauge "promise_room_used_percent" = core.promise_room_used_percent,
            "How much of this replica's room for Paxos promises is used.";
        gauge "store_damaged" = u64::from(core.is_store_damaged),
            "1 if the store has met damage that is not repaired yet.";
        gauge "sequencer_databases" = core.sequenced_databases,
            "Databases whose sequencer is this node.";
        gauge "sequencer_gaps" = core.sequencer_gaps,
            "Databases of which this replica has missed batches that are not verified yet.";
        gauge "sequencer_lagging" = core.sequencer_lagging,
            "Databases in which this replica is merging missed batches in order.";
        fraction "sequencer_lag_seconds" = core.sequencer_lag_ms as f64 / 1e3,
            "The longest time by which such a database is behind its sequencer.";
        gauge "sequencer_backlog_bytes" = core.sequencer_backlog_bytes,
            "Memory of the batches that this node keeps for lagging replicas.";
        counter "sequencer_takeovers" = core.sequencer_takeovers,
            "Times that this node became the sequencer of a database.";
        counter "sequencer_batches" = core.sequencer_batches,
            "Batches that this node committed as a sequencer.";
        counter "sequencer_fetches" = core.sequencer_fetches,
            "Rounds in which a sequencer with a gap read keys from a majority.";
        counter "sequencer_count_corrections" = core.sequencer_count_corrections,
            "Times that a sequencer counted its keys, and corrected the number for DBSIZE.";
        counter "evicted_keys" = core.evicted_keys,
            "Keys evicted from databases that have a size limit.";
        counter "gc_expired_keys" = core.gc_expired_keys, "Expired keys deleted by this node.";
        counter "gc_expired_fields" = core.gc_expired_fields,
            "Expired hash fields deleted by this node.";
        counter "gc_pages" = core.gc_pages, "Orphaned pages deleted by this node.";
        counter "gc_scanned_records" = core.gc_scanned_records, "Records read to find garbage.";
        counter "gc_delayed_replies" = core.gc_delayed_replies,
            "Replies to writes that were delayed because garbage collection was behind.";
        gauge "bounded_bytes" = core.bounded_bytes,
            "Bytes in the databases whose size limit this node enforces.";
        counter "replica_writes" = core.replica_puts, "Records stored on behalf of coordinators.";
        counter "replica_reads" = core.replica_gets, "Reads answered on behalf of coordinators.";
        counter "replica_refusals" = core.replica_refusals,
            "Requests that this node refused as a replica.";
        counter "hedged_reads" = core.hedges,
            "Hedged reads: reads that asked an additional replica.";
        counter "read_disagreements" = core.disagreements, "Reads whose replicas disagreed.";
        counter "read_repairs" = core.repairs, "Records sent to stale replicas by read repair.";
        counter "hints_stored" = core.hints_stored, "Hints stored for unreachable replicas.";
        counter "hints_dropped" = core.hints_dropped, "Hints dropped for lack of space.";
        counter "hints_obsolete" = core.hints_obsolete,
            "Hints dropped because their replica left the ring or had closed their epoch.";
        counter "hints_delivered" = core.hints_delivered,
            "Hints delivered to their replica by hinted handoff.";
        gauge "hints_pending" = core.hints_pending, "Hints on disk that are waiting for delivery.";
        fraction "hints_oldest_timestamp_seconds" = core.hints_oldest_ms as f64 / 1e3,
            "The time of the oldest write that waits as a hint. It is 0 if there is none.";
        counter "scrub_passes" = core.scrub.passes,
            "Scrub passes that read all local data to compare it with the other replicas.";
        counter "scrub_incomplete_passes" = core.scrub.incomplete_passes,
            "Scrub passes in which some data could not be compared with all other replicas.";
        counter "scrub_rows" = core.scrub.looked_at, "Records and index rows read by the scrub.";
        counter "scrub_bytes" = core.scrub.bytes, "Bytes sent and received by the scrub.";
        counter "scrub_restored" = core.scrub.restored + core.scrub.rebuilt,
            "Lost records that the scrub restored from other replicas.";
        counter "scrub_hashes_rebuilt" = core.scrub.hashes_rebuilt,
            "Merkle trees that the scrub rebuilt because they did not match their index rows.";
        counter "scrub_unresolved" =
            core.scrub.damaged + core.scrub.unfound + core.scrub.unmatched + core.scrub.undecided,
            "Scrub findings that need an operator: damaged data, records that no other replica \
             has, or differences without a majority.";
        counter "scrub_undecided" = core.scrub.undecided,
            "Unresolved scrub findings in which replicas differ and no majority agrees.";
        counter "clock_skew_refusals" = core.clock_skew_refusals,
            "Timestamps refused as too far in the future, which indicates a wrong clock.";
        fraction "clock_ahead_seconds" = core.clock_ahead_us as f64 / 1e6,
            "Offset of this machine's clock from the median of the members' clocks; negative if it \
             is behind.";
        counter "peer_replies_dropped" = core.replies_dropped,
            "Replies to peers that were dropped because the connection was closed or full.";
        gauge "store_backlog" = core.store_backlog,
            "Writes queued for the store and not yet completed.";
    });
    samples.extend(databases.all().map(|database| {
        let help = "1 if this node is the sequencer of the database.";
        let leads = core.sequenced.contains(database);
        Sample::gauge("sequencer_leads", help, leads.into()).with("database", database.to_string())
    }));
    samples.extend(databases.all().map(|database| {
        let help = "1 if this node cannot go on building a search index of the database.";
        let is_stalled = core.stalled_builds.contains(database);
        Sample::gauge("index_build_stalled", help, is_stalled.into())
            .with("database", database.to_string())
    }));
    if let Some(disk) = core.disk {
        samples.extend(samples! {
            gauge "disk_free_bytes" = disk.free_bytes, "Free space on the data directory's disk.";
            gauge "disk_total_bytes" = disk.total_bytes, "Size of the data directory's disk.";
            gauge "disk_reserve_bytes" = disk.reserve_bytes,
                "Free space that is reserved for deletes.";
            gauge "disk_low" = disk.is_low().into(),
                "1 while free disk space is below the reserve.";
        });
    }
    samples
}

fn outcome_samples(operation: &'static str, outcomes: &Outcomes) -> Vec<Sample> {
    let counts = [
        ("ok", outcomes.ok),
        ("refused", outcomes.refused),
        ("unavailable", outcomes.unavailable),
        ("overloaded", outcomes.overloaded),
        ("not_ready", outcomes.not_ready),
        ("uncertain", outcomes.uncertain),
    ];
    let samples = counts.map(|(outcome, count)| {
        let help = "Requests coordinated by this node, by operation and outcome.";
        let sample = Sample::counter("requests", help, count);
        sample.with("operation", operation).with("outcome", outcome)
    });
    samples.into()
}

fn latency_sample(operation: &'static str, latency: &LatencyHistogram) -> Sample {
    let seconds = |us: u64| us as f64 / 1e6;
    let buckets = latency.buckets.iter().enumerate().map(|(index, &count)| {
        let bound = LatencyHistogram::bound_us(index).map_or(f64::INFINITY, seconds);
        (bound, count)
    });
    Sample {
        name: "request_duration_seconds",
        help: "Latency of successful requests.",
        labels: vec![("operation", operation.to_owned())],
        reading: Reading::Histogram {
            buckets: buckets.collect(),
            sum: seconds(latency.sum_us),
        },
    }
}
