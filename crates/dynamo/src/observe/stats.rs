//! What the core counts. Plain numbers, owned by the core and copied out whole: nothing on the data
//! path takes a lock or an atomic to count.

use mds_storage::space::DiskSpace;
use mds_types::database::{DATABASES_MAX, DatabaseSet};

use crate::anti_entropy::ScrubStats;
use crate::api::RequestError;

/// Latency buckets: bucket `i` counts operations of less than `2^i * 16` microseconds; the last
/// also everything slower.
pub const LATENCY_BUCKETS: usize = 20;

/// A histogram of latencies with power-of-two bounds, from 16 us to 8 s.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LatencyHistogram {
    /// Operations per bucket (not cumulative).
    pub buckets: [u64; LATENCY_BUCKETS],
    /// Sum of all latencies, microseconds.
    pub sum_us: u64,
}

impl LatencyHistogram {
    /// Counts an operation.
    pub fn record(&mut self, latency_ns: u64) {
        let latency_us = latency_ns / 1_000;
        let index = (64 - (latency_us / 16).leading_zeros()) as usize;
        self.buckets[index.min(LATENCY_BUCKETS - 1)] += 1;
        self.sum_us += latency_us;
    }

    /// Upper bound of a bucket, microseconds; none for the last.
    pub fn bound_us(index: usize) -> Option<u64> {
        (index + 1 < LATENCY_BUCKETS).then(|| 16 << index)
    }

    /// Operations recorded.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

/// Requests of one kind, by how they ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outcomes {
    /// Succeeded.
    pub ok: u64,
    /// Refused as wrong or too large, or for lack of disk space.
    pub refused: u64,
    /// Too few replicas; nothing done.
    pub unavailable: u64,
    /// Shed by this node or its replicas; nothing done.
    pub overloaded: u64,
    /// This node was not serving.
    pub not_ready: u64,
    /// Ended without certainty: outcome unknown, or a read that timed out.
    pub uncertain: u64,
    /// From request to answer, successes only.
    pub latency: LatencyHistogram,
}

impl Outcomes {
    /// Requests that have ended, in whatever way.
    pub fn total(&self) -> u64 {
        let refused = self.refused + self.unavailable + self.overloaded + self.not_ready;
        self.ok + refused + self.uncertain
    }
}

/// A counter for each database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DatabaseCounters(pub [u64; DATABASES_MAX]);

impl Default for DatabaseCounters {
    fn default() -> DatabaseCounters {
        DatabaseCounters([0; DATABASES_MAX])
    }
}

