//! The cost of the epoch index at two sizes, ten times apart. Every reader of an epoch reads its
//! run files about once, and holds one block of each instead of their rows.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::ops::Range;

use bytes::Bytes;
use mds_disk::FaultyDisk;
use mds_storage::RowScope;
use mds_storage::engine::MemoryEngine;
use mds_storage::store::{
    FsyncPolicy, PageLimit, Scrub, ScrubOptions, Settlement, Since, Store, StoreOptions,
};
use mds_testkit::allocations::{Counting, measure};
use mds_testkit::costs::{Costs, Growth, assert_growth, metered_disk, metered_engine};
use mds_types::{Body, Epoch, Hlc, NodeId, PartitionId, Record, Version};

#[global_allocator]
static COUNTING: Counting = Counting;

const PARTITION: PartitionId = PartitionId(0);
const EPOCH: Epoch = Epoch(1);
const ROWS_PER_FILE: u64 = 2_000;
const PAGE_ROWS: usize = 100;

/// Also the size of a window of changed keys, which cannot be less.
const SEGMENT_BYTES: usize = 1024 * 1024;

fn record(number: u64, epoch: Epoch) -> Record {
    Record {
        key: Bytes::from(format!("key:{:016x}", number.reverse_bits())),
        version: Version {
            hlc: Hlc(epoch.0 << 32 | number),
            node: NodeId(1),
        },
        epoch,
        expires_at_ms: None,
        body: Body::Value(Bytes::from_static(b"value")),
    }
}

fn write_file(store: &mut Store, numbers: Range<u64>, epoch: Epoch) {
    let records: Vec<Record> = numbers.map(|number| record(number, epoch)).collect();
    store.merge(&records).unwrap();
    store.freeze().unwrap();
    while store.flusher().work().unwrap() {}
}

/// A store that has been restarted, so that it knows nothing of its closed epoch.
fn restarted_store(disk: &FaultyDisk, files: u64) -> Store {
    let engine = metered_engine(&MemoryEngine::new());
    let options = StoreOptions {
        partition_count: 1,
        fsync: FsyncPolicy::Os,
        cache_bytes_max: 0,
        search_rows_max: PAGE_ROWS,
        segment_bytes_max: SEGMENT_BYTES,
        ..StoreOptions::default()
    };
    let open = || Store::open(metered_disk(disk), engine.clone(), options.clone()).unwrap();
    let mut store = open();
    for file in 0..files {
        let numbers = file * ROWS_PER_FILE..(file + 1) * ROWS_PER_FILE;
        write_file(&mut store, numbers, EPOCH);
    }
    store.close_epochs(EPOCH).unwrap();
    drop(store);
    open()
}

/// The activity gets the number of rows, and may read the index so many times.
fn assert_streams(passes: f64, activity: impl Fn(&mut Store, u64)) {
    const SMALL: u64 = 3;
    const LARGE: u64 = 30;
    const BYTES_PER_FILE_MAX: u64 = 5_000;
    let [small_peak, large_peak] = [SMALL, LARGE].map(|files| {
        let disk = FaultyDisk::new(1);
        let mut store = restarted_store(&disk, files);
        let index_bytes: u64 = store.reader().runs().iter().map(|run| run.bytes).sum();
        let before = disk.counts().read_bytes;
        let usage = measure(|| activity(&mut store, files * ROWS_PER_FILE));
        let read = (disk.counts().read_bytes - before) as f64 / index_bytes as f64;
        assert!(read <= 1.1 * passes, "{files} files are read {read} times");
        usage.peak as u64
    });
    let allowed = small_peak + (LARGE - SMALL) * BYTES_PER_FILE_MAX * passes.ceil() as u64;
    assert!(large_peak <= allowed, "{small_peak} and {large_peak} bytes");
}

#[test]
fn hashing_an_epoch() {
    assert_streams(1.0, |store, rows| {
        let leaves = store.reader().leaves(EPOCH, PARTITION).unwrap().unwrap();
        assert_eq!(leaves.row_count(), rows);
    });
}

#[test]
fn two_replicas_read_its_pages_at_different_speeds() {
    assert_streams(2.0, |store, rows| {
        let scope = RowScope::of(EPOCH, PARTITION);
        let mut positions = [Some(scope.start()), Some(scope.start())];
        let mut count = 0;
        while positions.iter().any(Option::is_some) {
            for (position, size) in positions.iter_mut().zip([PAGE_ROWS, 2 * PAGE_ROWS]) {
                if let Some(from) = position.take() {
                    let page = store
                        .reader()
                        .row_page(&scope, from, size, 1 << 20)
                        .unwrap();
                    count += page.rows.len() as u64;
                    *position = page.next();
                }
            }
        }
        assert_eq!(count, 2 * rows);
    });
}

