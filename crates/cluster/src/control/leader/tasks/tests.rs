use std::sync::Arc;

use mds_raft::state::{Command, Quorums, Response, RingChange};
use mds_types::{ClusterConfig, ClusterId, IncarnationId, MemberInfo, RingStage};

use super::*;
use crate::gossip::Id;

const OURS: ClusterId = ClusterId(7);

struct World {
    state: ClusterState,
    voters: BTreeSet<NodeId>,
    next_voters: Option<BTreeSet<NodeId>>,
    learners: BTreeSet<NodeId>,
    caught_up: BTreeSet<NodeId>,
    peers: BTreeMap<NodeId, Peer>,
    epoch_due: bool,
    mode: RingMode,
    long_dead: BTreeSet<NodeId>,
    unheard: BTreeSet<NodeId>,
    joiners_settled: bool,
    known_to_all: FeatureLevel,
}

fn nodes(ids: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
    ids.into_iter().map(NodeId).collect()
}

fn new_member(node: u64) -> NewMember {
    NewMember {
        incarnation: IncarnationId(u128::from(node)),
        info: MemberInfo {
            weight: 100,
            ..MemberInfo::default()
        },
    }
}

fn world(members: u64, voters: u64) -> World {
    world_with(members, voters, ClusterConfig::default())
}

fn world_with(members: u64, voters: u64, config: ClusterConfig) -> World {
    let mut state = ClusterState::default();
    let born = Command::Born {
        cluster: OURS,
        config,
        members: (1..=members).map(new_member).collect(),
    };
    assert_eq!(state.apply(&born), Response::Done);
    World {
        state,
        voters: nodes(1..=voters),
        next_voters: None,
        learners: nodes(voters + 1..=members),
        caught_up: nodes(1..=members),
        peers: (1..=members)
            .map(|node| (NodeId(node), peer(node, OURS, true)))
            .collect(),
        epoch_due: false,
        mode: RingMode::Operator,
        long_dead: BTreeSet::new(),
        unheard: BTreeSet::new(),
        joiners_settled: true,
        known_to_all: FeatureLevel(0),
    }
}

fn peer(node: u64, cluster: ClusterId, alive: bool) -> Peer {
    let id = Id {
        incarnation: IncarnationId(u128::from(node)),
        boot: 1,
        generation: 0,
        cluster,
        info: Arc::new(new_member(node).info),
    };
    Peer { id, alive }
}

fn decide(world: &World, auto_add_members: bool) -> Option<LeaderTask> {
    next(&Situation {
        me: NodeId(1),
        state: &world.state,
        plan: None,
        voters: &world.voters,
        next_voters: world.next_voters.as_ref(),
        learners: &world.learners,
        caught_up: &world.caught_up,
        peers: &world.peers,
        auto_add_members,
        epoch_due: world.epoch_due,
        floor: Hlc(77),
        mode: world.mode,
        long_dead: &world.long_dead,
        unheard: &world.unheard,
        looks_after_ring: true,
        joiners_settled: world.joiners_settled,
        request: RequestId(5),
        known_to_all: world.known_to_all,
    })
}

#[test]
fn two_learners_at_a_time_get_a_vote() {
    assert_eq!(
        decide(&world(2, 1), true),
        None,
        "two voters are worse than one"
    );
    assert_eq!(
        decide(&world(3, 1), true),
        Some(LeaderTask::Promote(nodes([2, 3])))
    );
    assert_eq!(decide(&world(7, 5), true), None);
    let mut dead = world(3, 1);
    dead.peers.insert(NodeId(3), peer(3, OURS, false));
    assert_eq!(decide(&dead, true), None, "a dead learner gets no vote");
    let mut behind = world(3, 1);
    behind.caught_up.remove(&NodeId(2));
    assert_eq!(decide(&behind, true), None, "one without the log neither");
}

#[test]
fn a_joiner_becomes_member_then_learner() {
    let mut world = world(3, 3);
    world
        .peers
        .insert(NodeId(8), peer(8, ClusterId::NONE, true));
    world.peers.insert(NodeId(9), peer(9, OURS, true));
    assert_eq!(decide(&world, false), None);
    assert_eq!(
        decide(&world, true),
        Some(Propose(Command::AddMember {
            member: new_member(9)
        }))
    );
    let _ = world.state.apply(&Command::AddMember {
        member: new_member(9),
    });
    assert_eq!(
        decide(&world, false),
        Some(LeaderTask::AddLearners(nodes([9])))
    );
    world.learners.insert(NodeId(9));
    assert_eq!(decide(&world, true), None);
}

