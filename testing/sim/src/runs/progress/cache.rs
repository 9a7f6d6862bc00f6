//! **A cache stays within its limit, and uses it.** It holds no more bytes of names and values than
//! its limit, and at least as many keys as Redis would keep in that much memory.

use mds_cluster::{AdminRequest, RingRequest};
use mds_types::database::BASE_DATABASES;
use mds_types::{EvictionPolicy, RequestId};

use super::contents::live_keys;
use super::sessions::insist;
use crate::runs::World;
use crate::workloads::redis::reply::Reply;
use crate::world::deployment::{CACHE_NAME_BYTES, Cache};
use crate::world::faults::SECOND_NS;
use crate::world::node::{ControlInput, Process};

pub(super) const WITHIN: &str = "a cache stays within its limit";
const USED: &str = "a cache keeps as many keys as Redis does in its size";

/// The database that is used as a cache.
pub(super) const DATABASE: u8 = 8;

/// A limit is agreed, and a recovered cluster has evicted what is too much, within this time.
const WAIT_NS_MAX: u64 = 30 * SECOND_NS;

/// The keys that are written to a large cache, and how many of them in one command.
const LARGE_KEYS: u64 = 12_000;
const MSET_KEYS: u64 = 500;

/// A node that has just started evicts after some seconds.
const EVICTION_NS_MAX: u64 = 6 * SECOND_NS;

/// The name and the value of the key with this number.
pub(super) fn entry(cache: Cache, number: u64) -> (String, String) {
    let name = format!("{number:0>CACHE_NAME_BYTES$}");
    (name, "v".repeat(cache.value_bytes))
}

/// Sets the limit, and waits until all nodes know it.
pub(super) fn set_limit(world: &mut World, cache: Cache) {
    let databases = match cache.is_large {
        true => 0..BASE_DATABASES,
        false => DATABASE..DATABASE + 1,
    };
    for database in databases {
        set_limit_of(world, database, cache.bytes_max);
    }
}

/// Sets the limit of one database, and waits until all nodes know it.
pub(super) fn set_limit_of(world: &mut World, database: u8, bytes_max: u64) {
    let ask = RingRequest::SetBound {
        database,
        bytes_max: Some(bytes_max),
    };
    agree_on_limit(world, &ask, database, (bytes_max, EvictionPolicy::AllKeys));
}

/// Repeats a request until all nodes know that the database has this limit.
pub(super) fn agree_on_limit(
    world: &mut World,
    ask: &RingRequest,
    database: u8,
    limit: (u64, EvictionPolicy),
) {
    let until_ns = world.env.now_ns + WAIT_NS_MAX;
    let is_known = |process: &Process| {
        let view = process.view();
        // A node that has left the cluster learns nothing.
        view.limit_of(database) == Some(limit) || !view.members.contains_key(&view.me)
    };
    let mut turn = 0;
    while world.env.violations.is_empty() && !world.processes().all(is_known) {
        let ask = ask.clone();
        let request = RequestId(u128::MAX - u128::from(world.env.now_ns));
        let node = turn % world.machines.len();
        turn += 1;
        world.control(
            node,
            ControlInput::Admin(AdminRequest::Ring { request, ask }),
        );
        world.run(world.env.now_ns + SECOND_NS, |world| {
            world.processes().all(is_known)
        });
        if world.env.now_ns >= until_ns {
            world.violated_progress("a healthy cluster answers", "the limit is not set");
        }
    }
}

/// Why the cache is above its limit, if it is. The store of a sick node is not read.
fn excess(world: &World, cache: Cache, sick: Option<usize>) -> Option<String> {
    let keys = live_keys(world, DATABASE, sick).len();
    let (bytes, limit) = (
        keys * (CACHE_NAME_BYTES + cache.value_bytes),
        cache.bytes_max,
    );
    (bytes as u64 > limit).then(|| format!("{keys} keys have {bytes} bytes in a limit of {limit}"))
}

/// The writes have ended some seconds ago.
pub(super) fn check_limit(world: &mut World, cache: Option<Cache>, sick: Option<usize>) {
    if let Some(excess) = cache.and_then(|cache| excess(world, cache, sick)) {
        world.violated_progress(WITHIN, &excess);
    }
}

fn check_use(world: &mut World, cache: Cache, written: u64) {
    let kept = live_keys(world, DATABASE, None).len() as u64;
    let in_redis = written.min(cache.bytes_max / cache.key_bytes_in_redis());
    if kept < in_redis {
        let detail = format!(
            "{kept} of {written} keys with values of {} bytes are left in a limit of {} bytes; \
             Redis keeps {in_redis}",
            cache.value_bytes, cache.bytes_max
        );
        world.violated_progress(USED, &detail);
    }
    if in_redis < written {
        world.env.reached.count("cache filled and evicted");
    }
}

pub(super) fn check_recovered(world: &mut World, cache: Cache) {
    world.await_no_defect(WAIT_NS_MAX, WITHIN, |world| excess(world, cache, None));
    check_use(world, cache, world.probes.cached_keys);
}

/// Writes many keys that all fit, and checks that they stay and are counted.
pub(super) fn fill_large(world: &mut World, cache: Cache) {
    for first in (0..LARGE_KEYS).step_by(MSET_KEYS as usize) {
        let entries = (first..first + MSET_KEYS).map(|number| entry(cache, number));
        let words = entries.flat_map(|(name, value)| [name, value]);
        let command = format!("MSET {}", Vec::from_iter(words).join(" "));
        insist(world, Some(DATABASE), &command);
    }
    world.run_for(EVICTION_NS_MAX);
    check_use(world, cache, LARGE_KEYS);
    let size = insist(world, Some(DATABASE), "DBSIZE");
    if size != Reply::count(LARGE_KEYS as usize) {
        world.violated_progress(USED, &format!("DBSIZE is {size:?} for {LARGE_KEYS} keys"));
    }
    world.env.reached.count("large cache checked");
}
