//! One node that answers pings and cannot do its work, and clusters in which all disks are slow.

use mds_cluster::PeerView;
use mds_exec::{Program, Script};
use mds_storage::space::DiskLevel;
use mds_types::{ClusterId, MemberInfo};

use super::sequencer::{ask, command, key, replicas, sequenced, text_of, wait};
use super::*;
use crate::api::FRONT_RESP;

const MINUTE_MS: u64 = 60_000;

/// A command of the Cluster port, whose second word is its key.
fn plain(text: &'static str) -> Op {
    let keys = vec![text.split(' ').nth(1).unwrap().into()];
    let program = Program::builtin(text.split(' '));
    Op::Update { keys, program }
}

fn submit_for_redis(trio: &mut Trio, node: u64, op: Op, options: RequestOptions) -> u64 {
    trio.next_tag += 1;
    let (now, front, id) = (trio.now, FRONT_RESP, trio.next_tag);
    let request = Request { op, options };
    trio.node(node).core.submit(now, request, Tag { front, id });
    id
}

/// The answer, which has to come within this time.
fn answer_within(trio: &mut Trio, tag: u64, ms: u64) -> String {
    for _ in 0..ms / 10 {
        match trio.answer(tag) {
            Some(Ok(Outcome::Written { .. })) => return "OK".to_owned(),
            Some(answer) => return text_of(answer),
            None => trio.pass_ms(10),
        }
    }
    panic!("no answer within {ms} ms");
}

fn ask_within(trio: &mut Trio, node: u64, op: Op, ms: u64) -> String {
    let tag = submit_for_redis(trio, node, op, RequestOptions::default());
    answer_within(trio, tag, ms)
}

pub(super) fn change_views(trio: &mut Trio, change: impl Fn(&mut ClusterView)) {
    for node in trio.nodes.values_mut() {
        let mut view = ClusterView::clone(&node.core.view);
        change(&mut view);
        node.core.on_view(Arc::new(view));
    }
}

/// The failure detector calls all nodes alive.
pub(super) fn see_all_alive(trio: &mut Trio) {
    change_views(trio, |view| {
        let peer = PeerView {
            alive: true,
            boot: 1,
            cluster: ClusterId(1),
            info: MemberInfo::default(),
        };
        view.peers = (1..=3).map(|number| (id(number), peer.clone())).collect();
    });
}

/// A cluster in which each key has one replica, and the replica of database 0.
pub(super) fn with_one_replica() -> (Trio, u64) {
    let mut trio = Trio::new();
    change_views(&mut trio, |view| {
        let config = &mut Arc::make_mut(&mut view.rings).current.config;
        (config.replicas, config.read_quorum, config.write_quorum) = (1, 1, 1);
        view.config = Some(config.clone());
    });
    let core = &trio.node(1).core;
    let only = core.rings.write_replicas(core.partition_of(&key("k")));
    (trio, only.nodes()[0].0)
}

fn takeovers(trio: &mut Trio) -> u64 {
    let each = trio.nodes.values();
    each.map(|it| it.core.stats().sequencer_takeovers).sum()
}

#[test]
fn a_slow_or_hung_disk_of_the_sequencer_delays_no_client_for_a_second() {
    for group_ms in [300, 1_500, 60 * MINUTE_MS] {
        let (mut trio, [first, second, third]) = sequenced();
        trio.pass_ms(3_000);
        trio.node(first).group_ms = group_ms;
        for (count, node) in (1..=60).zip([second, third, first].into_iter().cycle()) {
            let reply = ask_within(&mut trio, node, command("INCR k"), 1_000);
            assert_eq!(reply, count.to_string(), "{group_ms} ms");
            trio.pass_ms(300);
        }
        assert_eq!(trio.node(first).core.stats().sequenced_databases, 0);
    }
}

