//! Records the lab's puzzles, and checks that the recordings are still true.
//!
//! The server has no planted bugs, so it cannot run a puzzle. This test runs every choice of
//! faults in `crates/http/page/puzzles.json`, with the bug and without it. A recording is outdated
//! if the code that it shows has changed, or a client gets another reply. Other timing is allowed.
//!
//! `UPDATE_GOLDEN=1` records again, `PUZZLE=ID` selects one, and `--nocapture` prints the replies.

#![allow(clippy::unwrap_used, reason = "this is a test")]

mod excerpt;
mod history;
mod recording;

use std::path::{Path, PathBuf};
use std::{env, fs};

use mds_mutations::{Mutation, switch};
use mds_sim::batch::{cores, for_each_seed};
use mds_sim::mutations::named;
use mds_sim::play::{Play, play};
use serde::Deserialize;
use serde_json::{Value, json};

use history::History;

#[derive(Deserialize)]
struct Puzzle {
    id: String,
    bug: String,
    file: String,
    function: String,
    /// The parameters of the simulation, as in `GET /v1/simulate`.
    cluster: String,
    /// What happens in every run.
    script: Vec<Step>,
    faults: Vec<Step>,
    /// The faults that the explanation is about, by index.
    answer: Vec<usize>,
}

#[derive(Deserialize)]
struct Step {
    acts: Vec<String>,
}

/// One choice of faults, and its events with the bug and without it.
struct Choice {
    faults: Vec<usize>,
    wrong: Vec<Value>,
    correct: Vec<Value>,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

impl Puzzle {
    /// No fault, each single one, and each pair.
    fn choices(&self) -> Vec<Vec<usize>> {
        let all = 0..self.faults.len();
        let pairs = |last| (0..last).map(move |first| vec![first, last]);
        let singles = all.clone().map(|fault| vec![fault]);
        let choices = [vec![]].into_iter().chain(singles);
        choices.chain(all.flat_map(pairs)).collect()
    }

    fn run(&self, faults: &[usize], bug: Option<Mutation>) -> Vec<Value> {
        let steps = faults.iter().map(|fault| &self.faults[*fault]);
        let acts = steps.chain(&self.script).flat_map(|step| &step.acts);
        let acts: Vec<&str> = acts.map(String::as_str).collect();
        let address = format!("{}&layers=data&acts={}", self.cluster, acts.join(","));
        switch(bug);
        let events = play(&Play::parse(&address).unwrap());
        switch(None);
        events.iter().map(|event| json!(event)).collect()
    }

    fn run_all(&self) -> Vec<Choice> {
        let (bug, choices) = (named(&self.bug).unwrap(), self.choices());
        let run = |index: u64| {
            let faults = choices[index as usize].clone();
            Choice {
                wrong: self.run(&faults, Some(bug)),
                correct: self.run(&faults, None),
                faults,
            }
        };
        let mut all = Vec::new();
        for_each_seed(0..choices.len() as u64, cores(), run, |it| all.push(it));
        all
    }

    /// What makes it a bad puzzle, or its recording outdated.
    fn problems(&self) -> Vec<String> {
        let (choices, mut problems, mut outcomes) = (self.run_all(), Vec::new(), Vec::new());
        for choice in &choices {
            let faults = &choice.faults;
            let (wrong, correct) = (History::of(&choice.wrong), History::of(&choice.correct));
            let is_solution = !wrong.is_linearizable();
            let (id, mark) = (&self.id, if is_solution { "*" } else { " " });
            println!("{id} {mark} {faults:?}: {wrong} | {correct}");
            let has = |events: &[Value], kind| events.iter().any(|event| event["kind"] == kind);
            if !correct.is_linearizable() || has(&choice.correct, "broken") {
                problems.push(format!("the correct code fails with the faults {faults:?}"));
            }
            if !has(&choice.wrong, "end") || !has(&choice.correct, "end") {
                problems.push(format!("a run with the faults {faults:?} panics"));
            }
            if is_solution && faults.is_empty() {
                problems.push("it needs no fault".to_owned());
            }
            outcomes.push(json!({
                "faults": faults,
                "is_solution": is_solution,
                "wrong": wrong.to_string(),
                "correct": correct.to_string(),
            }));
        }
        let is_answer =
            |it: &Value| it["faults"] == json!(self.answer) && it["is_solution"] == true;
        if !outcomes.iter().any(is_answer) {
            problems.push("its answer does not solve it".to_owned());
        }

        let source = fs::read_to_string(root().join(&self.file)).unwrap();
        let code = json!(excerpt::of(&source, &self.function, &self.bug));
        let path = root().join(format!("crates/http/page/puzzles/{}.json", self.id));
        if env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(&path, recording::encode(&code, &outcomes, &choices)).unwrap();
        }
        let recorded = fs::read(&path).unwrap_or_default();
        let recorded: Value = serde_json::from_slice(&recorded).unwrap_or_default();
        for (part, now) in [("code", code), ("outcomes", json!(outcomes))] {
            if recorded[part] != now {
                let id = &self.id;
                problems.push(format!(
                    "`{part}` has changed. Check the puzzle's text, and run \
                     UPDATE_GOLDEN=1 PUZZLE={id} cargo test -p mds-exercise --test puzzles"
                ));
            }
        }
        problems
    }
}

#[test]
fn the_puzzles_have_solutions_and_true_recordings() {
    let text = fs::read(root().join("crates/http/page/puzzles.json")).unwrap();
    let mut puzzles: Vec<Puzzle> = serde_json::from_slice(&text).unwrap();
    assert!(puzzles.len() >= 8);
    if let Ok(only) = env::var("PUZZLE") {
        puzzles.retain(|puzzle| only.split(',').any(|id| id == puzzle.id));
        assert!(!puzzles.is_empty(), "there is no puzzle {only}");
    } else if env::var_os("UPDATE_GOLDEN").is_none() {
        // Each puzzle is a sweep of simulated runs, over all choices of its faults.
        puzzles.truncate(mds_types::sweep::short_or_full(2, puzzles.len()));
    }
    let mut found = String::new();
    for puzzle in &puzzles {
        for problem in puzzle.problems() {
            found += &format!("\n{}: {problem}", puzzle.id);
        }
    }
    assert!(found.is_empty(), "{found}\n");
}
