//! The cache of pages changes no result, saves reads, and stays within its capacity.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use mds_commands::{DecodedTrees, Found, PageCache, Reply, Sizes, Source, Stored, WorkingSet};
use mds_testkit::allocations::{Counting, measure};
use mds_types::random::SplitMix64;
use mds_types::sweep;
use mds_types::{Hlc, Version};

#[global_allocator]
static COUNTING: Counting = Counting;

type Results = Vec<(Bytes, Option<Stored>)>;

#[derive(Debug, Default)]
struct Store {
    records: RefCell<BTreeMap<Bytes, Stored>>,
    sizes: Sizes,
    commits: Cell<u64>,
    reads: Cell<usize>,
    trees: Option<DecodedTrees>,
}

impl Source for Store {
    fn decoded_trees(&self) -> Option<DecodedTrees> {
        self.trees.clone()
    }

    fn find(&self, key: &Bytes) -> Option<Option<Found>> {
        self.reads.update(|reads| reads + 1);
        Some(self.records.borrow().get(key).map(|stored| Found {
            body: stored.body.clone(),
            expires_at_ms: stored.expires_at_ms,
            version: None,
        }))
    }
}

impl Store {
    fn begin(self: &Rc<Store>, cache: &PageCache, pages_max: usize) -> WorkingSet {
        let (mut db, hlc) = (WorkingSet::new(1, 1 << 24, 1), Hlc(self.commits.get()));
        db.set_trees(
            Version {
                hlc,
                ..Version::default()
            },
            self.sizes,
        );
        db.set_source(self.clone(), pages_max);
        db.lend_from(pages_max, cache);
        db
    }

    fn execute(self: &Rc<Store>, cache: &PageCache, commands: &[String]) -> (Vec<Reply>, Results) {
        let mut db = self.begin(cache, usize::MAX);
        let replies = run(&mut db, commands);
        db.settle();
        assert!(!db.is_short_of_pages());
        (replies, db.into_results().collect())
    }

    fn commit(&self, results: Results) {
        self.commits.update(|commits| commits + 1);
        let writes = results.into_iter().filter_map(|(key, it)| Some((key, it?)));
        self.records.borrow_mut().extend(writes);
    }

    fn with_long_set(cache: &PageCache) -> Rc<Store> {
        let store = Rc::new(Store::default());
        let commands = Vec::from_iter((0..50_000).map(|it| format!("SADD s {it}")));
        store.commit(store.execute(cache, &commands).1);
        store
    }
}

fn run(db: &mut WorkingSet, commands: &[String]) -> Vec<Reply> {
    let run = |command: &String| {
        let words = command.split(' ').map(|word| Bytes::from(word.to_owned()));
        db.run(&Vec::from_iter(words)).unwrap_or_else(Reply::Error)
    };
    commands.iter().map(run).collect()
}

fn random_commands(random: &mut SplitMix64) -> Vec<String> {
    let templates = "HSET h # # # #|HDEL h #|HGET h #|HSCAN h 0|SADD s # # #|SPOP s|SISMEMBER s #|\
        ZADD z # # # #|ZREM z #|ZRANK z #|ZPOPMIN z|RPUSH l # #|LPOP l|LINDEX l #|XADD x * a #|\
        XRANGE x 1 + COUNT 2";
    let templates = Vec::from_iter(templates.split('|'));
    let commands = (0..random.below(40)).map(|_| {
        let template = templates[random.below(templates.len() as u64) as usize];
        let words = template.split(' ').map(|word| match word {
            "#" => random.below(600).to_string(),
            _ => word.to_owned(),
        });
        Vec::from_iter(words).join(" ")
    });
    commands.collect()
}

