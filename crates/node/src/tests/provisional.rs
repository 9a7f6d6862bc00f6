//! Commands whose node dies before it has answered.

use mds_commands::Reply;
use mds_exec::Program;

use super::paxos::{KEYS, STEPS_MAX, replicas, reply_of, transaction, update, voting};
use super::sequencer::before_sequencer;
use super::*;

/// A key is 1, and its last replica's client counts it on. The first replica, which does that, dies
/// after so many steps; `is_alone`: nobody else has heard then of what it has stored. What the
/// client hears, and what the next one does.
pub(super) fn orphaned(steps: usize, is_alone: bool) -> [Result<Reply, RequestError>; 2] {
    let mut trio = voting();
    let [first, second, third] = replicas(&mut trio, "k");
    assert_eq!(trio.command(first, "INCR k"), Ok(Reply::Integer(1)));
    trio.pass_ms(50);
    if is_alone {
        trio.lost = [second, third].map(|other| (id(first), id(other))).into();
    }
    let tag = trio.submit(third, update("INCR k"), RequestOptions::default());
    for _ in 0..steps {
        trio.step();
    }
    trio.kill(first);
    trio.frozen.insert(id(first));
    let heard = trio.wait_for(tag, "INCR k").map(reply_of);
    [heard, trio.command(third, "INCR k")]
}

#[test]
fn what_a_command_came_to_is_found_out_when_its_node_is_gone() {
    let mut answered = 0;
    for steps in 0..STEPS_MAX {
        let [heard, next] = orphaned(steps, false);
        let Ok(Reply::Integer(next)) = next else {
            panic!("after {steps} steps: {next:?}");
        };
        match heard {
            Ok(reply) => {
                assert_eq!((reply, next), (Reply::Integer(2), 3), "after {steps} steps");
                answered += 1;
            }
            Err(RequestError::Undecided) => assert!((2..=3).contains(&next)),
            Err(error) => panic!("after {steps} steps: {error}"),
        }
    }
    // The others died before they had begun.
    assert!(answered > STEPS_MAX - 4, "{answered} of {STEPS_MAX}");
}

#[test]
fn what_no_majority_has_is_no_answer() {
    let [heard, next] = orphaned(STEPS_MAX, true);
    assert_eq!(heard, Err(RequestError::Undecided));
    assert_eq!(next, Ok(Reply::Integer(2)));
}

/// What befalls the node that a command was handed to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mishap {
    Dies,
    /// What it asks of others is lost for a while before it dies.
    DiesUnheard,
    /// The client's node gives it up, but it lives and goes on.
    IsGivenUp,
}

/// Whether a transaction that counts on these keys is answered, and done once, if its drafts are
/// confirmed and something goes wrong after so many steps.
pub(super) fn is_done_once(keys: &[&'static str], mishap: Mishap, steps: usize) -> bool {
    let mut trio = before_sequencer();
    let [first, second, third] = replicas(&mut trio, keys[0]);
    let commands: Vec<String> = keys.iter().map(|key| format!("INCR {key}")).collect();
    let count = || transaction(keys, &commands.join(";"));
    trio.ask_for(first, count()).unwrap();
    trio.pass_ms(50);
    trio.node(third).core.layers.config.acks_all_provisional = true;
    let tag = trio.submit(third, count(), RequestOptions::default());
    for _ in 0..steps {
        trio.step();
    }
    if let Mishap::DiesUnheard = mishap {
        trio.lost = [second, third].map(|other| (id(first), id(other))).into();
        trio.run();
    }
    let now = trio.time();
    match mishap {
        Mishap::IsGivenUp => {
            let Node { core, layers } = &mut trio.node(third).core;
            core.on_peer_lost(layers, now, id(first));
        }
        Mishap::Dies | Mishap::DiesUnheard => {
            trio.kill(first);
            trio.frozen.insert(id(first));
        }
    }
    let heard = trio.wait_for(tag, "the count").map(reply_of);
    trio.pass_ms(1_000);
    let all = |count| Ok(Reply::Array(vec![Reply::Integer(count); keys.len()]));
    [heard, trio.ask_for(second, count())] == [all(2), all(3)]
}

#[test]
fn a_command_with_confirmed_drafts_is_done_once_whenever_its_node_is_lost() {
    for keys in [&KEYS[..1], &KEYS[..]] {
        for mishap in [Mishap::Dies, Mishap::DiesUnheard, Mishap::IsGivenUp] {
            let wrong: Vec<usize> = (0..STEPS_MAX)
                .filter(|steps| !is_done_once(keys, mishap, *steps))
                .collect();
            assert!(
                wrong.is_empty(),
                "{keys:?}, {mishap:?}: after {wrong:?} steps"
            );
        }
    }
}

#[test]
fn in_a_database_nothing_is_popped_for_a_node_that_stands_still() {
    let mut trio = before_sequencer();
    let key = mds_types::database::key_in(0, b"jobs");
    let on_jobs = |words: &'static str| Op::Update {
        keys: vec![key.clone()],
        program: Program::builtin(words.split(' ')),
    };
    let [first, second, third] = replicas(&mut trio, std::str::from_utf8(&key).unwrap());
    trio.ask_for(first, on_jobs("RPUSH jobs a b")).unwrap();
    trio.submit(third, on_jobs("LPOP jobs"), RequestOptions::default());
    while !trio.node(first).core.layers.proposer.holds(&key) {
        trio.step();
    }
    trio.lost.insert((id(third), id(first)));
    trio.frozen.insert(id(third));
    assert_eq!(
        trio.ask_for(second, on_jobs("LPOP jobs")),
        Ok(Reply::text("a"))
    );
}

/// Else its client could overwrite the later value on condition that nothing has changed.
#[test]
fn a_late_answer_does_not_have_the_version_of_what_others_wrote_since() {
    let mut trio = voting();
    let [first, _, third] = replicas(&mut trio, "k");
    assert_eq!(trio.command(first, "INCRBY k 0"), Ok(Reply::Integer(0)));
    trio.pass_ms(50);
    let late = trio.submit(third, update("INCR k"), RequestOptions::default());
    let with_draft = (0..STEPS_MAX).find_map(|_| {
        trio.step();
        let now = trio.time();
        let core = &mut trio.node(third).core;
        core.with_proposer(now, Proposer::orphan_forwarded)
    });
    trio.run();
    let next = trio.submit(first, update("INCR k"), RequestOptions::default());
    let next = trio.wait_for(next, "the next count");
    let now = trio.time();
    trio.node(third)
        .core
        .with_proposer(now, with_draft.unwrap());
    match (trio.wait_for(late, "the first count"), next) {
        (Ok(Outcome::Updated { reply, version }), Ok(Outcome::Updated { version: next, .. })) => {
            assert_eq!(reply, Reply::Integer(1));
            assert!(version < next, "{version} stands for two values");
        }
        other => panic!("{other:?}"),
    }
}
