//! The lab with real processes: what scripts rely on, and what must never be lost.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::lab::{Lab, PATIENCE, mydatastore};
use crate::cluster::timing::judge_time;

const PROGRAM: &str = env!("CARGO_BIN_EXE_mydatastore");

#[test]
fn nothing_acknowledged_is_lost_whatever_happens_to_a_node() {
    let lab = Lab::start("faults");
    lab.put(&[1], "first", "1");
    assert_eq!(lab.get(&[3], "first"), "1");

    lab.act("kill-node", 2);
    lab.says("node 2 was killed on request");
    lab.put(&[1], "while 2 is dead", "2");
    assert_eq!(lab.get(&[3], "while 2 is dead"), "2");
    // A client that knows several nodes goes to one that lives.
    lab.put(&[2, 1], "by way of the next", "3");

    lab.act("kill-node", 3);
    // The refusal does not wait for the timeout, which is far longer than this test's patience.
    let start = Instant::now();
    let failed = lab.client(&[1], &["get", "first", "--timeout-ms", "600000"]);
    assert_eq!(failed.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&failed.stderr).contains("needed 2, got 1 of 3"));
    assert!(start.elapsed() < PATIENCE);

    lab.act("start-node", 2);
    lab.says("node 2 was started");
    lab.eventually(&[1], &["get", "first"]);
    lab.act("start-node", 3);
    lab.act("pause-node", 3);
    lab.eventually(&[1], &["put", "while 3 is frozen", "4"]);
    lab.act("resume-node", 3);
    lab.eventually(&[1], &["digest"]);
    for (key, value) in [
        ("first", "1"),
        ("while 2 is dead", "2"),
        ("while 3 is frozen", "4"),
    ] {
        for node in 1..=3 {
            assert_eq!(lab.get(&[node], key), value);
        }
    }
    // A frozen node hears of the end as well.
    lab.act("pause-node", 1);
    let left = lab.stop_and_keep();
    let lab = Lab::resume(left);
    assert_eq!(lab.get(&[2], "by way of the next"), "3");
    lab.stop();
}

#[test]
fn a_death_is_told_and_a_lost_supervisor_is_survived() {
    let lab = Lab::start("supervisor");
    lab.put(&[1], "key", "value");
    // SAFETY: a signal to a process that the lab has just told us.
    assert_eq!(unsafe { libc::kill(lab.pid(2), libc::SIGKILL) }, 0);
    let told = lab.says("DIED unexpectedly");
    assert!(
        told.contains("node 2") && told.contains("signal 9"),
        "{told}"
    );

    let second = Command::new(PROGRAM)
        .args(["lab", "--dir"])
        .arg(lab.dir())
        .output()
        .unwrap();
    assert_eq!(second.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&second.stderr).contains("already running"));

    let survivor = lab.pid(1);
    let left = lab.kill_supervisor();
    let lab = Lab::resume(left);
    assert_eq!(
        lab.pid(1),
        survivor,
        "a running node is taken over, not started again"
    );
    assert_eq!(lab.get(&[2], "key"), "value");

    lab.act("wipe-node", 3);
    assert!(!lab.dir().join("node-3/data").exists());
    lab.act("start-node", 3);
    // It coordinates, but does not answer from its emptiness.
    lab.eventually(&[3], &["get", "key"]);
    assert_eq!(lab.get(&[3], "key"), "value");
    lab.stop();
}

#[test]
fn regions_are_apart_and_serve_while_one_is_cut_off() {
    let options = "--regions us=2,eu=1 --round-trip 120ms --r local --w local";
    let lab = Lab::start_with("regions", &Vec::from_iter(options.split(' ')));
    let act = |words: &[&str]| {
        let dir = lab.dir().to_str().unwrap();
        mydatastore(&[&["lab", "--dir", dir], words].concat()).0
    };
    let health = |node| -> Value {
        let status = lab.client(&[node], &["status", "--json"]).stdout;
        serde_json::from_slice::<Value>(&status).unwrap()["health"].take()
    };
    let began = Instant::now();
    let written = lab.http(1, "PUT", "/v1/kv/everywhere?w=each", b"1");
    assert_eq!(written.0, 200, "{written:?}");
    assert!(began.elapsed().as_millis() >= 120);
    let mut round_trip_ms = 0;
    lab.wait_until("the round trip is measured", || {
        let measured = health(1)["regions"][0]["round_trips_ms"]["us"].as_u64();
        round_trip_ms = measured.unwrap_or(0);
        round_trip_ms >= 120
    });
    let round_trip = Duration::from_millis(round_trip_ms);
    judge_time("a round trip", round_trip, Duration::from_millis(180));
    let shown = String::from_utf8(lab.client(&[1], &["status"]).stdout).unwrap();
    for expected in ["N=eu=1,us=2 R=local", "to eu", "us has the majority"] {
        assert!(shown.contains(expected), "{shown}");
    }

    assert_eq!(act(&["cut-region", "mars"]), 2);
    assert_eq!(act(&["cut-region", "eu"]), 0);
    let refused = lab.client(&[1], &["get", "everywhere", "--r", "each"]);
    assert_eq!(refused.status.code(), Some(3), "{refused:?}");
    lab.put(&[1], "from us", "2");
    lab.put(&[3], "from eu", "3");
    assert_eq!(lab.client(&[3], &["get", "from us"]).status.code(), Some(1));
    for (node, other) in [(1, "eu"), (3, "us")] {
        let expected = format!("region {other} is unreachable");
        lab.wait_until(&expected, || {
            health(node)["summary"].to_string().contains(&expected)
        });
    }
    lab.wait_until("the cut disturbs no other link", || {
        health(1)["regions"][1]["nodes_down"] == 0
    });
    lab.wait_until("eu lags", || {
        health(1)["regions"][0]["lag"]["hints"].as_u64() > Some(0)
    });

    assert_eq!(act(&["heal-region", "eu"]), 0);
    lab.eventually(&[3], &["get", "from us"]);
    lab.eventually(&[1], &["get", "from eu"]);
    assert_eq!(act(&["add-node"]), 2);
    assert_eq!(act(&["add-node", "--region", "eu"]), 0);
    assert_eq!(
        health(1)["regions"][0]["nodes"].as_array().unwrap().len(),
        2
    );
    lab.stop();
}

#[test]
fn a_port_in_use_and_a_missing_lab_are_said_plainly() {
    let dir = tempfile::tempdir().unwrap();
    let _taken = std::net::TcpListener::bind("127.0.0.1:28402").unwrap();
    let output = Command::new(PROGRAM)
        .args(["lab", "--port-offset", "20300", "--dir"])
        .arg(dir.path())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(3));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        said.contains("port 28402 on 127.0.0.1, which node 2 needs for HTTP"),
        "{said}"
    );

    let output = Command::new(PROGRAM)
        .args(["lab", "kill-node", "1", "--dir", "/no/such/lab"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("there is no lab in /no/such/lab"));
}
