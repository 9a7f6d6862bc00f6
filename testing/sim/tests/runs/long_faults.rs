//! The faults that shape a whole run: each alone on a good network, and among drawn faults.

use mds_sim::faults::{Action, LongFault, MILLISECOND_NS, SECOND_NS};
use mds_sim::rings::{RingAct, RingConfig};
use mds_sim::{Report, Settings, run};
use mds_types::sweep;

/// This fault and no other.
fn alone(nodes: usize, fault: LongFault) -> Settings {
    Settings {
        nodes: Some(nodes),
        long_fault: Some(fault),
        votes: Some(true),
        ..Settings::in_peace()
    }
}

fn passes(seed: u64, settings: &Settings) -> Report {
    let report = run(seed, settings);
    assert_eq!(report.violations, [], "seed {seed}");
    report
}

fn reached(report: &Report, name: &str) -> u64 {
    report.reached.0.get(name).copied().unwrap_or(0)
}

fn assert_repaired(report: &Report) {
    assert!(reached(report, "index dropped unverified") > 0);
    assert!(reached(report, "partition verified by a full repair") > 0);
    assert_eq!(reached(report, "all closed epochs verified"), 1);
    assert!(reached(report, "tombstone collected") > 0);
}

#[test]
fn every_node_acknowledges_writes_while_a_link_stays_down() {
    let links = [(3, 0, 1), (3, 1, 2), (3, 2, 0), (5, 0, 3)];
    for &(nodes, one, other) in sweep::short_or_full(&links[..1], &links) {
        let report = passes(7, &alone(nodes, LongFault::LinkDown { one, other }));
        assert_eq!(
            reached(&report, "all nodes served while a link was down"),
            1
        );
    }
}

#[test]
fn a_node_that_acknowledges_no_write_is_noticed() {
    let pause = Action::Pause {
        node: 2,
        for_ns: 9 * SECOND_NS,
    };
    let settings = Settings {
        schedule: Some(vec![(SECOND_NS, pause)]),
        ..alone(3, LongFault::LinkDown { one: 0, other: 1 })
    };
    let broken: Vec<_> = run(7, &settings).violations;
    assert!(
        broken[0].invariant.contains("acknowledges writes"),
        "{broken:?}"
    );
}

/// Three voters have no leader until the follower goes on; five elect one without it.
#[test]
fn a_leader_restarts_while_a_follower_is_frozen() {
    let cases = [(3, 700), (3, 4_000), (5, 4_000)];
    for &(nodes, frozen_ms) in sweep::short_or_full(&cases[..1], &cases) {
        let fault = LongFault::LeaderRestart {
            at_ns: 2 * SECOND_NS,
            after_ns: 500 * MILLISECOND_NS,
            down_ns: 50 * MILLISECOND_NS,
            frozen_ns: frozen_ms * MILLISECOND_NS,
        };
        let report = passes(7, &alone(nodes, fault));
        assert_eq!(report.faults.0.get("process paused"), Some(&1));
        assert_eq!(report.faults.0.get("process killed"), Some(&1));
        assert!(reached(&report, "leader elected") >= 2);
    }
}

#[test]
fn epochs_are_verified_again_after_an_absence_that_overflows_the_index() {
    let sizes = [3, 5];
    for &nodes in sweep::short_or_full(&sizes[..1], &sizes) {
        let report = passes(7, &alone(nodes, LongFault::ABSENCE));
        assert_repaired(&report);
        assert_eq!(reached(&report, "partition found wrong"), 0);
    }
}

#[test]
fn a_node_that_never_returns_is_replaced_although_the_index_has_overflowed() {
    let wipe = Action::Wipe {
        node: 2,
        down_ns: SECOND_NS,
    };
    let settings = Settings {
        schedule: Some(vec![(7 * SECOND_NS, wipe)]),
        rings: Some(RingConfig {
            is_looked_after: true,
            ..RingConfig::none()
        }),
        ..alone(3, LongFault::ABSENCE)
    };
    let report = passes(7, &settings);
    assert_repaired(&report);
    assert!(reached(&report, "node replaced") > 0);
}

#[test]
fn a_node_joins_while_the_absent_one_catches_up() {
    let join = Action::Ring(RingAct::Join { node: 3 });
    let settings = Settings {
        schedule: Some(vec![(6 * SECOND_NS, join)]),
        rings: Some(RingConfig {
            is_looked_after: true,
            late: 1,
            ..RingConfig::none()
        }),
        ..alone(3, LongFault::ABSENCE)
    };
    let report = passes(7, &settings);
    assert_repaired(&report);
    assert!(reached(&report, "node joined") > 0);
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn an_absence_overflows_the_index_among_drawn_faults_and_ring_changes() {
    let settings = Settings {
        long_fault: Some(LongFault::ABSENCE),
        votes: Some(true),
        ..Settings::default()
    };
    let repairs = |seed| {
        reached(
            &passes(seed, &settings),
            "partition verified by a full repair",
        )
    };
    assert!((1..=12).map(repairs).sum::<u64>() > 0);
}
