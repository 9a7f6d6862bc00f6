//! Rings with replicas per region.

use mds_types::Quorum::Local;

use super::transitions::{begin, finish, nodes, refusal, settled};
use super::*;

fn quorums(n: &str) -> Option<Quorums> {
    Some(Quorums::new(n.parse().unwrap(), Some(Local), Some(Local)))
}

fn to(n: &str) -> RingChange {
    RingChange {
        quorums: quorums(n),
        ..RingChange::default()
    }
}

fn set_region(state: &mut ClusterState, ids: [u64; 3], region: &str) {
    for id in ids {
        state.members.get_mut(&NodeId(id)).unwrap().info.region = region.to_owned();
    }
}

#[track_caller]
fn change(state: &mut ClusterState, change: RingChange) {
    let request = state.requests.len() as u128;
    assert_eq!(state.apply(&begin(request, change)), Response::Done);
    let decoded = ClusterState::decode(&state.encode().unwrap());
    assert_eq!(decoded.as_ref(), Ok(&*state));
    finish(state);
}

/// Nodes 1 to 3 in us and 4 to 6 in eu.
fn two_regions() -> ClusterState {
    let mut state = settled(3, 6);
    assert!(refusal(&mut state, to("us=3")).starts_with("no region is set for node-1, node-2"));
    set_region(&mut state, [1, 2, 3], "us");
    change(&mut state, to("us=3"));
    set_region(&mut state, [4, 5, 6], "eu");
    assert!(refusal(&mut state, to("us=3,eu=3")).starts_with("region eu would have 0 members"));
    let join = nodes(4..=6);
    change(
        &mut state,
        RingChange {
            join,
            ..to("us=3,eu=3")
        },
    );
    state
}

#[test]
fn a_region_is_added_and_leaves_only_with_its_replicas() {
    let mut state = two_regions();
    let leave = RingChange {
        leave: nodes(4..=6),
        ..RingChange::default()
    };
    assert!(refusal(&mut state, leave.clone()).contains("give it fewer replicas"));
    let quorums = quorums("us=3");
    change(&mut state, RingChange { quorums, ..leave });
    assert_eq!(
        state.config.unwrap().quorums().to_string(),
        "n us=3 r local w local"
    );
}

#[test]
fn a_region_with_local_writes_is_removed_as_dead_only_by_force() {
    let mut state = two_regions();
    let remove = RingChange {
        remove_dead: nodes(4..=6),
        ..to("us=3")
    };
    assert!(refusal(&mut state, remove.clone()).contains("may exist nowhere else"));
    change(
        &mut state,
        RingChange {
            forced: true,
            ..remove
        },
    );
    assert_eq!(state.members.len(), 3);
}

#[test]
fn lossy_changes_are_counted_once_all_members_know_the_count() {
    for (level, counted) in [(14, 0), (15, 1)] {
        let mut state = two_regions();
        state.level = mds_types::FeatureLevel(level);
        let remove = RingChange {
            remove_dead: nodes(4..=6),
            forced: true,
            ..to("us=3")
        };
        change(&mut state, remove);
        let decoded = ClusterState::decode(&state.encode().unwrap()).unwrap();
        assert_eq!(decoded.lossy_changes, counted);
    }
}

#[test]
fn two_excluded_replicas_of_three_count_as_lossy_even_without_force() {
    for (dead, counted) in [(6..=6, 0), (5..=6, 1)] {
        let mut state = two_regions();
        state.level = mds_types::FeatureLevel(15);
        state.config = Some(ClusterConfig {
            read_quorum: 3,
            write_quorum: 3,
            ..ClusterConfig::default()
        });
        let remove = RingChange {
            remove_dead: nodes(dead),
            ..RingChange::default()
        };
        change(&mut state, remove);
        assert_eq!(state.lossy_changes, counted);
    }
}

#[test]
fn a_forced_new_cluster_drops_the_region_that_it_has_lost() {
    let mut state = two_regions();
    state.past.lost = nodes(1..=3);
    let remove = RingChange {
        remove_dead: nodes(1..=3),
        forced: true,
        ..RingChange::default()
    };
    change(&mut state, remove);
    let config = state.config.unwrap();
    assert_eq!(config.quorums().to_string(), "n eu=3 r local w local");
    assert_eq!((config.replicas, config.write_quorum), (3, 2));
}

#[test]
fn values_without_regions_keep_the_bytes_of_the_releases() {
    let config = postcard::to_vec(&ClusterConfig::default()).unwrap();
    assert_eq!(config, [0x80, 2, 3, 2, 2, 1, 1]);
    let mut info = MemberInfo {
        zone: "a".to_owned(),
        weight: 100,
        ..MemberInfo::default()
    };
    assert_eq!(postcard::to_vec(&info).unwrap(), [0, 0, 0, 0, 1, b'a', 100]);
    info.region = "eu".to_owned();
    assert_eq!(
        postcard::from_bytes(&postcard::to_vec(&info).unwrap()),
        Ok(info)
    );
}

#[test]
fn a_member_takes_the_region_of_its_setting_only_if_a_change_adds_that_region() {
    let regions = |state: &ClusterState| {
        let members = state.topology.members.iter();
        Vec::from_iter(members.map(|member| member.region.clone())).join(" ")
    };
    for wrong in ["eu", "", "asia"] {
        let mut state = two_regions();
        state.level = crate::state::levels::FIXED_REGIONS;
        state.members.get_mut(&NodeId(1)).unwrap().info.region = wrong.to_owned();
        change(&mut state, to("us=2,eu=3"));
        assert_eq!(regions(&state), "us us us eu eu eu");
        set_region(&mut state, [4, 5, 6], "west");
        change(&mut state, to("us=2,west=3"));
        assert_eq!(regions(&state), "us us us west west west");
    }
}
