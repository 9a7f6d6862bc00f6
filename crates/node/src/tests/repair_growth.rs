//! What a large epoch costs to repair, to close and to copy, at two sizes that are ten times apart.

use mds_storage::Engine;
use mds_testkit::costs::{Growth, assert_growth, assert_growth_with_buffers};
use mds_types::{Body, Hlc, Record, Version};

use super::trio::{Trio, id};
use super::*;

/// The small size. It fills a page of rows.
const KEYS: u64 = 5_000;

/// All keys are in one partition.
fn record(number: u64, epoch: u64) -> Record {
    Record {
        key: Bytes::from(format!("{{one}}{:016x}", number.reverse_bits())),
        version: Version {
            hlc: Hlc(epoch << 32 | number),
            node: id(1),
        },
        epoch: Epoch(epoch),
        expires_at_ms: None,
        body: Body::Value(Bytes::from_static(b"value")),
    }
}

/// Closes an epoch, and waits until all nodes have verified it.
fn verify(trio: &mut Trio, epoch: u64) {
    trio.enter(epoch + CLOSED_BEHIND);
    for _ in 0..600 {
        trio.pass_ms(100);
        let mut ledgers = trio.nodes.values().map(|node| node.io.ledger());
        if ledgers.all(|ledger| ledger.settled_everywhere() >= Some(Epoch(epoch))) {
            return;
        }
    }
    panic!("the epoch is not verified within a minute");
}

/// The size of the epoch index of node 1.
fn index_bytes(trio: &mut Trio) -> u64 {
    let runs = trio.node(1).io.store().reader().runs();
    runs.iter().map(|run| run.bytes).sum()
}

#[test]
fn a_missed_epoch_costs_a_few_reads_of_its_index_and_few_messages() {
    /// Pages of rows and records in flight, and the merges of run files.
    const BUFFER_BYTES: u64 = 4_500_000;
    assert_growth_with_buffers(Growth::Linear, KEYS, BUFFER_BYTES, |keys| {
        let mut trio = Trio::with_small_files();
        for node in [1, 2] {
            trio.load(node, (0..keys).map(|number| record(number, 1)));
        }
        let stored_bytes = index_bytes(&mut trio) + trio.node(1).engine.disk_bytes();
        let costs = trio.costs_of(|trio| verify(trio, 1));
        assert!(
            costs.read_bytes < 4 * stored_bytes,
            "{costs:?} for {stored_bytes}"
        );
        let stats = trio.sync_stats(3);
        assert!(stats.records == keys, "{stats:?}");
        // Lookups alone would take one message for 256 keys.
        assert!(stats.messages < 60 + keys / 500, "{stats:?}");
        costs
    });
}

#[test]
fn a_restart_with_a_large_open_epoch_reads_its_index_a_few_times() {
    assert_growth(Growth::Linear, KEYS, |keys| {
        let mut trio = Trio::with_small_files();
        for node in 1..=3 {
            trio.load(node, (0..keys).map(|number| record(number, 1)));
        }
        let index_bytes = 3 * index_bytes(&mut trio);
        let costs = trio.costs_of(|trio| {
            trio.reopen_all();
            verify(trio, 1);
        });
        assert!(
            costs.read_bytes < 4 * index_bytes,
            "{costs:?} for {index_bytes}"
        );
        assert!(costs.messages < 200, "{costs:?}");
        costs
    });
}

#[test]
fn a_copy_of_data_of_which_a_fifth_was_just_updated_reads_it_a_few_times() {
    /// The window of pages from both sources, and the merges of run files.
    const BUFFER_BYTES: u64 = 5_500_000;
    assert_growth_with_buffers(Growth::Linear, KEYS, BUFFER_BYTES, |keys| {
        let mut trio = Trio::with_small_files();
        trio.pass_ms(200);
        trio.wipe(3);
        trio.pass_ms(500);
        for node in [1, 2] {
            trio.load(node, (0..keys).map(|number| record(number, 1)));
            trio.load(node, (0..keys).step_by(5).map(|number| record(number, 2)));
        }
        let stored_bytes = index_bytes(&mut trio) + trio.node(1).engine.disk_bytes();
        let costs = trio.costs_of(|trio| verify(trio, 2));
        assert!(
            costs.read_bytes < 4 * stored_bytes,
            "{costs:?} for {stored_bytes}"
        );
        assert!(trio.is_whole(3));
        let stats = trio.sync_stats(3);
        // Each source sends the records that are not settled.
        assert!(stats.streamed == 2 * keys, "{stats:?}");
        costs
    });
}

#[test]
fn replicas_that_each_lack_much_fetch_little_more_than_that() {
    const KEYS: u64 = 15_000;
    let mut trio = Trio::with_small_files();
    let written = |is_here: fn(&u64) -> bool| (0..KEYS).filter(is_here);
    trio.load(1, written(|_| true).map(|key| record(key, 1)));
    trio.load(2, written(|key| key % 3 > 0).map(|key| record(key, 1)));
    trio.load(3, written(|key| key % 3 == 0).map(|key| record(key, 1)));
    trio.load(1, written(|key| key % 5 == 0).map(|key| record(key, 2)));
    verify(&mut trio, 1);

    assert_eq!(trio.sync_stats(1).records, 0);
    for node in [2, 3] {
        assert!(trio.sync_stats(node).records < KEYS * 11 / 10);
        let reader = trio.node(node).io.store().reader();
        for first in (0..KEYS).map(|key| record(key, 1)) {
            assert!(reader.get(&first.key).unwrap().unwrap().version >= first.version);
        }
    }
}