#[test]
fn a_slow_or_hung_disk_of_the_proposer_delays_no_client_for_a_second() {
    for (group_ms, idle_ms) in [(1_500, 0), (1_500, 3_000), (60 * MINUTE_MS, 3_000)] {
        let mut trio = Trio::new();
        let [first, second, third] = paxos::replicas(&mut trio, "n");
        for node in [first, second, third] {
            ask_within(&mut trio, node, plain("INCR n"), 1_000);
        }
        trio.pass_ms(idle_ms);
        trio.node(first).group_ms = group_ms;
        for count in (4..100).step_by(3) {
            let submit = |it| submit_for_redis(&mut trio, it, plain("INCR n"), Default::default());
            let tags = [first, second, third].map(submit);
            let replies = tags.map(|tag| answer_within(&mut trio, tag, 1_000));
            let replies = BTreeSet::from(replies.map(|it| it.parse::<u64>().expect(&it)));
            assert_eq!(replies, (count..count + 3).collect());
            assert_eq!(ask_within(&mut trio, first, put("k", "v"), 1_000), "OK");
            trio.pass_ms(500);
        }
    }
}

#[test]
fn a_run_that_waits_for_the_disk_is_run_by_another_replica_and_only_there() {
    let (mut trio, [first, second, third]) = sequenced();
    trio.node(first).runs = Some(Vec::new());
    assert_eq!(ask_within(&mut trio, third, command("INCR k"), 1_000), "1");
    // Even its own clients do not draw the database back while the run is stuck.
    for count in 2..100 {
        let reply = ask_within(&mut trio, first, command("INCR k"), 1_000);
        assert_eq!(reply, count.to_string());
        trio.pass_ms(20);
    }
    let (now, node) = (trio.now, trio.node(first));
    for run in node.runs.take().unwrap() {
        node.core.on_job_done(now, run.run(now, None));
    }
    assert_eq!(ask(&mut trio, second, command("INCR k")), "100");
}

#[test]
fn a_run_that_is_lost_in_a_panic_fails_alone() {
    let (mut trio, only) = with_one_replica();
    assert_eq!(ask(&mut trio, only, command("INCR k")), "1");
    trio.node(only).runs = Some(Vec::new());
    let tag = trio.submit(only, command("INCR k"), RequestOptions::default());
    trio.run();
    trio.node(only).runs = None;
    assert!(answer_within(&mut trio, tag, 1_000).contains("internal error"));
    assert_eq!(ask(&mut trio, only, command("INCR k")), "2");
}

#[test]
fn disks_that_are_all_slow_cause_no_errors() {
    for group_ms in [700, 3_000] {
        for (mut trio, node) in [with_one_replica(), (sequenced().0, 1)] {
            trio.pass_ms(3_000);
            (1..=3).for_each(|number| trio.node(number).group_ms = group_ms);
            for count in ["1", "2", "3"] {
                let submit = |op| submit_for_redis(&mut trio, node, op, Default::default());
                let tags = [command("INCR k"), plain("INCR n"), put("k", "v")].map(submit);
                let replies = tags.map(|tag| answer_within(&mut trio, tag, MINUTE_MS));
                assert_eq!(replies, [count, count, "OK"], "{group_ms} ms");
            }
            assert!(trio.nodes[&id(node)].core.condition(trio.now).is_ready());
        }
    }
}

#[test]
fn no_request_waits_for_a_stalled_disk_or_beyond_its_own_timeout() {
    let (mut trio, _) = sequenced();
    (1..=3).for_each(|number| trio.node(number).is_store_slow = true);
    let own_timeout = RequestOptions {
        timeout_ms: Some(1_000),
        ..RequestOptions::default()
    };
    for (options, ms) in [(own_timeout, 1_100), (RequestOptions::default(), 16_000)] {
        let ops = [command("INCR k"), plain("INCR n"), put("k", "v")];
        let tags = ops.map(|op| submit_for_redis(&mut trio, 1, op, options.clone()));
        trio.pass_ms(ms);
        for tag in tags {
            assert!(matches!(trio.answer(tag), Some(Err(_))), "{ms} ms");
        }
    }
}

