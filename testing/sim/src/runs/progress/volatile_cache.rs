//! A database with `volatile-lru`, in which keys without a TTL are the oldest and take more than
//! the limit. In some runs it has had `allkeys-lru` before, and in some its sequencer restarts.
//!
//! **Invariants**
//!
//! 1. No key without a TTL is evicted: neither one that has lost its TTL, nor a hash whose fields
//!    all expire.
//! 2. The keys with a TTL stay within the limit, and use at least half of it.

use mds_cluster::RingRequest;
use mds_types::EvictionPolicy;
use mds_types::database::client_key;

use super::cache::{WITHIN, agree_on_limit};
use super::contents::live_keys;
use super::sessions::insist;
use super::{RING_ENDS, RING_NS_MAX};
use crate::random::Random;
use crate::runs::World;
use crate::runs::run::{bounded, is_complete};
use crate::workloads::redis::reply::Reply;
use crate::world::faults::{Action, MILLISECOND_NS, SECOND_NS};

const KEPT: &str = "a key without a TTL is never evicted by volatile-lru";
const USED: &str = "keys without a TTL do not count against volatile-lru";

/// No other client uses this database.
const DATABASE: u8 = 12;

/// The start of the names of the keys with a TTL.
const EXPIRING: &str = "expiring";

/// No key expires during a run.
const TTL_S: u64 = 1_000_000;

const RESTART_NS: u64 = 100 * MILLISECOND_NS;

/// The excess is evicted within this time, although a ring change may have to end first.
const WITHIN_NS_MAX: u64 = 30 * SECOND_NS;

fn set_limit(world: &mut World, bytes_max: u64, policy: EvictionPolicy) {
    let ask = RingRequest::SetEviction {
        database: DATABASE,
        bytes_max,
        policy,
    };
    agree_on_limit(world, &ask, DATABASE, (bytes_max, policy));
}

fn run(world: &mut World, command: &str) -> Reply {
    insist(world, Some(DATABASE), command)
}

/// Writes keys that end up without a TTL, in each way that there is. Returns their names.
fn write_lasting(world: &mut World, plain: u64, value: &str) -> Vec<String> {
    for command in [
        format!("HSET fields field {value}"),
        format!("HEXPIRE fields {TTL_S} FIELDS 1 field"),
        format!("SET persisted {value} EX {TTL_S}"),
        "PERSIST persisted".to_owned(),
        format!("SET overwritten {value} EX {TTL_S}"),
        format!("SET overwritten {value}"),
    ] {
        run(world, &command);
    }
    let mut names = Vec::from_iter((0..plain).map(|number| format!("plain{number}")));
    for name in &names {
        run(world, &format!("SET {name} {value}"));
    }
    names.extend(["fields", "persisted", "overwritten"].map(str::to_owned));
    names
}

fn restart_sequencer(world: &mut World) {
    let sequencer = world.machines.iter().position(|machine| {
        let process = machine.process.as_ref();
        process.is_some_and(|process| process.is_sequencer_of(DATABASE))
    });
    if let Some(node) = sequencer {
        let down_ns = RESTART_NS;
        world.act(Action::Kill { node, down_ns });
    }
}

/// The length of the values of the keys with a TTL.
fn expiring_bytes(world: &World) -> u64 {
    let mut records = live_keys(world, DATABASE, None);
    records.retain(|record| client_key(&record.key).starts_with(EXPIRING.as_bytes()));
    let values = records.iter().filter_map(|record| record.value());
    values.map(|value| value.len() as u64).sum()
}

/// Runs after all other faults have ended.
pub(crate) fn check_volatile_cache(world: &mut World, random: &Random) {
    let mut random = random.part("volatile cache", 0);
    let value = "v".repeat(random.between(300, 900) as usize);
    let room = random.between(6, 10);
    let bytes_max = room * value.len() as u64;
    world.probes.context = format!("a database has volatile-lru and a limit of {bytes_max} bytes");
    bounded(world, RING_NS_MAX, RING_ENDS, World::is_ring_at_rest);
    if random.below(2) == 0 {
        set_limit(world, 10 * bytes_max, EvictionPolicy::AllKeys);
    } else {
        set_limit(world, bytes_max, EvictionPolicy::Volatile);
    }
    let lasting = write_lasting(world, room, &value);
    set_limit(world, bytes_max, EvictionPolicy::Volatile);

    // In half of the runs, this is no key's number.
    let restart_at = random.below(4 * room);
    for number in 0..2 * room {
        if number == restart_at {
            restart_sequencer(world);
        }
        run(world, &format!("SET {EXPIRING}{number} {value} EX {TTL_S}"));
    }
    world.await_no_defect(WITHIN_NS_MAX, WITHIN, |world| {
        let bytes = expiring_bytes(world);
        (bytes > bytes_max).then(|| format!("the keys with a TTL have {bytes} bytes"))
    });
    let found = run(world, &format!("EXISTS {}", lasting.join(" ")));
    if found != Reply::count(lasting.len()) {
        world.violated_progress(KEPT, &format!("{found:?} of {} keys exist", lasting.len()));
    }
    let bytes = expiring_bytes(world);
    if bytes < bytes_max / 2 {
        world.violated_progress(USED, &format!("the keys with a TTL have {bytes} bytes"));
    }
    world.env.reached.count("volatile cache checked");
    world.heal();
    run(world, "FLUSHDB");
    bounded(world, RING_NS_MAX, RING_ENDS, |world| {
        is_complete(world) && world.is_ring_at_rest()
    });
}
