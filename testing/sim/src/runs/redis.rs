//! The phases of a run with Redis clients, after the cluster is formed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use mds_types::database::{database_of, key_in};
use mds_types::limits::CLOCK_SKEW_US_MAX;
use mds_types::{Collection, FeatureLevel, Quorum};

use super::progress::{self, Keyspace};
use crate::checks::exemptions::Exemption;
use crate::checks::true_time::wall_error_us_max;
use crate::random::Random;
use crate::runs::World;
use crate::runs::programs::import;
use crate::runs::run::{Settings, bounded, draw_faults, health, plan_faults, start_backups};
use crate::runs::swarm;
use crate::workloads::redis::backups;
use crate::workloads::redis::history::{Ending, Group, Operation, Request};
use crate::workloads::redis::model::Rules;
use crate::workloads::redis::reply::Reply;
use crate::workloads::redis::search::{Verdict, check};
use crate::workloads::redis::workload::{
    DUEL_TAG, Duel, OWN_DATABASES, count_all, delete_all, draw_port, read_all,
};
use crate::world::connection::Port;
use crate::world::env::Env;
use crate::world::faults::{Action, SECOND_NS, Schedule, Traffic};
use crate::world::feature::Feature;
use crate::world::node::Process;
use crate::world::rings::RingConfig;

const SERIALIZABLE: &str =
    "each slot is strictly serializable, and keeps the order of a connection's commands";

/// A new cluster reaches the newest feature level within this time.
const LEVEL_NS_MAX: u64 = 30 * SECOND_NS;

/// After the faults, all keys are read within this time. A ring change may have to end first.
const READ_NS_MAX: u64 = 120 * SECOND_NS;

/// The link between two nodes is down throughout one run in this many.
const DUEL_ONE_IN: u64 = 3;

/// One clock is wrong by an hour throughout one run in this many.
const WRONG_CLOCK_ONE_IN: u64 = 6;

/// In one run in this many, the databases are first used during the faults.
const UNCOUNTED_ONE_IN: u64 = 3;

/// One run with backups in this many has an import, unless it begins without sequencers.
const IMPORT_ONE_IN: u64 = 2;

/// In one run with damage in this many, some writes are only on the damaged replica and one other.
const WITNESS_ONE_IN: u64 = 2;

/// One run in this many ends by deleting all keys.
const EMPTIED_ONE_IN: u64 = 8;

/// After the faults, paused nodes have resumed and delayed requests have arrived within this time.
const IN_FLIGHT_NS_MAX: u64 = 6 * SECOND_NS;

/// Orphaned pages are deleted within this time. A ring change may have to end first.
const COLLECTED_NS_MAX: u64 = 120 * SECOND_NS;

const HOUR_US: i64 = 3_600_000_000;

/// With four or five nodes, some coordinators are not replicas.
pub(crate) fn draw_nodes(random: &Random) -> usize {
    [3, 3, 4, 4, 5][random.part("nodes", 0).index(5)]
}

/// Chooses a slot's first replica, and a node that is no replica of it if there is one.
fn draw_duel(world: &World, random: &mut Random) -> Option<Duel> {
    let port = draw_port(random);
    let key = match port {
        Port::Cluster => Bytes::from_static(DUEL_TAG.as_bytes()),
        Port::Single => key_in(0, DUEL_TAG.as_bytes()),
    };
    let replicas = world.processes().next()?.holders(&key);
    let place = |node: &usize| {
        let id = world.machines[*node].id;
        let place = replicas.iter().position(|replica| Some(*replica) == id);
        place.unwrap_or(usize::MAX)
    };
    let all = 0..world.founders;
    let nodes = [all.clone().min_by_key(place)?, all.max_by_key(place)?];
    Some(Duel { port, nodes })
}

/// Faults that last as long as the clients work.
fn draw_lasting_faults(world: &mut World, random: &mut Random, for_ns: u64) -> Schedule {
    let (mut schedule, nodes) = (Schedule::new(), world.founders);
    if random.below(DUEL_ONE_IN) == 0 && !world.env.lacks(Feature::Partitions) {
        world.redis.duel = draw_duel(world, random);
    }
    if let Some([one, other]) = world.redis.duel.map(|duel| duel.nodes) {
        let cut = Action::Cut {
            name: "bridge node",
            traffic: Traffic::Everything,
            pairs: vec![(one, other), (other, one)],
            for_ns,
        };
        schedule.push((0, cut));
    }
    if random.below(WRONG_CLOCK_ONE_IN) == 0 {
        let jump = Action::ClockJump {
            node: random.index(nodes),
            by_us: [-HOUR_US, HOUR_US][random.index(2)],
            for_ns,
        };
        schedule.push((0, jump));
    }
    schedule
}

