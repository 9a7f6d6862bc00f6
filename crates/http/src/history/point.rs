//! The figures of one minute.

use mds_node::{CoreStats, LatencyHistogram, Outcomes};
use mds_runtime::NodeStats;
use serde::{Deserialize, Serialize};

use crate::watch::quantile_us;

/// One minute of one node, or of several. Gauges are read at its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Point {
    /// The start of the minute.
    pub(crate) at_ms: u64,
    pub(crate) requests: u64,
    /// Requests that failed through no fault of their own.
    pub(crate) errors: u64,
    /// None if no request has succeeded.
    pub(crate) p99_us: Option<u64>,
    pub(crate) clients: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) disk_free_bytes: Option<u64>,
}

impl Point {
    pub(super) fn of(at_ms: u64, earlier: &CoreStats, now: &NodeStats) -> Point {
        let growth = |count: &dyn Fn(&Outcomes) -> u64| {
            let sum = |it: &CoreStats| -> u64 {
                [it.gets, it.puts, it.deletes, it.updates]
                    .iter()
                    .map(count)
                    .sum()
            };
            sum(&now.core).saturating_sub(sum(earlier))
        };
        let bucket = |index| {
            let bound = LatencyHistogram::bound_us(index);
            let seconds = bound.map_or(f64::INFINITY, |us| us as f64 / 1e6);
            (seconds, growth(&|it| it.latency.buckets[index]))
        };
        let buckets = Vec::from_iter((0..earlier.gets.latency.buckets.len()).map(bucket));
        let timed = growth(&|it| it.latency.count());
        Point {
            at_ms,
            requests: growth(&Outcomes::total),
            errors: growth(&|it| it.total() - it.ok - it.refused),
            p99_us: (timed > 0).then(|| quantile_us(&buckets, timed, 0.99)),
            clients: now.clients as u64,
            memory_bytes: now.memory.used_bytes,
            disk_free_bytes: now.core.disk.map(|disk| disk.free_bytes),
        }
    }

    /// Adds another node's minute. Latency and free space are those of the worst node.
    pub(crate) fn merge(&mut self, other: &Point) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.p99_us = self.p99_us.max(other.p99_us);
        self.clients = self.clients.saturating_add(other.clients);
        self.memory_bytes = self.memory_bytes.saturating_add(other.memory_bytes);
        self.disk_free_bytes = self
            .disk_free_bytes
            .into_iter()
            .chain(other.disk_free_bytes)
            .min();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_counts_only_its_own_minute() {
        let mut earlier = CoreStats::default();
        earlier.gets.ok = 1;
        earlier.gets.latency.record(900_000_000);
        let mut now = NodeStats {
            core: earlier,
            store: None,
            logins_failed: 0,
            clients: 0,
            memory: Default::default(),
        };
        assert_eq!(Point::of(0, &earlier, &now), Point::default());
        let updates = &mut now.core.updates;
        (updates.ok, updates.refused, updates.uncertain) = (1, 2, 4);
        updates.latency.record(100_000);
        let point = Point::of(0, &earlier, &now);
        assert_eq!(
            (point.requests, point.errors, point.p99_us),
            (7, 4, Some(127))
        );
    }
}
