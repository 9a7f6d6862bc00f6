//! Hints on the store's thread.

use std::sync::Arc;

use bytes::Bytes;
use mds_disk::{Disk, FaultyDisk};
use mds_storage::engine::MemoryEngine;
use mds_storage::hints::{HintLimits, HintStore};
use mds_storage::{Store, StoreOptions};
use mds_types::{Body, Epoch, Hlc, NodeId, Record, Version};

use crate::store_io::{RedisValues, StoreBatch, StoreIo};

#[test]
fn hints_for_one_that_stays_away_leave_the_disk_in_time() {
    let faulty = FaultyDisk::new(1);
    let disk: Arc<dyn Disk> = Arc::new(faulty.clone());
    let engine = Arc::new(MemoryEngine::new());
    let store = Store::open(disk.clone(), engine, StoreOptions::default()).unwrap();
    let limits = HintLimits::default();
    let hints = HintStore::open(disk.clone(), limits).unwrap();
    let mut io = StoreIo::new(disk, store, hints, &RedisValues);
    let hint = Record {
        key: Bytes::from_static(b"k"),
        version: Version {
            hlc: Hlc(1),
            node: NodeId(1),
        },
        epoch: Epoch(1),
        expires_at_ms: None,
        body: Body::Value(Bytes::from_static(b"v")),
    };
    let at = |wall_ms, hints| StoreBatch {
        wall_ms,
        hints,
        ..StoreBatch::default()
    };
    let mut execute = |batch| {
        let begun = io.begin(batch);
        io.finish(begun)
    };
    execute(at(1_000, vec![(NodeId(2), hint)]));
    let count = || {
        let files = faulty.files().into_iter();
        files.filter(|(name, _)| name.ends_with(".hint")).count()
    };
    assert_eq!(count(), 1);
    // Nothing more happens, but for the passing of time.
    assert!(execute(at(999 + limits.age_ms_max, Vec::new())).is_none());
    assert_eq!(count(), 1);
    // The core counts them, and would go on looking after them.
    let done = execute(at(1_000 + limits.age_ms_max, Vec::new())).unwrap();
    assert_eq!((count(), done.hints_pending), (0, Some(Vec::new())));
}
