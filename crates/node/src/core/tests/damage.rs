//! A replica that cannot read one of its records.

use mds_commands::Reply;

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
