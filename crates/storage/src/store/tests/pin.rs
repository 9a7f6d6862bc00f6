//! A pin shows one instant, whatever the store does afterwards.

use std::collections::BTreeMap;

use mds_types::mutation::{Mutation, assert_noticed};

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

#[test]
fn only_a_large_table_is_frozen_for_a_pin() {
    let mut store = Bench::new().open();
    let records = (0..5_000).map(|number| record(&format!("k{number}"), 1, "v"));
    let records: Vec<Record> = records.collect();
    for (part, frozen) in [(&records[..10], 0), (&records[10..], 1)] {
        store.merge(part).unwrap();
        store.prepare_pin().unwrap();
        assert_eq!(store.reader().stats().frozen_tables, frozen);
    }
}
