//! Makes the cluster that is kept of a release: fills a lab of that version with [`types`], and
//! kills it in the middle of Paxos rounds and of sequencers' batches.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;

use super::lab::{
    LONG_EPOCH_MS, Lab, SHORT_EPOCH_MS, Setup, call, clock_set_back, logged, wait_until,
};
use super::types::{self, BOUND, LIBRARY, PENDING, ROUNDS, Release, USERS};
use super::{NODES, data, folder, told};

/// Has node 1 promise to rounds, and accept batches, that the frozen others never answer. Then it
/// kills all nodes.
fn cut_rounds_short(lab: &Lab, release: &Release) {
    let dir = &lab.setup.dir;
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
    let before: Vec<usize> = marks.iter().map(|mark| logged(dir, mark)).collect();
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
        counts.all(|(mark, before)| logged(dir, mark) > *before)
    });
    (1..=NODES).for_each(|node| lab.kill(node));
}

/// Makes the folder with the released program.
pub fn make(release: &Release, program: PathBuf) {
    let root = tempfile::tempdir().unwrap();
    let mut environment = clock_set_back();
    // The rounds that are cut short must not time out first.
    environment.push(("MYDATASTORE_REQUEST_TIMEOUT_MS".into(), "60000".into()));
    let offset = release.offset;
    let setup = Setup {
        program,
        dir: root.path().join("lab"),
        offset,
        nodes: NODES,
        environment,
    };
    let keys = types::keys(release);
    let lab = Lab::start(&setup, SHORT_EPOCH_MS, &[]);
    lab.wait_for_level(release.level);

    // One user and the bound come to lie in Raft's snapshot, the other user in its log.
    lab.set_user(USERS[0]);
    let (node, bound) = (format!("127.0.0.1:{}", 8_101 + offset), BOUND.1.to_string());
    let database = BOUND.0.to_string();
    let mut bounding = setup.command();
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
    lab.write(&keys, |key| &key.early);
    wait_until("Raft has a snapshot", || {
        (1..=NODES).all(|node| data(&setup.dir, node).join("raft/snapshot").exists())
    });
    lab.set(&["collected"]);
    lab.delete_for_good("collected");

    // No epoch ends from here on, so nothing is flushed or collected any more.
    drop(lab);
    let lab = Lab::start(&setup, LONG_EPOCH_MS, &[]);
    lab.wait_until_linked();
    lab.set_user(USERS[1]);
    lab.write(&keys, |key| &key.late);
    for key in &keys {
        let mut client = lab.client_of(key);
        key.check(|words| call(&mut client, words));
    }
    cut_rounds_short(&lab, release);
    assert!(
        logged(&setup.dir, b"long-list") > 0,
        "late writes are in the log"
    );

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
