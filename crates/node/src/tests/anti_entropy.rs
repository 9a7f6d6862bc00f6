//! Three cores that miss things, and find out.

use bytes::Bytes;
use mds_cluster::MemberState;
use mds_dynamo::net::exchange::ReplicaRequest;
use mds_storage::pace::Unpaced;
use mds_storage::space::DiskLevel;
use mds_storage::store::{Ledger, PartitionLedger, PartitionState, Settlement};
use mds_types::{ClusterConfig, Epoch, EpochFloors, Hlc, Record, Ring, RingStage, Rings, Topology};

use super::trio::{Trio, id, put};
use super::*;
use crate::api::{Op, RequestOptions};
use crate::sync_io::{SyncAnswer, SyncQuery};

impl Trio {
    /// The cluster goes on to this epoch.
    pub(crate) fn enter(&mut self, epoch: u64) {
        let mut floors = EpochFloors::default();
        for known in 1..=epoch {
            // A floor that lies just below the present.
            let floor = Hlc::from_physical_us(self.now.wall_us - 1);
            floors.begin(Epoch(known), floor);
        }
        let floors = Arc::new(floors);
        for node in self.nodes.values_mut() {
            let mut view = (*node.core.view).clone();
            view.epoch = Epoch(epoch);
            view.floors = floors.clone();
            node.core.on_view(Arc::new(view));
        }
        self.run();
    }

    pub(super) fn settled(&mut self) -> Vec<Epoch> {
        let settled = |node: &mut super::trio::TestNode| {
            let ledger = node.io.ledger();
            ledger.settled_everywhere().unwrap()
        };
        self.nodes.values_mut().map(settled).collect()
    }

    /// A node is told that all others had the same of epoch 1 as it has.
    pub(super) fn believe_equal(&mut self, number: u64) {
        let reader = self.node(number).io.store().reader();
        let asked = (0..8).map(|p| (PartitionId(p), Epoch(1))).collect();
        let query = SyncQuery::Roots(asked);
        let roots = match crate::sync_io::answer(&reader, &query, &Unpaced).unwrap() {
            SyncAnswer::Roots(roots) => roots,
            other => panic!("{other:?}"),
        };
        let orders = &mut self.node(number).core.store.batch.orders;
        orders.push(LedgerOrder::Settle(roots));
    }

    /// A node's store carries this out, to the end.
    pub(super) fn order(&mut self, number: u64, order: LedgerOrder) {
        self.node(number).core.store.batch.orders.push(order);
        self.pass_ms(100);
    }

    pub(super) fn sync_stats(&mut self, number: u64) -> SyncStats {
        self.node(number).core.sync_report().stats
    }
}

#[test]
fn equal_replicas_settle_what_is_closed() {
    let mut trio = Trio::new();
    for number in 0..50 {
        trio.put(1 + number % 3, &format!("key-{number}"), "v")
            .unwrap();
    }
    trio.enter(2);
    trio.pass_ms(500);
    assert_eq!(trio.settled(), [Epoch(0); 3], "epoch 1 is not closed");
    trio.enter(3);
    trio.pass_ms(1_000);
    assert_eq!(trio.settled(), [Epoch(1); 3]);
    assert_eq!(trio.sync_stats(1).differences, 0);
    let before = trio.sync_stats(1);
    trio.pass_ms(20_000);
    assert_eq!(
        trio.sync_stats(1),
        before,
        "and then nothing is said any more"
    );
}

#[test]
fn an_epoch_is_closed_although_the_store_could_not_when_it_was_told_to() {
    let mut trio = Trio::new();
    let core = &mut trio.node(1).core;
    let mut view = (*core.view).clone();
    view.epoch = Epoch(3);
    core.on_view(Arc::new(view));
    // The disk is full, say: the order comes to nothing.
    let order = LedgerOrder::Close(Epoch(1));
    assert!(core.store.batch.orders.contains(&order));
    core.store.batch.orders.clear();
    trio.run();
    assert_eq!(trio.node(1).io.ledger().closed, Epoch(0));
    trio.pass_ms(2_000);
    assert_eq!(trio.node(1).io.ledger().closed, Epoch(1));
}

