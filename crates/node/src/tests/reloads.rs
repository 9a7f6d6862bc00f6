//! Transactions and scripts that flush their database and write to it.

use mds_exec::Script;
use mds_types::database::slot_of_database;

use super::sequencer::{
    STEPS_MAX, ask, command, key, pipelined, sequenced, text_of, transaction, wait,
};
use super::*;

const SIZE: Op = Op::Size { database: 0 };

fn reload() -> Op {
    transaction(&["early", "n"], "INCR early;INCR n;FLUSHDB;INCRBY n 10")
}

fn script(text: &'static str) -> Op {
    let script = Script::new(text.into(), Vec::new(), Vec::new()).unwrap();
    Op::Update {
        keys: vec![key("n")],
        program: script.into(),
    }
}

fn values(trio: &mut Trio, node: u64) -> [String; 3] {
    ["warm", "early", "n"].map(|name| ask(trio, node, Op::Get { key: key(name) }))
}

#[test]
fn a_reload_is_atomic_and_runs_once_whenever_the_sequencer_fails() {
    for steps in 0..4 * STEPS_MAX {
        let (mut trio, [first, second, third]) = sequenced();
        let ops = [command("INCR n"), reload(), command("INCR n"), SIZE];
        let tags = ops.map(|op| trio.submit(third, op, pipelined()));
        for _ in 0..steps {
            trio.step();
        }
        trio.kill(first);
        assert_ne!(ask(&mut trio, second, SIZE), "0");
        let answers = tags.map(|tag| text_of(wait(&mut trio, tag)));
        assert_eq!(answers[2..], ["11", "1"], "after {steps} steps");
        assert_eq!(values(&mut trio, second), ["Nil", "Nil", "11"]);
    }
}

#[test]
fn a_reload_follows_an_empty_batch_and_survives_a_restart() {
    let (mut trio, [first, second, _]) = sequenced();
    let last_batch = |trio: &mut Trio| {
        trio.pass_ms(10);
        trio.node(first)
            .io
            .store()
            .acceptor(slot_of_database(0))
            .applied()
            .number
    };
    let before = last_batch(&mut trio);
    ask(&mut trio, second, reload());
    assert_eq!(last_batch(&mut trio), before + 2);
    trio.kill(second);
    trio.restart(second);
    let store = trio.node(second).io.store();
    let flushed = store
        .acceptor(slot_of_database(0))
        .last()
        .header()
        .flushed_after();
    let record = trio.node(first).io.store().reader().get(&key("n")).unwrap();
    assert_eq!(record.unwrap().version.hlc, flushed);
}

#[test]
fn the_flush_of_a_script_counts_only_if_the_script_succeeds() {
    let (mut trio, [first, ..]) = sequenced();
    let failing = script("redis.call('flushdb') redis.call('set', 'warm', 7) error('no')");
    let tags = [failing, command("INCR warm")].map(|op| trio.submit(first, op, pipelined()));
    assert_eq!(tags.map(|tag| text_of(wait(&mut trio, tag)))[1], "4");
    let reloading = script("redis.call('flushdb') return redis.call('incr', 'n')");
    assert_eq!(ask(&mut trio, first, reloading), "1");
    assert_eq!(values(&mut trio, first), ["Nil", "Nil", "1"]);
}

#[test]
fn a_reload_replaces_the_search_indexes() {
    let (mut trio, [first, ..]) = sequenced();
    let create = "FT.CREATE i SCHEMA f TAG";
    let mut run = |text: &str| ask(&mut trio, first, transaction(&["n"], text));
    run(&format!("{create};HSET older f x"));
    run(&format!(
        "HSET old f x;FT.SEARCH i *;FLUSHDB;HSET one f x;{create};HSET two f x"
    ));
    let found = run("FT.SEARCH i @f:{x} NOCONTENT");
    assert!(
        found.contains("one") && found.contains("two") && !found.contains("old"),
        "{found}"
    );
    run("FLUSHDB;HSET one f x");
    assert!(run("FT.SEARCH i *").contains("Error"));
}
