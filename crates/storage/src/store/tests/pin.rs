//! A pin shows one instant, whatever the store does afterwards.

use std::collections::BTreeMap;

use mds_mutations::{Mutation, assert_noticed};

use super::watched::{Moment, Watched};
use super::*;

const ALL: [PartitionId; 4] = [
    PartitionId(0),
    PartitionId(1),
    PartitionId(2),
    PartitionId(3),
];

fn limit(records: usize) -> PageLimit {
    PageLimit {
        records,
        bytes: 400,
    }
}

fn pinned(pin: &Pin, partition: PartitionId, records: usize) -> Vec<Record> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let page = pin.scan((partition, &[]), after.as_deref(), limit(records));
        let page = page.unwrap();
        assert!(page.records.len() <= records);
        all.extend(page.records);
        match page.end {
            Some(end) => after = Some(end),
            None => return all,
        }
    }
}

/// Merges, deletes, freezes, flushes, collects and wipes at random, with a pin every few steps.
/// Counts the partitions of pins that differ from the store at their instant.
fn pins_that_change() -> usize {
    let mut changed = 0;
    for seed in 0..8u64 {
        let bench = Bench::new();
        let mut store = bench.open();
        let mut pins = Vec::new();
        for step in 0..200u64 {
            let drawn = xxhash_rust::xxh3::xxh3_64_with_seed(&step.to_le_bytes(), seed);
            let mut next = record(&format!("k{}", drawn / 16 % 40), 100 + 10 * step, "value");
            match drawn % 16 {
                0 => drop(store.freeze()),
                1 => drop(store.flusher().work().unwrap()),
                2 => settle_and_collect(&mut store, next.epoch.0 - 1),
                3 => {
                    let scan = |it| (it, store.reader().scan(it, None, 1_000).unwrap());
                    let expected = BTreeMap::from(ALL.map(scan));
                    pins.push((store.pin(&ALL).unwrap(), expected));
                }
                kind => {
                    if kind < 8 {
                        next.body = Body::Tombstone;
                    }
                    store.merge(&[next]).unwrap();
                }
            }
        }
        store.begin_wipe(&ALL).unwrap();
        while store.continue_wipe().unwrap() != WipeProgress::Done {
            store.flusher().work().unwrap();
        }
        for (pin, expected) in &pins {
            for (partition, records) in expected {
                let differs = |size: &usize| pinned(pin, *partition, *size) != *records;
                changed += [1, 3, 100].iter().filter(|size| differs(size)).count();
                for key in (0..40).map(|number| Bytes::from(format!("k{number}"))) {
                    let page = pin.get((*partition, &[]), std::slice::from_ref(&key), limit(2));
                    let expected = records.iter().find(|it| it.key == key);
                    assert_eq!(page.unwrap().records.first(), expected);
                }
            }
        }
    }
    changed
}

#[test]
fn a_pin_outlasts_merges_flushes_collection_and_wipes() {
    assert_noticed(Mutation::CutReadsStore, pins_that_change);
}

#[test]
fn a_pin_has_what_is_flushed_while_it_is_taken() {
    assert_noticed(Mutation::EnginePinnedFirst, || {
        let bench = Bench::new();
        let engine = Watched::new(bench.engine.clone());
        let disk = Arc::new(bench.disk.clone());
        let mut store = Store::open(disk, engine.clone(), bench.options.clone()).unwrap();
        let flusher = store.flusher();
        engine.watch(move |moment| {
            if moment == Moment::AfterSnapshot {
                assert!(flusher.work().unwrap());
            }
        });
        merge(&mut store, "k", 1);
        store.freeze().unwrap();
        let pin = store.pin(&ALL).unwrap();
        1 - pinned(&pin, partition_of(b"k", 4), 10).len()
    });
}

fn tracked_pin(store: &mut Store, life: u64) -> (Pin, Since) {
    store.track_changes(life).unwrap();
    let (pin, partition) = (store.pin(&ALL).unwrap(), partition_of(b"{p}", 4));
    let since = Since {
        settled: pin.ledger().partition(partition).settled,
        position: Some(pin.position(partition)),
        lists_earlier_keys: false,
    };
    (pin, since)
}

/// The changed keys, without their hash tag.
fn changed(pin: &Pin, since: Since) -> Option<String> {
    let page = pin.changes(
        (partition_of(b"{p}", 4), &[]),
        since,
        (None, &[]),
        limit(100),
    );
    Some(
        page.unwrap()?
            .records
            .iter()
            .map(|it| char::from(it.key[3]))
            .collect(),
    )
}

fn flush_all(store: &mut Store) {
    store.freeze().unwrap();
    while store.flusher().work().unwrap() {}
}

#[test]
fn changes_are_exact_in_memory_and_by_segment_after_collection_and_a_restart() {
    use Mutation::{DeltaSinceWatermark, DeltaWithoutIndex, DroppedRowsUnnoticed};
    for bug in [DeltaWithoutIndex, DeltaSinceWatermark, DroppedRowsUnnoticed] {
        assert_noticed(bug, wrong_lists_after_a_restart);
    }
}

