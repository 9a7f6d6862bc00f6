//! Draws a sweep as SVG: a panel for each metric, the first axis along x, and a line for each
//! combination of the other axes. It needs no style sheet, script or font file.

use crate::axis::{Axis, TIME};
use crate::metrics::Metric;
use crate::results::{Point, Results};

const WIDTH: f64 = 720.0;
const MARGIN: f64 = 16.0;
const LINE_HEIGHT: f64 = 18.0;
const PANEL_HEIGHT: f64 = 260.0;

/// The room around a panel's plot for its title and its axes.
const LEFT: f64 = 42.0;
const RIGHT: f64 = 12.0;
const ABOVE: f64 = 32.0;
const BELOW: f64 = 50.0;

/// The width of a letter, estimated generously.
const LETTER: f64 = 7.0;

/// Letters in a line of the caption.
const CAPTION_COLUMNS: usize = 100;

/// Lines are drawn this far apart, so that equal values do not hide each other.
const DODGE: f64 = 3.0;

/// Positive values that span more than this factor get a logarithmic scale.
const LINEAR_RATIO_MAX: f64 = 50.0;

/// The palette of Okabe and Ito, which colour-blind readers can tell apart.
const COLOURS: [&str; 6] = [
    "#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9",
];
const DASHES: [&str; 3] = ["none", "6 3", "2 3"];

/// Maps values to pixels.
struct Scale {
    values: (f64, f64),
    pixels: (f64, f64),
    is_log: bool,
}

/// The room of one panel.
#[derive(Clone, Copy)]
struct Frame {
    x: f64,
    y: f64,
    width: f64,
}

impl Scale {
    fn at(&self, value: f64) -> f64 {
        let (low, high) = self.values;
        let share = if low == high {
            0.5
        } else if self.is_log {
            (value.max(low) / low).ln() / (high / low).ln()
        } else {
            (value - low) / (high - low)
        };
        self.pixels.0 + share * (self.pixels.1 - self.pixels.0)
    }
}

fn range(values: &[f64]) -> (f64, f64) {
    let widen = |(low, high): (f64, f64), value: &f64| (low.min(*value), high.max(*value));
    values.iter().fold((f64::MAX, 0.0), widen)
}

fn needs_log((low, high): (f64, f64)) -> bool {
    low > 0.0 && high / low > LINEAR_RATIO_MAX
}

/// Round numbers that enclose a range: from zero, or powers of ten.
fn ticks((low, high): (f64, f64), is_log: bool) -> Vec<f64> {
    if is_log {
        let powers = low.log10().floor() as i32..=high.log10().ceil() as i32;
        return powers.map(|power| 10_f64.powi(power)).collect();
    }
    let high = if high > 0.0 { high } else { 1.0 };
    let power = 10_f64.powf((high / 5.0).log10().floor());
    let steps = [1.0, 2.0, 5.0].map(|factor| factor * power);
    let step = steps.into_iter().find(|step| high / step <= 6.0);
    let step = step.unwrap_or(10.0 * power);
    Vec::from_iter((0..=(high / step).ceil() as u32).map(|tick| f64::from(tick) * step))
}

fn tick_label(value: f64) -> String {
    let (value, suffix) = match value {
        1e6.. => (value / 1e6, "M"),
        1e4.. => (value / 1e3, "k"),
        _ => (value, ""),
    };
    format!("{}{suffix}", (value * 1e4).round() / 1e4)
}

fn escaped(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

/// What the x axis says beside the name of its parameter.
fn meaning(parameter: &str) -> &'static str {
    match parameter {
        "after" => ": ms from acknowledgement to read",
        "buckets" => ": leaves of a Merkle tree",
        "down" => ": failed nodes",
        "hedge" => ": ms until a further replica is asked",
        TIME => ": start of the window in ms",
        "partition" => ": ms that it lasts",
        "rtt" => ": ms between regions",
        _ => "",
    }
}

/// The values of an axis, if they are ascending numbers, which a line can join.
fn ascending_numbers(axis: &Axis) -> Option<Vec<f64>> {
    let is_usable = |number: &f64| number.is_finite() && *number >= 0.0;
    let parse = |value: &String| value.parse().ok().filter(is_usable);
    let numbers: Vec<f64> = axis.values.iter().map(parse).collect::<Option<_>>()?;
    numbers.is_sorted().then_some(numbers)
}

