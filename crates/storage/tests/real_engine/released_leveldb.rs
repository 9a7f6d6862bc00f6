//! Directories that released versions have written with LevelDB open whole, and take writes.

use bytes::Bytes;
use mds_storage::Store;
use mds_testkit::released::cases::Case;
use mds_testkit::released::types::{NIL, plain_keys};
use mds_testkit::released::{data, with_store};
use mds_types::{Body, Epoch, Hlc, Record, Version};

/// Long enough to be compressed.
const NEW_VALUE: &[u8] = &[b'n'; 1_000];

fn value_of(store: &Store, key: &str) -> Option<Bytes> {
    let record = store.reader().get(key.as_bytes()).unwrap()?;
    record.value().cloned()
}

/// The store knows no types, so it is checked with the strings, whose bytes it has unchanged.
fn check(store: &Store) {
    for key in plain_keys() {
        let value = value_of(store, &key.name);
        key.check(|words| match (words[0], &value) {
            ("TYPE", Some(_)) => "+string".to_owned(),
            ("TYPE", None) => "+none".to_owned(),
            (_, Some(value)) => String::from_utf8_lossy(value).into_owned(),
            (_, None) => NIL.to_owned(),
        });
    }
}

fn all_records(store: &Store) -> Vec<Record> {
    let reader = store.reader();
    let ledger = reader.ledger();
    let scan = |(partition, _)| reader.scan(partition, None, usize::MAX).unwrap();
    ledger.partitions().flat_map(scan).collect()
}

fn opens_whole_and_takes_a_write(name: &str) {
    let lab = tempfile::tempdir().unwrap();
    Case::named(name).unpack(lab.path());
    let data = data(lab.path(), 1);
    let mut before = Vec::new();
    with_store(&data, "leveldb", |store, _| {
        check(store);
        before = all_records(store);
        let record = Record {
            key: Bytes::from_static(b"new"),
            version: Version {
                hlc: Hlc(before[0].version.hlc.0 + 1),
                ..before[0].version
            },
            epoch: Epoch(store.reader().ledger().closed.0 + 1),
            expires_at_ms: None,
            body: Body::Value(Bytes::from_static(NEW_VALUE)),
        };
        store.allow_compression();
        store.merge(&[record]).unwrap();
        store.freeze().unwrap();
        while store.flusher().work().unwrap() {}
    });
    with_store(&data, "leveldb", |store, _| {
        check(store);
        assert_eq!(value_of(store, "new").as_deref(), Some(NEW_VALUE));
        let mut after = all_records(store);
        after.retain(|record| record.key != "new");
        assert_eq!(after, before);
    });
}

#[test]
fn what_0_1_0_has_stored_in_leveldb_is_kept() {
    opens_whole_and_takes_a_write("0.1.0-leveldb");
}

#[test]
fn what_0_5_0_has_stored_in_leveldb_is_kept() {
    opens_whole_and_takes_a_write("0.5.0-leveldb");
}
