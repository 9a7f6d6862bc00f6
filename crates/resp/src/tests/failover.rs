//! Clients are moved away from a node that has stopped serving.

use std::sync::Arc;

use mds_node::api::Submit;
use mds_node::front::{Endpoint, Frontend};
use mds_node::wire::News;
use mds_types::slot::partition_of;
use mds_types::{ClusterConfig, NodeId};

use super::{CONN, Client, ClientSettings};

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn single() -> Client {
    let mut client = Client::with_settings(ClientSettings {
        single_port: 6101,
        ..ClientSettings::default()
    });
    client.front.open_single(CONN, "192.0.2.1:5555".to_owned());
    pass(&mut client, 250);
    client
}

/// Lets time pass in ticks, and returns what the client has received meanwhile.
fn pass(client: &mut Client, ms: u64) -> String {
    for _ in 0..ms / 250 {
        client.now.mono_ns += 250_000_000;
        client.front.on_time(client.now, &client.core);
    }
    String::from_utf8(client.output()).unwrap()
}

/// What another node's front-end reports after its client has sent this line.
fn news_after(mut other: Client, line: &str) -> Vec<News> {
    other.text(line);
    other.front.take_news()
}

#[test]
fn subscribers_hear_twice_of_a_node_that_stays_down_under_a_name_asked_elsewhere() {
    let mut client = single();
    client.text("subscribe +switch-master");
    for news in news_after(single(), "sentinel get-master-addr-by-name shop") {
        client.hear(NodeId(3), news);
    }
    client.core.unready = vec![NodeId(2)];
    assert_eq!(pass(&mut client, 250), "");
    client.core.unready.clear();
    assert_eq!(pass(&mut client, 2_000), "", "it was only slow");
    client.core.unready = vec![NodeId(2)];
    let heard = pass(&mut client, 750);
    assert!(
        heard.ends_with("shop 127.0.0.1 6102 127.0.0.1 6101\r\n"),
        "{heard}"
    );
    assert_eq!(heard.matches("+switch-master").count(), 1);
    assert_eq!(pass(&mut client, 5_000), heard);
    assert_eq!(pass(&mut client, 5_000), "");
}

#[test]
fn a_node_that_has_lost_most_members_does_not_name_itself() {
    let mut client = single();
    client.text("sentinel master mymaster");
    client.text("subscribe +switch-master");
    client.core.unready = ALL[1..].to_vec();
    assert_eq!(pass(&mut client, 5_000), "");
}

/// A connection of go-redis to a node whose peers have reported these addresses.
fn go_redis(addresses: [&str; 2]) -> Client {
    let mut client = single();
    for (node, address) in ALL[1..].iter().zip(addresses) {
        let single_addr = address.to_owned();
        client.hear(
            *node,
            News {
                single_addr,
                ..News::default()
            },
        );
    }
    client.text("hello 3");
    client.text("client setinfo lib-name go-redis(,go1.24)");
    client
}

#[test]
fn go_redis_gets_another_node_than_its_sentinel_and_keeps_it() {
    let master = |client: &mut Client| client.text("sentinel get-master-addr-by-name shop");
    let mut client = go_redis(["db2:6379", "db3:6379"]);
    client.text("subscribe +switch-master");
    assert!(master(&mut client).contains("db2"));
    client.core.unready = vec![NodeId(2)];
    let heard = pass(&mut client, 750);
    assert!(heard.contains("shop db2 6379 db3 6379") && !heard.contains("6101"));
    client.core.unready.clear();
    assert!(master(&mut client).contains("db3"));
    assert!(master(&mut go_redis(["", "127.0.0.1:6379"])).contains("6101"));
}

#[test]
fn subscribers_of_the_sentinel_port_get_only_switches() {
    let mut client = single();
    let port = Endpoint::Tcp(([127, 0, 0, 1], 26_379).into());
    client.front.on_endpoint(CONN, port);
    assert!(client.text("get k").contains("Sentinel port"));
    client.text("sentinel master mymaster");
    client.text("psubscribe *");
    client.front.deliver_message(&mds_node::wire::Publish {
        channel: "orders".into(),
        message: "1".into(),
        is_sharded: false,
    });
    assert_eq!(pass(&mut client, 250), "");
    client.core.unready = vec![NodeId(2)];
    assert!(pass(&mut client, 750).contains("+switch-master"));
}

#[test]
fn only_the_sentinel_port_calls_itself_a_sentinel() {
    for port in [6_101, 26_379] {
        let mut client = single();
        let endpoint = Endpoint::Tcp(([127, 0, 0, 1], port).into());
        client.front.on_endpoint(CONN, endpoint);
        for line in ["info server", "hello 2", "role"] {
            assert_eq!(client.text(line).contains("sentinel"), port == 26_379);
        }
    }
}

