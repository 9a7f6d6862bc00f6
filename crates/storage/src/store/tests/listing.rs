//! Listings of keys against a map, and what they read of the engine.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use mds_types::random::SplitMix64;
use mds_types::sweep;

use super::watched::{Moment, Watched};
use super::*;

const ONLY: PartitionId = PartitionId(0);
const LARGE_BYTES: usize = 40_000;

/// Counts the records that are visited in the engine, and can flush a table after a visit.
#[derive(Default)]
struct Counting {
    visited: AtomicUsize,
    overtaker: parking_lot::Mutex<Option<Flusher>>,
}

impl Counting {
    fn on(&self, moment: Moment) {
        if moment == Moment::Record {
            self.visited.fetch_add(1, Ordering::Relaxed);
        } else if moment == Moment::AfterVisit {
            let overtaker = self.overtaker.lock().take();
            while overtaker.as_ref().is_some_and(|it| it.work().unwrap()) {}
        }
    }
}

/// A store of one partition, and the newest record of each key.
struct Listed {
    store: Store,
    counting: Arc<Counting>,
    model: BTreeMap<Bytes, Record>,
    hlc: u64,
}

impl Listed {
    fn new(cache_bytes_max: usize) -> Listed {
        let options = StoreOptions {
            partition_count: 1,
            fsync: FsyncPolicy::Os,
            cache_bytes_max,
            ..Bench::new().options
        };
        let (engine, counting) = (
            Watched::new(MemoryEngine::default()),
            Arc::new(Counting::default()),
        );
        let watcher = counting.clone();
        engine.watch(move |moment| watcher.on(moment));
        Listed {
            store: Store::open(Arc::new(FaultyDisk::new(1)), engine, options).unwrap(),
            counting,
            model: BTreeMap::new(),
            hlc: 0,
        }
    }

    fn write(&mut self, keys: impl IntoIterator<Item = String>, body: &Body) {
        self.hlc += 1;
        let with_body = |key: String| Record {
            body: body.clone(),
            epoch: Epoch(0),
            ..record(&key, self.hlc, "")
        };
        let records: Vec<Record> = keys.into_iter().map(with_body).collect();
        self.store.merge(&records).unwrap();
        (self.model).extend(records.iter().map(|it| (it.key.clone(), it.header())));
    }

    fn flush(&mut self) {
        while self.store.flusher().work().unwrap() {}
        self.store.freeze().unwrap();
        while self.store.flusher().work().unwrap() {}
    }

    /// Lists a prefix in pages, compares it with the model, and returns the records read.
    fn check(&self, prefix: &str, limit: usize) -> usize {
        self.check_matching(prefix, b"", limit)
    }

    fn check_matching(&self, prefix: &str, pattern: &[u8], limit: usize) -> usize {
        let (prefix, mut listed, mut end) = (prefix.as_bytes(), Vec::new(), None);
        loop {
            let span = KeySpan {
                partition: ONLY,
                prefix,
                after: end.as_deref(),
                pattern,
            };
            let page = (self.store.reader()).key_page(span, (limit, usize::MAX), &|_| true);
            let page = page.unwrap();
            assert!(page.headers.len() <= limit && (page.end.is_none() || page.end > end));
            listed.extend(page.headers);
            end = page.end;
            if end.is_none() {
                break;
            }
        }
        let is_listed = |it: &&Record| it.key.starts_with(prefix) && it.is_visible_key(0);
        let matches =
            |record: &&Record| pattern.is_empty() || mds_types::glob::matches(pattern, &record.key);
        assert!(
            listed
                .iter()
                .eq(self.model.values().filter(is_listed).filter(matches))
        );
        self.counting.visited.swap(0, Ordering::Relaxed)
    }
}

fn named(prefix: &str, numbers: impl Iterator<Item = u64>) -> Vec<String> {
    numbers.map(|it| format!("{prefix}{it:05}")).collect()
}

fn value(bytes: usize) -> Body {
    Body::Value(vec![0; bytes].into())
}

