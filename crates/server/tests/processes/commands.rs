//! Redis commands through HTTP and the command line, on real nodes.

use mds_testkit::client::Client;
use serde_json::{Value, json};

use crate::cluster::lab::Lab;
use crate::votes::voting;

fn run(lab: &Lab, query: &str, commands: &Value) -> Value {
    let body = json!({ "commands": commands }).to_string();
    let (status, text) = lab.http(1, "POST", &format!("/v1/commands?{query}"), body.as_bytes());
    assert_eq!(status, 200, "{text}");
    serde_json::from_str::<Value>(&text).unwrap()["replies"].take()
}

/// The exit code, standard output and standard error of a command line.
fn cli(lab: &Lab, line: &str) -> (i32, String, String) {
    let output = lab.client(&[1], &line.split(' ').collect::<Vec<_>>());
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let code = output.status.code().unwrap();
    (code, text(output.stdout), text(output.stderr))
}

#[test]
fn keys_of_applications_are_found_and_changed_without_a_redis_client() {
    let lab = voting("commands");
    let mut application = Client::connect(lab.resp_port(1) - 1_000).unwrap();
    application.call(&["SET", "session:ann", "hello"]).unwrap();
    finds_keys_by_their_names(&lab);
    shows_the_size_of_long_collections(&lab);
    answers_long_pipelines_in_order(&lab);
    ends_blocked_commands_with_their_request(&lab, &mut application);
    checks_the_permissions_of_each_command(&lab);
    lab.stop();
}

fn finds_keys_by_their_names(lab: &Lab) {
    for (line, expected) in [
        ("ping", "PONG"),
        ("get session:ann --db 0", "hello"),
        ("replicas session:ann --db 0", "hello"),
        ("scan --db 0 --match s*:a?n", " session:ann "),
        ("scan", " session:ann "),
        ("set n 1 --db 2", "ok"),
        ("incr n --db 2", "2"),
        ("redis MGET n session:ann n --db 2", "2\n\n2\n"),
    ] {
        let (_, printed, _) = cli(lab, line);
        assert!(printed.contains(expected), "{line}: {printed}");
    }
    for line in ["get session:ann", "replicas session:ann", "scan session:"] {
        assert!(cli(lab, line).2.contains("add --db 0"), "{line}");
    }
    for (verb, expected) in [("del", 1), ("incr", 0), ("del", 0)] {
        let (code, _, error) = cli(lab, &format!("{verb} session:ann"));
        assert!(code == expected && error.contains("add --db 0"), "{error}");
    }
    let (code, _, error) = cli(lab, "redis LLEN session:ann");
    assert!(code == 2 && error.contains("WRONGTYPE"), "{error}");
}

fn shows_the_size_of_long_collections(lab: &Lab) {
    let mut push = vec!["RPUSH".to_owned(), "long".to_owned()];
    push.extend((0..2_000).map(|number| format!("{number:100}")));
    let replies = run(lab, "db=1", &json!([push, ["MEMORY", "USAGE", "long"]]));
    lab.wait_equal();
    let usage = replies[1].as_u64().unwrap();
    for (path, pointer) in [
        ("/v1/list?db=1", "/records/0"),
        ("/v1/replicas/long?db=1", "/replicas/0"),
    ] {
        let body: Value = serde_json::from_str(&lab.http(1, "GET", path, b"").1).unwrap();
        let found = body.pointer(pointer).unwrap();
        assert_eq!(found["length"], 2_000, "{body}");
        let in_pages = found["page_bytes"].as_u64().unwrap_or(0);
        let bytes = found["value_bytes"].as_u64().unwrap() + in_pages;
        assert!((200_000..=usage).contains(&bytes), "{bytes} of {usage}");
    }
}

/// The replies are longer than the output at which the front-end pauses a connection.
fn answers_long_pipelines_in_order(lab: &Lab) {
    let value = "x".repeat(900_000);
    run(lab, "db=0", &json!([["SET", "big", value]]));
    let pair = [json!(["GET", "big"]), json!(["APPEND", "big", ""])];
    let commands: Vec<&Value> = pair.iter().cycle().take(8).collect();
    let expected = [json!(value), json!(value.len())];
    let expected: Vec<&Value> = expected.iter().cycle().take(8).collect();
    assert!(run(lab, "db=0&timeout_ms=60000", &json!(commands)) == json!(expected));

    let too_many = vec![&pair[0]; 30];
    let replies = run(lab, "db=0&timeout_ms=60000", &json!(too_many));
    let error = replies[29]["error"].as_str().unwrap();
    assert!(error.starts_with("UNKNOWN the replies exceed"), "{error}");

    let transaction = json!([["MULTI"], ["INCR", "t"], ["INCR", "t"], ["EXEC"]]);
    assert_eq!(run(lab, "db=0", &transaction)[3], json!([1, 2]));
}

fn ends_blocked_commands_with_their_request(lab: &Lab, application: &mut Client) {
    assert_eq!(cli(lab, "redis BLPOP jobs 0 --timeout-ms 200").0, 4);
    lab.wait_until("the connection is closed", || {
        let clients = application.call(&["CLIENT", "LIST"]).unwrap();
        !clients.contains("cmd=blpop")
    });
    application.call(&["RPUSH", "jobs", "first"]).unwrap();
    assert_eq!(cli(lab, "redis BLPOP jobs 0").1, "jobs\nfirst\n");
}

fn checks_the_permissions_of_each_command(lab: &Lab) {
    let rules = br#"["resetkeys", "~session:*", "-@all", "+get", "+eval"]"#;
    assert_eq!(lab.http(1, "PUT", "/v1/users/default", rules).0, 200);
    let commands = json!([
        ["GET", "session:ann"],
        ["GET", "big"],
        ["DEL", "session:ann"],
        ["SELECT", 2],
        [
            "EVAL",
            "return redis.call('del', KEYS[1])",
            1,
            "session:ann"
        ],
    ]);
    let replies = run(lab, "db=0", &commands);
    assert_eq!(replies[0], "hello");
    for refused in &replies.as_array().unwrap()[1..] {
        let error = refused["error"].as_str().unwrap();
        assert!(error.to_lowercase().contains("no permissions"), "{error}");
    }
}
