//! What sweeps measure. The order of each list is that of the columns of its CSV files, so a new
//! metric goes to the end.

use crate::estimate::Estimate;

/// A quantity that is measured in each run.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Metric {
    /// Its name in files and on the command line.
    pub name: &'static str,
    /// What it is, for a chart.
    pub label: &'static str,
    /// `ms`, `%`, `bytes`, or nothing if the label says it.
    pub unit: &'static str,
    /// It cannot exceed this.
    most: f64,
}

/// The value of each metric of a list. None: there was nothing to measure.
pub type Measured = Vec<Option<f64>>;

const fn amount(name: &'static str, label: &'static str, unit: &'static str) -> Metric {
    Metric {
        name,
        label,
        unit,
        most: f64::MAX,
    }
}

const fn share(name: &'static str, label: &'static str) -> Metric {
    Metric {
        most: 100.0,
        ..amount(name, label, "%")
    }
}

const READ_P50: Metric = amount("read_p50", "Read latency, median", "ms");
const READ_P99: Metric = amount("read_p99", "Read latency, p99", "ms");
const WRITE_P50: Metric = amount("write_p50", "Write latency, median", "ms");
const WRITE_P99: Metric = amount("write_p99", "Write latency, p99", "ms");
const STALE: Metric = share("stale", "Stale reads");
const READS_OK: Metric = share("reads_ok", "Successful reads");
const WRITES_OK: Metric = share("writes_ok", "Successful writes");
const FRESH: Metric = share("fresh", "Fresh reads");
const LOST: Metric = share("lost", "Lost writes");
const MESSAGES: Metric = amount("messages", "Messages per request", "");
const BYTES: Metric = amount("bytes", "Bytes per request", "");
const BALANCE: Metric = amount("balance", "Busiest node / average node", "");

/// The metrics of the real code, and of edited copies of it.
pub const OF_CODE: &[Metric] = &[
    READ_P50,
    READ_P99,
    WRITE_P50,
    WRITE_P99,
    STALE,
    READS_OK,
    WRITES_OK,
    FRESH,
    // A read may be hedged more than once, so this is no share.
    amount("hedges", "Extra requests per read", "%"),
    amount("repair", "Anti-entropy traffic", "bytes"),
    LOST,
    MESSAGES,
    BYTES,
    BALANCE,
    amount("violations", "Violations of invariants", ""),
];

/// The metrics of a student's crate.
pub const OF_STAGES: &[Metric] = &[
    READ_P50,
    READ_P99,
    WRITE_P50,
    WRITE_P99,
    STALE,
    READS_OK,
    WRITES_OK,
    FRESH,
    LOST,
    share("nonlinearizable", "Keys not linearizable"),
    MESSAGES,
    BYTES,
    BALANCE,
];

impl Metric {
    /// The ends of an estimate's confidence interval, within the values that are possible.
    pub fn interval(&self, estimate: Estimate) -> Option<[f64; 2]> {
        let margin = estimate.margin?;
        let ends = [estimate.mean - margin, estimate.mean + margin];
        Some(ends.map(|end| end.clamp(0.0, self.most)))
    }
}

/// The place of a metric in a list.
///
/// # Errors
/// Names the metrics that there are.
pub fn place(metrics: &[Metric], wanted: &str) -> Result<usize, String> {
    let names = Vec::from_iter(metrics.iter().map(|metric| metric.name));
    let place = names.iter().position(|name| *name == wanted);
    place.ok_or_else(|| format!("no metric `{wanted}`; there are: {}", names.join(", ")))
}

/// Asks for the value of each metric by its name, and rounds it to three decimals.
pub fn measure(metrics: &[Metric], value_of: impl Fn(&str) -> Option<f64>) -> Measured {
    let round = |value: f64| (value * 1_000.0).round() / 1_000.0;
    let values = metrics.iter().map(|metric| value_of(metric.name));
    values.map(|value| value.map(round)).collect()
}

/// None if the denominator is 0.
pub fn ratio(numerator: usize, denominator: usize) -> Option<f64> {
    (denominator > 0).then(|| numerator as f64 / denominator as f64)
}

/// The greatest of some loads, divided by their average.
pub fn balance(loads: &[usize]) -> Option<f64> {
    ratio(loads.iter().max()? * loads.len(), loads.iter().sum())
}

/// A percentile by the nearest rank.
pub fn percentile<T: Ord + Copy>(values: &[T], percent: usize) -> Option<T> {
    let rank = (values.len() * percent).div_ceil(100).checked_sub(1)?;
    Some(*values.to_vec().select_nth_unstable(rank).1)
}

/// How many of some things have a property.
#[derive(Default, Debug)]
pub struct Share {
    /// Those that have it.
    pub part: usize,
    /// All of them.
    pub whole: usize,
}

impl Share {
    /// Counts one more thing.
    pub fn count(&mut self, has_property: bool) {
        self.part += usize::from(has_property);
        self.whole += 1;
    }

    /// None if nothing was counted.
    pub fn percent(&self) -> Option<f64> {
        ratio(100 * self.part, self.whole)
    }
}
