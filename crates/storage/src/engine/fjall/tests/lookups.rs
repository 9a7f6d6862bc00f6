//! Lookups with pinned filters and indexes, against fjall's own.

use super::*;

const KEYS: usize = 6_000;

fn key(at: usize) -> Bytes {
    Bytes::from(format!("key:{at:06}"))
}

/// Every `step`th key: some removed, some stored apart, most in their table.
fn ingest_every(by_hand: &ByHand, step: usize) {
    let item = |at: usize| {
        let length = if at.is_multiple_of(50) { 2_000 } else { 100 };
        let value = Bytes::from(format!("{step}:{at:>length$}"));
        Ok((key(at), (at % 11 != step).then_some(value)))
    };
    let mut run = (0..KEYS).step_by(step).map(item);
    ingest(&by_hand.records, &by_hand.companion, &mut run).unwrap();
    by_hand.lookups.renew(&by_hand.records, || true);
}

fn assert_as_fjall(by_hand: &ByHand) {
    for key in (0..KEYS + 50).step_by(5).map(key) {
        // This also opens the files of values.
        let expected = by_hand.records.get(&key).unwrap().map(value_bytes);
        assert_eq!(by_hand.lookups.get(&key), Some(expected.clone()));
        if let Some(found) = by_hand.lookups.get_without_waiting(&key) {
            assert_eq!(found, expected);
        }
    }
}

#[test]
fn lookups_agree_with_fjall_whatever_is_pinned() {
    for (pinned_bytes, expected) in [(u64::MAX, 3), (1, 1), (0, 0)] {
        let directory = tempfile::tempdir().unwrap();
        let mut by_hand = ByHand::open(directory.path(), companion(Arc::new(sync_directory)));
        by_hand.lookups = Arc::new(Lookups::new(&by_hand.records, pinned_bytes));
        (1..=3).for_each(|step| ingest_every(&by_hand, step));
        assert_eq!(by_hand.lookups.pinned_tables(), (expected, 3));
        assert_as_fjall(&by_hand);
        // The last level has partitioned filters.
        assert_eq!(by_hand.purge().unwrap(), Purged::Whole);
        assert_eq!(by_hand.lookups.pinned_tables(), (expected.min(1), 1));
        assert_as_fjall(&by_hand);
    }
}

#[test]
fn an_absent_key_needs_no_disk_and_a_damaged_value_is_never_an_answer() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path()).unwrap();
    let pairs = [("a", 100), ("c", 2_000)];
    let item = |(key, length)| (Bytes::from(key), Some(Bytes::from(vec![0xa5; length])));
    engine.ingest(&mut pairs.into_iter().map(item)).unwrap();
    assert!(engine.get(b"c").unwrap().is_some());
    // It may find the compaction thread renewing the view.
    let deadline = Instant::now() + Duration::from_secs(30);
    while engine.get_without_waiting(b"b") != Some(None) {
        assert!(Instant::now() < deadline);
        thread::yield_now();
    }
    let lookups = engine.call(|open| Ok(open.lookups.clone())).unwrap();
    let home = engine.call(|open| Ok(open.records.path().to_owned()));
    let home = home.unwrap();
    for (folder, key) in [(BLOBS_DIRECTORY, b"c"), (TABLES_DIRECTORY, b"a")] {
        assert!(lookups.get(key).unwrap().is_some());
        for entry in fs::read_dir(home.join(folder)).unwrap() {
            let path = entry.unwrap().path();
            let mut bytes = fs::read(&path).unwrap_or_default();
            if let Some(at) = bytes.windows(64).position(|it| it == [0xa5; 64]) {
                bytes[at + 9] ^= 1;
                fs::write(&path, bytes).unwrap();
            }
        }
        assert_eq!(lookups.get(key), None);
        assert_eq!(engine.get_without_waiting(key), None);
    }
}

#[test]
fn a_small_level_0_is_merged_at_eight_runs() {
    let directory = tempfile::tempdir().unwrap();
    let by_hand = ByHand::open(directory.path(), companion(Arc::new(sync_directory)));
    ingest_every(&by_hand, 1);
    for expected in [0, 1, 2, 3, 4, 5, 6, 7, 0] {
        by_hand.compact().unwrap();
        assert_eq!(by_hand.records.tree.l0_run_count(), expected);
        ingest_every(&by_hand, 499);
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
    for (runs, is_paced) in [(4, true), (L0_RUNS_BEHIND, false)] {
        let directory = tempfile::tempdir().unwrap();
        let by_hand = ByHand::open(directory.path(), companion(Arc::new(sync_directory)));
        let steps = Arc::new(Steps::default());
        by_hand.companion.set_pace(steps.clone());
        (0..runs).for_each(|_| by_hand.ingest(0, 300, 1).unwrap());
        by_hand.renew_view();
        by_hand.compact().unwrap();
        assert_eq!(by_hand.records.tree.l0_run_count(), 0);
        assert_eq!(steps.0.load(Ordering::Relaxed) > 0, is_paced);
    }
}
