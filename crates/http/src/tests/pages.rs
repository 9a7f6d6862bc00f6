//! Values that have pages, and JSON documents.

use bytes::Bytes;
use mds_commands::WorkingSet;
use mds_types::limits::VALUE_BYTES_MAX;

use super::*;

/// Stores what these commands write. Returns the key of the last page.
fn store(served: &Served, commands: &[&str]) -> Bytes {
    let mut db = WorkingSet::new(0, VALUE_BYTES_MAX, 0);
    let sizes = mds_commands::Sizes {
        whole_bytes_max: 100,
        ..Default::default()
    };
    db.set_trees(Default::default(), sizes);
    for command in commands {
        let words = command.split(' ').map(|it| Bytes::from(it.to_owned()));
        db.run(&words.collect::<Vec<_>>()).unwrap();
    }
    let mut last = Bytes::new();
    for (key, stored) in db.into_results() {
        served.database.store(&key, stored.unwrap().body);
        last = key;
    }
    last
}

#[test]
fn a_paged_string_is_shown_as_a_string() {
    let (served, value) = (Served::new(), "0123456789".repeat(5_000));
    let page = store(&served, &[&format!("APPEND k {value}")]);
    let read = served.get("/v1/kv/k");
    assert_eq!((read.status, &read.body[..]), (200, value.as_bytes()));
    assert_eq!(read.header("content-type"), "application/octet-stream");
    assert_eq!(served.get("/get?key=k").json()["Value"], value);
    let listed = &served
        .get("/v1/list?prefix=k&type=string&values=true")
        .json()["records"][0];
    assert_eq!(listed["value"], value);
    assert_eq!(listed["value_bytes"], 50_000);

    served.database.store(&page, mds_types::Body::Tombstone);
    assert_eq!(served.get("/v1/kv/k").status, 503);
}

#[test]
fn a_string_above_the_value_limit_is_sent_in_pieces() {
    let (served, tail) = (Served::new(), "x".repeat(10_000));
    store(&served, &[&format!("SETRANGE k 17820000 {tail}")]);
    let url = format!("http://{}/v1/kv/k", served.addr);
    let mut answer = served.agent.get(url).call().unwrap();
    assert_eq!(answer.headers()["content-length"], "17830000");
    let body = answer.body_mut().with_config().read_to_vec().unwrap();
    assert!(body == [&vec![0; 17_820_000][..], tail.as_bytes()].concat());
}

#[test]
fn a_short_list_with_pages_is_shown_with_its_elements() {
    let served = Served::new();
    let push = |key: &str, count| format!("RPUSH {key}{}", " element".repeat(count));
    store(&served, &[&push("short", 500), &push("long", 5_000)]);
    assert_eq!(
        served.get("/v1/kv/short").json(),
        json!(vec!["element"; 500])
    );
    assert_eq!(served.get("/v1/kv/long").json(), json!({"length": 5_000}));
}

#[test]
fn a_json_document_keeps_its_digits_and_the_order_of_its_members() {
    let served = Served::new();
    let text = r#"{"z":9007199254740993,"a":[1.0,null]}"#;
    store(
        &served,
        &[&format!("JSON.SET k $ {text}"), "APPEND other 1"],
    );
    let read = served.get("/v1/kv/k");
    assert_eq!(read.text(), text);
    assert_eq!(read.header("content-type"), "application/json");
    assert_eq!(read.header("x-mds-type"), "ReJSON-RL");
    assert_eq!(served.get("/get?key=k").json()["Value"], text);
    for name in ["json", "ReJSON-RL"] {
        let page = served
            .get(&format!("/v1/list?type={name}&values=true"))
            .json();
        let records = page["records"].as_array().unwrap();
        assert_eq!(records.len(), 1);
        assert_eq!(records[0]["type"], "ReJSON-RL");
        assert_eq!(records[0]["value"], crate::key::encode(text.as_bytes()));
        assert_eq!(records[0]["value_bytes"], text.len());
    }
}

#[test]
fn the_record_of_an_index_is_no_key() {
    let served = Served::new();
    let index = mds_types::Body::Collection(mds_types::Collection::Index, "\0".into());
    served.database.store(&Bytes::from("k"), index);
    assert_eq!(served.get("/v1/kv/k").status, 404);
}
