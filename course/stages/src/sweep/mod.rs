//! Measures a workload for every combination of some parameters, with several seeds each. The
//! notation and the files are those of [`mds_sweep`].
//!
//! **Invariants**
//!
//! 1. A run depends only on its scenario, which its line of the CSV file contains. So the results
//!    do not depend on the number of threads.
//! 2. A seed has the same requests in every combination, unless a parameter of the workload varies.
//! 3. A stale read, a lost write or a history that is not linearizable is counted, and stops
//!    nothing. Only a panic, an endless loop or a response of the wrong kind stops the sweep.
//! 4. A sweep with a parameter or an act that has no effect gives no results ([`effect`]).

mod acts;
mod effect;
mod metrics;
mod scenario;
mod workload;

use std::collections::BTreeSet;
use std::time::Duration;
use std::{panic, thread};

use mds_sweep::metrics::OF_STAGES;
use mds_sweep::{Axis, Measured, RUNS_MAX, Results, Run, WINDOWS_MAX};

use crate::rules::{self, Violation};
use crate::sim;
use crate::system::System;
use scenario::Scenario;

pub(crate) struct Sweep {
    /// The part of the scenario that all runs share.
    pub(crate) base: String,
    pub(crate) axes: Vec<Axis>,
    pub(crate) seeds: usize,
    /// The length of the periods that are measured separately. None: a run is measured as a whole.
    pub(crate) window: Option<Duration>,
}

/// Why a sweep has no results.
pub(crate) enum Stop {
    /// The sweep makes no sense.
    Refused(String),
    /// The student's code has broken down in this run.
    Broken {
        scenario: String,
        violation: Box<Violation>,
    },
}

impl From<String> for Stop {
    fn from(reason: String) -> Stop {
        Stop::Refused(reason)
    }
}

/// One combination with one seed.
struct Job {
    /// The value of each axis.
    values: Vec<String>,
    scenario: Scenario,
}

/// What is kept of a job's run.
struct Measurement {
    digest: u64,
    parameters_read: BTreeSet<String>,
    /// For the whole run, or for each window.
    periods: Vec<Measured>,
}

impl Sweep {
    pub(crate) fn run(&self, systems: &[System], threads: usize) -> Result<Results, Stop> {
        let jobs = self.jobs(systems)?;
        let measurements = self.measure_all(&jobs, threads)?;
        effect::check(self, systems, &jobs, &measurements)?;
        Ok(self.results(&jobs, measurements))
    }

    /// All combinations with the first seed, then all with the second, and so on.
    fn jobs(&self, systems: &[System]) -> Result<Vec<Job>, String> {
        let sizes = self.axes.iter().map(|axis| axis.values.len());
        if sizes.fold(self.seeds, usize::saturating_mul) > RUNS_MAX {
            return Err(format!("a sweep has at most {RUNS_MAX} runs"));
        }
        let mut combinations = Vec::new();
        for values in Axis::combinations(&self.axes) {
            let mut settings = scenario::split(&self.base)?;
            for (axis, value) in self.axes.iter().zip(&values) {
                settings.extend(
                    axis.parameters()
                        .map(|name| (name.to_owned(), value.clone())),
                );
            }
            combinations.push((values, Scenario::parse(settings, systems)?));
        }
        let mut jobs = Vec::new();
        for offset in 0..self.seeds as u64 {
            jobs.extend(combinations.iter().map(|(values, scenario)| Job {
                values: values.clone(),
                scenario: scenario.with_seed(scenario.cluster.seed.wrapping_add(offset)),
            }));
        }
        Ok(jobs)
    }

    /// Gives each thread a contiguous share of the jobs, so that the results stay in their order.
    fn measure_all(&self, jobs: &[Job], threads: usize) -> Result<Vec<Measurement>, Stop> {
        let measure_share = |share: &[Job]| -> Result<Vec<Measurement>, Stop> {
            share
                .iter()
                .map(|job| self.measure(&job.scenario))
                .collect()
        };
        thread::scope(|scope| {
            let shares = jobs.chunks(jobs.len().div_ceil(threads));
            let spawn = |share| scope.spawn(move || measure_share(share));
            let workers: Vec<_> = shares.map(spawn).collect();
            let mut measurements = Vec::new();
            for worker in workers {
                let share = worker.join();
                measurements.extend(share.unwrap_or_else(|cause| panic::resume_unwind(cause))?);
            }
            Ok(measurements)
        })
    }

    fn measure(&self, scenario: &Scenario) -> Result<Measurement, Stop> {
        let workload::Planned { plan, duration } = workload::plan(scenario)?;
        let window = self.window.unwrap_or(Duration::MAX);
        // The rest at the end would have too few requests to be compared with a whole window.
        let windows = (duration.as_micros() / window.as_micros()).max(1);
        if windows > WINDOWS_MAX.into() {
            return Err(format!("--over-time makes more than {WINDOWS_MAX} windows").into());
        }
        let run = sim::run(scenario.system, &plan);
        rules::check_termination(&run)
            .and_then(|()| rules::check_responses(&run.history))
            .map_err(|violation| Stop::Broken {
                scenario: scenario.to_string(),
                violation: Box::new(violation),
            })?;
        let periods = (0..windows as u32).map(|index| window * index..window * (index + 1));
        Ok(Measurement {
            digest: run.digest(),
            periods: metrics::measure(&run, periods),
            parameters_read: run.parameters_read,
        })
    }

    fn results(&self, jobs: &[Job], measurements: Vec<Measurement>) -> Results {
        let run = |(job, measurement): (&Job, Measurement)| Run {
            values: job.values.clone(),
            seed: job.scenario.cluster.seed,
            scenario: job.scenario.to_string(),
            periods: measurement.periods,
        };
        Results {
            axes: self.axes.clone(),
            metrics: OF_STAGES,
            window_ms: self.window.map(|window| window.as_millis() as u64),
            seeds: self.seeds,
            runs: jobs.iter().zip(measurements).map(run).enumerate().collect(),
        }
    }
}
