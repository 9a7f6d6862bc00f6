//! How long requests have taken lately, from two looks at the node's histograms.
//!
//! The histograms only grow; what has come to them since the look before is what happened
//! meanwhile. Their bounds double, so a quantile is right within its bucket, and read as if the
//! requests in there were spread evenly.

use std::collections::{BTreeMap, VecDeque};

use serde::Serialize;

use crate::database::{Reading, Sample};

/// Looks that are remembered: with one a second, the times of the last five seconds.
const LOOKS_MAX: usize = 6;

/// A look older than this says nothing of now, milliseconds.
const AGE_MS_MAX: u64 = 10_000;

/// Looks that are nearer to each other than this count as one, milliseconds.
const APART_MS_MIN: u64 = 500;

/// The latest looks at the histograms of request times.
#[derive(Debug, Default)]
pub(super) struct Times(VecDeque<Look>);

#[derive(Debug)]
struct Look {
    at_ms: u64,
    /// By operation: upper bound in seconds, and how many requests fell below it and not below the
    /// one before.
    counts: BTreeMap<String, Vec<(f64, u64)>>,
}

/// Requests of one kind.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub(super) struct Timing {
    /// Half of them took no longer, microseconds.
    p50_us: u64,
    /// 99 of 100.
    p99_us: u64,
    /// 999 of 1,000.
    p999_us: u64,
    per_second: f64,
}

impl Times {
    /// How long requests took since the oldest look that is remembered, by operation. Nothing of
    /// those of which there were none.
    pub(super) fn look(&mut self, at_ms: u64, samples: &[Sample]) -> BTreeMap<String, Timing> {
        let is_old = |look: &Look| at_ms.saturating_sub(look.at_ms) > AGE_MS_MAX;
        self.0.retain(|look| !is_old(look));
        let counts = counts(samples);
        let timings = self.0.front().map(|before| {
            let seconds = at_ms.saturating_sub(before.at_ms).max(1) as f64 / 1e3;
            let timed = counts.iter().filter_map(|(operation, counts)| {
                let before = before.counts.get(operation)?;
                Some((operation.clone(), timing(&since(before, counts), seconds)?))
            });
            timed.collect()
        });
        let last_ms = self.0.back().map_or(0, |look| look.at_ms);
        if at_ms.saturating_sub(last_ms) >= APART_MS_MIN {
            self.0.push_back(Look { at_ms, counts });
        }
        if self.0.len() > LOOKS_MAX {
            self.0.pop_front();
        }
        timings.unwrap_or_default()
    }
}

fn counts(samples: &[Sample]) -> BTreeMap<String, Vec<(f64, u64)>> {
    let times = samples
        .iter()
        .filter(|one| one.name == "request_duration_seconds");
    let by_operation = times.filter_map(|sample| match &sample.reading {
        Reading::Histogram { buckets, .. } => {
            let (_, operation) = sample.labels.first()?;
            Some((operation.clone(), buckets.clone()))
        }
        Reading::Counter(_) | Reading::Gauge(_) => None,
    });
    by_operation.collect()
}

fn since(before: &[(f64, u64)], now: &[(f64, u64)]) -> Vec<(f64, u64)> {
    let both = now.iter().zip(before);
    let grown = both.map(|((bound, now), (_, before))| (*bound, now.saturating_sub(*before)));
    grown.collect()
}

fn timing(buckets: &[(f64, u64)], seconds: f64) -> Option<Timing> {
    let count: u64 = buckets.iter().map(|(_, count)| count).sum();
    (count > 0).then(|| Timing {
        p50_us: quantile_us(buckets, count, 0.5),
        p99_us: quantile_us(buckets, count, 0.99),
        p999_us: quantile_us(buckets, count, 0.999),
        per_second: (count as f64 / seconds * 10.0).round() / 10.0,
    })
}

/// The time that this part of the requests did not exceed.
pub(crate) fn quantile_us(buckets: &[(f64, u64)], count: u64, part: f64) -> u64 {
    let rank = part * count as f64;
    let (mut below, mut from) = (0.0, 0.0);
    for &(bound, count) in buckets {
        let count = count as f64;
        if below + count >= rank && count > 0.0 {
            // Of the slowest it is only known that they took longer than the bound before.
            let width = if bound.is_finite() { bound - from } else { 0.0 };
            let seconds = from + width * (rank - below) / count;
            return (seconds * 1e6).round() as u64;
        }
        (below, from) = (below + count, if bound.is_finite() { bound } else { from });
    }
    (from * 1e6).round() as u64
}

#[cfg(test)]
mod tests {
    use mds_node::LatencyHistogram;

    use super::*;

    fn samples(latency: LatencyHistogram) -> Vec<Sample> {
        let sample = |operation: &str, latency: LatencyHistogram| {
            let bound = |index| {
                LatencyHistogram::bound_us(index).map_or(f64::INFINITY, |us| us as f64 / 1e6)
            };
            let buckets = latency.buckets.iter().enumerate();
            Sample {
                name: "request_duration_seconds",
                help: "",
                labels: vec![("operation", operation.to_owned())],
                reading: Reading::Histogram {
                    buckets: buckets
                        .map(|(index, count)| (bound(index), *count))
                        .collect(),
                    sum: 0.0,
                },
            }
        };
        vec![
            sample("get", latency),
            sample("put", LatencyHistogram::default()),
        ]
    }

    #[test]
    fn quantiles_are_those_of_the_last_seconds() {
        let (mut times, mut latency) = (Times::default(), LatencyHistogram::default());
        // An hour of slow requests says nothing of now.
        (0..100_000).for_each(|_| latency.record(900_000_000));
        assert!(times.look(1_000, &samples(latency)).is_empty());
        (0..1_980).for_each(|_| latency.record(100_000));
        (0..20).for_each(|_| latency.record(5_000_000));
        let told = times.look(2_000, &samples(latency));
        assert_eq!(
            told.keys().collect::<Vec<_>>(),
            ["get"],
            "there were no others"
        );
        let get = told["get"];
        assert_eq!(get.per_second, 2_000.0);
        // Buckets are from 64 to 128 microseconds, and from 4,096 to 8,192.
        assert!((64..=128).contains(&get.p50_us), "{get:?}");
        assert!((64..=128).contains(&get.p99_us), "{get:?}");
        assert!((4_096..=8_192).contains(&get.p999_us), "{get:?}");
        assert!(
            times.look(20_000, &samples(latency)).is_empty(),
            "too long ago"
        );
    }

    #[test]
    fn only_so_many_looks_are_remembered() {
        let mut times = Times::default();
        let mut latency = LatencyHistogram::default();
        for second in 1..100 {
            latency.record(1_000);
            times.look(second * 1_000, &samples(latency));
        }
        assert_eq!(times.0.len(), LOOKS_MAX);
        latency.record(1_000);
        assert_eq!(
            times.look(100_000, &samples(latency))["get"].per_second,
            1.0
        );
    }
}
