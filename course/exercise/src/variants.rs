//! The versions of the code that a sweep compares: the repository's, and edited copies of it.
//!
//! Each has its own simulator, which is kept until its sources change. A run is one process of it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use mds_sweep::metrics::OF_CODE;
use mds_sweep::{Idle, Measured, Metric, Plan, Stop, Subject, measured_from_text, settings};

use crate::Result;
use crate::catalog::EXERCISES;
use crate::compile::Build;
use crate::copy::{self, TASK_FILE, fingerprint, mirror, shown};

/// The parameter of a scenario that chooses a variant.
const PARAMETER: &str = "code";

/// The variant that is the repository itself.
const ORIGINAL: &str = "original";

/// Where sources and builds are.
pub(crate) struct Places<'a> {
    pub(crate) root: &'a Path,
    pub(crate) copies: &'a Path,
    pub(crate) target: &'a Path,
}

impl Places<'_> {
    fn sources_of(&self, name: &str) -> Result<PathBuf> {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        if name.is_empty() || !name.chars().all(is_allowed) {
            return Err(format!("`{name}`: a name has only letters, digits, - and _").into());
        }
        Ok(match name {
            ORIGINAL => self.root.to_owned(),
            _ => self.copies.join(name),
        })
    }
}

/// Makes a copy without blanks, and says what to do with it.
pub(crate) fn create(name: &str, places: &Places) -> Result<()> {
    if name == ORIGINAL || EXERCISES.iter().any(|exercise| exercise.name == name) {
        return Err(format!("the name `{name}` is taken: choose another").into());
    }
    let path = places.sources_of(name)?;
    let advice = format!(
        "Edit the copy, and compare it with the original (docs/learn/research.md):\n  \
         cargo exercise sweep 'ops=200' --vary {PARAMETER}={ORIGINAL},{name} --seeds 3\n"
    );
    let copy = shown(&path).display();
    if path.symlink_metadata().is_ok() {
        println!("{copy} exists already. Your work in it is unchanged.");
    } else {
        copy::create(&path, |partial| {
            mirror(places.root, partial)?;
            Ok(fs::write(partial.join(TASK_FILE), &advice)?)
        })?;
        println!("Created {copy}.");
    }
    print!("\n{advice}");
    Ok(())
}

/// The simulators of a sweep.
pub(crate) struct Variants {
    programs: BTreeMap<String, PathBuf>,
    /// No other sweep may replace them meanwhile.
    _build: Build,
}

impl Variants {
    /// Builds those that a plan names.
    pub(crate) fn build(plan: &Plan, places: &Places) -> Result<Variants> {
        let names = match plan.axes.iter().find(|axis| axis.varies(PARAMETER)) {
            Some(axis) => axis.values.clone(),
            None => vec![variant_of(&plan.base).to_owned()],
        };
        let mut sources = Vec::new();
        for name in names {
            let path = places.sources_of(&name)?;
            if !path.join("Cargo.toml").exists() {
                let advice = format!("run `cargo exercise copy {name}`");
                return Err(format!("there is no copy `{name}` yet: {advice}").into());
            }
            sources.push((name, path));
        }
        let mut build = Build::lock(places.target)?;
        let mut programs = BTreeMap::new();
        for (name, path) in sources {
            let program = simulator_of(&name, &path, &mut build)?;
            programs.insert(name, program);
        }
        Ok(Variants {
            programs,
            _build: build,
        })
    }

    /// Runs `mds-sim measure`, and returns what it has printed.
    fn ask(
        &self,
        scenario: &str,
        window_ms: Option<u64>,
        options: &[&str],
    ) -> std::result::Result<String, Stop> {
        let name = variant_of(scenario);
        let others = settings(scenario).filter(|(parameter, _)| *parameter != PARAMETER);
        let others = others.map(|(parameter, value)| format!("{parameter}={value}"));
        let mut command = Command::new(&self.programs[name]);
        command.arg("measure").args(options);
        command.args(window_ms.map(|ms| format!("--over-time={ms}")));
        command.arg("--").arg(Vec::from_iter(others).join("&"));
        command.env("RUST_BACKTRACE", "0").stderr(Stdio::inherit());
        let failed = |why| Stop::Failed(format!("the simulator of `{name}` has failed: {why}"));
        let output = command
            .output()
            .map_err(|error| failed(error.to_string()))?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            return Ok(printed);
        }
        Err(match printed.trim_end().split_once('\n') {
            Some(("refused", why)) => Stop::Refused(why.to_owned()),
            Some(("failed", why)) => Stop::Failed(why.to_owned()),
            _ => failed(output.status.to_string()),
        })
    }
}

impl Subject for Variants {
    fn metrics(&self) -> &'static [Metric] {
        OF_CODE
    }

    fn check(&self, scenario: &str, window_ms: Option<u64>) -> std::result::Result<Idle, String> {
        let printed = self.ask(scenario, window_ms, &["--check"]);
        let printed = printed.map_err(|(Stop::Refused(why) | Stop::Failed(why))| why)?;
        let pairs = printed.lines().filter_map(|line| line.split_once('='));
        let pairs = pairs.map(|(name, reason)| (name.to_owned(), reason.to_owned()));
        Ok(pairs.collect())
    }

    fn measure(
        &self,
        scenario: &str,
        window_ms: Option<u64>,
    ) -> std::result::Result<Vec<Measured>, Stop> {
        let printed = self.ask(scenario, window_ms, &[])?;
        // An edited copy may print lines of its own.
        let lines = printed.lines();
        let periods = Vec::from_iter(lines.filter_map(|line| measured_from_text(line, OF_CODE)));
        if periods.is_empty() {
            let why = "the copy has other metrics than the repository";
            return Err(Stop::Failed(why.to_owned()));
        }
        Ok(periods)
    }
}

fn variant_of(scenario: &str) -> &str {
    let chosen = settings(scenario).filter(|(name, _)| *name == PARAMETER);
    chosen.last().map_or(ORIGINAL, |(_, value)| value)
}

/// The simulator of these sources. It is built unless that was done before.
fn simulator_of(name: &str, sources: &Path, build: &mut Build) -> Result<PathBuf> {
    let directory = build.target.join("variants").join(name);
    let program = directory.join(format!("mds-sim-{:016x}", fingerprint(sources)?));
    if !program.exists() {
        eprintln!("Building the simulator of `{name}`. The first time, this takes some minutes.");
        build.hold(sources)?;
        let built = build.simulator()?;
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(&directory)?;
        let partial = program.with_extension("partial");
        fs::copy(built, &partial)?;
        fs::rename(partial, &program)?;
    }
    Ok(program)
}
