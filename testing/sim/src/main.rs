//! Runs simulated clusters from the command line.

#[path = "main/bugs.rs"]
mod bugs;
#[path = "main/measure.rs"]
mod measure;
#[path = "main/page.rs"]
mod page;
#[path = "main/presets.rs"]
mod presets;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{Args as ClapArgs, CommandFactory, Parser, Subcommand};
use mds_mutations::{ARE_PLANTED, switch};
use mds_sim::batch::{Stopwatch, cores as machine_cores, for_each_seed};
use mds_sim::coverage::SEEDS_MIN;
use mds_sim::faults::{Counts, LongFault, SECOND_NS};
use mds_sim::mutations::{CARGO_RUN, named, settings_for};
use mds_sim::rings::RingConfig;
use mds_sim::swarm::{Feature, Features, PAIRS_SEEDS_MIN, Pairs, Swarm, all_pairs, exclusion};
use mds_sim::{
    Coverage, Destroyed, Detail, RegionTrial, Report, Settings, Trial, cores, run, shrink,
};
use tracing_subscriber::EnvFilter;

use page::{PageArgs, perform, write};

/// The server's allocator, which is faster than that of the C library.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Nodes of a cluster, at least: below it no quorum survives the loss of one.
const NODES_MIN: u64 = 3;

/// With fewer zones, no quorum survives the loss of one.
const ZONES_MIN: u64 = 3;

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
        /// Enables the planted bug of this name. Needs `--features mds-types/mutations`. Without
        /// further options, the run is the one that `mutations` makes for this bug.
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
    /// Measures one run of a workload for `cargo exercise sweep`, and prints its metrics.
    Measure(measure::MeasureArgs),
    /// Runs the planted bugs and prints which seed caught each. Needs
    /// `--features mds-types/mutations`. Exits with 1 if one is not caught.
    Mutations(bugs::BugsArgs),
    /// Lists the features that a seed can switch on, and the pairs that are never drawn together.
    Features,
    /// Runs one seed of the preset --classic, and prints a hash of all its events. Identical runs
    /// have the same hash.
    Trace {
        /// The seed.
        seed: u64,
    },
}

/// What the cluster of each seed is like.
#[derive(ClapArgs, Default, PartialEq, Debug)]
struct ClusterArgs {
    /// The seed switches each feature and each kind of fault on or off. This is the default.
    #[arg(long)]
    swarm: bool,
    /// Every run has these features, separated by commas. `mds-sim features` lists them.
    #[arg(long, value_name = "FEATURES", value_delimiter = ',')]
    with: Vec<Feature>,
    /// No run has these features.
    #[arg(long, value_name = "FEATURES", value_delimiter = ',')]
    without: Vec<Feature>,
    /// Selects the preset whose clients send requests to the core, under all kinds of fault. Each
    /// of the following options selects a preset too.
    #[arg(long)]
    classic: bool,
    /// Runs without ring changes.
    #[arg(long)]
    steady: bool,
    /// A client always takes backups; implies --votes. Default: in half of the seeds.
    #[arg(long)]
    backups: bool,
    /// Three continuous backups run, and each delta is compared with a full read; implies --votes.
    #[arg(long)]
    deltas: bool,
    /// The Raft leader always makes the ring changes automatically. Default: in some seeds.
    #[arg(long)]
    auto: bool,
    /// Only the simulated administrator makes ring changes.
    #[arg(long)]
    operator: bool,
    /// Initial number of nodes, 3 to 200. Default: three, or five in some seeds.
    #[arg(long, value_parser = clap::value_parser!(u64).range(NODES_MIN..=NODES_MAX))]
    nodes: Option<u64>,
    /// Deals the nodes over this many zones. With --recipes, a zone is destroyed and replaced.
    #[arg(long, value_parser = clap::value_parser!(u64).range(ZONES_MIN..=NODES_MAX))]
    zones: Option<u64>,
    /// Always enables Paxos, and adds clients that increment counters. Default: in most seeds.
    #[arg(long)]
    votes: bool,
    /// Disables Paxos, as the node setting `votes = false` does.
    #[arg(long)]
    no_votes: bool,
    /// The clients speak RESP on both ports: pipelines, transactions, scripts and blocking
    /// commands, on three to five nodes.
    #[arg(long)]
    resp: bool,
    /// Checks the nodes' health reports against the true state of the cluster.
    #[arg(long)]
    health: bool,
    /// Always keeps one node down until the epoch index overflows; implies --votes. Default: in
    /// some seeds.
    #[arg(long)]
    absence: bool,
    /// Always damages one node's store, which has to repair itself; implies --votes and --operator.
    /// Default: in some seeds.
    #[arg(long)]
    damage: bool,
    /// Draws the configuration: one to five nodes, changes of N, limits and a cache. Redis clients
    /// work under random faults.
    #[arg(long)]
    drawn: bool,
    /// Draws the configuration as --drawn does, makes one node sick, and checks that the clients of
    /// the others are served in time.
    #[arg(long)]
    progress: bool,
    /// Draws regions and the distances between them. Under random faults, a region is also cut off,
    /// added or removed. May be combined with --resp.
    #[arg(long)]
    regions: bool,
    /// Draws regions as --regions does, cuts one off for many epochs, and checks that no local
    /// request fails.
    #[arg(long)]
    region_cut: bool,
    /// Destroys a node, several nodes or a region under load, and follows the manual: `replace`,
    /// `remove` or `reform`. There are no other faults. May be combined with --regions.
    #[arg(long)]
    recipes: bool,
}

