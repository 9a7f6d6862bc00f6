//! Clusters that released versions have left, killed in the middle of their work, are started by
//! this version. `crates/storage/tests/released_data.rs` says how they are made.

use std::collections::BTreeSet;

use mds_testkit::client::Client;
use mds_testkit::released::types::{
    self, BOUND, Key, LIBRARY, LONG, RELEASES, ROUNDS, Release, USERS, element,
};
use mds_testkit::released::{PACK, folder, unpack};
use mds_types::FeatureLevel;
use serde_json::{Value, json};

use crate::cluster::lab::Lab;

pub(crate) fn connect(lab: &Lab, node: usize, database: Option<u8>) -> Client {
    let mut client = lab.connect(node);
    if let Some(database) = database {
        client = Client::connect(lab.resp_port(node) - 1_000).unwrap();
        assert_eq!(call(&mut client, &format!("SELECT {database}")), "+OK");
    }
    client
}

pub(crate) fn call(client: &mut Client, command: &str) -> String {
    client
        .call(&command.split(' ').collect::<Vec<_>>())
        .unwrap()
}

/// Checks that each database has these keys and no others. `connect` gives a client of a database.
pub(crate) fn check_keys(keys: &[Key], connect: impl Fn(Option<u8>) -> Client) {
    for database in (0..16).map(Some).chain([None]) {
        let mut client = connect(database);
        let mut expected = BTreeSet::new();
        for key in keys.iter().filter(|key| key.database == database) {
            key.check(|words| client.call(words).unwrap());
            expected.extend(key.exists().then_some(key.name.as_str()));
        }
        let listed = call(&mut client, "KEYS *");
        let listed: BTreeSet<&str> = listed.split_whitespace().collect();
        assert_eq!(listed, expected, "{database:?}");
    }
}

fn check_functions_users_and_bounds(lab: &Lab, node: usize) {
    let mut client = connect(lab, node, Some(0));
    assert!(call(&mut client, "FUNCTION LIST WITHCODE").ends_with(LIBRARY));
    assert_eq!(call(&mut client, "FCALL twice 1 counter"), ":42");

    let mut users: Vec<&str> = USERS
        .iter()
        .filter_map(|user| user.split(' ').next())
        .collect();
    users.push("default");
    users.sort_unstable();
    assert_eq!(call(&mut client, "ACL USERS"), users.join(" "));
    assert!(call(&mut client, "ACL GETUSER shop").contains("&news"));
    for (command, reply) in [
        ("AUTH retired first", "-WRONGPASS"),
        ("AUTH shop third", "-WRONGPASS"),
        ("AUTH shop first", "+OK"),
        ("AUTH shop second", "+OK"),
        ("GET counter", "21"),
        ("GET text", "-NOPERM"),
        ("INCR counter", "-NOPERM"),
    ] {
        let said = call(&mut client, command);
        assert!(said.starts_with(reply), "{command}: {said}");
    }

    let all: Value = serde_json::from_str(&lab.http(node, "GET", "/v1/databases", b"").1).unwrap();
    let all = all["databases"].as_array().unwrap().iter();
    let bounded = all.filter(|one| !one["bytes_max"].is_null());
    let bounded: Vec<Value> = bounded
        .map(|one| json!([one["database"], one["bytes_max"]]))
        .collect();
    assert_eq!(bounded, [json!(BOUND)]);
}

/// Neither old pages nor old promises are in the way of new writes.
fn write_on(lab: &Lab) {
    let mut client = connect(lab, 2, None);
    for name in (0..ROUNDS).flat_map(types::cut_short) {
        assert_eq!(call(&mut client, &format!("INCR {name}")), ":6", "{name}");
    }
    let mut client = connect(lab, 3, Some(0));
    let (middle, last) = (element(LONG / 2), element(LONG));
    for (command, reply) in [
        (format!("LREM long-list 1 {middle}"), ":1".to_owned()),
        (format!("SREM long-set {middle}"), ":1".to_owned()),
        (format!("ZREM long-zset {middle}"), ":1".to_owned()),
        (format!("HDEL long-hash f{}", LONG / 2), ":1".to_owned()),
        (
            format!("XACK long-stream workers {}-0", LONG / 2),
            ":1".to_owned(),
        ),
        (
            "XREADGROUP GROUP workers bob STREAMS long-stream >".to_owned(),
            format!("long-stream {}-0 f {last}", LONG + 1),
        ),
    ] {
        assert_eq!(call(&mut client, &command), reply, "{command}");
    }
}

#[test]
fn all_that_cbd6f49_has_stored_is_served_and_can_be_changed() {
    serve_and_change(&RELEASES[0]);
}

#[test]
fn all_that_08e0fad4_has_stored_is_served_and_can_be_changed() {
    serve_and_change(&RELEASES[1]);
}

#[test]
fn all_that_4b0fa3ad_has_stored_is_served_and_can_be_changed() {
    serve_and_change(&RELEASES[2]);
}

#[test]
fn all_that_2d7f7b14_has_stored_is_served_and_can_be_changed() {
    serve_and_change(&RELEASES[3]);
}

#[test]
fn all_that_5648f6bd_has_stored_is_served_and_can_be_changed() {
    serve_and_change(&RELEASES[4]);
}

fn serve_and_change(release: &Release) {
    let packed = std::fs::read(folder().join(release.folder).join(PACK)).unwrap();
    let temp = tempfile::tempdir().unwrap();
    unpack(&packed, &temp.path().join("lab"));
    let lab = Lab::resume_at(temp, release.offset, &["--epoch-interval-ms", "1000"]);
    let keys = types::keys(release);
    for node in 1..=3 {
        check_keys(&keys, |database| connect(&lab, node, database));
        check_functions_users_and_bounds(&lab, node);
    }
    lab.wait_until("the features of this version are in force", || {
        lab.metric(1, "feature_level") == f64::from(FeatureLevel::KNOWN.0)
    });
    check_keys(&keys, |database| connect(&lab, 1, database));
    write_on(&lab);
    lab.wait_equal();
    lab.stop();
}
