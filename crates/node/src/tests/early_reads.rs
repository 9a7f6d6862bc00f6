//! Reads that are answered while a batch is being synced.

use super::run_ahead::set_stores_slow;
use super::sequencer::{STEPS_MAX, ask, command, key, pipelined, sequenced, text_of, wait};
use super::*;

const WRITER: u64 = 1;
const READER: u64 = 2;

fn submit(trio: &mut Trio, node: u64, connection: u64, text: &str) -> u64 {
    let op = match text.strip_prefix("GET ") {
        Some(name) => Op::Get { key: key(name) },
        None => command(text),
    };
    let options = RequestOptions {
        connection,
        is_read_command: !text.starts_with("INCR"),
        ..pipelined()
    };
    trio.submit(node, op, options)
}

/// The key `warm` holds 3, and no store syncs the batch that writes `pending`.
fn with_pending_batch() -> (Trio, [u64; 3]) {
    let (mut trio, nodes) = sequenced();
    trio.pass_ms(10);
    set_stores_slow(&mut trio, true);
    submit(&mut trio, nodes[0], WRITER, "INCR pending");
    trio.run();
    (trio, nodes)
}

#[test]
fn reads_of_other_keys_do_not_wait_for_the_sync() {
    let (mut trio, nodes) = with_pending_batch();
    for node in nodes {
        submit(&mut trio, node, WRITER, "INCR ahead");
        // Together they are more than one run takes.
        for _ in 0..15 {
            for tag in ["GET warm"; 100].map(|text| submit(&mut trio, node, READER, text)) {
                assert_eq!(trio.answer(tag).map(text_of).unwrap(), "3");
            }
        }
        let program = submit(&mut trio, node, READER, "MGET warm");
        assert!(trio.answer(program).unwrap().is_ok());
    }
    assert!(trio.answers.is_empty());
}

#[test]
fn a_read_does_not_wait_for_the_batch_of_its_own_run() {
    let (mut trio, [first, ..]) = sequenced();
    set_stores_slow(&mut trio, true);
    let write = submit(&mut trio, first, WRITER, "INCR pending");
    let read = submit(&mut trio, first, READER, "GET warm");
    assert_eq!(trio.answer(read).map(text_of).unwrap(), "3");
    assert!(trio.answer(write).is_none());
}

#[test]
fn a_read_waits_for_writes_of_its_keys_and_for_its_connection() {
    let cases: [&[(u64, &str)]; 6] = [
        &[(READER, "GET pending")],
        &[(READER, "GET pending"), (READER, "GET warm")],
        &[(WRITER, "GET warm")],
        &[(WRITER, "INCR ahead"), (READER, "GET ahead")],
        &[(READER, "SORT_RO list BY pending*")],
        &[(0, "GET warm")],
    ];
    for commands in cases {
        let (mut trio, [first, ..]) = with_pending_batch();
        for (connection, text) in commands {
            submit(&mut trio, first, *connection, text);
            trio.run();
        }
        assert!(trio.answers.is_empty(), "{commands:?}");
        set_stores_slow(&mut trio, false);
        trio.run();
        assert_eq!(trio.answers.len(), 1 + commands.len(), "{commands:?}");
    }
}

#[test]
fn a_read_waits_for_a_flush() {
    let (mut trio, [first, ..]) = sequenced();
    set_stores_slow(&mut trio, true);
    trio.submit(first, Op::flush(0), pipelined());
    trio.run();
    let read = submit(&mut trio, first, READER, "GET warm");
    assert!(trio.answer(read).is_none());
}

#[test]
fn a_sequencer_without_a_majority_answers_no_read() {
    let (mut trio, [first, second, third]) = with_pending_batch();
    trio.frozen.extend([id(second), id(third)]);
    let read = submit(&mut trio, first, READER, "GET warm");
    assert!(trio.answer(read).is_none());
}

#[test]
fn a_read_whose_answer_is_lost_does_not_see_the_next_write_of_its_connection() {
    for steps in 0..2 * STEPS_MAX {
        let (mut trio, [first, _, third]) = with_pending_batch();
        trio.unanswered.insert((id(third), id(first)));
        let tags = ["GET warm", "INCR warm"].map(|text| {
            let tag = submit(&mut trio, third, READER, text);
            trio.run();
            tag
        });
        set_stores_slow(&mut trio, false);
        for _ in 0..steps {
            trio.step();
        }
        trio.kill(first);
        assert_eq!(tags.map(|tag| text_of(wait(&mut trio, tag))), ["3", "4"]);
        assert_eq!(ask(&mut trio, third, command("GET warm")), "4");
    }
}
