//! A cut: the disk and the acknowledged writes at an instant, and what the store was doing.

use std::path::{Path, PathBuf};

use mds_disk::datadir::MANIFEST;
use mds_storage::engine::lsm::CompactionStep;

use crate::disk::{self, BeforeSync};
use crate::image::Image;
use crate::model::Model;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Step {
    /// The first start on an empty disk.
    Creation,
    Recovery,
    /// An append to the WAL, or the beginning of a segment.
    Write,
    Flush,
    /// A step of compaction that rewrites tables.
    Merge,
    /// A step of compaction that only lists tables in another level.
    Move,
    Relocation,
    Conversion,
    EndOfSweep,
    Scrub,
    /// The removal of tombstones, and the changes of the ledger that allow it.
    Collection,
    Wipe,
    /// The copy of the engine that a repair makes, and the swap of the two.
    Salvage,
    /// The replacement of the store's manifest, within another step.
    Manifest,
    /// The replacement of the engine's list of files, within another step.
    ListOfFiles,
}

impl Step {
    pub(crate) const ALL: [Step; 15] = [
        Step::Creation,
        Step::Recovery,
        Step::Write,
        Step::Flush,
        Step::Merge,
        Step::Move,
        Step::Relocation,
        Step::Conversion,
        Step::EndOfSweep,
        Step::Scrub,
        Step::Collection,
        Step::Wipe,
        Step::Salvage,
        Step::Manifest,
        Step::ListOfFiles,
    ];

    /// One of so many of its syncs is cut. Steps with few syncs get their share that way.
    fn cut_one_in(self) -> u64 {
        match self {
            Step::Move | Step::EndOfSweep => 2,
            Step::Scrub => 4,
            Step::Creation | Step::Wipe => 6,
            Step::Relocation | Step::Conversion => 12,
            Step::Merge | Step::Collection | Step::Salvage => 16,
            Step::Recovery => 24,
            Step::Write | Step::Flush | Step::Manifest | Step::ListOfFiles => 64,
        }
    }
}

impl From<CompactionStep> for Step {
    fn from(step: CompactionStep) -> Step {
        match step {
            CompactionStep::Move => Step::Move,
            CompactionStep::Merge => Step::Merge,
            CompactionStep::Relocation => Step::Relocation,
            CompactionStep::Conversion => Step::Conversion,
        }
    }
}

pub(crate) struct Cut {
    pub(crate) image: Image,
    pub(crate) model: Model,
    pub(crate) step: Step,
    /// [`Step::Manifest`] or [`Step::ListOfFiles`], if it falls into one of them.
    pub(crate) inner_step: Option<Step>,
    pub(crate) synced_path: PathBuf,
}

impl Cut {
    fn new(disk: BeforeSync, model: Model, step: Step) -> Cut {
        let file = &disk.last_file;
        let is_part_of_it = disk.path == *file || Some(&*disk.path) == file.parent();
        Cut {
            inner_step: step_of_file(file).filter(|_| is_part_of_it),
            image: disk.image,
            model,
            step,
            synced_path: disk.path,
        }
    }
}

fn step_of_file(file: &Path) -> Option<Step> {
    let file = file.to_str()?;
    if file.starts_with(MANIFEST) {
        return Some(Step::Manifest);
    }
    let name = file.strip_prefix("engine/keyspaces/1/")?;
    (name.starts_with('v') || name.starts_with("current")).then_some(Step::ListOfFiles)
}

/// How often a process is cut.
#[derive(Clone, Copy)]
pub(crate) enum Cutting {
    Usual,
    Rare,
    Never,
}

/// Collects the cuts of one process.
pub(crate) struct Cutter {
    cutting: Cutting,
    pub(crate) step: Step,
    pub(crate) cuts: Vec<Cut>,
}

impl Cutter {
    pub(crate) fn new(first_step: Step, cutting: Cutting) -> Cutter {
        Cutter {
            cutting,
            step: first_step,
            cuts: Vec::new(),
        }
    }

    /// Begins a step. The cuts since the last call belong to the step before, and to this model.
    pub(crate) fn begin(&mut self, next: Step, model: &Model) {
        let syncs = match self.cutting {
            Cutting::Usual => Some(next.cut_one_in()),
            Cutting::Rare => Some(3 * next.cut_one_in()),
            Cutting::Never => None,
        };
        for disk in disk::cut_one_in(syncs) {
            self.cuts.push(Cut::new(disk, model.clone(), self.step));
        }
        self.step = next;
    }
}
