//! Checks that a cluster with a [drawn configuration](crate::world::deployment) makes progress.
//!
//! **Invariants**
//!
//! 1. While a majority of each key's replicas is healthy, a client of a healthy node waits at most
//!    a second and gets no error. A single node with a slow disk is only slow, and one without
//!    space serves reads ([`probes`]).
//! 2. Expired keys are deleted, also while one replica is sick. After `FLUSHALL` every record
//!    leaves every store ([`contents`]).
//! 3. A cache stays within its limit, also while one replica is sick, and keeps as many keys as
//!    Redis would ([`cache`]).
//! 4. `KEYS`, `SCAN` and `DBSIZE` show what the stores hold ([`contents`]).
//! 5. A write through any node wakes a blocked client and notifies subscribers. A client that has
//!    left takes nothing ([`waiting`]).
//! 6. Health is true ([`crate::runs::run::health`]).
//! 7. A subscriber gets every message in order, or is disconnected ([`pubsub`]).
//! 8. A sick network is no worse than a sick disk ([`links`]).
//! 9. Search indexes agree with their documents, and their builds finish ([`search`]).
//!
//! [`sessions`] has the connections of all these clients. This file has the phases of a run.

mod cache;
mod contents;
mod links;
mod mixed_cache;
mod probes;
pub(crate) mod pubsub;
pub(crate) mod search;
mod sessions;
mod volatile_cache;
mod waiting;

use crate::random::Random;
use crate::runs::World;
use crate::runs::redis::await_feature_level;
use crate::runs::run::{bounded, health};
use crate::workloads::redis::history::library;
use crate::world::deployment::Deployment;
use crate::world::faults::SECOND_NS;
use crate::world::faults::sickness::Sickness;
use crate::world::feature::Feature;
pub(crate) use contents::flush_and_await_empty_stores;
pub use links::LinkTrial;
pub(crate) use mixed_cache::check_mixed_cache;
use probes::Demand;
pub(crate) use probes::{FIRST_CLIENT, Probes};
pub(crate) use sessions::{Keyspace, Sessions};
pub(crate) use volatile_cache::check_volatile_cache;

/// The longest wait of a client while a majority is healthy.
const WAIT_NS_MAX: u64 = SECOND_NS;

/// On a single node a command waits for at most so many slow reads and syncs: its own, and those
/// of the other probes before it.
const SLOW_STEPS_MAX: u64 = 20;

/// The clients work for up to this time before a node gets sick, and for this time after its
/// recovery.
const CALM_NS: u64 = 2 * SECOND_NS;

/// How long a node is sick, and for how much of that time the clients add keys that have to be
/// evicted or to expire. The others have the rest of the time to delete them.
const SICK_NS: u64 = 12 * SECOND_NS;
const FILLING_NS: u64 = 3 * SECOND_NS;

/// A ring change ends within this time, unless faults hold it up.
const RING_NS_MAX: u64 = 90 * SECOND_NS;
const RING_ENDS: &str = "a ring change finishes";

/// After the faults, every client is served within this time.
const RECOVERY_NS_MAX: u64 = 30 * SECOND_NS;

/// Sets up what the clients need, and starts the probes. Nothing is demanded for them yet.
pub(super) fn prepare(world: &mut World, deployment: &Deployment) {
    sessions::insist_on_words(world, None, &["FUNCTION", "LOAD", "REPLACE", &library()]);
    if let Some(cache) = deployment.cache {
        cache::set_limit(world, cache);
        if world.env.has(Feature::Search) {
            search::make_cache(world);
        }
    }
    for node in 0..world.founders {
        world.probes.add_to(node, deployment, &mut world.env);
    }
}

/// Only the links are sick.
pub(crate) fn suffer_links(
    world: &mut World,
    random: &Random,
    deployment: &Deployment,
    trial: LinkTrial,
) {
    await_feature_level(world);
    prepare(world, deployment);
    links::suffer_trial(world, &mut random.part("sickness", 0), trial);
}

