//! The command `mutations`: searches for planted bugs, or measures how easily they are found.

use std::error::Error;
use std::ops::Range;

use clap::Args;
use mds_mutations::{Mutation, SEARCHED};
use mds_sim::batch::{Stopwatch, cores, for_each_seed};
use mds_sim::mutations::{Hunter, SEARCH_SEEDS, named};

#[derive(Args)]
pub(crate) struct BugsArgs {
    /// Maximum number of seeds for each bug.
    #[arg(long, default_value_t = SEARCH_SEEDS)]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    start: u64,
    /// Runs only the bug of this name. May be repeated. Default: all bugs that a run can show.
    #[arg(long)]
    bug: Vec<String>,
    /// Runs only the bugs that CI searches for.
    #[arg(long, conflicts_with = "bug")]
    searched: bool,
    /// Runs all the seeds with each bug, and prints how many catch it.
    #[arg(long)]
    count: bool,
}

/// Returns whether all bugs were caught.
pub(crate) fn search(args: &BugsArgs) -> Result<bool, Box<dyn Error>> {
    crate::require_planted()?;
    let bugs: Vec<Mutation> = match &args.bug[..] {
        [] if args.searched => SEARCHED.to_vec(),
        [] => (Mutation::ALL.iter().copied())
            .filter(|bug| bug.shows_in_runs())
            .collect(),
        names => names
            .iter()
            .map(|name| named(name))
            .collect::<Result<_, _>>()?,
    };
    // A planted bug may panic. The run reports that as a violation.
    std::panic::set_hook(Box::new(|_| {}));
    let seeds = args.start..args.start + args.seeds;
    let stopwatch = Stopwatch::start();
    let caught = if args.count {
        print_counts(&bugs, &seeds)
    } else {
        print_first_seeds(&bugs, &seeds)
    };
    let (_, cpu_s) = stopwatch.elapsed_s();
    println!("{caught} of {} caught, in {cpu_s:.0} CPU s", bugs.len());
    Ok(caught == bugs.len())
}

/// Returns how many bugs were caught.
fn print_first_seeds(bugs: &[Mutation], seeds: &Range<u64>) -> usize {
    println!("{:<26} {:>6}  caught by", "planted bug", "seeds");
    let hunter = Hunter::default();
    let hunt = |place: u64| hunter.hunt(bugs[place as usize], seeds.clone());
    let mut caught = 0;
    for_each_seed(0..bugs.len() as u64, cores(), hunt, |result| {
        let name = result.mutation.name();
        let Some((seed, invariant)) = result.by else {
            return println!("{name:<26} {:>6}  NOT CAUGHT", result.seeds);
        };
        println!("{name:<26} {:>6}  {invariant} (seed {seed})", result.seeds);
        caught += 1;
    });
    caught
}

/// Returns how many bugs were caught.
fn print_counts(bugs: &[Mutation], seeds: &Range<u64>) -> usize {
    println!("{:<26} {:>6} {:>6}", "planted bug", "seeds", "caught");
    let hunter = Hunter::default();
    let mut caught = 0;
    for &bug in bugs {
        let catches = |seed| hunter.hunt(bug, [seed]).by.is_some();
        let mut count = 0;
        for_each_seed(seeds.clone(), cores(), catches, |is_caught| {
            count += u64::from(is_caught);
        });
        let tried = seeds.end - seeds.start;
        println!("{:<26} {tried:>6} {count:>6}", bug.name());
        caught += usize::from(count > 0);
    }
    caught
}
