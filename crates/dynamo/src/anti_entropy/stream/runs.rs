//! The sorted runs that copies collect for direct ingestion.
//!
//! **Invariants**
//!
//! 1. One run is being filled while the store ingests another. All partitions share them.
//! 2. A partition's milestone waits in the last run that has records of it, because those are only
//!    in memory until then.

use std::collections::BTreeMap;

use mds_storage::store::{SettledRecords, Settlement, StoredRecord};
use mds_types::PartitionId;

use super::copy::Milestone;
use crate::CoreConfig;

/// A run that does not fill up is ingested after this long. A restart loses no more work.
const AGE_NS_MAX: u64 = 10_000_000_000;

type Milestones = BTreeMap<PartitionId, Milestone>;

#[derive(Debug, Default)]
struct Run {
    parts: BTreeMap<PartitionId, SettledRecords>,
    milestones: Milestones,
    bytes: usize,
    pages: u32,
    due_ns: u64,
}

#[derive(Debug, Default)]
pub(super) struct Runs {
    filling: Run,
    ingesting: Option<Milestones>,
}

impl Runs {
    pub(super) fn is_empty(&self) -> bool {
        self.filling.pages == 0 && self.ingesting.is_none()
    }

    pub(super) fn is_full(&self, config: &CoreConfig) -> bool {
        self.filling.bytes >= config.memory.budget().copy_run
            || self.filling.pages >= config.copies.run_pages
    }

    /// Adds records of a copy's next page, which keep all its `page_bytes` in memory.
    pub(super) fn add(
        &mut self,
        copy: Settlement,
        records: Vec<StoredRecord>,
        page_bytes: usize,
        milestone: Milestone,
        now_ns: u64,
    ) {
        let run = &mut self.filling;
        if run.pages == 0 {
            run.due_ns = now_ns + AGE_NS_MAX;
        }
        run.pages += 1;
        // A growing vector may have twice the room that it needs.
        run.bytes += page_bytes + 2 * size_of_val(&records[..]);
        run.milestones.insert(copy.partition, milestone);
        let empty = SettledRecords {
            copy,
            records: Vec::new(),
        };
        run.parts
            .entry(copy.partition)
            .or_insert(empty)
            .records
            .extend(records);
    }

    /// The milestone of a partition that has records in a run.
    pub(super) fn last_milestone(&mut self, partition: PartitionId) -> Option<&mut Milestone> {
        let filling = self.filling.milestones.get_mut(&partition);
        filling.or_else(|| self.ingesting.as_mut()?.get_mut(&partition))
    }

    /// The run that the store is to ingest now. `is_idle`: no further page is expected.
    pub(super) fn take_due(
        &mut self,
        config: &CoreConfig,
        now_ns: u64,
        is_idle: bool,
    ) -> Option<Vec<SettledRecords>> {
        let is_due = is_idle || self.is_full(config) || now_ns >= self.filling.due_ns;
        if !is_due || self.filling.pages == 0 || self.ingesting.is_some() {
            return None;
        }
        let run = std::mem::take(&mut self.filling);
        self.ingesting = Some(run.milestones);
        Some(run.parts.into_values().collect())
    }

    /// Returns the milestones that have waited for the store.
    pub(super) fn end_ingestion(&mut self) -> Milestones {
        self.ingesting.take().unwrap_or_default()
    }

    pub(super) fn forget(&mut self, partition: PartitionId) {
        self.filling.parts.remove(&partition);
        self.filling.milestones.remove(&partition);
        if let Some(milestones) = &mut self.ingesting {
            milestones.remove(&partition);
        }
    }
}
