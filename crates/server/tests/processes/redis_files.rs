//! `start` in the place of a Redis: its files, its keys, and its scripts.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mds_testkit::client::Client;

use crate::cluster::lab::mydatastore;
use crate::start::{Node, PORT};

/// An RDB file with the key `old`, and without a checksum.
const RDB: &[u8] = b"REDIS0006\xfe\x00\x00\x03old\x03rdb\xff\0\0\0\0\0\0\0\0";
const AOF: &[u8] = b"*3\r\n$3\r\nSET\r\n$3\r\nold\r\n$3\r\naof\r\n";

const STATUS_PATIENCE: Duration = Duration::from_secs(120);

/// The directory of a node, with files of Redis.
fn redis_dir(root: &Path, node: u16, files: &[(&str, &[u8])]) -> PathBuf {
    let dir = root.join((PORT + node).to_string());
    fs::create_dir(&dir).unwrap();
    for (name, content) in files {
        fs::write(dir.join(name), content).unwrap();
    }
    dir
}

fn serving(
    root: &Path,
    node: u16,
    arguments: &[&str],
) -> (Node, impl FnMut(&str) -> String + use<>) {
    let process = Node::start(root, node, arguments);
    process.says("REDIS_URL=");
    let mut client = Client::connect(PORT + node).unwrap();
    (process, move |line: &str| {
        client.call(&Vec::from_iter(line.split(' '))).unwrap()
    })
}

#[test]
fn an_aof_is_loaded_once_and_not_again_after_the_loss_of_the_data() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let dir = redis_dir(root, 80, &[("appendonly.aof", AOF), ("dump.rdb", RDB)]);
    let options = ["--appendonly", "yes"];
    let (node, mut call) = serving(root, 80, &options);
    assert_eq!(call("GET old"), "aof");
    assert!(call("BGREWRITEAOF").contains("out of date"));
    assert_eq!(call("FLUSHALL"), "+OK");
    drop(node);
    let (node, mut call) = serving(root, 80, &options);
    assert_eq!(call("DBSIZE"), ":0");
    assert_eq!(call("SET saved 1"), "+OK");
    assert_eq!(call("SAVE"), "+OK");

    drop(node);
    let read = |name| fs::read(dir.join(name)).unwrap();
    assert_eq!(read("appendonly.aof.redis"), AOF);
    assert_eq!(read("appendonly.aof"), read("dump.rdb"));

    fs::remove_dir_all(dir.join("mydatastore-data")).unwrap();
    let (code, log) = Node::start(root, 80, &options).ends();
    assert!(
        code == Some(2) && log.contains("--redis-files load"),
        "{log}"
    );
    let (_node, mut call) = serving(
        root,
        80,
        &[&options[..], &["--redis-files", "load"]].concat(),
    );
    assert_eq!(call("KEYS *"), "saved");
}

#[test]
fn save_replaces_the_rdb_file_which_is_loaded_only_on_request() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let dir = redis_dir(root, 81, &[("shop.rdb", RDB)]);
    let options = ["--dbfilename", "shop.rdb"];
    let (node, mut call) = serving(root, 81, &options);
    assert_eq!(call("APPEND old +new"), ":7");
    let started = call("LASTSAVE");
    assert_eq!(call("SAVE"), "+OK");
    assert_ne!(call("LASTSAVE"), started);
    assert_eq!(fs::read(dir.join("shop.rdb.redis")).unwrap(), RDB);

    let saved = call("LASTSAVE");
    fs::create_dir(dir.join("shop.rdb.mydatastore-tmp")).unwrap();
    assert!(call("SAVE").starts_with("-ERR cannot write"));
    assert_eq!(call("LASTSAVE"), saved);
    assert!(call("INFO persistence").contains("rdb_last_bgsave_status:err"));
    drop(node);

    fs::remove_dir_all(dir.join("mydatastore-data")).unwrap();
    fs::remove_file(dir.join("superseded-by-mydatastore")).unwrap();
    assert_eq!(Node::start(root, 81, &options).ends().0, Some(2));
    let (_node, mut call) = serving(
        root,
        81,
        &[&options[..], &["--redis-files", "load"]].concat(),
    );
    assert_eq!(call("GET old"), "rdb+new");
}

#[test]
fn a_damaged_file_keeps_the_node_from_serving_until_it_is_replaced() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let dir = redis_dir(root, 82, &[("dump.rdb", &RDB[..15])]);
    let (code, log) = Node::start(root, 82, &[]).ends();
    assert!(code == Some(3) && log.contains("cannot load"), "{log}");
    fs::write(dir.join("dump.rdb"), RDB).unwrap();
    let (_node, mut call) = serving(root, 82, &[]);
    assert_eq!(call("GET old"), "rdb");
}

