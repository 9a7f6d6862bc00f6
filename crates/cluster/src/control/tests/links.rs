//! What is agreed on gets past broken links, as long as there is a way.

use mds_types::Epoch;
use mds_types::sweep;

use super::sim::{MS, SECOND, World, born, gather};
use crate::admin::RingRequest;
use crate::view::MemberState;
use crate::wire::{Body, Envelope};

const EPOCH_MS: u64 = 3_000;

/// Runs through some epochs. No node is ever two behind another, so that none refuses what another
/// writes.
#[track_caller]
fn live_through_epochs(world: &mut World, epochs: u64) {
    let newest = |world: &World| {
        let epochs = world.running().into_iter();
        epochs
            .map(|node| world.view(node).epoch)
            .max()
            .unwrap_or_default()
    };
    let until = Epoch(newest(world).0 + epochs);
    while newest(world) < until {
        world.run_for(SECOND / 4);
        for node in world.running() {
            let behind = newest(world).0 - world.view(node).epoch.0;
            let all = world.describe();
            assert!(behind < 2, "node {node} is {behind} epochs behind:\n{all}");
        }
    }
}

/// A cluster with an epoch every few seconds.
fn with_epochs(seed: u64, nodes: usize) -> World {
    let mut world = World::new(seed, 0);
    world.epoch_interval_ms = Some(EPOCH_MS);
    let all: Vec<usize> = (0..nodes).map(|_| world.add_node()).collect();
    gather(&mut world);
    world.init(0, nodes);
    world.run_until(10 * SECOND, |world| {
        world.standing_is(&MemberState::Active, &all) && world.agree()
    });
    world
}

#[test]
fn a_node_that_the_leader_does_not_reach_learns_of_epochs() {
    for seed in sweep::seeds(0..6) {
        let mut world = with_epochs(900 + seed, 3);
        let leader = world.leader().unwrap();
        let cut = (leader + 1) % 3;
        world.cut.insert((leader, cut));
        // In every other case only one direction is broken.
        if seed % 2 == 0 {
            world.cut.insert((cut, leader));
        }
        live_through_epochs(&mut world, 6);
        world.heal();
        live_through_epochs(&mut world, 2);
    }
}

#[test]
fn epochs_advance_although_the_leader_keeps_restarting() {
    let mut world = with_epochs(911, 3);
    let leader = world.leader().unwrap();
    let follower = (leader + 1) % 3;
    let before = world.view(follower).epoch;
    for _ in 0..20 {
        world.restart(leader);
        world.run_for(EPOCH_MS * MS - SECOND / 4);
        assert_eq!(world.leader(), Some(leader));
    }
    assert!(world.view(follower).epoch > before);
}

#[test]
fn relaying_ends_when_the_link_is_back() {
    let mut world = born(910, 3);
    let leader = world.leader().unwrap();
    let cut = (leader + 1) % 3;
    let relay = (leader + 2) % 3;
    let relayed_in_a_second = |world: &mut World| {
        world.nodes[relay].heard = Some(Vec::new());
        world.run_for(SECOND);
        let heard = world.nodes[relay].heard.iter().flatten();
        let envelopes = heard.filter_map(|message| Envelope::decode(message));
        envelopes
            .filter(|envelope| matches!(envelope.body, Body::Relay(_)))
            .count()
    };
    world.cut.insert((leader, cut));
    assert!(relayed_in_a_second(&mut world) > 0);
    world.heal();
    world.run_for(3 * SECOND);
    assert_eq!(relayed_in_a_second(&mut world), 0);
}

#[test]
fn a_ring_changes_and_a_node_starts_again_past_a_broken_link() {
    let mut world = born(920, 3);
    let joiner = world.add_node();
    world.run_until(20 * SECOND, |world| {
        world.standing_is(&MemberState::Waiting, &[joiner]) && world.agree()
    });
    let leader = world.leader().unwrap();
    let cut = (leader + 1) % 3;
    for pair in [
        (leader, cut),
        (cut, leader),
        (leader, joiner),
        (joiner, leader),
    ] {
        world.cut.insert(pair);
    }
    let nodes = [world.id(joiner)].into();
    world.ask(cut, 1, RingRequest::Join { nodes });
    world.run_until(60 * SECOND, |world| {
        let is_done = |node: usize| {
            let view = world.view(node);
            view.topology.members.len() == 4 && view.rings.settled
        };
        (0..4).all(is_done)
    });
    world.restart(cut);
    world.run_until(20 * SECOND, |world| {
        world.standing_is(&MemberState::Active, &[cut])
    });
}
