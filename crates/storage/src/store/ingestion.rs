//! Direct ingestion: the settled records of a copy go into the engine as a sorted run.
//!
//! They skip the lookup, the WAL and the memtable, and stay compressed. That is safe for a value
//! of an epoch up to the copy's watermark, with a version below the floor of the next epoch:
//!
//! - It needs no row in the epoch index.
//! - All replicas agree on the last settled version of its key, and every later epoch has only
//!   versions above the floor. So it wins against nothing that is here or can still arrive.
//! - A partition that is being copied collects no tombstones, so an absent key was never here.
//!
//! Merging such a record therefore means to add it *beneath* everything else.
//!
//! **Invariants**
//!
//! 1. A record is ingested only if the store lacks its key. No flush runs in between.
//! 2. Its partition is still being copied with the same watermark and chain.
//! 3. One run is in progress at a time, and its outcome is reported once. After a success it is
//!    durable. After a failure or a crash any part of it may be there, and it can come again.
//! 4. The WAL knows the greatest version of each database, because the caller has merged a record
//!    that is at least as new.

use bytes::Bytes;
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::{Epoch, Hlc, Kind, Record};

use super::summary::IndexRun;
use super::{
    Compression, Flusher, PartitionState, Purpose, Settlement, Store, StoreError, StoredRecord,
};
use crate::engine::EngineError;
use crate::keys::{ENGINE_KEY_PREFIX_BYTES, Keyspace, engine_key, engine_range};
use crate::ledger::has_passed;
use crate::stored;

/// One partition's part of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettledRecords {
    /// The partition, with the watermark and the chain of its copy.
    pub copy: Settlement,
    /// Records that [`SettledRecords::admits`], in strictly ascending key order.
    pub records: Vec<StoredRecord>,
}

impl SettledRecords {
    /// Whether a copy with this watermark may ingest a record. `floor` is that of the next epoch.
    pub fn admits(watermark: Epoch, floor: Hlc, record: &Record) -> bool {
        has_passed(watermark, record.epoch)
            && record.version.hlc < floor
            && record.kind() == Kind::Value
            && (1..=KEY_BYTES_MAX).contains(&record.key.len())
    }
}

/// The run that the writer has handed to the flusher.
#[derive(Default)]
pub(super) enum Ingestion {
    #[default]
    Idle,
    Waiting(Vec<SettledRecords>),
    Running,
    Ended {
        is_durable: bool,
    },
}

impl Ingestion {
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self, Ingestion::Waiting(_))
    }
}

impl Store {
    /// Hands a run to the flusher, by ascending partition. False if another is in progress.
    pub fn begin_ingestion(&mut self, run: Vec<SettledRecords>) -> bool {
        if self.is_ingesting() {
            return false;
        }
        let headers = run
            .iter()
            .flat_map(|part| &part.records)
            .map(StoredRecord::header);
        if let Some(newest) = headers.max_by_key(|header| header.version) {
            self.history
                .keep(Purpose::Sync, &newest.key, newest.version, None);
        }
        self.shared.tables.write().summary.expect_run(&run);
        *self.shared.ingestion.lock() = Ingestion::Waiting(run);
        true
    }

    /// Whether [`Store::take_ingested`] has an outcome to report, now or later.
    pub fn is_ingesting(&self) -> bool {
        !matches!(*self.shared.ingestion.lock(), Ingestion::Idle)
    }

    /// Once the ingestion has ended: whether its whole run is durable.
    pub fn take_ingested(&mut self) -> Option<bool> {
        let mut ingestion = self.shared.ingestion.lock();
        let Ingestion::Ended { is_durable } = *ingestion else {
            return None;
        };
        *ingestion = Ingestion::Idle;
        drop(ingestion);
        self.shared.tables.write().summary.expect_run(&[]);
        Some(is_durable)
    }
}

