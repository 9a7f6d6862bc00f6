//! The command `sweep`.

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;
use std::{fs, process, thread};

use mds_sweep::Axis;
use mds_sweep::metrics::{self, OF_STAGES};

use super::arguments::Arguments;
use super::{Outcome, print};
use crate::sim::watchdog::{self, DEFAULT_LIMIT, TICK};
use crate::sweep::{Stop, Sweep};
use crate::system::System;

const DEFAULT_SEEDS: usize = 10;
const DEFAULT_PLOT: &str = "read_p50,write_p50,stale,writes_ok,lost,messages";

pub(super) fn run(systems: &[System], mut arguments: Arguments) -> Result<Outcome, String> {
    let axes = arguments.values("--vary")?;
    let axes: Result<Vec<Axis>, String> = axes.iter().map(|text| parse_axis(text)).collect();
    let window_ms = arguments.count("--over-time")?;
    let seeds = arguments.count("--seeds")?.unwrap_or(DEFAULT_SEEDS);
    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let jobs = arguments.count("--jobs")?.unwrap_or(cores);
    let plot = arguments.value("--plot")?;
    let names = plot.as_deref().unwrap_or(DEFAULT_PLOT).split(',');
    let places = names.map(|name| metrics::place(OF_STAGES, name));
    let shown: Vec<usize> = places.collect::<Result<_, _>>()?;
    let out = arguments.value("--out")?;
    let title = arguments.value("--title")?;
    let may_replace = arguments.flag("--force");
    let sweep = Sweep {
        base: arguments.operand()?.unwrap_or_default(),
        axes: axes?,
        seeds,
        window: window_ms.map(|millis| Duration::from_millis(millis as u64)),
    };

    let files = out.map(|name| [format!("{name}.csv"), format!("{name}.svg")]);
    if files.is_none() && (title.is_some() || may_replace) {
        return Err("--title and --force have no effect without --out".to_owned());
    }
    let existing = files.iter().flatten().find(|file| Path::new(file).exists());
    if let (Some(file), false) = (existing, may_replace) {
        return Err(format!("{file} exists: add --force to replace it"));
    }

    thread::spawn(exit_on_hang);
    let results = match sweep.run(systems, jobs) {
        Ok(results) => results,
        Err(Stop::Refused(reason)) => return Err(reason),
        Err(Stop::Broken {
            scenario,
            violation,
        }) => {
            let title = violation.kind.title();
            print(&format!(
                "FAILED  {scenario}\n\n{title}: {}\n",
                violation.sentence
            ))?;
            return Ok(Outcome::Failure);
        }
    };
    print(&results.table(&shown))?;
    if let Some([csv, svg]) = files {
        let title = title.as_deref().unwrap_or("Sweep");
        write(&csv, &results.csv())?;
        write(&svg, &results.svg(title, &shown, &sweep.base))?;
        print(&format!("\nWrote {csv} and {svg}.\n"))?;
    }
    Ok(Outcome::Success)
}

fn exit_on_hang() {
    loop {
        thread::sleep(TICK);
        if let Some(hang) = watchdog::tick(DEFAULT_LIMIT) {
            // The exit code reports the failure even if this cannot be written.
            let _ = print(&format!(
                "FAILED  seed {}\n\nEndless loop: {hang}\n",
                hang.seed()
            ));
            process::exit(1);
        }
    }
}

fn parse_axis(text: &str) -> Result<Axis, String> {
    let axis = Axis::parse(text).map_err(|why| format!("--vary {text}: {why}"))?;
    if axis.has_bare_acts() {
        let example = "--vary 'acts=(),(10.kill.3,20.start.3)'";
        return Err(format!(
            "put each list of acts in parentheses, such as {example}"
        ));
    }
    Ok(axis)
}

fn write(file: &str, content: &str) -> Result<(), String> {
    fs::write(file, content).map_err(|error| format!("cannot write {file}: {error}"))
}
