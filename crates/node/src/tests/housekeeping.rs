//! Routine work costs the same at ten times the data.

use mds_storage::pace::Unpaced;
use mds_types::database::{key_in, prefix};

use super::sequencer::{ask, command, sequenced, wait};
use super::*;
use crate::inventory::Inventory;

const VALUE_BYTES: usize = 1_000;
const SIZES: [u64; 2] = [1_100, 11_000];

/// So many keys expire soon, and the others in a day.
const BRIEF_KEYS: u64 = 50;
const BRIEF_MS: u64 = 8_000;
const DAY_MS: u64 = 86_400_000;

/// A cluster that has these keys in its engines, and whose cores have just started.
fn restarted_with(keys: u64, database: Option<u8>) -> Trio {
    let (mut trio, [first, ..]) = sequenced();
    let now_ms = trio.time().wall_ms();
    for numbers in Vec::from_iter(0..keys).chunks(100) {
        let submit = |number: &u64| {
            let name = Bytes::from(format!("{number:05}"));
            let ttl_ms = if *number < BRIEF_KEYS {
                BRIEF_MS
            } else {
                DAY_MS
            };
            let op = Op::Put {
                key: database.map_or(name.clone(), |number| key_in(number, &name)),
                value: vec![0; VALUE_BYTES].into(),
                expires_at_ms: Some(now_ms + ttl_ms),
            };
            trio.submit(first, op, RequestOptions::default())
        };
        for tag in Vec::from_iter(numbers.iter().map(submit)) {
            wait(&mut trio, tag).unwrap();
        }
    }
    trio.pass_ms(100);
    (1..=3).for_each(|node| trio.kill(node));
    for node in 1..=3 {
        let store = trio.node(node).io.store();
        store.freeze().unwrap();
        while store.flusher().work().unwrap() {}
        trio.restart(node);
        // With the same boot number, a command could get the kept answer of an earlier one.
        let mut view = ClusterView::clone(&view_of(id(node)));
        view.level = FeatureLevel::KNOWN;
        view.my_boot = 2;
        for member in view.members.values_mut() {
            member.boot = 2;
        }
        trio.node(node).core.on_view(Arc::new(view));
    }
    trio.revive(1);
    trio.kill(2);
    trio.revive(2);
    trio.carried = Some(BytesMut::new());
    trio
}

fn bytes_read(trio: &Trio) -> u64 {
    trio.nodes
        .values()
        .map(|node| node.engine.bytes_read())
        .sum()
}

fn count(trio: &mut Trio, database: Option<u8>) -> u64 {
    let count_in = |partition| {
        let prefix = database.map_or(Bytes::new(), |number| {
            Bytes::copy_from_slice(&prefix(number))
        });
        if database.is_some() && trio.node(1).core.partition_of(&prefix) != partition {
            return 0;
        }
        let op = Op::Count { partition, prefix };
        let tag = trio.submit(1, op, RequestOptions::default());
        match wait(trio, tag) {
            Ok(Outcome::Count(census)) => census.expiring,
            other => panic!("{other:?}"),
        }
    };
    (0..8).map(PartitionId).map(count_in).sum()
}

#[test]
fn a_start_counts_and_expiry_read_and_send_only_what_expires() {
    for database in [None, Some(0)] {
        let [small, large] = SIZES.map(|keys| {
            let mut trio = restarted_with(keys, database);
            for node in trio.nodes.values_mut() {
                // The collector has memory for ten keys.
                node.core.layers.config.gc.index_bytes_max = 1_100;
            }
            trio.pass_ms(1_000);
            assert_eq!(count(&mut trio, database), keys);
            if database.is_some() {
                let size = ask(&mut trio, 1, Op::Size { database: 0 });
                assert_eq!(size, (keys + 1).to_string());
            }
            trio.pass_ms(1_000);
            assert!(bytes_read(&trio) < 5_000, "{}", bytes_read(&trio));
            trio.pass_ms(BRIEF_MS + 1_000);
            assert_eq!(count(&mut trio, database), keys - BRIEF_KEYS);
            [bytes_read(&trio), trio.carried.unwrap().len() as u64]
        });
        let is_flat = |at: usize| large[at] <= small[at] * 3 / 2;
        assert!(is_flat(0) && is_flat(1), "{small:?}, then {large:?}");
    }
}

