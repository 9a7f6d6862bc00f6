//! Three cores of which some have lost their epoch index.

use mds_disk::{Disk, FaultyDisk};
use mds_dynamo::anti_entropy::{BACKLOG_EPOCHS_MAX, settled_of};
use mds_storage::store::Settlement;
use mds_types::{ClusterConfig, Ring, RingStage, Rings, Topology};

use super::trio::{Trio, id};
use super::*;
use crate::api::{Op, RequestOptions};

const VALUE: Option<&str> = Some("v");

impl Trio {
    /// Flushes a node's log, and damages every run file that this leaves.
    pub(super) fn lose_index(&mut self, number: u64) {
        let node = self.node(number);
        let store = node.io.store();
        store.freeze().unwrap();
        while store.flusher().work().unwrap() {}
        let runs = |disk: &FaultyDisk| disk.list("runs").unwrap();
        for name in runs(&node.disk) {
            assert!(node.disk.rot(&format!("runs/{name}"), 0, 1));
        }
        for run in store.reader().runs() {
            let read = store.reader().index_rows(run.epoch, None);
            assert!(read.is_err());
        }
        while store.flusher().work().unwrap() {}
        assert_eq!(runs(&node.disk), [""; 0]);
    }

    fn delete_key(&mut self, key: &str) {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let tag = self.submit(1, Op::Delete { key }, RequestOptions::default());
        assert!(self.answer(tag).unwrap().is_ok());
    }

    /// Node 3 is back, and gets no hints.
    fn revive_third(&mut self) {
        let batch = &mut self.node(1).core.store.batch;
        batch.hints.clear();
        batch.hints_forgotten.push(id(3));
        self.run();
        self.revive(3);
    }

    /// A second passes, and the cluster goes on to this epoch.
    fn enter_later(&mut self, epoch: u64) {
        self.pass_ms(1_000);
        self.enter(epoch);
    }

    fn assert_everywhere(&mut self, key: &str, value: Option<&str>) {
        let expected = vec![value.map(str::to_owned); 3];
        assert_eq!(self.stored(key), expected, "{key}");
    }

    /// All partitions are settled and collected up to this epoch, with equal chains.
    fn assert_verified(&mut self, epoch: u64) {
        let ledgers = [1, 2, 3].map(|number| self.node(number).io.ledger());
        for (partition, first) in ledgers[0].partitions() {
            for entry in ledgers.iter().map(|ledger| ledger.partition(partition)) {
                let marks = (entry.settled.0, entry.collected.0, entry.chain);
                assert_eq!(marks, (epoch, epoch, first.chain), "{partition}");
            }
        }
    }

    fn wiped(&mut self) -> [u64; 3] {
        [1, 2, 3].map(|number| self.sync_stats(number).rebuilt)
    }
}

/// Node 3 is away and has missed a write and a deletion of epoch 1; the others have lost the rows.
fn after_an_absence() -> Trio {
    let mut trio = Trio::new();
    trio.put(1, "kept", "v").unwrap();
    trio.put(1, "deleted", "v").unwrap();
    trio.kill(3);
    trio.put(1, "missed", "v").unwrap();
    trio.delete_key("deleted");
    trio.enter_later(5);
    trio.lose_index(1);
    trio.lose_index(2);
    trio.pass_ms(1_000);
    trio
}

fn assert_caught_up(trio: &mut Trio) {
    trio.assert_everywhere("kept", VALUE);
    trio.assert_everywhere("missed", VALUE);
    trio.assert_everywhere("deleted", None);
    assert_eq!(trio.wiped(), [0; 3]);
}

#[test]
fn epochs_are_verified_and_tombstones_collected_after_the_index_was_lost() {
    let mut trio = after_an_absence();
    assert!(trio.node(1).core.sync_report().blocked.keys().eq([&id(3)]));
    trio.revive_third();
    trio.pass_ms(5_000);
    trio.assert_verified(3);
    assert_caught_up(&mut trio);
    let stats = trio.sync_stats(3);
    assert_eq!((stats.full_repairs, stats.records), (8, 2));

    // From here on the rows are compared again, and then nothing is sent.
    trio.enter_later(7);
    trio.pass_ms(6_000);
    trio.assert_verified(5);
    let before = trio.sync_stats(3);
    assert_eq!(before.full_repairs, 8);
    trio.pass_ms(10_000);
    assert_eq!(trio.sync_stats(3), before);
}

