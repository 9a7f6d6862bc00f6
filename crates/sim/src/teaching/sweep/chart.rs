//! Draws a sweep as SVG: a panel for each metric, the first axis along x, and a line for each
//! combination of the other axes. It needs no style sheet, script or font file.

use super::{METRICS, Point, Sweep};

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

impl Scale {
    fn at(&self, value: f64) -> f64 {
        let (low, high) = self.values;
        let share = match self.is_log {
            _ if low == high => 0.5,
            true => (value.max(low) / low).ln() / (high / low).ln(),
            false => (value - low) / (high - low),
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
        "rtt" => ": ms between regions",
        _ => "",
    }
}

#[derive(Default)]
struct Svg(String);

impl Svg {
    fn text(&mut self, (x, y): (f64, f64), attributes: &str, text: &str) {
        let text = escaped(text);
        self.0 += &format!("<text x='{x:.1}' y='{y:.1}' {attributes}>{text}</text>\n");
    }

    fn path(&mut self, path: &str, attributes: &str) {
        self.0 += &format!("<path d='{path}' fill='none' {attributes}/>\n");
    }

    /// Draws one metric into the rectangle with this top left corner and this width.
    fn panel(&mut self, sweep: &Sweep, points: &[Point], metric: usize, frame: (f64, f64, f64)) {
        let (left, right) = (frame.0 + LEFT, frame.0 + frame.2 - RIGHT);
        let (top, bottom) = (frame.1 + ABOVE, frame.1 + PANEL_HEIGHT - BELOW);
        let about = &METRICS[metric];
        let estimates = || points.iter().filter_map(|point| point.estimates[metric]);
        let means = range(&Vec::from_iter(estimates().map(|it| it.mean)));
        let highs = estimates().map(|it| it.interval.map_or(it.mean, |interval| interval.1));
        let is_log = about.unit != "%" && needs_log(means);
        let ticks = ticks((means.0, highs.fold(0.0, f64::max)), is_log);
        let y = Scale {
            values: range(&ticks),
            pixels: (bottom, top),
            is_log,
        };
        let log = if is_log { ", log" } else { "" };
        let title = format!("{} ({}{log})", about.label, about.unit);
        self.text((frame.0, top - 14.0), "font-weight='600'", &title);
        for tick in ticks {
            let at = y.at(tick);
            self.path(&format!("M{left} {at:.1}H{right}"), "stroke='#e2e5e9'");
            self.text(
                (left - 6.0, at + 4.0),
                "text-anchor='end'",
                &tick_label(tick),
            );
        }
        let (xs, is_numeric) = self.x_axis(sweep, (left, right), bottom);
        let lines = points.len() / xs.len();
        for (line, points) in points.chunks(xs.len()).enumerate() {
            let dodge = (line as f64 - (lines - 1) as f64 / 2.0) * DODGE;
            let (colour, mut corners) = (COLOURS[line % COLOURS.len()], Vec::new());
            for (point, x) in points.iter().zip(&xs) {
                let Some(estimate) = point.estimates[metric] else {
                    continue;
                };
                let (x, at) = (x + dodge, y.at(estimate.mean));
                corners.push(format!("{x:.1} {at:.1}"));
                if let Some((low, high)) = estimate.interval {
                    let (low, high) = (y.at(low), y.at(high));
                    let bar = format!("M{x:.1} {low:.1}m-3 0h6m-3 0V{high:.1}m-3 0h6");
                    self.path(&bar, &format!("stroke='{colour}'"));
                }
                let name = escaped(&name_of(sweep, point, 0));
                self.0 += &format!(
                    "<circle cx='{x:.1}' cy='{at:.1}' r='2.8' fill='{colour}'>\
                     <title>{name}: {estimate} {}</title></circle>\n",
                    about.unit
                );
            }
            if is_numeric && corners.len() > 1 {
                self.path(&format!("M{}", corners.join("L")), &stroke(line));
            }
        }
    }

