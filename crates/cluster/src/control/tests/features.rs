//! Versions of the program are mixed: what is used, and who may take part.

use mds_raft::state::{ClusterState, Command, Response, RingChange};
use mds_types::{FeatureLevel, RequestId, sweep};

use super::sim::{SECOND, World, born, gather};
use crate::RingRequest;
use crate::control::member::features::FeatureLevels;
use crate::state::LEVEL_HOLD_USER;
use crate::view::MemberState;
use crate::wire::{Body, Envelope};

/// A level that is known so many levels after this version.
fn later(by: u32) -> FeatureLevel {
    FeatureLevel(FeatureLevel::KNOWN.0 + by)
}

fn upgrade(world: &mut World, node: usize, knows: u32) {
    world.nodes[node].knows = later(knows);
    world.restart(node);
}

fn all_have(world: &World, level: u32) -> bool {
    let mut running = world.running().into_iter();
    running.all(|node| world.view(node).level == later(level))
}

#[test]
fn features_come_into_force_with_the_last_member_that_knows_them_and_stay() {
    for seed in sweep::seeds(0..4) {
        let mut world = born(700 + seed, 3);
        for node in 0..3 {
            world.run_for(15 * SECOND);
            assert!(all_have(&world, 0), "seed {seed}, before node {node}");
            upgrade(&mut world, node, 2);
        }
        world.run_until(15 * SECOND, |world| all_have(world, 2) && world.agree());

        // One of them is started as an older version by mistake: it says so and harms nobody.
        upgrade(&mut world, 1, 1);
        world.run_until(15 * SECOND, |world| match &world.view(1).standing {
            MemberState::Refused(reason) => {
                let (agreed, own) = (later(2), later(1));
                reason.contains(&format!(
                    "uses feature level {agreed}, and this node supports levels up to {own}"
                ))
            }
            _ => false,
        });
        // A later version takes its place; what it alone knows is not used.
        upgrade(&mut world, 1, 3);
        world.run_until(15 * SECOND, |world| {
            world.standing_is(&MemberState::Active, &[0, 1, 2])
        });
        world.run_for(15 * SECOND);
        assert!(all_have(&world, 2), "seed {seed}");
        for node in 0..3 {
            world.restart(node);
        }
        world.run_until(15 * SECOND, |world| all_have(world, 2) && world.agree());
    }
}

#[test]
fn who_is_away_is_waited_for_because_an_older_version_may_come_back() {
    let mut world = born(710, 3);
    for node in 0..3 {
        upgrade(&mut world, node, 1);
        if node == 2 {
            world.crash(2, true);
        }
        world.run_for(15 * SECOND);
    }
    assert!(all_have(&world, 0));
    world.nodes[2].knows = later(0);
    world.start(2);
    world.run_for(15 * SECOND);
    assert!(all_have(&world, 0) && world.standing_is(&MemberState::Active, &[0, 1, 2]));
    upgrade(&mut world, 2, 1);
    world.run_until(15 * SECOND, |world| all_have(world, 1) && world.agree());
}

/// Each node is the one that holds in turn, so the leader is and is not.
#[test]
fn one_member_holds_the_level_so_that_all_can_go_back_until_it_lets_go() {
    for holder in 0..3 {
        let mut world = born(720, 3);
        world.run_until(15 * SECOND, |world| all_have(world, 0));
        world.nodes[holder].level_max = Some(later(0));
        for knows in [2, 0, 2] {
            for node in 0..3 {
                upgrade(&mut world, node, knows);
                world.run_for(15 * SECOND);
            }
            assert!(all_have(&world, 0), "holder {holder}");
            assert!(world.standing_is(&MemberState::Active, &[0, 1, 2]));
        }
        for (max, level) in [(Some(later(1)), 1), (Some(later(9)), 2)] {
            world.nodes[holder].level_max = max;
            world.restart(holder);
            world.run_for(30 * SECOND);
            assert!(all_have(&world, level), "holder {holder}");
        }
    }
}

#[test]
fn a_stored_hold_outlasts_a_rollback_and_its_release_needs_no_restart() {
    let change = |was: Option<&str>, becomes: Option<&str>| RingRequest::SetUser {
        name: LEVEL_HOLD_USER.to_owned(),
        was: was.map(str::to_owned),
        becomes: becomes.map(str::to_owned),
    };
    let mut world = born(725, 3);
    world.run_until(15 * SECOND, |world| all_have(world, 0));
    world.ask(0, 1, change(None, Some("off")));
    world.run_until(15 * SECOND, |world| world.view(0).access.holds_level());
    for knows in [1, 0, 1] {
        for node in 0..3 {
            upgrade(&mut world, node, knows);
            world.run_for(15 * SECOND);
        }
        assert!(all_have(&world, 0) && world.standing_is(&MemberState::Active, &[0, 1, 2]));
    }
    world.ask(0, 2, change(Some("off"), None));
    world.run_until(2 * SECOND, |world| all_have(world, 1));
}

