//! How often a sequencer waits for the disk. The memory engine has no read without waiting, so all
//! flushed records are cold.

use mds_commands::PageCache;
use mds_exec::Script;

use super::sequencer::{ask, command, key, pipelined, sequenced, text_of, wait};
use super::*;

/// Writes these commands, moves their records into the engine, and then submits `reads` together.
/// Returns the replies, and the number of times that the sequencer has waited for the engine.
fn read_cold(writes: impl Iterator<Item = String>, reads: Vec<Op>) -> (Vec<String>, u64) {
    let (mut trio, [first, ..]) = sequenced();
    let tags = Vec::from_iter(writes.map(|text| trio.submit(first, command(&text), pipelined())));
    for tag in tags {
        wait(&mut trio, tag).unwrap();
    }
    ask(&mut trio, first, command("INCR warm"));
    trio.pass_ms(10);
    trio.node(first).io.store().freeze().unwrap();
    trio.run();
    trio.node(first).core.layers.proposer.evaluator.pages = PageCache::new(0);
    let reader = trio.node(first).io.store().reader();
    let before = reader.stats().engine_waits;
    let tags = Vec::from_iter(
        reads
            .into_iter()
            .map(|op| trio.submit(first, op, pipelined())),
    );
    let replies = tags
        .iter()
        .map(|tag| text_of(wait(&mut trio, *tag)))
        .collect();
    (replies, reader.stats().engine_waits - before)
}

fn strings(count: u64) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("SET s{number} {number}"))
}

fn long_hash(fields: u64) -> impl Iterator<Item = String> {
    (0..fields).map(|number| format!("HSET h {number} {number:0>1000}"))
}

fn script(text: &str) -> Op {
    let script = Script::new(text.to_owned().into(), Vec::new(), Vec::new());
    Op::Update {
        keys: vec![key("warm")],
        program: script.unwrap().into(),
    }
}

#[test]
fn the_named_keys_of_all_waiting_commands_are_read_together() {
    for count in [64, 640] {
        let read = |number| match number % 2 {
            0 => Op::Get {
                key: key(&format!("s{number}")),
            },
            _ => command(&format!("MGET s{number}")),
        };
        let (replies, waits) = read_cold(strings(count), (0..count).map(read).collect());
        assert_eq!(
            replies,
            Vec::from_iter((0..count).map(|number| number.to_string()))
        );
        assert_eq!(waits, count / 64);
    }
}

#[test]
fn the_keys_of_scripts_are_read_together_also_across_plain_commands() {
    let reads = (0..50).flat_map(|number| {
        let text = format!("return redis.call('GET', 's{number}')");
        [script(&text), Op::Get { key: key("warm") }]
    });
    let (replies, waits) = read_cold(strings(50), reads.collect());
    assert_eq!(replies[98..], ["49", "4"]);
    assert_eq!(waits, 2);
}

#[test]
fn a_script_that_finds_its_keys_one_by_one_reads_each_once() {
    let text = "local key = 0 for _ = 1, 100 do key = redis.call('GET', 's' .. key) + 1 end \
        return key";
    assert_eq!(
        read_cold(strings(100), vec![script(text)]),
        (vec!["100".to_owned()], 100)
    );
}

#[test]
fn a_script_that_computes_with_its_values_names_all_keys_in_one_wave() {
    let text = "local sum = 0 for n = 0, 63 do sum = sum + redis.call('GET', 's' .. n) end \
        return sum";
    assert_eq!(
        read_cold(strings(64), vec![script(text)]),
        (vec!["2016".to_owned()], 2)
    );
}

#[test]
fn a_script_gets_a_wave_for_each_level_of_a_tree() {
    let text = "local sum = 0 for n = 1, 100 do sum = sum + #redis.call('HGET', 'h', n) end \
        return sum";
    let (replies, waits) = read_cold(long_hash(2_000), vec![script(text)]);
    assert_eq!(replies, ["100000"]);
    assert!(waits <= 10, "{waits}");
}

#[test]
fn a_script_that_loops_until_nil_sees_no_guessed_value() {
    let text = "local count = 0 while redis.call('RPOP', 'l') do count = count + 1 end \
        return count";
    let list = ["RPUSH l a b c".to_owned()].into_iter();
    assert_eq!(read_cold(list, vec![script(text)]).0, ["3"]);
}

#[test]
fn the_descent_to_a_range_leaves_waves_for_its_members() {
    let members = (0..4_000).map(|number| format!("ZADD z {number} {number:0>200}"));
    let (replies, waits) = read_cold(members, vec![command("ZREMRANGEBYRANK z 1000 1299")]);
    assert_eq!(replies, ["300"]);
    assert!(waits <= 25, "{waits}");
}

#[test]
fn pages_are_read_in_waves() {
    for fields in [200, 2_000] {
        let lookups = (0..50).map(|number| command(&format!("HSTRLEN h {number}")));
        let (replies, waits) = read_cold(long_hash(fields), lookups.collect());
        assert_eq!(replies, ["1000"; 50]);
        assert!((2..=6).contains(&waits), "{waits} for {fields} fields");

        let (replies, waits) = read_cold(long_hash(fields), vec![command("HKEYS h")]);
        assert_eq!(replies[0].split(' ').count() as u64, fields);
        assert!(waits <= 10 + fields / 100, "{waits} for {fields} fields");
    }
}
