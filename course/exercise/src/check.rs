//! Runs the tests of an exercise, the simplest first, until one fails.

use std::io::{self, Read as _};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::Result;
use crate::catalog::Exercise;
use crate::compile::Build;

/// A test that takes longer is taken for an endless loop.
const TEST_TIME_MAX: Duration = Duration::from_secs(60);

/// What is kept of a test's output.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// The last lines of a failure that are shown.
const SHOWN_LINES_MAX: usize = 70;

/// Proptest shrinks a failing input for at most three seconds, and saves no file.
const SETTINGS: [(&str, &str); 3] = [
    ("RUST_BACKTRACE", "0"),
    ("PROPTEST_MAX_SHRINK_TIME", "3000"),
    ("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1"),
];

/// Lines with these words are advice for the project's developers.
const NOISE: [&str; 2] = ["RUST_BACKTRACE", "UPDATE_GOLDEN"];

const INPUT: &str = "minimal failing input: ";

/// Returns whether all tests pass.
pub(crate) fn check(exercise: &Exercise, build: &Build) -> Result<bool> {
    let program = build.cargo(&["test", "--no-run", "--lib", "-p", exercise.package])?;
    let program = program.ok_or("cargo has built no tests")?;
    let listed = Command::new(&program).arg("--list").output()?.stdout;
    let tests = select(&String::from_utf8_lossy(&listed), exercise.tests)?;
    println!();
    for (passed, test) in tests.iter().enumerate() {
        let title = test.rsplit("::").next().unwrap_or(test).replace('_', " ");
        let Some(failure) = run(&program, test)? else {
            println!("ok      {title}");
            continue;
        };
        println!("FAILED  {title}\n\n{}", build.with_paths_of_copy(&failure));
        println!("\n{passed} of {} tests have passed.", tests.len());
        return Ok(false);
    }
    let (count, name) = (tests.len(), exercise.name);
    println!("\nAll {count} tests pass. Next: cargo exercise simulate {name}");
    Ok(true)
}

/// The listed tests that begin with one of the prefixes, in the order of those.
fn select(listed: &str, prefixes: &[&str]) -> Result<Vec<String>> {
    let mut selected = Vec::new();
    for prefix in prefixes {
        let tests = listed.lines().filter_map(|it| it.strip_suffix(": test"));
        let mut tests = tests.filter(|test| test.starts_with(prefix)).peekable();
        if tests.peek().is_none() {
            return Err(format!("the copy has no test `{prefix}`").into());
        }
        for test in tests.map(str::to_owned) {
            if !selected.contains(&test) {
                selected.push(test);
            }
        }
    }
    Ok(selected)
}

/// Runs one test, and returns why it has failed.
fn run(program: &Path, test: &str) -> Result<Option<String>> {
    let (mut reader, writer) = io::pipe()?;
    let mut child = Command::new(program)
        .args(["--exact", test])
        .envs(SETTINGS)
        .env_remove("UPDATE_GOLDEN")
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()?;
    let (sender, ended) = mpsc::channel();
    thread::spawn(move || {
        let mut output = Vec::new();
        let _ = (&mut reader)
            .take(OUTPUT_BYTES_MAX)
            .read_to_end(&mut output);
        let _ = io::copy(&mut reader, &mut io::sink());
        sender.send(output)
    });
    let Ok(output) = ended.recv_timeout(TEST_TIME_MAX) else {
        child.kill()?;
        child.wait()?;
        let why = format!("It has not ended within {TEST_TIME_MAX:?}. Is there an endless loop?");
        return Ok(Some(why));
    };
    let has_failed = !child.wait()?.success();
    Ok(has_failed.then(|| explanation(&String::from_utf8_lossy(&output))))
}

/// What a student needs of a failed test's output: the own prints, and the failed assertion.
fn explanation(output: &str) -> String {
    let output = output
        .split_once(" stdout ----\n")
        .map_or(output, |it| it.1);
    let output = output.split("\nfailures:\n").next().unwrap_or(output);
    // Proptest fails many times while it shrinks the input. Its last message has the result.
    let output = match output.rfind("Test failed: ") {
        Some(at) => with_input_in_one_line(&output[at..]),
        None => output.to_owned(),
    };
    let is_useful = |line: &&str| !NOISE.iter().any(|word| line.contains(word));
    let lines: Vec<String> = output.trim().lines().filter(is_useful).map(plain).collect();
    let first = lines.len().saturating_sub(SHOWN_LINES_MAX);
    lines[first..].join("\n")
}

/// Proptest prints each number of the failing input in a line of its own.
fn with_input_in_one_line(message: &str) -> String {
    let message = message.split("\n\tsuccesses: ").next().unwrap_or(message);
    let Some((why, input)) = message.split_once(INPUT) else {
        return message.to_owned();
    };
    let words: Vec<&str> = input.split_whitespace().collect();
    let tighten = |input: String, (loose, tight)| input.replace(loose, tight);
    let brackets = [
        ("( ", "("),
        ("[ ", "["),
        (", )", ")"),
        (", ]", "]"),
        (", }", " }"),
    ];
    format!(
        "{why}{INPUT}{}",
        brackets.into_iter().fold(words.join(" "), tighten)
    )
}

/// A line of a panic's message in plainer words. The tests put the expected value on the right.
fn plain(line: &str) -> String {
    if let Some((_, place)) = line.split_once(" panicked at ") {
        format!("at {place}")
    } else if let Some(value) = line.strip_prefix("  left:") {
        format!("     got:{value}")
    } else if let Some(value) = line.strip_prefix(" right:") {
        format!("expected:{value}")
    } else {
        line.replace("assertion `left == right` failed: ", "")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_run_once_in_the_order_of_the_prefixes() {
        let listed = "a::hard: test\na::simple: test\nb::other: test\n\n3 tests";
        let selected = select(listed, &["a::simple", "a::"]).unwrap();
        assert_eq!(selected, ["a::simple", "a::hard"]);
        assert!(select(listed, &["a::renamed"]).is_err());
    }

    #[test]
    fn a_failure_is_shown_without_the_harness() {
        let output = |inner: &str| {
            format!(
                "running 1 test\nfailures:\n\n---- t stdout ----\n{inner}\n\nfailures:\n    t\n"
            )
        };
        let plain = "mine\nthread 't' panicked at a.rs:1:2:\n right: 1\nnote: set RUST_BACKTRACE=1";
        assert_eq!(
            explanation(&output(plain)),
            "mine\nat a.rs:1:2:\nexpected: 1"
        );
        let shrunk =
            "first try\nTest failed: why.\nminimal failing input: (\n  1,\n)\n\tsuccesses: 0";
        let expected = "Test failed: why.\nminimal failing input: (1)";
        assert_eq!(explanation(&output(shrunk)), expected);
    }
}
