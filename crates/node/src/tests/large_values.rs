//! More large values at once than a link holds, and values that are longer than a record.

use mds_commands::Reply;
use mds_exec::Program;

use super::sequencer::{ask, command, key, sequenced, text_of, wait};
use super::*;
use crate::memory::Budget;

const VALUE_BYTES: usize = 1024 * 1024;

/// A cluster whose links hold four such values.
fn with_short_links() -> Trio {
    let budget = Budget {
        link: 2 * VALUE_BYTES,
        large_writes: VALUE_BYTES,
        ..Budget::default()
    };
    let mut trio = Trio::new();
    for node in 1..=3 {
        trio.kill(node);
        let core = &mut trio.node(node).core;
        (core.links, core.large_writes) = (Links::new(&budget), LargeWrites::new(&budget));
    }
    (1..=3).for_each(|node| trio.revive(node));
    trio.pass_ms(100);
    trio
}

#[test]
fn many_large_values_are_written_and_read_at_once_while_a_small_read_passes() {
    let (mut trio, value) = (with_short_links(), "v".repeat(VALUE_BYTES));
    let keys: Vec<String> = (0..12).map(|number| format!("k{number}")).collect();
    let submit = |trio: &mut Trio, op| trio.submit(1, op, RequestOptions::default());
    // A replica sends only the values that the coordinator lacks.
    trio.kill(1);
    let puts = keys
        .iter()
        .map(|key| trio.submit(2, put(key, &value), RequestOptions::default()));
    for tag in puts.collect::<Vec<u64>>() {
        trio.wait_for(tag, "SET").unwrap();
    }
    trio.revive(1);
    trio.kill(3);
    let gets: Vec<u64> = keys.iter().map(|key| submit(&mut trio, get(key))).collect();
    let small = submit(&mut trio, get("absent"));
    while !trio.answers.contains_key(&small) {
        assert!(trio.step());
    }
    assert!(trio.answers.len() < gets.len() / 2);
    for tag in gets {
        assert!(value_of(trio.wait_for(tag, "GET").unwrap()).as_ref() == Some(&value));
    }
}

#[test]
fn the_name_the_expiry_and_a_range_of_a_large_string_change_without_its_content() {
    let (mut trio, [first, second, _]) = sequenced();
    let value = "0123456789".repeat(200_000);
    let set = Op::Put {
        key: key("k"),
        value: value.clone().into(),
        expires_at_ms: None,
    };
    ask(&mut trio, second, set);
    let logged = |trio: &mut Trio| {
        trio.pass_ms(100);
        trio.node(first).io.store().reader().stats().log_bytes
    };
    let before = logged(&mut trio);
    assert_eq!(ask(&mut trio, second, command("EXPIRE k 1000")), "1");
    assert_eq!(
        ask(&mut trio, second, command("SETRANGE k 500000 changed")),
        value.len().to_string()
    );
    let rename = Op::Update {
        keys: vec![key("k"), key("other")],
        program: Program::builtin(["RENAME", "k", "other"]),
    };
    assert_eq!(ask(&mut trio, second, rename), "Ok");
    assert!(logged(&mut trio) - before < 16 * 1024);
    assert_eq!(
        ask(&mut trio, second, command("GETRANGE other 499998 500008")),
        "89changed78"
    );
    assert_eq!(
        ask(&mut trio, second, command("STRLEN other")),
        value.len().to_string()
    );
}

fn set_large_field() -> (Op, Bytes) {
    let value = Bytes::from("abc".repeat(VALUE_BYTES_MAX / 3 + 9));
    let program = Program::builtin(["HSET".into(), "h".into(), "f".into(), value.clone()]);
    let keys = vec![key("h")];
    (Op::Update { keys, program }, value)
}

#[test]
fn a_replica_that_has_missed_a_large_element_serves_it_after_a_takeover() {
    let ((mut trio, [first, second, third]), (set, value)) = (sequenced(), set_large_field());
    trio.kill(second);
    assert_eq!(ask(&mut trio, third, set), "1");
    assert_eq!(ask(&mut trio, third, command("HSET h small 1")), "1");
    trio.kill(first);
    trio.revive(second);
    let tag = trio.submit(second, command("HGET h f"), RequestOptions::default());
    let Ok(Outcome::Updated { reply, .. }) = wait(&mut trio, tag) else {
        panic!("no reply");
    };
    assert!(reply == Reply::Bulk(value));
}

#[test]
fn a_root_that_exceeds_a_record_is_refused_before_it_is_proposed() {
    let (mut trio, [first, ..]) = sequenced();
    let name = "g".repeat(VALUE_BYTES_MAX);
    let create = command(&format!("XGROUP CREATE x {name} 0 MKSTREAM"));
    assert!(ask(&mut trio, first, create).contains("the index of the collection"));
    assert_eq!(ask(&mut trio, first, command("EXISTS x")), "0");
}

#[test]
fn reads_and_commands_wait_for_nodes_that_are_busy_with_a_large_transfer() {
    let (mut trio, [first, second, third]) = sequenced();
    let now_ns = trio.time().mono_ns;
    trio.node(second)
        .core
        .links
        .announce_transfer(now_ns, 512 << 20);
    trio.pass_ms(10);
    trio.frozen.extend([first, third].map(id));
    let ops = [Op::Get { key: key("warm") }, command("GET warm")];
    let tags = ops.map(|op| trio.submit(second, op, RequestOptions::default()));
    trio.pass_ms(3_000);
    trio.frozen.clear();
    assert_eq!(tags.map(|tag| text_of(wait(&mut trio, tag))), ["3", "3"]);
}
