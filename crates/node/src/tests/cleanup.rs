//! Write intents that a failed proposer has left on one replica.

use mds_mutations::{Mutation, assert_noticed};
use mds_storage::store::{PROMISES_MAX, Prepare};

use super::collections::knowing_all;
use super::paxos::{KEYS, replicas, transaction, update, voting};
use super::*;

/// A trio in which only the last replica of [`KEYS`] has a write intent, and these replicas.
fn with_intent() -> (Trio, [u64; 3]) {
    let mut trio = voting();
    let nodes = replicas(&mut trio, KEYS[0]);
    let prepare = Prepare {
        keys: KEYS.map(Bytes::from).to_vec(),
        ballot: Version {
            hlc: Hlc::from_physical_us(trio.now.wall_us),
            node: id(nodes[0]),
        },
        epoch: Epoch(1),
        wants_lineage: false,
        is_cleanup: false,
    };
    trio.node(nodes[2]).io.store().prepare(&[prepare]).unwrap();
    // Any round makes the replicas look for intents.
    trio.command(nodes[0], "INCR other").unwrap();
    assert_eq!(intents(&mut trio, nodes[2]), 1);
    (trio, nodes)
}

fn intents(trio: &mut Trio, node: u64) -> usize {
    trio.node(node).io.store().intents().len()
}

#[test]
fn a_replica_that_is_not_ready_resolves_the_intent_that_only_it_has() {
    assert_noticed(Mutation::CleanupStepsAside, || {
        let (mut trio, [.., last]) = with_intent();
        let now = trio.now;
        trio.node(last).core.begin_leaving(now);
        trio.pass_ms(5_000);
        intents(&mut trio, last)
    });
}

#[test]
fn a_promise_from_a_clock_that_was_ahead_blocks_a_repair_only_briefly() {
    let mut trio = voting();
    let [first, _, last] = replicas(&mut trio, "k");
    trio.command(last, "INCR other").unwrap();
    let prepare = Prepare {
        keys: vec!["k".into()],
        ballot: Version {
            hlc: Hlc::from_physical_us(trio.now.wall_us + 4_900_000),
            node: id(first),
        },
        epoch: Epoch(1),
        wants_lineage: false,
        is_cleanup: false,
    };
    trio.node(last).io.store().prepare(&[prepare]).unwrap();
    trio.kill(last);
    trio.put(first, "k", "v").unwrap();
    trio.revive(last);
    trio.pass_ms(4_000);
    assert_eq!(trio.stored("k"), vec![Some("v".to_owned()); 3]);
}

#[test]
fn an_intent_is_resolved_without_excluded_replicas_while_clients_keep_trying() {
    assert_noticed(Mutation::RoundsAwaitExcluded, || {
        let (mut trio, [first, second, last]) = with_intent();
        trio.kill(first);
        trio.kill(second);
        let mut view = ClusterView::clone(&trio.node(last).core.view);
        Arc::make_mut(&mut view.rings).excluded = [id(first), id(second)].into();
        trio.node(last).core.on_view(Arc::new(view));
        for _ in 0..50 {
            let refused = trio.ask_for(last, transaction(&KEYS, "INCR {t}a;INCR {t}b"));
            assert!(matches!(refused, Err(RequestError::Unavailable { .. })));
            trio.pass_ms(100);
        }
        intents(&mut trio, last)
    });
}

/// Fills a replica's room for promises with write intents on keys that no other replica has.
fn fill_room(trio: &mut Trio, node: u64) {
    const INTENT_KEYS: usize = 2_048;
    let epoch = trio.node(node).core.view.epoch;
    for number in 0..PROMISES_MAX / INTENT_KEYS {
        let key = |index: usize| Bytes::from(format!("{{{node}.{number}}}{index:04}"));
        let prepare = Prepare {
            keys: (0..INTENT_KEYS).map(key).collect(),
            ballot: Version {
                hlc: Hlc::from_physical_us(trio.now.wall_us - number as u64),
                node: id(node),
            },
            epoch,
            wants_lineage: false,
            is_cleanup: false,
        };
        trio.node(node).io.store().prepare(&[prepare]).unwrap();
    }
    assert_eq!(trio.node(node).io.store().promise_room_used_percent(), 100);
}

#[test]
fn replicas_whose_rooms_are_full_of_different_keys_clean_them_up() {
    let mut trio = knowing_all();
    for node in 1..=3 {
        fill_room(&mut trio, node);
    }
    assert!(trio.command(1, "INCR other").is_err());
    trio.pass_ms(5_000);
    for node in 1..=3 {
        assert_eq!(intents(&mut trio, node), 0);
    }
    trio.command(1, "INCR other").unwrap();
}

#[test]
fn a_transaction_that_gets_too_few_promises_leaves_no_intent() {
    let mut trio = knowing_all();
    let [first, second, third] = replicas(&mut trio, KEYS[0]);
    trio.kill(third);
    fill_room(&mut trio, second);
    let refused = trio.ask_for(first, transaction(&KEYS, "INCR {t}a;INCR {t}b"));
    assert!(refused.is_err());
    trio.pass_ms(100);
    assert_eq!(intents(&mut trio, first), 0);
}

#[test]
fn racing_commands_that_write_nothing_leave_no_promise() {
    for head_start in 0..6 {
        let mut trio = knowing_all();
        let [first, second, third] = replicas(&mut trio, "k");
        trio.put(first, "k", "old").unwrap();
        trio.kill(third);
        trio.pass_ms(100);
        trio.submit(first, update("SET k new NX"), RequestOptions::default());
        for _ in 0..head_start {
            trio.step_for_us(100);
        }
        trio.submit(second, update("SET k new NX"), RequestOptions::default());
        trio.pass_ms(500);
        for node in [first, second] {
            let promised = trio.node(node).io.store().promised(b"k");
            assert_eq!(promised, None, "with a head start of {head_start} steps");
        }
    }
}
