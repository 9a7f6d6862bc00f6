//! Reports on hot keys, slow commands and clients.

use mds_node::activity::{Activity, CONNECTIONS_MAX, Topic};
use mds_node::api::Op;

use super::*;

/// Database, name, reads and writes of each hot key.
fn hot_keys(client: &Client) -> Vec<(Option<u8>, String, u64, u64)> {
    let Some(Activity::HotKeys(report)) = client.front.activity(client.now, Topic::HotKeys) else {
        panic!("no report");
    };
    let keys = report.keys.into_iter().map(|key| {
        let name = String::from_utf8(key.name.start).unwrap();
        (key.name.database, name, key.reads, key.writes)
    });
    let mut keys: Vec<_> = keys.collect();
    keys.sort();
    keys
}

#[test]
fn every_command_counts_for_its_keys_however_it_is_sent() {
    let mut client = Client::single();
    client.text("SELECT 2");
    // These share one request.
    client.roundtrip(&b"GET a\r\n".repeat(50));
    client.text("MSET a 1 b 2");
    client.text("MULTI\r\nINCR b\r\nEXEC");
    client.text("EVAL \"return 1\" 1 c argument");
    client.text("OBJECT ENCODING a\r\nPUBLISH channel message\r\nGET");
    let key = "http".into();
    client.front.on_other_request(client.now, &Op::Get { key });
    let expected = [
        (None, "http".to_owned(), 1, 0),
        (Some(2), "a".to_owned(), 50, 1),
        (Some(2), "b".to_owned(), 0, 2),
        (Some(2), "c".to_owned(), 0, 1),
    ];
    assert_eq!(hot_keys(&client), expected);
}

#[test]
fn object_freq_rises_with_use_as_in_redis() {
    let mut client = Client::single();
    client.text("MSET hot 1 cold 2");
    client.roundtrip(&b"GET hot\r\n".repeat(500));
    let asked = "OBJECT FREQ hot\r\nOBJECT FREQ cold\r\nOBJECT FREQ absent";
    assert_eq!(client.text(asked), ":15\r\n:5\r\n$-1\r\n");
    for _ in 0..2 {
        client.now.mono_ns += 30_000_000_000;
        client.front.on_time(client.now, &client.core);
    }
    assert_eq!(client.text(asked), ":0\r\n:0\r\n$-1\r\n");
}

#[test]
fn a_slow_command_is_reported_with_its_database() {
    let mut client = Client::single();
    client.text("SELECT 5");
    client.send(b"GET slow\r\n");
    client.now.mono_ns += 50_000_000;
    client.answer_all();
    client.text("GET quick");
    let Some(Activity::Latencies(report)) = client.front.activity(client.now, Topic::Latencies)
    else {
        panic!("no report");
    };
    let [slow] = &report.slow[..] else {
        panic!("{report:?}");
    };
    assert_eq!((slow.database, slow.took_us), (Some(5), 50_000));
    assert_eq!(slow.words, ["get", "slow"]);
    let get = report.commands.iter().find(|(name, _)| *name == "GET");
    assert_eq!(get.unwrap().1.count(), 2);
}

#[test]
fn a_slow_script_is_named_by_its_hash_or_its_function() {
    let mut client = Client::single();
    let library = "#!lua name=shop\\nredis.register_function('sell', function() return 1 end)";
    client.text(&format!("FUNCTION LOAD \"{library}\""));
    client.text("CONFIG SET slowlog-log-slower-than 0");
    let mut logged = |command: &str| {
        client.text(command);
        let activity = client.front.activity(client.now, Topic::Latencies);
        let Some(Activity::Latencies(report)) = activity else {
            panic!("no report");
        };
        String::from_utf8(report.slow[0].words.join(&b' ')).unwrap()
    };
    let hash = mds_exec::sha1_hex(b"return 1");
    assert_eq!(
        logged("EVAL \"return 1\" 1 k secret"),
        format!("eval {hash} k")
    );
    assert_eq!(
        logged(&format!("EVALSHA {hash} 0")),
        format!("evalsha {hash}")
    );
    assert_eq!(logged("FCALL sell 1 k secret"), "fcall sell k");
    assert_eq!(logged("MULTI\r\nEVAL \"return 1\" 0\r\nEXEC"), "exec");
    // It is too long to run at once, and gets a key that no client has named.
    let long = "for i = 1, 3000000 do end";
    let hash = mds_exec::sha1_hex(long.as_bytes());
    assert_eq!(
        logged(&format!("EVAL \"{long}\" 0")),
        format!("eval {hash}")
    );
}

#[test]
fn an_entry_of_a_full_slow_log_shows_nothing_of_the_one_that_it_replaces() {
    let mut client = Client::single();
    client.text("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 1");
    client.text("DEL first second");
    client.text("GET k");
    let entries = client.text("SLOWLOG GET");
    assert!(
        entries.contains("*2\r\n$3\r\nget\r\n$1\r\nk\r\n"),
        "{entries}"
    );
}

#[test]
fn all_clients_are_counted_and_the_most_recently_active_are_listed() {
    let mut client = Client::single();
    for id in 100..100 + CONNECTIONS_MAX as u64 {
        client.front.open(id, format!("[2001:db8::1]:{id}"));
    }
    client.text("CLIENT SETNAME worker");
    let Some(Activity::Clients(report)) = client.front.activity(client.now, Topic::Clients) else {
        panic!("no report");
    };
    assert_eq!(report.total, CONNECTIONS_MAX + 1);
    let hosts = [("[2001:db8::1]", CONNECTIONS_MAX), ("192.0.2.1", 1)];
    assert_eq!(report.hosts, hosts.map(|(host, n)| (host.to_owned(), n)));
    assert_eq!(report.connections.len(), CONNECTIONS_MAX);
    let first = &report.connections[0];
    assert_eq!((first.id, &first.name[..]), (CONN, "worker"));
}