/// The ring changes while all nodes are healthy. Then one node is sick for a while.
pub(crate) fn suffer(world: &mut World, random: &Random, deployment: &Deployment) {
    await_feature_level(world);
    prepare(world, deployment);
    await_service(world);
    world.probes.demand(|_| Demand::Everything(WAIT_NS_MAX));
    change_ring(world, deployment);
    if let Some(cache) = deployment.cache.filter(|it| it.is_large) {
        return cache::fill_large(world, cache);
    }
    let mut random = random.part("sickness", 0);
    world.run_for(random.between(CALM_NS / 2, CALM_NS));
    // An oversized value that is in flight when a node gets sick has no healthy majority if another
    // node is short of memory. A batch cannot be withdrawn, so its database would wait.
    if (0..world.machines.len()).any(|node| deployment.limits(node).is_short_of_memory) {
        world.probes.oversized_from_ns = world.env.now_ns + 2 * WAIT_NS_MAX;
        world.run_for(WAIT_NS_MAX);
    }
    if !world.env.violations.is_empty() {
        return;
    }

    let (sick, sickness) = (
        random.index(world.machines.len()),
        Sickness::draw(&mut random),
    );
    let replicas = replicas(world);
    let is_alone = world.machines.len() == 1;
    let has_majority = replicas >= 3;
    world
        .env
        .line(|| format!("node {} is sick: {sickness:?}", sick + 1));
    world.probes.context = format!("N is {replicas}, and node {} is {sickness:?}", sick + 1);
    world.probes.demand(|node| match sickness {
        _ if is_alone => demand_of_single_node(sickness),
        _ if node == sick || !has_majority => Demand::Nothing,
        _ => Demand::Everything(WAIT_NS_MAX),
    });
    for action in sickness.actions(sick, SICK_NS) {
        world.act(action);
    }
    let began_ns = world.env.now_ns;
    world.probes.fills_until_ns = began_ns + FILLING_NS;
    world.probes.add_late_readers(&mut world.env);
    // The last assessment may take more than a second.
    health::check_until(world, began_ns + SICK_NS - 2 * SECOND_NS);
    if has_majority {
        contents::check_expired(world, sick);
        cache::check_limit(world, deployment.cache, Some(sick));
        world.env.reached.count("served beside a sick node");
    }
    world.run(began_ns + SICK_NS + CALM_NS, |_| false);
    world.heal();
    links::suffer(world, &mut random, deployment);
}

fn demand_of_single_node(sickness: Sickness) -> Demand {
    match sickness {
        Sickness::Slow(_, by_ns) => Demand::Everything(WAIT_NS_MAX + SLOW_STEPS_MAX * by_ns),
        Sickness::LowDisk(_) | Sickness::FullDisk => Demand::Reads(WAIT_NS_MAX),
        Sickness::Hung(_) | Sickness::Unreadable | Sickness::FailedSync | Sickness::Down => {
            Demand::Nothing
        }
    }
}

fn replicas(world: &World) -> u8 {
    let view = world.newest_view();
    let config = view.as_ref().and_then(|view| view.config.as_ref());
    config.map_or(0, |config| config.replicas)
}

fn change_ring(world: &mut World, deployment: &Deployment) {
    world.look_after_ring();
    for (act, wanted) in deployment.changes() {
        world.probes.context = format!("N changes from {} to {wanted}", replicas(world));
        world.act_on_ring(act);
        bounded(world, RING_NS_MAX, RING_ENDS, |world| {
            replicas(world) == wanted && world.is_ring_at_rest()
        });
    }
    world.probes.context = format!("N is {}, and no node is sick", replicas(world));
    for node in world.founders..world.machines.len() {
        world.probes.add_to(node, deployment, &mut world.env);
    }
    world.probes.demand(|_| Demand::Everything(WAIT_NS_MAX));
}

/// Waits until every probe of a running node has been served once more.
fn await_service(world: &mut World) {
    let since_ns = world.env.now_ns;
    let invariant = "every client of a healthy cluster is served";
    bounded(world, RECOVERY_NS_MAX, invariant, |world| {
        let mut unserved = world.probes.unserved_since(since_ns);
        unserved.all(|node| world.machines[node].is_bare)
    });
}

/// The checks of a cluster whose faults have ended.
pub(crate) fn check_recovered(world: &mut World, random: &Random, deployment: &Deployment) {
    if deployment.cache.is_some_and(|it| it.is_large) {
        // The oracle would take minutes to watch so many tombstones leave.
        return;
    }
    end_probes(world);
    check_contents(world, random);
    flush_and_await_empty_stores(world);
}

/// After the faults, every probe is served once more, and stops.
pub(crate) fn end_probes(world: &mut World) {
    world.probes.context = "the faults have ended".to_owned();
    world.probes.fills_until_ns = 0;
    await_service(world);
    world.probes.stop();
    bounded(world, RING_NS_MAX, RING_ENDS, World::is_ring_at_rest);
    world.probes.context = format!("N is {}, and the faults have ended", replicas(world));
}

/// Checks what a cluster at rest holds and shows, and that it calls itself well.
pub(crate) fn check_contents(world: &mut World, random: &Random) {
    let mut random = random.part("recovered", 0);
    contents::await_agreement(world);
    if let Some(cache) = world.env.deployment.as_ref().and_then(|drawn| drawn.cache) {
        cache::check_recovered(world, cache);
    }
    contents::check_listings(world);
    waiting::check_workers(world, &mut random);
    waiting::check_notifications(world);
    health::check_healed(world);
}
