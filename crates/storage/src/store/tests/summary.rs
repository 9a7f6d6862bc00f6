//! The totals and the index of deadlines, compared with the records.

use mds_types::database::{database_of, key_in};
use mds_types::random::SplitMix64;

use super::*;
use crate::keys::{Keyspace, engine_key, engine_range};
use crate::log::TOTALS;
use crate::pace::Unpaced;

const ONLY: PartitionId = PartitionId(0);
const SECOND_NS: u64 = 1_000_000_000;

fn bench(partition_count: u16) -> Bench {
    let mut bench = Bench::new();
    bench.options.partition_count = partition_count;
    bench.options.cache_bytes_max = 0;
    bench.options.describe = Some(|_, _, deadline_ms| Facts {
        deadline_ms,
        ..Facts::default()
    });
    bench
}

fn open(bench: &Bench) -> Store {
    let mut store = bench.open();
    store.allow_compression();
    store
}

/// Writes the keys with these numbers, each with the deadline `hlc` plus its number.
fn write(store: &mut Store, numbers: std::ops::Range<u64>, hlc: u64) {
    let expiring = |number| Record {
        expires_at_ms: Some(hlc + number),
        ..record(&format!("{number:05}"), hlc, "value")
    };
    store.merge(&Vec::from_iter(numbers.map(expiring))).unwrap();
}

/// Returns the number of the flusher's steps.
fn work(store: &Store) -> usize {
    (0..)
        .take_while(|_| store.flusher().work().unwrap())
        .count()
}

fn flush(store: &mut Store) {
    store.freeze().unwrap();
    work(store);
}

fn keys(store: &Store) -> Result<u64, NoTotals> {
    assert_eq!(store.reader().check_summary(ONLY).unwrap(), None);
    Ok(store.reader().totals(ONLY)?[&None].keys)
}

fn index_entries(bench: &Bench) -> usize {
    let (from, to) = engine_range(ONLY, Keyspace::Deadlines, None);
    let page = bench.engine.scan(&from, &to, usize::MAX, usize::MAX);
    page.unwrap().pairs.len()
}

/// The deadlines up to `until_ms`, read in small pages.
fn due(store: &Store, until_ms: u64) -> Vec<u64> {
    let mut next = Some(Deadline::default());
    let mut found = Vec::new();
    while let Some(from) = next.filter(|next| next.at_ms <= until_ms) {
        let page = store.reader().due_page(ONLY, (&from, until_ms), (3, 100));
        let page = page.unwrap().unwrap();
        found.extend(
            page.records
                .iter()
                .filter_map(|record| record.expires_at_ms),
        );
        next = page.next;
    }
    found
}

/// Compares the keys at `now_ms` with a full read, if the partition has totals.
fn assert_census(store: &Store, partition: PartitionId, now_ms: u64) {
    let reader = store.reader();
    if reader.totals(partition).is_err() {
        return;
    }
    let records = reader.scan(partition, None, usize::MAX).unwrap();
    for (database, usage) in reader.usage(partition, now_ms, &Unpaced).unwrap() {
        let mut read = mds_types::Census::default();
        for record in &records {
            if database_of(&record.key) == database && record.is_visible_key(now_ms) {
                read.count(now_ms, record.expires_at_ms);
            }
        }
        assert_eq!(usage.census, read, "{database:?} at {now_ms}");
    }
}

fn random_record(random: &mut SplitMix64, hlc: u64) -> Record {
    let name = (random.draw() % 20).to_string();
    let mut record = record(&name, hlc, &"v".repeat(random.draw() as usize % 300));
    if random.draw().is_multiple_of(2) {
        record.key = key_in(3, name.as_bytes());
    }
    match random.draw() % 4 {
        0 => record.body = Body::Tombstone,
        1 => {}
        _ => record.expires_at_ms = Some(1 + random.draw() % 4),
    }
    record
}

#[test]
fn the_summary_stays_true_through_torn_flushes_crashes_and_counts() {
    for seed in 0..40 {
        let mut random = SplitMix64::new(seed);
        let bench = bench(2);
        // It begins below the feature level.
        let mut store = bench.open();
        for step in 1..400 {
            match random.draw() % 32 {
                0..14 => drop(store.merge(&[random_record(&mut random, step)]).unwrap()),
                14..17 => drop(store.freeze()),
                17..27 => {
                    store.tick(step * SECOND_NS).unwrap();
                    if store.flusher().work().is_err() {
                        store = open(&bench);
                    }
                }
                27 | 28 => store = open(&bench),
                29 => (bench.engine).fail_next_ingest_after(random.draw() as usize % 6),
                30 => store.reader().finish_replay(),
                _ => drop(bench.disk.remove(TOTALS)),
            }
            for partition in [ONLY, PartitionId(1)] {
                let difference = store.reader().check_summary(partition).unwrap();
                assert_eq!(difference, None, "seed {seed}, step {step}");
                assert_census(&store, partition, step / 8 % 5);
            }
        }
    }
}

#[test]
fn a_crash_and_expiry_cost_the_same_at_ten_times_the_size() {
    let cost = |size| {
        let bench = bench(1);
        let mut store = open(&bench);
        write(&mut store, 0..size, 100);
        flush(&mut store);
        write(&mut store, 5..15, 200);
        let mut store = open(&bench);
        assert_eq!(keys(&store), Err(NoTotals::Replaying));
        store.tick(0).unwrap();
        let steps = work(&store);
        assert_eq!(due(&store, 116), [100, 101, 102, 103, 104, 115, 116]);
        assert_eq!(keys(&store), Ok(size));
        let segment = store.log.id();
        let memory = store.shared.tables.read().summary.bytes_of(segment);
        (steps, store.reader().stats().engine_gets, memory)
    };
    assert_eq!(cost(100), cost(1_000));
}

