//! The digests of large records that were read recently, so that a read of a large value's length
//! or expiry does not hash the value on each replica.
//!
//! **Invariants**
//!
//! 1. A digest is reused only for the very buffer that was hashed. Its record is held meanwhile, so
//!    no other value can have that address.
//! 2. The held values stay within a limit, and go after two [periods](PERIOD_NS) without a read.

use std::collections::hash_map::Entry;

use foldhash::HashMap;
use mds_types::{Digest, Record};

/// Hashing a value up to this length costs less than the rest of a read.
const HASHED_BYTES_MAX: usize = 16 * 1024;

const PERIOD_NS: u64 = 2_000_000_000;

struct Held {
    record: Record,
    digest: Digest,
    was_read: bool,
}

#[derive(Default)]
pub(crate) struct LargeDigests {
    /// By the address and the length of the value.
    held: HashMap<(usize, usize), Held>,
    bytes: usize,
    period_end_ns: u64,
}

impl LargeDigests {
    /// The [digest](Record::digest) of a record. Values of up to `bytes_max` are held in all.
    pub(crate) fn of(&mut self, record: &Record, bytes_max: usize) -> Digest {
        let Some(value) = record
            .value()
            .filter(|value| value.len() > HASHED_BYTES_MAX)
        else {
            return record.digest();
        };
        match self.held.entry((value.as_ptr().addr(), value.len())) {
            Entry::Occupied(mut entry) => {
                let held = entry.get_mut();
                if held.record.header() != record.header() {
                    held.record = record.clone();
                    held.digest = record.digest();
                }
                held.was_read = true;
                held.digest
            }
            Entry::Vacant(_) if self.bytes + value.len() > bytes_max => record.digest(),
            Entry::Vacant(entry) => {
                self.bytes += value.len();
                let held = entry.insert(Held {
                    record: record.clone(),
                    digest: record.digest(),
                    was_read: true,
                });
                held.digest
            }
        }
    }

    /// Lets go of the records that were not read in the last period.
    pub(crate) fn expire(&mut self, mono_ns: u64) {
        if mono_ns >= self.period_end_ns {
            self.period_end_ns = mono_ns + PERIOD_NS;
            (self.held).retain(|_, held| std::mem::take(&mut held.was_read));
            self.bytes = self.held.keys().map(|(_, length)| length).sum();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mds_types::{Body, Collection, Epoch, Version};

    use super::*;

    const LENGTH: usize = 2 * HASHED_BYTES_MAX;

    fn record(body: Body, expires_at_ms: Option<u64>) -> Record {
        Record {
            key: Bytes::from_static(b"key"),
            version: Version::default(),
            epoch: Epoch(1),
            expires_at_ms,
            body,
        }
    }

    #[test]
    fn records_that_share_a_buffer_or_a_version_get_their_own_digests() {
        let value = Bytes::from(vec![1; LENGTH]);
        let records = [
            record(Body::Value(value.clone()), None),
            record(Body::Value(value.clone()), Some(5)),
            record(Body::Collection(Collection::Page, value.clone()), Some(5)),
            record(Body::Value(value.slice(..LENGTH - 1)), None),
            record(Body::Value(vec![2; LENGTH].into()), None),
            record(Body::Tombstone, None),
        ];
        let mut digests = LargeDigests::default();
        for record in records.iter().cycle().take(3 * records.len()) {
            assert_eq!(digests.of(record, usize::MAX), record.digest());
        }
    }

    #[test]
    fn values_are_held_within_the_limit_and_only_while_they_are_read() {
        let records = [1, 2, 3].map(|byte| record(Body::Value(vec![byte; LENGTH].into()), None));
        let held = || (records.each_ref()).map(|record| !record.value().unwrap().is_unique());
        let mut digests = LargeDigests::default();
        for record in &records {
            digests.of(record, 2 * LENGTH);
        }
        assert_eq!(held(), [true, true, false]);
        digests.expire(0);
        digests.of(&records[1], 2 * LENGTH);
        digests.expire(PERIOD_NS);
        assert_eq!(held(), [false, true, false]);
        digests.of(&records[2], 2 * LENGTH);
        assert_eq!(held(), [false, true, true]);
    }
}
