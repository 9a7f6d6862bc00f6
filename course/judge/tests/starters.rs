//! Uses the judge and each starter as a student would. These tests need Python, Node.js and Go:
//! `cargo test -p mds-judge --test starters -- --ignored`.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value as Json;

const JUDGE: &str = env!("CARGO_BIN_EXE_mydatastore-judge");
const PYTHON: &str = if cfg!(windows) { "python" } else { "python3" };

/// A busy machine must not look like an endless loop.
const PATIENCE: &str = "--timeout=300";

struct Student {
    directory: PathBuf,
    source: &'static str,
    command: Vec<String>,
}

impl Student {
    fn new(language: &str, test: &str) -> Student {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR"))
            .join("starters")
            .join(test);
        if directory.exists() {
            fs::remove_dir_all(&directory).unwrap();
        }
        let create = || {
            let output = Command::new(JUDGE)
                .args(["new", language])
                .arg(&directory)
                .output();
            output.unwrap().status.code()
        };
        assert_eq!(create(), Some(0));
        assert_eq!(create(), Some(2), "a student's work was overwritten");
        let binary = directory.join("database");
        let (source, command) = match language {
            "python" => ("database.py", vec![PYTHON, "database.py"]),
            "javascript" => ("database.js", vec!["node", "run.js", "database.js"]),
            _ => ("database.go", vec![binary.to_str().unwrap()]),
        };
        let command = command.into_iter().map(str::to_owned).collect();
        Student {
            directory,
            source,
            command,
        }
    }

    /// Adds code behind a text that occurs once.
    fn insert(&self, behind: &str, code: &str) {
        let file = self.directory.join(self.source);
        let text = fs::read_to_string(&file).unwrap();
        assert_eq!(text.matches(behind).count(), 1, "{behind}");
        fs::write(file, text.replace(behind, &format!("{behind}{code}"))).unwrap();
    }

    fn judge(&self, words: &[&str]) -> Command {
        if self.source.ends_with(".go") {
            let mut go = Command::new("go");
            go.args(["build", "-buildvcs=false"])
                .env("CGO_ENABLED", "0");
            assert!(go.current_dir(&self.directory).status().unwrap().success());
        }
        let mut judge = Command::new(JUDGE);
        judge.current_dir(&self.directory);
        judge.arg("check").args(words).arg("--").args(&self.command);
        judge
    }

    fn expect(&self, words: &[&str], code: i32, part: &str) -> String {
        let output = self.judge(words).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(code) && printed.contains(part),
            "{printed}{errors}"
        );
        printed
    }

    /// The starter fails as the manual shows, and passes with the solution. Then `probe`, added
    /// to the solution's last part, notes a hash and a random number and throws.
    fn solve_stage_1(&self, solution: &[(&str, &str)], probe: &str) {
        let printed = self.expect(&["1", PATIENCE], 1, "Not linearizable");
        let manual = fs::read_to_string(self.directory.join("build-your-own.md")).unwrap();
        assert!(manual.replace('\r', "").contains(&printed), "{printed}");
        for (behind, code) in solution {
            self.insert(behind, code);
        }
        self.expect(&["1", PATIENCE], 0, "Stage 1 is passed.");

        self.insert(solution.last().unwrap().1, probe);
        let text = fs::read_to_string(self.directory.join(self.source)).unwrap();
        let line = text.lines().position(|line| line.contains(probe)).unwrap() + 1;
        let place = format!("(at {}:{line})", self.source);
        let printed = self.expect(&["1", "--trace", PATIENCE], 1, &place);
        assert!(printed.contains("notes: 3663422642 605\n"), "{printed}");
    }
}

#[test]
#[ignore = "it needs Python"]
fn stage_1_in_python() {
    Student::new("python", "python").solve_stage_1(
        &[
            ("Request, serve", "; print('outside of a node')"),
            ("str] = {}", " | {put['key']: put['value'] for put in log}"),
            ("= request[\"value\"]", "; ctx.append(request); ctx.sync()"),
        ],
        "; print(ctx.hash('é1'), ctx.random(1000)); 1 / 0",
    );
}

#[test]
#[ignore = "it needs Node.js"]
fn stage_1_in_javascript() {
    Student::new("javascript", "javascript").solve_stage_1(
        &[
            ("new Map(", "log.map((put) => [put.key, put.value])"),
            ("request.value)", "; ctx.append(request); ctx.sync()"),
        ],
        "; console.log(ctx.hash('é1'), ctx.random(1000)); ctx.append(new Set())",
    );
}

#[test]
#[ignore = "it needs Go"]
fn stage_1_in_go() {
    Student::new("go", "go").solve_stage_1(
        &[
            ("type Record struct{", "Request"),
            (
                "Value{}}",
                "; for _, put := range log { db.values[put.Key] = put.Value }",
            ),
            (
                "= request.Value",
                "; ctx.Append(Record{request}); ctx.Sync()",
            ),
        ],
        "; ctx.Note(\"%d %d\", ctx.Hash(\"é1\"), ctx.Random(1000)); panic(1)",
    );
}

#[test]
#[ignore = "it needs Python"]
fn a_hang_fails() {
    let student = Student::new("python", "hang");
    student.insert("= request[\"value\"]", "; __import__('time').sleep(600)");
    student.expect(&["1", "--timeout=1"], 1, "has not returned");
}

#[test]
#[ignore = "it needs Python"]
fn a_teacher_gets_a_verdict_for_each_stage_of_a_program_that_crashes() {
    let student = Student::new("python", "crash");
    student.insert("str] = {}", "; exit(3)");
    let words = ["all", "--json", "--first-seed=700", PATIENCE];
    let printed = student.expect(&words, 1, "without an answer");
    assert_eq!(printed.lines().count(), 11);
    for (stage, line) in (1..).zip(printed.lines()) {
        let verdict: Json = serde_json::from_str(line).unwrap();
        assert_eq!(verdict["stage"], stage);
        assert_eq!(verdict["passed"], false);
        assert_eq!(verdict["failure"]["seed"], 700);
    }
}

#[test]
#[ignore = "it needs Python"]
fn a_reader_may_close_the_output() {
    let mut judge = Student::new("python", "head").judge(&["1", "--trace", PATIENCE]);
    let mut child = judge.stdout(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    assert_eq!(child.wait().unwrap().code(), Some(1));
}
