//! Taking tables to an older run, past the runs in between.
//!
//! The runs of a copy follow each other in key order, while clients write all over the key range.
//! Each of its tables so overlaps older ones, but the copy leaves out the keys that these have.
//!
//! **Invariants**
//!
//! 1. A table passes only runs that have no entry of any of its keys, not even a removal.
//! 2. To find that out, a step reads about the size of the table at most.

use std::ops::{Bound, Range};

use lsm_tree::SeqNo;

use super::step::{Interrupted, Running};
use crate::engine::EngineError;
use crate::engine::lsm::data_file::TableFile;
use crate::engine::lsm::lookup::Wait;
use crate::engine::lsm::version::{Run, entries_in, insert_in_order};

impl Running<'_> {
    /// Lists the inputs in the run `target`.
    pub(super) fn move_to(&self, target: usize) -> Result<(), Interrupted> {
        self.check_passing(target)?;
        Ok(self.tree.commit_notes(|version, _| {
            let moved = self.take_inputs(version);
            insert_in_order(&mut version.runs[target], moved);
        })?)
    }

    /// Fails if an input may share a key with a run between its own and `target`.
    pub(super) fn check_passing(&self, target: usize) -> Result<(), Interrupted> {
        let newer_runs = self.view.version.runs.iter().enumerate().skip(target + 1);
        for (run, tables) in newer_runs {
            for file in tables.iter().filter(|file| self.is_input(file)) {
                // A merge reports what cannot be read.
                if !self.may_pass(file, target + 1..run).unwrap_or(false) {
                    return Err(Interrupted::CannotPass(file.id()));
                }
            }
        }
        Ok(())
    }

    /// Whether a table shares no key with these runs. Its own run is the next one.
    fn may_pass(&self, file: &TableFile, passed: Range<usize>) -> Result<bool, EngineError> {
        let own_run = passed.end..passed.end + 1;
        let overlaps = |other: &TableFile| {
            other.first_key() <= file.last_key() && file.first_key() <= other.last_key()
        };
        let overlapped_in = |run: &Run| {
            let tables = run.iter().filter(|other| overlaps(other));
            tables.cloned().collect()
        };
        let runs = self.view.version.runs[passed].iter();
        let overlapped: Vec<Run> = runs.map(overlapped_in).collect();
        if overlapped.iter().all(Vec::is_empty) {
            return Ok(true);
        }
        let first_key = file.first_key().clone();
        let end = Bound::Included(file.last_key().clone());
        let mut read_bytes = 0;
        for entry in entries_in(&overlapped, first_key, end, &self.tree.health) {
            let entry = entry?;
            let key = &entry.key.user_key;
            read_bytes += (key.len() + entry.value.len()) as u64;
            let own = self
                .view
                .find(key, own_run.clone(), SeqNo::MAX, Wait::Yes)?;
            if own.is_some() || read_bytes > file.bytes {
                return Ok(false);
            }
        }
        Ok(self.is_trusted())
    }
}
