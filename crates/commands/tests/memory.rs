//! A command needs memory for its reply and for the pages that it writes, not for its collection.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{Found, PageCache, Reply, Sizes, Source, Stored, WorkingSet};
use mds_testkit::allocations::{Counting, in_use, measure};
use mds_types::{Body, Hlc, Version};

#[global_allocator]
static COUNTING: Counting = Counting;

const MIB: usize = 1024 * 1024;

/// Each collection has so many elements, and about 10 MB in each of its trees.
const ELEMENTS: usize = 100_000;

/// What any command may take, whatever the size of its collection.
const FIXED_BYTES: usize = 4 * MIB;

/// The words in braces are repeated for each element: `#` is its number, `@` a name of 100 bytes,
/// `%` one of three such names, and `~` nearly always the same one.
const SOURCES: [&str; 14] = [
    "SADD set {@}",
    "SADD few {%}",
    "HSET hash {# @}",
    "EACH HSETEX timed EX 99 FIELDS 1 {@ v}",
    "ZADD zset {# @}",
    "RPUSH list {@}",
    "RPUSH three {%}",
    "RPUSH most {~}",
    "GEOADD geo {10.# 10 @}",
    "EACH XADD stream {# f @}",
    "XGROUP CREATE stream done $",
    "EACH XADD pending {# f @}",
    "XGROUP CREATE pending g 0; XREADGROUP GROUP g c COUNT 40000 STREAMS pending >",
    "XREADGROUP GROUP g d STREAMS pending >",
];

/// Commands, each with the MiB that it may write. Braces stand for every tenth element here.
const CASES: [(&str, usize); 52] = [
    ("ZREMRANGEBYSCORE zset -inf 20000", 5),
    ("ZREMRANGEBYRANK zset 0 55000", 6),
    ("ZREMRANGEBYRANK zset 1000 -1", 1),
    ("ZREMRANGEBYLEX zset - +", 0),
    ("ZLEXCOUNT zset - +", 0),
    ("ZPOPMIN zset 10000", 5),
    ("ZMPOP 1 zset MAX COUNT 10000", 5),
    ("ZREM zset {@}", 8),
    ("ZRANDMEMBER zset 5000 WITHSCORES", 0),
    ("SREM set {@}", 5),
    ("SPOP set 10000", 5),
    ("SPOP set 98000", 1),
    ("SRANDMEMBER set -5000", 0),
    ("HDEL hash {#}", 5),
    ("HDEL timed {@}", 8),
    ("HRANDFIELD hash 5000", 0),
    ("HRANDFIELD timed 5000 WITHVALUES", 0),
    ("LREM list 0 none", 0),
    ("LREM three 0 %", 1),
    ("LREM three -30000 %", 1),
    ("LREM most 0 %", 1),
    ("LINSERT list BEFORE none new", 0),
    ("LPOS list none RANK -1", 0),
    ("LPOP list 20000", 1),
    ("LTRIM list -10 -1", 1),
    ("XTRIM stream MAXLEN 1000 ACKED", 1),
    ("XTRIM pending MAXLEN 1000 ACKED", 0),
    ("XTRIM pending MAXLEN 60000 DELREF", 1),
    ("XDEL stream {#}", 1),
    ("XGROUP DELCONSUMER pending g c", 1),
    ("XPENDING pending g IDLE 99 - + 10", 0),
    ("XNACK pending g FAIL IDS 1 5", 4),
    ("SORT list ALPHA LIMIT 0 10", 0),
    ("SORT set BY nosort LIMIT 5 10", 0),
    ("GEOSEARCH geo FROMLONLAT 10 10 BYRADIUS 500 km COUNT 10", 0),
    ("SINTERCARD 2 set set", 0),
    ("SDIFF set set", 0),
    ("SINTER set few", 0),
    ("ZINTERCARD 2 zset geo", 0),
    ("ZDIFF 2 zset set", 0),
    ("COPY set new", 11),
    ("COPY hash new", 12),
    ("COPY timed new", 23),
    ("COPY zset new", 23),
    ("COPY list new", 11),
    ("COPY pending new", 15),
    ("SUNIONSTORE new set set few", 11),
    ("SDIFFSTORE new set few", 11),
    ("ZUNIONSTORE new 3 zset set geo", 23),
    ("ZINTERSTORE new 2 zset set", 23),
    ("ZRANGESTORE new zset 0 -1", 23),
    (
        "GEOSEARCHSTORE new geo FROMLONLAT 10 10 BYRADIUS 500 km",
        23,
    ),
];

/// Commands whose reply or result does not fit into 16 MiB of free memory.
const REFUSED: [&str; 16] = [
    "COPY zset new",
    "ZUNIONSTORE new 1 zset",
    "ZRANGESTORE new zset 0 -1",
    "SUNIONSTORE new set",
    "SORT list ALPHA STORE new",
    "ZUNION 1 zset WITHSCORES",
    "ZRANDMEMBER zset 60000 WITHSCORES",
    "ZPOPMIN zset 60000",
    "ZRANGE zset 0 -1 WITHSCORES",
    "SPOP set 90000",
    "SMEMBERS set",
    "HGETALL hash",
    "LRANGE list 0 -1",
    "XRANGE stream - +",
    "DUMP zset",
    "GEOSEARCH geo FROMLONLAT 10 10 BYRADIUS 500 km WITHCOORD",
];

