//! Runs simulated clusters from the command line.

#[path = "main/page.rs"]
mod page;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use std::fs;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::Path;
use std::process::ExitCode;

use clap::{Args as ClapArgs, Parser, Subcommand};
use mds_sim::batch::{Stopwatch, cores as machine_cores, for_each_seed};
use mds_sim::coverage::SEEDS_MIN;
use mds_sim::faults::{Counts, LongFault, SECOND_NS};
use mds_sim::mutations::{CARGO_RUN, Hunter, Recorded, named};
use mds_sim::rings::RingConfig;
use mds_sim::{
    Coverage, Destroyed, Detail, RegionTrial, Report, Settings, Trial, cores, run, shrink,
};
use mds_types::mutation::{ARE_PLANTED, Mutation, switch};
use tracing_subscriber::EnvFilter;

use page::{PageArgs, perform, write};

/// Nodes of a cluster, at least: below it no quorum survives the loss of one.
const NODES_MIN: u64 = 3;

/// At most. What is exchanged at birth grows with their square: two hundred take minutes.
const NODES_MAX: u64 = 200;

/// Simulates whole clusters with injected faults in one process. A seed determines a run.
#[derive(Parser)]
#[command(version)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs many seeds. Exits with 1 if one fails.
    Run {
        /// Number of seeds.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// First seed.
        #[arg(long, default_value_t = 1)]
        start: u64,
        /// Seeds to run in parallel. Default: the number of CPU cores.
        #[arg(long)]
        jobs: Option<NonZeroUsize>,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Runs many seeds of the data path alone: coordinators and replicas of three nodes, without
    /// Raft, gossip and disks. Exits with 1 if one fails.
    Cores {
        /// Number of seeds.
        #[arg(long, default_value_t = 10_000)]
        seeds: u64,
        /// First seed.
        #[arg(long, default_value_t = 1)]
        start: u64,
        /// Seeds to run in parallel. Default: the number of CPU cores.
        #[arg(long)]
        jobs: Option<NonZeroUsize>,
    },
    /// Measures the speed of the simulator: five nodes and five clients, first without faults and
    /// then with faults, one seed at a time.
    Speed {
        /// Number of seeds for each of the two measurements.
        #[arg(long, default_value_t = 5)]
        seeds: u64,
    },
    /// Runs one seed again and prints what happened.
    Replay {
        /// The seed.
        seed: u64,
        /// Also prints the messages on data connections between nodes.
        #[arg(long)]
        messages: bool,
        /// Also prints every event.
        #[arg(long)]
        events: bool,
        /// Searches for a smaller fault schedule that fails in the same way, and replays that.
        #[arg(long)]
        shrink: bool,
        /// Enables the planted bug of this name. Needs `--features mds-types/mutations`.
        #[arg(long)]
        bug: Option<String>,
        /// Also prints the nodes' logs, with a filter such as `info` or `mds_cluster=debug`.
        #[arg(long)]
        logs: Option<String>,
        #[command(flatten)]
        page: PageArgs,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Runs a scripted scenario on a small cluster, and prints each event as a line of JSON.
    Play {
        /// The query string of `GET /v1/simulate`, such as
        /// `seed=1&acts=60.put.2.cart.milk,200.kill.3`.
        #[arg(default_value = "")]
        address: String,
    },
    /// Runs the planted bugs and prints which seed caught each. Needs
    /// `--features mds-types/mutations`. Exits with 1 if one is not caught.
    Mutations {
        /// Maximum number of seeds for each bug.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
        /// First seed.
        #[arg(long, default_value_t = 1)]
        start: u64,
        /// Runs only the bug of this name. May be repeated. Default: all bugs.
        #[arg(long)]
        bug: Vec<String>,
        /// Writes the seeds to `crates/sim/planted_bugs.txt`, for the tests. Runs only the bugs in
        /// that file by default, and tries their recorded seeds first.
        #[arg(long)]
        record: bool,
    },
    /// Runs one seed and prints a hash of all its events. Identical runs have the same hash.
    Trace {
        /// The seed.
        seed: u64,
    },
}

/// What the cluster of each seed is like.
#[derive(ClapArgs, Default, PartialEq, Debug)]
struct ClusterArgs {
    /// Runs without ring changes.
    #[arg(long)]
    steady: bool,
    /// A client always takes backups. Default: in half of the seeds.
    #[arg(long)]
    backups: bool,
    /// Three continuous backups run, and each delta is compared with a full read.
    #[arg(long, conflicts_with_all = ["backups", "no_votes"])]
    deltas: bool,
    /// The Raft leader always makes the ring changes automatically. Default: in some seeds.
    #[arg(long, conflicts_with_all = ["steady", "operator"])]
    auto: bool,
    /// Only the simulated administrator makes ring changes.
    #[arg(long)]
    operator: bool,
    /// Initial number of nodes, 3 to 200. Default: three, or five in some seeds.
    #[arg(long, value_parser = clap::value_parser!(u64).range(NODES_MIN..=NODES_MAX))]
    nodes: Option<u64>,
    /// Always enables Paxos, and adds clients that increment counters. Default: in most seeds.
    #[arg(long)]
    votes: bool,
    /// Disables Paxos, as the node setting `votes = false` does.
    #[arg(long, conflicts_with = "votes")]
    no_votes: bool,
    /// The clients speak RESP on both ports: pipelines, transactions, scripts and blocking
    /// commands, on three to five nodes.
    #[arg(long, conflicts_with = "no_votes")]
    resp: bool,
    /// Checks the nodes' health reports against the true state of the cluster.
    #[arg(long, conflicts_with_all = ["no_votes", "resp"])]
    health: bool,
    /// Always keeps one node down until the epoch index overflows; implies --votes. Default: in
    /// some seeds.
    #[arg(long, conflicts_with_all = ["no_votes", "resp"])]
    absence: bool,
    /// Always damages one node's store, which has to repair itself; implies --votes and --operator.
    /// Default: in some seeds.
    #[arg(long, conflicts_with_all = ["no_votes", "auto", "health", "absence"])]
    damage: bool,
    /// Draws the configuration: one to five nodes, changes of N, limits and a cache. Redis clients
    /// work under random faults.
    #[arg(long, conflicts_with_all = NOT_WITH_DRAWN)]
    drawn: bool,
    /// Draws the configuration as --drawn does, makes one node sick, and checks that the clients of
    /// the others are served in time.
    #[arg(long, conflicts_with_all = NOT_WITH_DRAWN, conflicts_with = "drawn")]
    progress: bool,
    /// Draws regions and the distances between them. Under random faults, a region is also cut off,
    /// added or removed. May be combined with --resp.
    #[arg(long, conflicts_with_all = NOT_WITH_DRAWN, conflicts_with_all = NOT_WITH_REGIONS)]
    regions: bool,
    /// Draws regions as --regions does, cuts one off for many epochs, and checks that no local
    /// request fails.
    #[arg(long, conflicts_with_all = NOT_WITH_DRAWN, conflicts_with_all = NOT_WITH_REGIONS)]
    #[arg(conflicts_with_all = ["regions", "resp"])]
    region_cut: bool,
    /// Destroys a node, several nodes or a region under load, and follows the manual: `replace`,
    /// `remove` or `reform`. There are no other faults. May be combined with --regions.
    #[arg(long, conflicts_with_all = NOT_WITH_REGIONS)]
    #[arg(conflicts_with_all = ["backups", "no_votes", "health", "absence", "damage", "region_cut"])]
    recipes: bool,
}

/// The options that choose something which a drawn configuration decides.
const NOT_WITH_DRAWN: [&str; 9] = [
    "steady", "backups", "auto", "operator", "nodes", "no_votes", "health", "absence", "damage",
];

/// Further options that runs in several regions do not have.
const NOT_WITH_REGIONS: [&str; 3] = ["deltas", "drawn", "progress"];

impl ClusterArgs {
    /// The command that replays a seed on such a cluster, with the planted bug if there is one.
    fn replay_command(&self, seed: u64, bug: Option<&str>) -> String {
        let flags = [
            (self.steady, " --steady"),
            (self.backups, " --backups"),
            (self.deltas, " --deltas"),
            (self.auto, " --auto"),
            (self.operator, " --operator"),
            (self.votes, " --votes"),
            (self.no_votes, " --no-votes"),
            (self.resp, " --resp"),
            (self.health, " --health"),
            (self.absence, " --absence"),
            (self.damage, " --damage"),
            (self.drawn, " --drawn"),
            (self.progress, " --progress"),
            (self.regions, " --regions"),
            (self.region_cut, " --region-cut"),
            (self.recipes, " --recipes"),
        ];
        let cargo = bug.map_or("cargo run --release -p mds-sim", |_| CARGO_RUN);
        let mut command = format!("{cargo} -- replay {seed}");
        command.extend(flags.iter().filter(|(is_set, _)| *is_set).map(|it| it.1));
        command.extend(self.nodes.map(|nodes| format!(" --nodes {nodes}")));
        command.extend(bug.map(|bug| format!(" --bug {bug}")));
        command
    }
}

fn main() -> ExitCode {
    match run_command(Args::parse().command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether all went well.
fn run_command(command: Command) -> Result<bool, Box<dyn Error>> {
    Ok(match command {
        Command::Run {
            seeds,
            start,
            jobs,
            cluster,
        } => run_many(start, seeds, jobs, &cluster),
        Command::Cores { seeds, start, jobs } => run_cores(start, seeds, jobs),
        Command::Speed { seeds } => run_speed(seeds),
        Command::Play { address } => perform(&address),
        Command::Mutations {
            seeds,
            start,
            bug,
            record,
        } => run_mutations(start..start + seeds, &bug, record)?,
        Command::Replay {
            seed,
            messages,
            events,
            shrink,
            bug,
            logs,
            page,
            cluster,
        } => {
            if let Some(name) = &bug {
                require_planted()?;
                switch(Some(named(name)?));
            }
            if let Some(filter) = logs {
                let filter = EnvFilter::new(filter);
                tracing_subscriber::fmt()
                    .with_env_filter(filter)
                    .without_time()
                    .init();
            }
            let detail = match (events, messages) {
                (true, _) => Detail::Everything,
                (false, true) => Detail::Messages,
                (false, false) => Detail::Whole,
            };
            let settings = Settings {
                detail,
                focus: page.focus(),
                ..settings(&cluster)
            };
            let report = match shrink {
                true => shrunk(seed, &settings),
                false => run(seed, &settings),
            };
            for line in &report.lines {
                println!("{line}");
            }
            println!();
            print_summary(&report);
            print_failure(&report, Some((&cluster, bug.as_deref())));
            write(&page, &report.told)?;
            report.violations.is_empty()
        }
        Command::Trace { seed } => {
            let report = run(seed, &Settings::default());
            println!("{:016x}", report.trace_hash);
            print_failure(&report, Some((&ClusterArgs::default(), None)));
            report.violations.is_empty()
        }
    })
}

fn shrunk(seed: u64, settings: &Settings) -> Report {
    let Some(shrunk) = shrink(seed, settings) else {
        println!("seed {seed} does not fail: nothing to shrink");
        return run(seed, settings);
    };
    let kept: Vec<String> = shrunk.keep.iter().map(ToString::to_string).collect();
    println!(
        "{} of {} scheduled faults are needed to fail, found in {} runs: {}",
        shrunk.keep.len(),
        shrunk.report.scheduled,
        shrunk.runs,
        kept.join(", ")
    );
    shrunk.report
}

/// Everything is drawn from the seed; changes of the ring can be left out, who looks after it and
/// the number of nodes can be said.
fn settings(cluster: &ClusterArgs) -> Settings {
    let is_auto = (cluster.auto || cluster.operator).then_some(cluster.auto);
    let usual = match cluster.resp {
        _ if cluster.drawn => return Settings::drawn(Trial::RandomFaults),
        _ if cluster.progress => return Settings::drawn(Trial::OneSickNode),
        true => Settings::resp(),
        false if cluster.health => Settings::checking_health(),
        false => Settings::default(),
    };
    let votes = (cluster.votes || cluster.no_votes).then_some(cluster.votes);
    let settings = Settings {
        nodes: cluster.nodes.map(|nodes| nodes as usize),
        rings: cluster.steady.then(RingConfig::none),
        is_auto,
        backups: cluster.backups.then_some(true),
        has_followers: cluster.deltas,
        votes: votes.or(cluster.absence.then_some(true)).or(usual.votes),
        long_fault: cluster.absence.then_some(LongFault::ABSENCE),
        ..usual
    };
    let settings = match cluster.damage {
        _ if cluster.regions => settings.in_regions(RegionTrial::RandomFaults),
        _ if cluster.region_cut => settings.in_regions(RegionTrial::CutOff),
        true => settings.damaging(),
        false => settings,
    };
    if cluster.recipes {
        return settings.only_destroying(Destroyed::Drawn);
    }
    settings
}

fn run_many(start: u64, seeds: u64, jobs: Option<NonZeroUsize>, cluster: &ClusterArgs) -> bool {
    let settings = &settings(cluster);
    let watch = Stopwatch::start();
    let mut failed = 0;
    let mut sim_s = 0.0;
    let mut coverage = Coverage::default();
    let make = |seed| run(seed, settings);
    let jobs = jobs.unwrap_or_else(machine_cores);
    for_each_seed(start..start + seeds, jobs, make, |report| {
        coverage.add(&report);
        sim_s += report.sim_ns as f64 / 1e9;
        if !report.violations.is_empty() {
            failed += 1;
            print_failure(&report, Some((cluster, None)));
        }
    });
    print_speed(sim_s, &watch);
    print_counts("faults", &coverage.faults.0);
    print_counts("reached", &coverage.reached.0);
    conclude(seeds, failed, &coverage.missing(settings), SEEDS_MIN)
}

/// Prints the result of a batch. It is good if no seed has failed and, from `seeds_min` seeds on,
/// nothing is `missing`.
fn conclude(seeds: u64, failed: u64, missing: &[&str], seeds_min: u64) -> bool {
    if !missing.is_empty() {
        println!("never reached: {}", missing.join(", "));
    }
    println!("{seeds} seeds, {failed} failed");
    failed == 0 && (missing.is_empty() || seeds < seeds_min)
}

/// Prints what a batch cost. A cluster-hour is an hour of one cluster, whatever its size.
fn print_speed(sim_s: f64, watch: &Stopwatch) {
    let (wall_s, cpu_s) = watch.elapsed_s();
    println!(
        "{sim_s:.0} simulated seconds in {wall_s:.1} s: {:.0}x",
        sim_s / wall_s
    );
    println!(
        "{cpu_s:.1} CPU seconds: {:.0} simulated cluster-hours per CPU-hour",
        sim_s / cpu_s
    );
}

fn run_cores(start: u64, seeds: u64, jobs: Option<NonZeroUsize>) -> bool {
    let watch = Stopwatch::start();
    let mut failed = 0;
    let mut counts = Counts::default();
    let mut events = 0;
    let jobs = jobs.unwrap_or_else(machine_cores);
    for_each_seed(start..start + seeds, jobs, cores::run, |report| {
        events += report.events;
        counts.add_all(&report.counts);
        if let Some((sentence, detail)) = report.broken.first() {
            failed += 1;
            println!("seed {}: violated: {sentence}: {detail}", report.seed);
        }
    });
    let (wall_s, cpu_s) = watch.elapsed_s();
    println!(
        "{:.0} seeds per second, {:.0} per CPU second; {:.0} events per seed",
        seeds as f64 / wall_s,
        seeds as f64 / cpu_s,
        events as f64 / seeds.max(1) as f64
    );
    print_counts("reached", &counts.0);
    let mut missing = cores::REACHED.to_vec();
    missing.retain(|name| !counts.0.contains_key(name));
    conclude(seeds, failed, &missing, cores::SEEDS_MIN)
}

/// The same configuration and the same seeds at all times, so that figures can be compared.
fn run_speed(seeds: u64) -> bool {
    let mut failed = 0;
    for with_faults in [false, true] {
        let drawn = match with_faults {
            true => Settings::default(),
            false => Settings::in_peace(),
        };
        let settings = Settings {
            nodes: Some(5),
            faults_ns: 60 * SECOND_NS,
            long_fault: Some(LongFault::None),
            rings: Some(RingConfig::none()),
            ..drawn
        };
        let watch = Stopwatch::start();
        let (mut sim_s, mut events, mut operations) = (0.0, 0, 0);
        for seed in 1..=seeds {
            let report = run(seed, &settings);
            sim_s += report.sim_ns as f64 / 1e9;
            events += report.events;
            operations += report.endings.values().sum::<usize>();
            if !report.violations.is_empty() {
                failed += 1;
                print_failure(&report, None);
            }
        }
        println!(
            "{}: {:.0} operations and {:.0} events per simulated second",
            if with_faults { "faults" } else { "no faults" },
            operations as f64 / sim_s,
            events as f64 / sim_s
        );
        print_speed(sim_s, &watch);
    }
    failed == 0
}

fn require_planted() -> Result<(), String> {
    match ARE_PLANTED {
        true => Ok(()),
        false => Err(format!("this build has no planted bugs: use {CARGO_RUN}")),
    }
}

/// Returns whether all bugs were caught.
fn run_mutations(
    seeds: Range<u64>,
    only: &[String],
    records: bool,
) -> Result<bool, Box<dyn Error>> {
    require_planted()?;
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(Recorded::FILE);
    let read =
        || -> Result<_, Box<dyn Error>> { Ok(Recorded::parse(&fs::read_to_string(&path)?)?) };
    let mut recorded = records.then(read).transpose()?;
    let bugs: Vec<Mutation> = match (only, &recorded) {
        ([], Some(recorded)) => recorded.bugs(),
        ([], None) => (Mutation::ALL.iter().copied())
            .filter(|bug| bug.shows_in_runs())
            .collect(),
        _ => only.iter().map(|it| named(it)).collect::<Result<_, _>>()?,
    };
    let seed_of = |bug: &Mutation| recorded.as_ref()?.seed(*bug);
    let first: Vec<Option<u64>> = bugs.iter().map(seed_of).collect();

    // A planted bug may panic. The run reports that as a violation.
    std::panic::set_hook(Box::new(|_| {}));
    println!("{:<26} {:>6}  caught by", "planted bug", "seeds");
    let (hunter, mut caught, mut written) = (Hunter::default(), 0, Ok(()));
    let hunt = |place: u64| {
        let place = place as usize;
        hunter.hunt(bugs[place], first[place].into_iter().chain(seeds.clone()))
    };
    for_each_seed(0..bugs.len() as u64, machine_cores(), hunt, |result| {
        let name = format!("{:?}", result.mutation);
        let Some((seed, invariant)) = result.by else {
            return println!("{name:<26} {:>6}  NOT CAUGHT", result.seeds);
        };
        println!("{name:<26} {:>6}  {invariant} (seed {seed})", result.seeds);
        caught += 1;
        // After each bug, so that an interrupted search is not lost.
        if let Some(recorded) = &mut recorded {
            recorded.set(result.mutation, seed);
            written = fs::write(&path, recorded.to_string());
        }
    });
    written?;
    println!("{caught} of {} caught", bugs.len());
    Ok(caught == bugs.len())
}

fn print_counts(title: &str, counts: &BTreeMap<&str, impl Display>) {
    let counts: Vec<String> = counts
        .iter()
        .map(|(name, times)| format!("{name} {times}"))
        .collect();
    println!("{title}: {}", counts.join(", "));
}

/// Prints the violations, and the command that replays them if `replay` has options for the run.
fn print_failure(report: &Report, options: Option<(&ClusterArgs, Option<&str>)>) {
    for violation in &report.violations {
        let at_s = violation.at_ns as f64 / 1e9;
        let (seed, invariant, detail) = (report.seed, violation.invariant, &violation.detail);
        println!("seed {seed}, {at_s:.6} s: violated: {invariant}: {detail}");
    }
    if let Some((cluster, bug)) = options.filter(|_| !report.violations.is_empty()) {
        println!("  replay it: {}", cluster.replay_command(report.seed, bug));
    }
}

fn print_summary(report: &Report) {
    println!("seed {}: trace {:016x}", report.seed, report.trace_hash);
    println!(
        "{} events in {:.3} simulated seconds",
        report.events,
        report.sim_ns as f64 / 1e9
    );
    print_counts("operations", &report.endings);
    print_counts("faults", &report.faults.0);
    print_counts("reached", &report.reached.0);
    if report.violations.is_empty() {
        println!("all invariants held");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Command {
        Args::parse_from(["mds-sim"].into_iter().chain(line.split(' '))).command
    }

    #[test]
    fn the_replay_command_repeats_every_cluster_option() {
        let all = ClusterArgs::augment_args(clap::Command::new("cluster"));
        for option in all.get_arguments() {
            let takes_value = option.get_action().takes_values();
            let value = if takes_value { " 4" } else { "" };
            let line = format!("run --{}{value}", option.get_long().unwrap());
            let Command::Run { cluster: ran, .. } = parse(&line) else {
                panic!("{line}");
            };
            let hint = ran.replay_command(7, Some("Bug"));
            let (cargo, arguments) = hint.split_once(" -- ").unwrap();
            assert_eq!(cargo, CARGO_RUN);
            let Command::Replay {
                seed, bug, cluster, ..
            } = parse(arguments)
            else {
                panic!("{hint}");
            };
            assert_eq!((seed, bug.as_deref(), cluster), (7, Some("Bug"), ran));
        }
    }
}
