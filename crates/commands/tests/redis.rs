//! Compares the commands with a real Redis: random ones, with whatever words.
//!
//! Start one that stores nothing, then run the test that is ignored:
//!
//! ```text
//! redis-server --port 29379 --bind 127.0.0.1 --save ''
//! cargo test -p mds-commands --test redis -- --ignored
//! ```
//!
//! It empties database 6. It has to be Redis 7.2.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::{Flags, Found, Group, Reply, Sizes, Spec, Stored, WorkingSet, parse_double};
use mds_testkit::client::Client;
use mds_types::random::SplitMix64;
use mds_types::{Body, Hlc, NodeId, Version};

const COMMANDS_RUN: usize = 400_000;
const NOW_MS: u64 = 1_700_000_000_000;

/// A reply as RESP 2 has it, numbers in one form, and sets sorted.
fn plain(reply: Reply, is_set: bool) -> Reply {
    let flat = |pairs: Vec<(Reply, Reply)>| {
        let both = pairs.into_iter().flat_map(|(one, other)| [one, other]);
        both.collect::<Vec<_>>()
    };
    match reply {
        Reply::Ok => Reply::Bulk("OK".into()),
        Reply::Status(text) => Reply::Bulk(text.into()),
        Reply::Double(text) | Reply::Bulk(text) => match parse_double(&text) {
            Some(number) => Reply::Bulk(format!("{number:e}").into()),
            None => Reply::Bulk(text),
        },
        Reply::ByKey(pairs) => {
            let pairs = pairs.into_iter();
            let pairs = pairs.map(|(key, value)| Reply::Array(vec![key, value]));
            plain(Reply::Array(pairs.collect()), is_set)
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) => plain(Reply::Array(flat(pairs)), is_set),
        Reply::Set(replies) | Reply::Array(replies) => {
            let replies = replies.into_iter().map(|reply| plain(reply, is_set));
            let mut replies: Vec<Reply> = replies.collect();
            if is_set {
                replies.sort_by_key(|reply| format!("{reply:?}"));
            }
            Reply::Array(replies)
        }
        // `XREAD` takes `+` from Redis 7.4 on.
        Reply::Error(text) => Reply::Error(text.replace("ID, '+', or", "ID or").into()),
        other => other,
    }
}

/// Commands on streams: `I` is an id, `N` a number, `G` a group, `C` a consumer, `X` a stream. None
/// of them shows the time.
const OF_STREAMS: &[&str] = &[
    "XADD X I a 1",
    "XADD X 3-* a 1 b 2",
    "XADD X NOMKSTREAM I a 1",
    "XADD X MAXLEN N I a 1",
    "XADD X MINID = I I a 1",
    "XADD X MAXLEN ~ N LIMIT N I a 1",
    "XADD X 0-* a",
    "XLEN X",
    "XRANGE X - +",
    "XRANGE X I I COUNT N",
    "XRANGE X (I (I",
    "XREVRANGE X I I",
    "XREVRANGE X + - COUNT N",
    "XREAD COUNT N STREAMS X X I I",
    "XREAD STREAMS X X I",
    "XREAD STREAMS X $",
    "XREAD GROUP G C STREAMS X >",
    "XDEL X I I",
    "XTRIM X MAXLEN N",
    "XTRIM X MINID I LIMIT N",
    "XSETID X I",
    "XSETID X I ENTRIESADDED N MAXDELETEDID I",
    "XGROUP CREATE X G I",
    "XGROUP CREATE X G $ MKSTREAM",
    "XGROUP CREATE X G I ENTRIESREAD N",
    "XGROUP SETID X G I",
    "XGROUP DESTROY X G",
    "XGROUP CREATECONSUMER X G C",
    "XGROUP DELCONSUMER X G C",
    "XGROUP WHAT X",
    "XREADGROUP GROUP G C COUNT N STREAMS X >",
    "XREADGROUP GROUP G C STREAMS X X > >",
    "XREADGROUP GROUP G C NOACK STREAMS X >",
    "XREADGROUP GROUP G C COUNT N STREAMS X I",
    "XREADGROUP GROUP G C STREAMS X $",
    "XACK X G I I I",
    "XPENDING X G",
    "XCLAIM X G C 0 I I",
    "XCLAIM X G C 0 I FORCE",
    "XCLAIM X G C 0 I RETRYCOUNT N JUSTID",
    "XCLAIM X G C 0 I LASTID I",
    "XCLAIM X G C 0 I WHAT",
    "XAUTOCLAIM X G C 0 I",
    "XAUTOCLAIM X G C 0 (I COUNT N",
    "XAUTOCLAIM X G C 0 - JUSTID",
    "XINFO GROUPS X",
    "XINFO STREAM X",
    "XINFO STREAM X",
];