#[test]
fn the_scrub() {
    assert_streams(1.0, |store, rows| {
        let options = ScrubOptions {
            dead_by_ms: 0,
            left_out_ms: 0,
        };
        let mut scrub = Scrub::new(PARTITION, options);
        let mut looked_at = 0;
        loop {
            let step = scrub.step(&store.reader(), PAGE_ROWS).unwrap();
            assert_eq!(step.findings, []);
            looked_at += step.looked_at;
            if step.is_done {
                break;
            }
        }
        assert_eq!(looked_at, 2 * rows, "each record and each row");
    });
}

#[test]
fn the_search_for_tombstones() {
    assert_streams(1.0, |store, _| {
        let settlement = Settlement {
            partition: PARTITION,
            epoch: EPOCH,
            chain: 1,
        };
        store.settle(&[settlement]).unwrap();
        store.search_dead(vec![(PARTITION, Hlc(u64::MAX))]);
        while store.is_searching() {
            store.flusher().work().unwrap();
            store.collect_found(PAGE_ROWS).unwrap();
        }
        assert_eq!(
            store.reader().ledger().partition(PARTITION).collected,
            EPOCH
        );
    });
}

#[test]
fn the_last_page_of_a_copy() {
    assert_streams(0.1, |store, _| {
        let rows = store
            .reader()
            .superseded_rows(PARTITION, PAGE_ROWS, 1 << 20);
        assert_eq!(rows.unwrap().len(), PAGE_ROWS);
    });
}

#[test]
fn merging_superseded_versions_reads_no_run_file() {
    let disk = FaultyDisk::new(1);
    let mut store = restarted_store(&disk, 2);
    let reader = store.reader();
    let rows = reader.index_rows(EPOCH, None).unwrap();
    let leaves = reader.leaves(EPOCH, PARTITION).unwrap();
    let newer = (0..2 * ROWS_PER_FILE).map(|number| record(number, Epoch(2)));
    store.merge(&newer.collect::<Vec<_>>()).unwrap();

    let before = disk.counts().read_bytes;
    let offered: Vec<_> = rows.iter().map(|row| (EPOCH, row.clone())).collect();
    store.merge_rows(&offered).unwrap();
    assert_eq!(disk.counts().read_bytes, before);
    assert_eq!(reader.index_rows(EPOCH, None).unwrap(), rows);
    assert_eq!(reader.leaves(EPOCH, PARTITION).unwrap(), leaves);
}

/// What a backup pays for the keys of the first `changed_files`, which were written again since its
/// last pin. Each page is a message.
fn costs_of_a_delta(files: u64, changed_files: u64) -> Costs {
    let mut store = restarted_store(&FaultyDisk::new(1), files);
    store.track_changes(1).unwrap();
    let since = Since {
        settled: Epoch(0),
        position: Some(store.pin(&[PARTITION]).unwrap().position(PARTITION)),
        lists_earlier_keys: false,
    };
    for file in 0..changed_files {
        let numbers = file * ROWS_PER_FILE..(file + 1) * ROWS_PER_FILE;
        write_file(&mut store, numbers, Epoch(2));
    }
    let limit = PageLimit {
        records: PAGE_ROWS,
        bytes: usize::MAX,
    };
    let mut messages = 0;
    let mut changed = 0;
    let costs = Costs::of(|| {
        let pin = store.pin(&[PARTITION]).unwrap();
        let mut after = None;
        while messages == 0 || after.is_some() {
            let page = pin.changes((PARTITION, &[]), since, (after.as_deref(), &[]), limit);
            let page = page.unwrap().expect("the changes are known");
            messages += 1;
            changed += page.records.len() as u64;
            after = page.end;
        }
    });
    assert_eq!(changed, changed_files * ROWS_PER_FILE);
    Costs { messages, ..costs }
}

#[test]
fn the_delta_of_a_backup_costs_what_has_changed() {
    const CHANGED_FILES: u64 = 3;
    assert_growth(Growth::Flat, CHANGED_FILES, |files| {
        costs_of_a_delta(files, CHANGED_FILES)
    });
}

#[test]
fn a_delta_of_all_keys_costs_the_same_for_each_key() {
    const FILES_IN_A_WINDOW: u64 = 7;
    assert_growth(Growth::Linear, FILES_IN_A_WINDOW, |files| {
        costs_of_a_delta(files, files)
    });
}