fn wrong_lists_after_a_restart() -> usize {
    let bench = Bench::new();
    let mut store = bench.open();
    merge(&mut store, "{p}a", 100);
    flush_all(&mut store);
    merge(&mut store, "{p}b", 101);
    merge(&mut store, "{p}c", 102);
    let (_, since) = tracked_pin(&mut store, 1);
    merge(&mut store, "{p}c", 103);
    flush_all(&mut store);
    merge(&mut store, "{p}d", 104);
    let (pin, latest) = tracked_pin(&mut store, 1);
    merge(&mut store, "{p}e", 105);
    assert_eq!(changed(&pin, since).unwrap(), "cd");
    assert_eq!(changed(&pin, latest).unwrap(), "");
    settle_and_collect(&mut store, 5);
    flush_all(&mut store);
    store.reader().drop_collected_index().unwrap();
    drop((pin, store));

    let mut store = bench.open();
    if changed(&tracked_pin(&mut store, 2).0, since).unwrap() != "bcde" {
        return 1;
    }
    // Without a backup for so long, the rows go.
    settle_and_collect(&mut store, 1_000);
    store.reader().drop_collected_index().unwrap();
    assert_eq!(store.reader().stats().run_files, 0);
    merge(&mut store, "{p}f", 200_000);
    flush_all(&mut store);
    let (pin, _) = tracked_pin(&mut store, 2);
    assert_eq!(changed(&pin, since), None);
    // Other members list the settled epochs for one without a position.
    let position = None;
    assert_eq!(changed(&pin, Since { position, ..since }).unwrap(), "f");
    0
}

#[test]
fn a_list_of_changes_that_exceeds_its_memory_is_read_in_windows() {
    let mut bench = Bench::new();
    bench.options.segment_bytes_max = 1024 * 1024;
    let mut store = bench.open();
    let (_, since) = tracked_pin(&mut store, 1);
    let keys = Vec::from_iter((0..1_200).map(|number| format!("{{p}}{number:03000}")));
    // Each segment has keys from all over the partition. The last stays in memory.
    for segment in 0..4 {
        flush_all(&mut store);
        for key in keys.iter().skip(segment).step_by(4) {
            merge(&mut store, key, 100);
        }
    }
    let (pin, _) = tracked_pin(&mut store, 1);
    let place = (partition_of(b"{p}", 4), &[][..]);
    let limit = PageLimit {
        records: 10_000,
        bytes: usize::MAX,
    };
    let mut listed = Vec::new();
    let mut after = None;
    let mut pages = 0;
    while pages == 0 || after.is_some() {
        let page = pin.changes(place, since, (after.as_deref(), &[]), limit);
        let page = page.unwrap().unwrap();
        listed.extend(page.records.into_iter().map(|record| record.key));
        after = page.end;
        pages += 1;
    }
    assert!(
        listed == keys && pages > 1,
        "{} keys in {pages} pages",
        listed.len()
    );
}

#[test]
fn changes_are_unknown_in_an_older_copy_of_the_store_and_after_a_wipe() {
    let benches = [Bench::new(), Bench::new()];
    let [mut store, copy] = benches.each_ref().map(|bench| {
        let mut store = bench.open();
        tracked_pin(&mut store, 1);
        store
    });
    merge(&mut store, "{p}a", 100);
    flush_all(&mut store);
    let (_, since) = tracked_pin(&mut store, 1);
    drop(copy);
    for life in 2..4 {
        let mut copy = benches[1].open();
        merge(&mut copy, "{p}b", 100 + life);
        flush_all(&mut copy);
        assert_eq!(changed(&tracked_pin(&mut copy, life).0, since), None);
    }

    store.begin_wipe(&ALL).unwrap();
    while store.continue_wipe().unwrap() != WipeProgress::Done {
        store.flusher().work().unwrap();
    }
    store.hold(&ALL).unwrap();
    assert_eq!(changed(&tracked_pin(&mut store, 1).0, since), None);
}

/// The epochs in which a backup of each 20th epoch has to read everything, beside one of each
/// epoch, and the run files that are left.
fn full_reads_and_run_files(epoch_interval_ms: u64) -> (Vec<u64>, u64) {
    let mut bench = Bench::new();
    bench.options.backup_epochs_min = crate::store::backup_epochs_of(epoch_interval_ms);
    let mut store = bench.open();
    let (mut marks, mut full_reads) = ([tracked_pin(&mut store, 1).1; 2], Vec::new());
    for epoch in 1..=100 {
        merge(&mut store, "{p}a", 100 * epoch);
        flush_all(&mut store);
        settle_and_collect(&mut store, epoch);
        store.reader().drop_collected_index().unwrap();
        for (mark, _) in marks
            .iter_mut()
            .zip([1, 20])
            .filter(|(_, every)| epoch % every == 0)
        {
            let (pin, next) = tracked_pin(&mut store, 1);
            full_reads.extend(
                changed(&pin, std::mem::replace(mark, next))
                    .is_none()
                    .then_some(epoch),
            );
        }
    }
    (full_reads, store.reader().stats().run_files)
}

#[test]
fn rows_are_kept_only_as_far_back_as_the_least_frequent_backup_reaches() {
    assert_eq!(full_reads_and_run_files(15 * 60_000), (vec![20], 31));
}

#[test]
fn the_first_hourly_base_finds_its_rows_if_epochs_are_short() {
    assert_eq!(full_reads_and_run_files(3 * 60_000), (vec![], 55));
}

#[test]
fn no_pin_is_read_while_the_engine_may_return_older_values() {
    let bench = Bench::new();
    let mut store = bench.open();
    let earlier = store.pin(&ALL).unwrap();
    bench.engine.set_trust(crate::engine::Trust::Doubtful);
    for pin in [earlier, store.pin(&ALL).unwrap()] {
        let place = (ALL[0], &[][..]);
        let scanned = pin.scan(place, None, limit(10));
        assert!(scanned.unwrap_err().is_damage());
        let read = pin.get(place, &["key".into()], limit(10));
        assert!(read.unwrap_err().is_damage());
    }
}
