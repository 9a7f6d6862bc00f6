//! Paxos rounds beside writes that no majority has: `w=1` and `local`.

use mds_commands::{Events, Reply};
use mds_mutations::{Mutation, assert_noticed};
use mds_storage::store::{PROMISES_MAX, Prepare};
use mds_types::Quorum;

use super::collections::knowing_all;
use super::paxos::{KEYS, STEPS_MAX, replicas, reply_of, transaction, update};
use super::sites::{ASIA, EU, Sites, US, WORLD};
use super::*;

fn with_w(write_quorum: Quorum) -> RequestOptions {
    RequestOptions {
        write_quorum: Some(write_quorum),
        ..RequestOptions::default()
    }
}

fn write(trio: &mut Trio, node: u64, op: Op, w: u8) -> Result<Outcome, RequestError> {
    let tag = trio.submit(node, op, with_w(Quorum::Count(w)));
    trio.wait_for(tag, "the write")
}

fn expiring(trio: &Trio, key: &str, lifetime_ms: u64) -> Op {
    Op::Put {
        key: Bytes::from(key.to_owned()),
        value: "old".into(),
        expires_at_ms: Some(trio.time().wall_ms() + lifetime_ms),
    }
}

fn enable_expired_events(trio: &mut Trio) {
    let now = trio.time();
    let events = Events::parse("Ex").unwrap();
    Submit::choose_events(&mut trio.node(1).core, now, events);
    trio.run();
}

/// A node that reaches no other replica acknowledges a write.
fn write_alone(trio: &mut Trio, node: u64, key: &str) {
    trio.kill(node);
    write(trio, node, put(key, "new"), 1).unwrap();
}

fn reunite(trio: &mut Trio, node: u64) {
    trio.revive(node);
    trio.pass_ms(15_000);
}

#[test]
fn the_collector_keeps_a_write_that_only_one_replica_has() {
    let mut trio = knowing_all();
    let [first, second, third] = replicas(&mut trio, "k");
    let op = expiring(&trio, "k", 100);
    write(&mut trio, first, op, 3).unwrap();
    trio.pass_ms(500);
    trio.lost = [(id(third), id(first)), (id(third), id(second))].into();
    write(&mut trio, third, put("k", "new"), 1).unwrap();
    trio.lost.clear();
    trio.pass_ms(15_000);
    assert!(trio.node(first).core.stats().votes > 0);
    assert_eq!(trio.stored("k"), same("new"));
}

#[test]
fn the_promise_of_the_collector_rejects_no_write_that_is_under_way() {
    let mut trio = knowing_all();
    let [first, second, _] = replicas(&mut trio, "k");
    let op = expiring(&trio, "k", 100);
    write(&mut trio, first, op, 3).unwrap();
    let promise = (0..3_000).find_map(|_| {
        trio.step_for_us(500);
        trio.node(second).io.store().promised(b"k")
    });
    assert!(promise.unwrap().hlc.physical_us() < trio.now.wall_us - 200_000);
}

#[test]
fn an_expired_event_is_sent_without_a_replica_and_spares_its_newer_write() {
    assert_noticed(Mutation::BackgroundIgnoresSilent, || {
        let mut trio = knowing_all();
        enable_expired_events(&mut trio);
        let [first, _, third] = replicas(&mut trio, "k");
        let op = expiring(&trio, "k", 1_000);
        write(&mut trio, first, op, 3).unwrap();
        trio.pass_ms(100);
        write_alone(&mut trio, third, "k");
        trio.pass_ms(3_000);
        assert_eq!(trio.heard(first), ["__keyevent@0__:expired k"]);
        reunite(&mut trio, third);
        usize::from(trio.stored("k") != same("new"))
    });
}

#[test]
fn a_read_of_an_expired_key_spares_the_newer_write_of_a_replica_that_is_away() {
    let mut trio = knowing_all();
    let [first, second, third] = replicas(&mut trio, "k");
    let op = expiring(&trio, "k", 200);
    write(&mut trio, first, op, 3).unwrap();
    enable_expired_events(&mut trio);
    trio.pass_ms(100);
    write_alone(&mut trio, third, "k");
    trio.pass_ms(150);
    let tag = trio.submit(second, get("k"), RequestOptions::default());
    assert_eq!(trio.wait_for(tag, "GET").map(value_of), Ok(None));
    reunite(&mut trio, third);
    assert_eq!(trio.stored("k"), same("new"));
}