#[test]
fn results_are_the_same_with_any_cache_and_after_discarded_executions() {
    for seed in 0..sweep::short_or_full(2, 4) {
        let sizes = Sizes {
            whole_bytes_max: 120,
            page_bytes_max: 200,
            late_bytes_max: [80, 1_000][seed % 2],
            buffered_tree_bytes_max: [usize::MAX, 1_000][seed / 2 % 2],
        };
        let store = Rc::new(Store {
            sizes,
            ..Store::default()
        });
        let mut random = SplitMix64::new(seed as u64);
        let [none, small, large] = [0, 10_000, 1 << 24].map(PageCache::new);
        for _ in 0..200 {
            let commands = random_commands(&mut random);
            let expected = store.execute(&none, &commands);
            for cache in [&small, &large] {
                let mut discarded = store.begin(cache, random.below(60) as usize);
                run(&mut discarded, &random_commands(&mut random));
                discarded.into_results().for_each(drop);
                assert_eq!(store.execute(cache, &commands), expected, "seed {seed}");
            }
            store.commit(expected.1);
        }
    }
}

#[test]
fn searches_in_cached_pages_are_free_and_scans_are_limited() {
    let cache = PageCache::new(1 << 24);
    let store = Store::with_long_set(&cache);
    let commands = Vec::from_iter((0..500).map(|it| format!("SISMEMBER s {it}")));
    store.execute(&cache, &commands);
    store.reads.set(0);
    let mut db = store.begin(&cache, 20);
    assert_eq!(run(&mut db, &commands), vec![Reply::Integer(1); 500]);
    assert_eq!((db.pages_lent(), store.reads.get()), (0, 1));
    run(&mut db, &["SMEMBERS s".to_owned()]);
    assert!(db.is_short_of_pages() && db.pages_lent() == 20);
}

/// Members may be new, known or repeated, and conditions may leave them out.
#[test]
fn a_long_zadd_equals_one_for_each_member_with_any_cache() {
    for late_bytes_max in [0, 80, 4_000] {
        let sizes = Sizes {
            whole_bytes_max: 120,
            page_bytes_max: 200,
            late_bytes_max,
            buffered_tree_bytes_max: usize::MAX,
        };
        let [store, model] = [(); 2].map(|()| {
            Rc::new(Store {
                sizes,
                ..Store::default()
            })
        });
        let [none, small, large] = [0, 40_000, 1 << 24].map(PageCache::new);
        let mut random = SplitMix64::new(late_bytes_max as u64);
        for option in ["", " NX", " XX", " GT"].repeat(sweep::short_or_full(3, 10)) {
            let (start, count) = (format!("ZADD z CH{option}"), 1 + random.below(300));
            let pair = |_| format!(" {} {}", random.below(9), random.below(3_000));
            let pairs = Vec::from_iter((0..count).map(pair));
            let singles = Vec::from_iter(pairs.iter().map(|pair| format!("{start}{pair}")));
            let (replies, results) = model.execute(&none, &singles);
            model.commit(results);
            let changed = replies
                .iter()
                .filter(|it| **it == Reply::Integer(1))
                .count();
            let long = [start + &pairs.concat()];
            let expected = store.execute(&none, &long);
            assert_eq!(expected.0, [Reply::length(changed)]);
            for cache in [&small, &large] {
                let mut discarded = store.begin(cache, random.below(20) as usize);
                run(&mut discarded, &long);
                discarded.into_results().for_each(drop);
                assert_eq!(store.execute(cache, &long), expected);
            }
            store.commit(expected.1);
            let scans = ["ZRANGE z 0 -1 WITHSCORES", "ZSCAN z 0 COUNT 9000"].map(String::from);
            assert_eq!(
                store.execute(&none, &scans).0,
                model.execute(&none, &scans).0
            );
        }
    }
}

#[test]
fn a_long_zadd_reads_no_page_that_is_cached() {
    let (store, cache) = (Rc::new(Store::default()), PageCache::new(1 << 24));
    let pairs = String::from_iter((0..20_000).map(|it| format!(" {it} {it}")));
    let commands = [format!("ZADD z{pairs}")];
    store.commit(store.execute(&cache, &commands).1);
    store.execute(&cache, &commands);
    store.reads.set(0);
    let mut db = store.begin(&cache, 0);
    assert_eq!(run(&mut db, &commands), [Reply::Integer(0)]);
    assert_eq!((db.is_short_of_pages(), store.reads.get()), (false, 1));
}

