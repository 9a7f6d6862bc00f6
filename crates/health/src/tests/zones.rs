//! Zones of the ring, and those that the members are set to.

use super::*;

/// One node for each letter, which is its zone on the ring and in its setting.
pub(super) fn zoned(on_ring: &str, settings: &str) -> Scene {
    let mut scene = Scene::new(on_ring.len() as u64, (3, 2, 2));
    let current = &mut Arc::make_mut(&mut scene.view.rings).current;
    let members = &mut Arc::make_mut(&mut current.topology).members;
    for (member, zone) in members.iter_mut().zip(on_ring.chars()) {
        member.zone = zone.to_string();
    }
    scene.view.topology = current.topology.clone();
    for (number, zone) in (1..).zip(settings.chars()) {
        let info = MemberInfo {
            zone: zone.to_string(),
            weight: 100,
            ..info(number)
        };
        scene.add(number, info, MemberStage::Active);
    }
    scene.view.my_info = scene.view.members[&NodeId(1)].info.clone();
    scene
}

#[test]
fn a_changed_zone_is_reported_if_it_has_several_replicas_of_a_partition() {
    let scene = zoned("xxxxxx", "aabbcc");
    assert_eq!(scene.kinds(), ["zone_differs"]);
    assert_eq!(scene.commands(), ["mydatastore rezone --wait"]);
    assert_eq!(zoned("aabbcc", "aabbca").kinds(), ["zone_differs"]);
    for (on_ring, settings) in [("aabbcc", "xxyyzz"), ("xxx", "abc"), ("abcd", "aaaa")] {
        assert_eq!(zoned(on_ring, settings).kinds(), ["well"], "{settings}");
    }
}

#[test]
fn a_zone_with_too_few_nodes_for_its_replica_of_everything_is_noted() {
    let health = zoned("aaabbbc", "aaabbbc").health();
    assert_eq!(
        health.findings[1].title,
        "Zone c stores 2.3 times its share."
    );
    for zones in ["abc", "aabbc", "aaabbbcd", "aaaaaaa"] {
        assert_eq!(zoned(zones, zones).kinds(), ["well"], "{zones}");
    }
}

#[test]
fn a_zone_may_be_restarted_if_requests_and_raft_survive_its_loss() {
    let outlook = |scene: Scene| {
        let zones = scene.health().zones.into_iter();
        Vec::from_iter(zones.map(|zone| {
            (
                zone.is_needed_by_requests,
                zone.is_needed_by_raft,
                zone.restart.answer,
            )
        }))
    };
    let spare = (false, false, Yes);
    assert_eq!(outlook(zoned("aaa", "aaa")), []);
    assert_eq!(outlook(zoned("abcabc", "abcabc")), [spare; 3]);
    // The first five nodes vote.
    assert_eq!(
        outlook(zoned("aaabcb", "aaabcb")),
        [(false, true, No), spare, spare]
    );
    assert_eq!(outlook(zoned("abab", "abab"))[1], (true, false, No));
    let ignored = outlook(zoned("xxxxxx", "abcabc"));
    assert_eq!(ignored, [(true, false, No); 3]);
    let one_down = outlook(zoned("abcabc", "abcabc").down(&[6]));
    assert_eq!(
        one_down,
        [(true, false, No), (true, false, No), (false, false, Later)]
    );
}
