//! Two front-ends that exchange their news, and look like one server.

use std::sync::Arc;

use mds_node::api::Op;
use mds_node::front::Endpoint;
use mds_types::database::LIBRARIES;
use mds_types::{FeatureLevel, NodeId};

use super::*;

/// The client IDs of a node begin at a thousand times its number.
fn node(me: u64) -> Client {
    let mut client = Client::with_settings(ClientSettings {
        client_id_base: me * 1_000,
        single_port: 6_379,
        ..ClientSettings::default()
    });
    let view = Arc::make_mut(&mut client.core.view);
    view.me = NodeId(me);
    view.level = FeatureLevel::KNOWN;
    view.members.remove(&NodeId(3));
    client.front.open_single(CONN, format!("192.0.2.{me}:5555"));
    client
}

fn pair() -> [Client; 2] {
    let mut nodes = [node(1), node(2)];
    for (from, to) in [(0, 1), (1, 0)] {
        for news in nodes[from].front.all_news() {
            nodes[to].hear(NodeId(from as u64 + 1), news);
        }
    }
    nodes
}

/// Delivers all requests and their replies.
fn exchange(nodes: &mut [Client; 2]) {
    for (from, to) in [(0, 1), (1, 0), (0, 1), (1, 0)] {
        for news in nodes[from].front.take_news() {
            nodes[to].hear(NodeId(from as u64 + 1), news);
        }
        nodes[to].answer_all();
    }
}

fn heard(client: &mut Client) -> String {
    String::from_utf8(client.output()).unwrap()
}

/// The reply of the first node, which must come only after the second has answered.
fn ask_both(nodes: &mut [Client; 2], line: &str) -> String {
    assert_eq!(nodes[0].text(line), "", "{line}");
    exchange(nodes);
    heard(&mut nodes[0])
}

fn pass_ms(client: &mut Client, ms: u64) -> String {
    client.now.mono_ns += ms * 1_000_000;
    client.front.on_time(client.now, &client.core);
    client.front.start_due(client.now, &mut client.core);
    client.answer_all();
    heard(client)
}

/// A client of the port with this number, which has not logged in.
fn on_port(client: &mut Client, port: u16) {
    client.front.open_single(CONN, "192.0.2.1:5556".to_owned());
    let endpoint = Endpoint::Tcp(([127, 0, 0, 1], port).into());
    client.front.on_endpoint(CONN, endpoint);
}

#[test]
fn what_a_client_was_told_holds_on_the_other_node() {
    let mut nodes = pair();
    let loaded = ask_both(&mut nodes, "script load \"return 7\"");
    let hash = loaded.lines().nth(1).unwrap();
    assert_eq!(nodes[1].text(&format!("evalsha {hash} 0")), ":7\r\n");
    assert_eq!(ask_both(&mut nodes, "script flush"), "+OK\r\n");
    assert!(
        nodes[1]
            .text(&format!("evalsha {hash} 0"))
            .starts_with("-NOSCRIPT")
    );

    assert_eq!(
        ask_both(&mut nodes, "config set lua-time-limit 9000"),
        "+OK\r\n"
    );
    assert!(
        nodes[1]
            .text("config get busy-reply-threshold")
            .ends_with("9000\r\n")
    );

    assert!(ask_both(&mut nodes, "subscribe a b").ends_with(":2\r\n"));
    assert_eq!(nodes[1].text("publish b hello"), ":1\r\n");
    assert!(ask_both(&mut nodes, "unsubscribe b").ends_with(":1\r\n"));
    assert_eq!(nodes[1].text("publish b hello"), ":0\r\n");
}

#[test]
fn a_message_does_not_pass_the_confirmation_of_its_subscription() {
    let mut nodes = pair();
    assert_eq!(nodes[0].text("subscribe a"), "");
    nodes[0].send_as_other("publish a early");
    assert_eq!(heard(&mut nodes[0]), "");
    exchange(&mut nodes);
    let output = heard(&mut nodes[0]);
    assert!(output.starts_with("*3\r\n$9\r\nsubscribe"), "{output}");
    assert!(output.ends_with("early\r\n"), "{output}");
}

