//! Scripts and transactions on real processes, one of which is killed.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mds_testkit::client::Client;

use crate::votes::voting;

/// Gives out the next number, up to a limit.
const LIMITER: &str = "local given = tonumber(redis.call('get', KEYS[1]) or '0') \
    if given >= tonumber(ARGV[1]) then return 'over' end \
    return redis.call('incr', KEYS[1])";

const LIMIT: usize = 900;

/// The numbers that were given out, and how many commands may have got one.
#[derive(Default)]
struct Given {
    numbers: BTreeSet<usize>,
    unknown: usize,
}

/// Takes numbers through one node until there are no more.
fn take_all(port: u16, hash: &str, given: &Mutex<Given>) {
    let limit = LIMIT.to_string();
    let mut connection = None;
    loop {
        let Some(connected) = &mut connection else {
            connection = Client::connect(port).ok();
            std::thread::sleep(Duration::from_millis(5));
            continue;
        };
        let mut run = |command, script| connected.call(&[command, script, "1", "limit", &limit]);
        // Each node has to be told the text, and again when it was started anew.
        let reply = match run("EVALSHA", hash) {
            Ok(refusal) if refusal.starts_with("-NOSCRIPT") => run("EVAL", LIMITER),
            reply => reply,
        };
        let mut given = given.lock().unwrap();
        match reply.as_deref() {
            Ok("over") => return,
            Ok(number) if number.starts_with(':') => {
                let is_new = given.numbers.insert(number[1..].parse().unwrap());
                assert!(is_new, "{number} was given out twice");
            }
            Ok(refusal) if !refusal.starts_with("-UNKNOWN") => {
                let codes = ["-QUORUM", "-LOADING", "-BUSY"];
                assert!(
                    codes.iter().any(|code| refusal.starts_with(code)),
                    "{refusal}"
                );
            }
            Ok(_) | Err(_) => {
                given.unknown += 1;
                connection = None;
            }
        }
    }
}

#[test]
fn a_limiter_keeps_its_limit_while_a_node_dies() {
    let lab = voting("scripts");
    let given = Arc::new(Mutex::new(Given::default()));
    let hash = lab.connect(1).call(&["SCRIPT", "LOAD", LIMITER]).unwrap();
    let takers = (0..6).map(|taker| {
        let (port, hash, given) = (lab.resp_port(taker % 3 + 1), hash.clone(), given.clone());
        std::thread::spawn(move || take_all(port, &hash, &given))
    });
    let takers: Vec<_> = takers.collect();
    let wait_for = |count: usize| {
        lab.wait_until("numbers are given out", || {
            given.lock().unwrap().numbers.len() >= count
        });
    };
    wait_for(LIMIT / 3);
    lab.act("kill-node", 1);
    wait_for(LIMIT / 2);
    lab.act("start-node", 1);
    for taker in takers {
        taker.join().expect("a client");
    }
    let given = given.lock().unwrap();
    let (answered, unknown) = (given.numbers.len(), given.unknown);
    println!("{answered} given out, {unknown} unknown");
    assert!(given.numbers.last() <= Some(&LIMIT));
    assert!(answered + unknown >= LIMIT);
    let end = lab.connect(2).call(&["GET", "limit"]).unwrap();
    assert_eq!(end, LIMIT.to_string());
    lab.stop();
}

/// Adds one to a number by reading it and writing what follows, if it is still there then.
fn add_one(client: &mut Client, key: &str) -> bool {
    let mut call = |words: &[&str]| client.call(words).unwrap();
    call(&["WATCH", key]);
    let before: u32 = call(&["GET", key]).parse().unwrap_or(0);
    call(&["MULTI"]);
    call(&["SET", key, &(before + 1).to_string()]);
    match call(&["EXEC"]).as_str() {
        "+OK" => true,
        "(nil)" => false,
        other => panic!("{other}"),
    }
}

#[test]
fn of_changes_that_watch_their_key_none_is_lost() {
    let lab = voting("transactions");
    // A single Redis has a port of its own, a thousand below.
    for ports_below in [0, 1_000] {
        let changers = (0..6).map(|changer| {
            let port = lab.resp_port(changer % 3 + 1) - ports_below;
            std::thread::spawn(move || {
                let mut client = Client::connect(port).unwrap();
                let done = (0..60).filter(|_| add_one(&mut client, "watched"));
                done.count()
            })
        });
        let changers: Vec<_> = changers.collect();
        let done = changers
            .into_iter()
            .map(|one| one.join().expect("a client"));
        let done: usize = done.sum();
        assert!(done > 6, "{done} were done");
        let mut client = Client::connect(lab.resp_port(1) - ports_below).unwrap();
        assert_eq!(client.call(&["GET", "watched"]).unwrap(), done.to_string());
    }
    lab.stop();
}