#[test]
fn a_scan_does_not_wait_for_a_slow_replica() {
    let (mut trio, [first, _, third]) = sequenced();
    trio.node(first).is_store_slow = true;
    ask(&mut trio, third, command("INCR k"));
    let scan = Op::Scan {
        partition: trio.node(1).core.partition_of(&key("k")),
        after: None,
        limit: 10,
    };
    assert!(ask_within(&mut trio, third, scan, 500).contains("Page"));
}

fn set(name: &str, bytes: usize) -> Op {
    Op::Put {
        key: key(name),
        value: vec![0; bytes].into(),
        expires_at_ms: None,
    }
}

#[test]
fn a_lower_value_limit_of_a_replica_refuses_no_batch() {
    let (mut trio, [first, second, third]) = sequenced();
    trio.node(second).core.config.value_bytes_max = 100;
    trio.kill(third);
    assert_eq!(ask_within(&mut trio, first, set("large", 200), 1_000), "OK");
    assert_eq!(ask(&mut trio, second, command("INCR k")), "1");
}

#[test]
fn a_replica_without_memory_for_a_batch_does_not_stop_the_database() {
    for is_reported in [true, false] {
        let (mut trio, [first, second, third]) = sequenced();
        trio.kill(third);
        trio.pass_ms(100);
        trio.use_memory(&[second], 250, 0);
        if is_reported {
            trio.pass_ms(1_500);
        }
        let reply = ask_within(&mut trio, first, set("large", 100_000), 3_000);
        assert_eq!(reply.contains("OutOfMemory"), is_reported, "{reply}");
        assert_eq!(ask(&mut trio, second, command("INCR k")), "1");
    }
}

#[test]
fn a_sequencer_without_memory_for_a_batch_refuses_only_the_large_write() {
    let (mut trio, [first, second, third]) = sequenced();
    trio.kill(third);
    trio.pass_ms(100);
    trio.use_memory(&[first], 250, 0);
    let reply = ask_within(&mut trio, second, set("large", 100_000), 100);
    assert!(reply.contains("OutOfMemory"), "{reply}");
    assert_eq!(ask(&mut trio, second, command("INCR k")), "1");
}

#[test]
fn the_only_replica_reads_on_a_full_disk_without_a_term() {
    let (mut trio, only) = with_one_replica();
    assert_eq!(ask(&mut trio, only, command("INCR k")), "1");
    // The last batch stays pending.
    let view = trio.node(only).core.view.clone();
    trio.kill(only);
    trio.restart(only);
    trio.revive(only);
    trio.node(only).core.on_view(view);
    let disk = trio.node(only).disk.clone();
    disk.set_capacity(Some(disk.used_bytes()));
    trio.pass_ms(3_000);
    assert_eq!(ask(&mut trio, only, command("GET k")), "1");
    assert_eq!(ask(&mut trio, only, Op::Size { database: 0 }), "1");
    assert!(ask(&mut trio, only, command("INCR k")).starts_with("Err(Overloaded"));
    disk.set_capacity(None);
    trio.pass_ms(1_000);
    assert_eq!(ask(&mut trio, only, command("INCR k")), "2");
}

#[test]
fn a_replica_that_returns_reports_its_gap_without_a_further_write() {
    let (mut trio, [first, second, _]) = sequenced();
    trio.keep_no_backlogs();
    trio.kill(second);
    ask(&mut trio, first, command("INCR k"));
    trio.revive(second);
    trio.pass_ms(500);
    let gaps = [first, second].map(|node| trio.node(node).core.stats().sequencer_gaps);
    assert_eq!(gaps, [0, 1]);
}

#[test]
fn a_script_that_finds_its_keys_needs_few_fetches_at_a_sequencer_with_a_gap() {
    const FILL: &str = "for i = 1, 1500 do redis.call('set', 'job:' .. i, 1) end";
    const SUM: &str = "local n = 0 for i = 1, 1500 do n = n + redis.call('get', 'job:' .. i) end \
        return n";
    let script = |text: &'static str| Op::Update {
        keys: vec![key("k")],
        program: Script::new(text.into(), vec![], vec![]).unwrap().into(),
    };
    let (mut trio, [first, second, third]) = sequenced();
    trio.keep_no_backlogs();
    ask(&mut trio, first, script(FILL));
    trio.pass_ms(50);
    trio.kill(second);
    // The replica's own record of this key is out of date.
    ask(&mut trio, first, command("INCR job:700"));
    ask(&mut trio, first, command("INCR k"));
    trio.kill(first);
    trio.connect(id(second), id(third));
    trio.connect(id(third), id(second));
    assert_eq!(ask(&mut trio, second, script(SUM)), "1501");
    let fetches = trio.node(second).core.stats().sequencer_fetches;
    assert!((1..10).contains(&fetches), "{fetches}");
}

