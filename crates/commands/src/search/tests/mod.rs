//! Search on a database in memory: a golden script, limits, and comparisons with a model.

mod large_documents;
mod model;
mod vectors;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mds_types::{Body, Hlc, NodeId, Version};

use super::vector::CodeForm;
use super::{BUILD_STEP, BUILDING, CATALOG_KEY, Catalog, KeyPage, confined};
use crate::tests::{Bench, NOW_MS, show};
use crate::{Found, Reply, Sizes, Source, WorkingSet, is_page};

#[derive(Default, Debug)]
struct Records(RefCell<BTreeMap<Bytes, Found>>);

impl Source for Records {
    fn find(&self, key: &Bytes) -> Option<Option<Found>> {
        Some(self.0.borrow().get(key).cloned())
    }

    fn catalog(&self) -> Option<Arc<Catalog>> {
        Catalog::of(&self.0.borrow().get(CATALOG_KEY)?.body).map(Arc::new)
    }

    /// One key at a time, so that a build takes several steps.
    fn documents_from(&self, key: &[u8]) -> Option<KeyPage> {
        let records = self.0.borrow();
        let keys = records
            .range(Bytes::copy_from_slice(key)..)
            .map(|(key, _)| key.clone());
        let mut keys = keys.filter(|key| !is_page(key));
        Some(KeyPage {
            keys: Vec::from_iter(keys.next()),
            next: keys.next(),
        })
    }
}

/// Runs commands as a sequencer does.
#[derive(Default)]
pub(crate) struct Database {
    records: Rc<Records>,
    sizes: Sizes,
    passed_ms: u64,
    executions: u64,
    code_form: CodeForm,
}

/// Splits a command at spaces, except between backticks.
pub(crate) fn words(command: &str) -> Vec<Bytes> {
    let mut words = Vec::new();
    for (number, part) in command.split('`').enumerate() {
        if number % 2 == 1 {
            words.push(part);
        } else {
            words.extend(part.split_whitespace());
        }
    }
    words
        .into_iter()
        .map(|word| word.to_owned().into())
        .collect()
}

impl Database {
    fn with_small_pages() -> Database {
        Database {
            sizes: Bench::with_small_pages().sizes,
            ..Database::default()
        }
    }

    fn execute<T>(&mut self, run: impl FnOnce(&mut WorkingSet) -> T) -> T {
        self.executions += 1;
        let version = Version {
            hlc: Hlc(self.executions),
            node: NodeId(1),
        };
        let mut db = WorkingSet::new(NOW_MS + self.passed_ms, 1 << 20, 0);
        db.search.code_form = self.code_form;
        db.set_trees(version, self.sizes);
        db.set_source(self.records.clone(), usize::MAX);
        let result = run(&mut db);
        db.settle();
        assert!(db.missing().is_empty() && !db.is_short_of_pages());
        for (key, stored) in db.into_results() {
            let Some(stored) = stored else { continue };
            let mut records = self.records.0.borrow_mut();
            match stored.body {
                Body::Tombstone => records.remove(&key),
                body => records.insert(
                    key,
                    Found {
                        body,
                        expires_at_ms: stored.expires_at_ms,
                        version: Some(version),
                    },
                ),
            };
        }
        result
    }

    fn run(&mut self, words: &[Bytes]) -> Reply {
        self.execute(|db| {
            let reply = db.run(words);
            assert!(reply.is_ok() || !db.is_changed(), "{words:?}");
            reply.unwrap_or_else(Reply::Error)
        })
    }

    /// The reply in RESP 2, without quotes around strings.
    pub(crate) fn ask(&mut self, command: &str) -> String {
        show(&self.run(&words(command)))
            .replace("\\\"", "'")
            .replace('"', "")
    }

    /// Runs lines of the form `command -> reply`. A reply that ends in `...` is a prefix.
    pub(crate) fn play(&mut self, script: &str) {
        let mut wrong = Vec::new();
        for line in script
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            let (command, expected) = line.split_once(" -> ").unwrap();
            self.passed_ms += 1;
            let reply = self.ask(command);
            if !expected
                .strip_suffix("...")
                .map_or(reply == expected, |start| reply.starts_with(start))
            {
                wrong.push(format!("{command} -> {reply}"));
            }
        }
        assert!(wrong.is_empty(), "wrong replies:\n{}", wrong.join("\n"));
    }

    fn verify(&mut self) -> Result<usize, String> {
        let keys = self
            .records
            .0
            .borrow()
            .keys()
            .filter(|key| !is_page(key))
            .cloned()
            .collect();
        self.execute(|db| db.verify_indexes(&keys))
    }

    fn add_documents(&mut self, count: usize) {
        self.execute(|db| {
            for number in 0..count {
                db.run(&words(&format!("HSET d{number} g all,{number} n {number}")))
                    .unwrap();
            }
        });
    }
}