#[test]
fn a_flush_reads_each_record_a_few_times() {
    for keys in SIZES {
        let mut trio = restarted_with(keys, Some(0));
        trio.pass_ms(1_000);
        assert_eq!(ask(&mut trio, 1, Op::flush(0)), "Ok");
        assert_eq!(ask(&mut trio, 1, command("SET later v")), "Ok");
        assert_eq!(count(&mut trio, Some(0)), 0);
        trio.pass_ms(10_000);
        // The scan, the sequencer, and the merge on each replica, all without a cache.
        let times = bytes_read(&trio) / (keys * VALUE_BYTES as u64);
        assert!(times <= 7, "{times}");
        for node in 1..=3 {
            let reader = trio.node(node).io.store().reader();
            let partition = reader.partition_of(&prefix(0));
            let totals = reader.totals(partition).unwrap()[&Some(0)];
            assert_eq!((totals.keys, totals.flushed_records), (1, 0));
            assert_eq!(reader.check_summary(partition).unwrap(), None);
        }
    }
}

#[test]
fn a_cache_knows_its_size_after_one_page() {
    let keys = SIZES[1];
    let mut trio = restarted_with(keys, Some(0));
    for node in trio.nodes.values_mut() {
        let mut view = (*node.core.view).clone();
        view.bounds.insert(0, 1 << 30);
        node.core.on_view(Arc::new(view));
    }
    trio.pass_ms(2_000);
    let bytes = keys * VALUE_BYTES as u64;
    for node in trio.nodes.values() {
        let size = node.core.layers.keyspace.eviction.bytes_of(0).unwrap();
        assert!((bytes..bytes * 11 / 10).contains(&size), "{size}");
        assert!(node.engine.bytes_read() < bytes / 2);
    }
}

/// The keys of node 1 at `wall_ms`, and the bytes read for them. A full read has to agree.
fn inventory_at(trio: &mut Trio, database: Option<u8>, wall_ms: u64) -> (u64, u64) {
    let reader = trio.node(1).io.store().reader();
    let mut kept = Inventory::default();
    let mut read = Inventory::default();
    let mut bytes = 0;
    for partition in (0..8).map(PartitionId) {
        let before = bytes_read(trio);
        kept.add_totals(&reader, partition, wall_ms, &Unpaced)
            .unwrap();
        bytes += bytes_read(trio) - before;
        read.read(&reader, partition, wall_ms, &Unpaced, drop)
            .unwrap();
    }
    assert_eq!(kept.partitions, read.partitions);
    let totals = kept
        .partitions
        .values()
        .filter_map(|all| all.get(&database));
    (totals.map(|totals| totals.keys).sum(), bytes)
}

#[test]
fn counts_leave_out_expired_keys_before_their_deletion_and_read_them_once() {
    for keys in SIZES {
        let mut trio = restarted_with(keys, None);
        let later_ms = trio.time().wall_ms() + BRIEF_MS;
        let expired_bytes = BRIEF_KEYS * VALUE_BYTES as u64;
        for bytes_max in [expired_bytes * 3 / 2, expired_bytes / 10] {
            let (counted, bytes) = inventory_at(&mut trio, None, later_ms);
            assert_eq!(counted, keys - BRIEF_KEYS);
            assert!(bytes < bytes_max, "{bytes}");
        }
        for node in trio.nodes.values_mut() {
            node.core.layers.config.gc.index_bytes_max = 0;
        }
        trio.pass_ms(BRIEF_MS);
        assert_eq!(inventory_at(&mut trio, None, 0).0, keys, "none is deleted");
        assert_eq!(count(&mut trio, None), keys - BRIEF_KEYS);
    }
}

#[test]
fn a_key_that_is_expired_and_flushed_is_subtracted_once() {
    let mut trio = restarted_with(100, Some(0));
    trio.pass_ms(1_000);
    let later_ms = trio.time().wall_ms() + BRIEF_MS;
    assert_eq!(
        inventory_at(&mut trio, Some(0), later_ms).0,
        101 - BRIEF_KEYS
    );
    for node in trio.nodes.values_mut() {
        node.core.layers.config.gc.index_bytes_max = 0;
    }
    assert_eq!(ask(&mut trio, 1, Op::flush(0)), "Ok");
    let write = command(&format!("SET later v PXAT {}", later_ms + DAY_MS));
    assert_eq!(ask(&mut trio, 1, write), "Ok");
    trio.pass_ms(100);
    assert_eq!(inventory_at(&mut trio, Some(0), later_ms).0, 1);
}
