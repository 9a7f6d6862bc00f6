//! Leveled compaction, which keeps the number of runs small.
//!
//! The last level has no limit, and each level above it may have a sixth of the next. Level 0 is
//! merged into the level whose limit suits its size, so the tree is only as deep as it has to be.
//! Any other level sheds one table at a time. In a large tree, flushes are first merged with each
//! other, as in tiered compaction, so that the levels are rewritten less often.
//!
//! The runs of a copy, a restore, a repair or a salvage follow each other in key order, and skip
//! the other levels. They move to the last level without a rewrite, or are rewritten once if a few
//! keys of that level lie among theirs.

use std::cmp::Reverse;

use super::{Action, Shape, Step, TableShape, Work, bytes_of, ratio};
use crate::engine::lsm::limits::LARGE_TABLE_BYTES;
use crate::engine::lsm::version::LEVEL_0;

/// The runs at which level 0 is merged down: as a rule, and while it is a small part of the tree.
const RUNS_DUE: usize = 4;
const SMALL_RUNS_DUE: usize = 8;
const SMALL_PART: u64 = 8;

/// Runs are collected in level 0 while it has less than so many full tables, and one part in so
/// many of a tree that has at least so many.
const COLLECTED_TABLES_MAX: u64 = 8;
const COLLECTED_PART_MAX: u64 = 12;
const COLLECTING_TREE_TABLES_MIN: u64 = 16;

/// Their merge has to be more than so many times as large as the largest of them.
const COLLECTED_GROWTH_MIN: u64 = 4;

/// A merge reads at most so many runs of level 0, and has a file of each open.
const MERGED_RUNS_MAX: usize = 16;

/// A run with more tables comes from a salvage, not from a flush.
const FLUSHED_TABLES_MAX: usize = 32;

/// The ratio between two levels. It grows if level 1 would have more than [`LEVEL_1_TABLES`].
const FANOUT_MIN: u64 = 6;
const LEVEL_1_TABLES: u64 = 8;

/// A table that overlaps more tables' worth of the next level is split before it is merged.
const OVERLAP_TABLES_MAX: u64 = 16;

/// A run skips the other levels if it overlaps at most so many times its size, of which at most one
/// part in so many is garbage. Runs that overwrite a small tree are cheaper to merge together.
const DENSE_OVERLAP_TIMES_MAX: u64 = 2;
const DENSE_GARBAGE_PART_MAX: u64 = 8;

/// The older keys behind such a run are cut into tables of this part of its size.
const TAIL_TABLE_PART: u64 = 4;

impl Shape {
    /// The size that each level should not exceed, by the index of its run.
    fn limits(&self) -> [u64; LEVEL_0] {
        let last = bytes_of(&self.runs[0]);
        let level_1_max = LEVEL_1_TABLES * self.table_bytes_max;
        let mut fanout = FANOUT_MIN;
        while last / fanout.pow(LEVEL_0 as u32 - 1) > level_1_max {
            fanout += 1;
        }
        std::array::from_fn(|run| last / fanout.pow(run as u32))
    }

    pub(super) fn level_0_work(&self) -> Work {
        if let Some(work) = self.skip_levels() {
            return work;
        }
        let (levels, level_0) = self.runs.split_at(LEVEL_0);
        let due_bytes = bytes_of(level_0.iter().flatten());
        let is_small = due_bytes < bytes_of(levels.iter().flatten()) / SMALL_PART;
        let runs_due = if is_small { SMALL_RUNS_DUE } else { RUNS_DUE };
        // A start alone begins no merge, which would compete with the reads of a cold cache.
        let is_due = level_0.len() >= runs_due + usize::from(self.is_after_first_flush);
        let top_level = levels.iter().rposition(|level| !level.is_empty());
        let step = match level_0.first() {
            Some(oldest)
                if top_level.is_none() && (!is_due || oldest.len() > FLUSHED_TABLES_MAX) =>
            {
                Some(Step::moving(oldest, 0)).filter(|step| self.allows(step))
            }
            _ if is_due => self.collect_flushes().or_else(|| self.merge_level_0_down()),
            _ => return Work::default(),
        };
        let step = step.or_else(|| self.merge_within_level_0()).or_else(|| {
            let suited = self.level_for(bytes_of(&level_0[0]));
            self.shed_table(LEVEL_0, suited.max(top_level.unwrap_or(0)))
        });
        Work { due_bytes, step }
    }

