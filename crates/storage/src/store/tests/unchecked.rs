//! Copied records of later batches, and damage, make a database inconsistent.

use mds_disk::datadir::UNCHECKED_COPIES;
use mds_protocol::sequence::{Batch, Commits, Header};
use mds_types::TopologyVersion;
use mds_types::database::{DatabaseCount, key_in, slot_of_database};

use super::*;
use crate::keys::{Keyspace, engine_key};

/// Batches of database 0, each of which writes one key.
fn batches<const COUNT: usize>() -> [Arc<Batch>; COUNT] {
    let ballot = record("", 100, "").version;
    let mut header = Header::default();
    let mut commits = Commits::default();
    std::array::from_fn(|index| {
        let write = Record {
            key: key_in(0, &[index as u8]),
            ..record("", 101 + index as u64, "value")
        };
        header = header.next(ballot, commits.clone(), Bytes::new());
        header.top = write.version.hlc;
        header.epoch = write.epoch;
        commits = Commits::default().with([NodeId(1)], header.id);
        Arc::new(Batch::new(header.clone(), vec![write]))
    })
}

/// Merges the pending batch, and makes this one pending.
fn accept(store: &mut Store, batch: &Arc<Batch>) {
    let slot = slot_of_database(0);
    store.commit_before(slot, batch).unwrap();
    let accepted = store.accept_batch(slot, (batch.id().origin, TopologyVersion(1)), batch);
    accepted.unwrap().unwrap();
    store.sync().unwrap();
}

fn copy(store: &mut Store, batch: &Batch) {
    assert_eq!(store.merge(batch.writes()).unwrap(), [Merged::Applied]);
}

fn restart(bench: &Bench, store: Store) -> Store {
    drop(store);
    bench.disk.crash();
    bench.open()
}

fn is_consistent(store: &Store) -> bool {
    let databases = store.reader().databases(DatabaseCount::BASE);
    databases.iter().all(|database| database.is_consistent)
}

#[test]
fn a_copy_counts_until_its_batch_is_merged_whatever_flushes_and_restarts_come_between() {
    let batches = batches::<5>();
    // Each bit says whether the store is flushed before one of the restarts.
    for flushes in 0..1 << batches.len() {
        let bench = Bench::new();
        let mut store = bench.open();
        copy(&mut store, &batches[2]);
        for (index, batch) in batches.iter().enumerate() {
            accept(&mut store, batch);
            if flushes & (1 << index) != 0 {
                epochs::flush(&mut store);
            }
            store = restart(&bench, store);
            assert_eq!(is_consistent(&store), index > 2, "{flushes:b}, {index}");
        }
    }
}

#[test]
fn a_copy_from_the_pending_batch_leaves_the_replica_consistent() {
    let [first] = batches();
    let bench = Bench::new();
    let mut store = bench.open();
    accept(&mut store, &first);
    copy(&mut store, &first);
    assert!(is_consistent(&restart(&bench, store)));
}

#[test]
fn a_damaged_note_of_copies_does_not_make_the_replica_consistent() {
    let [first, _, third] = batches();
    let bench = Bench::new();
    let mut store = bench.open();
    copy(&mut store, &third);
    accept(&mut store, &first);
    epochs::flush(&mut store);
    assert!(bench.disk.rot(UNCHECKED_COPIES, 18, 1));
    assert!(!is_consistent(&restart(&bench, store)));
}

#[test]
fn a_replica_that_has_met_damage_names_the_databases_that_it_holds() {
    let [first, second] = batches();
    let bench = Bench::new();
    let mut store = bench.open();
    accept(&mut store, &first);
    accept(&mut store, &second);
    epochs::flush(&mut store);
    let store = restart(&bench, store);
    assert!(is_consistent(&store));

    let key = &first.writes()[0].key;
    let place = engine_key(partition_of(key, 4), Keyspace::Eventual, key);
    bench.engine.damage(&place);
    assert!(store.reader().get(key).is_err());
    assert!(!is_consistent(&store));
    assert_eq!(store.reader().databases(DatabaseCount::BASE).len(), 1);
}
