//! The simulator finds the planted bugs that it has to find. No test here names a seed.

use std::sync::atomic::{AtomicBool, Ordering};

use mds_mutations::{Mutation, SEARCHED, switch};
use mds_sim::batch::{cores, for_each_seed};
use mds_sim::cores::run;
use mds_sim::mutations::{CARGO_RUN, Hunter, SEARCH_SEEDS};

/// Seeds of three bare cores for each bug, at most.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=2_000;

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn a_search_finds_each_bug_within_its_budget() {
    let hunter = Hunter::default();
    // A miss takes the whole budget, and a broken check could cause many. So one ends the test.
    let has_missed = AtomicBool::new(false);
    let hunt = |place: u64| {
        let seeds = (1..=SEARCH_SEEDS).take_while(|_| !has_missed.load(Ordering::Relaxed));
        let caught = hunter.hunt(SEARCHED[place as usize], seeds);
        has_missed.fetch_or(caught.by.is_none(), Ordering::Relaxed);
        caught
    };
    let mut missed = Vec::new();
    for_each_seed(0..SEARCHED.len() as u64, cores(), hunt, |caught| {
        let bug = caught.mutation;
        match caught.by {
            Some((seed, invariant)) => println!("{bug:?}: seed {seed}, {invariant}"),
            None if caught.seeds == SEARCH_SEEDS => missed.push(bug),
            None => println!("{bug:?}: given up after another bug was missed"),
        }
    });
    assert_eq!(missed, [], "try: {CARGO_RUN} -- mutations --bug NAME");
}

/// Three cores alone find the bugs of the protocol between coordinator and replica.
#[test]
fn planted_bugs_of_the_protocol_are_caught() {
    let mut missed = Vec::new();
    for mutation in [
        Mutation::WriteQuorumShort,
        Mutation::ReadQuorumShort,
        Mutation::ClaimsUndone,
        Mutation::HintCounts,
        Mutation::RetryRestamped,
        Mutation::RetryOtherEpoch,
    ] {
        switch(Some(mutation));
        let caught = SEEDS.map(run).find(|report| !report.broken.is_empty());
        switch(None);
        match caught {
            Some(report) => {
                println!("{mutation:?}: seed {}, {}", report.seed, report.broken[0].0);
                assert_eq!(run(report.seed).broken, [], "it fails without the bug");
            }
            None => missed.push(mutation),
        }
    }
    assert_eq!(missed, []);
}