fn stroke(line: usize) -> String {
    let colour = COLOURS[line % COLOURS.len()];
    let dashes = DASHES[(line + line / COLOURS.len()) % DASHES.len()];
    format!("stroke='{colour}' stroke-width='1.6' stroke-dasharray='{dashes}'")
}

struct Chart<'a> {
    axes: &'a [Axis],
    points: &'a [Point<'a>],
    elements: String,
}

impl Chart<'_> {
    fn text(&mut self, (x, y): (f64, f64), attributes: &str, text: &str) {
        let text = escaped(text);
        self.elements += &format!("<text x='{x:.1}' y='{y:.1}' {attributes}>{text}</text>\n");
    }

    fn path(&mut self, path: &str, attributes: &str) {
        self.elements += &format!("<path d='{path}' fill='none' {attributes}/>\n");
    }

    /// The values of a point's axes, from this axis on.
    fn name_of(&self, point: &Point, first: usize) -> String {
        let pairs = self.axes.iter().zip(&point.values).skip(first);
        Vec::from_iter(pairs.map(|(axis, value)| format!("{} = {value}", axis.name))).join(", ")
    }

    /// Draws the legend below `y`, and returns where it ends.
    fn legend(&mut self, mut y: f64) -> f64 {
        let [first, _, ..] = self.axes else {
            return y;
        };
        let mut x = WIDTH;
        for (line, point) in self.points.iter().step_by(first.values.len()).enumerate() {
            let name = self.name_of(point, 1);
            let width = 44.0 + name.len() as f64 * LETTER;
            if x + width > WIDTH {
                x = MARGIN;
                y += LINE_HEIGHT + 4.0;
            }
            self.path(&format!("M{x} {}h24", y - 4.0), &stroke(line));
            self.text((x + 30.0, y), "", &name);
            x += width;
        }
        y
    }

    /// Draws the metric that has this place in the results.
    fn panel(&mut self, place: usize, metric: &Metric, frame: Frame) {
        let y = self.y_axis(place, metric, frame);
        let numbers = self.axes.first().and_then(ascending_numbers);
        let xs = self.x_axis(numbers.as_deref(), frame);
        let middle_line = (self.points.len() / xs.len() - 1) as f64 / 2.0;
        for (line, points) in self.points.chunks(xs.len()).enumerate() {
            let colour = COLOURS[line % COLOURS.len()];
            let mut outline = String::new();
            let mut command = 'M';
            for (point, x) in points.iter().zip(&xs) {
                let Some(estimate) = point.estimate(place) else {
                    // The line has a gap where nothing was measured.
                    command = 'M';
                    continue;
                };
                let x = x + (line as f64 - middle_line) * DODGE;
                let at = y.at(estimate.mean);
                outline += &format!("{command}{x:.1} {at:.1}");
                command = 'L';
                if let Some(interval) = metric.interval(estimate) {
                    let [low, high] = interval.map(|end| y.at(end));
                    let bar = format!("M{x:.1} {low:.1}m-3 0h6m-3 0V{high:.1}m-3 0h6");
                    self.path(&bar, &format!("stroke='{colour}'"));
                }
                let tip = format!("{}: {estimate} {}", self.name_of(point, 0), metric.unit);
                self.elements += &format!(
                    "<circle cx='{x:.1}' cy='{at:.1}' r='2.8' fill='{colour}'>\
                     <title>{}</title></circle>\n",
                    escaped(tip.trim_end())
                );
            }
            // A line between categories would suggest values between them.
            if numbers.is_some() && outline.contains('L') {
                self.path(&outline, &stroke(line));
            }
        }
    }

    /// Draws a panel's title and its grid lines.
    fn y_axis(&mut self, place: usize, metric: &Metric, frame: Frame) -> Scale {
        let estimates = self.points.iter().filter_map(|point| point.estimate(place));
        let mut means = Vec::new();
        let mut highest: f64 = 0.0;
        for estimate in estimates {
            means.push(estimate.mean);
            let interval = metric.interval(estimate);
            highest = highest.max(interval.map_or(estimate.mean, |[_, high]| high));
        }
        let means = range(&means);
        let is_log = metric.unit != "%" && needs_log(means);
        let ticks = ticks((means.0, highest), is_log);
        let scale = Scale {
            values: range(&ticks),
            pixels: (frame.y + PANEL_HEIGHT - BELOW, frame.y + ABOVE),
            is_log,
        };
        let title = match (metric.unit, is_log) {
            ("", false) => metric.label.to_owned(),
            ("", true) => format!("{} (log)", metric.label),
            (unit, false) => format!("{} ({unit})", metric.label),
            (unit, true) => format!("{} ({unit}, log)", metric.label),
        };
        let title_at = (frame.x, frame.y + ABOVE - 14.0);
        self.text(title_at, "font-weight='600'", &title);
        let left = frame.x + LEFT;
        let right = frame.x + frame.width - RIGHT;
        for tick in ticks {
            let at = scale.at(tick);
            let label = tick_label(tick);
            self.path(&format!("M{left} {at:.1}H{right}"), "stroke='#e2e5e9'");
            self.text((left - 6.0, at + 4.0), "text-anchor='end'", &label);
        }
        scale
    }

    /// Labels the first axis, and returns where each of its values is.
    fn x_axis(&mut self, numbers: Option<&[f64]>, frame: Frame) -> Vec<f64> {
        let left = frame.x + LEFT;
        let right = frame.x + frame.width - RIGHT;
        let centre = (left + right) / 2.0;
        let y = frame.y + PANEL_HEIGHT - BELOW;
        let Some(axis) = self.axes.first() else {
            return vec![centre];
        };
        let places = Vec::from_iter((0..axis.values.len()).map(|place| place as f64));
        let numbers = numbers.unwrap_or(&places);
        let scale = Scale {
            values: range(numbers),
            pixels: (left + MARGIN, right - MARGIN),
            is_log: needs_log(range(numbers)),
        };
        let xs = Vec::from_iter(numbers.iter().map(|&number| scale.at(number)));
        // Labels that would overlap go into a second row. Those of time can be left out.
        let mut free_from = vec![0.0; if axis.name == TIME { 1 } else { 2 }];
        for (x, value) in xs.iter().zip(&axis.values) {
            self.path(&format!("M{x:.1} {y}v4"), "stroke='#6b7280'");
            let half = value.chars().count() as f64 * LETTER / 2.0;
            if let Some(row) = free_from.iter().position(|free| x - half >= *free) {
                let y = y + 17.0 + 12.0 * row as f64;
                self.text((*x, y), "text-anchor='middle'", value);
                free_from[row] = x + half + 4.0;
            }
        }
        self.path(&format!("M{left} {y}H{right}"), "stroke='#6b7280'");
        let mut label = format!("{}{}", axis.name, meaning(&axis.name));
        if label.len() as f64 * LETTER > right - left + LEFT {
            label.clone_from(&axis.name);
            label += if axis.name == TIME { " (ms)" } else { "" };
        }
        label += if scale.is_log { " (log)" } else { "" };
        self.text((centre, y + 42.0), "text-anchor='middle'", &label);
        xs
    }
}