/// The proposer is cut off after any step of its round, and then takes a write by itself.
#[test]
fn abandoned_promises_are_ended_only_with_the_replica_that_may_have_a_newer_write() {
    let mut trio = knowing_all();
    let [first, _, third] = replicas(&mut trio, "k");
    write(&mut trio, first, put("k", "old"), 3).unwrap();
    trio.pass_ms(500);
    let epoch = trio.node(first).core.view.epoch;
    let now_us = trio.now.wall_us;
    let abandoned = |key: String, age_us: u64| Prepare {
        keys: vec![Bytes::from(key)],
        ballot: Version {
            hlc: Hlc::from_physical_us(now_us - age_us),
            node: id(first),
        },
        epoch,
        wants_lineage: false,
        is_cleanup: false,
    };
    let others = (0..PROMISES_MAX / 2).map(|number| abandoned(format!("left-{number}"), 1));
    let mut prepares = Vec::from_iter(others);
    prepares.push(abandoned("k".to_owned(), 2));
    write_alone(&mut trio, third, "k");
    trio.node(first).io.store().prepare(&prepares).unwrap();
    trio.command(first, "INCR other").unwrap();

    trio.pass_ms(5_000);
    assert!(trio.node(first).io.store().promised(b"k").is_some());
    assert_eq!(trio.node(first).core.stats().promise_room_used_percent, 50);

    reunite(&mut trio, third);
    assert_eq!(trio.stored("k"), same("new"));
    assert!(trio.node(first).io.store().oldest_promises().is_empty());
}

#[test]
fn the_cleanup_of_an_interrupted_round_spares_a_newer_write() {
    let mut interrupted = 0;
    for steps in 0..STEPS_MAX {
        let mut trio = knowing_all();
        let [first, second, _] = replicas(&mut trio, KEYS[0]);
        let both = |value| transaction(&KEYS, &format!("SET {{t}}a {value};SET {{t}}b {value}"));
        trio.ask_for(first, both("1")).unwrap();
        trio.submit(first, both("2"), RequestOptions::default());
        for _ in 0..steps {
            trio.step();
        }
        trio.kill(first);
        trio.pass_ms(100);
        if write(&mut trio, first, put(KEYS[0], "new"), 1).is_err() {
            continue;
        }
        let is_tied = |trio: &mut Trio| {
            let reader = trio.node(second).io.store().reader();
            reader.is_tied(KEYS[0].as_bytes())
        };
        interrupted += usize::from(is_tied(&mut trio));
        trio.pass_ms(5_000);
        reunite(&mut trio, first);
        assert_eq!(trio.stored(KEYS[0]), same("new"), "after {steps} steps");
        assert!(!is_tied(&mut trio), "after {steps} steps");
    }
    assert!(interrupted > 0);
}

/// Four nodes, and a key of which node 4 is no replica. That node's clock is 200 ms behind.
fn with_slow_outsider() -> (Sites, String) {
    let mut world = Sites::new(WORLD, &[US; 4], "3");
    let mut keys = (0..).map(|number| format!("k{number}"));
    let is_elsewhere = |key: &String| !world.replicas_of(key.as_bytes()).contains(&id(4));
    let key = keys.find(is_elsewhere).unwrap();
    world.trio.ahead_us.insert(id(4), -200_000);
    world.pass_ms(3_000);
    (world, key)
}

#[test]
fn a_weak_write_with_a_slow_clock_is_not_lost_to_the_result_of_a_round() {
    assert_noticed(Mutation::ResultSupersedesWeakWrite, || {
        let (mut world, key) = with_slow_outsider();
        let trio = &mut world.trio;
        trio.command(1, &format!("SET {key} old NX")).unwrap();
        write(trio, 4, put(&key, "new"), 1).unwrap();
        usize::from(trio.get(1, &key) != Ok(Some("new".to_owned())))
    });
}

