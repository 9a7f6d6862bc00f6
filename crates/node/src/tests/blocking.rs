//! The queue of the clients that are blocked on a key, through three cores.

use mds_commands::Reply;
use mds_exec::Program;
use mds_types::database::client_key;

use super::ability::see_all_alive;
use super::sequencer::{STEPS_MAX, command, key, sequenced, text_of, wait};
use super::*;
use crate::api::FRONT_HTTP;

/// A key of a database, and one of the Cluster port.
fn queues() -> [Bytes; 2] {
    [key("q"), "q".into()]
}

/// Runs a command in which `_` stands for the key.
fn run(trio: &mut Trio, node: u64, key: &Bytes, text: &str) -> (Reply, Version) {
    let word = |word: &str| match word {
        "_" => client_key(key),
        word => Bytes::from(word.to_owned()),
    };
    let program = Program::builtin(text.split(' ').map(word));
    let keys = vec![key.clone()];
    let tag = trio.submit(node, Op::Update { keys, program }, Default::default());
    match wait(trio, tag) {
        Ok(Outcome::Updated { reply, version }) => (reply, version),
        other => panic!("{text}: {other:?}"),
    }
}

/// A client whose command has found nothing, and has been blocked for so many seconds.
fn block(trio: &mut Trio, node: u64, key: &Bytes, awaited: &Awaited, waited_s: u64) -> u64 {
    let (_, seen) = run(trio, node, key, "PERSIST _");
    let op = Op::Await {
        keys: vec![key.clone()],
        seen,
        timeout_ms: 60_000,
        awaited: awaited.clone(),
        waited_us: waited_s * 1_000_000,
    };
    let tag = trio.submit(node, op, Default::default());
    assert!(trio.answer(tag).is_none());
    tag
}

/// Clients of all three nodes, the one that has waited longest first.
fn workers(trio: &mut Trio, key: &Bytes, awaited: &Awaited, count: u64) -> Vec<u64> {
    let block = |it: u64| block(trio, it % 3 + 1, key, awaited, it * 10);
    let mut tags: Vec<u64> = (0..count).map(block).collect();
    tags.reverse();
    tags
}

/// The indexes of the clients that were unblocked since the last call.
fn unblocked(trio: &mut Trio, tags: &[u64]) -> Vec<usize> {
    let indexes = 0..tags.len();
    indexes
        .filter(|it| trio.answer(tags[*it]).is_some())
        .collect()
}

#[test]
fn the_workers_of_all_nodes_are_served_in_turn() {
    let kinds = [
        (Awaited::ListElement, "RPUSH _ a", "LPOP _"),
        (Awaited::SortedSetMember, "ZADD _ 1 a", "ZPOPMIN _"),
    ];
    for (awaited, push, pop) in kinds {
        for key in queues() {
            let (mut trio, _) = sequenced();
            let tags = workers(&mut trio, &key, &awaited, 6);
            for turn in 0..tags.len() {
                run(&mut trio, 2, &key, push);
                assert_eq!(unblocked(&mut trio, &tags), [turn], "{push}");
                run(&mut trio, 3, &key, pop);
                trio.pass_ms(200);
            }
        }
    }
}

/// Steps until these clients are unblocked, and submits a pop for each at once, as a front-end
/// does. Returns the tags of the pops.
fn pop_when_unblocked(trio: &mut Trio, node: u64, tags: &[u64]) -> Vec<u64> {
    let is_unblocked = |trio: &Trio| tags.iter().all(|tag| trio.answers.contains_key(tag));
    for _ in 0..STEPS_MAX {
        if !is_unblocked(trio) {
            trio.step();
        }
    }
    assert!(is_unblocked(trio));
    let pop = |_| trio.submit(node, command("LPOP q"), Default::default());
    tags.iter().map(pop).collect()
}

#[test]
fn a_push_and_the_pops_of_the_sequencers_own_clients_share_a_batch() {
    let (mut trio, [sequencer, ..]) = sequenced();
    let tags = [30, 20, 10].map(|waited_s| {
        block(
            &mut trio,
            sequencer,
            &key("q"),
            &Awaited::ListElement,
            waited_s,
        )
    });
    let batches = trio.node(sequencer).core.stats().sequencer_batches;
    let push = trio.submit(sequencer, command("RPUSH q a b"), Default::default());
    let pops = pop_when_unblocked(&mut trio, sequencer, &tags[..2]);
    let replies = [push, pops[0], pops[1]].map(|tag| text_of(wait(&mut trio, tag)));
    assert_eq!(replies, ["2", "a", "b"]);
    let stats = trio.node(sequencer).core.stats();
    assert_eq!(stats.sequencer_batches, batches + 1);
    trio.pass_ms(200);
    assert!(trio.answer(tags[2]).is_none());
}

