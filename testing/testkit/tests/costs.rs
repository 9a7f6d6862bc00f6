//! The measure of costs ignores what disks and engines store, and notices what their user keeps.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use bytes::Bytes;
use mds_disk::FaultyDisk;
use mds_storage::engine::MemoryEngine;
use mds_testkit::allocations::Counting;
use mds_testkit::costs::{Costs, Growth, assert_growth, metered_disk, metered_engine};

#[global_allocator]
static COUNTING: Counting = Counting;

const VALUES: u64 = 100;
const VALUE_BYTES: usize = 1_000;

/// Writes values to a disk and an engine, and reads them back from both. It keeps the first
/// `kept_max` of the engine's, and removes the file.
fn write_and_read(values: u64, kept_max: usize) -> Costs {
    let disk = metered_disk(&FaultyDisk::new(1));
    let engine = metered_engine(&MemoryEngine::new());
    let costs = Costs::of(|| {
        let mut file = disk.create("file").unwrap();
        let mut buffer = vec![0; VALUE_BYTES];
        for number in 0..values {
            file.append(&buffer).unwrap();
            file.sync().unwrap();
            file.read_at(0, &mut buffer).unwrap();
            let key = Bytes::copy_from_slice(&number.to_be_bytes());
            let item = (key, Some(buffer.clone().into()));
            engine.ingest(&mut [item].into_iter()).unwrap();
        }
        // Freeing this must not make up for what is kept.
        drop(file);
        disk.remove("file").unwrap();
        disk.sync_dir("").unwrap();
        let mut kept = Vec::new();
        for number in 0..values {
            kept.extend(engine.get(&number.to_be_bytes()).unwrap());
            kept.truncate(kept_max);
        }
    });
    assert!(costs.read_bytes >= 2 * values * VALUE_BYTES as u64);
    assert!(costs.peak_bytes >= (kept_max.min(values as usize) * VALUE_BYTES) as i64);
    costs
}

#[test]
fn what_is_stored_is_no_memory() {
    assert_growth(Growth::Linear, VALUES, |values| write_and_read(values, 10));
}

#[test]
#[should_panic(expected = "bytes of memory grow")]
fn keeping_all_values_is_noticed() {
    assert_growth(Growth::Linear, VALUES, |values| {
        write_and_read(values, usize::MAX)
    });
}

#[test]
#[should_panic(expected = "bytes read grow")]
fn reading_all_values_is_not_flat() {
    assert_growth(Growth::Flat, VALUES, |values| write_and_read(values, 10));
}
