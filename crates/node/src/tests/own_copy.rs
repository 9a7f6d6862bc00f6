//! Reads of the replica port. Functions that return a number count what clients must not see.

use std::cell::RefCell;

use mds_commands::Audience;
use mds_exec::{Program, Script, Transaction, Watched};
use mds_mutations::{Mutation, assert_noticed};

use super::sequencer::{ask, command, key, pipelined, sequenced, text_of, transaction, wait};
use super::*;
use crate::api::ScriptSettings;

fn stale() -> RequestOptions {
    RequestOptions {
        allows_stale: true,
        ..pipelined()
    }
}

fn read(trio: &mut Trio, node: u64, op: Op) -> String {
    let tag = trio.submit(node, op, stale());
    text_of(wait(trio, tag))
}

fn cut_off(trio: &mut Trio, node: u64) {
    for other in (1..=3).filter(|other| *other != node) {
        trio.lost
            .extend([(id(node), id(other)), (id(other), id(node))]);
    }
}

#[test]
fn a_replica_answers_without_the_others() {
    let (mut trio, [first, _, third]) = sequenced();
    ask(&mut trio, first, command("RPUSH list a b"));
    trio.pass_ms(100);
    cut_off(&mut trio, third);
    ask(&mut trio, first, command("INCR warm"));
    for (op, expected) in [
        (Op::Get { key: key("warm") }, "3"),
        (command("LRANGE list 0 -1"), "a b"),
        (command("GET missing"), "Nil"),
        (Op::Size { database: 0 }, "2"),
    ] {
        assert_eq!(read(&mut trio, third, op), expected);
    }
}

#[test]
fn a_replica_that_has_missed_batches_does_not_answer_from_its_copy() {
    let (mut trio, [first, _, third]) = sequenced();
    trio.pass_ms(100);
    cut_off(&mut trio, third);
    ask(&mut trio, first, command("INCR a"));
    ask(&mut trio, first, command("INCR a"));
    trio.lost.clear();
    let write = trio.submit(first, command("INCR b"), pipelined());
    let mut seen = BTreeSet::new();
    for _ in 0..20 {
        trio.step();
        seen.insert(read(
            &mut trio,
            third,
            transaction(&["a", "b"], "GET a;GET b"),
        ));
    }
    assert_eq!(text_of(wait(&mut trio, write)), "1");
    assert!(!seen.contains("Nil 1"), "{seen:?}");
    trio.pass_ms(1_000);
    assert_eq!(read(&mut trio, third, command("GET a")), "2");
}

#[test]
fn a_forwarded_read_has_the_version_of_the_writes_that_it_has_seen() {
    let (mut trio, [_, _, third]) = sequenced();
    let watched = vec![(key("absent"), Watched::Absent)];
    let read = Program::builtin(["GET", "warm"]);
    let watching = Op::Update {
        keys: vec![key("warm"), key("absent")],
        program: Transaction::new(vec![read], watched).into(),
    };
    let ops = ["INCR a", "INCR a", "STRLEN a", "INCR a", "STRLEN a"].map(command);
    let ops = ops.into_iter().chain([watching]);
    let tags = Vec::from_iter(ops.map(|op| trio.submit(third, op, pipelined())));
    let versions = tags.into_iter().map(|tag| match wait(&mut trio, tag) {
        Ok(Outcome::Updated { version, .. }) => version,
        other => panic!("{other:?}"),
    });
    let versions = Vec::from_iter(versions);
    assert!(versions.is_sorted(), "{versions:?}");
}

thread_local! {
    static CLUSTER: RefCell<Option<(Trio, u64)>> = const { RefCell::new(None) };
}

/// Commits one transaction in the middle of a script, as another thread would.
#[derive(Debug)]
struct WritesMeanwhile;

impl Audience for WritesMeanwhile {
    fn receivers(&self, _: &[u8], _: bool) -> usize {
        CLUSTER.with_borrow_mut(|cluster| {
            let (trio, sequencer) = cluster.as_mut().unwrap();
            if ask(trio, *sequencer, command("GET a")) == "1" {
                ask(trio, *sequencer, transaction(&["a", "b"], "INCR a;INCR b"));
                trio.pass_ms(100);
            }
        });
        0
    }
}

fn halves_of_transactions() -> usize {
    let (mut trio, [first, _, third]) = sequenced();
    ask(&mut trio, first, transaction(&["a", "b"], "INCR a;INCR b"));
    trio.pass_ms(100);
    trio.node(third).core.configure_scripts(ScriptSettings {
        audience: Some(Arc::new(WritesMeanwhile)),
        ..ScriptSettings::default()
    });
    let text = "local a = redis.call('get', KEYS[1]) redis.call('publish', 'c', '') \
                return {a, redis.call('get', 'b')}";
    let script = Script::new(text.into(), vec!["a".into()], Vec::new()).unwrap();
    let op = Op::Update {
        keys: vec![key("a")],
        program: script.into(),
    };
    trio.node(third).runs = Some(Vec::new());
    let tag = trio.submit(third, op, stale());
    trio.run();
    let job = trio.node(third).runs.take().unwrap().remove(0);
    assert!(job.reads_own_copy());
    let reader = trio.node(third).io.store().reader();
    let began = trio.now;
    CLUSTER.set(Some((trio, first)));
    let done = job.run(began, Some(&reader));
    let (mut trio, _) = CLUSTER.take().unwrap();
    let now = trio.now;
    trio.node(third).core.on_job_done(now, done);
    usize::from(text_of(wait(&mut trio, tag)) != "2 2")
}

#[test]
fn a_read_sees_no_half_of_a_transaction() {
    assert_noticed(Mutation::OwnCopyMixesBatches, halves_of_transactions);
}

/// The copy refuses a command, so the sequencer answers it. The replica's store is behind.
fn reads_that_go_back() -> usize {
    let (mut trio, [_, _, third]) = sequenced();
    trio.pass_ms(100);
    trio.node(third).is_store_slow = true;
    assert_eq!(read(&mut trio, third, command("INCR warm")), "4");
    usize::from(read(&mut trio, third, command("GET warm")) != "4")
}

#[test]
fn a_read_sees_no_older_state_than_the_one_before_it() {
    assert_noticed(Mutation::OwnCopyGoesBack, reads_that_go_back);
}

#[test]
fn a_read_after_a_message_sees_the_write_that_came_with_it() {
    let (mut trio, [first, _, third]) = sequenced();
    trio.pass_ms(100);
    trio.node(third).is_store_slow = true;
    ask(
        &mut trio,
        first,
        transaction(&["warm"], "INCR warm;PUBLISH news warm"),
    );
    assert_eq!(trio.heard[&id(third)], ["news warm"]);
    assert_eq!(read(&mut trio, third, command("GET warm")), "4");
}
