//! Who watches a real cluster sees it break and heal, and changes nothing by looking.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::lab::Lab;

/// Far longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// The lines of an endless answer of a node.
fn stream(lab: &Lab, node: usize, path: &str) -> Lines<BufReader<TcpStream>> {
    let mut socket = TcpStream::connect(("127.0.0.1", lab.http_port(node))).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    // Without chunks: it ends with the connection.
    write!(socket, "GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").unwrap();
    BufReader::new(socket).lines()
}

/// The next line in JSON of which this is so.
fn seen(lines: &mut Lines<BufReader<TcpStream>>, is_so: impl Fn(&Value) -> bool) -> Value {
    let until = Instant::now() + PATIENCE;
    for line in lines {
        let line = line.unwrap();
        let text = line.strip_prefix("data: ").unwrap_or(&line);
        if let Ok(said) = serde_json::from_str::<Value>(text)
            && is_so(&said)
        {
            return said;
        }
        assert!(Instant::now() < until, "it was never so");
    }
    panic!("the stream has ended");
}

#[test]
fn who_watches_through_one_node_sees_all_and_what_becomes_of_them() {
    let lab = Lab::start("watching");
    let mut watch = stream(&lab, 1, "/v1/watch");
    let serves = |said: &Value| said["nodes"]["node-3"]["status"]["standing"] == "active";
    // Nodes ask each other once all are known to understand the question.
    seen(&mut watch, serves);

    lab.put(&[1], "greeting", "hello");
    lab.act("kill-node", 3);
    let patch = seen(&mut watch, |said| said["away"]["node-3"].is_object());
    assert_eq!(patch["nodes"]["node-3"], Value::Null);
    lab.put(&[1], "greeting", "missed");
    // Whoever has coordinated the write keeps it for the node that missed it.
    seen(&mut watch, |said| {
        let mut nodes = said["nodes"].as_object().into_iter().flatten();
        nodes.any(|(_, node)| node["hints"]["node-3"].as_u64() >= Some(1))
    });

    let shown = lab.client(&[2], &["replicas", "greeting", "--json"]);
    assert_eq!(
        shown.status.code(),
        Some(3),
        "those that answer are equal, and one does not: {shown:?}"
    );
    let shown: Value = serde_json::from_slice(&shown.stdout).unwrap();
    let replicas = shown["replicas"].as_array().unwrap().iter();
    let mut states: Vec<&str> = replicas.map(|one| one["state"].as_str().unwrap()).collect();
    states.sort_unstable();
    assert_eq!(states, ["away", "value", "value"]);
    assert_eq!(shown["hints"][0]["for"], "node-3");

    lab.act("start-node", 3);
    seen(&mut watch, serves);
    lab.act("stop-node", 1);
    assert!(
        watch.all(|line| line.is_ok()),
        "an orderly stop ends the stream"
    );
    lab.stop();
}

#[test]
fn a_real_request_is_told_by_the_clocks_of_all_who_did_it() {
    let lab = Lab::start("tracing");
    lab.wait_until("all understand what is asked", || {
        lab.metric(2, "feature_level") >= 3.0
    });
    let mut trace = stream(&lab, 2, "/v1/trace");
    // The first line comes when nodes have begun to take notes.
    assert!(trace.any(|line| line.unwrap().is_empty()), "after the head");
    assert!(
        trace.any(|line| line.unwrap().is_empty()),
        "nothing to tell yet"
    );
    lab.put(&[1], "greeting", "hello");
    let request = seen(&mut trace, |said| said["kind"] == "request");
    assert_eq!(
        (&request["key"], &request["by"]),
        (&"greeting".into(), &"node-1".into())
    );
    // Each replica says by its own clock when it had the write.
    let mut holders = Vec::new();
    loop {
        let event = seen(&mut trace, |said| said["request"] == request["request"]);
        match event["kind"].as_str() {
            Some("holds") => holders.push(event["clock"].as_str().unwrap().to_owned()),
            Some("done") => break,
            _ => {}
        }
    }
    holders.sort_unstable();
    assert_eq!(holders, ["node-1", "node-2", "node-3"]);
    lab.stop();
}

#[test]
fn status_tells_of_a_killed_node_at_once_and_its_advice_replaces_a_lost_disk() {
    let lab = Lab::start("health");
    let status = |node| String::from_utf8(lab.client(&[node], &["status"]).stdout).unwrap();
    let is_well = || status(1).starts_with("all is well: 3 nodes are serving\n");
    lab.wait_until("all is well", is_well);
    let said = status(1);
    for node in 1..=3 {
        let single = format!(" 127.0.0.1:{} ", lab.resp_port(node) - 1_000);
        assert!(said.contains(&single), "{said}");
    }

    lab.act("wipe-node", 3);
    let said = status(1);
    assert!(said.starts_with("2 of 3 nodes alive: "), "{said}");

    lab.act("start-node", 3);
    let mut health = Value::Null;
    lab.wait_until("the empty node is a member", || {
        let shown = lab.client(&[2], &["status", "--json"]).stdout;
        health = serde_json::from_slice::<Value>(&shown).unwrap()["health"].take();
        health["nodes"][3].is_object() && health["findings"][0]["kind"] == "disk_lost"
    });
    for node in health["nodes"].as_array().unwrap() {
        let is_refused = node["restart"]["answer"] == "no";
        assert_eq!(is_refused, node["name"] != "node-3", "{node}");
    }
    let command = health["findings"][0]["todo"][0]["command"]
        .as_str()
        .unwrap();
    let words: Vec<&str> = command.split(' ').skip(1).collect();
    lab.eventually(&[1], &words);
    lab.wait_until("all is well again", is_well);
    lab.stop();
}