#[test]
fn a_limit_below_the_level_in_force_holds_it_there_and_the_node_takes_part() {
    let mut world = born(730, 3);
    world.run_until(15 * SECOND, |world| all_have(world, 0));
    for node in 0..3 {
        world.nodes[node].level_max = Some(FeatureLevel(0));
        upgrade(&mut world, node, 1);
        world.run_for(15 * SECOND);
    }
    assert!(all_have(&world, 0) && world.standing_is(&MemberState::Active, &[0, 1, 2]));
}

/// Three nodes of the release before the floor. They have no data plane here, so they all look as
/// if they were waiting.
fn below_the_floor(seed: u64) -> World {
    let old = FeatureLevel(FeatureLevel::FLOOR.0 - 1);
    let mut world = World::new(seed, 3);
    for node in 0..3 {
        world.nodes[node].knows = old;
        world.restart(node);
    }
    gather(&mut world);
    world.init(0, 3);
    world.run_until(30 * SECOND, |world| {
        world.standing_is(&MemberState::AwaitingUpgrade, &[0, 1, 2]) && world.view(0).level == old
    });
    world
}

#[test]
fn below_the_floor_no_node_serves_until_the_last_one_is_upgraded() {
    let mut world = below_the_floor(740);
    for node in 0..3 {
        assert!(world.standing_is(&MemberState::AwaitingUpgrade, &[0, 1, 2]));
        upgrade(&mut world, node, 0);
        world.run_for(15 * SECOND);
    }
    assert!(all_have(&world, 0) && world.standing_is(&MemberState::Active, &[0, 1, 2]));
}

#[test]
fn below_the_floor_no_command_is_proposed_that_an_older_member_might_not_read() {
    let mut world = below_the_floor(741);
    let limit = RingRequest::SetBound {
        database: 0,
        bytes_max: Some(1 << 20),
    };
    world.nodes[0].admin.clear();
    world.ask(0, 1, limit);
    world.run_until(15 * SECOND, |world| !world.nodes[0].admin.is_empty());
    let refusal = world.nodes[0].admin[0].clone().unwrap_err().to_string();
    assert!(refusal.contains("finish the upgrade first"), "{refusal}");
}

fn state_of_three(seed: u64) -> ClusterState {
    let mut world = born(seed, 3);
    world.run_for(5 * SECOND);
    world
        .control(0)
        .local
        .consensus
        .state(Clone::clone)
        .unwrap()
}

/// The change keeps the dead member on the ring, and cannot end before the others serve.
#[test]
fn below_the_floor_an_excluded_member_does_not_hold_the_level_back() {
    let mut state = state_of_three(742);
    let [me, other, dead] = Vec::from_iter(state.members.keys().copied())[..] else {
        panic!("{state:?}");
    };
    let request = RequestId(1);
    let change = RingChange {
        reweigh: [(me, 200)].into(),
        ..RingChange::default()
    };
    assert_eq!(
        state.apply(&Command::BeginTransition { request, change }),
        Response::Done
    );
    let exclude = Command::Exclude {
        request,
        node: dead,
        forced: false,
    };
    assert_eq!(state.apply(&exclude), Response::Done);
    let mut levels = FeatureLevels::new(later(1));
    levels.heard(other, state.members[&other].boot_nonce, later(1));
    assert_eq!(levels.of_all(me, 1, &state), later(0));
    state.level = FeatureLevel(FeatureLevel::FLOOR.0 - 1);
    assert_eq!(levels.of_all(me, 1, &state), later(1));
}

#[test]
fn a_new_cluster_rises_to_the_floor_without_the_reports_of_its_founders() {
    let mut state = state_of_three(743);
    state.level = FeatureLevel(0);
    let me = *state.members.keys().next().unwrap();
    let levels = FeatureLevels::new(later(1));
    assert_eq!(levels.of_all(me, 1, &state), FeatureLevel::FLOOR);
    // A member that has been restarted may have run an older release.
    assert_eq!(levels.of_all(me, 2, &state), FeatureLevel(0));
    state.members.get_mut(&me).unwrap().boot = 2;
    assert_eq!(levels.of_all(me, 1, &state), FeatureLevel(0));
}

#[test]
fn a_member_whose_log_differs_from_the_leaders_knows_it_until_they_agree() {
    let mut world = born(16, 3);
    world.run_for(20 * SECOND);
    let has_diverged = |world: &World| {
        (0..3)
            .map(|node| world.view(node).raft.has_diverged)
            .collect::<Vec<_>>()
    };
    assert_eq!(has_diverged(&world), [false; 3]);
    let leader = world.leader().unwrap();
    let member = (leader + 1) % 3;
    let view = world.view(leader).clone();
    let start_of = |node| &view.members[&world.id(node)];
    let report = Envelope {
        cluster: view.cluster,
        from: view.me,
        from_boot: start_of(leader).boot,
        from_nonce: start_of(leader).boot_nonce,
        reply_addr: view.my_info.peer_addr.clone(),
        clock_us: 0,
        to: world.id(member),
        to_nonce: start_of(member).boot_nonce,
        body: Body::LeadersLog {
            applied: view.raft.applied,
            chain: crate::Chain(1),
        },
    };
    world.deliver(member, &[report.encode().unwrap().into()]);
    assert_eq!(has_diverged(&world), [0, 1, 2].map(|node| node == member));
    world.run_until(10 * SECOND, |world| has_diverged(world) == [false; 3]);
}
