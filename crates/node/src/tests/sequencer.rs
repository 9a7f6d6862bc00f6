//! The sequencer of a database, with a failure at each step of its messages. Functions that return
//! a number count what clients must not see.

use mds_commands::Reply;
use mds_exec::{Program, Transaction};
use mds_types::database::key_in;
use mds_types::limits::FRAME_BYTES_MAX;

use super::*;

/// More steps than any request needs.
pub(super) const STEPS_MAX: usize = 10;

pub(super) fn key(name: &str) -> Bytes {
    key_in(0, name.as_bytes())
}

fn program(text: &str) -> Program {
    Program::builtin(text.split(' ').map(str::to_owned))
}

/// A command whose second word is its key.
pub(super) fn command(text: &str) -> Op {
    let keys = vec![key(text.split(' ').nth(1).unwrap())];
    let program = program(text);
    Op::Update { keys, program }
}

pub(super) fn transaction(names: &[&str], text: &str) -> Op {
    Op::Update {
        keys: names.iter().map(|name| key(name)).collect(),
        program: Transaction::new(text.split(';').map(program).collect(), vec![]).into(),
    }
}

pub(super) fn pipelined() -> RequestOptions {
    RequestOptions {
        is_pipelined: true,
        ..RequestOptions::default()
    }
}

/// The reply, or what a read has found.
pub(super) fn text_of(result: Result<Outcome, RequestError>) -> String {
    let text = |reply: &Reply| match reply {
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => bytes.escape_ascii().to_string(),
        other => format!("{other:?}"),
    };
    match result {
        Ok(Outcome::Updated { reply, .. }) => match &reply.decoded() {
            Reply::Array(all) => all.iter().map(text).collect::<Vec<_>>().join(" "),
            reply => text(reply),
        },
        Ok(read @ Outcome::Read { .. }) => value_of(read).unwrap_or("Nil".into()),
        other => format!("{other:?}"),
    }
}

pub(super) fn wait(trio: &mut Trio, tag: u64) -> Result<Outcome, RequestError> {
    for _ in 0..400 {
        match trio.answer(tag) {
            Some(answer) => return answer,
            None => trio.pass_ms(10),
        }
    }
    panic!("no answer");
}

pub(super) fn ask(trio: &mut Trio, node: u64, op: Op) -> String {
    let tag = trio.submit(node, op, RequestOptions::default());
    text_of(wait(trio, tag))
}

/// The replicas of database 0, in ring order.
pub(super) fn replicas(trio: &mut Trio) -> [u64; 3] {
    let core = &trio.node(1).core;
    let replicas = core.rings.write_replicas(core.partition_of(&key("k")));
    [0, 1, 2].map(|index| replicas.nodes()[index].0)
}

/// A cluster whose first replica is the sequencer, and known to all.
pub(super) fn sequenced() -> (Trio, [u64; 3]) {
    let mut trio = Trio::new();
    let nodes = replicas(&mut trio);
    for node in nodes {
        ask(&mut trio, node, command("INCR warm"));
    }
    assert_eq!(trio.node(nodes[0]).core.stats().sequenced_databases, 1);
    (trio, nodes)
}

fn pipelines_broken_by_a_failover() -> usize {
    let is_broken = |(steps, is_frozen): &(usize, bool)| {
        let (mut trio, [first, _, third]) = sequenced();
        let ops = [
            Op::Get { key: key("k") },
            command("INCR k"),
            command("INCR k"),
        ];
        let tags = ops.map(|op| trio.submit(third, op, pipelined()));
        for _ in 0..*steps {
            trio.step();
        }
        match is_frozen {
            true => drop(trio.frozen.insert(id(first))),
            false => trio.kill(first),
        }
        let answers = tags.map(|tag| text_of(wait(&mut trio, tag)));
        // Its copies of the commands must have no effect any more.
        trio.frozen.clear();
        trio.pass_ms(100);
        answers != ["Nil", "1", "2"] || ask(&mut trio, third, command("INCR k")) != "3"
    };
    let cases = (0..STEPS_MAX).flat_map(|steps| [(steps, false), (steps, true)]);
    cases.filter(is_broken).count()
}

fn stale_reads_of_a_deposed_sequencer() -> usize {
    let (mut trio, [first, second, third]) = sequenced();
    trio.frozen.insert(id(first));
    for other in [second, third] {
        trio.lost
            .extend([(id(first), id(other)), (id(other), id(first))]);
    }
    assert_eq!(ask(&mut trio, second, command("INCR warm")), "4");
    trio.frozen.clear();
    usize::from(ask(&mut trio, first, command("GET warm")) == "3")
}

