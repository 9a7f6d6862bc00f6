//! Three cores whose engines forget things, or remember what is over.

use bytes::Bytes;
use mds_dynamo::anti_entropy::STEP_LOOKS_MIN;
use mds_mutations::{Mutation, assert_noticed};
use mds_storage::engine::Engine as _;
use mds_storage::keys::{Keyspace, engine_key};
use mds_storage::store::Purpose;
use mds_testkit::costs::{Growth, assert_growth};
use mds_types::slot::partition_of;
use mds_types::{Body, Record};

use super::trio::{Trio, put};
use super::*;
use crate::api::{Op, RequestOptions};

impl Trio {
    /// Leaves expired keys to the scrub. Otherwise garbage collection comes first.
    fn suspend_gc(&mut self) {
        for node in self.nodes.values_mut() {
            node.core.layers.config.gc.delay_ms = 1_000_000_000;
        }
    }

    fn scrub_every_ms(&mut self, ms: u64) {
        for node in self.nodes.values_mut() {
            node.core.config.scrub_interval_ms = ms;
            node.core.sync.reschedule_scrub();
        }
    }

    fn scrubbed(&mut self, number: u64) -> ScrubStats {
        self.node(number).core.stats().scrub
    }

    fn flush(&mut self, number: u64) {
        let store = self.node(number).io.store();
        store.freeze().unwrap();
        while store.flusher().work().unwrap() {}
    }

    /// Everything is in the engines, and nothing in tables above them.
    fn uncover(&mut self) {
        for number in 1..=3 {
            self.flush(number);
        }
    }

    /// A node's engine shows something else of a key, without a trace.
    fn tamper(&mut self, number: u64, key: &str, value: Option<&Record>) {
        let place = partition_of(key.as_bytes(), 8);
        let key = engine_key(place, Keyspace::Eventual, key.as_bytes());
        let value = value.map(|record| {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            Bytes::from(bytes)
        });
        let engine = &self.node(number).engine;
        engine.ingest(&mut [(key, value)].into_iter()).unwrap();
    }

    fn record(&mut self, number: u64, key: &str) -> Option<Record> {
        let reader = self.node(number).io.store().reader();
        reader.get(key.as_bytes()).unwrap()
    }
}

fn filled(keys: usize) -> Trio {
    let mut trio = Trio::new();
    for number in 0..keys {
        trio.put(1, &format!("key-{number}"), "v").unwrap();
    }
    trio
}

#[test]
fn a_settled_record_that_one_replica_lost_is_found_and_brought_back() {
    let mut trio = filled(1_000);
    trio.enter(3);
    trio.pass_ms(1_000);
    assert_eq!(trio.settled(), [Epoch(1); 3]);
    trio.uncover();
    trio.tamper(3, "key-7", None);
    assert_eq!(trio.record(3, "key-7"), None);
    trio.scrub_every_ms(1_000);
    trio.pass_ms(1_900);
    let lost = trio.scrubbed(3);
    assert_eq!((lost.passes, lost.rebuilt), (1, 1), "{lost:?}");
    assert!(lost.looked_at >= 999);
    assert!(lost.bytes < 20_000, "{lost:?}");
    assert_eq!(trio.stored("key-7"), vec![Some("v".to_owned()); 3]);
    for number in [1, 2] {
        let stats = trio.scrubbed(number);
        assert_eq!((stats.rebuilt, stats.unmatched), (0, 0), "{stats:?}");
    }
    trio.pass_ms(3_000);
    let again = trio.scrubbed(3);
    assert!(again.passes >= 3 && again.rebuilt == 1, "{again:?}");
    // What was brought back is in nobody's way.
    trio.enter(5);
    trio.pass_ms(2_000);
    assert_eq!(trio.settled(), [Epoch(3); 3]);
}

const SHARED_INTERVAL_MS: u64 = 32_000;

