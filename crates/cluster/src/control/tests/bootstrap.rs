//! How clusters are born, and that there is only ever one.

use mds_types::TopologyVersion;
use mds_types::sweep;

use super::sim::{MS, SECOND, World, born, gather};
use crate::admin::{AdminError, AdminReply};
use crate::view::{MemberStage, MemberState};

#[test]
fn nothing_is_born_by_waiting() {
    let mut world = World::new(1, 3);
    world.run_for(60 * SECOND);
    assert!(world.clusters().is_empty());
    assert!(world.standing_is(&MemberState::Unborn, &[0, 1, 2]));
}

#[test]
fn three_nodes_form_a_cluster() {
    let world = born(2, 3);
    let view = world.view(1);
    assert_eq!(view.topology.version, TopologyVersion(1));
    assert_eq!(view.topology.members.len(), 3);
    assert_eq!(view.raft.voters.len(), 3);
    assert!(
        view.members
            .values()
            .all(|member| member.stage == MemberStage::Active)
    );
    let [Ok(AdminReply::Born { cluster, members })] = &world.nodes[0].admin[..] else {
        panic!("{:?}", world.nodes[0].admin);
    };
    assert_eq!((*cluster, members.len()), (view.cluster, 3));
}

#[test]
fn of_seven_nodes_five_vote_and_two_learn() {
    let mut world = born(3, 7);
    world.run_until(5 * SECOND, |world| {
        (0..7).all(|node| world.view(node).raft.voters.len() == 5)
    });
    let zones_of_voters = |zone: usize| {
        let voters = &world.view(0).raft.voters;
        (0..7)
            .filter(|node| node % 3 == zone && voters.contains(&world.id(*node)))
            .count()
    };
    let mut spread = [0, 1, 2].map(zones_of_voters);
    spread.sort_unstable();
    assert_eq!(spread, [1, 2, 2], "voters spread over the zones");
}

#[test]
fn whoever_founds_a_large_cluster_votes_in_it() {
    for founder in 0..9 {
        let mut world = World::new(30 + founder as u64, 9);
        gather(&mut world);
        world.init(founder, 9);
        world.run_until(10 * SECOND, |world| {
            world.standing_is(&MemberState::Active, &[0, 1, 2, 3, 4, 5, 6, 7, 8]) && world.agree()
        });
        let voters = &world.view(founder).raft.voters;
        assert!(voters.contains(&world.id(founder)), "{founder}: {voters:?}");
    }
}

#[test]
fn a_single_node_is_a_cluster_too() {
    let world = born(4, 1);
    assert_eq!(world.view(0).raft.voters.len(), 1);
}

#[test]
fn a_node_that_founds_alone_waits_for_no_tick() {
    let mut world = World::new(4, 1);
    world.init(0, 1);
    world.run_until(10 * SECOND, |world| !world.view(0).cluster.is_none());
    world.run_until(SECOND / 10, |world| {
        world.view(0).level == world.nodes[0].knows && world.standing_is(&MemberState::Active, &[0])
    });
}

#[test]
fn init_says_why_not() {
    let mut world = World::new(5, 3);
    gather(&mut world);
    world.init(1, 4);
    let Some(Err(AdminError::TooFewNodes { expected: 4, seen })) = world.nodes[1].admin.pop()
    else {
        panic!("{:?}", world.nodes[1].admin);
    };
    assert_eq!(seen.len(), 3);
    assert!(seen.contains(&"node-2 (node-2:1)".to_owned()), "{seen:?}");

    world.init(1, 3);
    world.init(1, 3);
    assert!(matches!(
        world.nodes[1].admin.pop(),
        Some(Err(AdminError::NotYet(_)))
    ));
    world.run_until(5 * SECOND, |world| !world.view(1).cluster.is_none());
    world.init(1, 3);
    let cluster = world.view(1).cluster;
    assert_eq!(
        world.nodes[1].admin.pop(),
        Some(Err(AdminError::AlreadyFormed(cluster)))
    );
}

/// Whoever crashes whenever, with or without its power: there is one cluster in the end, and it has
/// everybody.
#[test]
fn a_birth_survives_crashes_at_any_point() {
    for seed in sweep::seeds(0..24) {
        let mut world = World::new(100 + seed, 3);
        gather(&mut world);
        world.init(0, 3);
        let ops = world.between(0, 14);
        let victim = (seed % 3) as usize;
        world.nodes[victim].disk.fail_after_ops(ops);
        let wait = world.between(SECOND / 100, 2 * SECOND);
        world.run_for(wait);
        // The founder, the victim of the disk, and one more at random lose their power.
        let more = world.between(0, 3) as usize;
        for node in [0, victim, more] {
            world.crash(node, seed % 2 == 0);
            if world.nodes[node].control.is_none() {
                world.start(node);
            }
        }
        if world.clusters().is_empty() {
            // Nothing durable had happened: the operator tries again.
            gather(&mut world);
            world.init(0, 3);
        }
        world.run_until(20 * SECOND, |world| {
            world.standing_is(&MemberState::Active, &[0, 1, 2]) && world.agree()
        });
        assert_eq!(world.clusters().len(), 1, "seed {seed}");
        assert_eq!(world.view(0).topology.members.len(), 3, "seed {seed}");
    }
}

