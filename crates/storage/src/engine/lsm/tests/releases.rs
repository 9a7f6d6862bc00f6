//! Directories as earlier releases have left them, which fjall's own tree has written.

use fjall::{Database, KeyspaceCreateOptions, KvSeparationOptions};

use super::*;

/// Creates a database with blob files from 1 KiB on, and ingests these runs.
fn write_as_released(path: &Path, runs: impl Iterator<Item = Vec<RunItem>>) {
    let database = Database::builder(path)
        .worker_threads_unchecked(0)
        .open()
        .unwrap();
    let options = || {
        KeyspaceCreateOptions::default().with_kv_separation(Some(KvSeparationOptions::default()))
    };
    let records = database.keyspace("records", options).unwrap();
    runs.for_each(|run| ingest_with_fjall(&records, run));
}

fn overlapping_run(number: usize) -> Vec<RunItem> {
    Vec::from(
        [Bytes::from("a"), key(number), Bytes::from("z")].map(|name| (name, Some(key(number)))),
    )
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn a_store_whose_number_of_runs_has_wrapped_opens_whole() {
    const RUNS: usize = 290;
    let directory = tempfile::tempdir().unwrap();
    write_as_released(directory.path(), (0..RUNS).map(overlapping_run));
    let opens_with_fjall = unwound(|| Ok(open_with_fjall(directory.path()).is_ok()));
    assert!(!opens_with_fjall.unwrap_or(false));

    // It stops after each of the first steps, which leave more than 255 runs.
    for _start in 0..5 {
        let mut by_hand = ByHand::open(directory.path(), &small_files());
        let page = by_hand
            .engine
            .scan(b"k", b"l", usize::MAX, usize::MAX)
            .unwrap();
        assert_eq!(page.pairs.len(), RUNS);
        assert_eq!(by_hand.engine.get(b"z").unwrap(), Some(key(RUNS - 1)));
        by_hand.turn();
    }
    let (_database, records) = open_with_fjall(directory.path()).unwrap();
    assert_eq!(records.len().unwrap(), RUNS + 2);
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn without_any_compaction_flushes_wait_and_are_then_refused_before_the_number_wraps() {
    let directory = tempfile::tempdir().unwrap();
    drop(open_with_fjall(directory.path()).unwrap());
    let mut by_hand = ByHand::open(directory.path(), &small_files());
    by_hand.compactor.free_bytes = Box::new(|| 0);
    for number in 0..LEVEL_0_RUNS_MAX {
        assert_eq!(by_hand.engine.is_behind(), number >= LEVEL_0_RUNS_STOP);
        by_hand
            .engine
            .ingest(&mut overlapping_run(number).into_iter())
            .unwrap();
        if number % 50 == 0 {
            by_hand.settle();
        }
    }
    assert!(by_hand.engine.backlog().is_stalled);
    assert!(
        by_hand
            .engine
            .ingest(&mut overlapping_run(999).into_iter())
            .unwrap_err()
            .is_full()
    );
    drop(by_hand);
    let (_database, records) = open_with_fjall(directory.path()).unwrap();
    assert_eq!(records.len().unwrap(), LEVEL_0_RUNS_MAX + 2);
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn the_conversion_resumes_after_each_stop_and_needs_no_room_for_a_copy() {
    const KEYS: usize = 9_000;
    const RUNS: usize = 31;
    let length = |number: usize| {
        if number.is_multiple_of(100) {
            40_000
        } else {
            500 + number % 2_000
        }
    };
    let old_item = |number| (key(number), Some(Bytes::from(vec![b'o'; length(number)])));
    // It saves nothing, as with values that do not compress.
    let recode: Recode = |value| Some(vec![b'n'; value.len()].into());
    let directory = tempfile::tempdir().unwrap();
    let runs = (0..RUNS).map(|run| (run..KEYS).step_by(RUNS).map(old_item).collect());
    write_as_released(directory.path(), runs);
    let capacity = ByHand::open(directory.path(), &small_files()).bytes() * 5 / 4;

    let converted = (0..100).find_map(|_start| {
        // The reserve has 2 MiB.
        let options = EngineOptions {
            reserve: Reserve::new(0, 8 * MIB),
            ..small_files()
        };
        let mut by_hand = ByHand::open(directory.path(), &options);
        by_hand.leave_free(capacity - by_hand.bytes());
        // A node compacts before it has learnt the feature level.
        by_hand.turn();
        by_hand.engine.convert(recode).unwrap();
        (0..40)
            .any(|_| by_hand.turn() != Next::Continue)
            .then_some(by_hand)
    });
    let by_hand = converted.expect("the conversion does not end");
    assert_eq!(by_hand.engine.backlog().unconverted_bytes, 0);
    for number in 0..KEYS {
        assert!(by_hand.engine.get(&key(number)).unwrap().unwrap() == vec![b'n'; length(number)]);
    }
    let version = by_hand.tree.version();
    let separated = version
        .blob_files
        .values()
        .map(|used| used.file.content.values);
    assert_eq!(separated.sum::<u64>(), KEYS as u64 / 100);

    drop(by_hand);
    assert_too_new_for_fjall(directory.path());
    assert!(
        open(directory.path())
            .unwrap()
            .get(&key(0))
            .unwrap()
            .is_some()
    );
}

#[test]
fn below_the_reserve_the_conversion_goes_on_only_if_it_frees_space() {
    let cases: [(Recode, u64); 2] = [
        (|_| None, 1_010),
        (|value| Some(value[..1_000].to_vec().into()), 600),
    ];
    for (recode, per_mille_max) in cases {
        let directory = tempfile::tempdir().unwrap();
        let item = |number| (key(number), Some(vec![7; 2_100].into()));
        write_as_released(
            directory.path(),
            (0..20).map(|run| (run..2_000).step_by(20).map(item).collect()),
        );
        let mut by_hand = ByHand::open(directory.path(), &small_files());
        by_hand.settle();
        let before = by_hand.bytes();
        by_hand.leave_free(4 * MIB);
        by_hand.engine.convert(recode).unwrap();
        by_hand.sweep();
        let per_mille = 1_000 * by_hand.bytes() / before;
        assert!(per_mille <= per_mille_max, "{per_mille}");
    }
}

#[test]
fn a_checksum_that_a_short_write_can_have_made_wrong_is_no_damage_until_the_file_changes() {
    for (value_bytes, is_intact) in [(9_000, true), (2_000, false)] {
        let directory = tempfile::tempdir().unwrap();
        let run = vec![(key(0), Some(vec![7; value_bytes].into()))];
        write_as_released(directory.path(), std::iter::once(run));
        // Nothing reads the last 8 bytes, so this has the effect of a wrong recorded checksum.
        let change_unused_byte = || {
            let path = directory.path().join("keyspaces/1/blobs/0");
            let mut bytes = fs::read(&path).unwrap();
            *bytes.last_mut().unwrap() += 1;
            fs::write(&path, bytes).unwrap();
        };
        for expected in [is_intact, false] {
            change_unused_byte();
            let mut by_hand = ByHand::open(directory.path(), &small_files());
            by_hand.settle();
            assert_eq!(check_files(&by_hand.engine).is_ok(), expected);
            assert_eq!(by_hand.engine.has_met_damage(), !expected);
        }
    }
}

#[test]
fn damage_that_an_earlier_release_has_merged_is_remembered() {
    for (code, expected) in [(1, Trust::Doubtful), (2, Trust::Unusable)] {
        let directory = tempfile::tempdir().unwrap();
        write_as_released(directory.path(), (0..1).map(overlapping_run));
        let keyspace = mds_disk::RealDisk::new(directory.path().join("keyspaces/1"));
        mds_disk::cell::DurableCell::new("merged-damage")
            .write(&keyspace, &[code])
            .unwrap();
        assert_eq!(open(directory.path()).unwrap().trust(), expected);
    }
}

#[test]
fn fjall_refuses_a_new_directory_and_deletes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path()).unwrap();
    engine.ingest(&mut [item("a")].into_iter()).unwrap();
    drop(engine);
    assert_too_new_for_fjall(directory.path());
    assert!(open(directory.path()).unwrap().get(b"a").unwrap().is_some());
}

#[test]
fn a_creation_that_fjall_has_not_finished_is_done_again() {
    let directory = tempfile::tempdir().unwrap();
    let builder = Database::builder(directory.path()).worker_threads_unchecked(0);
    drop(builder.open().unwrap());
    let engine = open(directory.path()).unwrap();
    engine.ingest(&mut [item("a")].into_iter()).unwrap();
    drop(engine);
    assert!(open(directory.path()).unwrap().get(b"a").unwrap().is_some());
}

#[test]
fn of_several_keyspaces_only_one_may_have_records() {
    let directory = tempfile::tempdir().unwrap();
    write_as_released(directory.path(), (0..1).map(overlapping_run));
    let with_other = |runs: usize| {
        let (database, _) = open_with_fjall(directory.path()).unwrap();
        let separation = Some(KvSeparationOptions::default());
        let options = || KeyspaceCreateOptions::default().with_kv_separation(separation);
        let other = database.keyspace("other", options).unwrap();
        (0..runs).for_each(|run| ingest_with_fjall(&other, overlapping_run(run)));
    };
    with_other(0);
    assert!(open(directory.path()).unwrap().get(b"a").unwrap().is_some());
    with_other(1);
    let error = open(directory.path()).err().unwrap();
    assert!(error.to_string().contains("a second keyspace"), "{error}");
}
