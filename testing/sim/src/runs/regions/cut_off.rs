//! A run on a good network, in which one region is cut off for many epochs.
//!
//! **Invariants**
//!
//! 1. While nothing fails, the value of a write enters each other region with replicas once.
//! 2. An `each` write succeeds although its relay reaches no other replica.
//! 3. Requests on keys that are only used with `local` succeed at the first attempt and at local
//!    speed: in every region, before the cut, during it, and while the links return. The exception
//!    is a node that is two epochs behind its region during the cut, whose writes are refused.
//!    These epochs are shorter than an election, so the loss of Raft's leader can cause that.

use std::cell::RefCell;

use mds_node::CLOSED_BEHIND;

use super::{restarts, voters};
use crate::checks::exemptions::Exemption;
use crate::checks::history::{Ending, Operation};
use crate::random::Random;
use crate::runs::World;
use crate::runs::redis::await_feature_level;
use crate::runs::run::{bounded, is_complete};
use crate::workloads::client::is_local_key;
use crate::world::faults::{Action, MILLISECOND_NS, SECOND_NS, Traffic, around};
use crate::world::regions::Layout;
use crate::world::regions::crossings::Crossings;
use crate::world::regions::layout::RETURN_NS_MAX;

const CROSSES_ONCE: &str = "a value crosses to another region once";
const RELAY_IS_BYPASSED: &str = "a write succeeds although its relay is silent";
const REGIONS_SERVE: &str =
    "local requests succeed at local speed, also in a region that is cut off";
const HEALTHY_ANSWERS: &str = "a healthy cluster answers";

/// Within this time nodes have measured their round trips, or recovered from a short cut.
const QUIET_NS: u64 = 4 * SECOND_NS;

/// A client's request has ended within this time, with all its attempts.
const REQUEST_NS_MAX: u64 = 20 * SECOND_NS;

/// The region is cut off for so many epochs.
const CUT_EPOCHS: u64 = 20;

/// A node receives Raft's log this long after the first link has returned.
const LOG_DELAY_NS: u64 = 2 * RETURN_NS_MAX;

/// The clients go on for so long after the last link has returned. By then the region has closed
/// its old epoch.
const REUNITED_NS: u64 = 12 * SECOND_NS;

/// A local request needs a few messages within its region and a few syncs, of up to 2 ms each.
const LOCAL_NS_MAX: u64 = 50 * MILLISECOND_NS;

pub(crate) fn suffer(world: &mut World, random: &Random, layout: &Layout) {
    let random = &mut random.part("cut off", 0);
    await_feature_level(world);
    voters::await_spread(world);
    world.run_for(QUIET_NS);
    for region in layout.regions() {
        let nodes = layout.nodes_of(region);
        check_crossings(world, layout, nodes.start + random.index(nodes.len()));
    }
    if let Some(region) = layout.regions().find(|it| layout.replicas_of(*it) > 1) {
        check_silent_relay(world, layout, region);
    }

    let first = world.clients.history.operations.len();
    world.clients.work(&mut world.env);
    world.counters.crowd.begin(&mut world.env);
    world.weak_writers.begin(&mut world.env);
    world.run_for(random.between(SECOND_NS, 2 * SECOND_NS));
    let cut_ns = CUT_EPOCHS * layout.epoch_ms * MILLISECOND_NS;
    for cut in layout.cut(random.index(layout.regions().len()), cut_ns, random) {
        world.act(cut);
    }
    let lags = run_noting_lags(world, layout, cut_ns);
    delay_raft_log(world, layout);
    world.run_for(RETURN_NS_MAX + REUNITED_NS);
    if world.env.violations.is_empty() {
        check_served(world, layout, first, &lags);
    }
    if world.env.violations.is_empty() {
        restarts::restart_during_cut(world, layout, random);
    }
}

/// Runs the world. Returns, for each region, the times at which one of its nodes knew of an epoch
/// that closes its neighbour's.
fn run_noting_lags(world: &mut World, layout: &Layout, for_ns: u64) -> Vec<Vec<u64>> {
    let lags = RefCell::new(vec![Vec::new(); layout.regions().len()]);
    world.run(world.env.now_ns + for_ns, |world| {
        let has_lag = |region: usize| {
            let processes = layout.nodes_of(region);
            let processes = processes.filter_map(|node| world.machines[node].process.as_ref());
            let epochs = processes.map(|process| process.view().epoch.0);
            epochs.clone().min().map(|oldest| oldest + CLOSED_BEHIND) <= epochs.max()
        };
        for region in layout.regions().filter(|region| has_lag(*region)) {
            lags.borrow_mut()[region].push(world.env.now_ns);
        }
        false
    });
    lags.into_inner()
}

