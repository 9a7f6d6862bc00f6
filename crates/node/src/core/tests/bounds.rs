//! Databases that are caches.

use mds_commands::database::key_in;
use mds_exec::Program;

use super::collections::knowing_all;
use super::votes::replicas;
use super::*;

const CACHE: u8 = 3;

/// Ten of the values that are written here, with their keys.
const BOUND_BYTES: u64 = 10_900;

fn key(database: u8, number: usize) -> String {
    String::from_utf8(key_in(database, number.to_string().as_bytes()).into()).unwrap()
}

fn agree(trio: &mut Trio, bytes_max: Option<u64>, leader: Option<u64>) {
    for node in trio.nodes.values_mut() {
        let mut view = (*node.core.view).clone();
        view.bounds = bytes_max.map(|bytes| (CACHE, bytes)).into_iter().collect();
        view.raft.leader = leader.map(id);
        node.core.on_view(Arc::new(view));
    }
    trio.pass_ms(4_000);
}

fn write(trio: &mut Trio, node: u64, database: u8, numbers: std::ops::Range<usize>) {
    for number in numbers {
        trio.put(node, &key(database, number), &"x".repeat(1_000))
            .unwrap();
        trio.pass_ms(100);
    }
}

/// The keys that a replica has.
fn left(trio: &mut Trio, node: u64, database: u8) -> Vec<usize> {
    let is_there = |number: &usize| {
        let held = trio
            .stored(&key(database, *number))
            .remove(node as usize - 1);
        held.is_some_and(|value| value != "(deleted)")
    };
    (0..100).filter(is_there).collect()
}

#[test]
fn what_was_not_used_for_longest_goes_from_all_replicas_and_from_no_other_database() {
    let mut trio = knowing_all();
    let [first, _, third] = replicas(&mut trio, key(CACHE, 0));
    for database in 0..16 {
        write(&mut trio, 1, database, 0..12);
    }
    agree(&mut trio, Some(BOUND_BYTES), Some(1));
    assert_eq!(left(&mut trio, 1, CACHE), Vec::from_iter(2..12));
    trio.get(third, &key(CACHE, 2)).unwrap();
    // To write a key again takes no more room.
    for _ in 0..3 {
        write(&mut trio, third, CACHE, 12..20);
    }
    for node in 1..=3 {
        assert_eq!(
            left(&mut trio, node, CACHE),
            [2, 11, 12, 13, 14, 15, 16, 17, 18, 19]
        );
    }
    assert_eq!(trio.node(first).core.stats().evicted_keys, 10);
    for database in (0..16).filter(|database| *database != CACHE) {
        assert_eq!(left(&mut trio, 1, database).len(), 12);
    }
    agree(&mut trio, None, Some(1));
    write(&mut trio, 1, CACHE, 20..25);
    assert_eq!(left(&mut trio, 1, CACHE).len(), 15);
}

#[test]
fn the_next_replica_keeps_the_bound_when_the_first_one_is_dead() {
    let mut trio = knowing_all();
    let [first, second, _] = replicas(&mut trio, key(CACHE, 0));
    agree(&mut trio, Some(BOUND_BYTES), Some(second));
    write(&mut trio, second, CACHE, 0..8);
    trio.kill(first);
    write(&mut trio, second, CACHE, 8..30);
    assert_eq!(left(&mut trio, second, CACHE), Vec::from_iter(20..30));
}

#[test]
fn a_node_that_may_have_missed_the_end_of_a_bound_evicts_nothing() {
    let mut trio = knowing_all();
    write(&mut trio, 1, CACHE, 0..20);
    agree(&mut trio, Some(BOUND_BYTES), None);
    assert_eq!(left(&mut trio, 1, CACHE).len(), 20);
}

#[test]
fn what_has_expired_takes_no_room_and_long_collections_take_theirs() {
    let mut trio = knowing_all();
    agree(&mut trio, Some(BOUND_BYTES), Some(1));
    write(&mut trio, 1, CACHE, 0..5);
    let command = |trio: &mut Trio, words: String| {
        let program = Program::builtin(words.split(' ').map(str::to_owned));
        let keys = vec![key(CACHE, 500).into()];
        trio.ask_for(1, Op::Update { keys, program }).unwrap();
        trio.pass_ms(500);
    };
    command(&mut trio, format!("SET 500 {} PX 100", "x".repeat(5_000)));
    write(&mut trio, 1, CACHE, 5..10);
    assert_eq!(left(&mut trio, 1, CACHE).len(), 10);
    command(&mut trio, format!("RPUSH 500{}", " element".repeat(3_000)));
    assert!(left(&mut trio, 1, CACHE).is_empty());
}
