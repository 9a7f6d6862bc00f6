//! Quorums by region, checked for every set of replicas.

use mds_mutations::{Mutation, assert_noticed};
use mds_protocol::quorum::Needs;
use mds_types::Quorum::{Count, Each, Local};
use mds_types::quorums::majority;
use mds_types::{Quorum, Quorums, Topology, TopologyMember};

use super::*;

/// A coordinator that is on no ring, so that its setting says where it is.
const OFF_RING: NodeId = NodeId(100);

/// Three nodes in each of us, eu and asia, as a coordinator in `home` sees them.
fn seen_from(home: &str, n: &str, w: Quorum) -> (RingMap, Replicas) {
    let member = |node: u64| TopologyMember {
        node: NodeId(node),
        region: ["us", "eu", "asia"][node as usize % 3].to_owned(),
        zone: String::new(),
        weight: 100,
        placed_as: None,
    };
    let current = Ring {
        topology: Arc::new(Topology {
            version: TopologyVersion(1),
            members: (1..=9).map(member).collect(),
        }),
        config: ClusterConfig::default().with_quorums(Quorums::new(
            n.parse().unwrap(),
            None,
            Some(w),
        )),
    };
    let rings = Rings {
        current,
        ..Rings::default()
    };
    let map = RingMap::new(Arc::new(rings), OFF_RING, home);
    let replicas = map.write_replicas(PartitionId(1));
    (map, replicas)
}

/// All sets of replicas that meet these needs.
fn quorums_of(replicas: &Replicas, needs: Needs) -> Vec<ReplicaSet> {
    let sets = (0..1 << replicas.len).map(ReplicaSet::from_bits);
    sets.filter(|set| needs.are_met_by(*set)).collect()
}

fn quorums(home: &str, n: &str, quorum: Quorum) -> Vec<ReplicaSet> {
    let (map, replicas) = seen_from(home, n, quorum);
    quorums_of(&replicas, map.write_needs(&replicas, None))
}

fn always_meet(some: &[ReplicaSet], others: &[ReplicaSet]) -> bool {
    let meets_all = |one: &ReplicaSet| others.iter().all(|it| !it.intersection(*one).is_empty());
    !some.is_empty() && !others.is_empty() && some.iter().all(meets_all)
}

const LAYOUTS: [&str; 4] = [
    "us=3,eu=3",
    "us=3,eu=2",
    "us=1,eu=1,asia=1",
    "us=3,eu=3,asia=3",
];

#[test]
fn local_quorums_meet_within_a_region_and_each_meets_all() {
    for n in LAYOUTS {
        let [us, eu] = ["us", "eu"].map(|home| quorums(home, n, Local));
        let each = quorums("us", n, Each);
        let total = n.parse::<mds_types::Replication>().unwrap().total();
        let majorities = quorums("us", n, Count(majority(total)));
        assert!(always_meet(&us, &us) && always_meet(&eu, &eu), "{n}");
        assert!(!always_meet(&us, &eu), "{n}: local has left its region");
        for others in [&us, &eu, &each, &majorities] {
            assert!(always_meet(&each, others), "{n}");
        }
    }
}

#[test]
fn local_is_a_majority_of_all_in_a_region_without_replicas() {
    let n = "us=3,eu=2";
    assert_eq!(quorums("asia", n, Local), quorums("asia", n, Count(3)));
}

#[test]
fn the_count_for_a_paxos_round_is_the_least_that_implies_the_quorum() {
    for (n, w) in LAYOUTS.into_iter().flat_map(|n| [(n, Local), (n, Each)]) {
        let (map, replicas) = seen_from("eu", n, w);
        let (wanted, count) = (map.write_needs(&replicas, None), map.count_for(w));
        let implies = |count| {
            let sets = quorums_of(&replicas, Needs::single(count, replicas.len));
            sets.into_iter().all(|set| wanted.are_met_by(set))
        };
        assert!(implies(count) && !implies(count - 1), "{n}, {w}: {count}");
    }
}

#[test]
fn a_snapshot_meets_the_local_writes_of_every_region() {
    for n in LAYOUTS {
        let (map, replicas) = seen_from("us", n, Local);
        let snapshots = quorums_of(&replicas, map.snapshot_needs(&replicas, RingUse::CURRENT));
        assert!(always_meet(&snapshots, &quorums("eu", n, Local)), "{n}");
    }
}

#[test]
fn a_local_read_with_a_version_token_stays_in_its_region() {
    let (map, replicas) = seen_from("eu", "us=3,eu=3", Count(4));
    let reading = ReadDemand {
        r: Some(Local),
        w: Some(Local),
        is_internal: false,
        has_token: true,
    };
    let read = map.read_quorum(&replicas, reading, None);
    for asked in [read.readable(), read.repairable(0)] {
        let nodes = asked.iter().map(|index| replicas.nodes()[index].0 % 3);
        assert_eq!(nodes.collect::<Vec<_>>(), [1, 1, 1]);
    }
}

