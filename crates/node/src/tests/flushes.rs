//! `FLUSHDB` and `DBSIZE` as single steps of a database's order. Functions that return a number
//! count what clients must not see.

use mds_storage::pace::Unpaced;
use mds_types::database::database_of;

use super::sequencer::{STEPS_MAX, ask, command, key, replicas, sequenced, text_of, wait};
use super::*;
use crate::api::{Holding, StatusPoll};
use crate::inventory::Inventory;

const FLUSH: Op = Op::flush(0);
const SIZE: Op = Op::Size { database: 0 };

fn read(name: &str) -> Op {
    Op::Get { key: key(name) }
}

fn fill(trio: &mut Trio, node: u64, names: std::ops::Range<usize>) {
    let set = |name| Op::Put {
        key: key(&format!("k{name}")),
        value: "v".into(),
        expires_at_ms: None,
    };
    let tags: Vec<u64> = names
        .map(|name| trio.submit(node, set(name), RequestOptions::default()))
        .collect();
    for tag in tags {
        wait(trio, tag).unwrap();
    }
}

/// The keys and pages of the database that each replica stores.
fn stored(trio: &mut Trio) -> [usize; 3] {
    [1, 2, 3].map(|node| {
        let reader = trio.node(node).io.store().reader();
        let records = reader.scan(reader.partition_of(&key("k")), None, 100_000);
        let records = records.unwrap().into_iter();
        let its = records.filter(|it| database_of(&it.key) == Some(0));
        its.filter(|it| it.value().is_some()).count()
    })
}

fn scanned(trio: &mut Trio, node: u64) -> usize {
    let scan = Op::Scan {
        partition: trio.node(1).core.partition_of(&key("k")),
        after: None,
        limit: 100,
    };
    let tag = trio.submit(node, scan, RequestOptions::default());
    match wait(trio, tag) {
        Ok(Outcome::Page { records, .. }) => records.len(),
        other => panic!("{other:?}"),
    }
}

/// One replica has missed a key's write, the other the flush.
fn keys_shown_by_a_replica_that_missed_the_flush() -> usize {
    let (mut trio, [first, second, third]) = sequenced();
    trio.kill(second);
    ask(&mut trio, first, command("INCR k"));
    trio.kill(third);
    trio.revive(second);
    assert_eq!(ask(&mut trio, first, FLUSH), "Ok");
    trio.pass_ms(10);
    trio.kill(first);
    trio.revive(third);
    let listed = super::listings::all_keys(&mut trio, &[third], "", 100).len();
    listed + scanned(&mut trio, third) + usize::from(ask(&mut trio, third, read("k")) != "Nil")
}

fn keys_shown_while_the_flush_is_pending() -> usize {
    let (mut trio, [first, second, _]) = sequenced();
    trio.pass_ms(10);
    assert_eq!(ask(&mut trio, first, FLUSH), "Ok");
    usize::from(ask(&mut trio, second, read("warm")) != "Nil")
}

#[test]
fn no_read_finds_a_flushed_key() {
    assert_eq!(keys_shown_by_a_replica_that_missed_the_flush(), 0);
    assert_eq!(keys_shown_while_the_flush_is_pending(), 0);
}

#[test]
fn no_diagnostic_shows_or_counts_a_flushed_key() {
    let (mut trio, [first, ..]) = sequenced();
    fill(&mut trio, first, 0..2_000);
    assert_eq!(ask(&mut trio, first, FLUSH), "Ok");
    trio.pass_ms(10);
    assert!(
        stored(&mut trio)[first as usize - 1] > 0,
        "all are collected"
    );
    let reader = trio.node(first).io.store().reader();
    let partition = reader.partition_of(&key("k"));
    let mut inventory = Inventory::default();
    (inventory.read(&reader, partition, 0, &Unpaced, drop)).unwrap();
    let totals = inventory.partitions[&partition][&Some(0)];
    assert_eq!((totals.keys, totals.bytes), (0, 0));
    assert!(inventory.big_keys.is_empty());
    let digest = mds_dynamo::observe::digest::digest(&reader, partition).unwrap();
    assert_eq!(digest.records, digest.tombstones);
    let poll = Op::StatusPoll(StatusPoll::Replicas { key: key("k999") });
    let tag = trio.submit(first, poll, RequestOptions::default());
    let Ok(Outcome::Replicas(holdings)) = wait(&mut trio, tag) else {
        panic!("no survey");
    };
    assert!(holdings.contains(&(id(first), Holding::Nothing)));
}

