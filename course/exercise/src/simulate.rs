//! Runs a student's code in the simulator, and records the first seed that fails.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::{fs, thread};

use crate::Result;
use crate::compile::Build;
use crate::copy::WorkingCopy;

/// The recording begins this long before the violation, in simulated time.
const RECORDED_MS: u64 = 3_000;

/// The first violation of a seed.
#[derive(PartialEq, Debug)]
pub(crate) struct Failure {
    at_ms: u64,
    pub(crate) invariant: String,
    pub(crate) detail: String,
    /// The events before it. A run that panics has none.
    pub(crate) recording: Option<PathBuf>,
}

/// Returns the first failure among the seeds.
pub(crate) fn simulate(
    copy: &WorkingCopy,
    build: &Build,
    seeds: Range<u64>,
) -> Result<Option<Failure>> {
    let exercise = copy.exercise;
    if copy.has_blanks() {
        let name = exercise.name;
        return Err(format!("a function is still blank: see `cargo exercise check {name}`").into());
    }
    eprintln!("Building the simulator with your code. The first time, this takes some minutes.");
    let simulator = build.simulator()?;
    let replay = |seed: u64| {
        let mut command = Command::new(&simulator);
        command.args(["replay", &seed.to_string()]);
        command.args(exercise.simulator).env("RUST_BACKTRACE", "0");
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    };
    println!();
    let jobs = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    for first in seeds.clone().step_by(jobs) {
        let run = |seed| replay(seed).output();
        let group = first..seeds.end.min(first + jobs as u64);
        let outputs: Vec<_> = thread::scope(|scope| {
            let runs = group.clone().map(|seed| scope.spawn(move || run(seed)));
            let runs: Vec<_> = runs.collect();
            runs.into_iter().map(|run| run.join()).collect()
        });
        for (seed, output) in group.zip(outputs) {
            let output = output.map_err(|_| "cannot run the simulator")??;
            if output.status.success() {
                println!("ok      seed {seed}");
                continue;
            }
            return report(exercise.name, build, seed, &output, replay(seed)).map(Some);
        }
    }
    println!("\nAll invariants held in {} seeds.", seeds.count());
    Ok(None)
}

/// Prints why a seed has failed, and records it with the command `replay`.
fn report(
    name: &str,
    build: &Build,
    seed: u64,
    output: &Output,
    mut replay: Command,
) -> Result<Failure> {
    let timeline = String::from_utf8_lossy(&output.stdout);
    let errors = build.with_paths_of_copy(String::from_utf8_lossy(&output.stderr).trim());
    let failure = timeline.lines().find_map(parse);
    let mut failure = failure.ok_or_else(|| format!("seed {seed} has crashed:\n{errors}"))?;
    println!("FAILED  seed {seed}\n\nViolated: {}.", failure.invariant);
    if !errors.is_empty() {
        println!("{errors}");
        return Ok(failure);
    }
    println!("{}\n", failure.detail);
    let file = |ending| (build.target).join(format!("{name}.{ending}"));
    let (text, recording) = (file("txt"), file("ndjson"));
    // The simulator's last line is a command that would replay the seed with the project's code.
    let run = timeline.split("  replay it: ").next().unwrap_or_default();
    fs::write(&text, run)?;
    println!("The whole run as text: {}", text.display());
    let _ = fs::remove_file(&recording);
    let from_ms = failure.at_ms.saturating_sub(RECORDED_MS).to_string();
    replay.args(["--from-ms", &from_ms, "--page"]);
    replay.arg(&recording).output()?;
    if !recording.exists() {
        return Err(format!("the simulator has not written {}", recording.display()).into());
    }
    println!("Its end, for the lab:  {}", recording.display());
    failure.recording = Some(recording);
    Ok(failure)
}

/// Reads the line in which `mds-sim` reports a violation.
fn parse(line: &str) -> Option<Failure> {
    let (when, what) = line.strip_prefix("seed ")?.split_once(" s: violated: ")?;
    let ((_seed, at_s), (invariant, detail)) = (when.split_once(", ")?, what.split_once(": ")?);
    Some(Failure {
        at_ms: (at_s.parse::<f64>().ok()? * 1_000.0) as u64,
        invariant: invariant.to_owned(),
        detail: detail.to_owned(),
        recording: None,
    })
}