/// Counters and gauges of the core.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CoreStats {
    /// Get requests.
    pub gets: Outcomes,
    /// Put requests.
    pub puts: Outcomes,
    /// Delete requests.
    pub deletes: Outcomes,
    /// Updates: commands that read before they write.
    pub updates: Outcomes,
    /// Paxos rounds of this node's proposer.
    pub votes: u64,
    /// How much of the acceptor's room for Paxos promises is used.
    pub promise_room_used_percent: u64,
    /// The store has met damage since the node started.
    pub is_store_damaged: bool,
    /// Databases whose sequencer is this node.
    pub sequenced_databases: u64,
    /// The databases whose sequencer is this node.
    pub sequenced: DatabaseSet,
    /// The databases in which this node cannot go on building a search index.
    pub stalled_builds: DatabaseSet,
    /// Databases of which this replica has missed batches that are not verified yet.
    pub sequencer_gaps: u64,
    /// Databases in which this replica is catching up in order.
    pub sequencer_lagging: u64,
    /// The longest time by which one of them is behind its sequencer, milliseconds.
    pub sequencer_lag_ms: u64,
    /// The memory of the batches that it keeps for lagging replicas, itself included.
    pub sequencer_backlog_bytes: u64,
    /// Times that this node has become the sequencer of a database.
    pub sequencer_takeovers: u64,
    /// Batches that it has committed as a sequencer.
    pub sequencer_batches: u64,
    /// Rounds in which it has read keys from a majority, because its own replica had a gap.
    pub sequencer_fetches: u64,
    /// Times that it has counted the keys of a database, and found the number in its batches wrong.
    pub sequencer_count_corrections: u64,
    /// Keys evicted from databases with a bound.
    pub evicted_keys: u64,
    /// For each database, the flushes that this node's clients have asked for.
    pub database_flushes: DatabaseCounters,
    /// The flushes of the Cluster port that this node's clients have asked for.
    pub cluster_port_flushes: u64,
    /// Expired keys that garbage collection has deleted.
    pub gc_expired_keys: u64,
    /// Expired hash fields that garbage collection has deleted.
    pub gc_expired_fields: u64,
    /// Orphaned pages that garbage collection has deleted.
    pub gc_pages: u64,
    /// Records that its scans have read.
    pub gc_scanned_records: u64,
    /// Replies that were delayed because garbage collection was behind.
    pub gc_delayed_replies: u64,
    /// What those databases hold whose bound this node keeps.
    pub bounded_bytes: u64,
    /// Scan and count requests.
    pub scans: Outcomes,
    /// Operations in flight as coordinator.
    pub pending: u64,
    /// Requests of anti-entropy in flight. They do not count towards the limit on operations.
    pub pending_repairs: u64,
    /// Bytes of records among the operations in flight.
    pub pending_bytes: u64,
    /// Records this node was asked to store, as a replica.
    pub replica_puts: u64,
    /// Reads this node answered, as a replica.
    pub replica_gets: u64,
    /// Requests refused, as a replica.
    pub replica_refusals: u64,
    /// Reads that asked a further replica because one was slow.
    pub hedges: u64,
    /// Reads that found replicas to disagree.
    pub disagreements: u64,
    /// Records sent to replicas that were behind.
    pub repairs: u64,
    /// Writes kept for replicas that missed them.
    pub hints_stored: u64,
    /// Hints that no room was left for.
    pub hints_dropped: u64,
    /// Hints whose replica is on no ring any more, or has refused them for good.
    pub hints_obsolete: u64,
    /// Hints that their replica has acknowledged.
    pub hints_delivered: u64,
    /// Hints waiting on disk now.
    pub hints_pending: u64,
    /// The time of the oldest hint that waits, milliseconds since 1970. Zero if there is none.
    pub hints_oldest_ms: u64,
    /// Stamps refused because they lie too far in the future: some node's clock is wrong.
    pub clock_skew_refusals: u64,
    /// By how much this machine's clock is ahead of the members' median, microseconds; negative if
    /// it is behind.
    pub clock_ahead_us: i64,
    /// Replies that found their link gone or full.
    pub replies_dropped: u64,
    /// Merges handed to the store and not answered yet.
    pub store_backlog: u64,
    /// Bytes of hints on their way to the store.
    pub hint_backlog_bytes: u64,
    /// Unsent bytes of the link that has most of them.
    pub link_backlog_bytes: u64,
    /// The space on this node's disk, once it has been measured.
    pub disk: Option<DiskSpace>,
    /// What the slow rebuild has looked at, found and cost.
    pub scrub: ScrubStats,
}

/// The kinds of requests that are counted separately.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are those of the metrics")]
pub enum OpKind {
    Get,
    Put,
    Delete,
    Update,
    Scan,
}

impl CoreStats {
    /// Counts a request that has ended after this time, with this error if any.
    #[inline]
    pub fn count(&mut self, kind: OpKind, latency_ns: u64, error: Option<&RequestError>) {
        use RequestError as E;
        let counts = match kind {
            OpKind::Get => &mut self.gets,
            OpKind::Put => &mut self.puts,
            OpKind::Delete => &mut self.deletes,
            OpKind::Update => &mut self.updates,
            OpKind::Scan => &mut self.scans,
        };
        match error {
            None => {
                counts.ok += 1;
                counts.latency.record(latency_ns);
            }
            Some(E::BadRequest(_) | E::TooLarge { .. } | E::DiskFull | E::OverCap) => {
                counts.refused += 1
            }
            Some(E::Unavailable { .. }) => counts.unavailable += 1,
            Some(E::Overloaded(_) | E::OutOfMemory) => counts.overloaded += 1,
            Some(E::NotReady(_)) => counts.not_ready += 1,
            Some(E::Unknown { .. } | E::Undecided | E::TimedOut { .. }) => counts.uncertain += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_fall_into_their_bucket() {
        let mut histogram = LatencyHistogram::default();
        for (latency_us, bucket) in [
            (0, 0),
            (15, 0),
            (16, 1),
            (31, 1),
            (32, 2),
            (u64::MAX / 2_000, 19),
        ] {
            let before = histogram.buckets[bucket];
            histogram.record(latency_us * 1_000);
            assert_eq!(histogram.buckets[bucket], before + 1, "{latency_us} us");
            if let Some(bound_us) = LatencyHistogram::bound_us(bucket) {
                assert!(latency_us < bound_us);
            }
        }
        assert_eq!(histogram.count(), 6);
    }
}
