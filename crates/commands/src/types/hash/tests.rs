//! Expiring fields against a model, in records and in pages, while time passes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_types::Body;
use mds_types::random::SplitMix64;

use crate::tests::{Bench, NOW_MS, check, check_on, show, split};
use crate::{Elements, Events, Expiry, FieldTimes, Found, Reply, WorkingSet, elements};

impl Bench {
    fn ask(&mut self, command: &str) -> String {
        show(&self.run(&split(command)))
    }

    /// One round of garbage collection on `h`. Returns the fields purged, and the keys it used.
    fn purge(&mut self) -> (usize, usize) {
        let (keys, by_ms) = (vec!["h".into()], NOW_MS + self.passed_ms);
        let expiry = Expiry { keys, by_ms };
        let ([_, fields], used) = self.vote(|db| expiry.run(db));
        (fields, used.len())
    }

    fn first_ms(&self) -> Option<u64> {
        Some(FieldTimes::of(&self.keys.get(&b"h"[..])?.body)?.first_ms)
    }
}

#[test]
fn replies_are_those_of_redis() {
    check(
        r#"HEXPIRE h 9 FIELDS 2 a b -> [-2 -2]
        HSET h a 1 b 2 c 3 -> 3
        HPEXPIRE h 1001 FIELDS 2 a x -> [1 -2]
        HTTL h FIELDS 3 a b x -> [2 -1 -2]
        HPEXPIRETIME h FIELDS 1 a -> [1700000001001]
        HEXPIRETIME h FIELDS 1 a -> [1700000002]
        HEXPIRE h 5 NX FIELDS 2 a b -> [0 1]
        HEXPIRE h 5 XX FIELDS 2 a c -> [1 0]
        HEXPIRE h 5 GT FIELDS 2 a c -> [0 0]
        HEXPIRE h 5 LT FIELDS 2 a c -> [0 1]
        HINCRBY h a 1 -> 2
        HINCRBYFLOAT h a 1 -> "3"
        HSET h b 0 -> 0
        HPTTL h FIELDS 2 a b -> [5000 -1]
        HPERSIST h FIELDS 3 b c x -> [-1 1 -2]
        HSETEX h FXX KEEPTTL FIELDS 2 a 4 b 5 -> 1
        HSETEX h FNX FIELDS 2 x 4 b 5 -> 0
        HGETEX h FIELDS 2 b x EX 7 -> ["5" nil]
        HPTTL h FIELDS 2 a b -> [5000 7000]
        HSCAN h 0 NOVALUES MATCH [ac] -> ["0" ["a" "c"]]
        HGETDEL h FIELDS 2 a a -> ["4" nil]
        HEXPIREAT h 1 FIELDS 3 b b c -> [2 -2 2]
        HSETEX h FXX FIELDS 1 a 1 -> 0
        EXISTS h -> 0
        HEXPIRE h -1 FIELDS 1 a -> ERR invalid expire time, must be >= 0
        HPEXPIREAT h 70368744177664 FIELDS 1 a -> ERR invalid expire time in 'hpexpireat' command
        HEXPIRE h 1 FIELDS 0 a -> ERR Parameter `numFields` should be greater than 0
        HTTL h FIELDS 2 a -> ERR The `numfields` parameter must match the number of arguments
        HSETEX h FIELDS 9223372036854775807 a 1 -> ERR wrong number of arguments
        HSETEX fresh XX FIELDS 1 a 1 -> 0
        HSETEX fresh NX FIELDS 1 a 1 -> 1
        HSETEX fresh NX FIELDS 1 b 1 -> 0
        HSETEX fresh XX FNX FIELDS 1 b 1 -> 1
        HSETEX h NX XX FIELDS 1 a 1 -> ERR Only one of NX or XX arguments can be specified
        HSETEX h FNX FXX FIELDS 1 a 1 -> ERR Only one of FXX or FNX arguments can be specified
        HGETEX h FIELDS 1 a EX -> ERR missing expire time"#,
    );
}

