//! Which step of compaction comes next: a pure function of the sizes and key ranges of the files.
//!
//! Four [jobs](Job) each propose a step, and take [turns](Turns).
//!
//! **Invariants**
//!
//! 1. A step fits in the free space, and reads no file that is known to be damaged.
//! 2. No entry passes another entry of its key, and the tables of a run never overlap.
//! 3. Without new runs, the steps come to an end.
//! 4. Near the disk reserve, files are converted only while that frees space.

mod levels;
mod reclaim;

use std::collections::BTreeSet;
use std::ops::Range;

use lsm_tree::{SeqNo, Slice};

use crate::engine::FileId;

/// Tables are a 64th of the tree, so that a step needs little space beside it, but not smaller than
/// this unless the disk reserve requires it.
const TABLES_IN_TREE: u64 = 64;
const TABLE_BYTES_MIN: u64 = 8 << 20;

/// A value that moves from a blob file into a table grows by at most one part in so many.
pub(super) const GROWTH_PART_MAX: u64 = 12;

/// All that the choice depends on.
#[derive(Clone, Default, Debug)]
pub(super) struct Shape {
    /// As in the [version](crate::engine::lsm::version::Version::runs).
    pub(super) runs: Vec<Vec<TableShape>>,
    pub(super) blob_files: Vec<BlobFileShape>,
    pub(super) table_bytes_max: u64,
    /// The bytes that a step may write: as a rule, and if its job would be stalled otherwise.
    pub(super) room_bytes: u64,
    pub(super) room_bytes_max: u64,
    /// The bytes that clients can add before the disk is low.
    pub(super) spare_bytes: u64,
    pub(super) damaged: BTreeSet<FileId>,
    /// The tables that have to be merged with the older ones that they overlap.
    pub(super) cannot_pass: BTreeSet<FileId>,
    /// The files to convert. Empty until the store has said how.
    pub(super) unconverted: BTreeSet<FileId>,
    /// Whether the last blob file that was converted has become smaller. True before the first.
    pub(super) does_conversion_shrink: bool,
    pub(super) sweep: Option<Sweep>,
    pub(super) oldest_snapshot: SeqNo,
    /// The size of the relocated values whose old files stay for a snapshot.
    pub(super) copied_bytes: u64,
    /// Whether lookups can be trusted to show which entries are hidden.
    pub(super) is_trusted: bool,
    /// Whether there was exactly one flush since the start, which usually has the replayed WAL.
    pub(super) is_after_first_flush: bool,
}

#[derive(Clone, Debug)]
pub(super) struct TableShape {
    pub(super) id: FileId,
    pub(super) first_key: Slice,
    pub(super) last_key: Slice,
    pub(super) bytes: u64,
    /// Estimates of the hidden entries that no snapshot sees: in the table, and in blob files.
    pub(super) hidden_bytes: u64,
    pub(super) hidden_blob_bytes: u64,
    /// An estimate of the hidden entries that a snapshot sees.
    pub(super) snapshot_bytes: u64,
    /// Whether it was written with such entries.
    pub(super) has_kept_hidden: bool,
    /// An estimate of the size of its removals. Zero only if it has none.
    pub(super) removal_bytes: u64,
    pub(super) has_blob_refs: bool,
    pub(super) highest_seqno: SeqNo,
    /// No entry with a lower sequence number hides one of its entries.
    pub(super) clean_below: SeqNo,
}

#[derive(Clone, Debug)]
pub(super) struct BlobFileShape {
    pub(super) id: FileId,
    pub(super) bytes: u64,
    pub(super) stale_bytes: u64,
    /// In the old format: the sequence number of the run to which its values have moved.
    pub(super) relocated_at: Option<SeqNo>,
    /// Whether a relocation would move its values into tables.
    pub(super) has_short_values: bool,
    /// Whether it would stay for a snapshot after a relocation.
    pub(super) is_in_snapshot: bool,
}

/// A pass over all files that may hold a deleted value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sweep {
    /// It covers the deletions with a lower sequence number.
    pub(super) below: SeqNo,
    /// Blob files from this one on were written after it began.
    pub(super) first_new_blob_file: FileId,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) inputs: BTreeSet<FileId>,
    pub(super) read_bytes: u64,
    /// An estimate.
    pub(super) written_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// Lists the tables in the run with this index, without rewriting them. The step ends early if
    /// one may share a key with a run in between.
    Move { run: usize },
    /// Merges tables of level 0 into the last level, and ends early as a move does. The keys from
    /// `tail` on get tables of their own, which have `tail_table_bytes`.
    Sink { tail: Slice, tail_table_bytes: u64 },
    /// Merges the tables into the run with this index. A new table begins at each of the `cuts`.
    Merge { run: usize, cuts: Vec<Slice> },
    /// Writes the live values of the blob files as a new run.
    Relocate,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Job {
    /// Keeps the runs of level 0 few.
    Level0,
    /// Keeps each other level within its share.
    Levels,
    /// Keeps the garbage within its share.
    Garbage,
    /// The sweep and the conversion.
    Upkeep,
}

impl Job {
    const ALL: [Job; 4] = [Job::Level0, Job::Levels, Job::Garbage, Job::Upkeep];

    /// Its share of the work while all jobs have some.
    fn weight(self) -> u64 {
        match self {
            Job::Level0 | Job::Upkeep => 1,
            Job::Garbage => 2,
            Job::Levels => 4,
        }
    }
}

