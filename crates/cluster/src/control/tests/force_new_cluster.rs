//! A cluster is formed anew from the nodes that are left, whatever happens meanwhile; and the dead
//! stay out.

use std::collections::BTreeSet;

use mds_raft::state::EPOCHS_SKIPPED;
use mds_types::sweep;
use mds_types::{ClusterId, Epoch, NodeId, RingStage};

use super::sim::{MS, SECOND, World, born};
use crate::admin::{AdminError, AdminReply, RingRequest};
use crate::force_new_cluster::Outlook;
use crate::view::{MemberStage, MemberState};

/// Waits until those that run see each other and nobody else. Whoever was held for dead himself
/// looks after the others only when he is met again, so it may take several rounds of gossip's
/// patience.
#[track_caller]
fn gather(world: &mut World) {
    world.run_until(60 * SECOND, |world| {
        let running = world.running();
        running.iter().all(|node| {
            let peers = world.view(*node).peers.values();
            peers.filter(|peer| peer.alive).count() + 1 == running.len()
        })
    });
}

/// Kills nodes and waits until those that are left know it.
pub(super) fn lose(world: &mut World, lost: &[usize]) -> BTreeSet<NodeId> {
    let ids = lost.iter().map(|node| world.id(*node)).collect();
    for node in lost {
        world.crash(*node, true);
    }
    gather(world);
    ids
}

#[track_caller]
fn answer(world: &mut World, node: usize) -> Result<AdminReply, AdminError> {
    world.run_until(20 * SECOND, |world| !world.nodes[node].admin.is_empty());
    world.nodes[node].admin.pop().expect("just seen")
}

#[track_caller]
fn look(world: &mut World, node: usize) -> Outlook {
    world.nodes[node].admin.clear();
    world.reform(node, None);
    match answer(world, node) {
        Ok(AdminReply::Outlook(outlook)) => *outlook,
        other => panic!("{other:?}\n{}", world.describe()),
    }
}

