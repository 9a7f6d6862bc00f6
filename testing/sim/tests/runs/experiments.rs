//! Each experiment of the page's lab (`crates/http/page/experiments.json`) ends as its text says,
//! whatever the seed. The page reads the same file, and does the same acts at the same moments.
//!
//! More of them:
//! `EXPERIMENT_SEEDS=1000 cargo test --release -p mds-sim --test runs experiments -- --ignored`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::ControlFlow;

use mds_sim::batch::{cores, for_each_seed};
use mds_sim::play::{Cast, Claims, Experiment, Pattern, Recording, Setup, tell};
use mds_types::{RingStage, RingUse};
use serde::Deserialize;
use serde_json::{Value, json};

/// Seeds of an ordinary run.
const SEEDS: u64 = 8;

const EXPERIMENTS: &str = include_str!("../../../../crates/http/page/experiments.json");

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

/// Compares the claims of a text with one run.
struct Reader<'a> {
    cast: &'a Cast,
    /// The values of the variables that an event has fixed.
    bound: BTreeMap<String, Value>,
}

fn field<'a>(event: &'a Value, path: &str) -> &'a Value {
    let found = event.pointer(&format!("/{}", path.replace('.', "/")));
    found.unwrap_or(&Value::Null)
}

fn variable(wanted: &Value) -> Option<&str> {
    wanted.as_str()?.strip_prefix('$')
}

impl Reader<'_> {
    fn fits(&self, event: &Value, pattern: &Pattern) -> bool {
        pattern.iter().all(|(path, wanted)| {
            let is = field(event, path);
            if let Some(name) = variable(wanted) {
                return !is.is_null() && self.bound.get(name).is_none_or(|bound| bound == is);
            }
            let wanted = match wanted {
                Value::String(wanted) => self.cast.fill(wanted),
                _ => return wanted == is,
            };
            match (is, wanted.strip_suffix('*')) {
                (Value::String(is), Some(beginning)) => is.starts_with(beginning),
                (Value::String(is), None) => wanted == *is,
                (Value::Number(is), _) => wanted == is.to_string(),
                _ => false,
            }
        })
    }

    /// The place of the first event that fits, which fixes the pattern's variables.
    fn find(&mut self, events: &[&Value], pattern: &Pattern) -> Option<usize> {
        let place = events.iter().position(|event| self.fits(event, pattern))?;
        for (path, wanted) in pattern {
            if let Some(name) = variable(wanted) {
                let value = field(events[place], path).clone();
                self.bound.insert(name.to_owned(), value);
            }
        }
        Some(place)
    }

    /// The claims that these events contradict.
    fn untrue(&mut self, events: &[&Value], claims: &Claims) -> Vec<String> {
        let mut untrue = Vec::new();
        let mut left = events.to_vec();
        for pattern in &claims.shows {
            match self.find(&left, pattern) {
                Some(place) => _ = left.remove(place),
                None => untrue.push(format!("does not show {}", json!(pattern))),
            }
        }
        for patterns in &claims.order {
            let mut later = events;
            for pattern in patterns {
                let Some(place) = self.find(later, pattern) else {
                    untrue.push(format!("does not show {} in its order", json!(pattern)));
                    break;
                };
                later = &later[place + 1..];
            }
        }
        for pattern in &claims.never {
            if events.iter().any(|event| self.fits(event, pattern)) {
                untrue.push(format!("shows {}", json!(pattern)));
            }
        }
        // The player points these out, so the text has to expect them.
        let is_alarm = |event: &&Value| event["kind"] == "broken" || event["kind"] == "impossible";
        for event in left.into_iter().filter(is_alarm) {
            untrue.push(format!("does not expect {event}"));
        }
        untrue
    }
}

/// What a text says and a run does not show.
fn untrue(experiment: &Experiment, setup: &Setup, run: &Recording) -> Vec<String> {
    let mut reader = Reader {
        cast: &run.cast,
        bound: BTreeMap::new(),
    };
    if let Some(again) = &experiment.again
        && again.setup == *setup
    {
        return reader.untrue(&Vec::from_iter(&run.events), &again.claims);
    }
    let mut untrue = Vec::new();
    for (number, (step, (from, to))) in (1..).zip(experiment.steps.iter().zip(&run.windows)) {
        let is_within = |event: &&Value| (*from..=*to).contains(&event["at"].as_f64().unwrap());
        let within: Vec<&Value> = run.events.iter().filter(is_within).collect();
        let found = reader.untrue(&within, &step.claims);
        untrue.extend(found.iter().map(|what| format!("step {number} {what}")));
    }
    untrue
}

#[test]
fn each_text_makes_a_claim() {
    let experiments: Vec<Experiment> = serde_json::from_str(EXPERIMENTS).unwrap();
    for experiment in experiments {
        let steps = experiment.steps.iter().map(|step| &step.claims);
        for claims in steps.chain(experiment.again.iter().map(|again| &again.claims)) {
            assert!(!claims.shows.is_empty(), "{}", experiment.id);
        }
    }
}

#[test]
fn a_text_that_the_run_contradicts_is_found() {
    let with = |mut step: Value| -> Experiment {
        step["acts"] = json!(["put.{a}.cart.milk"]);
        step["watch_ms"] = json!(90);
        let experiment = json!({
            "id": "", "course": "", "key": "cart", "scenario": "nodes=3", "steps": [step],
        });
        serde_json::from_value(experiment).unwrap()
    };
    let silent = with(json!({}));
    let run = silent.record(1, &silent.setup).unwrap();
    let holds = json!({"kind": "holds", "node": "{a}", "record.value": "mi*"});
    let done = json!({"kind": "done"});
    let any_node = json!({"kind": "holds", "node": "$node"});
    for (claims, wrong) in [
        (json!({"shows": [holds], "order": [[holds, done]]}), 0),
        (json!({"shows": [any_node], "order": [[any_node]]}), 0),
        (json!({"shows": [holds, holds]}), 1),
        (json!({"shows": [any_node, any_node]}), 1),
        (json!({"shows": [{"record.value": "br*"}]}), 1),
        (json!({"order": [[done, holds]]}), 1),
        (json!({"never": [holds]}), 1),
    ] {
        let found = untrue(&with(claims.clone()), &silent.setup, &run);
        assert_eq!(found.len(), wrong, "{claims}: {found:?}");
    }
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
            let make = |seed| {
                let run = experiment.record(seed, setup).unwrap();
                (seed, untrue(&experiment, setup, &run))
            };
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
