//! Garbage collection through three cores, with its default timings.

use mds_commands::{Expiry, Reply};
use mds_exec::{Maintenance, Program};
use mds_types::Body;
use mds_types::database::{client_key, key_in};
use mds_types::slot::slot_of;

use super::collections::knowing_all;
use super::pages::{pages, with_small_pages};
use super::paxos::replicas;
use super::*;
use crate::paxos::Caller;

/// The cluster's keys, and those of a database.
const PORTS: [Option<u8>; 2] = [None, Some(3)];

/// Longer than [`GcConfig::delay_ms`], and shorter than the pause between scans.
const PROMPT_MS: u64 = 1_500;

fn key(database: Option<u8>, name: &str) -> Bytes {
    database.map_or(name.to_owned().into(), |it| key_in(it, name.as_bytes()))
}

fn text(key: &Bytes) -> &str {
    std::str::from_utf8(key).unwrap()
}

/// Runs a command whose keys are the words that begin with `{`.
fn run(trio: &mut Trio, node: u64, database: Option<u8>, words: &str) -> Reply {
    let keys = words.split(' ').filter(|word| word.starts_with('{'));
    let op = Op::Update {
        keys: keys.map(|name| key(database, name)).collect(),
        program: Program::builtin(words.split(' ').map(str::to_owned)),
    };
    trio.ask_for(node, op).unwrap()
}

fn push(trio: &mut Trio, node: u64, database: Option<u8>, name: &str) {
    let elements = " an-element-of-some-length".repeat(40);
    run(trio, node, database, &format!("RPUSH {name}{elements}"));
    await_last_batch(trio, database);
}

/// The replicas of a database merge a batch a moment after its reply.
fn await_last_batch(trio: &mut Trio, database: Option<u8>) {
    if database.is_some() {
        trio.pass_ms(10);
    }
}

fn set(trio: &mut Trio, node: u64, key: Bytes, lifetime_ms: u64) {
    let op = Op::Put {
        key,
        value: "v".into(),
        expires_at_ms: Some(trio.now.wall_us / 1_000 + lifetime_ms),
    };
    let tag = trio.submit(node, op, RequestOptions::default());
    trio.wait_for(tag, "SET").unwrap();
}

/// The keys of a replica that are not tombstones.
fn held(trio: &mut Trio, node: u64) -> Vec<Bytes> {
    let reader = trio.node(node).io.store().reader();
    let all =
        (0..8).flat_map(|partition| reader.scan(PartitionId(partition), None, 100_000).unwrap());
    let values = all.filter(|record| record.body != Body::Tombstone);
    values.map(|record| client_key(&record.key)).collect()
}

fn counts(trio: &mut Trio) -> [usize; 3] {
    [1, 2, 3].map(|node| held(trio, node).len())
}

fn total(trio: &mut Trio, of: fn(CoreStats) -> u64) -> u64 {
    (1..=3).map(|node| of(trio.node(node).core.stats())).sum()
}

#[test]
fn collections_go_promptly_and_without_a_scan_however_they_end() {
    let ends = [
        "DEL {t}k",
        "SET {t}k v PX 1",
        "PEXPIRE {t}k 1",
        "LTRIM {t}k 1 0",
        "RPUSH {t}new x;RENAME {t}new {t}k;LPOP {t}k",
        "RENAME {t}k {t}new;PEXPIRE {t}new 1",
    ];
    for database in PORTS {
        let mut trio = with_small_pages();
        for end in ends {
            push(&mut trio, 1, database, "{t}k");
            assert!(pages(&mut trio)[0] > 3);
            for words in end.split(';') {
                run(&mut trio, 2, database, words);
            }
            trio.pass_ms(2 * PROMPT_MS);
            assert_eq!(counts(&mut trio), [0; 3], "{end} in {database:?}");
        }
        assert_eq!(total(&mut trio, |stats| stats.gc_scanned_records), 0);
    }
}

#[test]
fn a_thousand_temporary_lists_on_one_key_go_as_promptly_as_one() {
    let mut trio = with_small_pages();
    for _ in 0..1_000 {
        push(&mut trio, 1, None, "{t}k");
        let delete = Op::Delete { key: "{t}k".into() };
        let tag = trio.submit(2, delete, RequestOptions::default());
        trio.wait_for(tag, "DEL").unwrap();
    }
    let orphaned = pages(&mut trio)[0];
    push(&mut trio, 1, None, "{t}k");
    let alive = pages(&mut trio)[0] - orphaned;
    trio.pass_ms(PROMPT_MS);
    assert_eq!(pages(&mut trio), [alive; 3]);
    assert_eq!(total(&mut trio, |stats| stats.gc_pages), orphaned as u64);
}

