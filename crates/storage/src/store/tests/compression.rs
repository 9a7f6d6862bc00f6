//! When values are compressed, and that no reader can tell.

use std::sync::atomic::Ordering::Relaxed;

use super::epochs::flush;
use super::watched::Watched;
use super::*;
use crate::stored;

const ONLY: PartitionId = PartitionId(0);

fn long(key: &str, hlc: u64) -> Record {
    record(key, hlc, &"text ".repeat(2_000))
}

fn uncached() -> Bench {
    let mut bench = Bench::new();
    bench.options.partition_count = 1;
    bench.options.cache_bytes_max = 0;
    bench
}

fn open_watched(bench: &Bench) -> (Store, Arc<Watched>) {
    let engine = Watched::new(bench.engine.clone());
    let disk = Arc::new(bench.disk.clone());
    let store = Store::open(disk, engine.clone(), bench.options.clone());
    (store.unwrap(), engine)
}

/// For each record of an engine, whether it is compressed.
pub(super) fn forms(engine: &dyn Engine) -> Vec<bool> {
    let page = engine.scan(&[], &[0xff], usize::MAX, usize::MAX).unwrap();
    let values = page.pairs.iter().map(|(_, value)| value);
    values.map(|value| stored::is_compressed(value)).collect()
}

pub(super) fn flush_compressed(store: &mut Store, records: &[Record]) {
    store.allow_compression();
    store.merge(records).unwrap();
    flush(store);
}

#[test]
fn compression_waits_for_the_level_and_for_the_conversion() {
    let bench = uncached();
    let (mut store, engine) = open_watched(&bench);
    store.merge(&[long("a", 110)]).unwrap();
    flush(&mut store);
    store.allow_compression();
    store.merge(&[long("b", 110)]).unwrap();
    store.freeze().unwrap();
    engine.lacks_room_to_convert.store(true, Relaxed);
    assert!(matches!(store.flusher().work(), Err(StoreError::Full)));
    assert_eq!(forms(&*engine), [false]);

    engine.lacks_room_to_convert.store(false, Relaxed);
    flush_compressed(&mut store, &[long("c", 110)]);
    assert_eq!(forms(&*engine), [false, true, true]);
    assert_eq!(engine.recodes.lock().len(), 1);
}

#[test]
fn an_idle_store_converts_and_a_restart_follows_the_setting_at_once() {
    for compression in [Compression::Lz4, Compression::None] {
        let mut bench = uncached();
        let (mut store, engine) = open_watched(&bench);
        store.allow_compression();
        assert!(store.wants_flush() && engine.recodes.lock().is_empty());
        store.flusher().work().unwrap();
        assert!(!store.wants_flush() && engine.recodes.lock().len() == 1);
        store.merge(&[long("a", 110)]).unwrap();
        drop(store);

        bench.options.compression = compression;
        let (store, engine) = open_watched(&bench);
        store.close().unwrap();
        let compresses = compression == Compression::Lz4;
        assert_eq!(forms(&*engine), [compresses]);
        let mut plain = Vec::new();
        long("a", 110).encode(&mut plain);
        assert_eq!(engine.recodes.lock()[0](&plain).is_some(), compresses);
    }
}

