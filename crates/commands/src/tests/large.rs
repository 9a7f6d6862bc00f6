//! Strings and elements that a database cuts into pages.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use mds_types::limits::{ELEMENT_BYTES_MAX, VALUE_BYTES_MAX};

use super::*;

/// With small pages, an element of this size gets overflow pages.
const LARGE: usize = 30_000;

fn database(bench: Bench) -> Bench {
    Bench {
        bytes_max: Some(VALUE_BYTES_MAX),
        element_bytes_max: Some(ELEMENT_BYTES_MAX),
        commands: 20,
        ..bench
    }
}

/// A command with `value` in place of each `$`.
fn with(command: &str, value: &Bytes) -> Vec<Bytes> {
    let fill = |word: Bytes| if word == "$" { value.clone() } else { word };
    split(command).into_iter().map(fill).collect()
}

fn element(number: u64, bytes: usize) -> Bytes {
    format!("{number:03}").repeat(bytes / 3).into()
}

fn value_of(stored: &Stored) -> Bytes {
    match &stored.body {
        Body::Value(bytes) | Body::Collection(_, bytes) => bytes.clone(),
        Body::Tombstone => Bytes::new(),
    }
}

#[test]
fn large_elements_behave_like_others_and_leave_no_pages_behind() {
    let types = [
        (
            "LRANGE k 0 -1",
            "RPUSH k $;LPUSH k $ x;LSET k # $;LINSERT k AFTER x $;LPOP k;LTRIM k 9 -1",
        ),
        (
            "HMGET k 0 1 2 3 4 5 6 7 8 9 a b",
            "HSET k # $;HSET k a $ b $;HDEL k #;HEXPIRE k 9 FIELDS 1 #",
        ),
        ("SORT k ALPHA", "SADD k $;SADD k # $;SREM k $;SISMEMBER k $"),
        (
            "ZRANGE k 0 -1",
            "ZADD k # $;ZADD k 1 $;ZREM k $;ZRANK k $;ZCOUNT k # 7;ZPOPMIN k",
        ),
        (
            "XRANGE k - +",
            "XADD k * f $;XADD k * $ v;XADD k * f v;XADD k * f v;XTRIM k MAXLEN 1#",
        ),
    ];
    for (seed, (read, commands)) in (0..).zip(types) {
        let (mut random, commands) = (SplitMix64::new(seed), Vec::from_iter(commands.split(';')));
        let (mut paged, mut model) = (database(Bench::with_small_pages()), Bench::default());
        (model.sizes.whole_bytes_max, model.bytes_max) = (1 << 30, Some(1 << 30));
        let mut has_overflowed = false;
        for step in 0..200 {
            let draw = |_| {
                let command = commands[random.below(commands.len() as u64) as usize];
                // The middle size shares more of its sort key with the large one than a head has.
                let value = element(random.below(12), [3, 90, LARGE][random.below(3) as usize]);
                with(&command.replace('#', &random.below(10).to_string()), &value)
            };
            let round = Vec::from_iter((0..1 + step % 3).map(draw));
            let run = |db: &mut WorkingSet| Vec::from_iter(round.iter().map(|it| db.run(it)));
            assert!(
                paged.vote(run).0 == model.vote(run).0,
                "{read}: step {step}"
            );
            assert!(paged.keys.values().all(|it| value_of(it).len() < LARGE));
            if step % 10 > 0 {
                continue;
            }
            let (reply, used) = paged.run_on(&split(read));
            assert!(reply == model.run(&split(read)), "{read}: step {step}");
            let mut used = BTreeSet::from_iter(used);
            used.extend(paged.run_on(&split("ZSCAN k 0 COUNT 999")).1);
            for name in paged.keys.keys() {
                let (tree, root) = (TreeName::of_page(name), paged.keys.get(&b"k"[..]));
                let is_alive = tree
                    .zip(root)
                    .is_some_and(|(it, root)| it.0.is_in(&root.body));
                if is_alive && name[name.len() - 7] > 0 {
                    assert!(used.contains(name), "{read}: step {step} leaves {name:?}");
                    has_overflowed = true;
                }
            }
        }
        assert!(has_overflowed, "{read}");
    }
}