#[test]
fn what_a_replica_missed_is_found_and_brought_over() {
    let mut trio = Trio::new();
    for number in 0..200 {
        trio.put(1, &format!("key-{number}"), "v").unwrap();
    }
    trio.kill(3);
    trio.put(1, "missed", "v").unwrap();
    // The hint is lost with everything that its coordinator had not written.
    trio.node(1).core.store.batch.hints.clear();
    trio.revive(3);
    assert_eq!(trio.stored("missed")[2], None);
    trio.enter(3);
    trio.pass_ms(2_000);
    assert_eq!(trio.stored("missed"), vec![Some("v".to_owned()); 3]);
    assert_eq!(trio.settled(), [Epoch(1); 3]);
    let stats = trio.sync_stats(3);
    assert_eq!(stats.records, 1, "nothing but what was missing is sent");
    assert!(
        stats.rows < 30,
        "of one bucket of one partition: {}",
        stats.rows
    );
}

/// Node 3 has missed 3,000 writes, of which no hint is left.
fn far_behind() -> Trio {
    let mut trio = Trio::new();
    trio.put(1, "{t}gone", "v").unwrap();
    trio.kill(3);
    for number in 0..3_000 {
        trio.put(1, &format!("{{t}}{number:04}"), "v").unwrap();
    }
    let key = Bytes::from("{t}gone");
    trio.submit(1, Op::Delete { key }, RequestOptions::default());
    trio.run();
    let forgotten = &mut trio.node(1).core.store.batch.hints_forgotten;
    forgotten.push(id(3));
    trio.run();
    trio
}

#[test]
fn a_record_that_its_source_cannot_read_holds_up_no_other_and_nothing_is_settled_without_it() {
    let mut trio = far_behind();
    trio.damage(1, "{t}0100");
    trio.damage(2, "{t}0100");
    trio.revive(3);
    trio.enter(3);
    trio.pass_ms(3_000);
    let reader = trio.node(3).io.store().reader();
    let is_missing = |at: &usize| {
        reader
            .get(format!("{{t}}{at:04}").as_bytes())
            .unwrap()
            .is_none()
    };
    assert_eq!((0..3_000).filter(is_missing).collect::<Vec<_>>(), [100]);
    assert_eq!(trio.settled(), [Epoch(0); 3]);
}

#[test]
fn a_replica_without_room_fetches_the_deletes_first_and_the_values_when_it_has_room() {
    let mut trio = far_behind();
    trio.fill(&[3], DiskLevel::Scarce);
    trio.revive(3);
    trio.enter(3);
    trio.pass_ms(3_000);
    assert_eq!(trio.stored("{t}gone")[2].as_deref(), Some("(deleted)"));
    assert_eq!(trio.sync_stats(3).records, 1);
    trio.fill(&[3], DiskLevel::Ample);
    trio.pass_ms(5_000);
    assert_eq!(trio.settled(), [Epoch(1); 3]);
}

/// A repair rests after each page but the last, and none is forgotten.
#[test]
fn a_large_difference_is_brought_over_page_by_page() {
    let mut trio = Trio::new();
    trio.kill(3);
    for number in 0..8_000 {
        trio.put(1, &format!("key-{number}"), "v").unwrap();
    }
    for node in [1, 2] {
        trio.node(node).core.store.batch.hints.clear();
    }
    trio.revive(3);
    trio.enter(3);
    trio.pass_ms(5_000);
    assert_eq!(trio.sync_stats(3).records, 8_000);
    assert_eq!(trio.settled(), [Epoch(1); 3]);
    assert_eq!(trio.node(3).core.sync.paused_repairs(), 0);
}

#[test]
fn a_version_that_was_superseded_meanwhile_counts_as_present() {
    let mut trio = Trio::new();
    trio.kill(3);
    trio.put(1, "key", "old").unwrap();
    trio.node(1).core.store.batch.hints.clear();
    trio.revive(3);
    trio.enter(2);
    trio.put(2, "key", "new").unwrap();
    trio.enter(4);
    trio.pass_ms(2_000);
    assert_eq!(trio.settled(), [Epoch(2); 3]);
    assert_eq!(trio.stored("key"), vec![Some("new".to_owned()); 3]);
}

