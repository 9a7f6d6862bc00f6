//! The measurements of a sweep.

use std::collections::{BTreeMap, BTreeSet};

use crate::axis::{self, Axis};
use crate::estimate::Estimate;
use crate::metrics::{Measured, Metric};

/// Metrics that are shown unless others are chosen, at most.
const DEFAULT_METRICS_MAX: usize = 6;

/// The runs of a sweep that have ended.
#[derive(PartialEq, Debug)]
pub struct Results {
    /// What is varied, without time.
    pub axes: Vec<Axis>,
    /// What is measured.
    pub metrics: &'static [Metric],
    /// The length of the periods that are measured separately. None: a run is measured as a whole.
    pub window_ms: Option<u64>,
    /// The number of runs that each combination has in the end.
    pub seeds: usize,
    /// By their numbers, which give the order in the CSV file.
    pub runs: BTreeMap<usize, Run>,
}

/// One combination with one seed.
#[derive(PartialEq, Debug)]
pub struct Run {
    /// The value of each axis.
    pub values: Vec<String>,
    /// Its seed.
    pub seed: u64,
    /// The text that repeats it.
    pub scenario: String,
    /// The whole run, or each window.
    pub periods: Vec<Measured>,
}

/// One combination of values, or one window of it, with the measurements of all its seeds.
#[derive(Debug)]
pub struct Point<'a> {
    /// The value of each of [`Results::shown_axes`].
    pub values: Vec<String>,
    /// Each seed with its measurement.
    pub samples: Vec<(u64, &'a Measured)>,
}

impl Results {
    /// The first is the chart's x axis, and the others make its lines. Runs differ in length, so
    /// time has only the windows that all of them reach.
    pub fn shown_axes(&self) -> Vec<Axis> {
        let counts = self.runs.values().map(|run| run.periods.len());
        let windows = 0..counts.min().unwrap_or(1);
        let time = self.window_ms.map(|_| Axis {
            name: axis::TIME.to_owned(),
            values: windows.filter_map(|index| self.time_of(index)).collect(),
        });
        time.into_iter().chain(self.axes.clone()).collect()
    }

    /// When the window with this index begins.
    pub(crate) fn time_of(&self, index: usize) -> Option<String> {
        Some((self.window_ms? * index as u64).to_string())
    }

    /// Every combination of the shown axes. The first changes fastest.
    pub fn points(&self) -> Vec<Point<'_>> {
        let mut groups: BTreeMap<&[String], Vec<&Run>> = BTreeMap::new();
        for run in self.runs.values() {
            groups.entry(&run.values).or_default().push(run);
        }
        let counts = self.runs.values().map(|run| run.periods.len());
        let windows = counts.min().unwrap_or(1);
        let mut points = Vec::new();
        for values in Axis::combinations(&self.axes) {
            let runs = groups.remove(&values[..]).unwrap_or_default();
            for index in 0..windows {
                let samples = runs.iter().map(|run| (run.seed, &run.periods[index]));
                let time = self.time_of(index);
                points.push(Point {
                    values: time.into_iter().chain(values.clone()).collect(),
                    samples: samples.collect(),
                });
            }
        }
        points
    }

    /// The places of the chosen metrics. If there are none, those of the first that were measured.
    pub fn shown(&self, chosen: &[usize]) -> Vec<usize> {
        if !chosen.is_empty() {
            return chosen.to_vec();
        }
        let measured = (0..self.metrics.len()).filter(|place| self.has_measured(*place));
        measured.take(DEFAULT_METRICS_MAX).collect()
    }

    /// Whether any run has a value for the metric with this place.
    pub(crate) fn has_measured(&self, place: usize) -> bool {
        let mut periods = self.runs.values().flat_map(|run| &run.periods);
        periods.any(|period| period[place].is_some())
    }

    /// A sentence that says what the figures are.
    pub fn statistics(&self) -> String {
        let sizes = self.axes.iter().map(|axis| axis.values.len());
        let planned = self.seeds * sizes.product::<usize>();
        match (planned.saturating_sub(self.runs.len()), self.seeds) {
            (0, 1) => "One seed, so there are no confidence intervals.".to_owned(),
            (0, seeds) => format!("Means of {seeds} seeds, with 95 % confidence intervals."),
            (left, _) => format!("Incomplete: {left} of {planned} runs are missing."),
        }
    }

    /// An axis whose values all give the same measurements, for every seed and combination.
    pub(crate) fn axis_without_effect(&self) -> Option<&Axis> {
        let has_effect = |place: usize| {
            let mut first_of = BTreeMap::new();
            self.runs.values().any(|run| {
                let mut others = run.values.clone();
                others.remove(place);
                **first_of.entry((run.seed, others)).or_insert(&run.periods) != run.periods
            })
        };
        let mut axes = self.axes.iter().enumerate();
        let found = axes.find(|(place, axis)| axis.values.len() > 1 && !has_effect(*place));
        found.map(|(_, axis)| axis)
    }

    pub(crate) fn seeds_seen(&self) -> BTreeSet<u64> {
        self.runs.values().map(|run| run.seed).collect()
    }
}

impl Point<'_> {
    /// The values of the metric with this place, in the seeds that have measured it.
    pub(crate) fn values_of(&self, place: usize) -> Vec<f64> {
        let samples = self.samples.iter();
        samples.filter_map(|(_, period)| period[place]).collect()
    }

    /// The mean of the metric with this place. None: no seed has had anything to measure.
    pub fn estimate(&self, place: usize) -> Option<Estimate> {
        Estimate::of(&self.values_of(place))
    }
}