#[test]
fn the_record_expires_with_its_last_field_and_the_key_keeps_its_own_expiry() {
    let mut bench = Bench::default();
    for (command, record_ms, ttl) in [
        ("HSETEX h PX 500 FIELDS 1 a 1", Some(500), "-1"),
        ("HSETEX h PX 700 FIELDS 1 b 1", Some(700), "-1"),
        ("PEXPIRE h 900", Some(700), "900"),
        ("HSET h c 1", Some(900), "900"),
        ("PERSIST h", None, "-1"),
        ("HDEL h b c", Some(500), "-1"),
        ("PEXPIRE h 300", Some(300), "300"),
        ("HPERSIST h FIELDS 1 a", Some(300), "300"),
    ] {
        bench.ask(command);
        let stored = bench.keys[&b"h"[..]].expires_at_ms;
        assert_eq!(stored.map(|at_ms| at_ms - NOW_MS), record_ms, "{command}");
        assert_eq!(bench.ask("PTTL h"), ttl, "{command}");
    }
}

/// Stored data has to stay readable.
#[test]
fn the_stored_form_is_stable_and_plain_without_expiries() {
    let mut bench = Bench::default();
    bench.ask("HSET h a 1 b 2");
    bench.ask("HPEXPIREAT h 2199023255552 FIELDS 1 a");
    let at = (1_u64 << 41).to_be_bytes();
    let expected = [
        &[2],
        &at[..],
        &[0; 16],
        b"\0\x0c",
        &at,
        b"\x01a\x011\x01b\x012",
    ];
    assert_eq!(bench.record_of("h"), expected.concat());
    bench.ask("HPERSIST h FIELDS 1 a");
    assert_eq!(bench.record_of("h"), &b"\0\x01b\x012\x01a\x011"[..]);
}

#[test]
fn other_commands_and_http_do_not_see_expired_fields() {
    let mut bench = Bench::default();
    bench.ask("HSETEX h PX 5 FIELDS 1 a 1");
    bench.ask("HSETEX h PX 9 FIELDS 1 b 2");
    bench.ask("RPUSH l h");
    bench.passed_ms = 5;
    check_on(
        &mut bench,
        r#"SORT l BY nosort GET *->a GET *->b -> [nil "2"]
        COPY h copy -> 1
        RENAME copy moved -> OK
        HPTTL moved FIELDS 2 a b -> [-2 4]
        HRANDFIELD h -3 -> ["b" "b" "b"]"#,
    );
    let shown = elements(
        mds_types::Collection::Hash,
        &bench.record_of("h"),
        NOW_MS + 5,
    );
    assert_eq!(
        shown,
        Some(Elements::Fields(vec![("b".into(), "2".into())]))
    );
    check_on(&mut bench, "HDEL h b -> 1\nEXISTS h -> 0");
    bench.passed_ms = 9;
    check_on(&mut bench, "TYPE moved -> none");
}

#[test]
fn expiry_has_the_events_of_redis() {
    let mut bench = Bench::default();
    bench.ask("HSETEX h PX 5 FIELDS 1 a 1");
    bench.ask("HSETEX h PX 9 FIELDS 1 b 2");
    for (key_ms, passed_ms, letters, expected) in [
        (20, 4, "KA", ""),
        (20, 5, "KA", "hexpired"),
        (20, 9, "KA", "hexpired del"),
        (20, 30, "Kgx", "del"),
        (7, 8, "KA", "expired"),
    ] {
        bench.ask(&format!("PEXPIRE h {key_ms}"));
        let stored = bench.keys[&b"h"[..]].clone();
        let found = Found {
            body: stored.body,
            expires_at_ms: stored.expires_at_ms,
            version: None,
        };
        let mut db = WorkingSet::new(NOW_MS + passed_ms, 1 << 20, 0);
        db.tell(Events::parse(letters).unwrap(), 0);
        db.place_or_bury("h".into(), Some(found));
        db.purge_for_events();
        let events = db.take_messages().into_iter().map(|it| it.message);
        assert_eq!(events.collect::<Vec<_>>().join(&b' '), expected.as_bytes());
    }
}

/// The values and expiries of the fields.
type Model = BTreeMap<String, (String, Option<u64>)>;

