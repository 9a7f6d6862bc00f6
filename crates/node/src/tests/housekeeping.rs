//! Routine work costs the same at ten times the data.

use std::sync::atomic::AtomicU64;

use mds_storage::Engine;
use mds_storage::pace::Unpaced;
use mds_testkit::costs::{Growth, SCALE, assert_growth, assert_growth_with_buffers};
use mds_types::database::{key_in, prefix};

use super::sequencer::{ask, command, replicas, wait};
use super::*;
use crate::inventory::Inventory;
use crate::memory::{Budget, Memory};

const VALUE_BYTES: usize = 1_000;

/// The small size. With fewer keys, a database is counted for each request.
const KEYS: u64 = 1_100;
const SIZES: [u64; 2] = [KEYS, SCALE * KEYS];

/// So many keys expire soon, and the others in a day.
const BRIEF_KEYS: u64 = 50;
const BRIEF_MS: u64 = 8_000;
const DAY_MS: u64 = 86_400_000;

/// A cluster that has these keys in its engines, and whose cores have just started.
fn restarted_with(keys: u64, database: Option<u8>) -> Trio {
    let ttl_ms_of = |number| {
        Some(if number < BRIEF_KEYS {
            BRIEF_MS
        } else {
            DAY_MS
        })
    };
    restarted_with_ttls(keys, database, ttl_ms_of)
}

