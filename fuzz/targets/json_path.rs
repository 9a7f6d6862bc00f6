//! JSON paths: parsing, selecting and changing. A document must stay valid.

#![no_main]

use bytes::Bytes;
use mds_commands::{Reply, WorkingSet, normalised_json};

const DOCUMENT: &str = r#"{"z":1,"a":[1,2.5,{"a":[3,[null]]}],"s":"x","t":true,"o":{"a":{}}}"#;

libfuzzer_sys::fuzz_target!(|path: &[u8]| {
    let mut db = WorkingSet::new(0, 1 << 20, 0);
    let mut run = |name: &'static str, path: &[u8], rest: &[&'static str]| {
        let mut words = vec![name.into(), "k".into(), Bytes::copy_from_slice(path)];
        words.extend(rest.iter().copied().map(Bytes::from));
        db.run(&words)
    };
    run("JSON.SET", b"$", &[DOCUMENT]).unwrap();
    let _ = run("JSON.GET", path, &[]);
    let _ = run("JSON.ARRINSERT", path, &["0", "[1]"]);
    let _ = run("JSON.MERGE", path, &[r#"{"a":null,"b":1}"#]);
    let _ = run("JSON.DEL", path, &[]);
    if let Reply::Bulk(text) = run("JSON.GET", b".", &[]).unwrap() {
        assert_eq!(normalised_json(&text).unwrap(), text);
    }
});
