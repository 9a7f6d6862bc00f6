//! The charts and tables of `docs/learn/comparing-designs.md` come from the commands beside them.
//!
//! With `UPDATE_GOLDEN=1`, the first test records them again.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use mds_sweep::Results;
use mds_sweep::metrics::{self, OF_STAGES};

use crate::program::Verdict;

const TEXT: &str = include_str!("../../../../docs/learn/comparing-designs.md");
const PROGRAM: &str = "cargo run -p mds-solutions --";

/// The arguments of a command that draws a chart.
struct Chart(&'static str);

impl Chart {
    fn all() -> impl Iterator<Item = Chart> {
        let commands = code_blocks("sh").filter_map(|block| block.strip_prefix(PROGRAM));
        commands.map(|arguments| Chart(arguments.trim_end()))
    }

    /// The word after another. It may be in single quotes.
    fn after(&self, word: &str) -> &'static str {
        let (_, rest) = self.0.split_once(&format!(" {word} ")).unwrap();
        match rest.strip_prefix('\'') {
            Some(quoted) => quoted.split('\'').next().unwrap(),
            None => rest.split(' ').next().unwrap(),
        }
    }

    fn shown(&self) -> Vec<usize> {
        let place = |name| metrics::place(OF_STAGES, name).unwrap();
        self.after("--plot").split(',').map(place).collect()
    }

    fn read(&self, directory: &Path, extension: &str) -> String {
        let file = format!("{}.{extension}", self.after("--out"));
        fs::read_to_string(directory.join(file)).unwrap()
    }

    fn results(&self, directory: &Path) -> Results {
        Results::from_csv(&self.read(directory, "csv"), OF_STAGES).unwrap()
    }

    fn record(&self, directory: &Path, options: &str) {
        let mut shell = Command::new("sh");
        shell.current_dir(directory);
        shell.args(["-c", &format!("\"$0\" {} --force {options}", self.0)]);
        let verdict = Verdict::of(shell.arg(env!("CARGO_BIN_EXE_mds-solutions")));
        assert_eq!(verdict.code, 0, "{}", verdict.printed);
    }
}

fn study() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/learn/study")
}

#[test]
fn the_study_shows_its_recorded_runs() {
    let mut tables = String::new();
    for chart in Chart::all() {
        if env::var_os("UPDATE_GOLDEN").is_some() {
            chart.record(&study(), "");
        }
        let results = chart.results(&study());
        let title = chart.after("--title");
        let drawn = results.svg(title, &chart.shown(), chart.after("sweep"));
        assert!(drawn == chart.read(&study(), "svg"), "`{title}` differs");
        tables += &results.table(&chart.shown());
    }
    let files = fs::read_dir(study()).unwrap().count();
    assert_eq!(2 * Chart::all().count(), files);
    for line in code_blocks("text").flat_map(str::lines) {
        assert!(tables.contains(line), "`{line}` is not in:\n{tables}");
    }
}

#[test]
fn one_seed_of_each_chart_is_still_near_its_recording() {
    if !mds_types::sweep::is_full() {
        return;
    }
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR")).join("study");
    fs::create_dir_all(&scratch).unwrap();
    for chart in Chart::all() {
        chart.record(&scratch, "--seeds 1");
        let recorded = chart.results(&study());
        let drift = recorded.drift(&chart.results(&scratch), &chart.shown());
        let advice = "is out of date: run with UPDATE_GOLDEN=1, and check the text";
        let name = chart.after("--out");
        assert!(drift.is_empty(), "{name} {advice}\n{}", drift.join("\n"));
    }
}

fn code_blocks(language: &str) -> impl Iterator<Item = &'static str> {
    let blocks = TEXT.split("```").skip(1).step_by(2);
    blocks.filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}