#[test]
fn the_sentinel_port_lists_the_reachable_sentinel_ports_of_other_nodes() {
    let mut client = single();
    let reported = client.front.shared.failover.all_news().sentinel_addr;
    for (own_port, listen, expected) in [
        (6_101, &*reported, "db2 port 6379"),
        (26_379, &*reported, "db2 port 26379"),
        (26_379, "192.0.2.2:5000", "192.0.2.2 port 5000"),
        (26_379, "", "db2 port 6379"),
        (26_379, "127.0.0.1:5000", "db2 port 6379"),
    ] {
        let endpoint = Endpoint::Tcp(([127, 0, 0, 1], own_port).into());
        client.front.on_endpoint(CONN, endpoint);
        let news = News {
            begins: true,
            single_addr: "db2:6379".to_owned(),
            sentinel_addr: listen.to_owned(),
            ..News::default()
        };
        client.hear(NodeId(2), news);
        let reply = client.text("sentinel sentinels mymaster");
        let words = Vec::from_iter(reply.lines().filter(|line| !line.starts_with('$')));
        assert!(words.join(" ").contains(expected), "{listen}: {words:?}");
    }
}

#[test]
fn lettuce_finds_each_key_once_while_its_map_is_current() {
    let counts = |client: &mut Client| {
        let size = client.text("dbsize")[1..].trim().parse().unwrap();
        let [keys, scan] =
            ["keys *", "scan 0 count 1000"].map(|it| client.text(it).matches("key:").count());
        [size, keys, scan]
    };
    let mut total = 0;
    // The last node has no slots.
    for me in [1, 2, 3, 4].map(NodeId) {
        let mut client = Client::new();
        for number in 0..30 {
            client.text(&format!("set key:{number} v"));
        }
        Arc::make_mut(&mut client.core.view).me = me;
        client.text("cluster nodes");
        client.text("client setinfo lib-name Lettuce");
        assert_eq!(counts(&mut client), [30; 3], "a standalone client");
        client.text("cluster nodes");
        let own = counts(&mut client);
        assert_eq!(own, [own[0]; 3]);
        total += own[0];
        client.core.unready = vec![NodeId(2)];
        assert_eq!(counts(&mut client), [30; 3], "an outdated map");
    }
    assert_eq!(total, 30);
}

#[test]
fn nothing_is_published_without_sentinel_clients() {
    let mut client = single();
    client.text("psubscribe *");
    client.core.unready = vec![NodeId(2)];
    assert_eq!(pass(&mut client, 5_000), "");
}

#[test]
fn a_node_is_named_by_the_address_that_it_reports() {
    let mut client = single();
    let news = News {
        begins: true,
        single_addr: "db2.example.org:16379".to_owned(),
        ..News::default()
    };
    client.hear(NodeId(2), news);
    client.core.unready = vec![NodeId(1)];
    assert_eq!(
        client.text("sentinel get-master-addr-by-name shop"),
        "*2\r\n$15\r\ndb2.example.org\r\n$5\r\n16379\r\n"
    );
    let masters = client.text("sentinel masters");
    assert!(masters.contains("mymaster") && masters.contains("shop"));
}

#[test]
fn a_node_that_stops_serving_closes_its_single_port_connections_once() {
    let mut client = single();
    client.front.open(CONN + 1, String::new());
    client.core.unready = ALL.to_vec();
    pass(&mut client, 250);
    assert!(client.front.must_close_now(CONN));
    assert!(!client.front.must_close_now(CONN + 1));
    client.front.open_single(CONN + 2, String::new());
    pass(&mut client, 5_000);
    assert!(!client.front.must_close_now(CONN + 2));
}

#[test]
fn the_only_member_keeps_its_connections() {
    let mut client = single();
    let view = Arc::make_mut(&mut client.core.view);
    view.members.retain(|node, _| *node == view.me);
    client.core.unready = ALL.to_vec();
    pass(&mut client, 250);
    assert!(!client.front.must_close_now(CONN));
}

#[test]
fn the_first_refusal_at_a_node_that_is_cut_off_sends_a_client_elsewhere() {
    for (down, age_ms, is_closed) in [(1.., 1_000, true), (1.., 0, false), (2.., 1_000, false)] {
        let mut client = single();
        client.text("ping");
        pass(&mut client, age_ms);
        client.core.unready = ALL[down].to_vec();
        let refusal = super::scripts::failure("quorum");
        client.core.failures.push_back(refusal);
        client.text("get k");
        assert_eq!(client.front.must_close_now(CONN), is_closed);
        let master = client.front.shared.failover.master(false, &client.core);
        assert_eq!(master.is_none(), client.core.unready.len() == 2);
    }
}

#[test]
fn a_graceful_stop_publishes_the_switch_and_closes_nothing_early() {
    let mut client = single();
    client.text("sentinel master mymaster");
    client.text("subscribe +switch-master");
    (client.core.unready, client.core.is_leaving) = (vec![NodeId(1)], true);
    assert!(pass(&mut client, 750).contains("mymaster 127.0.0.1 6101 127.0.0.1 6102"));
    assert!(!client.front.must_close_now(CONN));
}

