//! Links that stall, drop large packets or are thin, and processes that are paused. Functions that
//! return a number count what clients must not see.

use mds_cluster::PeerView;
use mds_exec::{Program, Script};
use mds_mutations::{Mutation, assert_noticed};
use mds_types::database::client_key;
use mds_types::{ClusterId, MemberInfo};

use super::sequencer::{ask, command, key, sequenced, text_of, wait};
use super::*;

/// 10 Mbit/s.
const THIN_BYTES_PER_MS: u64 = 1_250;

/// A cluster whose round trips are measured, and whose first replica is the sequencer.
fn measured() -> (Trio, [u64; 3]) {
    let (mut trio, nodes) = sequenced();
    let peer = PeerView {
        alive: true,
        boot: 1,
        cluster: ClusterId(1),
        info: MemberInfo::default(),
    };
    for node in trio.nodes.values_mut() {
        let mut view = ClusterView::clone(&node.core.view);
        view.peers = (1..=3).map(|number| (id(number), peer.clone())).collect();
        node.core.on_view(Arc::new(view));
    }
    trio.pass_ms(3_000);
    (trio, nodes)
}

/// The connections between these nodes stall for so long, and then work for 100 ms.
fn stall(trio: &mut Trio, pairs: &[(u64, u64)], ms: u64) {
    for &(one, other) in pairs {
        trio.delayed.insert((id(one), id(other)));
        trio.delayed.insert((id(other), id(one)));
    }
    trio.pass_ms(ms);
    trio.delayed.clear();
    trio.pass_ms(100);
}

fn leads(trio: &mut Trio, node: u64) -> bool {
    trio.node(node).core.stats().sequenced_databases == 1
}

fn takeovers(trio: &Trio) -> u64 {
    let nodes = trio.nodes.values();
    nodes
        .map(|node| node.core.stats().sequencer_takeovers)
        .sum()
}

fn is_ready(trio: &mut Trio, node: u64) -> bool {
    let now = trio.now;
    trio.node(node).core.condition(now).is_ready()
}

/// The nodes that a node finds unstable.
fn blamed(trio: &mut Trio, judge: u64) -> Vec<u64> {
    let abilities = &trio.node(judge).core.abilities;
    (1..=3)
        .filter(|node| abilities.is_unstable(id(*node)))
        .collect()
}

/// The node to which the background roles of database 0 fall, as a node sees it.
fn collector(trio: &mut Trio, judge: u64) -> u64 {
    let core = &trio.node(judge).core;
    let replicas = core.rings.write_replicas(core.partition_of(&key("k")));
    core.ranking().background_node(&replicas).unwrap().0
}

fn roles_left_with_a_lossy_node() -> usize {
    let (mut trio, [first, second, third]) = measured();
    for _ in 0..30 {
        stall(&mut trio, &[(first, second), (first, third)], 450);
    }
    let collectors = [first, second, third].map(|judge| collector(&mut trio, judge));
    usize::from(leads(&mut trio, first))
        + collectors.iter().filter(|node| **node != second).count()
        + usize::from(is_ready(&mut trio, first))
}

#[test]
fn a_lossy_node_loses_its_roles_and_is_not_ready() {
    assert_noticed(Mutation::StallsForgotten, roles_left_with_a_lossy_node);
}

/// While all links are bad, no node is to blame. As the complaints expire, one may be left alone.
#[test]
fn a_node_does_not_stop_being_ready_long_after_its_links_have_recovered() {
    let (mut trio, [first, second, third]) = measured();
    let links = [(first, second), (first, third), (second, third)];
    for _ in 0..30 {
        stall(&mut trio, &links, 450);
    }
    for _ in 0..2 {
        stall(&mut trio, &links[..2], 450);
    }
    trio.pass_ms(1_000);
    let mut was_blamed = false;
    for _ in 0..120 {
        assert!(is_ready(&mut trio, first));
        was_blamed |= blamed(&mut trio, first) == [first];
        trio.pass_ms(100);
    }
    assert!(was_blamed);
}