#[test]
fn expired_keys_leave_no_cached_paxos_result() {
    let mut trio = knowing_all();
    for number in 0..50 {
        set(&mut trio, 1, key(None, &format!("session:{number}")), 100);
    }
    trio.pass_ms(2 * PROMPT_MS);
    assert_eq!(counts(&mut trio), [0; 3]);
    let now = trio.time();
    for node in trio.nodes.values_mut() {
        let results = (node.core).with_proposer(now, |proposer, _| proposer.recent_results());
        assert_eq!(results, 0);
    }
}

#[test]
fn expired_keys_go_and_those_whose_expiry_was_changed_stay() {
    for database in PORTS {
        let mut trio = knowing_all();
        for number in 0..3_000 {
            set(
                &mut trio,
                number % 3 + 1,
                key(database, &number.to_string()),
                100,
            );
        }
        for words in ["PERSIST {t}a", "EXPIRE {t}b 60", "SET {t}c v"] {
            set(
                &mut trio,
                1,
                key(database, words.split(' ').nth(1).unwrap()),
                100,
            );
            run(&mut trio, 2, database, words);
        }
        let votes = total(&mut trio, |stats| stats.votes);
        trio.pass_ms(PROMPT_MS);
        for node in 1..=3 {
            assert_eq!(held(&mut trio, node), ["{t}a", "{t}b", "{t}c"]);
        }
        assert_eq!(total(&mut trio, |stats| stats.gc_expired_keys), 3_000);
        let votes = total(&mut trio, |stats| stats.votes) - votes;
        // On the Cluster port each key has its own round, which leaves no write intent.
        assert_eq!(votes, if database.is_some() { 0 } else { 3_000 });
    }
}

/// On both ports: keys that expire, a list that expires, a deleted one, and one that lives.
fn make_garbage(trio: &mut Trio) {
    for database in PORTS {
        for number in 0..100 {
            set(trio, 1, key(database, &number.to_string()), 10 * number);
        }
        for (name, end) in [("{a}", "DEL {a}"), ("{b}", "PEXPIRE {b} 9000")] {
            push(trio, 1, database, name);
            run(trio, 1, database, end);
        }
        push(trio, 1, database, "{alive}");
    }
}

fn assert_only_garbage_is_gone(trio: &mut Trio) {
    let mut clean = with_small_pages();
    for database in PORTS {
        push(&mut clean, 1, database, "{alive}");
    }
    assert_eq!(counts(trio), counts(&mut clean));
    for database in PORTS {
        let popped = run(trio, 1, database, "LPOP {alive} 99");
        assert!(matches!(popped, Reply::Array(elements) if elements.len() == 40));
    }
}

fn restart_all(trio: &mut Trio) {
    (1..=3).for_each(|node| trio.kill(node));
    for node in 1..=3 {
        trio.restart(node);
        trio.renew_view(node);
    }
    trio.revive(1);
    trio.kill(2);
    trio.revive(2);
}

#[test]
fn what_was_left_before_a_restart_is_found_by_a_scan() {
    let mut trio = with_small_pages();
    make_garbage(&mut trio);
    restart_all(&mut trio);
    trio.pass_ms(9_000 + 2 * PROMPT_MS);
    assert_only_garbage_is_gone(&mut trio);
}

#[test]
fn what_does_not_fit_into_the_index_is_found_by_scans() {
    let mut trio = with_small_pages();
    for node in 1..=3 {
        trio.node(node).core.layers.config.gc = GcConfig {
            index_bytes_max: 1_000,
            retry_ms: 100,
            delay_ms: 50,
            ..GcConfig::default()
        };
    }
    make_garbage(&mut trio);
    for _ in 0..20 {
        push(&mut trio, 1, None, "{a}");
        run(&mut trio, 1, None, "DEL {a}");
    }
    trio.pass_ms(9_000 + PROMPT_MS);
    assert_only_garbage_is_gone(&mut trio);
}

#[test]
fn the_next_replica_collects_pages_and_expired_keys_wait_for_the_one_that_is_away() {
    let mut trio = with_small_pages();
    let [first, second, _] = replicas(&mut trio, "{t}k");
    push(&mut trio, first, None, "{t}k");
    run(&mut trio, first, None, "DEL {t}k");
    set(&mut trio, first, "{t}brief".into(), 100);
    trio.kill(first);
    trio.pass_ms(2 * PROMPT_MS);
    assert_eq!(held(&mut trio, second), ["{t}brief"]);
    trio.revive(first);
    trio.pass_ms(6_000);
    assert_eq!(counts(&mut trio), [0; 3]);
}

