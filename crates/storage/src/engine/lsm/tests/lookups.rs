//! Lookups with pinned filters and indexes, against lsm-tree's own.

use std::sync::atomic::AtomicU64;

use super::super::lookup::View;
use super::*;

const KEYS: usize = 6_000;

/// Every `step`th key: some removed, some stored apart, most in their table.
fn ingest_every(by_hand: &ByHand, step: usize) {
    let item = |at: usize| {
        let length = if at.is_multiple_of(250) {
            SEPARATED_BYTES_MIN
        } else {
            100
        };
        let value = Bytes::from(format!("{step}:{at:>length$}"));
        (key(at), (at % 11 != step).then_some(value))
    };
    let mut run = (0..KEYS).step_by(step).map(item);
    by_hand.engine.ingest(&mut run).unwrap();
}

fn assert_as_fjall(by_hand: &ByHand) {
    let unpinned = View::unpinned(by_hand.tree.version(), &by_hand.tree.folder);
    for key in (0..KEYS + 50).step_by(5).map(key) {
        let expected = unpinned.get(&key, Wait::Yes, usize::MAX).unwrap();
        assert_eq!(by_hand.engine.get(&key).unwrap(), expected);
        if let Some(found) = by_hand.engine.try_get(&key, NO_WAIT) {
            assert_eq!(found, expected);
        }
    }
}

#[test]
fn lookups_agree_with_fjall_whatever_is_pinned() {
    for (pinned_bytes, expected) in [(u64::MAX, 3), (1, 1), (0, 0)] {
        let directory = tempfile::tempdir().unwrap();
        let mut by_hand = ByHand::open(
            directory.path(),
            &EngineOptions {
                pinned_bytes,
                ..EngineOptions::default()
            },
        );
        (1..=3).for_each(|step| ingest_every(&by_hand, step));
        assert_eq!(by_hand.tree.view().pinned_tables(), (expected, 3));
        assert_as_fjall(&by_hand);
        // The last level has partitioned filters.
        ingest_every(&by_hand, 4);
        by_hand.settle();
        assert_eq!(by_hand.tree.view().pinned_tables(), (expected.min(1), 1));
        assert_as_fjall(&by_hand);
    }
}

#[test]
fn every_key_is_found_however_long_a_prefix_the_partitions_of_a_filter_share() {
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    let prefixes = ["key:", "key:a-long-common-prefix:", "key:b", "key:b\0\0\0"];
    let numbered = |prefix| (0..8_000).map(move |number| Bytes::from(format!("{prefix}{number}")));
    let keys = BTreeSet::from_iter(prefixes.into_iter().flat_map(numbered));
    for part in 0..4 {
        let of_part = keys.iter().skip(part).step_by(4);
        let mut run = of_part.map(|key| (key.clone(), Some(Bytes::new())));
        by_hand.engine.ingest(&mut run).unwrap();
    }
    by_hand.settle();
    assert_eq!(by_hand.tree.view().pinned_tables(), (1, 1));
    for key in keys {
        assert!(by_hand.engine.get(&key).unwrap().is_some(), "{key:?}");
    }
}

#[test]
fn tables_beyond_the_budget_are_read_through_their_partitions() {
    let directory = tempfile::tempdir().unwrap();
    let options = EngineOptions {
        pinned_bytes: 4_000,
        ..EngineOptions::default()
    };
    let mut by_hand = ByHand::open(directory.path(), &options);
    (1..=4).for_each(|step| ingest_every(&by_hand, step));
    by_hand.settle();
    // The newest table uses up the budget for whole filters.
    ingest_every(&by_hand, 3);
    ingest_every(&by_hand, 2);
    assert_eq!(by_hand.tree.view().pinned_tables(), (3, 3));
    assert_as_fjall(&by_hand);
    // Only some file systems can read without waiting.
    let can_read = |number| by_hand.engine.try_get(&key(number), NO_WAIT).is_some();
    assert!((1..250).all(|number| can_read(number) == can_read(2)));
}

