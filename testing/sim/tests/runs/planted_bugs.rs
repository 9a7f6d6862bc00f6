//! Every planted bug is caught: by a targeted test, or by its seed in `planted_bugs.txt`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use mds_mutations::{Mutation, switch};
use mds_sim::batch::{cores, for_each_seed};
use mds_sim::cores::run;
use mds_sim::mutations::{CARGO_RUN, Hunter, Recorded};

/// Seeds of three bare cores for each bug, at most.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=2_000;

/// A change of behaviour gives a seed another run. So many other seeds are then tried.
const SEARCHED_SEEDS: u64 = 20;

fn recorded() -> Recorded {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(Recorded::FILE);
    Recorded::parse(&fs::read_to_string(path).unwrap()).unwrap()
}

/// Adds the words in the code of the test files that switch bugs on.
fn add_words_of_targeted_tests(path: &Path, is_test: bool, words: &mut BTreeSet<String>) {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let is_test = is_test || stem == "tests" || stem.ends_with("_tests");
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            add_words_of_targeted_tests(&entry.unwrap().path(), is_test, words);
        }
    } else if is_test && path.extension().is_some_and(|it| it == "rs") {
        let source = fs::read_to_string(path).unwrap();
        let calls = ["assert_noticed(", "assert_each_noticed(", "switch(Some("];
        if calls.iter().any(|call| source.contains(call)) {
            let code = source.lines().filter_map(|line| line.split("//").next());
            let found = code.flat_map(|line| line.split(|it: char| !it.is_alphanumeric()));
            words.extend(found.map(str::to_owned));
        }
    }
}

#[test]
fn each_planted_bug_has_a_targeted_test_or_a_recorded_seed() {
    let (recorded, mut tested) = (recorded(), BTreeSet::new());
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for folder in ["crates", "course", "testing"] {
        add_words_of_targeted_tests(&root.join(folder), false, &mut tested);
    }
    let mut missing = Mutation::ALL.to_vec();
    missing.retain(|bug| recorded.seed(*bug).is_none() && !tested.contains(&format!("{bug:?}")));
    assert_eq!(
        missing,
        [],
        "write a test, or run: {CARGO_RUN} -- mutations --record --bug NAME"
    );
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn the_simulator_catches_the_bugs_with_recorded_seeds() {
    let (recorded, hunter) = (recorded(), Hunter::default());
    let bugs = recorded.bugs();
    // After one miss the seeds have to be recorded again, so further searches would waste time.
    let has_missed = AtomicBool::new(false);
    let hunt = |place: u64| {
        let bug = bugs[place as usize];
        let others = (1..=SEARCHED_SEEDS).take_while(|_| !has_missed.load(Ordering::Relaxed));
        let caught = hunter.hunt(bug, recorded.seed(bug).into_iter().chain(others));
        has_missed.fetch_or(caught.by.is_none(), Ordering::Relaxed);
        caught
    };
    let mut missed = Vec::new();
    for_each_seed(0..bugs.len() as u64, cores(), hunt, |caught| {
        missed.extend(caught.by.is_none().then_some(caught.mutation));
    });
    assert_eq!(missed, [], "run: {CARGO_RUN} -- mutations --record");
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
