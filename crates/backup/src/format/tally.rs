//! Counts the keys of a partition from its changes alone.
//!
//! A change does not say whether its key existed, and looking that up would read the whole base. So
//! the backup keeps the keys whose hash ends in enough zero bits (adaptive sampling). A count is
//! exact while all keys fit the sample, and after each full read. Otherwise it is an estimate.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::is_page;
use mds_types::Record;
use mds_types::database::{LIBRARIES, client_name, database_of};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::manifest::{CLUSTER_PORT, database_with, name_of, number_of};

/// The keys in the sample of a database, and in each other sample of a partition.
const DATABASE_SAMPLE_MAX: usize = 4_096;
const OTHER_SAMPLE_MAX: usize = 32;

/// The sample of a keyspace has its [`number_of`]. This is the only other one.
const PAGES: u16 = CLUSTER_PORT + 1;

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Tally(BTreeMap<u16, Sample>);

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
struct Sample {
    /// The number and the length of all records.
    total: [u64; 2],
    /// It has one key in two to the power of this.
    shift: u32,
    /// The keys that had expired at this time are left out.
    at_ms: u64,
    /// For the hash of each key, the length and the expiry of its record.
    keys: BTreeMap<u64, (u64, Option<u64>)>,
}

impl Sample {
    fn weight(&self) -> i64 {
        1 << self.shift.min(62)
    }

    fn count(&mut self, times: i64, bytes: u64) {
        let [count, length] = &mut self.total;
        *count = count.saturating_add_signed(times);
        *length = length.saturating_add_signed(times.saturating_mul(bytes as i64));
    }

    fn remove(&mut self, hash: u64) {
        if let Some((bytes, _)) = self.keys.remove(&hash) {
            self.count(-self.weight(), bytes);
            if self.keys.is_empty() {
                self.total = [0; 2];
            }
        }
    }
}

fn class_of(key: &Bytes) -> u16 {
    if is_page(client_name(key)) || key == LIBRARIES {
        PAGES
    } else {
        number_of(database_of(key))
    }
}

impl Tally {
    /// Counts a record or a deletion. `is_full_read` says that all records are counted once.
    pub(super) fn add(&mut self, record: &Record, at_ms: u64, is_full_read: bool) {
        let (class, hash) = (class_of(&record.key), xxh3_64(&record.key));
        let sample = self.0.entry(class).or_default();
        let is_sampled = hash.trailing_zeros() >= sample.shift;
        let Some(value) = record.visible_value(at_ms) else {
            return sample.remove(hash);
        };
        let bytes = (record.key.len() + value.len()) as u64;
        match is_full_read {
            true => sample.count(1, bytes),
            false => sample.count(i64::from(is_sampled) * sample.weight(), bytes),
        }
        if is_sampled
            && let Some((old, _)) = sample.keys.insert(hash, (bytes, record.expires_at_ms))
        {
            sample.count(-sample.weight(), old);
        }
        let keys_max = if database_with(class).is_some() {
            DATABASE_SAMPLE_MAX
        } else {
            OTHER_SAMPLE_MAX
        };
        while sample.keys.len() > keys_max {
            sample.shift = sample.shift.saturating_add(1);
            sample
                .keys
                .retain(|it, _| it.trailing_zeros() >= sample.shift);
        }
    }

    /// Takes out the keys that have expired.
    pub(super) fn expire(&mut self, at_ms: u64) {
        for sample in self.0.values_mut() {
            sample.at_ms = sample.at_ms.max(at_ms);
            let expired = sample
                .keys
                .iter()
                .filter(|(_, it)| it.1.is_some_and(|it| it <= at_ms));
            for hash in Vec::from_iter(expired.map(|(hash, _)| *hash)) {
                sample.remove(hash);
            }
        }
    }

    fn of_keyspaces(&self) -> impl Iterator<Item = (&u16, &Sample)> {
        self.0.iter().filter(|(class, _)| **class != PAGES)
    }

    /// Whether its samples have all keys of this instant.
    pub(super) fn is_whole(&self, at_ms: u64) -> bool {
        self.of_keyspaces()
            .all(|(_, it)| it.shift == 0 && it.at_ms == at_ms)
    }

    /// The keys that clients see, by the name of their keyspace. A keyspace with a count of zero
    /// may have a few keys outside its sample.
    pub(super) fn keys(&self) -> BTreeMap<String, u64> {
        self.of_keyspaces()
            .filter(|(_, sample)| sample.total[0] > 0 || sample.shift > 0)
            .map(|(class, it)| (name_of(database_with(*class)), it.total[0]))
            .collect()
    }

    /// The length of the keys and values of all records.
    pub(super) fn record_bytes(&self) -> u64 {
        self.0
            .values()
            .fold(0, |sum, it| it.total[1].saturating_add(sum))
    }
}

#[cfg(test)]
mod tests {
    use mds_types::Body;
    use mds_types::changes::absent;
    use mds_types::database::key_in;

    use super::*;

    #[test]
    fn the_databases_16_and_17_are_neither_the_cluster_port_nor_pages() {
        let mut tally = Tally::default();
        for key in [
            "k".into(),
            key_in(15, b"k"),
            key_in(16, b"k"),
            key_in(17, b"k"),
            key_in(255, b"k"),
        ] {
            let body = Body::Value("v".into());
            tally.add(
                &Record {
                    body,
                    ..absent(key)
                },
                0,
                true,
            );
        }
        let names = ["cluster", "15", "16", "17", "255"];
        assert_eq!(tally.keys(), names.map(|name| (name.to_owned(), 1)).into());
        assert!(tally.0.keys().eq(&[15, 16, 1_016, 1_017, 1_255]));
    }

    #[test]
    fn overwrites_keep_a_count_exact_and_other_changes_keep_it_within_a_few_percent() {
        let mut tally = Tally::default();
        let mut change = |numbers: std::ops::Range<u32>, body: &Body, is_full_read| {
            for number in numbers {
                let key = key_in(0, &Bytes::from(number.to_string()));
                tally.add(
                    &Record {
                        body: body.clone(),
                        ..absent(key)
                    },
                    0,
                    is_full_read,
                );
            }
            tally.keys().get("0").copied().unwrap_or(0)
        };
        let value = Body::Value("v".into());
        assert_eq!(change(0..30_000, &value, true), 30_000);
        assert_eq!(change(0..10_000, &value, false), 30_000);
        assert!(change(20_000..50_000, &value, false).abs_diff(50_000) < 1_500);
        assert!(change(0..25_000, &Body::Tombstone, false).abs_diff(25_000) < 1_500);
        assert_eq!(change(0..50_000, &Body::Tombstone, false), 0);
    }
}
