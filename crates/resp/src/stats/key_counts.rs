//! How many keys there are: for `INFO`, which tools ask every few seconds.
//!
//! A count usually reads the store's totals, but reads all keys where those are missing. So the
//! pause between two counts follows their duration, and a client waits for a count only briefly.

use std::collections::BTreeMap;
use std::time::Duration;

use mds_node::api::Now;
use mds_types::Census;

use crate::connection::space::Space;

/// What was counted is good for so long at least.
const FRESH: Duration = Duration::from_secs(5);

/// The pause after a count is so many times the shorter of the last two durations. One slow count
/// may have waited for a start or a failover.
const REST_TIMES: u64 = 20;

/// Clients wait for a count until it has run for so long.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(1);

/// The keys of one port, by database.
#[derive(Clone, Default, Debug)]
pub(crate) struct Keyspace {
    counted: BTreeMap<u8, Census>,
    /// While it is being counted: since when, monotonic nanoseconds.
    since_ns: Option<u64>,
    /// When it is to be counted anew.
    next_ns: u64,
    /// The duration of the last count.
    took_ns: u64,
}

impl Keyspace {
    /// Whether to count now.
    pub(crate) fn is_due(&self, now: Now) -> bool {
        self.since_ns.is_none() && now.mono_ns >= self.next_ns
    }

    /// Whether a count is running, and clients still wait for it.
    pub(crate) fn is_awaited(&self, now: Now) -> bool {
        let ran_for = |since_ns| Duration::from_nanos(now.mono_ns.saturating_sub(since_ns));
        self.since_ns
            .is_some_and(|since_ns| ran_for(since_ns) < WAIT_MAX)
    }

    /// The count has begun: nobody else begins one before it is over.
    pub(crate) fn begin(&mut self, now: Now) {
        self.since_ns = Some(now.mono_ns);
    }

    /// The count is over; none: it has failed.
    pub(crate) fn end(&mut self, now: Now, counted: Option<BTreeMap<u8, Census>>) {
        let took_ns = now.mono_ns - self.since_ns.take().unwrap_or(now.mono_ns);
        let rest_ns = (took_ns.min(self.took_ns) * REST_TIMES).max(FRESH.as_nanos() as u64);
        self.took_ns = took_ns;
        self.next_ns = now.mono_ns + rest_ns;
        if let Some(counted) = counted {
            self.counted = counted;
        }
    }

    /// A line for each database that has keys.
    pub(crate) fn show(&self) -> String {
        let counted = self.counted.iter().filter(|(_, census)| census.keys > 0);
        let lines = counted.map(|(database, census)| {
            let Census {
                keys,
                expiring,
                left_ms,
            } = census;
            let average_ms = left_ms / (*expiring).max(1);
            format!("db{database}:keys={keys},expires={expiring},avg_ttl={average_ms}\n")
        });
        lines.collect()
    }
}

/// Those of both ports.
#[derive(Default, Debug)]
pub(crate) struct Keyspaces {
    cluster: Keyspace,
    databases: Keyspace,
}

impl Keyspaces {
    /// What a client sees.
    pub(crate) fn of(&mut self, space: Space) -> &mut Keyspace {
        match space {
            Space::Cluster => &mut self.cluster,
            Space::Database(_) | Space::EachDatabase => &mut self.databases,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Now {
        Now {
            mono_ns: seconds * 1_000_000_000,
            ..Now::default()
        }
    }

    #[test]
    fn only_repeated_slow_counts_lengthen_the_pause() {
        let mut keyspace = Keyspace::default();
        keyspace.begin(at(0));
        keyspace.end(at(2), None);
        assert!(keyspace.is_due(at(7)));
        keyspace.begin(at(7));
        keyspace.end(at(9), None);
        assert!(!keyspace.is_due(at(48)));
        assert!(keyspace.is_due(at(49)));
    }
}