/// Stops a node cleanly.
fn shut_down(node: Node, number: u16, options: &[&str]) {
    let mut client = Client::connect(PORT + number).unwrap();
    drop(client.call(&[&["SHUTDOWN"], options].concat()));
    assert_eq!(node.ends().0, Some(0));
}

fn has_text(path: &Path, text: &str) -> bool {
    String::from_utf8_lossy(&fs::read(path).unwrap()).contains(text)
}

#[test]
fn a_stop_saves_and_a_file_that_was_put_back_is_neither_ignored_nor_overwritten() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let rdb = redis_dir(root, 93, &[("dump.rdb", RDB)]).join("dump.rdb");
    let (node, mut call) = serving(root, 93, &[]);
    assert_eq!(call("CONFIG GET save"), "save 3600 1");
    assert_eq!(call("SET first 1"), "+OK");
    drop(call);
    shut_down(node, 93, &[]);
    assert!(has_text(&rdb, "first"));
    let backup = fs::read(&rdb).unwrap();

    for (options, is_saved) in [(&["NOSAVE"][..], false), (&["SAVE", "FORCE"], true)] {
        let (node, mut call) = serving(root, 93, &[]);
        assert_eq!(call("SET second 2"), "+OK");
        drop(call);
        shut_down(node, 93, options);
        assert_eq!(has_text(&rdb, "second"), is_saved);
    }
    let kept = rdb.with_added_extension("old");
    assert!(!kept.exists());

    fs::write(&rdb, &backup).unwrap();
    let (code, log) = Node::start(root, 93, &[]).ends();
    assert!(
        code == Some(2) && log.contains("neither loaded nor written"),
        "{log}"
    );
    let (node, mut call) = serving(root, 93, &["--redis-files", "ignore"]);
    assert_eq!(call("SAVE"), "+OK");
    assert_eq!(fs::read(kept).unwrap(), backup);

    // As a promoted Redis writes it, which stops before the node.
    fs::write(&rdb, RDB).unwrap();
    drop(call);
    shut_down(node, 93, &[]);
    assert_eq!(fs::read(&rdb).unwrap(), RDB);
    assert_eq!(Node::start(root, 93, &[]).ends().0, Some(2));
    let (node, mut call) = serving(root, 93, &["--redis-files", "ignore"]);
    assert_eq!(call("SAVE"), "+OK");
    assert!(rdb.with_added_extension("redis.2").exists());
    drop(node);

    fs::write(&rdb, &backup).unwrap();
    assert_eq!(Node::start(root, 93, &[]).ends().0, Some(2));
}

#[test]
fn an_ignored_file_is_not_loaded_after_the_loss_of_newer_data() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let dir = redis_dir(root, 94, &[("dump.rdb", RDB)]);
    let options = ["--redis-files", "ignore"];
    for _ in 0..2 {
        let (_node, mut call) = serving(root, 94, &options);
        assert_eq!(call("SET new 1"), "+OK");
    }
    fs::remove_dir_all(dir.join("mydatastore-data")).unwrap();
    assert_eq!(Node::start(root, 94, &[]).ends().0, Some(2));
}

#[test]
fn a_cut_aof_with_a_library_is_loaded_although_clients_may_not_write() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let code = "#!lua name=l\nredis.register_function('f', function() return 7 end)";
    let library = format!(
        "*3\r\n$8\r\nFUNCTION\r\n$4\r\nLOAD\r\n${}\r\n{code}\r\n",
        code.len()
    );
    let aof = [library.as_bytes(), AOF, &AOF[..20]].concat();
    redis_dir(root, 87, &[("appendonly.aof", &aof)]);
    let (code, log) = Node::start(root, 87, &["--aof-load-truncated", "no"]).ends();
    assert!(code == Some(3) && log.contains("truncated"), "{log}");
    let (_node, mut call) = serving(root, 87, &["--min-replicas-to-write", "1"]);
    assert_eq!(call("GET old"), "aof");
    assert!(call("SET old new").starts_with("-NOREPLICAS"));
}

#[test]
fn a_node_of_an_earlier_release_starts_beside_old_files_and_leaves_them_alone() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let dir = redis_dir(root, 95, &[("dump.rdb", RDB)]);
    drop(serving(root, 95, &[]));
    fs::remove_file(dir.join("mydatastore-data/redis-files.json")).unwrap();
    for _ in 0..2 {
        let (node, mut call) = serving(root, 95, &[]);
        assert_eq!(call("SET new 1"), "+OK");
        drop(call);
        shut_down(node, 95, &[]);
    }
    assert_eq!(fs::read(dir.join("dump.rdb")).unwrap(), RDB);
}

