//! Options and variables that are given in the wrong place, or left out.

use std::process::{Command, Stdio};

use mds_testkit::client::Client;
use mds_testkit::process::Process;

use crate::cluster::lab::{Lab, mydatastore, program};

#[test]
fn variables_of_clients_do_not_stop_nodes() {
    let variables = [
        ("MYDATASTORE_USER", "admin"),
        ("MYDATASTORE_CA", "/no/such/authority"),
        ("MYDATASTORE_NODE", ""),
    ];
    let lab = Lab::start_set("variables", &["--nodes", "1"], &variables);
    lab.act("stop-node", 1);
    lab.act("start-node", 1);
    lab.wait_writable(1);
    assert!(!lab.has_logged(1, "is not a known setting"));
    lab.stop();
}

#[test]
fn a_password_for_a_node_or_a_new_lab_is_refused_before_anything_starts() {
    let temp = tempfile::tempdir().unwrap();
    let (file, dir) = (temp.path().join("password"), temp.path().join("new"));
    std::fs::write(&file, "secret\n").unwrap();
    let (file, path) = (file.to_str().unwrap(), dir.to_str().unwrap());
    for command in [["serve", "--data-dir", path], ["lab", "--dir", path]] {
        let line = [&["--password-file", file][..], &command].concat();
        assert_eq!(mydatastore(&line).0, 2, "{line:?}");
        assert!(!dir.exists());
    }
}

/// The exit code and the standard error of a command.
fn refusal(words: &[&str]) -> (Option<i32>, String) {
    let output = program().args(words).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), said)
}

#[test]
fn an_error_quotes_no_secret_of_the_command_line() {
    let url = "redis://me:hunter2@127.0.0.1:1";
    for words in [
        &[url][..],
        &["status", url],
        &["database", url],
        &["start", url],
        &["status", "--requirepass hunter2"],
        &["serve", "--rename-command CONFIG hunter2"],
        &["start", "--user app on >hunter2"],
    ] {
        let (code, said) = refusal(words);
        assert_eq!(code, Some(2), "{words:?}: {said}");
        assert!(!said.contains("hunter2"), "{words:?}: {said}");
    }
    for node in ["http://me:hunter2@127.0.0.1:1", ":hunter2@127.0.0.1:1"] {
        let mut status = program();
        let output = status.arg("status").env("MYDATASTORE_NODE", node).output();
        let said = String::from_utf8(output.unwrap().stderr).unwrap();
        assert!(
            said.contains("error") && !said.contains("hunter2"),
            "{said}"
        );
    }
}

#[test]
fn a_new_node_opens_its_peer_port_without_tls_only_on_request() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("data");
    // A node that gets past the check ends at this port, before it listens on any.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let http = taken.local_addr().unwrap().to_string();
    let path = dir.to_str().unwrap();
    let serve = |peer: &str, more: &[&str]| {
        let words = ["serve", "--data-dir", path, "--peer-listen", peer];
        let ports = ["--peer-advertise", "127.0.0.1:9101", "--http-listen", &http];
        refusal(&[&words[..], &ports, more].concat())
    };
    let assert_passes = |(code, said): (Option<i32>, String)| {
        assert!(code == Some(3) && said.contains(&http), "{said}");
    };
    let everywhere = "0.0.0.0:9101";
    let (code, said) = serve(everywhere, &[]);
    assert!(code == Some(2) && said.contains("token_file"), "{said}");
    assert!(!dir.exists());
    assert_passes(serve(everywhere, &["--tls-nodes", "off"]));
    assert_passes(serve(everywhere, &["--protected-mode", "off"]));
    assert_passes(serve("10.0.0.1:9101", &[]));
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join(mds_disk::datadir::IDENTITY), "").unwrap();
    assert_passes(serve(everywhere, &[]));
}