#[test]
fn the_clients_of_all_nodes_are_listed_unblocked_and_closed() {
    let mut nodes = pair();
    assert_eq!(nodes[1].text("client id\r\nblpop jobs 0"), ":2007\r\n");
    let list = ask_both(&mut nodes, "client list");
    assert!(
        list.contains("id=1007 ") && list.contains("id=2007 "),
        "{list}"
    );
    assert_eq!(ask_both(&mut nodes, "client unblock 2007"), ":1\r\n");
    assert_eq!(heard(&mut nodes[1]), "*-1\r\n");
    assert_eq!(ask_both(&mut nodes, "client kill id 3007"), ":0\r\n");
    assert_eq!(ask_both(&mut nodes, "client kill user default"), ":1\r\n");
    assert!(!ask_both(&mut nodes, "client list").contains("id=2007 "));
}

#[test]
fn a_silent_node_delays_a_reply_for_a_second_and_fails_only_what_it_may_have_missed() {
    for (line, expected) in [
        ("subscribe a", "subscribe"),
        ("script flush", "+OK"),
        ("client list", "id=1007 "),
        ("client kill id 2007", "has not answered in time"),
        ("client kill 192.0.2.2:5555", "has not answered in time"),
        (
            "client tracking on redirect 2007",
            "has not answered in time",
        ),
    ] {
        let [mut client, _] = pair();
        assert_eq!(client.text(line) + &pass_ms(&mut client, 900), "", "{line}");
        let reply = pass_ms(&mut client, 200);
        assert!(reply.contains(expected), "{line}: {reply}");
    }
    let [mut client, _] = pair();
    client.core.unready = vec![NodeId(2)];
    assert_eq!(
        client.text("script flush\r\nclient kill id 2007"),
        "+OK\r\n"
    );
    assert!(pass_ms(&mut client, 1_100).contains("has not answered in time"));
    Arc::make_mut(&mut client.core.view)
        .peers
        .remove(&NodeId(2));
    assert_eq!(client.text("client kill id 2007"), ":0\r\n");
}

#[test]
fn invalidations_reach_a_listener_on_another_node_or_that_is_closed() {
    let mut nodes = pair();
    nodes[1].text("subscribe __redis__:invalidate");
    exchange(&mut nodes);
    heard(&mut nodes[1]);
    assert!(ask_both(&mut nodes, "client tracking on redirect 2008").contains("does not exist"));
    assert_eq!(
        ask_both(&mut nodes, "client tracking on redirect 2007"),
        "+OK\r\n"
    );
    // The reports of changes begin with a gap.
    nodes[0].text("ping");
    nodes[0].text("get cached");
    nodes[0].text("set cached new");
    pass_ms(&mut nodes[0], 10);
    exchange(&mut nodes);
    assert!(heard(&mut nodes[1]).ends_with("*1\r\n$6\r\ncached\r\n"));

    assert!(nodes[1].front.key_of_client(2_007).is_some());
    nodes[1].core.unready = vec![NodeId(1)];
    pass_ms(&mut nodes[1], 10);
    assert!(nodes[1].front.key_of_client(2_007).is_none());
}

fn load_library(nodes: &mut [Client; 2], result: u8) {
    let text =
        format!("#!lua name=l\\nredis.register_function('f', function() return {result} end)");
    assert_eq!(
        nodes[0].text(&format!("function load replace \"{text}\"")),
        ""
    );
    nodes[1].core.db.records = nodes[0].core.db.records.clone();
}

#[test]
fn a_call_finds_the_library_that_another_node_has_confirmed() {
    let mut nodes = pair();
    for result in [1, 2] {
        load_library(&mut nodes, result);
        exchange(&mut nodes);
        assert_eq!(heard(&mut nodes[0]), "$1\r\nl\r\n");
        assert_eq!(nodes[1].text("fcall f 1 k"), format!(":{result}\r\n"));
    }
    // The second node is cut off. Its lease ends before the reply is sent.
    load_library(&mut nodes, 3);
    nodes[0].core.unready = vec![NodeId(2)];
    assert_eq!(pass_ms(&mut nodes[0], 499), "");
    assert_eq!(pass_ms(&mut nodes[0], 1), "$1\r\nl\r\n");
    pass_ms(&mut nodes[1], 500);
    assert_eq!(nodes[1].text("fcall f 1 k"), ":3\r\n");
}