fn stale_quorum_reads() -> usize {
    let (mut trio, [first, second, _]) = sequenced();
    assert_eq!(ask(&mut trio, first, command("INCR k")), "1");
    usize::from(ask(&mut trio, second, Op::Get { key: key("k") }) != "1")
}

fn changes_hidden_from_watch() -> usize {
    let (mut trio, [first, ..]) = sequenced();
    let read = || Op::Get { key: key("k") };
    let ops = [command("INCR k"), read(), command("INCR k"), read()];
    let tags = ops.map(|op| trio.submit(first, op, pipelined()));
    let versions = tags.map(|tag| match wait(&mut trio, tag) {
        Ok(Outcome::Read { version, .. }) => version,
        _ => None,
    });
    usize::from(versions[1] == versions[3])
}

/// A transaction is under way in Paxos when its proposer dies, and the cluster is upgraded.
fn transactions_torn_by_the_switch() -> usize {
    let is_torn = |steps: &usize| {
        let mut trio = super::paxos::voting();
        let [first, second, third] = replicas(&mut trio);
        let both = || transaction(&["a", "b"], "INCR a;INCR b");
        trio.propose_as_old_release(first, both());
        trio.pass_ms(100);
        trio.propose_as_old_release(first, both());
        for _ in 0..*steps {
            trio.step();
        }
        // What it has decided so far reaches only its own store.
        trio.lost
            .extend([(id(first), id(second)), (id(first), id(third))]);
        trio.step();
        trio.kill(first);
        trio.lost.clear();
        trio.run();
        let a = ask(&mut trio, second, command("GET a"));
        trio.revive(first);
        trio.kill(third);
        a != ask(&mut trio, second, command("GET b"))
    };
    (0..STEPS_MAX).filter(is_torn).count()
}

/// Node 3 replaces a member of a ring of two while the database is idle.
fn replicas_ready_without_a_batch() -> usize {
    let (mut trio, _) = sequenced();
    for node in trio.nodes.values_mut() {
        let mut view = (*node.core.view).clone();
        let mut rings = (*view.rings).clone();
        rings.next = Some(rings.current.clone());
        let mut topology = (*rings.current.topology).clone();
        topology.members.pop();
        (rings.current.topology, rings.version) = (Arc::new(topology), TopologyVersion(2));
        rings.stage = mds_types::RingStage::Stream;
        view.rings = Arc::new(rings);
        node.core.on_view(Arc::new(view));
    }
    let is_ready = |Node { core, layers }: &mut Node| layers.has_joint_batches(core);
    let was_ready = is_ready(&mut trio.node(3).core);
    trio.pass_ms(1_000);
    assert!(is_ready(&mut trio.node(3).core));
    usize::from(was_ready)
}

/// The next sequencer has not heard of the epoch of the last batch.
fn epochs_that_fall() -> usize {
    let (mut trio, [first, second, _]) = sequenced();
    let mut view = (*trio.node(first).core.view).clone();
    view.epoch = Epoch(2);
    trio.node(first).core.on_view(Arc::new(view));
    ask(&mut trio, first, command("INCR k"));
    trio.kill(first);
    ask(&mut trio, second, command("INCR k"));
    let acceptors = trio.node(second).io.acceptors();
    let epochs = acceptors.values().map(|it| it.last().header().epoch);
    epochs.filter(|epoch| *epoch < Epoch(2)).count()
}

/// A restarted node numbers its commands from zero again.
fn commands_mistaken_for_those_before_a_restart() -> usize {
    let (mut trio, [first, _, third]) = sequenced();
    // With a pending batch, the node's first command after the restart would be its own.
    trio.pass_ms(10);
    trio.kill(third);
    trio.restart(third);
    let mut view = ClusterView::clone(&view_of(id(third)));
    view.my_boot = 2;
    view.members.get_mut(&id(third)).unwrap().boot = 2;
    trio.node(third).core.on_view(Arc::new(view));
    trio.revive(third);
    trio.pass_ms(200);
    let answer = ask(&mut trio, third, command("INCR k"));
    usize::from(answer != "1" || ask(&mut trio, first, command("GET k")) != "1")
}

#[test]
fn the_epoch_of_a_batch_never_falls() {
    assert_eq!(epochs_that_fall(), 0);
}

#[test]
fn the_first_batch_of_an_empty_database_does_not_move_the_clocks_ahead() {
    let mut trio = Trio::new();
    trio.pass_ms(200);
    let (now_us, [first, second, _]) = (trio.time().wall_us, replicas(&mut trio));
    let hlc = mds_types::Hlc::from_physical_us(now_us + 4_000_000);
    let elsewhere = mds_types::Record {
        key: "elsewhere".into(),
        version: Version { hlc, node: id(1) },
        epoch: Epoch(1),
        expires_at_ms: None,
        body: mds_types::Body::Tombstone,
    };
    trio.node(second).io.store().merge(&[elsewhere]).unwrap();
    ask(&mut trio, first, command("INCR k"));
    assert!(trio.node(first).core.clock.last().physical_us() < now_us + 1_000_000);
}