impl ClusterArgs {
    /// The names of the given options that select a preset.
    fn preset_options(&self) -> Vec<&'static str> {
        let flags = [
            (self.classic, "classic"),
            (self.nodes.is_some(), "nodes"),
            (self.zones.is_some(), "zones"),
            (self.steady, "steady"),
            (self.backups, "backups"),
            (self.deltas, "deltas"),
            (self.auto, "auto"),
            (self.operator, "operator"),
            (self.votes, "votes"),
            (self.no_votes, "no-votes"),
            (self.resp, "resp"),
            (self.health, "health"),
            (self.absence, "absence"),
            (self.damage, "damage"),
            (self.drawn, "drawn"),
            (self.progress, "progress"),
            (self.regions, "regions"),
            (self.region_cut, "region-cut"),
            (self.recipes, "recipes"),
        ];
        let given = flags.into_iter().filter(|(is_set, _)| *is_set);
        given.map(|(_, name)| name).collect()
    }

    /// # Errors
    /// Why the options cannot be combined.
    fn settings(&self) -> Result<Settings, String> {
        let options = self.preset_options();
        let chooses_swarm = self.swarm || !self.with.is_empty() || !self.without.is_empty();
        match options.first() {
            None => {
                let set = |features: &[Feature]| features.iter().copied().collect();
                Swarm::new(set(&self.with), set(&self.without)).map(Settings::of_swarm)
            }
            Some(option) if chooses_swarm => Err(format!(
                "--{option} selects a preset, whose features cannot be chosen"
            )),
            Some(_) => presets::check(&options).map(|()| preset(self)),
        }
    }

    /// Exits as for any other wrong argument if the options cannot be combined.
    fn settings_or_exit(&self) -> Settings {
        let refuse = |why| {
            Args::command()
                .error(ErrorKind::ArgumentConflict, why)
                .exit()
        };
        self.settings().unwrap_or_else(refuse)
    }

    /// The command that replays a seed on such a cluster, with the planted bug if there is one.
    fn replay_command(&self, seed: u64, bug: Option<&str>) -> String {
        let cargo = bug.map_or("cargo run --release -p mds-sim", |_| CARGO_RUN);
        let mut command = format!("{cargo} -- replay {seed}");
        command.extend(self.swarm.then_some(" --swarm"));
        for (option, features) in [("with", &self.with), ("without", &self.without)] {
            command.extend(features.iter().map(|name| format!(" --{option} {name}")));
        }
        for option in self.preset_options() {
            command += &format!(" --{option}");
            let count = match option {
                "nodes" => self.nodes,
                "zones" => self.zones,
                _ => None,
            };
            command.extend(count.map(|count| format!(" {count}")));
        }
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
        Command::Features => {
            print_features();
            true
        }
        Command::Play { address } => perform(&address),
        Command::Measure(args) => measure::measure(&args),
        Command::Mutations(args) => bugs::search(&args)?,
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
            let mut chosen = cluster.settings_or_exit();
            if let Some(name) = &bug {
                require_planted()?;
                switch(Some(named(name)?));
                if cluster == ClusterArgs::default() {
                    chosen = settings_for(named(name)?);
                }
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
                ..chosen
            };
            let report = match shrink {
                true => shrunk(seed, &settings),
                false => run(seed, &settings),
            };
            for line in &report.lines {
                match writeln!(io::stdout(), "{line}") {
                    // The reader has seen enough, as with `| head`.
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(false),
                    written => written?,
                }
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
            let classic = ClusterArgs {
                classic: true,
                ..ClusterArgs::default()
            };
            print_failure(&report, Some((&classic, None)));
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

/// The settings of the preset that these options select.
fn preset(cluster: &ClusterArgs) -> Settings {
    let is_auto = (cluster.auto || cluster.operator).then_some(cluster.auto);
    let usual = match cluster.resp {
        _ if cluster.drawn => return Settings::drawn(Trial::RandomFaults),
        _ if cluster.progress => return Settings::drawn(Trial::OneSickNode),
        true => Settings::resp(),
        false if cluster.health => Settings::checking_health(),
        false => Settings::default(),
    };
    let votes = (cluster.votes || cluster.no_votes).then_some(cluster.votes);
    let needs_votes = cluster.absence || cluster.backups || cluster.deltas;
    let settings = Settings {
        nodes: cluster.nodes.map(|nodes| nodes as usize),
        zones: cluster.zones.map(|zones| zones as usize),
        rings: cluster.steady.then(RingConfig::none),
        is_auto,
        backups: cluster.backups.then_some(true),
        has_followers: cluster.deltas,
        votes: votes.or(needs_votes.then_some(true)).or(usual.votes),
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
        let destroyed = cluster.zones.map_or(Destroyed::Drawn, |_| Destroyed::Zone);
        return settings.only_destroying(destroyed);
    }
    settings
}

fn run_many(start: u64, seeds: u64, jobs: Option<NonZeroUsize>, cluster: &ClusterArgs) -> bool {
    let settings = &cluster.settings_or_exit();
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
    let unmet = (settings.swarm).map_or(0, |swarm| print_pairs(&coverage.pairs, swarm));
    print!("{}", coverage.exemptions);
    let overused = coverage.exemptions.overused();
    if !overused.is_empty() {
        println!("the batch fails, because too many runs have used {overused:?}");
    }
    conclude(seeds, failed, &coverage.missing(settings), SEEDS_MIN)
        && overused.is_empty()
        && (unmet == 0 || seeds < PAIRS_SEEDS_MIN)
}

/// Prints the pairs of features that could have met and have not. Returns their number.
fn print_pairs(pairs: &Pairs, swarm: Swarm) -> usize {
    let unmet = pairs.never_met(swarm);
    for of_one in unmet.chunk_by(|one, other| one.0 == other.0) {
        let others = Features::from_iter(of_one.iter().map(|(_, other)| *other));
        println!("{} never met: {others}", of_one[0].0);
    }
    let excluded = all_pairs().filter(|&(one, other)| exclusion(one, other).is_some());
    println!(
        "{} pairs of features, {} excluded (see `mds-sim features`), {} never met",
        all_pairs().count(),
        excluded.count(),
        unmet.len()
    );
    unmet.len()
}

fn print_features() {
    println!(
        "features: {}",
        Features::from_iter(Feature::ALL.iter().copied())
    );
    for (one, other) in all_pairs() {
        if let Some(reason) = exclusion(one, other) {
            println!("{one} excludes {other}: {reason}");
        }
    }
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
    println!("exemptions: {:?}", report.exemptions);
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

    fn settings_of(options: &str) -> Result<Settings, String> {
        let Command::Run { cluster, .. } = parse(format!("run {options}").trim()) else {
            panic!("{options}");
        };
        cluster.settings()
    }

    #[test]
    fn the_swarm_is_the_default_and_any_other_option_selects_a_preset() {
        assert_eq!(settings_of("").unwrap().swarm, Some(Swarm::default()));
        for options in [
            "--classic",
            "--nodes 4",
            "--regions --resp",
            "--deltas --votes",
        ] {
            assert_eq!(settings_of(options).unwrap().swarm, None, "{options}");
        }
    }

    #[test]
    fn an_option_that_cannot_apply_is_refused() {
        for options in [
            "--drawn --deltas",
            "--progress --deltas",
            "--backups --no-votes",
            "--regions --region-cut",
            "--resp --with cache",
            "--with damage,lost-disk",
        ] {
            assert!(settings_of(options).is_err(), "{options}");
        }
    }

    #[test]
    fn the_replay_command_repeats_every_cluster_option() {
        let all = ClusterArgs::augment_args(clap::Command::new("cluster"));
        for option in all.get_arguments() {
            let takes_value = option.get_action().takes_values();
            let value = match option.get_long() {
                Some("with" | "without") => " cache,damage",
                _ if takes_value => " 4",
                _ => "",
            };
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
