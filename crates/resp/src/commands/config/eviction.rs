//! `maxmemory` and `maxmemory-policy`: the size limit of the selected database.
//!
//! As in redis.conf, a database evicts its least recently used keys once it has both a limit and a
//! policy that evicts. The cluster stores both. Either value alone has no effect, and this node
//! remembers it until the other one arrives, so the two can be set in any order.

use std::borrow::Cow;

use mds_node::front::Errand;
use mds_types::EvictionPolicy;

use super::{Action, Call, failed};
use crate::pipeline::action::AfterErrand;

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

    fn eviction(self) -> Option<EvictionPolicy> {
        EvictionPolicy::of_redis(self.policy)
    }

    /// The size limit that these values put into force.
    pub(crate) fn limit(self) -> Option<(u64, EvictionPolicy)> {
        let policy = self.eviction().filter(|_| self.bytes > 0)?;
        Some((self.bytes, policy))
    }
}

/// The values for the client's database. The cluster's limit overrules what this node remembers.
pub(crate) fn maxmemory(call: &Call<'_>) -> Maxmemory {
    let (config, database) = (&call.shared.config, call.conn.space.database());
    let chosen = config.maxmemory.get(&database).copied();
    let chosen = chosen.or(database.map(|_| config.settings.maxmemory));
    let chosen = chosen.unwrap_or_default();
    let eviction = chosen.eviction();
    match database.and_then(|database| call.view.limit_of(database)) {
        Some((bytes, policy)) if eviction == Some(policy) => Maxmemory::new(bytes, chosen.policy),
        Some((bytes, policy)) => Maxmemory::new(bytes, policy.name()),
        None if eviction.is_some() => Maxmemory::new(0, chosen.policy),
        None => chosen,
    }
}

/// Returns the errand that changes the limit in force. If that stays, remembers the values at once.
pub(super) fn choose(
    call: &mut Call<'_>,
    limit: Option<u64>,
    policy: Option<&'static str>,
) -> Result<Option<Action>, Cow<'static, str>> {
    let old = maxmemory(call);
    let new = Maxmemory::new(limit.unwrap_or(old.bytes), policy.unwrap_or(old.policy));
    let old_limit = old.limit();
    let new_limit = new.limit();
    match call.conn.space.database() {
        None if new.bytes > 0 => Err(failed("maxmemory", NEEDS_DATABASE)),
        Some(database) if new_limit != old_limit => {
            // A new size alone keeps the cluster's policy, even if this node's view of it is late.
            let sets_policy = policy.is_some() || old_limit.is_none();
            let errand = Errand::SetBound {
                database,
                bytes_max: new_limit.map(|(bytes, _)| bytes),
                policy: new_limit.map(|(_, policy)| policy).filter(|_| sets_policy),
            };
            Ok(Some(Action::Errand(errand, AfterErrand::Remember(new))))
        }
        database => {
            call.shared.config.maxmemory.insert(database, new);
            Ok(None)
        }
    }
}
