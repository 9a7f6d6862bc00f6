//! `mds-sim measure`: one run of a sweep, whose other runs may be those of other builds.
//!
//! It prints a line of values for the run, or for each window. If there are none, it prints
//! `refused` or `failed`, and then why.

use clap::Args;
use mds_sim::sweep::Code;
use mds_sweep::{Stop, Subject, measured_to_text};

#[derive(Args)]
pub(crate) struct MeasureArgs {
    /// The scenario, such as `ops=100&w=3&seed=1`.
    scenario: String,
    /// Measures each window of this length.
    #[arg(long, value_name = "MS")]
    over_time: Option<u64>,
    /// Runs nothing, and prints `NAME=REASON` for each parameter that has no effect.
    #[arg(long)]
    check: bool,
}

/// Returns whether there is a result.
pub(crate) fn measure(args: &MeasureArgs) -> bool {
    let printed = print_result(args);
    match &printed {
        Ok(()) => {}
        Err(Stop::Refused(why)) => println!("refused\n{why}"),
        Err(Stop::Failed(why)) => println!("failed\n{why}"),
    }
    printed.is_ok()
}

fn print_result(args: &MeasureArgs) -> Result<(), Stop> {
    if args.check {
        let idle = Code.check(&args.scenario, args.over_time);
        for (name, reason) in idle.map_err(Stop::Refused)? {
            println!("{name}={reason}");
        }
    } else {
        for measured in Code.measure(&args.scenario, args.over_time)? {
            println!("{}", measured_to_text(&measured));
        }
    }
    Ok(())
}
