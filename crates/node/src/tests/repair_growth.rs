//! What the repair of a large epoch costs, at two sizes that are ten times apart.

use mds_types::{Body, Hlc, Record, Version};

use super::trio::{Trio, id};
use super::*;

const ROWS_PER_FILE: usize = 2_500;

/// All keys are in one partition.
fn record(number: usize, epoch: u64) -> Record {
    Record {
        key: Bytes::from(format!("{{one}}{:016x}", number.reverse_bits())),
        version: Version {
            hlc: Hlc(epoch << 32 | number as u64),
            node: id(1),
        },
        epoch: Epoch(epoch),
        expires_at_ms: None,
        body: Body::Value(Bytes::from_static(b"value")),
    }
}

fn store(trio: &mut Trio, node: u64, records: impl Iterator<Item = Record>) {
    let store = trio.node(node).io.store();
    for file in records.collect::<Vec<_>>().chunks(ROWS_PER_FILE) {
        store.merge(file).unwrap();
        store.freeze().unwrap();
        while store.flusher().work().unwrap() {}
    }
}

/// Closes epoch 1, and waits until all nodes have verified it.
fn verify(trio: &mut Trio) {
    trio.enter(3);
    for _ in 0..600 {
        trio.pass_ms(100);
        let mut ledgers = trio.nodes.values().map(|node| node.io.ledger());
        if ledgers.all(|ledger| ledger.settled_everywhere() >= Some(Epoch(1))) {
            return;
        }
    }
    panic!("the epoch is not verified within a minute");
}

#[test]
fn a_missed_epoch_costs_a_few_reads_of_its_index_and_few_messages() {
    for keys in [5_000, 50_000] {
        let mut trio = Trio::new();
        for node in [1, 2] {
            store(&mut trio, node, (0..keys).map(|number| record(number, 1)));
        }
        let runs = trio.node(1).io.store().reader().runs();
        let index_bytes: u64 = runs.iter().map(|run| run.bytes).sum();
        verify(&mut trio);

        let disks = trio.nodes.values().map(|node| node.disk.counts());
        let read_bytes: u64 = disks.map(|counts| counts.read_bytes).sum();
        assert!(
            read_bytes < 4 * index_bytes,
            "{read_bytes} of {index_bytes}"
        );
        let stats = trio.sync_stats(3);
        assert_eq!(stats.records, keys as u64);
        // Lookups alone would take one message for 256 keys.
        assert!(stats.messages < 60 + keys as u64 / 500, "{stats:?}");
    }
}

#[test]
fn replicas_that_each_lack_much_fetch_little_more_than_that() {
    const KEYS: usize = 15_000;
    let mut trio = Trio::new();
    let written = |is_here: fn(&usize) -> bool| (0..KEYS).filter(is_here);
    store(&mut trio, 1, written(|_| true).map(|key| record(key, 1)));
    store(
        &mut trio,
        2,
        written(|key| key % 3 > 0).map(|key| record(key, 1)),
    );
    store(
        &mut trio,
        3,
        written(|key| key % 3 == 0).map(|key| record(key, 1)),
    );
    store(
        &mut trio,
        1,
        written(|key| key % 5 == 0).map(|key| record(key, 2)),
    );
    verify(&mut trio);

    assert_eq!(trio.sync_stats(1).records, 0);
    for node in [2, 3] {
        assert!(trio.sync_stats(node).records < KEYS as u64 * 11 / 10);
        let reader = trio.node(node).io.store().reader();
        for first in (0..KEYS).map(|key| record(key, 1)) {
            assert!(reader.get(&first.key).unwrap().unwrap().version >= first.version);
        }
    }
}
