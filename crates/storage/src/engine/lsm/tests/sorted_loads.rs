//! Keys that arrive in order, as in a restore, a copy or a repair.

use mds_types::PartitionId;

use super::*;
use crate::keys::{Keyspace, engine_key};

const KEYS_IN_FLUSH: usize = 150;
const VALUE_BYTES: usize = 16 * 1024;

fn record_key(name: &[u8]) -> Bytes {
    engine_key(PartitionId(4), Keyspace::Eventual, name)
}

/// A marker, the next keys, and a deadline.
fn flush(number: usize) -> Vec<RunItem> {
    let value = Bytes::from(vec![number as u8; VALUE_BYTES]);
    let mut run = vec![(record_key(b"\0marker"), Some(key(number)))];
    for place in 0..KEYS_IN_FLUSH {
        let name = key(number * KEYS_IN_FLUSH + place);
        run.push((record_key(&name), Some(value.clone())));
    }
    let deadline = engine_key(PartitionId(4), Keyspace::Deadlines, &key(number * 7 % 10));
    run.push((deadline, Some(Bytes::new())));
    run
}

/// All tables that there have been, with their sizes.
#[derive(Default)]
struct Written(BTreeSet<(FileId, u64)>);

impl Written {
    fn settle(&mut self, by_hand: &mut ByHand) {
        loop {
            let version = by_hand.tree.version();
            let tables = version.tables().map(|file| (file.id(), file.bytes));
            self.0.extend(tables);
            if by_hand.turn() != Next::Continue {
                break;
            }
        }
    }

    fn bytes(&self) -> u64 {
        self.0.iter().map(|(_, bytes)| bytes).sum()
    }
}