fn of_streams(mut below: impl FnMut(usize) -> usize) -> Vec<Bytes> {
    let template = OF_STREAMS[below(OF_STREAMS.len())];
    let words = template.split(' ').map(|word| {
        let ids = [
            "0", "1", "1-1", "1-2", "2", "2-5", "3-1", "4", "0-1", "5-5", "x",
        ];
        Bytes::from(match word {
            "I" => ids[below(ids.len())].to_owned(),
            "(I" => format!("({}", ids[below(ids.len())]),
            "N" => below(4).to_string(),
            "G" => ["g1", "g2"][below(2)].to_owned(),
            "C" => ["c1", "c2"][below(2)].to_owned(),
            "X" => ["x1", "x1", "x1", "x2", "l1"][below(5)].to_owned(),
            word => word.to_owned(),
        })
    });
    words.collect()
}

/// Our commands beside a Redis' own, in a database of it.
struct Pair {
    redis: Client,
    stored: BTreeMap<Bytes, Stored>,
    votes: u64,
    /// By the names of commands, the first that was answered differently.
    different: BTreeMap<Bytes, String>,
}

impl Pair {
    fn new(database: u32) -> Pair {
        Pair {
            redis: Client::of_redis(database),
            stored: BTreeMap::new(),
            votes: 0,
            different: BTreeMap::new(),
        }
    }

    /// Carries a command out here, with all keys that it asks for.
    fn run(&mut self, command: &[Bytes]) -> Reply {
        self.votes += 1;
        let name = Version {
            hlc: Hlc(self.votes),
            node: NodeId(1),
        };
        // Long collections and short ones are kept in different ways.
        let sizes = Sizes {
            whole_bytes_max: [40, 16 * 1024][self.votes as usize / 3 % 2],
            page_bytes_max: 60,
            late_bytes_max: 80,
            buffered_tree_bytes_max: 400,
        };
        let mut keys: Vec<Bytes> = Vec::new();
        let (reply, db) = loop {
            let mut db = WorkingSet::new(NOW_MS, 1 << 20, 1);
            db.set_trees(name, sizes);
            for key in &keys {
                let found = self.stored.get(key).map(|stored| Found {
                    body: stored.body.clone(),
                    expires_at_ms: stored.expires_at_ms,
                    version: None,
                });
                db.place(key.clone(), found);
            }
            let reply = db.run(command);
            db.settle();
            if db.missing().is_empty() {
                assert!(!db.is_torn(), "{command:?}");
                break (reply, db);
            }
            keys.extend_from_slice(db.missing());
        };
        for (key, changed) in db.into_results() {
            match changed {
                None => {}
                Some(one) if one.body == Body::Tombstone => drop(self.stored.remove(&key)),
                Some(one) => drop(self.stored.insert(key, one)),
            }
        }
        reply.unwrap_or_else(Reply::Error)
    }

