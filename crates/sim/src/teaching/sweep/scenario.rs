//! The scenario of a measured run: the parameters of a [`Play`], and those of a workload.

use std::panic::catch_unwind;

use super::metrics::Measured;
use super::{wars, workload};
use crate::teaching::play::{Play, distribution, fraction, time_ns};
use crate::world::distribution::Distribution;
use crate::world::tuning::Tuning;

const OPS_MAX: u64 = 100_000;
const KEYS_MAX: u64 = 1_000_000_000;
const VALUE_BYTES_MAX: u64 = 4_096;
const BUCKETS_MAX: u64 = 4_096;
const MISSED_MAX: u64 = 10_000;

/// Longer than any request takes, microseconds.
const NEVER_US: u64 = 60_000_000;

const PARAMETERS: &str =
    "ops, every, reads, keys, value, after, via, down, missed, hedge, buckets or system";

/// Which nodes clients ask.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Via {
    Any,
    Replica,
    NonReplica,
}

/// A cluster, and what its clients do.
#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) play: Play,
    pub(super) tuning: Tuning,
    /// Requests that arrive, whether or not earlier ones are answered.
    pub(super) ops: u64,
    /// The time from one arrival to the next.
    pub(super) every: Distribution,
    pub(super) reads_ppm: u32,
    pub(super) keys: u64,
    pub(super) value_bytes: usize,
    /// Each write is read this long after its acknowledgement.
    pub(super) after_ns: Option<u64>,
    pub(super) via: Via,
    /// Nodes that are killed before the first request.
    pub(super) down: usize,
    /// Writes that a node misses after the last request, and gets by anti-entropy.
    pub(super) missed: usize,
    /// The WARS model runs in place of the nodes.
    is_model: bool,
}

fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Whether a scenario is measured, and not told event by event.
pub fn has_workload(query: &str) -> bool {
    pairs(query).any(|(name, _)| name == "ops")
}

/// Performs the run of a scenario.
///
/// # Errors
/// The scenario makes no sense, its cluster does not work, or an invariant is violated.
pub fn measure(query: &str) -> Result<Measured, String> {
    let scenario = Scenario::parse(query)?;
    let tally = match scenario.is_model {
        true => wars::run(&scenario)?,
        false => catch_unwind(|| workload::run(&scenario))
            .map_err(|_| "the simulation failed: see the panic message above")??,
    };
    Ok(tally.measured())
}

impl Scenario {
    pub(super) fn parse(query: &str) -> Result<Scenario, String> {
        let mut scenario = Scenario {
            play: Play::default(),
            tuning: Tuning::DEFAULT,
            ops: 1_000,
            every: "exp(10)".parse()?,
            reads_ppm: 500_000,
            keys: 100,
            value_bytes: 16,
            after_ns: None,
            via: Via::Any,
            down: 0,
            missed: 0,
            is_model: false,
        };
        let mut of_play = String::new();
        for (name, value) in pairs(query) {
            let is_set = scenario.set(name, value);
            if !is_set.map_err(|why| format!("{name}={value}: {why}"))? {
                of_play += &format!("&{name}={value}");
            }
        }
        scenario.play = Play::parse(&of_play).map_err(|error| match error.0 {
            why if why.starts_with("unknown parameter") => {
                format!("{why}; for the workload, {PARAMETERS}")
            }
            why => why,
        })?;
        scenario.tuning.keeps_hints = scenario.missed == 0;
        scenario.check()?;
        Ok(scenario)
    }

    /// False if the parameter is not the workload's.
    fn set(&mut self, name: &str, value: &str) -> Result<bool, String> {
        let number = |least: u64, most: u64| {
            let number = value.parse().ok().filter(|it| (least..=most).contains(it));
            number.ok_or_else(|| format!("it must be a number from {least} to {most}"))
        };
        match (name, value) {
            ("ops", _) => self.ops = number(1, OPS_MAX)?,
            ("every", _) => self.every = distribution(value)?,
            ("reads", _) => self.reads_ppm = fraction(value, 1.0)?,
            ("keys", _) => self.keys = number(1, KEYS_MAX)?,
            ("value", _) => self.value_bytes = number(0, VALUE_BYTES_MAX)? as usize,
            ("after", _) => self.after_ns = Some(time_ns(value)?),
            ("via", "any") => self.via = Via::Any,
            ("via", "replica") => self.via = Via::Replica,
            ("via", "non-replica") => self.via = Via::NonReplica,
            ("via", _) => return Err("it must be any, replica or non-replica".to_owned()),
            ("down", _) => self.down = number(0, u8::MAX.into())? as usize,
            ("missed", _) => self.missed = number(0, MISSED_MAX)? as usize,
            ("hedge", "auto") => self.tuning.hedge_us = None,
            ("hedge", "off") => self.tuning.hedge_us = Some(NEVER_US),
            ("hedge", _) => {
                let ns = time_ns(value).map_err(|_| "it must be auto, off or milliseconds")?;
                self.tuning.hedge_us = Some(ns / 1_000);
            }
            ("buckets", _) => self.tuning.buckets = number(1, BUCKETS_MAX)? as u16,
            ("system", "code" | "wars") => self.is_model = value == "wars",
            ("system", _) => return Err("it must be code or wars".to_owned()),
            ("until" | "layers", _) => {
                return Err("a workload ends with its last request, and prints no events".into());
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn check(&self) -> Result<(), String> {
        let (nodes, down) = (self.play.nodes, self.down);
        if down >= nodes {
            return Err(format!(
                "down={down}: one of the {nodes} nodes must stay up"
            ));
        }
        if self.via == Via::NonReplica && nodes <= self.play.quorums.replicas.into() {
            return Err("via=non-replica needs more nodes than n".to_owned());
        }
        if self.missed > 0 && (down > 0 || self.play.database.is_some()) {
            return Err("missed cannot be combined with down or db".to_owned());
        }
        match self.is_model {
            true => wars::inputs(self).map(drop),
            false => Ok(()),
        }
    }
}
