//! A cache over a model of the store that keeps all tombstones.

use std::collections::BTreeMap;
use std::ops::Bound;

use mds_types::{NodeId, Version};

use super::*;

const KEY_BYTES: u64 = 100;
const PAGE_RECORDS: usize = 64;

/// The memory for 200 keys.
const SMALL_POOL: usize = 200 * 220;

type Naming = fn(u64) -> Bytes;

fn ascending(number: u64) -> Bytes {
    key_in(0, format!("{number:016}").as_bytes())
}

fn scattered(number: u64) -> Bytes {
    key_in(0, format!("{:016x}", random(number)).as_bytes())
}

fn random(seed: u64) -> u64 {
    hash_of(&seed.to_le_bytes())
}

struct Model {
    cache: Cache,
    reads: ReadTimes,
    now: Now,
    store: BTreeMap<Bytes, Option<KeyInfo>>,
    records_read: u64,
    /// Whether the next writes have a TTL.
    has_ttl: bool,
}

impl Model {
    fn new(memory_max: usize) -> Model {
        let mut model = Model {
            cache: Cache::new(0, EvictionPolicy::AllKeys),
            reads: ReadTimes::default(),
            now: Now {
                mono_ns: 0,
                wall_us: 1_800_000_000_000_000,
            },
            store: BTreeMap::new(),
            records_read: 0,
            has_ttl: false,
        };
        model.restart(memory_max);
        model
    }

    fn restart(&mut self, memory_max: usize) {
        self.cache = Cache::new(0, self.cache.policy);
        self.reads = ReadTimes::default();
        self.cache.limit_memory(memory_max);
        self.reads.set_bytes(64 * 1024);
    }

    fn stamp(&mut self) -> Hlc {
        self.now.mono_ns += 1_000_000;
        self.now.wall_us += 1_000;
        Hlc::from_physical_us(self.now.wall_us)
    }

    /// Changes the store without telling the cache.
    fn merge(&mut self, key: Bytes, bytes: Option<u64>) -> CacheChange {
        let (stamp, node) = (self.stamp(), NodeId(1));
        let new = bytes.map(|bytes| KeyInfo {
            version: Version { hlc: stamp, node },
            bytes,
            expires_at_ms: self.has_ttl.then_some(u64::MAX),
            has_ttl: self.has_ttl,
        });
        let old = self.store.insert(key.clone(), new).flatten();
        CacheChange {
            key,
            stamp,
            old,
            new,
        }
    }

    fn write(&mut self, key: Bytes, bytes: Option<u64>) {
        let change = self.merge(key, bytes);
        self.cache.on_change(self.now, &change);
    }

    fn page(&mut self, query: &CacheQuery) -> CachePage {
        let until = query
            .until
            .as_ref()
            .map_or(Bound::Unbounded, Bound::Included);
        let range = (Bound::Excluded(&query.after), until);
        let mut range = self.store.range::<Bytes, _>(range);
        let records: Vec<_> = range.by_ref().take(PAGE_RECORDS).collect();
        self.records_read += records.len() as u64;
        let keys = records.iter();
        CachePage {
            keys: keys
                .filter_map(|it| Some((it.0.clone(), (*it.1)?)))
                .collect(),
            end: range.next().and(records.last()).map(|it| it.0.clone()),
            records: records.len() as u64,
            bytes: 0,
        }
    }

    /// Reads and evicts until the cache wants neither.
    fn settle(&mut self, keys_max: u64) {
        loop {
            let mut steps = usize::MAX;
            let bytes_max = keys_max * KEY_BYTES;
            let victims = (self.cache).choose(self.now, &self.reads, bytes_max, &mut steps);
            for victim in &victims {
                self.write(Bytes::copy_from_slice(&victim.key), None);
            }
            self.cache.forget(&victims);
            let is_full = self.cache.bytes() >= Some(bytes_max);
            match self.cache.next_query(self.now, is_full) {
                Some(query) => {
                    let page = self.page(&query);
                    self.cache.on_page(page);
                    self.cache.take_page(self.now, &self.reads);
                }
                None if victims.is_empty() && self.cache.bytes() <= Some(bytes_max) => return,
                None => assert!(!victims.is_empty(), "eviction is stuck"),
            }
            assert!(self.cache.memory() <= self.cache.pool.memory_max);
        }
    }

    fn stream(&mut self, naming: Naming, numbers: std::ops::Range<u64>, keys_max: u64) {
        for number in numbers {
            self.write(naming(number), Some(KEY_BYTES));
            if number % 10 == 9 {
                self.settle(keys_max);
            }
        }
    }

    fn stored_bytes(&self) -> u64 {
        self.store.values().flatten().map(|it| it.bytes).sum()
    }