#[test]
#[cfg(target_os = "linux")]
fn a_merge_reads_its_inputs_once_and_its_output_once() {
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    (0..4).for_each(|first| by_hand.put((first..4_000).step_by(4), 500));
    let before = io_counter("rchar");
    by_hand.settle();
    let read_bytes = io_counter("rchar") - before;
    assert_eq!(by_hand.tree.version().tables().count(), 1);
    let times = read_bytes as f64 / by_hand.bytes() as f64;
    assert!((2.0..2.3).contains(&times), "{times}");
}

/// A settled table of the even keys, each in a block of its own, and a newer table of other keys.
/// The filter of each has about 4,000 bytes.
#[cfg(target_os = "linux")]
fn two_tables(directory: &Path, pinned_bytes: u64) -> ByHand {
    let options = EngineOptions {
        pinned_bytes,
        ..EngineOptions::default()
    };
    let mut by_hand = ByHand::open(directory, &options);
    (0..4).for_each(|part| by_hand.put((2 * part..KEYS).step_by(8), 2_100));
    by_hand.settle();
    by_hand.put(KEYS..KEYS + KEYS / 2, 100);
    by_hand
}

/// The mean number of reads for 1,000 keys of the settled table, which are `distance` apart.
#[cfg(target_os = "linux")]
fn reads_per_lookup(by_hand: &ByHand, distance: usize, is_present: bool) -> f64 {
    const LOOKUPS: usize = 1_000;
    let before = io_counter("syscr");
    for lookup in 0..LOOKUPS {
        let number = lookup * distance % (KEYS - 2) + usize::from(!is_present);
        let found = by_hand.engine.get(&key(number)).unwrap();
        assert_eq!(found.is_some(), is_present);
    }
    (io_counter("syscr") - before) as f64 / LOOKUPS as f64
}