/// One of the nodes that are behind in epochs receives Raft's log later than its neighbours.
/// Without this, they would pass the log on to it at once.
fn delay_raft_log(world: &mut World, layout: &Layout) {
    let epoch_of = |node: &usize| Some(world.machines[*node].process.as_ref()?.view().epoch);
    let newest = world.newest_view().map(|view| view.epoch.0);
    let regions = layout.regions().filter(|it| layout.replicas_of(*it) > 1);
    let is_behind = |node: &usize| epoch_of(node).map(|it| it.0 + CLOSED_BEHIND) < newest;
    if let Some(node) = regions.flat_map(|it| layout.nodes_of(it)).find(is_behind) {
        world.act(Action::Cut {
            name: "Raft's log delayed after a cut",
            traffic: Traffic::Control,
            pairs: around(node, world.machines.len()),
            for_ns: LOG_DELAY_NS,
        });
    }
}

fn is_served_at_once(operation: &Operation) -> bool {
    matches!(
        operation.ending,
        Ending::Read { .. } | Ending::Written { .. }
    ) && !operation.is_repeated
}

/// Writes a value with `each` through a node, and counts its copies until all replicas have it.
/// The invariant is violated unless the first attempt succeeds.
fn probe(
    world: &mut World,
    layout: &Layout,
    node: usize,
    invariant: &'static str,
) -> Option<Crossings> {
    let number = world.clients.history.operations.len();
    let value = world.clients.probe(node, &mut world.env);
    world.env.crossings = Some(Crossings::of(value));
    bounded(world, REQUEST_NS_MAX, invariant, |it| it.clients.are_idle());
    // A coordinator that misses an acknowledgement sends the value again within this time.
    world.run_for((2 * layout.farthest_ms() + 250) * MILLISECOND_NS);
    let write = &world.clients.history.operations[number];
    if world.env.violations.is_empty() && !is_served_at_once(write) {
        let detail = format!("#{number} through node {}: {write:?}", node + 1);
        world.env.violated(invariant, detail);
    }
    (world.env.crossings.take()).filter(|_| world.env.violations.is_empty())
}

/// Invariant 1.
fn check_crossings(world: &mut World, layout: &Layout, node: usize) {
    // The first relayed write on a link may overtake its coordinator's greeting, and be sent again.
    probe(world, layout, node, HEALTHY_ANSWERS);
    let Some(crossings) = probe(world, layout, node, HEALTHY_ANSWERS) else {
        return;
    };
    for region in layout.regions() {
        let is_due = layout.replicas_of(region) > 0 && !layout.nodes_of(region).contains(&node);
        let copies = crossings.copies_into(region);
        if copies != usize::from(is_due) {
            let detail = format!("{copies} copies from node {} to region {region}", node + 1);
            return world.env.violated(CROSSES_ONCE, detail);
        }
    }
    world.env.reached.count("value crossed once");
}

/// Invariant 2: the nodes of this region cannot exchange data with each other.
fn check_silent_relay(world: &mut World, layout: &Layout, region: usize) {
    let inside = layout.nodes_of(region);
    let pairs = (inside.clone()).flat_map(|one| inside.clone().map(move |other| (one, other)));
    let pairs: Vec<_> = pairs.filter(|(one, other)| one != other).collect();
    let outside = inside.end % world.machines.len();
    // These epochs are so short that the write has to begin with one, or it would outlive its own.
    let epoch_of = |world: &World| Some(world.machines[outside].process.as_ref()?.view().epoch);
    let before = epoch_of(world);
    bounded(world, REQUEST_NS_MAX, HEALTHY_ANSWERS, |world| {
        epoch_of(world) > before
    });
    world.env.cut(Traffic::Data, &pairs);
    probe(world, layout, outside, RELAY_IS_BYPASSED);
    world.env.mend(Traffic::Data, &pairs);
    world.env.reached.count("silent relay bypassed");
    world.run_for(QUIET_NS);
    bounded(world, REQUEST_NS_MAX, HEALTHY_ANSWERS, is_complete);
}

/// Invariant 3, for the operations from this number on. In a region without replicas, `local` is a
/// majority of all.
fn check_served(world: &mut World, layout: &Layout, first: usize, lags_ns: &[Vec<u64>]) {
    let operations = world.clients.history.operations.iter().enumerate();
    for (number, operation) in operations.skip(first) {
        let Some(region) = operation.regional.map(|regional| regional.region) else {
            continue;
        };
        if layout.replicas_of(region) == 0 || !is_local_key(&operation.key) {
            continue;
        }
        let took_ns = operation.returned_ns.unwrap_or(world.env.now_ns) - operation.invoked_ns;
        let lasted = operation.invoked_ns..=operation.invoked_ns + took_ns;
        let has_lagged = || lags_ns[region].iter().any(|at_ns| lasted.contains(at_ns));
        let exemptions = &world.env.watch.exemptions;
        let has_failed = operation.ending != Ending::Pending
            && !is_served_at_once(operation)
            && !exemptions.grant_if(Exemption::EpochLag, has_lagged());
        if has_failed || took_ns > LOCAL_NS_MAX {
            let detail = format!("#{number} took {took_ns} ns: {operation:?}");
            return world.env.violated(REGIONS_SERVE, detail);
        }
        world.env.reached.count("local request served");
    }
}