    fn left(&self, naming: Naming, numbers: std::ops::Range<u64>) -> usize {
        let is_there = |number: &u64| self.store[&naming(*number)].is_some();
        numbers.filter(is_there).count()
    }
}

#[test]
fn a_cache_that_fits_into_the_pool_is_exact_and_reads_nothing() {
    let mut model = Model::new(usize::MAX);
    model.settle(1_000);
    model.stream(scattered, 0..5_000, 1_000);
    assert_eq!(model.left(scattered, 4_000..5_000), 1_000);
    assert_eq!(model.stored_bytes(), 1_000 * KEY_BYTES);
    assert_eq!(model.records_read, 0);
}

#[test]
fn a_cache_with_ten_times_the_keys_of_the_pool_is_full_and_keeps_the_recent_ones() {
    for naming in [ascending, scattered] {
        let mut model = Model::new(SMALL_POOL);
        model.stream(naming, 0..4_000, 2_000);
        assert_eq!(model.stored_bytes(), 2_000 * KEY_BYTES);
        assert!(model.left(naming, 3_000..4_000) >= 990);
        model.restart(SMALL_POOL);
        model.stream(naming, 4_000..6_000, 2_000);
        assert_eq!(model.stored_bytes(), 2_000 * KEY_BYTES);
        assert!(model.left(naming, 5_000..6_000) >= 950);
    }
}

#[test]
fn tombstones_do_not_raise_the_reads_per_evicted_key_and_hot_keys_stay() {
    for (naming, samples_max) in [(ascending as Naming, 3), (scattered, SAMPLES)] {
        let mut model = Model::new(SMALL_POOL);
        model.stream(naming, 0..1_000, 1_000);
        for first in (1_000..60_000).step_by(100) {
            for hot in 0..50 {
                model.reads.note(model.now, hash_of(&naming(hot)));
            }
            model.stream(naming, first..first + 100, 1_000);
        }
        let per_key = model.records_read.saturating_sub(CREDIT_MAX) / 59_000;
        assert!(per_key <= samples_max, "{per_key}");
        assert_eq!(model.stored_bytes(), 1_000 * KEY_BYTES);
        assert_eq!(model.left(naming, 0..50), 50);
    }
}

#[test]
fn a_lower_limit_keeps_the_hot_keys_and_most_of_the_newest() {
    for naming in [ascending, scattered] {
        let mut model = Model::new(SMALL_POOL);
        model.stream(naming, 0..10_000, 3_000);
        for hot in 7_500..7_550 {
            model.reads.note(model.now, hash_of(&naming(hot)));
        }
        let hot = model.left(naming, 7_500..7_550);
        model.settle(300);
        assert_eq!(model.stored_bytes(), 300 * KEY_BYTES);
        assert!(hot > 0 && model.left(naming, 7_500..7_550) == hot);
        // Sampling is not exact. Random eviction would leave ten.
        assert!(model.left(naming, 9_900..10_000) > 50);
    }
}

/// A page can show changes that are not reported yet, and lack some that are.
#[test]
fn a_count_is_exact_whatever_is_merged_meanwhile() {
    // The long keys overflow the memory for changes.
    for (seed, padding) in (0..20).map(|seed| (seed, 0)).chain([(20, 30_000)]) {
        let mut model = Model::new(SMALL_POOL);
        let mut draws = (seed << 32..).map(random);
        let mut merge_some = |model: &mut Model, count| -> Vec<CacheChange> {
            let merge = |draw: u64| {
                let key = format!("{:03}{}", draw % 500, "x".repeat(padding));
                let bytes = Some((draw >> 32) % 1_000).filter(|it| *it > 300);
                model.merge(key_in(0, key.as_bytes()), bytes)
            };
            draws.by_ref().take(count).map(merge).collect()
        };
        merge_some(&mut model, 500);
        while let Some(query) = model.cache.next_query(model.now, false) {
            let mut changes = merge_some(&mut model, 50);
            let page = model.page(&query);
            changes.extend(merge_some(&mut model, 50));
            let (early, late) = changes.split_at(random(seed) as usize % 100);
            (early.iter()).for_each(|it| model.cache.on_change(model.now, it));
            assert!(model.cache.on_page(page));
            (late.iter()).for_each(|it| model.cache.on_change(model.now, it));
            model.cache.take_page(model.now, &model.reads);
        }
        assert_eq!(model.cache.bytes(), Some(model.stored_bytes()), "{seed}");
    }
}

