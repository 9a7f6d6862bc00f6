//! Commands against a small model of each type, and what holds for all of them.

mod bulk;
mod complexity;
mod drained;
mod expiry_cost;
mod large;
mod newer;
mod ordered_hashes;
mod overlap;
mod write_cost;

use bytes::Bytes;
use mds_types::random::SplitMix64;
use mds_types::{Body, Collection, Hlc, NodeId, Version};

use super::*;
use crate::Reply;
use crate::btree::tests::pages_below;

pub(crate) const NOW_MS: u64 = 1_700_000_000_000;
const BYTES_MAX: usize = 1 << 20;

pub(crate) fn split(command: &str) -> Vec<Bytes> {
    let word = |word: &str| Bytes::from(word.trim_matches('"').to_owned());
    command.split(' ').map(word).collect()
}

pub(crate) fn show(reply: &Reply) -> String {
    let list = |replies: &[Reply]| replies.iter().map(show).collect::<Vec<_>>().join(" ");
    let pairs = |pairs: &[(Reply, Reply)]| {
        let pairs = pairs
            .iter()
            .map(|(one, other)| format!("{}:{}", show(one), show(other)));
        pairs.collect::<Vec<_>>().join(" ")
    };
    match reply {
        Reply::Encoded(encoded) => show(&encoded.decode()),
        Reply::Ok => "OK".to_owned(),
        Reply::Status(text) => (*text).to_owned(),
        Reply::Line(text) => text.escape_ascii().to_string(),
        Reply::Nil => "nil".to_owned(),
        Reply::NilArray => "nil[]".to_owned(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Reply::Double(text) => format!(",{}", text.escape_ascii()),
        Reply::Array(replies) | Reply::Push(replies) => format!("[{}]", list(replies)),
        Reply::Set(replies) => format!("~[{}]", list(replies)),
        Reply::Map(entries) => format!("{{{}}}", pairs(entries)),
        Reply::Pairs(entries) | Reply::ByKey(entries) => format!("[{}]", pairs(entries)),
        Reply::Boolean(_) | Reply::BigNumber(_) | Reply::Verbatim(..) => format!("{reply:?}"),
        Reply::Error(why) => why.to_string(),
        Reply::Shaped(shape, parts) => show(&shape.arrange(parts.clone(), false)),
    }
}

/// A database of one node.
#[derive(Default)]
pub(crate) struct Bench {
    pub(crate) keys: std::collections::BTreeMap<Bytes, Stored>,
    pub(crate) sizes: Sizes,
    /// The size limit of a value, if it is not [`BYTES_MAX`].
    pub(crate) bytes_max: Option<usize>,
    /// Set if it takes large values.
    pub(crate) element_bytes_max: Option<usize>,
    /// The bytes of all keys and values that were stored.
    pub(crate) written_bytes: usize,
    /// The time since [`NOW_MS`].
    pub(crate) passed_ms: u64,
    /// The commands of one round, if they are many. Each may need a page that the last one found.
    pub(crate) commands: usize,
    votes: u64,
}

impl Bench {
    /// One that cuts collections as soon as they have some elements.
    pub(crate) fn with_small_pages() -> Bench {
        Bench {
            sizes: Sizes {
                whole_bytes_max: 120,
                page_bytes_max: 100,
                late_bytes_max: 80,
                buffered_tree_bytes_max: 400,
            },
            ..Bench::default()
        }
    }

    /// Runs a command on what is stored, and stores what comes of it: as a vote does.
    pub(crate) fn run(&mut self, command: &[Bytes]) -> Reply {
        self.run_on(command).0
    }

    /// Also returns the keys that were looked at.
    pub(crate) fn run_on(&mut self, command: &[Bytes]) -> (Reply, Vec<Bytes>) {
        self.vote(|db| {
            let reply = db.run(command);
            assert!(reply.is_ok() || !db.is_changed(), "{command:?}");
            reply.unwrap_or_else(Reply::Error)
        })
    }

    /// Keeps each value in one record, as older releases did with values that have pages today.
    pub(crate) fn without_pages() -> Bench {
        let sizes = Sizes {
            whole_bytes_max: 1 << 30,
            ..Sizes::default()
        };
        Bench {
            sizes,
            ..Bench::default()
        }
    }

    /// Repeats a run until it has all keys, and stores its result. Also returns those keys.
    pub(crate) fn vote<T>(&mut self, run: impl Fn(&mut WorkingSet) -> T) -> (T, Vec<Bytes>) {
        self.votes += 1;
        let vote = Version {
            hlc: Hlc(self.votes),
            node: NodeId(1),
        };
        let (mut known, mut rounds): (Vec<Bytes>, _) = (Vec::new(), 0);
        loop {
            let bytes_max = self.bytes_max.unwrap_or(BYTES_MAX);
            let mut db = WorkingSet::new(NOW_MS + self.passed_ms, bytes_max, 7);
            db.set_trees(vote, self.sizes);
            if let Some(bytes) = self.element_bytes_max {
                db.allow_large_values(bytes);
            }
            for key in &known {
                let found = self.keys.get(key).map(|stored| Found {
                    body: stored.body.clone(),
                    expires_at_ms: stored.expires_at_ms,
                    version: Some(Version::default()),
                });
                db.place(key.clone(), found);
            }
            let result = run(&mut db);
            db.settle();
            if db.missing().is_empty() {
                assert!(!db.is_torn());
                for (key, stored) in db.into_results() {
                    self.keep(key, stored);
                }
                return (result, known);
            }
            known.extend_from_slice(db.missing());
            rounds += 1;
            assert!(
                rounds < 20 + self.commands,
                "it asks for ever: {:?}",
                db.missing()
            );
        }
    }

    pub(crate) fn record_of(&self, key: impl AsRef<[u8]>) -> Bytes {
        match self.keys.get(key.as_ref()).map(|stored| &stored.body) {
            Some(Body::Collection(_, bytes)) => bytes.clone(),
            _ => Bytes::new(),
        }
    }

    pub(crate) fn trees_of(&self, key: &str) -> usize {
        let opened =
            btree::pages::Opened::new(self.record_of(key), btree::pages::PageReader::default());
        opened.map_or(0, |opened| opened.locations.len())
    }

    fn keep(&mut self, key: Bytes, stored: Option<Stored>) {
        self.written_bytes += stored.as_ref().map_or(0, |stored| match &stored.body {
            Body::Value(bytes) | Body::Collection(_, bytes) => key.len() + bytes.len(),
            Body::Tombstone => key.len(),
        });
        match stored {
            None => {}
            Some(stored) if stored.body == Body::Tombstone => drop(self.keys.remove(&key)),
            Some(stored) => drop(self.keys.insert(key, stored)),
        }
    }
}

/// Lines of a command, `->`, and its answer.
#[track_caller]
pub(crate) fn check(script: &str) {
    check_on(&mut Bench::default(), script);
}

#[track_caller]
pub(crate) fn check_on(bench: &mut Bench, script: &str) {
    let lines = script.lines().map(str::trim);
    for line in lines.filter(|line| !line.is_empty()) {
        let (command, expected) = line.split_once(" -> ").expect("a command and its answer");
        let reply = bench.run(&split(command));
        assert_eq!(show(&reply), expected, "{command}");
    }
}

#[test]
fn hashes() {
    check(
        r#"HSET h a 1 b 2 a 3 -> 2
        HGETALL h -> {"a":"3" "b":"2"}
        HMGET h a x b -> ["3" nil "2"]
        HINCRBY h a 4 -> 7
        HINCRBYFLOAT h b 0.5 -> "2.5"
        HINCRBY h b 1 -> ERR hash value is not an integer
        HSETNX h a 0 -> 0
        HSTRLEN h b -> 3
        HDEL h a x -> 1
        HDEL h b -> 1
        EXISTS h -> 0
        HSET h a -> ERR wrong number of arguments for 'hset' command
        HGETALL h -> {}
        HRANDFIELD h -> nil
        HINCRBY h n x -> ERR value is not an integer or out of range
        EXISTS h -> 0"#,
    );
}

#[test]
fn lists() {
    check(
        r#"RPUSH l a b c -> 3
        LPUSH l x y -> 5
        LRANGE l 0 -1 -> ["y" "x" "a" "b" "c"]
        LPOP l 2 -> ["y" "x"]
        RPOP l -> "c"
        LINDEX l -1 -> "b"
        LINSERT l BEFORE b i -> 3
        LPOS l i -> 1
        LPOS l i RANK -1 COUNT 0 -> [1]
        LSET l 9 x -> ERR index out of range
        LSET l 0 b -> OK
        LREM l -1 b -> 1
        LRANGE l 0 -1 -> ["b" "i"]
        LMOVE l m LEFT RIGHT -> "b"
        RPOPLPUSH l l -> "i"
        LTRIM l 1 0 -> OK
        EXISTS l -> 0
        LPOP l 1 -> nil[]
        LPUSHX l a -> 0
        LMPOP 2 l m LEFT -> ["m" ["b"]]
        BLPOP l m 0 -> nil[]
        LPOP l -1 -> ERR value is out of range, must be positive"#,
    );
}

#[test]
fn sets() {
    check(
        r#"SADD s a b c a -> 3
        SADD t b c d -> 3
        SINTER s t -> ~["b" "c"]
        SDIFF s t -> ~["a"]
        SUNIONSTORE u s t -> 4
        SCARD u -> 4
        SINTERCARD 2 s t LIMIT 1 -> 1
        SMOVE s t a -> 1
        SISMEMBER t a -> 1
        SMISMEMBER s a b -> [0 1]
        SPOP s 9 -> ~["b" "c"]
        TYPE s -> none
        TYPE t -> set"#,
    );
}

#[test]
fn sorted_sets() {
    check(
        r#"ZADD z 1 a 2 b 2 c -> 3
        ZADD z XX CH 5 a 7 x -> 1
        ZRANGE z 0 -1 WITHSCORES -> ["b":,2 "c":,2 "a":,5]
        ZADD z NX INCR 1 a -> nil
        ZINCRBY z 1.5 b -> ,3.5
        ZRANK z b -> 1
        ZREVRANK z a -> 0
        ZRANK z b WITHSCORE -> [1 ,3.5]
        ZCOUNT z (2 +inf -> 2
        ZRANGEBYSCORE z -inf +inf LIMIT 1 1 -> ["b"]
        ZRANGE z +inf (2 BYSCORE REV -> ["a" "b"]
        ZPOPMIN z -> ["c" ,2]
        ZPOPMAX z 1 -> ["a":,5]
        ZADD y 0 a 0 b 0 c 0 d -> 4
        ZRANGEBYLEX y [b (d -> ["b" "c"]
        ZLEXCOUNT y - + -> 4
        ZREMRANGEBYRANK y 0 0 -> 1
        ZUNIONSTORE w 2 y z WEIGHTS 1 2 -> 3
        ZSCORE w b -> ,7
        ZINTER 2 y z WITHSCORES -> ["b":,3.5]
        ZDIFF 2 y z -> ["c" "d"]
        ZMPOP 1 w MAX COUNT 1 -> ["w" [["b" ,7]]]
        ZADD z 1 -> ERR wrong number of arguments for 'zadd' command
        ZADD z x a -> ERR value is not a valid float"#,
    );
}

#[test]
fn groups_of_a_stream() {
    check(
        r#"XADD x 1-1 a b -> "1-1"
        XGROUP CREATE x g $ -> OK
        XGROUP SETID x g - -> OK
        XREADGROUP GROUP g ann STREAMS x > -> ["x":[["1-1" ["a" "b"]]]]
        XGROUP SETID x g + -> OK
        XREADGROUP GROUP g ann STREAMS x > -> nil[]
        XGROUP SETID x g (1 -> ERR Invalid stream ID specified as stream command argument"#,
    );
}

#[test]
fn keys_of_any_type() {
    check(
        r#"HSET h a 1 -> 1
        GET h -> WRONGTYPE Operation against a key holding the wrong kind of value
        INCR h -> WRONGTYPE Operation against a key holding the wrong kind of value
        LPUSH h a -> WRONGTYPE Operation against a key holding the wrong kind of value
        EXPIRE h 100 -> 1
        TTL h -> 100
        HGET h a -> "1"
        PERSIST h -> 1
        RENAME h g -> OK
        COPY g f -> 1
        HSET f a 2 -> 0
        HGET g a -> "1"
        SET g x -> OK
        MGET g f -> ["x" nil]
        MSETNX a 1 g 2 -> 0
        MSET a 1 b 2 -> OK
        SETNX f 1 -> 0
        BITOP AND c a b -> 1
        DEL a b x -> 2
        RENAME a b -> ERR no such key"#,
    );
}

/// Whatever a command is given, it changes what it says that it changes, an empty collection stays
/// nowhere, and what is stored is read again.
#[test]
fn no_command_panics_or_leaves_what_cannot_be_read() {
    let words = [
        "a",
        "b",
        "c",
        "0",
        "1",
        "-1",
        "2",
        "3.5",
        "inf",
        "-inf",
        "(1",
        "[a",
        "+",
        "-",
        "LEFT",
        "RIGHT",
        "COUNT",
        "WITHSCORES",
        "LIMIT",
        "NX",
        "XX",
        "INCR",
        "BEFORE",
        "AFTER",
        "MIN",
        "MAX",
        "WEIGHTS",
        "BYSCORE",
        "REV",
        "",
    ];
    let mut random = SplitMix64::new(11);
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    let mut bench = Bench::default();
    let specs: Vec<_> = all().iter().filter(|spec| spec.is_runnable()).collect();
    for _ in 0..60_000 {
        let spec = specs[below(specs.len())];
        let least = spec.arity.unsigned_abs() as usize;
        let more = if spec.arity < 0 { below(4) } else { 0 };
        let mut command = vec![Bytes::from_static(spec.name.as_bytes())];
        for _ in 1..least + more {
            command.push(Bytes::from_static(words[below(words.len())].as_bytes()));
        }
        if command.iter().skip(1).any(|word| word.is_empty()) && spec.keys.places != Places::None {
            continue;
        }
        bench.run(&command);
        for (key, stored) in &bench.keys {
            if let Body::Collection(_, bytes) = &stored.body {
                assert!(!bytes.is_empty(), "{key:?} after {command:?}");
            }
        }
    }
    assert!(!bench.keys.is_empty());
}

#[test]
fn a_script_that_fails_leaves_nothing() {
    let mut db = WorkingSet::new(NOW_MS, BYTES_MAX, 0);
    for key in ["l", "s"] {
        db.place(Bytes::from_static(key.as_bytes()), None);
    }
    db.run(&split("RPUSH l a")).unwrap();
    db.begin_step();
    db.run(&split("RPUSH l b")).unwrap();
    db.run(&split("SET s x")).unwrap();
    db.end_step(false);
    assert_eq!(show(&db.run(&split("LRANGE l 0 -1")).unwrap()), "[\"a\"]");
    assert!(!db.is_there(b"s"));
    db.settle();
    let changed = db.into_results().filter(|(_, stored)| stored.is_some());
    assert_eq!(changed.count(), 1);
}

/// The same answer in any order, where that does not matter.
fn sorted(reply: Reply) -> Reply {
    let by_text = |replies: Vec<Reply>| {
        let mut replies: Vec<Reply> = replies.into_iter().map(sorted).collect();
        replies.sort_by_key(show);
        replies
    };
    match reply {
        Reply::Set(replies) => Reply::Set(by_text(replies)),
        Reply::Map(mut pairs) => {
            pairs.sort_by_key(|(name, _)| show(name));
            Reply::Map(pairs)
        }
        reply => reply,
    }
}

/// Whatever is done to collections, they answer the same whether they are cut or not; and no page
/// is left over that belongs to a collection but holds nothing of it.
#[test]
fn long_collections_are_what_short_ones_are() {
    let mut random = SplitMix64::new(23);
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    let (mut cut, mut whole) = (Bench::with_small_pages(), Bench::default());
    whole.sizes.whole_bytes_max = usize::MAX;
    let templates: Vec<&str> = "
        HSET h F V F V F V|HDEL h F F F F|HGET h F|HGETALL h|HINCRBY h n 3|HLEN h|HSETNX h F V
        RPUSH l V V V V V V|LPUSH l V V V V|LPOP l|RPOP l 3|LINDEX l I|LRANGE l I I|LSET l I V
        LREM l S V|LINSERT l BEFORE V V|LTRIM l 0 -3|LTRIM l 2 -1|LPOS l V RANK S COUNT 0|LLEN l
        LTRIM l 12 -1|LTRIM m 0 -15
        LMOVE l m LEFT RIGHT|LMOVE m l RIGHT LEFT|RENAME l m|COPY m l REPLACE|EXPIRE l 100
        SADD s F F F F F|SREM s F F F F|SISMEMBER s F|SMEMBERS s|SCARD s|SADD t F F F|SMOVE s t F
        SINTER s t|SDIFFSTORE u s t|SUNIONSTORE s s t|SDIFF u s|SINTERCARD 2 s t|COPY s u REPLACE
        ZADD z N F N F N F N F|ZREM z F F F|ZSCORE z F|ZRANK z F|ZREVRANK z F|ZINCRBY z N F|ZCARD z
        ZRANGE z I I WITHSCORES|ZRANGE z N N BYSCORE|ZCOUNT z (N N|ZREVRANGEBYSCORE z N (N LIMIT 1 3
        ZPOPMIN z 2|ZPOPMAX z|ZREMRANGEBYSCORE z N (N|ZREMRANGEBYRANK z I I|ZRANGESTORE y z 0 -1
        ZUNIONSTORE z 2 z y WEIGHTS 1 1 AGGREGATE MIN|ZADD y 0 F 0 F 0 F 0 F|ZRANGEBYLEX y [F (F
        ZLEXCOUNT y (F [F|ZREMRANGEBYLEX y [F [F|RENAME y z|COPY z y
        XADD x 0-* F V F V|XADD x MAXLEN 40 0-* F V|XRANGE x - + COUNT 5|XREVRANGE x + 0-I|XLEN x
        XDEL x 0-I 0-I|XTRIM x MAXLEN 9|XREAD COUNT 2 STREAMS x 0-I|XGROUP CREATE x g 0 MKSTREAM
        XREADGROUP GROUP g c COUNT 3 STREAMS x >|XACK x g 0-I|XREADGROUP GROUP g c STREAMS x 0
        XINFO STREAM x|DEL l|DEL z|DEL s|DEL x|DEL h"
        .split(['|', '\n'])
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    let mut most_pages = 0;
    for _ in 0..5_000 {
        let template = templates[below(templates.len())];
        if template.starts_with("DEL") && below(20) > 0 {
            continue;
        }
        let mut word = |word: &str| match word.trim_start_matches(['(', '[', '0', '-']) {
            "F" => word.replace('F', &format!("field-{}", below(90))),
            "V" => format!("value-{}", below(30)),
            "I" if !word.starts_with("0-") => (below(80) as i64 - 40).to_string(),
            "I" => format!("0-{}", below(200)),
            "N" => word.replace('N', &(below(25) as i64 - 9).to_string()),
            "S" => (below(7) as i64 - 3).to_string(),
            _ => word.to_owned(),
        };
        let command: Vec<Bytes> = template.split(' ').map(|one| word(one).into()).collect();
        // Some nodes may not know yet that changes can wait.
        cut.sizes.late_bytes_max = [0, 80, 80, 200][below(4)];
        cut.sizes.buffered_tree_bytes_max = [0, 400, usize::MAX][below(3)];
        let (one, other) = (cut.run(&command), whole.run(&command));
        assert_eq!(show(&sorted(one)), show(&sorted(other)), "{command:?}");
        let is_page =
            |stored: &&Stored| matches!(stored.body, Body::Collection(Collection::Page, _));
        most_pages = most_pages.max(cut.keys.values().filter(is_page).count());
    }
    assert!(most_pages > 100, "{most_pages}");
    assert!(whole.keys.keys().all(|key| !is_page(key)));

    let mut seen = std::collections::BTreeSet::new();
    let keys: Vec<Bytes> = cut.keys.keys().cloned().collect();
    for key in keys.iter().filter(|key| key.len() == 1) {
        let reads: &[&str] = match &cut.keys[key].body {
            Body::Collection(Collection::Hash, _) => &["HGETALL k"],
            Body::Collection(Collection::List, _) => &["LRANGE k 0 -1"],
            Body::Collection(Collection::Set, _) => &["SMEMBERS k"],
            Body::Collection(Collection::SortedSet, _) => {
                &["ZRANGE k 0 -1", "ZSCAN k 0 COUNT 9999"]
            }
            // `DUMP` does not read the index of each consumer's pending entries.
            _ => &["DUMP k", "XINFO STREAM k FULL COUNT 0"],
        };
        for read in reads {
            let mut command = split(read);
            let place = command.iter().position(|word| word == "k").unwrap();
            command[place] = key.clone();
            seen.extend(cut.run_on(&command).1);
        }
    }
    // Nobody looks into leaves that are empty. They go when the page above them is written.
    let mut above: Vec<Bytes> = seen.iter().cloned().collect();
    while let Some(key) = above.pop() {
        let page = cut.keys.get(&key).map(|stored| stored.body.clone());
        let (Some((tree, _)), Some(Body::Collection(_, page))) = (TreeName::of_page(&key), page)
        else {
            continue;
        };
        for number in pages_below(page) {
            let below = Bytes::from([tree.prefix(), &number.to_be_bytes()[..]].concat());
            if seen.insert(below.clone()) {
                above.push(below);
            }
        }
    }
    for key in &keys {
        let Some((tree, is_owner)) = TreeName::of_page(key) else {
            continue;
        };
        let Body::Collection(Collection::Page, owner) = &cut.keys[&tree.owner_page()].body else {
            panic!("no owner");
        };
        let collection = cut.keys.get(owner).map(|stored| &stored.body);
        let is_alive = collection.is_some_and(|body| tree.is_in(body));
        assert!(
            !is_alive || is_owner || seen.contains(key),
            "{key:?} is left over"
        );
    }
}

#[test]
fn scans_of_long_collections_meet_all_that_stays() {
    let mut bench = Bench::with_small_pages();
    for number in 0..300 {
        bench.run(&split(&format!("HSET h field-{number} {number}")));
        bench.run(&split(&format!("ZADD z {number} field-{number}")));
    }
    for (name, key) in [("HSCAN", "h"), ("ZSCAN", "z")] {
        let (mut cursor, mut found, mut rounds) = ("0".to_owned(), Vec::new(), 0);
        loop {
            let command = format!("{name} {key} {cursor} COUNT 20");
            let Reply::Array(both) = bench.run(&split(&command)) else {
                panic!("no scan");
            };
            let [Reply::Bulk(next), Reply::Array(elements)] = &both[..] else {
                panic!("no scan");
            };
            assert!((20..=60).contains(&elements.len()) || next == "0");
            found.extend(elements.iter().step_by(2).map(show));
            cursor = String::from_utf8(next.to_vec()).unwrap();
            rounds += 1;
            // Others come and go meanwhile.
            bench.run(&split(&format!("HSET h other-{rounds} 1")));
            bench.run(&split(&format!("ZREM z field-{}", 290 + rounds)));
            if cursor == "0" {
                break;
            }
        }
        for number in 0..290 {
            assert!(
                found.contains(&format!("\"field-{number}\"")),
                "{name} {number}"
            );
        }
        assert!(rounds > 10);
    }
}

#[test]
fn places() {
    check(
        r#"GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania -> 2
        GEOADD g CH 13.361389 38.115556 Palermo -> 0
        GEODIST g Palermo Catania km -> "166.2742"
        GEODIST g Palermo Rome -> nil
        GEOHASH g Palermo Rome -> ["sqc8b49rny0" nil]
        GEOPOS g Rome Catania -> [nil[] [,15.08726745843887329 ,37.50266842333162032]]
        GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 200 km ASC -> ["Catania" "Palermo"]
        GEOSEARCH g FROMLONLAT 15 37 BYBOX 200 200 km WITHDIST -> [["Catania" "56.4413"]]
        GEORADIUSBYMEMBER g Catania 100 mi STORE h -> 1
        ZSCORE h Catania -> ,3479447370796909
        GEORADIUS g 15 37 1 m STORE h -> 0
        EXISTS h -> 0
        GEOADD g 181 0 x -> ERR invalid longitude,latitude pair 181.000000,0.000000
        GEOSEARCH g FROMMEMBER Rome BYRADIUS 1 m -> ERR could not decode requested zset member"#,
    );
}

#[test]
fn sorting() {
    check(
        r#"RPUSH l 3 1 2 -> 3
        SORT l -> ["1" "2" "3"]
        SORT l DESC LIMIT 0 2 -> ["3" "2"]
        MSET w_1 9 w_2 8 w_3 7 -> OK
        HSET h_1 name one -> 1
        SORT l BY w_* GET # GET h_*->name -> ["3" nil "2" nil "1" "one"]
        SORT l BY nosort GET w_* -> ["7" "9" "8"]
        SORT l BY w_* GET h_*->name STORE l -> 3
        LRANGE l 0 -1 -> ["" "" "one"]
        SORT l -> ERR One or more scores can't be converted into double
        SORT l ALPHA DESC -> ["one" "" ""]
        SORT h_1 -> WRONGTYPE Operation against a key holding the wrong kind of value
        SORT nokey STORE l -> 0
        EXISTS l -> 0
        SORT_RO w STORE l -> ERR syntax error"#,
    );
}

#[test]
fn what_sorting_may_find_in_other_slots_is_refused() {
    let check = |command: &str| check_sorted_slots(&split(command)).is_ok();
    assert!(check("SORT {a}l BY {a}w_* GET # GET x{a}_*->f"));
    assert!(check("SORT l BY nosort ALPHA") && check("MGET * *"));
    assert!(!check("SORT {a}l BY w_*") && !check("sort_ro l GET l*"));
    assert!(!check("SORT {a}l BY {a*}") && !check("SORT {a}l GET {}{a}*"));
}

#[test]
fn commands_that_name_their_help_have_it() {
    let mut bench = Bench::default();
    for name in ["XGROUP", "XINFO"] {
        let refused = show(&bench.run(&split(&format!("{name} what"))));
        assert!(refused.ends_with(&format!("Try {name} HELP.")));
        let helped = bench.run(&split(&format!("{name} HELP")));
        assert!(matches!(helped, Reply::Array(lines) if lines.len() > 3));
    }
}

/// A working set with a paged list at `k` that expires at `NOW_MS + 10`, and a sweep of all its
/// pages.
fn list_to_sweep(now_ms: u64) -> (WorkingSet, Sweep) {
    let mut bench = Bench::with_small_pages();
    for number in 0..60 {
        bench.run(&split(&format!("RPUSH k element-{number}")));
    }
    bench.run(&split(&format!("PEXPIREAT k {}", NOW_MS + 10)));
    let pages = bench.keys.keys().filter(|key| is_page(key)).cloned();
    let pages: Vec<Bytes> = pages.collect();
    let (tree, _) = TreeName::of_page(&pages[0]).unwrap();
    let mut db = WorkingSet::new(now_ms, BYTES_MAX, 7);
    for (key, stored) in &bench.keys {
        let found = Found {
            body: stored.body.clone(),
            expires_at_ms: stored.expires_at_ms,
            version: None,
        };
        db.place(key.clone(), Some(found));
    }
    let owner = Some("k".into());
    (db, Sweep { tree, owner, pages })
}

/// A clock that is set back must find the collection whole.
#[test]
fn an_expired_collection_keeps_its_pages_until_it_is_deleted() {
    let (mut db, sweep) = list_to_sweep(NOW_MS + 10);
    assert_eq!(sweep.run(&mut db), None);
    assert!(!db.is_changed());
    db.place("k".into(), None);
    assert_eq!(sweep.run(&mut db), Some(sweep.pages.len()));
}

#[test]
fn a_collection_that_is_renamed_in_the_vote_of_a_sweep_keeps_its_pages() {
    let (mut db, sweep) = list_to_sweep(NOW_MS);
    db.place("other".into(), None);
    assert_eq!(db.run(&split("RENAME k other")), Ok(Reply::Ok));
    assert_eq!(sweep.run(&mut db), None);
}

#[test]
fn a_key_is_deleted_as_expired_only_by_both_clocks_and_if_it_was_not_written() {
    let deleted = |now_ms, by_ms, command: &str| {
        let (mut db, _) = list_to_sweep(NOW_MS + now_ms);
        db.run(&split(command)).unwrap();
        let (keys, by_ms) = (vec!["k".into()], NOW_MS + by_ms);
        Expiry { keys, by_ms }.run(&mut db)[0]
    };
    assert_eq!(deleted(10, 10, "EXISTS k"), 1);
    assert_eq!(deleted(9, 10, "EXISTS k"), 0);
    assert_eq!(deleted(10, 9, "EXISTS k"), 0);
    assert_eq!(deleted(10, 10, "RPUSH k new"), 0);
}

#[test]
fn a_key_that_was_written_since_it_was_chosen_is_not_evicted() {
    let version = |hlc| Version {
        hlc: Hlc(hlc),
        node: NodeId(1),
    };
    let mut db = WorkingSet::new(NOW_MS, BYTES_MAX, 0);
    db.tell(Events::parse("Ee").unwrap(), 3);
    for (key, hlc) in [("old", 5), ("new", 6)] {
        let found = Found {
            body: Body::Value("v".into()),
            expires_at_ms: None,
            version: Some(version(hlc)),
        };
        db.place(key.into(), Some(found));
    }
    let chosen = Eviction(vec![("old".into(), version(5)), ("new".into(), version(5))]);
    assert_eq!(chosen.run(&mut db), 1);
    assert!(db.is_there(b"new") && !db.is_there(b"old"));
    assert_eq!(db.take_messages()[0].channel, "__keyevent@3__:evicted");
}

#[test]
fn what_was_trimmed_away_unread_is_no_lag() {
    let mut bench = Bench::default();
    bench.run(&split("XGROUP CREATE x g 0 MKSTREAM ENTRIESREAD 0"));
    for _ in 0..5 {
        bench.run(&split("XADD x MAXLEN 2 * a b"));
    }
    for lag in [2, 1, 0] {
        let groups = show(&bench.run(&split("XINFO GROUPS x")));
        assert!(groups.contains(&format!(r#""lag":{lag}"#)), "{groups}");
        bench.run(&split("XREADGROUP GROUP g c COUNT 1 STREAMS x >"));
    }
}

#[test]
fn an_entry_that_is_claimed_by_force_counts_as_delivered() {
    check(
        r#"XADD x 1 a b -> "1-0"
        XGROUP CREATE x g 0 -> OK
        XCLAIM x g c 0 1 FORCE JUSTID -> ["1-0"]
        XPENDING x g - + 9 -> [["1-0" "c" 0 1]]"#,
    );
}

#[test]
fn zadd_nx_does_not_compute_the_score_of_an_existing_member() {
    check(
        "ZADD z inf a -> 1
        ZADD z NX INCR -inf a -> nil
        ZADD z GT INCR -inf a -> ERR resulting score is not a number (NaN)",
    );
}

#[test]
fn what_redis_7_2_does_otherwise_than_earlier_ones() {
    check(
        r#"XGROUP CREATE x g 0 MKSTREAM -> OK
        XREADGROUP GROUP g idle STREAMS x > -> nil[]
        XGROUP CREATECONSUMER x g idle -> 0
        XCLAIM x g claiming 0 1 -> []
        XGROUP CREATECONSUMER x g claiming -> 0
        XADD x 5 a b -> "5-0"
        XDEL x 5 -> 1
        XSETID x 4 -> ERR The ID specified in XSETID is smaller than current max_deleted_entry_id
        ZRANK z a WITHSCORE 0 -> ERR wrong number of arguments for 'zrank' command
        BLMPOP x 1 l LEFT COUNT 0 -> ERR count should be greater than 0
        LCS x y -> ERR The specified keys must contain string values"#,
    );
}

#[test]
fn many_pending_entries_are_what_few_are() {
    let mut random = SplitMix64::new(29);
    let (mut cut, mut whole) = (Bench::with_small_pages(), Bench::default());
    whole.sizes.whole_bytes_max = usize::MAX;
    let usual = "XADD x 0-* a b|XADD x 0-* c d|XADD x 0-* e f|XGROUP CREATE x G 0 MKSTREAM
        XREADGROUP GROUP G C COUNT 5 STREAMS x >|XREADGROUP GROUP G C COUNT 4 STREAMS x I
        XACK x G I I I|XCLAIM x G C 0 I I FORCE|XAUTOCLAIM x G C 0 I COUNT 4|XPENDING x G
        XPENDING x G I I 7|XPENDING x G (I + 7 C|XINFO CONSUMERS x G|XDEL x I";
    let rare = "XGROUP DELCONSUMER x G C|XGROUP DELCONSUMER x G C|XGROUP DESTROY x G|DUMP x
        XTRIM x MAXLEN 1|XGROUP SETID x G I|COPY x y REPLACE|RENAME y x
        XINFO STREAM x FULL COUNT 0";
    let mut most_trees = 0;
    for step in 0..3_000 {
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        let templates = if below(25) == 0 { rare } else { usual };
        let templates: Vec<&str> = templates.split(['|', '\n']).collect();
        let words = templates[below(templates.len())].split_whitespace();
        let words = words.map(|word| match word {
            "G" => format!("group-{}", below(2)),
            "C" => ["c", "c", "c", "cc", "d"][below(5)].to_owned(),
            "I" | "(I" => word.replace('I', &format!("0-{}", below(step / 6 + 1))),
            _ => word.to_owned(),
        });
        let command: Vec<Bytes> = words.map(Bytes::from).collect();
        assert_eq!(cut.run(&command), whole.run(&command), "{command:?}");
        most_trees = most_trees.max(cut.trees_of("x"));
    }
    assert_eq!(most_trees, 5);
}

#[test]
fn a_group_that_never_acknowledges_keeps_its_record_short() {
    let mut bench = Bench::without_pages();
    for _ in 0..1_000 {
        bench.run(&split("XADD x 0-* a b"));
    }
    bench.run(&split("XGROUP CREATE x g 0"));
    bench.run(&split("XREADGROUP GROUP g c STREAMS x >"));
    assert!(bench.trees_of("x") == 0 && bench.record_of("x").len() > 10_000);
    bench.sizes = Bench::with_small_pages().sizes;
    check_on(
        &mut bench,
        r#"XACK x g 0-1 -> 1
        XPENDING x g -> [999 "0-2" "0-1000" [["c" "999"]]]"#,
    );
    assert!(bench.record_of("x").len() < 1_000);
    let mut db = WorkingSet::new(NOW_MS, BYTES_MAX, 7);
    db.write(&"x".into(), bench.keys[&b"x"[..]].clone());
    db.lend(usize::MAX, move |name| Some(bench.record_of(name)));
    let again = db.run(&split("XREADGROUP GROUP g c COUNT 1 STREAMS x 0-500"));
    assert_eq!(show(&again.unwrap()), r#"["x":[["0-501" ["a" "b"]]]]"#);
    assert!(db.pages_lent() < 40, "{}", db.pages_lent());
}

#[test]
fn groups_beyond_those_that_can_have_trees_keep_theirs_in_the_record() {
    let mut bench = Bench::with_small_pages();
    for _ in 0..10 {
        bench.run(&split("XADD x 0-* a b"));
    }
    for group in 0..130 {
        bench.run(&split(&format!("XGROUP CREATE x {group} 0")));
        bench.run(&split(&format!("XREADGROUP GROUP {group} c STREAMS x >")));
    }
    assert_eq!(bench.trees_of("x"), btree::pages::TREES_MAX);
    for group in 0..130 {
        check_on(&mut bench, &format!("XGROUP DELCONSUMER x {group} c -> 10"));
    }
}

#[test]
fn leaves_that_are_cut_off_are_not_looked_into() {
    for (fill, each, cut) in [
        ("RPUSH k", " element-N", "LTRIM k -100 -1"),
        ("ZADD k", " N member-N", "ZREMRANGEBYRANK k 0 -101"),
    ] {
        let mut bench = Bench::with_small_pages();
        (bench.sizes.page_bytes_max, bench.sizes.late_bytes_max) = (400, 0);
        let elements = (0..20_000).map(|number| each.replace('N', &number.to_string()));
        bench.run(&split(&format!("{fill}{}", elements.collect::<String>())));
        let (_, looked_at) = bench.run_on(&split(cut));
        assert!(looked_at.len() < bench.keys.len() / 5, "{cut}");
        let left = show(&bench.run(&split("SORT k ALPHA")));
        assert_eq!(
            (left.matches("-199").count(), left.split(' ').count()),
            (100, 100)
        );
    }
}
