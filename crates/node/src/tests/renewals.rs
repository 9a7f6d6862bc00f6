//! Expiry beside a command that takes long, through three cores.

use mds_commands::Reply;
use mds_exec::{Program, Script};
use mds_types::database::client_key;

use super::sequencer::{key, sequenced, text_of, wait};
use super::*;

/// A held run looks like one that waits for the disk, so it has to end before a handover is due.
const SCRIPT_MS: u64 = 50;
const TTL_MS: u64 = 40;

/// A script on a key that needs a worker thread.
fn long_script(key: &Bytes, text: &str) -> Op {
    let text = format!("{text} for _ = 1, 1200000 do end");
    let script = Script::new(text.into(), vec![client_key(key)], Vec::new());
    let (keys, program) = (vec![key.clone()], script.unwrap().into());
    Op::Update { keys, program }
}

fn put_for_ms(trio: &Trio, key: &Bytes, ms: u64) -> Op {
    Op::Put {
        key: key.clone(),
        value: "v".into(),
        expires_at_ms: Some(trio.time().wall_ms() + ms),
    }
}

fn hold_workers(trio: &mut Trio) {
    for node in trio.nodes.values_mut() {
        (node.long_runs, node.runs) = (Some(Vec::new()), Some(Vec::new()));
    }
}

/// Lets the worker threads finish the runs that they have.
fn release_workers(trio: &mut Trio) {
    let now = trio.now;
    for node in trio.nodes.values_mut() {
        for run in node.long_runs.take().unwrap() {
            node.core.on_job_done(now, run.run(now, None));
        }
        for run in node.runs.take().unwrap() {
            (node.core).on_job_done(now, run.run(now, Some(&node.io.store().reader())));
        }
    }
}

#[test]
fn a_key_that_a_running_script_renews_is_not_read_as_absent() {
    let cases = [
        ("redis.call('pexpire', KEYS[1], 60000)", "v"),
        ("redis.call('get', KEYS[1])", "Nil"),
    ];
    for key in [key("lease"), "lease".into()] {
        for (text, expected) in cases {
            let (mut trio, _) = sequenced();
            let put = trio.submit(1, put_for_ms(&trio, &key, TTL_MS), Default::default());
            wait(&mut trio, put).unwrap();
            hold_workers(&mut trio);
            let script = trio.submit(2, long_script(&key, text), Default::default());
            trio.pass_ms(SCRIPT_MS);
            let get = || Op::Get { key: key.clone() };
            let reads = [1, 2, 3].map(|node| trio.submit(node, get(), Default::default()));
            trio.run();
            release_workers(&mut trio);
            wait(&mut trio, script).unwrap();
            for read in reads {
                assert_eq!(text_of(wait(&mut trio, read)), expected, "{key:?}");
            }
        }
    }
}

#[test]
fn a_ttl_does_not_run_while_its_write_waits_for_a_script() {
    let (mut trio, [_, second, _]) = sequenced();
    hold_workers(&mut trio);
    trio.submit(second, long_script(&key("k"), ""), Default::default());
    let lock = Op::Update {
        keys: vec![key("lock")],
        program: Program::builtin(["SET", "lock", "v", "NX", "PX", "40"]),
    };
    let lock = trio.submit(second, lock, Default::default());
    for (name, has_ttl) in [("relative", true), ("absolute", false)] {
        let options = RequestOptions {
            has_ttl,
            ..RequestOptions::default()
        };
        trio.submit(second, put_for_ms(&trio, &key(name), TTL_MS), options);
    }
    trio.pass_ms(SCRIPT_MS);
    release_workers(&mut trio);
    assert_eq!(wait(&mut trio, lock).map(paxos::reply_of), Ok(Reply::Ok));
    for (name, expected) in [("lock", "v"), ("relative", "v"), ("absolute", "Nil")] {
        let read = trio.submit(1, Op::Get { key: key(name) }, Default::default());
        assert_eq!(text_of(wait(&mut trio, read)), expected, "{name}");
    }
}