    /// Carries a command out on both sides, and notes if they differ.
    fn compare(&mut self, command: &[Bytes], is_set: bool) {
        let ours = self.run(command);
        let [theirs] = self.redis.ask([command]);
        let (ours, theirs) = (plain(ours, is_set), plain(theirs, is_set));
        if ours != theirs {
            let shown = format!("{command:?}\n   ours {ours:?}\n theirs {theirs:?}");
            self.different.entry(command[0].clone()).or_insert(shown);
            // What follows from it says nothing.
            self.redis.ask([&["FLUSHDB"]]);
            self.stored.clear();
        }
    }

    fn assert_alike(&self) {
        for shown in self.different.values() {
            println!("{shown}");
        }
        assert!(
            self.different.is_empty(),
            "{} commands differ",
            self.different.len()
        );
    }
}

#[test]
#[ignore = "needs a Redis; see the top of the file"]
fn random_commands_are_answered_alike() {
    let mut pair = Pair::new(6);
    let keys = ["h1", "h2", "l1", "l2", "s1", "s2", "z1", "z2", "x1", "x2"];
    let words = [
        "a",
        "b",
        "c",
        "d",
        "0",
        "1",
        "-1",
        "2",
        "-3",
        "3.5",
        "inf",
        "-inf",
        "(1",
        "(b",
        "[a",
        "[c",
        "+",
        "-",
        "10000000000000000000",
        "",
    ];
    let options = [
        "LEFT",
        "RIGHT",
        "COUNT",
        "WITHSCORES",
        "LIMIT",
        "NX",
        "XX",
        "GT",
        "LT",
        "CH",
        "INCR",
        "BEFORE",
        "AFTER",
        "MIN",
        "MAX",
        "WEIGHTS",
        "AGGREGATE",
        "SUM",
        "BYSCORE",
        "BYLEX",
        "REV",
        "REPLACE",
        "MATCH",
        "*",
        "RANK",
        "MAXLEN",
        "WITHVALUES",
    ];
    let by_lot = [
        "SPOP",
        "SRANDMEMBER",
        "HRANDFIELD",
        "ZRANDMEMBER",
        "TIME",
        "HSCAN",
        "SSCAN",
        "ZSCAN",
        // It has the order of sets.
        "DUMP",
    ];
    let mut random = SplitMix64::new(3);
    let mut below = move |bound: usize| random.below(bound as u64) as usize;
    let mut is_in_redis = |name: &str| {
        let [info] = pair.redis.ask([&["COMMAND", "INFO", name]]);
        matches!(info, Reply::Array(found) if matches!(found[..], [Reply::Array(_)]))
    };
    // `tests/strings` compares strings and expiries. The clock stands still here.
    let is_of_strings = |spec: &Spec| {
        matches!(
            spec.group,
            Group::String | Group::Bitmap | Group::HyperLogLog
        ) || spec.name.contains("EXPIRE")
    };
    let specs: Vec<_> = mds_commands::all()
        .iter()
        .filter(|it| it.is_runnable() && !is_of_strings(it) && is_in_redis(it.name))
        .collect();
    assert!(specs.len() > 100, "{} commands", specs.len());
    for _ in 0..COMMANDS_RUN {
        let spec = specs[below(specs.len())];
        if spec.group != Group::Stream && (by_lot.contains(&spec.name) || spec.has(Flags::BLOCKING))
        {
            continue;
        }
        // These have tests of their own: there, scores are places, and dumps may have another form.
        if spec.group == Group::Geo || spec.name == "DUMP" {
            continue;
        }
        let least = spec.arity.unsigned_abs() as usize;
        let more = if spec.arity < 0 { below(5) } else { 0 };
        let mut command = vec![Bytes::from_static(spec.name.as_bytes())];
        for _ in 1..least + more {
            let word = match below(8) {
                0 => options[below(options.len())],
                _ => words[below(words.len())],
            };
            command.push(Bytes::from_static(word.as_bytes()));
        }
        if let mds_commands::Places::Counted(_, at) = spec.keys.places {
            command[at] = Bytes::from_static([b"1", b"2"][below(2)]);
        }
        // Mostly keys of the right type.
        let own = match spec.group {
            Group::Hash => 0,
            Group::List => 2,
            Group::Set => 4,
            Group::SortedSet => 6,
            _ => below(4) * 2,
        };
        for place in spec.keys.of(&command) {
            let own = if below(20) == 0 { below(4) * 2 } else { own };
            command[place] = Bytes::from_static(keys[own + below(2)].as_bytes());
        }
        if spec.group == Group::Stream {
            command = of_streams(&mut below);
        }
        let is_set = [Group::Set, Group::Hash].contains(&spec.group);
        pair.compare(&command, is_set);
    }
    pair.assert_alike();
}

