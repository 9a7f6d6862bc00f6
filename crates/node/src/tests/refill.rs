//! A replica loses a partition with a write that only it and one other replica have. Functions that
//! return a number count acknowledged writes that a later quorum misses.

use std::sync::Arc;

use bytes::Bytes;
use mds_commands::Reply;
use mds_disk::Disk;
use mds_exec::Program;
use mds_storage::hints::{HintLimits, HintStore};
use mds_storage::space::Reserve;
use mds_storage::store::salvage::{self, Order, Salvage};
use mds_storage::store::{PartitionState, Prepare};
use mds_storage::{Store, StoreOptions};
use mds_types::database::{DatabaseCount, key_in, slot_of_database};
use mds_types::{Body, Hlc, Record, TopologyVersion, Version};

use super::paxos::KEYS;
use super::*;
use crate::api::{Op, Outcome, RequestOptions};
use crate::store_io::{LedgerOrder, StoreIo};
use crate::tests::trio::{Trio, id, put};

impl Trio {
    pub(super) fn wipe(&mut self, number: u64) {
        self.order(number, LedgerOrder::Wipe((0..8).map(PartitionId).collect()));
    }

    pub(super) fn is_whole(&mut self, number: u64) -> bool {
        let ledger = self.node(number).io.ledger();
        let mut entries = ledger.partitions();
        entries.all(|(_, entry)| entry.state == PartitionState::Held)
    }

    fn lose_hints(&mut self) {
        for node in self.nodes.values_mut() {
            let batch = &mut node.core.store.batch;
            batch.hints.clear();
            batch.hints_forgotten.extend([1, 2, 3].map(id));
        }
        self.run();
    }

    /// The node restarts with a damaged ledger, and salvages its store.
    fn lose_wal(&mut self, number: u64) {
        self.kill(number);
        let node = self.node(number);
        let disk: Arc<dyn Disk> = Arc::new(node.disk.clone());
        assert!(node.disk.rot("epochs", 50, 1));
        let order = Order {
            grant: 1,
            closed: node.io.ledger().closed,
            ring: TopologyVersion(1),
            databases: DatabaseCount::BASE,
        };
        salvage::order(&*disk, order).unwrap();
        let salvage = Salvage {
            disk: disk.clone(),
            engines: &node.engine,
            options: StoreOptions {
                partition_count: 8,
                ..StoreOptions::default()
            },
            reserve: Reserve::default(),
            is_cancelled: &|| false,
        };
        salvage.finish().unwrap();
        let store = Store::open(disk.clone(), Arc::new(node.engine.clone()), salvage.options);
        let hints = HintStore::open(disk.clone(), HintLimits::default()).unwrap();
        node.io = StoreIo::new(disk, store.unwrap(), hints, &crate::store_io::RedisValues);
        let view = node.core.view.clone();
        self.restart(number);
        self.node(number).core.on_view(view);
        self.revive(number);
    }

    /// `INCR` of a key in database 0. `None` if it fails.
    fn increment(&mut self, number: u64) -> Option<i64> {
        let (keys, program) = (vec![counter()], ["INCR", "n"].map(str::to_owned));
        let program = Program::builtin(program);
        let tag = self.submit(number, Op::Update { keys, program }, Default::default());
        for _ in 0..1_000 {
            match self.answer(tag) {
                Some(Ok(Outcome::Updated {
                    reply: Reply::Integer(count),
                    ..
                })) => return Some(count),
                Some(_) => return None,
                None => self.pass_ms(10),
            }
        }
        panic!("no answer");
    }

    /// The replicas of database 0, in ring order.
    fn replicas_of_counter(&mut self) -> [u64; 3] {
        let core = &self.node(1).core;
        let replicas = core.rings.write_replicas(core.partition_of(&counter()));
        [0, 1, 2].map(|index| replicas.nodes()[index].0)
    }
}

fn counter() -> Bytes {
    key_in(0, b"n")
}

fn started() -> Trio {
    let mut trio = Trio::new();
    trio.pass_ms(200);
    trio
}

/// Node 2 acknowledges a write and loses it. The write reaches the store of node 1 only after node
/// 2 could have copied both other replicas. It never reaches node 3.
fn late_writes_missed() -> usize {
    let mut trio = started();
    trio.put(1, "k", "old").unwrap();
    trio.node(1).is_store_slow = true;
    trio.lost.insert((id(1), id(3)));
    let patient = RequestOptions {
        timeout_ms: Some(10_000),
        ..RequestOptions::default()
    };
    let tag = trio.submit(1, put("k", "new"), patient);
    trio.run();
    trio.lost.clear();
    assert_eq!(trio.stored("k")[1].as_deref(), Some("new"));
    trio.wipe(2);
    trio.pass_ms(2_000);
    trio.node(1).is_store_slow = false;
    assert!(trio.answer(tag).unwrap().is_ok());
    trio.lose_hints();
    if !trio.is_whole(2) {
        trio.enter(3);
        trio.pass_ms(1_000);
    }
    assert!(trio.is_whole(2));
    trio.kill(1);
    usize::from(trio.get(3, "k") != Ok(Some("new".to_owned())))
}

