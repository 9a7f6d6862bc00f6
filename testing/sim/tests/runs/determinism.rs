//! A seed is a run: three whole nodes, with crashes and partitions, come out the same to the last
//! byte in another process, and keep their promises.

use std::process::Command;
use std::sync::LazyLock;

use mds_sim::{Report, Settings, run};

/// The seeds of the ordinary test run. Longer batches are for the binary.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=16;

/// Their runs in this process. While one test waits for them, the other has them run elsewhere.
static REPORTS: LazyLock<Vec<Report>> =
    LazyLock::new(|| SEEDS.map(|seed| run(seed, &Settings::default())).collect());

/// Runs a seed in a process of its own; says what it printed, and whether all invariants held.
fn trace(seed: u64) -> (String, bool) {
    let output = Command::new(env!("CARGO_BIN_EXE_mds-sim"))
        .args(["trace", &seed.to_string()])
        .output()
        .expect("the simulator's binary runs");
    let text = String::from_utf8(output.stdout).expect("the simulator prints text");
    (text, output.status.success())
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn each_seed_is_the_same_run_in_every_process_and_passes() {
    let traces: Vec<_> = SEEDS.map(trace).collect();
    for (report, (text, is_good)) in REPORTS.iter().zip(&traces) {
        let seed = report.seed;
        assert!(is_good, "seed {seed}: {text}");
        assert_eq!(report.violations, [], "seed {seed}");
        let here = format!("{:016x}\n", report.trace_hash);
        assert_eq!(*text, here, "seed {seed} was two different runs");
    }
    let mut hashes: Vec<&String> = traces.iter().map(|(text, _)| text).collect();
    hashes.sort();
    hashes.dedup();
    assert_eq!(
        hashes.len(),
        SEEDS.count(),
        "different seeds are different runs"
    );
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn the_seeds_together_reach_what_they_are_there_for() {
    let reports = &*REPORTS;
    for name in [
        "power lost",
        "power lost during a disk write",
        "process killed",
        "process paused",
        "disk full",
        "bit rot refused",
        "packet truncated",
        "packet lost",
        "packet duplicated",
        "late packet",
        "stream reset",
        "stream reset in the middle",
        "stream retransmitted",
        "slow sync",
    ] {
        let times: u64 = reports
            .iter()
            .filter_map(|report| report.faults.0.get(name))
            .sum();
        assert!(times > 0, "no seed had this fault: {name}");
    }
    for name in [
        "leader elected",
        "epoch learned",
        "read hedged",
        "read found a difference",
        "record repaired",
        "hint stored",
        "hint delivered",
        "record superseded",
        "segment flushed",
    ] {
        let times: u64 = reports
            .iter()
            .filter_map(|report| report.reached.0.get(name))
            .sum();
        assert!(times > 0, "no seed came to this: {name}");
    }
    for report in reports {
        assert!(
            report.acknowledged > 50,
            "seed {} hardly wrote anything",
            report.seed
        );
    }
}
