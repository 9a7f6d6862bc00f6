//! An experiment of the lab, as `crates/http/page/experiments.json` describes it, and its runs.
//!
//! The page reads the same file, and asks for the same actions at the same moments. So a test can
//! check an experiment's text, and a static site can show a recording in place of a live run.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;

use serde::Deserialize;
use serde_json::{Map, Value};

/// Nodes of the lab's cluster.
const NODES: u64 = 5;

/// The fields that an event must have. A dot in a name leads further in.
///
/// In a value, `{a}` is the node that plays that part, and a final `*` stands for any text. `$name`
/// is a variable: the first event that fits gives it a value for the rest of the run.
pub type Pattern = Map<String, Value>;

/// Which node plays which part: `a`, `b` and `c` store the key, and `x` and `y` do not.
/// `leader` leads Raft, and `follower` and `other` do not.
pub struct Cast(BTreeMap<String, u64>);

/// The fields of an experiment that determine its runs, and what its text says about them.
#[derive(Deserialize)]
pub struct Experiment {
    /// Its name in addresses.
    pub id: String,
    /// Its chapter: a file in `docs/learn`.
    pub course: String,
    /// Its actions are those of one store, and not of a cluster.
    #[serde(default)]
    pub storage: bool,
    #[serde(default)]
    key: String,
    db: Option<u8>,
    /// Its cluster.
    #[serde(flatten)]
    pub setup: Setup,
    #[serde(default)]
    from_ms: f64,
    /// Empty if the simulator has no part in it.
    pub steps: Vec<Step>,
    /// A second run.
    pub again: Option<Again>,
}

/// The cluster of a run: five nodes with the given N, R and W, unless there is a scenario.
#[derive(Deserialize, PartialEq, Eq)]
pub struct Setup {
    #[serde(default)]
    quorum: [u8; 3],
    /// Parameters of a play.
    scenario: Option<String>,
}

/// The parameters of its play.
impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [n, r, w] = self.quorum;
        match &self.scenario {
            Some(scenario) => f.write_str(scenario),
            None => write!(f, "nodes={NODES}&n={n}&r={r}&w={w}"),
        }
    }
}

/// What one click does.
#[derive(Deserialize)]
pub struct Step {
    acts: Vec<String>,
    #[serde(default)]
    watch_ms: f64,
    /// What its sentence says about the time of the step.
    #[serde(flatten)]
    pub claims: Claims,
}

/// A text, as statements about events.
#[derive(Deserialize)]
pub struct Claims {
    /// Each of these happens, as an event of its own.
    #[serde(default)]
    pub shows: Vec<Pattern>,
    /// The events of each list happen in this order.
    #[serde(default)]
    pub order: Vec<Vec<Pattern>>,
    /// None of these happens.
    #[serde(default)]
    pub never: Vec<Pattern>,
}

/// The same actions with other quorums.
#[derive(Deserialize)]
pub struct Again {
    /// Its cluster.
    #[serde(flatten)]
    pub setup: Setup,
    /// What its conclusion says about the whole run.
    #[serde(flatten)]
    pub claims: Claims,
}

/// All steps of an experiment, played.
pub struct Recording {
    /// The first event of a run that names the experiment's key. It determines the cast.
    pub opening: Option<Value>,
    /// The parts of the nodes.
    pub cast: Cast,
    /// What happened.
    pub events: Vec<Value>,
    /// The times of the first and the last moment of each step.
    pub windows: Vec<(f64, f64)>,
}

impl Experiment {
    /// Plays all steps.
    ///
    /// # Errors
    /// If an action is malformed, or the run ends with an error.
    pub fn record(&self, seed: u64, setup: &Setup) -> Result<Recording, String> {
        if self.storage {
            return self.record_storage();
        }
        let db = self.db.map(|db| format!("&db={db}")).unwrap_or_default();
        let cluster = format!("seed={seed}&{setup}{db}");
        let opening = events(&format!("{cluster}&until=0&acts=0.get.1.{}", self.key))?;
        let opening = opening.into_iter().next();
        let cast = opening.as_ref().and_then(|it| Cast::of(it, &self.key));
        let cast = cast.ok_or("the first event does not describe the cluster")?;
        let (mut at_ms, mut acts, mut windows) = (self.from_ms, Vec::new(), Vec::new());
        for step in &self.steps {
            let timed = |act: &String| format!("{at_ms}.{}", cast.fill(act));
            acts.extend(step.acts.iter().map(timed));
            windows.push((at_ms, at_ms + step.watch_ms));
            at_ms += step.watch_ms;
        }
        let events = events(&format!("{cluster}&until={at_ms}&acts={}", acts.join(",")))?;
        Ok(Recording {
            opening,
            cast,
            events,
            windows,
        })
    }

    fn record_storage(&self) -> Result<Recording, String> {
        let (mut acts, mut windows) = (Vec::new(), Vec::new());
        for step in &self.steps {
            let first = acts.len() + 1;
            acts.extend(step.acts.iter().cloned());
            windows.push((first as f64, acts.len() as f64));
        }
        Ok(Recording {
            opening: None,
            cast: Cast(BTreeMap::new()),
            events: events(&format!("storage={}", acts.join(",")))?,
            windows,
        })
    }
}

impl Cast {
    fn of(cluster: &Value, key: &str) -> Option<Cast> {
        let replicas = cluster["keys"][key]["replicas"].as_array()?;
        let replicas: Vec<u64> = replicas.iter().filter_map(Value::as_u64).collect();
        let nodes = cluster["nodes"].as_array()?.len() as u64;
        let others = (1..=nodes).filter(|node| !replicas.contains(node));
        let others: Vec<u64> = others.collect();
        let leader = cluster["leader"].as_u64()?;
        let all = others.iter().chain(&replicas).copied();
        let followers: Vec<u64> = all.filter(|node| *node != leader).collect();
        let letters = "abcdefg".chars().zip(replicas);
        let letters = letters.chain("xyzuv".chars().zip(others));
        let mut parts: BTreeMap<_, _> = letters.map(|(part, node)| (part.into(), node)).collect();
        parts.insert("leader".to_owned(), leader);
        parts.extend(
            ["follower", "other"]
                .map(String::from)
                .into_iter()
                .zip(followers),
        );
        Some(Cast(parts))
    }

    /// Replaces each part, such as `{a}`, by the number of its node.
    pub fn fill(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (part, node)| {
            text.replace(&format!("{{{part}}}"), &node.to_string())
        })
    }
}

fn events(address: &str) -> Result<Vec<Value>, String> {
    let mut events: Vec<Value> = Vec::new();
    super::tell(address, &mut |line| {
        events.extend(serde_json::from_str(line).ok());
        ControlFlow::Continue(())
    })?;
    match events.last().and_then(|event| event["error"].as_str()) {
        Some(error) => Err(error.to_owned()),
        None => Ok(events),
    }
}