/// Only nodes 1 and 2 have a write. Node 2 loses it while node 1 is away.
fn writes_of_an_absent_replica_missed() -> usize {
    let mut trio = started();
    trio.kill(3);
    trio.put(1, "k", "v").unwrap();
    trio.lose_hints();
    trio.revive(3);
    trio.kill(1);
    trio.wipe(2);
    trio.pass_ms(500);
    trio.enter(3);
    trio.pass_ms(2_000);
    if trio.get(3, "k") == Ok(None) {
        return 1;
    }
    trio.revive(1);
    trio.pass_ms(2_000);
    assert!(trio.is_whole(2));
    usize::from(trio.stored("k")[1].is_none())
}

/// The sequencer and one other replica commit a batch. The sequencer loses its records before the
/// other hears of the commit.
fn pending_batches_missed() -> usize {
    let mut trio = started();
    let [first, second, third] = trio.replicas_of_counter();
    assert_eq!(trio.increment(first), Some(1));
    trio.pass_ms(100);
    trio.lost.insert((id(first), id(third)));
    assert_eq!(trio.increment(first), Some(2));
    trio.lost.insert((id(first), id(second)));
    trio.pass_ms(20);
    trio.lost.clear();
    // Its request for a new batch, which would end the wait, does not arrive.
    let requests = [(id(second), id(first)), (id(second), id(third))];
    trio.delayed.extend(requests);
    trio.wipe(first);
    trio.pass_ms(100);
    trio.enter(3);
    let count = |trio: &mut Trio| {
        let reader = trio.node(first).io.store().reader();
        let partition = reader.partition_of(&counter());
        let is_held = reader.ledger().partition(partition).state == PartitionState::Held;
        is_held.then(|| reader.get(&counter()).unwrap()?.value().cloned())
    };
    for _ in 0..100 {
        if count(&mut trio).is_some_and(|count| count != Some("2".into())) {
            return 1;
        }
        trio.pass_ms(10);
    }
    trio.delayed.clear();
    trio.pass_ms(3_000);
    usize::from(count(&mut trio) != Some(Some("2".into())))
}

#[test]
fn a_refill_waits_for_writes_that_are_on_their_way() {
    assert_eq!(late_writes_missed(), 0);
}

#[test]
fn a_refill_waits_for_every_other_replica() {
    assert_eq!(writes_of_an_absent_replica_missed(), 0);
}

#[test]
fn a_refill_waits_for_a_batch_that_is_pending_at_its_source() {
    assert_eq!(pending_batches_missed(), 0);
}

impl Trio {
    /// A version of `node`, so many microseconds before now.
    fn version_ago(&self, node: u64, ago_us: u64) -> Version {
        Version {
            hlc: Hlc::from_physical_us(self.now.wall_us - ago_us),
            node: id(node),
        }
    }

    /// Only this node's store gets the record.
    fn store_record(&mut self, number: u64, key: &'static str, version: Version, epoch: Epoch) {
        let record = Record {
            key: Bytes::from(key),
            version,
            epoch,
            expires_at_ms: None,
            body: Body::Value(number.to_string().into()),
        };
        self.node(number).io.store().merge(&[record]).unwrap();
    }

    /// Only this node's store gets a write intent on [`KEYS`].
    fn store_intent(&mut self, number: u64, ballot: Version, epoch: Epoch) {
        let prepare = Prepare {
            keys: KEYS.map(Bytes::from).to_vec(),
            ballot,
            epoch,
            wants_lineage: false,
            is_cleanup: false,
        };
        self.node(number).io.store().prepare(&[prepare]).unwrap();
    }
}

/// Each source has the newer record of one key, under an intent whose promise then keeps the
/// record of the other source out.
#[test]
fn a_refill_ends_although_its_sources_differ_under_a_write_intent() {
    let mut trio = started();
    for (number, newer, older) in [(1, KEYS[0], KEYS[1]), (3, KEYS[1], KEYS[0])] {
        trio.store_record(number, older, trio.version_ago(number, 3_000), Epoch(1));
        trio.store_record(number, newer, trio.version_ago(number, 2_000), Epoch(1));
        trio.store_intent(number, trio.version_ago(2, 1_000), Epoch(1));
    }
    trio.wipe(2);
    trio.pass_ms(100);
    trio.enter(3);
    trio.pass_ms(15_000);
    assert!(trio.is_whole(2));
    let held = KEYS.map(|key| trio.stored(key)[1].clone());
    assert_eq!(held, [Some("1".to_owned()), Some("3".to_owned())]);
}

