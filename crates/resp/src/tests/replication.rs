//! Who gets an RDB file from `SYNC` and a stream from `PSYNC`, and the offsets that clients see.

use mds_node::activity::RedisServers;
use mds_node::front::{Endpoint, LinkEvent, LinkReport};
use mds_node::wire::{News, ReplicaLink};
use mds_types::NodeId;

use super::*;

/// The replies to the options of `redis-cli --rdb`, these commands and `SYNC`, and whether the
/// shell is asked for a file.
fn sync(mut client: Client, commands: &str) -> (String, bool) {
    let endpoint = Endpoint::Unix("socket".into());
    client.front.on_endpoint(CONN, endpoint);
    let replies = client.text(&format!(
        "REPLCONF capa eof rdb-only 1\r\n{commands}\r\nSYNC\r\nPING"
    ));
    (replies, !client.front.take_rdb_requests().is_empty())
}

#[test]
fn nothing_is_answered_after_a_sync_that_is_served() {
    let expected = ("+OK\r\n+OK\r\n".to_owned(), true);
    assert_eq!(sync(Client::single(), "SET k v"), expected);
    let reader = "ACL SETUSER default resetkeys %R~* -@all +sync +select";
    assert_eq!(sync(Client::single(), reader), expected);
}

#[test]
fn sync_is_refused_with_its_reason() {
    for (commands, expected) in [
        ("REPLCONF rdb-only 0", "a replica has to send PSYNC"),
        ("MULTI", "not allowed inside a transaction"),
        ("HELLO 3\r\nSUBSCRIBE news", "a connection of its own"),
        ("ACL SETUSER default -sync", "-NOPERM"),
        ("ACL SETUSER default -select", "-NOPERM"),
        ("ACL SETUSER default resetkeys ~app:*", "-NOPERM"),
        ("ACL SETUSER default resetkeys %W~*", "-NOPERM"),
        ("ACL SETUSER default db=0", "-NOPERM"),
    ] {
        let (replies, is_served) = sync(Client::single(), commands);
        assert!(
            replies.contains(expected) && !is_served,
            "{commands}: {replies}"
        );
    }
    let (replies, is_served) = sync(Client::new(), "PING");
    assert!(
        replies.contains("single-Redis port") && !is_served,
        "{replies}"
    );
    let without_socket = Client::single().text("REPLCONF rdb-only 1\r\nSYNC");
    assert!(without_socket.contains("-ERR SYNC"), "{without_socket}");
}

/// Sends the handshake of a Valkey after these commands. Returns the replies, and its link.
fn psync(client: &mut Client, commands: &str) -> (String, Option<ReplicaLink>) {
    let endpoint = Endpoint::Unix("socket".into());
    client.front.on_endpoint(CONN, endpoint);
    let replies = client.text(&format!(
        "{commands}\r\nREPLCONF listening-port 6390 version 9.1.0\r\nPSYNC old 500\r\nPING"
    ));
    let request = client.front.take_rdb_requests().pop();
    (replies, request.and_then(|(_, request)| request.link))
}

fn online_link(offset: u64) -> ReplicaLink {
    ReplicaLink {
        is_online: true,
        offset,
        ..ReplicaLink::default()
    }
}

#[test]
fn a_replica_needs_the_rights_that_redis_demands_and_is_confined_to_no_keys() {
    for (rules, is_served) in [
        ("resetkeys -@all +psync +replconf +ping", true),
        ("-psync", false),
        ("resetkeys ~app:*", false),
        ("db=0", false),
    ] {
        let change = format!("ACL SETUSER default {rules}");
        let (replies, link) = psync(&mut Client::single(), &change);
        assert_eq!(link.is_some(), is_served, "{rules}: {replies}");
        assert_eq!(replies.contains("-NOPERM"), !is_served, "{replies}");
    }
}

