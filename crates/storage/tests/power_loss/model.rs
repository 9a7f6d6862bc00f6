//! What a store has to hold, and the comparison with it.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_storage::StoreReader;
use mds_storage::store::PartitionState;
use mds_types::slot::partition_of;
use mds_types::{Hlc, Kind, PartitionId, Record};

use crate::Outcome;
use crate::workload::{KEYS, key};

pub(crate) const PARTITIONS: [PartitionId; 2] = [PartitionId(0), PartitionId(1)];

pub(crate) fn partition(key: &[u8]) -> PartitionId {
    partition_of(key, PARTITIONS.len() as u16)
}

#[derive(Clone, Default)]
pub(crate) struct Model {
    /// The time of the last write that was tried.
    pub(crate) time: u64,
    /// The last acknowledged write of each key.
    pub(crate) acknowledged: BTreeMap<Bytes, Record>,
    /// These may or may not have happened.
    pub(crate) writes_in_flight: Vec<Record>,
    pub(crate) wipe_in_flight: Option<PartitionId>,
    /// Tombstones up to this time may have been collected.
    pub(crate) collected_up_to: Hlc,
}

impl Model {
    pub(crate) fn acknowledge(&mut self, record: Record) {
        self.acknowledged.insert(record.key.clone(), record);
    }

    pub(crate) fn wipe(&mut self, wiped: PartitionId) {
        self.acknowledged.retain(|key, _| partition(key) != wiped);
    }

    /// Takes over what the store has kept of the changes in flight. From then on it has to stay.
    pub(crate) fn resolve(&mut self, reader: &StoreReader) -> Outcome {
        if let Some(wiped) = self.wipe_in_flight.take()
            && reader.ledger().partition(wiped).state != PartitionState::Held
        {
            self.wipe(wiped);
        }
        for record in std::mem::take(&mut self.writes_in_flight) {
            if reader.get(&record.key)?.as_ref() == Some(&record) {
                self.acknowledge(record);
            }
        }
        Ok(())
    }

    /// Compares a scan, a lookup of each key, and the store's totals.
    pub(crate) fn check(&self, reader: &StoreReader) -> Outcome {
        for checked in PARTITIONS {
            let keys = (0..KEYS).map(key).filter(|key| partition(key) == checked);
            if reader.ledger().partition(checked).state == PartitionState::Wiping {
                // Nothing reads it, and any part of it may be left.
                keys.into_iter()
                    .try_for_each(|key| self.compare("a wipe", &key, None))?;
                continue;
            }
            let records = reader.scan(checked, None, usize::MAX)?.into_iter();
            let scanned = BTreeMap::from_iter(records.map(|record| (record.key.clone(), record)));
            for key in keys {
                self.compare("a scan", &key, scanned.get(&key))?;
                self.compare("a lookup", &key, reader.get(&key)?.as_ref())?;
            }
            if let Some(difference) = reader.check_summary(checked)? {
                return Err(format!("the totals are wrong: {difference}").into());
            }
        }
        Ok(())
    }

    fn compare(&self, what: &str, key: &Bytes, found: Option<&Record>) -> Outcome {
        let expected = self.acknowledged.get(key);
        let may_be_collected = |record: &Record| {
            record.kind() == Kind::Tombstone && record.version.hlc <= self.collected_up_to
        };
        if found == expected || found.is_none() && expected.is_some_and(may_be_collected) {
            return Ok(());
        }
        let describe = |record: &Record| (record.kind(), record.version.hlc.0);
        let found = found.map(describe);
        let expected = expected.map(describe);
        Err(format!("{what} shows {found:?} for {key:?}, in place of {expected:?}").into())
    }
}
