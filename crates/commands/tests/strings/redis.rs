//! Compares the commands on strings with a real Redis: answers, values and expiries.
//!
//! Start one that stores nothing and has a low limit, then run the tests that are ignored:
//!
//! ```text
//! redis-server --port 29379 --bind 127.0.0.1 --save '' --proto-max-bulk-len 1mb
//! cargo test -p mds-commands --test strings -- --ignored
//! ```
//!
//! Its databases 1 to 6 are emptied. The random commands are the same in each run. What Redis 7.0
//! does not have is left out: `DIGEST`, `DELEX`, `DELIFEQ` and the options `IFEQ` to `IFDNE`.

use bytes::Bytes;
use mds_commands::{Reply, WorkingSet};
use mds_testkit::client::Client;

use super::random::Random;
use super::{Change, Value, apply_at, change_of};

const BYTES_MAX: usize = 1 << 20;
/// How far the clocks of a command and of the question before it may be apart.
const TOLERANCE_MS: u64 = 200;

pub(super) type Words = Vec<Bytes>;

fn fixed(words: &str) -> Words {
    words
        .split(' ')
        .map(|word| Bytes::from(word.to_owned()))
        .collect()
}

/// One key of a Redis, and what is there.
struct Pair {
    redis: Client,
    current: Option<Value>,
}

impl Pair {
    fn new(database: u32) -> Pair {
        Pair {
            redis: Client::of_redis(database),
            current: None,
        }
    }

    /// Lets both do the command, and panics where they differ. Returns the answer.
    fn compare(&mut self, words: &[Bytes]) -> Reply {
        let questions = ["TIME", "GET k", "PEXPIRETIME k"].map(fixed);
        let [time, reply, bytes, expiry] =
            self.redis
                .ask([&questions[0], words, &questions[1], &questions[2]]);
        let Reply::Array(time) = time else {
            panic!("{time:?}");
        };
        let [seconds, microseconds] = &time[..] else {
            panic!("{time:?}");
        };
        let now_ms = number(seconds) * 1_000 + number(microseconds) / 1_000;
        let theirs = match (bytes, expiry) {
            (Reply::Bulk(bytes), Reply::Integer(at_ms)) => Some(Value {
                bytes,
                expires_at_ms: u64::try_from(at_ms).ok(),
            }),
            _ => None,
        };
        let before = self.current.take();
        // A string without pages is one value, which can be compared.
        let mut db = WorkingSet::new(now_ms, BYTES_MAX, 0);
        let sizes = mds_commands::Sizes {
            whole_bytes_max: 1 << 30,
            ..Default::default()
        };
        db.set_trees(Default::default(), sizes);
        db.place("k".into(), before.as_ref().map(|value| value.found(None)));
        let (change, our_reply) = change_of(db, "k", |db| {
            let reply = db.run(words).unwrap_or_else(Reply::Error);
            // A dense sketch of any length takes small changes as patches.
            if words[0] == "PFADD"
                && let Ok(Reply::Bulk(bytes)) = db.run(&fixed("GET k"))
            {
                db.run(&["SET".into(), "k".into(), bytes, "KEEPTTL".into()])
                    .unwrap();
            }
            reply
        });
        let ours = match change {
            Change::Nothing => before.clone(),
            Change::Put(value) => Some(value),
            Change::Delete => None,
        };
        let is_same = same_value(ours.as_ref(), theirs.as_ref())
            && (same_reply(&our_reply, &reply)
                || is_known(words, before.as_ref(), [&our_reply, &reply]));
        assert!(
            is_same,
            "{words:?}\nbefore {before:?}\nours   {our_reply:?} {ours:?}\n\
             theirs {reply:?} {theirs:?}"
        );
        self.current = theirs;
        reply
    }
}

fn number(reply: &Reply) -> u64 {
    match reply {
        Reply::Bulk(bytes) => str::from_utf8(bytes).unwrap().parse().unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Redis writes the estimate of `PFCOUNT` into the value: the second eight bytes do not count.
fn same_value(ours: Option<&Value>, theirs: Option<&Value>) -> bool {
    let (Some(ours), Some(theirs)) = (ours, theirs) else {
        return ours.is_none() && theirs.is_none();
    };
    let is_sketch = ours.bytes.starts_with(b"HYLL") && ours.bytes.len() >= 16;
    let counting = |value: &Value| match is_sketch {
        true => [&value.bytes[..8], &value.bytes[16..]].concat(),
        false => value.bytes.to_vec(),
    };
    let near = match (ours.expires_at_ms, theirs.expires_at_ms) {
        (Some(ours), Some(theirs)) => ours.abs_diff(theirs) <= TOLERANCE_MS,
        (ours, theirs) => ours == theirs,
    };
    near && ours.bytes.len() == theirs.bytes.len() && counting(ours) == counting(theirs)
}

/// Times to live may differ by what has passed between the question for the time and the command.
fn same_reply(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Integer(ours), Reply::Integer(theirs)) if *ours > 10_000 => {
            ours.abs_diff(*theirs) <= TOLERANCE_MS
        }
        _ => ours == theirs,
    }
}