#[test]
fn racing_weak_writes_of_the_same_microsecond_need_no_round() {
    let mut trio = knowing_all();
    for node in 1..=3 {
        trio.put(node, "other", "v").unwrap();
    }
    trio.pass_ms(10);
    let tags = [1, 2, 3].map(|node| trio.submit(node, put("k", "v"), with_w(Quorum::Count(1))));
    let versions = tags.map(|tag| match trio.wait_for(tag, "SET") {
        Ok(Outcome::Written { version, .. }) => version,
        other => panic!("{other:?}"),
    });
    assert!(
        versions
            .iter()
            .all(|version| version.hlc == versions[0].hlc)
    );
    trio.pass_ms(5_000);
    for node in 1..=3 {
        let stored = trio.node(node).io.store().reader().get(b"k").unwrap();
        assert_eq!(stored.map(|record| record.version), Some(versions[2]));
        assert_eq!(trio.node(node).core.stats().votes, 0);
    }
}

#[test]
fn a_write_to_all_replicas_with_a_slow_clock_succeeds() {
    let (mut world, key) = with_slow_outsider();
    let trio = &mut world.trio;
    write(trio, 1, put(&key, "milk"), 3).unwrap();
    write(trio, 4, put(&key, "bread"), 3).unwrap();
    let holders = trio.stored(&key).into_iter().flatten();
    assert_eq!(holders.collect::<Vec<_>>(), ["bread"; 3]);
}

#[test]
fn a_write_to_all_replicas_succeeds_if_the_last_one_has_a_newer_record() {
    let mut trio = knowing_all();
    for node in 1..=3 {
        trio.put(node, "other", "v").unwrap();
    }
    trio.pass_ms(10);
    trio.delayed.insert((id(1), id(3)));
    let first = trio.submit(1, put("k", "first"), with_w(Quorum::Count(3)));
    trio.run();
    trio.pass_ms(10);
    trio.put(3, "k", "second").unwrap();
    trio.delayed.clear();
    let outcome = trio.wait_for(first, "the first write");
    assert!(
        matches!(outcome, Ok(Outcome::Written { acked: 3, .. })),
        "{outcome:?}"
    );
}

/// Two nodes in each of three regions, a key with one replica in each, its replica in asia, and the
/// other node there.
fn three_regions() -> (Sites, String, u64, u64) {
    let mut world = Sites::new(WORLD, &[US, US, EU, EU, ASIA, ASIA], "us=1,eu=1,asia=1");
    let key = "k".to_owned();
    if world.replicas_of(key.as_bytes()).contains(&id(5)) {
        (world, key, 5, 6)
    } else {
        (world, key, 6, 5)
    }
}

#[test]
fn a_command_is_refused_if_it_could_miss_a_local_write_of_its_region() {
    assert_noticed(Mutation::LocalWritesUnread, || {
        let (mut world, key, replica, coordinator) = three_regions();
        let trio = &mut world.trio;
        write(trio, coordinator, put(&key, "old"), 3).unwrap();
        // Only the replica in asia, which is a local quorum, gets the new value. Then it fails.
        trio.lost = (1..=4).map(|node| (id(coordinator), id(node))).collect();
        write(trio, coordinator, put(&key, "new"), 1).unwrap();
        // The messages are dropped when they arrive.
        trio.pass_ms(150);
        trio.lost.clear();
        trio.kill(replica);
        let renewal = update(&format!("GETEX {key} EX 60"));
        let tag = trio.submit(coordinator, renewal, with_w(Quorum::Local));
        match trio.wait_for(tag, "GETEX").map(reply_of) {
            Err(RequestError::Unavailable { .. }) => 0,
            Ok(reply) => usize::from(reply != Reply::text("new")),
            Err(error) => panic!("{error}"),
        }
    });
}

#[test]
fn a_command_without_local_needs_only_a_majority() {
    let (mut world, key, replica, coordinator) = three_regions();
    world.trio.kill(replica);
    for count in 1..=3 {
        let reply = world.trio.command(coordinator, &format!("INCR {key}"));
        assert_eq!(reply, Ok(Reply::Integer(count)));
    }
}