fn restarted_with_ttls(
    keys: u64,
    database: Option<u8>,
    ttl_ms_of: impl Fn(u64) -> Option<u64>,
) -> Trio {
    let mut trio = Trio::with_small_files();
    let [first, ..] = replicas(&mut trio);
    ask(&mut trio, first, command("INCR warm"));
    let now_ms = trio.time().wall_ms();
    for numbers in Vec::from_iter(0..keys).chunks(100) {
        let submit = |number: &u64| {
            let name = Bytes::from(format!("{number:05}"));
            let op = Op::Put {
                key: database.map_or(name.clone(), |number| key_in(number, &name)),
                value: vec![0; VALUE_BYTES].into(),
                expires_at_ms: ttl_ms_of(*number).map(|ttl_ms| now_ms + ttl_ms),
            };
            trio.submit(first, op, RequestOptions::default())
        };
        for tag in Vec::from_iter(numbers.iter().map(submit)) {
            wait(&mut trio, tag).unwrap();
        }
    }
    trio.pass_ms(100);
    for node in 1..=3 {
        let store = trio.node(node).io.store();
        store.freeze().unwrap();
        while store.flusher().work().unwrap() {}
        // With the same boot number, a command could get the kept answer of an earlier one.
        let mut view = ClusterView::clone(&view_of(id(node)));
        view.my_boot = 2;
        for member in view.members.values_mut() {
            member.boot = 2;
        }
        trio.node(node).core.on_view(Arc::new(view));
    }
    trio.reopen_all();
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
            Bytes::copy_from_slice(prefix(number))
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

/// The collector gets memory for ten keys.
fn limit_collectors(trio: &mut Trio) {
    for node in trio.nodes.values_mut() {
        node.core.layers.config.gc.index_bytes_max = 1_100;
    }
}

/// The data of a test fills these budgets.
fn limit_caches(trio: &mut Trio) {
    const CACHE_BYTES: usize = 64 * 1024;
    for node in trio.nodes.values_mut() {
        let budget = Budget {
            batch_backlog: CACHE_BYTES,
            eviction_pool: CACHE_BYTES,
            eviction_reads: CACHE_BYTES,
            ..Budget::default()
        };
        node.core.config.memory = Memory::new(budget, Arc::new(AtomicU64::new(0)));
    }
}

#[test]
fn a_start_and_counts_read_no_values() {
    /// A start may read this much of each file of the epoch index.
    const HEADER_BYTES: u64 = 64;
    for database in [None, Some(0)] {
        assert_growth(Growth::Flat, KEYS, |keys| {
            let mut trio = restarted_with(keys, database);
            let runs = |node: &mut TestNode| node.io.store().reader().runs().len() as u64;
            let files: u64 = trio.nodes.values_mut().map(runs).sum();
            let mut costs = trio.costs_of(|trio| {
                trio.reopen_all();
                limit_collectors(trio);
                trio.pass_ms(1_000);
                assert_eq!(count(trio, database), keys);
                if database.is_some() {
                    let size = ask(trio, 1, Op::Size { database: 0 });
                    assert_eq!(size, (keys + 1).to_string());
                }
                trio.pass_ms(1_000);
            });
            costs.read_bytes = costs.read_bytes.saturating_sub(files * HEADER_BYTES);
            assert!(bytes_read(&trio) < 5_000, "{}", bytes_read(&trio));
            costs
        });
    }
}

#[test]
fn expiry_reads_and_sends_only_what_expires() {
    for database in [None, Some(0)] {
        assert_growth(Growth::Flat, KEYS, |keys| {
            let mut trio = restarted_with(keys, database);
            limit_collectors(&mut trio);
            let costs = trio.costs_of(|trio| trio.pass_ms(BRIEF_MS + 3_000));
            assert_eq!(count(&mut trio, database), keys - BRIEF_KEYS);
            let stored_keys = inventory_at(&mut trio, database, 0).0;
            assert!(
                stored_keys <= keys + 1 - BRIEF_KEYS,
                "{stored_keys} are left"
            );
            costs
        });
    }
}

#[test]
fn a_flush_reads_each_record_a_few_times() {
    /// The rounds of deletions in flight.
    const BUFFER_BYTES: u64 = 3_500_000;
    assert_growth_with_buffers(Growth::Linear, KEYS, BUFFER_BYTES, |keys| {
        let mut trio = restarted_with(keys, Some(0));
        limit_caches(&mut trio);
        trio.pass_ms(1_000);
        let stored_bytes = trio.node(1).engine.disk_bytes();
        let costs = trio.costs_of(|trio| {
            assert_eq!(ask(trio, 1, Op::flush(0)), "Ok");
            assert_eq!(ask(trio, 1, command("SET later v")), "Ok");
            assert_eq!(count(trio, Some(0)), 0);
            trio.pass_ms(10_000);
        });
        // The scan, the sequencer, and the merge on each replica, all without a cache.
        let times = costs.read_bytes / stored_bytes;
        assert!(times <= 7, "{times}");
        for node in 1..=3 {
            let reader = trio.node(node).io.store().reader();
            let partition = reader.partition_of(prefix(0));
            let totals = reader.totals(partition).unwrap()[&Some(0)];
            assert_eq!((totals.keys, totals.flushed_records), (1, 0));
            assert_eq!(reader.check_summary(partition).unwrap(), None);
        }
        costs
    });
}

/// Makes database 0 a cache that has to lose so many keys, and waits until it has.
fn evict(trio: &mut Trio, keys: u64) {
    let evicted = |trio: &Trio| -> u64 {
        trio.nodes
            .values()
            .map(|node| node.core.stats().evicted_keys)
            .sum()
    };
    let before = evicted(trio);
    let reader = trio.node(1).io.store().reader();
    let totals = reader.totals(reader.partition_of(prefix(0))).unwrap()[&Some(0)];
    for node in trio.nodes.values_mut() {
        let mut view = (*node.core.view).clone();
        view.bounds
            .insert(0, totals.cache_bytes - keys * VALUE_BYTES as u64);
        view.raft.leader = Some(id(1));
        node.core.on_view(Arc::new(view));
    }
    trio.pass_ms(8_000);
    let evicted = evicted(trio) - before;
    assert!((keys * 8 / 10..=keys).contains(&evicted), "{evicted}");
}

#[test]
fn eviction_costs_what_it_evicts() {
    const EVICTED_KEYS: u64 = 50;
    /// A page of the scan for candidates.
    const BUFFER_BYTES: u64 = 500_000;
    assert_growth_with_buffers(Growth::Flat, KEYS, BUFFER_BYTES, |keys| {
        let mut trio = restarted_with(keys, Some(0));
        limit_caches(&mut trio);
        trio.pass_ms(BRIEF_MS + 3_000);
        let stored_bytes = trio.node(1).engine.disk_bytes();
        // A new evictor samples ahead. The bound of that exceeds both sizes.
        let first = trio.costs_of(|trio| evict(trio, EVICTED_KEYS));
        assert!(
            first.read_bytes < 4 * stored_bytes,
            "{first:?} for {stored_bytes}"
        );
        let mut costs = trio.costs_of(|trio| evict(trio, EVICTED_KEYS));
        costs.peak_bytes = costs.peak_bytes.max(first.peak_bytes);
        costs
    });
}

#[test]
fn volatile_lru_finds_a_few_keys_with_a_ttl_without_reading_the_others() {
    const VOLATILE_KEYS: u64 = 100;
    let keys = SIZES[1];
    let ttl_ms_of = |number: u64| {
        number
            .is_multiple_of(keys / VOLATILE_KEYS)
            .then_some(DAY_MS)
    };
    let mut trio = restarted_with_ttls(keys, Some(0), ttl_ms_of);
    let bound = VOLATILE_KEYS / 2 * VALUE_BYTES as u64;
    for node in trio.nodes.values_mut() {
        let mut view = (*node.core.view).clone();
        view.bounds.insert(0, bound);
        view.volatile_databases.insert(0);
        view.raft.leader = Some(id(1));
        node.core.on_view(Arc::new(view));
    }
    trio.pass_ms(8_000);
    let evicted = |node: &TestNode| node.core.stats().evicted_keys;
    let evicted: u64 = trio.nodes.values().map(evicted).sum();
    assert!(
        (VOLATILE_KEYS / 2..VOLATILE_KEYS * 6 / 10).contains(&evicted),
        "{evicted}"
    );
    for node in trio.nodes.values() {
        let read_bytes = node.engine.bytes_read();
        assert!(read_bytes < keys * VALUE_BYTES as u64 / 10, "{read_bytes}");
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
