//! A merge of tables into one run.
//!
//! **Invariants**
//!
//! 1. A value is left out only if a newer entry hides it, in the inputs or in any newer run, and no
//!    snapshot sees it.
//! 2. A removal is also left out if no older entry of its key stays, here or in an older run.
//! 3. Each reference that is left out is counted as stale in its blob file, exactly once.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use lsm_tree::merge::Merger;
use lsm_tree::{InternalValue, SeqNo, Slice, ValueType};
use mds_types::planted;

use super::newer_keys::NewerKeys;
use super::scan::RunScan;
use super::step::{Interrupted, Running};
use crate::engine::FileId;
use crate::engine::lsm::blob::BlobRef;
use crate::engine::lsm::lookup::Wait;
use crate::engine::lsm::output::Output;
use crate::engine::lsm::version::{Run, entries_in, level_of};
use crate::engine::lsm::version_file::ValueCount;
use crate::engine::lsm::visibility::Lifetime;

/// After so many removals whose key an older run has, a merge keeps the others without looking.
/// Each such lookup reads a block.
const NEEDED_REMOVALS_MAX: usize = 256;

/// The values that have lost their reference, by blob file.
type Stale = BTreeMap<u64, ValueCount>;

/// Where the tables of a merge end.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a> {
    pub(super) table_bytes: u64,
    /// A new table begins at each of these keys.
    pub(super) cuts: &'a [Slice],
    pub(super) table_bytes_after_cut: u64,
}

impl Running<'_> {
    /// Replaces the inputs with tables in the run `target`.
    pub(super) fn merge_into(
        &mut self,
        target: usize,
        layout: Layout<'_>,
    ) -> Result<(), Interrupted> {
        let mut output = Output::new(self.tree, level_of(target), layout.table_bytes);
        let verified = RefCell::default();
        let written = self.write_merged(&mut output, target, layout, &verified);
        let verified = verified.into_inner();
        let stale = match written {
            // The check tells which file it is.
            Err(damage @ Interrupted::Damage(..)) => {
                return self.check_inputs(&verified).and(Err(damage));
            }
            written => written?,
        };
        match self.check_inputs(&verified) {
            Err(Interrupted::Damage(_, error)) if self.is_trusted() => {
                tracing::warn!(%error, "replacing a table with a damaged index or filter");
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

    fn write_merged(
        &mut self,
        output: &mut Output<'_>,
        target: usize,
        layout: Layout<'_>,
        verified: &RefCell<BTreeSet<FileId>>,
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
        let last_key = inputs.iter().flatten().map(|file| file.last_key()).max();
        let mut stale = Stale::new();
        let Some(last_key) = last_key else {
            return Ok(stale);
        };
        let health = &self.tree.health;
        let mut newer_keys = NewerKeys::new(|from: &Slice| {
            let to = Bound::Included(last_key.clone());
            entries_in(&newer, from.clone(), to, health)
        });

        let scans = inputs.iter().map(|run| RunScan::new(run, verified));
        let mut entries = Merger::new(scans.collect());
        let mut read = || entries.next().transpose().map_err(Interrupted::reading);
        let mut next = read()?;
        let mut kept: Vec<(InternalValue, Option<SeqNo>)> = Vec::new();
        let mut needed_removals = 0;
        let mut cuts = layout.cuts;
        while let Some(key) = next.as_ref().map(|entry| entry.key.user_key.clone()) {
            let mut hidden_at = newer_keys.oldest_seqno_of(&key, self)?;
            while let Some(entry) = next.take_if(|entry| entry.key.user_key == key) {
                self.advance(key.len() + entry.value.len())?;
                let written_at = entry.key.seqno;
                if hidden_at.is_none_or(|hidden_at| {
                    self.readers.see(Lifetime {
                        written_at,
                        hidden_at,
                    })
                }) {
                    kept.push((entry, hidden_at));
                } else if let Some(place) = BlobRef::of(&entry).map_err(Interrupted::reading)? {
                    *stale.entry(place.file).or_default() += place.count();
                }
                hidden_at = Some(written_at);
                next = read()?;
            }
            while needed_removals < NEEDED_REMOVALS_MAX
                && kept.last().is_some_and(|(oldest, _)| oldest.is_tombstone())
            {
                if self.may_be_beneath(&key, target) && !planted!(RemovalDroppedEarly) {
                    needed_removals += 1;
                    break;
                }
                kept.pop();
            }
            while cuts.first().is_some_and(|cut| *cut <= key) {
                cuts = &cuts[1..];
                output.finish_table()?;
                output.set_file_bytes(layout.table_bytes_after_cut);
            }
            for (entry, hidden_at) in kept.drain(..) {
                output.put_entry(self.converted(entry), hidden_at)?;
            }
            output.end_key()?;
        }
        Ok(stale)
    }

    fn converted(&mut self, mut entry: InternalValue) -> InternalValue {
        if entry.key.value_type == ValueType::Value
            && let Some(value) = self.convert(&entry.value)
        {
            entry.value = value[..].into();
        }
        entry
    }

    /// Whether a run older than `target` may have the key.
    fn may_be_beneath(&self, key: &[u8], target: usize) -> bool {
        let is_absent = || {
            matches!(
                self.view.find(key, 0..target, SeqNo::MAX, Wait::Yes),
                Ok(None)
            )
        };
        target > 0 && !(self.is_trusted() && is_absent())
    }
}