#[test]
fn a_dead_replica_blocks_settling_and_is_named_and_the_others_still_compare() {
    let mut trio = Trio::new();
    trio.put(1, "key", "v").unwrap();
    trio.kill(3);
    trio.enter(3);
    trio.pass_ms(2_000);
    assert_eq!(trio.settled(), [Epoch(0); 3]);
    let blocked = trio.node(1).core.sync_report().blocked;
    assert!(blocked.keys().eq([&id(3)]), "{blocked:?}");
    assert!(trio.sync_stats(1).comparisons > 0);
    trio.revive(3);
    trio.pass_ms(8_000);
    assert_eq!(trio.settled(), [Epoch(1); 3]);
    assert!(trio.node(1).core.sync_report().blocked.is_empty());
}

#[test]
fn a_deleted_key_is_gone_from_every_replica_and_an_old_value_of_it_does_not_come_back() {
    let mut trio = Trio::new();
    let version = trio.put(1, "key", "v").unwrap();
    let old = trio
        .node(1)
        .io
        .store()
        .reader()
        .get(b"key")
        .unwrap()
        .unwrap();
    let tag = trio.submit(
        2,
        Op::Delete { key: "key".into() },
        RequestOptions::default(),
    );
    assert!(trio.answer(tag).unwrap().is_ok());
    assert_eq!(trio.stored("key"), vec![Some("(deleted)".to_owned()); 3]);
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.now.wall_us += 1_000_000;
    // Above the floor of the first epoch that is not settled, until that has risen.
    trio.enter(4);
    trio.pass_ms(2_000);
    assert_eq!(trio.stored("key"), [None, None, None]);
    // From a directory that was copied before, say.
    assert_eq!(old.version, version);
    for purpose in [
        crate::wire::Purpose::Write,
        crate::wire::Purpose::Hint,
        crate::wire::Purpose::Repair,
    ] {
        send(&mut trio, &old, purpose);
        assert_eq!(trio.stored("key"), [None, None, None], "{purpose:?}");
    }
    assert_eq!(trio.get(3, "key").unwrap(), None);
    trio.put(3, "key", "again").unwrap();
    assert_eq!(trio.stored("key"), vec![Some("again".to_owned()); 3]);
}

/// A member that is removed as dead is not waited for, so the others settle and collect without it.
/// It may come back before it is off the ring, and show what was deleted long ago.
#[test]
fn a_tombstone_that_only_the_reader_still_has_hides_what_an_excluded_member_shows() {
    let mut trio = Trio::new();
    let keys: Vec<String> = (0..20).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        trio.put(1, key, "v").unwrap();
    }
    trio.kill(3);
    for key in &keys {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let tag = trio.submit(1, Op::Delete { key }, RequestOptions::default());
        assert!(trio.answer(tag).unwrap().is_ok());
    }
    trio.enter(3);
    trio.pass_ms(500);
    trio.node(1).is_store_slow = true;
    trio.believe_equal(2);
    trio.run();
    trio.now.wall_us += 1_000_000;
    trio.enter(4);
    trio.pass_ms(2_000);
    let (old, deleted) = (Some("v".to_owned()), Some("(deleted)".to_owned()));
    assert_eq!(trio.stored("key-0"), [deleted, None, old]);
    trio.revive(3);
    for key in &keys {
        assert_eq!(trio.get(1, key).unwrap(), None, "{key}");
    }
}

/// A record on its way to node 2, as if a coordinator had it still.
fn send(trio: &mut Trio, record: &Record, purpose: crate::wire::Purpose) {
    let (core, record) = (&mut trio.node(1).core, record.clone());
    let put =
        ReplicaRequest::Put { record, purpose }.to_wire(77, core.rings.version(), 1_000, false);
    core.links.send(id(2), &put).unwrap();
    trio.run();
}

