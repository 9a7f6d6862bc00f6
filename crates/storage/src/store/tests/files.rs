//! Damage in the files of a real engine, whose blocks are all in its cache.

use std::fs;
use std::path::PathBuf;

use mds_disk::RealDisk;
use tempfile::TempDir;

use super::epochs::flush;
use super::*;
use crate::engine::{EngineKind, EngineOptions, EnginesOnDisk};
use crate::store::salvage::Engines;

fn empty_on_disk() -> (TempDir, Store) {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(RealDisk::new(root.path().to_owned()));
    let engines = EnginesOnDisk {
        root: root.path().to_owned(),
        kind: EngineKind::Lsm,
        options: EngineOptions::default(),
    };
    let store = Store::open(disk, engines.open().unwrap(), Bench::new().options).unwrap();
    (root, store)
}

/// A store with one table and one blob file, which holds three of its four partitions.
fn on_disk() -> (TempDir, Store) {
    let (root, mut store) = empty_on_disk();
    let long_value = "x".repeat(40_000);
    let long_record = |number| record(&format!("key-{number}"), 110, &long_value);
    let records: Vec<Record> = (0..20).map(long_record).collect();
    store.merge(&records).unwrap();
    flush(&mut store);
    store.begin_wipe(&[PartitionId(0)]).unwrap();
    (root, store)
}

fn file_in(root: &TempDir, directory: &str) -> PathBuf {
    let directory = root.path().join("engine/keyspaces/1").join(directory);
    let mut entries = fs::read_dir(directory).unwrap();
    entries.next().unwrap().unwrap().path()
}

fn findings_of_a_pass(store: &Store) -> Vec<ScrubFinding> {
    let steps = steps_of_a_pass(store, 3).into_iter();
    steps.flat_map(|step| step.findings).collect()
}

fn steps_of_a_pass(store: &Store, looks_max: usize) -> Vec<ScrubStep> {
    let options = ScrubOptions {
        dead_by_ms: 0,
        left_out_ms: 0,
    };
    let mut steps = Vec::new();
    for partition in (0..4).map(PartitionId) {
        let mut scrub = Scrub::new(partition, options);
        loop {
            steps.push(scrub.step(&store.reader(), looks_max).unwrap());
            if steps.last().unwrap().is_done {
                break;
            }
        }
    }
    steps
}

#[test]
fn a_large_table_is_checked_with_its_records_and_its_damage_is_found_in_the_next_pass() {
    let (root, mut store) = empty_on_disk();
    let value = |number: u64| {
        let mut random = mds_types::random::SplitMix64::new(number);
        String::from_iter((0..200).map(|_| format!("{:x}", random.below(1 << 60))))
    };
    let records = (0..10_000).map(|number| record(&format!("{number}"), 110, &value(number)));
    let reader = store.reader();
    let is_in_last = |record: &Record| reader.partition_of(&record.key) == PartitionId(3);
    let records = Vec::from_iter(records.filter(is_in_last));
    store.merge(&records).unwrap();
    flush(&mut store);
    let path = file_in(&root, "tables");
    let mut bytes = fs::read(&path).unwrap();

    steps_of_a_pass(&store, 256);
    let steps = steps_of_a_pass(&store, 256);
    let file_bytes: u64 = steps.iter().map(|step| step.file_bytes).sum();
    assert_eq!(file_bytes, 0);

    // No scan reads the end of a table.
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&path, bytes).unwrap();
    let steps = steps_of_a_pass(&store, 256).into_iter();
    let findings = Vec::from_iter(steps.flat_map(|step| step.findings));
    let [ScrubFinding::Damaged { what }] = &findings[..] else {
        panic!("{findings:?}");
    };
    assert!(what.contains(path.to_str().unwrap()), "{what}");
}

#[test]
fn a_pass_of_the_scrub_names_a_damaged_file_once() {
    for directory in ["tables", "blobs"] {
        let (root, store) = on_disk();
        assert_eq!(findings_of_a_pass(&store), []);
        let path = file_in(&root, directory);
        let mut bytes = fs::read(&path).unwrap();
        bytes[100] ^= 1;
        fs::write(&path, bytes).unwrap();

        let findings = findings_of_a_pass(&store);
        let [ScrubFinding::Damaged { what }] = &findings[..] else {
            panic!("{directory}: {findings:?}");
        };
        assert!(what.contains(path.to_str().unwrap()), "{what}");
        assert!(store.reader().damaged_partitions().is_some());
    }
}

#[test]
fn a_file_that_was_deleted_while_it_is_open_is_damage() {
    let (root, store) = on_disk();
    store.reader().check_files().unwrap();
    fs::remove_file(file_in(&root, "tables")).unwrap();
    assert!(store.reader().check_files().unwrap_err().is_damage());
    assert!(store.reader().damaged_partitions().is_some());
}

#[test]
fn the_scrub_names_a_file_that_it_cannot_read_for_another_reason_than_a_bad_sector() {
    let (root, store) = on_disk();
    assert_eq!(findings_of_a_pass(&store), []);
    let path = file_in(&root, "blobs");
    fs::remove_file(&path).unwrap();
    // Opening it fails with ELOOP.
    std::os::unix::fs::symlink(&path, &path).unwrap();

    let findings = findings_of_a_pass(&store);
    let [ScrubFinding::Damaged { what }] = &findings[..] else {
        panic!("{findings:?}");
    };
    assert!(what.contains(path.to_str().unwrap()), "{what}");
    assert!(store.reader().damaged_partitions().is_some());
}

#[test]
fn a_listing_reads_no_blob_file() {
    let (root, store) = on_disk();
    fs::write(file_in(&root, "blobs"), b"").unwrap();
    let reader = store.reader();
    let mut keys = 0;
    for partition in (1..4).map(PartitionId) {
        let span = KeySpan {
            partition,
            prefix: b"",
            after: None,
            pattern: b"",
        };
        let page = reader.key_page(span, (99, usize::MAX), &|_| true).unwrap();
        for header in page.headers {
            assert_eq!(reader.header(&header.key).unwrap().as_ref(), Some(&header));
            assert_eq!(header.version.hlc, Hlc(110));
            keys += 1;
        }
    }
    assert!(keys >= 10);
}
