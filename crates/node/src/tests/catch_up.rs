//! A replica that has missed batches of a database stays consistent, or says that it is not.

use std::sync::atomic::AtomicU64;

use mds_mutations::{Mutation, assert_noticed};
use mds_types::database::{DatabaseCount, slot_of_database};

use super::sequencer::{ask, command, key, replicas, sequenced, transaction, wait};
use super::sites::{EU, Sites, US, WORLD};
use super::*;
use crate::memory::{Budget, Memory};

/// Enough transfers of `ITEM_BYTES` for several pages.
const MISSED: u64 = 40;
const ITEM_BYTES: usize = 20_000;

/// With hops of this length, the missed transfers take longer than a request may.
const SLOW_HOP_US: u64 = 200_000;

impl Trio {
    /// From now on, a replica that misses a batch has to skip it.
    pub(super) fn keep_no_backlogs(&mut self) {
        for node in self.nodes.values_mut() {
            let budget = Budget {
                batch_backlog: 0,
                ..*node.core.config.memory.budget()
            };
            node.core.config.memory = Memory::new(budget, Arc::new(AtomicU64::new(0)));
        }
    }
}

/// A transaction that counts in two keys, and stores an item under that number.
fn transfer_op(number: u64) -> Op {
    let item = format!("item:{number}");
    let text = format!("INCR a;INCR b;SET {item} {}", "x".repeat(ITEM_BYTES));
    transaction(&["a", "b", &item], &text)
}

fn transfer(trio: &mut Trio, node: u64, numbers: std::ops::RangeInclusive<u64>) {
    for number in numbers {
        let answer = ask(trio, node, transfer_op(number));
        assert_eq!(answer, format!("{number} {number} Ok"));
    }
}

fn claims_consistency(trio: &mut Trio, node: u64) -> bool {
    let databases = trio
        .node(node)
        .io
        .store()
        .reader()
        .databases(DatabaseCount::BASE);
    databases.iter().all(|state| state.is_consistent)
}

/// The number of transfers that a replica would have alone. `None` if it has parts of some.
fn transfers_at(trio: &mut Trio, node: u64) -> Option<u64> {
    let store = trio.node(node).io.store();
    let acceptor = store.acceptor(slot_of_database(0));
    let read = |name: &str| {
        let pending = acceptor.last().get(&key(name)).cloned();
        pending.or_else(|| store.reader().get(&key(name)).unwrap())
    };
    let count = |name| {
        let text = read(name).map(|record| record.value().unwrap().escape_ascii().to_string());
        text.map_or(0, |text| text.parse::<u64>().unwrap())
    };
    let transfers = count("a");
    let has_item = |number: u64| read(&format!("item:{number}")).is_some();
    let are_items_right = (1..=3 * MISSED).all(|number| has_item(number) == (number <= transfers));
    (transfers == count("b") && are_items_right).then_some(transfers)
}

/// Moves messages one hop at a time until a replica has so many transfers, and checks it after
/// each hop. Returns the number of different states that it has had.
fn watch_until(trio: &mut Trio, node: u64, transfers: u64) -> usize {
    let mut states = BTreeSet::new();
    for _ in 0..2_000 {
        assert!(claims_consistency(trio, node));
        states.insert(transfers_at(trio, node).expect("a state that has existed"));
        if states.last() >= Some(&transfers) {
            return states.len();
        }
        trio.tick(2_000);
        trio.step();
    }
    panic!("it has only had {states:?}");
}

/// A cluster whose third replica is away, and has missed `MISSED` transfers.
fn with_missed_transfers() -> (Trio, [u64; 3]) {
    let (mut trio, nodes) = sequenced();
    trio.kill(nodes[2]);
    transfer(&mut trio, nodes[0], 1..=MISSED);
    trio.pass_ms(300);
    (trio, nodes)
}

fn restart(trio: &mut Trio, node: u64) {
    trio.kill(node);
    trio.restart(node);
    trio.renew_view(node);
}

fn reconnect(trio: &mut Trio, one: u64, other: u64) {
    trio.connect(id(one), id(other));
    trio.connect(id(other), id(one));
}

fn backlog_bytes(trio: &mut Trio, node: u64) -> u64 {
    trio.node(node).core.stats().sequencer_backlog_bytes
}

/// Has a node drop its backlog, as it does when memory is short.
fn drop_backlog(trio: &mut Trio, node: u64) {
    assert!(backlog_bytes(trio, node) > MISSED * ITEM_BYTES as u64);
    trio.use_memory(&[node], 190, 0);
    trio.pass_ms(200);
    assert_eq!(backlog_bytes(trio, node), 0);
    trio.use_memory(&[node], 0, 0);
}