#[test]
fn an_element_beside_a_large_one_neither_reads_nor_writes_it() {
    for add in [
        "RPUSH k $",
        "LPUSH k $",
        "HSET k $ v",
        "ZADD k 1 $",
        "XADD k * f $",
    ] {
        let mut bench = database(Bench::with_small_pages());
        for number in 0..60 {
            let value = element(number * 7 % 60, if number % 20 < 2 { LARGE } else { 9 });
            let (before, written) = (bench.keys.clone(), bench.written_bytes);
            let read = Rc::new(Cell::new(0));
            let (reply, _) = bench.vote(|db| {
                let (before, read) = (before.clone(), read.clone());
                db.lend(usize::MAX, move |name| {
                    let page = value_of(before.get(name)?);
                    read.set(read.get() + page.len());
                    Some(page)
                });
                db.run(&with(add, &value))
            });
            reply.unwrap();
            let own = bench.trees_of("k") * value.len();
            assert!(read.get() < LARGE, "{add} {number}");
            assert!(
                bench.written_bytes - written < own + LARGE,
                "{add} {number}"
            );
        }
    }
}

#[test]
fn a_value_longer_than_a_record_is_stored_dumped_and_restored() {
    let value = element(123, VALUE_BYTES_MAX + 9);
    let hash = "HSETEX k EX 9 FIELDS 1 f $";
    for add in ["SET k $", "RPUSH k $", hash, "XADD k 1 f $"] {
        let mut bench = database(Bench::default());
        bench.run(&with(add, &value));
        let Reply::Bulk(dump) = bench.run(&split("DUMP k")) else {
            panic!("{add}");
        };
        assert!(dump.len() > value.len());
        assert_eq!(bench.run(&with("RESTORE copy 0 $", &dump)), Reply::Ok);
        assert!(bench.run(&split("DUMP copy")) == Reply::Bulk(dump), "{add}");
        assert!(bench.keys.values().all(|it| value_of(it).len() <= 1 << 20));
    }
}

#[test]
fn a_refusal_names_the_limit_that_applies() {
    for (bytes_max, element_bytes_max, bytes, why) in [
        (
            VALUE_BYTES_MAX,
            Some(ELEMENT_BYTES_MAX),
            ELEMENT_BYTES_MAX,
            "limit is 268435456",
        ),
        (
            VALUE_BYTES_MAX,
            Some(20 << 20),
            20 << 20,
            "'memory_max' allows 20971520",
        ),
        (VALUE_BYTES_MAX, None, VALUE_BYTES_MAX, "limit of 16777216"),
        (1_000, Some(ELEMENT_BYTES_MAX), 1_000, "limit of 1000"),
    ] {
        let mut bench = Bench::default();
        (bench.bytes_max, bench.element_bytes_max) = (Some(bytes_max), element_bytes_max);
        for add in ["HSET k f $", "XADD k * f $"] {
            let reply = show(&bench.run(&with(add, &vec![0; bytes].into())));
            assert!(reply.contains(why), "{reply}");
        }
    }
}

/// Runs a command of a load on the Cluster port, and returns the record of its key.
fn loaded(command: &[Bytes], value_bytes_max: usize) -> Result<Body, crate::Refusal> {
    let mut db = WorkingSet::new(0, value_bytes_max, 0);
    db.place(command[1].clone(), None);
    db.without_expiry(|db| db.run(command))?;
    db.settle();
    let (_, stored) = db.into_results().next().unwrap();
    Ok(stored.unwrap().body)
}

#[test]
fn a_load_gives_large_elements_pages_before_there_are_too_many_for_one_round() {
    let value = element(1, 3_000_000);
    for command in ["RPUSH k $", "ZADD k 1 $", "XADD k 1-1 f $", "HSET k f $"] {
        let body = loaded(&with(command, &value), VALUE_BYTES_MAX).unwrap();
        assert!(crate::is_in_pages(&body), "{command}");
    }
}

#[test]
fn a_lowered_value_limit_does_not_count_the_elements_of_a_load_together() {
    let command = with("RPUSH k $ $ $ $", &element(1, 3_000));
    assert!(loaded(&command, 4_096).is_ok());
}