    /// Returns where each value is, and whether they are ascending numbers, which a line can join.
    fn x_axis(&mut self, sweep: &Sweep, (left, right): (f64, f64), y: f64) -> (Vec<f64>, bool) {
        let Some(axis) = sweep.axes.first() else {
            return (vec![(left + right) / 2.0], false);
        };
        let mut numbers = Vec::from_iter(axis.values.iter().filter_map(|it| it.parse().ok()));
        let is_numeric = numbers.len() == axis.values.len() && numbers.is_sorted();
        if !is_numeric {
            numbers = (0..axis.values.len()).map(|place| place as f64).collect();
        }
        let scale = Scale {
            values: range(&numbers),
            pixels: (left + MARGIN, right - MARGIN),
            is_log: needs_log(range(&numbers)),
        };
        let xs = Vec::from_iter(numbers.iter().map(|&number| scale.at(number)));
        // Labels that would overlap go into a second row.
        let mut free_from = [0.0; 2];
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
        }
        label += if scale.is_log { " (log)" } else { "" };
        self.text(
            ((left + right) / 2.0, y + 42.0),
            "text-anchor='middle'",
            &label,
        );
        (xs, is_numeric)
    }
}

fn stroke(line: usize) -> String {
    let colour = COLOURS[line % COLOURS.len()];
    let dashes = DASHES[(line + line / COLOURS.len()) % DASHES.len()];
    format!("stroke='{colour}' stroke-width='1.6' stroke-dasharray='{dashes}'")
}

/// The values of a point's axes, from this axis on.
fn name_of(sweep: &Sweep, point: &Point, first: usize) -> String {
    let pairs = sweep.axes.iter().zip(&point.values).skip(first);
    Vec::from_iter(pairs.map(|(axis, value)| format!("{} = {value}", axis.name))).join(", ")
}

impl Sweep {
    /// The chart of the results so far. `metrics` are places in [`METRICS`].
    pub fn svg(&self, title: &str, metrics: &[usize]) -> String {
        let (mut svg, points) = (Svg::default(), self.summary());
        let (mut x, mut y) = (WIDTH, 28.0);
        svg.text((MARGIN, y), "font-size='16' font-weight='600'", title);
        if let [first, _, ..] = &self.axes[..] {
            for (line, point) in points.iter().step_by(first.values.len()).enumerate() {
                let name = name_of(self, point, 1);
                let width = 44.0 + name.len() as f64 * LETTER;
                if x + width > WIDTH {
                    (x, y) = (MARGIN, y + LINE_HEIGHT + 4.0);
                }
                svg.path(&format!("M{x} {}h24", y - 4.0), &stroke(line));
                svg.text((x + 30.0, y), "", &name);
                x += width;
            }
        }
        y += 8.0;
        let columns = if metrics.len() == 4 {
            2
        } else {
            metrics.len().clamp(1, 3)
        };
        let width = ((WIDTH - 2.0 * MARGIN) / columns as f64).floor();
        for row in metrics.chunks(columns) {
            for (column, &metric) in row.iter().enumerate() {
                svg.panel(
                    self,
                    &points,
                    metric,
                    (MARGIN + column as f64 * width, y, width),
                );
            }
            y += PANEL_HEIGHT;
        }
        let (runs, seeds) = (self.runs(), self.runs() / self.points);
        let mut caption = vec![match (self.unfinished().len(), seeds) {
            (0, 1) => "One seed, so there are no confidence intervals.".to_owned(),
            (0, _) => format!("Means of {seeds} seeds, with 95 % confidence intervals."),
            (left, _) => format!("Incomplete: {left} of {runs} runs are missing."),
        }];
        let mut line = String::new();
        for pair in self.base.split_inclusive('&') {
            if line.len() + pair.len() > CAPTION_COLUMNS {
                caption.push(std::mem::take(&mut line));
            }
            line += pair;
        }
        for line in caption.iter().chain([&line]) {
            y += LINE_HEIGHT;
            svg.text((MARGIN, y), "font-size='11' fill='#57606a'", line);
        }
        let (height, title) = (y + MARGIN, escaped(title));
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' \
             viewBox='0 0 {WIDTH} {height}' role='img' font-family='system-ui, sans-serif' \
             font-size='12' fill='#1f2328'>\n<title>{title}</title>\n\
             <rect width='100%' height='100%' fill='#fff'/>\n{}</svg>\n",
            svg.0
        )
    }
}