/// What one job has to do.
#[derive(Clone, Default, Debug)]
pub(super) struct Work {
    /// Zero if nothing is due.
    pub(super) due_bytes: u64,
    /// `None` if nothing is due, or no step is possible.
    pub(super) step: Option<Step>,
}

/// The work of all jobs.
#[derive(Debug)]
pub(super) struct Plan([Work; 4]);

impl Plan {
    pub(super) fn of(shape: &Shape) -> Plan {
        let mut plan = Plan::within_room(shape);
        if plan.is_stalled() && shape.room_bytes_max > shape.room_bytes {
            let with_more_room = Plan::within_room(&Shape {
                room_bytes: shape.room_bytes_max,
                ..shape.clone()
            });
            for (work, other) in plan.0.iter_mut().zip(with_more_room.0) {
                if work.is_stalled() {
                    *work = other;
                }
            }
        }
        plan
    }

    fn within_room(shape: &Shape) -> Plan {
        let [garbage, upkeep] = shape.reclaiming_work();
        Plan([shape.level_0_work(), shape.levels_work(), garbage, upkeep])
    }

    pub(super) fn work(&self, job: Job) -> &Work {
        &self.0[job as usize]
    }

    /// The bytes that are due because of writes.
    pub(super) fn debt_bytes(&self) -> u64 {
        let jobs = [Job::Level0, Job::Levels, Job::Garbage];
        jobs.iter().map(|job| self.work(*job).due_bytes).sum()
    }

    /// Whether a job has work that it cannot do.
    pub(super) fn is_stalled(&self) -> bool {
        self.0.iter().any(Work::is_stalled)
    }
}

impl Work {
    pub(super) fn is_stalled(&self) -> bool {
        self.due_bytes > 0 && self.step.is_none()
    }
}

/// Weighted fair queueing among the jobs, so that steady writes starve none of them.
#[derive(Default)]
pub(super) struct Turns {
    /// By how many bytes each job is ahead of the last one chosen, divided by its weight.
    ahead: [u64; 4],
}

impl Turns {
    pub(super) fn take<'a>(&mut self, plan: &'a Plan) -> Option<(Job, &'a Step)> {
        let steps = Job::ALL
            .into_iter()
            .filter_map(|job| Some((job, plan.work(job).step.as_ref()?)));
        let (job, step) = steps.min_by_key(|(job, _)| self.ahead[*job as usize])?;
        let least = self.ahead[job as usize];
        self.ahead = self.ahead.map(|ahead| ahead.saturating_sub(least));
        self.ahead[job as usize] = step.read_bytes / job.weight();
        Some((job, step))
    }
}

impl TableShape {
    /// What a merge writes of it, with a margin for the error of the estimate.
    fn kept_bytes(&self) -> u64 {
        self.bytes - self.hidden_bytes * 7 / 8
    }
}

impl Shape {
    pub(super) fn tables(&self) -> impl Iterator<Item = &TableShape> {
        self.runs.iter().flatten()
    }

    /// The size of the tables that merges write.
    pub(super) fn table_bytes(&self) -> u64 {
        let share = bytes_of(self.tables()) / TABLES_IN_TREE;
        share.max(TABLE_BYTES_MIN).min(self.table_bytes_max)
    }

    fn allows(&self, step: &Step) -> bool {
        step.written_bytes <= self.room_bytes && step.inputs.is_disjoint(&self.damaged)
    }

    /// The indexes of the tables of a run that overlap the keys `first..=last`.
    fn overlap(&self, run: usize, first: &Slice, last: &Slice) -> Range<usize> {
        let tables = &self.runs[run];
        let start = tables.partition_point(|table| table.last_key < *first);
        start..tables.partition_point(|table| table.first_key <= *last)
    }

    /// These tables of a run, and a small neighbour on each side. Small tables would pile up
    /// otherwise.
    fn with_small_neighbours(&self, run: usize, indexes: Range<usize>) -> &[TableShape] {
        let tables = &self.runs[run];
        let small_bytes = TABLE_BYTES_MIN
            .min(self.table_bytes_max)
            .min(self.room_bytes / 4)
            / 4;
        let is_small =
            |table: &TableShape| table.bytes < small_bytes && !self.damaged.contains(&table.id);
        let before = tables[..indexes.start].last().is_some_and(is_small);
        let after = tables.get(indexes.end).is_some_and(is_small);
        &tables[indexes.start - usize::from(before)..indexes.end + usize::from(after)]
    }
}

impl Step {
    fn merge<'a>(tables: impl IntoIterator<Item = &'a TableShape>, run: usize) -> Step {
        let tables: Vec<&TableShape> = tables.into_iter().collect();
        Step {
            action: Action::Merge {
                run,
                cuts: Vec::new(),
            },
            inputs: tables.iter().map(|table| table.id).collect(),
            read_bytes: tables.iter().map(|table| table.bytes).sum(),
            written_bytes: tables.iter().map(|table| table.kept_bytes()).sum(),
        }
    }

    fn moving(tables: &[TableShape], run: usize) -> Step {
        Step {
            action: Action::Move { run },
            inputs: tables.iter().map(|table| table.id).collect(),
            read_bytes: 0,
            // A version file needs some room too.
            written_bytes: 1,
        }
    }
}

fn bytes_of<'a>(tables: impl IntoIterator<Item = &'a TableShape>) -> u64 {
    tables.into_iter().map(|table| table.bytes).sum()
}

/// A ratio in fixed point, for sorting.
fn ratio(part: u64, whole: u64) -> u64 {
    part.saturating_mul(1024) / whole.max(1)
}

#[cfg(test)]
mod tests;
