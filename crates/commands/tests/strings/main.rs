//! The commands on strings: tables of examples, properties, and a comparison with a real Redis.

#![allow(clippy::unwrap_used, reason = "this is a test")]

mod multi_key;
mod properties;
mod random;
mod redis;
mod tables;
mod versions;

use bytes::Bytes;
use mds_commands::{Reply, Spec, WorkingSet, find};
use mds_testkit::one_key::{Change, Value, change_of};

const NOW_MS: u64 = 1_700_000_000_000;
const BYTES_MAX: usize = 100_000;

/// Applies each line's command to the value in its second column, and compares what is there then
/// with the third, and the answer with the fourth. `-` is no value, `=` no change, and `@9` an
/// expiry nine milliseconds from now.
#[track_caller]
fn check(table: &str) {
    for line in table.lines().filter(|line| !line.trim().is_empty()) {
        let columns: Vec<&str> = line.split(" | ").map(str::trim).collect();
        let [words, before, after, answer] = columns[..] else {
            panic!("not four columns: {line}");
        };
        let (change, reply) = apply(words, value(before).as_ref());
        assert_eq!(
            [show_change(&change), show(&reply)],
            [after, answer],
            "{line}"
        );
    }
}

/// Applies each line's command to `before`, which has to stay, and compares the error.
#[track_caller]
fn check_refused(before: &str, table: &str) {
    for line in table.lines().filter(|line| !line.trim().is_empty()) {
        let (words, why) = line.split_once(" | ").unwrap();
        check(&format!("{words} | {before} | = | ERR {}", why.trim()));
    }
}

/// Runs a command on the key `k`.
fn apply(words: &str, current: Option<&Value>) -> (Change, Reply) {
    apply_at(NOW_MS, BYTES_MAX, &split(words), &[("k", current)])
}

/// Runs a command on these keys, and returns the change to the last one.
fn apply_at(
    now_ms: u64,
    bytes_max: usize,
    words: &[Bytes],
    keys: &[(&str, Option<&Value>)],
) -> (Change, Reply) {
    let mut db = WorkingSet::new(now_ms, bytes_max, 0);
    for (key, value) in keys {
        db.place(unescape(key), value.map(|value| value.found(None)));
    }
    let run = |db: &mut WorkingSet| db.run(words).unwrap_or_else(Reply::Error);
    change_of(db, keys.last().unwrap().0, run)
}

fn spec_of(words: &[Bytes]) -> &'static Spec {
    find(&words[0]).unwrap()
}

/// Words between spaces; `''` is an empty one.
fn split(words: &str) -> Vec<Bytes> {
    words.split_whitespace().map(unescape).collect()
}

fn value(text: &str) -> Option<Value> {
    let (bytes, expiry) = match text.split_once(" @") {
        Some((bytes, ms)) => (bytes, Some(NOW_MS + ms.parse::<u64>().unwrap())),
        None => (text, None),
    };
    (text != "-").then(|| Value {
        bytes: unescape(bytes),
        expires_at_ms: expiry,
    })
}

fn unescape(text: &str) -> Bytes {
    let mut parts = text.trim_matches('\'').split("\\x");
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend_from_slice(&part.as_bytes()[2..]);
    }
    bytes.into()
}

fn show_bytes(bytes: &[u8]) -> String {
    if bytes.is_empty() {
        return "''".to_owned();
    }
    bytes.escape_ascii().to_string()
}

fn show_change(change: &Change) -> String {
    match change {
        Change::Nothing => "=".to_owned(),
        Change::Delete => "-".to_owned(),
        Change::Put(value) => match value.expires_at_ms {
            Some(at_ms) => format!("{} @{}", show_bytes(&value.bytes), at_ms - NOW_MS),
            None => show_bytes(&value.bytes),
        },
    }
}