#[test]
fn the_level_is_raised_before_other_tasks() {
    let mut world = world(3, 3);
    world.known_to_all = FeatureLevel(2);
    world.peers.insert(NodeId(9), peer(9, OURS, true));
    let raise = Propose(Command::RaiseLevel {
        to: FeatureLevel(2),
    });
    assert_eq!(decide(&world, true), Some(raise));
    world.state.level = FeatureLevel(2);
    assert_eq!(decide(&world, false), None);
}

#[test]
fn the_epoch_waits_for_nobody_but_birth() {
    let mut world = world(3, 1);
    world.epoch_due = true;
    assert_eq!(
        decide(&world, true),
        Some(Propose(Command::AdvanceEpochWithFloor {
            to: Epoch(2),
            floor: Hlc(77)
        }))
    );
    world.state = ClusterState::default();
    assert_eq!(decide(&world, true), None);
}

/// Carries out what the state machine is told.
fn apply(world: &mut World, command: &Command) {
    assert_eq!(world.state.apply(command), Response::Done, "{command}");
}

fn acknowledge(world: &mut World, except: u64) {
    let version = world.state.topology.version;
    for member in world.state.members.clone().into_keys() {
        if member != NodeId(except) {
            apply(world, &Command::Ack { member, version });
        }
    }
}

fn begin(world: &mut World, change: RingChange) {
    acknowledge(world, 0);
    let request = RequestId(9);
    apply(world, &Command::BeginTransition { request, change });
}

fn step(world: &mut World) {
    acknowledge(world, 0);
    let (from, floor) = (world.state.topology.version, Hlc(77));
    apply(world, &Command::StepTransition { from, floor });
}

/// Four members with three voters, when only the last step of this node's departure is left.
fn about_to_leave(leaver: u64) -> World {
    let mut world = world(4, 3);
    let change = RingChange {
        leave: nodes([leaver]),
        ..RingChange::default()
    };
    begin(&mut world, change);
    let stage = |world: &World| world.state.transition.as_ref().unwrap().stage;
    while stage(&world) != RingStage::Cleanup {
        step(&mut world);
        if stage(&world) == RingStage::Stream {
            let version = world.state.topology.version;
            for member in (1..=4).filter(|node| *node != leaver).map(NodeId) {
                apply(&mut world, &Command::Ready { member, version });
            }
            let (to, floor) = (Epoch(world.state.epoch.0 + 1), Hlc(78));
            apply(&mut world, &Command::AdvanceEpochWithFloor { to, floor });
        }
    }
    acknowledge(&mut world, 0);
    world
}

#[test]
fn a_leaving_voter_waits_for_a_learner_that_is_catching_up() {
    let mut world = about_to_leave(1);
    world.caught_up.remove(&NodeId(4));
    assert_eq!(decide(&world, false), None);
    world.caught_up.insert(NodeId(4));
    let replaced = LeaderTask::SetVoters(nodes([2, 3, 4]));
    assert_eq!(decide(&world, false), Some(replaced));
}

#[test]
fn the_only_vote_never_goes_to_a_node_that_has_not_answered_the_leader() {
    let mut world = about_to_leave(1);
    world.peers.insert(NodeId(4), peer(4, OURS, false));
    world.caught_up.clear();
    assert_eq!(decide(&world, false), None);
    world.caught_up.insert(NodeId(3));
    assert_eq!(
        decide(&world, false),
        Some(LeaderTask::SetVoters(nodes([3])))
    );
}

#[test]
fn who_has_left_goes_also_if_this_leader_never_heard_of_it() {
    let mut world = about_to_leave(4);
    step(&mut world);
    world.peers.remove(&NodeId(4));
    let removes = |world: &World| {
        decide(world, false) == Some(Propose(Command::RemoveMember { node: NodeId(4) }))
    };
    assert!(!removes(&world), "it may be about to say hello");
    world.unheard = nodes([4]);
    assert!(removes(&world));
}

/// A member that waits and has started, at an address.
fn wait_at(world: &mut World, node: u64, addr: &str) {
    let mut member = new_member(node);
    member.info.peer_addr = addr.to_owned();
    let (boot, nonce, earlier) = (1, node, Vec::new());
    let add = Command::AddMember {
        member: member.clone(),
    };
    let announce = Command::Announce {
        member,
        boot,
        nonce,
        earlier,
    };
    apply(world, &add);
    apply(world, &announce);
    world.learners.insert(NodeId(node));
    let alive = peer(node, OURS, true);
    world.peers.insert(NodeId(node), alive);
}