#[test]
fn a_handover_is_one_takeover_even_if_the_old_sequencer_had_no_clients() {
    let mut trio = Trio::new();
    let [first, second, _] = replicas(&mut trio);
    ask(&mut trio, second, command("INCR k"));
    trio.pass_ms(100);
    let now = trio.now;
    trio.node(first).core.begin_leaving(now);
    trio.pass_ms(200);
    assert_eq!(trio.node(first).core.stats().sequenced_databases, 0);
    assert_eq!(ask(&mut trio, first, command("INCR k")), "2");
    assert_eq!(trio.node(second).core.stats().sequencer_takeovers, 1);
    assert_eq!(takeovers(&mut trio), 2);
}

#[test]
fn a_refusal_that_is_lost_with_its_link_is_repeated() {
    let (mut trio, [first, second, third]) = sequenced();
    trio.pass_ms(100);
    // The first write gets no room in the queue, the second does, and neither answer arrives.
    trio.unanswered.insert((id(third), id(first)));
    let tags = [(0, "APPEND k a"), (100, "APPEND k b")].map(|(pending_max, text)| {
        trio.node(first).core.config.pending_max = pending_max;
        let options = RequestOptions {
            is_pipelined: true,
            ..RequestOptions::default()
        };
        let tag = trio.submit(third, command(text), options);
        trio.run();
        tag
    });
    trio.kill(first);
    assert!(wait(&mut trio, tags[0]).is_err());
    assert_eq!(text_of(wait(&mut trio, tags[1])), "1");
    assert_eq!(ask(&mut trio, second, command("GET k")), "b");
}

/// Has keys expire and a cache overflow, while one client of each node uses the database.
fn assert_keys_leave(trio: &mut Trio, [_, _, third]: [u64; 3]) {
    change_views(trio, |view| {
        view.bounds.insert(0, 10_000);
        view.raft.leader = Some(id(third));
    });
    trio.pass_ms(4_000);
    ask(trio, third, command("SET expiring v PX 100"));
    let before = takeovers(trio);
    for number in 0..60 {
        let write = set(&number.to_string(), 1_000);
        assert_eq!(ask_within(trio, 1 + number % 3, write, 1_000), "OK");
        trio.pass_ms(200);
    }
    let stats = || trio.nodes.values().map(|it| it.core.stats());
    assert!(stats().map(|it| it.evicted_keys).sum::<u64>() >= 45);
    assert_eq!(stats().map(|it| it.gc_expired_keys).sum::<u64>(), 1);
    assert!(takeovers(trio) <= before + 2);
}

#[test]
fn a_low_disk_of_the_first_replica_stops_neither_expiry_nor_eviction() {
    let (mut trio, nodes) = sequenced();
    trio.fill(&nodes[..1], DiskLevel::Scarce);
    assert_keys_leave(&mut trio, nodes);
}

#[test]
fn a_cut_link_to_the_first_replica_stops_neither_expiry_nor_eviction() {
    let (mut trio, nodes @ [first, second, _]) = sequenced();
    see_all_alive(&mut trio);
    for _ in 0..150 {
        ask(&mut trio, second, command("INCR k"));
        trio.pass_ms(10);
    }
    assert_eq!(trio.node(second).core.stats().sequenced_databases, 1);
    let (first, second) = (id(first), id(second));
    trio.lost.extend([(first, second), (second, first)]);
    trio.unanswered = trio.lost.clone();
    assert_keys_leave(&mut trio, nodes);
}