#[test]
fn renewals_leave_one_entry_for_each_key_and_a_wipe_none() {
    let bench = bench(1);
    let mut store = open(&bench);
    for round in 1..=10 {
        write(&mut store, 0..20, 100 * round);
        write(&mut store, 0..20, 100 * round + 50);
        flush(&mut store);
        assert_eq!(index_entries(&bench), 20);
    }
    store.begin_wipe(&[ONLY]).unwrap();
    while store.continue_wipe().unwrap() != WipeProgress::Done {
        work(&store);
    }
    assert_eq!(index_entries(&bench), 0);
    assert_eq!(keys(&open(&bench)), Ok(0));
}

#[test]
fn older_data_is_counted_once_and_a_restart_resumes_the_count() {
    let bench = bench(1);
    let mut store = bench.open();
    write(&mut store, 0..900, 100);
    flush(&mut store);
    store.tick(0).unwrap();
    assert_eq!((work(&store), index_entries(&bench)), (0, 0));
    assert!(bench.disk.read(TOTALS).is_err());
    store.allow_compression();
    (0..280).for_each(|_| assert!(store.flusher().work().unwrap()));
    assert_eq!(keys(&store), Err(NoTotals::Uncounted));
    for steps in [300 - 256, 0] {
        let mut store = open(&bench);
        store.tick(0).unwrap();
        assert_eq!(work(&store), steps);
        assert_eq!(keys(&store), Ok(900));
    }
}

#[test]
fn replacing_an_unreadable_record_causes_a_count_and_its_stale_entry_goes() {
    let bench = bench(1);
    let mut store = open(&bench);
    store.enable_acceptor(Hlc(0)).unwrap();
    write(&mut store, 0..5, 100);
    flush(&mut store);
    bench.engine.damage(b"00000");
    write(&mut store, 0..1, 1 << 60);
    bench.engine.undo_damage();
    assert_eq!(keys(&store), Err(NoTotals::Uncounted));
    for second in 0..2 {
        store.tick(second * SECOND_NS).unwrap();
        work(&store);
    }
    assert_eq!((keys(&store), index_entries(&bench)), (Ok(5), 6));
    assert_eq!(due(&store, 101), [101]);
    merge(&mut store, "other", 200);
    flush(&mut store);
    assert_eq!(index_entries(&bench), 5);
}

#[test]
fn the_routine_count_ends_an_error_that_nothing_has_noticed() {
    let bench = bench(1);
    let mut store = open(&bench);
    write(&mut store, 0..5, 100);
    flush(&mut store);
    let lost = (engine_key(ONLY, Keyspace::Eventual, b"00000"), None);
    bench.engine.ingest(&mut [lost].into_iter()).unwrap();
    for (epoch, keys) in [(1, 5), (4_096, 5), (4_097, 4)] {
        store.close_epochs(Epoch(epoch)).unwrap();
        store.tick(epoch * SECOND_NS).unwrap();
        work(&store);
        assert_eq!(store.reader().totals(ONLY).unwrap()[&None].keys, keys);
    }
}

#[test]
fn a_key_with_an_expired_field_counts_until_its_own_expiry() {
    let mut bench = bench(1);
    bench.options.describe = Some(|_, _, _| Facts {
        deadline_ms: Some(1),
        ..Facts::default()
    });
    let mut store = open(&bench);
    for (expiry_ms, times_ms) in [(100, [50, 110, 105, 200]), (300, [200, 310, 400, 0])] {
        write(&mut store, 0..40, expiry_ms);
        flush(&mut store);
        for now_ms in times_ms {
            assert_census(&store, ONLY, now_ms);
        }
    }
}

#[test]
fn a_count_reads_only_the_expired_records_that_have_changed() {
    for expired in [1_000, 10_000] {
        let bench = bench(1);
        let mut store = open(&bench);
        write(&mut store, 0..2 * expired, 1);
        flush(&mut store);
        let records_read = |store: &Store, now_ms| {
            let before = store.reader().stats().engine_gets;
            assert_census(store, ONLY, now_ms);
            store.reader().stats().engine_gets - before
        };
        assert_eq!(records_read(&store, expired), expired);
        assert_eq!(records_read(&store, expired), 0);
        assert_eq!(records_read(&store, expired + 5), 5);
        write(&mut store, 500..501, 1 << 40);
        assert!(records_read(&store, expired + 5) < 64);
        flush(&mut store);
        assert!(records_read(&store, expired + 5) < 64);
        assert!(store.shared.expired.lock()[&ONLY].memory_bytes() <= 64 * 1024);
    }
}

#[test]
fn a_lost_record_that_the_scrub_has_found_counts_once_after_its_return() {
    let bench = bench(1);
    let mut store = open(&bench);
    write(&mut store, 0..3, 100);
    flush(&mut store);
    let lost = engine_key(ONLY, Keyspace::Eventual, b"00001");
    bench
        .engine
        .ingest(&mut [(lost, None)].into_iter())
        .unwrap();
    assert_eq!(super::scrub::findings(&store).len(), 1);
    write(&mut store, 1..2, 100);
    flush(&mut store);
    store.tick(SECOND_NS).unwrap();
    work(&store);
    assert_eq!(keys(&store), Ok(3));
}