#[test]
fn a_replica_hears_no_replies_and_its_acknowledgements_reach_its_link() {
    let mut client = Client::single();
    let (replies, link) = psync(&mut client, "PING");
    assert_eq!(replies, "+PONG\r\n+OK\r\n");
    let link = link.unwrap();
    assert_eq!((link.port, link.offset, link.id.len()), (6390, 501, 40));
    assert_eq!(client.text("REPLCONF ACK 600 FACK 0\r\nRESET\r\nPING"), "");
    let events = client.front.take_link_events();
    assert_eq!(events, [(CONN, LinkEvent::Acknowledged(600))]);

    client.front.close(CONN);
    let last = client.front.take_news().pop().unwrap();
    assert!(last.replica_link.unwrap().has_ended);
}

#[test]
fn the_link_answers_a_question_only_with_a_later_snapshot() {
    let mut asking = Client::single();
    let mut linked = Client::single();
    psync(&mut linked, "PING");
    let mut report = |answered, offset| {
        let link = online_link(offset);
        let front = &mut linked.front;
        front.on_link_report(CONN, LinkReport { link, answered });
        front.take_news().pop().unwrap()
    };
    asking.hear(NodeId(2), report(0, 700));
    let stale = report(0, 800);
    let unreached = format!("master_repl_offset:{}", 700 + (1_u64 << 40));
    assert!(asking.text("INFO replication clients").contains(&unreached));
    assert!(
        psync(&mut asking, "PING")
            .0
            .contains("has a replica already")
    );

    assert_eq!(asking.text("ROLE"), "");
    let question = asking.front.take_news().pop().unwrap();
    asking.hear(NodeId(2), stale);
    assert_eq!(asking.front.take_output(CONN), None);

    linked.hear(NodeId(1), question);
    let events = linked.front.take_link_events();
    assert_eq!(events, [(CONN, LinkEvent::OffsetWanted(1))]);
    let link = online_link(900);
    let front = &mut linked.front;
    front.on_link_report(CONN, LinkReport { link, answered: 1 });
    asking.hear(NodeId(2), front.take_news().remove(0));
    let reply = asking.front.take_output(CONN).unwrap();
    assert!(reply.starts_with(b"*3\r\n$6\r\nmaster\r\n:900\r\n"));
}

#[test]
fn a_link_that_has_ended_or_does_not_answer_shows_an_offset_that_no_replica_has() {
    let unreached = format!(":{}\r\n", 700 + (1_u64 << 40));
    let mut client = Client::single();
    let news = News {
        replica_link: Some(online_link(700)),
        ..News::default()
    };
    client.hear(NodeId(2), news);
    assert_eq!(client.text("ROLE"), "");
    let later = Now {
        mono_ns: u64::MAX / 2,
        ..Now::default()
    };
    client.front.on_time(later, &client.core);
    let reply = client.front.take_output(CONN).unwrap();
    assert!(String::from_utf8_lossy(&reply).contains(&unreached));

    let stalled = News {
        replica_link: Some(ReplicaLink {
            lag_ms: 5_000,
            ..online_link(700)
        }),
        ..News::default()
    };
    client.hear(NodeId(2), stalled);
    assert!(client.text("ROLE").contains(&unreached));

    let restarted = News {
        begins: true,
        ..News::default()
    };
    client.hear(NodeId(2), restarted);
    let info = client.text("INFO replication");
    assert!(info.contains("connected_slaves:0") && info.contains(&unreached));
}

#[test]
fn sentinels_and_refused_replicas_are_reported_while_they_are_there() {
    let mut client = Client::single();
    let news = News {
        replica_link: Some(online_link(700)),
        ..News::default()
    };
    client.hear(NodeId(2), news);
    let (replies, _) = psync(&mut client, "REPLCONF capa psync2");
    assert!(
        replies.contains("-NOMASTERLINK the cluster has"),
        "{replies}"
    );
    client.text("SUBSCRIBE __sentinel__:hello");
    let servers = client.front.redis_servers(client.now);
    assert_eq!(servers.sentinels.len(), 1);
    assert!(servers.refused_replicas[0].0.ends_with(":6390"));

    client.front.close(CONN);
    let later = Now {
        mono_ns: u64::MAX / 2,
        ..Now::default()
    };
    assert_eq!(client.front.redis_servers(later), RedisServers::default());
}

