//! Compaction: one bounded step after the other, each with a commit of its own.
//!
//! The [survey] estimates the garbage in each file, the [plan] chooses a step, and [merge],
//! [moving] or [relocate] carries it out. A step that is done stays done, also after a restart.
//!
//! A job that lacks room, or needs a damaged file, is *stalled*. The others go on, and the engine
//! takes runs meanwhile, which may be the deletions that make room.

mod merge;
mod moving;
mod newer_keys;
mod plan;
mod relocate;
mod scan;
mod step;
mod survey;
mod sweeps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use lsm_tree::SeqNo;
use mds_disk::Capacity;
use parking_lot::Mutex;

use self::merge::Layout;
use self::plan::{Action, BlobFileShape, GROWTH_PART_MAX, Job, Plan, Shape, Step, Sweep, Turns};
use self::step::{Interrupted, Running};
use self::survey::{Survey, shape_of_table};
use self::sweeps::Sweeps;
use super::data_file::blob_file_id;
use super::limits::{LEVEL_0_RUNS_BEHIND, LEVEL_0_RUNS_STOP, SEPARATED_BYTES_MIN};
use super::tree::Tree;
use super::unwound;
use super::version::{Run, Version};
use super::visibility::Lifetime;
use crate::engine::{Backlog, EngineError, FileId, Recode, Trust};
use crate::pace::Pace;

/// How often compaction looks again while it is stalled, or a reader has a replaced file.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// How long it takes smaller steps after a shortage, and avoids a file that it could not read.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(10);
const DAMAGE_PAUSE: Duration = Duration::from_secs(600);

/// Measures the free space on the engine's disk.
pub(super) type FreeBytes = Box<dyn Fn() -> u64 + Send>;

/// What the engine's callers and compaction tell each other.
#[derive(Default)]
pub(super) struct Control {
    pub(super) pace: OnceLock<Arc<dyn Pace>>,
    pub(super) recode: OnceLock<Recode>,
    pub(super) backlog: Mutex<Backlog>,
    is_level_0_stalled: AtomicBool,
    /// The flushes since the engine was opened.
    flushes: AtomicU64,
    last_flush_bytes: AtomicU64,
    /// The size of the last two flushes. A copy adds its records, and at once their deadlines.
    recent_flush_bytes: AtomicU64,
    bytes_since_flush: AtomicU64,
}

impl Control {
    pub(super) fn note_flush(&self, table_bytes: u64) {
        self.flushes.fetch_add(1, Ordering::Relaxed);
        let previous_bytes = self.last_flush_bytes.swap(table_bytes, Ordering::Relaxed);
        self.recent_flush_bytes
            .store(previous_bytes + table_bytes, Ordering::Relaxed);
        self.bytes_since_flush.store(0, Ordering::Relaxed);
    }

    fn note_progress(&self, bytes: u64) {
        self.bytes_since_flush.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Whether the next flush has to wait. For each run too many, compaction first reads the size
    /// of the last two flushes. Writers so slow down gradually, and never wait for a whole merge.
    pub(super) fn is_behind(&self, level_0_runs: usize) -> bool {
        if level_0_runs >= LEVEL_0_RUNS_STOP {
            return true;
        }
        let excess_runs = level_0_runs.saturating_sub(LEVEL_0_RUNS_BEHIND) as u64;
        let owed_bytes = excess_runs * self.recent_flush_bytes.load(Ordering::Relaxed);
        !self.is_level_0_stalled.load(Ordering::Relaxed)
            && self.bytes_since_flush.load(Ordering::Relaxed) < owed_bytes
    }
}

/// What follows a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Next {
    Continue,
    /// There is nothing to do before the next flush, or before this time.
    Rest(Option<Instant>),
}

/// What a step does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CompactionStep {
    /// It lists tables in an older run, without rewriting them.
    Move,
    /// It rewrites tables.
    Merge,
    /// It writes the live values of blob files again.
    Relocation,
    /// A merge or a relocation that converts its inputs.
    Conversion,
}

