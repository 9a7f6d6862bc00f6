//! Queries and the filters of `FT.AGGREGATE`, on a small index. None may panic or call it damaged.

#![no_main]

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use mds_commands::search::KeyPage;
use mds_commands::{Found, Source, WorkingSet};

#[derive(Debug)]
struct Empty;

impl Source for Empty {
    fn find(&self, _: &Bytes) -> Option<Option<Found>> {
        Some(None)
    }

    fn documents_from(&self, _: &[u8]) -> Option<KeyPage> {
        Some(KeyPage::default())
    }
}

/// The words of a command, with the input in place of `?`.
fn words(command: &str, input: &[u8]) -> Vec<Bytes> {
    let word =
        |word: &str| Bytes::copy_from_slice(if word == "?" { input } else { word.as_bytes() });
    command.split(' ').map(word).collect()
}

fn database() -> WorkingSet {
    let mut db = WorkingSet::new(0, 1 << 20, 0);
    db.set_source(Rc::new(Empty), usize::MAX);
    let commands = [
        "FT.CREATE i SCHEMA t TEXT INDEXEMPTY u TEXT NOSTEM g TAG INDEXMISSING n NUMERIC \
         v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
        "HSET 1 t green,tea u runs g red,x n 1 v AAAA",
        "HSET 2 t ? n -2.5 v BBBB",
    ];
    for command in commands {
        db.run(&words(command, &b"running with tea ".repeat(16)))
            .unwrap();
    }
    db
}

thread_local!(static DATABASE: RefCell<WorkingSet> = RefCell::new(database()));

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let commands = [
        "FT.SEARCH i ? PARAMS 4 v AAAA p 1 DIALECT 2 WITHSCORES",
        "FT.SEARCH i ? SORTBY n",
        "FT.AGGREGATE i * FILTER ?",
    ];
    for command in commands {
        if let Err(why) = DATABASE.with_borrow_mut(|db| db.run(&words(command, input))) {
            assert!(!why.starts_with("ERR the index"), "{why}");
        }
    }
});
