//! Clusters whose state is too long for one message.

use super::force_new_cluster::{are_the_cluster, form_anew, lose};
use super::sim::{MS, SECOND, World, born};
use crate::admin::RingRequest;
use crate::view::MemberState;

const USER_BYTES: usize = 15_000;

fn add_users(world: &mut World, users: usize) {
    world.run_for(2 * SECOND);
    let leader = world.leader().unwrap();
    // The short ones push the long ones into a snapshot.
    let lengths = [
        vec![USER_BYTES; users],
        vec![1; 2 * world.snapshot_every as usize],
    ]
    .concat();
    for (number, length) in lengths.into_iter().enumerate() {
        let user = RingRequest::SetUser {
            name: number.to_string(),
            was: None,
            becomes: Some("x".repeat(length)),
        };
        world.nodes[leader].admin.clear();
        world.ask(leader, 1 + number as u128, user);
        world.run_until(5 * SECOND, |world| !world.nodes[leader].admin.is_empty());
        assert!(world.nodes[leader].admin[0].is_ok());
    }
}

/// Returns the bytes that a node has received.
fn assert_short_messages(world: &World, node: usize) -> usize {
    let lengths = || {
        world.nodes[node]
            .heard
            .iter()
            .flatten()
            .map(|message| message.len())
    };
    assert!(lengths().max() < Some(140_000));
    lengths().sum()
}

#[test]
fn a_snapshot_of_any_size_travels_about_once_in_short_messages() {
    for users in [10, 100] {
        let mut world = born(1_500, 3);
        add_users(&mut world, users);
        let joiner = world.add_node();
        world.nodes[joiner].heard = Some(Vec::new());
        // The larger transfer outlasts Raft's first attempt.
        world
            .delays
            .extend((0..3).map(|node| ((node, joiner), 200 * MS)));
        world.loss_percent = 3;
        world.run_until(60 * SECOND, |world| {
            world.standing_is(&MemberState::Waiting, &[joiner])
        });
        assert!(assert_short_messages(&world, joiner) < 2 * users * USER_BYTES);
    }
}

#[test]
fn a_snapshot_in_pieces_is_relayed_around_a_broken_link() {
    let mut world = born(1_501, 3);
    // The feature level rises only with all members.
    world.run_for(2 * SECOND);
    let leader = world.leader().unwrap();
    let away = (leader + 1) % 3;
    world.crash(away, false);
    add_users(&mut world, 20);
    let applied = world.view(leader).raft.applied;
    world.cut.extend([(leader, away), (away, leader)]);
    world.start(away);
    world.run_until(60 * SECOND, |world| {
        world.view(away).raft.applied >= applied
    });
}

#[test]
fn survivors_with_a_long_state_form_a_new_cluster() {
    let mut world = born(1_502, 5);
    add_users(&mut world, 20);
    for node in [0, 1] {
        world.nodes[node].heard = Some(Vec::new());
    }
    lose(&mut world, &[2, 3, 4]);
    form_anew(&mut world, 0);
    world.run_until(60 * SECOND, |world| are_the_cluster(world, &[0, 1]));
    for node in [0, 1] {
        assert!(assert_short_messages(&world, node) > 20 * USER_BYTES);
    }
}