/// A row that only one replica has is superseded on all. Its key is under a write intent whenever
/// the others ask for the record.
#[test]
fn an_epoch_is_verified_although_a_key_of_it_is_always_under_a_write_intent() {
    let mut trio = started();
    trio.store_record(1, KEYS[0], trio.version_ago(1, 3_000), Epoch(1));
    for number in 1..=3 {
        let newer = Record {
            key: Bytes::from(KEYS[0]),
            version: trio.version_ago(1, 2_000),
            epoch: Epoch(2),
            expires_at_ms: None,
            body: Body::Tombstone,
        };
        trio.node(number).io.store().merge(&[newer]).unwrap();
    }
    trio.store_intent(1, trio.version_ago(1, 1_000), Epoch(2));
    trio.enter(3);
    for _ in 0..30 {
        trio.store_intent(1, trio.version_ago(1, 0), Epoch(3));
        trio.pass_ms(100);
    }
    let reader = trio.node(2).io.store().reader();
    let partition = reader.partition_of(KEYS[0].as_bytes());
    assert_eq!(reader.ledger().partition(partition).settled, Epoch(1));
}

#[test]
fn planted_bugs_of_the_refill_are_noticed() {
    use mds_mutations::{Mutation, assert_noticed};
    assert_noticed(Mutation::RefillCountsEarly, late_writes_missed);
    assert_noticed(
        Mutation::RefillFromOneSource,
        writes_of_an_absent_replica_missed,
    );
    assert_noticed(Mutation::CopyIgnoresPending, pending_batches_missed);
}

#[test]
fn the_fence_covers_a_write_from_a_coordinator_in_a_later_epoch() {
    let mut trio = started();
    let mut view = (*trio.node(1).core.view).clone();
    view.epoch = Epoch(2);
    trio.node(1).core.on_view(Arc::new(view));
    trio.put(1, "k", "v").unwrap();
    trio.wipe(2);
    trio.pass_ms(200);
    let report = trio.node(2).core.take_ring_report().unwrap();
    assert_eq!(report.wanted_epoch, Epoch(2 + CLOSED_BEHIND));
}

/// The third replica has missed batches and does not know it. With a replica that has forgotten
/// them, it would be a majority.
#[test]
fn a_replica_that_has_lost_its_wal_counts_only_with_the_last_batch() {
    let mut trio = started();
    let [first, second, third] = trio.replicas_of_counter();
    assert_eq!(trio.increment(first), Some(1));
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.kill(third);
    assert_eq!([(); 2].map(|()| trio.increment(first)), [Some(2), Some(3)]);
    trio.pass_ms(100);
    trio.lose_hints();
    trio.lose_wal(second);
    trio.kill(third);
    trio.revive(third);
    trio.kill(first);
    trio.pass_ms(1_000);
    assert_eq!(trio.increment(third), None);

    trio.revive(first);
    trio.enter(5);
    trio.pass_ms(3_000);
    assert!(trio.is_whole(second));
    trio.kill(first);
    assert_eq!(trio.increment(third), Some(4));
}

#[test]
fn a_distant_replica_recovers_its_acceptor_while_clients_write() {
    let increment = |_, _| {
        let op = super::sequencer::command("INCR k");
        (op, RequestOptions::default())
    };
    let round_trips_ms = [[0, 20, 20], [20, 0, 400], [20, 400, 0]];
    let mut world = super::sites::Sites::three(round_trips_ms);
    world.load(&[1], 1_000, increment);
    world.trio.lose_wal(3);
    // Just after a start, its timestamps lead the wall clock.
    world.trio.frozen.insert(id(3));
    world.pass_ms(3_000);
    world.trio.frozen.clear();
    world.load(&[1; 4], 10_000, increment);
    let acceptor = world.trio.node(3).io.store().acceptor(slot_of_database(0));
    assert!(!acceptor.is_forgotten());
}

#[test]
fn an_idle_database_is_consistent_again_after_a_refill() {
    let mut trio = started();
    let [first, second, _] = trio.replicas_of_counter();
    assert_eq!(trio.increment(first), Some(1));
    trio.pass_ms(1_000);
    trio.wipe(second);
    trio.pass_ms(100);
    for epoch in [3, 5, 7, 9] {
        trio.enter(epoch);
        trio.pass_ms(3_000);
    }
    let databases = trio
        .node(second)
        .io
        .store()
        .reader()
        .databases(DatabaseCount::BASE);
    assert!(databases[0].is_consistent, "{databases:?}");
}
