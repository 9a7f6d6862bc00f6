//! A format that changes changes its number: what is written is compared with what the released
//! version wrote.
//!
//! An older version that meets a number above its own says so and leaves the data alone. It can
//! only do that if whoever changes what is written raises the number. So when this test fails, and
//! an older version could not read the new bytes: give that file the next number, keep reading the
//! old one, and then write down what the test found.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use bytes::Bytes;
use mds_disk::datadir::DataDir;
use mds_disk::{Disk, FaultyDisk, datadir};
use mds_storage::engine::MemoryEngine;
use mds_storage::hints::{HintLimits, HintStore};
use mds_storage::{Engine, Store, StoreOptions};
use mds_types::{Body, ClusterId, Epoch, Hlc, IncarnationId, NodeId, Record, Version};
use xxhash_rust::xxh3::xxh3_64;

/// Files with the hashes of their bytes.
const RELEASED: &[(&str, u64)] = &[
    ("IDENTITY", 0x691d9d9a0eb35f02),
    ("boot", 0x10838d17cc63ed9f),
    ("epochs", 0x9ba3e67bcbff89f5),
    ("epochs.synced", 0xce8ed024d4d54e63),
    (
        "hints/0000000000000006/0000000000000001.hint",
        0x96570fc0902fee3b,
    ),
    ("hlc", 0xd42981304cec3463),
    ("log.synced", 0x6599e52b20d0395c),
    ("log/0000000002.log", 0x5f446c4679a3a634),
    ("log/epochs.tmp", 0xce8ed024d4d54e63),
    ("log/manifest.tmp", 0x83d68826cf553fa8),
    ("log/synced.tmp", 0x6599e52b20d0395c),
    ("partitions", 0x8b756bf0321f8f30),
    ("runs/0000000001-0000000001.run", 0x18df271599a83061),
    ("runs/0000000002-0000000001.run", 0x9687505db78d6a3e),
    ("starts", 0x2b9c6ea42cbe3957),
    ("engine", 0x4eb3efcec9a999ab),
];

fn record(key: &str, hlc: u64, value: Option<&str>) -> Record {
    Record {
        key: Bytes::copy_from_slice(key.as_bytes()),
        version: Version {
            hlc: Hlc(hlc),
            node: NodeId(5),
        },
        epoch: Epoch(hlc / 100),
        expires_at_ms: value.map(|_| hlc * 1_000_000),
        body: value.map_or(Body::Tombstone, |value| {
            Body::Value(Bytes::copy_from_slice(value.as_bytes()))
        }),
    }
}

/// Writes one of everything.
fn write(disk: &Arc<dyn Disk>, engine: Arc<dyn Engine>) {
    let incarnation = IncarnationId(0x1234_0000_0000_0000_0000_0000_0000_5678);
    let mut directory = DataDir::open_or_create(disk.clone(), "memory", incarnation).unwrap();
    directory.adopt_cluster(ClusterId(9)).unwrap();
    directory.next_boot().unwrap();
    datadir::note_start(&**disk, 77).unwrap();
    datadir::write_hlc_mark(&**disk, Hlc(1_000)).unwrap();
    datadir::write_partition_count(&**disk, 4).unwrap();
    let options = StoreOptions {
        partition_count: 4,
        secret: 3,
        log_reserve_bytes: 0,
        ..StoreOptions::default()
    };
    let mut store = Store::open(disk.clone(), engine, options).unwrap();
    // One segment is flushed, and leaves its runs; the next one stays.
    let flushed = [record("a", 100, Some("one")), record("b", 250, None)];
    store.merge(&flushed).unwrap();
    store.freeze().unwrap();
    while store.flusher().work().unwrap() {}
    store.close_epochs(Epoch(1)).unwrap();
    let logged = [
        record("a", 300, Some("two")),
        record("a", 290, Some("late")),
    ];
    store.merge(&logged).unwrap();
    let mut hints = HintStore::open(disk.clone(), HintLimits::default()).unwrap();
    hints.append(NodeId(6), &logged, 1_000).unwrap();
    hints.sync().unwrap();
}

#[test]
fn what_is_written_is_what_its_number_says() {
    let faulty = FaultyDisk::new(1);
    let disk: Arc<dyn Disk> = Arc::new(faulty.clone());
    let engine = MemoryEngine::new();
    write(&disk, Arc::new(engine.clone()));
    let mut found: Vec<(String, u64)> = faulty
        .files()
        .into_iter()
        .map(|(name, _)| (name.clone(), xxh3_64(&disk.read(&name).unwrap())))
        .collect();
    let pairs = engine.scan(b"", &[0xff], 100, usize::MAX).unwrap().pairs;
    let pairs: Vec<u8> = pairs
        .iter()
        .flat_map(|(key, value)| [&key[..], &value[..]].concat())
        .collect();
    found.push(("engine".to_owned(), xxh3_64(&pairs)));
    let told: String = found
        .iter()
        .map(|(name, hash)| format!("    ({name:?}, 0x{hash:016x}),\n"))
        .collect();
    let expected = RELEASED
        .iter()
        .map(|(name, hash)| ((*name).to_owned(), *hash));
    assert!(found.iter().cloned().eq(expected), "now written:\n{told}");
}
