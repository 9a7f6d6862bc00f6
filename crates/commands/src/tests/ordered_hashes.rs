//! A hash that Redis would pack keeps the order of insertion, in its record and in pages.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::*;
use crate::btree::pages::{Opened, PageReader};
use crate::types::hash::Hash;
use crate::value::Form;

type Pairs = Vec<(String, String)>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Layout {
    Record,
    Ordered,
    Plain,
}

fn layout_of(bench: &Bench) -> Layout {
    if bench.trees_of("h") == 0 {
        return Layout::Record;
    }
    let opened = Opened::new(bench.record_of("h"), PageReader::default());
    if opened.and_then(Hash::decode).unwrap().is_ordered_tree() {
        Layout::Ordered
    } else {
        Layout::Plain
    }
}

fn ask(bench: &mut Bench, command: &str) -> String {
    show(&bench.run(&split(command)))
}

fn words_in(reply: &str) -> Vec<String> {
    let words = reply.split('"').skip(1).step_by(2);
    words.map(str::to_owned).collect()
}

fn pairs_of(words: &[String]) -> Pairs {
    let pairs = words.as_chunks().0.iter().cloned();
    pairs.map(|[name, value]| (name, value)).collect()
}

fn read(bench: &mut Bench, command: &str) -> Pairs {
    pairs_of(&words_in(&ask(bench, command)))
}

/// One step of a scan: the next cursor and the fields.
fn scan(bench: &mut Bench, cursor: &str) -> (String, Pairs) {
    let words = words_in(&ask(bench, &format!("HSCAN h {cursor}")));
    (words[0].clone(), pairs_of(&words[1..]))
}

/// Adds fields one by one, and returns them.
fn fill(bench: &mut Bench, numbers: std::ops::Range<usize>, value_bytes: usize) -> Pairs {
    let pair = |number| (format!("field:{number}"), "v".repeat(value_bytes));
    let pairs: Pairs = numbers.map(pair).collect();
    for (name, value) in &pairs {
        assert_eq!(ask(bench, &format!("HSET h {name} {value}")), "1");
    }
    pairs
}

#[track_caller]
fn assert_order(bench: &mut Bench, expected: &Pairs) {
    assert_eq!(&read(bench, "HGETALL h"), expected);
    assert_eq!(scan(bench, "0"), ("0".to_owned(), expected.clone()));
}

fn dump_and_restore(bench: &mut Bench) {
    if let Reply::Bulk(dump) = bench.run(&split("DUMP h")) {
        let restore = [split("RESTORE h 0"), vec![dump], split("REPLACE")].concat();
        assert_eq!(bench.run(&restore), Reply::Ok);
    }
}

