//! The records that a run has written: found by hash while it runs, and sorted once at its end.

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use mds_types::Record;

use crate::sequencer::overlay::HashedKey;

/// The latest record of each key.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// In the order in which their keys were first written.
    records: Vec<Record>,
    /// The hash of each key, and the index of its record. It is never iterated.
    indexes: HashTable<(u64, usize)>,
}

impl Writes {
    pub(super) fn records(&self) -> &[Record] {
        &self.records
    }

    pub(super) fn get(&self, key: HashedKey<'_>) -> Option<&Record> {
        let is_it = |(_, index): &(u64, usize)| self.records[*index].key == key.bytes;
        let (_, index) = self.indexes.find(key.hash, is_it)?;
        Some(&self.records[*index])
    }

    pub(super) fn reserve(&mut self, count: usize) {
        self.records.reserve(count);
        self.indexes.reserve(count, |(hash, _)| *hash);
    }

    pub(super) fn insert(&mut self, record: Record) {
        let hash = HashedKey::new(&record.key).hash;
        let is_it = |(_, index): &(u64, usize)| self.records[*index].key == record.key;
        match self.indexes.entry(hash, is_it, |(hash, _)| *hash) {
            Entry::Occupied(known) => self.records[known.get().1] = record,
            Entry::Vacant(new) => {
                new.insert((hash, self.records.len()));
                self.records.push(record);
            }
        }
    }

    pub(super) fn into_sorted(mut self) -> Vec<Record> {
        mds_storage::sort_by_key_bytes(&mut self.records, |record| &record.key);
        self.records
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mds_types::{Body, Epoch};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn writes_behave_like_a_sorted_map(keys in vec(vec(0..2_u8, 0..5), 0..40)) {
            let (mut writes, mut model) = (Writes::default(), BTreeMap::new());
            for (epoch, parts) in (0..).map(Epoch).zip(keys) {
                let record = Record {
                    key: [7].iter().chain(&parts).flat_map(|part| [*part; 3]).collect(),
                    version: Default::default(),
                    epoch,
                    expires_at_ms: None,
                    body: Body::Tombstone,
                };
                prop_assert_eq!(writes.get(HashedKey::new(&record.key)), model.get(&record.key));
                writes.insert(record.clone());
                model.insert(record.key.clone(), record);
            }
            prop_assert_eq!(writes.into_sorted(), Vec::from_iter(model.into_values()));
        }
    }
}
