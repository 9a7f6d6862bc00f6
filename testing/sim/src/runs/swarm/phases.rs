//! The steps that a run with features adds to a run with Redis clients.

use super::Feature;
use crate::checks::history::Ending;
use crate::random::Random;
use crate::runs::World;
use crate::runs::programs::restore;
use crate::runs::run::{self, health};
use crate::runs::{progress, redis};

/// One run in this many ends by flushing all data, and waits for empty stores.
const FLUSHED_ONE_IN: u64 = 8;

/// Starts the clients that work beside the Redis clients, as the faults begin.
pub(crate) fn start_clients(world: &mut World, random: &Random) {
    if world.founders >= 4 {
        world.env.reached.count("cluster of four or more nodes");
    }
    if world.founders > 1 && world.config.replicas < 3 {
        world.env.reached.count("several nodes with N below 3");
    }
    if world.env.has(Feature::WeakQuorums) {
        world.clients.history.shares_stores = true;
        world.clients.work(&mut world.env);
        world.weak_writers.begin(&mut world.env);
    }
    if world.env.has(Feature::PubSub) {
        world.pubsub.start(world.founders, &mut world.env);
    }
    if world.env.has(Feature::Search) {
        world.searchers.start(world.founders, &mut world.env);
        if world.env.has(Feature::Backups) {
            restore::start(world, random);
        }
    }
    if world.env.has(Feature::StalledBackup) {
        health::backup::stall(world, random);
    }
}

/// The faults end, and each kind of client has its checks.
pub(crate) fn heal(world: &mut World, random: &Random) {
    world.clients.rest();
    world.weak_writers.crowd.rest();
    world.searchers.rest();
    redis::heal(world, random);
    progress::pubsub::check_delivered(world);
    health::backup::check_reported(world);
    progress::end_probes(world);
    if world.env.has(Feature::Search) && world.env.violations.is_empty() {
        progress::search::check_recovered(world);
    }
    // This comes before the record that the core's checks remove from an engine. A cache counts
    // that record twice once the scrub has restored it.
    if world.env.violations.is_empty() {
        progress::check_contents(world, random);
    }
    if world.env.has(Feature::WeakQuorums) && world.env.violations.is_empty() {
        world.clients.work(&mut world.env);
        run::heal(world);
        let operations = world.clients.history.operations.iter();
        let weak = operations.filter(|operation| {
            matches!(operation.ending, Ending::Written { .. }) && operation.write_quorum == 1
        });
        let count = weak.count() as u64;
        world.env.reached.add("weak write acknowledged", count);
    }
    if world.env.violations.is_empty() && random.part("flush", 0).below(FLUSHED_ONE_IN) == 0 {
        progress::flush_and_await_empty_stores(world);
    }
}
