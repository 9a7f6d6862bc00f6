//! The summary of records that a copy [ingests directly](crate::store::ingestion).
//!
//! **Invariants**
//!
//! 1. While the engine ingests a run, its partitions are durably unindexed. After a failure or a
//!    crash they are therefore counted.
//! 2. A run has no key that was in a memtable when the flusher began. A later merge may miss the
//!    run's record, so its key is looked up again, as after a [restart](super::replay).

use bytes::Bytes;
use mds_types::{Collection, Kind, PartitionId};

use super::checkpoint::Checkpoint;
use super::totals::{Share, Sign};
use super::{Beneath, Changes, Counted, Describe, IndexRun, StoreError, Summary};
use crate::store::{Flusher, SettledRecords, StoredRecord};

/// The first and the last key of each partition in the run that is in progress.
#[derive(Default)]
pub(super) struct IngestedKeys(Vec<(PartitionId, std::ops::RangeInclusive<Bytes>)>);

impl IngestedKeys {
    pub(super) fn may_contain(&self, partition: PartitionId, key: &Bytes) -> bool {
        self.0
            .iter()
            .any(|(other, keys)| *other == partition && keys.contains(key))
    }
}

impl Summary {
    /// The writer names the run that is in progress, or an empty one.
    pub(in crate::store) fn expect_run(&mut self, run: &[SettledRecords]) {
        let key = |record: &StoredRecord| record.header().key.clone();
        let ranges = run.iter().filter_map(|part| {
            Some((
                part.copy.partition,
                key(part.records.first()?)..=key(part.records.last()?),
            ))
        });
        self.ingested = IngestedKeys(ranges.collect());
    }
}

/// Only the value of a collection has to be expanded. `None` if that fails.
fn share_of(describe: Describe, partition: PartitionId, record: &StoredRecord) -> Option<Share> {
    let header = record.header();
    if header
        .collection()
        .is_some_and(|kind| kind != Collection::Page)
    {
        return Some(Share::of(
            describe,
            partition,
            &record.clone().into_record().ok()?,
        ));
    }
    let unexpanded = Beneath {
        kind: Kind::Value,
        collectable: crate::table::is_collectable(header).then(|| Box::new(header.clone())),
        bytes: record.plain_len(),
    };
    Some(Share::of_beneath(
        describe,
        (partition, &header.key),
        header.version.hlc,
        &unexpanded,
    ))
}

impl Flusher {
    /// Adds a run to the summary. `ingest` gives it to the engine, together with its deadlines.
    pub(in crate::store) fn summarize_run(
        &self,
        run: &[SettledRecords],
        counted: &mut Option<Counted>,
        ingest: impl FnOnce(&IndexRun) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let shared = &*self.shared;
        self.keep_counted(counted)?;
        let before = shared.tables.read().summary.checkpoint.clone();
        for partition in run.iter().map(|part| part.copy.partition) {
            let checkpoint = &mut shared.tables.write().summary.checkpoint;
            checkpoint.unindexed.insert(partition);
            checkpoint.to_count.insert(partition);
            checkpoint
                .progress
                .take_if(|count| count.partition == partition);
        }
        shared.save_checkpoint()?;
        let Some((after, index)) = self.with_run(before, run) else {
            return ingest(&IndexRun::default());
        };
        ingest(&index)?;
        shared.tables.write().summary.checkpoint = after;
        shared.save_checkpoint()
    }

    /// `None` if the run has to stay unindexed.
    fn with_run(
        &self,
        mut checkpoint: Checkpoint,
        run: &[SettledRecords],
    ) -> Option<(Checkpoint, IndexRun)> {
        let shared = &*self.shared;
        let describe = shared.durable_describe(&shared.tables.read().summary)?;
        let acceptors = shared.tables.read().acceptors.clone();
        let mut changes = Changes::default();
        for part in run {
            let partition = part.copy.partition;
            for record in &part.records {
                let key = &record.header().key;
                let share = share_of(describe, partition, record)?;
                changes.add(&share, || key.clone(), &acceptors);
                if let Some(count) = &mut checkpoint.progress
                    && count.partition == partition
                    && *key <= count.last_key
                {
                    count.tallies.apply(&share, Sign::Add, &acceptors);
                }
            }
        }
        checkpoint.tallies.merge(&changes.tallies);
        Some((
            checkpoint,
            IndexRun {
                changes: changes.index,
                stale: Vec::new(),
            },
        ))
    }
}
