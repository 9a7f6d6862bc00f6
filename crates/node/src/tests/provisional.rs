//! Commands whose node dies before it has answered.

use mds_commands::Reply;

use super::paxos::{STEPS_MAX, replicas, reply_of, update, voting};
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
