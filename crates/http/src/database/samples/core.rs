//! Requests, hints, repairs and the scrub: what the core counts.

use mds_node::core::{CoreStats, LatencyHistogram, Outcomes};

use crate::database::{Reading, Sample};

/// All that the core counts.
pub(super) fn core_samples(core: &CoreStats) -> Vec<Sample> {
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
        gauge "pending_requests" = core.pending, "Requests being coordinated now.";
        counter "votes" = core.votes, "Votes held on keys.";
        counter "evicted_keys" = core.evicted_keys, "Keys evicted from databases with a bound.";
        counter "gc_expired_keys" = core.gc_expired_keys, "Expired keys deleted by this node.";
        counter "gc_pages" = core.gc_pages, "Orphaned pages deleted by this node.";
        counter "gc_scanned_records" = core.gc_scanned_records, "Records read to find garbage.";
        counter "gc_delayed_replies" = core.gc_delayed_replies,
            "Replies to writes that were delayed because garbage collection was behind.";
        gauge "bounded_bytes" = core.bounded_bytes, "In databases whose bound this node keeps.";
        counter "replica_writes" = core.replica_puts, "Records stored on behalf of coordinators.";
        counter "replica_reads" = core.replica_gets, "Reads answered on behalf of coordinators.";
        counter "replica_refusals" = core.replica_refusals, "Requests refused as a replica.";
        counter "hedged_reads" = core.hedges, "Reads that asked one replica more.";
        counter "read_disagreements" = core.disagreements, "Reads whose replicas disagreed.";
        counter "read_repairs" = core.repairs, "Records sent to replicas that were behind.";
        counter "hints_stored" = core.hints_stored, "Writes kept for unreachable replicas.";
        counter "hints_dropped" = core.hints_dropped, "Hints there was no room for.";
        counter "hints_obsolete" = core.hints_obsolete, "Hints whose replica has left the ring.";
        counter "hints_delivered" = core.hints_delivered, "Hints acknowledged by their replica.";
        gauge "hints_pending" = core.hints_pending, "Hints waiting on disk now.";
        counter "scrub_passes" = core.scrub.passes,
            "Times that all data here was read, to compare it with the other replicas.";
        counter "scrub_incomplete_passes" = core.scrub.incomplete_passes,
            "Passes in which some data could not be compared with all other replicas.";
        counter "scrub_rows" = core.scrub.looked_at, "Records and index rows read for that.";
        counter "scrub_bytes" = core.scrub.bytes, "Bytes sent and received for it.";
        counter "scrub_restored" = core.scrub.restored + core.scrub.rebuilt,
            "Lost records brought back from other replicas.";
        counter "scrub_hashes_rebuilt" = core.scrub.hashes_rebuilt,
            "Epochs of partitions whose hashes were not those of their rows.";
        counter "scrub_unresolved" =
            core.scrub.damaged + core.scrub.unfound + core.scrub.unmatched + core.scrub.undecided,
            "Findings that need a person: damaged bytes, records that nobody else has, or no \
            majority.";
        counter "scrub_undecided" = core.scrub.undecided,
            "Unresolved findings that are differences without a majority.";
        counter "clock_skew_refusals" = core.clock_skew_refusals,
            "Stamps refused as too far in the future: some clock is wrong.";
        fraction "clock_ahead_seconds" = core.clock_ahead_us as f64 / 1e6,
            "By how much this machine's clock is ahead of the members' median; negative if \
            behind.";
        counter "peer_replies_dropped" = core.replies_dropped, "Replies without a way back.";
        gauge "store_backlog" = core.store_backlog, "Merges handed to the store and not done yet.";
    });
    if let Some(disk) = core.disk {
        samples.extend(samples! {
            gauge "disk_free_bytes" = disk.free_bytes, "Free space on the data directory's disk.";
            gauge "disk_total_bytes" = disk.total_bytes, "Size of the data directory's disk.";
            gauge "disk_reserve_bytes" = disk.reserve_bytes, "Free space that is kept for deletes.";
            gauge "disk_low" = disk.is_low().into(), "1 while the disk is below its reserve.";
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
        let help = "Requests coordinated, by how they ended.";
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
        help: "From request to answer, successes only.",
        labels: vec![("operation", operation.to_owned())],
        reading: Reading::Histogram {
            buckets: buckets.collect(),
            sum: seconds(latency.sum_us),
        },
    }
}
