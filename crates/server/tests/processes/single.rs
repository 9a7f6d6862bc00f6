//! Three real nodes as one single Redis.

use mds_testkit::client::Client;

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
fn the_cluster_port_counts_only_its_own_keys() {
    let lab = voting("counts");
    let library = "#!lua name=one\nredis.register_function('one', function() return 1 end)";
    let mut single = connect(&lab, 1);
    assert_eq!(single.call(&["SET", "job", "1"]).unwrap(), "+OK");
    assert_eq!(single.call(&["FUNCTION", "LOAD", library]).unwrap(), "one");
    let mut cluster = Client::connect(lab.resp_port(1)).unwrap();
    assert_eq!(cluster.call(&["SET", "own", "1"]).unwrap(), "+OK");
    lab.wait_equal();
    assert_eq!(cluster.call(&["DBSIZE"]).unwrap(), ":1");
    assert_eq!(single.call(&["DBSIZE"]).unwrap(), ":1");
    lab.wait_until("INFO counts one key", || {
        let info = cluster.call(&["INFO", "keyspace"]).unwrap();
        info.contains("db0:keys=1,")
    });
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

#[test]
fn a_unix_socket_serves_the_databases_and_goes_with_shutdown() {
    use std::io::{Read, Write};
    use std::os::unix::net::{UnixListener, UnixStream};

    let lab = voting("socket");
    comes_to(&lab, 1, &["SET", "k", "stored"], "+OK");
    lab.act("kill-node", 3);
    let path = lab.dir().join("redis.sock");
    // As a crash leaves it.
    drop(UnixListener::bind(&path).unwrap());
    let address = path.clone();
    let client = std::thread::spawn(move || {
        let mut socket = loop {
            match UnixStream::connect(&address) {
                Ok(socket) => break socket,
                Err(_) => std::thread::sleep(std::time::Duration::from_millis(20)),
            }
        };
        let commands = b"CLIENT INFO\r\nGET k\r\nSHUTDOWN\r\n";
        socket.write_all(commands).unwrap();
        let mut replies = String::new();
        socket.read_to_string(&mut replies).unwrap();
        replies
    });
    let (code, log) = lab.serve_again(3, 0, &["--unix-socket", path.to_str().unwrap()]);
    assert_eq!(code, 0, "{log}");
    let replies = client.join().unwrap();
    assert!(replies.ends_with("$6\r\nstored\r\n"), "{replies}");
    assert!(replies.contains("redis.sock:0 ") && replies.contains(" flags=U "));
    assert!(!path.exists());
    lab.stop();
}

#[test]
fn a_cached_key_is_invalidated_by_any_node_and_all_are_when_a_node_is_lost() {
    let lab = voting("tracking");
    let (mut reader, mut listener) = (connect(&lab, 1), connect(&lab, 1));
    let id = listener.call(&["CLIENT", "ID"]).unwrap();
    let channel = "__redis__:invalidate";
    listener.call(&["SUBSCRIBE", channel]).unwrap();
    let tracking = ["CLIENT", "TRACKING", "ON", "REDIRECT", &id[1..]];
    assert_eq!(reader.call(&tracking).unwrap(), "+OK");
    for node in 1..=3 {
        for write in [&["SET", "k", "1"][..], &["INCR", "k"], &["DEL", "k"]] {
            // All keys are invalidated until the nodes report, and whenever one is slow.
            lab.wait_until("the key is invalidated by its name", || {
                reader.call(&["GET", "k"]).unwrap();
                connect(&lab, node).call(write).unwrap();
                let is_named = listener.reply().unwrap() == format!("message {channel} k");
                // Makes the next DEL a change again.
                if !is_named {
                    connect(&lab, node).call(&["SET", "k", "1"]).unwrap();
                }
                is_named
            });
        }
    }
    lab.act("kill-node", 3);
    lab.wait_until("all keys are invalidated", || {
        listener.reply().unwrap() == format!("message {channel} (nil)")
    });
    lab.stop();
}

#[test]
fn a_string_longer_than_a_record_is_stored_in_a_database_only() {
    let (lab, value) = (voting("long-string"), "v".repeat(17 << 20));
    comes_to(&lab, 1, &["SET", "k", &value], "+OK");
    comes_to(&lab, 2, &["STRLEN", "k"], &format!(":{}", value.len()));
    let mut cluster = Client::connect(lab.resp_port(1)).unwrap();
    assert!(
        cluster
            .call(&["SET", "k", &value])
            .unwrap()
            .contains("16777216")
    );
    lab.stop();
}

#[test]
fn an_index_is_built_guarded_and_taken_over_with_its_documents() {
    const COUNT: &str = "FT.SEARCH i * LIMIT 0 0";
    const SCRIPT: &str = "EVAL_RO return(redis.call('FT.SEARCH','i','*')[1]) 0";
    let words = |command: &'static str| Vec::from_iter(command.split(' '));
    let play = |client: &mut Client, steps: &[(&'static str, &str)]| {
        for (command, expected) in steps {
            let reply = client.call(&words(command)).unwrap();
            assert!(reply.starts_with(expected), "{command}: {reply}");
        }
    };
    let lab = voting("search");
    let mut client = connect(&lab, 1);
    let fill = "for n = 1, 400 do redis.call('HSET', 'd' .. n, 'n', n) end";
    client.call(&["EVAL", fill, "0"]).unwrap();
    play(
        &mut client,
        &[
            ("FT.CREATE i PREFIX 1 d SCHEMA n NUMERIC", "+OK"),
            (COUNT, ":400"),
            ("SET d1 text", "+OK"),
            (SCRIPT, ":399"),
            ("DBSIZE", ":400"),
            ("ACL SETUSER all on nopass +@all %R~d*", "+OK"),
            ("ACL SETUSER some on nopass +@all ~d1*", "+OK"),
        ],
    );
    let catalog = [&b"\0p{ix}"[..], &[0; 28]].concat();
    let overwritten = client.call_bytes(&[b"SET", &catalog, b"x"]);
    assert!(overwritten.unwrap().contains("reserved"));
    play(
        &mut client,
        &[
            ("AUTH all any", "+OK"),
            (COUNT, ":399"),
            ("FT.DROPINDEX i DD", "-NOPERM"),
            ("AUTH some any", "+OK"),
            (COUNT, "-NOPERM"),
            (SCRIPT, "-NOPERM"),
            ("MULTI", "+OK"),
            (COUNT, "+QUEUED"),
            ("EXEC", "-NOPERM"),
        ],
    );
    lab.act("kill-node", 1);
    comes_to(&lab, 2, &words("SET d2 text"), "+OK");
    play(
        &mut connect(&lab, 3),
        &[
            (COUNT, ":398"),
            ("FT.DROPINDEX i DD", "+OK"),
            ("DBSIZE", ":2"),
        ],
    );
    lab.stop();
}
