//! What the store reports of replaced records, and when deleted values leave the engine.

use std::time::{Duration, Instant};

use super::*;
use crate::engine::{EngineOptions, LsmEngine};

const SECOND_NS: u64 = 1_000_000_000;

fn with_body(key: &str, hlc: u64, body: Body) -> Record {
    Record {
        body,
        ..record(key, hlc, "")
    }
}

fn flush_all(store: &Store) {
    while store.flusher().flush_oldest().unwrap() {}
}

/// Puts 2 MiB into the engine, and deletes it.
fn fill_and_delete(store: &mut Store) {
    let all = |hlc, body: Body| -> Vec<Record> {
        let one = |key: usize| with_body(&key.to_string(), hlc, body.clone());
        (0..128).map(one).collect()
    };
    store
        .merge(&all(1, Body::Value(vec![7; 16 * 1024].into())))
        .unwrap();
    store.freeze().unwrap();
    flush_all(store);
    store.merge(&all(2, Body::Tombstone)).unwrap();
}

/// The second in which the ticks cut a segment, if they do within a minute.
fn cut_at(store: &mut Store) -> Option<u64> {
    (0..60).find(|second| {
        store.tick(second * SECOND_NS).unwrap();
        store.wants_flush()
    })
}

#[test]
fn replaced_collections_and_expiring_values_are_reported_wherever_they_were() {
    for place in ["batch", "active", "frozen", "engine"] {
        let mut store = Bench::new().open();
        let list = with_body("list", 1, Body::Collection(Collection::List, "l".into()));
        let brief = Record {
            expires_at_ms: Some(5),
            ..record("brief", 1, "v")
        };
        let mut batch = vec![list.clone(), record("plain", 1, "v"), brief.clone()];
        let mut expected = vec![None; 3];
        if place != "batch" {
            store.merge(&std::mem::take(&mut batch)).unwrap();
            expected.clear();
        }
        if matches!(place, "frozen" | "engine") {
            store.freeze().unwrap();
        }
        if place == "engine" {
            flush_all(&store);
        }
        // The first one loses, and so has no place in the report.
        let later = [
            ("list", 0),
            ("list", 2),
            ("plain", 2),
            ("brief", 2),
            ("new", 2),
        ];
        batch.extend(later.map(|(key, hlc)| with_body(key, hlc, Body::Tombstone)));
        store.merge(&batch).unwrap();
        let previous = |old: Record, is_collectable: bool| Previous {
            version: old.version,
            bytes: old.encoded_len(),
            collectable: is_collectable.then_some(old),
        };
        let olds = [
            (list, true),
            (record("plain", 1, "v"), false),
            (brief, true),
        ];
        expected.extend(olds.map(|(old, is_collectable)| Some(previous(old, is_collectable))));
        expected.push(None);
        assert_eq!(
            store.take_replaced().collect::<Vec<_>>(),
            expected,
            "{place}"
        );
    }
}

#[test]
fn a_segment_is_cut_for_tombstones_that_free_much_also_after_a_restart() {
    let mut store = Bench::new().open();
    merge(&mut store, "small", 1);
    store.freeze().unwrap();
    flush_all(&store);
    store
        .merge(&[with_body("small", 2, Body::Tombstone)])
        .unwrap();
    assert_eq!(cut_at(&mut store), None);
    fill_and_delete(&mut store);
    assert_eq!(cut_at(&mut store), Some(10));

    let bench = Bench::new();
    fill_and_delete(&mut bench.open());
    assert_eq!(cut_at(&mut bench.open()), Some(10));
}

#[test]
fn deleted_values_leave_the_engine_although_no_epoch_is_verified() {
    let (bench, directory) = (Bench::new(), tempfile::tempdir().unwrap());
    let engine = LsmEngine::open(directory.path(), &EngineOptions::default());
    let engine = Arc::new(engine.unwrap());
    let mut store = Store::open(Arc::new(bench.disk), engine.clone(), bench.options).unwrap();
    fill_and_delete(&mut store);
    let full = engine.disk_bytes();
    cut_at(&mut store).unwrap();
    flush_all(&store);
    let deadline = Instant::now() + Duration::from_secs(60);
    while engine.disk_bytes() + 2_000_000 > full {
        assert!(
            Instant::now() < deadline,
            "{} of {full} bytes",
            engine.disk_bytes()
        );
        std::thread::yield_now();
    }
    assert_eq!(hlc_of(&store.reader(), "7"), Some(2));
}

#[test]
fn a_delete_keeps_a_long_collection_only_if_it_names_pages() {
    let mut bench = Bench::new();
    bench.options.describe = Some(|key, _, _| Facts {
        unowned_trees: -i64::from(key == b"root"),
        ..Facts::default()
    });
    let mut store = bench.open();
    let long = Body::Collection(Collection::Hash, vec![7; 100_000].into());
    let both = |hlc, body: &Body| ["plain", "root"].map(|key| with_body(key, hlc, body.clone()));
    store.merge(&both(1, &long)).unwrap();
    store.freeze().unwrap();
    flush_all(&store);
    store.merge(&both(2, &Body::Tombstone)).unwrap();
    let kept = store.take_replaced().flatten().map(|previous| {
        assert!(previous.bytes > 100_000);
        previous.collectable.unwrap().encoded_len() / 1_000
    });
    assert_eq!(Vec::from_iter(kept), [0, 100]);
}
