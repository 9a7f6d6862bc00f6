//! A sick network must be no worse than a sick disk.
//!
//! **Invariants**
//!
//! 1. Some seconds after one node has begun to lose packets, the clients of the other nodes are
//!    served as if it were down, and health is not well. The other nodes stay ready.
//! 2. A node that loses so many packets that its own clients fail is not ready.
//! 3. Clients that send more than the links carry are slowed down. Neither they nor any other
//!    client gets an error.

use super::probes::Demand;
use super::{FIRST_CLIENT, WAIT_NS_MAX, await_service, replicas};
use crate::random::Random;
use crate::runs::World;
use crate::runs::run::health;
use crate::workloads::redis::reply::Reply;
use crate::world::deployment::Deployment;
use crate::world::faults::SECOND_NS;
use crate::world::sick_links::LinkFault;

const READY: &str = "a node is ready if and only if its network lets it serve";
const SLOWED: &str = "a client that sends more than the links carry is slowed down";

/// The nodes have this long to notice lost packets. Then their clients are watched for so long.
const NOTICE_NS: u64 = 10 * SECOND_NS;
const WATCHED_NS: u64 = 10 * SECOND_NS;

/// A node has regained its roles after this long.
const QUIET_NS: u64 = 12 * SECOND_NS;

/// From this share of lost packets on, a node cannot serve its own clients.
const HOPELESS_PPM: u32 = 300_000;

/// A flood takes 5 s over thin links, which is more than two timeouts.
const FLOOD_COMMANDS: usize = 200;
const FLOOD_VALUE_BYTES: usize = 30_000;
const FLOOD_NS_MAX: u64 = 60 * SECOND_NS;

/// Beside a flood, each of a command's round trips may wait for a full window.
const FLOODED_WAIT_NS_MAX: u64 = 4 * SECOND_NS;

/// What happens to the links of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkTrial {
    /// One node loses packets.
    Loss,
    /// One client sends far more than thin links carry.
    Flood,
}

/// A third of the runs has a node that loses packets, and another third a flood.
pub(super) fn suffer(world: &mut World, random: &mut Random, deployment: &Deployment) {
    // A node that refuses large values would leave their writes without a healthy majority.
    if deployment.has_unequal_limits() {
        return;
    }
    match random.below(3) {
        0 => suffer_trial(world, random, LinkTrial::Loss),
        1 => suffer_trial(world, random, LinkTrial::Flood),
        _ => {}
    }
}

pub(super) fn suffer_trial(world: &mut World, random: &mut Random, trial: LinkTrial) {
    match trial {
        LinkTrial::Loss => suffer_loss(world, random),
        LinkTrial::Flood => suffer_flood(world, random),
    }
}

/// Whether each key has a majority without one node, and the cluster serves.
fn begin(world: &mut World) -> bool {
    let is_whole = |world: &World| {
        let mut machines = world.machines.iter();
        machines.all(|machine| machine.process.is_some()) && world.is_ring_at_rest()
    };
    world.probes.demand(|_| Demand::Nothing);
    await_service(world);
    world.env.violations.is_empty()
        && replicas(world) >= 3
        && world.machines.len() >= 3
        && is_whole(world)
}

/// One node loses packets for a while.
fn suffer_loss(world: &mut World, random: &mut Random) {
    if !begin(world) {
        return;
    }
    let sick = random.index(world.machines.len());
    let fault = LinkFault::draw_loss(random);
    world.probes.context = format!("the links of node {} are {fault:?}", sick + 1);
    world.act(fault.action(sick, NOTICE_NS + WATCHED_NS + 2 * SECOND_NS));
    world.run_for(NOTICE_NS);
    world.probes.demand(|node| {
        if node == sick {
            Demand::Nothing
        } else {
            Demand::Everything(WAIT_NS_MAX)
        }
    });
    health::check_until(world, world.env.now_ns + WATCHED_NS);
    let may_serve = matches!(fault, LinkFault::Lossy(..HOPELESS_PPM));
    for node in (0..world.machines.len()).filter(|node| *node != sick || !may_serve) {
        let process = world.machines[node].process.as_ref();
        let report = process.map(|process| process.report(&world.env));
        if let Some(report) = report.filter(|report| report.ready == (node == sick)) {
            let detail = format!("node {} is {}", node + 1, report.reason);
            world.violated_progress(READY, &detail);
        }
    }
    world.env.reached.count("served beside a lossy node");
    world.run_for(QUIET_NS);
    world.probes.demand(|_| Demand::Nothing);
}

/// One client writes or publishes far more than thin links carry.
fn suffer_flood(world: &mut World, random: &mut Random) {
    if !begin(world) {
        return;
    }
    let value = "v".repeat(FLOOD_VALUE_BYTES);
    let is_publisher = random.below(2) == 0;
    let command = |number| {
        if is_publisher {
            format!("PUBLISH flood {value}")
        } else {
            format!("SET flood-{number} {value}")
        }
    };
    let commands = Vec::from_iter((0..FLOOD_COMMANDS).map(command));
    let node = random.index(world.machines.len());
    world.probes.context = format!("{:.9} floods thin links at node {}", commands[0], node + 1);
    for machine in 0..world.machines.len() {
        world.act(LinkFault::THIN.action(machine, FLOOD_NS_MAX));
    }
    (world.probes).demand(|_| Demand::Everything(FLOODED_WAIT_NS_MAX));
    send_all(world, node, &commands);
    // A publisher that was not slowed down has its replies long before the links are empty.
    world.run_for(2 * FLOODED_WAIT_NS_MAX);
    world.probes.demand(|_| Demand::Nothing);
    for machine in 0..world.machines.len() {
        world.env.network.sick.end(machine, LinkFault::THIN);
    }
    if !is_publisher {
        let deletions = (0..FLOOD_COMMANDS).map(|number| format!("DEL flood-{number}"));
        send_all(world, node, &Vec::from_iter(deletions));
    }
    world.env.reached.count("served beside a flood");
}

/// Sends one pipeline to the Cluster port of a node. All of it has to succeed.
fn send_all(world: &mut World, node: usize, commands: &[String]) {
    let sessions = &mut world.probes.sessions;
    let id = sessions.open(FIRST_CLIENT, node, None, &mut world.env);
    sessions.send(id, commands, &mut world.env);
    world.run(world.env.now_ns + FLOOD_NS_MAX, |world| {
        let replies = world.probes.sessions.replies(id);
        replies.is_none_or(|replies| replies.len() == commands.len())
    });
    let replies = world.probes.sessions.take_replies(id);
    world.probes.sessions.close(id, &mut world.env);
    let is_error = |reply: &&Reply| matches!(reply, Reply::Error(_));
    if let Some(error) = replies.iter().find(is_error) {
        world.violated_progress(SLOWED, &format!("it got {error:?}"));
    } else if replies.len() < commands.len() {
        world.violated_progress(SLOWED, &format!("it got {} replies", replies.len()));
    }
}
