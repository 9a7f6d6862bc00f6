//! What JSON and [search](crate::search) need of a working set beyond other commands.

use bytes::Bytes;
use mds_types::Collection;

use super::{Cell, Source, WorkingSet};
use crate::Refusal;
use crate::btree::pages::{PageReader, is_page};
use crate::search::NEEDS_DATABASE;
use crate::value::Value;
use crate::work::Work;

/// The [`Work`] that counts as one step of a script or a transaction.
const WORK_BYTES_PER_STEP: usize = 32;

impl Cell {
    pub(super) fn mark_changed(&mut self) {
        self.is_changed = true;
        self.is_indexed = false;
        self.version = None;
    }
}

impl WorkingSet {
    /// Where its keys come from, if it finds them itself.
    pub fn source(&self) -> Option<&dyn Source> {
        self.source.as_deref()
    }

    pub(crate) fn page_reader(&self) -> &PageReader {
        &self.reader
    }

    /// Whether a command was refused because only the sequencer of a database can run it.
    pub fn needs_sequencer(&self) -> bool {
        self.search.needs_sequencer
    }

    /// Notes that a command can run only at a sequencer, unless this is one.
    ///
    /// # Errors
    /// It is none.
    pub fn require_sequencer(&mut self) -> Result<(), Refusal> {
        if self.source.is_some() {
            return Ok(());
        }
        self.search.needs_sequencer = true;
        Err(NEEDS_DATABASE.into())
    }

    pub(crate) fn begin_work(&self, bytes_max: usize) -> Work {
        let is_repeatable = self.source.is_some();
        Work::new(self.reader.clone(), is_repeatable, bytes_max)
    }

    pub(crate) fn end_work(&mut self, work: &Work) {
        self.work_bytes += work.bytes();
        if let Err(why) = work.check()
            && work.is_exceeded()
        {
            self.over_limit(why);
        }
    }

    /// The steps that the last command has taken beyond [`WorkingSet::steps_of`].
    pub fn take_extra_steps(&mut self) -> usize {
        std::mem::take(&mut self.work_bytes) / WORK_BYTES_PER_STEP
    }

    pub(crate) fn keys_used(&self) -> usize {
        self.cells.len()
    }

    pub(crate) fn has_changed(&self, key: &[u8]) -> bool {
        self.cells.get(key).is_some_and(|cell| cell.is_changed)
    }

    /// Has a key stored, without counting that as a change by the running command.
    pub(crate) fn changed_in_consequence(&mut self, key: &Bytes) {
        self.cell(key).mark_changed();
    }

    /// As [`WorkingSet::set_expiry`], but a JSON document is not indexed again for it.
    pub(crate) fn change_expiry(&mut self, key: &Bytes, expires_at_ms: Option<u64>) {
        let cell = self.cell(key);
        let collection = cell
            .value
            .as_ref()
            .and_then(|value| value.data.collection());
        let is_indexed = !cell.is_changed || cell.is_indexed;
        self.set_expiry(key, expires_at_ms);
        if is_indexed && collection == Some(Collection::Json) {
            self.index_expiry(key, expires_at_ms);
            self.cell(key).is_indexed = true;
        }
    }

    /// What the record of a key will hold, even if it has expired. The working set does not keep a
    /// value that it reads for this.
    pub(crate) fn stored_value(&mut self, key: &Bytes) -> Option<Value> {
        if let Some(cell) = self.cells.get(key).filter(|cell| cell.is_changed) {
            return cell.value.clone();
        }
        let Some(found) = self.source()?.find(key) else {
            self.missing.push(key.clone());
            return None;
        };
        found.and_then(|found| Value::of(found.body, found.expires_at_ms))
    }

    /// The keys under an index that have changed since they were last returned.
    pub(crate) fn take_unindexed(&mut self, is_covered: impl Fn(&[u8]) -> bool) -> Vec<Bytes> {
        let mut keys = Vec::new();
        for position in 0..self.cells.len() {
            if let Some((key, cell)) = self.cells.get_index(position)
                && cell.is_changed
                && !cell.is_indexed
                && !is_page(key)
                && is_covered(key)
            {
                keys.push(key.clone());
                self.cell_at(position).is_indexed = true;
            }
        }
        keys
    }

    pub(crate) fn mark_changes_unindexed(&mut self) {
        for cell in self.cells.values_mut() {
            cell.is_indexed = false;
        }
    }
}
