//! The store can be read alone, because it depends on no crate that knows Redis.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::collections::BTreeSet;

const LOCK_FILE: &str = include_str!("../../../Cargo.lock");

/// Adds the project's crates that a crate depends on, directly or not.
fn add_dependencies(name: &str, found: &mut BTreeSet<&'static str>) {
    let heading = format!("name = \"{name}\"\n");
    let (_, rest) = LOCK_FILE.split_once(&heading).unwrap();
    let package = rest.split("[[package]]").next().unwrap();
    // The lock file lists dev-dependencies too.
    let for_tests = ["mds-mutations", "mds-testdeps", "mds-testkit"];
    let is_ours = |name: &&str| name.starts_with("mds-") && !for_tests.contains(name);
    for dependency in package.split('"').filter(is_ours) {
        if found.insert(dependency) {
            add_dependencies(dependency, found);
        }
    }
}

#[test]
fn the_store_depends_only_on_the_crates_below_it() {
    let mut found = BTreeSet::new();
    add_dependencies("mds-dynamo", &mut found);
    let below = [
        "mds-cluster",
        "mds-disk",
        "mds-protocol",
        "mds-raft",
        "mds-storage",
        "mds-types",
    ];
    assert_eq!(found, BTreeSet::from(below));
}
