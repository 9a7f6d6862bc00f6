//! A merge of tables into one run.
//!
//! **Invariants**
//!
//! 1. An entry is left out only if a newer entry hides it, in the inputs or in any newer run.
//!    Snapshots do not matter here, because they keep their own files.
//! 2. A removal is left out only if no older run has its key.
//! 3. Each reference that is left out is counted as stale in its blob file, exactly once.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use lsm_tree::merge::Merger;
use lsm_tree::{InternalValue, Slice, ValueType};

use super::step::{Interrupted, Running};
use crate::engine::fjall::blob::BlobRef;
use crate::engine::fjall::data_file::TableFile;
use crate::engine::fjall::lookup::Wait;
use crate::engine::fjall::output::Output;
use crate::engine::fjall::version::{Run, Version, entries_in, insert_in_order, level_of};
use crate::engine::fjall::version_file::ValueCount;
use crate::engine::{EngineError, Trust};

/// After so many removals whose key an older run has, a merge keeps the others without looking.
/// Each such lookup reads a block.
const NEEDED_REMOVALS_MAX: usize = 256;

/// The values that have lost their reference, by blob file.
type Stale = BTreeMap<u64, ValueCount>;

impl Running<'_> {
    /// Lists the inputs in the run `target`.
    pub(super) fn move_to(&self, target: usize) -> Result<(), Interrupted> {
        Ok(self.tree.commit_notes(|version, _| {
            let moved = self.take_inputs(version);
            insert_in_order(&mut version.runs[target], moved);
        })?)
    }

    /// Replaces the inputs with tables of `table_bytes` in the run `target`.
    pub(super) fn merge_into(
        &mut self,
        target: usize,
        cuts: &[Slice],
        table_bytes: u64,
    ) -> Result<(), Interrupted> {
        let mut output = Output::new(self.tree, level_of(target), table_bytes);
        let stale = match self.write_merged(&mut output, target, cuts) {
            // The check tells which file it is.
            Err(damage @ Interrupted::Damage(..)) => return self.check_inputs().and(Err(damage)),
            written => written?,
        };
        match self.check_inputs() {
            Err(Interrupted::Damage(_, error)) if self.is_trusted() => {
                tracing::warn!(%error, "compaction has replaced a table whose index or filter was damaged");
            }
            checked => checked?,
        }
        Ok(self.tree.commit(output, |version, output, _| {
            self.take_inputs(version);
            self.pass_on_unconverted(version, output);
            for (number, count) in stale {
                if let Some(used) = version.blob_files.get_mut(&number) {
                    used.stale += count;
                }
            }
            output.insert_merged(&mut version.runs[target], self.seqno)
        })?)
    }

    fn is_trusted(&self) -> bool {
        self.tree.health.trust() == Trust::Full
    }

    fn is_input(&self, file: &TableFile) -> bool {
        self.inputs.contains(&file.id())
    }

    fn take_inputs(&self, version: &mut Version) -> Run {
        let runs = version.runs.iter_mut();
        runs.flat_map(|run| run.extract_if(.., |file| self.is_input(file)))
            .collect()
    }

    fn write_merged(
        &mut self,
        output: &mut Output<'_>,
        target: usize,
        mut cuts: &[Slice],
    ) -> Result<Stale, Interrupted> {
        let version = Arc::clone(&self.view.version);
        let mut inputs = Vec::new();
        let mut newer = Vec::new();
        for (index, run) in version.runs.iter().enumerate().skip(target) {
            let (merged, others): (Run, Run) =
                run.iter().cloned().partition(|file| self.is_input(file));
            inputs.push(merged);
            if index > target && self.is_trusted() {
                newer.push(others);
            }
        }
        let first_key = inputs.iter().flatten().map(|file| file.first_key()).min();
        let last_key = inputs.iter().flatten().map(|file| file.last_key()).max();
        let mut stale = Stale::new();
        let (Some(first_key), Some(last_key)) = (first_key, last_key) else {
            return Ok(stale);
        };
        let mut newer_keys = NewerKeys {
            entries: Some(entries_in(
                &newer,
                first_key.clone(),
                Bound::Included(last_key.clone()),
                &self.tree.health,
            )),
            current: Slice::empty(),
        };

        let mut previous_key = Slice::empty();
        let mut needed_removals = 0;
        for entry in Merger::new(inputs.iter().map(|run| scan(run)).collect()) {
            let mut entry = entry.map_err(Interrupted::reading)?;
            let key = &entry.key.user_key;
            self.advance(key.len() + entry.value.len())?;
            if *key == previous_key || newer_keys.contains(key, self)? {
                if let Some(place) = BlobRef::of(&entry).map_err(Interrupted::reading)? {
                    *stale.entry(place.file).or_default() += place.count();
                }
                continue;
            }
            previous_key = key.clone();
            if entry.is_tombstone() && needed_removals < NEEDED_REMOVALS_MAX {
                if !self.may_be_beneath(key, target) {
                    continue;
                }
                needed_removals += 1;
            }
            while cuts.first().is_some_and(|cut| cut <= key) {
                cuts = &cuts[1..];
                output.finish_table()?;
            }
            if let Some(recode) = self.recode
                && entry.key.value_type == ValueType::Value
                && let Some(value) = recode(&entry.value)
            {
                entry.value = value[..].into();
            }
            output.put_entry(entry)?;
        }
        Ok(stale)
    }

    /// Whether a run older than `target` may have the key.
    fn may_be_beneath(&self, key: &[u8], target: usize) -> bool {
        let is_absent = || matches!(self.view.find(key, 0..target, Wait::Yes), Ok(None));
        target > 0 && !(self.is_trusted() && is_absent())
    }
}

/// Reads tables one after the other, past the block cache.
fn scan(run: &[Arc<TableFile>]) -> impl Iterator<Item = lsm_tree::Result<InternalValue>> {
    run.iter().flat_map(|file| {
        let (entries, error) = match file.table.scan() {
            Ok(entries) => (Some(entries), None),
            Err(error) => (None, Some(Err(error))),
        };
        entries.into_iter().flatten().chain(error)
    })
}

/// A cursor on the keys of the newer runs.
struct NewerKeys<I> {
    /// `None` after their end.
    entries: Option<I>,
    current: Slice,
}

impl<I: Iterator<Item = Result<InternalValue, EngineError>>> NewerKeys<I> {
    /// The keys that are asked for have to ascend.
    fn contains(&mut self, key: &Slice, step: &mut Running<'_>) -> Result<bool, Interrupted> {
        while let Some(entries) = &mut self.entries
            && self.current < *key
        {
            match entries.next() {
                Some(Ok(entry)) => {
                    step.advance(entry.key.user_key.len() + entry.value.len())?;
                    self.current = entry.key.user_key;
                }
                Some(Err(error)) if !error.is_damage() => return Err(error.into()),
                // To keep a hidden entry is always safe.
                Some(Err(_)) => {
                    step.tree.health.note_damage();
                    self.entries = None;
                }
                None => self.entries = None,
            }
        }
        Ok(self.current == *key)
    }
}