/// As start scripts do: each node is told to form the cluster, whenever it comes up, and again
/// until there is one.
#[test]
fn inits_on_all_nodes_make_one_cluster() {
    for seed in sweep::seeds(0..32) {
        let count = 3 + (seed % 3) as usize;
        let mut world = World::new(200 + seed, count);
        world.loss_percent = [2, 10][seed as usize % 2];
        if seed % 4 < 2 {
            gather(&mut world);
        } else {
            // One comes late, the others perhaps before they have seen each other.
            world.crash(count - 1, true);
        }
        let apart = [1, 300 * MS, 2 * SECOND][seed as usize % 3];
        for round in 0..20 {
            for node in 0..count {
                if round == 1 && world.nodes[node].control.is_none() {
                    world.start(node);
                }
                world.init(node, count);
                let wait = world.between(0, apart);
                world.run_for(wait);
            }
            world.run_for(SECOND);
        }
        world.run_until(20 * SECOND, |world| {
            world.standing_is(&MemberState::Active, &(0..count).collect::<Vec<_>>())
                && world.agree()
        });
        assert_eq!(world.clusters().len(), 1, "seed {seed}");
        let born = |node: &&super::sim::Node| {
            let mut answers = node.admin.iter();
            answers.any(|answer| matches!(answer, Ok(AdminReply::Born { .. })))
        };
        assert_eq!(
            world.nodes.iter().filter(born).count(),
            1,
            "seed {seed}: one of them has formed it"
        );
    }
}

/// Wherever one of them is struck, and whether it comes back soon or late.
#[test]
fn inits_on_all_nodes_make_one_cluster_though_one_is_killed() {
    for seed in sweep::seeds(0..48) {
        let mut world = World::new(240 + seed, 3);
        gather(&mut world);
        for node in 0..3 {
            world.init(node, 2);
        }
        let wait = world.between(0, [20 * MS, 400 * MS][seed as usize % 2]);
        world.run_for(wait);
        let victim = (seed % 3) as usize;
        world.crash(victim, seed % 4 < 2);
        let others: Vec<usize> = (0..3).filter(|node| *node != victim).collect();
        for _ in 0..15 {
            world.run_for(SECOND);
            for node in &others {
                world.init(*node, 2);
            }
        }
        world.run_until(10 * SECOND, |world| {
            world.standing_is(&MemberState::Active, &others)
        });
        world.start(victim);
        world.run_until(30 * SECOND, |world| {
            let standing = &world.view(victim).standing;
            matches!(standing, MemberState::Active | MemberState::Waiting) && world.agree()
        });
        assert_eq!(world.clusters().len(), 1, "seed {seed}");
    }
}

/// It has written its plan down, and nobody else has heard of it.
#[test]
fn a_founder_that_comes_back_too_late_joins_the_cluster_of_the_others() {
    for power in [false, true] {
        let mut world = World::new(290, 3);
        gather(&mut world);
        world.init(0, 3);
        world.run_until(SECOND, |world| !world.view(0).cluster.is_none());
        let planned = world.view(0).cluster;
        world.crash(0, power);
        world.run_for(10 * SECOND);
        world.init(1, 2);
        world.run_until(10 * SECOND, |world| {
            world.standing_is(&MemberState::Active, &[1, 2])
        });
        for _ in 0..2 {
            world.start(0);
            world.run_until(20 * SECOND, |world| {
                world.standing_is(&MemberState::Waiting, &[0]) && world.agree()
            });
            assert_ne!(world.view(0).cluster, planned);
            world.crash(0, true);
        }
    }
}

/// A wiped node among those that it belonged to, told to form a cluster at once by its start
/// script.
#[test]
fn a_wiped_node_founds_nothing_where_a_cluster_is() {
    let mut world = born(295, 3);
    world.crash(2, true);
    world.wipe(2);
    world.init(2, 1);
    world.run_until(20 * SECOND, |world| {
        world.standing_is(&MemberState::Waiting, &[2])
    });
    assert_eq!(world.clusters().len(), 1);
}