#[test]
fn a_restore_with_its_markers_and_deadlines_is_written_once() {
    const FLUSHES: usize = 30;
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    let mut written = Written::default();
    for number in 0..FLUSHES {
        by_hand
            .engine
            .ingest(&mut flush(number).into_iter())
            .unwrap();
        written.settle(&mut by_hand);
    }
    let written_bytes = written.bytes();
    assert!(written_bytes < by_hand.bytes() * 5 / 4, "{written_bytes}");
    assert!(by_hand.tree.version().tables().count() < 2 * FLUSHES);

    let expected: std::collections::BTreeMap<_, _> = (0..FLUSHES).flat_map(flush).collect();
    for (key, value) in expected {
        assert_eq!(by_hand.engine.get(&key).unwrap(), value);
    }
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn a_repair_among_a_few_older_keys_is_rewritten_once() {
    const KEYS_IN_RUN: usize = 100;
    const RECORD_BYTES: usize = 10_000;
    for runs in [8, 80] {
        let directory = tempfile::tempdir().unwrap();
        let mut by_hand = ByHand::open(directory.path(), &small_files());
        let keys = runs * KEYS_IN_RUN;
        by_hand.put((0..=keys).step_by(KEYS_IN_RUN / 2), 1);
        by_hand.settle();
        let mut written = Written::default();
        for first in (0..keys).step_by(KEYS_IN_RUN) {
            by_hand.put(first..first + KEYS_IN_RUN, RECORD_BYTES);
            written.settle(&mut by_hand);
        }
        let written_bytes = written.bytes();
        let times = written_bytes as f64 / by_hand.bytes() as f64;
        assert!(times < 2.1, "{runs} runs are written {times} times");
        for number in 0..=keys {
            let length = if number < keys { RECORD_BYTES } else { 1 };
            let value = by_hand.engine.get(&key(number)).unwrap();
            assert_eq!(value.unwrap(), vec![number as u8; length]);
        }
    }
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn a_copy_under_scattered_writes_is_written_once() {
    const KEYS_IN_RUN: usize = 200;
    const RECORD_BYTES: usize = 10_000;
    for runs in [8, 80] {
        let directory = tempfile::tempdir().unwrap();
        let mut by_hand = ByHand::open(directory.path(), &small_files());
        let keys = runs * KEYS_IN_RUN;
        let mut written = Written::default();
        for run in 0..runs {
            // The copy brings the even keys, and clients write odd ones.
            let first = run * KEYS_IN_RUN;
            by_hand.put((first..first + KEYS_IN_RUN).step_by(2), RECORD_BYTES);
            written.settle(&mut by_hand);
            by_hand.put((2 * run + 1..keys).step_by(keys / 8), 1_000);
        }
        let times = written.bytes() as f64 / by_hand.bytes() as f64;
        assert!(times < 1.2, "{runs} runs are written {times} times");
        for number in (0..keys).step_by(2) {
            let value = by_hand.engine.get(&key(number)).unwrap();
            assert_eq!(value.unwrap(), vec![number as u8; RECORD_BYTES]);
        }
    }
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn a_copy_is_rewritten_once_if_scattered_writes_have_reached_the_last_level() {
    const KEYS_IN_RUN: usize = 200;
    const RECORD_BYTES: usize = 10_000;
    for runs in [8, 80] {
        let directory = tempfile::tempdir().unwrap();
        let mut by_hand = ByHand::open(directory.path(), &small_files());
        let keys = runs * KEYS_IN_RUN;
        by_hand.put((1..keys).step_by(keys / 100), RECORD_BYTES);
        by_hand.settle();
        let mut written = Written::default();
        for run in 0..runs {
            // The copy brings the even keys, and clients write odd ones.
            by_hand.put((2 * run + 3..keys).step_by(keys / 8), 1_000);
            let first = run * KEYS_IN_RUN;
            by_hand.put((first..first + KEYS_IN_RUN).step_by(2), RECORD_BYTES);
            written.settle(&mut by_hand);
        }
        let times = written.bytes() as f64 / by_hand.bytes() as f64;
        assert!(times < 2.4, "{runs} runs are written {times} times");
        for number in (0..keys).step_by(2) {
            let value = by_hand.engine.get(&key(number)).unwrap();
            assert_eq!(value.unwrap(), vec![number as u8; RECORD_BYTES]);
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_runs_of_a_repair_are_not_read_again_for_each_one_before_them() {
    const KEYS_IN_RUN: usize = 3_000;
    for runs in [2, 20] {
        let directory = tempfile::tempdir().unwrap();
        let mut by_hand = ByHand::open(directory.path(), &small_files());
        let keys = runs * KEYS_IN_RUN;
        by_hand.put([0, keys].into_iter(), 1);
        by_hand.settle();
        for first in (0..keys).step_by(KEYS_IN_RUN) {
            by_hand.put(first + 1..first + KEYS_IN_RUN, 200);
        }
        let before = io_counter("rchar");
        by_hand.settle();
        let times = (io_counter("rchar") - before) as f64 / by_hand.bytes() as f64;
        assert!(times < 2.5, "{runs} runs are read {times} times");
    }
}

#[test]
fn a_table_passes_no_older_value_or_removal_of_its_keys() {
    // With the last key in the last level, the tables have to be merged there.
    let cases = [100, 113, 119].map(|shared| [(shared, 99), (shared, 500)]);
    for older in [Some(Bytes::from("older")), None] {
        for (shared, last_key) in cases.into_iter().flatten() {
            let directory = tempfile::tempdir().unwrap();
            let mut by_hand = ByHand::open(directory.path(), &small_files());
            by_hand.put((0..80).chain([last_key]), 10_000);
            by_hand.settle();
            let scattered = [0, shared, 1_000].map(|number| (key(number), older.clone()));
            by_hand.engine.ingest(&mut scattered.into_iter()).unwrap();
            by_hand.put(100..200, 10_000);
            by_hand.settle();
            let value = by_hand.engine.get(&key(shared)).unwrap();
            assert_eq!(value.unwrap(), vec![shared as u8; 10_000]);
            let is_moved = |number| {
                let view = by_hand.tree.view();
                let found = view.find(&key(number), 0..1, u64::MAX, Wait::Yes);
                found.unwrap().is_some()
            };
            assert!(is_moved(160), "the tables without a shared key have stayed");
        }
    }
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn scattered_keys_are_written_little_more_often_in_a_tree_of_ten_times_the_size() {
    // As by default, a flush is a fifth of a full table.
    const KEYS_IN_FLUSH: usize = 50;
    let times = [50, 500].map(|flushes| {
        let directory = tempfile::tempdir().unwrap();
        let mut by_hand = ByHand::open(directory.path(), &small_files());
        let mut written = Written::default();
        for flush in 0..flushes {
            by_hand.put((flush..flushes * KEYS_IN_FLUSH).step_by(flushes), 1_000);
            written.settle(&mut by_hand);
        }
        written.bytes() as f64 / by_hand.bytes() as f64
    });
    assert!(times[1] < 1.4 * times[0], "{times:?}");
}

#[test]
fn a_flush_of_scattered_keys_has_few_tables() {
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    let starts = (0..8).map(|number| number * KEYS_IN_FLUSH);
    for start in starts.clone() {
        by_hand.put(start + 1..start + KEYS_IN_FLUSH, VALUE_BYTES);
        by_hand.settle();
    }
    by_hand.put(starts, 1);
    assert_eq!(by_hand.tree.version().runs.last().unwrap().len(), 4);
}

#[test]
fn a_small_run_of_deadlines_does_not_let_a_copy_outrun_compaction() {
    const KEYS_IN_RUN: usize = 1_000;
    const RECORD_BYTES: usize = 1_000;
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    // Clients write all over the partition, so nothing can be moved.
    (0..LEVEL_0_RUNS_BEHIND).for_each(|_| by_hand.put([0, 9 * KEYS_IN_RUN].into_iter(), 30_000));
    by_hand.put(1..KEYS_IN_RUN, RECORD_BYTES);
    by_hand.put([9 * KEYS_IN_RUN].into_iter(), 1);
    let (sender, receiver) = mpsc::channel();
    let engine = by_hand.engine.clone();
    // A step calls this after each 64 KiB that it has read.
    by_hand.compactor.free_bytes = Box::new(move || {
        sender.send(engine.is_behind()).unwrap();
        u64::MAX
    });
    while by_hand.tree.version().level_0_runs() > LEVEL_0_RUNS_BEHIND + 1 {
        by_hand.turn();
    }
    let was_behind: Vec<bool> = receiver.try_iter().collect();
    assert!(was_behind.len() > 10, "{was_behind:?}");
    assert!(was_behind[..10].iter().all(|is_behind| *is_behind));
}