/// Runs a random write on the hash and on the model. Most writes move towards the target length.
fn write_randomly(
    bench: &mut Bench,
    model: &mut IndexMap<String, String>,
    random: &mut SplitMix64,
    target: usize,
) {
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    let count = [1, 1, 2, 12][below(4)];
    let is_removal = (model.len() > target) == (below(6) > 0);
    let mut names = Vec::new();
    for _ in 0..count {
        let is_existing = is_removal || below(4) == 0;
        let existing = model.get_index(below(model.len().max(1)));
        names.push(match existing.filter(|_| is_existing) {
            Some((name, _)) => name.clone(),
            None => format!("f{}", below(1_500)),
        });
    }
    let value = format!("{:1$}", below(9), below(64)).replace(' ', "v");
    let name = names[0].clone();
    let (command, reply) = match below(6) {
        _ if is_removal => {
            let removed = names.iter().filter_map(|name| model.shift_remove(name));
            (format!("HDEL h {}", names.join(" ")), removed.count())
        }
        0 => {
            let is_new = !model.contains_key(&name);
            model.entry(name.clone()).or_insert(value.clone());
            (format!("HSETNX h {name} {value}"), usize::from(is_new))
        }
        1 => {
            let old = model.entry(name.clone()).or_insert("0".to_owned());
            let Ok(number) = old.parse::<usize>() else {
                return;
            };
            *old = (number + 7).to_string();
            (format!("HINCRBY h {name} 7"), number + 7)
        }
        _ => {
            let before = model.len();
            model.extend(names.iter().map(|name| (name.clone(), value.clone())));
            let pairs = String::from_iter(names.iter().map(|name| format!(" {name} {value}")));
            (format!("HSET h{pairs}"), model.len() - before)
        }
    };
    assert_eq!(ask(bench, &command), reply.to_string(), "{command}");
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn a_hash_agrees_with_an_ordered_model_across_all_thresholds() {
    let mut transitions = BTreeSet::new();
    for seed in 0..2 {
        let mut bench = Bench::default();
        let mut random = SplitMix64::new(seed);
        let mut model = IndexMap::new();
        let mut has_order = true;
        for target in [200, 10, 490, 100, 560, 400, 5, 200] {
            while model.len().abs_diff(target) > 4 {
                let before = layout_of(&bench);
                write_randomly(&mut bench, &mut model, &mut random, target);
                transitions.insert((before, layout_of(&bench)));
                has_order &= model.len() <= 512;
                let fields = read(&mut bench, "HGETALL h");
                if !has_order {
                    // Maps compare without their order. In one record, the order counts again.
                    let stored = IndexMap::from_iter(fields);
                    assert_eq!(stored, model, "seed {seed}");
                    model = stored;
                    has_order = layout_of(&bench) == Layout::Record && model.len() <= 512;
                    continue;
                }
                assert_eq!(fields, Pairs::from_iter(model.clone()), "seed {seed}");
                match random.below(60) {
                    _ if model.is_empty() => continue,
                    0 => check_on(&mut bench, "RENAME h other -> OK\nRENAME other h -> OK"),
                    1 => check_on(&mut bench, "COPY h other -> 1\nRENAME other h -> OK"),
                    2 => dump_and_restore(&mut bench),
                    3..9 => assert_eq!(read(&mut bench, "HRANDFIELD h 999 WITHVALUES"), fields),
                    _ => continue,
                }
                assert_order(&mut bench, &fields);
                let (encoding, _) = bench.vote(|db| db.encoding(&"h".into()));
                assert_eq!(encoding, Some("listpack"));
            }
        }
    }
    for transition in [
        (Layout::Record, Layout::Ordered),
        (Layout::Ordered, Layout::Record),
        (Layout::Ordered, Layout::Plain),
        (Layout::Plain, Layout::Record),
    ] {
        assert!(transitions.contains(&transition), "{transitions:?}");
    }
}

#[test]
fn long_values_keep_their_order_while_the_hash_is_small() {
    let mut bench = Bench::default();
    let mut fields = fill(&mut bench, 0..150, 80);
    assert_eq!(layout_of(&bench), Layout::Ordered);
    assert_order(&mut bench, &fields);
    let (encoding, _) = bench.vote(|db| db.encoding(&"h".into()));
    assert_eq!(encoding, Some("hashtable"));
    fields.extend(fill(&mut bench, 150..151, 90_000));
    assert_eq!(layout_of(&bench), Layout::Plain);
    let stored = BTreeSet::from_iter(read(&mut bench, "HGETALL h"));
    assert_eq!(stored, BTreeSet::from_iter(fields));
}

#[test]
fn a_long_hash_in_one_record_keeps_its_order_when_it_gets_pages() {
    let mut bench = Bench::without_pages();
    let mut fields = fill(&mut bench, 0..300, 60);
    assert_eq!(layout_of(&bench), Layout::Record);
    bench.sizes = Bench::default().sizes;
    fields.extend(fill(&mut bench, 300..301, 60));
    assert_eq!(layout_of(&bench), Layout::Ordered);
    assert_order(&mut bench, &fields);
}

#[test]
fn expiring_fields_come_first_also_in_pages() {
    let mut bench = Bench::default();
    let mut persistent = fill(&mut bench, 0..400, 9);
    let mut expiring = Pairs::new();
    for step in 0..200 {
        let field = persistent.remove(step * 7 % persistent.len());
        let command = format!("HEXPIRE h {} FIELDS 1 {}", 999 - step, field.0);
        assert_eq!(ask(&mut bench, &command), "[1]");
        expiring.insert(0, field);
    }
    assert_eq!(bench.trees_of("h"), 3);
    let field = expiring.remove(50);
    ask(&mut bench, &format!("HPERSIST h FIELDS 1 {}", field.0));
    persistent.push(field);
    let fields = [expiring, persistent].concat();
    assert_order(&mut bench, &fields);
    check_on(&mut bench, "COPY h other -> 1\nRENAME other h -> OK");
    assert_order(&mut bench, &fields);
    dump_and_restore(&mut bench);
    assert_order(&mut bench, &fields);
}

#[test]
fn a_scan_finds_all_that_stays_while_the_form_changes() {
    let mut bench = Bench::default();
    let fields = fill(&mut bench, 0..520, 9);
    let (cursor, mut found) = scan(&mut bench, "0");
    assert_ne!(cursor, "0");
    for (name, _) in &fields[30..] {
        ask(&mut bench, &format!("HDEL h {name}"));
    }
    fill(&mut bench, 600..800, 9);
    assert_eq!(layout_of(&bench), Layout::Ordered);
    let (cursor, others) = scan(&mut bench, &cursor);
    found.extend(others);
    assert_eq!(cursor, "0");
    assert!(fields[..30].iter().all(|field| found.contains(field)));
}

#[test]
fn http_lists_an_ordered_hash_up_to_16_kib_of_names_and_values() {
    let show = |bench: &Bench| {
        let page = |name: &Bytes| (name.clone(), bench.record_of(name));
        let pages = bench.keys.keys().map(page).collect();
        elements_in_pages(Collection::Hash, &bench.record_of("h"), NOW_MS, &pages)
    };
    let mut bench = Bench::default();
    // Each field takes 64 bytes with the lengths of its name and value.
    let fields = fill(&mut bench, 100..356, 45).into_iter();
    let fields = fields.map(|(name, value)| (name.into(), value.into()));
    assert_eq!(show(&bench), Ok(Some(Elements::Fields(fields.collect()))));
    fill(&mut bench, 356..357, 1);
    assert_eq!(show(&bench), Ok(Some(Elements::Many(257))));
}

/// Stored data has to stay readable.
#[test]
fn the_stored_form_is_stable() {
    let mut bench = Bench::default();
    fill(&mut bench, 0..129, 1);
    let opened = Opened::new(bench.record_of("h"), PageReader::default()).unwrap();
    assert!(opened.bytes.starts_with(b"\x04\x81\x01\x01"));
    let entry = b"\x09field:128\x01v\x80\x01";
    let has_entry = |page: Bytes| page.windows(entry.len()).any(|part| part == entry);
    assert!(bench.keys.keys().any(|key| has_entry(bench.record_of(key))));
}

#[test]
fn a_damaged_root_causes_no_panic() {
    let mut bench = Bench::default();
    let mut random = SplitMix64::new(5);
    fill(&mut bench, 0..140, 1);
    let record = bench.record_of("h");
    let mut refused = 0;
    for _ in 0..1_000 {
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        let mut damaged = record.to_vec();
        damaged[below(record.len())] = [0, 1, 4, 0x80, 0xff][below(5)];
        damaged.truncate(record.len() - below(2) * below(record.len()));
        let mut db = WorkingSet::new(NOW_MS, BYTES_MAX, 0);
        for (key, stored) in &bench.keys {
            let mut found = Found {
                body: stored.body.clone(),
                expires_at_ms: None,
                version: None,
            };
            if key == "h" {
                found.body = Body::Collection(Collection::Hash, damaged.clone().into());
            }
            db.place(key.clone(), Some(found));
        }
        for command in ["HGETALL h", "HSET h new 1 field:7 x", "HDEL h field:139"] {
            refused += usize::from(db.run(&split(command)).is_err());
        }
        db.settle();
    }
    assert!(refused > 500, "{refused}");
}
