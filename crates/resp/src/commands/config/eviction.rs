//! `maxmemory` and `maxmemory-policy`: the size limit of the selected database.
//!
//! As in Redis, a database above its limit evicts its least recently used keys, or with
//! `noeviction` refuses writes. The cluster stores both values. A policy without a size has no
//! effect, and this node remembers it until the size arrives.
//!
//! The node's options limit all databases. A `CONFIG SET` that ends that limit ends it in all.
//!
//! **Invariant**: the size in the node's options never becomes a cap, and is shown only while it
//! limits the database. It was meant for memory, and the data can be far larger.

use std::borrow::Cow;

use mds_node::front::Errand;
use mds_types::EvictionPolicy;

use super::{Call, failed};

const NO_EVICTION: &str = "noeviction";

pub(super) const POLICIES: [&str; 8] = [
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    NO_EVICTION,
];

const NEEDS_DATABASE: &str = "a limit applies to the selected database of the single-Redis port. \
    Data is on disk: to limit the memory of the node, set memory_max";

/// The values of `maxmemory` and `maxmemory-policy`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Maxmemory {
    pub(crate) bytes: u64,
    pub(crate) policy: &'static str,
}

impl Default for Maxmemory {
    fn default() -> Maxmemory {
        Maxmemory::new(0, NO_EVICTION)
    }
}

impl Maxmemory {
    /// A policy that Redis 7 does not have counts as the one that stands in for it.
    pub fn new(bytes: u64, policy: &str) -> Maxmemory {
        let known = POLICIES.into_iter().find(|known| *known == policy);
        let stand_in = EvictionPolicy::of_redis(policy).map(EvictionPolicy::name);
        let policy = known.or(stand_in).unwrap_or(NO_EVICTION);
        Maxmemory { bytes, policy }
    }

    fn eviction(self) -> EvictionPolicy {
        EvictionPolicy::of_redis(self.policy).unwrap_or(EvictionPolicy::NoEviction)
    }

    /// The size limit that these values put into force.
    fn limit(self) -> Option<(u64, EvictionPolicy)> {
        (self.bytes > 0).then(|| (self.bytes, self.eviction()))
    }
}

/// What this node remembers for the client's database.
fn remembered(call: &Call<'_>) -> Maxmemory {
    let config = &call.shared.config;
    let database = call.conn.space.database();
    let chosen = config.maxmemory.get(&database).copied();
    let chosen = chosen.or(database.map(|_| config.settings.maxmemory));
    chosen.unwrap_or_default()
}

/// The values for the client's database. The cluster's limit overrules what this node remembers.
pub(crate) fn maxmemory(call: &Call<'_>) -> Maxmemory {
    let chosen = remembered(call);
    let database = call.conn.space.database();
    match database.and_then(|database| call.view.limit_or_cap_of(database)) {
        Some((bytes, policy)) if chosen.eviction() == policy => {
            Maxmemory::new(bytes, chosen.policy)
        }
        Some((bytes, policy)) => Maxmemory::new(bytes, policy.name()),
        None => Maxmemory::new(0, chosen.policy),
    }
}

/// Returns the values to remember, and the errand that changes the limit in force, unless it stays.
pub(super) fn choose(
    call: &Call<'_>,
    limit: Option<u64>,
    policy: Option<&'static str>,
) -> Result<(Maxmemory, Option<Errand>), Cow<'static, str>> {
    let old = maxmemory(call);
    let old_limit = old.limit();
    let options = call.shared.config.settings.maxmemory;
    let configured = options.limit();
    let has_configured =
        |database: &u8| configured.is_some() && call.view.limit_of(*database) == configured;
    // A policy that evicts takes up the size of the node's options, as it would in Redis.
    let waiting =
        Some(remembered(call)).filter(|chosen| chosen.eviction() == EvictionPolicy::NoEviction);
    let waiting = waiting.filter(|chosen| old_limit.is_none() && chosen.bytes == options.bytes);
    let bytes = limit
        .or(waiting.map(|chosen| chosen.bytes))
        .unwrap_or(old.bytes);
    let new = Maxmemory::new(bytes, policy.unwrap_or(old.policy));
    let is_size_of_options = limit.is_none() && bytes == options.bytes;
    let was_cap = old_limit.is_some() && old.eviction() == EvictionPolicy::NoEviction;
    let may_cap = was_cap || !is_size_of_options;
    let new_limit = new
        .limit()
        .filter(|(_, policy)| may_cap || *policy != EvictionPolicy::NoEviction);
    match call.conn.space.database() {
        None if limit > Some(0) => Err(failed("maxmemory", NEEDS_DATABASE)),
        Some(database) if new_limit.is_none() && has_configured(&database) => {
            let databases = call.view.databases.all().filter(has_configured).collect();
            Ok((new, Some(Errand::RemoveBounds(databases))))
        }
        Some(database) if new_limit != old_limit => {
            // A new size alone keeps the cluster's policy, even if this node's view of it is late.
            let sets_policy = policy.is_some() || old_limit.is_none();
            let errand = Errand::SetBound {
                database,
                bytes_max: new_limit.map(|(bytes, _)| bytes),
                policy: new_limit.map(|(_, policy)| policy).filter(|_| sets_policy),
            };
            Ok((new, Some(errand)))
        }
        _ => Ok((new, None)),
    }
}
