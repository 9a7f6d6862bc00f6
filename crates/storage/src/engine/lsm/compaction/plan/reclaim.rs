//! Rewriting single files: to free their garbage, to erase deleted values, or to convert them.
//!
//! A table is rewritten in its place, without its hidden entries. The live values of a blob file
//! are relocated. Either step needs room for one file, whatever the size of the tree.

use std::cmp::Reverse;

use lsm_tree::SeqNo;

use super::{
    Action, BlobFileShape, GROWTH_PART_MAX, Shape, Step, TableShape, Work, bytes_of, ratio,
};
use crate::engine::lsm::limits::LEVEL_0_RUNS_BEHIND;
use crate::engine::lsm::version::LEVEL_0;

/// Garbage above this share of the files is freed at once.
const GARBAGE_PERCENT_MAX: u64 = 25;

/// Even on a low disk, a file is rewritten for its garbage only if that is one part in so many.
const GARBAGE_PART_MIN: u64 = 32;

/// A relocation adds a run to level 0, so it waits while that has so many.
const LEVEL_0_RUNS_MAX: usize = 64;

/// Blob files that a snapshot keeps are relocated only until the copies are one part in so many of
/// the tree.
const COPIED_PART_MAX: u64 = 8;

/// A relocation reads at most so many blob files.
const RELOCATED_FILES_MAX: usize = 16;

#[derive(Clone, Copy)]
enum Candidate<'a> {
    Table {
        run: usize,
        index: usize,
        table: &'a TableShape,
    },
    Blobs(&'a BlobFileShape),
}

impl Candidate<'_> {
    fn bytes(&self) -> u64 {
        match self {
            Candidate::Table { table, .. } => table.bytes,
            Candidate::Blobs(file) => file.bytes,
        }
    }

    fn garbage_bytes(&self) -> u64 {
        match self {
            Candidate::Table { table, .. } => table.hidden_bytes + table.hidden_blob_bytes,
            Candidate::Blobs(file) => file.stale_bytes,
        }
    }
}

impl Shape {
    fn total_bytes(&self) -> u64 {
        bytes_of(self.tables()) + self.blob_files.iter().map(|file| file.bytes).sum::<u64>()
    }

    /// An estimate of the overwritten and deleted values in all files.
    pub(in super::super) fn garbage_bytes(&self) -> u64 {
        let hidden = self
            .tables()
            .map(|table| table.hidden_bytes + table.hidden_blob_bytes);
        let stale = self.blob_files.iter().map(|file| file.stale_bytes);
        hidden.chain(stale).sum::<u64>().min(self.total_bytes())
    }

    /// What a sweep writes at most, less what it frees.
    pub(in super::super) fn sweep_cost_bytes(&self) -> u64 {
        let removals: u64 = self.tables().map(|table| table.removal_bytes).sum();
        let freed = self.garbage_bytes() + removals;
        self.total_bytes()
            .saturating_sub(freed)
            .saturating_sub(freed)
    }

