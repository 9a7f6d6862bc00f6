//! Results as CSV. The columns are the axes, `seed`, `scenario` and all metrics. Each run has a
//! line, or one for each window.

use std::collections::BTreeMap;

use crate::axis::{Axis, TIME};
use crate::metrics::{Measured, Metric};
use crate::results::{Results, Run};

impl Results {
    /// A header, and the lines of all runs.
    pub fn csv(&self) -> String {
        let lines: String = self.runs.values().map(|run| self.csv_lines(run)).collect();
        self.csv_header() + &lines
    }

    pub(crate) fn csv_header(&self) -> String {
        let axes = self.shown_axes();
        let axes = axes.iter().map(|axis| axis.name.as_str());
        let metrics = self.metrics.iter().map(|metric| metric.name);
        join(axes.chain(["seed", "scenario"]).chain(metrics)) + "\n"
    }

    pub(crate) fn csv_lines(&self, run: &Run) -> String {
        let seed = run.seed.to_string();
        let mut lines = String::new();
        for (index, measured) in run.periods.iter().enumerate() {
            let time = self.time_of(index);
            let fields = time.iter().chain(&run.values).chain([&seed, &run.scenario]);
            let key = join(fields.map(String::as_str));
            lines += &format!("{key},{}\n", measured_to_text(measured));
        }
        lines
    }

    /// Reads what [`Results::csv`] has written. A run's number is that of its first line.
    ///
    /// A last line without its end was cut off. It is ignored, and so are the earlier windows of
    /// the last run, which may lack some.
    ///
    /// # Errors
    /// The text has other columns, or a line does not fit them.
    pub fn from_csv(text: &str, metrics: &'static [Metric]) -> Result<Results, String> {
        let mut lines = text[..text.rfind('\n').unwrap_or(0)].lines();
        let header = lines.next().unwrap_or_default();
        let mut names = split(header);
        names.truncate(names.len().saturating_sub(metrics.len() + 2));
        let has_time = names.first().is_some_and(|name| name == TIME);
        let axis = |name| Axis {
            name,
            values: Vec::new(),
        };
        let varied = names.into_iter().skip(has_time.into());
        let mut results = Results {
            axes: varied.map(axis).collect(),
            metrics,
            window_ms: has_time.then_some(0),
            seeds: 0,
            runs: BTreeMap::new(),
        };
        if results.csv_header().trim_end() != header {
            return Err("its columns are not those of this sweep".to_owned());
        }
        for (number, line) in (2..).zip(lines) {
            let taken = results.take_line(number, split(line));
            taken.ok_or_else(|| format!("line {number} is not a run of this sweep"))?;
        }
        if has_time && !text.ends_with('\n') {
            results.runs.pop_last();
        }
        results.seeds = results.seeds_seen().len();
        Ok(results)
    }

    fn take_line(&mut self, number: usize, mut fields: Vec<String>) -> Option<()> {
        let time_ms: u64 = match self.window_ms {
            Some(_) => fields.remove(0).parse().ok()?,
            None => 0,
        };
        let (values, rest) = fields.split_at_checked(self.axes.len())?;
        let [seed, scenario, measured @ ..] = rest else {
            return None;
        };
        let measured = measured_from_text(&measured.join(","), self.metrics)?;
        if time_ms > 0 {
            let run = self.runs.values_mut().next_back()?;
            let window_ms = self.window_ms.filter(|&ms| ms > 0).unwrap_or(time_ms);
            let is_next = window_ms.checked_mul(run.periods.len() as u64) == Some(time_ms);
            self.window_ms = Some(window_ms);
            run.periods.push(measured);
            return (is_next && run.scenario == *scenario).then_some(());
        }
        for (axis, value) in self.axes.iter_mut().zip(values) {
            if !axis.values.contains(value) {
                axis.values.push(value.clone());
            }
        }
        let run = Run {
            values: values.to_vec(),
            seed: seed.parse().ok()?,
            scenario: scenario.clone(),
            periods: vec![measured],
        };
        self.runs.insert(number, run);
        Some(())
    }
}

/// The values, separated by commas. What was not measured is empty.
pub fn measured_to_text(measured: &[Option<f64>]) -> String {
    let field = |value: &Option<f64>| value.map_or(String::new(), |value| value.to_string());
    Vec::from_iter(measured.iter().map(field)).join(",")
}

/// Reads what [`measured_to_text`] has written. None unless it has a field for each metric.
pub fn measured_from_text(text: &str, metrics: &[Metric]) -> Option<Measured> {
    let value = |field: &str| {
        let number = field.parse().ok().filter(|number: &f64| number.is_finite());
        (number.is_some() || field.is_empty()).then_some(number)
    };
    let measured: Measured = text.split(',').map(value).collect::<Option<_>>()?;
    (measured.len() == metrics.len()).then_some(measured)
}

fn join<'a>(fields: impl Iterator<Item = &'a str>) -> String {
    let quoted = |field: &str| {
        if field.contains([',', '"', '\n']) {
            format!("\"{}\"", field.replace('"', "\"\""))
        } else {
            field.to_owned()
        }
    };
    Vec::from_iter(fields.map(quoted)).join(",")
}

/// The fields of a line: at least one.
fn split(line: &str) -> Vec<String> {
    let mut is_quoted = false;
    let fields = line.split(|letter| {
        is_quoted ^= letter == '"';
        letter == ',' && !is_quoted
    });
    let unquoted = |field: &str| {
        let inner = field.strip_prefix('"');
        let inner = inner.and_then(|rest| rest.strip_suffix('"'));
        inner.unwrap_or(field).replace("\"\"", "\"")
    };
    fields.map(unquoted).collect()
}
