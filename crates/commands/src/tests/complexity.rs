//! Every command on keys of two sizes, against the complexity that Redis documents.
//!
//! `testdata/costs.txt` has the cases. Each begins without cached pages, and runs again until it
//! has all that it needs, as in the front-end and in a Paxos round.

use std::cell::Cell;

use super::*;

const SMALL: usize = 2_000;
const LARGE: usize = 10 * SMALL;

/// The growth of a cost at ten times the size. A logarithmic one gains a level of each tree.
const LOG_GROWTH_MAX: usize = 3;
/// A scan that stops early has read ahead.
const LINEAR_GROWTH_MAX: usize = 20;

/// The runs of a command that descends once: to find its keys, for each level, and for the reply.
const DESCENT_RUNS_MAX: usize = 6;

#[derive(Debug)]
struct Cost {
    records: usize,
    read_bytes: usize,
    written_bytes: usize,
    runs: usize,
}

/// The class and the commands of each case.
fn cases() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("../../testdata/costs.txt").lines();
    let rows = lines.filter(|line| !line.starts_with('#'));
    let rows = rows.filter_map(|line| line.split_once(' '));
    rows.flat_map(|(class, cases)| cases.split('|').map(move |case| (class, case.trim())))
}

fn element(number: usize) -> String {
    format!("element:{number:024}")
}

fn keys_of(size: usize) -> Bench {
    let all = |words: fn(usize, String) -> String| {
        let all: Vec<_> = (0..size).map(|at| words(at, element(at))).collect();
        all.join(" ")
    };
    let (names, fields) = (all(|_, it| it), all(|at, it| format!("{it} {at}")));
    let places = all(|at, it| format!("{}e-1 {}e-1 {it}", at % 100, at / 100));
    let (text, one, two) = ("t".repeat(50 * size), element(7), element(1_500));
    let entries = (0..size).map(|at| format!("XADD stream 1-{at} f {}", element(at)));
    let others = [
        "XGROUP CREATE stream g 0".to_owned(),
        format!(
            "XREADGROUP GROUP g many COUNT {} STREAMS stream >",
            size - 3
        ),
        "XREADGROUP GROUP g few STREAMS stream >".to_owned(),
        format!("MSET n 5 plain {text}"),
        format!("APPEND text {text}"),
        format!("PFADD sketch {fields}"),
        format!("HSET hash {fields}"),
        format!("HSETEX timed EX 999 FIELDS {size} {fields}"),
        format!("RPUSH list {names}"),
        format!("SADD set {names}"),
        format!("SADD few {one} {two} other"),
        format!("ZADD zset {}", all(|at, it| format!("{at} {it}"))),
        format!("ZADD names {}", all(|_, it| format!("0 {it}"))),
        format!("ZADD zfew 1 {one} 2 {two} 3 other"),
        format!("GEOADD geo {places}"),
    ];
    let mut db = WorkingSet::new(NOW_MS, 16 << 20, 0);
    for command in entries.chain(others) {
        db.run(&split(&command)).unwrap();
    }
    let results = db.into_results();
    Bench {
        keys: results.filter_map(|(key, it)| Some((key, it?))).collect(),
        bytes_max: Some(16 << 20),
        ..Bench::default()
    }
}

/// Runs a command, which has to succeed.
fn measure(bench: &mut Bench, words: &[Bytes]) -> (Reply, Cost) {
    let (before, runs) = (bench.keys.clone(), Cell::new(0));
    bench.written_bytes = 0;
    let (reply, used) = bench.vote(|db| {
        runs.set(runs.get() + 1);
        match Property::parse(words)? {
            Some(property) => property.of(db, &words[2]),
            None => db.run(words),
        }
    });
    let bytes_of = |key| match &before.get(key)?.body {
        Body::Value(bytes) | Body::Collection(_, bytes) => Some(bytes.len()),
        Body::Tombstone => None,
    };
    let cost = Cost {
        records: used.len(),
        read_bytes: used.iter().filter_map(bytes_of).sum(),
        written_bytes: bench.written_bytes,
        runs: runs.get(),
    };
    (reply.unwrap_or_else(|why| panic!("{words:?}: {why}")), cost)
}

/// The cost of the last command of a case.
fn cost_of(case: &str, (keys, size): &(Bench, usize)) -> Cost {
    let mut bench = Bench {
        keys: keys.keys.clone(),
        ..*keys
    };
    let case = case.replace("HALF", &(size / 2).to_string());
    let case = case
        .replace("MID", &element(size / 2))
        .replace("@7", &element(7));
    let mut last = None;
    for mut words in case.split("; ").map(split) {
        if let Some((Reply::Bulk(payload), _)) = last
            && let Some(word) = words.iter_mut().find(|word| *word == "PAYLOAD")
        {
            *word = payload;
        }
        last = Some(measure(&mut bench, &words));
    }
    last.unwrap().1
}

#[test]
fn every_command_on_data_has_a_case() {
    let measured = cases().filter_map(|(_, case)| lookup(&split(case.rsplit("; ").next()?)));
    let measured: Vec<_> = measured.map(|row| row.name).collect();
    let on_data = |spec: &&Spec| {
        // A JSON document has no pages, and the tests of search measure its queries.
        let others = [Group::Connection, Group::Server, Group::Json, Group::Search];
        spec.is_runnable() && !others.contains(&spec.group)
    };
    let rows = all()
        .iter()
        .filter(on_data)
        .flat_map(|spec| match spec.subcommands {
            [] => std::slice::from_ref(spec),
            rows => rows,
        });
    let missing: Vec<_> = rows
        .map(|row| row.name)
        .filter(|name| !measured.contains(name))
        .collect();
    assert!(missing.is_empty(), "testdata/costs.txt lacks {missing:?}");
}

#[test]
fn costs_grow_no_faster_than_documented() {
    let sizes = [SMALL, LARGE].map(|size| (keys_of(size), size));
    let page = Sizes::default().page_bytes_max;
    let mut failures = String::new();
    for (class, case) in cases() {
        let (reads, writes, runs_max) = match class {
            "lookup" => (LOG_GROWTH_MAX, LOG_GROWTH_MAX, DESCENT_RUNS_MAX),
            "log" => (LOG_GROWTH_MAX, LOG_GROWTH_MAX, usize::MAX),
            "reads" => (LINEAR_GROWTH_MAX, LOG_GROWTH_MAX, usize::MAX),
            "linear" => (LINEAR_GROWTH_MAX, LINEAR_GROWTH_MAX, usize::MAX),
            _ => panic!("{class} is no class"),
        };
        let [small, large] = sizes.each_ref().map(|keys| cost_of(case, keys));
        let line = format!("{class} {case}: {small:?}, then {large:?}\n");
        print!("{line}");
        if large.records > reads * small.records
            || large.read_bytes > reads * small.read_bytes + page
            || large.written_bytes > writes * small.written_bytes + page
            || large.runs > runs_max.min(2 * small.runs)
        {
            failures += &line;
        }
    }
    assert!(failures.is_empty(), "\n{failures}");
}
