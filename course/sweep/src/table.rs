//! Results as a table for the terminal.

use crate::results::{Point, Results};

impl Results {
    /// For each point, its values and the means of the metrics with these places.
    pub fn cells(&self, shown: &[usize]) -> Vec<Vec<String>> {
        let line = |point: Point| {
            let cell = |&place: &usize| match point.estimate(place) {
                Some(estimate) => estimate.to_string(),
                None => "-".to_owned(),
            };
            let values = point.values.iter().cloned();
            values.chain(shown.iter().map(cell)).collect()
        };
        self.points().into_iter().map(line).collect()
    }

    /// [`Results::cells`] in aligned columns, below their names.
    pub fn table(&self, shown: &[usize]) -> String {
        let axes = self.shown_axes().into_iter().map(|axis| axis.name);
        let names = shown.iter().map(|&place| self.metrics[place].name);
        let mut lines: Vec<Vec<String>> = vec![axes.chain(names.map(str::to_owned)).collect()];
        lines.extend(self.cells(shown));
        let mut widths = vec![0; lines[0].len()];
        for line in &lines {
            for (width, cell) in widths.iter_mut().zip(line) {
                *width = cell.chars().count().max(*width);
            }
        }
        let align = |line: &Vec<String>| {
            let pad = |(cell, width): (&String, &usize)| format!("{cell:>width$}");
            let cells: Vec<String> = line.iter().zip(&widths).map(pad).collect();
            cells.join("  ") + "\n"
        };
        lines.iter().map(align).collect()
    }
}
