//! A collection that is drained, in whatever way, stores a small multiple of what is left.

use super::*;
use crate::btree::pages::TreeName;

/// The commands that add an item and that remove it. `#` is the number of the item, `@` its text,
/// and `%` the number of the step that removes it.
const WAYS: [(&str, &str); 17] = [
    ("HSET k # @", "HDEL k #"),
    ("HSET k # @", "HSET k # x"),
    ("HSETEX k PX 9999999 FIELDS 1 # @", "HDEL k #"),
    ("HSETEX k PX % FIELDS 1 @ v", EXPIRY),
    ("SADD k @", "SREM k @"),
    ("SADD k @", "SPOP k"),
    ("ZADD k # @", "ZREM k @"),
    ("ZADD k # @", "ZPOPMIN k"),
    ("ZADD k # @", "ZREMRANGEBYSCORE k # #"),
    ("ZADD k # @", "ZREMRANGEBYRANK k 3 3"),
    ("RPUSH k @", "LREM k 1 @"),
    ("RPUSH k @", "RPOP k"),
    ("XADD k # f @", "XDEL k #"),
    (
        "XADD k # f @|XREADGROUP GROUP g c STREAMS k >",
        "XACK k g #|XDEL k #",
    ),
    (
        "XADD k # f @|XREADGROUP GROUP g c STREAMS k >",
        "XACKDEL k g IDS 1 #",
    ),
    (
        "XADD k MAXLEN 1 # f v|XREADGROUP GROUP g c STREAMS k >",
        "XACK k g #",
    ),
    ("XGROUP CREATECONSUMER k g @", "XGROUP DELCONSUMER k g @"),
];

/// In place of a command: time passes, and garbage collection purges the hash.
const EXPIRY: &str = "";

/// An eighth of the usual sizes, so that a few thousand items make a deep tree.
const SIZES: Sizes = Sizes {
    whole_bytes_max: 2_048,
    page_bytes_max: 512,
    late_bytes_max: 1_024,
    buffered_tree_bytes_max: 100_000,
};

/// Runs the commands of some items, each with its step, in one round.
fn apply(bench: &mut Bench, template: &str, items: &[(usize, usize)], text_bytes: usize) {
    let commands = items.iter().flat_map(|(step, number)| {
        let text = format!("{number:0text_bytes$}");
        let line = template.replace('#', &number.to_string());
        let line = line.replace('@', &text).replace('%', &step.to_string());
        line.split('|').map(split).collect::<Vec<_>>()
    });
    let commands: Vec<Vec<Bytes>> = commands.collect();
    bench.commands = commands.len();
    let run_all = |db: &mut WorkingSet| commands.iter().filter_map(|it| db.run(it).err()).last();
    assert_eq!(bench.vote(run_all).0, None, "{template}");
}

/// The bytes of the key and its pages, after garbage collection.
fn stored_bytes(bench: &mut Bench, key: &str) -> usize {
    let lists: Vec<OrphanList> = bench.keys.keys().filter_map(OrphanList::of_page).collect();
    for list in lists {
        bench.vote(|db| list.run(db));
    }
    let root = &bench.keys[key.as_bytes()].body;
    let is_its = |name: &Bytes| TreeName::of_page(name).is_some_and(|(tree, _)| tree.is_in(root));
    let names = bench.keys.keys().filter(|it| *it == key || is_its(it));
    names.map(|it| it.len() + bench.record_of(it).len()).sum()
}

/// The bytes of a copy, which has no garbage, and those of the original.
fn needed_and_stored(bench: &mut Bench) -> (usize, usize) {
    check_on(bench, "COPY k copy REPLACE -> 1");
    (stored_bytes(bench, "copy"), stored_bytes(bench, "k"))
}

/// The items from 1 on, each with the step that removes it.
fn items(count: usize, mut random: Option<&mut SplitMix64>) -> Vec<(usize, usize)> {
    let mut numbers: Vec<usize> = (1..=count).collect();
    for last in 1..count {
        if let Some(random) = &mut random {
            numbers.swap(last, random.below(last as u64 + 1) as usize);
        }
    }
    (1..).zip(numbers).collect()
}

fn filled(add: &str, items: &[(usize, usize)], text_bytes: usize, sizes: Sizes) -> Bench {
    let mut bench = Bench {
        sizes,
        ..Bench::default()
    };
    if add.starts_with('X') {
        check_on(&mut bench, "XGROUP CREATE k g $ MKSTREAM -> OK");
    }
    let mut by_number = items.to_vec();
    by_number.sort_by_key(|(_, number)| *number);
    for some in by_number.chunks(500) {
        apply(&mut bench, add, some, text_bytes);
    }
    bench
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn a_drained_collection_stores_a_small_multiple_of_what_is_left() {
    const ITEMS: usize = 1_200;
    let cases = (0..).zip(WAYS.iter().flat_map(|way| [way; 2]));
    for (seed, (add, remove)) in cases {
        let mut random = SplitMix64::new(seed);
        let items = items(ITEMS, (seed % 2 == 1).then_some(&mut random));
        let text_bytes = [100, 400, 1_000][random.below(3) as usize];
        let at_once = [7, 50, ITEMS][random.below(3) as usize];
        let mut bench = filled(add, &items, text_bytes, Sizes::default());
        for drained in [0..ITEMS * 8 / 10, ITEMS * 8 / 10..ITEMS * 97 / 100] {
            for some in items[drained].chunks(at_once) {
                if *remove != EXPIRY {
                    apply(&mut bench, remove, some, text_bytes);
                    continue;
                }
                bench.passed_ms += some.len() as u64;
                let (keys, by_ms) = (split("k"), NOW_MS + bench.passed_ms);
                let expiry = Expiry { keys, by_ms };
                while bench.vote(|db| expiry.run(db)).0 != [0, 0] {}
            }
            let (needed, stored) = needed_and_stored(&mut bench);
            assert!(
                stored <= 3 * needed + 4 * Sizes::default().page_bytes_max,
                "seed {seed}, `{remove}`: {stored} bytes for {needed}"
            );
        }
    }
}

#[test]
fn a_removal_writes_a_few_pages_and_none_rewrites_the_collection() {
    let items = items(3_000, Some(&mut SplitMix64::new(1)));
    let mut bench = filled("HSET k # @", &items, 120, SIZES);
    let mut costs = Vec::new();
    for item in &items[..2_900] {
        bench.written_bytes = 0;
        apply(&mut bench, "HDEL k #", &[*item], 120);
        costs.push(bench.written_bytes / SIZES.page_bytes_max);
    }
    let (mean, most) = (
        costs.iter().sum::<usize>() / costs.len(),
        costs.iter().max(),
    );
    assert!(mean <= 1 && most <= Some(&100), "{mean} and {most:?} pages");
}

/// A Paxos round writes at most 3,000 pages.
#[test]
#[ignore = "a long test, which .ci/run runs"]
fn many_removals_fit_into_one_round() {
    let items = items(12_000, Some(&mut SplitMix64::new(2)));
    let mut bench = filled("HSET k # @", &items, 300, SIZES);
    let before = bench.keys.clone();
    apply(&mut bench, "HDEL k #", &items[..5_000], 300);
    let is_changed = |name: &&Bytes| before.get(*name) != bench.keys.get(*name);
    let changed = before.keys().filter(is_changed).count();
    assert!((1..2_000).contains(&changed), "{changed} pages");
}
