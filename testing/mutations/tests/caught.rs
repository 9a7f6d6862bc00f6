//! Every planted bug has something that has to catch it.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use mds_mutations::{Mutation, SEARCHED};

/// Adds the words in the code of the test files that switch bugs on.
fn add_words_of_targeted_tests(path: &Path, is_test: bool, words: &mut BTreeSet<String>) {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let is_test = is_test || stem == "tests" || stem.ends_with("_tests");
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            add_words_of_targeted_tests(&entry.unwrap().path(), is_test, words);
        }
    } else if is_test && path.extension().is_some_and(|extension| extension == "rs") {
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
fn each_planted_bug_has_a_targeted_test_or_is_searched_for() {
    let mut tested = BTreeSet::new();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for folder in ["crates", "course", "testing"] {
        add_words_of_targeted_tests(&root.join(folder), false, &mut tested);
    }
    let mut missing = Mutation::ALL.to_vec();
    missing.retain(|bug| !SEARCHED.contains(bug) && !tested.contains(bug.name()));
    assert_eq!(missing, [], "write a test, or add the bug to `SEARCHED`");
}
