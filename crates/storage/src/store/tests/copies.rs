//! Both ends of a copy: pages in their stored form, and direct ingestion.

use mds_types::random::SplitMix64;

use super::epochs::flush;
use super::*;
use crate::pace::Pace;
use crate::stored;

const ONLY: PartitionId = PartitionId(0);
const COPY: Settlement = Settlement {
    partition: ONLY,
    epoch: Epoch(1),
    chain: 7,
};
const KEYS: u64 = 40;

fn bench() -> Bench {
    let mut bench = Bench::new();
    bench.options.partition_count = 1;
    bench.options.segment_bytes_max = 1 << 20;
    bench.options.describe = Some(|_, _, deadline_ms| Facts {
        deadline_ms,
        ..Facts::default()
    });
    bench
}

fn wipe(store: &mut Store) {
    store.begin_wipe(&[ONLY]).unwrap();
    while store.continue_wipe().unwrap() != WipeProgress::Done {
        store.flusher().work().unwrap();
    }
}

fn copying(bench: &Bench) -> Store {
    let mut store = bench.open();
    wipe(&mut store);
    store.begin_streams(&[COPY]).unwrap();
    store
}

fn written(number: u64, epoch: u64) -> Record {
    Record {
        epoch: Epoch(epoch),
        expires_at_ms: number.is_multiple_of(2).then_some(epoch + number),
        ..record(&format!("{number:04}"), 100 * epoch, &"v".repeat(200))
    }
}

fn run_of(numbers: std::ops::Range<u64>) -> Vec<SettledRecords> {
    let compressed = |number| {
        let plain = StoredRecord::plain(written(number, 1));
        StoredRecord::decode(stored::compress(plain.bytes()).unwrap()).unwrap()
    };
    vec![SettledRecords {
        copy: COPY,
        records: numbers.map(compressed).collect(),
    }]
}

fn ingest(store: &mut Store, numbers: std::ops::Range<u64>) -> bool {
    assert!(store.begin_ingestion(run_of(numbers)));
    while store.flusher().work().unwrap_or(false) {}
    store.take_ingested() == Some(true)
}

fn all(store: &Store) -> Vec<Record> {
    assert_eq!(store.reader().check_summary(ONLY).unwrap(), None);
    store.reader().scan(ONLY, None, 10_000).unwrap()
}

#[test]
fn stored_pages_of_any_size_show_what_a_scan_shows() {
    let mut random = SplitMix64::new(1);
    let mut store = bench().open();
    store.allow_compression();
    for epoch in 1..=3 {
        flush(&mut store);
        let records = (0..400).map(|_| written(random.draw() % 900, epoch));
        store.merge(&Vec::from_iter(records)).unwrap();
    }
    for (records_max, bytes_max) in [(1, 1), (7, 9_000), (900, 1_000), (900, 1 << 20)] {
        let mut read: Vec<Record> = Vec::new();
        let mut more = true;
        while more {
            let after = read.last().map(|record| record.key.clone());
            let page = store
                .reader()
                .stored_page(ONLY, after, records_max, bytes_max)
                .unwrap();
            assert!(page.records.len() <= records_max.min(bytes_max / 200).max(1));
            read.extend(
                page.records
                    .into_iter()
                    .map(|record| record.into_record().unwrap()),
            );
            more = page.more;
        }
        assert!(read == all(&store));
    }
}

#[test]
fn only_settled_values_below_the_floor_are_admitted() {
    let admits = |floor, record: &Record| SettledRecords::admits(COPY.epoch, floor, record);
    let mut settled = written(1, 1);
    assert!(admits(Hlc(u64::MAX), &settled));
    assert!(!admits(settled.version.hlc, &settled));
    assert!(!admits(Hlc(u64::MAX), &written(1, 2)));
    settled.body = Body::Tombstone;
    assert!(!admits(Hlc(u64::MAX), &settled));
}

#[test]
fn ingested_records_lie_beneath_all_writes_through_failures_and_crashes() {
    for seed in 0..40 {
        let mut random = SplitMix64::new(seed);
        let bench = bench();
        let mut store = copying(&bench);
        let mut expected: Vec<Record> = (0..KEYS).map(|number| written(number, 1)).collect();
        let mut copied = 0;
        let mut now_ns = 0;
        while copied < KEYS {
            store.allow_compression();
            let number = random.draw() % KEYS;
            match random.draw() % 8 {
                0..3 => {
                    expected[number as usize] = written(number, 2);
                    store.merge(&[written(number, 2)]).unwrap();
                }
                3 => flush(&mut store),
                4 => {
                    bench.disk.fail_after_ops(number);
                    ingest(&mut store, copied..copied + 5);
                    bench.disk.crash();
                    store = bench.open();
                }
                5 => {
                    now_ns += 1_000_000_000;
                    store.tick(now_ns).unwrap();
                    store.flusher().work().unwrap();
                }
                _ => {
                    assert!(ingest(&mut store, copied..copied + 5));
                    copied += 5;
                }
            }
            all(&store);
        }
        assert!(all(&store) == expected, "seed {seed}");
    }
}

#[test]
fn a_write_during_an_ingestion_wins_and_counts_once() {
    struct Writer(parking_lot::Mutex<Store>);
    impl std::fmt::Debug for Writer {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("Writer")
        }
    }
    impl Pace for Writer {
        fn begin(&self) {
            self.0.lock().merge(&[written(2, 2)]).unwrap();
        }
        fn step(&self) {}
    }
    let mut store = copying(&bench());
    store.allow_compression();
    assert!(store.begin_ingestion(run_of(0..KEYS)));
    let mut flusher = store.flusher();
    let writer = Arc::new(Writer(store.into()));
    flusher.set_pace(writer.clone());
    while flusher.work().unwrap() {}
    let store = &mut writer.0.lock();
    assert_eq!(store.take_ingested(), Some(true));
    flush(store);
    assert_eq!(all(store)[2], written(2, 2));
    assert_eq!(store.reader().totals(ONLY).unwrap()[&None].keys, KEYS);
}

#[test]
fn records_stay_compressed_only_where_that_is_allowed() {
    for is_allowed in [false, true] {
        let mut store = copying(&bench());
        if is_allowed {
            store.allow_compression();
        }
        assert!(ingest(&mut store, 0..1));
        let page = store.reader().stored_page(ONLY, None, 1, 1).unwrap();
        assert_eq!(stored::is_compressed(page.records[0].bytes()), is_allowed);
    }
}

#[test]
fn a_wipe_drops_the_waiting_run_and_the_checkpoint() {
    let mut store = copying(&bench());
    let scope = CheckpointScope::Refill;
    store
        .set_checkpoint(
            ONLY,
            Checkpoint {
                scope,
                positions: Default::default(),
            },
        )
        .unwrap();
    assert!(store.reader().ledger().positions(ONLY, scope).is_some());
    assert!(store.begin_ingestion(run_of(0..KEYS)));
    wipe(&mut store);
    assert_eq!(store.take_ingested(), Some(false));
    assert_eq!(all(&store), []);
    assert_eq!(store.reader().ledger().positions(ONLY, scope), None);
}
