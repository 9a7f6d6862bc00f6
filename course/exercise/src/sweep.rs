//! `cargo exercise sweep`: the sweeps of `mydatastore simulate`, on [variants](crate::variants).

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;

use mds_sweep::metrics::{self, OF_CODE};
use mds_sweep::{Axis, Existing, Options, Plan, Stop};

use crate::Result;
use crate::variants::{Places, Variants};

#[derive(clap::Args)]
pub(crate) struct SweepArgs {
    /// The scenario, such as 'ops=200&w=3'. `code=NAME` chooses a copy, or the `original`.
    #[arg(default_value = "")]
    scenario: String,
    /// Runs each value, such as `code=original,mine`. The first --vary is the chart's x axis.
    #[arg(long, value_name = "NAME=VALUES", value_parser = Axis::parse)]
    vary: Vec<Axis>,
    /// Makes time the x axis, and measures each window of this length.
    #[arg(long, value_name = "MS")]
    over_time: Option<NonZeroU64>,
    /// Runs of each combination, with consecutive seeds.
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    seeds: usize,
    /// The metrics for the table and the chart, separated by commas.
    #[arg(long, value_name = "METRICS", value_delimiter = ',', value_parser = metric)]
    plot: Vec<usize>,
    /// Writes every run to NAME.csv and the chart to NAME.svg, as the runs finish.
    #[arg(long, value_name = "NAME")]
    out: Option<PathBuf>,
    /// The chart's title.
    #[arg(long, requires = "out")]
    title: Option<String>,
    /// Keeps the runs that NAME.csv has, and adds the others.
    #[arg(long, requires = "out")]
    resume: bool,
    /// Replaces NAME.csv and NAME.svg if they exist.
    #[arg(long, requires = "out", conflicts_with = "resume")]
    force: bool,
    /// Runs at a time. Default: the number of cores.
    #[arg(long, value_name = "COUNT")]
    jobs: Option<NonZeroUsize>,
}

fn metric(name: &str) -> std::result::Result<usize, String> {
    metrics::place(OF_CODE, name)
}

/// Returns whether all runs have ended well.
pub(crate) fn sweep(args: SweepArgs, places: &Places) -> Result<bool> {
    let plan = Plan {
        base: args.scenario,
        axes: args.vary,
        seeds: args.seeds,
        window_ms: args.over_time.map(NonZeroU64::get),
    };
    let options = Options {
        plot: args.plot,
        out: args.out,
        title: args.title,
        existing: Existing::from_flags(args.resume, args.force),
        jobs: args.jobs,
    };
    if let Some(doubt) = plan.doubt() {
        eprintln!("note: {doubt}");
    }
    let variants = Variants::build(&plan, places)?;
    let mut progress = |ended, all| eprintln!("{ended} of {all} runs");
    let results = match mds_sweep::run(&plan, &variants, &options, &mut progress) {
        Ok(results) => results,
        Err(Stop::Refused(why)) => return Err(why.into()),
        Err(Stop::Failed(why)) => {
            println!("FAILED  {why}");
            return Ok(false);
        }
    };
    let table = results.table(&results.shown(&options.plot));
    println!("\n{table}\n{}", results.statistics());
    if let Some([csv, svg]) = options.paths() {
        println!("Wrote {} and {}.", csv.display(), svg.display());
    }
    Ok(true)
}
