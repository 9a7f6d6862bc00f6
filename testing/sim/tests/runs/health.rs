//! The cluster's assessment of its own health, against what is true in the simulator.

use std::collections::BTreeSet;

use mds_sim::faults::{Action, FaultConfig, SECOND_NS, Traffic};
use mds_sim::{Detail, Settings, run};

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn health_tells_the_truth_under_faults_and_ring_changes() {
    let settings = Settings::checking_health();
    let mut reached = BTreeSet::new();
    for seed in 1..=12 {
        let report = run(seed, &settings);
        assert_eq!(report.violations, [], "seed {seed}");
        reached.extend(report.reached.0.into_keys());
    }
    for expected in [
        "health: well",
        "health: well during a ring change",
        "health: well after the faults",
        "health: a defect is reported",
        "health: restart allowed",
        "health: harmful restart refused",
    ] {
        assert!(reached.contains(expected), "never reached: {expected}");
    }
}

/// All that the nodes of an otherwise healthy cluster of three say after this fault.
fn said_after(action: Action) -> String {
    let settings = Settings {
        nodes: Some(3),
        schedule: Some(vec![(2 * SECOND_NS, action)]),
        faults: Some(FaultConfig::none()),
        detail: Detail::Whole,
        checks_health: true,
        votes: Some(true),
        ..Settings::in_peace()
    };
    let report = run(7, &settings);
    assert_eq!(report.violations, []);
    let mut lines = report.lines;
    lines.retain(|line| line.contains(" assesses: "));
    lines.join("\n")
}

#[test]
fn a_node_that_returns_with_an_empty_disk_is_recognised() {
    let said = said_after(Action::Wipe {
        node: 2,
        down_ns: SECOND_NS,
    });
    for node in 1..=3 {
        let expected = format!("node {node} assesses: node-3 came back with an empty data");
        assert!(said.contains(&expected), "{said}");
    }
}

#[test]
fn a_broken_link_between_two_other_nodes_is_seen() {
    let said = said_after(Action::Cut {
        name: "link cut",
        traffic: Traffic::Data,
        pairs: vec![(1, 2)],
        for_ns: 8 * SECOND_NS,
    });
    let expected = "node 1 assesses: 2 connections between running nodes are down";
    assert!(said.contains(expected), "{said}");
}

#[test]
fn the_wrong_clock_of_another_node_is_seen() {
    let said = said_after(Action::ClockJump {
        node: 2,
        by_us: 60_000_000,
        for_ns: 8 * SECOND_NS,
    });
    let expected = "node 1 assesses: node-3 is not serving requests; node-3's clock is ";
    assert!(said.contains(expected), "{said}");
}