fn healthy_nodes_blamed() -> usize {
    let (mut trio, [first, second, third]) = measured();
    let mut harm = 0;
    for _ in 0..30 {
        stall(&mut trio, &[(third, first), (third, second)], 450);
        // Its own clients must not move the sequencer either.
        trio.submit(third, command("INCR k"), RequestOptions::default());
        for judge in [first, second] {
            let blamed = blamed(&mut trio, judge);
            harm += blamed.iter().filter(|node| **node != third).count();
            harm += usize::from(!is_ready(&mut trio, judge));
        }
    }
    harm
}

#[test]
fn the_complaints_of_a_lossy_node_demote_no_healthy_one() {
    assert_noticed(Mutation::OneComplaintDemotes, healthy_nodes_blamed);
}

#[test]
fn the_clients_of_a_lossy_node_do_not_move_the_sequencer() {
    let (mut trio, [first, second, third]) = measured();
    for _ in 0..10 {
        stall(&mut trio, &[(third, first), (third, second)], 450);
    }
    let before = takeovers(&trio);
    for _ in 0..10 {
        let tag = trio.submit(third, command("INCR k"), RequestOptions::default());
        stall(&mut trio, &[(third, first)], 600);
        wait(&mut trio, tag).unwrap();
        stall(&mut trio, &[(third, second)], 600);
    }
    assert_eq!(takeovers(&trio), before);
}

/// The old sequencer names its successor, and the successor names the old sequencer.
#[test]
fn a_node_that_was_lossy_finds_a_sequencer_after_a_handover_that_no_client_has_completed() {
    let (mut trio, [first, second, third]) = measured();
    for _ in 0..20 {
        stall(&mut trio, &[(first, second), (first, third)], 450);
    }
    trio.pass_ms(12_000);
    assert!(!leads(&mut trio, first) && !leads(&mut trio, second));
    for _ in 0..20 {
        stall(&mut trio, &[(third, first), (third, second)], 450);
    }
    assert_eq!(blamed(&mut trio, third), [third]);
    assert_eq!(ask(&mut trio, third, command("INCR k")), "1");
}

#[test]
fn a_node_regains_its_roles_only_after_a_quiet_period() {
    let (mut trio, [first, second, third]) = measured();
    for _ in 0..20 {
        stall(&mut trio, &[(first, second), (first, third)], 450);
    }
    assert_eq!(trio.node(second).core.unstable_peers(), [id(first)]);
    trio.pass_ms(9_000);
    assert_eq!(collector(&mut trio, third), second);
    assert!(!is_ready(&mut trio, first));
    trio.pass_ms(2_000);
    assert_eq!(collector(&mut trio, third), first);
    assert!(is_ready(&mut trio, first));
    assert_eq!(trio.node(second).core.unstable_peers(), []);
}

#[test]
fn a_process_that_is_mostly_paused_hands_over_and_stays_ready() {
    for (paused_ms, running_ms) in [(200, 50), (800, 200)] {
        let (mut trio, [first, second, third]) = measured();
        for _ in 0..10_000 / (paused_ms + running_ms) {
            trio.frozen.insert(id(first));
            trio.pass_ms(paused_ms);
            trio.frozen.clear();
            trio.pass_ms(running_ms);
            assert!(is_ready(&mut trio, first));
        }
        assert_eq!(blamed(&mut trio, third), [first]);
        assert_eq!(ask(&mut trio, second, command("INCR k")), "1");
        assert!(!leads(&mut trio, first));
    }
}

#[test]
fn nodes_that_are_all_lossy_keep_their_roles_and_stay_ready() {
    let (mut trio, [first, ..]) = measured();
    let before = takeovers(&trio);
    for _ in 0..40 {
        stall(&mut trio, &[(1, 2), (1, 3), (2, 3)], 450);
    }
    for node in 1..=3 {
        assert_eq!(blamed(&mut trio, node), [0; 0]);
        assert_eq!(collector(&mut trio, node), first);
        assert_eq!(trio.node(node).core.unstable_peers().len(), 2);
        assert!(is_ready(&mut trio, node));
    }
    assert_eq!(takeovers(&trio), before);
}

