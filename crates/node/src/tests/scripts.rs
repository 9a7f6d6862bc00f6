//! Scripts that take long, find their keys, or cannot be done.

use mds_commands::Reply;
use mds_exec::Script;

use super::paxos::{KEYS, replicas, reply_of, update, voting};
use super::*;

/// Counts, and then goes on for too long for the thread of a core.
const SLOW: &str = "local n = redis.call('incr', KEYS[1]) for _ = 1, 2e6 do end return n";

pub(super) fn eval(text: &'static str, keys: &[&'static str]) -> Op {
    let keys: Vec<Bytes> = keys.iter().copied().map(Bytes::from).collect();
    let program = Script::new(text.into(), keys.clone(), Vec::new())
        .unwrap()
        .into();
    Op::Update { keys, program }
}

/// What clients hear that ask at the same time.
fn together<const N: usize>(trio: &mut Trio, ops: [Op; N]) -> [Result<Reply, RequestError>; N] {
    let tags = ops.map(|op| trio.submit(1, op, RequestOptions::default()));
    tags.map(|tag| trio.wait_for(tag, "a command").map(reply_of))
}

/// Begins a long run on a key, and keeps it from ending.
fn held_up(trio: &mut Trio, node: u64) -> (u64, WorkerJob) {
    trio.node(node).long_runs = Some(Vec::new());
    let tag = trio.submit(node, eval(SLOW, &KEYS[..1]), RequestOptions::default());
    trio.pass_ms(50);
    (tag, trio.node(node).long_runs.take().unwrap().remove(0))
}

#[test]
fn other_keys_go_on_while_a_script_runs() {
    let mut trio = voting();
    let [first, ..] = replicas(&mut trio, KEYS[0]);
    let (slow, run) = held_up(&mut trio, first);
    assert_eq!(trio.command(first, "INCR {t}b"), Ok(Reply::Integer(1)));
    assert_eq!(trio.get(first, KEYS[0]), Ok(None));
    let now = trio.now;
    trio.node(first).core.on_job_done(now, run.run(now, None));
    assert_eq!(
        trio.wait_for(slow, SLOW).map(reply_of),
        Ok(Reply::Integer(1))
    );
}

#[test]
fn a_run_that_ends_after_its_client_was_refused_stores_nothing() {
    let mut trio = voting();
    let [first, ..] = replicas(&mut trio, KEYS[0]);
    let (slow, run) = held_up(&mut trio, first);
    let done = run.run(trio.now, None);
    assert!(matches!(
        trio.wait_for(slow, SLOW),
        Err(RequestError::Overloaded(_))
    ));
    let now = trio.now;
    trio.node(first).core.on_job_done(now, done);
    assert_eq!(trio.command(first, "INCR {t}a"), Ok(Reply::Integer(1)));
}

#[test]
fn long_and_short_commands_on_one_key_are_each_done_once_in_their_order() {
    let (short, long) = (|| update("INCR k"), || eval(SLOW, &["k"]));
    let heard = together(&mut voting(), [short(), short(), long(), long(), short()]);
    assert_eq!(
        heard,
        [1, 2, 3, 4, 5].map(|count| Ok(Reply::Integer(count)))
    );
}

#[test]
fn nobody_is_refused_for_what_another_one_asks() {
    let count = || update("INCR k");
    let wrong = eval("return redis.call('get', 'of another slot')", &["k"]);
    let [_, before, wrong, behind] = together(&mut voting(), [count(), count(), wrong, count()]);
    assert!(wrong.unwrap_err().to_string().contains("non local key"));
    assert_eq!(
        [before, behind],
        [Ok(Reply::Integer(2)), Ok(Reply::Integer(3))]
    );
}

#[test]
fn a_script_that_makes_up_a_key_asks_the_replicas_once() {
    let mut trio = voting();
    let add = "return redis.call('incr', '{t}job' .. redis.call('incr', KEYS[1]))";
    trio.ask_for(1, eval(add, &KEYS)).unwrap();
    let asked = trio.node(1).core.stats().replica_gets;
    assert_eq!(trio.ask_for(1, eval(add, &KEYS)), Ok(Reply::Integer(1)));
    assert_eq!(trio.node(1).core.stats().replica_gets, asked + 1);
}

#[test]
fn commands_that_are_left_for_the_next_vote_do_not_inherit_the_keys_that_others_found() {
    let finding = eval("return redis.call('incr', '{t}a')", &KEYS[1..]);
    let ops = [update("INCR {t}b"), finding, eval(SLOW, &KEYS[1..])];
    assert_eq!(
        together(&mut voting(), ops),
        [1, 1, 2].map(|count| Ok(Reply::Integer(count)))
    );
}

#[test]
fn a_long_script_gets_all_of_its_time_for_a_key_that_it_has_found_absent() {
    let long = "local n = redis.call('incr', '{t}new') for _ = 1, 3e6 do end return n";
    assert_eq!(
        voting().ask_for(1, eval(long, &KEYS)),
        Ok(Reply::Integer(1))
    );
}