#[test]
fn a_failed_save_is_a_finding_and_fails_the_stop() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let obstacle = redis_dir(root, 68, &[("dump.rdb", RDB)]).join("dump.rdb.mydatastore-tmp");
    let (node, mut call) = serving(root, 68, &[]);
    let http = format!("127.0.0.1:{}", PORT + 68 + 8101 - 6379);
    let await_status = |text: &str| {
        let deadline = Instant::now() + STATUS_PATIENCE;
        while !mydatastore(&["status", "--node", &http]).1.contains(text) {
            assert!(Instant::now() < deadline, "status lacks `{text}`");
        }
    };
    fs::create_dir(&obstacle).unwrap();
    assert!(call("SAVE").starts_with("-ERR cannot write"));
    await_status("failed to save");
    fs::remove_dir(&obstacle).unwrap();
    assert_eq!(call("SAVE"), "+OK");
    await_status("all is well");

    fs::create_dir(&obstacle).unwrap();
    drop(call);
    drop(Client::connect(PORT + 68).unwrap().call(&["SHUTDOWN"]));
    let (code, log) = node.ends();
    assert!(code == Some(3) && log.contains("cannot write"), "{log}");
}

#[test]
fn a_single_node_serves_at_a_held_level() {
    let root = tempfile::tempdir().unwrap();
    let (node, _) = serving(root.path(), 88, &["--feature-level-max", "15"]);
    let http = format!("127.0.0.1:{}", PORT + 88 + 8101 - 6379);
    assert_eq!(mydatastore(&["level", "hold", "--node", &http]).0, 0);
    drop(node);
    let (_node, mut call) = serving(root.path(), 88, &[]);
    assert_eq!(call("SET k v"), "+OK");
}

#[test]
fn the_tools_use_the_keys_of_the_redis_url() {
    let root = tempfile::tempdir().unwrap();
    let (_node, mut call) = serving(root.path(), 83, &[]);
    let http = format!("127.0.0.1:{}", PORT + 83 + 8101 - 6379);
    let run = |line: &str| mydatastore(&Vec::from_iter(line.split(' ').chain(["--node", &http])));
    assert_eq!(call("MSET read app gone app"), "+OK");
    assert_eq!(run("get read"), (0, "app".to_owned()));
    assert!(run("scan rea").1.contains("read"));
    for line in [
        "put written cli",
        "del gone",
        "incr counted",
        "put apart 1 --db cluster",
    ] {
        assert_eq!(run(line).0, 0, "{line}");
    }
    assert_eq!(call("MGET written counted"), "cli 1");
    assert_eq!(call("EXISTS gone apart"), ":0");
    assert_eq!(run("del apart").0, 1);

    // No file of the databases passes for a whole one while the Cluster port has a key.
    let export = format!("export {}", root.path().join("out.rdb").display());
    let started = call("LASTSAVE");
    for line in ["SAVE", "BGSAVE", "SHUTDOWN SAVE"] {
        assert!(call(line).contains("the Cluster port has keys"), "{line}");
    }
    assert_eq!(call("LASTSAVE"), started);
    assert_eq!(run(&export).0, 2);
    assert_eq!(run(&format!("{export} --skip-cluster-keys")).0, 0);
    let mut tool = Client::connect(PORT + 83).unwrap();
    assert_eq!(tool.call(&["REPLCONF", "rdb-only", "1"]).unwrap(), "+OK");
    assert!(tool.call(&["SYNC"]).unwrap().contains("Cluster port"));
    assert_eq!(run("del apart --db cluster").0, 0);
    assert_eq!(call("SAVE"), "+OK");
}

#[test]
fn scripts_that_count_keys_grant_no_permit_too_many() {
    const PERMITS: usize = 3;
    let root = tempfile::tempdir().unwrap();
    let (_node, mut call) = serving(root.path(), 84, &[]);
    for count in [
        "#redis.call('keys', 'permit:*')",
        "#redis.call('scan', 0, 'match', 'permit:*', 'count', 1000)[2]",
        "redis.call('dbsize')",
    ] {
        let script = format!(
            "if {count} >= {PERMITS} then return 0 end redis.call('set', ARGV[1], 1) return 1"
        );
        let mut clients = Vec::from_iter((0..8).map(|_| Client::connect(PORT + 84).unwrap()));
        for _ in 0..10 {
            assert_eq!(call("FLUSHDB"), "+OK");
            let granted = std::thread::scope(|scope| {
                let racers =
                    Vec::from_iter(clients.iter_mut().enumerate().map(|(number, client)| {
                        let script = &script;
                        scope.spawn(move || {
                            client
                                .call(&["EVAL", script, "0", &format!("permit:{number}")])
                                .unwrap()
                        })
                    }));
                let replies = racers.into_iter().map(|racer| racer.join().unwrap());
                replies.filter(|reply| reply == ":1").count()
            });
            assert_eq!(granted, PERMITS, "{count}");
        }
    }
}

