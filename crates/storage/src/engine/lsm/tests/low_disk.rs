//! Compaction on a disk that is below its reserve, and past damaged files.

use super::*;

/// Fills a disk until its reserve is reached, overwrites every second value with a short one as a
/// delete does, and compacts until that frees nothing more. Returns the percentage that is left.
fn delete_half_on_a_full_disk(count: usize, value_bytes: usize, has_new_format: bool) -> u64 {
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &small_files());
    if has_new_format {
        by_hand.engine.convert(|_| None).unwrap();
    }
    // Each run has keys from everywhere, as a log segment has. Their number is odd, so that each
    // loses half of its values.
    let runs = (count * value_bytes / MIB as usize) | 1;
    for run in 0..runs {
        by_hand.put((run..count).step_by(runs), value_bytes);
        by_hand.settle();
    }
    let before = by_hand.bytes();
    by_hand.leave_free(MIB);
    for run in 0..4 {
        by_hand.put((2 * run..count).step_by(8), 1);
        by_hand.settle();
    }
    for number in (0..count).step_by(7) {
        let expected = if number % 2 == 0 { 1 } else { value_bytes };
        assert_eq!(
            by_hand.engine.get(&key(number)).unwrap().unwrap().len(),
            expected
        );
    }
    by_hand.sweep();
    100 * by_hand.bytes() / before
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn deleted_large_values_leave_a_disk_that_has_no_room_for_a_copy_of_the_rest() {
    for has_new_format in [false, true] {
        let percent = delete_half_on_a_full_disk(600, 40_000, has_new_format);
        assert!(percent < 55, "{percent}");
    }
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn deleted_small_values_leave_a_disk_that_has_no_room_for_a_copy_of_the_rest() {
    let percent = delete_half_on_a_full_disk(40_000, 600, false);
    assert!(percent < 55, "{percent}");
}

#[test]
fn a_damaged_table_stalls_compaction_and_nothing_else() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path()).unwrap();
    let value = |at: usize| Bytes::from(format!("{at:0100}"));
    let mut all = (0..2_000).map(|at| (key(at), Some(value(at))));
    engine.ingest(&mut all).unwrap();
    let tables = engine.call(|open| Ok(open.tree.folder.path.join(TABLES_DIRECTORY)));
    drop(engine);
    let table = fs::read_dir(tables.unwrap()).unwrap().next().unwrap();
    let path = table.unwrap().path();
    let mut bytes = fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 16;
    fs::write(&path, bytes).unwrap();

    let mut by_hand = ByHand::open(directory.path(), &small_files());
    let engine = by_hand.engine.clone();
    for _ in 0..3 * LEVEL_0_RUNS_BEHIND {
        let mut ends = [0, 1_999].into_iter().map(|at| (key(at), Some(value(7))));
        engine.ingest(&mut ends).unwrap();
        by_hand.sweep();
        assert!(by_hand.tree.version().level_0_runs() < LEVEL_0_RUNS_BEHIND);
    }
    assert!(engine.backlog().is_stalled && engine.has_met_damage());
    assert!(!engine.is_behind());
    assert_eq!(engine.get(&key(0)).unwrap(), Some(value(7)));
    let read = |at: &usize| engine.get(&key(*at)).map(Option::unwrap);
    let unreadable = (0..2_000).filter(|at| read(at).is_err()).count();
    assert!((1..100).contains(&unreadable), "{unreadable}");
}
