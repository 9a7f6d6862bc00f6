//! Does the exercises as a student would, through the commands.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use mds_exercise::source::{NOT_WRITTEN, expand_planted};

/// Runs the tool with the copies in `dir`. Returns its exit code and all that it has printed.
fn exercise(dir: &Path, arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mds-exercise"));
    let output = command.args(arguments).arg("--dir").arg(dir).output();
    let output = output.unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), printed)
}

/// Starts an exercise, and returns the files that its task names, relative to the copy.
fn start(dir: &Path, name: &str) -> BTreeSet<String> {
    let (code, task) = exercise(dir, &["start", name]);
    assert_eq!(code, 0, "{task}");
    let copy = format!("{}/", dir.join(name).display());
    let file = |line: &str| Some(line.split_once(&copy)?.1.split_once(':')?.0.to_owned());
    task.lines().filter_map(file).collect()
}

/// Puts the project's own code into a copy, with one of its planted bugs or none.
fn solve(copy: &Path, files: &BTreeSet<String>, bug: Option<&str>) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for file in files {
        let source = fs::read_to_string(root.join(file)).unwrap();
        fs::write(copy.join(file), expand_planted(&source, bug).unwrap()).unwrap();
    }
}

#[test]
fn a_second_start_keeps_the_students_work() {
    let dir = tempfile::tempdir().unwrap();
    let files = start(dir.path(), "merkle");
    let file = dir.path().join("merkle").join(files.first().unwrap());
    fs::write(&file, "// my work").unwrap();
    let (code, printed) = exercise(dir.path(), &["start", "merkle"]);
    assert!(code == 0 && printed.contains("exists already"), "{printed}");
    assert_eq!(fs::read_to_string(file).unwrap(), "// my work");
    let (_, listed) = exercise(dir.path(), &["list"]);
    assert_eq!(listed.matches("(started)").count(), 1, "{listed}");
}

#[test]
fn a_second_copy_keeps_the_researchers_work() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(exercise(dir.path(), &["copy", "mine"]).0, 0);
    let file = dir.path().join("mine/crates/types/src/lib.rs");
    fs::write(&file, "// my work").unwrap();
    let (code, printed) = exercise(dir.path(), &["copy", "mine"]);
    assert!(code == 0 && printed.contains("exists already"), "{printed}");
    assert_eq!(fs::read_to_string(file).unwrap(), "// my work");
}

#[test]
fn a_wrong_command_says_what_to_do() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, advice) in [
        (["check", "clock"], "run `cargo exercise start clock`"),
        (["start", "raft"], "possible values: clock, merge"),
        (["sweep", "code=mine"], "run `cargo exercise copy mine`"),
        (["copy", "original"], "is taken"),
        (["copy", "../mine"], "a name has only letters"),
    ] {
        let (code, printed) = exercise(dir.path(), &arguments);
        assert!(code == 2 && printed.contains(advice), "{printed}");
    }
}

#[test]
#[ignore = "it compiles each exercise twice; CI runs it as a step of its own"]
fn each_exercise_fails_while_blank_and_passes_when_solved() {
    let dir = tempfile::tempdir().unwrap();
    let (_, listed) = exercise(dir.path(), &["list"]);
    let lines = listed.lines().take_while(|line| !line.is_empty());
    let names: Vec<&str> = lines.filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(names.len(), 8, "{listed}");
    for name in names {
        let files = start(dir.path(), name);
        let (code, printed) = exercise(dir.path(), &["check", name]);
        assert!(code == 1 && printed.contains(NOT_WRITTEN), "{printed}");
        solve(&dir.path().join(name), &files, None);
        let (code, printed) = exercise(dir.path(), &["check", name]);
        assert_eq!(code, 0, "{printed}");
    }
}

#[test]
#[ignore = "it builds a simulator, which takes minutes; the nightly job slow-tests runs it"]
fn the_simulator_records_a_seed_that_fails_with_the_students_bug() {
    let dir = tempfile::tempdir().unwrap();
    let simulate = |seeds| {
        exercise(
            dir.path(),
            &["simulate", "write-quorum", seeds, "--no-open"],
        )
    };
    let (files, copy) = (
        start(dir.path(), "write-quorum"),
        dir.path().join("write-quorum"),
    );
    assert!(
        simulate("--seeds=2")
            .1
            .contains("a function is still blank")
    );
    solve(&copy, &files, None);
    let (code, printed) = simulate("--seeds=2");
    assert_eq!(code, 0, "{printed}");
    solve(&copy, &files, Some("WriteQuorumShort"));
    // It stops at the first seed that fails.
    let (code, printed) = simulate("--seeds=1000");
    assert_eq!(code, 1, "{printed}");
    let recording = printed.lines().find_map(|it| it.split_once("for the lab:"));
    let events = fs::read_to_string(recording.unwrap().1.trim()).unwrap();
    assert!(events.contains(r#""kind":"broken""#) && events.contains(r#""kind":"request""#));
}