#[test]
fn planted_bugs_of_flushes_are_noticed() {
    use mds_mutations::{Mutation, assert_noticed};
    assert_noticed(
        Mutation::FlushIgnored,
        keys_shown_by_a_replica_that_missed_the_flush,
    );
    assert_noticed(
        Mutation::PendingFlushIgnored,
        keys_shown_while_the_flush_is_pending,
    );
}

#[test]
fn a_flush_in_a_pipeline_runs_once_whenever_the_sequencer_fails() {
    for steps in 0..3 * STEPS_MAX {
        let (mut trio, [first, _, third]) = sequenced();
        let ops = [command("INCR a"), FLUSH, command("INCR warm"), SIZE];
        let pipelined = || RequestOptions {
            is_pipelined: true,
            ..RequestOptions::default()
        };
        let tags = ops.map(|op| trio.submit(third, op, pipelined()));
        for _ in 0..steps {
            trio.step();
        }
        trio.kill(first);
        let answers = tags.map(|tag| text_of(wait(&mut trio, tag)));
        assert_eq!(answers, ["1", "Ok", "1", "1"], "after {steps} steps");
        assert_eq!(ask(&mut trio, third, read("warm")), "1");
        assert_eq!(ask(&mut trio, third, read("a")), "Nil");
    }
}

#[test]
fn a_flush_writes_no_record_and_its_keys_and_pages_go_later() {
    let (mut trio, [first, second, _]) = sequenced();
    fill(&mut trio, second, 0..1_500);
    let elements = " an-element-of-some-length".repeat(2_000);
    ask(&mut trio, second, command(&format!("RPUSH long{elements}")));
    let before = trio.node(first).core.stats().replica_puts;
    assert_eq!(ask(&mut trio, second, FLUSH), "Ok");
    assert_eq!(trio.node(first).core.stats().replica_puts, before);
    assert_eq!(ask(&mut trio, second, command("INCR k7")), "1");
    trio.pass_ms(10_000);
    assert_eq!(stored(&mut trio), [1; 3]);
    assert_eq!(ask(&mut trio, second, read("k7")), "1");
    assert_eq!(ask(&mut trio, second, SIZE), "1");
}

#[test]
fn the_version_of_a_flushed_key_stays_when_garbage_collection_comes() {
    let (mut trio, [_, second, _]) = sequenced();
    ask(&mut trio, second, FLUSH);
    let versions = [10, 10_000].map(|ms| {
        trio.pass_ms(ms);
        let tag = trio.submit(second, read("warm"), RequestOptions::default());
        wait(&mut trio, tag)
    });
    assert_eq!(versions[0], versions[1]);
}

#[test]
fn the_size_is_exact_at_a_sequencer_with_a_gap() {
    let (mut trio, [first, second, third]) = sequenced();
    trio.keep_no_backlogs();
    trio.kill(second);
    fill(&mut trio, first, 0..30);
    ask(&mut trio, first, command("INCR warm"));
    trio.revive(second);
    trio.kill(first);
    fill(&mut trio, third, 20..40);
    ask(&mut trio, third, Op::Delete { key: key("k0") });
    ask(&mut trio, third, Op::Delete { key: key("none") });
    assert_eq!(ask(&mut trio, third, SIZE), "40");
}

#[test]
fn an_expired_key_of_a_small_database_does_not_count() {
    let (mut trio, [first, ..]) = sequenced();
    ask(&mut trio, first, command("SET brief v PX 50"));
    assert_eq!(ask(&mut trio, first, SIZE), "2");
    trio.pass_ms(60);
    assert_eq!(ask(&mut trio, first, SIZE), "1");
}