#[test]
fn the_commands_of_a_restarted_node_run() {
    assert_eq!(commands_mistaken_for_those_before_a_restart(), 0);
}

#[test]
fn a_pipeline_runs_once_and_in_order_whenever_the_sequencer_fails() {
    assert_eq!(pipelines_broken_by_a_failover(), 0);
}

#[test]
fn reads_see_all_acknowledged_writes() {
    assert_eq!(stale_reads_of_a_deposed_sequencer(), 0);
    assert_eq!(stale_quorum_reads(), 0);
    assert_eq!(changes_hidden_from_watch(), 0);
}

#[test]
fn the_switch_keeps_an_undecided_transaction_whole() {
    assert_eq!(transactions_torn_by_the_switch(), 0);
}

#[test]
fn a_new_replica_is_ready_only_with_a_batch_of_both_rings() {
    assert_eq!(replicas_ready_without_a_batch(), 0);
}

/// Two replicas that cannot reach each other have clients. The third can serve both.
fn takeovers_of_rivals() -> usize {
    let (mut trio, [first, _, third]) = sequenced();
    trio.lost
        .extend([(id(first), id(third)), (id(third), id(first))]);
    trio.pass_ms(2_000);
    let mut takeovers_after_commands = || {
        for node in [first, third].repeat(3) {
            ask(&mut trio, node, command("INCR k"));
        }
        let nodes = trio.nodes.values();
        nodes
            .map(|it| it.core.stats().sequencer_takeovers)
            .sum::<u64>()
    };
    let before = takeovers_after_commands();
    (takeovers_after_commands() - before) as usize
}

#[test]
fn one_broken_link_causes_no_duel() {
    assert_eq!(takeovers_of_rivals(), 0);
}

#[test]
fn planted_bugs_of_the_sequencer_are_noticed() {
    use mds_mutations::{Mutation, assert_noticed};
    assert_noticed(Mutation::ResentRunsAgain, pipelines_broken_by_a_failover);
    assert_noticed(Mutation::ReadReplyNotKept, pipelines_broken_by_a_failover);
    assert_noticed(
        Mutation::ReadsUnconfirmed,
        stale_reads_of_a_deposed_sequencer,
    );
    assert_noticed(Mutation::PendingFlagIgnored, stale_quorum_reads);
    assert_noticed(Mutation::OneStampPerBatch, changes_hidden_from_watch);
    assert_noticed(
        Mutation::IntentsNotRewritten,
        transactions_torn_by_the_switch,
    );
    assert_noticed(Mutation::ReadyWithoutBatch, replicas_ready_without_a_batch);
    assert_noticed(Mutation::BatchEpochFalls, epochs_that_fall);
    assert_noticed(Mutation::RivalsDuel, takeovers_of_rivals);
    assert_noticed(
        Mutation::BootIgnored,
        commands_mistaken_for_those_before_a_restart,
    );
}

#[test]
fn without_a_majority_a_command_is_refused_and_has_no_effect() {
    let (mut trio, [first, second, third]) = sequenced();
    trio.kill(second);
    trio.kill(third);
    let tag = trio.submit(first, command("INCR k"), RequestOptions::default());
    let (needed, got, of) = (2, 1, 3);
    let refusal = RequestError::Unavailable { needed, got, of };
    assert_eq!(trio.answer(tag), Some(Err(refusal)));
    trio.revive(second);
    assert_eq!(ask(&mut trio, first, command("INCR k")), "1");
}

#[test]
fn a_sequencer_with_a_gap_reads_from_a_majority_and_asks_for_epochs() {
    let (mut trio, [first, second, third]) = sequenced();
    trio.keep_no_backlogs();
    trio.kill(second);
    for _ in 0..3 {
        ask(&mut trio, first, command("INCR k"));
    }
    ask(&mut trio, first, command("INCR other"));
    trio.revive(second);
    trio.kill(first);
    assert_eq!(ask(&mut trio, third, command("INCR k")), "4");
    assert_eq!(trio.node(second).core.stats().sequencer_fetches, 1);
    trio.revive(first);
    trio.pass_ms(300);
    let report = trio.node(second).core.take_ring_report().unwrap();
    assert_eq!(report.wanted_epoch, Epoch(1 + CLOSED_BEHIND));
}