/// The index of such short members is larger than their page.
#[test]
fn pages_and_indexes_stay_within_the_capacity() {
    const CAPACITY: usize = 300_000;
    const EXECUTION_BYTES: usize = 30_000;
    let store = Store::with_long_set(&PageCache::new(0));
    let usage = measure(|| {
        let cache = PageCache::new(CAPACITY);
        (0..2_000).for_each(|it| drop(store.execute(&cache, &[format!("SISMEMBER s {it}")])));
    });
    assert!(
        (CAPACITY / 2..CAPACITY + EXECUTION_BYTES).contains(&usage.peak),
        "{usage:?}"
    );
}

fn store_with_decoded_trees(sizes: Sizes, trees: &DecodedTrees) -> Rc<Store> {
    Rc::new(Store {
        sizes,
        trees: Some(trees.clone()),
        ..Store::default()
    })
}

#[test]
fn decoded_trees_change_no_reply_even_after_discarded_and_incomplete_executions() {
    for seed in 0..sweep::short_or_full(2, 8) {
        let sizes = Sizes {
            whole_bytes_max: 120,
            page_bytes_max: 200,
            late_bytes_max: [80, 1_000][seed % 2],
            buffered_tree_bytes_max: [usize::MAX, 1_000][seed / 2 % 2],
        };
        let plain = Rc::new(Store {
            sizes,
            ..Store::default()
        });
        let trees = DecodedTrees::new(1);
        trees.set_capacity([1 << 24, 100_000][seed / 2 % 2]);
        let decoding = store_with_decoded_trees(sizes, &trees);
        let [none, large] = [0, 1 << 24].map(PageCache::new);
        let mut random = SplitMix64::new(seed as u64);
        let mut peak_bytes = 0;
        for round in 0..600 {
            let mut commands = random_commands(&mut random);
            if round % 50 == 49 {
                commands.push("ZREMRANGEBYRANK z 20 60".to_owned());
                commands.extend(["ZRANGE z 0 -1", "HGETALL h", "SMEMBERS s"].map(String::from));
            }
            if random.below(4) == 0 {
                let cache = [&none, &large][random.below(2) as usize];
                let mut discarded = decoding.begin(cache, random.below(20) as usize);
                let reads = ["ZRANGE z 0 -1", "ZSCORE z 1", "SMEMBERS s", "SISMEMBER s 1"];
                let others = [reads.map(String::from).into(), random_commands(&mut random)];
                run(&mut discarded, &others[random.below(2) as usize]);
            }
            let (expected, results) = plain.execute(&none, &commands);
            plain.commit(results);
            let (replies, results) = decoding.execute(&large, &commands);
            decoding.commit(results);
            assert_eq!(replies, expected, "seed {seed}, round {round}");
            peak_bytes = peak_bytes.max(trees.bytes());
        }
        assert!(peak_bytes > 10_000, "seed {seed}: {peak_bytes}");
    }
}

#[test]
fn a_hot_tree_stays_decoded_within_its_capacity_until_it_cools() {
    const CAPACITY: usize = 400_000;
    let trees = DecodedTrees::default();
    trees.set_capacity(CAPACITY);
    let store = store_with_decoded_trees(Sizes::default(), &trees);
    let cache = PageCache::new(1 << 26);
    let mut random = SplitMix64::new(1);
    let mut add = |count: usize| {
        let command = |_| format!("ZADD z {} {}", random.below(9_999), random.below(100_000));
        let commands = Vec::from_iter((0..count).map(command));
        store.commit(store.execute(&cache, &commands).1);
    };
    for _ in 0..100 {
        add(500);
        assert!(trees.bytes() <= CAPACITY);
    }
    assert!(trees.bytes() > CAPACITY / 2);
    for _ in 0..8 {
        add(1);
        assert!(trees.bytes() > 0);
    }
    add(1);
    assert_eq!(trees.bytes(), 0);
}
