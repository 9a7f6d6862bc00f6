//! What may be seen, or be left by a loss of power, in the middle of a flush.

use mds_types::sweep;

use super::watched::{Moment, Watched};
use super::*;

#[test]
fn readers_see_every_record_while_it_moves_to_the_engine() {
    use std::sync::atomic::{AtomicU64, Ordering};
    let bench = Bench::new();
    let engine = Watched::new(bench.engine.clone());
    let disk = Arc::new(bench.disk.clone());
    let mut store = Store::open(disk, engine.clone(), bench.options.clone()).unwrap();
    let newest = Arc::new(AtomicU64::new(0));
    let seen = Arc::new(AtomicU64::new(0));
    let (reader, expected, count) = (store.reader(), newest.clone(), seen.clone());
    engine.watch(move |moment| {
        if moment != Moment::AroundIngest {
            return;
        }
        let hlc = expected.load(Ordering::SeqCst);
        assert_eq!(hlc_of(&reader, "k"), Some(hlc));
        let partition = partition_of(b"k", 4);
        let scanned = reader.scan(partition, None, 10).unwrap();
        assert_eq!(scanned[0].version.hlc.0, hlc);
        assert_eq!(count_live(&reader, partition, 0).unwrap(), 1);
        let rows = reader.index_rows(Epoch(0), None).unwrap();
        assert_eq!(rows[0].version.hlc.0, hlc);
        count.fetch_add(1, Ordering::SeqCst);
    });
    for hlc in 1..=6 {
        merge(&mut store, "k", hlc);
        newest.store(hlc, Ordering::SeqCst);
        store.freeze().unwrap();
        // Sometimes two tables wait, so that the older is flushed under the newer.
        if hlc % 3 != 1 {
            while store.flusher().work().unwrap() {}
        }
    }
    assert_eq!(seen.load(Ordering::SeqCst), 12);
}

/// Segments are gone for good before their commit points may go: else a power loss could bring an
/// old segment back, to be replayed over what is newer.
#[test]
fn no_segment_comes_back_after_its_index_is_dropped() {
    for seed in sweep::seeds(0..60) {
        let mut bench = Bench::new();
        bench.disk = FaultyDisk::new(seed);
        let mut store = bench.open();
        for hlc in 1..=4 {
            merge(&mut store, "k", 100 + hlc);
            store.freeze().unwrap();
            store.flusher().work().unwrap();
        }
        settle_and_collect(&mut store, 1);
        let reader = store.reader();
        assert_eq!(reader.drop_collected_index().unwrap(), 4);
        drop(store);
        bench.disk.crash();
        let store = bench.open();
        assert_eq!(hlc_of(&store.reader(), "k"), Some(104));
        assert_eq!(store.reader().stats().table_records, 0);
        assert!(store.reader().runs().is_empty());
    }
}