impl Results {
    /// The chart of the runs so far. `shown` are places in its metrics, and `base` is the part of
    /// the scenario that all runs share.
    pub fn svg(&self, title: &str, shown: &[usize], base: &str) -> String {
        let mut chart = Chart {
            axes: &self.shown_axes(),
            points: &self.points(),
            elements: String::new(),
        };
        chart.text((MARGIN, 28.0), "font-size='16' font-weight='600'", title);
        let mut y = chart.legend(28.0) + 8.0;
        let columns = if shown.len() == 4 {
            2
        } else {
            shown.len().clamp(1, 3)
        };
        let width = ((WIDTH - 2.0 * MARGIN) / columns as f64).floor();
        for row in shown.chunks(columns) {
            for (column, &place) in row.iter().enumerate() {
                let x = MARGIN + column as f64 * width;
                chart.panel(place, &self.metrics[place], Frame { x, y, width });
            }
            y += PANEL_HEIGHT;
        }
        let mut caption = vec![self.statistics()];
        let mut line = String::new();
        for pair in base.split_inclusive('&') {
            if line.len() + pair.len() > CAPTION_COLUMNS {
                caption.push(std::mem::take(&mut line));
            }
            line += pair;
        }
        for line in caption.iter().chain([&line]) {
            y += LINE_HEIGHT;
            chart.text((MARGIN, y), "font-size='11' fill='#57606a'", line);
        }
        let height = y + MARGIN;
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' \
             viewBox='0 0 {WIDTH} {height}' role='img' font-family='system-ui, sans-serif' \
             font-size='12' fill='#1f2328'>\n<title>{}</title>\n\
             <rect width='100%' height='100%' fill='#fff'/>\n{}</svg>\n",
            escaped(title),
            chart.elements
        )
    }
}