#[test]
fn a_person_has_to_choose_the_policy_of_a_new_limit() {
    let lab = Lab::start_with("policy", &["--nodes", "1"]);
    lab.wait_writable(1);
    let at_terminal = |options: &str| {
        let line = format!(
            "'{}' database 3 --node 127.0.0.1:{} {options}",
            program().get_program().display(),
            lab.http_port(1)
        );
        let mut script = Command::new("script");
        script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
        script.stdin(Stdio::null()).output().unwrap().status.code()
    };
    let policy = || {
        let (_, body) = lab.http(1, "GET", "/v1/databases", b"");
        let body: serde_json::Value = serde_json::from_str(&body).unwrap();
        body["databases"][3]["policy"].as_str().map(str::to_owned)
    };
    assert_eq!((at_terminal("--bytes-max 1MB"), policy()), (Some(2), None));
    lab.wait_until("the feature level allows a cap", || {
        at_terminal("--bytes-max 1MB --policy noeviction") == Some(0)
    });
    assert_eq!(at_terminal("--bytes-max 2MB"), Some(0));
    assert_eq!(policy().as_deref(), Some("noeviction"));
    lab.stop();
}

/// A client of the single-Redis port of a lab's first node.
fn in_database(lab: &Lab, database: &str) -> Client {
    let mut client = Client::connect(lab.resp_port(1) - 1_000).unwrap();
    client.call(&["SELECT", database]).unwrap();
    client
}