#[test]
fn readers_get_plain_records_in_pages_of_plain_bytes() {
    let (mut store, engine) = open_watched(&uncached());
    let numbered = |hlc: u64| long(&hlc.to_string(), hlc);
    let records: Vec<Record> = (110..150).map(numbered).collect();
    flush_compressed(&mut store, &records);
    assert_eq!(forms(&*engine), [true; 40]);
    let reader = store.reader();
    assert_eq!(reader.scan(ONLY, None, 99).unwrap(), records);
    assert_eq!(count_live(&reader, ONLY, 0).unwrap(), 40);
    let span = KeySpan {
        partition: ONLY,
        prefix: b"",
        after: None,
        pattern: b"",
    };
    let listed = reader.key_page(span, (99, usize::MAX), &|_| true).unwrap();
    let headers: Vec<Record> = records.iter().map(Record::header).collect();
    assert_eq!(listed.headers, headers);
    assert_eq!(reader.header(b"111").unwrap().unwrap(), headers[1]);

    let limit = PageLimit {
        records: 99,
        bytes: 25_000,
    };
    let page = reader.scan_page(ONLY, None, 99, limit.bytes).unwrap();
    assert_eq!(page, (records[..2].to_vec(), true));
    let pin = store.pin(&[ONLY]).unwrap();
    let page = pin.scan((ONLY, &[]), None, limit).unwrap();
    assert_eq!(page.records, records[..3]);
    let keys: Vec<Bytes> = headers.into_iter().map(|header| header.key).collect();
    let page = pin.get((ONLY, &[]), &keys, limit).unwrap();
    assert_eq!(page.records, records[..3]);
}

#[test]
fn a_read_that_must_not_wait_expands_only_small_values_and_caches_them_plain() {
    let bench = Bench::new();
    let small = long("small", 110);
    let large = record("large", 110, &"x".repeat(100_000));
    flush_compressed(&mut bench.open(), &[small.clone(), large.clone()]);
    let (store, engine) = open_watched(&bench);
    engine.never_waits.store(true, Relaxed);
    let reader = store.reader();
    let read = reader.get_without_waiting(b"small");
    assert_eq!(read, Some(Some(small.clone())));
    assert_eq!(reader.get_in_memory(b"small"), Lookup::Found(small));
    assert_eq!(reader.get_without_waiting(b"large"), None);
    assert_eq!(reader.get(b"large").unwrap(), Some(large));
}

#[test]
fn merges_come_to_the_same_as_over_plain_records() {
    let merged = |compression, never_waits, old: &Record, new: &Record| {
        let mut bench = uncached();
        bench.options.compression = compression;
        let (mut store, engine) = open_watched(&bench);
        engine.never_waits.store(never_waits, Relaxed);
        flush_compressed(&mut store, std::slice::from_ref(old));
        let outcomes = store.merge(std::slice::from_ref(new)).unwrap();
        let replaced: Vec<_> = store.take_replaced().collect();
        let leaves = [1, 2, 3].map(|epoch| store.reader().leaves(Epoch(epoch), ONLY).unwrap());
        (outcomes, replaced, leaves)
    };
    let expiring = Record {
        expires_at_ms: Some(5),
        ..long("key", 211)
    };
    for old in [long("key", 210), long("key", 211), expiring] {
        for new in [110, 205, 210, 211, 220, 310].map(|hlc| long("key", hlc)) {
            let plain = merged(Compression::None, false, &old, &new);
            for never_waits in [false, true] {
                assert_eq!(merged(Compression::Lz4, never_waits, &old, &new), plain);
            }
        }
    }
}

/// Shortens the first value of an engine, whose own checksums stay right.
pub(super) fn truncate_first_value(engine: &dyn Engine) {
    let (key, value) = engine.scan(&[], &[0xff], 1, 1).unwrap().pairs.remove(0);
    let item = (key, Some(value.slice(..value.len() - 1)));
    engine.ingest(&mut [item].into_iter()).unwrap();
}

#[test]
fn a_damaged_block_fails_only_what_needs_the_value() {
    let bench = uncached();
    let mut store = bench.open();
    flush_compressed(&mut store, &[long("a", 110), long("b", 110)]);
    truncate_first_value(&bench.engine);
    let reader = store.reader();
    assert!(reader.header(b"a").unwrap().is_some());
    assert!(reader.get(b"a").unwrap_err().is_damage());
    assert_eq!(reader.damaged_partitions(), Some([ONLY].into()));
    assert_eq!(hlc_of(&reader, "b"), Some(110));
    merge(&mut store, "a", 210);
}
