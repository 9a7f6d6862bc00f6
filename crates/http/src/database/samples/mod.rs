//! What a node counts, as lists: a metric is an entry.
//!
//! `docs/reference/metrics.md` describes each; a test holds the two against each other.

/// Samples without labels, each an entry: `kind "name" = number, "help";`.
macro_rules! samples {
    ($($kind:ident $name:literal = $number:expr, $help:literal;)*) => {
        [$($crate::database::samples::$kind($name, $help, $number)),*]
    };
}

mod core;
mod epochs;
mod store;
mod view;

use mds_cluster::ClusterView;
use mds_node::{Condition, SyncReport};
use mds_runtime::NodeStats;
use mds_tls::Keyring;

use self::core::core_samples;
use self::epochs::{ledger_samples, sync_samples};
use self::store::store_samples;
use self::view::{condition_samples, transition_samples, view_samples};
use super::{EpochsReport, Sample};

/// All that a node counts. The store's numbers and those of `epochs` are there once the store is
/// open.
pub(crate) fn node_samples(
    stats: &NodeStats,
    sync: &SyncReport,
    epochs: Option<&EpochsReport>,
    view: &ClusterView,
    condition: &Condition,
    keyring: Option<&Keyring>,
) -> Vec<Sample> {
    let mut samples = core_samples(&stats.core, view.databases);
    samples.extend(samples! {
        counter "logins_failed" = stats.logins_failed,
            "Logins that failed because of a wrong password or an unknown user.";
        gauge "redis_connections" = stats.clients as u64, "Open connections of Redis clients.";
        gauge "memory_limit_bytes" = stats.memory.limit_bytes,
            "The memory limit of the process; 0 if there is none.";
        gauge "memory_used_bytes" = stats.memory.used_bytes,
            "The memory that counts against the limit.";
        counter "memory_refusals" = stats.memory.refusals,
            "Requests refused and connections closed to stay below the memory limit.";
        gauge "certificate_expiry_timestamp_seconds" =
            keyring.and_then(Keyring::expiry_seconds).unwrap_or(0),
            "The Unix time at which the TLS certificate in use expires; 0 if there is none.";
        counter "log_lines_dropped" = mds_log::dropped_lines(),
            "Log lines that could not be written.";
        counter "log_lines_suppressed" = mds_log::suppressed_lines(),
            "Repeated log lines suppressed by the rate limit.";
    });
    if let Some(store) = &stats.store {
        samples.extend(store_samples(store));
    }
    samples.extend(sync_samples(sync));
    if let Some(report) = epochs {
        samples.extend(ledger_samples(report, view, mds_runtime::now().wall_ms()));
    }
    samples.extend(transition_samples(view));
    samples.extend(view_samples(view));
    samples.extend(condition_samples(condition));
    samples
}

/// A number that only grows.
fn counter(name: &'static str, help: &'static str, number: u64) -> Sample {
    Sample::counter(name, help, number)
}

/// A whole number that goes up and down.
fn gauge(name: &'static str, help: &'static str, number: u64) -> Sample {
    Sample::gauge(name, help, number as f64)
}

/// A number that goes up and down, with what stands behind its point.
fn fraction(name: &'static str, help: &'static str, number: f64) -> Sample {
    Sample::gauge(name, help, number)
}