/// Asks for the sizes of databases, outside of any history. The sequencer of an unused database
/// learns from all of its replicas that it is empty. That of a used one checks its number.
fn count_databases(world: &mut World, databases: RangeInclusive<u8>) {
    let group = |database| Group {
        port: Port::Single,
        database,
        keys: Vec::new(),
        expiring: None,
        operations: Vec::new(),
    };
    let groups = std::mem::replace(&mut world.redis.groups, databases.map(group).collect());
    world.redis.finish(count_all, &mut world.env);
    bounded(world, READ_NS_MAX, "a healthy cluster answers", |world| {
        world.redis.are_idle()
    });
    world.redis.reset();
    world.redis.groups = groups;
}

pub(crate) fn await_feature_level(world: &mut World) {
    let is_current = |process: &Process| process.view().level == FeatureLevel::KNOWN;
    let invariant = "a new cluster reaches the newest feature level";
    bounded(world, LEVEL_NS_MAX, invariant, |world| {
        world.processes().all(is_current)
    });
}

/// The clients work while the faults happen.
pub(crate) fn suffer(world: &mut World, random: &Random, settings: &Settings, rings: &RingConfig) {
    await_feature_level(world);
    // With `local` as the default, only the databases are serializable.
    world.redis.avoids_cluster_port = world.config.r() == Quorum::Local;
    let deployment = world.env.deployment.clone();
    if let Some(deployment) = &deployment {
        progress::prepare(world, deployment);
    }
    if random.part("first use", 0).below(UNCOUNTED_ONE_IN) > 0 {
        count_databases(world, 1..=OWN_DATABASES);
    }
    world.redis.has_databases = true;
    let mut drawn = draw_faults(world, random, settings, rings);
    // Keys are linearizable only while R and W are majorities.
    drawn.retain(|(_, action)| !matches!(action, Action::Ring(act) if act.ends_majorities()));
    let mut lasting = random.part("lasting faults", 0);
    drawn.extend(draw_lasting_faults(world, &mut lasting, settings.faults_ns));
    if world.env.features.is_some() {
        swarm::faults::adapt(world, &mut drawn, random, settings.faults_ns);
    } else if let Some(deployment) = &deployment {
        deployment.adapt(
            &mut drawn,
            &mut random.part("deployment", 0),
            settings.faults_ns,
        );
    }
    plan_faults(world, drawn, settings);
    world.redis.start(&mut world.env);
    let mut repair = random.part("repair", 0);
    world.env.repairs.witness = (repair.below(WITNESS_ONE_IN) == 0).then_some(repair);
    let mut imports = random.part("imports", 0);
    let is_drawn = start_backups(world, random, settings) && imports.below(IMPORT_ONE_IN) == 0;
    let env = &world.env;
    if env.has(Feature::Import) || is_drawn && !env.lacks(Feature::Import) {
        // An import replaces all keys of its keyspace, and these clients have no other.
        let is_port_needed = env.has(Feature::WeakQuorums) || env.lacks(Feature::SinglePort);
        let is_database = imports.index(2) == 1 || is_port_needed;
        let keyspace = is_database.then_some(OWN_DATABASES + 1);
        world.redis.avoids_cluster_port |= keyspace.is_none();
        import::start(world, random, keyspace);
    }
    let until_ns = world.env.now_ns + settings.faults_ns;
    if world.env.features.is_some() {
        swarm::phases::start_clients(world, random);
        health::check_until(world, until_ns);
    } else {
        world.run(until_ns, |_| false);
    }
}

/// The faults end, all keys are read, and the histories are checked.
pub(crate) fn heal(world: &mut World, random: &Random) {
    let are_idle = |world: &World| world.redis.are_idle();
    world.heal();
    world.redis.stop();
    world.backups.rest();
    world.await_repair();
    if world.env.features.is_some() {
        health::check_until_served(world);
    }
    bounded(world, READ_NS_MAX, "every request ends", are_idle);
    bounded(
        world,
        READ_NS_MAX,
        "an import ends after the faults",
        |world| world.programs.have_ended(),
    );
    if world.env.violations.is_empty() {
        for group in &world.redis.groups {
            let rules = rules_of(group, &world.env);
            backups::judge(group, &world.backups.complete, rules, &mut world.env);
        }
    }
    world.redis.finish(read_all, &mut world.env);
    bounded(world, READ_NS_MAX, "a healthy cluster answers", are_idle);
    if world.env.violations.is_empty() {
        let groups = world.redis.groups.iter();
        groups.for_each(|group| judge(group, &mut world.env));
    }
    if world.env.violations.is_empty() {
        count_databases(world, 0..=0);
    }
    if random.part("page collection", 0).below(EMPTIED_ONE_IN) == 0 {
        delete_and_collect(world);
    }
}