#[test]
fn a_script_gets_a_policy_only_for_an_empty_database() {
    let lab = Lab::start_with("script-policy", &["--nodes", "1"]);
    lab.wait_writable(1);
    let mut client = in_database(&lab, "3");
    assert_eq!(client.call(&["SET", "job", "1"]).unwrap(), "+OK");
    let limit = |database| {
        let output = lab.client(&[1], &["database", database, "--bytes-max", "1MB"]);
        let said = String::from_utf8(output.stderr).unwrap();
        (output.status.code(), said)
    };
    let (code, said) = limit("3");
    assert_eq!(code, Some(2), "{said}");
    for policy in ["noeviction", "volatile-lru", "allkeys-lru"] {
        assert!(said.contains(policy), "{said}");
    }
    let put = |body: &str| lab.http(1, "PUT", "/v1/databases/3", body.as_bytes());
    assert_eq!(put(r#"{"bytes_max": 1000000}"#).0, 409);
    let maxmemory = client.call(&["CONFIG", "GET", "maxmemory"]);
    assert_eq!(maxmemory.unwrap(), "maxmemory 0");
    for body in [
        r#"{"bytes_max": 1000000, "policy": "allkeys-lru"}"#,
        r#"{"bytes_max": 2000000}"#,
    ] {
        let (status, answer) = put(body);
        assert!(status == 200 && !answer.contains("warning"), "{answer}");
    }
    let (code, said) = limit("4");
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("keys will be evicted"), "{said}");
    lab.stop();
}

#[test]
fn the_size_beside_a_limit_is_what_counts_against_it() {
    let lab = Lab::start_with("counted", &["--nodes", "1"]);
    lab.wait_writable(1);
    let mut client = in_database(&lab, "3");
    // The pages of a stream do not repeat the names of its fields.
    let fill = "for _ = 1, 3000 do redis.call('XADD', KEYS[1], '*', ARGV[1], 'v') end return 1";
    let filled = client.call(&["EVAL", fill, "1", "events", &"f".repeat(100)]);
    assert_eq!(filled.unwrap(), ":1");
    client.call(&["SETEX", "page", "9999", "text"]).unwrap();
    for policy in ["allkeys-lru", "volatile-lru"] {
        let limit = ["database", "3", "--bytes-max", "1GB", "--policy", policy];
        lab.eventually(&[1], &limit);
        lab.wait_until("the size is that of eviction", || {
            let shown = lab.client(&[1], &["database", "3", "--json"]).stdout;
            let shown: serde_json::Value = serde_json::from_slice(&shown).unwrap();
            let line = format!("used_memory_dataset:{}", shown["databases"][0]["bytes"]);
            let info = client.call(&["INFO", "memory"]).unwrap();
            info.split_whitespace().any(|found| found == line)
        });
    }
    lab.stop();
}

#[test]
fn only_the_reply_of_acl_setuser_quotes_a_wrong_rule() {
    let lab = Lab::start_with("rules", &["--nodes", "1"]);
    lab.wait_writable(1);
    for rule in ["XYZZY", "--password=XYZZY"] {
        let output = lab.client(&[1], &["user", "set", "app", "~*", rule]);
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(said.contains("ACL rule 2"), "{said}");
        assert!(!said.contains("XYZZY"), "{said}");
    }
    let reply = in_database(&lab, "0").call(&["ACL", "SETUSER", "app", "XYZZY"]);
    let of_redis = "-ERR Error in ACL SETUSER modifier 'XYZZY': Syntax error";
    assert_eq!(reply.unwrap(), of_redis);
    lab.wait_until("the command is audited", || {
        lab.has_logged(1, "ACL SETUSER app")
    });
    assert!(!lab.has_logged(1, "XYZZY"));
    lab.stop();
}

#[test]
fn the_third_node_that_joins_brings_three_copies() {
    let lab = Lab::start_with("copies", &["--nodes", "1"]);
    lab.wait_writable(1);
    let at = |port: u16| format!("127.0.0.1:{port}");
    let mut joiners = Vec::new();
    for (node, quorums) in [(2, [1, 1, 1]), (3, [3, 2, 2])] {
        joiners.push(Process::spawn(
            program()
                .args(["serve", "--name", &format!("node-{node}"), "--data-dir"])
                .arg(lab.dir().join(format!("joiner-{node}")))
                .args(["--resp-listen", &at(lab.resp_port(node))])
                .args(["--http-listen", &at(lab.http_port(node))])
                .args(["--peer-listen", &at(lab.peer_port(node))])
                .args(["--seeds", &at(lab.peer_port(1))])
                .stderr(Stdio::null()),
        ));
        let name = format!("node-{node}");
        let plan = ["plan", "--join", &name];
        lab.eventually(&[1], &plan);
        let shown = String::from_utf8(lab.client(&[1], &plan).stdout).unwrap();
        assert_eq!(shown.contains("--n 3"), node == 3, "{shown}");
        let asked = format!("--wait --node {}\n", at(lab.http_port(1)));
        assert!(shown.ends_with(&asked), "{shown}");
        // A repetition finds N raised, and still is the same request.
        for _ in 0..2 {
            let request = node.to_string();
            lab.eventually(&[1], &["join", &name, "--request", &request, "--wait"]);
        }
        let config = &lab.status(1)["config"];
        assert_eq!(["n", "r", "w"].map(|name| &config[name]), quorums);
    }
    drop(joiners);
    lab.stop();
}

#[test]
fn auto_mode_does_not_begin_a_join_that_cannot_fit() {
    let lab = Lab::start_with("unfit", &["--nodes", "1", "--ring-mode", "auto"]);
    lab.wait_writable(1);
    let at = |port: u16| format!("127.0.0.1:{port}");
    let joiner = Process::spawn(
        program()
            .args(["serve", "--name", "small", "--data-dir"])
            .arg(lab.dir().join("small"))
            .args(["--resp-listen", &at(lab.resp_port(2))])
            .args(["--http-listen", &at(lab.http_port(2))])
            .args(["--peer-listen", &at(lab.peer_port(2))])
            .args(["--seeds", &at(lab.peer_port(1))])
            .args(["--disk-reserve-bytes", "100TiB"])
            .stderr(Stdio::null()),
    );
    lab.wait_until("the join is postponed", || {
        lab.has_logged(1, "postponed. The data does not fit: small lacks")
    });
    let (_, change) = lab.http(1, "GET", "/v1/transition", b"");
    assert!(change.contains(r#""requests":[]"#), "{change}");
    drop(joiner);
    lab.stop();
}
