//! The command `check`.

use super::Outcome;
use super::arguments::Arguments;
use crate::judge::judge;
use crate::judge::stages::STAGES;
use crate::report::{lab, text};
use crate::system::System;

pub(super) fn run(systems: &[System], mut arguments: Arguments) -> Result<Outcome, String> {
    let system = System::find(systems, arguments.value("--system")?.as_deref())?;
    let seeds = arguments.count("--seeds")?;
    let wants_trace = arguments.flag("--trace");
    let wants_lab = arguments.flag("--open");
    let operand = arguments.operand()?.unwrap_or_default();
    let (number, stage) = (1..)
        .zip(&STAGES)
        .find(|(number, _)| operand.parse() == Ok(*number))
        .ok_or(format!("name a stage from 1 to {}", STAGES.len()))?;

    println!("Stage {number}: {}\n", stage.title);
    for trial in stage.trials {
        let seeds = seeds.map_or(trial.seeds, |count| count as u64);
        let Some(failure) = judge(system, trial, seeds) else {
            let noun = if seeds == 1 { "seed" } else { "seeds" };
            println!("ok      {} ({seeds} {noun})", trial.name);
            continue;
        };
        let run_name = format!("{}, seed {}", trial.name, failure.example.plan.seed);
        println!("FAILED  {run_name}\n\n{}", text::summary(&failure));
        if wants_trace {
            println!("{}", text::trace(&failure.example));
        }
        if wants_lab {
            let heading = format!("Stage {number}: {run_name}");
            let served = lab::serve(&failure.example, &heading);
            served.map_err(|error| format!("cannot serve the page: {error}"))?;
        } else if !wants_trace {
            println!("Add --trace to print every message of this run, or --open to draw it.");
        }
        return Ok(Outcome::Failure);
    }
    println!("\nStage {number} is passed.");
    Ok(Outcome::Success)
}
