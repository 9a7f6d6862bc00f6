//! Listings of keys over replicas that differ, and cursors that move between nodes.

use mds_types::database::client_key;

use super::sequencer::{key, sequenced, wait};
use super::*;
use crate::api::StatusPoll;
use crate::listing::{CursorName, Goal, KeyListing, hash_bits, key_hash};

/// The keys of a page as clients name them, and its end.
fn page(trio: &mut Trio, node: u64, op: Op) -> (Vec<Bytes>, Option<Bytes>) {
    let tag = trio.submit(node, op, RequestOptions::default());
    let Ok(Outcome::Page { records, next }) = wait(trio, tag) else {
        panic!("no page");
    };
    assert!(records.iter().all(|it| it.value() == Some(&Bytes::new())));
    (records.iter().map(|it| client_key(&it.key)).collect(), next)
}

fn listing(trio: &mut Trio, prefix: &str, after: Option<Bytes>, goal: Goal) -> Op {
    Op::Keys(Box::new(KeyListing {
        pattern: Bytes::new(),
        partition: trio.node(1).core.partition_of(&key("")),
        database: Some(0),
        prefix: key(prefix),
        after,
        goal,
    }))
}

fn first(limit: u32) -> Goal {
    let is_cursor = true;
    Goal::Page { limit, is_cursor }
}

/// The keys of database 0 with a prefix, through these nodes in turn.
pub(super) fn all_keys(trio: &mut Trio, nodes: &[u64], prefix: &str, limit: u32) -> Vec<Bytes> {
    let (mut all, mut after) = (Vec::new(), None);
    for node in nodes.iter().cycle() {
        let op = listing(trio, prefix, after, first(limit));
        let (keys, next) = page(trio, *node, op);
        assert!(keys.len() <= limit as usize);
        all.extend(keys);
        after = next;
        if after.is_none() {
            break;
        }
    }
    all
}

/// Writes keys of database 0, or deletes them.
fn write(trio: &mut Trio, node: u64, names: &[impl AsRef<str>], value: Option<&[u8]>) {
    for key in names.iter().map(|name| key(name.as_ref())) {
        let op = match value {
            Some(value) => Op::Put {
                key,
                value: Bytes::copy_from_slice(value),
                expires_at_ms: None,
            },
            None => Op::Delete { key },
        };
        let tag = trio.submit(node, op, RequestOptions::default());
        wait(trio, tag).unwrap();
    }
}

#[test]
fn a_replica_that_missed_writes_neither_hides_a_key_nor_shows_a_deleted_one() {
    // Plain writes leave the third replica behind, and reads of keys do not repair it.
    let mut trio = Trio::new();
    let value = || mds_types::Body::Value("v".into());
    for (nodes, names, body) in [
        (&[1, 2, 3][..], "j k1 k2 k4 k6 l", value()),
        (&[1, 2], "k1 k4", mds_types::Body::Tombstone),
        (&[1, 2], "k k3 k5 k6", value()),
    ] {
        trio.pass_ms(100);
        for name in names.split(' ') {
            trio.store_as_old_release(nodes, key(name), body.clone(), None);
        }
    }
    trio.kill(1);
    for limit in 1..7 {
        let keys = all_keys(&mut trio, &[3, 2], "k", limit);
        assert_eq!(keys, ["k", "k2", "k3", "k5", "k6"]);
    }
    let behind = trio.node(3).io.store().reader().get(&key("k1")).unwrap();
    assert!(behind.is_some_and(|record| record.value().is_some()));
}

#[test]
fn replicas_send_neither_values_nor_tombstones() {
    let (mut trio, [node, ..]) = sequenced();
    let jobs: Vec<String> = (0..300).map(|number| format!("job:{number}")).collect();
    write(&mut trio, node, &jobs, Some(b"v"));
    write(&mut trio, node, &jobs, None);
    write(&mut trio, node, &["large"], Some(&[0; 100_000]));
    trio.pass_ms(50);
    trio.carried = Some(Default::default());
    assert_eq!(all_keys(&mut trio, &[node], "", 10), ["large", "warm"]);
    let carried = trio.carried.take().unwrap().len();
    assert!((1..1_000).contains(&carried), "{carried} bytes");
}

#[test]
fn the_key_of_a_cursor_is_found_on_any_node_and_after_it_was_deleted() {
    let mut trio = Trio::new();
    write(&mut trio, 1, &["a", "b", "c"], Some(b"v"));
    let op = listing(&mut trio, "", None, first(2));
    assert_eq!(page(&mut trio, 1, op).1, Some(key("b")));
    write(&mut trio, 1, &["b"], None);
    let name = CursorName {
        partition: trio.node(1).core.partition_of(&key("")),
        database: Some(0),
        hash: key_hash(b"b", hash_bits(1)),
    };
    let recalled =
        |trio: &mut Trio, node| page(trio, node, Op::StatusPoll(StatusPoll::Cursor(name))).1;
    assert_eq!(recalled(&mut trio, 1), Some(key("b")));
    assert_eq!(recalled(&mut trio, 2), Some(key("b")));
    trio.node(1).core.cursors = Default::default();
    assert_eq!(recalled(&mut trio, 2), None);
    for (hash, found) in [(name.hash, Some(key("b"))), (name.hash + 1, None)] {
        let search = listing(&mut trio, "", None, Goal::Cursor(hash));
        assert_eq!(page(&mut trio, 2, search), (Vec::new(), found));
    }
}
