//! Runs in which the clients speak RESP.

use mds_sim::batch::{cores, for_each_seed};
use mds_sim::{Coverage, Settings, run};

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn redis_clients_see_serializable_histories_under_faults() {
    let (settings, mut coverage) = (Settings::resp(), Coverage::default());
    let make = |seed| run(seed, &settings);
    for_each_seed(1..41, cores(), make, |report| {
        assert_eq!(report.violations, [], "seed {}", report.seed);
        coverage.add(&report);
    });
    assert_eq!(coverage.missing(&settings), [""; 0]);
    assert_eq!(coverage.exemptions.overused(), []);
    let count = |name| coverage.reached.0.get(name).copied().unwrap_or(0);
    let decided = count("Cluster port serializable") + count("single port serializable");
    assert!(count("history undecided") * 50 < decided);
}

#[test]
fn a_run_with_redis_clients_follows_from_its_seed() {
    let hash = |seed| run(seed, &Settings::resp()).trace_hash;
    let first = hash(3);
    assert_eq!(first, hash(3));
    assert_ne!(first, hash(4));
}

/// Backups would change the run of a seed that once failed.
fn without_backups() -> Settings {
    Settings {
        backups: Some(false),
        ..Settings::resp()
    }
}

/// A node whose clock is an hour behind reaches only one of its two peers.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_node_that_is_behind_its_only_peer_loses_no_write_with_an_expiry() {
    assert_eq!(run(9_209_671, &without_backups()).violations, []);
}

/// A node restarts with its clock an hour ahead, and reaches only one of its two peers.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_node_that_is_ahead_of_its_only_peer_expires_no_key_early() {
    assert_eq!(run(9_408_591, &without_backups()).violations, []);
}