/// A disk: each read allocates its record.
#[derive(Debug, Default)]
struct Store {
    records: RefCell<HashMap<Bytes, Stored>>,
    executions: Cell<u64>,
}

impl Source for Store {
    fn find(&self, key: &Bytes) -> Option<Option<Found>> {
        Some(self.records.borrow().get(key).map(|stored| Found {
            body: match &stored.body {
                Body::Collection(kind, content) => {
                    Body::Collection(*kind, Bytes::copy_from_slice(content))
                }
                other => other.clone(),
            },
            expires_at_ms: stored.expires_at_ms,
            version: None,
        }))
    }
}

impl Store {
    fn begin(self: &Rc<Store>) -> WorkingSet {
        self.executions.update(|count| count + 1);
        let mut db = WorkingSet::new(1_000, 16 * MIB, 1);
        let name = Version {
            hlc: Hlc(self.executions.get()),
            ..Version::default()
        };
        db.set_trees(name, Sizes::default());
        db.set_source(self.clone(), usize::MAX);
        db
    }

    fn filled() -> Rc<Store> {
        let store = Rc::new(Store::default());
        for template in SOURCES.iter().flat_map(|source| source.split("; ")) {
            let mut db = store.begin();
            match template.strip_prefix("EACH ") {
                Some(one) => {
                    (1..=ELEMENTS).for_each(|number| drop(db.run(&words(one, [number])).unwrap()))
                }
                None => drop(db.run(&words(template, 1..=ELEMENTS)).unwrap()),
            }
            let written = db
                .into_results()
                .filter_map(|(key, stored)| Some((key, stored?)));
            let written = Vec::from_iter(written);
            store.records.borrow_mut().extend(written);
        }
        store
    }
}

fn words(template: &str, numbers: impl IntoIterator<Item = usize>) -> Vec<Bytes> {
    let (head, repeated) = template.split_once('{').unwrap_or((template, ""));
    let word = |word: &str, number: usize| match word {
        "@" => format!("{number:0100}").into(),
        "~" => format!("{:0100}", usize::from(!number.is_multiple_of(30))).into(),
        "%" => format!("{:0100}", number % 3).into(),
        _ => Bytes::from(word.replace('#', &number.to_string())),
    };
    let mut words = Vec::from_iter(head.split_whitespace().map(|text| word(text, 1)));
    for number in numbers {
        let repeated = repeated.trim_end_matches('}').split_whitespace();
        words.extend(repeated.map(|text| word(text, number)));
    }
    words
}

fn bytes_of(stored: &Stored) -> usize {
    match &stored.body {
        Body::Value(bytes) | Body::Collection(_, bytes) => bytes.len(),
        Body::Tombstone => 0,
    }
}

#[test]
fn a_command_needs_memory_for_its_reply_and_its_writes_and_is_refused_in_time() {
    let store = Store::filled();
    let mut failures = String::new();
    for (case, written_mib_max) in CASES {
        let command = words(case, (1..=ELEMENTS).step_by(10));
        let mut db = store.begin();
        let mut reply = Reply::Nil;
        let mut written = 0;
        let usage = measure(|| {
            reply = db.run(&command).unwrap();
            db.settle();
            assert!(db.missing().is_empty() && !db.is_torn(), "{case}");
            written = db
                .into_results()
                .filter_map(|result| result.1)
                .map(|stored| bytes_of(&stored))
                .sum();
        });
        let replied = reply.approximate_bytes(size_of::<Reply>());
        let figures = format!(
            "{case}: peak {}, reply {replied}, written {written}",
            usage.peak
        );
        println!("{figures}");
        if usage.peak > FIXED_BYTES + 2 * replied + written * 3 / 2
            || written > written_mib_max * MIB + 1_024
        {
            failures += &format!("\n{figures}");
        }
    }
    for case in REFUSED {
        let command = words(case, []);
        let mut db = store.begin();
        let limit = in_use() + (16 * MIB).cast_signed();
        let free = Arc::new(move || usize::try_from(limit - in_use()).unwrap_or(0));
        db.limit_memory(&PageCache::new(0).with_free_memory(free));
        let usage = measure(|| {
            drop(db.run(&command));
            db.settle();
            assert!(db.is_out_of_memory(), "{case}");
            assert!(db.into_results().all(|result| result.1.is_none()), "{case}");
        });
        println!("{case}: refused at {}", usage.peak);
        if usage.peak > 16 * MIB {
            failures += &format!("\n{case}: refused at {}", usage.peak);
        }
    }
    assert!(failures.is_empty(), "{failures}");
}
