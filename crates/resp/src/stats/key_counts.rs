//! How many keys there are: for `INFO`, which tools ask every few seconds.
//!
//! A count usually reads the store's totals, so each `INFO` has its own. It reads all keys where
//! those are missing. While counts are that slow, clients get the last result.

use std::collections::BTreeMap;
use std::time::Duration;

use mds_node::api::Now;
use mds_types::Census;

use crate::connection::space::Space;

/// The pause after two slow counts is so many times the shorter one. A single one may have waited
/// for a start or a failover.
const REST_TIMES: u64 = 20;

/// Clients wait for a count until it has run for so long.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(1);

/// Whether clients have waited long enough for the count that began at this time.
pub(crate) fn is_overdue(since_ns: u64, now: Now) -> bool {
    Duration::from_nanos(now.mono_ns.saturating_sub(since_ns)) >= WAIT_MAX
}

/// The keys of one port, by database.
#[derive(Clone, Default, Debug)]
pub(crate) struct Keyspace {
    counted: BTreeMap<u8, Census>,
    /// When the count of `counted` has begun, and those that are running. Monotonic nanoseconds.
    counted_ns: u64,
    running_ns: Vec<u64>,
    /// When it is to be counted anew.
    next_ns: u64,
    /// The duration and the end of the last count.
    took_ns: u64,
    ended_ns: u64,
}

impl Keyspace {
    /// Whether to count now.
    pub(crate) fn is_due(&self, now: Now) -> bool {
        let is_stuck = self
            .running_ns
            .first()
            .is_some_and(|since_ns| is_overdue(*since_ns, now));
        !is_stuck && now.mono_ns >= self.next_ns
    }

    /// A count begins.
    pub(crate) fn begin(&mut self, now: Now) {
        self.running_ns.push(now.mono_ns);
    }

    /// The count that began at this time is over; none: it has failed.
    pub(crate) fn end(&mut self, since_ns: u64, now: Now, counted: Option<BTreeMap<u8, Census>>) {
        if let Some(index) = self.running_ns.iter().position(|own| *own == since_ns) {
            self.running_ns.remove(index);
        }
        // Counts that have overlapped have waited for the same thing.
        if since_ns >= self.ended_ns {
            let took_ns = now.mono_ns - since_ns;
            let shorter_ns = took_ns.min(self.took_ns);
            let are_slow = Duration::from_nanos(shorter_ns) >= WAIT_MAX;
            self.next_ns = if are_slow {
                now.mono_ns + shorter_ns * REST_TIMES
            } else {
                0
            };
            self.took_ns = took_ns;
            self.ended_ns = now.mono_ns;
        }
        if let Some(counted) = counted.filter(|_| since_ns >= self.counted_ns) {
            self.counted = counted;
            self.counted_ns = since_ns;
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
        assert!(keyspace.is_due(at(0)) && !keyspace.is_due(at(1)));
        keyspace.end(0, at(2), None);
        assert!(keyspace.is_due(at(2)));
        keyspace.begin(at(7));
        keyspace.end(at(7).mono_ns, at(9), None);
        assert!(!keyspace.is_due(at(48)));
        assert!(keyspace.is_due(at(49)));
    }
}