const CREATE: &str = "FT.CREATE i PREFIX 1 d SCHEMA g TAG n NUMERIC t TEXT";

#[test]
fn the_golden_script_holds_with_any_page_size() {
    for mut database in [Database::default(), Database::with_small_pages()] {
        database.play(include_str!("../../../testdata/search.txt"));
        assert!(database.verify().unwrap() > 0);
    }
}

#[test]
fn results_are_a_map_in_resp_3() {
    let mut database = Database::default();
    database.add_documents(1);
    database.ask(CREATE);
    let Reply::Shaped(shape, parts) = database.run(&words("FT.SEARCH i * RETURN 1 n")) else {
        panic!("no results");
    };
    let expected = "{attributes:[] total_results:1 format:STRING \
                    results:[{id:d0 extra_attributes:{n:0} values:[]}] warning:[]}";
    assert_eq!(show(&shape.arrange(parts, true)).replace('"', ""), expected);
}

#[test]
fn the_description_of_an_index_has_the_positions_of_redis() {
    let mut database = Database::default();
    database.ask(CREATE);
    database.ask("HSET d1 n many");
    let Reply::Map(fields) = database.run(&words("FT.INFO i")) else {
        panic!("no map");
    };
    let names = [4, 7, 23, 25, 29, 33].map(|position| show(&fields[position].0));
    let expected = "num_docs num_records hash_indexing_failures indexing gc_stats field statistics";
    assert_eq!(names.join(" "), expected);
    let by_field = show(&fields[33].1);
    assert!(by_field.contains("attribute:g Index Errors:{indexing failures:0"));
    assert!(by_field.contains("attribute:n Index Errors:{indexing failures:1"));
}

#[test]
fn an_index_answers_only_when_it_is_built_and_has_the_writes_from_meanwhile() {
    let mut database = Database::default();
    database.add_documents(20);
    database.ask(CREATE);
    assert_eq!(database.ask("FT.SEARCH i *"), BUILDING);
    assert_eq!(database.ask("FT.DROPINDEX i DD"), BUILDING);
    database.play("DEL d0 d9 -> 2\nHSET d00 g all -> 1");
    database.ask(BUILD_STEP);
    assert_eq!(database.ask("FT.SEARCH i @g:{all} LIMIT 0 0"), "[19]");
    database.play("MDS.DROPINDEX i 15 -> nil\nFT.SEARCH i * LIMIT 0 0 -> [4]");
    database.play("MDS.DROPINDEX i 15 -> OK\nEXISTS d8 -> 0\nFT._LIST -> ~[]");
}

#[test]
fn a_drop_does_not_go_on_with_another_index_of_its_name() {
    let mut database = Database::default();
    database.ask(CREATE);
    database.add_documents(3);
    database.play("MDS.DROPINDEX i 1 -> nil\nMDS.DROPINDEX i 1 CONTINUE -> nil");
    database.play(&format!("FT.DROPINDEX i -> OK\n{CREATE} -> OK"));
    database.play("MDS.DROPINDEX i 1 CONTINUE -> Unknown Index name: ...\nEXISTS d2 -> 1");
}

#[test]
fn a_step_of_a_drop_does_no_work_for_the_expired_fields_of_other_documents() {
    let work_among = |documents: usize| {
        let mut database = Database::default();
        database.ask("FT.CREATE i SCHEMA g TAG");
        for number in 0..documents {
            database.ask(&format!("HSET d{number} g tag other 1"));
            database.ask(&format!("HPEXPIRE d{number} 1 FIELDS 1 g"));
        }
        database.passed_ms += 2;
        database.execute(|db| {
            assert_eq!(db.run(&words("MDS.DROPINDEX i 1")), Ok(Reply::Nil));
            db.take_extra_steps()
        })
    };
    assert_eq!(work_among(50), work_among(5));
}

