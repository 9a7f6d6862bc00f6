//! Sweeps of `mydatastore simulate`, and the charts of the course.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use mds_sweep::Results;
use mds_sweep::metrics::{self, OF_CODE};
use serde_json::Value;

const PROGRAM: &str = env!("CARGO_BIN_EXE_mydatastore");
const PATIENCE: Duration = Duration::from_secs(120);

fn sweep(dir: &Path, more: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(["simulate", "ops=40&link=exp(1)&disk=exp(5)"]);
    command.args("--vary w=1,3 --seeds 4".split(' ').chain(more.split(' ')));
    command.current_dir(dir);
    command
}

fn points(output: &Output) -> Vec<Value> {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    let document: Value = serde_json::from_slice(&output.stdout).unwrap();
    document["points"].as_array().unwrap().clone()
}

fn mean(point: &Value, metric: &str) -> f64 {
    point["metrics"][metric]["mean"].as_f64().unwrap()
}

#[test]
fn an_interrupted_sweep_keeps_its_runs_and_resumes() {
    let temp = tempfile::tempdir().unwrap();
    let read = |name: &str| fs::read_to_string(temp.path().join(name)).unwrap_or_default();
    let run = |more| sweep(temp.path(), more).output().unwrap();
    let whole = points(&run("--out whole --json --jobs 3"));
    assert!(mean(&whole[1], "write_p50") > 2.0 * mean(&whole[0], "write_p50"));
    assert_eq!(read("whole.csv").lines().count(), 9);

    let mut child = sweep(temp.path(), "--out cut --jobs 1").spawn().unwrap();
    let began = Instant::now();
    // The header and two runs: the chart of the first is drawn by then.
    while read("cut.csv").lines().count() < 3 {
        assert!(began.elapsed() < PATIENCE, "no run has finished");
        std::thread::sleep(Duration::from_millis(5));
    }
    child.kill().unwrap();
    assert!(!child.wait().unwrap().success());
    assert!((3..9).contains(&read("cut.csv").lines().count()));
    assert!(read("cut.svg").contains("runs are missing"));

    let before = read("cut.csv");
    assert_eq!(run("--out cut").status.code(), Some(2));
    assert_eq!(run("--out cut --resume --vary r=1").status.code(), Some(2));
    assert_eq!(read("cut.csv"), before);
    assert_eq!(points(&run("--out cut --resume --json")), whole);
    assert_eq!(read("cut.csv"), read("whole.csv"));
    assert_eq!(read("cut.svg"), read("whole.svg"));
}

#[test]
fn acts_that_were_meant_as_one_list_are_not_measured_apart() {
    let temp = tempfile::tempdir().unwrap();
    let mut command = sweep(temp.path(), "--vary acts=10.kill.3,20.start.3");
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2));
    assert!(said.contains("parentheses") && said.contains("runs already"));
}

#[test]
fn a_sweep_that_would_chart_only_noise_or_nothing_is_refused() {
    for (arguments, why) in [
        ("ops=5&reads=1 --vary w=1,2", "`w` has no effect"),
        ("ops=5 --seeds 1 --plot repair", "no run has measured"),
    ] {
        let mut command = Command::new(PROGRAM);
        command.arg("simulate").args(arguments.split(' '));
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(why), "{said}");
    }
}

fn course() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/learn")
}

fn recorded(file: &str) -> String {
    fs::read_to_string(course().join("charts").join(file)).unwrap()
}

/// The name of each chart in `research.md`, and the script that records it.
fn charts() -> Vec<(String, String)> {
    let page = fs::read_to_string(course().join("research.md")).unwrap();
    let blocks = page.split("```sh\n").skip(1);
    let scripts = blocks.filter_map(|block| block.split("\n```").next());
    let scripts = scripts.filter(|script| script.contains("mds simulate"));
    let named = |script: &str| Some((word_after(script, "--out")?.to_owned(), script.to_owned()));
    scripts.filter_map(named).collect()
}

fn word_after<'a>(script: &'a str, option: &str) -> Option<&'a str> {
    script.split_once(option)?.1.split_whitespace().next()
}

/// Runs a script of the page with further options.
fn run_script(dir: &Path, script: &str, options: &str) -> Vec<Value> {
    let script = format!("mds() {{ \"$0\" \"$@\" {options} --json; }}\n{script}");
    let mut shell = Command::new("bash");
    shell.args(["-c", &script, PROGRAM]).current_dir(dir);
    points(&shell.output().unwrap())
}

/// With `--resume` and the recorded runs, a documented command has only its chart to draw.
#[test]
fn the_charts_of_the_course_come_from_their_commands() {
    let temp = tempfile::tempdir().unwrap();
    for (name, script) in charts() {
        let files = ["csv", "svg"].map(|extension| format!("{name}.{extension}"));
        fs::write(temp.path().join(&files[0]), recorded(&files[0])).unwrap();
        let points = run_script(temp.path(), &script, "--resume");
        for file in &files {
            let made = fs::read_to_string(temp.path().join(file)).unwrap();
            assert!(made == recorded(file), "{file} is out of date");
        }
        if name == "staleness" {
            let (code, model) = points.split_at(points.len() / 2);
            for (code, model) in code.iter().zip(model) {
                assert!((mean(code, "fresh") - mean(model, "fresh")).abs() < 2.0);
            }
        }
    }
    let files = fs::read_dir(course().join("charts")).unwrap().count();
    assert_eq!(2 * charts().len(), files);
}

#[test]
fn one_seed_of_each_chart_is_still_near_its_recording() {
    if !mds_types::sweep::is_full() {
        return;
    }
    let temp = tempfile::tempdir().unwrap();
    let mut found = String::new();
    for (name, mut script) in charts() {
        if let Some(count) = word_after(&script, "--seeds") {
            script = script.replace(&format!("--seeds {count}"), "");
        }
        run_script(temp.path(), &script, "--seeds 1 --jobs 1");
        let file = format!("{name}.csv");
        let rerun = fs::read_to_string(temp.path().join(&file)).unwrap();
        let [old, new] = [recorded(&file), rerun].map(|csv| Results::from_csv(&csv, OF_CODE));
        let plotted = word_after(&script, "--plot").unwrap().split(',');
        let shown = Vec::from_iter(plotted.map(|name| metrics::place(OF_CODE, name).unwrap()));
        for drift in old.unwrap().drift(&new.unwrap(), &shown) {
            found += &format!("\n{name}: {drift}");
        }
    }
    let advice = "Record these charts again as docs/learn/research.md says, and check its text";
    assert!(found.is_empty(), "{advice}:{found}\n");
}
