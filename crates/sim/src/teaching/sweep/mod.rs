//! Experiments: a workload is measured for every combination of some parameters, with several
//! seeds each.
//!
//! **Invariants**
//!
//! 1. A run depends only on its scenario, which its line of the CSV file contains.
//! 2. The CSV file holds all that the summary and the chart need. So a sweep that is interrupted
//!    and resumed gives the same files as one that is not, on any number of threads.
//! 3. Every combination has the same seeds, and all are run with one seed before any with the next.
//!
//! [`scenario`] parses a run, [`workload`] performs it on the real nodes and [`wars`] on a model,
//! [`metrics`] has what is measured, and [`chart`] draws it. Nothing here touches a file.

mod chart;
mod metrics;
mod scenario;
mod wars;
mod workload;

use std::collections::BTreeMap;

pub use metrics::{Estimate, METRICS, Measured, Metric};
pub use scenario::{has_workload, measure};

use scenario::Scenario;

/// Runs of a sweep, at most.
const RUNS_MAX: usize = 100_000;

/// Parameters that are varied together, and the values that they take.
#[derive(Clone, PartialEq, Debug)]
pub struct Axis {
    /// The parameters, separated by commas.
    pub name: String,
    values: Vec<String>,
}

impl Axis {
    /// Parses `r=1,2,3`, `r,w=1,2,3` or `link=exp(1),uniform(0,2)`.
    ///
    /// # Errors
    /// Says what is wrong with the text.
    pub fn parse(text: &str) -> Result<Axis, String> {
        let (name, values) = text.split_once('=').unwrap_or((text, ""));
        let mut depth = 0;
        let values = values.split(|letter| {
            depth += i32::from(letter == '(') - i32::from(letter == ')');
            letter == ',' && depth == 0
        });
        let values: Vec<String> = values.map(|value| value.trim().to_owned()).collect();
        if values.iter().any(String::is_empty) || text.contains('&') {
            return Err("expected a parameter and its values, such as r=1,2,3".to_owned());
        }
        if let Some(twice) = (1..values.len()).find(|&at| values[..at].contains(&values[at])) {
            return Err(format!("the value {} is given twice", values[twice]));
        }
        let name = name.to_owned();
        Ok(Axis { name, values })
    }
}

/// One combination of values, and the mean of each metric over its finished runs.
#[derive(Debug)]
pub struct Point<'a> {
    /// The value of each axis.
    pub values: Vec<&'a str>,
    /// Finished runs.
    pub runs: usize,
    /// In the order of [`METRICS`]. None: no run had anything to measure.
    pub estimates: [Option<Estimate>; METRICS.len()],
}

/// The runs of an experiment, numbered from 0, and the results so far.
#[derive(Debug)]
pub struct Sweep {
    base: String,
    /// The first is the chart's x axis. The others make its lines.
    pub axes: Vec<Axis>,
    points: usize,
    first_seed: u64,
    results: Vec<Option<Measured>>,
}

impl Sweep {
    /// Plans `seeds` runs for each combination, from the seed of `base` on.
    ///
    /// # Errors
    /// Some combination makes no sense, or there are too many.
    pub fn new(base: &str, axes: Vec<Axis>, seeds: usize) -> Result<Sweep, String> {
        let mut varied = vec!["seed"];
        for name in axes.iter().flat_map(|axis| axis.name.split(',')) {
            if varied.contains(&name) {
                return Err(format!("`{name}` is varied twice; --seeds varies the seed"));
            }
            varied.push(name);
        }
        let points = axes.iter().map(|axis| axis.values.len());
        let points = points.fold(1, usize::saturating_mul);
        if !(1..=RUNS_MAX).contains(&points.saturating_mul(seeds)) {
            return Err(format!("a sweep has from 1 to {RUNS_MAX} runs"));
        }
        if base.contains(char::is_control) {
            return Err("the scenario must be one line".to_owned());
        }
        let mut sweep = Sweep {
            base: base.to_owned(),
            axes,
            points,
            first_seed: 0,
            results: vec![None; points * seeds],
        };
        for point in 0..points {
            sweep.first_seed = Scenario::parse(&sweep.without_seed(point))?.play.seed;
        }
        Ok(sweep)
    }

    /// How many runs it has.
    pub fn runs(&self) -> usize {
        self.results.len()
    }

    /// The runs without a result.
    pub fn unfinished(&self) -> Vec<usize> {
        Vec::from_iter((0..self.runs()).filter(|&run| self.results[run].is_none()))
    }

