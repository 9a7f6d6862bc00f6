//! Plans of ring changes.

use mds_cluster::state::{PlannedChange, RingChange};
use mds_types::random::SplitMix64;

use super::zones::zoned;
use super::*;
use crate::plan::{Plan, RefusalKind, Usage, plan};

const MIB: u64 = 1 << 20;

/// One node for each letter, which is its zone. The nodes of `waiting` are not on the ring.
fn scene(on_ring: &str, waiting: &str) -> Scene {
    let mut scene = zoned(on_ring, on_ring);
    for (number, zone) in (on_ring.len() as u64 + 1..).zip(waiting.chars()) {
        let info = MemberInfo {
            zone: zone.to_string(),
            weight: 100,
            ..info(number)
        };
        scene.add(number, info, MemberStage::Waiting);
    }
    scene
}

/// Each partition has one MiB, and each disk a reserve of 64.
fn usage(scene: &Scene, free_mib: impl Fn(u64) -> u64) -> Usage {
    let disk = |node: &NodeId| Disk {
        free_bytes: free_mib(node.0) * MIB,
        total_bytes: 1 << 40,
        reserve_bytes: 64 * MIB,
    };
    Usage {
        partition_bytes: (0..256).map(|partition| (partition, MIB)).collect(),
        disk_ratio: 1.0,
        disks: scene
            .view
            .members
            .keys()
            .map(|node| (*node, disk(node)))
            .collect(),
        copy_bytes_per_s: MIB,
    }
}

fn change(join: &[u64], leave: &[u64]) -> PlannedChange {
    PlannedChange::from(RingChange {
        join: join.iter().copied().map(NodeId).collect(),
        leave: leave.iter().copied().map(NodeId).collect(),
        ..RingChange::default()
    })
}

fn roomy_plan(scene: &Scene, planned: &PlannedChange) -> Plan {
    plan(&scene.view, planned, &usage(scene, |_| 1 << 20)).unwrap()
}

#[test]
fn the_shares_add_up_and_a_replacement_copies_only_what_it_replaces() {
    for seed in 0..40 {
        let mut random = SplitMix64::new(seed);
        let count = 3 + random.draw() % 12;
        let zone_count = 1 + random.draw() % 4;
        let mut zone = |_| char::from(b'a' + (random.draw() % zone_count) as u8);
        let on_ring = String::from_iter((0..count).map(&mut zone));
        let scene = scene(&on_ring, &format!("{}{}", &on_ring[..2], zone(0)));
        let mut usage = usage(&scene, |_| 1 << 20);
        usage.partition_bytes.insert(7, 1_000 * MIB);
        let replacement = change(&[count + 1, count + 2], &[1, 2]);
        let mut combined = change(&[count + 1, count + 3], &[3]);
        combined.change.reweigh.insert(NodeId(1), 250);
        for planned in [&combined, &replacement] {
            let plan = plan(&scene.view, planned, &usage).unwrap();
            let nodes = plan.nodes.iter().map(|node| [node.before, node.after]);
            let zones = plan.zones.iter().map(|zone| [zone.before, zone.after]);
            for shares in [Vec::from_iter(nodes), Vec::from_iter(zones)] {
                for side in 0..2 {
                    let bytes: u64 = shares.iter().map(|both| both[side].bytes).sum();
                    assert_eq!(bytes, 3 * 1_255 * MIB, "seed {seed}");
                }
            }
            if planned == &replacement {
                let gone = plan.nodes.iter().filter(|node| node.weight.is_none());
                let held: u32 = gone.map(|node| node.before.partitions).sum();
                assert_eq!(plan.copied.partitions, held, "seed {seed}");
            }
        }
    }
}

#[test]
fn a_plan_says_how_long_it_takes_and_what_its_result_survives() {
    let grown = roomy_plan(&scene("aab", "c"), &change(&[4], &[]));
    assert_eq!(
        grown.command,
        format!(
            "mydatastore plan --join node-4 --apply 1.{} --wait",
            grown.digest
        )
    );
    assert_eq!((grown.copied.partitions, grown.copy_seconds), (256, 256));
    assert!(grown.survives_any_node && grown.refusals.is_empty());
    assert!(grown.zones.iter().all(|zone| !zone.is_needed_by_requests));
    let mut all_write = change(&[4], &[]);
    all_write.change.quorums = Some(mds_types::Quorums::of(3, 1, 3));
    let strict = roomy_plan(&scene("aab", "c"), &all_write);
    assert!(strict.command.contains("--join node-4 --n 3 --r 1 --w 3"));
    assert!(!strict.survives_any_node && strict.zones[2].is_needed_by_requests);
}

