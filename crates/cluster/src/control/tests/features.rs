//! Versions of the program are mixed: what is used, and who may take part.

use mds_types::FeatureLevel;
use mds_types::sweep;

use super::sim::{SECOND, World, born};
use crate::RingRequest;
use crate::state::LEVEL_HOLD_USER;
use crate::view::MemberState;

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
        world.nodes[node].level_max = Some(FeatureLevel::FIRST);
        upgrade(&mut world, node, 1);
        world.run_for(15 * SECOND);
    }
    assert!(all_have(&world, 0) && world.standing_is(&MemberState::Active, &[0, 1, 2]));
}