/// Commands on places: `M` is a member, `P` a place, `R` a radius with its unit, `N` a number, `G`
/// a key that holds places, mostly.
const OF_PLACES: &[&str] = &[
    "GEOADD G P M",
    "GEOADD G P M P M P M",
    "GEOADD G CH P M",
    "GEOADD G NX P M",
    "GEOADD G XX CH P M",
    "GEOADD G XX NX P M",
    "GEOADD G P",
    "GEODIST G M M",
    "GEODIST G M M km",
    "GEODIST G M M FT",
    "GEODIST G M M x",
    "GEODIST G M M m m",
    "GEOHASH G M M M",
    "GEOHASH G",
    "GEOPOS G M M M",
    "GEOSEARCH G FROMLONLAT P BYRADIUS R",
    "GEOSEARCH G FROMLONLAT P BYRADIUS R WITHDIST WITHCOORD WITHHASH",
    "GEOSEARCH G FROMLONLAT P BYBOX N R ASC WITHDIST",
    "GEOSEARCH G FROMMEMBER M BYBOX N R DESC",
    "GEOSEARCH G FROMMEMBER M BYRADIUS R COUNT N WITHHASH",
    "GEOSEARCH G FROMMEMBER M BYRADIUS R COUNT N ANY",
    "GEOSEARCH G FROMMEMBER M BYRADIUS R ANY",
    "GEOSEARCH G FROMMEMBER M FROMLONLAT P BYRADIUS R",
    "GEOSEARCH G BYBOX N R BYRADIUS R",
    "GEOSEARCH G BYBOX N R WITHDIST",
    "GEOSEARCH G FROMMEMBER M ASC DESC WITHDIST",
    "GEOSEARCH G FROMMEMBER M BYRADIUS R STOREDIST",
    "GEOSEARCHSTORE g3 G FROMLONLAT P BYRADIUS R",
    "GEOSEARCHSTORE g3 G FROMLONLAT P BYRADIUS R STOREDIST",
    "GEOSEARCHSTORE g3 G FROMMEMBER M BYRADIUS R WITHDIST",
    "GEOSEARCHSTORE g3 G FROMMEMBER M BYBOX N R COUNT N",
    "GEORADIUS G P R",
    "GEORADIUS G P R WITHCOORD DESC",
    "GEORADIUS G P R COUNT N STORE g3",
    "GEORADIUS G P R STORE g1 STOREDIST g3",
    "GEORADIUS G P R STORE g3 WITHDIST",
    "GEORADIUS_RO G P R STORE g3",
    "GEORADIUS_RO G P R WITHDIST ASC",
    "GEORADIUSBYMEMBER G M R STOREDIST g3",
    "GEORADIUSBYMEMBER G M R WITHHASH",
    "GEORADIUSBYMEMBER_RO G M R ASC",
    "ZRANGE g3 0 -1 WITHSCORES",
    "ZRANGE G 0 -1 WITHSCORES",
    "ZREM G M",
    "SADD s1 a",
];

