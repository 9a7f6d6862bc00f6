//! Bulk commands at two sizes: ten times the elements may allocate about ten times the memory.
//!
//! Each case counts the bytes that are allocated, and the most that are in use at once, from the
//! first command until the results are ready to be stored.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::collections::HashMap;

use bytes::Bytes;
use mds_commands::{Found, PageCache, Reply, Sizes, WorkingSet, is_page};
use mds_testkit::allocations::{Counting, Usage, measure};
use mds_types::{Hlc, Version};

#[global_allocator]
static COUNTING: Counting = Counting;

const SMALL: usize = 2_000;
const LARGE: usize = 10 * SMALL;

/// A buffer that doubles its capacity can be 16 times as large for ten times the elements.
const GROWTH_MAX: usize = 17;

/// Commands that build the keys `set`, `hash`, `zset`, `list`, `geo` and `stream`.
const SOURCES: [&str; 6] = [
    "SADD set {member}",
    "HSET hash {member number}",
    "ZADD zset {number member}",
    "RPUSH list {member}",
    "GEOADD geo {degrees degrees member}",
    "EACH XADD stream * field {member}",
];

/// Stored keys and pages.
#[derive(Clone, Default)]
struct Database {
    records: HashMap<Bytes, Found>,
    pages: Option<PageCache>,
    votes: u64,
}

impl Database {
    fn working_set(&mut self) -> WorkingSet {
        let mut db = WorkingSet::new(1_000, 16 << 20, 0);
        self.votes += 1;
        let vote = Version {
            hlc: Hlc(self.votes),
            ..Version::default()
        };
        db.set_trees(vote, Sizes::default());
        let pages = self.pages.get_or_insert_with(|| PageCache::new(1 << 30));
        db.lend_from(usize::MAX, pages);
        for (key, found) in &self.records {
            db.place(key.clone(), Some(found.clone()));
        }
        db
    }

    fn store(&mut self, commands: &[Vec<Bytes>]) {
        let mut db = self.working_set();
        run(&mut db, commands);
        for (key, stored) in db.into_results() {
            let Some(stored) = stored else { continue };
            let found = Found {
                body: stored.body,
                expires_at_ms: None,
                version: None,
            };
            match (&found.body, is_page(&key)) {
                (mds_types::Body::Collection(_, page), true) => {
                    self.pages.as_ref().unwrap().put(&key, Some(page));
                }
                _ => drop(self.records.insert(key, found)),
            }
        }
    }

    /// The commands of a case, which `;` separates. Words in braces are repeated for each element;
    /// behind `EACH` the whole command is. `dump:KEY` is the dump of a key.
    fn commands(&mut self, case: &str, size: usize) -> Vec<Vec<Bytes>> {
        let mut commands = Vec::new();
        for line in case.split("; ") {
            let (head, repeated) = line.split_once(" {").unwrap_or((line, ""));
            let repeated = repeated.trim_end_matches('}').split_whitespace();
            let element = |number| repeated.clone().map(move |kind| word(kind, number));
            let mut head: Vec<Bytes> = head.split(' ').map(|it| self.plain_word(it)).collect();
            if head[0] == "EACH" {
                let one = |number| head[1..].iter().cloned().chain(element(number)).collect();
                commands.extend((0..size).map(one));
            } else {
                head.extend((0..size).flat_map(element));
                commands.push(head);
            }
        }
        commands
    }

    fn plain_word(&mut self, text: &str) -> Bytes {
        let Some(key) = text.strip_prefix("dump:") else {
            return text.to_owned().into();
        };
        match self
            .working_set()
            .run(&["DUMP".into(), key.to_owned().into()])
        {
            Ok(Reply::Bulk(dump)) => dump,
            other => panic!("{other:?}"),
        }
    }

    fn with_sources(size: usize) -> Database {
        let mut database = Database::default();
        let commands = database.commands(&SOURCES.join("; "), size);
        database.store(&commands);
        database
    }

    fn usage(&mut self, case: &str, size: usize) -> Usage {
        let (commands, mut db) = (self.commands(case, size), self.working_set());
        measure(|| {
            run(&mut db, &commands);
            db.settle();
            assert!(!db.is_short_of_pages() && !db.is_torn(), "{case}");
            db.into_results().for_each(drop);
        })
    }
}