/// The state of compaction. All of it can be lost.
pub(super) struct Compactor {
    tree: Arc<Tree>,
    control: Arc<Control>,
    pub(super) free_bytes: FreeBytes,
    survey: Survey,
    turns: Turns,
    sweeps: Sweeps,
    /// The files that a step could not read, and until when they are avoided.
    damaged: BTreeMap<FileId, Instant>,
    /// See [`Shape::cannot_pass`].
    cannot_pass: BTreeSet<FileId>,
    /// After a shortage: the bytes that a step may write, and until when.
    reduced_room: Option<(u64, Instant)>,
    /// See [`BlobFileShape::relocated_at`].
    relocated: BTreeMap<FileId, SeqNo>,
    /// See [`Shape::does_conversion_shrink`].
    does_conversion_shrink: bool,
    /// Hears of each step before it begins.
    pub(super) on_step: Box<dyn Fn(CompactionStep) + Send>,
}

impl Compactor {
    pub(super) fn new(tree: Arc<Tree>, control: Arc<Control>) -> Compactor {
        let path = tree.folder.path.clone();
        // A disk that cannot be measured counts as unlimited.
        let free_bytes = move || Capacity::of(&path).map_or(u64::MAX, |disk| disk.free_bytes);
        Compactor {
            survey: Survey::new(&tree.version()),
            tree,
            control,
            free_bytes: Box::new(free_bytes),
            turns: Turns::default(),
            sweeps: Sweeps::new(Instant::now()),
            damaged: BTreeMap::new(),
            cannot_pass: BTreeSet::new(),
            reduced_room: None,
            relocated: BTreeMap::new(),
            does_conversion_shrink: true,
            on_step: Box::new(|_| {}),
        }
    }

    /// The compaction thread. It ends when the engine closes or fails.
    pub(super) fn run(mut self) {
        let health = Arc::clone(&self.tree.health);
        let ended = unwound(|| {
            self.tree.pin();
            while !health.is_closing() && health.check().is_ok() {
                if let Next::Rest(until) = self.turn(Instant::now())? {
                    health.wait_for_work(until);
                }
            }
            Ok(())
        });
        if let Err(error) = ended {
            health.fail("compaction", &error);
        }
        self.control.backlog.lock().is_stalled = true;
    }

    /// Takes one step, if any is due and possible.
    pub(super) fn turn(&mut self, now: Instant) -> Result<Next, EngineError> {
        self.tree.snapshots.lock().release_unseen();
        self.tree.remove_replaced();
        self.damaged.retain(|_, until| now < *until);
        self.reduced_room.take_if(|(_, until)| now >= *until);
        let view = self.tree.view();
        let version = &view.version;
        let is_surveyed = self.survey.advance(&self.tree, &view);
        let mut shape = self.shape(version);
        let sweep_at = self.begin_sweep_if_due(version, &shape, now);
        // A sweep waits for the snapshots that may see what it erases.
        shape.sweep = self
            .sweeps
            .running
            .filter(|sweep| sweep.below <= shape.oldest_snapshot);
        let plan = Plan::of(&shape);
        self.report(view.unconverted_bytes, &shape, &plan);

        if let Some(sweep) = shape.sweep
            && plan.work(Job::Upkeep).step.is_none()
            && (shape.copied_bytes == 0 || shape.is_swept())
        {
            self.sweeps.end(now);
            if shape.is_swept() {
                self.record_swept(sweep)?;
            }
            return Ok(Next::Continue);
        }
        if let Some((job, step)) = self.turns.take(&plan) {
            tracing::debug!(
                ?job,
                files = step.inputs.len(),
                bytes = step.read_bytes,
                "a step of compaction begins"
            );
            // While there is too much garbage, the disk is more urgent than the latency.
            let may_pause = plan.work(Job::Garbage).due_bytes == 0 && shape.spare_bytes > 0;
            if let Err(interrupted) = self.take_step(step, shape.table_bytes(), may_pause) {
                self.avoid(step, interrupted, now)?;
            }
            return Ok(Next::Continue);
        }
        if !is_surveyed {
            return Ok(Next::Continue);
        }
        let must_poll = plan.is_stalled() || self.tree.replaced_bytes() > 0;
        let poll_at = must_poll.then(|| now + POLL_EVERY);
        Ok(Next::Rest(poll_at.into_iter().chain(sweep_at).min()))
    }