#[test]
fn large_documents_take_more_steps_to_index() {
    let mut database = Database::default();
    for number in 0..5 {
        let text = format!("\"{}\"", "x".repeat(600_000));
        database.run(&[
            "JSON.SET".into(),
            number.to_string().into(),
            "$".into(),
            text.into(),
        ]);
    }
    database.ask("FT.CREATE i ON JSON SCHEMA $.g TAG");
    assert_eq!(database.ask("FT.SEARCH i *"), BUILDING);
    database.ask(BUILD_STEP);
    assert_eq!(database.ask("FT.SEARCH i * LIMIT 0 0"), "[5]");
}

#[test]
fn an_expired_field_outside_the_schema_costs_a_query_nothing() {
    let mut database = Database::default();
    database.ask(CREATE);
    database.add_documents(2);
    database.play("HSETEX d0 PX 5 FIELDS 1 lock 1 -> 1");
    let [before, after] = [0, 10].map(|passed_ms| {
        database.passed_ms += passed_ms;
        database.execute(|db| {
            db.run(&words("FT.SEARCH i @g:{1}")).unwrap();
            db.take_extra_steps()
        })
    });
    assert_eq!(before, after);
}

#[test]
fn a_document_that_is_lost_behind_the_index_is_noticed() {
    let mut database = Database::default();
    database.add_documents(2);
    database.ask(CREATE);
    database.records.0.borrow_mut().remove(&b"d1"[..]);
    assert_eq!(database.ask("FT.SEARCH i *"), super::DAMAGED);
    assert!(database.verify().is_err());
}

#[test]
fn a_selective_query_costs_the_same_among_ten_times_the_documents() {
    let steps = [150, 1_500].map(|count| {
        let mut database = Database::default();
        database.ask(CREATE);
        database.add_documents(count);
        [
            "`@g:{all} @n:[0 inf] @g:{7} -@n:[9 inf]` DIALECT 2",
            "*",
            "* SORTBY n DESC",
        ]
        .map(|query| {
            database.execute(|db| {
                db.run(&words(&format!("FT.SEARCH i {query}"))).unwrap();
                db.take_extra_steps()
            })
        })
    });
    for (few, many) in steps[0].into_iter().zip(steps[1]) {
        assert!(few > 0 && many < few + few / 10, "{steps:?}");
    }
}

#[test]
fn long_tags_that_differ_only_at_their_end_are_told_apart() {
    let start = "x".repeat(300);
    let mut database = Database::default();
    database.ask(CREATE);
    database.play(&format!(
        "HSET d1 g {start}one -> 1\nHSET d2 g {start}two -> 1"
    ));
    for tag in [&format!("{start}two"), "*two", "*xt*"] {
        assert_eq!(
            database.ask(&format!("FT.SEARCH i @g:{{{tag}}} NOCONTENT")),
            "[1 d2]"
        );
    }
}

#[test]
fn a_user_needs_a_pattern_for_every_prefix() {
    let mut database = Database::default();
    database.ask("FT.CREATE i PREFIX 2 a:x b* SCHEMA g TAG");
    let cases = [
        ("*", true),
        ("a:* b*", true),
        ("[ab]*", true),
        ("a:*", false),
        ("a:x b*", false),
        ("a:xy* b*", false),
        ("a* b\\*", false),
        ("a* b[*", false),
        ("", false),
    ];
    for (patterns, is_allowed) in cases {
        let reply = show(&database.run(&confined(words(patterns), &words("FT.SEARCH i *"))));
        assert_eq!(!reply.starts_with("NOPERM"), is_allowed, "{patterns}");
    }
}

#[test]
fn what_exceeds_a_limit_is_refused() {
    let mut database = Database::default();
    database.ask(CREATE);
    let fields: String = (0..129).map(|number| format!(" f{number} TAG")).collect();
    let cases = [
        (format!("FT.SEARCH i {}a", "(-".repeat(5_000)), "64 levels"),
        (
            format!("FT.SEARCH i {}", "x".repeat(1 << 21)),
            "1048576 bytes",
        ),
        (format!("FT.SEARCH i {}*", "x".repeat(257)), "256 bytes"),
        (
            format!("FT.AGGREGATE i * FILTER {}", "!".repeat(5_000)),
            "64 levels",
        ),
        (format!("FT.CREATE j SCHEMA{fields}"), "128 fields"),
    ];
    for (command, limit) in cases {
        let reply = database.ask(&command);
        assert!(reply.ends_with(limit), "{reply}");
    }
}
