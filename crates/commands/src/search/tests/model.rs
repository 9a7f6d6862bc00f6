//! Random writes, rollbacks and queries, against a model that reads every document.

use mds_types::random::SplitMix64;

use super::{Database, words};
use crate::search::index::Index;
use crate::search::index::pair::read_pair;
use crate::tests::show;
use crate::{Reply, WorkingSet};

const KEYS: u64 = 24;

/// Each word with its stem.
const WORDS: [(&str, &str); 5] = [
    ("run", "run"),
    ("running", "run"),
    ("dying", "die"),
    ("dies", "die"),
    ("tea", "tea"),
];

/// Whether a hash with these values of `g`, `n` and `t` matches.
type Model = Box<dyn Fn(&[String; 3]) -> bool>;

fn word(random: &mut SplitMix64) -> (&'static str, &'static str) {
    WORDS[random.below(5) as usize]
}

fn write(random: &mut SplitMix64) -> String {
    let [key, other] = [(); 2].map(|()| format!("d{}", random.below(KEYS)));
    let small = random.below(4);
    let padding = ".".repeat(100 * small as usize);
    match random.below(16) {
        0 => format!("DEL {key}"),
        1 => format!("SET {key} string PX 3"),
        2 => format!("RENAME {key} {other}"),
        3 => format!("COPY {key} {other} REPLACE"),
        4 => format!("PEXPIRE {key} {}", small * 3),
        5 => format!("HPEXPIRE {key} {small} FIELDS 2 g n"),
        6 => format!("HDEL {key} t"),
        7 => format!("PERSIST {key}"),
        8 | 9 => format!("HINCRBY {key} n -1"),
        _ => format!(
            "HSET {key} g {small} n {} t {},{}{padding}",
            random.below(5),
            word(random).0,
            word(random).0
        ),
    }
}

fn query(random: &mut SplitMix64, depth: u32, is_stemmed: bool) -> (String, Model) {
    let small = random.below(4) as i64;
    let (word, stem) = word(random);
    match random.below(if depth == 0 { 4 } else { 9 }) {
        0 => (
            format!("@g:{{{small}}}"),
            Box::new(move |[g, ..]| *g == small.to_string()),
        ),
        1 => (
            format!("@n:[-1 ({small}]"),
            Box::new(move |[_, n, _]| n.parse().is_ok_and(|n| (-1..small).contains(&n))),
        ),
        2 => (
            format!("\"{word} tea\""),
            Box::new(move |[.., t]| t.starts_with(&format!("{word},tea"))),
        ),
        3 => {
            let is_wanted =
                move |other| other == word || is_stemmed && WORDS.contains(&(other, stem));
            let wanted = Vec::from_iter(
                WORDS
                    .map(|(word, _)| word)
                    .into_iter()
                    .filter(|other| is_wanted(other)),
            );
            (
                word.to_owned(),
                Box::new(move |[.., t]| t.split([',', '.']).any(|word| wanted.contains(&word))),
            )
        }
        4 => {
            let (text, model) = query(random, depth - 1, false);
            (format!("-({text})"), Box::new(move |hash| !model(hash)))
        }
        form => {
            let (left, has_left) = query(random, depth - 1, is_stemmed);
            let (right, has_right) = query(random, depth - 1, is_stemmed);
            if form < 7 {
                (
                    format!("({left} {right})"),
                    Box::new(move |hash| has_left(hash) && has_right(hash)),
                )
            } else {
                (
                    format!("({left}|{right})"),
                    Box::new(move |hash| has_left(hash) || has_right(hash)),
                )
            }
        }
    }
}

/// Returns the number of matches.
fn check_query(db: &mut WorkingSet, random: &mut SplitMix64) -> usize {
    let (text, model) = query(random, 2, true);
    let mut ask = |command: String| {
        show(&db.run(&words(&command)).unwrap_or_else(Reply::Error)).replace('"', "")
    };
    let mut expected = Vec::new();
    for key in (0..KEYS).map(|number| format!("d{number}")) {
        let fields = ["g", "n", "t"].map(|field| ask(format!("HGET {key} {field}")));
        if ask(format!("TYPE {key}")) == "hash" && model(&fields) {
            expected.push((fields[1].parse().unwrap_or(i64::MAX), key));
        }
    }
    expected.sort();
    let count = [2, KEYS as usize][random.below(2) as usize];
    let reply = ask(format!(
        "FT.SEARCH i `{text}` NOCONTENT SORTBY n LIMIT 0 {count} DIALECT 2"
    ));
    let mut found = reply.trim_matches(['[', ']']).split(' ');
    assert_eq!(
        found.next().unwrap(),
        expected.len().to_string(),
        "{text}: {reply}"
    );
    let values = found.map(|key| expected.iter().find(|(_, other)| other == key).unwrap().0);
    assert!(
        values.eq(expected.iter().take(count).map(|(value, _)| *value)),
        "{text}: {reply}"
    );
    expected.len()
}

fn check_scan(index: &Index, random: &mut SplitMix64) {
    let start = random.below(1 + index.terms.len() as u64) as usize;
    let places = start..start + random.below(60) as usize;
    let mut scanned = Vec::new();
    let visit = &mut |mut entry: &[u8]| {
        let (key, value) = read_pair(&mut entry).unwrap();
        scanned.push([key, value].concat());
        Ok(())
    };
    index.terms.scan(places.clone(), visit).unwrap();
    let decoded = index.terms.clone();
    let entries = decoded
        .range(places)
        .map(|(_, pair)| [&pair.key[..], &pair.value].concat());
    assert_eq!(scanned, Vec::from_iter(entries));
}

#[test]
fn queries_agree_with_the_documents_through_writes_expiry_and_rollbacks() {
    let random = &mut SplitMix64::new(1);
    let mut database = Database::with_small_pages();
    database.sizes.late_bytes_max = 400;
    database.sizes.buffered_tree_bytes_max = 2_000;
    database.ask(super::CREATE);
    let mut matches = 0;
    for round in 0..400 {
        // The clock also goes back.
        database.passed_ms = round + random.below(4);
        database.execute(|db| {
            let catalog = db.catalog();
            check_scan(db.index(&catalog.listed[0]).unwrap(), random);
            for _ in 0..3 {
                db.begin_step();
                let _ = db.run(&words(&write(random)));
                if random.below(3) == 0 {
                    matches += check_query(db, random);
                }
                db.end_step(random.below(4) > 0);
            }
        });
        if round % 8 == 0 {
            database.verify().unwrap();
        }
    }
    assert!(matches > 1_000, "{matches}");
}
