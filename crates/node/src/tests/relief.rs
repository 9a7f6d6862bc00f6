//! Ring changes beside a full disk.

use mds_dynamo::standalone::fixed_view_with;
use mds_storage::space::DiskLevel;
use mds_types::{ClusterConfig, Ring, RingStage, Rings, Topology};

use super::trio::{Trio, id};
use super::*;

/// Three replicas of everything, and node 4, which is not on the ring.
fn with_spare() -> Trio {
    Trio::of(4, |me| {
        let config = ClusterConfig {
            partition_count: 8,
            ..ClusterConfig::default()
        };
        let mut view = Arc::unwrap_or_clone(fixed_view_with(me, &[1, 2, 3, 4].map(id), config));
        Arc::make_mut(&mut view.topology).members.pop();
        Arc::make_mut(&mut view.rings).current.topology = view.topology.clone();
        Arc::new(view)
    })
}

impl Trio {
    /// Node 4 takes the place of this one, up to the stage `Stream`. The next ring has this R.
    fn begin_handover(&mut self, old: u64, read_quorum: u8) {
        for (version, stage) in [(2, RingStage::Prepare), (3, RingStage::Stream)] {
            for node in self.nodes.values_mut() {
                let mut view = (*node.core.view).clone();
                let mut next = Topology::clone(&view.topology);
                let mut new = next.members.remove(old as usize - 1);
                new.node = id(4);
                next.members.push(new);
                let config = ClusterConfig {
                    read_quorum,
                    ..view.config.clone().unwrap()
                };
                view.rings = Arc::new(Rings {
                    version: TopologyVersion(version),
                    stage,
                    next: Some(Ring {
                        topology: Arc::new(next),
                        config,
                    }),
                    first_epoch: (stage == RingStage::Stream).then_some(Epoch(2)),
                    ..(*view.rings).clone()
                });
                node.core.on_view(Arc::new(view));
            }
            self.pass_ms(1_000);
        }
        self.enter(3);
        self.pass_ms(15_000);
    }

    fn is_ready_for_change(&mut self, number: u64) -> bool {
        let core = &self.node(number).core;
        core.sync.is_ready(&core.rings, id(number))
    }
}

/// The disk of node 3 is full. It has missed the key `late`, and only it has the key `only`.
fn with_full_replica() -> Trio {
    let mut trio = with_spare();
    trio.pass_ms(1_000);
    let only = mds_types::Record {
        key: "only".into(),
        version: mds_types::Version {
            hlc: mds_types::Hlc::from_physical_us(trio.now.wall_us),
            node: id(3),
        },
        epoch: Epoch(1),
        expires_at_ms: None,
        body: mds_types::Body::Value("v".into()),
    };
    trio.load(3, vec![only]);
    trio.fill(&[3], DiskLevel::Scarce);
    trio.put(1, "late", "v").unwrap();
    trio
}

/// The next ring is ready, and only the full replica lacks a key.
#[track_caller]
fn assert_relieved(trio: &mut Trio, next_ring: [u64; 3]) {
    for number in next_ring {
        assert!(trio.is_ready_for_change(number), "node {number}");
    }
    let has = |values: Vec<Option<String>>| Vec::from_iter(values.iter().map(Option::is_some));
    assert_eq!(has(trio.stored("only")), [true; 4]);
    assert_eq!(has(trio.stored("late")), [true, true, false, true]);
}

#[test]
fn a_full_replica_gives_what_it_has_and_blocks_no_change() {
    for (old, next_ring) in [(3, [1, 2, 4]), (2, [1, 3, 4])] {
        let mut trio = with_full_replica();
        trio.begin_handover(old, 2);
        assert_relieved(&mut trio, next_ring);
    }
}

/// Endless comparisons left no room for those of a replica that had been full for many epochs.
#[test]
fn no_difference_with_a_full_replica_is_found_again_and_again_during_a_change() {
    let mut trio = with_full_replica();
    trio.begin_handover(2, 2);
    let differences = |trio: &mut Trio| [1, 2, 3, 4].map(|node| trio.sync_stats(node).differences);
    let before = differences(&mut trio);
    trio.pass_ms(15_000);
    assert_eq!(differences(&mut trio), before);
}

#[test]
fn a_full_replica_has_to_catch_up_if_the_quorums_change() {
    let mut trio = with_full_replica();
    trio.begin_handover(2, 1);
    assert!(!trio.is_ready_for_change(3));
}

#[test]
fn a_full_replica_can_leave_while_the_quorums_change() {
    let mut trio = with_full_replica();
    trio.begin_handover(3, 1);
    assert_relieved(&mut trio, [1, 2, 4]);
}

#[test]
fn a_full_repair_does_not_keep_a_full_replica_from_its_relief() {
    for (old, next_ring) in [(3, [1, 2, 4]), (2, [1, 3, 4])] {
        let mut trio = with_full_replica();
        trio.lose_index(1);
        trio.begin_handover(old, 2);
        assert_relieved(&mut trio, next_ring);
        let ledger = trio.node(1).io.ledger();
        let late = mds_types::slot::partition_of(b"late", 8);
        assert!(ledger.lacks_rows(late));
        assert_eq!(ledger.partition(late).settled, Epoch(0));
    }
}

#[test]
fn no_replica_is_ready_while_it_lacks_a_record_of_a_full_one() {
    let mut trio = with_full_replica();
    trio.damage(3, "only");
    trio.begin_handover(3, 2);
    assert!(!trio.is_ready_for_change(4));
}

#[test]
fn a_copy_pauses_near_the_reserve_and_resumes_with_room() {
    let mut trio = with_spare();
    trio.pass_ms(1_000);
    trio.put(1, "key", "v").unwrap();
    trio.fill(&[4], DiskLevel::Low);
    trio.begin_handover(3, 2);
    assert_eq!(trio.sync_stats(4).streamed, 0);
    assert!(!trio.is_ready_for_change(4));
    trio.fill(&[4], DiskLevel::Ample);
    trio.pass_ms(15_000);
    assert!(trio.is_ready_for_change(4));
}
