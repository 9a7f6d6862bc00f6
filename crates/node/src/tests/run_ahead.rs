//! Commands that run while the previous batch is in flight, and the answers of a sequencer's own
//! clients. Functions that return a number count what clients must not see.

use mds_mutations::{Mutation, assert_noticed};

use super::ability::with_one_replica;
use super::sequencer::{STEPS_MAX, ask, command, pipelined, sequenced, text_of, wait};
use super::*;

pub(super) fn set_stores_slow(trio: &mut Trio, is_slow: bool) {
    for node in trio.nodes.values_mut() {
        node.is_store_slow = is_slow;
    }
}

/// The first replica is the sequencer, and no store syncs its next batch.
fn with_slow_stores() -> (Trio, [u64; 3]) {
    let (mut trio, nodes) = sequenced();
    trio.pass_ms(10);
    trio.node(nodes[0]).core.layers.config.run_ahead_commands = 1;
    set_stores_slow(&mut trio, true);
    (trio, nodes)
}

/// Submits a command in a turn of its own.
fn send(trio: &mut Trio, node: u64, text: &str) -> u64 {
    let tag = trio.submit(node, command(text), pipelined());
    trio.run();
    tag
}

#[test]
fn commands_run_during_the_sync_and_share_the_next_batch() {
    let (mut trio, [first, ..]) = with_slow_stores();
    let batches = trio.node(first).core.stats().sequencer_batches;
    let tags = ["INCR k"; 4].map(|it| send(&mut trio, first, it));
    assert!(trio.answers.is_empty());
    // No further run ends.
    trio.node(first).runs = Some(Vec::new());
    set_stores_slow(&mut trio, false);
    let answers = tags.map(|tag| text_of(trio.answer(tag).unwrap()));
    assert_eq!(answers, ["1", "2", "3", "4"]);
    assert_eq!(trio.node(first).core.stats().sequencer_batches, batches + 2);
}

#[test]
fn a_command_that_joins_an_open_run_sees_the_current_time() {
    let (mut trio, [first, ..]) = with_slow_stores();
    send(&mut trio, first, "SET k v PX 20");
    let early = send(&mut trio, first, "GET k");
    trio.pass_ms(30);
    let late = send(&mut trio, first, "GET k");
    set_stores_slow(&mut trio, false);
    assert_eq!(
        [early, late].map(|it| text_of(wait(&mut trio, it))),
        ["v", "Nil"]
    );
}

#[test]
fn commands_run_ahead_of_a_flush_in_flight() {
    let (mut trio, [first, ..]) = with_slow_stores();
    trio.submit(first, Op::flush(0), pipelined());
    trio.run();
    let tag = send(&mut trio, first, "INCR warm");
    set_stores_slow(&mut trio, false);
    assert_eq!(text_of(wait(&mut trio, tag)), "1");
    assert_eq!(ask(&mut trio, first, Op::Size { database: 0 }), "1");
}

/// The sequencer is cut off after each number of steps. Its own node or another has the client.
fn increments_lost_or_repeated_by_a_takeover() -> usize {
    let is_wrong = |(steps, client): &(usize, usize)| {
        let (mut trio, nodes @ [first, second, _]) = with_slow_stores();
        let tags = ["INCR k", "GET k", "INCR k"].map(|it| send(&mut trio, nodes[*client], it));
        set_stores_slow(&mut trio, false);
        for _ in 0..*steps {
            trio.step();
        }
        trio.kill(first);
        ask(&mut trio, second, command("INCR other"));
        trio.revive(first);
        // A node that is cut off refuses the commands that have certainly had no effect.
        let answers = tags.map(|tag| match wait(&mut trio, tag) {
            Err(RequestError::Unavailable { .. }) if *client == 0 => "refused".to_owned(),
            answer => text_of(answer),
        });
        let seen = answers.join(" ") + " " + &ask(&mut trio, second, command("GET k"));
        !["1 1 2 2", "1 refused refused 1"].contains(&seen.as_str())
    };
    let cases = (0..STEPS_MAX).flat_map(|steps| [(steps, 0), (steps, 2)]);
    cases.filter(is_wrong).count()
}

/// A forwarder reconnects to the same sequencer, and resends a command that has run ahead.
fn increments_repeated_by_a_reconnect() -> usize {
    let (mut trio, [first, _, third]) = with_slow_stores();
    send(&mut trio, first, "INCR other");
    let tag = send(&mut trio, third, "INCR k");
    let (now, Node { core, layers }) = (trio.time(), &mut trio.node(third).core);
    layers.on_sequencer_lost(core, now, id(first));
    trio.run();
    set_stores_slow(&mut trio, false);
    let answer = text_of(wait(&mut trio, tag));
    usize::from(answer != "1" || ask(&mut trio, first, command("GET k")) != "1")
}

#[test]
fn what_has_run_ahead_takes_effect_once() {
    assert_noticed(
        Mutation::RunAheadAnswered,
        increments_lost_or_repeated_by_a_takeover,
    );
    assert_noticed(
        Mutation::ResentJoinsOpenRun,
        increments_repeated_by_a_reconnect,
    );
}

#[test]
fn the_only_replica_logs_no_answers_and_still_repeats_them_in_its_next_term() {
    let (mut trio, only) = with_one_replica();
    let old = "x".repeat(1_000);
    ask(&mut trio, only, command(&format!("SET k {old}")));
    trio.pass_ms(10);
    let takeovers = trio.node(only).core.stats().sequencer_takeovers;
    let tag = trio.submit(only, command("GETSET k new"), pipelined());
    // The store accepts the batch, and the term ends before it learns of that.
    set_stores_slow(&mut trio, true);
    trio.run();
    trio.node(only).core.is_store_open = false;
    trio.node(only).core.layers.sequencers.wake();
    trio.run();
    trio.node(only).core.is_store_open = true;
    set_stores_slow(&mut trio, false);
    trio.run();
    let (_, acceptor) = trio.node(only).io.acceptors().pop_first().unwrap();
    assert!(acceptor.pending().unwrap().bytes().len() < old.len());
    assert_eq!(text_of(wait(&mut trio, tag)), old);
    assert_eq!(
        trio.node(only).core.stats().sequencer_takeovers,
        takeovers + 1
    );
}

/// Like a slow script, a flush ends its run, and leaves the other commands to the next one.
#[test]
fn commands_that_many_short_runs_leave_over_do_not_time_out() {
    const FLUSHES: usize = 300;
    let (mut trio, [first, ..]) = sequenced();
    for _ in 0..FLUSHES {
        trio.submit(first, Op::flush(0), pipelined());
    }
    let steps = 0..FLUSHES * STEPS_MAX;
    let answers = steps.flat_map(|_| trio.step_for_us(10_000).into_values());
    assert_eq!(answers.take(FLUSHES).flatten().count(), FLUSHES);
}
