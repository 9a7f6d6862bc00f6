//! What a sweep measures. All of it follows from the clients' history and from counts of messages.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use mds_sweep::Measured;
use mds_sweep::metrics::{self, OF_STAGES, Share, ratio};

use crate::rules::freshness::Writes;
use crate::rules::linearizability;
use crate::sim::Run;
use crate::sim::history::{Operation, by_key};
use crate::sim::plan::Action;

#[derive(Default)]
struct Requests {
    successful: Share,
    /// Of the successful ones.
    latencies: Vec<Duration>,
}

impl Requests {
    fn count(&mut self, operation: &Operation) {
        self.successful.count(operation.has_succeeded());
        if operation.has_succeeded() {
            self.latencies.push(operation.end - operation.start);
        }
    }

    fn percentile_ms(&self, percent: usize) -> Option<f64> {
        Some(metrics::percentile(&self.latencies, percent)?.as_secs_f64() * 1_000.0)
    }
}

/// The counts of one period. A request belongs to the period in which it begins.
#[derive(Default)]
struct Tally {
    requests: usize,
    reads: Requests,
    writes: Requests,
    /// Among the successful reads.
    stale: Share,
    /// Among the acknowledged writes whose key has had a successful final read.
    lost: Share,
    /// Among the keys with requests, those whose reported violation is in this period.
    nonlinearizable: Share,
    /// From node 1 on.
    messages_to: Vec<usize>,
    bytes: usize,
}

impl Tally {
    /// None: there was nothing to measure.
    fn value(&self, metric: &str) -> Option<f64> {
        match metric {
            "read_p50" => self.reads.percentile_ms(50),
            "read_p99" => self.reads.percentile_ms(99),
            "write_p50" => self.writes.percentile_ms(50),
            "write_p99" => self.writes.percentile_ms(99),
            "stale" => self.stale.percent(),
            "reads_ok" => self.reads.successful.percent(),
            "writes_ok" => self.writes.successful.percent(),
            "fresh" => Some(100.0 - self.stale.percent()?),
            "lost" => self.lost.percent(),
            "nonlinearizable" => self.nonlinearizable.percent(),
            "messages" => ratio(self.messages_to.iter().sum(), self.requests),
            "bytes" => ratio(self.bytes, self.requests),
            "balance" => metrics::balance(&self.messages_to),
            _ => unreachable!("the metric {metric} is not computed"),
        }
    }
}

/// Measures each period. The final reads and their messages serve only to find lost writes.
pub(super) fn measure(run: &Run, periods: impl Iterator<Item = Range<Duration>>) -> Vec<Measured> {
    let findings = Findings::of(run);
    let measure_period = |period: Range<Duration>| {
        let tally = findings.tally(period.start..period.end.min(findings.final_reads_at));
        metrics::measure(OF_STAGES, |name| tally.value(name))
    };
    periods.map(measure_period).collect()
}

/// What has to be known of the whole history before a part of it can be counted.
struct Findings<'a> {
    run: &'a Run,
    writes: Writes<'a>,
    final_reads_at: Duration,
    /// The keys whose final read has succeeded.
    verified_keys: BTreeSet<&'a String>,
    /// Places in the history.
    lost_writes: BTreeSet<usize>,
    /// For each key that is not linearizable, the place of one operation that shows it.
    violations: BTreeSet<usize>,
}

impl<'a> Findings<'a> {
    fn of(run: &'a Run) -> Findings<'a> {
        let history = &run.history;
        let writes = Writes::of(history);
        let final_reads = history.iter().filter(|read| read.action.is_final());
        let first_final_read = final_reads.clone().next();
        let answered = final_reads.filter(|read| read.has_succeeded());
        let culprit = |places: Vec<usize>| linearizability::check(history, &places).err()?.culprit;
        Findings {
            run,
            final_reads_at: first_final_read.map_or(Duration::MAX, |read| read.start),
            verified_keys: answered.clone().map(|read| read.request.key()).collect(),
            lost_writes: answered.flat_map(|read| writes.missed_by(read)).collect(),
            violations: by_key(history).into_values().filter_map(culprit).collect(),
            writes,
        }
    }

    fn tally(&self, period: Range<Duration>) -> Tally {
        let history = &self.run.history;
        let mut tally = Tally::default();
        let mut keys = BTreeSet::new();
        for (place, operation) in history.iter().enumerate() {
            if period.contains(&operation.start) {
                keys.insert(operation.request.key());
                self.count_request(place, operation, &mut tally);
            }
        }
        // A violation that only a final read shows counts when the whole run is measured.
        let is_whole_run = period == (Duration::ZERO..self.final_reads_at);
        let is_in_period =
            |place: &&usize| is_whole_run || period.contains(&history[**place].start);
        tally.nonlinearizable = Share {
            part: self.violations.iter().filter(is_in_period).count(),
            whole: keys.len(),
        };
        tally.messages_to = vec![0; self.run.disk_bytes.len()];
        for sent in self.run.trace.messages() {
            if period.contains(&sent.at) {
                tally.messages_to[sent.to as usize - 1] += 1;
                tally.bytes += sent.bytes;
            }
        }
        tally
    }

    fn count_request(&self, place: usize, operation: &Operation, tally: &mut Tally) {
        tally.requests += 1;
        if operation.written().is_some() {
            tally.writes.count(operation);
            let is_verified = self.verified_keys.contains(operation.request.key());
            if operation.is_acknowledged_write() && is_verified {
                tally.lost.count(self.lost_writes.contains(&place));
            }
            return;
        }
        tally.reads.count(operation);
        if operation.has_succeeded() {
            tally
                .stale
                .count(!self.writes.missed_by(operation).is_empty());
        } else if operation.action != Action::Get {
            // The client wanted to write, and could not even read first.
            tally.writes.successful.count(false);
        }
    }
}