#[test]
fn a_returning_replica_is_consistent_at_every_step_while_clients_write() {
    let (mut trio, [first, second, third]) = with_missed_transfers();
    trio.revive(third);
    for number in MISSED + 1..=2 * MISSED {
        trio.submit(first, transfer_op(number), RequestOptions::default());
        trio.step();
        assert!(transfers_at(&mut trio, third).is_some());
    }
    watch_until(&mut trio, third, 2 * MISSED);
    trio.pass_ms(2_500);
    let stats = trio.node(third).core.stats();
    assert_eq!((stats.sequencer_gaps, stats.sequencer_lagging), (0, 0));
    for node in [first, second, third] {
        assert!(backlog_bytes(&mut trio, node) < 2 * ITEM_BYTES as u64);
    }
    assert_eq!(trio.node(first).core.stats().hints_pending, 0);
}

#[test]
fn a_replica_catches_up_without_writes_and_across_closed_epochs() {
    let (mut trio, [_, _, third]) = with_missed_transfers();
    trio.enter(4);
    trio.pass_ms(1_200);
    assert_eq!(trio.node(third).io.ledger().closed, Epoch(2));
    trio.revive(third);
    assert!(watch_until(&mut trio, third, MISSED) > 2);
    trio.pass_ms(8_000);
    assert!(trio.settled().iter().all(|epoch| *epoch == Epoch(2)));
}

#[test]
fn a_lagging_replica_that_is_needed_catches_up_from_the_next_sequencer() {
    let (mut trio, [first, second, third]) = with_missed_transfers();
    trio.kill(first);
    reconnect(&mut trio, second, third);
    let tag = trio.submit(third, transfer_op(MISSED + 1), RequestOptions::default());
    watch_until(&mut trio, third, MISSED + 1);
    assert!(wait(&mut trio, tag).is_ok());
    assert!(claims_consistency(&mut trio, third));
}

#[test]
fn a_batch_waits_beyond_its_timeout_for_a_replica_that_catches_up_slowly() {
    let (mut trio, [first, second, third]) = with_missed_transfers();
    let missed = 3 * MISSED - 1;
    transfer(&mut trio, first, MISSED + 1..=missed);
    trio.kill(first);
    reconnect(&mut trio, second, third);
    let started_ns = trio.now.mono_ns;
    let tag = trio.submit(second, transfer_op(missed + 1), RequestOptions::default());
    for _ in 0..200 {
        trio.tick(SLOW_HOP_US);
        trio.step();
        assert!(claims_consistency(&mut trio, third));
        if transfers_at(&mut trio, third).expect("a state that has existed") >= missed {
            break;
        }
    }
    assert!(trio.now.mono_ns - started_ns > 3_000_000_000);
    assert!(wait(&mut trio, tag).is_ok());
    assert_eq!(transfers_at(&mut trio, third), Some(missed + 1));
}

#[test]
fn a_replica_that_restarts_while_it_catches_up_continues_in_order() {
    let (mut trio, [_, _, third]) = with_missed_transfers();
    trio.revive(third);
    watch_until(&mut trio, third, 1);
    assert!(trio.node(third).core.stats().sequencer_lag_ms > 0);
    restart(&mut trio, third);
    assert!(transfers_at(&mut trio, third).unwrap() < MISSED);
    trio.revive(third);
    watch_until(&mut trio, third, MISSED);
}

#[test]
fn another_replica_sends_what_a_restarted_sequencer_has_lost() {
    let (mut trio, [first, second, third]) = with_missed_transfers();
    restart(&mut trio, first);
    reconnect(&mut trio, first, second);
    trio.pass_ms(200);
    transfer(&mut trio, first, MISSED + 1..=MISSED + 1);
    trio.revive(third);
    watch_until(&mut trio, third, MISSED + 1);
}

#[test]
fn a_replica_that_has_missed_the_first_batch_catches_up_in_order() {
    let mut trio = Trio::new();
    let [first, second, third] = replicas(&mut trio);
    trio.pass_ms(200);
    trio.kill(third);
    transfer(&mut trio, first, 1..=MISSED);
    assert!(claims_consistency(&mut trio, second));
    trio.pass_ms(300);
    trio.revive(third);
    watch_until(&mut trio, third, MISSED);
}

#[test]
fn a_replica_that_gets_no_backlog_is_inconsistent_until_it_is_verified() {
    let (mut trio, [first, second, third]) = with_missed_transfers();
    drop_backlog(&mut trio, first);
    drop_backlog(&mut trio, second);
    trio.revive(third);
    trio.pass_ms(2_000);
    assert!(!claims_consistency(&mut trio, third));
    trio.enter(3);
    trio.pass_ms(8_000);
    assert!(claims_consistency(&mut trio, third));
    assert_eq!(transfers_at(&mut trio, third), Some(MISSED));
}

