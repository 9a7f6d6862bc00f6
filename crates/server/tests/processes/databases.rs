//! Clusters with more than 16 databases.

use std::fs;
use std::path::Path;

use mds_testkit::client::Client;
use mds_testkit::process::holds_within;

use crate::cluster::lab::{PATIENCE, program};
use crate::start::{Node, PORT};

const OUT_OF_RANGE: &str = "-ERR DB index is out of range";

fn started(root: &Path, node: u16, arguments: &[&str]) -> Node {
    let process = Node::start(root, node, arguments);
    process.says("REDIS_URL=");
    process
}

/// The address of the port of a node that is `usual` beside 6379.
fn address(node: u16, usual: u16) -> String {
    format!("127.0.0.1:{}", PORT + node + usual - 6379)
}

/// Sends commands that are separated by semicolons. Returns the first error, or the last reply.
fn call(node: u16, commands: &str) -> String {
    let mut client = Client::connect(PORT + node).unwrap();
    let mut reply = String::new();
    for command in commands.split("; ") {
        if !reply.starts_with('-') {
            reply = client.call(&Vec::from_iter(command.split(' '))).unwrap();
        }
    }
    reply
}

/// Repeats commands while the cluster notices that a node is gone.
#[track_caller]
fn await_reply(node: u16, commands: &str, reply: &str) {
    let is_given = holds_within(PATIENCE, || call(node, commands) == reply);
    assert!(is_given, "{commands}: {}", call(node, commands));
}

#[track_caller]
fn run(node: u16, words: &[&str], code: i32) -> String {
    let output = program()
        .args(words)
        .args(["--node", &address(node, 8101)])
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{words:?}: {text}");
    text.trim_end().to_owned()
}

#[test]
fn a_node_without_the_setting_serves_flushes_and_backs_up_all_databases() {
    const FIRST: u16 = 44;
    const SECOND: u16 = 45;
    const THIRD: u16 = 46;
    const OTHER: u16 = 47;
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let backup = root.join("backup");
    let backup = backup.to_str().unwrap();
    fs::write(root.join("redis.conf"), "databases 256").unwrap();
    let first = started(root, FIRST, &["redis.conf"]);
    assert_eq!(call(FIRST, "SELECT 256"), OUT_OF_RANGE);
    for database in [0, 16, 17, 255] {
        let set = format!("SELECT {database}; SET k {database}");
        assert_eq!(call(FIRST, &set), "+OK");
    }
    let elements = Vec::from_iter((0..900).map(|number| format!("{number:040}")));
    let push = format!("SELECT 255; RPUSH list {}", elements.join(" "));
    assert_eq!(call(FIRST, &push), ":900");
    let index = "SELECT 100; FT.CREATE idx SCHEMA name TAG";
    assert_eq!(call(FIRST, index), "+OK");

    let token = fs::read_to_string(root.join(format!("{}/token", PORT + FIRST))).unwrap();
    let join = ["--join", &address(FIRST, 9101), "--token", token.trim()];
    let second = started(root, SECOND, &join);
    let third = started(root, THIRD, &join);
    for node in [&first, &second, &third] {
        node.says("3 nodes, 3 copies");
    }
    assert_eq!(call(THIRD, "CONFIG GET databases"), "databases 256");
    drop(first);
    await_reply(SECOND, "SELECT 255; LLEN list", ":900");
    await_reply(THIRD, "SELECT 200; SET late 1", "+OK");
    let is_counted = || call(THIRD, "INFO keyspace").contains("db255:keys=2,");
    assert!(holds_within(PATIENCE, is_counted));
    assert_eq!(run(SECOND, &["get", "k", "--db", "16"], 0), "16");

    assert!(run(SECOND, &["backup", "create", backup], 0).contains("6 keys"));
    await_reply(THIRD, "FLUSHALL", "+OK");
    for database in [0, 16, 17, 200, 255] {
        assert_eq!(call(SECOND, &format!("SELECT {database}; DBSIZE")), ":0");
    }
    assert_eq!(call(SECOND, "SELECT 100; FT._LIST"), "");
    run(THIRD, &["backup", "restore", backup], 0);
    assert_eq!(call(SECOND, "SELECT 200; GET late"), "1");

    let other = started(root, OTHER, &[]);
    assert_eq!(call(OTHER, "SELECT 16"), OUT_OF_RANGE);
    let refusal = run(OTHER, &["backup", "restore", backup], 2);
    assert!(refusal.contains("--databases 256"), "{refusal}");
    assert_eq!(call(OTHER, "DBSIZE"), ":0");
    drop(other);
    let _other = started(root, OTHER, &["--databases", "256"]);
    run(OTHER, &["backup", "restore", backup], 0);
    assert_eq!(call(OTHER, "SELECT 17; GET k"), "17");
    assert_eq!(call(OTHER, "SELECT 255; LINDEX list -1"), elements[899]);
    assert_eq!(call(OTHER, "SELECT 100; FT._LIST"), "+idx");
}

#[test]
fn the_databases_outlast_their_setting_and_a_file_needs_them_all() {
    const SOURCE: u16 = 48;
    const TARGET: u16 = 49;
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let cache = ["--maxmemory", "50mb", "--maxmemory-policy", "allkeys-lru"];
    let more = ["--databases", "64"];
    drop(started(root, SOURCE, &cache));
    let source = started(root, SOURCE, &[&cache[..], &more].concat());
    assert_eq!(call(SOURCE, "SELECT 63; SET k v"), "+OK");
    drop(source);

    let _source = started(root, SOURCE, &cache);
    assert_eq!(call(SOURCE, "SELECT 63; GET k"), "v");
    assert_eq!(call(SOURCE, "SELECT 64"), OUT_OF_RANGE);
    assert!(run(SOURCE, &["get", "k", "--db", "64"], 2).contains("0 to 63"));
    let limit = call(SOURCE, "SELECT 63; CONFIG GET maxmemory");
    assert_eq!(limit, "maxmemory 52428800");
    assert!(call(SOURCE, "COPY a b DB 63").contains("another database is not supported"));
    assert_eq!(call(SOURCE, "COPY a b DB 64"), OUT_OF_RANGE);
    assert_eq!(call(SOURCE, "SAVE"), "+OK");

    let dir = |node: u16| root.join((PORT + node).to_string());
    fs::create_dir(dir(TARGET)).unwrap();
    fs::copy(dir(SOURCE).join("dump.rdb"), dir(TARGET).join("dump.rdb")).unwrap();
    let load = ["--redis-files", "load"];
    let (code, log) = Node::start(root, TARGET, &load).ends();
    assert!(code != Some(0) && log.contains("--databases 64"), "{log}");
    let target = started(root, TARGET, &[load, more].concat());
    assert_eq!(call(TARGET, "SELECT 63; GET k"), "v");
    drop(target);

    assert_eq!(call(SOURCE, "SELECT 63; DEL k; SELECT 0; SET k v"), "+OK");
    let backup = root.join("backup");
    let backup = backup.to_str().unwrap();
    run(SOURCE, &["backup", "create", backup], 0);
    fs::remove_dir_all(dir(TARGET)).unwrap();
    let _smaller = started(root, TARGET, &[]);
    let report = run(TARGET, &["backup", "restore", backup], 0);
    assert!(report.contains("size limits up to database 63"), "{report}");
}