#[test]
fn a_node_that_is_cut_off_redirects_lasting_connections_from_hosts_of_cluster_clients() {
    let mut client = Client::new();
    client.core.unready = ALL.to_vec();
    client.text("get k");
    pass(&mut client, 1_000);
    assert_eq!(client.text("get k"), "$-1\r\n");
    for news in news_after(Client::new(), "cluster slots") {
        client.hear(NodeId(2), news);
    }
    for _ in 0..2 {
        let answer = client.text("get k");
        assert!(
            answer.starts_with("-MOVED") && !answer.contains(":7101"),
            "{answer}"
        );
    }
    let nodes = client.text("cluster nodes");
    let myself = nodes.lines().find(|line| line.contains("myself")).unwrap();
    assert!(myself.ends_with("connected"), "it has no slots: {myself}");
    client.front.open(CONN, "192.0.2.1:5556".to_owned());
    assert_eq!(client.text("get k"), "$-1\r\n", "as from redis-cli");
}

/// A Cluster client's connection to node 1, in a cluster with the default number of partitions.
struct Routed {
    client: Client,
    keys: std::ops::RangeFrom<u32>,
}

impl Routed {
    fn open(down: &[NodeId]) -> Routed {
        let mut client = Client::new();
        Arc::make_mut(&mut client.core.view).config = Some(ClusterConfig::default());
        client.core.unready = down.to_vec();
        client.text("client setinfo lib-name node-redis");
        Routed { client, keys: 0.. }
    }

    fn set_down(&mut self, down: &[NodeId]) {
        self.client.core.unready = down.to_vec();
        pass(&mut self.client, 1_000);
    }

    /// Reads so many keys that are node 1's in a slot map without the `omitted` nodes. Returns
    /// whether one was answered with `MOVED`.
    fn is_moved_within(&mut self, count: usize, omitted: &[NodeId]) -> bool {
        let ring = self.client.core.ring();
        let is_here = |key: &String| {
            let replicas = ring.replicas(partition_of(key.as_bytes(), ring.partition_count()));
            replicas.iter().find(|node| !omitted.contains(node)) == Some(&ALL[0])
        };
        let keys = self.keys.by_ref().map(|number| format!("key:{number}"));
        let mut keys = keys.filter(is_here).take(count);
        keys.any(|key| {
            self.client
                .text(&format!("get {key}"))
                .starts_with("-MOVED")
        })
    }
}

#[test]
fn a_cluster_client_that_connects_during_an_outage_hears_of_the_next_one() {
    let mut routed = Routed::open(&ALL[1..2]);
    assert!(!routed.is_moved_within(100, &ALL[1..2]), "its map is right");
    routed.set_down(&ALL[2..]);
    assert!(routed.is_moved_within(1, &ALL[1..2]));
}

#[test]
fn a_cluster_client_whose_map_lacks_a_node_that_is_back_hears_of_it() {
    assert!(Routed::open(&[]).is_moved_within(100, &ALL[1..2]));
}

#[test]
fn a_cluster_client_hears_of_a_failure_from_before_it_was_recognised() {
    let mut routed = Routed::open(&[]);
    routed.set_down(&ALL[1..2]);
    assert!(routed.is_moved_within(50, &[]));
    routed.set_down(&ALL[1..2]);
    assert!(!routed.is_moved_within(50, &ALL[1..2]), "once is enough");
}

/// Puts the nodes 1 and 3 into us, and node 2 into eu.
fn spread_over_regions(client: &mut Client) {
    let view = Arc::make_mut(&mut client.core.view);
    let members = &mut Arc::make_mut(&mut view.topology).members;
    for (member, region) in members.iter_mut().zip(["us", "eu", "us"]) {
        member.region = region.to_owned();
    }
    let quorums = mds_types::Quorums::new("us=2,eu=1".parse().unwrap(), None, None);
    let config = view.config.take().unwrap().with_quorums(quorums);
    Arc::make_mut(&mut view.rings).current = mds_types::Ring {
        topology: view.topology.clone(),
        config: config.clone(),
    };
    view.config = Some(config);
}

#[test]
fn sentinel_names_another_region_only_while_no_node_of_its_own_will_do() {
    let master = |client: &mut Client| client.text("sentinel get-master-addr-by-name shop");
    let mut client = go_redis(["db2:6379", "db3:6379"]);
    spread_over_regions(&mut client);
    assert!(master(&mut client).contains("db3"));
    let sentinels = client.text("sentinel sentinels shop");
    assert!(sentinels.find("db3").unwrap() < sentinels.find("db2").unwrap());
    client.core.unready = vec![NodeId(3)];
    assert!(master(&mut client).contains("db2"));
    client.core.unready.clear();
    assert!(master(&mut client).contains("db3"));

    let mut plain = single();
    spread_over_regions(&mut plain);
    plain.core.unready = vec![NodeId(1)];
    assert!(master(&mut plain).contains("6103"));
}

#[test]
fn a_cluster_client_hears_of_no_node_in_another_region() {
    let mut client = Client::new();
    spread_over_regions(&mut client);
    for command in ["cluster nodes", "cluster slots", "cluster shards"] {
        let reply = client.text(command);
        let named = ["7101", "7102", "7103"].map(|port| reply.contains(port));
        assert_eq!(named, [true, false, true], "{command}");
    }
}
