//! `maxmemory` and `maxmemory-policy`: the size limit of the selected database.
//!
//! A database with a limit evicts its least recently used keys, and there is no other policy. So a
//! limit is set only if the client has also chosen `allkeys-lru`: under any other policy it expects
//! to keep keys that would be deleted. Without a limit the policy has no effect, as in Redis, and
//! this node only remembers it.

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

const NEEDS_LRU: &str = "a limit applies to the selected database of the single-Redis port, and \
    needs maxmemory-policy allkeys-lru. Data is on disk: to limit the memory of the node, set \
    memory_max";

/// The size limit of the client's database, and the policy.
pub(crate) fn maxmemory(call: &Call<'_>) -> (u64, &'static str) {
    let database = call.conn.space.database();
    match database.and_then(|database| call.view.bounds.get(&database)) {
        Some(bytes) => (*bytes, LRU),
        None => (
            0,
            call.shared
                .config
                .policies
                .get(&database)
                .unwrap_or(&NO_EVICTION),
        ),
    }
}

/// The errand that puts these values into force; none if the limit stays as it is.
pub(super) fn plan(
    call: &Call<'_>,
    limit: Option<u64>,
    policy: Option<&'static str>,
) -> Result<Option<Action>, Cow<'static, str>> {
    let (old_limit, old_policy) = maxmemory(call);
    let wanted = match (limit, policy) {
        (None, Some(NO_EVICTION)) => 0,
        _ => limit.unwrap_or(old_limit),
    };
    let database = call.conn.space.database();
    if wanted > 0 && (database.is_none() || policy.unwrap_or(old_policy) != LRU) {
        let name = limit.map_or("maxmemory-policy", |_| "maxmemory");
        return Err(failed(name, NEEDS_LRU));
    }
    let errand = |database| Errand::SetBound {
        database,
        bytes_max: (wanted > 0).then_some(wanted),
    };
    let changed = database.filter(|_| wanted != old_limit);
    Ok(changed.map(|database| Action::Errand(errand(database), AfterErrand::Ok)))
}

pub(super) fn keep_policy(call: &mut Call<'_>, policy: Option<&'static str>) {
    let database = call.conn.space.database();
    call.shared
        .config
        .policies
        .extend(policy.map(|it| (database, it)));
}