/// Runs a random write on the hash and on the model, and compares the replies.
fn write_randomly(bench: &mut Bench, model: &mut Model, random: &mut SplitMix64) {
    let (count, first) = ([1, 1, 3, 25][random.below(4) as usize], random.below(80));
    let names: Vec<String> = (first..first + count).map(|it| format!("f{it}")).collect();
    let value = "v".repeat(random.below(9) as usize + 1);
    let pairs: Vec<String> = names.iter().map(|it| format!("{it} {value}")).collect();
    let (fields, pairs, ttl_ms) = (names.join(" "), pairs.join(" "), random.below(60) + 1);
    let at_ms = Some(bench.passed_ms + ttl_ms);
    let existing = names.iter().filter(|it| model.contains_key(*it)).count();
    let mut change = |change: &dyn Fn(Option<(String, Option<u64>)>) -> Option<_>| {
        for name in &names {
            let new = change(model.remove(name));
            model.extend(new.map(|new| (name.clone(), new)));
        }
    };
    match random.below(9) {
        0 => {
            let added = bench.ask(&format!("HSET h {pairs}"));
            assert_eq!(added, (names.len() - existing).to_string());
            change(&|_| Some((value.clone(), None)));
        }
        1 | 2 => {
            assert_eq!(bench.ask(&format!("HDEL h {fields}")), existing.to_string());
            change(&|_| None);
        }
        3 | 4 => {
            bench.ask(&format!("HSETEX h PX {ttl_ms} FIELDS {count} {pairs}"));
            change(&|_| Some((value.clone(), at_ms)));
        }
        5 => {
            bench.ask(&format!("HSETEX h KEEPTTL FIELDS {count} {pairs}"));
            change(&|old| Some((value.clone(), old.and_then(|old| old.1))));
        }
        6 => {
            bench.ask(&format!("HPERSIST h FIELDS {count} {fields}"));
            change(&|old| Some((old?.0, None)));
        }
        _ => {
            bench.ask(&format!("HPEXPIRE h {ttl_ms} FIELDS {count} {fields}"));
            change(&|old| Some((old?.0, at_ms)));
        }
    }
}

fn words_in(reply: &str) -> impl Iterator<Item = &str> {
    reply.split('"').skip(1).step_by(2)
}

fn assert_reads(bench: &mut Bench, model: &Model) {
    let exists = usize::from(!model.is_empty());
    assert_eq!(bench.ask("EXISTS h"), exists.to_string());
    assert_eq!(bench.ask("HLEN h"), model.len().to_string());
    let expected: Vec<_> = model.iter().map(|(name, it)| [name, &it.0]).collect();
    let (mut scanned, mut cursor) = (String::new(), None);
    while cursor.as_deref() != Some("0") {
        let from = cursor.unwrap_or("0".to_owned());
        let reply = bench.ask(&format!("HSCAN h {from} COUNT 30"));
        let (next, fields) = reply.split_once(' ').unwrap();
        cursor = words_in(next).next().map(str::to_owned);
        scanned += fields;
    }
    let drawn = bench.ask("HRANDFIELD h 999 WITHVALUES");
    for reply in [bench.ask("HGETALL h"), drawn, scanned] {
        let words: Vec<&str> = words_in(&reply).collect();
        let mut pairs: Vec<&[&str]> = words.chunks(2).collect();
        pairs.sort_unstable();
        assert_eq!(pairs, expected);
    }
    let names = (0..105).step_by(7).map(|it| format!("f{it}"));
    let ttl = |name: String| match model.get(&name) {
        None => -2,
        Some((_, at_ms)) => at_ms.map_or(-1, |at_ms| (at_ms - bench.passed_ms) as i64),
    };
    let expected = Reply::Array(names.clone().map(ttl).map(Reply::Integer).collect());
    let command = format!("HPTTL h FIELDS 15 {}", names.collect::<Vec<_>>().join(" "));
    assert_eq!(bench.run(&split(&command)), expected);
}

#[test]
fn a_hash_agrees_with_its_model_in_every_layout() {
    let mut layouts = BTreeSet::new();
    for (seed, mut bench) in (0..).zip([Bench::default(), Bench::with_small_pages()]) {
        let (mut random, mut model) = (SplitMix64::new(seed), Model::new());
        for _ in 0..1_000 {
            write_randomly(&mut bench, &mut model, &mut random);
            match random.below(40) {
                0 => drop(["RENAME h other", "RENAME other h"].map(|it| bench.ask(it))),
                1 => drop(["COPY h other", "RENAME other h"].map(|it| bench.ask(it))),
                2 => drop((bench.ask("DEL h"), std::mem::take(&mut model))),
                3..=7 => {
                    bench.purge();
                    let now_ms = NOW_MS + bench.passed_ms;
                    assert!(bench.first_ms().is_none_or(|first_ms| first_ms > now_ms));
                }
                _ => bench.passed_ms += random.below(8),
            }
            model.retain(|_, (_, at_ms)| at_ms.is_none_or(|at_ms| at_ms > bench.passed_ms));
            assert_reads(&mut bench, &model);
            layouts.insert((bench.first_ms().is_some(), bench.trees_of("h")));
        }
    }
    assert_eq!(layouts.len(), 6, "{layouts:?}");
}

