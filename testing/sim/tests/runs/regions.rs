//! Runs on clusters in several regions. Larger batches are for the binary.

use mds_sim::batch::{cores, for_each_seed};
use mds_sim::{Coverage, RegionTrial, Settings, run};

/// Runs seeds that have to pass, and to reach all of these faults and states between them.
pub(crate) fn check(settings: &Settings, seeds: &[u64], expected: &[&str]) {
    let mut coverage = Coverage::default();
    let make = |place| run(seeds[place as usize], settings);
    for_each_seed(0..seeds.len() as u64, cores(), make, |report| {
        assert_eq!(report.violations, [], "seed {}", report.seed);
        coverage.add(&report);
    });
    for name in expected {
        let count = coverage.faults.0.get(name).or(coverage.reached.0.get(name));
        assert!(count.is_some_and(|it| *it > 0), "never reached: {name}");
    }
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn local_quorums_hold_while_regions_are_cut_off_added_and_removed() {
    let settings = Settings::default().in_regions(RegionTrial::RandomFaults);
    let expected = [
        "node cut off with its region",
        "region added",
        "region removed",
        "history of registers",
    ];
    check(&settings, &[1, 3], &expected);
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn databases_are_serializable_although_the_default_is_local() {
    let settings = Settings::resp().in_regions(RegionTrial::RandomFaults);
    let expected = ["local by default", "single port serializable"];
    check(&settings, &[3, 4, 7], &expected);
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn a_region_that_is_cut_off_serves_local_requests() {
    let settings = Settings::default().in_regions(RegionTrial::CutOff);
    let expected = [
        "two regions",
        "three regions",
        "value crossed once",
        "silent relay bypassed",
        "Raft's log delayed after a cut",
        "local request served",
        "node restarted during a cut",
        "old copy restored during a cut",
    ];
    check(&settings, &[1, 3, 6], &expected);
}