fn settle_at(world: &mut World, node: u64, addr: &str) {
    let member = world.state.members.get_mut(&NodeId(node));
    member.expect("a member").info.peer_addr = addr.to_owned();
}

#[test]
fn only_the_automatic_join_of_a_third_node_raises_n() {
    let usual = Some(Quorums::of(3, 2, 2));
    for (before, after, quorums) in [
        (1, 2, None),
        (1, 3, usual.clone()),
        (2, 3, usual),
        (3, 4, None),
    ] {
        let config = ClusterConfig::default().with_quorums(Quorums::of(1, 1, 1));
        let mut world = world_with(before, 1, config);
        world.mode = RingMode::Auto {
            remove_after_ms: None,
        };
        for node in before + 1..=after {
            wait_at(&mut world, node, &format!("host-{node}:1"));
        }
        // No learner can get a vote first.
        world.caught_up = nodes([1]);
        acknowledge(&mut world, 0);
        let Some(Propose(Command::BeginTransition { change, .. })) = decide(&world, false) else {
            panic!("no change from {before} to {after} nodes");
        };
        assert_eq!(change.quorums, quorums, "from {before} to {after} nodes");
    }
}

#[test]
fn a_wiped_node_takes_the_place_of_its_former_self_in_one_change() {
    let mut world = world(3, 3);
    world.mode = RingMode::Auto {
        remove_after_ms: None,
    };
    settle_at(&mut world, 3, "c:1");
    wait_at(&mut world, 4, "c:1");
    wait_at(&mut world, 5, "e:1");
    acknowledge(&mut world, 0);
    let begins = |world: &World| match decide(world, false) {
        Some(Propose(Command::BeginTransition { change, .. })) => (change.join, change.remove_dead),
        other => panic!("{other:?}"),
    };
    let join = nodes([5]);
    assert_eq!(begins(&world), (join, nodes([])), "3 may only have moved");
    world.long_dead = nodes([3]);
    assert_eq!(begins(&world), (nodes([4, 5]), nodes([3])));
    world.joiners_settled = false;
    assert_eq!(decide(&world, false), None, "3 is not removed alone");
}

#[test]
fn who_is_succeeded_at_its_address_is_gone_at_once_and_others_after_their_time() {
    let mut world = world(3, 3);
    settle_at(&mut world, 2, "b:1");
    settle_at(&mut world, 3, "c:1");
    wait_at(&mut world, 4, "c:1");
    let auto = |remove_after_ms| RingMode::Auto { remove_after_ms };
    let mut liveness = crate::membership::liveness::Liveness::default();
    let mut look = |world: &World, now_ms: u64, mode| {
        liveness.look(
            now_ms * 1_000_000,
            NodeId(1),
            &world.state,
            &world.peers,
            mode,
        )
    };
    assert_eq!(look(&world, 0, auto(None)), nodes([]), "3 is not dead");
    world.peers.remove(&NodeId(3));
    let early = look(&world, 1, auto(None));
    assert_eq!(early, nodes([]), "3 may be about to say hello");
    for node in [2, 3] {
        let dead = peer(node, OURS, false);
        world.peers.insert(NodeId(node), dead);
    }
    assert_eq!(look(&world, 2, auto(None)), nodes([3]));
    assert_eq!(look(&world, 3, RingMode::Operator), nodes([]));
    assert_eq!(look(&world, 8_001, auto(Some(8_000))), nodes([3]));
    assert_eq!(look(&world, 8_002, auto(Some(8_000))), nodes([2, 3]));
    let dead = peer(4, OURS, false);
    world.peers.insert(NodeId(4), dead);
    let nobody_there = look(&world, 8_003, auto(None));
    assert_eq!(nobody_there, nodes([]), "and its successor lives");
}

