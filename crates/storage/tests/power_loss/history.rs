//! The history of a seed: a few long processes, each of which starts on the last cut of the one
//! before. Each other cut gets a short process, whose recovery is cut in its turn.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mds_types::random::SplitMix64;

use crate::Outcome;
use crate::cut::{Cut, Cutter, Cutting, Step};
use crate::disk::Mount;
use crate::image::Image;
use crate::model::Model;
use crate::process::Process;

const LONG_PROCESSES: u64 = 3;
const ACTIONS: u64 = 50;

/// At one cut in so many only the process dies. What it has not synced is lost at a later cut.
const KILL_ONE_IN: u64 = 6;

/// One seed in so many runs in the directory for temporary files, where the WAL may use direct I/O.
/// The others run in memory, which is faster.
const ON_DISK_ONE_IN: u64 = 16;

/// The cuts on which a process was started.
#[derive(Default, Debug)]
pub(crate) struct Counts {
    pub(crate) power_losses: u64,
    pub(crate) kills: u64,
    power_losses_in: BTreeMap<Step, u64>,
}

impl Counts {
    /// The kinds of step in which the power was never lost.
    pub(crate) fn uncut_steps(&self) -> Vec<Step> {
        let is_uncut = |step: &Step| !self.power_losses_in.contains_key(step);
        Step::ALL.into_iter().filter(is_uncut).collect()
    }
}

struct History<'a> {
    directory: PathBuf,
    random: SplitMix64,
    counts: &'a mut Counts,
}

/// Returns the first violation.
pub(crate) fn run(seed: u64, counts: &mut Counts) -> Outcome {
    let memory = Path::new("/dev/shm");
    let is_on_disk = (seed + 1).is_multiple_of(ON_DISK_ONE_IN);
    let directory = if is_on_disk || tempfile::tempdir_in(memory).is_err() {
        std::env::temp_dir()
    } else {
        memory.to_owned()
    };
    let mut history = History {
        directory,
        random: SplitMix64::new(seed),
        counts,
    };
    history.run(seed % LONG_PROCESSES)
}

impl History<'_> {
    /// The conversion begins in the long process with this number.
    fn run(&mut self, first_converting: u64) -> Outcome {
        let work = |number: u64| {
            move |process: &mut Process| {
                (0..ACTIONS).try_for_each(|action| {
                    if number == 0 && action == 0 {
                        process.load()?;
                    }
                    if number >= first_converting && action == ACTIONS / 3 {
                        process.begin_conversion()?;
                    }
                    process.act()
                })?;
                process.check()
            }
        };
        let cutter = Cutter::new(Step::Creation, Cutting::Usual);
        let mut cuts = self.run_process(Image::default(), Model::default(), cutter, work(0))?;
        for number in 1..LONG_PROCESSES {
            let last = cuts.pop().ok_or("a long process was never cut")?;
            self.recover_each(cuts)?;
            cuts = self.recover(last, Cutting::Usual, work(number))?;
        }
        self.recover_each(cuts)
    }

    fn recover_each(&mut self, cuts: Vec<Cut>) -> Outcome {
        for cut in cuts {
            for next in self.recover(cut, Cutting::Rare, Process::write_and_flush)? {
                self.recover(next, Cutting::Never, Process::write_and_flush)?;
            }
        }
        Ok(())
    }

    /// Starts a process on what a cut leaves.
    fn recover(
        &mut self,
        cut: Cut,
        cutting: Cutting,
        work: impl FnOnce(&mut Process) -> Outcome,
    ) -> Outcome<Vec<Cut>> {
        let mut random = self.random.split();
        let (event, image) = if random.below(KILL_ONE_IN) == 0 {
            self.counts.kills += 1;
            ("a kill", cut.image)
        } else {
            self.counts.power_losses += 1;
            for step in cut.inner_step.into_iter().chain([cut.step]) {
                *self.counts.power_losses_in.entry(step).or_default() += 1;
            }
            ("a power loss", cut.image.after_power_loss(&mut random))
        };
        let cutter = Cutter::new(Step::Recovery, cutting);
        self.run_process(image, cut.model, cutter, work)
            .map_err(|violation| {
                let step = cut.step;
                let path = cut.synced_path;
                format!("after {event} in {step:?}, before the sync of {path:?}: {violation}")
                    .into()
            })
    }

    fn run_process(
        &mut self,
        image: Image,
        model: Model,
        cutter: Cutter,
        work: impl FnOnce(&mut Process) -> Outcome,
    ) -> Outcome<Vec<Cut>> {
        let mount = Mount::new(image, &self.directory, self.random.split());
        let mut process = Process::start(&mount.root, model, cutter, self.random.split())?;
        work(&mut process)?;
        Ok(process.end())
    }
}
