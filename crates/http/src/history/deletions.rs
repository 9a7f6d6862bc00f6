//! Flushes and deletions by pattern, as events.
//!
//! **Invariants**
//!
//! 1. An application that flushes all the time makes one event a minute, so it does not displace
//!    the other events at once. The first flush is reported without delay.
//! 2. An event has the time of the first request that it covers.
//! 3. An event names no key, pattern or user, because `mds.status` is enough to read it. The audit
//!    log has these.

use std::collections::BTreeMap;

use mds_node::CoreStats;
use mds_types::database::{BASE_DATABASES, DatabaseCount};

use super::{Event, MINUTE_MS};

/// A deletion by pattern has ended when no key was deleted for this long.
const QUIET_MS: u64 = 2_000;

/// A database, or `None` for the Cluster port.
type Keyspace = Option<u8>;

/// Flushes or deleted keys that no event has reported yet.
#[derive(Default)]
struct Unreported {
    count: u64,
    first_ms: u64,
    last_ms: u64,
}

impl Unreported {
    fn add(&mut self, now_ms: u64, count: u64) {
        if self.count == 0 {
            self.first_ms = now_ms;
        }
        self.count += count;
        self.last_ms = now_ms;
    }

    fn event(&self, kind: &str, text: String) -> Event {
        Event {
            at_ms: self.first_ms,
            kind: kind.to_owned(),
            text,
            id: None,
        }
    }
}

#[derive(Default)]
struct Flushes {
    unreported: Unreported,
    reported_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Deletions {
    /// By the keyspaces that were flushed together.
    flushes: BTreeMap<Vec<Keyspace>, Flushes>,
    by_pattern: BTreeMap<Keyspace, Unreported>,
}

/// The counters from which [`Deletions::note_flushes`] learns of flushes.
pub(super) fn flush_counts(stats: &CoreStats) -> BTreeMap<Keyspace, u64> {
    let databases = DatabaseCount::MAX
        .all()
        .map(Some)
        .zip(stats.database_flushes.0);
    databases
        .chain([(None, stats.cluster_port_flushes)])
        .collect()
}

fn named(keyspaces: &[Keyspace]) -> String {
    let numbers = Vec::from_iter(keyspaces.iter().flatten().map(u8::to_string));
    let databases = match numbers.len() {
        0 => None,
        1 => Some(format!("database {}", numbers[0])),
        _ if (0..BASE_DATABASES).all(|number| keyspaces.contains(&Some(number))) => {
            Some("all databases".to_owned())
        }
        _ => Some(format!("databases {}", numbers.join(", "))),
    };
    let cluster_port = keyspaces
        .contains(&None)
        .then(|| "the Cluster port".to_owned());
    Vec::from_iter(databases.into_iter().chain(cluster_port)).join(" and ")
}

impl Deletions {
    pub(super) fn note_flushes(
        &mut self,
        now_ms: u64,
        before: &BTreeMap<Keyspace, u64>,
        after: &BTreeMap<Keyspace, u64>,
    ) {
        let mut by_count = BTreeMap::<u64, Vec<Keyspace>>::new();
        for ((keyspace, after), before) in after.iter().zip(before.values()) {
            if after > before {
                by_count.entry(after - before).or_default().push(*keyspace);
            }
        }
        for (count, keyspaces) in by_count {
            let flushes = self.flushes.entry(keyspaces).or_default();
            flushes.unreported.add(now_ms, count);
        }
    }

    pub(super) fn note_pattern(&mut self, now_ms: u64, keyspace: Keyspace, keys: u64) {
        self.by_pattern
            .entry(keyspace)
            .or_default()
            .add(now_ms, keys);
    }

    /// The events that are due on the node with this name.
    pub(super) fn take_events(&mut self, now_ms: u64, node: &str) -> Vec<Event> {
        // The clock may have been set back.
        let has_passed = |since_ms: u64, ms: u64| now_ms.abs_diff(since_ms) >= ms;
        let mut events = Vec::new();
        self.flushes.retain(|keyspaces, flushes| {
            if flushes
                .reported_ms
                .is_some_and(|at_ms| !has_passed(at_ms, MINUTE_MS))
            {
                return true;
            }
            let unreported = std::mem::take(&mut flushes.unreported);
            let times = match unreported.count {
                0 => return false,
                1 => String::new(),
                count => format!(", {count} times"),
            };
            let text = format!(
                "A client of {node} asked to flush {}{times}",
                named(keyspaces)
            );
            events.push(unreported.event("flush", text));
            flushes.reported_ms = Some(now_ms);
            true
        });
        let is_due = |_: &Keyspace, keys: &mut Unreported| {
            has_passed(keys.last_ms, QUIET_MS) || has_passed(keys.first_ms, MINUTE_MS)
        };
        for (keyspace, keys) in self.by_pattern.extract_if(.., is_due) {
            let plural = if keys.count > 1 { "s" } else { "" };
            let text = format!(
                "A client of {node} deleted {} key{plural} of {} by pattern",
                keys.count,
                named(&[keyspace])
            );
            events.push(keys.event("deletion", text));
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(deletions: &mut Deletions, now_ms: u64) -> String {
        let events = deletions.take_events(now_ms, "db1");
        let lines = events
            .iter()
            .map(|event| format!("{}: {}", event.at_ms, event.text));
        Vec::from_iter(lines).join("; ")
    }

    #[test]
    fn a_flush_is_reported_at_once_and_its_repetitions_once_a_minute() {
        let mut deletions = Deletions::default();
        let mut stats = CoreStats::default();
        let mut step = |now_ms, flush: fn(&mut CoreStats)| {
            let before = flush_counts(&stats);
            flush(&mut stats);
            deletions.note_flushes(now_ms, &before, &flush_counts(&stats));
            due(&mut deletions, now_ms).replace("A client of db1 asked to flush ", "")
        };
        let third = |stats: &mut CoreStats| stats.database_flushes.0[3] += 1;
        assert_eq!(step(1_000, third), "1000: database 3");
        assert_eq!(step(3_000, third), "");
        assert_eq!(step(5_000, third), "");
        let all = |stats: &mut CoreStats| {
            stats.database_flushes.0 = stats.database_flushes.0.map(|count| count + 1);
            stats.cluster_port_flushes += 1;
        };
        assert_eq!(step(7_000, all), "7000: all databases and the Cluster port");
        assert_eq!(step(61_000, |_| ()), "3000: database 3, 2 times");
        assert_eq!(step(200_000, |_| ()), "");
        assert!(deletions.flushes.is_empty());
    }

    #[test]
    fn the_requests_of_one_deletion_are_one_event() {
        let mut deletions = Deletions::default();
        deletions.note_pattern(1_000, Some(0), 500);
        deletions.note_pattern(2_500, Some(0), 11);
        assert_eq!(due(&mut deletions, 4_000), "");
        let expected = "1000: A client of db1 deleted 511 keys of database 0 by pattern";
        assert_eq!(due(&mut deletions, 6_000), expected);
        assert_eq!(due(&mut deletions, 8_000), "");
    }
}
