//! `SCAN` over whole key spaces: no key that stays is missed, whatever is forgotten or deleted.

use std::collections::BTreeSet;

use mds_types::sweep;
use proptest::prelude::*;

use mds_node::front::Frontend;

use super::{CONN, Client};

/// Calls `SCAN` until the cursor is zero; `between` is called after each step.
fn scan_all(
    client: &mut Client,
    options: &str,
    mut between: impl FnMut(&mut Client),
) -> Vec<String> {
    let mut found = Vec::new();
    let mut cursor = "0".to_owned();
    for _ in 0..10_000 {
        let reply = client.text(&format!("scan {cursor} {options}"));
        let mut lines = reply.split("\r\n");
        assert_eq!(lines.next(), Some("*2"));
        lines.next();
        cursor = lines.next().unwrap().to_owned();
        lines.next();
        let keys: Vec<&str> = lines.collect();
        found.extend(
            keys.chunks(2)
                .filter_map(|pair| Some((*pair.get(1)?).to_owned())),
        );
        if cursor == "0" {
            return found;
        }
        between(client);
    }
    panic!("the scan does not end");
}

fn filled(count: usize) -> Client {
    let mut client = Client::new();
    for index in 0..count {
        client.text(&format!("set key{index} v"));
    }
    client
}

#[test]
fn an_undisturbed_scan_returns_each_key_once() {
    let mut client = filled(300);
    let found = scan_all(&mut client, "count 7", |_| {});
    assert_eq!(found.len(), 300);
    assert_eq!(found.iter().collect::<BTreeSet<_>>().len(), 300);
}

#[test]
fn deleted_keys_add_hardly_any_calls() {
    let mut client = Client::new();
    client.front.close(CONN);
    client.front.open_single(CONN, "192.0.2.1:5556".to_owned());
    for index in 0..2_000 {
        client.text(&format!("set gone{index} v"));
        client.text(&format!("del gone{index}"));
    }
    for index in 0..25 {
        client.text(&format!("set key{index} v"));
    }
    let mut calls = 1;
    let found = scan_all(&mut client, "count 10", |_| calls += 1);
    assert!(found.len() == 25 && calls <= 3, "{calls} calls");
}

#[test]
fn a_scan_of_one_key_at_a_time_gets_past_tombstones() {
    let mut client = filled(300);
    for index in (0..300).filter(|index| index % 3 > 0) {
        client.text(&format!("del key{index}"));
    }
    let found = scan_all(&mut client, "count 1", |_| {});
    assert_eq!(found.len(), 100);
}

#[test]
fn match_and_type_filter() {
    let mut client = filled(30);
    assert_eq!(scan_all(&mut client, "match key1*", |_| {}).len(), 11);
    assert_eq!(scan_all(&mut client, "type STRING", |_| {}).len(), 30);
    assert_eq!(scan_all(&mut client, "type list", |_| {}).len(), 0);
}

#[test]
fn a_scan_goes_on_in_the_same_place_after_the_key_of_its_cursor_was_deleted() {
    let mut client = Client::new();
    client.front.close(CONN);
    client.front.open_single(CONN, "192.0.2.1:5556".to_owned());
    for index in 0..300 {
        client.text(&format!("set key{index:03} v"));
    }
    let mut last_keys = (9..).step_by(10);
    let found = scan_all(&mut client, "count 10", |client| {
        client.text(&format!("del key{:03}", last_keys.next().unwrap()));
    });
    assert_eq!(found.len(), 300);
    let mut calls = 1;
    let found = scan_all(&mut client, "match key29* count 10", |_| calls += 1);
    assert_eq!((found.len(), calls), (10, 1));
}

#[test]
fn keys_and_dbsize_and_random_key_agree() {
    let mut client = filled(300);
    assert_eq!(client.text("dbsize"), ":300\r\n");
    assert!(client.text("keys *").starts_with("*300\r\n"));
    assert!(client.text("randomkey").contains("key"));
    assert_eq!(client.text("flushall"), "+OK\r\n");
    assert_eq!(client.text("dbsize"), ":0\r\n");
    assert_eq!(client.text("randomkey"), "$-1\r\n");
    assert_eq!(scan_all(&mut client, "", |_| {}).len(), 0);
}

/// The databases' keys lie among others, in partitions that several of them may share.
#[test]
fn a_database_is_walked_among_the_keys_of_others() {
    let mut client = filled(300);
    client.front.close(CONN);
    client.front.open_single(CONN, "192.0.2.1:5556".to_owned());
    for database in 0..16 {
        client.text(&format!("select {database}"));
        for index in 0..40 + database {
            client.text(&format!("set key{index} v"));
        }
    }
    for database in 0..16 {
        client.text(&format!("select {database}"));
        let count = 40 + database;
        assert_eq!(client.text("dbsize"), format!(":{count}\r\n"));
        let found = scan_all(&mut client, "count 7", |_| {});
        assert_eq!(found.len(), count, "in database {database}");
        assert_eq!(found.iter().collect::<BTreeSet<_>>().len(), count);
    }
    client.text("flushall");
    assert_eq!(client.text("dbsize"), ":0\r\n");
    client.front.close(CONN);
    client.front.open(CONN, "192.0.2.1:5557".to_owned());
    assert_eq!(scan_all(&mut client, "", |_| {}).len(), 300);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sweep::short_or_full(8, 40)))]

    #[test]
    fn keys_that_stay_are_found_however_others_come_and_go(
        deleted in prop::collection::btree_set(0usize..120, 0..100),
        count in 1usize..20,
    ) {
        let mut client = filled(120);
        let mut doomed = deleted.iter();
        let found: BTreeSet<String> = scan_all(&mut client, &format!("count {count}"), |client| {
            for index in doomed.by_ref().take(3) {
                client.text(&format!("del key{index}"));
            }
        })
        .into_iter()
        .collect();
        for index in (0..120).filter(|index| !deleted.contains(index)) {
            prop_assert!(found.contains(&format!("key{index}")), "key{} is missing", index);
        }
    }
}
