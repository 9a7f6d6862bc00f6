//! Runs a sweep on all cores, and keeps its files.
//!
//! A finished run is appended to the CSV file and drawn into the chart at once, so it survives
//! however the process ends. The CSV file is put in order at the end.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::plan::{Plan, Stop, Subject};
use crate::results::{Results, Run};

const JOBS_MAX: usize = 1_024;

/// When no run has ended for this long, the user is told.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// What becomes of files that exist.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Existing {
    /// They stay, and the sweep does not begin.
    Refuse,
    /// Their runs are kept, and the others are added.
    Resume,
    /// They are overwritten.
    Replace,
}

/// How a sweep is run and shown.
#[derive(Debug)]
pub struct Options {
    /// The places of the metrics in the chart, as for [`Results::shown`].
    pub plot: Vec<usize>,
    /// The name of the files, without an extension.
    pub out: Option<PathBuf>,
    /// The chart's title.
    pub title: Option<String>,
    /// What becomes of the files if they exist.
    pub existing: Existing,
    /// Runs at a time. None: the number of cores.
    pub jobs: Option<NonZeroUsize>,
}

impl Existing {
    /// What the options `--resume` and `--force` ask for.
    pub fn from_flags(resume: bool, force: bool) -> Existing {
        match (resume, force) {
            (true, _) => Existing::Resume,
            (false, true) => Existing::Replace,
            (false, false) => Existing::Refuse,
        }
    }
}

impl Options {
    /// The paths of the CSV file and of the chart.
    pub fn paths(&self) -> Option<[PathBuf; 2]> {
        let out = self.out.as_ref()?;
        Some(["csv", "svg"].map(|extension| out.with_added_extension(extension)))
    }
}

/// Performs a sweep. After each run, `progress` hears how many have ended, and how many are to.
///
/// # Errors
/// The plan makes no sense, a run breaks down, or a varied parameter turns out to have no effect.
pub fn run(
    plan: &Plan,
    subject: &dyn Subject,
    options: &Options,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Results, Stop> {
    let runs = plan.runs(subject).map_err(Stop::Refused)?;
    let mut waiting = BTreeMap::from_iter(runs.into_iter().enumerate());
    let mut running = Running {
        plan,
        options,
        results: plan.no_results(subject.metrics()),
    };
    running.open(&mut waiting).map_err(Stop::Refused)?;
    running.save(None)?;
    running.perform(waiting, subject, progress)?;
    running.save(None)?;
    if let Some(axis) = running.results.axis_without_effect() {
        let name = &axis.name;
        let why = format!("`{name}` has no effect: all its values give the same measurements");
        return Err(Stop::Refused(why));
    }
    let mut plotted = options.plot.iter();
    if let Some(&place) = plotted.find(|place| !running.results.has_measured(**place)) {
        let name = running.results.metrics[place].name;
        return Err(Stop::Refused(format!("no run has measured `{name}`")));
    }
    Ok(running.results)
}

/// A sweep under way.
struct Running<'a> {
    plan: &'a Plan,
    options: &'a Options,
    results: Results,
}