#[test]
fn a_pipeline_is_submitted_whole() {
    for caller in [
        "incr k\r\npublish news x",
        "multi\r\nincr k\r\npublish news x\r\nexec",
        "eval \"redis.call('incr', KEYS[1]) return redis.call('publish', 'news', 'keys')\" 1 k",
        "incr k\r\nmulti\r\nget k\r\nexec",
        "incr k\r\nfcall f 1 k",
    ] {
        let mut nodes = pair();
        load_library(&mut nodes, 1);
        exchange(&mut nodes);
        let [client, _] = &mut nodes;
        client.text("fcall f 1 k");
        client.core.log.clear();
        client.send(format!("{caller}\r\n").repeat(20).as_bytes());
        let submitted = client.core.log.len();
        client.answer_all();
        assert_eq!(client.core.log.len(), submitted, "{caller}");
        let reads_libraries = |op: &Op| matches!(op, Op::Get { key } if key == LIBRARIES);
        assert!(
            !client
                .core
                .log
                .iter()
                .any(|request| reads_libraries(&request.op))
        );
        assert!(!heard(client).contains('-'), "{caller}");
        assert_eq!(client.text("get k"), "$2\r\n20\r\n", "{caller}");
    }
}

#[test]
fn the_sentinel_port_tells_a_client_without_a_login_only_what_a_sentinel_would() {
    let mut client = node(1);
    client.text("config set requirepass secret");
    on_port(&mut client, 26_379);
    for (line, expected) in [
        ("ping", "+PONG"),
        ("client setname app", "+OK"),
        ("hello 2", "sentinel"),
        ("sentinel get-master-addr-by-name shop", "6379"),
        ("role", "sentinel"),
        ("client list", "needs a login"),
        ("client kill id 1", "needs a login"),
        ("acl list", "needs a login"),
        ("client maint_notifications on", "-ERR"),
        ("get k", "needs a login"),
        ("publish +switch-master x", "needs a login"),
        (&format!("subscribe {}", "x".repeat(257)), "-NOAUTH"),
        (&format!("subscribe{}", " x".repeat(65)), "-NOAUTH"),
    ] {
        let reply = client.text(line);
        assert!(reply.contains(expected), "{line}: {reply}");
    }
    let info = client.text("info everything");
    let sections = Vec::from_iter(info.lines().filter(|line| line.starts_with('#')));
    assert_eq!(sections, ["# Server", "# Sentinel"]);
    assert!(client.text("subscribe +switch-master").ends_with(":1\r\n"));
    assert_eq!(pass_ms(&mut client, 600_000), "", "it need not log in");

    on_port(&mut client, 6_379);
    assert!(client.text("sentinel masters").starts_with("-NOAUTH"));
}

#[test]
fn sentinel_lists_the_replica_ports_which_only_read() {
    let [mut client, _] = pair();
    client.core.unready = vec![NodeId(2)];
    let replicas = client.text("sentinel replicas shop");
    assert_eq!(replicas.matches("\r\n20101\r\n").count(), 2, "{replicas}");
    assert_eq!(replicas.matches("s_down").count(), 1, "{replicas}");

    client.send_as_other("ping");
    client.text("set k v\r\nget k");
    assert!(
        !client
            .core
            .log
            .iter()
            .any(|request| request.options.allows_stale)
    );
    on_port(&mut client, 20_101);
    for (line, expected) in [
        ("role", "slave"),
        ("info replication", "role:slave"),
        ("set k w", "-READONLY"),
        ("flushall", "-READONLY"),
        ("config set maxmemory 1", "would change the master"),
        ("client pause 1000 write", "would change the master"),
        ("client kill type normal", ":0"),
        ("multi\r\ndel k\r\nexec", "-EXECABORT"),
        ("eval \"return redis.call('del', KEYS[1])\" 1 k", "-ERR"),
        ("eval \"return redis.call('get', KEYS[1])\" 1 k", "$1\r\nv"),
        ("get k", "$1\r\nv"),
    ] {
        let reply = client.text(line);
        assert!(reply.contains(expected), "{line}: {reply}");
    }
    assert!(client.core.log.last().unwrap().options.allows_stale);
    // An invalidation could arrive before the copy has the change.
    client.text("hello 3\r\nclient tracking on");
    client.text("get k");
    assert!(!client.core.log.last().unwrap().options.allows_stale);
}

#[test]
fn a_client_without_a_login_displaces_no_master_name() {
    let mut client = node(1);
    client.text("sentinel master shop\r\nconfig set requirepass secret");
    on_port(&mut client, 26_379);
    for number in 0..1_000 {
        client.text(&format!("sentinel get-master-addr-by-name n{number}"));
    }
    assert!(client.text("sentinel masters").contains("\r\nshop\r\n"));
}

#[test]
fn an_unknown_subcommand_is_no_denial() {
    let mut client = node(1);
    client.text("acl setuser default -client");
    assert!(
        client
            .text("client maint_notifications on")
            .starts_with("-ERR unknown subcommand")
    );
    assert_eq!(client.text("acl log"), "*0\r\n");
    assert!(client.text("client list").starts_with("-NOPERM"));
}