/// Settled keys in one partition, after the first pass of all nodes.
fn scrubbed_once(keys: u64) -> Trio {
    let mut trio = Trio::with_small_files();
    let version = Version {
        hlc: Hlc::from_physical_us(trio.now.wall_us),
        node: id(1),
    };
    let record = |number| Record {
        key: format!("{{a}}{number:04}").into(),
        version,
        epoch: Epoch(1),
        expires_at_ms: None,
        body: Body::Value("v".into()),
    };
    (1..=3).for_each(|node| trio.load(node, (0..keys).map(record)));
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.uncover();
    trio.scrub_every_ms(SHARED_INTERVAL_MS);
    trio.pass_ms(SHARED_INTERVAL_MS * 7 / 4);
    trio
}

#[test]
fn three_replicas_read_their_records_once_in_an_interval() {
    const INTERVALS: u64 = 3;
    assert_growth(Growth::Linear, 2_500, |keys| {
        let mut trio = scrubbed_once(keys);
        let stored_bytes = trio.node(1).engine.disk_bytes();
        let bytes_read =
            |trio: &mut Trio| [1, 2, 3].map(|node| trio.node(node).engine.bytes_read());
        trio.costs_of(|trio| {
            for passes in 2..2 + INTERVALS {
                let before = bytes_read(trio);
                trio.pass_ms(SHARED_INTERVAL_MS);
                let after = bytes_read(trio);
                let percent = [0, 1, 2].map(|at| (after[at] - before[at]) * 100 / stored_bytes);
                assert_eq!(percent, [100; 3]);
                let stats = trio.scrubbed(3);
                assert_eq!((stats.passes, stats.incomplete_passes), (passes, 0));
            }
        })
    });
}

#[test]
fn a_page_that_differs_from_the_first_replica_is_repaired_in_the_same_interval() {
    let mut trio = scrubbed_once(7_000);
    trio.pass_ms(SHARED_INTERVAL_MS);
    let before = trio.scrubbed(3);
    trio.tamper(3, "{a}3000", None);
    trio.pass_ms(SHARED_INTERVAL_MS);
    let after = trio.scrubbed(3);
    assert_eq!((after.rebuilt, after.pages - before.pages), (1, 1));
}

#[test]
fn the_other_replicas_compare_in_the_same_interval_if_the_first_does_not() {
    let mut trio = scrubbed_once(50);
    trio.pass_ms(SHARED_INTERVAL_MS);
    trio.node(1).core.config.scrub_interval_ms = 0;
    for rebuilt in 1..4 {
        trio.uncover();
        trio.tamper(3, "{a}0007", None);
        trio.pass_ms(SHARED_INTERVAL_MS);
        assert_eq!(trio.scrubbed(3).rebuilt, rebuilt);
    }
}

#[test]
fn a_replica_that_only_answers_collects_its_expired_values() {
    let mut trio = scrubbed_once(50);
    trio.pass_ms(SHARED_INTERVAL_MS);
    let expired = Record {
        key: "{a}expired".into(),
        expires_at_ms: Some(1),
        ..trio.record(3, "{a}0007").unwrap()
    };
    trio.tamper(3, "{a}expired", Some(&expired));
    trio.enter(4);
    let pages = trio.scrubbed(3).pages;
    trio.pass_ms(SHARED_INTERVAL_MS);
    assert_eq!(trio.record(3, "{a}expired"), None);
    assert_eq!(trio.scrubbed(3).pages, pages);
}

#[test]
fn many_lost_records_come_back_page_by_page() {
    let mut trio = filled(3_000);
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.uncover();
    for number in 0..2_500 {
        trio.tamper(2, &format!("key-{number}"), None);
    }
    trio.scrub_every_ms(1_000);
    trio.pass_ms(5_000);
    let stats = trio.scrubbed(2);
    assert_eq!((stats.rebuilt, stats.unmatched), (2_500, 0), "{stats:?}");
    for number in 0..3_000 {
        let key = format!("key-{number}");
        assert_eq!(trio.stored(&key), vec![Some("v".to_owned()); 3], "{key}");
    }
}

