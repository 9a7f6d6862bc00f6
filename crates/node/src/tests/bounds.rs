//! Databases that are caches.

use std::ops::Range;
use std::sync::atomic::AtomicU64;

use mds_exec::Program;
use mds_mutations::{Mutation, assert_noticed};
use mds_types::database::key_in;

use super::collections::knowing_all;
use super::paxos::replicas;
use super::sequencer::wait;
use super::*;
use crate::memory::{Budget, Memory};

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

fn write(trio: &mut Trio, node: u64, database: u8, numbers: Range<usize>) {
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
fn a_database_above_its_cap_refuses_what_adds_data_and_evicts_nothing() {
    let mut trio = knowing_all();
    let [first, _, third] = replicas(&mut trio, key(CACHE, 0));
    for node in trio.nodes.values_mut() {
        let mut view = (*node.core.view).clone();
        view.size_caps.insert(CACHE, BOUND_BYTES);
        view.raft.leader = Some(id(1));
        node.core.on_view(Arc::new(view));
    }
    trio.pass_ms(4_000);
    write(&mut trio, first, CACHE, 0..11);
    for node in [first, third] {
        let refused = trio.put(node, &key(CACHE, 11), "x");
        assert_eq!(refused.err(), Some(RequestError::OverCap));
    }
    write(&mut trio, first, CACHE + 1, 0..12);
    assert_eq!(left(&mut trio, first, CACHE), Vec::from_iter(0..11));

    let oldest = key(CACHE, 0).into();
    let tag = trio.submit(third, Op::Delete { key: oldest }, RequestOptions::default());
    wait(&mut trio, tag).unwrap();
    trio.pass_ms(100);
    write(&mut trio, third, CACHE, 11..12);
}

#[test]
fn the_next_replica_keeps_the_bound_when_the_first_one_is_dead() {
    let mut trio = knowing_all();
    let [first, second, _] = replicas(&mut trio, key(CACHE, 0));
    agree(&mut trio, Some(BOUND_BYTES), Some(second));
    write(&mut trio, second, CACHE, 0..8);
    trio.kill(first);
    write(&mut trio, second, CACHE, 8..15);
    assert_eq!(left(&mut trio, second, CACHE).len(), 15, "it waits");
    write(&mut trio, second, CACHE, 15..30);
    assert_eq!(left(&mut trio, second, CACHE), Vec::from_iter(20..30));
}

#[test]
fn a_victim_that_a_client_deletes_first_costs_no_other_key() {
    for steps in 0..16 {
        let mut trio = knowing_all();
        let [first, _, _] = replicas(&mut trio, key(CACHE, 0));
        agree(&mut trio, Some(BOUND_BYTES), Some(1));
        write(&mut trio, first, CACHE, 0..10);
        trio.node(first).group_ms = 2;
        let options = RequestOptions::default;
        trio.submit(first, put(&key(CACHE, 10), &"x".repeat(1_000)), options());
        for _ in 0..steps {
            trio.step_for_us(500);
        }
        let oldest = key(CACHE, 0).into();
        trio.submit(first, Op::Delete { key: oldest }, options());
        for _ in 0..40 {
            trio.step_for_us(500);
        }
        trio.pass_ms(500);
        let left = left(&mut trio, first, CACHE);
        assert_eq!(left, Vec::from_iter(1..=10), "after {steps} steps");
    }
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

/// The size of a key from [`run_on`] with its value.
const SMALL_BYTES: u64 = 38 + 4 + 5 + 5;

/// Runs `MSET`, `MGET` or `DEL` on keys that all have the same size.
fn run_on(trio: &mut Trio, node: u64, command: &str, numbers: Range<usize>) {
    let names: Vec<String> = numbers.map(|it| format!("{it:05}")).collect();
    let keys = names
        .iter()
        .map(|it| key_in(CACHE, it.as_bytes()))
        .collect();
    let copies = 1 + usize::from(command == "MSET");
    let words = names.iter().flat_map(|it| vec![it.clone(); copies]);
    let program = Program::builtin([command.to_owned()].into_iter().chain(words));
    let tag = trio.submit(
        node,
        Op::Update { keys, program },
        RequestOptions::default(),
    );
    wait(trio, tag).unwrap();
    trio.pass_ms(60);
}

fn stream(trio: &mut Trio, node: u64, numbers: Range<usize>) {
    for first in numbers.step_by(100) {
        run_on(trio, node, "MSET", first..first + 100);
    }
}

fn count_left(trio: &mut Trio, node: u64, numbers: Range<usize>) -> usize {
    let reader = trio.node(node).io.store().reader();
    let record = |it| reader.get(&key_in(CACHE, format!("{it:05}").as_bytes()));
    let records = numbers.filter_map(|it| record(it).unwrap());
    records.filter(|it| it.value().is_some()).count()
}

/// Makes all databases caches of 1,000 keys, on nodes whose pools have room for 200.
fn small_pools(trio: &mut Trio, leader: u64) {
    for node in trio.nodes.values_mut() {
        let budget = Budget {
            eviction_pool: 200 * 210,
            ..Budget::default()
        };
        node.core.config.memory = Memory::new(budget, Arc::new(AtomicU64::new(0)));
        let mut view = (*node.core.view).clone();
        view.bounds = (0..16).map(|it| (it, 1_000 * SMALL_BYTES)).collect();
        view.raft.leader = Some(id(leader));
        node.core.on_view(Arc::new(view));
    }
    trio.pass_ms(4_000);
}

#[test]
fn a_cache_fills_its_limit_with_more_keys_than_memory_holds_also_after_a_restart() {
    let mut trio = knowing_all();
    let [first, second, _] = replicas(&mut trio, key(CACHE, 0));
    small_pools(&mut trio, second);
    stream(&mut trio, second, 0..3_000);
    assert_eq!(count_left(&mut trio, second, 0..3_000), 1_000);
    // The restarted node has to count the records in its engine.
    trio.node(first).io.store().freeze().unwrap();
    trio.kill(first);
    trio.restart(first);
    let mut view = ClusterView::clone(&view_of(id(first)));
    view.my_boot = 2;
    view.members.get_mut(&id(first)).unwrap().boot = 2;
    trio.node(first).core.on_view(Arc::new(view));
    trio.revive(first);
    small_pools(&mut trio, second);
    stream(&mut trio, second, 3_000..5_000);
    assert_eq!(count_left(&mut trio, second, 0..5_000), 1_000);
    assert_eq!(count_left(&mut trio, second, 4_500..5_000), 500);
    let stats = trio.node(first).core.stats();
    assert_eq!(stats.evicted_keys, 2_000);
    assert_eq!(stats.bounded_bytes, 1_000 * SMALL_BYTES);
}

#[test]
fn the_next_evictor_knows_the_reads_that_only_the_sequencer_has_seen() {
    let mut trio = knowing_all();
    let [first, second, third] = replicas(&mut trio, key(CACHE, 0));
    small_pools(&mut trio, second);
    stream(&mut trio, first, 0..1_000);
    run_on(&mut trio, first, "MGET", 0..50);
    trio.kill(first);
    trio.pass_ms(1_200);
    stream(&mut trio, third, 1_000..1_500);
    assert_eq!(count_left(&mut trio, third, 0..1_500), 1_000);
    assert_eq!(count_left(&mut trio, third, 0..50), 50);
}

#[test]
fn an_evictor_that_has_missed_deletions_evicts_nothing_for_them() {
    let mut trio = knowing_all();
    let [first, second, _] = replicas(&mut trio, key(CACHE, 0));
    small_pools(&mut trio, second);
    stream(&mut trio, second, 0..1_000);
    trio.kill(first);
    run_on(&mut trio, second, "DEL", 500..1_000);
    trio.revive(first);
    stream(&mut trio, second, 1_000..1_500);
    trio.pass_ms(2_000);
    assert_eq!(count_left(&mut trio, second, 0..1_500), 1_000);
}

#[test]
fn an_evictor_that_was_paused_briefly_does_not_evict_by_its_old_size() {
    let mut trio = knowing_all();
    let [first, second, _] = replicas(&mut trio, key(CACHE, 0));
    agree(&mut trio, Some(1_000 * SMALL_BYTES), None);
    stream(&mut trio, second, 0..1_400);
    // The evictor waits for 3 s after it has found a leader. It spends most of them paused.
    for node in trio.nodes.values_mut() {
        let mut view = (*node.core.view).clone();
        view.raft.leader = Some(id(second));
        node.core.on_view(Arc::new(view));
    }
    trio.pass_ms(100);
    stream(&mut trio, second, 1_400..1_500);
    trio.pass_ms(500);
    trio.frozen.insert(id(first));
    trio.pass_ms(1_000);
    run_on(&mut trio, second, "DEL", 1_000..1_500);
    trio.pass_ms(1_500);
    trio.frozen.clear();
    trio.pass_ms(5_000);
    assert_eq!(count_left(&mut trio, second, 0..1_500), 1_000);
}

#[test]
fn an_evictor_that_is_paused_in_a_round_does_not_repeat_the_work_of_its_successor() {
    for steps in 0..12 {
        let mut trio = knowing_all();
        let [first, second, _] = replicas(&mut trio, key(CACHE, 0));
        agree(&mut trio, Some(1_200 * SMALL_BYTES), Some(second));
        stream(&mut trio, first, 0..1_200);
        trio.pass_ms(2_000);
        for node in trio.nodes.values_mut() {
            let mut view = (*node.core.view).clone();
            view.bounds.insert(CACHE, 1_000 * SMALL_BYTES);
            node.core.on_view(Arc::new(view));
        }
        for _ in 0..steps {
            trio.step_for_us(10_000);
        }
        trio.tick(10_000);
        trio.frozen.insert(id(first));
        // The next evictor chooses other keys, because the oldest are read.
        run_on(&mut trio, second, "MGET", 0..200);
        trio.pass_ms(3_000);
        assert_eq!(count_left(&mut trio, second, 0..1_200), 1_000);
        trio.frozen.clear();
        trio.pass_ms(3_000);
        let left = count_left(&mut trio, second, 0..1_200);
        assert_eq!(left, 1_000, "paused after {steps} steps");
    }
}

/// Keys that a cache loses although it never exceeds its limit. `first` misses the deletions and
/// gets no hints, because `second` dies when it returns.
fn lost_by_a_replica_with_a_gap() -> usize {
    let mut trio = knowing_all();
    let [first, second, third] = replicas(&mut trio, key(CACHE, 0));
    small_pools(&mut trio, third);
    trio.keep_no_backlogs();
    stream(&mut trio, second, 0..1_000);
    trio.kill(first);
    run_on(&mut trio, second, "DEL", 500..900);
    // The next sequencer may propose the last batch again.
    run_on(&mut trio, second, "DEL", 900..1_000);
    trio.revive(first);
    trio.kill(second);
    stream(&mut trio, third, 1_000..1_500);
    trio.pass_ms(4_000);
    let lost = 1_000 - count_left(&mut trio, third, 0..1_500);
    if lost == 0 {
        let eviction = &trio.node(first).core.layers.keyspace.eviction;
        let size = eviction.bytes_of(CACHE);
        assert_eq!(size, None, "a replica with a gap reports no size");
        stream(&mut trio, third, 1_500..1_800);
        trio.pass_ms(1_000);
        assert_eq!(count_left(&mut trio, third, 0..1_800), 1_000);
        assert_eq!(trio.node(third).core.stats().evicted_keys, 300);
    }
    lost
}

#[test]
fn a_replica_with_a_gap_leaves_eviction_to_one_without() {
    assert_noticed(Mutation::GapEvicts, lost_by_a_replica_with_a_gap);
}

#[test]
fn a_replica_that_does_not_know_of_its_gap_yet_evicts_nothing() {
    let mut trio = knowing_all();
    let [first, second, third] = replicas(&mut trio, key(CACHE, 0));
    stream(&mut trio, second, 0..1_000);
    trio.kill(first);
    run_on(&mut trio, second, "DEL", 500..900);
    // The next sequencer may propose the last batch again.
    run_on(&mut trio, second, "DEL", 900..1_000);
    trio.revive(first);
    trio.kill(second);
    agree(&mut trio, Some(500 * SMALL_BYTES), Some(third));
    trio.pass_ms(2_000);
    assert_eq!(count_left(&mut trio, third, 0..1_000), 500);
}

#[test]
fn a_cache_that_is_first_used_while_a_replica_is_away_keeps_its_limit() {
    let mut trio = knowing_all();
    let [first, second, _] = replicas(&mut trio, key(CACHE, 0));
    trio.kill(first);
    small_pools(&mut trio, second);
    stream(&mut trio, second, 0..1_500);
    assert_eq!(count_left(&mut trio, second, 0..1_500), 1_000);
}

#[test]
fn flushed_keys_take_no_room() {
    let mut trio = knowing_all();
    small_pools(&mut trio, 1);
    stream(&mut trio, 1, 0..1_000);
    let tag = trio.submit(1, Op::flush(CACHE), RequestOptions::default());
    wait(&mut trio, tag).unwrap();
    stream(&mut trio, 1, 500..1_500);
    trio.pass_ms(8_000);
    assert_eq!(count_left(&mut trio, 1, 0..1_500), 1_000);
    for node in trio.nodes.values() {
        assert_eq!(node.core.stats().evicted_keys, 0);
        let bytes = node.core.layers.keyspace.eviction.bytes_of(CACHE);
        assert_eq!(bytes, Some(1_000 * SMALL_BYTES));
    }
}
