//! Keys that arrive in order, as in a restore.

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

#[test]
fn a_restore_with_its_markers_and_deadlines_is_written_once() {
    const FLUSHES: usize = 30;
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    let mut written = BTreeSet::new();
    for number in 0..FLUSHES {
        by_hand
            .engine
            .ingest(&mut flush(number).into_iter())
            .unwrap();
        loop {
            let version = by_hand.tree.version();
            written.extend(version.tables().map(|file| (file.id(), file.bytes)));
            if by_hand.turn() != Next::Continue {
                break;
            }
        }
    }
    let written_bytes: u64 = written.iter().map(|(_, bytes)| bytes).sum();
    assert!(written_bytes < by_hand.bytes() * 5 / 4, "{written_bytes}");
    assert!(by_hand.tree.version().tables().count() < 2 * FLUSHES);

    let expected: std::collections::BTreeMap<_, _> = (0..FLUSHES).flat_map(flush).collect();
    for (key, value) in expected {
        assert_eq!(by_hand.engine.get(&key).unwrap(), value);
    }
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
    (0..LEVEL_0_RUNS_BEHIND).for_each(|_| by_hand.put([0, 9 * KEYS_IN_RUN].into_iter(), 1));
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
