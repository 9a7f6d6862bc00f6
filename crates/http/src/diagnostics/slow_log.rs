//! `GET /v1/slowlog`: the slow logs of all nodes as one, and the time that each command has taken.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::Uri;
use mds_node::activity::{Latencies, SLOW_COMMANDS_MAX};
use mds_node::{LATENCY_BUCKETS, LatencyHistogram};
use serde::{Deserialize, Serialize};

use super::{Gathered, MissingBody, Parameters, Question, gather};
use crate::reply::{self, Handled};
use crate::{Shared, key};

/// What is slow in the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SlowLogBody {
    /// The lowest threshold of a node's slow log. None: it is off on all nodes.
    pub threshold_us: Option<u64>,
    /// The newest first.
    pub entries: Vec<SlowCommandBody>,
    /// The command with the most time in total first.
    pub commands: Vec<CommandBody>,
    /// Nodes whose commands are not included.
    pub missing: Vec<MissingBody>,
}

/// An entry of a slow log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SlowCommandBody {
    /// The node that the client is connected to.
    pub node: String,
    /// When it was answered, in milliseconds since 1970. It is exact to the second.
    pub at_ms: u64,
    /// How long it took.
    pub duration_us: u64,
    /// None: it came through the Cluster port.
    pub database: Option<u8>,
    /// As `SLOWLOG GET` shows it, percent-encoded.
    pub command: Vec<String>,
    /// The client's address.
    pub address: String,
    /// The name from `CLIENT SETNAME`.
    pub client_name: String,
}

/// All calls of one command since the nodes started.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CommandBody {
    /// In lower case.
    pub command: String,
    /// The number of calls.
    pub calls: u64,
    /// Their time in total.
    pub total_us: u64,
    /// An upper bound, and a power of two. None: it is beyond the histogram's last bound.
    pub p99_us: Option<u64>,
}

/// One node's answer.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    threshold_us: Option<u64>,
    entries: Vec<SlowCommandBody>,
    commands: BTreeMap<String, Times>,
}

/// A [`LatencyHistogram`].
#[derive(Default, Serialize, Deserialize)]
struct Times {
    total_us: u64,
    buckets: [u64; LATENCY_BUCKETS],
}

impl Report {
    pub(super) fn of(latencies: &Latencies) -> Report {
        let entries = latencies.slow.iter().map(|slow| SlowCommandBody {
            node: String::new(),
            at_ms: slow.at_s * 1_000,
            duration_us: slow.took_us,
            database: slow.database,
            command: slow.words.iter().map(|word| key::encode(word)).collect(),
            address: slow.address.clone(),
            client_name: String::from_utf8_lossy(&slow.client_name).into_owned(),
        });
        let commands = latencies.commands.iter().map(|(name, histogram)| {
            let (total_us, buckets) = (histogram.sum_us, histogram.buckets);
            (name.to_lowercase(), Times { total_us, buckets })
        });
        Report {
            threshold_us: latencies.threshold_us,
            entries: entries.collect(),
            commands: commands.collect(),
        }
    }
}

impl Times {
    fn add(&mut self, other: &Times) {
        self.total_us = self.total_us.saturating_add(other.total_us);
        for (sum, calls) in self.buckets.iter_mut().zip(other.buckets) {
            *sum = sum.saturating_add(calls);
        }
    }

    fn body(&self, command: String) -> CommandBody {
        let calls = self.buckets.into_iter().fold(0, u64::saturating_add);
        let mut left = calls - calls / 100;
        let bucket = self.buckets.iter().position(|in_bucket| {
            left = left.saturating_sub(*in_bucket);
            left == 0
        });
        CommandBody {
            command,
            calls,
            total_us: self.total_us,
            p99_us: bucket.and_then(LatencyHistogram::bound_us),
        }
    }
}

pub(crate) async fn slow_log(State(app): Shared, uri: Uri) -> Handled {
    let parameters = Parameters::parse(&uri, &["limit"], SLOW_COMMANDS_MAX)?;
    let gathered = gather(&app, Question::SlowLog).await;
    Ok(reply::ok(&merge(gathered, parameters.limit)))
}

fn merge(gathered: Gathered<Report>, limit: usize) -> SlowLogBody {
    let thresholds = gathered.answers.iter();
    let threshold_us = thresholds.filter_map(|(_, it)| it.threshold_us).min();
    let (mut entries, mut times) = (Vec::new(), BTreeMap::<String, Times>::new());
    for (member, report) in gathered.answers {
        entries.extend(report.entries.into_iter().map(|entry| SlowCommandBody {
            node: member.name.clone(),
            ..entry
        }));
        for (command, more) in report.commands {
            times.entry(command).or_default().add(&more);
        }
    }
    entries.sort_by_key(|entry| Reverse((entry.at_ms, entry.duration_us)));
    entries.truncate(limit);
    let commands = times.into_iter().map(|(name, times)| times.body(name));
    let mut commands: Vec<CommandBody> = commands.collect();
    commands.sort_by_key(|command| Reverse(command.total_us));
    commands.truncate(limit);
    SlowLogBody {
        threshold_us,
        entries,
        commands,
        missing: gathered.missing,
    }
}