/// As [`seen_from`] us, while a ring change has excluded the nodes of eu.
fn without_eu(n: &str) -> (RingMap, Replicas) {
    let (map, replicas) = seen_from("us", n, Local);
    let rings = Rings {
        excluded: [1, 4, 7].map(NodeId).into(),
        ..Rings::clone(map.rings())
    };
    (RingMap::new(Arc::new(rings), OFF_RING, "us"), replicas)
}

#[test]
fn a_recovery_does_without_an_excluded_region_and_meets_every_majority() {
    let (map, replicas) = without_eu("us=3,eu=3");
    let is_left = |index: &usize| replicas.nodes()[*index].0 % 3 == 0;
    let left: ReplicaSet = (0..replicas.nodes().len()).filter(is_left).collect();
    let majorities = quorums_of(&replicas, map.round_needs(&replicas));
    assert!(!majorities.contains(&left), "clients keep their quorum");
    for needs in [map.recovery_needs(&replicas), map.sequence_needs(&replicas)] {
        let recoveries = quorums_of(&replicas, needs);
        assert!(recoveries.contains(&left));
        assert!(always_meet(&recoveries, &majorities));
        assert!(always_meet(&recoveries, &recoveries));
        let one = ReplicaSet::from_iter(left.iter().take(1));
        assert!(needs.is_any_met_by(one), "its record may have been chosen");
    }
}

#[test]
fn a_recovery_needs_a_majority_while_one_is_left() {
    let (map, replicas) = without_eu("us=3,eu=2");
    assert_eq!(map.recovery_needs(&replicas), map.round_needs(&replicas));
}

#[test]
fn a_forced_new_cluster_reads_a_database_from_the_remaining_region() {
    let (map, replicas) = seen_from("us", "us=3,eu=3", Local);
    let rings = Rings {
        lost: Some([1, 4, 7].map(NodeId).into()),
        ..Rings::clone(map.rings())
    };
    let map = RingMap::new(Arc::new(rings), OFF_RING, "us");
    let reading = ReadDemand {
        is_internal: true,
        ..ReadDemand::default()
    };
    let read = map.read_quorum(&replicas, reading, None);
    for asked in [read.readable(), read.repairable(0)] {
        let nodes = asked.iter().map(|index| replicas.nodes()[index].0 % 3);
        assert_eq!(nodes.collect::<Vec<_>>(), [0, 0, 0]);
    }
}

/// A sequencer in us commits with the three replicas there and one in eu.
#[test]
fn a_read_of_a_database_meets_every_majority_although_the_default_is_local() {
    assert_noticed(Mutation::DatabaseReadsLocal, || {
        let (map, replicas) = seen_from("eu", "us=3,eu=3", Local);
        let mut rings = Rings::clone(map.rings());
        let quorums = Quorums::new("us=3,eu=3".parse().unwrap(), Some(Local), Some(Local));
        rings.current.config = ClusterConfig::default().with_quorums(quorums);
        let map = RingMap::new(Arc::new(rings), OFF_RING, "eu");
        let reading = ReadDemand {
            is_internal: true,
            ..ReadDemand::default()
        };
        let answers = map.read_quorum(&replicas, reading, None).needed();
        usize::from(answers + majority(replicas.len) <= replicas.len)
    });
}

#[test]
fn a_round_meets_the_local_writes_that_an_excluded_replica_has_acknowledged() {
    let (map, replicas) = seen_from("eu", "us=3,eu=3", Local);
    let rings = Rings {
        excluded: [NodeId(1)].into(),
        ..Rings::clone(map.rings())
    };
    let map = RingMap::new(Arc::new(rings), OFF_RING, "eu");
    let heard = quorums_of(&replicas, map.local_read_needs(&replicas, OFF_RING, "eu"));
    assert!(always_meet(&heard, &quorums("eu", "us=3,eu=3", Local)));
}

#[test]
fn a_member_counts_local_in_its_region_of_each_ring_whatever_its_setting_says() {
    let in_us = NodeId(3);
    let (expected, replicas) = seen_from("us", "us=3,eu=3", Local);
    let local_writes = |map: &RingMap| {
        let replicas = map.write_replicas(PartitionId(1));
        quorums_of(&replicas, map.write_needs(&replicas, None))
    };
    for setting in ["eu", ""] {
        let mut map = RingMap::new(Arc::default(), in_us, setting);
        map.adopt(expected.rings.clone());
        assert_eq!(local_writes(&map), local_writes(&expected));
        assert_eq!(
            map.local_read_needs(&replicas, in_us, setting),
            map.local_read_needs(&replicas, OFF_RING, "us")
        );
    }

    let mut renamed = seen_from("us", "west=3,eu=3", Local)
        .0
        .rings
        .current
        .clone();
    let members = Arc::make_mut(&mut renamed.topology).members.iter_mut();
    for member in members.filter(|member| member.region == "us") {
        member.region = "west".to_owned();
    }
    let rings = Rings {
        stage: RingStage::Stream,
        next: Some(renamed),
        ..Rings::clone(&expected.rings)
    };
    let map = RingMap::new(Arc::new(rings), in_us, "west");
    assert_eq!(local_writes(&map), local_writes(&expected));
}