#[test]
fn a_cache_is_collected_while_a_replica_is_away() {
    let mut trio = with_small_pages();
    for node in trio.nodes.values_mut() {
        let mut view = (*node.core.view).clone();
        view.bounds.insert(3, 1 << 30);
        node.core.on_view(Arc::new(view));
    }
    let brief = key(Some(3), "brief");
    let [first, _, third] = replicas(&mut trio, text(&brief));
    trio.kill(third);
    set(&mut trio, first, brief, 100);
    trio.pass_ms(PROMPT_MS);
    assert!(held(&mut trio, first).is_empty());
}

#[test]
fn a_value_that_only_one_replica_has_acknowledged_is_not_deleted_with_the_expired_one() {
    for is_slow in [false, true] {
        let mut trio = with_small_pages();
        let [first, second, third] = replicas(&mut trio, "{t}k");
        set(&mut trio, first, "{t}k".into(), 100);
        set(&mut trio, first, "{t}other".into(), 100);
        trio.pass_ms(1_000);
        trio.lost = [(id(third), id(first)), (id(third), id(second))].into();
        let options = RequestOptions {
            write_quorum: Some(mds_types::Quorum::Count(1)),
            ..RequestOptions::default()
        };
        let tag = trio.submit(third, put("{t}k", "new"), options);
        trio.wait_for(tag, "SET").unwrap();
        trio.lost.clear();
        trio.node(third).is_store_slow = is_slow;
        let has_begun = (0..100).any(|_| {
            trio.pass_ms(10);
            trio.node(first).core.stats().votes > 0
        });
        assert!(has_begun);
        trio.pass_ms(100);
        trio.node(third).is_store_slow = false;
        trio.pass_ms(100);
        assert_eq!(held(&mut trio, third), ["{t}k"]);
        trio.pass_ms(15_000);
        assert_eq!(trio.stored("{t}k"), same("new"));
    }
}

#[test]
fn nothing_is_deleted_while_one_clock_says_that_it_lives() {
    let mut trio = with_small_pages();
    let [first, second, _] = replicas(&mut trio, "k");
    set(&mut trio, first, "k".into(), 20_000);
    trio.ahead_us = [first, second].map(|node| (id(node), 60_000_000)).into();
    trio.pass_ms(10_000);
    assert_eq!(counts(&mut trio), [1; 3]);
    trio.ahead_us.clear();
    trio.pass_ms(10_000 + PROMPT_MS);
    assert_eq!(counts(&mut trio), [0; 3]);
}

/// The command meets the keys of an expiry round tied together, as a node of an older release
/// leaves them, and has to run on all of them.
#[test]
fn a_command_that_takes_over_the_expiry_of_other_slots_can_still_write_pages() {
    let mut trio = knowing_all();
    let [first, second, _] = replicas(&mut trio, "{t}k");
    let core = &trio.node(first).core;
    let mut names = (0..).map(|number| Bytes::from(format!("a{number}")));
    let neighbour = names.find(|name| core.partition_of(name) == core.partition_of(b"{t}k"));
    let neighbour = neighbour.unwrap();
    assert_ne!(slot_of(&neighbour), slot_of(b"{t}k"));
    set(&mut trio, first, neighbour.clone(), 100);
    set(&mut trio, first, "{t}k".into(), 100);
    trio.pass_ms(200);
    let now = trio.time();
    let keys = vec![neighbour, "{t}k".into()];
    let expiry = Maintenance::Expiry(Expiry {
        keys: keys.clone(),
        by_ms: now.wall_ms(),
    });
    trio.node(first).core.with_proposer(now, |proposer, cx| {
        proposer.submit(cx, Caller::Gc(0), keys, expiry, now.mono_ns + 1_000_000_000)
    });
    let is_tied = (0..3_000).any(|_| {
        trio.step_for_us(500);
        trio.node(second).io.store().reader().is_tied(b"{t}k")
    });
    assert!(is_tied);
    trio.kill(first);
    trio.frozen.insert(id(first));
    let words = format!("RPUSH {{t}}k{}", " element".repeat(5_000));
    assert_eq!(run(&mut trio, second, None, &words), Reply::Integer(5_000));
}

