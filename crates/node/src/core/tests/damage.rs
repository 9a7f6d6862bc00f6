//! A replica that cannot read one of its records.

use mds_commands::Reply;

use super::sequencer::{ask, command, key, replicas, sequenced, text_of, wait};
use super::votes::{update, voting};
use super::*;

impl Trio {
    /// Brings all that a node has into its engine, where the record of this key is then damaged.
    pub(in super::super) fn damage(&mut self, number: u64, key: &str) {
        let node = self.node(number);
        node.io.store().freeze().unwrap();
        while node.io.store().flusher().work().unwrap() {}
        node.engine.damage(key.as_bytes());
    }
}

#[test]
fn only_commands_that_need_the_damaged_record_fail() {
    let mut trio = voting();
    let keys = ["{t}a", "{t}b", "{t}c"];
    for key in keys {
        trio.put(1, key, "1").unwrap();
    }
    trio.damage(3, "{t}b");
    assert_eq!(
        trio.get(3, "{t}b"),
        Ok(Some("1".into())),
        "the others answer"
    );
    trio.kill(2);
    let tags = keys.map(|key| trio.submit(1, update(&format!("INCR {key}")), Default::default()));
    let replies = tags.map(|tag| trio.wait_for(tag, "INCR").map(votes::reply_of).ok());
    assert_eq!(
        replies,
        [Some(Reply::Integer(2)), None, Some(Reply::Integer(2))]
    );
    assert!(trio.get(3, "{t}b").is_err(), "it is not absent");
}

#[test]
fn a_plain_write_replaces_the_damaged_record_through_either_node() {
    for through in [1, 3] {
        let mut trio = voting();
        trio.put(1, "k", "old").unwrap();
        trio.damage(3, "k");
        trio.kill(2);
        trio.pass_ms(10);
        trio.put(through, "k", "new").unwrap();
        assert_eq!(trio.get(3, "k"), Ok(Some("new".into())));
    }
}

#[test]
fn a_hint_for_the_damaged_record_holds_up_no_other() {
    let mut trio = Trio::new();
    trio.put(1, "damaged", "old").unwrap();
    trio.kill(3);
    trio.put(1, "damaged", "new").unwrap();
    // More than one batch of hints.
    let large = "v".repeat(crate::store_io::HINT_BATCH_BYTES_MAX);
    trio.put(1, "large", &large).unwrap();
    trio.put(1, "last", "v").unwrap();
    trio.damage(3, "damaged");
    trio.revive(3);
    trio.pass_ms(1_000);
    assert_eq!(trio.stored("last")[2].as_deref(), Some("v"));
    assert_eq!(trio.node(1).core.hints_pending(), []);
}

/// Writes the keys `a` to `e` of a database, and damages some on each of its three replicas.
fn fill_and_damage((mut trio, nodes): (Trio, [u64; 3]), damaged: [&str; 3]) -> (Trio, [u64; 3]) {
    for name in ["a", "b", "c", "d", "e", "last"] {
        ask(&mut trio, nodes[0], command(&format!("SET {name} 1")));
    }
    trio.pass_ms(100);
    for (node, names) in nodes.into_iter().zip(damaged) {
        for name in names.split_whitespace() {
            trio.damage(node, str::from_utf8(&key(name)).unwrap());
        }
    }
    (trio, nodes)
}

fn pipeline(trio: &mut Trio, node: u64, op: impl Fn(&str) -> Op) -> [String; 5] {
    let pipelined = || RequestOptions {
        is_pipelined: true,
        ..RequestOptions::default()
    };
    let tags = ["a", "b", "c", "d", "e"].map(|name| trio.submit(node, op(name), pipelined()));
    tags.map(|tag| match wait(trio, tag) {
        Err(RequestError::Unavailable { got: 1, .. }) => "unreadable".to_owned(),
        answer => text_of(answer),
    })
}

#[test]
fn a_record_that_no_majority_can_read_fails_only_its_commands_in_a_pipeline() {
    let (mut trio, [_, second, _]) = fill_and_damage(sequenced(), ["b d", "b", ""]);
    let read = pipeline(&mut trio, second, |name| Op::Get { key: key(name) });
    assert_eq!(read, ["1", "unreadable", "1", "1", "1"]);
    let written = pipeline(&mut trio, second, |name| command(&format!("INCR {name}")));
    assert_eq!(written, ["2", "unreadable", "2", "2", "2"]);
}

#[test]
fn each_key_of_a_fetch_has_its_own_majority() {
    let mut trio = Trio::knowing(FeatureLevel::KNOWN);
    let nodes = replicas(&mut trio);
    // Without all replicas at its first batch, a sequencer has a gap and fetches every key.
    trio.kill(nodes[2]);
    ask(&mut trio, nodes[0], command("INCR first"));
    trio.revive(nodes[2]);
    let (mut trio, _) = fill_and_damage((trio, nodes), ["a", "b", "c"]);
    // A new term has none of the keys in its overlay.
    trio.kill(nodes[0]);
    ask(&mut trio, nodes[1], command("INCR first"));
    trio.revive(nodes[0]);
    let read = pipeline(&mut trio, nodes[1], |name| Op::Get { key: key(name) });
    assert_eq!(read, ["1"; 5]);
}

#[test]
fn a_plain_write_in_a_database_replaces_a_record_that_no_majority_can_read() {
    let (mut trio, [first, ..]) = fill_and_damage(sequenced(), ["b", "b", ""]);
    let put = Op::Put {
        key: key("b"),
        value: "2".into(),
        expires_at_ms: None,
    };
    let tag = trio.submit(first, put, RequestOptions::default());
    wait(&mut trio, tag).unwrap();
    trio.pass_ms(100);
    assert_eq!(ask(&mut trio, first, command("INCR b")), "3");
    // The count needs the damaged block, which this flush replaces.
    trio.damage(first, "no key");
    assert_eq!(ask(&mut trio, first, Op::Size { database: 0 }), "7");
}
