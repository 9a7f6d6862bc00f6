//! Commands that read before they write, on real processes that are killed: nothing is counted
//! twice, and nothing that was answered is lost.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mds_testkit::client::Client;

use crate::cluster::lab::Lab;

/// Clients that count at a time, two through each node.
const COUNTERS: usize = 6;

pub(crate) fn voting(name: &str) -> Lab {
    let lab = Lab::start_set(name, &[], &[("MYDATASTORE_VOTES", "true")]);
    for node in 1..=3 {
        lab.wait_until("all members know votes", || {
            lab.metric(node, "feature_level") >= 1.0
        });
    }
    lab
}

/// What the counting clients have heard.
#[derive(Default)]
struct Counted {
    numbers: BTreeSet<i64>,
    unknown: i64,
}

#[test]
fn a_hot_counter_survives_the_death_of_any_node() {
    let lab = voting("votes");
    let (is_over, counted) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(Mutex::new(Counted::default())),
    );
    let clients = (0..COUNTERS).map(|client| {
        let (is_over, counted) = (is_over.clone(), counted.clone());
        let port = lab.resp_port(client % 3 + 1);
        std::thread::spawn(move || {
            let mut connection = None;
            while !is_over.load(Ordering::Relaxed) {
                let Some(connected) = &mut connection else {
                    connection = Client::connect(port).ok();
                    std::thread::sleep(Duration::from_millis(5));
                    continue;
                };
                let reply = connected.call(&["INCR", "counter"]);
                let mut counted = counted.lock().unwrap();
                match reply
                    .as_deref()
                    .map(|reply| (reply, reply.strip_prefix(':')))
                {
                    Ok((_, Some(number))) => {
                        let is_new = counted.numbers.insert(number.parse().unwrap());
                        assert!(is_new, "{number} was given out twice");
                    }
                    Ok((refusal, None)) if !refusal.starts_with("-UNKNOWN") => {}
                    // The node died with it, or lost the one that it had handed it to.
                    Ok(_) | Err(_) => {
                        counted.unknown += 1;
                        connection = None;
                    }
                }
            }
        })
    });
    let clients: Vec<_> = clients.collect();
    let wait_for = |more: usize| {
        let goal = counted.lock().unwrap().numbers.len() + more;
        lab.wait_until("they count", || {
            counted.lock().unwrap().numbers.len() >= goal
        });
    };
    wait_for(300);
    for node in 1..=3 {
        lab.act("kill-node", node);
        wait_for(300);
        lab.act("start-node", node);
        lab.wait_ready(node);
        wait_for(100);
    }
    is_over.store(true, Ordering::Relaxed);
    for client in clients {
        client.join().expect("a client");
    }
    let counted = counted.lock().unwrap();
    let answered = counted.numbers.len() as i64;
    let end: i64 = lab
        .connect(2)
        .call(&["GET", "counter"])
        .unwrap()
        .parse()
        .unwrap();
    println!(
        "{answered} counted, {} unknown, {end} in the end",
        counted.unknown
    );
    assert!((answered..=answered + counted.unknown).contains(&end));
    assert!(counted.numbers.last() <= Some(&end));
    lab.wait_equal();
    lab.stop();
}

#[test]
fn one_of_many_gets_a_lock_and_it_expires() {
    let lab = voting("locks");
    let holders: Vec<String> = (1..=3)
        .map(|node| {
            let me = format!("client {node}");
            lab.connect(node)
                .call(&["SET", "lock", &me, "NX", "PX", "3600000"])
                .unwrap()
        })
        .collect();
    assert_eq!(holders, ["+OK", "(nil)", "(nil)"]);
    let mut client = lab.connect(2);
    assert_eq!(client.call(&["DELIFEQ", "lock", "client 2"]).unwrap(), ":0");
    // With XX, this changes only an expiry time that `SET` has stored.
    let shortened = client.call(&["PEXPIRE", "lock", "100", "XX"]).unwrap();
    assert_eq!(shortened, ":1");
    lab.wait_until("the lock is free", || {
        client.call(&["SET", "lock", "client 2", "NX"]).unwrap() == "+OK"
    });
    assert_eq!(client.call(&["GETDEL", "lock"]).unwrap(), "client 2");
    assert_eq!(client.call(&["PERSIST", "lock"]).unwrap(), ":0");
    lab.stop();
}
