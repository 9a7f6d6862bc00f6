//! Finds out whether a recorded sweep still describes the code, from a new run of one seed.
//!
//! Any change of the timing of messages shifts all later random delays, so a seed's results then
//! change about as much as with another seed. Only what exceeds that counts as drift.

use crate::estimate::deviation;
use crate::results::{Results, Run};

/// A value may change by so many standard deviations of the recorded seeds.
const DEVIATIONS_MAX: f64 = 6.0;

/// Seeds may agree by chance, so a value may also change by this share of itself.
const SHARE_MAX: f64 = 0.05;

/// A rare event may be in no recorded seed, so a percentage may also change by so many points.
const POINTS_MAX: f64 = 2.0;

/// Rare events have heavy tails, so one value in so many may be an outlier.
const VALUES_PER_OUTLIER: usize = 20;

impl Results {
    /// Sentences that say how `rerun` differs from this recording, or none if it is near enough.
    /// Only the metrics with these places are compared.
    pub fn drift(&self, rerun: &Results, shown: &[usize]) -> Vec<String> {
        if self.axes != rerun.axes || self.window_ms != rerun.window_ms {
            return vec!["the sweeps vary different parameters".to_owned()];
        }
        let is_recorded = |run: &&Run| self.runs.values().any(|old| old.scenario == run.scenario);
        if let Some(run) = rerun.runs.values().find(|run| !is_recorded(run)) {
            return vec![format!("{} is not recorded", run.scenario)];
        }
        let mut found = Vec::new();
        let new_points = rerun.points();
        for point in self.points() {
            let same = new_points.iter().find(|new| new.values == point.values);
            for (seed, new) in same.iter().flat_map(|new| &new.samples) {
                let Some((_, old)) = point.samples.iter().find(|(other, _)| other == seed) else {
                    continue;
                };
                for &place in shown {
                    let metric = self.metrics[place];
                    let points = if metric.unit == "%" { POINTS_MAX } else { 0.0 };
                    let noise = DEVIATIONS_MAX * deviation(&point.values_of(place)) + points;
                    let is_near = match (old[place], new[place]) {
                        (Some(old), Some(new)) => (new - old).abs() <= noise + SHARE_MAX * old,
                        (old, new) => old == new,
                    };
                    if !is_near {
                        found.push(format!(
                            "{} at {:?} with seed {seed} was {:?}, and is {:?}",
                            metric.name, point.values, old[place], new[place]
                        ));
                    }
                }
            }
        }
        let outliers_max = new_points.len() * shown.len() / VALUES_PER_OUTLIER;
        if found.len() <= outliers_max {
            found.clear();
        }
        found
    }
}
