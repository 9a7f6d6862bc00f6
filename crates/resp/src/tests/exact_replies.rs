//! Replies on which programs decide.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

#[test]
fn del_on_the_cluster_port_is_a_paxos_round_unless_the_quorums_are_weak() {
    let mut client = Client::new();
    assert_eq!(
        client.pipeline("set a 1;del a;get a;unlink a"),
        "+OK :1 $-1 :0"
    );
    assert_eq!(client.votes(), 2);
    assert_eq!(
        client.pipeline("mds.consistency w 1;set a 1;del a"),
        "+OK +OK :1"
    );
    assert_eq!(client.votes(), 2);
    assert_eq!(client.pipeline("mds.consistency w 3;del a"), "+OK :0");
    assert_eq!(client.votes(), 3);
}

#[test]
fn the_commands_of_one_pipeline_draw_independently() {
    let members = Vec::from_iter((0..100).map(|number| number.to_string()));
    for command in [
        "srandmember s",
        "eval 'return math.random(100)' 0",
        "eval_ro 'return math.random(100)' 1 s",
    ] {
        let mut client = Client::new();
        client.text(&format!("sadd s {}", members.join(" ")));
        let replies = client.pipeline(&vec![command; 100].join(";"));
        let different = BTreeSet::from_iter(replies.split(' ')).len();
        assert!(different > 45, "{command}: {different}");
    }
}

#[test]
fn randomkey_draws_evenly_from_all_keys_as_they_change() {
    let mut client = Client::single();
    let fill = |client: &mut Client, prefix: char| {
        let pairs = (0..1_500).map(|number| format!(" {prefix}{number:04} 1"));
        client.text(&format!("mset{}", String::from_iter(pairs)));
    };
    let shares = |client: &mut Client| {
        let mut counts = BTreeMap::new();
        for _ in 0..300 {
            let key = client.text("randomkey").lines().nth(1).unwrap().to_owned();
            *counts.entry(key[..1].to_owned()).or_insert(0) += 1;
        }
        counts
    };
    fill(&mut client, 'a');
    fill(&mut client, 'c');
    assert!((110..190).contains(&shares(&mut client)["c"]));
    fill(&mut client, 'b');
    assert!((60..140).contains(&shares(&mut client)["b"]));
    client.text("flushdb");
    assert_eq!(client.text("randomkey"), "$-1\r\n");
    client.text("set z 1");
    assert_eq!(client.text("randomkey"), "$1\r\nz\r\n");
}

#[test]
fn randomkey_draws_evenly_and_no_deleted_key_from_the_samples_of_a_large_database() {
    let mut client = Client::single();
    let names = |prefix: char, suffix| {
        String::from_iter((0..5_000).map(|number| format!(" {prefix}{number:04}{suffix}")))
    };
    let drawn = |client: &mut Client, prefix: char| {
        let mut draw = || {
            client
                .text("randomkey")
                .lines()
                .nth(1)
                .unwrap()
                .starts_with(prefix)
        };
        (0..600).filter(|_| draw()).count()
    };
    for prefix in ['a', 'b', 'c'] {
        client.text(&format!("mset{}", names(prefix, " 1")));
    }
    assert!((150..250).contains(&drawn(&mut client, 'b')));
    client.text(&format!("del{}", names('b', "")));
    assert_eq!(drawn(&mut client, 'b'), 0);
}

#[test]
fn info_counts_the_keys_of_the_commands_before_it() {
    for mut client in [Client::new(), Client::single()] {
        client.text("info keyspace");
        assert!(
            client
                .pipeline("set a 1;set b 1;info keyspace")
                .contains("db0:keys=2,")
        );
        assert!(
            client
                .pipeline("del a;info keyspace")
                .contains("db0:keys=1,")
        );
    }
}

#[test]
fn writes_need_the_replicas_that_the_configuration_asks_for() {
    for (replicas_min, reply) in [(1, "+OK"), (9, "-NOREPLICAS")] {
        let mut client = Client::with_settings(ClientSettings {
            replicas_min,
            ..ClientSettings::default()
        });
        assert!(client.text("set a 1").starts_with(reply));
        assert!(client.text("exists a").starts_with(':'));
        assert!(client.text("pfcount b").starts_with(':'));
    }
}

#[test]
fn a_connection_from_before_the_node_knew_the_password_is_closed() {
    let mut informed = Client::new();
    informed.text("config set requirepass secret");
    assert!(!informed.front.must_close_now(CONN));
    let mut joining = RespFront::new(1);
    joining.open(CONN, "192.0.2.1:5555".to_owned());
    joining.on_users(&informed.core.view.access, informed.core.view.databases);
    assert!(joining.must_close_now(CONN));
}

#[test]
fn a_round_keeps_its_place_among_the_writes_of_its_slot() {
    for (pipeline, in_flight) in [
        ("hset {q}job f v;set {q}last 1", 1),
        ("set {q}job v;rpush {q}list job", 1),
        ("hset {q}a f v;hset {q}b f v;del {q}c", 1),
        ("hset {q}a f v;hset {r}b f v;hset c f v", 3),
        ("set {q}a 1;set {q}b 1", 2),
    ] {
        let mut client = Client::new();
        client.send(format!("{}\r\n", pipeline.replace(';', "\r\n")).as_bytes());
        assert_eq!(client.core.waiting.len(), in_flight, "{pipeline}");
    }
}