#[test]
fn a_record_that_was_lost_above_the_watermark_is_missed_by_its_row() {
    let mut trio = filled(50);
    trio.uncover();
    trio.tamper(1, "key-7", None);
    assert_eq!(trio.record(1, "key-7"), None);
    trio.scrub_every_ms(1_000);
    trio.pass_ms(1_900);
    let stats = trio.scrubbed(1);
    assert_eq!((stats.restored, stats.rebuilt), (1, 0), "{stats:?}");
    assert_eq!(trio.stored("key-7"), vec![Some("v".to_owned()); 3]);
    // Its row counts once.
    trio.pass_ms(2_000);
    assert_eq!(trio.scrubbed(1).hashes_rebuilt, 0);
    trio.enter(3);
    trio.pass_ms(2_000);
    assert_eq!(trio.settled(), [Epoch(1); 3]);
}

#[test]
fn hashes_that_have_gone_wrong_are_rebuilt_and_hold_nothing_up() {
    let mut trio = filled(50);
    let lost = trio.record(1, "key-7").unwrap();
    trio.uncover();
    trio.tamper(1, "key-7", None);
    // A reader repairs it before the scrub comes by: its row is counted twice.
    let store = trio.node(1).io.store();
    store.merge_for(&[(Purpose::Repair, lost)]).unwrap();
    trio.scrub_every_ms(1_000);
    trio.pass_ms(1_900);
    assert_eq!(trio.scrubbed(1).hashes_rebuilt, 1);
    trio.enter(3);
    trio.pass_ms(2_000);
    assert_eq!(trio.settled(), [Epoch(1); 3]);
}

/// An engine that loses its newest file shows what was overwritten: the others must not take it for
/// theirs.
#[test]
fn one_replica_that_shows_what_was_deleted_resurrects_nothing_and_is_reported() {
    let mut trio = filled(20);
    let old = trio.record(1, "key-7").unwrap();
    let delete = Op::Delete {
        key: "key-7".into(),
    };
    let tag = trio.submit(2, delete, RequestOptions::default());
    assert!(trio.answer(tag).unwrap().is_ok());
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.now.wall_us += 1_000_000;
    trio.enter(4);
    trio.pass_ms(2_000);
    assert_eq!(trio.stored("key-7"), [None, None, None], "collected");
    trio.uncover();
    trio.tamper(3, "key-7", Some(&old));
    assert!(trio.record(3, "key-7").is_some());
    trio.scrub_every_ms(1_000);
    trio.pass_ms(1_900);
    assert_eq!(trio.record(1, "key-7"), None);
    assert_eq!(trio.record(2, "key-7"), None);
    assert!(trio.record(3, "key-7").is_some(), "it may be the only copy");
    for (number, unmatched) in [(1, 0), (2, 0), (3, 1)] {
        let stats = trio.scrubbed(number);
        assert_eq!(
            (stats.unmatched, stats.rebuilt),
            (unmatched, 0),
            "{stats:?}"
        );
    }
    assert_eq!(trio.get(1, "key-7").unwrap(), None);
}

#[test]
fn an_old_version_in_the_place_of_a_newer_one_is_replaced() {
    let mut trio = filled(20);
    let old = trio.record(1, "key-7").unwrap();
    trio.put(2, "key-7", "new").unwrap();
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.uncover();
    trio.tamper(3, "key-7", Some(&old));
    trio.scrub_every_ms(1_000);
    trio.pass_ms(1_900);
    assert_eq!(trio.stored("key-7"), vec![Some("new".to_owned()); 3]);
    assert_eq!(trio.scrubbed(3).rebuilt, 1);
}

#[test]
fn a_pass_that_could_not_ask_all_replicas_counts_as_incomplete() {
    let mut trio = filled(50);
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.scrub_every_ms(1_000);
    trio.pass_ms(1_900);
    let whole = trio.scrubbed(1);
    assert_eq!((whole.passes, whole.incomplete_passes), (1, 0));
    trio.kill(2);
    trio.pass_ms(2_000);
    let later = trio.scrubbed(1);
    assert!(later.passes > 1, "{later:?}");
    assert_eq!(later.incomplete_passes, later.passes - 1);
}

