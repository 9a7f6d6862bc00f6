//! The administrator's commands, as the requests that the command line sends for them.

use std::collections::BTreeSet;

use mds_cluster::{
    AdminError, AdminReply, AdminRequest, MemberStage, MemberState, Quorums, RingChange,
    RingRequest,
};
use mds_types::database::{BASE_DATABASES, DatabaseCount, prefix};
use mds_types::{NodeId, Replication, RequestId, RingStage};

use super::disaster::{Disaster, Kept, replica_machines};
use crate::random::Random;
use crate::runs::World;
use crate::runs::run::{RING_NS_MAX, bounded};
use crate::world::faults::SECOND_NS;
use crate::world::node::{ControlInput, Process};

const SHOWN_AS_DOWN: &str = "destroyed nodes are reported as down";
const NEW_NODE_WAITS: &str = "a node with an empty directory becomes a waiting member";
const ACCEPTED: &str = "the manual's command for a disaster is accepted";
const STAYS: &str = "a replacement moves no data between the other nodes";
const ENDS: &str = "the manual's command for a disaster ends";

/// Gossip has noticed a death or a new node within this time.
const NOTICED_NS_MAX: u64 = 40 * SECOND_NS;

/// A node answers an administrator within this time.
const ANSWER_NS_MAX: u64 = 35 * SECOND_NS;

/// A command that is not accepted is repeated once a second, so many times.
const TRIES_MAX: usize = 30;

/// The IDs of these requests are above those of the other administrator.
const FIRST_REQUEST: u128 = 1 << 64;

/// Chooses the command as the manual says, runs it, and waits for its end.
pub(super) fn recover(world: &mut World, disaster: &Disaster, random: &mut Random) {
    let dead = &disaster.dead;
    await_down(world, dead);
    let Some(view) = world
        .newest_view()
        .filter(|_| world.env.violations.is_empty())
    else {
        return;
    };
    world.writers.inconsistent = inconsistent_databases(world);
    for database in 0..BASE_DATABASES {
        let kept = disaster.kept_of_commands(prefix(database));
        let is_named = world.writers.inconsistent.contains(&database);
        if kept == Kept::Nothing || kept == Kept::Old && is_named {
            world.env.watch.prefixes.give_up(database);
        }
    }
    let voters = &view.raft.voters;
    let living_voters = voters.iter().filter(|node| !dead.contains(node)).count();
    let command = if 2 * living_voters <= voters.len() {
        reform(world);
        "cluster reformed"
    } else if dead.len() == 1 && random.below(3) > 0 {
        replace(world, disaster);
        "destroyed node replaced"
    } else {
        remove(world, disaster);
        "destroyed nodes removed"
    };
    await_ring(world, |ring| ring.is_disjoint(dead));
    world.env.reached.count(command);
}

fn await_down(world: &mut World, dead: &BTreeSet<NodeId>) {
    bounded(world, NOTICED_NS_MAX, SHOWN_AS_DOWN, |world| {
        let mut views = world.processes().map(Process::view);
        views.all(|view| !dead.iter().any(|node| view.is_alive(*node)))
    });
}

/// `mydatastore replace zone:NAME --with zone:NAME`
pub(super) fn replace_zone(world: &mut World, disaster: &Disaster) {
    await_down(world, &disaster.dead);
    let fresh = start_empty(world, &disaster.victims);
    change_ring(world, |_| {
        RingRequest::Change(RingChange {
            join: fresh.clone(),
            remove_dead: disaster.dead.clone(),
            ..RingChange::default()
        })
    });
    await_ring(world, |ring| {
        ring.is_disjoint(&disaster.dead) && ring.is_superset(&fresh)
    });
    let of_survivors = |mut replicas: Vec<Vec<usize>>| {
        for machines in &mut replicas {
            machines.retain(|machine| !disaster.victims.contains(machine));
        }
        replicas
    };
    let before = of_survivors(disaster.replicas.clone());
    let after = of_survivors(replica_machines(world).unwrap_or_default());
    if before != after && !world.env.is_auto && world.env.violations.is_empty() {
        world
            .env
            .violated(STAYS, format!("{before:?} became {after:?}"));
    }
    world.env.reached.count("destroyed zone replaced");
}

