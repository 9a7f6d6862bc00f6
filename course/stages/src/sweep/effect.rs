//! Refuses a sweep in which a parameter or an act has no effect.
//!
//! A flat line would suggest that the parameter does not matter to the design, when it may be
//! misspelt or never used. There is no list of such cases: runs with and without it are compared.

use std::collections::BTreeMap;

use super::scenario::{self, Scenario};
use super::{Job, Measurement, Sweep, workload};
use crate::sim;
use crate::sim::plan::Act;
use crate::system::System;

pub(super) fn check(
    sweep: &Sweep,
    systems: &[System],
    jobs: &[Job],
    measurements: &[Measurement],
) -> Result<(), String> {
    let runs: Vec<(&Job, &Measurement)> = jobs.iter().zip(measurements).collect();
    check_node_parameters_are_read(&runs)?;
    check_axes(sweep, &runs)?;
    check_acts(&runs)?;
    check_fixed_settings(sweep, systems, &runs)
}

fn check_node_parameters_are_read(runs: &[(&Job, &Measurement)]) -> Result<(), String> {
    let is_read = |name: &String| {
        runs.iter()
            .any(|(_, run)| run.parameters_read.contains(name))
    };
    let (first, _) = runs[0];
    let mut names = first.scenario.cluster.parameters.keys();
    match names.find(|name| !is_read(name)) {
        Some(name) => Err(format!(
            "`{name}` has no effect: the simulator has no such parameter, and no node asks for it"
        )),
        None => Ok(()),
    }
}

/// Some two runs that differ only in the value of an axis must have different results.
fn check_axes(sweep: &Sweep, runs: &[(&Job, &Measurement)]) -> Result<(), String> {
    for (place, axis) in sweep.axes.iter().enumerate() {
        let mut digests = BTreeMap::new();
        let has_effect = runs.iter().any(|(job, run)| {
            let mut others = job.values.clone();
            others.remove(place);
            let first = digests.entry((job.scenario.cluster.seed, others));
            *first.or_insert(run.digest) != run.digest
        });
        if !has_effect && axis.values.len() > 1 {
            let name = &axis.name;
            return Err(format!(
                "`{name}` has no effect: all its values give the same runs"
            ));
        }
    }
    Ok(())
}

/// A setting may state a default. The defaults of the nodes' own parameters are unknown, so for
/// those it is enough that a node asks.
fn check_fixed_settings(
    sweep: &Sweep,
    systems: &[System],
    runs: &[(&Job, &Measurement)],
) -> Result<(), String> {
    for (name, _) in scenario::split(&sweep.base)? {
        let is_justified = runs.iter().any(|(job, run)| {
            let mut settings = job.scenario.settings.clone();
            settings.retain(|(other, _)| *other != name);
            let Ok(without) = Scenario::parse(settings, systems) else {
                return true;
            };
            run.parameters_read.contains(&name)
                || without.is_equivalent(&job.scenario)
                || differs(&without, run)
        });
        if !is_justified && name != "seed" {
            return Err(format!(
                "`{name}` has no effect: all runs are the same without it"
            ));
        }
    }
    Ok(())
}

fn check_acts(runs: &[(&Job, &Measurement)]) -> Result<(), String> {
    let mut checked = Vec::new();
    for timed in runs.iter().flat_map(|(job, _)| &job.scenario.load.acts) {
        let (at, act) = timed;
        // A join cannot be left out, because later acts may name the new node.
        if checked.contains(&timed) || *act == Act::Join {
            continue;
        }
        checked.push(timed);
        let has_effect = runs.iter().any(|(job, run)| {
            let mut without = job.scenario.clone();
            without.load.acts.retain(|other| other != timed);
            without.load != job.scenario.load && differs(&without, run)
        });
        if !has_effect {
            return Err(format!("at {at:?} {act}, which has no effect on any run"));
        }
    }
    Ok(())
}

fn differs(scenario: &Scenario, other: &Measurement) -> bool {
    match workload::plan(scenario) {
        Ok(planned) => sim::run(scenario.system, &planned.plan).digest() != other.digest,
        Err(_) => true,
    }
}
