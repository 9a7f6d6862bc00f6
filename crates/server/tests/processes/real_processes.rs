//! Nodes that are killed, frozen, wiped, stopped in order, and spoken to badly. `MDS_CHAOS_SECONDS`
//! makes the long tests longer.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::cluster::lab::{Lab, PATIENCE, mydatastore};
use crate::cluster::load::{Load, check_all};
use crate::cluster::timing::judge_time;

/// How long a test that breaks things goes on.
fn chaos_time() -> Duration {
    let seconds = std::env::var("MDS_CHAOS_SECONDS")
        .ok()
        .and_then(|s| s.parse().ok());
    Duration::from_secs(seconds.unwrap_or(8))
}

#[test]
fn nothing_acknowledged_is_lost_and_nobody_waits_when_nodes_are_killed() {
    let lab = Lab::start("kill");
    let load = Load::start(&lab);
    load.wait_for(500);
    let began = Instant::now();
    // A plain write does not depend on another node, so a kill costs it no error. The exception
    // is the time after a slow sync, which a busy disk causes now and then: plain writes are then
    // forwarded to a proposer, and each of the four other writers may have one there when it is
    // killed. Every node must therefore be killed at least once without any error.
    let mut was_killed_without_errors = [false; 3];
    for node in (1..=3).cycle() {
        let unknown_outcomes = load.kill_and_restart(&lab, node);
        assert!(unknown_outcomes <= 4, "{unknown_outcomes} at node {node}");
        was_killed_without_errors[node - 1] |= unknown_outcomes == 0;
        if was_killed_without_errors == [true; 3] && began.elapsed() >= chaos_time() {
            break;
        }
        assert!(
            began.elapsed() < chaos_time() + 3 * PATIENCE,
            "every kill of a node cost errors: {was_killed_without_errors:?}"
        );
    }
    let acked = load.finish();
    assert!(acked.len() > 1_000);
    for node in 1..=3 {
        check_all(&lab, node, &acked);
    }
    lab.wait_equal();
    lab.stop();
}

#[test]
fn with_two_of_three_dead_requests_fail_fast_with_numbers_and_work_again_after_a_restart() {
    let lab = Lab::start("two-dead");
    let mut client = lab.connect(1);
    assert_eq!(client.call(&["SET", "k", "v"]).unwrap(), "+OK");
    lab.act("kill-node", 2);
    lab.act("kill-node", 3);
    for command in [&["SET", "k", "w"][..], &["GET", "k"], &["DEL", "k"]] {
        let began = Instant::now();
        let reply = client.call(command).unwrap();
        println!("{command:?}: {reply} after {:?}", began.elapsed());
        // A Paxos round is refused before it has asked any replica.
        let answers = u8::from(command[0] != "DEL");
        assert!(
            reply.contains(&format!("needed 2, got {answers} of 3")),
            "{reply}"
        );
    }

    let (status, body) = lab.http(1, "GET", "/v1/kv/k", b"");
    assert_eq!(status, 503);
    assert!(
        body.contains("\"needed\":2") && body.contains("\"got\":1"),
        "{body}"
    );
    lab.act("start-node", 2);
    let began = Instant::now();
    while client.call(&["GET", "k"]).unwrap() != "v" {
        assert!(began.elapsed() < PATIENCE, "two of three do not work again");
        std::thread::sleep(Duration::from_millis(10));
    }
    println!("works again {:?} after the restart", began.elapsed());
    assert_eq!(client.call(&["SET", "k", "w"]).unwrap(), "+OK");
    lab.stop();
}

#[test]
fn a_stopped_process_harms_nobody_and_catches_up_when_it_goes_on() {
    let lab = Lab::start("pause");
    let load = Load::start(&lab);
    load.wait_for(300);
    load.set_up(3, false);
    lab.act("pause-node", 3);
    let began = Instant::now();
    while began.elapsed() < chaos_time() {
        load.wait_for(200);
    }
    lab.act("resume-node", 3);
    // After so long the others have closed its connections; until it has dialled anew it refuses.
    lab.wait_writable(3);
    load.set_up(3, true);
    load.wait_for(300);
    let acked = load.finish();
    check_all(&lab, 3, &acked);
    lab.wait_equal();
    lab.stop();
}