/// Three differences are on purpose. Redis 7.2 does not read the range of `BITCOUNT` and `BITPOS`
/// if the key is absent. Where a command has two mistakes, Redis may name the offset that is too
/// great for any value, and we the other one. `BITCOUNT` takes a start alone, as in Valkey.
fn is_known(words: &[Bytes], before: Option<&Value>, replies: [&Reply; 2]) -> bool {
    match replies {
        [Reply::Error(_), Reply::Error(theirs)] => theirs.starts_with("ERR bit offset"),
        [Reply::Error(_), _] => {
            before.is_none() && matches!(&words[0][..], b"BITCOUNT" | b"BITPOS")
        }
        [_, Reply::Error(_)] => words[0] == "BITCOUNT" && words.len() == 3,
        _ => false,
    }
}

#[test]
#[ignore = "needs a Redis; see the top of the file"]
fn random_commands_do_the_same() {
    let (mut pair, mut random) = (Pair::new(1), Random(1));
    let (mut refused, mut total) = (0, 0);
    for _ in 0..200_000 {
        let reply = pair.compare(&random.command());
        refused += u32::from(matches!(reply, Reply::Error(_)));
        total += 1;
        if pair
            .current
            .as_ref()
            .is_some_and(|value| value.bytes.len() > 1_000)
        {
            pair.compare(&fixed("DEL k"));
        }
    }
    println!("{total} commands, {refused} of them refused");
}

#[test]
#[ignore = "needs a Redis; see the top of the file"]
fn sums_have_the_same_digits() {
    let (mut pair, mut random) = (Pair::new(2), Random(2));
    for round in 0..50_000 {
        if round % 5 == 0 {
            pair.compare(&random.words("SET k %f"));
        }
        pair.compare(&random.words("INCRBYFLOAT k %f"));
    }
    for text in [
        "1e4932", "1e4933", "1e-4950", "1e-4951", "-0x.8p-3", "0x", "0x1p", "1e+5", "1e309",
    ] {
        pair.compare(&fixed(&format!("SET k {text}")));
        pair.compare(&fixed("INCRBYFLOAT k 1"));
    }
}

#[test]
#[ignore = "needs a Redis; see the top of the file"]
fn sketches_have_the_same_bytes() {
    let (mut pair, mut random) = (Pair::new(3), Random(3));
    for many in [3, 100_000] {
        pair.compare(&fixed("DEL k"));
        for _ in 0..2_000 {
            let elements = (0..5).map(|_| format!(" {}", random.below(many * 1_000)));
            pair.compare(&fixed(&format!("PFADD k{}", elements.collect::<String>())));
            pair.compare(&fixed("PFCOUNT k"));
        }
    }
}

#[test]
#[ignore = "needs a Redis; see the top of the file"]
fn subsequences_are_the_same() {
    let (mut redis, mut random) = (Client::of_redis(4), Random(4));
    for _ in 0..5_000 {
        let [first, second] = [20, 12].map(|length_max| random.text(length_max, "a,b,c"));
        let option = random.among(", LEN, IDX, IDX WITHMATCHLEN, IDX MINMATCHLEN 2");
        let words = fixed(&format!("LCS a b{option}"));
        let set = |key: &str, value: &str| ["SET", key, value].map(|it| Bytes::from(it.to_owned()));
        let [_, _, theirs] = redis.ask([&set("a", &first), &set("b", &second), &words]);
        let keys = [("a", Some(&plain(&first))), ("b", Some(&plain(&second)))];
        let ours = match apply_at(0, BYTES_MAX, &words, &keys).1 {
            Reply::Map(entries) => {
                let entries = entries.into_iter();
                Reply::Array(entries.flat_map(|(name, it)| [name, it]).collect())
            }
            other => other,
        };
        assert_eq!(ours, theirs, "{first} {second}{option}");
    }
}

fn plain(text: &str) -> Value {
    Value {
        bytes: text.to_owned().into(),
        expires_at_ms: None,
    }
}

#[test]
#[ignore = "needs a Redis; see the top of the file"]
fn several_keys_come_to_the_same() {
    let (mut redis, mut random) = (Client::of_redis(6), Random(6));
    for _ in 0..5_000 {
        let texts = [(); 3].map(|()| random.text(9, "a,b,~,0"));
        let set = ["a", "b", "d"].into_iter().zip(&texts);
        let set = set.flat_map(|(key, text)| [Bytes::from(key), text.clone().into()]);
        let set: Words = std::iter::once("MSET".into()).chain(set).collect();
        let words = fixed(random.among(
            "BITOP AND d a b,BITOP OR d b a,BITOP XOR d a b,BITOP NOT d a,BITOP AND d a none,\
             COPY a d,COPY b d REPLACE,COPY none d,COPY a none,PFMERGE d a",
        ));
        let target = if words[2] == "none" { "none" } else { "d" };
        let get = ["GET", target].map(Bytes::from);
        let clean = fixed("DEL none");
        let [_, _, their_reply, theirs] = redis.ask([&clean, &set, &words, &get]);

        let [a, b, d] = texts.each_ref().map(|text| plain(text));
        let before = (target == "d").then_some(&d);
        let keys = [("a", Some(&a)), ("b", Some(&b)), (target, before)];
        let (change, reply) = apply_at(0, BYTES_MAX, &words, &keys);
        let ours = match change {
            Change::Nothing => before.cloned(),
            Change::Put(value) => Some(value),
            Change::Delete => None,
        };
        let ours = ours.map_or(Reply::Nil, |value| Reply::Bulk(value.bytes));
        assert_eq!((reply, ours), (their_reply, theirs), "{words:?} {texts:?}");
    }
}