#[test]
fn many_pages_are_compared_and_each_missing_record_is_fetched_once() {
    let mut trio = Trio::without_paxos();
    // One partition: equal pages first, then more missing records than one answer lists.
    for number in 0..4_000 {
        if number == 1_500 {
            trio.kill(3);
        }
        trio.put(1, &format!("{{one}}{number:04}"), "v").unwrap();
    }
    trio.enter_later(3);
    trio.lose_index(1);
    trio.revive_third();
    trio.pass_ms(5_000);
    trio.assert_verified(1);
    let stats = trio.sync_stats(3);
    assert_eq!(stats.records, 2_500);
    assert!(stats.rows < 3_100, "equal pages are not listed: {stats:?}");
    trio.assert_everywhere("{one}3999", VALUE);
}

#[test]
fn a_restart_at_any_moment_only_delays_it() {
    for (restarted, after_ms) in [(1, 100), (3, 200), (2, 300), (3, 400), (1, 500), (3, 600)] {
        let mut trio = after_an_absence();
        trio.revive_third();
        trio.pass_ms(after_ms);
        let view = trio.node(restarted).core.view.clone();
        trio.kill(restarted);
        trio.restart(restarted);
        trio.node(restarted).core.on_view(view);
        trio.revive(restarted);
        trio.pass_ms(8_000);
        trio.assert_verified(3);
        assert_caught_up(&mut trio);
    }
}

#[test]
fn it_ends_although_one_link_stays_down() {
    let mut trio = after_an_absence();
    trio.revive_third();
    trio.lost.extend([(id(1), id(3)), (id(3), id(1))]);
    trio.pass_ms(40_000);
    trio.assert_verified(3);
    assert_caught_up(&mut trio);
}

/// Node 3 has settled epoch 1 and collected its tombstone just before it went away. The others
/// cannot compute its chain any more.
fn absent_one_is_ahead() -> Trio {
    let mut trio = Trio::new();
    trio.put(1, "kept", "v").unwrap();
    trio.put(1, "deleted", "v").unwrap();
    trio.delete_key("deleted");
    trio.kill(3);
    trio.enter_later(3);
    trio.believe_equal(3);
    trio.pass_ms(1_000);
    assert_eq!(trio.stored("deleted")[2], None);
    trio.put(1, "missed", "v").unwrap();
    trio.enter_later(5);
    trio.lose_index(1);
    trio.lose_index(2);
    trio
}

#[test]
fn replicas_that_are_behind_the_absent_one_are_not_wiped() {
    let mut trio = absent_one_is_ahead();
    trio.revive_third();
    trio.pass_ms(5_000);
    trio.assert_verified(3);
    assert_caught_up(&mut trio);
}

#[test]
fn a_record_that_the_replica_ahead_has_lost_stays_on_the_others() {
    let mut trio = absent_one_is_ahead();
    let node = trio.node(3);
    node.io.store().freeze().unwrap();
    while node.io.store().flusher().work().unwrap() {}
    let partition = node.io.store().reader().partition_of(b"kept");
    let key =
        mds_storage::keys::engine_key(partition, mds_storage::keys::Keyspace::Eventual, b"kept");
    mds_storage::Engine::ingest(&node.engine, &mut [(key, None)].into_iter()).unwrap();
    assert_eq!(trio.stored("kept")[2], None);
    trio.revive_third();
    trio.pass_ms(5_000);
    trio.assert_verified(3);
    assert_eq!(trio.wiped(), [0; 3]);
    assert_eq!(trio.stored("kept")[..2], vec![Some("v".to_owned()); 2]);
    trio.assert_everywhere("missed", VALUE);
}

/// The others have settled and collected without node 3, which has lost its index too. Returns how
/// many replicas hold the deleted value in the end.
fn deleted_values_after_an_exclusion() -> usize {
    let mut trio = Trio::new();
    trio.put(1, "kept", "v").unwrap();
    trio.put(1, "deleted", "v").unwrap();
    trio.kill(3);
    trio.delete_key("deleted");
    trio.enter_later(3);
    trio.believe_equal(1);
    trio.believe_equal(2);
    trio.lose_index(3);
    trio.pass_ms(1_000);
    assert_eq!(trio.stored("deleted"), [None, None, Some("v".to_owned())]);
    trio.revive_third();
    trio.pass_ms(8_000);
    // A refill begins when the epoch of the wipe is closed.
    trio.enter(5);
    trio.pass_ms(8_000);
    trio.assert_verified(3);
    trio.assert_everywhere("kept", VALUE);
    trio.stored("deleted").iter().flatten().count()
}