/// Deletes all keys, and waits until garbage collection has deleted their pages.
fn delete_and_collect(world: &mut World) {
    // A request that is still on its way would create a collection after its deletion.
    world.run(world.env.now_ns + IN_FLIGHT_NS_MAX, |_| false);
    world.redis.finish(delete_all, &mut world.env);
    bounded(world, READ_NS_MAX, "a healthy cluster answers", |world| {
        world.redis.are_idle()
    });
    await_collected_pages(world, |keyspace| !progress::search::is_indexed(keyspace));
}

/// Waits until the keyspaces whose keys have been deleted have no pages.
pub(crate) fn await_collected_pages(world: &mut World, is_emptied: fn(Keyspace) -> bool) {
    let until_ns = world.env.now_ns + COLLECTED_NS_MAX;
    while world.env.violations.is_empty() {
        match live_page(world, is_emptied) {
            None => return world.env.reached.count("all pages collected"),
            Some(key) if world.env.now_ns >= until_ns => {
                let invariant = "the pages of deleted collections are collected";
                world.env.violated(invariant, format!("{key:?} is left"));
            }
            Some(_) => drop(world.run(world.env.now_ns + SECOND_NS, |_| false)),
        }
    }
}

/// A page that a majority of its replicas hold.
fn live_page(world: &World, is_emptied: fn(Keyspace) -> bool) -> Option<Bytes> {
    let mut copies: BTreeMap<Bytes, usize> = BTreeMap::new();
    for process in world.processes() {
        let records = process.all_records().unwrap_or_default().into_iter();
        let records = records.filter(|record| is_emptied(database_of(&record.key)));
        for page in records.filter(|record| record.collection() == Some(Collection::Page)) {
            let replicas = process.holders(&page.key);
            let count = copies.entry(page.key.clone()).or_default();
            *count += usize::from(replicas.contains(&process.node_id()));
            if *count > replicas.len() / 2 {
                return Some(page.key);
            }
        }
    }
    None
}

/// How far apart the clocks can be that two nodes go by.
fn clock_error_ns(env: &Env) -> u64 {
    let untouched_us = 2 * wall_error_us_max(env.now_ns);
    if !env.is_time_agreed {
        u64::MAX
    } else if env.wrong_clocks.is_empty() {
        untouched_us * 1_000
    } else {
        // A node goes by its own clock while that is within the bound of the median.
        (untouched_us + 2 * CLOCK_SKEW_US_MAX) * 1_000
    }
}

fn rules_of(group: &Group, env: &Env) -> Rules {
    Rules {
        port: group.port,
        clock_error_ns: clock_error_ns(env),
        may_lack_space: ["disk low", "disk full"]
            .iter()
            .any(|fault| env.counts.0.contains_key(fault)),
    }
}

fn judge(group: &Group, env: &mut Env) {
    let rules = rules_of(group, env);
    match (check(&group.operations, rules), group.port) {
        (Verdict::Serializable, Port::Cluster) => env.reached.count("Cluster port serializable"),
        (Verdict::Serializable, Port::Single) => env.reached.count("single port serializable"),
        (Verdict::Undecided, _) => {
            env.reached.count("history undecided");
            env.watch.exemptions.grant(Exemption::UndecidedHistory);
        }
        (Verdict::NotSerializable(stuck), _) => {
            let (keys, stuck) = (group.keys.join(" "), stuck.join("\n    "));
            let detail = format!("on {keys}, no serial order explains any of:\n    {stuck}");
            env.violated(SERIALIZABLE, detail);
        }
    }
    for operation in &group.operations {
        env.reached.count(kind_of(operation));
    }
}

/// The name under which a request counts for coverage.
fn kind_of(operation: &Operation) -> &'static str {
    let reply = match &operation.ending {
        Ending::Unknown => return "request without a result",
        Ending::Refused => return "request refused",
        Ending::Replied(reply, _) => reply,
    };
    match (&operation.request, reply) {
        (Request::Transaction(_, Some(_)), Reply::Nil) => "watched transaction aborted",
        (Request::Transaction(_, Some(_)), _) => "watched transaction committed",
        (Request::Transaction(..), _) => "transaction committed",
        (Request::Script(..), _) => "script run",
        (Request::Stored(..), _) => "stored script run",
        (Request::Single(command), Reply::Array(_)) if command.0.starts_with('B') => {
            "blocking pop served"
        }
        (Request::Single(command), Reply::Array(_)) if command.0.starts_with("XREADGROUP") => {
            "stream entry delivered"
        }
        (Request::Single(command), _) if command.0 == "FLUSHDB" => "database flushed",
        (Request::Single(_) | Request::Watch(_), _) => "command answered",
    }
}