#[test]
fn a_node_that_stays_full_counts_for_no_write() {
    let scene = scene("aaaa", "a");
    let mut usage = usage(&scene, |node| if node == 2 { 10 } else { 1_000 });
    let join = change(&[5], &[]);
    assert!(!plan(&scene.view, &join, &usage).unwrap().survives_any_node);
    usage.disks.get_mut(&NodeId(2)).unwrap().free_bytes = 60 * MIB;
    assert!(plan(&scene.view, &join, &usage).unwrap().survives_any_node);
}

#[test]
fn data_that_does_not_fit_is_refused_with_a_change_that_would() {
    let scene = scene("aaaaaa", "");
    let mut leave = change(&[], &[6]);
    let one_small = usage(&scene, |node| if node == 2 { 85 } else { 1_000 });
    let refused = plan(&scene.view, &leave, &one_small).unwrap();
    let text = &refused.refusals[0].text;
    assert!(
        text.starts_with("The data does not fit: node-2 lacks"),
        "{text}"
    );
    assert!(
        text.contains("`mydatastore plan --leave node-6 --weight node-2=50`"),
        "{text}"
    );
    leave.change.reweigh.insert(NodeId(2), 50);
    assert_eq!(plan(&scene.view, &leave, &one_small).unwrap().refusals, []);

    let all_small = usage(&scene, |_| 85);
    let refused = plan(&scene.view, &change(&[], &[5, 6]), &all_small).unwrap();
    assert!(refused.refusals[0].text.contains("Enlarge the disks"));
    let one_full = usage(&scene, |node| if node == 6 { 0 } else { 1_000 });
    assert_eq!(
        plan(&scene.view, &change(&[], &[6]), &one_full)
            .unwrap()
            .refusals,
        []
    );
}

#[test]
fn a_zone_that_would_put_everything_on_one_node_is_refused() {
    let two_zones = scene("aaabbb", "cc");
    let lone = roomy_plan(&two_zones, &change(&[7], &[]));
    assert_eq!(lone.refusals[0].kind, RefusalKind::Uneven);
    assert!(
        lone.refusals[0]
            .text
            .contains("only node-7. Give it at least 1 more node ")
    );
    assert_eq!(roomy_plan(&two_zones, &change(&[7, 8], &[])).refusals, []);
    let uneven = scene("aaabbbc", "ac");
    for planned in [change(&[8], &[]), change(&[9], &[7])] {
        assert_eq!(roomy_plan(&uneven, &planned).refusals, [], "it is no worse");
    }
}

#[test]
fn a_copy_that_has_paused_for_lack_of_space_is_reported() {
    let mut scene = Scene::new(4, (3, 2, 2));
    let rings = Arc::make_mut(&mut scene.view.rings);
    rings.stage = RingStage::Stream;
    rings.next = Some(ring(3, (3, 2, 2)));
    let disks = usage(&scene, |_| 70).disks;
    let scene = scene.says(2, |report| {
        report.partitions_to_copy = 5;
        report.disk = Some(disks[&NodeId(2)]);
    });
    assert_eq!(
        scene.health().summary,
        "the ring change does not fit on node-2; run `mydatastore transition abort`"
    );
}

#[test]
fn a_member_outside_the_ring_is_lost_only_with_its_whole_zone() {
    let mut scene = super::zones::zoned("aabbcc", "aabbcc");
    for (number, zone) in [(7, "c"), (8, "c"), (9, "b")] {
        let info = MemberInfo {
            zone: zone.to_owned(),
            ..info(number)
        };
        scene.add(number, info, MemberStage::Waiting);
    }
    for number in [5, 6, 7, 9] {
        scene.view.peers.get_mut(&NodeId(number)).unwrap().alive = false;
    }
    let lost_with = |removed: &[u64]| {
        let change = mds_cluster::state::RingChange {
            remove_dead: removed.iter().copied().map(NodeId).collect(),
            ..Default::default()
        };
        Vec::from_iter(crate::plan::lost_with_their_zone(&scene.view, &change))
    };
    assert_eq!(lost_with(&[5, 6]), [NodeId(7)]);
    assert_eq!(lost_with(&[5]), []);
}
