//! Epochs whose index is lost: what the ledger allows then, and how their tombstones are found.

use super::epochs::{P, bench, flush, merged, settle, tombstone};
use super::*;

fn at(epoch: u64) -> [Settlement; 1] {
    [Settlement {
        partition: P,
        epoch: Epoch(epoch),
        chain: 7,
    }]
}

/// Collects all that may go below this floor; the number of records removed.
fn collect(store: &mut Store, floor: u64) -> u64 {
    let mut removed = 0;
    store.search_dead(vec![(P, Hlc(floor))]);
    while store.is_searching() {
        store.flusher().work().unwrap();
        removed += store.collect_found(100).unwrap().removed;
    }
    removed
}

fn collected(store: &Store) -> Epoch {
    store.reader().ledger().partition(P).collected
}

#[test]
fn a_repair_target_is_durable_and_only_a_full_repair_settles_up_to_it() {
    let bench = bench();
    let mut store = bench.open();
    store.close_epochs(Epoch(3)).unwrap();
    store.begin_full_repairs(&[(P, Epoch(4))]).unwrap();
    assert!(!store.reader().ledger().lacks_rows(P), "4 is not closed");
    store.begin_full_repairs(&[(P, Epoch(2))]).unwrap();
    drop(store);
    bench.disk.crash();
    let mut store = bench.open();
    assert_eq!(settle(&mut store, 1), SettleOutcome::LacksRows);
    assert_eq!(store.reader().leaves(Epoch(2), P).unwrap(), None);
    let mut finish = |epoch| store.finish_full_repairs(&at(epoch)).unwrap()[0];
    assert_eq!(finish(3), SettleOutcome::LacksRows);
    assert_eq!(finish(2), SettleOutcome::Raised);
    assert_eq!(settle(&mut store, 3), SettleOutcome::Raised);
}

/// A node that catches up would otherwise write a run file for each epoch in each flush.
#[test]
fn records_up_to_the_repair_target_leave_no_rows() {
    let bench = bench();
    let mut store = bench.open();
    store.close_epochs(Epoch(50)).unwrap();
    store.begin_full_repairs(&[(P, Epoch(49))]).unwrap();
    for epoch in 1..=50 {
        let dead = tombstone(&format!("key-{epoch}"), epoch * 100);
        assert_eq!(merged(&mut store, Purpose::Sync, dead), Merged::Applied);
    }
    flush(&mut store);
    let runs = store.reader().runs();
    assert!(runs.iter().map(|run| run.epoch).eq([Epoch(50)]), "{runs:?}");
}

#[test]
fn tombstones_without_rows_are_collected_by_the_rule_of_the_floor() {
    let mut bench = bench();
    bench.options.search_rows_max = 3;
    let mut store = bench.open();
    store.close_epochs(Epoch(4)).unwrap();
    store.begin_full_repairs(&[(P, Epoch(3))]).unwrap();
    for epoch in 1..=4 {
        for number in 0..5 {
            let dead = tombstone(&format!("{number}-{epoch}"), epoch * 100 + number);
            merged(&mut store, Purpose::Sync, dead);
        }
    }
    merge(&mut store, "alive", 150);
    assert_eq!(collect(&mut store, 1_000), 0, "nothing is settled");
    store.finish_full_repairs(&at(3)).unwrap();
    assert_eq!(
        (collect(&mut store, 301), collected(&store)),
        (12, Epoch(2))
    );
    assert_eq!((collect(&mut store, 900), collected(&store)), (3, Epoch(3)));
    settle(&mut store, 4);
    assert_eq!((collect(&mut store, 901), collected(&store)), (5, Epoch(4)));
    assert_eq!(store.reader().scan(P, None, 100).unwrap().len(), 1);
}

#[test]
fn tombstones_are_collected_if_their_rows_are_dropped_after_they_were_settled() {
    let mut bench = bench();
    bench.options.run_files_max = 1;
    let mut store = bench.open();
    merged(&mut store, Purpose::Sync, tombstone("dead", 100));
    flush(&mut store);
    store.close_epochs(Epoch(1)).unwrap();
    settle(&mut store, 1);
    merge(&mut store, "later", 200);
    flush(&mut store);
    assert_eq!(store.reader().runs().len(), 1);
    assert!(!store.reader().ledger().lacks_rows(P));
    assert_eq!(collect(&mut store, 150), 1);
}

#[test]
fn a_damaged_or_missing_run_file_costs_its_epochs_index_and_no_data() {
    const RUN: &str = "runs/0000000001-0000000001.run";
    let written = || {
        let bench = bench();
        let mut store = bench.open();
        merge(&mut store, "a", 100);
        merge(&mut store, "b", 200);
        flush(&mut store);
        store.close_epochs(Epoch(2)).unwrap();
        bench
    };
    let check = |mut store: Store| {
        let reader = store.reader();
        let error = reader.leaves(Epoch(1), P).unwrap_err();
        assert!(error.to_string().contains(RUN), "{error}");
        assert!(store.wants_flush());
        flush(&mut store);
        assert_eq!(reader.ledger().unverifiable, Epoch(1));
        assert_eq!(reader.leaves(Epoch(1), P).unwrap(), None);
        assert_eq!(reader.leaves(Epoch(2), P).unwrap().unwrap().row_count(), 1);
        assert_eq!(hlc_of(&reader, "a"), Some(100));
        assert!(!store.wants_flush());
    };
    let files = written().disk.files();
    let (_, length) = files.iter().find(|(name, _)| name == RUN).unwrap();
    for offset in 0..*length {
        let bench = written();
        assert!(bench.disk.rot(RUN, offset, 0x10));
        check(bench.open());
    }
    let bench = written();
    let store = bench.open();
    bench.disk.remove(RUN).unwrap();
    check(store);
    let bench = written();
    bench.disk.remove(RUN).unwrap();
    // A start that ends before it has recorded the loss must not forget it.
    drop(bench.open());
    check(bench.open());
}