#[test]
#[cfg(target_os = "linux")]
fn beyond_the_budget_a_present_key_takes_two_reads_and_an_absent_one_takes_one() {
    let directory = tempfile::tempdir().unwrap();
    let by_hand = two_tables(directory.path(), 4_000);
    for (is_present, expected) in [(true, 2.0), (false, 1.0), (true, 2.0)] {
        let reads = reads_per_lookup(&by_hand, 2_002, is_present);
        assert!((reads - expected).abs() < 0.1, "{reads} reads");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn an_absent_key_takes_no_read_while_the_filters_fit_without_the_indexes() {
    let directory = tempfile::tempdir().unwrap();
    let by_hand = two_tables(directory.path(), 5_000);
    for (is_present, expected) in [(true, 2.0), (false, 0.0)] {
        let reads = reads_per_lookup(&by_hand, 2_002, is_present);
        assert!((reads - expected).abs() < 0.1, "{reads} reads");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn lookups_in_key_order_read_a_partition_of_the_index_once() {
    let directory = tempfile::tempdir().unwrap();
    let by_hand = two_tables(directory.path(), 4_000);
    let reads = reads_per_lookup(&by_hand, 2, true);
    assert!((reads - 1.0).abs() < 0.1, "{reads} reads");
}

#[test]
fn an_absent_key_needs_no_disk_and_a_damaged_value_is_never_an_answer() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path()).unwrap();
    let pairs = [("a", 3_000), ("c", SEPARATED_BYTES_MIN)];
    let item = |(key, length)| (Bytes::from(key), Some(Bytes::from(vec![0xa5; length])));
    engine.ingest(&mut pairs.into_iter().map(item)).unwrap();
    assert!(engine.get(b"c").unwrap().is_some());
    // It may find the compaction thread renewing the view.
    let deadline = Instant::now() + Duration::from_secs(30);
    while engine.try_get(b"b", NO_WAIT) != Some(None) {
        assert!(Instant::now() < deadline);
        thread::yield_now();
    }
    let home = engine.call(|open| Ok(open.tree.folder.path.to_owned()));
    let home = home.unwrap();
    for (folder, key) in [(BLOBS_DIRECTORY, b"c"), (TABLES_DIRECTORY, b"a")] {
        assert!(engine.get(key).unwrap().is_some());
        for entry in fs::read_dir(home.join(folder)).unwrap() {
            let path = entry.unwrap().path();
            let mut bytes = fs::read(&path).unwrap_or_default();
            if let Some(at) = bytes.windows(64).position(|it| it == [0xa5; 64]) {
                bytes[at + 9] ^= 1;
                fs::write(&path, bytes).unwrap();
            }
        }
        // This replaces the block of "a" as the one that is kept in memory.
        assert!(engine.get(b"c").is_err());
        assert!(engine.get(key).unwrap_err().is_damage());
        assert_eq!(engine.try_get(key, NO_WAIT), None);
    }
}

#[test]
fn a_small_level_0_is_merged_at_eight_runs() {
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    ingest_every(&by_hand, 1);
    for expected in [0, 1, 2, 3, 4, 5, 6, 7, 0] {
        by_hand.settle();
        assert_eq!(by_hand.tree.version().level_0_runs(), expected);
        by_hand.put((0..KEYS).step_by(499), 100);
    }
}

#[test]
fn compaction_pauses_unless_level_0_is_filling_up() {
    #[derive(Debug, Default)]
    struct Steps(AtomicU64);
    impl Pace for Steps {
        fn begin(&self) {}
        fn step(&self) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
    for (runs, is_paced) in [(4, true), (LEVEL_0_RUNS_BEHIND, false)] {
        let directory = tempfile::tempdir().unwrap();
        let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
        let steps = Arc::new(Steps::default());
        by_hand.engine.set_pace(steps.clone());
        (0..runs).for_each(|_| by_hand.put(0..300, 1_000));
        by_hand.settle();
        assert_eq!(by_hand.tree.version().level_0_runs(), 0);
        assert_eq!(steps.0.load(Ordering::Relaxed) > 0, is_paced);
    }
}

#[test]
fn a_flush_waits_for_a_part_of_a_merge_and_not_for_its_end() {
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    (0..=LEVEL_0_RUNS_BEHIND).for_each(|_| by_hand.put(0..100, 1_000));
    let (sender, receiver) = mpsc::channel();
    let engine = by_hand.engine.clone();
    by_hand.compactor.free_bytes = Box::new(move || {
        sender.send(engine.is_behind()).unwrap();
        u64::MAX
    });
    by_hand.turn();
    let was_behind: Vec<bool> = receiver.try_iter().collect();
    assert!(was_behind[0] && !was_behind[was_behind.len() / 2]);
}

/// Why the engine has a lookup of its own. Without pinned tables, lsm-tree's is used.
#[cfg(target_os = "linux")]
#[test]
fn beyond_the_block_cache_a_lookup_reads_less_than_that_of_the_library() {
    const STORED: usize = 20_000;
    const LOOKUPS: usize = 1_000;
    let bytes_per_lookup = |pinned_bytes| {
        let directory = tempfile::tempdir().unwrap();
        let options = EngineOptions {
            pinned_bytes,
            // A 64th of the data.
            cache_bytes: 32 * 1024,
            ..EngineOptions::default()
        };
        let by_hand = ByHand::open(directory.path(), &options);
        (0..3).for_each(|run| by_hand.put((run..STORED).step_by(3), 100));
        let before = io_counter("rchar");
        for number in (0..LOOKUPS).map(|lookup| lookup * 7_919 % STORED) {
            assert!(by_hand.engine.get(&key(number)).unwrap().is_some());
        }
        (io_counter("rchar") - before) / LOOKUPS as u64
    };
    let own = bytes_per_lookup(u64::MAX);
    let of_library = bytes_per_lookup(0);
    println!("bytes read for each lookup: {own}, and {of_library} by the library");
    assert!(2 * own < of_library);
}