/// An epoch that is due at the very moments at which the ring is to be looked after kept joiners
/// out for ever.
#[test]
fn what_is_more_urgent_does_not_take_the_turn_of_the_ring() {
    let mut world = world(3, 3);
    world.mode = RingMode::Auto {
        remove_after_ms: None,
    };
    wait_at(&mut world, 4, "d:1");
    acknowledge(&mut world, 0);
    world.epoch_due = true;
    let mut liveness = crate::membership::liveness::Liveness::default();
    let mut turn = |world: &World, now_ms: u64| {
        let now_ns = now_ms * 1_000_000;
        assert!(liveness.is_due(now_ns));
        let task = decide(world, false).expect("something to do");
        if task.comes_after_ring() {
            liveness.looked(now_ns);
        }
        (
            matches!(task, Propose(Command::BeginTransition { .. })),
            liveness.is_due(now_ns),
        )
    };
    assert_eq!(
        turn(&world, 0),
        (false, true),
        "an epoch, and the ring is due still"
    );
    world.epoch_due = false;
    assert_eq!(turn(&world, 1), (true, false));
    let later_ms = 1 + 1_000;
    world.epoch_due = true;
    assert_eq!(turn(&world, later_ms), (false, true));
}

#[test]
fn no_change_begins_that_would_wait_for_a_member_that_is_down() {
    let mut world = world(4, 3);
    world.mode = RingMode::Auto {
        remove_after_ms: Some(1),
    };
    acknowledge(&mut world, 0);
    for node in [3, 4] {
        world.peers.insert(NodeId(node), peer(node, OURS, false));
    }
    for long_dead in [nodes([4]), nodes([3, 4])] {
        world.long_dead = long_dead;
        assert_eq!(decide(&world, false), None);
    }
    world.long_dead = nodes([4]);
    world.peers.insert(NodeId(3), peer(3, OURS, true));
    let task = decide(&world, false);
    assert!(matches!(
        task,
        Some(Propose(Command::BeginTransition { .. }))
    ));
}

/// N = 3, R = W = 2: of two replicas only one may be left out. The other was, and is back.
#[test]
fn a_change_that_leaves_out_who_is_back_makes_way_for_one_that_leaves_out_the_dead() {
    let mut world = world(4, 3);
    world.learners = nodes([4]);
    world.mode = RingMode::Auto {
        remove_after_ms: Some(1),
    };
    begin(
        &mut world,
        RingChange {
            remove_dead: nodes([4]),
            ..RingChange::default()
        },
    );
    world.long_dead = nodes([3, 4]);
    for node in [3, 4] {
        let dead = peer(node, OURS, false);
        world.peers.insert(NodeId(node), dead);
    }
    world.state.acked.remove(&NodeId(3));
    assert_eq!(
        decide(&world, false),
        None,
        "both are dead: nothing can be done"
    );
    world.long_dead = nodes([3]);
    let alive = peer(4, OURS, true);
    world.peers.insert(NodeId(4), alive);
    assert_eq!(
        decide(&world, false),
        Some(Propose(Command::AbortTransition {
            request: RequestId(9)
        }))
    );
}

#[test]
fn who_was_ready_and_died_blocks_without_being_named() {
    let mut world = world(3, 3);
    world.mode = RingMode::Auto {
        remove_after_ms: Some(1),
    };
    let member = new_member(4);
    apply(
        &mut world,
        &Command::AddMember {
            member: member.clone(),
        },
    );
    let (boot, nonce, earlier) = (1, 5, Vec::new());
    apply(
        &mut world,
        &Command::Announce {
            member,
            boot,
            nonce,
            earlier,
        },
    );
    world.learners = nodes([4]);
    let join = nodes([4]);
    begin(
        &mut world,
        RingChange {
            join,
            ..RingChange::default()
        },
    );
    step(&mut world);
    step(&mut world);
    acknowledge(&mut world, 0);
    let version = world.state.topology.version;
    apply(
        &mut world,
        &Command::Ready {
            member: NodeId(4),
            version,
        },
    );
    let (to, floor) = (Epoch(world.state.epoch.0 + 1), Hlc(78));
    apply(&mut world, &Command::AdvanceEpochWithFloor { to, floor });
    assert!(
        world
            .state
            .blocked_by()
            .iter()
            .all(|blocker| blocker.node != NodeId(4))
    );
    assert_eq!(decide(&world, false), None, "the others verify");
    world.long_dead = nodes([4]);
    assert_eq!(
        decide(&world, false),
        Some(Propose(Command::AbortTransition {
            request: RequestId(9)
        }))
    );
}

#[test]
fn a_new_leader_ends_the_joint_consensus_that_its_predecessor_has_left() {
    let mut promoted = world(5, 5);
    assert_eq!(decide(&promoted, true), None);
    promoted.next_voters = Some(nodes(1..=5));
    let finished = LeaderTask::SetVoters(nodes(1..=5));
    assert_eq!(decide(&promoted, true), Some(finished));
}