    fn shape(&mut self, version: &Version) -> Shape {
        let notes = &version.notes;
        // The new format drops such a file when it is relocated again, which writes nothing.
        self.relocated
            .retain(|file, _| !notes.has_new_format && version.file(*file).is_some());
        self.cannot_pass
            .retain(|file| version.file(*file).is_some());
        let readers = self.tree.snapshots.lock().readers.clone();
        let copied_bytes = self.tree.snapshots.lock().copied_bytes();
        let shape_of_run = |run: &Run| {
            run.iter()
                .map(|file| shape_of_table(file, version, &readers))
                .collect()
        };
        let blob_files = version
            .blob_files
            .iter()
            .map(|(number, used)| BlobFileShape {
                id: blob_file_id(*number),
                bytes: used.file.bytes,
                stale_bytes: used.stale.bytes.min(used.file.content.bytes),
                relocated_at: self.relocated.get(&blob_file_id(*number)).copied(),
                has_short_values: used.file.content.bytes
                    < used.file.content.values * SEPARATED_BYTES_MIN as u64,
                is_in_snapshot: readers.see(Lifetime {
                    written_at: used.written_at,
                    hidden_at: SeqNo::MAX,
                }),
            });
        let reserve = self.tree.options.reserve;
        let free_bytes = (self.free_bytes)();
        let reduced_bytes = self.reduced_room.map_or(u64::MAX, |(bytes, _)| bytes);
        Shape {
            runs: version.runs.iter().map(shape_of_run).collect(),
            blob_files: blob_files.collect(),
            table_bytes_max: reserve.table_bytes(),
            room_bytes: reserve.compaction_budget(free_bytes).min(reduced_bytes),
            room_bytes_max: (free_bytes / 2).min(reduced_bytes),
            spare_bytes: reserve.spare_bytes(free_bytes),
            damaged: self.damaged.keys().copied().collect(),
            cannot_pass: self.cannot_pass.clone(),
            unconverted: match self.control.recode.get() {
                Some(_) => notes.unconverted.clone(),
                None => BTreeSet::new(),
            },
            does_conversion_shrink: self.does_conversion_shrink,
            sweep: None,
            oldest_snapshot: readers.oldest(),
            copied_bytes,
            is_trusted: self.tree.health.trust() == Trust::Full,
            is_after_first_flush: self.control.flushes.load(Ordering::Relaxed) == 1,
        }
    }

    /// Returns the time of the next sweep, if one has to wait.
    fn begin_sweep_if_due(
        &mut self,
        version: &Version,
        shape: &Shape,
        now: Instant,
    ) -> Option<Instant> {
        let notes = &version.notes;
        if self.sweeps.running.is_some() || notes.unswept.is_none() {
            return None;
        }
        let is_disk_low = shape.spare_bytes == 0;
        let due_at = self.sweeps.next_at(shape.sweep_cost_bytes(), is_disk_low);
        if now < due_at {
            return Some(due_at);
        }
        let sweep = Sweep {
            below: notes.next_seqno,
            first_new_blob_file: blob_file_id(notes.next_blob_file),
        };
        self.sweeps.begin(sweep, now);
        None
    }

    fn record_swept(&self, sweep: Sweep) -> Result<(), EngineError> {
        let recorded = self.tree.commit_notes(|version, _| {
            version
                .notes
                .unswept
                .take_if(|deleted_at| *deleted_at < sweep.below);
        });
        match recorded {
            // The next sweep finds nothing to rewrite, and tries again.
            Err(error) if error.shortage().is_some() => Ok(()),
            recorded => recorded,
        }
    }