impl Flusher {
    /// Ingests the run that waits. False if there is none.
    pub(super) fn ingest_settled(&self) -> Result<bool, StoreError> {
        let shared = &*self.shared;
        let mut flushing = shared.flushing.lock();
        let mut run = {
            let mut ingestion = shared.ingestion.lock();
            let Ingestion::Waiting(run) = &mut *ingestion else {
                return Ok(false);
            };
            let run = std::mem::take(run);
            *ingestion = Ingestion::Running;
            run
        };
        let is_ready = run.iter_mut().all(|part| {
            let prepared = self.prepare(part);
            prepared.unwrap_or_else(|error| {
                tracing::error!(%error, "cannot ingest the records of a copy");
                false
            })
        });
        let mut written = Ok(());
        if is_ready {
            let records = run.iter().flat_map(|part| &part.records);
            let bytes = records.map(|record| record.bytes().len()).sum();
            written = self.attempt(&mut flushing, bytes, |flushing| {
                self.summarize_run(&run, &mut flushing.counted, |index| {
                    self.write_run(&run, index)
                })
            });
        }
        let is_durable = is_ready && written.is_ok();
        *shared.ingestion.lock() = Ingestion::Ended { is_durable };
        written.map(|()| true)
    }

    /// Leaves the records that the store lacks, in a form that its engine may hold. False if their
    /// copy has ended.
    fn prepare(&self, part: &mut SettledRecords) -> Result<bool, StoreError> {
        let copy = part.copy;
        let ledger = self.shared.ledger.get();
        let is_copying = matches!(ledger.partition(copy.partition).state,
            PartitionState::Streaming { settled, chain, .. }
                if settled == copy.epoch && chain == copy.chain);
        if !is_copying {
            return Ok(false);
        }
        let tables = &self.shared.tables;
        part.records
            .retain(|record| tables.read().get(&record.header().key).is_none());
        self.drop_present(part)?;
        if self.compression() == Compression::None {
            for record in &mut part.records {
                let plain = stored::expand(record.bytes().clone()).and_then(StoredRecord::decode);
                *record = plain.map_err(|error| StoreError::record("a copied page", 0, error))?;
            }
        }
        Ok(true)
    }

    /// One scan finds the keys that clients have written, or that an earlier attempt has brought.
    fn drop_present(&self, part: &mut SettledRecords) -> Result<(), StoreError> {
        let partition = part.copy.partition;
        let Some((first, last)) = part.records.first().zip(part.records.last()) else {
            return Ok(());
        };
        let from = engine_key(partition, Keyspace::Eventual, &first.header().key);
        let (to, _) = engine_range(partition, Keyspace::Eventual, Some(&last.header().key));
        let mut unchecked = std::mem::take(&mut part.records).into_iter().peekable();
        let visited = self
            .shared
            .readable_engine()?
            .visit_keys(&from, &to, &mut |key| {
                let key = key.get(ENGINE_KEY_PREFIX_BYTES..).unwrap_or_default();
                while let Some(record) = unchecked.next_if(|record| record.header().key <= key) {
                    if record.header().key != key {
                        part.records.push(record);
                    }
                }
                true
            });
        part.records.extend(unchecked);
        self.shared.noting_damage(Some(partition), visited)
    }

    fn write_run(&self, run: &[SettledRecords], index: &IndexRun) -> Result<(), StoreError> {
        let shared = &*self.shared;
        self.pace.begin();
        let recode = self.recode();
        let stored = |bytes: &Bytes| recode(bytes).unwrap_or_else(|| bytes.clone());
        let mut items = run.iter().flat_map(|part| {
            part.records.iter().enumerate().map(|(at, record)| {
                self.step_at(at);
                let key = engine_key(
                    part.copy.partition,
                    Keyspace::Eventual,
                    &record.header().key,
                );
                (key, Some(stored(record.bytes())))
            })
        });
        // Without the deadlines, the run overlaps no later one, and compaction can just move it.
        let mut deadlines = index.merged_with(std::iter::empty());
        let ingested = shared
            .engine
            .ingest(&mut items)
            .and_then(|()| shared.engine.ingest(&mut deadlines));
        shared.skips.lock().clear();
        match ingested {
            // A failed write says nothing about the stored data.
            Err(error @ EngineError::Io(_)) => return Err(error.into()),
            ingested => shared.noting_damage(None, ingested)?,
        }
        shared.mark_step()?;
        shared.write_manifest(|_| true)
    }
}
