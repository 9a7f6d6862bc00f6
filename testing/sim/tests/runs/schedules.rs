//! Schedules written by hand: a story that is known beforehand, and whether it goes as told.

use std::collections::BTreeSet;

use mds_sim::faults::{Action, FaultConfig, SECOND_NS, Schedule, Traffic};
use mds_sim::rings::RingConfig;
use mds_sim::{Detail, Report, Settings, run};
use mds_types::sweep;

/// Three nodes, a good network and good disks, and only these large faults.
fn tell(schedule: Schedule) -> Report {
    tell_for(Settings::default().faults_ns, schedule)
}

/// Three nodes, a good network and good disks, and only these large faults, for so long.
fn tell_for(faults_ns: u64, schedule: Schedule) -> Report {
    let settings = Settings {
        faults_ns,
        nodes: Some(3),
        schedule: Some(schedule),
        faults: Some(FaultConfig::none()),
        rings: Some(RingConfig::none()),
        is_birth_hard: false,
        detail: Detail::Whole,
        ..Settings::default()
    };
    let report = run(7, &settings);
    assert_eq!(report.violations, [], "{}", report.lines.join("\n"));
    report
}

/// When a line was written, seconds.
fn at_s(line: &str) -> Option<f64> {
    line.split_whitespace().next()?.parse().ok()
}

/// When the first line with these words was written, seconds.
fn when(report: &Report, words: &str) -> f64 {
    let line = report.lines.iter().find(|line| line.contains(words));
    line.and_then(|line| at_s(line))
        .unwrap_or_else(|| panic!("no line says {words:?}"))
}

/// The minority is cut off, the majority goes on writing and keeps hints, and after the cut all are
/// equal: that the run passed says so.
#[test]
fn a_majority_writes_through_a_partition_and_the_rest_catches_up() {
    let pairs = vec![(0, 1), (1, 0), (0, 2), (2, 0)];
    let cut = Action::Cut {
        name: "node cut off",
        traffic: Traffic::Everything,
        pairs,
        for_ns: 6 * SECOND_NS,
    };
    let report = tell(vec![(2 * SECOND_NS, cut)]);
    assert_eq!(report.faults.0.get("node cut off"), Some(&1));
    assert!(!report.faults.0.contains_key("packet lost"), "nothing else");
    let (cut_s, mended_s) = (
        when(&report, "Everything is cut, nodes 1 -> 2"),
        when(&report, "Everything flows again"),
    );
    assert_eq!((mended_s - cut_s).round(), 6.0);
    // The majority acknowledged writes in the middle of it.
    let is_within = |line: &&String| {
        let is_time = at_s(line).is_some_and(|at_s| at_s > cut_s + 1.0 && at_s < mended_s);
        is_time && line.contains("written")
    };
    assert!(report.lines.iter().filter(is_within).count() > 20);
    assert!(report.reached.0["hint stored"] > 20);
    assert!(report.reached.0["hint delivered"] > 20);
}

/// Without faults nothing is repaired for want of anything, and nobody is refused anything.
#[test]
fn without_faults_every_write_is_acknowledged() {
    let report = tell(Vec::new());
    for ending in ["unknown", "failed"] {
        assert_eq!(report.endings.get(ending), None, "{:?}", report.endings);
    }
    assert!(report.acknowledged > 500);
}

/// Requests of two of three replicas that did not succeed. (Others need all three, or more than
/// they say.)
fn failed_with_a_quorum(report: &Report) -> Vec<&String> {
    let number = |line: &str| {
        line.split_whitespace()
            .find(|word| word.starts_with('#'))
            .map(str::to_owned)
    };
    let is_asked = |line: &&String| line.contains(" -> node") && line.contains("R = 2, W = 2");
    let asked: BTreeSet<_> = report
        .lines
        .iter()
        .filter(is_asked)
        .filter_map(|line| number(line))
        .collect();
    let has_failed = |line: &&String| line.contains(": Failed") || line.contains(": Unknown");
    let failed = report.lines.iter().filter(has_failed);
    failed
        .filter(|line| number(line).is_some_and(|number| asked.contains(&number)))
        .collect()
}

/// Both nodes still reach the third one, so each of the three has a quorum. One of the links is the
/// leader's, and what is agreed on has to get round it, or the others refuse what the node behind
/// it writes.
fn one_link_fails_no_request(one: usize, other: usize) {
    let cut_s = sweep::short_or_full(8, 40);
    let cut = Action::Cut {
        name: "bridge node",
        traffic: Traffic::Everything,
        pairs: vec![(one, other), (other, one)],
        for_ns: cut_s * SECOND_NS,
    };
    let report = tell_for((cut_s + 4) * SECOND_NS, vec![(2 * SECOND_NS, cut)]);
    assert!(report.acknowledged > sweep::short_or_full(500, 2_000));
    assert_eq!(failed_with_a_quorum(&report), [""; 0]);
}

#[test]
fn the_first_link_is_down_for_many_epochs_and_fails_no_request_that_has_its_quorum() {
    one_link_fails_no_request(0, 1);
}

#[test]
fn the_second_link_is_down_for_many_epochs_and_fails_no_request_that_has_its_quorum() {
    one_link_fails_no_request(1, 2);
}

#[test]
fn the_third_link_is_down_for_many_epochs_and_fails_no_request_that_has_its_quorum() {
    one_link_fails_no_request(2, 0);
}
