//! The compiler accepts any name in `planted!`, so this compares the source with the catalogue.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use mds_mutations::Mutation;
use mds_mutations::engine::EngineBug;

/// These have the macro's name in strings.
const NOT_SEARCHED: [&str; 3] = [
    "exercise/src/source.rs",
    "exercise/tests/puzzles/excerpt.rs",
    "mutations/tests/names.rs",
];

/// The names of the bugs that are planted in a file or below a directory.
fn planted_in(path: &Path) -> BTreeSet<String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries
            .flat_map(|entry| planted_in(&entry.unwrap().path()))
            .collect();
    }
    let is_rust = path.is_file() && path.extension().is_some_and(|extension| extension == "rs");
    if !is_rust || NOT_SEARCHED.iter().any(|file| path.ends_with(file)) {
        return BTreeSet::new();
    }
    let source = fs::read_to_string(path).unwrap();
    let lines = source.lines().map(str::trim);
    let code: String = lines.filter(|line| !line.starts_with("//")).collect();
    let calls = code.split("planted!(").skip(1);
    let names = calls.filter_map(|arguments| arguments.split([' ', '=', ')']).next());
    // The macro calls itself with `$bug`.
    names
        .filter(|name| !name.starts_with('$'))
        .map(str::to_owned)
        .collect()
}

#[test]
fn the_source_and_the_catalogue_name_the_same_bugs() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let folders = ["crates", "course", "testing"].iter();
    let planted: BTreeSet<_> = folders
        .flat_map(|folder| planted_in(&root.join(folder)))
        .collect();
    let names = Mutation::ALL.iter().map(|bug| bug.name().to_owned());
    let engine_names = EngineBug::ALL.iter().map(|bug| bug.name().to_owned());
    let listed: BTreeSet<_> = names.chain(engine_names).collect();
    let unlisted = &planted - &listed;
    assert!(unlisted.is_empty(), "not in `Mutation`: {unlisted:?}");
    let unplanted = &listed - &planted;
    assert!(unplanted.is_empty(), "planted nowhere: {unplanted:?}");
}
