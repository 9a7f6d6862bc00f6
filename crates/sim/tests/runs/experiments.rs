//! Each experiment of the page's lab (`crates/http/page/experiments.json`) ends as its text says,
//! whatever the seed. The page reads the same file, and does the same acts at the same moments.
//!
//! More of them:
//! `EXPERIMENT_SEEDS=1000 cargo test --release -p mds-sim --test runs experiments -- --ignored`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::ControlFlow;

use mds_sim::batch::{cores, for_each_seed};
use mds_sim::play::{Cast, Experiment, Pattern, Setup, tell};
use mds_types::{RingStage, RingUse};
use serde::Deserialize;
use serde_json::Value;

/// Seeds of an ordinary run.
const SEEDS: u64 = 8;

const EXPERIMENTS: &str = include_str!("../../../http/page/experiments.json");

#[derive(Deserialize)]
struct Staged {
    #[serde(default)]
    stages: Vec<Stage>,
}

#[derive(Deserialize)]
struct Stage {
    writes: Vec<String>,
    reads: Vec<String>,
}

fn fits(event: &Value, pattern: &Pattern, cast: &Cast) -> bool {
    pattern.iter().all(|(path, wanted)| {
        let is = event.pointer(&format!("/{}", path.replace('.', "/")));
        let is = is.unwrap_or(&Value::Null);
        match (wanted, is) {
            (Value::String(wanted), Value::String(is)) => cast.fill(wanted) == *is,
            (Value::String(wanted), Value::Number(is)) => cast.fill(wanted) == is.to_string(),
            _ => wanted == is,
        }
    })
}

/// The first pattern without an event of its own.
fn unmet<'a>(events: &[&Value], patterns: &'a [Pattern], cast: &Cast) -> Option<&'a Pattern> {
    let mut left = events.to_vec();
    patterns.iter().find(|pattern| {
        let found = left.iter().position(|event| fits(event, pattern, cast));
        found.map(|index| left.remove(index)).is_none()
    })
}

/// What a text says and a run does not show.
fn untrue(experiment: &Experiment, setup: &Setup, seed: u64) -> Vec<String> {
    let run = experiment.record(seed, setup).unwrap();
    let (cast, events, windows) = (run.cast, run.events, run.windows);
    let mut untrue = Vec::new();
    if let Some(broken) = events.iter().find(|event| event["kind"] == "broken") {
        untrue.push(format!("an invariant is broken: {broken}"));
    }
    let as_written = *setup == experiment.setup;
    for (index, (step, (from, to))) in experiment.steps.iter().zip(windows).enumerate() {
        let is_within = |event: &&Value| {
            let at = event["at"].as_f64().unwrap();
            from <= at && at <= to
        };
        let within: Vec<&Value> = events.iter().filter(is_within).collect();
        let is_last = index + 1 == experiment.steps.len();
        let shows = match &experiment.again {
            Some(again) if !as_written && is_last => &again.shows,
            _ if !as_written => continue,
            _ => &step.shows,
        };
        let number = index + 1;
        if let Some(pattern) = unmet(&within, shows, &cast) {
            let pattern = serde_json::to_string(pattern).unwrap();
            untrue.push(format!("step {number} does not show {pattern}"));
        }
        let seen = |pattern: &&Pattern| within.iter().any(|event| fits(event, pattern, &cast));
        if let Some(pattern) = step.never.iter().find(seen).filter(|_| as_written) {
            let pattern = serde_json::to_string(pattern).unwrap();
            untrue.push(format!("step {number} shows {pattern}"));
        }
    }
    untrue
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn experiments_end_as_their_texts_say() {
    let seeds = std::env::var("EXPERIMENT_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let only = std::env::var("EXPERIMENT").ok();
    let mut told = String::new();
    let experiments: Vec<Experiment> = serde_json::from_str(EXPERIMENTS).unwrap();
    for experiment in experiments {
        if experiment.steps.is_empty() || only.as_ref().is_some_and(|only| *only != experiment.id) {
            continue;
        }
        // A store has no random delays.
        let seeds = if experiment.storage { 1 } else { seeds };
        let again = experiment.again.iter().map(|again| &again.setup);
        for setup in [&experiment.setup].into_iter().chain(again) {
            let mut failed = BTreeMap::<String, Vec<u64>>::new();
            let make = |seed| (seed, untrue(&experiment, setup, seed));
            for_each_seed(1..seeds + 1, cores(), make, |(seed, untrue)| {
                for untrue in untrue {
                    failed.entry(untrue).or_default().push(seed);
                }
            });
            for (untrue, failing) in failed {
                let (id, many) = (&experiment.id, failing.len());
                let some = &failing[..many.min(5)];
                let which = format!("{many} of {seeds} seeds, such as {some:?}");
                writeln!(told, "{id} ({setup}): {untrue}: {which}").unwrap();
            }
        }
    }
    assert!(told.is_empty(), "\n{told}");
}

#[test]
fn wrong_actions_on_a_store_are_named() {
    let many = format!("storage={}", "flush,".repeat(101));
    for (address, why) in [
        ("storage=put.a", "act `put.a`: expected put.KEY.VALUE"),
        ("storage=get.", "keys and values have 1 to 128 bytes"),
        ("storage=flush&seed=2", "cannot be combined"),
        (&many, "101 acts are too many"),
    ] {
        let said = tell(address, &mut |_| ControlFlow::Continue(())).unwrap_err();
        assert!(said.contains(why), "{address}: {said}");
    }
}

/// The experiment with two rings has the database's own table of stages.
#[test]
fn stages_are_those_of_the_database() {
    let experiments: Vec<Staged> = serde_json::from_str(EXPERIMENTS).unwrap();
    let stages = experiments.iter().flat_map(|experiment| &experiment.stages);
    let stages: Vec<_> = stages
        .map(|stage| (&stage.writes[..], &stage.reads[..]))
        .collect();
    let names = |by: RingUse| {
        let rings = [(by.current, "current"), (by.next, "next")];
        let used = rings.into_iter().filter(|(is_used, _)| *is_used);
        used.map(|(_, name)| name.to_owned()).collect::<Vec<_>>()
    };
    // What is stable in the end is the next ring, as in cleanup.
    let all = RingStage::ALL.into_iter().chain([RingStage::Cleanup]);
    let real: Vec<_> = all
        .map(|stage| (names(stage.writes()), names(stage.reads())))
        .collect();
    let real: Vec<_> = real
        .iter()
        .map(|(writes, reads)| (&writes[..], &reads[..]))
        .collect();
    assert_eq!(stages, real);
}