#[test]
fn listings_agree_with_a_map_while_keys_come_and_go_and_tables_are_flushed() {
    let page = Body::Collection(Collection::Page, vec![0; 4_000].into());
    for seed in sweep::seeds(0..12) {
        let mut random = SplitMix64::new(seed);
        // The small cache has room for three skips.
        let mut listed = Listed::new([8_000, 1 << 20][seed as usize % 2]);
        for _ in 0..120 {
            let (body, count) = match random.below(6) {
                0 => (value(LARGE_BYTES), 1),
                1 => (page.clone(), 12),
                2 | 3 => (value(1), 1 + random.below(8)),
                _ => (Body::Tombstone, random.below(500)),
            };
            let first = random.below(1_000);
            listed.write(named("", first..first + count), &body);
            if body == page {
                listed.write(pages("", 2 * (first % 30)), &page);
                listed.write(
                    pages("", first | 1).pop().filter(|_| first < 200),
                    &value(1),
                );
            }
            match random.below(5) {
                0 => listed.flush(),
                1 => {
                    while listed.store.flusher().work().unwrap() {}
                    listed.store.freeze().unwrap();
                    *listed.counting.overtaker.lock() = Some(listed.store.flusher());
                }
                _ => {}
            }
            let prefix = ["", "", "00", "003", "0035"][random.below(5) as usize];
            let pattern = ["", "", "*7*", "*[1-4]"][random.below(4) as usize];
            listed.check_matching(prefix, pattern.as_bytes(), 1 + random.below(40) as usize);
            let key = Bytes::from(format!("{first:05}"));
            let header = listed.store.reader().header(&key).unwrap();
            assert_eq!(header.as_ref(), listed.model.get(&key));
        }
    }
}

#[test]
fn a_listing_reads_only_its_prefix_and_each_tombstone_once() {
    let mut listed = Listed::new(1 << 20);
    listed.write(named("job:", 0..30_000), &Body::Tombstone);
    listed.write(named("live:", 0..100), &value(1));
    listed.flush();
    assert_eq!(listed.check("live:", 512), 100);
    assert_eq!(listed.check("", 512), 30_100);
    assert_eq!(listed.check("", 512), 100);
    // A job comes back, and others end.
    listed.write(named("job:", 777..778), &value(1));
    listed.write(named("job:", 30_000..31_000), &Body::Tombstone);
    listed.flush();
    assert_eq!(listed.check("", 512), 1_101);
    assert_eq!(listed.check("", 10), 101);
}

/// The keys of a tree's pages, after the prefix of a database.
fn pages(database: &str, tree: u64) -> Vec<String> {
    let page = |number| format!("{database}\0p{{ab}}{tree:020}{number:08}");
    (0..100).map(page).collect()
}

#[test]
fn a_listing_reads_one_page_of_each_tree_and_misses_no_key_among_them() {
    let page = Body::Collection(Collection::Page, vec![0; 4_000].into());
    for database in ["", "\0{\x08}"] {
        let mut listed = Listed::new(0);
        listed.write((1..=10).flat_map(|tree| pages(database, 2 * tree)), &page);
        // The marker of a load has the type of a page, and is in no tree.
        listed.write([format!("{database}\0load{{ab}}01")], &page);
        let names = ["\0look", "\0p{ab}", "\0p{ab}1", "z"].map(|name| format!("{database}{name}"));
        listed.write(names.into_iter().chain(pages(database, 5)), &value(1));
        listed.write(pages(database, 5).into_iter().take(50), &Body::Tombstone);
        listed.flush();
        assert_eq!(listed.check("", 512), 10 + 1 + 4 + 100);
        let span = KeySpan {
            partition: ONLY,
            prefix: b"",
            after: None,
            pattern: b"",
        };
        let found = (listed.store.reader()).find_key(span, &|key| key.ends_with(b"z"));
        assert_eq!(found.unwrap().unwrap(), format!("{database}z"));
        assert_eq!(listed.counting.visited.load(Ordering::Relaxed), 115);
    }
}

#[test]
fn a_search_finds_a_deleted_key_in_steps() {
    let mut listed = Listed::new(0);
    listed.write(named("", (0..80_000).step_by(2)), &Body::Tombstone);
    listed.flush();
    listed.write(named("", (1..70_000).step_by(2)), &Body::Tombstone);
    for (wanted, is_there) in [("79998", true), ("69999", true), ("79999", false)] {
        let (is_it, mut end) = (|key: &[u8]| key == wanted.as_bytes(), None::<Bytes>);
        loop {
            let span = KeySpan {
                partition: ONLY,
                prefix: b"",
                after: end.as_deref(),
                pattern: b"",
            };
            end = listed.store.reader().find_key(span, &is_it).unwrap();
            if end.as_deref().is_none_or(is_it) {
                break;
            }
        }
        assert_eq!(end.is_some(), is_there, "{wanted}");
    }
}
