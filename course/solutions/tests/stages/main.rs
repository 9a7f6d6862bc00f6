//! Runs the stages through the command line, as a student would.

#![allow(clippy::unwrap_used, reason = "this is a test")]

mod mistakes;
mod program;
mod student;
mod study;
mod sweeps;

use program::Program;

/// The solution of each stage, from stage 1 on.
const SOLUTIONS: [&str; 11] = [
    "one-copy",
    "leader",
    "consistent-hashing",
    "quorums",
    "lww",
    "version-vectors",
    "merkle",
    "paxos",
    "gossip",
    "raft",
    "raft",
];

#[test]
fn each_solution_passes_its_stage() {
    let verdict = Program::solutions().run(&["check", "all"]);
    assert_eq!(verdict.code, 0, "{}", verdict.printed);
    assert!(verdict.printed.ends_with("All 11 stages are passed.\n"));
}

#[test]
fn each_solution_fails_the_next_stage_in_a_short_run() {
    let reasons = [
        "Not linearizable:",
        "Unbalanced:",
        "Unavailable:",
        "Unavailable:",
        "Lost write:",
        "Lost write:",
        "Unavailable:",
        "Outdated view:",
        "No stable leader:",
    ];
    for ((stage, system), reason) in (2..).zip(SOLUTIONS).zip(reasons) {
        let verdict = Program::solutions().check(stage, system, &[]);
        let printed = &verdict.printed;
        assert!(verdict.code == 1 && printed.contains(reason), "{printed}");
        assert!(printed.matches(" via node ").count() <= 8, "{printed}");
    }
}

#[test]
fn a_wrong_command_says_what_to_do() {
    for (words, advice) in [
        (&["check", "12"][..], "a stage from 1 to 11"),
        (&["check", "all", "--open"], "name one stage"),
        (&["check", "1", "--first-seed=4294967296"], "at most"),
        (&["check", "1", "--seeds=0"], "a number above 0"),
        (&["check", "1", "--system"], "needs a value"),
        (&["check", "1", "--opne"], "unexpected `--opne`"),
        (&["sweep", "--plot", "speed"], "there are: read_p50"),
        (&["sweep", "--force"], "no effect without --out"),
        (&["judge"], "use check or sweep"),
    ] {
        let verdict = Program::solutions().run(words);
        let printed = &verdict.printed;
        assert!(verdict.code == 2 && printed.contains(advice), "{printed}");
    }
}

#[test]
#[ignore = "it runs many seeds; CI runs it with the exercises"]
fn each_exercise_solution_passes_many_more_seeds() {
    // A run of stage 3 or 7 has hundreds of keys, and so takes long.
    let seeds = [
        "2000", "1000", "50", "500", "300", "300", "10", "1500", "12", "100", "60",
    ];
    for ((stage, system), seeds) in (1..).zip(SOLUTIONS).zip(seeds) {
        let verdict = Program::solutions().check(stage, system, &["--seeds", seeds]);
        assert_eq!(verdict.code, 0, "{}", verdict.printed);
    }
}