#[test]
fn a_returning_replica_asks_for_epochs_only_after_its_hints() {
    let (mut trio, [first, second, _]) = sequenced();
    trio.keep_no_backlogs();
    trio.kill(second);
    for name in ["a", "b", "c"] {
        ask(&mut trio, first, command(&format!("INCR {name}")));
    }
    trio.pass_ms(500);
    trio.revive(second);
    ask(&mut trio, first, command("INCR d"));
    // The sequencer's node cannot read its hints yet.
    trio.node(first).is_store_slow = true;
    trio.pass_ms(1_500);
    let mut wanted = Epoch(0);
    let mut wanted_now = |trio: &mut Trio| {
        let report = trio.node(second).core.take_ring_report();
        wanted = report.map_or(wanted, |it| it.wanted_epoch);
        wanted
    };
    assert!(trio.node(first).core.stats().hints_pending > 0);
    assert_eq!(wanted_now(&mut trio), Epoch(0));
    trio.node(first).is_store_slow = false;
    trio.pass_ms(500);
    assert_eq!(trio.node(first).core.stats().hints_pending, 0);
    assert_eq!(wanted_now(&mut trio), Epoch(1 + CLOSED_BEHIND));
}

#[test]
fn the_sequencer_moves_to_the_node_of_the_clients() {
    let (mut trio, [first, _, third]) = sequenced();
    for count in 1..=150 {
        assert_eq!(ask(&mut trio, third, command("INCR k")), count.to_string());
        trio.pass_ms(10);
    }
    assert_eq!(trio.node(first).core.stats().sequenced_databases, 0);
    let stats = trio.node(third).core.stats();
    assert_eq!((stats.sequenced_databases, stats.sequencer_fetches), (1, 0));
}

#[test]
fn a_command_that_changes_nothing_writes_nothing() {
    let (mut trio, [first, second, _]) = sequenced();
    let before = trio.node(first).core.stats().sequencer_batches;
    assert_eq!(ask(&mut trio, second, command("LPOP queue")), "Nil");
    assert_eq!(trio.node(first).core.stats().sequencer_batches, before);
}

#[test]
fn a_scan_sees_a_batch_that_is_committed_and_still_pending() {
    let (mut trio, [first, second, _]) = sequenced();
    ask(&mut trio, first, command("INCR k"));
    let scan = Op::Scan {
        partition: trio.node(1).core.partition_of(&key("k")),
        after: None,
        limit: 10,
    };
    let tag = trio.submit(second, scan, RequestOptions::default());
    let Ok(Outcome::Page { records, .. }) = wait(&mut trio, tag) else {
        panic!("no page");
    };
    assert!(records.iter().any(|record| record.key == key("k")));
}

#[test]
fn a_command_a_batch_and_a_reply_may_exceed_a_frame() {
    let (mut trio, [_, second, _]) = sequenced();
    let (names, value) = (["a", "b"], "v".repeat(FRAME_BYTES_MAX / 2 + 1));
    let set = transaction(&names, &format!("SET a {value};SET b {value}"));
    assert_eq!(ask(&mut trio, second, set), "Ok Ok");
    let tag = trio.submit(second, transaction(&names, "GET a;GET b"), pipelined());
    let Ok(Outcome::Updated { reply, .. }) = wait(&mut trio, tag) else {
        panic!("no reply");
    };
    assert!(reply == Reply::Array(vec![Reply::Bulk(value.into()); 2]));
}

#[test]
fn a_repeated_write_does_not_overwrite_a_later_one() {
    let (mut trio, [_, second, third]) = sequenced();
    let put = |value: &'static str| Op::Put {
        key: key("k"),
        value: value.into(),
        expires_at_ms: None,
    };
    let named = || RequestOptions {
        request_id: Some(7),
        ..RequestOptions::default()
    };
    for (node, op, options) in [
        (second, put("first"), named()),
        (third, put("later"), RequestOptions::default()),
        (second, put("first"), named()),
    ] {
        let tag = trio.submit(node, op, options);
        wait(&mut trio, tag).unwrap();
    }
    assert_eq!(ask(&mut trio, second, command("GET k")), "later");
}

#[test]
fn each_command_of_one_request_runs_once_through_a_takeover() {
    for steps in 0..STEPS_MAX {
        let (mut trio, [first, _, third]) = sequenced();
        let ops = [
            command("INCR a"),
            Op::Get { key: key("b") },
            command("INCR b"),
            command("INCR a"),
        ];
        let tags = trio.submit_pipeline(third, 0, ops);
        for _ in 0..steps {
            trio.step();
        }
        trio.kill(first);
        let answers = tags.map(|tag| text_of(wait(&mut trio, tag)));
        assert_eq!(answers, ["1", "Nil", "1", "2"], "after {steps} steps");
        assert_eq!(ask(&mut trio, third, command("GET a")), "2");
    }
}
