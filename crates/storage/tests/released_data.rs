//! What any released version has stored is found whole by this one.
//!
//! The files come from the version with which a format begins. When a format changes, its number
//! changes, and a further folder is made with the program that is released with it:
//!
//! ```text
//! MDS_FORMAT=2 MDS_PROGRAM=target/release/mydatastore \
//!     cargo test -p mds-storage --test released_data -- --ignored make_the_files
//! ```
//!
//! The folders that are named after commits have all types, functions, users and Paxos promises.
//! From `08e0fad4` on they have batches of sequencers and a flush, and from `2d7f7b14` on a JSON
//! document and search indexes. That of `5648f6bd` has vectors too. The server's test `released`
//! also starts them and reads them as clients do. To make one again, build that commit, install
//! `faketime`, and run:
//!
//! ```text
//! MDS_RELEASE=08e0fad4 MDS_PROGRAM=PATH/OF/mydatastore \
//!     cargo test -p mds-storage --test released_data -- --ignored make_the_cluster_of_all_types
//! ```
//!
//! The packs in the folder `cases` are read by the server's test `released_cases`, and those of
//! LevelDB by `real_engine`. Each is made by the release in its name, built with the feature
//! `engine-leveldb` if it needs that:
//!
//! ```text
//! MDS_CASE=0.2.0-joining MDS_PROGRAM=PATH/OF/mydatastore \
//!     cargo test -p mds-storage --test released_data -- --ignored make_the_case
//! ```

#![allow(clippy::unwrap_used)]

use std::fs;

use mds_testkit::released::cases::Case;
use mds_testkit::released::types::RELEASES;
use mds_testkit::released::{self, NODES, PACK, data, released, tell, told, try_open, unpack};
use mds_types::format::NEWER;

/// Everything but the hints, which were taken out when they were told.
fn that_stays(text: &str) -> Vec<&str> {
    let lines = text.lines();
    lines.filter(|line| !line.starts_with("hint")).collect()
}

#[test]
fn data_of_every_released_format_opens_whole() {
    for folder in released() {
        let root = tempfile::tempdir().unwrap();
        unpack(&fs::read(folder.join(PACK)).unwrap(), root.path());
        for node in 1..=NODES {
            let data = data(root.path(), node);
            let expected = fs::read_to_string(told(&folder, node)).unwrap();
            let found = tell(&data);
            for (found, expected) in found.lines().zip(expected.lines()) {
                assert_eq!(found, expected, "{} node {node}", folder.display());
            }
            assert_eq!(found.len(), expected.len());
            // What this version has made of it opens too.
            assert_eq!(that_stays(&tell(&data)), that_stays(&expected));
        }
    }
}

/// From this feature level on, a release has converted its own files.
const COMPRESSED_FROM: u8 = 15;

/// The size of the engine's tables and blob files.
fn engine_bytes(data: &std::path::Path) -> u64 {
    let keyspace = data.join("engine/keyspaces/1");
    let folders = ["tables", "blobs"].map(|name| fs::read_dir(keyspace.join(name)).unwrap());
    let files = folders.into_iter().flatten();
    files
        .map(|file| file.unwrap().metadata().unwrap().len())
        .sum()
}

#[test]
fn data_of_every_release_is_whole_and_smaller_after_its_conversion() {
    for release in RELEASES
        .iter()
        .filter(|release| release.level < COMPRESSED_FROM)
    {
        let folder = released::folder().join(release.folder);
        let root = tempfile::tempdir().unwrap();
        unpack(&fs::read(folder.join(PACK)).unwrap(), root.path());
        for node in 1..=NODES {
            let place = format!("{} node {node}", release.folder);
            let data = data(root.path(), node);
            let before = engine_bytes(&data);
            released::convert(&data);
            let expected = fs::read_to_string(told(&folder, node)).unwrap();
            let found = tell(&data);
            for (found, expected) in found.lines().zip(expected.lines()) {
                assert_eq!(found, expected, "{place}");
            }
            assert_eq!(found.len(), expected.len(), "{place}");
            let after = engine_bytes(&data);
            assert!(
                after < before * 3 / 4,
                "{place}: {before} bytes, then {after}"
            );
        }
    }
}

/// Where a file says its format: behind the mark of its kind.
const MARKS: [&[u8]; 3] = [b"MDSF", b"MDSC", b"FJL"];

/// An older version that meets this one's successor has whole data in front of it, whatever file it
/// stumbles over.
#[test]
fn what_a_later_version_has_written_is_left_to_it() {
    let packed = fs::read(released().pop().unwrap().join(PACK)).unwrap();
    let root = tempfile::tempdir().unwrap();
    unpack(&packed, root.path());
    let data = data(root.path(), 1);
    let of_files = [
        "IDENTITY",
        "boot",
        "starts",
        "hlc",
        "partitions",
        "epochs",
        "log",
        "runs",
        "engine",
    ];
    for name in of_files {
        let mut path = data.join(name);
        if name == "engine" {
            path.push("version");
        } else if path.is_dir() {
            let files = fs::read_dir(path).unwrap().map(|it| it.unwrap().path());
            path = files.min().unwrap();
        }
        let kept = fs::read(&path).unwrap();
        let mark = MARKS.iter().find(|mark| kept.starts_with(mark));
        let mut later = kept.clone();
        later[mark.expect("a mark").len()] += 1;
        fs::write(&path, &later).unwrap();
        let said = try_open(&data).unwrap_err();
        assert!(
            said.contains(NEWER) && !said.contains("empty"),
            "{name}: {said}"
        );
        assert_eq!(fs::read(&path).unwrap(), later, "{name}");
        fs::write(&path, &kept).unwrap();
    }
    try_open(&data).unwrap();
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"))
}

fn program() -> std::path::PathBuf {
    fs::canonicalize(released::workspace().join(variable("MDS_PROGRAM"))).unwrap()
}

#[test]
#[ignore = "makes the files that other tests read"]
fn make_the_cluster_of_all_types() {
    let name = variable("MDS_RELEASE");
    let release = RELEASES.iter().find(|it| it.folder == name).unwrap();
    released::make_types::make(release, program());
}

#[test]
#[ignore = "makes the files that other tests read"]
fn make_the_case() {
    released::make_cases::make(Case::named(&variable("MDS_CASE")), program());
}

#[test]
#[ignore = "makes the files that the other test reads"]
fn make_the_files() {
    released::make::make(&variable("MDS_FORMAT"), program());
}