#[test]
fn without_a_majority_nothing_is_decided() {
    let mut trio = filled(20);
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.uncover();
    trio.tamper(3, "key-7", None);
    trio.kill(2);
    trio.scrub_every_ms(1_000);
    trio.pass_ms(1_900);
    assert_eq!(trio.scrubbed(1).undecided, 1, "the holder reports it");
    assert_eq!(trio.scrubbed(3).rebuilt, 0);
    assert_eq!(trio.record(3, "key-7"), None);
    trio.revive(2);
    trio.pass_ms(3_000);
    assert_eq!(trio.scrubbed(3).rebuilt, 1);
    assert_eq!(trio.stored("key-7"), vec![Some("v".to_owned()); 3]);
}

#[test]
fn expired_values_are_collected_when_they_have_expired_on_all_clocks() {
    let mut trio = filled(20);
    trio.suspend_gc();
    let expires_at_ms = trio.time().wall_ms() + 1_000;
    let mut op = put("brief", "v");
    if let Op::Put {
        expires_at_ms: at, ..
    } = &mut op
    {
        *at = Some(expires_at_ms);
    }
    let tag = trio.submit(1, op, RequestOptions::default());
    assert!(trio.answer(tag).unwrap().is_ok());
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.scrub_every_ms(1_000);
    trio.pass_ms(2_000);
    assert!(
        trio.record(1, "brief").is_some(),
        "the floor is too low yet"
    );
    trio.now.wall_us += 20_000_000;
    trio.enter(4);
    trio.pass_ms(3_000);
    assert_eq!(trio.stored("brief"), [None, None, None]);
    for number in 1..=3 {
        let stats = trio.scrubbed(number);
        assert_eq!((stats.unmatched, stats.rebuilt), (0, 0), "{stats:?}");
    }
}

#[test]
fn a_pass_that_began_while_all_clocks_were_ahead_takes_nothing_that_is_alive_again() {
    let mut trio = filled(20);
    trio.suspend_gc();
    let expires_at_ms = Some(trio.time().wall_ms() + 60_000);
    let names: Vec<String> = (0..40).map(|number| format!("brief-{number}")).collect();
    for name in &names {
        let op = Op::Put {
            key: Bytes::from(name.clone()),
            value: Bytes::from_static(b"v"),
            expires_at_ms,
        };
        let tag = trio.submit(1, op, RequestOptions::default());
        assert!(trio.answer(tag).unwrap().is_ok());
    }
    trio.enter(3);
    trio.pass_ms(1_000);
    const AHEAD_US: u64 = 100_000_000;
    trio.now.wall_us += AHEAD_US;
    trio.enter(4);
    // A partition a second.
    for node in trio.nodes.values_mut() {
        node.core.config.scrub_rows_per_s = STEP_LOOKS_MIN as u32;
    }
    trio.scrub_every_ms(1_000);
    trio.pass_ms(2_500);
    let left = |trio: &mut Trio| {
        let is_there = |name: &&String| trio.record(1, name).is_some();
        names.iter().filter(is_there).count()
    };
    let alive = left(&mut trio);
    assert!(
        (1..40).contains(&alive),
        "{alive} when the clocks are right again"
    );
    trio.now.wall_us -= AHEAD_US;
    trio.pass_ms(12_000);
    assert!(trio.scrubbed(1).passes >= 1);
    assert_eq!(left(&mut trio), alive);
}

#[test]
fn a_lost_record_is_brought_back_although_epochs_are_as_short_as_round_trips() {
    assert_noticed(
        Mutation::ScrubChasesWatermarks,
        records_still_lost_at_a_distance,
    );
}

fn records_still_lost_at_a_distance() -> usize {
    let mut world = sites::Sites::three(sites::FARTHEST);
    let write = put("key", "v");
    world.trio.submit(1, write, RequestOptions::default());
    world.pass_ms(1_000);
    let mut epoch = 2;
    let mut pass_epochs = |world: &mut sites::Sites, count: u64| {
        for _ in 0..count {
            epoch += 1;
            world.trio.enter(epoch);
            world.pass_ms(500);
        }
    };
    pass_epochs(&mut world, 4);
    world.trio.uncover();
    world.trio.tamper(3, "key", None);
    assert_eq!(world.trio.record(3, "key"), None);
    world.trio.scrub_every_ms(1_000);
    pass_epochs(&mut world, 80);
    // The scrubs of all three nodes have delayed settling, and not stopped it.
    let settled = world.trio.settled();
    assert!(settled.iter().all(|epoch| epoch.0 > 60), "{settled:?}");
    usize::from(world.trio.record(3, "key").is_none())
}

