//! Three real nodes as one single Redis.

use crate::cluster::client::Client;
use crate::cluster::lab::Lab;
use crate::votes::voting;

fn connect(lab: &Lab, node: usize) -> Client {
    Client::connect(lab.resp_port(node) - 1_000).unwrap()
}

/// Waits until a node answers a command so.
fn comes_to(lab: &Lab, node: usize, words: &[&str], answer: &str) {
    lab.wait_until(
        &format!("node {node} answers {words:?} with {answer}"),
        || {
            let client = Client::connect(lab.resp_port(node) - 1_000);
            client
                .and_then(|mut client| client.call(words))
                .is_ok_and(|said| said == answer)
        },
    );
}

#[test]
fn scripts_and_listeners_are_known_at_all_nodes_also_after_a_restart() {
    let lab = voting("news");
    let long = "for _ = 1, 1e5 do end return 7";
    let hash = connect(&lab, 1).call(&["SCRIPT", "LOAD", long]).unwrap();
    let (mut first, mut third) = (connect(&lab, 1), connect(&lab, 3));
    first.call(&["PSUBSCRIBE", "n*"]).unwrap();
    third.call(&["SUBSCRIBE", "news"]).unwrap();
    comes_to(&lab, 2, &["EVALSHA", &hash, "0"], ":7");
    comes_to(&lab, 2, &["PUBLISH", "news", "x"], ":2");
    comes_to(&lab, 2, &["PUBSUB", "NUMSUB", "news"], "news :1");
    lab.act("kill-node", 3);
    comes_to(&lab, 2, &["PUBLISH", "news", "x"], ":1");
    lab.act("start-node", 3);
    comes_to(&lab, 3, &["EVALSHA", &hash, "0"], ":7");
    comes_to(&lab, 3, &["PUBLISH", "news", "x"], ":1");
    drop(first);
    comes_to(&lab, 2, &["PUBLISH", "news", "x"], ":0");
    connect(&lab, 2).call(&["SCRIPT", "FLUSH"]).unwrap();
    comes_to(&lab, 3, &["SCRIPT", "EXISTS", &hash], ":0");
    lab.stop();
}

#[test]
fn a_bound_is_agreed_on_outlasts_a_restart_and_is_kept() {
    let lab = voting("bounds");
    for (path, body, status) in [
        ("16", r#"{"bytes_max": null}"#, 404),
        ("0", r#"{"bytes_max": 0}"#, 400),
        ("0", "{}", 400),
    ] {
        let path = format!("/v1/databases/{path}");
        assert_eq!(
            lab.http(1, "PUT", &path, body.as_bytes()).0,
            status,
            "{body}"
        );
    }
    lab.eventually(&[2], &["database", "0", "--bytes-max", "105kB"]);
    let lab = Lab::resume(lab.stop_and_keep());
    comes_to(&lab, 3, &["CONFIG", "GET", "maxmemory"], "maxmemory 105000");
    for number in 0..30 {
        comes_to(
            &lab,
            3,
            &["SET", &number.to_string(), &"x".repeat(10_000)],
            "+OK",
        );
    }
    comes_to(&lab, 1, &["DBSIZE"], ":10");
    comes_to(&lab, 1, &["EXISTS", "0", "28", "29"], ":2");
    lab.eventually(&[1], &["database", "0", "--unbounded"]);
    comes_to(&lab, 2, &["CONFIG", "GET", "maxmemory"], "maxmemory 0");
    lab.stop();
}