#[test]
fn a_replica_that_missed_a_collected_deletion_is_wiped_and_copied() {
    assert_eq!(deleted_values_after_an_exclusion(), 0);
}

#[test]
fn planted_a_full_repair_that_keeps_deleted_values_is_noticed() {
    use mds_mutations::{Mutation, assert_noticed};
    assert_noticed(
        Mutation::FullRepairKeepsDeleted,
        deleted_values_after_an_exclusion,
    );
}

/// Node 3 is being removed as dead. Node 2 has to copy the partitions again, and began with the
/// watermark of node 3, which node 1 has no rows to confirm.
#[test]
fn a_ring_change_gets_ready_although_the_copy_began_ahead_of_its_last_source() {
    let mut trio = absent_one_is_ahead();
    let ahead = trio.node(3).io.ledger();
    let begun = ahead.partitions().map(|(partition, entry)| Settlement {
        partition,
        epoch: entry.settled,
        chain: entry.chain,
    });
    trio.kill(2);
    trio.order(2, LedgerOrder::Wipe((0..8).map(PartitionId).collect()));
    trio.node(2)
        .io
        .store()
        .begin_streams(&begun.collect::<Vec<_>>())
        .unwrap();
    trio.pass_ms(100);
    let copy = trio.node(2).io.ledger();
    assert_eq!(settled_of(&copy, PartitionId(0)), Epoch(1));
    trio.revive(2);
    trio.kill(3);
    for number in [1, 2] {
        let mut view = (*trio.node(number).core.view).clone();
        let next = Topology {
            version: view.topology.version,
            members: view.topology.members[..2].to_vec(),
        };
        let config = ClusterConfig {
            replicas: 2,
            ..view.config.clone().unwrap()
        };
        view.rings = Arc::new(Rings {
            version: TopologyVersion(2),
            stage: RingStage::Stream,
            next: Some(Ring {
                topology: Arc::new(next),
                config,
            }),
            first_epoch: Some(Epoch(4)),
            excluded: [id(3)].into(),
            ..(*view.rings).clone()
        });
        trio.node(number).core.on_view(Arc::new(view));
    }
    trio.enter_later(7);
    trio.pass_ms(10_000);
    for number in [1, 2] {
        let core = &trio.node(number).core;
        assert!(core.sync.is_ready(&core.rings, id(number)), "node {number}");
    }
    assert_eq!(trio.settled()[..2], [Epoch(0); 2], "not during the change");
    assert_eq!(trio.stored("kept")[1].as_deref(), VALUE);
    assert_eq!(trio.stored("missed")[1].as_deref(), VALUE);
}

impl Trio {
    /// Each partition has one replica.
    fn unreplicated() -> Trio {
        let mut trio = Trio::new();
        for node in trio.nodes.values_mut() {
            let mut view = (*node.core.view).clone();
            let mut rings = Rings::clone(&view.rings);
            let config = &mut rings.current.config;
            (config.replicas, config.read_quorum, config.write_quorum) = (1, 1, 1);
            rings.version = TopologyVersion(2);
            view.config = Some(config.clone());
            view.rings = Arc::new(rings);
            node.core.on_view(Arc::new(view));
        }
        trio.pass_ms(2_000);
        trio
    }
}

#[test]
fn the_only_replica_collects_its_tombstones_within_seconds_however_long_its_backlog() {
    for epoch in [3, BACKLOG_EPOCHS_MAX, 35_000] {
        let mut trio = Trio::unreplicated();
        trio.put(1, "kept", "v").unwrap();
        trio.put(1, "deleted", "v").unwrap();
        trio.delete_key("deleted");
        trio.enter_later(epoch);
        trio.pass_ms(1_000);
        assert_eq!(trio.settled(), [Epoch(epoch - 2); 3]);
        assert_eq!(trio.stored("deleted"), [None, None, None], "{epoch}");
        assert_eq!(trio.get(2, "kept").unwrap().as_deref(), VALUE);
        let is_scanned = trio.sync_stats(1).full_repairs > 0;
        assert_eq!(is_scanned, epoch > BACKLOG_EPOCHS_MAX);
    }
}
