//! The work and the memory of commands on large JSON documents.

use std::sync::Arc;

use super::{Database, words};
use crate::{PageCache, Reply};

const CREATE: &str = "FT.CREATE i ON JSON SCHEMA $.first AS first TAG $.last AS last NUMERIC";

fn set_order(lines: usize) -> String {
    let lines = vec![r#"{"id":1,"p":[1,2]}"#; lines].join(",");
    format!(r#"JSON.SET k $ {{"first":"a","lines":[{lines}],"last":7}}"#)
}

/// The work of a command and of its changes to indexes, in pages.
fn pages_of(database: &mut Database, command: &str) -> usize {
    database.execute(|db| {
        db.run(&words(command)).unwrap();
        db.update_indexes();
        db.pages_lent()
    })
}

#[test]
fn an_expiry_and_an_early_member_cost_the_same_in_ten_times_the_document() {
    let [small, large] = [2_000, 20_000].map(|lines| {
        let mut database = Database::default();
        database.ask(CREATE);
        database.ask(&set_order(lines));
        [
            "EXPIRE k 5",
            "EXPIRE k 9",
            "PERSIST k",
            "JSON.GET k $.first",
        ]
        .map(|command| {
            let pages = pages_of(&mut database, command);
            assert_eq!(database.verify(), Ok(1));
            pages
        })
    });
    assert_eq!(small, large);
}

#[test]
fn an_expiry_hides_no_other_change_and_is_rolled_back() {
    let mut database = Database::default();
    database.ask(CREATE);
    database.ask(&set_order(1));
    for (commands, is_kept) in [
        (["JSON.SET k $.last 1", "EXPIRE k 5"], true),
        (["EXPIRE k 6", "JSON.SET k $.last 2"], true),
        (["PERSIST k", "EXPIRE k 7"], false),
        (
            ["EXPIRE k 8", "FT.CREATE j ON JSON SCHEMA $.first TAG"],
            true,
        ),
    ] {
        database.execute(|db| {
            db.begin_step();
            for command in commands {
                db.run(&words(command)).unwrap();
            }
            db.end_step(is_kept);
        });
        database.verify().unwrap();
    }
}

#[test]
fn a_document_is_stored_read_indexed_and_restored_in_thrice_its_size() {
    let set = set_order(5_000);
    let free_bytes = 3 * set.len();
    let mut database = Database::default();
    database.execute(|db| {
        db.limit_memory(&PageCache::new(0).with_free_memory(Arc::new(move || free_bytes)));
        for command in [
            set.as_str(),
            CREATE,
            "JSON.GET k $..last",
            "JSON.ARRLEN k $.lines",
            "JSON.NUMINCRBY k $.last 1",
        ] {
            db.run(&words(command)).unwrap();
        }
        let Ok(Reply::Bulk(dump)) = db.run(&words("DUMP k")) else {
            panic!("no dump");
        };
        db.run(&["RESTORE".into(), "copy".into(), "0".into(), dump])
            .unwrap();
        db.update_indexes();
        assert!(!db.is_out_of_memory());
    });
    assert_eq!(database.ask("FT.SEARCH i `@last:[8 8]` LIMIT 0 0"), "[2]");
}

#[test]
fn the_documents_of_the_results_may_exceed_the_work_of_a_query() {
    let mut database = Database::default();
    database.ask("FT.CREATE i ON JSON SCHEMA $.id AS id TAG");
    let state = "x".repeat(1_000_000);
    database.ask(&format!(r#"JSON.SET k $ {{"id":"a","state":"{state}"}}"#));
    database.execute(|db| {
        // The copies share their memory.
        let value = db.value(&"k".into()).cloned();
        for number in 1..3_500 {
            db.replace(&format!("k{number}").into(), value.clone());
        }
    });
    for options in ["RETURN 1 id LIMIT 0 3500", "LIMIT 0 2000"] {
        let reply = database.run(&words(&format!("FT.SEARCH i * {options}")));
        assert!(matches!(reply, Reply::Shaped(..)), "{options}");
    }
    let reply = database.run(&words("FT.SEARCH i * LIMIT 0 3500"));
    assert!(matches!(reply, Reply::Error(why) if why.contains("3584 MiB")));
}

/// Stores a document with so many tags and numbers while little memory is free, and a small one.
fn with_many_values(count: usize, free_bytes: usize) -> Database {
    let mut database = Database::default();
    database.ask("FT.CREATE i ON JSON SCHEMA $.g[*] AS g TAG $.n AS n NUMERIC");
    let numbers = Vec::from_iter(0..count);
    let tags = Vec::from_iter(numbers.iter().map(|number| format!("T{number}")));
    database.execute(|db| {
        db.limit_memory(&PageCache::new(0).with_free_memory(Arc::new(move || free_bytes)));
        let set = format!(r#"JSON.SET k $ `{{"g":{tags:?},"n":{numbers:?}}}`"#);
        db.run(&words(&set)).unwrap();
    });
    database.ask(r#"JSON.SET small $ {"g":["t5"],"n":5}"#);
    database
}

fn postings_of(database: &mut Database) -> usize {
    database.execute(|db| {
        let listed = db.listed(b"i").unwrap().unwrap();
        db.index(&listed).unwrap().terms.len()
    })
}

#[test]
fn values_whose_postings_would_not_fit_into_memory_are_found_in_the_document() {
    let mut databases = [
        with_many_values(1_500, 2_000_000),
        with_many_values(15_000, 2_000_000),
        with_many_values(1_500, 1 << 30),
    ];
    assert_eq!(databases.each_mut().map(postings_of), [8, 8, 3_004]);
    for database in &mut databases {
        for (query, expected) in [
            ("@g:{t5}", "[2 k small]"),
            ("@g:{t0}", "[1 k]"),
            ("@g:{x}", "[0]"),
            ("`@g:{t149*} @g:{*499} @n:[1499 1499]`", "[1 k]"),
            ("`-@n:[6 7]`", "[1 small]"),
            ("`@n:[0.1 0.9]`", "[0]"),
            ("* SORTBY n LIMIT 0 1", "[2 k]"),
        ] {
            assert_eq!(
                database.ask(&format!("FT.SEARCH i {query} NOCONTENT")),
                expected,
                "{query}"
            );
        }
        database.ask("DEL k");
        assert_eq!(database.verify(), Ok(1));
    }
}

#[test]
fn vectors_whose_codes_would_not_fit_into_memory_are_read_from_the_document() {
    let code_bytes = [5_000, 50_000].map(|count| {
        let mut database = Database::default();
        database.ask(
            "FT.CREATE i ON JSON SCHEMA $.v[*] AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 \
             DISTANCE_METRIC L2",
        );
        let vectors = Vec::from_iter((0..count).map(|number| [2 * number]));
        database.execute(|db| {
            db.limit_memory(&PageCache::new(0).with_free_memory(Arc::new(|| 2_000_000)));
            let set = format!(r#"JSON.SET k $ `{{"v":{vectors:?}}}`"#);
            db.run(&words(&set)).unwrap();
        });
        database.ask(r#"JSON.SET small $ {"v":[[7]]}"#);
        for (component, expected) in [(7.0_f32, "small"), (8.0, "k")] {
            let mut query = words("FT.SEARCH i `*=>[KNN 1 @v $q]` NOCONTENT DIALECT 2 PARAMS 2 q");
            query.push(component.to_le_bytes().to_vec().into());
            let reply = format!("{:?}", database.run(&query));
            assert!(reply.contains(&format!("b\"{expected}\"")), "{reply}");
        }
        database.execute(|db| {
            let listed = db.listed(b"i").unwrap().unwrap();
            let vectors = &db.index(&listed).unwrap().vectors;
            let codes = vectors.range(0..vectors.len());
            codes.map(|(_, pair)| pair.value.len()).sum::<usize>()
        })
    });
    assert_eq!(code_bytes, [26, 26]);
}