#[test]
fn one_lossy_link_ranks_both_ends_below_the_third_node() {
    let (mut trio, [first, second, third]) = measured();
    for _ in 0..40 {
        trio.submit(first, put("k", "v"), RequestOptions::default());
        stall(&mut trio, &[(first, second)], 280);
    }
    for node in 1..=3 {
        assert_eq!(collector(&mut trio, node), third);
        assert!(is_ready(&mut trio, node));
    }
    assert_eq!(ask(&mut trio, first, command("INCR k")), "1");
}

#[test]
fn one_long_pause_costs_no_role() {
    let (mut trio, [first, second, _]) = measured();
    trio.frozen.insert(id(first));
    trio.pass_ms(5_000);
    trio.frozen.clear();
    trio.pass_ms(200);
    assert_eq!(collector(&mut trio, second), first);
}

/// The shell replaces the connections that have stopped answering.
fn redial(trio: &mut Trio, node: u64) {
    trio.kill(node);
    trio.revive(node);
    trio.run();
}

fn uses_of_links_that_drop_large_packets() -> usize {
    let (mut trio, _) = measured();
    trio.packet_bytes_max.insert(id(1), 1_400);
    trio.pass_ms(8_000);
    let mut harm = 0;
    for _ in 0..3 {
        redial(&mut trio, 1);
        harm += usize::from(trio.node(2).core.links.is_usable(id(1)));
        harm += usize::from(is_ready(&mut trio, 1));
        trio.pass_ms(2_000);
    }
    trio.packet_bytes_max.clear();
    redial(&mut trio, 1);
    trio.put(1, "k", &"v".repeat(5_000)).unwrap();
    harm
}

#[test]
fn a_link_that_drops_large_packets_is_down_until_it_has_carried_one() {
    assert_noticed(
        Mutation::SmallPingsSuffice,
        uses_of_links_that_drop_large_packets,
    );
}

#[test]
fn a_peer_that_receives_a_frame_slowly_is_not_silent() {
    let (mut trio, _) = measured();
    let (dialled, accepted) = trio.wires[&(id(1), id(2))];
    trio.delayed.insert((id(1), id(2)));
    trio.put(1, "k", &"v".repeat(100_000)).unwrap();
    let mut frames = trio.node(1).core.link_output(dialled).unwrap().split();
    let mut input = BytesMut::new();
    for _ in 0..100 {
        input.extend_from_slice(&frames.split_to(900));
        let now = trio.now;
        let core = &mut trio.node(2).core;
        core.on_link_bytes(now, accepted, &mut input).unwrap();
        // The socket takes the pings, and they wait behind the frame.
        frames.unsplit(trio.node(1).core.link_output(dialled).unwrap().split());
        trio.pass_ms(20);
        assert!(trio.node(1).core.links.is_usable(id(2)));
    }
}

fn make_thin(trio: &mut Trio, node: u64) {
    for other in (1..=3).filter(|other| *other != node) {
        for pair in [(id(node), id(other)), (id(other), id(node))] {
            trio.one_way_ms.insert(pair, 0);
            trio.bytes_per_ms.insert(pair, THIN_BYTES_PER_MS);
        }
    }
}

#[test]
fn a_bulk_load_over_thin_links_gets_no_error() {
    let (mut trio, _) = measured();
    make_thin(&mut trio, 1);
    let value = "v".repeat(30_000);
    let ops = (0..200).map(|number| put(&format!("k{number}"), &value));
    let tags = Vec::from_iter(ops.map(|op| trio.submit(1, op, RequestOptions::default())));
    // The links need 4.8 s.
    trio.pass_ms(5_500);
    for tag in tags {
        trio.answers.remove(&tag).unwrap().unwrap();
    }
}