#[test]
fn a_replica_whose_past_is_another_one_copies_the_partition_anew() {
    let mut trio = Trio::new();
    for number in 0..30 {
        trio.put(1, &format!("key-{number}"), "v").unwrap();
    }
    // Node 3 is left behind; the others are told that it was equal.
    trio.frozen.insert(id(3));
    trio.enter(3);
    for number in [1, 2] {
        trio.believe_equal(number);
    }
    trio.run();
    trio.frozen.clear();
    // Of what it had, one record rotted away: it has one more that nobody else has, of the settled
    // epoch.
    let mut rogue = trio
        .node(1)
        .io
        .store()
        .reader()
        .get(b"key-1")
        .unwrap()
        .unwrap();
    rogue.key = "rogue".into();
    trio.node(3).io.store().merge(&[rogue]).unwrap();
    trio.enter(4);
    trio.pass_ms(6_000);
    // A refill begins when the epoch of the wipe is closed.
    trio.enter(6);
    trio.pass_ms(6_000);
    assert!(trio.sync_stats(3).rebuilt >= 1);
    let copied = trio.sync_stats(3);
    assert!(copied.partitions_streamed >= 1);
    let sent: u64 = (1..=2)
        .map(|node| trio.sync_stats(node).streamed_sent)
        .sum();
    assert_eq!(copied.streamed, sent, "what is sent comes in");
    let report = trio.node(3).core.sync_report();
    assert_eq!((report.copying.partitions, report.copying.left), (0, 0));
    assert_eq!(trio.stored("rogue"), [None, None, None]);
    for number in 0..30 {
        let stored = trio.stored(&format!("key-{number}"));
        assert_eq!(stored, vec![Some("v".to_owned()); 3]);
    }
    let ledger = trio.node(3).io.ledger();
    assert!(
        ledger
            .partitions()
            .all(|(_, entry)| entry.state == PartitionState::Held)
    );
}

/// Only the replica that a copy was begun from had settled the epoch, and it is lost. Of those that
/// are left nobody settles it while the partition is being copied.
#[test]
fn a_copy_whose_source_is_lost_goes_on_from_one_that_has_settled_less() {
    let mut trio = Trio::new();
    for number in 0..30 {
        trio.put(1, &format!("key-{number}"), "v").unwrap();
    }
    trio.kill(3);
    trio.enter(3);
    trio.pass_ms(500);
    trio.believe_equal(1);
    trio.run();
    assert_eq!(trio.settled(), [Epoch(1), Epoch(0), Epoch(0)]);

    let all = || (0..8).map(PartitionId);
    let source = trio.node(1).io.ledger();
    let begun = all().map(|partition| {
        let PartitionLedger { settled, chain, .. } = *source.partition(partition);
        Settlement {
            partition,
            epoch: settled,
            chain,
        }
    });
    trio.order(3, LedgerOrder::Wipe(all().collect()));
    trio.order(3, LedgerOrder::BeginStreams(begun.collect()));
    assert_eq!(trio.stored("key-0")[2], None);

    trio.revive(3);
    trio.kill(1);
    trio.exclude(1);
    trio.pass_ms(500);
    trio.enter(5);
    trio.pass_ms(5_000);
    let copied = trio.node(3).io.ledger();
    let remaining = trio.node(2).io.ledger();
    for partition in all() {
        let from = remaining.partition(partition);
        let to = copied.partition(partition);
        assert_eq!(to.state, PartitionState::Held, "{partition}");
        assert!(to.settled >= source.partition(partition).settled);
        assert_eq!((to.settled, to.chain), (from.settled, from.chain));
    }
    for number in 0..30 {
        let stored = trio.stored(&format!("key-{number}"));
        assert_eq!(stored, vec![Some("v".to_owned()); 3]);
    }
}

/// Two of three had acknowledged the writes. One of them gives its partitions up, and may copy them
/// from the third.
#[test]
fn what_was_given_up_comes_back_with_all_that_was_acknowledged() {
    let mut trio = Trio::new();
    trio.put(1, "old", "v").unwrap();
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.kill(3);
    for number in 0..30 {
        trio.put(1, &format!("key-{number}"), "v").unwrap();
    }
    let batch = &mut trio.node(1).core.store.batch;
    batch.hints.clear();
    batch.hints_forgotten.push(id(3));
    trio.run();
    trio.revive(3);
    trio.order(2, LedgerOrder::Wipe((0..8).map(PartitionId).collect()));
    assert_eq!(trio.stored("key-0")[2], None);
    trio.pass_ms(500);
    trio.enter(5);
    trio.pass_ms(5_000);
    let ledger = trio.node(2).io.ledger();
    let mut states = ledger.partitions().map(|(_, entry)| &entry.state);
    assert!(states.all(|state| *state == PartitionState::Held));
    assert_eq!(trio.stored("old"), vec![Some("v".to_owned()); 3]);
    for number in 0..30 {
        let stored = trio.stored(&format!("key-{number}"));
        assert_eq!(stored[1], Some("v".to_owned()), "key-{number}");
    }
    let stats = trio.sync_stats(2);
    assert!(stats.streamed <= 1 + 2 * 30, "{}", stats.streamed);
}