fn word(kind: &str, number: usize) -> Bytes {
    let scattered = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    match kind {
        "member" => format!("member:{scattered:032x}").into(),
        "number" => (scattered >> 40).to_string().into(),
        "degrees" => format!("10.{:06}", scattered >> 45).into(),
        "id" => format!("1000-{number}").into(),
        "*" => "*".into(),
        _ => panic!("{kind} is no kind of word"),
    }
}

fn run(db: &mut WorkingSet, commands: &[Vec<Bytes>]) {
    for words in commands {
        if let Err(why) = db.run(words) {
            panic!("{:?}: {why}", words[0]);
        }
    }
}

/// Fails for each case that allocates more than [`GROWTH_MAX`] times as much at ten times the size.
fn assert_linear(cases: impl IntoIterator<Item = String>) {
    let mut databases = [SMALL, LARGE].map(|size| (Database::with_sources(size), size));
    let mut failures = String::new();
    for case in cases {
        let [small, large] = databases
            .each_mut()
            .map(|(it, size)| it.usage(&case, *size));
        println!("{case}: {small:?}, {large:?}");
        if large.allocated > GROWTH_MAX * small.allocated || large.peak > GROWTH_MAX * small.peak {
            failures += &format!("\n{case}: {small:?}, then {large:?}");
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn bulk_commands_allocate_in_proportion_to_their_elements() {
    let of_each_type = ["set", "hash", "zset", "list", "stream"].map(|key| {
        [
            format!("COPY {key} new"),
            format!("DUMP {key}"),
            format!("RESTORE new 0 dump:{key}"),
        ]
    });
    let others = [
        "SADD new {member}",
        "HSET new {member number}",
        "ZADD new {number member}",
        "ZADD zset {degrees member}",
        "RPUSH new {member}",
        "LPUSH list {member}",
        "GEOADD new {degrees degrees member}",
        "SADD set {number}",
        "HSET hash {number member}",
        "EACH HSETEX new EX 9 FIELDS 1 {member number}",
        "EACH HEXPIRE hash 9 FIELDS 1 {member}",
        "EACH XADD new * field {member}",
        "SUNIONSTORE new set set",
        "SINTERSTORE new set set",
        "SDIFFSTORE new set none",
        "ZUNIONSTORE new 2 zset set",
        "ZINTERSTORE new 2 zset geo",
        "ZDIFFSTORE new 2 zset none",
        "ZRANGESTORE new zset 0 -1",
        "SORT list ALPHA STORE new",
        "SORT set BY nosort STORE new",
        "GEOSEARCHSTORE new geo FROMLONLAT 10 10 BYRADIUS 500 km",
        "GEORADIUS geo 10 10 500 km STOREDIST new",
        "SREM set {member}",
        "HDEL hash {member}",
        "ZREM zset {member}",
        "XDEL stream {id}",
        "LPOP list 1000000",
        "SPOP set 1000000",
        "ZPOPMIN zset 1000000",
        "ZREMRANGEBYRANK zset 1 -2",
        "XGROUP CREATE stream g 0; XREADGROUP GROUP g c STREAMS stream >; XACK stream g {id}",
        "XGROUP CREATE stream g 0; XREADGROUP GROUP g c STREAMS stream >; \
        EACH XNACK stream g FAIL IDS 1 {id}; XREADGROUP GROUP g d CLAIM 0 STREAMS stream >; \
        XTRIM stream MAXLEN 1 DELREF",
        "EACH XADD new IDMP producer {member * member number}",
        "SUNIONSTORE new set; SREM new {member}",
        "SUNIONSTORE new set; EACH SPOP new",
        "ZUNIONSTORE new 1 zset; ZADD new {degrees number}",
        "COPY list new; EACH RPUSH new {member}",
    ];
    let cases = of_each_type.into_iter().flatten();
    assert_linear(cases.chain(others.map(str::to_owned)));
}

#[test]
fn commands_on_few_elements_of_a_long_collection_do_not_allocate_for_all() {
    let cases = [
        "SPOP set",
        "SRANDMEMBER set 3",
        "HRANDFIELD hash 3",
        "ZRANDMEMBER zset 3",
        "RENAME set new",
        "RENAME zset new",
        "RENAME stream new",
    ];
    let mut database = Database::with_sources(LARGE);
    for case in cases {
        let usage = database.usage(case, LARGE);
        assert!(usage.peak < 8 * LARGE, "{case}: {usage:?}");
    }
}
