//! `import` and `export` on real nodes, with files and with a scripted master.

use std::fs;
use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};

use mds_testkit::client::Client;
use mds_transfer::redis::read_command;

use crate::cluster::lab::{Lab, program};
use crate::votes::voting;

/// An RDB file with the key `n`, which holds 5 and expired in 1970.
const SNAPSHOT: &[u8] = b"REDIS0010\xfc\x01\0\0\0\0\0\0\0\0\x01n\x015\xff\0\0\0\0\0\0\0\0";

/// The exit code and all output of a command line.
fn cli(lab: &Lab, line: &str) -> (i32, String) {
    let output = lab.client(&[1], &line.split(' ').collect::<Vec<_>>());
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

fn expect(lab: &Lab, line: &str, code: i32, words: &str) {
    let said = cli(lab, line);
    assert!(said.0 == code && said.1.contains(words), "{line}: {said:?}");
}

#[test]
fn data_gets_in_and_out() {
    let lab = voting("transfer");
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().to_str().unwrap();
    files_go_in_and_out(&lab, directory);
    sync_sends_the_exported_file(&lab, directory);
    a_master_is_followed_exactly_once(&lab, directory);
    shards_and_pipes_go_in_and_out(&lab, directory);
    the_copy_outlives_its_master(&lab, directory);
    restricted_users_are_refused(&lab, directory);
    lab.stop();
}

fn files_go_in_and_out(lab: &Lab, directory: &str) {
    let elements = Vec::from_iter((0..900).map(|it| format!("\"{it:040}\""))).join(",");
    let lines = format!(
        "{{\"db\":1,\"key\":\"list\",\"type\":\"list\",\"value\":[{elements}]}}\n\
         {{\"db\":2,\"key\":\"text\",\"type\":\"string\",\"value\":\"v\"}}\n"
    );
    fs::write(format!("{directory}/in.jsonl"), &lines).unwrap();
    fs::write(format!("{directory}/cut.jsonl"), &lines[..lines.len() - 9]).unwrap();
    expect(
        lab,
        &format!("import {directory}/cut.jsonl"),
        2,
        "cut.jsonl: line 2",
    );
    expect(
        lab,
        &format!("import {directory}/in.jsonl"),
        0,
        "2 keys into databases 1, 2",
    );
    expect(
        lab,
        &format!("export {directory}/out.rdb"),
        0,
        "exported 2 keys",
    );
    expect(
        lab,
        &format!("export {directory}/out.rdb"),
        2,
        "the file exists",
    );
    expect(
        lab,
        &format!("import {directory}/out.rdb"),
        2,
        "database 1 has keys",
    );
    expect(
        lab,
        &format!("import {directory}/out.rdb --replace"),
        2,
        "Add --no-undo",
    );
    expect(
        lab,
        &format!("import {directory}/out.rdb --replace --no-undo"),
        0,
        "2 keys",
    );
    expect(
        lab,
        &format!("export {directory}/out.jsonl"),
        0,
        "exported 2 keys",
    );
    assert_eq!(
        fs::read_to_string(format!("{directory}/out.jsonl")).unwrap(),
        lines
    );
}

fn sync_sends_the_exported_file(lab: &Lab, directory: &str) {
    let mut socket = TcpStream::connect(("127.0.0.1", lab.resp_port(1) - 1_000)).unwrap();
    socket
        .write_all(b"REPLCONF rdb-only 1\r\nSYNC\r\n")
        .unwrap();
    let mut reply = Vec::new();
    socket.read_to_end(&mut reply).unwrap();
    let file = fs::read(format!("{directory}/out.rdb")).unwrap();
    let expected = [format!("${}\r\n", file.len()).into_bytes(), file].concat();
    let reply = reply.strip_prefix(b"+OK\r\n").unwrap().trim_ascii_start();
    assert!(reply == expected, "{}", reply[..20].escape_ascii());
}

/// A master's replication stream, the replica that it goes to, and its full syncs.
#[derive(Default)]
struct Master {
    stream: Vec<u8>,
    replica: Option<TcpStream>,
    snapshots: usize,
    /// It has a new stream, and cannot continue the old one.
    is_restarted: bool,
}

impl Master {
    fn send(&mut self, command: &str) {
        let words = command
            .split(' ')
            .map(|it| format!("${}\r\n{it}\r\n", it.len()));
        let bytes = format!("*{}\r\n{}", words.clone().count(), String::from_iter(words));
        self.stream.extend(bytes.bytes());
        // The replica may have been killed.
        let _ = self
            .replica
            .as_mut()
            .map(|it| it.write_all(bytes.as_bytes()));
    }
}

fn serve(mut socket: TcpStream, master: &Mutex<Master>) {
    let mut input = BufReader::new(socket.try_clone().unwrap());
    while let Ok(Some((words, _))) = read_command(&mut input) {
        let words = Vec::from_iter(words.iter().map(|it| str::from_utf8(it).unwrap()));
        let mut master = master.lock().unwrap();
        let reply = match words[..] {
            ["REPLCONF", "ACK", _] => continue,
            ["INFO", _] if master.is_restarted => b"+master_replid:new\r\n".to_vec(),
            ["PSYNC", ..] if master.is_restarted => {
                b"+FULLRESYNC new 0\r\n$10\r\nREDIS0003\xff".to_vec()
            }
            ["INFO", _] => {
                let offset = master.stream.len();
                let info = format!("role:master\nmaster_replid:id\nmaster_repl_offset:{offset}");
                format!("${}\r\n{info}\r\n", info.len()).into_bytes()
            }
            ["PSYNC", id, next] => {
                master.replica = socket.try_clone().ok();
                master.snapshots += usize::from(id != "id");
                let head = format!("+FULLRESYNC id 0\r\n${}\r\n", SNAPSHOT.len());
                match next.parse::<usize>() {
                    Ok(next) => [b"+CONTINUE\r\n", &master.stream[next - 1..]].concat(),
                    Err(_) => [head.as_bytes(), SNAPSHOT, &master.stream].concat(),
                }
            }
            _ => b"-ERR unknown command\r\n".to_vec(),
        };
        let _ = socket.write_all(&reply);
    }
}

/// A master, and its URL.
fn start_master() -> (Arc<Mutex<Master>>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}/0", listener.local_addr().unwrap());
    let master = Arc::new(Mutex::new(Master::default()));
    let shared = master.clone();
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let master = shared.clone();
            std::thread::spawn(move || serve(socket, &master));
        }
    });
    (master, url)
}

