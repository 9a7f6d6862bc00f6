//! Parses the scenario of one run, such as `ops=500&link=exp(2)&seed=3`.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use mds_sweep::Zipf;

use super::acts;
use crate::sim::delay::Delay;
use crate::sim::plan::{Act, Action, Plan};
use crate::system::System;

/// Names and values, in the order in which they were given.
pub(super) type Settings = Vec<(String, String)>;

#[derive(Clone)]
pub(super) struct Scenario {
    pub(super) settings: Settings,
    pub(super) system: System,
    /// A plan without steps and faults.
    pub(super) cluster: Plan,
    pub(super) load: Load,
}

/// The requests and the faults of a scenario.
#[derive(Clone, PartialEq)]
pub(super) struct Load {
    pub(super) ops: usize,
    /// The time between two operations.
    pub(super) every: Delay,
    /// The probability that an operation is a read.
    pub(super) reads: f64,
    /// What the other operations do.
    pub(super) write: Action,
    pub(super) keys: usize,
    /// The exponent of the keys' popularity.
    pub(super) zipf: f64,
    /// Nodes that are down from the start.
    pub(super) down: u32,
    pub(super) partition: Duration,
    pub(super) acts: Vec<(Duration, Act)>,
}

pub(super) fn split(text: &str) -> Result<Settings, String> {
    let pair = |setting: &str| match setting.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => Err(format!("expected NAME=VALUE, not `{setting}`")),
    };
    text.split_terminator('&').map(pair).collect()
}

impl Scenario {
    /// Names that the simulator does not know are parameters for the nodes.
    pub(super) fn parse(settings: Settings, systems: &[System]) -> Result<Scenario, String> {
        let mut unread = Unread::new(&settings)?;
        let system = System::find(systems, unread.take("system").as_deref())?;
        let nodes = unread.number("nodes", 5, 1..=50)?;
        let mut cluster = Plan::new(unread.number("seed", 1, 0..=u64::MAX)?, nodes);
        cluster.link = unread.delay("link", Delay::Uniform(8.0, 14.0))?;
        cluster.disk = unread.delay("disk", Delay::Uniform(3.0, 6.0))?;
        cluster.loss = unread.number("loss", 0.0, 0.0..=0.5)?;
        cluster.value_bytes = unread.number("value", 16, 4..=100_000)?;
        let load = Load {
            ops: unread.number("ops", 1_000, 1..=20_000)?,
            every: unread.delay("every", Delay::Exponential { mean: 10.0 })?,
            reads: unread.number("reads", 0.5, 0.0..=1.0)?,
            write: match unread.take("write").as_deref() {
                None | Some("put") => Action::Put,
                Some("cart") => Action::AddToCart,
                Some("cas") => Action::Swap,
                Some(_) => return Err("`write` must be put, cart or cas".to_owned()),
            },
            keys: unread.number("keys", 100, 1..=Zipf::KEYS_MAX)?,
            zipf: unread.number("zipf", 0.0, 0.0..=Zipf::EXPONENT_MAX)?,
            down: unread.number("down", 0, 0..=nodes - 1)?,
            partition: Duration::from_millis(unread.number("partition", 0, 0..=600_000)?),
            acts: acts::parse(&unread.take("acts").unwrap_or_default(), nodes)?,
        };
        cluster.parameters = unread.0;
        Ok(Scenario {
            settings,
            system,
            cluster,
            load,
        })
    }

    pub(super) fn with_seed(&self, seed: u64) -> Scenario {
        let mut scenario = self.clone();
        scenario.cluster.seed = seed;
        scenario.settings.retain(|(name, _)| name != "seed");
        scenario
            .settings
            .push(("seed".to_owned(), seed.to_string()));
        scenario
    }

    /// Whether both mean the same, however they are written.
    pub(super) fn is_equivalent(&self, other: &Scenario) -> bool {
        self.system.name == other.system.name
            && self.cluster == other.cluster
            && self.load == other.load
    }
}

impl Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pair = |(name, value): &(String, String)| format!("{name}={value}");
        let pairs: Vec<String> = self.settings.iter().map(pair).collect();
        f.write_str(&pairs.join("&"))
    }
}

/// The settings that have not been parsed yet.
struct Unread(BTreeMap<String, String>);

impl Unread {
    fn new(settings: &Settings) -> Result<Unread, String> {
        let mut unread = BTreeMap::new();
        for (name, value) in settings {
            if unread.insert(name.clone(), value.clone()).is_some() {
                return Err(format!("`{name}` is set twice"));
            }
        }
        Ok(Unread(unread))
    }

    fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    fn number<T>(&mut self, name: &str, default: T, range: RangeInclusive<T>) -> Result<T, String>
    where
        T: FromStr + PartialOrd + Display,
    {
        let Some(text) = self.take(name) else {
            return Ok(default);
        };
        let number = text.parse().ok().filter(|number| range.contains(number));
        let (low, high) = range.into_inner();
        number.ok_or_else(|| format!("`{name}` must be from {low} to {high}, not `{text}`"))
    }

    fn delay(&mut self, name: &str, default: Delay) -> Result<Delay, String> {
        let Some(text) = self.take(name) else {
            return Ok(default);
        };
        let examples = "5, uniform(8,14) or exp(2)";
        let advice = format!("`{name}` must be a distribution such as {examples}, not `{text}`");
        text.parse().map_err(|_| advice)
    }
}