    /// The size from which tables are worth a step of their own.
    fn large_bytes(&self) -> u64 {
        LARGE_TABLE_BYTES.min(self.table_bytes_max)
    }

    /// Takes a large run of level 0, or one of its tables, straight to the last level. The step
    /// finds out whether it shares a key with the runs in between.
    fn skip_levels(&self) -> Option<Work> {
        if self.runs[0].is_empty() {
            return None;
        }
        let mut candidates = Vec::new();
        for run in LEVEL_0..self.runs.len() {
            let whole = &self.runs[run][..];
            let parts = std::iter::once(whole).chain(whole.chunks(1));
            candidates.extend(parts.filter(|part| {
                bytes_of(*part) >= self.large_bytes()
                    && part.iter().all(|table| self.may_pass(table, run))
            }));
        }
        let moves = candidates.iter().map(|part| (part, self.move_down(part)));
        let sinks = candidates.iter().map(|part| (part, self.sink(part)));
        moves.chain(sinks).find_map(|(part, step)| {
            let step = step.filter(|step| self.allows(step))?;
            Some(Work {
                due_bytes: bytes_of(*part),
                step: Some(step),
            })
        })
    }

    /// False if a table of this run is known to share a key with a run above the last level, or if
    /// a step could not find that out.
    fn may_pass(&self, table: &TableShape, run: usize) -> bool {
        let overlap = |older| self.overlap(older, &table.first_key, &table.last_key);
        let can_be_checked = self.is_trusted && !self.cannot_pass.contains(&table.id);
        can_be_checked || (1..run).all(|older| overlap(older).is_empty())
    }

    /// Moves tables that have a free place in the last level.
    fn move_down(&self, tables: &[TableShape]) -> Option<Step> {
        let beneath = |table: &TableShape| self.overlap(0, &table.first_key, &table.last_key);
        let has_place = tables.iter().all(|table| beneath(table).is_empty());
        has_place.then(|| Step::moving(tables, 0))
    }

    /// Merges tables into the last level, if they overlap little there. The older keys behind them
    /// get small tables, so the next run in key order overlaps even less.
    fn sink(&self, tables: &[TableShape]) -> Option<Step> {
        let first_key = &tables.first()?.first_key;
        let last_key = &tables.last()?.last_key;
        let bytes = bytes_of(tables);
        let beneath = &self.runs[0][self.overlap(0, first_key, last_key)];
        let garbage_bytes: u64 = beneath.iter().map(|table| table.hidden_bytes).sum();
        let is_dense = bytes_of(beneath) <= DENSE_OVERLAP_TIMES_MAX * bytes
            && garbage_bytes <= bytes_of(beneath) / DENSE_GARBAGE_PART_MAX;
        is_dense.then(|| Step {
            action: Action::Sink {
                tail: [&last_key[..], &[0]].concat().into(),
                tail_table_bytes: self.large_bytes().max(bytes / TAIL_TABLE_PART),
            },
            ..Step::merge(tables.iter().chain(beneath), 0)
        })
    }

    /// The index of the level that suits so many bytes from level 0.
    fn level_for(&self, bytes: u64) -> usize {
        let limits = self.limits();
        let can_take =
            |run: &usize| limits[*run] >= bytes * 2 / 3 || bytes_of(&self.runs[*run]) > 2 * bytes;
        // A merge into the last level needs room for a copy of the tree, so that has to be small.
        let deepest = if limits[0] > bytes { 1 } else { 0 };
        (1..LEVEL_0).rfind(can_take).unwrap_or(deepest)
    }

    /// Merges the newest runs of level 0 with each other, if they have similar sizes. That writes
    /// only these, while a merge into a level also rewrites the level.
    fn collect_flushes(&self) -> Option<Step> {
        let (levels, level_0) = self.runs.split_at(LEVEL_0);
        let tree_bytes = bytes_of(levels.iter().flatten());
        let collected_bytes_max =
            (COLLECTED_TABLES_MAX * self.table_bytes_max).min(tree_bytes / COLLECTED_PART_MAX);
        if tree_bytes < COLLECTING_TREE_TABLES_MIN * self.table_bytes_max
            || bytes_of(level_0.iter().flatten()) >= collected_bytes_max
            || level_0.len() > MERGED_RUNS_MAX
        {
            return None;
        }
        let growth = |start: &usize| {
            let sizes = self.runs[*start..].iter().map(bytes_of);
            ratio(sizes.clone().sum(), sizes.max().unwrap_or(0))
        };
        let start = (LEVEL_0..self.runs.len()).max_by_key(growth)?;
        let step = Step::merge(self.runs[start..].iter().flatten(), start);
        let is_worthwhile = growth(&start) > ratio(COLLECTED_GROWTH_MIN, 1);
        (is_worthwhile && self.allows(&step)).then_some(step)
    }