fn show(reply: &Reply) -> String {
    match reply {
        Reply::Ok => "OK".to_owned(),
        Reply::Nil => "nil".to_owned(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Reply::Array(replies) => {
            let replies: Vec<String> = replies.iter().map(show).collect();
            format!("[{}]", replies.join(" "))
        }
        Reply::Map(entries) => {
            let entries = entries.iter();
            let entries: Vec<String> = entries
                .map(|(name, reply)| format!("{}: {}", show(name).replace('"', ""), show(reply)))
                .collect();
            format!("{{{}}}", entries.join(", "))
        }
        Reply::Error(why) => why.to_string(),
        other => format!("{other:?}"),
    }
}

#[test]
fn names_are_known_in_any_case() {
    check("iNcR k | - | 1 | 1");
    check("GE k | - | = | ERR unknown command 'GE'");
}

#[test]
fn reads_and_blind_writes_are_recognized() {
    let is_blind = |words: &str| spec_of(&split(words)).is_blind(&split(words));
    let is_read = |words: &str| !spec_of(&split(words)).writes_with(&split(words));
    for blind in [
        "SET k v",
        "SET k v EX 5",
        "SET k v PXAT 1",
        "SETEX k 5 v",
        "PSETEX k 5 v",
    ] {
        assert!(is_blind(blind) && !is_read(blind), "{blind}");
    }
    for read in [
        "GETEX k",
        "BITFIELD k GET u8 0",
        "BITFIELD k",
        "PFCOUNT k",
        "TTL k",
    ] {
        assert!(is_read(read) && !is_blind(read), "{read}");
    }
    let others = [
        "SET k v NX",
        "SET k v GET",
        "SET k v KEEPTTL",
        "SET k v IFNE w",
        "SETNX k v",
        "GETSET k v",
        "GETEX k PERSIST",
        "BITFIELD k SET u8 0 1",
        "PFADD k",
        "DEL k",
        "EXPIRE k 5",
        "APPEND k v",
    ];
    for other in others {
        assert!(!is_read(other) && !is_blind(other), "{other}");
    }
}

#[test]
fn no_value_grows_beyond_the_limit() {
    let apply = |words: &str, before: &str| {
        let before = value(before);
        let (change, reply) = apply_at(NOW_MS, 4, &split(words), &[("k", before.as_ref())]);
        format!("{} {}", show_change(&change), show(&reply))
    };
    const LONG: &str = "= ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    const FAR: &str = "= ERR bit offset is not an integer or out of range";
    assert_eq!(apply("SET k abcd", "-"), "abcd OK");
    assert_eq!(apply("SET k abcde", "-"), LONG);
    assert_eq!(apply("APPEND k cd", "ab"), "abcd 4");
    assert_eq!(apply("APPEND k cde", "ab"), LONG);
    assert_eq!(apply("SETRANGE k 3 d", "-"), "\\x00\\x00\\x00d 4");
    assert_eq!(apply("SETRANGE k 4 d", "-"), LONG);
    assert_eq!(apply("SETRANGE k 9223372036854775807 d", "-"), LONG);
    assert_eq!(apply("SETRANGE k 4 ''", "-"), "= 0");
    assert_eq!(apply("INCR k", "9999"), LONG);
    assert_eq!(apply("SETBIT k 31 1", "-"), "\\x00\\x00\\x00\\x01 0");
    assert_eq!(apply("SETBIT k 32 1", "-"), FAR);
    assert_eq!(apply("GETBIT k 32", "-"), FAR);
    assert_eq!(apply("BITFIELD k SET u8 25 1", "-"), FAR);
    assert_eq!(apply("BITFIELD k GET u8 32", "-"), FAR);
    assert_eq!(apply("PFADD k a", "-"), LONG);
    // What was written under a higher limit keeps its length.
    assert_eq!(apply("PERSIST k", "abcdef @9"), "abcdef 1");
}

#[test]
fn an_estimate_is_near_and_counts_nothing_twice() {
    let mut current = None;
    for round in 0..2 {
        for thousand in 0..30 {
            let elements = (0..1_000).map(|index| format!("e{}", thousand * 1_000 + index));
            let words: Vec<Bytes> = ["PFADD".to_owned(), "k".to_owned()]
                .into_iter()
                .chain(elements)
                .map(Bytes::from)
                .collect();
            match apply_at(NOW_MS, BYTES_MAX, &words, &[("k", current.as_ref())]) {
                (Change::Put(value), Reply::Integer(1)) if round == 0 => current = Some(value),
                (Change::Nothing, Reply::Integer(0)) if round == 1 => {}
                other => panic!("{other:?}"),
            }
        }
    }
    let (_, reply) = apply("PFCOUNT k", current.as_ref());
    let Reply::Integer(estimate) = reply else {
        panic!("{reply:?}");
    };
    assert!((29_300..30_700).contains(&estimate), "{estimate}");
}

#[test]
fn subsequences_are_found() {
    let lcs = |options: &str, first: &str, second: &str| {
        let (first, second) = (value(first), value(second));
        let keys = [("a", first.as_ref()), ("b", second.as_ref())];
        show(&apply_at(NOW_MS, 1_000, &split(&format!("lcs a b {options}")), &keys).1)
    };
    let (first, second) = ("ohmytext", "mynewtext");
    assert_eq!(lcs("", first, second), "\"mytext\"");
    assert_eq!(lcs("", first, ""), "\"\"");
    assert_eq!(lcs("LEN", first, second), "6");
    assert_eq!(
        lcs("IDX", first, second),
        "{matches: [[[4 7] [5 8]] [[2 3] [0 1]]], len: 6}"
    );
    assert_eq!(
        lcs("IDX MINMATCHLEN 4 WITHMATCHLEN", first, second),
        "{matches: [[[4 7] [5 8] 4]], len: 6}"
    );
    assert_eq!(lcs("MINMATCHLEN", first, second), "ERR syntax error");
    assert!(lcs("IDX LEN", first, second).starts_with("ERR If you want both"));
    assert!(lcs("", &"a".repeat(100), second).starts_with("ERR Insufficient memory"));
}
