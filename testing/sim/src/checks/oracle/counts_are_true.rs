//! **A count never exceeds what the partition has keys for; at rest it is the number of live
//! records.**
//!
//! A count asks one replica, which may be behind. So while writes go on, nothing more is promised.
//! What expires at that very time may be counted or not; nor what has an expiry, once most clocks
//! were wrong: it may have gone by their time.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_types::database::{LIBRARIES, database_of};
use mds_types::slot::partition_of;
use mds_types::{Body, ClusterConfig, Record, StampKind, Version};

use super::expires_in_time::can_be_seen;
use super::{Broken, Watch};
use crate::checks::history::History;

const INVARIANT: &str = "a count is the number of live records";

/// The value that garbage collection has replaced with this tombstone, perhaps after the count.
fn expired_before<'a>(tombstone: &Record, watch: &'a Watch) -> Option<&'a Record> {
    let earlier = watch.records_from(&tombstone.key, Version::default());
    let value = earlier.filter(|it| it.body != Body::Tombstone).last()?;
    let stamp = tombstone.version.hlc;
    // Rounds in the background have ballots that may lie before the expiry.
    let is_backdated = stamp.is(StampKind::BackdatedBallot) || stamp.is(StampKind::AdjacentBallot);
    let had_expired = value.expires_at_ms? <= stamp.physical_us() / 1_000 || is_backdated;
    (tombstone.body == Body::Tombstone && had_expired).then_some(value)
}

pub(super) fn check(
    replicas: &[Vec<Record>],
    history: &History,
    watch: &Watch,
    config: &ClusterConfig,
) -> Vec<Broken> {
    let mut newest: BTreeMap<&Bytes, &Record> = BTreeMap::new();
    // A partition's count leaves out the keys of databases, and the libraries of functions.
    let is_counted = |key: &Bytes| database_of(key).is_none() && key != LIBRARIES;
    let records = replicas.iter().flatten();
    for record in records.filter(|record| is_counted(&record.key)) {
        let held = newest.entry(&record.key).or_insert(record);
        if record.version > held.version {
            *held = record;
        }
    }
    // A weak write may have been counted, and then lost with its only replica.
    let shown = watch.records.keys().filter(|key| is_counted(key));
    let lost: BTreeSet<&Bytes> = shown.filter(|key| !newest.contains_key(key)).collect();
    let mut broken = Vec::new();
    for count in &history.counts {
        let of_partition = newest
            .values()
            .filter(|r| partition_of(&r.key, config.partition_count).0 == count.partition);
        let may_be_counted = |key: &&&Bytes| {
            !count.is_at_rest && partition_of(key, config.partition_count).0 == count.partition
        };
        let mut least = 0;
        let mut most = lost.iter().filter(may_be_counted).count() as u64;
        for record in of_partition {
            let is_live = !watch.is_dead(record, count.returned_ns);
            let uncollected = expired_before(record, watch).unwrap_or(record);
            let may_be_live = can_be_seen(uncollected, count.invoked_ns);
            least += u64::from(count.is_at_rest && is_live);
            most += u64::from(!count.is_at_rest || may_be_live);
        }
        if !(least..=most).contains(&count.count) {
            let (partition, is, at_ns) = (count.partition, count.count, count.returned_ns);
            let when = if count.is_at_rest { ", at rest" } else { "" };
            let detail = format!(
                "partition {partition} was counted as {is} at {at_ns} ns{when}, and has {least} to \
                {most}"
            );
            broken.push((INVARIANT, detail));
        }
    }
    broken
}

#[cfg(test)]
mod tests {
    use super::super::tests_support::record;
    use super::*;
    use crate::checks::history::Count;

    #[test]
    fn a_wrong_count_is_seen() {
        let config = ClusterConfig {
            partition_count: 1,
            ..ClusterConfig::default()
        };
        let deleted = Record {
            body: Body::Tombstone,
            ..record(2, 5)
        };
        let replicas = [vec![record(1, 5), deleted], vec![record(2, 4)]];
        let is_broken = |count, is_at_rest| {
            let mut history = History::default();
            history.counts.push(Count {
                partition: 0,
                invoked_ns: 10,
                returned_ns: 20,
                is_at_rest,
                count,
            });
            !check(&replicas, &history, &Watch::default(), &config).is_empty()
        };
        assert!(!is_broken(1, true));
        assert!(is_broken(0, true) && is_broken(2, true));
        assert!(!is_broken(0, false) && !is_broken(2, false));
        assert!(is_broken(3, false), "more than there are keys");
    }
}
