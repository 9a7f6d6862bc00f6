//! More large values at once than a link holds.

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
    let puts = keys.iter().map(|key| submit(&mut trio, put(key, &value)));
    for tag in puts.collect::<Vec<u64>>() {
        trio.wait_for(tag, "SET").unwrap();
    }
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
