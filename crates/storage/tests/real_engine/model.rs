//! The map that says what the store must hold, and the comparisons with it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_storage::store::{PageLimit, Pin};
use mds_storage::{StoreError, StoreReader};
use mds_types::slot::partition_of;
use mds_types::{Epoch, PartitionId, Record};

use crate::workload::{Write, key_bytes, key_number};

pub(crate) const PARTITIONS: [PartitionId; 2] = [PartitionId(0), PartitionId(1)];

const PAGE: PageLimit = PageLimit {
    records: 200,
    bytes: 256 * 1024,
};

/// Some records, and the key after which the next page begins.
type Page = (Vec<Record>, Option<Bytes>);

#[derive(Clone, Default)]
pub(crate) struct Model {
    /// The last write of each key that has not been collected.
    pub(crate) writes: BTreeMap<u64, Write>,
    /// When the last collection began. If it was interrupted, what was dead then may be absent.
    pub(crate) collection_time: u64,
}

impl Model {
    /// The size of all records, without compression.
    pub(crate) fn bytes(&self) -> u64 {
        let size = |write: &Write| write.record(Epoch(1)).encoded_len() as u64;
        self.writes.values().map(size).sum()
    }

    /// Reads a key in both ways. Like the other checks, it panics at a wrong result and returns
    /// the error of a failed read.
    pub(crate) fn check_key(&self, reader: &StoreReader, key: u64) -> Result<(), StoreError> {
        let name = key_bytes(key);
        if let Some(found) = reader.get_without_waiting(&name) {
            self.compare("a read without waiting", key, found.as_ref());
        }
        self.compare("a read", key, reader.get(&name)?.as_ref());
        Ok(())
    }

    pub(crate) fn check_scan(&self, reader: &StoreReader) -> Result<(), StoreError> {
        self.check_pages("a scan", |partition, after| {
            let (records, more) = reader.scan_page(partition, after, PAGE.records, PAGE.bytes)?;
            let end = more.then(|| records.last().unwrap().key.clone());
            Ok((records, end))
        })
    }

    pub(crate) fn check_pin(&self, pin: &Pin) -> Result<(), StoreError> {
        self.check_pages("a pin", |partition, after| {
            let page = pin.scan((partition, &[]), after, PAGE)?;
            let keys: Vec<_> = page
                .records
                .iter()
                .map(|record| record.key.clone())
                .collect();
            assert!(pin.get((partition, &[]), &keys, PAGE)?.records == page.records);
            Ok((page.records, page.end))
        })
    }

    /// Checks each page before it reads the next, so that a later error excuses no missing key.
    fn check_pages(
        &self,
        what: &str,
        read: impl Fn(PartitionId, Option<&[u8]>) -> Result<Page, StoreError>,
    ) -> Result<(), StoreError> {
        for partition in PARTITIONS {
            let mut after = None;
            loop {
                let (records, end) = read(partition, after.as_deref())?;
                assert!(records.is_sorted_by(|left, right| left.key < right.key));
                let first = after.as_deref().map_or(0, |key| key_number(key) + 1);
                let range = first..=end.as_deref().map_or(u64::MAX, key_number);
                let mut seen = BTreeSet::new();
                for record in &records {
                    let key = key_number(&record.key);
                    assert!(range.contains(&key), "{what} shows key {key} in {range:?}");
                    self.compare(what, key, Some(record));
                    seen.insert(key);
                }
                for (&key, _) in self.writes.range(range) {
                    if !seen.contains(&key)
                        && partition_of(&key_bytes(key), PARTITIONS.len() as u16) == partition
                    {
                        self.compare(what, key, None);
                    }
                }
                if end.is_none() {
                    break;
                }
                after = end;
            }
        }
        Ok(())
    }

    fn compare(&self, what: &str, key: u64, found: Option<&Record>) {
        let expected = self.writes.get(&key);
        let is_right = match found {
            Some(record) => expected.is_some_and(|write| write.record(record.epoch) == *record),
            None => expected.is_none_or(|write| write.is_dead_at(self.collection_time)),
        };
        assert!(
            is_right,
            "{what} shows a wrong record of key {key}: time and length {:?}, expected {:?}",
            found.map(|record| (record.version.hlc.0, record.value().map(Bytes::len))),
            expected.map(|write| (write.time, write.value.as_ref().map(Bytes::len))),
        );
    }
}
