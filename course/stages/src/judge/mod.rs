//! Judges a system: runs the trials of a stage, and shrinks the first failure.
//!
//! **Invariants**
//!
//! 1. The same code gets the same verdict on every machine. Shrinking is limited by a count of
//!    events, and not by time.
//! 2. A reported run is one that has really happened and violates a rule.
//! 3. The first seed of each trial and a failing seed run twice, and both runs have to be equal.

mod draft;
mod gossip_plans;
mod plans;
mod raft_plans;
mod shrink;
pub(crate) mod stages;

use std::time::Duration;

use crate::rules::{self, Kind, Rule, Violation};
use crate::sim::claim::Claim;
use crate::sim::plan::Plan;
use crate::sim::trace::Event;
use crate::sim::{self, Run};
use crate::system::System;
use stages::{Stage, Trial};

/// The trials take turns, so that a long one does not delay the failure of a later one. A turn ends
/// with the seed that reaches the events of its round.
const EVENTS_PER_TURN: [usize; 3] = [8_000, 40_000, usize::MAX];

/// The seeds with which each trial runs.
#[derive(Clone, Copy)]
pub struct Seeds {
    /// The others count up from this one.
    pub first: u32,
    /// None: each trial has its own number.
    pub count: Option<u32>,
}

impl Seeds {
    pub(crate) fn count_for(self, trial: &Trial) -> u64 {
        self.count.map_or(trial.seeds, u64::from)
    }
}

/// What the judge is about to do.
#[derive(Clone)]
pub struct Progress {
    /// The name of the trial.
    pub trial: &'static str,
    /// The seed that it runs or shrinks.
    pub seed: u64,
    /// Whether that seed has failed.
    pub is_shrinking: bool,
    /// How many seeds each trial has passed so far.
    pub passed: Vec<u64>,
    /// How many seeds the stage has in all.
    pub total: u64,
}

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

    /// When all that matters has happened.
    pub(crate) fn end(&self) -> Duration {
        if let Some((_, at)) = self.run.halt {
            return at;
        }
        if let Some(at) = self.violation.at {
            return at;
        }
        let ends = self.run.history.iter().map(|operation| operation.end);
        ends.max().unwrap_or(self.run.end)
    }

    /// The events of the run, without those after a report has broken a rule.
    pub(crate) fn events(&self) -> &[(Duration, Event)] {
        let events = &self.run.trace.events;
        let end = self.violation.at.unwrap_or(Duration::MAX);
        &events[..events.partition_point(|(at, _)| *at <= end)]
    }

    /// The deadline, if the violation is that no report has come in time.
    pub(crate) fn missed_deadline(&self) -> Option<Duration> {
        let last_report = self.violation.reports.last();
        let reported_at = last_report.map(|&place| self.run.trace.events[place].0);
        self.violation.at.filter(|&at| reported_at != Some(at))
    }

    /// Whether the event at this place is a report that a summary shows: one that the verdict is
    /// about, or the result of an election.
    pub(crate) fn is_key_report(&self, place: usize) -> bool {
        match self.run.trace.events[place].1 {
            Event::Reported(node, Claim::Leader(reign)) if reign.leader == node => true,
            _ => self.violation.reports.contains(&place),
        }
    }
}

pub(crate) struct Failure {
    pub(crate) example: Counterexample,
    /// How many requests the run had before it was shrunk.
    pub(crate) original_requests: usize,
}

impl Progress {
    pub(crate) fn at_start(stage: &Stage, seeds: Seeds) -> Progress {
        Progress {
            trial: stage.trials[0].name,
            seed: seeds.first.into(),
            is_shrinking: false,
            passed: vec![0; stage.trials.len()],
            total: stage
                .trials
                .iter()
                .map(|trial| seeds.count_for(trial))
                .sum(),
        }
    }
}

/// Runs a stage up to its first failure, and returns how far it has come.
pub(crate) fn judge(
    system: System,
    stage: &Stage,
    seeds: Seeds,
    observe: &mut dyn FnMut(&Progress),
) -> (Progress, Option<Failure>) {
    let mut progress = Progress::at_start(stage, seeds);
    for limit in EVENTS_PER_TURN {
        for (place, trial) in stage.trials.iter().enumerate() {
            let mut events = 0;
            while events < limit && progress.passed[place] < seeds.count_for(trial) {
                let offset = progress.passed[place];
                progress.trial = trial.name;
                progress.seed = u64::from(seeds.first) + offset;
                observe(&progress);
                let is_first = offset == 0;
                let plan = trial.plan(progress.seed);
                let run = sim::run(system, &plan);
                events += run.trace.events.len();
                if let Some(example) = examine(system, trial, plan, run, is_first) {
                    progress.is_shrinking = true;
                    observe(&progress);
                    let failure = Failure {
                        original_requests: example.run.history.len(),
                        example: shrink::shrink(system, trial.rules, example),
                    };
                    return (progress, Some(failure));
                }
                progress.passed[place] += 1;
            }
        }
    }
    (progress, None)
}

fn examine(
    system: System,
    trial: &Trial,
    plan: Plan,
    run: Run,
    is_first: bool,
) -> Option<Counterexample> {
    let mut result = rules::check(trial.rules, &plan, &run);
    let is_broken = |violation: &Violation| violation.kind == Kind::Broken;
    let needs_second_run = match &result {
        Ok(()) => is_first,
        // An endless run takes long, and has to be fixed in any case.
        Err(violation) => !is_broken(violation) && violation.kind != Kind::Endless,
    };
    if needs_second_run {
        let second = sim::run(system, &plan);
        if rules::check_termination(&second)
            .as_ref()
            .is_err_and(is_broken)
        {
            return Counterexample::find(trial.rules, plan, second);
        }
        result = rules::determinism::check(&run, &second).and(result);
    }
    let violation = result.err()?;
    Some(Counterexample {
        plan,
        run,
        violation,
    })
}
