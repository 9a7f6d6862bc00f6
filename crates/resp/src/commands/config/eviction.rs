//! `maxmemory` and `maxmemory-policy`: the size limit of the selected database.
//!
//! As in redis.conf, a database evicts its least recently used keys once it has both a limit and an
//! `allkeys` policy. The cluster stores that limit. Either value alone has no effect, and this node
//! remembers it until the other one arrives, so the two can be set in any order.

use std::borrow::Cow;

use mds_node::front::Errand;

use super::{Action, Call, failed};
use crate::pipeline::action::AfterErrand;

const LRU: &str = "allkeys-lru";
const NO_EVICTION: &str = "noeviction";

pub(super) const POLICIES: [&str; 8] = [
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    LRU,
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
    /// A policy that Redis 7 does not have counts as `noeviction`.
    pub fn new(bytes: u64, policy: &str) -> Maxmemory {
        let policy = POLICIES.into_iter().find(|known| *known == policy);
        let policy = policy.unwrap_or(NO_EVICTION);
        Maxmemory { bytes, policy }
    }

    fn evicts(self) -> bool {
        self.policy.starts_with("allkeys")
    }

    /// The size limit that these values put into force.
    pub(crate) fn bound(self) -> Option<u64> {
        (self.evicts() && self.bytes > 0).then_some(self.bytes)
    }
}

/// The values for the client's database. The cluster's limit overrules what this node remembers.
pub(crate) fn maxmemory(call: &Call<'_>) -> Maxmemory {
    let (config, database) = (&call.shared.config, call.conn.space.database());
    let chosen = config.maxmemory.get(&database).copied();
    let chosen = chosen.or(database.map(|_| config.settings.maxmemory));
    let chosen = chosen.unwrap_or_default();
    match database.and_then(|database| call.view.bounds.get(&database).copied()) {
        bound if chosen.evicts() => Maxmemory::new(bound.unwrap_or(0), chosen.policy),
        Some(bytes) => Maxmemory::new(bytes, LRU),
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
    match call.conn.space.database() {
        None if new.bytes > 0 => Err(failed("maxmemory", NEEDS_DATABASE)),
        Some(database) if new.bound() != old.bound() => {
            let errand = Errand::SetBound {
                database,
                bytes_max: new.bound(),
            };
            Ok(Some(Action::Errand(errand, AfterErrand::Remember(new))))
        }
        database => {
            call.shared.config.maxmemory.insert(database, new);
            Ok(None)
        }
    }
}