/// The databases that `status` and `reform` name. The administrator goes on all the same.
fn inconsistent_databases(world: &World) -> Vec<u8> {
    let report = |process: &Process| process.report(&world.env);
    let reports: Vec<_> = world.processes().map(report).collect();
    let survivors: Vec<_> = reports.iter().map(Some).collect();
    let outlooks = mds_health::databases_after_loss(&survivors, DatabaseCount::BASE).into_iter();
    let inconsistent = outlooks.filter(|outlook| !outlook.consistent);
    inconsistent.map(|outlook| outlook.database).collect()
}

/// `mydatastore replace OLD --with NEW`
fn replace(world: &mut World, disaster: &Disaster) {
    let fresh = start_empty(world, &disaster.victims);
    if let Some((&dead, &with)) = disaster.dead.first().zip(fresh.first()) {
        change_ring(world, |forced| RingRequest::Replace { dead, with, forced });
    }
}

/// `mydatastore remove NODE... [--n N]`. N is lowered to what the survivors can hold.
fn remove(world: &mut World, disaster: &Disaster) {
    let Some(view) = world.newest_view() else {
        return;
    };
    let left_in = |region: Option<&String>| {
        let members = view.topology.members.iter();
        let left = members.filter(|member| !disaster.dead.contains(&member.node));
        left.filter(|member| region.is_none_or(|region| member.region == *region))
            .count() as u8
    };
    let before = &disaster.quorums;
    let n = match before.n() {
        Replication::Count(count) => Replication::Count(count.min(left_in(None))),
        Replication::ByRegion(mut counts) => {
            for (region, count) in &mut counts {
                *count = left_in(Some(region)).min(*count);
            }
            counts.retain(|_, count| *count > 0);
            Replication::ByRegion(counts)
        }
    };
    let quorums = match n {
        _ if n == before.n() => None,
        Replication::Count(_) => Some(Quorums::new(n, None, None)),
        Replication::ByRegion(_) => Some(before.changed(Some(n), None, None)),
    };
    change_ring(world, |forced| {
        RingRequest::Change(RingChange {
            remove_dead: disaster.dead.clone(),
            quorums: quorums.clone(),
            forced,
            ..RingChange::default()
        })
    });
}

/// `mydatastore reform --yes`: the preview, and then the request that confirms it.
fn reform(world: &mut World) {
    world.env.watch.expect_successor();
    insist(world, |world| {
        let outlook = match ask(world, AdminRequest::Reform { lost: None })? {
            AdminReply::Outlook(outlook) => outlook,
            other => return Err(AdminError::Invalid(format!("no preview: {other:?}"))),
        };
        let lost = Some(outlook.lost_nodes());
        ask(world, AdminRequest::Reform { lost })
    });
}

/// `mydatastore join NODE... --n N`, with empty directories and the N of before.
pub(super) fn rebuild(world: &mut World, disaster: &Disaster) {
    let mut machines = disaster.victims.clone();
    machines.retain(|node| world.machines[*node].is_bare);
    if machines.is_empty() {
        return;
    }
    let fresh = start_empty(world, &machines);
    change_ring(world, |_| {
        RingRequest::Change(RingChange {
            join: fresh.clone(),
            quorums: Some(disaster.quorums.clone()),
            ..RingChange::default()
        })
    });
    await_ring(world, |ring| ring.is_superset(&fresh));
    world.env.reached.count("destroyed nodes rebuilt");
}

/// Starts nodes with empty directories on these machines, and waits until they are members.
fn start_empty(world: &mut World, machines: &[usize]) -> BTreeSet<NodeId> {
    for &node in machines {
        world.machines[node].is_bare = false;
        world.start(node);
    }
    let ids = machines.iter().filter_map(|node| world.machines[*node].id);
    let fresh: BTreeSet<NodeId> = ids.collect();
    world.env.welcome.extend(&fresh);
    bounded(world, NOTICED_NS_MAX, NEW_NODE_WAITS, |world| {
        let mut new = world.processes().filter(|p| fresh.contains(&p.node_id()));
        new.all(|p| {
            matches!(
                p.view().standing,
                MemberState::Waiting | MemberState::Active
            )
        })
    });
    fresh
}

