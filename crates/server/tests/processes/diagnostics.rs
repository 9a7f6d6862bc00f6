//! An operator's questions, put to three real nodes.

use mds_testkit::client::Client;
use serde_json::{Value, json};

use crate::cluster::lab::Lab;

/// The exit code, standard output and standard error of a command at node 1.
fn run(lab: &Lab, words: &[&str]) -> (i32, String, String) {
    let output = lab.client(&[1], words);
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let code = output.status.code().unwrap();
    (code, text(output.stdout), text(output.stderr))
}

fn report(lab: &Lab, command: &str) -> Value {
    let (_, out, err) = run(lab, &[command, "--json"]);
    serde_json::from_str(&out).unwrap_or_else(|_| panic!("{command}: {err}"))
}

#[test]
fn one_node_answers_for_all_and_names_the_one_that_is_missing() {
    let lab = Lab::start("diagnostics");
    for node in 1..=3 {
        lab.wait_until("all members know reports", || {
            lab.metric(node, "feature_level") >= 8.0
        });
        lab.wait_writable(node);
    }
    let mut client = Client::connect(lab.resp_port(2) - 1_000).unwrap();
    let mut call = |words: &[&str]| client.call(words).unwrap();
    call(&["CLIENT", "SETNAME", "shop"]);
    call(&["SELECT", "3"]);
    let value = "x".repeat(1_000);
    let mut push = vec!["RPUSH", "orders"];
    push.extend([&value[..]; 200]);
    assert_eq!(call(&push), ":200");
    call(&["SET", "cart", "milk"]);
    call(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    for _ in 0..30 {
        assert_eq!(call(&["GET", "cart"]), "milk");
    }
    lab.wait_equal();

    let hot = &report(&lab, "hotkeys")["keys"][0];
    assert_eq!((&hot["database"], &hot["key"]), (&json!(3), &json!("cart")));
    let big = &report(&lab, "bigkeys")["keys"][0];
    assert_eq!(
        (&big["key"], &big["type"]),
        (&json!("orders"), &json!("list"))
    );
    assert!((200_000..220_000).contains(&big["bytes"].as_u64().unwrap()));
    let slow = report(&lab, "slowlog");
    let mut slow = slow["entries"].as_array().unwrap().iter();
    assert!(slow.any(|it| it["node"] == "node-2" && it["command"] == json!(["get", "cart"])));
    let clients = report(&lab, "clients");
    let mut clients = clients["connections"].as_array().unwrap().iter();
    assert!(clients.any(|it| it["node"] == "node-2" && it["name"] == "shop"));
    let database = &report(&lab, "database")["databases"][3];
    assert_eq!(database["keys"], 2);
    assert!((200_000..260_000).contains(&database["bytes"].as_u64().unwrap()));
    let disk = &report(&lab, "disk")["nodes"][2];
    assert!(disk["files"]["wal"].as_u64() > Some(0), "{disk}");
    // The engine's journal is a sparse file of 64 MiB.
    assert!(disk["used_bytes"].as_u64().unwrap() < 30_000_000, "{disk}");
    assert!(lab.metric(3, "store_engine_bytes") < 30e6);

    lab.act("kill-node", 3);
    for (command, expected) in [
        ("hotkeys", 3),
        ("bigkeys", 0),
        ("slowlog", 3),
        ("clients", 3),
        ("disk", 3),
        ("database", 0),
    ] {
        let (code, out, err) = run(&lab, &[command]);
        assert_eq!(code, expected, "{command}: {err}");
        assert!(err.contains("node-3 is missing"), "{command}: {err}");
        assert!(out.lines().all(|line| line.chars().count() <= 80), "{out}");
    }
    assert_eq!(report(&lab, "database")["databases"][3]["keys"], 2);
    lab.stop();
}