    fn report(&self, unconverted_bytes: u64, shape: &Shape, plan: &Plan) {
        let kept_bytes: u64 = shape.tables().map(|table| table.snapshot_bytes).sum();
        let backlog = Backlog {
            garbage_bytes: shape.garbage_bytes(),
            snapshot_bytes: kept_bytes + shape.copied_bytes,
            debt_bytes: plan.debt_bytes(),
            unconverted_bytes,
            is_stalled: plan.is_stalled() || !self.damaged.is_empty(),
        };
        let earlier = std::mem::replace(&mut *self.control.backlog.lock(), backlog);
        let is_level_0_stalled = plan.work(Job::Level0).is_stalled();
        self.control
            .is_level_0_stalled
            .store(is_level_0_stalled, Ordering::Relaxed);
        if backlog.is_stalled && !earlier.is_stalled && self.damaged.is_empty() {
            tracing::warn!(
                garbage_bytes = backlog.garbage_bytes,
                "compaction skipped for lack of free disk space; deleted data may stay on disk"
            );
        }
        match (earlier.unconverted_bytes, backlog.unconverted_bytes) {
            (0, bytes @ 1..) => {
                tracing::info!(bytes, "converting the engine's files in the background")
            }
            (1.., 0) => tracing::info!("the engine's files are converted"),
            _ => {}
        }
    }

    fn take_step(
        &mut self,
        step: &Step,
        table_bytes: u64,
        may_pause: bool,
    ) -> Result<(), Interrupted> {
        let mut running = Running::begin(
            &self.tree,
            &self.control,
            &self.free_bytes,
            &step.inputs,
            may_pause,
        );
        (self.on_step)(match step.action {
            Action::Move { .. } => CompactionStep::Move,
            _ if running.converts() => CompactionStep::Conversion,
            Action::Sink { .. } | Action::Merge { .. } => CompactionStep::Merge,
            Action::Relocate => CompactionStep::Relocation,
        });
        match &step.action {
            Action::Move { run } => running.move_to(*run),
            Action::Sink {
                tail,
                tail_table_bytes,
            } => {
                running.check_passing(0)?;
                let layout = Layout {
                    table_bytes,
                    cuts: std::slice::from_ref(tail),
                    table_bytes_after_cut: table_bytes.min(*tail_table_bytes),
                };
                running.merge_into(0, layout)
            }
            Action::Merge { run, cuts } => {
                let layout = Layout {
                    table_bytes,
                    cuts,
                    table_bytes_after_cut: table_bytes,
                };
                running.merge_into(*run, layout)
            }
            Action::Relocate => {
                running.relocate()?;
                self.relocated
                    .extend(step.inputs.iter().map(|file| (*file, running.seqno)));
                if let Some(saved_bytes) = running.saved_bytes() {
                    self.does_conversion_shrink =
                        saved_bytes >= step.written_bytes / GROWTH_PART_MAX;
                }
                Ok(())
            }
        }
    }

    /// Keeps the next plans from repeating a step that has ended early.
    fn avoid(
        &mut self,
        step: &Step,
        interrupted: Interrupted,
        now: Instant,
    ) -> Result<(), EngineError> {
        match interrupted {
            Interrupted::Closing => {}
            Interrupted::CannotPass(file) => {
                self.cannot_pass.insert(file);
            }
            Interrupted::Failure(error) => return Err(error),
            Interrupted::Shortage(error) => {
                tracing::warn!(%error, "a step of compaction was abandoned; trying smaller ones");
                self.reduced_room = Some((step.written_bytes / 2, now + SHORTAGE_PAUSE));
            }
            Interrupted::Damage(files, error) => {
                tracing::error!(
                    %error,
                    "compaction cannot read a damaged file: the node keeps serving, but its disk \
                     usage grows and its reads get slower until it is repaired"
                );
                self.tree.health.note_damage();
                let files = if files.is_empty() {
                    &step.inputs
                } else {
                    &files
                };
                self.damaged
                    .extend(files.iter().map(|file| (*file, now + DAMAGE_PAUSE)));
            }
        }
        Ok(())
    }
}