    /// Merges the oldest runs of level 0, and the levels that are too small to take them.
    fn merge_level_0_down(&self) -> Option<Step> {
        let end = self.runs.len().min(LEVEL_0 + MERGED_RUNS_MAX);
        let bytes = bytes_of(self.runs[LEVEL_0..end].iter().flatten());
        let target = self.level_for(bytes);
        let upper = self.runs[target + 1..end].iter().flatten();
        let first_key = upper.clone().map(|table| &table.first_key).min()?;
        let last_key = upper.clone().map(|table| &table.last_key).max()?;
        let lower = self.with_small_neighbours(target, self.overlap(target, first_key, last_key));
        Some(Step::merge(upper.chain(lower), target)).filter(|step| self.allows(step))
    }

    /// Merges the adjacent runs of level 0 that cost the least for each run saved. That needs
    /// little room, and gets past a damaged table.
    fn merge_within_level_0(&self) -> Option<Step> {
        let count = self.runs.len();
        let spans = (LEVEL_0..count).flat_map(|start| {
            (start + 2..=count.min(start + MERGED_RUNS_MAX)).map(move |end| start..end)
        });
        let steps = spans.map(|span| {
            let runs_saved = span.len() as u64 - 1;
            (
                Step::merge(self.runs[span.clone()].iter().flatten(), span.start),
                runs_saved,
            )
        });
        let possible = steps.filter(|(step, _)| self.allows(step));
        let cheapest = possible.min_by_key(|(step, runs_saved)| step.read_bytes / runs_saved);
        cheapest.map(|(step, _)| step)
    }

    pub(super) fn levels_work(&self) -> Work {
        let limits = self.limits();
        let size = |run: usize| bytes_of(&self.runs[run]);
        let mut overfull: Vec<usize> = (1..LEVEL_0)
            .filter(|run| size(*run) > limits[*run])
            .collect();
        overfull.sort_by_cached_key(|run| Reverse(ratio(size(*run), limits[*run])));
        Work {
            due_bytes: overfull.iter().map(|run| size(*run) - limits[*run]).sum(),
            step: overfull
                .iter()
                .find_map(|run| self.shed_table(*run, run - 1)),
        }
    }

    /// Takes the table of a run that overlaps the least of `target`. No table lies in between.
    fn shed_table(&self, run: usize, target: usize) -> Option<Step> {
        let beneath = |table: &TableShape| self.overlap(target, &table.first_key, &table.last_key);
        let mut tables: Vec<&TableShape> = self.runs[run].iter().collect();
        tables.sort_by_cached_key(|table| {
            ratio(bytes_of(&self.runs[target][beneath(table)]), table.bytes)
        });
        let step_bytes_max = self
            .room_bytes
            .min(OVERLAP_TABLES_MAX * self.table_bytes_max);
        let mut steps = tables.into_iter().map(|table| {
            let overlapped = &self.runs[target][beneath(table)];
            let lower = self.with_small_neighbours(target, beneath(table));
            let merge = Step::merge(lower.iter().chain([table]), target);
            if lower.is_empty() {
                Step::moving(std::slice::from_ref(table), target)
            } else if overlapped.len() > 1 && merge.written_bytes > step_bytes_max {
                split(table, run, overlapped, step_bytes_max / 2)
            } else {
                merge
            }
        });
        steps.find(|step| self.allows(step))
    }
}

/// Rewrites a table in its run as several, of which each overlaps about `piece_bytes` beneath it.
fn split(table: &TableShape, run: usize, overlapped: &[TableShape], piece_bytes: u64) -> Step {
    let pieces = bytes_of(overlapped).div_ceil(piece_bytes.max(1)).max(2);
    let tables_in_piece = (overlapped.len() / pieces as usize).max(1);
    let piece_starts = overlapped.iter().step_by(tables_in_piece).skip(1);
    let cuts = piece_starts.map(|lower| lower.first_key.clone()).collect();
    Step {
        action: Action::Merge { run, cuts },
        ..Step::merge([table], run)
    }
}
