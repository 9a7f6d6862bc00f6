//! A cache with small and large values, whose mix changes while one replica is away. That replica
//! returns just when the sequencer leaves, so it gets no hints. In most runs the other replicas
//! have restarted as well, so no memory has the batches that it has missed, and it keeps its gap.
//!
//! **Invariants**
//!
//! 1. A cache that has never reached its limit loses no key.
//! 2. It stays within its limit while one replica has a gap and another is away.

use std::ops::Range;

use mds_types::database::{client_key, prefix};

use super::cache::{WITHIN, set_limit_of};
use super::contents::live_keys;
use super::sessions::insist;
use super::{RING_ENDS, RING_NS_MAX};
use crate::random::Random;
use crate::runs::World;
use crate::runs::run::{bounded, is_complete};
use crate::workloads::redis::reply::Reply;
use crate::world::faults::{Action, MILLISECOND_NS, SECOND_NS};

const KEPT: &str = "a cache below its limit loses no key";

/// No other client uses this database.
const DATABASE: u8 = 11;

const SMALL_BYTES: usize = 10;

/// An upper bound of what a record and its name add to a value.
const OVERHEAD_BYTES: usize = 60;

/// The keys of one `MSET` have about this many bytes.
const COMMAND_BYTES: usize = 2_000;

/// How long the first replica is away, and then the second.
const FIRST_AWAY_NS: u64 = 4 * SECOND_NS;
const SECOND_AWAY_NS: u64 = 40 * SECOND_NS;

/// The other replicas restart within this time, except in one of so many runs.
const RESTART_NS: u64 = 100 * MILLISECOND_NS;
const UNRESTARTED_ONE_IN: u64 = 4;

/// A node that has just started evicts within this time.
const EVICTION_NS: u64 = 7 * SECOND_NS;

/// The excess is evicted within this time, although a ring change may have to end first.
const WITHIN_NS_MAX: u64 = 20 * SECOND_NS;

fn names(kind: &str, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("{kind}{number}")).collect()
}

fn write(world: &mut World, names: &[String], value_bytes: usize) {
    let value = "v".repeat(value_bytes);
    for names in names.chunks(COMMAND_BYTES.div_ceil(value_bytes + OVERHEAD_BYTES)) {
        let pairs: Vec<String> = names.iter().map(|name| format!("{name} {value}")).collect();
        insist(world, Some(DATABASE), &format!("MSET {}", pairs.join(" ")));
    }
}

/// The machines that hold the cache, in the order of the ring.
fn replicas(world: &World) -> Vec<usize> {
    let holders = world.processes().next();
    let holders = holders.map_or_else(Vec::new, |process| process.holders(prefix(DATABASE)));
    let machine_of = |id| world.machines.iter().position(|other| other.id == Some(id));
    holders.into_iter().filter_map(machine_of).collect()
}

/// The machine that has the hints for a replica that is away.
fn sequencer(world: &World) -> Option<usize> {
    world.machines.iter().position(|machine| {
        let process = machine.process.as_ref();
        process.is_some_and(|process| process.is_sequencer_of(DATABASE))
    })
}

/// Runs after all other faults have ended.
pub(crate) fn check_mixed_cache(world: &mut World, random: &Random) {
    let mut random = random.part("mixed cache", 0);
    let large_bytes = random.between(500, 2_000) as usize;
    let large = random.between(8, 14) as usize;
    let small = random.between(20, 60) as usize;
    let used = large * (large_bytes + OVERHEAD_BYTES) + small * (SMALL_BYTES + OVERHEAD_BYTES);
    let bytes_max = (used + large_bytes) as u64;
    world.probes.context = format!("a cache of {bytes_max} bytes has values of mixed sizes");
    bounded(world, RING_NS_MAX, RING_ENDS, World::is_ring_at_rest);
    set_limit_of(world, DATABASE, bytes_max);
    let old = names("old", 0..large);
    write(world, &old, large_bytes);

    // With fewer replicas, the others are no majority.
    let away = match replicas(world)[..] {
        [first, second, _, ..] => Some((first, second)),
        _ => None,
    };
    let returns_ns = world.env.now_ns + FIRST_AWAY_NS;
    if let Some((node, _)) = away {
        let down_ns = FIRST_AWAY_NS;
        world.act(Action::Kill { node, down_ns });
    }
    let (kept, deleted) = old.split_at(random.between(1, 4) as usize);
    insist(world, Some(DATABASE), &format!("DEL {}", deleted.join(" ")));
    let added = names("small", 0..small);
    write(world, &added, SMALL_BYTES);
    if let Some((first, second)) = away {
        let node = sequencer(world).unwrap_or(second);
        let mut others = replicas(world);
        others.retain(|other| ![first, node].contains(other));
        if random.below(UNRESTARTED_ONE_IN) > 0 {
            for node in others {
                let down_ns = RESTART_NS;
                world.act(Action::Kill { node, down_ns });
            }
        }
        world.run(returns_ns - MILLISECOND_NS, |_| false);
        let down_ns = SECOND_AWAY_NS;
        world.act(Action::Kill { node, down_ns });
    }
    let new = names("new", 0..deleted.len());
    write(world, &new, large_bytes);
    world.run_for(EVICTION_NS);
    let all = [kept, &added[..], &new[..]].concat();
    let found = insist(world, Some(DATABASE), &format!("EXISTS {}", all.join(" ")));
    if found != Reply::count(all.len()) {
        world.violated_progress(KEPT, &format!("{found:?} of {} keys exist", all.len()));
    }

    write(world, &names("excess", 0..large), large_bytes);
    world.await_no_defect(WITHIN_NS_MAX, WITHIN, |world| {
        let keys = live_keys(world, DATABASE, None).into_iter();
        let bytes = keys.map(|record| {
            client_key(&record.key).len() + record.value().map_or(0, |value| value.len())
        });
        let bytes = bytes.sum::<usize>() as u64;
        (bytes > bytes_max).then(|| format!("the cache has {bytes} bytes"))
    });
    world.env.reached.count("mixed cache checked");
    world.heal();
    insist(world, Some(DATABASE), "FLUSHDB");
    bounded(world, RING_NS_MAX, RING_ENDS, |world| {
        is_complete(world) && world.is_ring_at_rest()
    });
}