    /// The tables from the oldest run on, and then the blob files that still hold live values.
    fn candidates(&self) -> impl Iterator<Item = Candidate<'_>> {
        let tables = self.runs.iter().enumerate().flat_map(|(run, tables)| {
            let numbered = tables.iter().enumerate();
            numbered.map(move |(index, table)| Candidate::Table { run, index, table })
        });
        let blob_files = self
            .blob_files
            .iter()
            .filter(|file| file.relocated_at.is_none());
        tables.chain(blob_files.map(Candidate::Blobs))
    }

    /// The candidates that need not wait for a snapshot, or for free space.
    fn ready(&self) -> impl Iterator<Item = Candidate<'_>> {
        let may_copy =
            self.copied_bytes <= (self.total_bytes() / COPIED_PART_MAX).min(self.room_bytes / 2);
        self.candidates().filter(move |file| match file {
            Candidate::Table { .. } => true,
            Candidate::Blobs(file) => {
                (may_copy || !file.is_in_snapshot)
                    && (self.has_room_to_grow() || !self.may_grow(file))
            }
        })
    }

    fn has_room_to_grow(&self) -> bool {
        self.spare_bytes >= self.table_bytes_max
    }

    fn may_grow(&self, file: &BlobFileShape) -> bool {
        let is_compressed = self.does_conversion_shrink && self.unconverted.contains(&file.id);
        file.has_short_values && !is_compressed && file.stale_bytes < file.bytes / GROWTH_PART_MAX
    }

    fn garbage_work(&self) -> Work {
        let share = self.total_bytes() / 100 * GARBAGE_PERCENT_MAX;
        let allowed = share.max(self.table_bytes_max).min(self.spare_bytes);
        let excess = self.garbage_bytes().saturating_sub(allowed);
        let is_worthwhile = |file: &Candidate<'_>| {
            excess > 0 && file.garbage_bytes() * GARBAGE_PART_MIN >= file.bytes()
        };
        let mut files: Vec<Candidate<'_>> = self.ready().filter(is_worthwhile).collect();
        files.sort_by_cached_key(|file| Reverse(ratio(file.garbage_bytes(), file.bytes())));
        Work {
            due_bytes: excess.min(files.iter().map(Candidate::garbage_bytes).sum()),
            step: self.rewrite_first(&files),
        }
    }

    fn upkeep_work(&self) -> Work {
        let mut files: Vec<Candidate<'_>> = self
            .ready()
            .filter(|file| self.is_to_convert(file))
            .collect();
        // Blob files come first, because merging their values down rewrites most tables.
        files.reverse();
        files.extend(self.ready().filter(|file| self.is_unswept(file)));
        self.rewrite_all(&files)
    }

    pub(in super::super) fn is_swept(&self) -> bool {
        !self.candidates().any(|file| self.is_unswept(&file))
            && self.holding_relocated(SeqNo::MAX).is_empty()
    }

    fn is_to_convert(&self, file: &Candidate<'_>) -> bool {
        match file {
            Candidate::Table { table, .. } => {
                self.has_room_to_grow() && self.unconverted.contains(&table.id)
            }
            // The conversion must not throttle the flushes with its runs.
            Candidate::Blobs(file) => {
                self.runs.len() - LEVEL_0 < LEVEL_0_RUNS_BEHIND
                    && self.unconverted.contains(&file.id)
            }
        }
    }

    fn is_unswept(&self, file: &Candidate<'_>) -> bool {
        self.sweep.is_some_and(|sweep| match *file {
            Candidate::Table { run, table, .. } => {
                table.clean_below < sweep.below
                    && (table.removal_bytes > 0 || self.may_have_hidden(run, table))
            }
            Candidate::Blobs(file) => file.stale_bytes > 0 && file.id < sweep.first_new_blob_file,
        })
    }

    fn may_have_hidden(&self, run: usize, table: &TableShape) -> bool {
        let above = |newer: usize| {
            &self.runs[newer][self.overlap(newer, &table.first_key, &table.last_key)]
        };
        let mut newer_tables = (run + 1..self.runs.len()).flat_map(above);
        table.has_kept_hidden || newer_tables.any(|newer| newer.highest_seqno >= table.clean_below)
    }

    /// In the old format, a relocated blob file stays until no table refers to it. These are the
    /// tables that may refer to one that was relocated below this sequence number.
    fn holding_relocated(&self, below: SeqNo) -> Vec<Candidate<'_>> {
        let last_relocation = self
            .blob_files
            .iter()
            .filter_map(|file| file.relocated_at)
            .filter(|seqno| *seqno < below)
            .max();
        let is_holding = |file: &Candidate<'_>| match *file {
            Candidate::Table { table, .. } => {
                table.has_blob_refs && Some(table.clean_below) <= last_relocation
            }
            Candidate::Blobs(_) => false,
        };
        self.candidates().filter(is_holding).collect()
    }

    /// The work on garbage, and the upkeep. Both turn to the tables that hold relocated blob files
    /// once that frees as much as it writes, or room is short, or nothing else can be done.
    pub(super) fn reclaiming_work(&self) -> [Work; 2] {
        if !self.is_trusted {
            return Default::default();
        }
        let own = [self.garbage_work(), self.upkeep_work()];
        let release = self.rewrite_all(&self.holding_relocated(self.oldest_snapshot));
        let relocated = self
            .blob_files
            .iter()
            .filter(|file| file.relocated_at.is_some());
        let freed: u64 = relocated.map(|file| file.bytes).sum();
        let is_worthwhile = freed >= release.due_bytes.min(self.room_bytes / 2);
        if release.step.is_some() && (is_worthwhile || own.iter().all(|work| work.step.is_none())) {
            return [release.clone(), release];
        }
        own
    }

    fn rewrite_all(&self, files: &[Candidate<'_>]) -> Work {
        Work {
            due_bytes: files.iter().map(Candidate::bytes).sum(),
            step: self.rewrite_first(files),
        }
    }

    /// The first step that is possible on these files.
    fn rewrite_first(&self, files: &[Candidate<'_>]) -> Option<Step> {
        files
            .iter()
            .enumerate()
            .find_map(|(rank, file)| match *file {
                Candidate::Table { run, index, .. } => {
                    let step = Step::merge(self.with_small_neighbours(run, index..index + 1), run);
                    self.allows(&step).then_some(step)
                }
                Candidate::Blobs(_) => self.relocate_first(&files[rank..]),
            })
    }

    /// Relocates the blob files with which this list begins, up to one file of live values.
    fn relocate_first(&self, files: &[Candidate<'_>]) -> Option<Step> {
        if self.runs.len() - LEVEL_0 >= LEVEL_0_RUNS_MAX {
            return None;
        }
        let mut step = Step {
            action: Action::Relocate,
            inputs: Default::default(),
            read_bytes: 0,
            written_bytes: 0,
        };
        let mut chosen = None;
        for file in files.iter().take(RELOCATED_FILES_MAX) {
            let Candidate::Blobs(file) = file else {
                break;
            };
            if step.inputs.insert(file.id) {
                step.read_bytes += file.bytes;
                step.written_bytes += file.bytes - file.stale_bytes;
            }
            if !self.allows(&step) || chosen.is_some() && step.written_bytes > self.table_bytes_max
            {
                break;
            }
            chosen = Some(step.clone());
        }
        chosen
    }
}
