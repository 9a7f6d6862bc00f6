//! A record of damage ends only when a start finds the whole engine intact.

use std::sync::atomic::Ordering::Relaxed;

use super::compression::{flush_compressed, truncate_first_value};
use super::watched::Watched;
use super::*;
use crate::engine::Trust;

fn open(bench: &Bench, is_file_intact: bool) -> (Store, Arc<Watched>) {
    let engine = Watched::new(bench.engine.clone());
    engine.has_file.store(true, Relaxed);
    engine.is_file_damaged.store(!is_file_intact, Relaxed);
    let disk = Arc::new(bench.disk.clone());
    let store = Store::open(disk, engine.clone(), bench.options.clone());
    (store.unwrap(), engine)
}

/// A store whose file has once failed its check.
fn with_record() -> Bench {
    let bench = Bench::new();
    let (mut store, _) = open(&bench, false);
    flush_compressed(&mut store, &[record("key", 110, &"x".repeat(500))]);
    store.reader().check_files().unwrap_err();
    store.close().unwrap();
    bench
}

#[test]
fn each_start_refutes_a_false_record_until_it_is_forgotten() {
    let bench = with_record();
    open(&bench, true).0.close().unwrap();
    let (mut store, _) = open(&bench, true);
    assert!(store.is_damage_refuted());
    assert_eq!(store.record_damage(0), None);
    store.forget_refuted_damage();
    drop(store);
    let (mut store, _) = open(&bench, true);
    assert!(!store.is_damage_refuted());
    assert_eq!(store.record_damage(0), None);
}

#[test]
fn a_record_stays_if_any_evidence_is_missing() {
    let starts: [fn(&Bench) -> Store; 5] = [
        // This engine has no files to check.
        Bench::open,
        |bench| open(bench, false).0,
        |bench| {
            bench.engine.set_trust(Trust::Doubtful);
            open(bench, true).0
        },
        |bench| {
            bench.engine.damage(b"key");
            open(bench, true).0
        },
        |bench| {
            truncate_first_value(&bench.engine);
            open(bench, true).0
        },
    ];
    for start in starts {
        let bench = with_record();
        let mut store = start(&bench);
        assert!(!store.is_damage_refuted());
        store.forget_refuted_damage();
        assert!(store.reader().damaged_partitions().is_some());
        assert!(bench.disk.open(mds_disk::datadir::DAMAGE_RECORD).is_ok());
    }
}

#[test]
fn new_damage_is_recorded_before_and_after_the_old_is_forgotten() {
    for forgets_first in [false, true] {
        let bench = with_record();
        let (mut store, engine) = open(&bench, true);
        if forgets_first {
            store.forget_refuted_damage();
        }
        engine.is_file_damaged.store(true, Relaxed);
        store.reader().check_files().unwrap_err();
        assert!(store.record_damage(0).is_some());
        store.forget_refuted_damage();
        drop(store);
        assert!(bench.open().reader().damaged_partitions().is_some());
    }
}
