//! Reading single keys, Merkle leaves and the ledger: tables first, then the disk.

use std::sync::Arc;

use mds_types::planted;
use mds_types::{Epoch, PartitionId, Record, Version};

use super::shared::Shared;
use super::{Ledger, Prepare, StoreError, StoreStats, Tables, Undecided};
use crate::closed_leaves::Sum;
use crate::epoch_index::{Known, Leaves};
use crate::ledger::has_passed;
use crate::runs::RunInfo;
use crate::table::{Written, leaves_of};

/// Reads a store from any thread. What it sees is durable by the policy.
#[derive(Clone)]
pub struct StoreReader {
    pub(super) shared: Arc<Shared>,
}

/// An answer from memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Lookup {
    /// The newest record of the key, a tombstone perhaps.
    Found(Record),
    /// Not in memory: [`StoreReader::get`] has to ask the engine.
    Ask,
}

impl StoreReader {
    pub(super) fn new(shared: Arc<Shared>) -> StoreReader {
        StoreReader { shared }
    }

    /// The caches of short and of large records.
    pub fn caches(&self) -> [&dyn mds_types::cache::Resizable; 2] {
        [&self.shared.cache, &self.shared.cache.large]
    }

    /// Has flushes call `resize` while they add records to the caches. Only the first call counts.
    pub fn resize_caches_with(&self, resize: impl Fn() + Send + Sync + 'static) {
        self.shared.cache.resize.get_or_init(|| Box::new(resize));
    }

    /// The newest record of a key, tombstones included. May read the disk.
    ///
    /// # Errors
    /// If the engine fails, if what it holds is damaged, and if the store is poisoned.
    pub fn get(&self, key: &[u8]) -> Result<Option<Record>, StoreError> {
        let ticket = self.shared.cache.ticket();
        self.get_or(key, || {
            let partition = self.partition_of(key);
            self.shared.get_beneath_tables(ticket, partition, key)
        })
    }

    /// The record of a key, read past the cache: what the engine shows, where no table hides it.
    pub(super) fn get_uncached(&self, key: &[u8]) -> Result<Option<Record>, StoreError> {
        self.get_or(key, || self.shared.get_from_engine(key))
    }

    pub(super) fn get_or(
        &self,
        key: &[u8],
        beneath: impl FnOnce() -> Result<Option<Record>, StoreError>,
    ) -> Result<Option<Record>, StoreError> {
        self.shared.check_sound()?;
        let entry = self.shared.tables.read().get(key).cloned();
        match entry {
            Some(entry) if entry.gone => Ok(None),
            Some(entry) => Ok(Some(self.shared.decode(&entry)?)),
            // Not in the tables at that moment, so the engine shows it now, or something newer.
            None => beneath(),
        }
    }

    /// Whether a vote on several keys, which this one is one of, is not known to be decided here.
    /// To be asked *after* the key was read: its record may then be half of something.
    pub fn is_tied(&self, key: &[u8]) -> bool {
        self.tied_by(key).is_some()
    }

    /// The ballot of that vote.
    pub fn tied_by(&self, key: &[u8]) -> Option<Version> {
        let tables = self.shared.tables.read();
        tables.intents.get(key).map(|intent| intent.ballot)
    }

    /// All that is here of the vote on several keys that ties this one to others, as it was at one
    /// moment; none if the key is not tied.
    ///
    /// # Errors
    /// As [`StoreReader::get`]; [`StoreError::Undecided`] if the vote has gone on meanwhile.
    pub fn undecided(&self, key: &[u8]) -> Result<Option<Undecided>, StoreError> {
        let intent_of = || self.shared.tables.read().intents.get(key).cloned();
        let Some(intent) = intent_of() else {
            return Ok(None);
        };
        let mut records = Vec::new();
        for key in &intent.keys {
            records.extend(self.get(key)?);
        }
        // What a vote stores comes with a tie of its own.
        let is_as_before = intent_of().is_some_and(|now| Arc::ptr_eq(&now, &intent));
        let vote = Prepare {
            keys: intent.keys.clone(),
            ballot: intent.ballot,
            epoch: intent.epoch,
            wants_lineage: false,
            is_cleanup: false,
        };
        match is_as_before {
            true => Ok(Some(Undecided { vote, records })),
            false => Err(StoreError::Undecided),
        }
    }

    /// The newest record of a key if it is in memory, without reading the disk.
    pub fn get_in_memory(&self, key: &[u8]) -> Lookup {
        if self.shared.is_poisoned() {
            // `get` says why.
            return Lookup::Ask;
        }
        let entry = self.shared.tables.read().get(key).cloned();
        let record = match entry {
            // That a key is gone is rare enough to be told by `get`.
            Some(entry) if entry.gone => None,
            Some(entry) => self.shared.decode(&entry).ok(),
            None => self.shared.get_from_cache(key),
        };
        record.map_or(Lookup::Ask, Lookup::Found)
    }

