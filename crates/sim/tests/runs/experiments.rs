//! Each experiment of the page's lab (`crates/http/page/experiments.json`) ends as its text says,
//! whatever the seed. The page reads the same file, and does the same acts at the same moments.
//!
//! More of them: `EXPERIMENT_SEEDS=1000 cargo test --release -p mds-sim --test runs experiments`.

use std::collections::BTreeMap;
use std::fmt::Write;

use mds_sim::batch::{cores, for_each_seed};
use mds_sim::play::{Play, play};
use mds_types::{RingStage, RingUse};
use serde::Deserialize;
use serde_json::{Map, Value};

/// Seeds of an ordinary run.
const SEEDS: u64 = 8;

/// Nodes of the lab's cluster.
const NODES: usize = 5;

/// An event as a pattern wants it: its fields, a dot leading further in.
type Pattern = Map<String, Value>;

/// Which node plays which part.
type Cast = BTreeMap<String, String>;

#[derive(Deserialize)]
struct Experiment {
    id: String,
    key: String,
    /// The database that the key is in.
    db: Option<u8>,
    quorum: [u8; 3],
    /// When its first step begins.
    #[serde(default)]
    from_ms: f64,
    steps: Vec<Step>,
    again: Option<Again>,
    #[serde(default)]
    stages: Vec<Stage>,
}

#[derive(Deserialize)]
struct Step {
    acts: Vec<String>,
    watch_ms: f64,
    #[serde(default)]
    shows: Vec<Pattern>,
    #[serde(default)]
    never: Vec<Pattern>,
}

/// The same acts with other quorums, and what is different then.
#[derive(Deserialize)]
struct Again {
    quorum: [u8; 3],
    shows: Vec<Pattern>,
}

#[derive(Deserialize)]
struct Stage {
    writes: Vec<String>,
    reads: Vec<String>,
}

fn experiments() -> Vec<Experiment> {
    let text = include_str!("../../../http/page/experiments.json");
    serde_json::from_str(text).unwrap()
}

/// What happens in a play, as programs are told.
fn events(seed: u64, [n, r, w]: [u8; 3], db: Option<u8>, until_ms: f64, acts: &str) -> Vec<Value> {
    let address =
        format!("seed={seed}&nodes={NODES}&n={n}&r={r}&w={w}&until={until_ms}&acts={acts}");
    let events = play(&Play {
        database: db,
        ..Play::parse(&address).unwrap()
    });
    let parsed = events
        .iter()
        .map(|event| serde_json::to_value(event).unwrap());
    parsed.collect()
}

/// Gives the parts as the page does: `a`, `b`, `c` keep the key, `x` and `y` do not.
fn cast(cluster: &Value, key: &str) -> Cast {
    let keeps = cluster["keys"][key]["replicas"].as_array().unwrap();
    let keeps: Vec<u64> = keeps.iter().filter_map(Value::as_u64).collect();
    let others = (1..=NODES as u64).filter(|node| !keeps.contains(node));
    let others: Vec<u64> = others.collect();
    let leader = cluster["leader"].as_u64().unwrap();
    let follower = others.iter().chain(&keeps).find(|node| **node != leader);
    let named = |letters: &str, nodes: &[u64]| -> Vec<(String, u64)> {
        let letters = letters.chars().map(String::from);
        letters.zip(nodes.iter().copied()).collect()
    };
    let mut cast = named("abcdefg", &keeps);
    cast.extend(named("xyzuv", &others));
    cast.push(("leader".to_owned(), leader));
    cast.push(("follower".to_owned(), *follower.unwrap()));
    let cast = cast
        .into_iter()
        .map(|(part, node)| (part, node.to_string()));
    cast.collect()
}

fn fill(text: &str, cast: &Cast) -> String {
    cast.iter().fold(text.to_owned(), |text, (part, node)| {
        text.replace(&format!("{{{part}}}"), node)
    })
}

fn fits(event: &Value, pattern: &Pattern, cast: &Cast) -> bool {
    pattern.iter().all(|(path, wanted)| {
        let is = path.split('.').fold(event, |value, field| &value[field]);
        match (wanted, is) {
            (Value::String(wanted), Value::String(is)) => fill(wanted, cast) == *is,
            (Value::String(wanted), Value::Number(is)) => fill(wanted, cast) == is.to_string(),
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
fn untrue(experiment: &Experiment, quorum: [u8; 3], seed: u64) -> Vec<String> {
    let key = &experiment.key;
    let opening = events(seed, quorum, experiment.db, 0.0, &format!("0.get.1.{key}"));
    let cast = cast(&opening[0], key);
    let (mut at_ms, mut acts, mut windows) = (experiment.from_ms, Vec::new(), Vec::new());
    for step in &experiment.steps {
        let done = step
            .acts
            .iter()
            .map(|act| format!("{at_ms}.{}", fill(act, &cast)));
        acts.extend(done);
        windows.push((at_ms, at_ms + step.watch_ms));
        at_ms += step.watch_ms;
    }
    let events = events(seed, quorum, experiment.db, at_ms, &acts.join(","));
    let mut untrue = Vec::new();
    if let Some(broken) = events.iter().find(|event| event["kind"] == "broken") {
        untrue.push(format!("an invariant is broken: {broken}"));
    }
    let as_written = quorum == experiment.quorum;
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
fn experiments_end_as_their_texts_say() {
    let seeds = std::env::var("EXPERIMENT_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let only = std::env::var("EXPERIMENT").ok();
    let mut told = String::new();
    for experiment in experiments() {
        if experiment.steps.is_empty() || only.as_ref().is_some_and(|only| *only != experiment.id) {
            continue;
        }
        let again = experiment.again.iter().map(|again| again.quorum);
        for quorum in [experiment.quorum].into_iter().chain(again) {
            let mut failed = BTreeMap::<String, Vec<u64>>::new();
            let make = |seed| (seed, untrue(&experiment, quorum, seed));
            for_each_seed(1..seeds + 1, cores(), make, |(seed, untrue)| {
                for untrue in untrue {
                    failed.entry(untrue).or_default().push(seed);
                }
            });
            for (untrue, failing) in failed {
                let (id, many) = (&experiment.id, failing.len());
                let some = &failing[..many.min(5)];
                let which = format!("{many} of {seeds} seeds, such as {some:?}");
                writeln!(told, "{id} {quorum:?}: {untrue}: {which}").unwrap();
            }
        }
    }
    assert!(told.is_empty(), "\n{told}");
}

/// The experiment with two rings has the database's own table of stages.
#[test]
fn stages_are_those_of_the_database() {
    let experiments = experiments();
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
