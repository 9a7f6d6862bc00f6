//! The runs of a sweep, and what performs them.

use std::collections::BTreeMap;

use crate::axis::Axis;
use crate::metrics::{Measured, Metric};
use crate::results::{Results, Run};

/// Runs of a sweep, at most.
pub const RUNS_MAX: usize = 100_000;

/// Windows of a run, at most.
pub const WINDOWS_MAX: u64 = 1_000;

const DEFAULT_SEED: u64 = 1;

/// The parameters that have no effect in a scenario, each with the reason.
pub type Idle = BTreeMap<String, String>;

/// Why a sweep has no results.
#[derive(PartialEq, Debug)]
pub enum Stop {
    /// It makes no sense.
    Refused(String),
    /// A run has broken down, or a file cannot be written.
    Failed(String),
}

/// What a sweep measures: it performs scenarios such as `ops=100&w=3&seed=1`.
pub trait Subject: Sync {
    /// What [`Subject::measure`] returns.
    fn metrics(&self) -> &'static [Metric];

    /// Examines a scenario without running it.
    ///
    /// # Errors
    /// Why it makes no sense.
    fn check(&self, scenario: &str, window_ms: Option<u64>) -> Result<Idle, String>;

    /// Measures the whole run of a scenario, or each window of it.
    ///
    /// # Errors
    /// It makes no sense with its seed, or the run breaks down.
    fn measure(&self, scenario: &str, window_ms: Option<u64>) -> Result<Vec<Measured>, Stop>;
}

/// The names and values in a scenario.
pub fn settings(scenario: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = scenario.split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// What a sweep runs.
#[derive(Debug)]
pub struct Plan {
    /// The part of the scenario that all runs share. Seeds count up from its `seed`.
    pub base: String,
    /// The first is the chart's x axis, unless that is time. The others make its lines.
    pub axes: Vec<Axis>,
    /// Runs of each combination.
    pub seeds: usize,
    /// The length of the periods that are measured separately. None: a run is measured as a whole.
    pub window_ms: Option<u64>,
}

impl Plan {
    /// Advice for a plan that may not be what was meant.
    pub fn doubt(&self) -> Option<&'static str> {
        let is_doubtful = |axis: &Axis| axis.values.len() > 1 && axis.has_bare_acts();
        self.axes.iter().any(is_doubtful).then_some(
            "each act in --vary is a scenario of its own. Put acts that belong together in \
             parentheses: --vary 'acts=(),(10.kill.3,20.start.3)'",
        )
    }

    /// All runs, still without measurements.
    pub(crate) fn runs(&self, subject: &dyn Subject) -> Result<Vec<Run>, String> {
        self.check_size()?;
        let combinations = Axis::combinations(&self.axes);
        self.check_scenarios(&combinations, subject)?;
        let given = settings(&self.base).filter(|(name, _)| *name == "seed");
        let given = given.last().and_then(|(_, value)| value.parse().ok());
        let first_seed: u64 = given.unwrap_or(DEFAULT_SEED);
        let mut runs = Vec::new();
        for seed in first_seed..first_seed.saturating_add(self.seeds as u64) {
            runs.extend(combinations.iter().map(|values| Run {
                values: values.clone(),
                seed,
                scenario: format!("{}&seed={seed}", self.scenario(values)),
                periods: Vec::new(),
            }));
        }
        Ok(runs)
    }

    pub(crate) fn no_results(&self, metrics: &'static [Metric]) -> Results {
        Results {
            axes: self.axes.clone(),
            metrics,
            window_ms: self.window_ms,
            seeds: self.seeds,
            runs: BTreeMap::new(),
        }
    }

    fn scenario(&self, values: &[String]) -> String {
        let mut scenario = self.base.clone();
        for (axis, value) in self.axes.iter().zip(values) {
            for name in axis.parameters() {
                scenario += &format!("&{name}={value}");
            }
        }
        scenario
    }

    fn check_size(&self) -> Result<(), String> {
        let mut varied = Vec::new();
        for name in self.axes.iter().flat_map(Axis::parameters) {
            if varied.contains(&name) {
                return Err(format!("`{name}` is varied twice"));
            }
            varied.push(name);
        }
        let sizes = self.axes.iter().map(|axis| axis.values.len());
        if !(1..=RUNS_MAX).contains(&sizes.fold(self.seeds, usize::saturating_mul)) {
            return Err(format!("a sweep has from 1 to {RUNS_MAX} runs"));
        }
        if self.base.contains(char::is_control) {
            return Err("the scenario must be one line".to_owned());
        }
        Ok(())
    }

    /// Every combination has to make sense, and each parameter has to matter in one of them.
    fn check_scenarios(
        &self,
        combinations: &[Vec<String>],
        subject: &dyn Subject,
    ) -> Result<(), String> {
        let mut reasons = Idle::new();
        let mut idle_in = Vec::new();
        for values in combinations {
            let idle = subject.check(&self.scenario(values), self.window_ms)?;
            reasons.extend(idle.clone());
            idle_in.push(idle);
        }
        for (name, reason) in reasons {
            let axis = self.axes.iter().position(|axis| axis.varies(&name));
            let axis = axis.filter(|place| self.axes[*place].values.len() > 1);
            let cases = combinations.iter().zip(&idle_in);
            let mut in_use = cases.filter(|(_, idle)| !idle.contains_key(&name));
            // A default is never called idle, so a varied parameter needs two values in use.
            let matters = match (in_use.next(), axis) {
                (None, _) => false,
                (Some(_), None) => true,
                (Some((first, _)), Some(place)) => {
                    in_use.any(|(values, _)| values[place] != first[place])
                }
            };
            if !matters {
                return Err(format!("`{name}` has no effect: {reason}"));
            }
        }
        Ok(())
    }
}
