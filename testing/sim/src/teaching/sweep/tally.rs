//! What is counted in a run or in a window of it, and the metrics that follow from that.

use mds_sweep::Measured;
use mds_sweep::metrics::{self, Share, ratio};

use crate::world::meter::Load;

/// The reads or the writes of a period.
#[derive(Default)]
pub(super) struct Requests {
    /// Of those that succeeded.
    pub(super) latencies_ns: Vec<u64>,
    pub(super) failed: usize,
}

impl Requests {
    fn count(&self) -> usize {
        self.latencies_ns.len() + self.failed
    }

    fn percent_successful(&self) -> Option<f64> {
        ratio(100 * self.latencies_ns.len(), self.count())
    }

    fn percentile_ms(&self, percent: usize) -> Option<f64> {
        metrics::percentile(&self.latencies_ns, percent).map(|ns| ns as f64 / 1e6)
    }
}

/// The counts of one period. A request belongs to the period in which it begins.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) reads: Requests,
    pub(super) writes: Requests,
    /// Among the successful reads.
    pub(super) stale: Share,
    /// Among the acknowledged writes whose key has had a successful final read.
    pub(super) lost: Share,
    pub(super) hedges: usize,
    pub(super) repair_bytes: Option<u64>,
    /// None: the model has no nodes.
    pub(super) load: Option<Load>,
    /// None: they stop the run.
    pub(super) violations: Option<usize>,
}

impl Tally {
    pub(super) fn measured(&self) -> Measured {
        metrics::measure(metrics::OF_CODE, |name| self.value(name))
    }

    fn value(&self, metric: &str) -> Option<f64> {
        let requests = self.reads.count() + self.writes.count();
        let load = self.load.as_ref();
        match metric {
            "read_p50" => self.reads.percentile_ms(50),
            "read_p99" => self.reads.percentile_ms(99),
            "write_p50" => self.writes.percentile_ms(50),
            "write_p99" => self.writes.percentile_ms(99),
            "stale" => self.stale.percent(),
            "reads_ok" => self.reads.percent_successful(),
            "writes_ok" => self.writes.percent_successful(),
            "fresh" => Some(100.0 - self.stale.percent()?),
            "hedges" => ratio(100 * self.hedges, self.reads.count()),
            "repair" => self.repair_bytes.map(|bytes| bytes as f64),
            "lost" => self.lost.percent(),
            "messages" => ratio(load?.messages_to.iter().sum(), requests),
            "bytes" => ratio(load?.bytes, requests),
            "balance" => metrics::balance(&load?.messages_to),
            "violations" => self.violations.map(|count| count as f64),
            _ => unreachable!("the metric {metric} is not computed"),
        }
    }
}