    /// The leaves of a partition's Merkle tree for an epoch, exact: from memory, or rebuilt from
    /// the rows, which reads run files. `None` if there is no set to compare: the partition is not
    /// here, its watermark (or the one of the replica that it is streamed from) has passed the
    /// epoch, or its rows may be missing ([`Ledger::rows_lost`]).
    ///
    /// # Errors
    /// As [`StoreReader::visit_rows`].
    pub fn leaves(
        &self,
        epoch: Epoch,
        partition: PartitionId,
    ) -> Result<Option<Leaves>, StoreError> {
        self.shared.check_sound()?;
        // Before the ledger: whatever that does not say yet discards the sum.
        let known = self.shared.tables.read().index.summed.get(epoch, partition);
        let sum = known.unwrap_or_else(|| {
            let index = &mut self.shared.tables.write().index;
            index.summed.get_or_begin(epoch, partition)
        });
        let ledger = self.shared.ledger.get();
        let entry = ledger.partition(partition);
        let is_lost = has_passed(ledger.rows_lost(partition), epoch);
        if !entry.is_indexed() || has_passed(entry.no_new_rows(), epoch) || is_lost {
            return Ok(None);
        }
        planted!(RowGoesWithRecord => return self.rebuilt_leaves(epoch, partition).map(Some));
        let id = match sum {
            Sum::Kept(leaves) => return Ok(Some(leaves)),
            Sum::InProgress(id) => id,
        };
        let leaves = self.sum_up(&ledger, epoch, partition)?;
        // Into an epoch that was still open then, rows may have come uncounted.
        if has_passed(ledger.closed, epoch) {
            let index = &mut self.shared.tables.write().index;
            index.summed.keep(epoch, partition, id, leaves.clone());
        }
        Ok(Some(leaves))
    }

    fn sum_up(
        &self,
        ledger: &Ledger,
        epoch: Epoch,
        partition: PartitionId,
    ) -> Result<Leaves, StoreError> {
        if let Some(leaves) = self.known_leaves(epoch, partition)? {
            return Ok(leaves);
        }
        if has_passed(ledger.closed, epoch)
            && let Some(leaves) = self.rebuild(epoch, partition)?
        {
            return Ok(leaves);
        }
        self.rebuilt_leaves(epoch, partition)
    }

    /// The leaves, without reading the disk, if they are known.
    pub(super) fn known_leaves(
        &self,
        epoch: Epoch,
        partition: PartitionId,
    ) -> Result<Option<Leaves>, StoreError> {
        // Of one moment: a flush moves rows from here to there.
        let (known, active, frozen) = {
            let tables = self.shared.tables.read();
            let Known::Leaves(known) = tables.index.get(epoch, partition) else {
                return Ok(None);
            };
            let active = tables.active.written(Some(epoch), Some(partition));
            (known, active.collect::<Vec<_>>(), tables.frozen.clone())
        };
        let mut leaves = known;
        let options = &self.shared.options;
        let mut add = |written: &mut dyn Iterator<Item = Written>| {
            let of_table = leaves_of(written, options.bucket_count, options.row_seed);
            // It was valid when it went in, so a failure is broken memory.
            let of_table = of_table.map_err(|error| StoreError::record("table", 0, error))?;
            leaves.add_all(&of_table);
            Ok::<(), StoreError>(())
        };
        add(&mut active.into_iter())?;
        for table in &frozen {
            add(&mut table.written(Some(epoch), Some(partition)))?;
        }
        Ok(Some(leaves))
    }

    /// Rebuilds the leaves of a closed epoch from its run files, and remembers them. `None` if some
    /// of its rows are in tables still, or come in just now.
    fn rebuild(&self, epoch: Epoch, partition: PartitionId) -> Result<Option<Leaves>, StoreError> {
        let has_rows = |tables: &Tables| {
            let frozen = tables.frozen.iter().map(|table| &**table);
            let mut all = frozen.chain([&tables.active]);
            all.any(|table| {
                let mut written = table.written(Some(epoch), Some(partition));
                written.next().is_some()
            })
        };
        let changes = {
            let tables = self.shared.tables.read();
            match tables.index.get(epoch, partition) {
                Known::No(changes) if !has_rows(&tables) => changes,
                _ => return Ok(None),
            }
        };
        let leaves = self.rebuilt_leaves(epoch, partition)?;
        let mut tables = self.shared.tables.write();
        let is_kept = !has_rows(&tables)
            && tables
                .index
                .install(epoch, partition, changes, leaves.clone());
        Ok(is_kept.then_some(leaves))
    }

    /// The partition of a key.
    pub fn partition_of(&self, key: &[u8]) -> PartitionId {
        mds_types::slot::partition_of(key, self.shared.options.partition_count)
    }

    /// The number of partitions.
    pub fn partition_count(&self) -> u16 {
        self.shared.options.partition_count
    }

    /// What this replica has promised about epochs: a snapshot, cheap.
    pub fn ledger(&self) -> Arc<Ledger> {
        self.shared.ledger.get()
    }

    /// The run files, by epoch and segment.
    pub fn runs(&self) -> Vec<RunInfo> {
        self.shared.runs.list()
    }

    /// Drops the run files of the epochs that are collected in every partition that is here,
    /// durably, except those that are kept for backups. Rows still in tables come back with their
    /// flush. Returns the number of files. Waits for a flush that is going on.
    ///
    /// # Errors
    /// If the disk fails, which poisons the store.
    pub fn drop_collected_index(&self) -> Result<usize, StoreError> {
        self.shared.check_sound()?;
        // Not while a segment is between its commit point and its deletion.
        let _flushing = self.shared.flushing.lock();
        let ledger = self.shared.ledger.get();
        // Where nothing is here, no row is of use to anybody.
        let up_to = ledger.collected_everywhere().unwrap_or(ledger.closed);
        if up_to == Epoch(0) {
            return Ok(0);
        }
        let droppable = self.shared.droppable_rows(up_to)?;
        let removed = self.shared.remove_runs(|info| info.epoch <= droppable)?;
        self.shared.tables.write().index.drop_up_to(up_to);
        Ok(removed)
    }

    /// Counters and gauges.
    pub fn stats(&self) -> StoreStats {
        self.shared.stats()
    }
}