/// Requests a ring change. It is forced only after a refusal that says so.
fn change_ring(world: &mut World, change: impl Fn(bool) -> RingRequest) {
    // In auto mode the leader may have begun a change of its own to the same end.
    let is_auto = world.env.is_auto;
    let request = RequestId(FIRST_REQUEST + u128::from(world.env.now_ns));
    let mut is_forced = false;
    insist(world, |world| {
        let mut change = change(is_forced);
        if is_auto {
            omit_removed(world, &mut change);
        }
        let mut later = change.clone();
        let answer = ask(
            world,
            AdminRequest::Ring {
                request,
                ask: change,
            },
        );
        match answer {
            Err(AdminError::Refused(reason)) if reason.contains("force the change") => {
                is_forced = true;
                Err(AdminError::Refused(reason))
            }
            Err(refusal) if is_auto && omit_removed(world, &mut later) => Err(refusal),
            Err(AdminError::Refused(_)) if is_auto => ask(world, AdminRequest::TransitionStatus),
            Err(AdminError::NotYet(reason)) if is_auto && reason.contains("or abort it") => {
                abort_blocked_change(world);
                Err(AdminError::NotYet(reason))
            }
            answer => answer,
        }
    });
    if is_forced {
        world.env.reached.count("ring change forced");
    }
}

/// If auto mode has removed some of the nodes of a `remove`, the administrator names only the
/// others. Returns whether the request has changed.
fn omit_removed(world: &World, request: &mut RingRequest) -> bool {
    let (RingRequest::Change(change), Some(view)) = (request, world.newest_view()) else {
        return false;
    };
    let mut left = change.remove_dead.clone();
    left.retain(|node| view.members.contains_key(node));
    let has_changed = !left.is_empty() && left != change.remove_dead;
    if has_changed {
        change.remove_dead = left;
    }
    has_changed
}

/// `mydatastore transition abort`, if the change waits for a node that is down. The leader may
/// begin to remove one destroyed node before gossip has noticed the death of another.
fn abort_blocked_change(world: &mut World) {
    let Some(view) = world.newest_view() else {
        return;
    };
    let mut blockers = view.transition.blocked_by.iter();
    if let Some(request) = view.transition.request
        && blockers.any(|blocker| !view.is_alive(blocker.node))
    {
        let abort = AdminRequest::Ring {
            request,
            ask: RingRequest::Abort,
        };
        // If this fails, the command is put off again.
        let _ = ask(world, abort);
    }
}

/// Repeats a command until it is accepted.
fn insist(
    world: &mut World,
    mut command: impl FnMut(&mut World) -> Result<AdminReply, AdminError>,
) {
    for tries_left in (0..TRIES_MAX).rev() {
        if !world.env.violations.is_empty() {
            return;
        }
        match command(world) {
            Ok(_) => return,
            Err(error) if tries_left == 0 => world.env.violated(ACCEPTED, error.to_string()),
            Err(_) => world.run_for(SECOND_NS),
        }
    }
}

/// Sends a request to the first node of the ring that runs, and waits for the answer.
fn ask(world: &mut World, request: AdminRequest) -> Result<AdminReply, AdminError> {
    let is_on_ring = |process: &Process| process.view().standing == MemberState::Active;
    let mut machines = world.machines.iter();
    let node = machines.position(|machine| machine.process.as_ref().is_some_and(is_on_ring));
    let node = node.ok_or(AdminError::NoCluster)?;
    world
        .env
        .line(|| format!("node {} receives {request:?}", node + 1));
    world.env.watch.init = None;
    world.control(node, ControlInput::Admin(request));
    let until_ns = world.env.now_ns + ANSWER_NS_MAX;
    world.run(until_ns, |world| world.env.watch.init.is_some());
    let answer = world.env.watch.init.take();
    answer.unwrap_or(Err(AdminError::NoLeader))
}

/// `--wait`: all nodes run, and know a settled ring with the wanted members.
fn await_ring(world: &mut World, is_wanted: impl Fn(&BTreeSet<NodeId>) -> bool) {
    let knows = |process: &Process| {
        let view = process.view();
        let has_left = (view.members.get(&view.me)).is_some_and(|m| m.stage == MemberStage::Left);
        let ring = || view.topology.members.iter().map(|m| m.node).collect();
        let is_stable = view.transition.stage == RingStage::Stable && view.rings.settled;
        has_left || (is_stable && is_wanted(&ring()))
    };
    let is_done = |world: &World| {
        let mut there = world.machines.iter().filter(|machine| !machine.is_bare);
        there.all(|machine| machine.process.as_ref().is_some_and(knows))
    };
    let until_ns = world.env.now_ns + RING_NS_MAX;
    if !world.run(until_ns, is_done) && world.env.violations.is_empty() {
        let change = world.newest_view().map(|view| view.transition.clone());
        let detail = format!("not within {} s: {change:?}", RING_NS_MAX / SECOND_NS);
        world.env.violated(ENDS, detail);
    }
    if let Some(view) = world.newest_view() {
        world.receive_members(&view);
    }
}