#[test]
fn a_flush_empties_the_cache_and_needs_a_count_only_after_later_records() {
    for is_late in [false, true] {
        let mut model = Model::new(SMALL_POOL);
        model.stream(ascending, 0..100, 1_000);
        let flushed = model.stamp();
        if is_late {
            model.write(ascending(100), Some(7));
        }
        model.cache.flush(flushed);
        assert_eq!(model.cache.bytes().is_none(), is_late);
        model.settle(1_000);
        model.write(ascending(100), Some(7));
        model.write(ascending(0), None);
        model.write(ascending(1), Some(20));
        assert_eq!(model.cache.bytes(), Some(27));
    }
}

#[test]
fn the_keys_of_a_failed_round_are_chosen_again() {
    let mut model = Model::new(SMALL_POOL);
    model.stream(ascending, 0..20, 1_000);
    let victims = (model.cache).choose(model.now, &model.reads, 10 * KEY_BYTES, &mut 99);
    assert_eq!(model.cache.bytes(), Some(10 * KEY_BYTES));
    model.write(ascending(0), Some(KEY_BYTES));
    model.cache.put_back(&victims);
    model.settle(10);
    assert_eq!(model.left(ascending, 0..1), 1);
    assert_eq!(model.left(ascending, 1..11), 0);
    assert_eq!(model.stored_bytes(), 10 * KEY_BYTES);
}

#[test]
fn deleting_a_record_that_cannot_be_read_lowers_the_size() {
    let mut model = Model::new(usize::MAX);
    model.stream(scattered, 0..10, 1_000);
    let mut change = model.merge(scattered(0), None);
    change.old = None;
    model.cache.on_change(model.now, &change);
    assert_eq!(model.cache.bytes(), Some(9 * KEY_BYTES));
}

#[test]
fn volatile_lru_neither_counts_nor_evicts_keys_without_a_ttl() {
    for naming in [ascending, scattered] {
        let mut model = Model::new(SMALL_POOL);
        model.cache.policy = EvictionPolicy::Volatile;
        model.stream(naming, 0..2_000, 1_000);
        model.has_ttl = true;
        model.stream(naming, 2_000..2_500, 1_000);
        // These lose their TTL.
        model.has_ttl = false;
        model.stream(naming, 2_000..2_100, 1_000);
        assert_eq!(model.cache.bytes(), Some(400 * KEY_BYTES));
        model.has_ttl = true;
        model.stream(naming, 2_500..4_000, 1_000);
        model.restart(SMALL_POOL);
        model.stream(naming, 4_000..6_000, 1_000);
        assert_eq!(model.left(naming, 0..2_100), 2_100);
        assert_eq!(model.left(naming, 2_100..6_000), 1_000);
    }
}

/// A cache that has just started on a store with these keys, and has counted its first page.
fn started_with(memory_max: usize, keys: impl Iterator<Item = (Bytes, Option<u64>)>) -> Model {
    let mut model = Model::new(memory_max);
    for (key, bytes) in keys {
        model.merge(key, bytes);
    }
    let query = model.cache.next_query(model.now, false).unwrap();
    let page = model.page(&query);
    model.cache.on_page(page);
    model.cache.take_page(model.now, &model.reads);
    model.cache.end_count(&CacheSize {
        database: 0,
        flushed: Hlc(0),
        bytes: model.stored_bytes(),
        volatile_bytes: 0,
    });
    model
}

#[test]
fn a_full_cache_samples_a_bounded_size_after_a_start_and_no_pages() {
    const VALUE_BYTES: u64 = 1_000 * KEY_BYTES;
    for keys in [1_000, 10_000] {
        let page = |number: u64| key_in(0, &[TreeName::PREFIX, &number.to_be_bytes()].concat());
        let pages = (0..keys).map(|number| (page(number), None));
        let values = (0..keys).map(|number| (scattered(number), Some(VALUE_BYTES)));
        let mut model = started_with(1 << 30, pages.chain(values));
        model.settle(keys * 1_000);
        assert_eq!(model.records_read, 3 * PAGE_RECORDS as u64);
        model.settle((keys - 50) * 1_000);
        assert_eq!(model.stored_bytes(), (keys - 50) * VALUE_BYTES);
        assert!(model.records_read <= 4 * PAGE_RECORDS as u64 + 50 * SAMPLES);
        model.settle(0);
        assert_eq!(model.stored_bytes(), 0);
    }
}

#[test]
fn with_the_size_from_the_store_a_restart_reads_the_same_at_ten_times_the_keys() {
    let records_read = |keys| {
        let values = (0..keys).map(|number| (scattered(number), Some(KEY_BYTES)));
        let mut model = started_with(SMALL_POOL, values);
        model.settle(keys + 1);
        let read = model.records_read;
        // Sampling finds the keys that were never read.
        model.settle(10);
        assert_eq!(model.stored_bytes(), 10 * KEY_BYTES);
        read
    };
    assert_eq!(records_read(300), records_read(3_000));
}