#[test]
fn a_write_of_a_closed_epoch_is_refused_and_nothing_is_done() {
    let mut trio = Trio::new();
    trio.put(1, "key", "v").unwrap();
    let old = trio
        .node(1)
        .io
        .store()
        .reader()
        .get(b"key")
        .unwrap()
        .unwrap();
    trio.enter(3);
    let late = Record {
        key: "late".into(),
        ..old
    };
    send(&mut trio, &late, crate::wire::Purpose::Write);
    send(&mut trio, &late, crate::wire::Purpose::Hint);
    assert_eq!(trio.stored("late"), [None, None, None]);
    send(&mut trio, &late, crate::wire::Purpose::Repair);
    assert_eq!(
        trio.stored("late")[1],
        Some("v".to_owned()),
        "some replica has it"
    );
    let _ = put("a", "b");
}

#[test]
fn a_member_without_data_acknowledges_the_ring_and_makes_place_for_what_it_will_hold() {
    let mut trio = Trio::new();
    let whole = (*trio.node(1).core.view.topology).clone();
    let ring_of = |nodes: &[u64], replicas| {
        let mut members = whole.members.clone();
        members.retain(|member| nodes.contains(&member.node.0));
        Ring {
            topology: Arc::new(Topology {
                members,
                ..whole.clone()
            }),
            config: ClusterConfig {
                partition_count: 8,
                replicas,
                ..ClusterConfig::default()
            },
        }
    };
    let adopt = |trio: &mut Trio, rings: Rings| {
        let rings = Arc::new(rings);
        for (node, test) in &mut trio.nodes {
            let mut view = (*test.core.view).clone();
            view.topology = rings.current.topology.clone();
            view.rings = rings.clone();
            if *node == id(3) {
                view.standing = MemberState::Waiting;
            }
            test.core.on_view(Arc::new(view));
        }
        trio.run();
        trio.pass_ms(3_000);
    };
    let stable = Rings {
        version: TopologyVersion(2),
        current: ring_of(&[1, 2], 2),
        settled: true,
        ..Rings::default()
    };
    adopt(&mut trio, stable.clone());
    let ledger = trio.node(3).io.ledger();
    assert_eq!(ledger.acked, TopologyVersion(2));
    let states = |ledger: &Ledger| -> Vec<PartitionState> {
        let all = (0..8).map(PartitionId);
        all.map(|partition| ledger.partition(partition).state.clone())
            .collect()
    };
    assert_eq!(states(&ledger), vec![PartitionState::Absent; 8]);

    adopt(
        &mut trio,
        Rings {
            version: TopologyVersion(3),
            stage: RingStage::Prepare,
            next: Some(ring_of(&[1, 2, 3], 3)),
            settled: false,
            ..stable
        },
    );
    let copying = trio.node(3).core.sync_report().copying;
    assert_eq!(
        (copying.partitions, copying.left, copying.unverified),
        (8, 8, 8)
    );
    let copying = trio.node(1).core.sync_report().copying;
    assert_eq!((copying.partitions, copying.left), (0, 0), "it has them");
    let ledger = trio.node(3).io.ledger();
    assert_eq!(ledger.acked, TopologyVersion(3));
    let is_ready = |state: &PartitionState| matches!(state, PartitionState::Streaming { .. });
    assert!(states(&ledger).iter().all(is_ready), "{ledger:?}");
}

#[test]
fn epochs_that_wait_for_an_absent_replica_are_not_read_again() {
    let mut trio = Trio::new();
    trio.kill(3);
    trio.enter(40);
    trio.pass_ms(2_000);
    for _ in 0..100 {
        trio.step_for_us(10_000);
        assert!(!trio.node(1).core.sync.is_in_round());
    }
    assert_eq!(trio.sync_stats(1).comparisons, 8 * 38);
}