/// An upgraded cluster with one live key, and an expired one that only the first replica has
/// dropped. That replica is the collector and the sequencer.
fn upgraded_with_uncollected(key: &Bytes) -> (Trio, [u64; 3]) {
    let name = std::str::from_utf8(key).unwrap();
    let mut trio = super::paxos::voting();
    trio.suspend_gc();
    for node in trio.nodes.values_mut() {
        node.core.layers.config.gc.index_bytes_max = 0;
    }
    let [collector, second, third] = super::paxos::replicas(&mut trio, name);
    let expires_at_ms = trio.time().wall_ms() + 100;
    trio.store_as_old_release(
        &[1, 2, 3],
        key.clone(),
        Body::Value("v".into()),
        Some(expires_at_ms),
    );
    trio.pass_ms(10_000);
    trio.enter(3);
    trio.pass_ms(1_000);
    let dead = mds_storage::store::Dead {
        key: key.clone(),
        version: trio.record(collector, name).unwrap().version,
        expired_at_ms: Some(expires_at_ms),
        bytes: 0,
    };
    let store = trio.node(collector).io.store();
    let collected = store.collect_dead(&[dead], mds_types::Hlc(u64::MAX), expires_at_ms);
    assert_eq!(collected.unwrap().removed, 1);
    trio.uncover();

    for node in 1..=3 {
        let core = &mut trio.node(node).core;
        core.layers.config.gc = crate::GcConfig {
            scan_interval_ms: 1_000,
            ..Default::default()
        };
    }
    trio.pass_ms(1_000);
    let first_batch = put(&format!("{name}-other"), "v");
    let tag = trio.submit(collector, first_batch, RequestOptions::default());
    trio.wait_for(tag, "SET").unwrap();
    trio.enter(7);
    trio.pass_ms(3_000);
    (trio, [collector, second, third])
}

#[test]
fn a_key_that_had_expired_before_an_upgrade_is_counted_by_no_sequencer() {
    use super::sequencer::{ask, command, key};
    let (mut trio, [first, second, _]) = upgraded_with_uncollected(&key("lease"));
    // A small database would be counted for each request.
    let writes = (0..1_100).map(|number| command(&format!("SET k{number} v")));
    for write in writes {
        trio.submit(first, write, RequestOptions::default());
    }
    trio.pass_ms(1_000);
    assert_eq!(ask(&mut trio, first, Op::Size { database: 0 }), "1101");
    trio.pass_ms(1_000);
    trio.kill(first);
    assert_eq!(ask(&mut trio, second, command("SET lease new")), "Ok");
    assert_eq!(ask(&mut trio, second, Op::Size { database: 0 }), "1102");
}

#[test]
fn an_expired_key_that_only_the_collector_has_dropped_before_an_upgrade_leaves_the_others() {
    let key = super::sequencer::key("lease");
    let name = std::str::from_utf8(&key).unwrap();
    let (mut trio, [_, second, third]) = upgraded_with_uncollected(&key);
    let has_value = |trio: &mut Trio, node| {
        let record = trio.record(node, name);
        record.is_some_and(|record| record.value().is_some())
    };
    assert!(has_value(&mut trio, second));
    trio.scrub_every_ms(1_000);
    trio.pass_ms(5_000);
    assert!(!has_value(&mut trio, second) && !has_value(&mut trio, third));
}

#[test]
fn an_overwrite_that_only_one_of_two_replicas_has_yet_is_no_finding() {
    let mut trio = filled(20);
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.uncover();
    trio.kill(2);
    let settled = trio.record(1, "key-7").unwrap();
    let mut newer = settled.clone();
    newer.epoch = Epoch(3);
    newer.version.hlc.0 += 1 << 20;
    trio.tamper(3, "key-7", Some(&newer));
    trio.scrub_every_ms(1_000);
    trio.pass_ms(1_900);
    for number in [1, 3] {
        let stats = trio.scrubbed(number);
        assert_eq!((stats.passes, stats.undecided), (1, 0), "{stats:?}");
    }
}