#[test]
fn a_lagging_replica_skips_nothing_when_the_others_are_removed_by_force() {
    let (mut trio, [first, second, third]) = with_missed_transfers();
    trio.revive(third);
    watch_until(&mut trio, third, 1);
    assert!(trio.node(third).core.stats().sequencer_lag_ms > 0);
    trio.kill(first);
    trio.kill(second);
    let mut view = ClusterView::clone(&trio.node(third).core.view);
    Arc::make_mut(&mut view.rings).excluded = [id(first), id(second)].into();
    trio.node(third).core.on_view(Arc::new(view));
    trio.pass_ms(15_000);
    assert!(claims_consistency(&mut trio, third));
    assert!(transfers_at(&mut trio, third).is_some_and(|transfers| transfers < MISSED));
}

/// The third replica is needed, and the only other one has no backlog.
fn needed_without_backlog() -> (Trio, [u64; 3]) {
    let (mut trio, [first, second, third]) = with_missed_transfers();
    drop_backlog(&mut trio, second);
    trio.kill(first);
    reconnect(&mut trio, second, third);
    trio.pass_ms(100);
    (trio, [first, second, third])
}

#[test]
fn a_batch_waits_only_a_second_for_a_replica_that_cannot_catch_up() {
    assert_noticed(Mutation::GapCountsAsConsistent, || {
        let (mut trio, [_, second, third]) = needed_without_backlog();
        let started_ns = trio.now.mono_ns;
        transfer(&mut trio, second, MISSED + 1..=MISSED + 2);
        assert!(trio.now.mono_ns - started_ns < 1_200_000_000);
        assert_eq!(transfers_at(&mut trio, third), None);
        claims_consistency(&mut trio, third).into()
    });
}

#[test]
fn a_read_succeeds_although_the_lagging_replica_refuses_its_repair() {
    let (mut trio, [_, second, _]) = needed_without_backlog();
    assert_eq!(
        ask(&mut trio, second, Op::Get { key: key("a") }),
        MISSED.to_string()
    );
}

#[test]
fn a_write_to_all_replicas_waits_for_a_lagging_one() {
    let (mut trio, [first, _, third]) = with_missed_transfers();
    trio.revive(third);
    trio.step();
    trio.step();
    let options = RequestOptions {
        write_quorum: Some(mds_types::Quorum::Count(3)),
        ..RequestOptions::default()
    };
    let tag = trio.submit(first, put("\0{\x08}k", "v"), options);
    assert!(wait(&mut trio, tag).is_ok());
    assert_eq!(transfers_at(&mut trio, third), Some(MISSED));
}

#[test]
fn a_read_repair_does_not_tear_a_replica_that_has_not_heard_of_later_batches() {
    assert_noticed(Mutation::EarlyRecordMerged, || {
        let (mut trio, [_, second, third]) = with_missed_transfers();
        reconnect(&mut trio, second, third);
        trio.pass_ms(20);
        trio.submit(second, Op::Get { key: key("a") }, RequestOptions::default());
        trio.submit(third, Op::Get { key: key("a") }, RequestOptions::default());
        let mut is_torn = || {
            trio.step();
            transfers_at(&mut trio, third).is_none()
        };
        (0..12).filter(|_| is_torn()).count()
    });
}

#[test]
fn a_replica_without_clients_replaces_only_a_sequencer_that_a_majority_has_lost() {
    let mut world = Sites::new(WORLD, &[US, US, US, EU, EU], "us=3,eu=2");
    let tag = (world.trio).submit(1, command("INCR a"), RequestOptions::default());
    world.pass_ms(3_000);
    assert!(matches!(world.trio.answer(tag), Some(Ok(_))));
    let sequencer = world.sequencers()[0];
    assert!(sequencer <= 3, "{sequencer} is in eu");
    let bridge = sequencer % 3 + 1;
    world.cut_off(EU);
    for link in [(id(4), id(bridge)), (id(bridge), id(4))] {
        world.trio.delayed.remove(&link);
        world.trio.unanswered.remove(&link);
    }
    world.pass_ms(3_000);
    let takeovers_for_a_batch = |world: &mut Sites| {
        let before = world.total(|stats| stats.sequencer_takeovers);
        let now = world.trio.time();
        let node = &mut world.trio.node(4).core;
        node.layers.request_batch(&mut node.core, now, 0);
        world.pass_ms(3_000);
        world.total(|stats| stats.sequencer_takeovers) - before
    };
    assert_eq!(takeovers_for_a_batch(&mut world), 0);
    world.trio.kill(sequencer);
    assert!(takeovers_for_a_batch(&mut world) > 0);
}
