//! A process that may open no more files: in a program of its own, because the limit is the
//! process'.

#![allow(clippy::unwrap_used)]

use std::fs::File;
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::{Disk, RealDisk, Shortage};
use mds_storage::engine::{EngineKind, EngineOptions, open_with};
use mds_storage::{Flusher, Store, StoreError, StoreOptions};
use mds_types::{Body, Epoch, Hlc, NodeId, Record, Version};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How often a flush is tried again before the test gives up.
const ATTEMPTS_MAX: usize = 10;

/// Files that this process may have open.
const FILES_MAX: u64 = 128;

fn record(number: u64) -> Record {
    Record {
        key: Bytes::from(format!("key-{number}")),
        version: Version {
            hlc: Hlc(number + 1),
            node: NodeId(1),
        },
        epoch: Epoch(1),
        expires_at_ms: None,
        body: Body::Value(Bytes::from(vec![number as u8; 10_000])),
    }
}

/// Takes all free descriptors.
fn take_all(hog: &mut Vec<File>) {
    let refused = loop {
        match File::open("/dev/null") {
            Ok(file) => hog.push(file),
            Err(error) => break error,
        }
    };
    assert_eq!(Shortage::of(&refused), Some(Shortage::OpenFiles));
}

/// Flushes all frozen tables. A failure of background work is reported once more before the engine
/// is opened again.
fn flush_all(flusher: &Flusher) {
    let mut attempts = 0;
    loop {
        match flusher.work() {
            Ok(true) => {}
            Ok(false) => break,
            Err(error) => {
                assert_eq!(error.shortage(), Some(Shortage::OpenFiles), "{error}");
                attempts += 1;
                assert!(attempts <= ATTEMPTS_MAX, "it does not go on: {error}");
            }
        }
    }
}

#[test]
fn a_store_without_files_to_open_goes_on_and_loses_nothing() {
    let limit = Rlimit {
        current: Some(FILES_MAX),
        maximum: getrlimit(Resource::Nofile).maximum,
    };
    setrlimit(Resource::Nofile, limit).unwrap();
    let home = tempfile::tempdir().unwrap();
    let engine_dir = home.path().join("engine");
    let engine = open_with(EngineKind::Lsm, &engine_dir, &EngineOptions::default()).unwrap();
    let disk = Arc::new(RealDisk::new(home.path().to_owned()));
    let options = StoreOptions {
        segment_bytes_max: 200_000,
        ..StoreOptions::default()
    };
    let mut store = Store::open(disk.clone(), engine.clone(), options).unwrap();
    let flusher = store.flusher();
    let mut acked = 0;
    // Until segments have been cut and flushed.
    while acked < 100 {
        store.merge(&[record(acked)]).unwrap();
        acked += 1;
        while flusher.work().unwrap() {}
    }
    // The flusher would wait for a compaction instead of opening files.
    while store.wants_flush() || engine.is_behind() || engine.compaction().is_compacting() {
        flusher.work().unwrap();
        std::thread::yield_now();
    }

    let mut hog = Vec::new();
    let mut met = 0;
    for _ in 0..200 {
        // The engine's threads close files at any time.
        take_all(&mut hog);
        match store.merge(&[record(acked)]) {
            Ok(_) => acked += 1,
            Err(StoreError::Behind { .. }) => {}
            Err(error) => assert_eq!(error.shortage(), Some(Shortage::OpenFiles), "{error}"),
        }
        // Writes may be refused once a flush has failed, so a segment is cut before the first one.
        if acked <= 120 {
            continue;
        }
        take_all(&mut hog);
        if let Err(error) = flusher.work() {
            assert_eq!(error.shortage(), Some(Shortage::OpenFiles), "{error}");
            met += 1;
        }
    }
    assert!(met > 0, "the engine has opened files all the same");
    assert!(acked > 120, "the log goes on: {acked}");
    assert!(!store.reader().stats().poisoned);

    // A rename still becomes durable when the spare descriptors are gone too.
    let spares: Vec<_> = (0..)
        .map_while(|n| disk.create(&format!("spare-{n}")).ok())
        .collect();
    if cfg!(target_os = "linux") {
        disk.sync_dir("").unwrap();
    }

    drop((hog, spares));
    flush_all(&flusher);
    store.merge(&[record(acked)]).unwrap();
    store.freeze().unwrap();
    flush_all(&flusher);
    for number in 0..=acked {
        let found = store.reader().get(&record(number).key).unwrap();
        assert_eq!(found, Some(record(number)), "{number}");
    }
    store.close().unwrap();
    engine.close().unwrap();
}
