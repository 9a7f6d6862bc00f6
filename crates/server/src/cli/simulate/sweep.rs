//! The options of a sweep, and its results on the terminal.

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use mds_sim::sweep::Code;
use mds_sweep::metrics::{self, OF_CODE};
use mds_sweep::{Axis, Existing, Options, Plan, Point, Results, Stop};
use serde_json::{Map, Value, json};

use mds_cli::output::{self, Failure};
use mds_cli::transfer::progress::Progress;

const SEEDS: usize = 10;

/// The options of `simulate` for a workload.
#[derive(Args, PartialEq, Default, Debug)]
pub(super) struct SweepArgs {
    /// Run with each of these values; repeat it for all combinations. The first is the chart's x
    /// axis. `r,w=1,2` gives both parameters the same value
    #[arg(long, value_name = "NAME=VALUES", value_parser = Axis::parse)]
    vary: Vec<Axis>,
    /// Make time the x axis, and measure each window of this length
    #[arg(long, value_name = "MS")]
    over_time: Option<NonZeroU64>,
    /// Runs of each combination, with consecutive seeds [default: 10]
    #[arg(long, value_name = "COUNT")]
    seeds: Option<usize>,
    /// The metrics for the table and the chart, separated by commas
    #[arg(long, value_name = "METRICS", value_delimiter = ',', value_parser = metric_parser())]
    plot: Vec<usize>,
    /// Write every run to NAME.csv and the chart to NAME.svg, as the runs finish
    #[arg(long, value_name = "NAME")]
    out: Option<PathBuf>,
    /// The chart's title
    #[arg(long, requires = "out")]
    title: Option<String>,
    /// Keep the runs that NAME.csv has, and add the others
    #[arg(long, requires = "out")]
    resume: bool,
    /// Replace NAME.csv and NAME.svg if they exist
    #[arg(long, requires = "out", conflicts_with = "resume")]
    force: bool,
    /// Runs at a time [default: the number of cores]
    #[arg(long, value_name = "COUNT")]
    jobs: Option<NonZeroUsize>,
    /// Print all metrics as JSON
    #[arg(long)]
    json: bool,
}

fn metric_parser() -> impl TypedValueParser<Value = usize> {
    let names = OF_CODE.iter().map(|metric| metric.name);
    PossibleValuesParser::new(names).try_map(|name| metrics::place(OF_CODE, &name))
}

impl SweepArgs {
    pub(super) fn is_given(&self) -> bool {
        *self != SweepArgs::default()
    }
}

pub(super) fn sweep(scenario: &str, args: &SweepArgs) -> Result<(), Failure> {
    let plan = Plan {
        base: scenario.to_owned(),
        axes: args.vary.clone(),
        seeds: args.seeds.unwrap_or(SEEDS),
        window_ms: args.over_time.map(NonZeroU64::get),
    };
    let options = Options {
        plot: args.plot.clone(),
        out: args.out.clone(),
        title: args.title.clone(),
        existing: Existing::from_flags(args.resume, args.force),
        jobs: args.jobs,
    };
    if let Some(doubt) = plan.doubt() {
        output::note(doubt);
    }
    let mut progress = Progress::new();
    let in_words = |runs| format!("{runs} runs");
    let mut show_progress = |ended, all| progress.show_bar("simulating", (ended, all), &in_words);
    let results = mds_sweep::run(&plan, &Code, &options, &mut show_progress);
    drop(progress);
    match results {
        Ok(results) if args.json => output::json(&document(&results)),
        Ok(results) => show(&results, &options),
        Err(Stop::Refused(why)) => Err(Failure::usage(why)),
        Err(Stop::Failed(why)) => Err(Failure::unavailable(why)),
    }
}

fn document(results: &Results) -> Value {
    let axes = results.shown_axes();
    let describe = |point: Point| {
        let mut parameters = Map::new();
        for (axis, value) in axes.iter().zip(&point.values) {
            for name in axis.parameters() {
                parameters.insert(name.to_owned(), value.as_str().into());
            }
        }
        let mut metrics = Map::new();
        for (place, metric) in results.metrics.iter().enumerate() {
            let value = point.estimate(place).map(|estimate| {
                let interval = metric.interval(estimate);
                json!({"mean": estimate.mean, "ci95": interval, "unit": metric.unit})
            });
            metrics.insert(metric.name.to_owned(), value.unwrap_or_default());
        }
        json!({"parameters": parameters, "seeds": point.samples.len(), "metrics": metrics})
    };
    json!({"points": Vec::from_iter(results.points().into_iter().map(describe))})
}

fn show(results: &Results, options: &Options) -> Result<(), Failure> {
    let shown = results.shown(&options.plot);
    let mut heads = Vec::from_iter(results.shown_axes().into_iter().map(|axis| axis.name));
    for metric in shown.iter().map(|&place| results.metrics[place]) {
        heads.push(format!("{} {}", metric.name, metric.unit));
    }
    let heads = Vec::from_iter(heads.iter().map(|head| head.trim_end()));
    output::fitted(&heads, results.cells(&shown))?;
    if results.seeds > 1 {
        output::line(results.statistics())?;
    }
    options.paths().map_or(Ok(()), |[csv, svg]| {
        output::line(format!("Wrote {} and {}.", csv.display(), svg.display()))
    })
}