impl Running<'_> {
    /// Reads what `--resume` keeps, and refuses to overwrite anything unasked.
    fn open(&mut self, waiting: &mut BTreeMap<usize, Run>) -> Result<(), String> {
        let Some([csv, svg]) = self.options.paths() else {
            return Ok(());
        };
        let wrong = |why: String| format!("cannot resume {}: {why}", csv.display());
        if self.options.existing == Existing::Resume {
            match fs::read_to_string(&csv) {
                Ok(text) => return self.resume(&text, waiting).map_err(wrong),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(wrong(error.to_string())),
            }
        }
        match [&csv, &svg].into_iter().find(|path| path.exists()) {
            Some(path) if self.options.existing != Existing::Replace => Err(format!(
                "{} exists: --resume continues the runs in the CSV file, and --force starts again",
                path.display()
            )),
            _ => Ok(()),
        }
    }

    fn resume(&mut self, csv: &str, waiting: &mut BTreeMap<usize, Run>) -> Result<(), String> {
        let kept = Results::from_csv(csv, self.results.metrics)?;
        if kept.csv_header() != self.results.csv_header() {
            return Err("its columns are not those of this sweep".to_owned());
        }
        if !kept.runs.is_empty() && kept.window_ms != self.plan.window_ms {
            return Err("its windows are not those of --over-time".to_owned());
        }
        let mut numbers = BTreeMap::new();
        for (&number, run) in waiting.iter() {
            numbers.insert(run.scenario.clone(), number);
        }
        for (line, run) in kept.runs {
            let number = numbers.get(&run.scenario);
            let planned = number.and_then(|number| waiting.remove_entry(number));
            let wrong = || format!("line {line} is not a run of this sweep");
            let (number, mut planned) = planned.ok_or_else(wrong)?;
            planned.periods = run.periods;
            self.results.runs.insert(number, planned);
        }
        Ok(())
    }

    fn perform(
        &mut self,
        waiting: BTreeMap<usize, Run>,
        subject: &dyn Subject,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), Stop> {
        let total = waiting.len();
        let jobs = self.options.jobs.or(thread::available_parallelism().ok());
        let jobs = jobs.map_or(1, NonZeroUsize::get).min(JOBS_MAX).min(total);
        let window_ms = self.plan.window_ms;
        let waiting = Mutex::new(waiting);
        let lock = || waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let next = || lock().pop_first();
        thread::scope(|scope| {
            let (sender, ended) = mpsc::sync_channel(jobs);
            for _ in 0..jobs {
                let sender = sender.clone();
                scope.spawn(move || {
                    while let Some((number, run)) = next() {
                        let measured = subject.measure(&run.scenario, window_ms);
                        let has_failed = measured.is_err();
                        if sender.send((number, run, measured)).is_err() || has_failed {
                            return;
                        }
                    }
                });
            }
            drop(sender);
            let mut count = 0;
            loop {
                match ended.recv_timeout(SILENCE_MAX) {
                    Ok((number, mut run, measured)) => {
                        run.periods = measured.map_err(|stop| in_scenario(stop, &run.scenario))?;
                        let lines = self.results.csv_lines(&run);
                        self.results.runs.insert(number, run);
                        self.save(Some(&lines))?;
                        count += 1;
                        progress(count, total as u64);
                    }
                    Err(RecvTimeoutError::Disconnected) => return Ok(()),
                    Err(RecvTimeoutError::Timeout) => {
                        eprintln!("no run has ended for a while: a long one, or an endless loop");
                    }
                }
            }
        })
    }

    /// Appends lines to the CSV file or else rewrites it, and redraws the chart.
    fn save(&self, lines: Option<&str>) -> Result<(), Stop> {
        let Some([csv, svg]) = self.options.paths() else {
            return Ok(());
        };
        let failed =
            |path: &Path, error| Stop::Failed(format!("cannot write {}: {error}", path.display()));
        let written = match lines {
            Some(lines) => append(&csv, lines),
            None => replace(&csv, &self.results.csv()),
        };
        written.map_err(|error| failed(&csv, error))?;
        let title = self.options.title.as_deref();
        let title = title.unwrap_or("Simulated workload");
        let shown = self.results.shown(&self.options.plot);
        let chart = self.results.svg(title, &shown, &self.plan.base);
        replace(&svg, &chart).map_err(|error| failed(&svg, error))
    }
}

fn in_scenario(stop: Stop, scenario: &str) -> Stop {
    let placed = |why| format!("{why}\nin the scenario '{scenario}'");
    match stop {
        Stop::Refused(why) => Stop::Refused(placed(why)),
        Stop::Failed(why) => Stop::Failed(placed(why)),
    }
}

fn append(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().append(true).open(path)?;
    file.write_all(text.as_bytes())
}

/// Replaces a file in one step. Unlike the files of a node, others may read it.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_added_extension("partial");
    fs::write(&temporary, text).and_then(|()| fs::rename(&temporary, path))
}
