//! The scenario of a measured run: the parameters of a [`Play`], and those of a workload.

use mds_sweep::{Zipf, settings};

use super::wars;
use crate::teaching::play::{Play, distribution, fraction, time_ns};
use crate::world::distribution::Distribution;
use crate::world::tuning::Tuning;

const OPS_MAX: u64 = 100_000;
const KEYS_MAX: u64 = 1_000_000_000;
const VALUE_BYTES_MAX: u64 = 4_096;
const BUCKETS_MAX: u64 = 4_096;
const MISSED_MAX: u64 = 10_000;
const PARTITIONS_MAX: u64 = 1_024;

/// The default length of a value.
pub(super) const VALUE_BYTES: usize = 16;

/// Longer than any request takes, microseconds.
const NEVER_US: u64 = 60_000_000;

const PARAMETERS: &str = "ops, every, reads, keys, zipf, value, after, via, down, missed, hedge, \
                          buckets, partitions, invariants or system";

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
    /// The exponent of the keys' popularity.
    pub(super) zipf: f64,
    pub(super) value_bytes: usize,
    /// Each write is read this long after its acknowledgement.
    pub(super) after_ns: Option<u64>,
    pub(super) via: Via,
    /// Nodes that are killed before the first request.
    pub(super) down: usize,
    /// Writes that a node misses after the last request, and gets by anti-entropy.
    pub(super) missed: usize,
    /// A violated invariant is counted, and does not stop the run.
    pub(super) counts_violations: bool,
    /// The WARS model runs in place of the nodes.
    pub(super) is_model: bool,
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
            zipf: 0.0,
            value_bytes: VALUE_BYTES,
            after_ns: None,
            via: Via::Any,
            down: 0,
            missed: 0,
            counts_violations: false,
            is_model: false,
        };
        if settings(query).filter(|(name, _)| *name == "acts").count() > 1 {
            return Err("`acts` is set twice, so the first has no effect".to_owned());
        }
        let mut of_play = String::new();
        for (name, mut value) in settings(query) {
            if name == "acts" {
                let list = value.strip_prefix('(');
                value = list
                    .and_then(|rest| rest.strip_suffix(')'))
                    .unwrap_or(value);
            }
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
            ("zipf", _) => {
                let most = Zipf::EXPONENT_MAX;
                let exponent = value.parse().ok();
                let exponent = exponent.filter(|exponent| (0.0..=most).contains(exponent));
                self.zipf = exponent.ok_or_else(|| format!("it must be from 0 to {most}"))?;
            }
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
            ("partitions", _) => {
                self.tuning.partitions = number(1, PARTITIONS_MAX)? as u16;
                if !self.tuning.partitions.is_power_of_two() {
                    return Err("it must be a power of two".to_owned());
                }
            }
            ("invariants", "stop" | "count") => self.counts_violations = value == "count",
            ("invariants", _) => return Err("it must be stop or count".to_owned()),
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
        if self.zipf > 0.0 && self.keys > Zipf::KEYS_MAX as u64 {
            return Err(format!("zipf needs at most {} keys", Zipf::KEYS_MAX));
        }
        if self.is_model {
            wars::inputs(self)?;
        }
        Ok(())
    }
}