#[test]
fn a_wiped_node_is_a_new_one_that_waits_and_answers_nothing_from_emptiness() {
    let lab = Lab::start("wipe");
    let mut client = lab.connect(1);
    for number in 0..50 {
        assert_eq!(
            client.call(&["SET", &format!("k{number}"), "v"]).unwrap(),
            "+OK"
        );
    }
    let before = lab.status(3)["node"]["id"].clone();
    lab.act("wipe-node", 3);
    lab.act("start-node", 3);
    lab.wait_standing(3, "waiting");
    assert_ne!(lab.status(3)["node"]["id"], before, "another node");
    let mut wiped = lab.connect(3);
    assert!(
        wiped
            .call(&["MDS.CONSISTENCY", "R", "1"])
            .unwrap()
            .starts_with('+')
    );
    for number in 0..50 {
        // Even at R=1: it asks those that have the data, never its own empty disk. While it is not
        // connected to them yet it says so; it never says "absent".
        let began = Instant::now();
        loop {
            let read = wiped.call(&["GET", &format!("k{number}")]).unwrap();
            if read == "v" {
                break;
            }
            assert!(
                read.starts_with("-QUORUM") || read.starts_with("-LOADING"),
                "{read}"
            );
            assert!(began.elapsed() < PATIENCE, "{read}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
    lab.stop();
}

#[test]
fn hostile_input_gets_an_error_and_harms_nobody() {
    let lab = Lab::start("hostile");
    let mut client = lab.connect(1);
    assert_eq!(client.call(&["SET", "k", "v"]).unwrap(), "+OK");

    // Bytes that make no sense, at every port.
    for port in [lab.resp_port(1), lab.http_port(1), lab.peer_port(1)] {
        for garbage in [
            &[0u8; 64][..],
            &[0xff; 4096],
            b"*1000000000\r\n",
            b"GET / HTTP/9.9\r\n\r\n",
        ] {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            stream
                .set_read_timeout(Some(Duration::from_secs(5)))
                .unwrap();
            let _ = stream.write_all(garbage);
            let _ = stream.shutdown(std::net::Shutdown::Write);
            let mut answer = Vec::new();
            let _ = stream.read_to_end(&mut answer);
        }
    }
    let datagrams = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    for size in [0, 1, 100, 1_400, 60_000] {
        datagrams
            .send_to(&vec![0xa5; size], ("127.0.0.1", lab.peer_port(1)))
            .unwrap();
    }

    // Too large.
    let reply = client.call(&["SET", &"k".repeat(33 * 1024), "v"]).unwrap();
    assert!(
        reply.starts_with("-ERR") && reply.contains("32768"),
        "{reply}"
    );
    let big = vec![b'v'; 17 * 1024 * 1024];
    let (status, _) = lab.http(1, "PUT", "/v1/kv/big", &big);
    assert_eq!(status, 413);
    let mut other = lab.connect(1);
    let reply = other.call_bytes(&[b"SET", b"big", &big]);
    assert!(reply.is_err() || reply.unwrap().starts_with('-'));

    // A second process on the same directory, a port in use, a directory that is a file.
    let (code, said) = lab.serve_again(1, 500, &[]);
    assert_ne!(code, 0);
    assert!(said.contains("another process is using"), "{said}");
    let fresh = lab.dir().join("fresh");
    let (code, said) = lab.serve_again(1, 0, &["--data-dir", fresh.to_str().unwrap()]);
    assert_ne!(code, 0);
    assert!(said.contains("cannot listen on"), "{said}");
    let file = lab.dir().join("file");
    std::fs::write(&file, "not a directory").unwrap();
    let (code, said) = lab.serve_again(1, 500, &["--data-dir", file.to_str().unwrap()]);
    assert_ne!(code, 0);
    assert!(said.contains("data directory"), "{said}");
    assert!(!said.contains("panicked"), "{said}");

    assert_eq!(client.call(&["GET", "k"]).unwrap(), "v", "and all is well");
    for node in 1..=3 {
        assert!(!lab.log(node).contains("panicked"), "{}", lab.log(node));
    }
    lab.stop();
}

#[test]
fn a_full_cycle_of_stop_and_start_keeps_everything_and_sigterm_ends_a_node_in_time() {
    let lab = Lab::start("cycle");
    let mut client = lab.connect(2);
    for number in 0..200 {
        let (key, value) = (format!("k{number}"), "x".repeat(number * 50));
        assert_eq!(client.call(&["SET", &key, &value]).unwrap(), "+OK");
    }
    let began = Instant::now();
    lab.act("stop-node", 2);
    judge_time("a node stops", began.elapsed(), Duration::from_secs(10));
    // A node that has to give up on its threads does not log this.
    assert!(lab.log(2).contains("stopped"), "{}", lab.log(2));
    lab.act("start-node", 2);
    lab.wait_ready(2);
    let left = lab.stop_and_keep();
    let lab = Lab::resume(left);
    let mut client = lab.connect(3);
    for number in 0..200 {
        let value = "x".repeat(number * 50);
        assert_eq!(client.call(&["GET", &format!("k{number}")]).unwrap(), value);
    }
    lab.stop();
}

#[test]
fn config_fits_a_pager() {
    let (code, said) = mydatastore(&["config"]);
    let widest = said.lines().map(|line| line.chars().count()).max();
    assert_eq!((code, widest), (0, Some(100)));
}

#[test]
fn the_command_line_talks_to_a_cluster() {
    let lab = Lab::start("cli");
    let node = format!("127.0.0.1:{}", lab.http_port(2));
    let run = |args: &[&str]| mydatastore(&[args, &["--node", &node]].concat());
    assert_eq!(run(&["put", "greeting", "hello"]).0, 0);
    assert_eq!(run(&["get", "greeting"]), (0, "hello".to_owned()));
    assert_eq!(run(&["get", "nothing"]).0, 1);
    let (code, said) = run(&["status"]);
    assert_eq!(code, 0);
    assert!(said.contains("node-1") && said.contains("node-3"), "{said}");
    let (code, said) = run(&["ring", "--json"]);
    assert_eq!(code, 0);
    assert!(
        serde_json::from_str::<serde_json::Value>(&said).is_ok(),
        "{said}"
    );
    assert_eq!(run(&["del", "greeting"]).0, 0);
    assert_eq!(run(&["get", "greeting"]).0, 1);
    // The original system's own endpoints.
    let (status, _) = lab.http(1, "GET", "/set?key=a&value=b", b"");
    assert_eq!(status, 200);
    let (status, body) = lab.http(3, "GET", "/get?key=a", b"");
    assert_eq!(status, 200);
    assert!(body.contains("\"Value\":\"b\""), "{body}");
    let (status, body) = lab.http(1, "GET", "/metrics", b"");
    assert_eq!(status, 200);
    assert!(body.contains("mydatastore_"), "{body}");
    lab.stop();
}
