//! The command `check`.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::arguments::Arguments;
use super::subject::Subject;
use super::{Outcome, print, supervisor};
use crate::judge::Seeds;
use crate::judge::stages::STAGES;
use crate::sim::watchdog::DEFAULT_LIMIT;

struct Options {
    stages: RangeInclusive<usize>,
    seeds: Seeds,
    call_limit: Duration,
    wants_trace: bool,
    wants_drawing: bool,
    wants_json: bool,
}

impl Options {
    fn parse(mut arguments: Arguments) -> Result<Options, String> {
        let seeds = Seeds {
            first: arguments.number("--first-seed")?.unwrap_or(1),
            count: arguments.number("--seeds")?,
        };
        let seconds = arguments.number("--timeout")?.map(u64::from);
        let options = Options {
            seeds,
            call_limit: seconds.map_or(DEFAULT_LIMIT, Duration::from_secs),
            wants_trace: arguments.flag("--trace"),
            wants_drawing: arguments.flag("--open"),
            wants_json: arguments.flag("--json"),
            stages: parse_stages(&arguments.operand()?.unwrap_or_default())?,
        };
        if options.wants_json && (options.wants_trace || options.wants_drawing) {
            return Err("--json cannot be combined with --trace or --open".to_owned());
        }
        if options.wants_drawing && !options.has_one_stage() {
            return Err("--open draws one run: name one stage".to_owned());
        }
        Ok(options)
    }

    fn has_one_stage(&self) -> bool {
        self.stages.start() == self.stages.end()
    }
}

fn parse_stages(operand: &str) -> Result<RangeInclusive<usize>, String> {
    let all = 1..=STAGES.len();
    match operand.parse() {
        Ok(stage) if all.contains(&stage) => Ok(stage..=stage),
        _ if operand == "all" => Ok(all),
        _ => Err(format!("name a stage from 1 to {}, or all", STAGES.len())),
    }
}

pub(super) fn run<S: Subject>(subject: &mut S, arguments: Arguments) -> Result<Outcome, String> {
    let options = Options::parse(arguments)?;
    let mut failed = Vec::new();
    for stage in options.stages.clone() {
        let verdict = supervisor::judge(subject, stage, options.seeds, options.call_limit)?;
        if !verdict.is_pass() {
            failed.push(stage.to_string());
        }
        if options.wants_json {
            print(&(verdict.json() + "\n"))?;
            continue;
        }
        print(&verdict.text())?;
        if let Some(trace) = verdict.trace().filter(|_| options.wants_trace) {
            print(&format!("\n{trace}"))?;
        }
        if options.wants_drawing {
            let served = verdict.serve(S::PAGE_FILES);
            served.map_err(|error| format!("cannot serve the page: {error}"))?;
        } else if !options.has_one_stage() {
            print("\n")?;
        } else if verdict.trace().is_some() && !options.wants_trace {
            print("\nAdd --trace to print every message of this run, or --open to draw it.\n")?;
        }
    }
    if !options.has_one_stage() && !options.wants_json {
        print(&tally(&failed))?;
    }
    Ok(if failed.is_empty() {
        Outcome::Success
    } else {
        Outcome::Failure
    })
}

fn tally(failed: &[String]) -> String {
    let total = STAGES.len();
    if failed.is_empty() {
        return format!("All {total} stages are passed.\n");
    }
    let passed = total - failed.len();
    format!(
        "Passed: {passed} of {total} stages. Failed: {}.\n",
        failed.join(", ")
    )
}