/// Commands that sort: `K` is a key, `N` a number, `W` a word. Which of several elements comes
/// first whose texts at other keys are equal, Redis says only of lists.
const OF_SORTING: &[&str] = &[
    "SORT K",
    "SORT K ALPHA",
    "SORT K ALPHA DESC LIMIT N N",
    "SORT K DESC",
    "SORT K LIMIT N N",
    "SORT K BY w_*",
    "SORT K BY w_* DESC LIMIT N N",
    "SORT K BY w_* GET # GET v_* GET h_*->f GET x",
    "SORT l BY h_*->f ALPHA GET #",
    "SORT K BY h_*->f LIMIT N N GET h_*-> GET h_*->g",
    "SORT l BY nosort",
    "SORT l BY nosort DESC",
    "SORT l BY nosort DESC LIMIT N N",
    "SORT z BY nosort DESC GET # GET w_*",
    "SORT z BY nosort LIMIT N N",
    "SORT K STORE to",
    "SORT K BY w_* GET # GET v_* STORE to",
    "SORT K BY nosort STORE to",
    "SORT K ALPHA STORE l",
    "SORT K STORE W STORE to",
    "SORT K BY",
    "SORT K LIMIT N",
    "SORT K LIMIT N x",
    "SORT_RO K ALPHA GET w_* GET #",
    "SORT_RO K STORE to",
    "SORT_RO K BY *_w ASC",
    "LRANGE to 0 -1",
    "RPUSH l W W",
    "LPUSH l N",
    "LPOP l",
    "DEL l",
    "DEL K",
    "SADD s W N",
    "SREM s W N",
    "ZADD z N W N W",
    "ZREM z W",
    "SET w_W N",
    "SET w_W W",
    "SET v_W W",
    "DEL w_W",
    "HSET h_W f N",
    "HSET h_W f W g W",
    "RPUSH h_W a",
    "DEL h_W",
];

#[test]
#[ignore = "needs a Redis; see the top of the file"]
fn elements_are_sorted_alike() {
    let mut pair = Pair::new(9);
    let mut random = SplitMix64::new(9);
    let mut below = move |bound: usize| random.below(bound as u64) as usize;
    for _ in 0..COMMANDS_RUN / 4 {
        let template = OF_SORTING[below(OF_SORTING.len())];
        let command = template.split(' ').map(|word| {
            let words = ["1", "2", "3", "10", "-4", "0.5", "", " 1", "a", "b", "inf"];
            // Mostly numbers.
            let number = if below(40) == 0 { 11 } else { 6 };
            let one = words[below(number)];
            Bytes::from(match word {
                "K" => ["l", "l", "s", "z", "h_1", "nothing"][below(6)].to_owned(),
                "N" => below(7).to_string(),
                word => word.replace('W', one),
            })
        });
        let command: Vec<Bytes> = command.collect();
        pair.compare(&command, false);
    }
    pair.assert_alike();
}

#[test]
#[ignore = "needs a Redis; see the top of the file"]
fn places_are_found_alike() {
    let mut pair = Pair::new(8);
    let mut random = SplitMix64::new(5);
    let mut below = move |bound: usize| random.below(bound as u64) as usize;
    for _ in 0..COMMANDS_RUN / 4 {
        let template = OF_PLACES[below(OF_PLACES.len())];
        let mut command = Vec::new();
        for word in template.split(' ') {
            let word = match word {
                "G" => ["g1", "g1", "g1", "g1", "g1", "g2", "g2", "s1"][below(8)].to_owned(),
                "M" => ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"][below(10)].to_owned(),
                "N" => ["-1", "0", "1", "2", "3", "500", "7000", "x"][below(8)].to_owned(),
                "P" => {
                    // Anywhere, or near each other, or where the map ends. Hardly any two are the
                    // same: which of these comes first, Redis leaves open.
                    let (longitude, latitude) = match below(8) {
                        0 => (below(361) as f64 - 180.0, below(172) as f64 - 86.0),
                        1 => (
                            180.0 - below(90_000) as f64 / 70_000.0,
                            85.0 - below(90_000) as f64 / 70_000.0,
                        ),
                        2 => (
                            below(3_600_000) as f64 / 10_000.0 - 180.0,
                            below(1_700_000) as f64 / 10_000.0 - 85.0,
                        ),
                        _ => (
                            13.0 + below(1_000_000) as f64 / 1e6,
                            52.0 + below(1_000_000) as f64 / 1e6,
                        ),
                    };
                    command.push(longitude.to_string().into());
                    latitude.to_string()
                }
                "R" => {
                    let radius = ["0", "1", "20.5", "100", "800", "9000", "30000", "-1", "x"];
                    command.push(radius[below(radius.len())].into());
                    ["m", "km", "KM", "mi", "ft", "km", "km", "x"][below(8)].to_owned()
                }
                word => word.to_owned(),
            };
            command.push(Bytes::from(word));
        }
        pair.compare(&command, false);
    }
    pair.assert_alike();
}