/// A hash with these numbers of expired fields and of fields that expire later, and with `stays`.
fn with_expired(expired: usize, later: usize) -> Bench {
    let mut bench = Bench::default();
    bench.ask("HSET h stays 1");
    for (ttl_ms, count) in [(99, later), (9, expired)] {
        let pairs = (0..count).map(|number| format!(" {ttl_ms}-{number} value"));
        let pairs: String = pairs.collect();
        bench.ask(&format!("HSETEX h PX {ttl_ms} FIELDS {count}{pairs}"));
    }
    bench.passed_ms = 9;
    bench
}

#[test]
fn commands_do_not_read_the_expired_fields() {
    let mut bench = with_expired(20_000, 2);
    assert!(bench.keys.len() > 300);
    for command in [
        "HLEN h",
        "HGETALL h",
        "HRANDFIELD h -50",
        "HGET h 9-7",
        "HSCAN h 0",
        "HSET h 9-8 x",
        "HEXPIRE h 5 FIELDS 1 stays",
        "DUMP h",
        "COPY h other",
    ] {
        let (_, used) = bench.run_on(&split(command));
        // A scan reads ahead, as it does in any long collection.
        let most = if command == "HSCAN h 0" { 60 } else { 30 };
        assert!(used.len() < most, "{command}: {}", used.len());
    }
    assert_eq!(bench.ask("HLEN h"), "4");
}

#[test]
fn expired_fields_are_purged_in_batches_or_at_once_if_few_others_expire() {
    let mut bench = with_expired(1_100, 1_200);
    assert_eq!([(); 4].map(|()| bench.purge().0), [512, 512, 76, 0]);
    assert_eq!(bench.ask("HLEN h"), "1201");
    let mut bench = with_expired(5_000, 1_000);
    assert_eq!(bench.purge().0, 5_000);
    assert_eq!(bench.ask("HLEN h"), "1001");
    assert_eq!(bench.ask("HGET h 99-999"), r#""value""#);
    let mut bench = with_expired(5_000, 2);
    let (purged, used) = bench.purge();
    assert!(purged == 5_000 && used < 20, "{purged} {used}");
    assert_eq!((bench.ask("HLEN h"), bench.trees_of("h")), ("3".into(), 0));
}

#[test]
fn a_writer_purges_more_fields_than_it_adds() {
    let mut bench = with_expired(100, 3);
    for number in 0..50 {
        assert_eq!(bench.first_ms(), Some(NOW_MS + 9));
        bench.ask(&format!("HSETEX h PX 50 FIELDS 1 new-{number} v"));
    }
    assert_eq!(bench.first_ms(), Some(NOW_MS + 59));
}

#[test]
fn a_damaged_record_causes_no_panic() {
    let mut random = SplitMix64::new(3);
    let stored = with_expired(2, 2).keys[&b"h"[..]].clone();
    let Body::Collection(collection, record) = stored.body else {
        panic!("no hash");
    };
    let mut refused = 0;
    for _ in 0..3_000 {
        let mut damaged = record.to_vec();
        damaged[random.below(record.len() as u64) as usize] = random.below(4) as u8;
        damaged.truncate(record.len() - random.below(2) as usize * random.below(99) as usize);
        let found = Found {
            body: Body::Collection(collection, Bytes::from(damaged)),
            expires_at_ms: None,
            version: None,
        };
        let mut db = WorkingSet::new(NOW_MS + 9, 1 << 20, 0);
        db.place("h".into(), Some(found));
        for command in ["HGETALL h", "HSETEX h EX 1 FIELDS 1 a 1", "EXPIRE h 9"] {
            refused += usize::from(db.run(&split(command)).is_err());
        }
        db.into_results().for_each(drop);
    }
    assert!(refused > 1_000, "{refused}");
}
