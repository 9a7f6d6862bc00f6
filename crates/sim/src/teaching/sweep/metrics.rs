//! What a run measures, and how the runs of several seeds become an estimate.

/// A quantity that is measured in each run.
#[derive(Debug)]
pub struct Metric {
    /// Its name in files and on the command line.
    pub name: &'static str,
    /// What it is, for a chart.
    pub label: &'static str,
    /// `ms`, `%` or `bytes`.
    pub unit: &'static str,
}

const fn metric(name: &'static str, label: &'static str, unit: &'static str) -> Metric {
    Metric { name, label, unit }
}

/// All metrics.
pub const METRICS: [Metric; 10] = [
    metric("read_p50", "Read latency, median", "ms"),
    metric("read_p99", "Read latency, p99", "ms"),
    metric("write_p50", "Write latency, median", "ms"),
    metric("write_p99", "Write latency, p99", "ms"),
    metric("stale", "Stale reads", "%"),
    metric("reads_ok", "Successful reads", "%"),
    metric("writes_ok", "Successful writes", "%"),
    metric("fresh", "Fresh reads", "%"),
    metric("hedges", "Extra requests per read", "%"),
    metric("repair", "Anti-entropy traffic", "bytes"),
];

/// The result of a run, in the order of [`METRICS`]. None: there was nothing to measure.
pub type Measured = [Option<f64>; METRICS.len()];

/// A mean over seeds.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Estimate {
    /// The mean.
    pub mean: f64,
    /// Its 95 % confidence interval, by Student's t-distribution. One seed gives none.
    pub interval: Option<(f64, f64)>,
}

impl std::fmt::Display for Estimate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let decimals = usize::from(self.mean < 1_000.0) + usize::from(self.mean < 10.0);
        write!(f, "{:.decimals$}", self.mean)?;
        self.interval.map_or(Ok(()), |(low, high)| {
            let error = (high - self.mean).max(self.mean - low);
            write!(f, " ± {error:.decimals$}")
        })
    }
}

impl Metric {
    pub(super) fn estimate(&self, values: &[f64]) -> Option<Estimate> {
        let count = values.len() as f64;
        let mean = values.iter().sum::<f64>() / count;
        let interval = (values.len() > 1).then(|| {
            let squares: f64 = values.iter().map(|value| (value - mean).powi(2)).sum();
            let error = t_975(values.len() - 1) * (squares / (count - 1.0) / count).sqrt();
            let most = if self.is_share() { 100.0 } else { f64::MAX };
            ((mean - error).max(0.0), (mean + error).min(most))
        });
        (!values.is_empty()).then_some(Estimate { mean, interval })
    }

    /// Whether it cannot exceed 100. A read may be hedged more than once.
    pub(super) fn is_share(&self) -> bool {
        self.unit == "%" && self.name != "hedges"
    }
}

/// The 97.5th percentile of the t-distribution. Beyond the table, its Cornish-Fisher expansion.
fn t_975(degrees: usize) -> f64 {
    let inverse = 1.0 / degrees as f64;
    let expansion = 1.96 + inverse * (2.372 + inverse * (2.823 + inverse * 2.556));
    let table = [12.706, 4.303, 3.182, 2.776];
    table.get(degrees - 1).copied().unwrap_or(expansion)
}

/// The reads or the writes of a run.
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

    /// The nearest-rank percentile of sorted latencies.
    fn percentile_ms(&self, percent: usize) -> Option<f64> {
        let rank = (self.latencies_ns.len() * percent).div_ceil(100);
        Some(self.latencies_ns[rank.checked_sub(1)?] as f64 / 1e6)
    }
}

/// What is counted during a run.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) reads: Requests,
    pub(super) writes: Requests,
    /// Successful reads that missed a write which was acknowledged before they began.
    pub(super) stale: usize,
    pub(super) hedges: usize,
    pub(super) repair_bytes: Option<u64>,
}

impl Tally {
    pub(super) fn measured(mut self) -> Measured {
        self.reads.latencies_ns.sort_unstable();
        self.writes.latencies_ns.sort_unstable();
        let (reads, writes) = (&self.reads, &self.writes);
        let share = |part: usize, all: usize| (all > 0).then(|| 100.0 * part as f64 / all as f64);
        let answered = reads.latencies_ns.len();
        let measured = [
            reads.percentile_ms(50),
            reads.percentile_ms(99),
            writes.percentile_ms(50),
            writes.percentile_ms(99),
            share(self.stale, answered),
            share(answered, reads.count()),
            share(writes.latencies_ns.len(), writes.count()),
            share(answered - self.stale, answered),
            share(self.hedges, reads.count()),
            self.repair_bytes.map(|bytes| bytes as f64),
        ];
        measured.map(|value| value.map(|it| (it * 1e3).round() / 1e3))
    }
}