#[test]
fn the_keys_from_before_the_upgrade_are_counted_between_commands() {
    let mut trio = Trio::new();
    let [first, second, _] = replicas(&mut trio);
    for number in 0..3_000 {
        let body = mds_types::Body::Value("v".into());
        trio.store_as_old_release(&[1, 2, 3], key(&format!("k{number}")), body, None);
    }
    ask(&mut trio, first, command("SET k0 v"));
    trio.pass_ms(100);
    assert_eq!(ask(&mut trio, first, SIZE), "3000");
    for name in ["k0", "k999"] {
        ask(&mut trio, second, Op::Delete { key: key(name) });
    }
    fill(&mut trio, second, 9_990..9_995);
    trio.pass_ms(100);
    trio.kill(first);
    assert_eq!(ask(&mut trio, second, SIZE), "3003");
}

#[test]
fn the_totals_count_a_key_once_while_its_batch_is_not_merged() {
    let (mut trio, [first, second, _]) = sequenced();
    fill(&mut trio, first, 0..1_100);
    trio.kill(first);
    ask(&mut trio, second, command("DEL k0 k1"));
    let ops = [
        command("SET k0 v"),
        command("DEL k2"),
        command("SET k3 w"),
        SIZE,
    ];
    let tags = ops.map(|op| trio.submit(second, op, RequestOptions::default()));
    let answers = tags.map(|tag| text_of(wait(&mut trio, tag)));
    assert_eq!(answers, ["Ok", "1", "Ok", "1099"]);
    for node in trio.nodes.values() {
        assert_eq!(node.core.stats().sequencer_count_corrections, 0);
    }
}

/// A database that is first used while a replica is away. That one may have older keys.
fn first_used_without_a_replica() -> (Trio, [u64; 3]) {
    let mut trio = Trio::new();
    let nodes = replicas(&mut trio);
    trio.kill(nodes[2]);
    (trio, nodes)
}

#[test]
fn a_small_database_has_its_exact_size_before_its_keys_are_counted() {
    let (mut trio, [first, second, third]) = first_used_without_a_replica();
    assert_eq!(ask(&mut trio, first, SIZE), "0");
    fill(&mut trio, first, 0..30);
    ask(&mut trio, first, command("SET brief v PX 5"));
    trio.pass_ms(10);
    trio.revive(third);
    trio.kill(first);
    let ops = [
        command("DEL k0"),
        command("INCR new"),
        command("DEL k1"),
        SIZE,
    ];
    let tags = ops.map(|op| trio.submit(third, op, RequestOptions::default()));
    let answers = tags.map(|tag| text_of(wait(&mut trio, tag)));
    assert_eq!(answers, ["1", "1", "1", "29"]);
    ask(&mut trio, second, FLUSH);
    assert_eq!(ask(&mut trio, second, SIZE), "0");
}

#[test]
fn the_size_of_a_large_database_waits_for_its_count_or_is_refused() {
    let (mut trio, [first, second, third]) = first_used_without_a_replica();
    let value = Bytes::from(vec![0; 256 * 1024]);
    for name in 0..20 {
        let put = Op::Put {
            key: key(&name.to_string()),
            value: value.clone(),
            expires_at_ms: None,
        };
        ask(&mut trio, first, put);
    }
    let refusal = ask(&mut trio, second, SIZE);
    assert!(refusal.contains("needs all of its replicas"), "{refusal}");
    trio.revive(third);
    let tag = trio.submit(second, SIZE, RequestOptions::default());
    trio.pass_ms(3_000);
    assert_eq!(ask(&mut trio, second, command("INCR other")), "1");
    assert_eq!(trio.answer(tag), None);
    trio.enter(5);
    assert_eq!(text_of(wait(&mut trio, tag)), "21");
}

#[test]
fn a_sequencer_with_a_gap_builds_the_index_of_a_small_database() {
    let (mut trio, [first, ..]) = first_used_without_a_replica();
    for number in 0..300 {
        ask(&mut trio, first, command(&format!("HSET d{number} g x")));
    }
    ask(&mut trio, first, command("FT.CREATE i SCHEMA g TAG"));
    trio.pass_ms(100);
    let reply = ask(&mut trio, first, command("FT.SEARCH i @g:{x} LIMIT 0 0"));
    assert!(reply.contains("300"), "{reply}");
}