/// Forty clients write expiring keys as fast as they are answered, to collectors that can delete
/// only a fraction of that.
#[test]
fn clients_are_slowed_down_to_the_pace_of_deletion() {
    let mut trio = knowing_all();
    for node in 1..=3 {
        trio.node(node).core.layers.config.gc.rounds_max = 2;
        trio.node(node).core.layers.config.gc.delay_ms = 100;
    }
    let (mut written, mut idle, mut backlogs) = (0, 40, Vec::new());
    for step in 1..=1_500 {
        for _ in 0..idle {
            written += 1;
            let op = Op::Put {
                key: written.to_string().into(),
                value: "v".into(),
                expires_at_ms: Some(trio.time().wall_ms() + 1),
            };
            trio.submit(written % 3 + 1, op, RequestOptions::default());
        }
        let answers = trio.step_for_us(10_000);
        assert!(answers.values().all(Result::is_ok), "{answers:?}");
        idle = answers.len();
        if step % 500 == 0 {
            backlogs.push(written - total(&mut trio, |stats| stats.gc_expired_keys));
        }
    }
    // Without backpressure the backlog would triple.
    assert!(
        backlogs[2] < backlogs[0] * 3 / 2,
        "{backlogs:?} of {written}"
    );
    trio.pass_ms(10_000);
    let delayed = total(&mut trio, |stats| stats.gc_delayed_replies);
    assert!(delayed > 0);
    let started_ms = trio.time().wall_ms();
    set(&mut trio, 1, "late".into(), 100);
    assert_eq!(trio.time().wall_ms(), started_ms);
    assert_eq!(total(&mut trio, |stats| stats.gc_delayed_replies), delayed);
}

#[test]
fn keys_that_expired_during_an_outage_slow_down_no_writer() {
    let mut trio = knowing_all();
    trio.kill(3);
    for number in 0..3 {
        set(&mut trio, 1, format!("old-{number}").into(), 100);
    }
    trio.pass_ms(5_000);
    trio.revive(3);
    for number in 0..400 {
        set(&mut trio, 1, format!("new-{number}").into(), 100);
        trio.pass_ms(20);
    }
    trio.pass_ms(PROMPT_MS);
    assert_eq!(total(&mut trio, |stats| stats.gc_expired_keys), 403);
    assert_eq!(total(&mut trio, |stats| stats.gc_delayed_replies), 0);
}

/// Sets fields that expire after `ttl_ms`, and are named after it.
fn set_fields(trio: &mut Trio, database: Option<u8>, name: &str, count: usize, ttl_ms: u64) {
    let pairs: String = (0..count).map(|it| format!(" {ttl_ms}-{it} v")).collect();
    let words = format!("HSETEX {name} PX {ttl_ms} FIELDS {count}{pairs}");
    assert_eq!(run(trio, 1, database, &words), Reply::Integer(1));
}

#[test]
fn expired_fields_go_without_being_read_and_the_key_with_the_last() {
    for database in PORTS {
        let mut trio = with_small_pages();
        // Short and long hashes, in several slots of each partition.
        for (number, count) in (0..24).zip([1, 30].into_iter().cycle()) {
            let name = format!("{{{number}}}");
            set_fields(&mut trio, database, &name, count, 300);
            set_fields(&mut trio, database, &name, count, 10_000);
            // This one expires while the one before it waits for garbage collection.
            set_fields(&mut trio, database, &name, 1, 10_500);
        }
        set_fields(&mut trio, database, "{large}", 1_100, 300);
        set_fields(&mut trio, database, "{large}", 600, 10_000);
        trio.pass_ms(2 * PROMPT_MS);
        let purged = total(&mut trio, |stats| stats.gc_expired_fields);
        assert_eq!(purged, 12 * 31 + 1_100);
        assert_eq!(
            run(&mut trio, 2, database, "HLEN {large}"),
            Reply::Integer(600)
        );
        trio.pass_ms(10_000 + PROMPT_MS);
        assert_eq!(counts(&mut trio), [0; 3]);
        assert_eq!(total(&mut trio, |stats| stats.gc_scanned_records), 0);
    }
}

#[test]
fn expired_fields_are_found_by_a_scan_and_wait_for_all_replicas() {
    let mut trio = knowing_all();
    run(&mut trio, 1, None, "HSET {h} stays 1");
    set_fields(&mut trio, None, "{h}", 3, 100);
    let last = replicas(&mut trio, "{h}")[2];
    trio.kill(last);
    trio.pass_ms(2 * PROMPT_MS);
    assert_eq!(total(&mut trio, |stats| stats.gc_expired_fields), 0);
    trio.revive(last);
    trio.pass_ms(10_000);
    assert_eq!(total(&mut trio, |stats| stats.gc_expired_fields), 3);
}

#[test]
fn many_trees_are_checked_after_a_restart_only_if_one_is_orphaned() {
    for database in PORTS {
        let mut trio = with_small_pages();
        for number in 0..40 {
            push(&mut trio, 1, database, &format!("{{t}}{number}"));
        }
        let alive = pages(&mut trio);
        push(&mut trio, 1, database, "{t}orphan");
        run(&mut trio, 1, database, "DEL {t}orphan");
        await_last_batch(&mut trio, database);
        for has_orphan in [true, false] {
            restart_all(&mut trio);
            trio.pass_ms(2 * PROMPT_MS);
            assert_eq!(pages(&mut trio), alive);
            let scanned = total(&mut trio, |stats| stats.gc_scanned_records);
            assert_eq!(scanned > 0, has_orphan);
        }
    }
}