#[test]
fn a_link_has_witnesses_for_as_long_as_any_node_runs() {
    let has_witness = |mut client: Client| {
        client
            .front
            .on_endpoint(CONN, Endpoint::Unix("socket".into()));
        client.text("PSYNC old 500");
        let (_, request) = client.front.take_rdb_requests().pop().unwrap();
        request.former_stream.unwrap().has_witness
    };
    for (id, expected) in [("old", true), ("other", false)] {
        let mut linked = Client::single();
        psync(&mut linked, "PING");
        let link = ReplicaLink {
            id: id.to_owned(),
            ..ReplicaLink::default()
        };
        let report = LinkReport { link, answered: 0 };
        linked.front.on_link_report(CONN, report);
        linked.front.close(CONN);
        let mut running = Client::single();
        for news in linked.front.take_news() {
            running.hear(NodeId(2), news);
        }
        let mut restarted = Client::single();
        for news in running.front.all_news() {
            restarted.hear(NodeId(3), news);
        }
        assert_eq!(has_witness(running), expected);
        assert_eq!(has_witness(restarted), expected);
    }
}

#[test]
fn wait_counts_the_replica_when_it_has_acknowledged_the_writes_so_far() {
    let report = |offset, acknowledged, offset_answers| News {
        replica_link: Some(ReplicaLink {
            acknowledged,
            ..online_link(offset)
        }),
        offset_answers,
        ..News::default()
    };
    let mut client = Client::single();
    client.hear(NodeId(2), report(700, 700, Vec::new()));
    assert_eq!(client.text("SET k v\r\nWAIT 1 0\r\nPING"), "+OK\r\n");
    let question = client.front.take_news().pop().unwrap().offset_question;
    client.hear(NodeId(2), report(800, 800, Vec::new()));
    client.hear(NodeId(2), report(900, 800, Vec::from_iter(question)));
    assert_eq!(client.output(), b"");
    client.hear(NodeId(2), report(950, 900, Vec::new()));
    assert_eq!(client.output(), b":1\r\n+PONG\r\n");

    assert_eq!(client.text("WAIT 1 50"), "");
    client.now.mono_ns += 50_000_000;
    client.front.on_time(client.now, &client.core);
    assert_eq!(client.output(), b":0\r\n");

    // The nodes do not stand in for a replica whose link has just failed.
    client.core.unready = vec![NodeId(2)];
    assert_eq!(client.text("SET k w\r\nWAIT 1 0"), "+OK\r\n");
    client.send_as_other("CLIENT UNBLOCK 7");
    assert_eq!(client.output(), b":0\r\n");
    assert_eq!(client.text("WAIT 1 0"), "");
    client.now.mono_ns += 60_000_000_000;
    client.front.on_time(client.now, &client.core);
    assert_eq!(client.output(), b":0\r\n");
    assert_eq!(client.text("WAIT 1 0"), ":2\r\n");
}

#[test]
fn a_stopping_node_stays_until_the_replica_has_its_writes_and_the_link_needs_no_snapshot() {
    let report = |link, offset_answers| News {
        replica_link: Some(link),
        offset_answers,
        ..News::default()
    };
    let link = |offset, acknowledged| ReplicaLink {
        acknowledged,
        ..online_link(offset)
    };
    let stays = |client: &mut Client| client.front.is_needed_by_replica(client.now, &client.core);
    let warns = |client: &Client| {
        let links = &client.front.shared.replica_links;
        links.may_lack_writes(&client.core)
    };
    let mut client = Client::single();
    assert!(!stays(&mut client) && !warns(&client));
    client.hear(NodeId(2), report(link(700, 700), Vec::new()));
    assert!(stays(&mut client));
    let news = client.front.take_news();
    assert!(news.iter().any(|news| news.has_no_clients));
    let questions = Vec::from_iter(news.iter().filter_map(|news| news.offset_question));
    client.hear(NodeId(2), report(link(900, 700), questions));
    assert!(stays(&mut client) && warns(&client));
    client.hear(NodeId(2), report(link(900, 900), Vec::new()));
    assert!(!stays(&mut client) && !warns(&client));

    client.core.unready = vec![NodeId(2)];
    assert!(stays(&mut client));
    client.text("SHUTDOWN NOW");
    assert!(!stays(&mut client));
}