#[test]
fn an_element_that_a_client_of_two_keys_leaves_goes_to_the_next_client_at_once() {
    let (mut trio, [sequencer, ..]) = sequenced();
    let (_, seen) = run(&mut trio, sequencer, &key("q"), "PERSIST _");
    let on_both = Op::Await {
        keys: vec![key("urgent"), key("q")],
        seen,
        timeout_ms: 60_000,
        awaited: Awaited::ListElement,
        waited_us: 10_000_000,
    };
    let first = trio.submit(sequencer, on_both, Default::default());
    assert!(trio.answer(first).is_none());
    let second = block(&mut trio, sequencer, &key("q"), &Awaited::ListElement, 5);
    let third = block(&mut trio, sequencer, &key("q"), &Awaited::ListElement, 0);
    run(&mut trio, sequencer, &key("q"), "RPUSH _ a");
    assert_eq!(unblocked(&mut trio, &[first, second, third]), [0, 1]);
}

#[test]
fn clients_follow_the_sequencer_and_share_its_batches_there() {
    let (mut trio, [first, _, third]) = sequenced();
    let early = block(&mut trio, third, &key("q"), &Awaited::ListElement, 0);
    for _ in 0..200 {
        run(&mut trio, third, &key("k"), "INCR _");
        trio.pass_ms(10);
    }
    assert_eq!(trio.node(first).core.stats().sequenced_databases, 0);
    assert!(trio.answer(early).is_some());
    let worker = block(&mut trio, third, &key("q"), &Awaited::ListElement, 2);
    let batches = trio.node(third).core.stats().sequencer_batches;
    trio.submit(third, command("RPUSH q a"), Default::default());
    let pops = pop_when_unblocked(&mut trio, third, &[worker]);
    assert_eq!(text_of(wait(&mut trio, pops[0])), "a");
    assert_eq!(trio.node(third).core.stats().sequencer_batches, batches + 1);
}

#[test]
fn clients_keep_their_order_at_a_sequencer_that_has_lost_a_link() {
    let (mut trio, [first, second, third]) = sequenced();
    see_all_alive(&mut trio);
    trio.lost = [(id(first), id(third)), (id(third), id(first))].into();
    trio.unanswered = trio.lost.clone();
    let is_outranked = |_: &u32| {
        trio.pass_ms(10);
        let core = &trio.node(first).core;
        let replicas = core.rings.write_replicas(core.partition_of(&key("q")));
        core.ranking().is_outranked(&replicas)
    };
    assert!((0..300).find(is_outranked).is_some());
    let tags = [(second, 20), (first, 10)]
        .map(|(node, waited_s)| block(&mut trio, node, &key("q"), &Awaited::ListElement, waited_s));
    run(&mut trio, first, &key("q"), "RPUSH _ a");
    assert_eq!(trio.node(first).core.stats().sequenced_databases, 1);
    assert_eq!(unblocked(&mut trio, &tags), [0]);
}

#[test]
fn an_entry_unblocks_one_consumer_of_each_group_and_a_deletion_all() {
    for key in queues() {
        let (mut trio, _) = sequenced();
        run(&mut trio, 1, &key, "XADD _ * a 1");
        let groups = ["g", "h"].map(|name| Awaited::GroupEntry(name.into()));
        let tags = groups.map(|it| workers(&mut trio, &key, &it, 5)).concat();
        run(&mut trio, 1, &key, "XADD _ * a 2");
        assert_eq!(unblocked(&mut trio, &tags), [0, 5]);
        run(&mut trio, 1, &key, "DEL _");
        assert_eq!(unblocked(&mut trio, &tags).len(), 8);
    }
}

#[test]
fn a_job_does_not_wait_for_workers_that_have_left() {
    for key in queues() {
        let (mut trio, _) = sequenced();
        let mut living = 0;
        for index in 0..=30 {
            let node = index % 3 + 1;
            living = block(&mut trio, node, &key, &Awaited::ListElement, 0);
            if index < 30 {
                let (now, front, id) = (trio.time(), FRONT_HTTP, living);
                trio.node(node).core.cancel_wait(now, Tag { front, id });
                assert!(trio.answer(id).is_some());
            }
        }
        run(&mut trio, 2, &key, "RPUSH _ a");
        assert!(trio.answer(living).is_some());
    }
}

#[test]
fn an_element_that_is_not_taken_is_offered_to_more_and_more_workers() {
    for key in queues() {
        let (mut trio, _) = sequenced();
        let tags = workers(&mut trio, &key, &Awaited::ListElement, 9);
        run(&mut trio, 1, &key, "RPUSH _ a");
        for step in [0..1, 1..3, 3..7, 7..9] {
            assert_eq!(unblocked(&mut trio, &tags), Vec::from_iter(step));
            trio.pass_ms(50);
        }
    }
}

#[test]
fn a_worker_that_finds_nothing_keeps_its_place_and_ends_the_offer() {
    for key in queues() {
        let (mut trio, _) = sequenced();
        let group = Awaited::GroupEntry("g".into());
        run(&mut trio, 1, &key, "XADD _ * a 1");
        let mut tags = workers(&mut trio, &key, &group, 3);
        for _ in 0..2 {
            run(&mut trio, 1, &key, "XADD _ * a 2");
            assert_eq!(unblocked(&mut trio, &tags), [0]);
            tags[0] = block(&mut trio, 3, &key, &group, 21);
            trio.pass_ms(200);
            assert_eq!(unblocked(&mut trio, &tags), [0; 0]);
        }
    }
}
