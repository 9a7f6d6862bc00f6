//! Makes the cluster that is kept of a release: fills a lab of that version with [`types`], and
//! kills it in the middle of Paxos rounds and of sequencers' batches.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use super::make::{Lab, SHORT_EPOCH_MS, wait_until};
use super::types::{self, BOUND, Key, LIBRARY, PENDING, ROUNDS, Release, USERS};
use super::{NODES, data, folder, told};
use crate::client::Client;

/// When the nodes believe they run. With stamps from the past the data can be opened on a machine
/// with any clock, and is as old in every run.
const BORN: &str = "2024-01-01 00:00:00";

/// Longer than it takes to make the rest.
const LONG_EPOCH_MS: u32 = 3_600_000;

/// The variables by which libfaketime sets the clock of the nodes back.
fn clock_set_back() -> Vec<(String, String)> {
    let faketime = Command::new("faketime")
        .args(["-m", "--exclude-monotonic", BORN, "env"])
        .output();
    let all = String::from_utf8(faketime.expect("faketime is installed").stdout).unwrap();
    let wanted = ["LD_PRELOAD", "FAKETIME", "FAKETIME_DONT_FAKE_MONOTONIC"];
    let variables = all.lines().filter_map(|line| line.split_once('='));
    let variables = variables.filter(|(name, _)| wanted.contains(name));
    variables
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn call(client: &mut Client, words: &[&str]) -> String {
    let reply = client.call(words).unwrap();
    assert!(!reply.starts_with('-'), "{:?}: {reply}", &words[..2]);
    reply
}

fn client_of(release: &Release, key: &Key) -> Client {
    let Some(database) = key.database else {
        return Client::connect(7_101 + release.offset).unwrap();
    };
    let mut client = Client::connect(6_101 + release.offset).unwrap();
    call(&mut client, &["SELECT", &database.to_string()]);
    client
}

fn write(release: &Release, commands: fn(&Key) -> &Vec<String>) {
    for key in types::keys(release) {
        let mut client = client_of(release, &key);
        for command in commands(&key) {
            call(&mut client, &key.words(command));
        }
    }
}

fn set_user(lab: &Lab, user: &str) {
    let words: Vec<&str> = ["ACL", "SETUSER"]
        .into_iter()
        .chain(user.split(' '))
        .collect();
    call(&mut lab.client(1), &words);
}

/// How often these bytes are in the log of node 1.
fn logged(lab: &Lab, bytes: &[u8]) -> usize {
    let segments = fs::read_dir(data(&lab.dir, 1).join("log")).unwrap();
    let segments = segments.filter_map(|entry| fs::read(entry.ok()?.path()).ok());
    let count = |log: Vec<u8>| log.windows(bytes.len()).filter(|one| *one == bytes).count();
    segments.map(count).sum()
}

/// Has node 1 promise to rounds, and accept batches, that the frozen others never answer. Then it
/// kills all nodes.
fn cut_rounds_short(lab: &Lab, release: &Release) {
    let mut marks: Vec<&[u8]> = vec![b"promised-", b"tied-b"];
    let mut requests = Vec::new();
    for [single, a, b] in (0..ROUNDS).map(types::cut_short) {
        requests.push((7_101, format!("INCR {single}\r\n")));
        requests.push((7_101, format!("MULTI\r\nINCR {a}\r\nINCR {b}\r\nEXEC\r\n")));
    }
    if release.has_sequencers {
        marks.push(b"pending");
        requests.extend(PENDING.map(|it| (6_101, format!("SELECT {it}\r\nSET pending 5\r\n"))));
    }
    let before: Vec<usize> = marks.iter().map(|mark| logged(lab, mark)).collect();
    lab.act("pause-node", 2);
    lab.act("pause-node", 3);
    let mut waiting = Vec::new();
    for (port, commands) in requests {
        let mut stream = TcpStream::connect(("127.0.0.1", port + release.offset)).unwrap();
        stream.write_all(commands.as_bytes()).unwrap();
        waiting.push(stream);
    }
    wait_until("node 1 has promised", || {
        let mut counts = marks.iter().zip(&before);
        counts.all(|(mark, before)| logged(lab, mark) > *before)
    });
    (1..=NODES).for_each(|node| lab.kill(node));
}

/// Makes the folder with the released program.
pub fn make(release: &Release, program: PathBuf) {
    let root = tempfile::tempdir().unwrap();
    let mut environment = clock_set_back();
    // The rounds that are cut short must not time out first.
    environment.push(("MYDATASTORE_REQUEST_TIMEOUT_MS".into(), "60000".into()));
    let dir = root.path().join("lab");
    let offset = release.offset;
    let start = |epoch_ms| Lab::start(program.clone(), dir.clone(), offset, epoch_ms, &environment);
    let lab = start(SHORT_EPOCH_MS);
    wait_until("all features are in force", || {
        (1..=NODES).all(|node| lab.metric(node, "feature_level") == f64::from(release.level))
    });

    // One user and the bound come to lie in Raft's snapshot, the other user in its log.
    set_user(&lab, USERS[0]);
    let (node, bound) = (format!("127.0.0.1:{}", 8_101 + offset), BOUND.1.to_string());
    let database = BOUND.0.to_string();
    let mut bounding = Command::new(&lab.program);
    bounding.args([
        "database",
        &database,
        "--bytes-max",
        &bound,
        "--node",
        &node,
    ]);
    assert!(bounding.status().unwrap().success());
    call(&mut lab.client(1), &["FUNCTION", "LOAD", LIBRARY]);
    write(release, |key| &key.early);
    wait_until("Raft has a snapshot", || {
        (1..=NODES).all(|node| data(&lab.dir, node).join("raft/snapshot").exists())
    });
    lab.set(&["collected"]);
    lab.delete_for_good("collected");

    // No epoch ends from here on, so nothing is flushed or collected any more.
    drop(lab);
    let lab = start(LONG_EPOCH_MS);
    wait_until("all nodes are linked", || {
        let stored = lab.get(1, "/v1/kv/large?r=3");
        stored.starts_with("HTTP/1.1 200")
    });
    set_user(&lab, USERS[1]);
    write(release, |key| &key.late);
    for key in types::keys(release) {
        let mut client = client_of(release, &key);
        key.check(|words| call(&mut client, words));
    }
    cut_rounds_short(&lab, release);
    assert!(logged(&lab, b"long-list") > 0, "late writes are in the log");

    let folder = folder().join(release.folder);
    lab.keep(&folder);
    let text = fs::read_to_string(told(&folder, 1)).unwrap();
    let mut wanted = vec!["\npromise ", "\ntie ", "\nrecord \\x00p{"];
    if release.has_sequencers {
        wanted.extend(["\n  pending ", "\n  flushed at "]);
    }
    for wanted in wanted {
        assert!(text.contains(wanted), "no {wanted:?}: make it again");
    }
}