/// Something to be kept: numbers of every length, and strings.
fn element(below: &mut impl FnMut(usize) -> usize) -> Bytes {
    let length = match below(200) {
        0 => 9_000,
        1..10 => 300,
        10..100 => 5,
        _ => 70,
    };
    match below(3) {
        0 => {
            let number = below(usize::MAX) as i64 >> below(64);
            number.to_string().into()
        }
        _ => {
            let letters = if below(2) == 0 { 1 } else { 250 };
            (0..below(length)).map(|_| below(letters) as u8).collect()
        }
    }
}

/// Commands that fill a key of a type, and one that shows it.
fn filling(below: &mut impl FnMut(usize) -> usize) -> (Vec<Vec<Bytes>>, Vec<&'static str>) {
    let words = |command: &str| -> Vec<Bytes> {
        let words = command.split(' ').map(str::to_owned);
        words.map(Bytes::from).collect()
    };
    let count = [1, 2, 9, 100, 700][below(5)];
    let kind = below(6);
    if kind == 5 {
        let mut commands = vec![words("XGROUP CREATE k g1 0 MKSTREAM")];
        for id in 1..=count {
            let mut command = words(&format!("XADD k {}-{} a 1 b", id / 3, id % 3 + 1));
            command.push(element(below));
            if below(4) == 0 {
                command.extend([element(below), element(below)]);
            }
            commands.push(command);
            match below(9) {
                0 => commands.push(words("XREADGROUP GROUP g1 c1 COUNT 3 STREAMS k >")),
                1 => commands.push(words("XREADGROUP GROUP g1 c2 COUNT 2 STREAMS k >")),
                2 => commands.push(words(&format!("XDEL k {}-2", below(count + 1) / 3))),
                3 => commands.push(words(&format!("XACK k g1 {}-1", below(count + 1) / 3))),
                _ => {}
            }
        }
        return (
            commands,
            vec!["XRANGE k - +", "XPENDING k g1", "XINFO GROUPS k"],
        );
    }
    let mut command = words(["SET k", "RPUSH k", "SADD k", "HSET k", "ZADD k"][kind]);
    let are_numbers = below(2) == 0;
    for _ in 0..if kind == 0 { 1 } else { count } {
        let number = below(1 << 40) >> below(40);
        command.extend(match kind {
            2 if are_numbers => vec![number.to_string().into()],
            3 => vec![element(below), element(below)],
            4 => vec![(number as f64 / 8.0).to_string().into(), element(below)],
            _ => vec![element(below)],
        });
    }
    let shown = [
        "GET k",
        "LRANGE k 0 -1",
        "SMEMBERS k",
        "HGETALL k",
        "ZRANGE k 0 -1 WITHSCORES",
    ];
    (vec![command], vec![shown[kind]])
}

