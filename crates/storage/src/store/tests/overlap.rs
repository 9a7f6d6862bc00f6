//! Reads of the engine that are in flight at the same time.

use std::sync::Barrier;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use super::watched::{Moment, Watched};
use super::*;

#[test]
fn a_merge_looks_up_the_old_records_together() {
    let engine = Watched::new(MemoryEngine::new());
    let all_in_flight = Barrier::new(64);
    let reads = Arc::new(AtomicUsize::new(0));
    let counted = reads.clone();
    engine.watch(move |moment| {
        if moment == Moment::OverlappedRead {
            all_in_flight.wait();
            counted.fetch_add(1, Relaxed);
        }
    });
    let options = StoreOptions {
        has_read_threads: true,
        ..StoreOptions::default()
    };
    let mut store = Store::open(Arc::new(FaultyDisk::new(1)), engine, options).unwrap();
    let records = Vec::from_iter((0..64).map(|key| record(&key.to_string(), 100, "value")));
    assert_eq!(store.merge(&records).unwrap(), [Merged::Applied; 64]);
    assert_eq!(reads.load(Relaxed), 64);
}

#[test]
fn large_and_unreadable_records_are_left_to_single_reads() {
    let mut bench = Bench::new();
    bench.options.cache_bytes_max = 0;
    let mut store = bench.open();
    let flushed = record("flushed", 100, "value");
    let large = record("large", 100, &"x".repeat(300_000));
    store.merge(&[flushed.clone(), large]).unwrap();
    merge(&mut store, "newer", 100);
    store.freeze().unwrap();
    store.flusher().work().unwrap();
    merge(&mut store, "newer", 101);
    bench.engine.fail_next_reads(1);
    let keys = ["failing", "flushed", "newer", "absent", "large"].map(Bytes::from);
    let newer = record("newer", 101, "value");
    assert_eq!(
        store.reader().get_together(&keys),
        [
            None,
            Some(Some(flushed)),
            Some(Some(newer)),
            Some(None),
            None
        ]
    );
}

#[test]
fn a_key_that_is_read_enters_the_record_cache_and_a_page_does_not() {
    let bench = Bench::new();
    let mut store = bench.open();
    let page = Record {
        body: Body::Collection(mds_types::Collection::Page, "page".into()),
        ..record("page", 100, "")
    };
    store.merge(&[page, record("key", 100, "value")]).unwrap();
    store.freeze().unwrap();
    store.flusher().work().unwrap();
    drop(store);
    let store = bench.open();
    let reader = store.reader();
    for (key, engine_gets) in [("key", 1), ("page", 2)] {
        let before = reader.stats().engine_gets;
        for _ in 0..2 {
            assert!(reader.get(key.as_bytes()).unwrap().is_some());
        }
        assert_eq!(reader.stats().engine_gets - before, engine_gets, "{key}");
    }
}