#[track_caller]
fn refusal(world: &mut World, node: usize, lost: Option<BTreeSet<NodeId>>) -> String {
    world.nodes[node].admin.clear();
    world.reform(node, lost);
    match answer(world, node) {
        Err(error) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

/// Forms the cluster anew through a node, as an administrator does: looks, and agrees.
#[track_caller]
pub(super) fn form_anew(world: &mut World, node: usize) -> ClusterId {
    let lost = look(world, node).lost_nodes();
    world.reform(node, Some(lost));
    match answer(world, node) {
        Ok(AdminReply::FormedAnew { cluster, .. }) => cluster,
        other => panic!("{other:?}\n{}", world.describe()),
    }
}

fn ring(world: &World, node: usize) -> BTreeSet<NodeId> {
    let members = &world.view(node).topology.members;
    members.iter().map(|member| member.node).collect()
}

/// All these are active in one cluster, whose ring they are, and everybody has settled on that.
pub(super) fn are_the_cluster(world: &World, nodes: &[usize]) -> bool {
    let ids: BTreeSet<NodeId> = nodes.iter().map(|node| world.id(*node)).collect();
    let clusters: BTreeSet<ClusterId> =
        nodes.iter().map(|node| world.view(*node).cluster).collect();
    clusters.len() == 1
        && world.standing_is(&MemberState::Active, nodes)
        && nodes
            .iter()
            .all(|node| ring(world, *node) == ids && world.view(*node).rings.settled)
}

#[test]
fn the_last_of_three_goes_on_alone_and_grows_again() {
    let mut world = born(700, 3);
    let (former, epoch) = (world.view(0).cluster, world.view(0).epoch);
    let lost = lose(&mut world, &[1, 2]);

    let outlook = look(&mut world, 0);
    assert_eq!(outlook.lost_nodes(), lost);
    assert_eq!(outlook.survivors.len(), 1);
    assert!(outlook.survivors[0].is_chosen);
    assert_eq!((outlook.partitions_gone, outlook.holders), (0, 1));
    assert_eq!(outlook.partitions_at_risk, outlook.partitions);
    assert_eq!(world.view(0).cluster, former, "nothing has been done");

    let cluster = form_anew(&mut world, 0);
    assert_ne!(cluster, former);
    world.run_until(20 * SECOND, |world| are_the_cluster(world, &[0]));
    assert_eq!(world.view(0).cluster, cluster);
    assert!(world.view(0).epoch >= Epoch(epoch.0 + EPOCHS_SKIPPED));
    assert!(world.view(0).members.keys().eq([&world.id(0)]));

    let fresh = [world.add_node(), world.add_node()];
    world.run_until(20 * SECOND, |world| {
        world.standing_is(&MemberState::Waiting, &fresh)
    });
    let nodes = fresh.iter().map(|node| world.id(*node)).collect();
    world.ask(0, 1, RingRequest::Join { nodes });
    world.run_until(40 * SECOND, |world| {
        are_the_cluster(world, &[0, 3, 4]) && world.agree()
    });
}

#[test]
fn of_several_logs_the_most_advanced_wins_wherever_the_command_is_given() {
    for asked in [3, 4] {
        let mut world = born(710, 5);
        // One misses that a node joins the cluster.
        world.cut_off(4);
        let late = world.add_node();
        world.cut_off(4);
        world.run_until(20 * SECOND, |world| {
            (0..4).all(|node| world.view(node).members.contains_key(&world.id(late)))
                && world.standing_is(&MemberState::Waiting, &[late])
        });
        assert!(!world.view(4).members.contains_key(&world.id(late)));
        // The majority of the voters and the newcomer go; then the network is whole again.
        for node in [0, 1, 2, late] {
            world.crash(node, true);
        }
        world.heal();
        gather(&mut world);
        let outlook = look(&mut world, asked);
        let chosen = outlook
            .survivors
            .iter()
            .find(|left| left.is_chosen)
            .unwrap();
        assert_eq!(chosen.node.node, world.id(3));
        assert_eq!(outlook.lost.len(), 4, "the newcomer too: {outlook:?}");
        assert!(outlook.partitions_gone > 0 && outlook.partitions_at_risk > 0);
        form_anew(&mut world, asked);
        world.run_until(40 * SECOND, |world| {
            are_the_cluster(world, &[3, 4]) && world.agree()
        });
        assert_eq!(world.clusters().len(), 1);
    }
}

#[test]
fn it_is_refused_while_a_majority_lives_or_somebody_is_left_out() {
    let mut world = born(720, 3);
    let said = refusal(&mut world, 0, None);
    assert!(said.contains("Raft voters is alive"), "{said}");
    let one = lose(&mut world, &[2]);
    let said = refusal(&mut world, 0, Some(one.clone()));
    assert!(said.contains("Raft voters is alive"), "{said}");

    // The second one dies, and gossip does not know yet.
    let second = world.id(1);
    world.crash(1, true);
    let said = refusal(&mut world, 0, Some(one.clone()));
    assert!(said.contains("no answer from node-1"), "{said}");
    gather(&mut world);
    // Others are gone than were agreed to.
    let said = refusal(&mut world, 0, Some(one));
    assert!(said.contains("review the plan again"), "{said}");
    assert!(look(&mut world, 0).lost_nodes().contains(&second));

    let mut fresh = World::new(721, 1);
    let said = refusal(&mut fresh, 0, None);
    assert!(said.contains("not a member of a cluster"), "{said}");
}

#[test]
fn two_commands_at_once_make_one_cluster() {
    for seed in sweep::seeds(0..12) {
        let mut world = born(730 + seed, 5);
        let lost = lose(&mut world, &[0, 1, 2]);
        for node in [3, 4] {
            world.nodes[node].admin.clear();
        }
        world.reform(3, Some(lost.clone()));
        let wait = world.between(0, 4 * MS);
        world.run_for(wait);
        world.reform(4, Some(lost));
        world.run_until(60 * SECOND, |world| {
            are_the_cluster(world, &[3, 4]) && world.agree()
        });
        assert_eq!(world.clusters().len(), 1, "seed {seed}");
    }
}

/// Whoever crashes whenever: either nothing has happened, and the command is given again, or it
/// comes to its end by itself; and there is one cluster.
#[test]
fn a_crash_at_any_point_leaves_one_cluster() {
    for seed in sweep::seeds(0..40) {
        let mut world = born(750 + seed, 5);
        let lost = lose(&mut world, &[0, 1, 2]);
        let victim = 3 + (seed % 2) as usize;
        world.reform(3, Some(lost));
        let ops = world.between(0, 40);
        world.nodes[victim].disk.fail_after_ops(ops);
        let wait = world.between(MS, 2 * SECOND);
        world.run_for(wait);
        for node in [victim, 3, 4] {
            world.crash(node, seed % 3 == 0);
            world.start(node);
        }
        let former = world.view(3).cluster;
        world.run_for(8 * SECOND);
        if world.clusters() == BTreeSet::from([former]) && !are_the_cluster(&world, &[3, 4]) {
            gather(&mut world);
            form_anew(&mut world, 4);
        }
        world.run_until(60 * SECOND, |world| {
            are_the_cluster(world, &[3, 4]) && world.agree()
        });
        assert_eq!(world.clusters().len(), 1, "seed {seed}");
    }
}

#[test]
fn the_dead_are_refused_when_they_come_back_one_by_one_or_all_at_once() {
    for (seed, together) in [(800, false), (801, true), (802, true), (803, true)] {
        let mut world = born(seed, 5);
        lose(&mut world, &[0, 1, 2]);
        form_anew(&mut world, 3);
        world.run_until(40 * SECOND, |world| are_the_cluster(world, &[3, 4]));
        for node in [0, 1, 2] {
            world.start(node);
            if !together {
                world.run_until(10 * SECOND, |world| world.view(node).standing.is_removed());
            }
        }
        // They are a majority of the old voters: each is told by those who are left.
        world.run_until(20 * SECOND, |world| {
            (0..3).all(|node| world.view(node).standing.is_removed())
        });
        assert!(are_the_cluster(&world, &[3, 4]));
        assert_eq!(world.view(3).members.len(), 2);
    }
}

#[test]
fn a_majority_that_was_given_up_and_lives_on_out_of_reach_is_stopped_when_it_is_met() {
    let mut world = born(805, 5);
    world.split(&[3, 4]);
    world.run_until(20 * SECOND, |world| {
        let peers = &world.view(3).peers;
        peers.values().filter(|peer| peer.alive).count() == 1
    });
    let former = world.view(0).cluster;
    form_anew(&mut world, 3);
    world.run_until(40 * SECOND, |world| are_the_cluster(world, &[3, 4]));
    assert!(world.standing_is(&MemberState::Active, &[0, 1, 2]));
    assert_eq!(world.view(0).cluster, former);
    world.heal();
    world.run_until(40 * SECOND, |world| {
        (0..3).all(|node| world.view(node).standing.is_removed())
    });
    assert!(are_the_cluster(&world, &[3, 4]));
}

#[test]
fn who_was_to_go_over_and_was_down_is_brought_along_later() {
    let mut world = born(810, 5);
    let lost = lose(&mut world, &[0, 1, 2]);
    world.nodes[3].admin.clear();
    world.reform(3, Some(lost));
    assert!(matches!(
        answer(&mut world, 3),
        Ok(AdminReply::FormedAnew { .. })
    ));
    // It had answered, and dies before it hears of the decision.
    world.crash(4, true);
    world.run_for(10 * SECOND);
    world.start(4);
    world.run_until(40 * SECOND, |world| {
        are_the_cluster(world, &[3, 4]) && world.agree()
    });
}

#[test]
fn a_change_of_the_ring_under_way_ends_without_the_lost() {
    for late in [false, true] {
        let mut world = born(820, 3);
        let joiners = [world.add_node(), world.add_node()];
        world.run_until(20 * SECOND, |world| {
            world.standing_is(&MemberState::Waiting, &joiners)
        });
        world.run_until(20 * SECOND, |world| world.view(0).rings.settled);
        let nodes = joiners.iter().map(|node| world.id(*node)).collect();
        world.ask(0, 1, RingRequest::Join { nodes });
        let wanted = match late {
            true => RingStage::ReadNext,
            false => RingStage::Stream,
        };
        world.run_until(40 * SECOND, |world| {
            (0..5).any(|node| world.view(node).rings.stage == wanted)
        });
        lose(&mut world, &[0, 1, 2]);
        let went_on = world.view(3).rings.stage.reads().next;
        world.nodes[3].admin.clear();
        if !went_on {
            // Those who were only about to join hold nothing that is read.
            let said = refusal(&mut world, 3, None);
            assert!(said.contains("holds data"), "{said}");
            continue;
        }
        form_anew(&mut world, 3);
        world.run_until(60 * SECOND, |world| {
            are_the_cluster(world, &[3, 4]) && world.agree()
        });
        let members = &world.view(3).members;
        assert!(
            members
                .values()
                .all(|member| member.stage == MemberStage::Active)
        );
    }
}

#[test]
fn a_cluster_may_be_formed_anew_more_than_once() {
    let mut world = born(830, 5);
    let first = world.view(0).cluster;
    lose(&mut world, &[0, 1, 2]);
    let second = form_anew(&mut world, 3);
    world.run_until(40 * SECOND, |world| are_the_cluster(world, &[3, 4]));
    // Of two members one votes: the other one is left without it.
    let voter = world.view(3).raft.voters[0];
    let (gone, left) = match world.id(3) == voter {
        true => (3, 4),
        false => (4, 3),
    };
    lose(&mut world, &[gone]);
    let third = form_anew(&mut world, left);
    world.run_until(40 * SECOND, |world| are_the_cluster(world, &[left]));
    assert_eq!(BTreeSet::from([first, second, third]).len(), 3);
    // Nodes of both former clusters are told.
    world.start(0);
    world.start(gone);
    world.run_until(20 * SECOND, |world| {
        [0, gone]
            .iter()
            .all(|node| world.view(*node).standing.is_removed())
    });
}
