//! Judges a system: runs the seeds of a trial, and shrinks the first failure.
//!
//! **Invariants**
//!
//! 1. The same code gets the same verdict on every machine. Shrinking is limited by a count of
//!    events, and not by time.
//! 2. A reported run is one that has really happened and violates a rule.

mod draft;
mod plans;
mod shrink;
pub(crate) mod stages;

use std::time::Duration;

use crate::rules::{self, Rule, Violation};
use crate::sim::plan::Plan;
use crate::sim::{self, Run};
use crate::system::System;
use stages::Trial;

/// A run that violates a rule.
pub(crate) struct Counterexample {
    pub(crate) plan: Plan,
    pub(crate) run: Run,
    pub(crate) violation: Violation,
}

impl Counterexample {
    /// Returns the run if it violates a rule.
    fn find(rules: &[Rule], plan: Plan, run: Run) -> Option<Self> {
        let violation = rules::check(rules, &plan, &run).err()?;
        Some(Counterexample {
            plan,
            run,
            violation,
        })
    }

    /// When the last request that matters has ended.
    pub(crate) fn end(&self) -> Duration {
        if let Some((_, at)) = self.run.halt {
            return at;
        }
        let ends = self.run.history.iter().map(|operation| operation.end);
        ends.max().unwrap_or_default()
    }
}

pub(crate) struct Failure {
    pub(crate) example: Counterexample,
    /// How many requests the run had before it was shrunk.
    pub(crate) original_requests: usize,
    /// Whether a second run of the same plan has had the same history and traffic.
    pub(crate) is_repeatable: bool,
}

/// Returns the first failure among the seeds from 1 on.
pub(crate) fn judge(system: System, trial: &Trial, seeds: u64) -> Option<Failure> {
    let attempt = |seed| {
        let plan = trial.plan(seed);
        let run = sim::run(system, &plan);
        Counterexample::find(trial.rules, plan, run)
    };
    let mut example = (1..=seeds).find_map(attempt)?;
    let original_requests = example.run.history.len();
    let is_repeatable = sim::run(system, &example.plan).digest() == example.run.digest();
    if !example.violation.kind.is_about_totals() {
        example = shrink::shrink(system, trial.rules, example);
    }
    Some(Failure {
        example,
        original_requests,
        is_repeatable,
    })
}