#[test]
#[ignore = "needs a Redis; see the top of the file"]
fn dumps_are_taken_here_and_there() {
    let mut pair = Pair::new(10);
    let mut random = SplitMix64::new(10);
    let mut below = move |bound: usize| random.below(bound as u64) as usize;
    let fixed = |command: &str| -> Vec<Bytes> {
        let words = command.split(' ').map(str::to_owned);
        words.map(Bytes::from).collect()
    };
    let mut formats = [0; 32];
    for _ in 0..1_000 {
        let (commands, shown) = filling(&mut below);
        for command in &commands {
            pair.compare(command, true);
        }
        pair.assert_alike();
        // Both ways, with what the other one has made.
        let ours = pair.run(&fixed("DUMP k"));
        let [theirs] = pair.redis.ask([&fixed("DUMP k")[..]]);
        let (Reply::Bulk(ours), Reply::Bulk(theirs)) = (ours, theirs) else {
            panic!("no dump");
        };
        formats[usize::from(theirs[0])] += 1;
        let restore = |dump| [fixed("RESTORE k 0"), vec![dump, "REPLACE".into()]].concat();
        assert_eq!(pair.run(&restore(theirs)), Reply::Ok);
        assert_eq!(pair.redis.ask([&restore(ours)[..]]), [Reply::Ok]);
        for command in &shown {
            pair.compare(&fixed(command), *command != "LRANGE k 0 -1");
        }
        pair.assert_alike();
        pair.run(&fixed("DEL k"));
        pair.redis.ask([&fixed("DEL k")[..]]);
    }
    // All that it writes: strings, both forms of sets, hashes, sorted sets, lists, and streams.
    for format in [0, 2, 4, 5, 11, 16, 17, 18, 20, 21] {
        assert!(formats[format] > 9, "{formats:?}");
    }
}

/// Commands that draw by lot, or go on from a cursor, on collections of one element: `N` is a
/// number, `W` an option.
const OF_DRAWS: &[&str] = &[
    "SADD s a",
    "HSET h a 1",
    "ZADD z 1.5 a",
    "DEL s h z",
    "SPOP K",
    "SPOP K N",
    "SPOP K N N",
    "SRANDMEMBER K",
    "SRANDMEMBER K N",
    "SRANDMEMBER K N N",
    "HRANDFIELD K",
    "HRANDFIELD K N",
    "HRANDFIELD K N W",
    "HRANDFIELD K N W W",
    "ZRANDMEMBER K",
    "ZRANDMEMBER K N",
    "ZRANDMEMBER K N W",
    "ZRANDMEMBER K N W W",
    "SSCAN K 0",
    "SSCAN K x",
    "SSCAN K 0 MATCH W",
    "SSCAN K 0 W",
    "HSCAN K 0 MATCH W COUNT N",
    "HSCAN K 0 W N",
    "HSCAN K 0 COUNT N MATCH a",
    "ZSCAN K 0 W N",
    "ZSCAN K 0 MATCH W",
];

#[test]
#[ignore = "needs a Redis; see the top of the file"]
fn one_element_is_drawn_alike() {
    let mut pair = Pair::new(11);
    let mut random = SplitMix64::new(11);
    let mut below = move |bound: usize| random.below(bound as u64) as usize;
    for _ in 0..COMMANDS_RUN / 8 {
        let template = OF_DRAWS[below(OF_DRAWS.len())];
        let command = template.split(' ').map(|word| match word {
            "K" => match template.as_bytes()[0] {
                _ if below(20) == 0 => ["s", "h", "z", "nothing"][below(4)],
                b'S' => "s",
                b'H' => "h",
                _ => "z",
            },
            "N" => ["0", "0", "1", "2", "-1", "-3", "x", "-9223372036854775808"][below(8)],
            "W" => ["WITHSCORES", "WITHVALUES", "COUNT", "MATCH", "a", "*", "b"][below(7)],
            word => word,
        });
        let command: Vec<Bytes> = command.map(|word| Bytes::from(word.to_owned())).collect();
        pair.compare(&command, false);
    }
    pair.assert_alike();
}