    /// The value of each axis in a run. The first axis changes fastest.
    fn values(&self, mut run: usize) -> Vec<&str> {
        let values = self.axes.iter().map(|axis| {
            let place = run % axis.values.len();
            run /= axis.values.len();
            axis.values[place].as_str()
        });
        values.collect()
    }

    fn seed(&self, run: usize) -> u64 {
        self.first_seed + (run / self.points) as u64
    }

    fn without_seed(&self, run: usize) -> String {
        let mut scenario = self.base.clone();
        for (axis, value) in self.axes.iter().zip(self.values(run)) {
            for name in axis.name.split(',') {
                scenario += &format!("&{name}={value}");
            }
        }
        scenario
    }

    /// The scenario of a run, for [`measure`].
    pub fn scenario(&self, run: usize) -> String {
        format!("{}&seed={}", self.without_seed(run), self.seed(run))
    }

    /// Takes the result of a run, and returns its line of the CSV file.
    pub fn finish(&mut self, run: usize, measured: Measured) -> String {
        self.results[run] = Some(measured);
        self.csv_line(run)
    }

    fn csv_header(&self) -> String {
        let axes = self.axes.iter().map(|axis| axis.name.as_str());
        let metrics = METRICS.iter().map(|metric| metric.name);
        csv_fields(axes.chain(["seed", "scenario"]).chain(metrics).collect())
    }

    /// The fields of a run's line that come before its metrics.
    fn csv_key(&self, run: usize) -> String {
        let (seed, scenario) = (self.seed(run).to_string(), self.scenario(run));
        csv_fields([self.values(run), vec![&seed, &scenario]].concat())
    }

    /// Empty for a run without a result.
    fn csv_line(&self, run: usize) -> String {
        let Some(measured) = self.results[run] else {
            return String::new();
        };
        let fields = measured.map(|value| value.map(|it| it.to_string()).unwrap_or_default());
        format!("{},{}\n", self.csv_key(run), fields.join(","))
    }

    /// A header, and a line for each finished run.
    pub fn csv(&self) -> String {
        let lines: String = (0..self.runs()).map(|run| self.csv_line(run)).collect();
        format!("{}\n{lines}", self.csv_header())
    }

    /// Takes the results in a CSV file. A last line without its end was cut off, and is ignored.
    ///
    /// # Errors
    /// A line is not one of this sweep.
    pub fn resume(&mut self, csv: &str) -> Result<(), String> {
        let mut runs = BTreeMap::new();
        for run in 0..self.runs() {
            runs.insert(self.csv_key(run), run);
        }
        let mut lines = csv[..csv.rfind('\n').unwrap_or(0)].lines();
        if lines.next() != Some(&self.csv_header()) {
            return Err("its columns are not those of this sweep".to_owned());
        }
        for (number, line) in (2..).zip(lines) {
            let wrong = || format!("line {number} is not a run of this sweep");
            let mut fields = line.rsplitn(METRICS.len() + 1, ',');
            let mut measured: Measured = Default::default();
            for (value, field) in measured.iter_mut().rev().zip(&mut fields) {
                *value = field.parse().ok().filter(|it: &f64| it.is_finite());
                if value.is_none() && !field.is_empty() {
                    return Err(wrong());
                }
            }
            let run = fields.next().and_then(|key| runs.get(key));
            self.results[*run.ok_or_else(wrong)?] = Some(measured);
        }
        Ok(())
    }

    /// Every combination with its results so far.
    pub fn summary(&self) -> Vec<Point<'_>> {
        let summarize = |point| {
            let runs = self.results[point..].iter().step_by(self.points).flatten();
            let estimate = |metric: usize| {
                let values: Vec<f64> = runs.clone().filter_map(|run| run[metric]).collect();
                METRICS[metric].estimate(&values)
            };
            Point {
                values: self.values(point),
                runs: runs.clone().count(),
                estimates: std::array::from_fn(estimate),
            }
        };
        (0..self.points).map(summarize).collect()
    }
}

fn csv_fields(fields: Vec<&str>) -> String {
    let quoted = |field: &str| match field.contains([',', '"']) {
        true => format!("\"{}\"", field.replace('"', "\"\"")),
        false => field.to_owned(),
    };
    Vec::from_iter(fields.into_iter().map(quoted)).join(",")
}

#[cfg(test)]
mod tests;