#[test]
fn listings_beside_a_write_are_part_of_its_transaction() {
    let root = tempfile::tempdir().unwrap();
    let (_node, mut call) = serving(root.path(), 96, &[]);
    for line in [
        "MULTI", "SET a 1", "DBSIZE", "SET b 1", "KEYS b*", "DEL a b", "DBSIZE",
    ] {
        assert!(call(line).starts_with('+'), "{line}");
    }
    assert_eq!(call("EXEC"), "+OK :1 +OK b :2 :0");
    for line in ["MULTI", "DBSIZE", "PING", "SET c 1"] {
        assert!(call(line).starts_with('+'), "{line}");
    }
    assert_eq!(call("EXEC"), ":0 +PONG +OK");
    for line in [
        "MULTI", "PING", "KEYS *", "GET c", "DBSIZE", "FLUSHDB", "EXISTS c",
    ] {
        assert!(call(line).starts_with('+'), "{line}");
    }
    assert_eq!(call("EXEC"), "+PONG c 1 :1 +OK :0");
    for line in ["MULTI", "SET d 1", "SCAN 0 COUNT 100", "DEL d"] {
        assert!(call(line).starts_with('+'), "{line}");
    }
    assert_eq!(call("EXEC"), "+OK 0 d :1");
}

#[test]
fn another_directory_does_not_hide_the_files_of_the_configuration() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    fs::create_dir(root.join("redis")).unwrap();
    fs::write(root.join("redis/dump.rdb"), RDB).unwrap();
    fs::write(root.join("redis.conf"), "port 0\ndir redis").unwrap();
    let (code, log) = Node::start(root, 97, &["redis.conf"]).ends();
    assert!(
        code == Some(2) && log.contains("redis/dump.rdb may have data"),
        "{log}"
    );
    let (_node, mut call) = serving(root, 97, &["redis.conf", "--redis-files", "ignore"]);
    assert_eq!(call("DBSIZE"), ":0");
}

#[test]
fn scripts_and_transactions_continue_the_scan_of_an_earlier_call() {
    let root = tempfile::tempdir().unwrap();
    let (_node, mut call) = serving(root.path(), 98, &[]);
    assert_eq!(call("MSET a 1 b 1 c 1 d 1 e 1"), "+OK");
    let first_page = call("SCAN 0 COUNT 2");
    let cursor = first_page.strip_suffix(" a b").unwrap();
    let script = "return(redis.call('scan',ARGV[1]))";
    assert_eq!(call(&format!("EVAL {script} 0 {cursor}")), "0 c d e");
    for (name, given) in [("ARGV[2]", "scan"), ("'sc'..ARGV[2]", "an")] {
        let script = format!("return(redis.call({name},ARGV[1]))");
        assert_eq!(
            call(&format!("EVAL {script} 0 {cursor} {given}")),
            "0 c d e"
        );
    }
    for line in ["MULTI", "DEL d", &format!("SCAN {cursor}"), "DEL e"] {
        assert!(call(line).starts_with('+'), "{line}");
    }
    assert_eq!(call("EXEC"), ":1 0 c e :1");
    assert_eq!(call("DEL b"), ":1");
    let script = "return(redis.call('sc'..'an',ARGV[1]))";
    assert_eq!(call(&format!("EVAL {script} 0 {cursor}")), "0 a c");
}

#[test]
fn a_stop_replaces_the_aof_of_a_redis_without_save_points() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let aof_dir = redis_dir(root, 99, &[]).join("appendonlydir");
    let manifest = aof_dir.join("appendonly.aof.manifest");
    fs::create_dir(&aof_dir).unwrap();
    fs::write(aof_dir.join("appendonly.aof.1.incr.aof"), AOF).unwrap();
    fs::write(&manifest, "file appendonly.aof.1.incr.aof seq 1 type i\n").unwrap();
    for value in ["second", "third"] {
        let (node, mut call) = serving(root, 99, &["--appendonly", "yes", "--save", ""]);
        assert_eq!(call(&format!("SET old {value} XX")), "+OK");
        shut_down(node, 99, &[]);
        assert!(has_text(&manifest, "appendonly.aof.2.base.rdb"));
        assert!(has_text(&aof_dir.join("appendonly.aof.2.base.rdb"), value));
    }
}