fn requests_that_fail_behind_writes() -> usize {
    let (mut trio, _) = measured();
    make_thin(&mut trio, 3);
    let value = "v".repeat(50_000);
    for number in 0..200 {
        trio.put(1, &format!("k{}", number % 4), &value)
            .expect("the other replicas are a quorum, so no write waits");
        trio.pass_ms(10);
    }
    let from_all = RequestOptions {
        read_quorum: Some(mds_types::Quorum::Count(3)),
        ..RequestOptions::default()
    };
    let tag = trio.submit(1, get("absent"), from_all);
    usize::from(wait(&mut trio, tag).is_err())
}

#[test]
fn a_replica_behind_a_thin_link_neither_slows_writes_nor_gets_a_long_queue() {
    assert_noticed(Mutation::ThinLinkFlooded, requests_that_fail_behind_writes);
}

/// Publishes as a front-end does, and returns the number of messages that were let through.
fn publish_while_allowed(trio: &mut Trio, node: u64, count: usize) -> usize {
    let message = wire::Publish {
        channel: "c".into(),
        message: vec![b'x'; 100_000].into(),
        is_sharded: false,
    };
    let now = trio.time();
    let core = &mut trio.node(node).core;
    let mut published = 0;
    while published < count && core.may_publish(now) {
        core.publish(now, message.clone());
        published += 1;
    }
    published
}

#[test]
fn a_publisher_is_slowed_to_the_rate_of_the_slowest_link_that_answers() {
    let (mut trio, _) = measured();
    make_thin(&mut trio, 3);
    let mut published = 0;
    for _ in 0..400 {
        published += publish_while_allowed(&mut trio, 1, 100);
        trio.pass_ms(10);
    }
    // The link has carried 50 by now, and holds less than a second's more.
    assert!((48..62).contains(&published), "{published}");
    trio.pass_ms(1_000);
    assert_eq!(trio.heard(3).len(), published);

    trio.frozen.insert(id(3));
    trio.pass_ms(1_500);
    let mut rounds = 0;
    let mut left = 100;
    while left > 0 {
        left -= publish_while_allowed(&mut trio, 1, left);
        trio.run();
        rounds += 1;
        assert!(rounds <= 7, "the window doubles with each round trip");
    }
}

fn backlog_of_scripts_that_publish() -> usize {
    let (mut trio, [first, _, third]) = measured();
    make_thin(&mut trio, third);
    let text = "redis.call('publish', 'c', string.rep('x', 100000))";
    let script = Script::new(text.into(), vec![client_key(&key("k"))], Vec::new());
    let program = Program::from(script.unwrap());
    let mut tags = Vec::new();
    for _ in 0..60 {
        let op = Op::Update {
            keys: vec![key("k")],
            program: program.clone(),
        };
        tags.push(trio.submit(first, op, RequestOptions::default()));
    }
    let mut excess = 0;
    let mut heard = 0;
    for _ in 0..60 {
        trio.pass_ms(100);
        heard += trio.heard(third).len();
        excess = excess.max(trio.answers.len().saturating_sub(heard + 35));
    }
    for tag in tags {
        assert_eq!(text_of(wait(&mut trio, tag)), "Nil");
    }
    excess
}

#[test]
fn a_sequencer_runs_scripts_no_faster_than_the_links_carry_their_messages() {
    assert_noticed(
        Mutation::PublisherUnthrottled,
        backlog_of_scripts_that_publish,
    );
}

#[test]
fn a_node_gives_a_reason_to_wait_until_it_has_first_reached_a_quorum() {
    let mut trio = Trio::new();
    trio.kill(1);
    trio.restart(1);
    trio.pass_ms(100);
    let reason = |trio: &mut Trio| Submit::reason_to_wait(&trio.node(1).core, None);
    assert!(matches!(reason(&mut trio), Some(RequestError::NotReady(_))));
    trio.revive(1);
    trio.pass_ms(100);
    assert_eq!(reason(&mut trio), None);
    // Its clients may still read with weaker quorums, so their health checks go on.
    trio.kill(1);
    trio.pass_ms(2_000);
    assert_eq!(reason(&mut trio), None);
}