fn spawn(lab: &Lab, line: &str) -> Child {
    let (mut command, node) = (program(), format!("127.0.0.1:{}", lab.http_port(1)));
    command.args(line.split(' ')).args(["--node", &node]);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command.spawn().unwrap()
}

fn a_master_is_followed_exactly_once(lab: &Lab, directory: &str) {
    let (master, url) = start_master();
    let follow = || spawn(lab, &format!("import {url} --follow --spool {directory}"));
    let count = || (0..100).for_each(|_| master.lock().unwrap().send("INCR n"));
    let mut client = Client::connect(lab.resp_port(1) - 1_000).unwrap();

    count();
    let mut follower = follow();
    lab.wait_until("it follows", || {
        cli(lab, "import status").1.contains("follows")
    });
    assert!(client.call(&["GET", "n"]).unwrap().starts_with("-LOADING"));
    count();
    follower.kill().unwrap();
    follower.wait().unwrap();
    count();
    master.lock().unwrap().send("PERSIST n");
    let mut follower = follow();
    expect(lab, &format!("import finish {url}"), 0, "opened database 0");
    assert!(follower.wait().unwrap().success());
    assert_eq!(client.call(&["INCR", "n"]).unwrap(), ":306");
    assert_eq!(master.lock().unwrap().snapshots, 1);
}

fn shards_and_pipes_go_in_and_out(lab: &Lab, directory: &str) {
    fs::create_dir(format!("{directory}/shards")).unwrap();
    for key in ["a", "b", "c"] {
        let file = [b"REDIS0003\0\x01", key.as_bytes(), b"\x01v\xff"].concat();
        fs::write(format!("{directory}/shards/{key}.rdb"), file).unwrap();
    }
    fs::write(format!("{directory}/shards/n.rdb"), SNAPSHOT).unwrap();
    expect(
        lab,
        &format!("import {directory}/shards --check"),
        0,
        "4 keys (1 already expired)",
    );
    let line =
        format!("import {directory}/shards - --db 4 --prefix a --prefix c --spool {directory}");
    let mut import = spawn(lab, &line);
    let piped = br#"{"key":"ab","value":"v"}"#;
    import.stdin.take().unwrap().write_all(piped).unwrap();
    assert!(import.wait().unwrap().success());
    let exported = lab.client(&[1], &["export", "-", "--format", "jsonl", "--db", "4"]);
    let line =
        |key| format!("{{\"db\":4,\"key\":\"{key}\",\"type\":\"string\",\"value\":\"v\"}}\n");
    assert_eq!(
        String::from_utf8(exported.stdout).unwrap(),
        ["a", "ab", "c"].map(line).concat()
    );

    let partial = [1, 2].map(|process| format!("{directory}/4.rdb.{process}.partial"));
    let [_killed, running] = partial.each_ref().map(|it| fs::File::create(it).unwrap());
    running.lock().unwrap();
    expect(
        lab,
        &format!("export {directory}/4.rdb --db 4"),
        0,
        "3 keys",
    );
    assert_eq!(partial.map(|it| fs::exists(it).unwrap()), [false, true]);
}

fn the_copy_outlives_its_master(lab: &Lab, directory: &str) {
    let (master, url) = start_master();
    for command in ["MULTI", "PERSIST n", "INCR n", "EXEC", "MULTI", "INCR n"] {
        master.lock().unwrap().send(command);
    }
    let follow = format!("import {url} --follow --db 5 --spool {directory}");
    let mut follower = spawn(lab, &follow);
    lab.wait_until("it follows", || {
        cli(lab, "import status").1.contains("follows")
    });
    master.lock().unwrap().is_restarted = true;
    let link = master.lock().unwrap().replica.take().unwrap();
    link.shutdown(std::net::Shutdown::Write).unwrap();
    lab.wait_until("it stops", || follower.try_wait().unwrap().is_some());
    assert_eq!(follower.wait().unwrap().code(), Some(2));
    expect(lab, &follow, 2, "add --start-over");
    expect(lab, "import finish --force --json", 0, "[]");
    expect(lab, "export - --format jsonl --db 5", 0, "\"value\":\"6\"");
}

fn restricted_users_are_refused(lab: &Lab, directory: &str) {
    let mut client = Client::connect(lab.resp_port(1)).unwrap();
    let restricted = client.call(&["ACL", "SETUSER", "default", "resetkeys", "~app:*"]);
    assert_eq!(restricted.unwrap(), "+OK");
    let import = format!("import {directory}/in.jsonl --replace --no-undo");
    expect(lab, &import, 2, "an import needs a user with all");
    let (status, _) = lab.http(1, "POST", "/v1/records/scan?partition=0", b"");
    assert_eq!(status, 403);
    let (status, _) = lab.http(1, "POST", "/v1/load/batches?load=1", b"");
    assert_eq!(status, 403);
}
