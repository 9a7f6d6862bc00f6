//! The Sentinels and replicas of a Redis whose address this node has taken over.
//!
//! They connect by themselves. A Sentinel can make a second master, and a refused replica serves
//! outdated reads, so health names both.

use std::collections::{BTreeMap, BTreeSet};

use mds_node::activity::RedisServers;
use mds_node::api::Now;

use crate::commands::host_and_port;
use crate::front::RespFront;

/// A Sentinel subscribes to this channel on every server that it monitors.
const HELLO_CHANNEL: &str = "__sentinel__:hello";

/// The most Sentinels, and the most replicas, that are named.
const NAMED_MAX: usize = 16;

/// A refused replica asks again each second, so after this time it has gone.
const REFUSAL_KEPT_NS: u64 = 5_000_000_000;

#[derive(Debug)]
struct Refusal {
    why: String,
    until_ns: u64,
}

/// The latest refusal of each replica, by its address.
#[derive(Debug, Default)]
pub(crate) struct RefusedReplicas(BTreeMap<String, Refusal>);

impl RefusedReplicas {
    /// Logs only the first of a replica's consecutive refusals.
    pub(crate) fn add(&mut self, now: Now, replica: String, why: String) {
        self.0.retain(|_, refusal| refusal.until_ns > now.mono_ns);
        if !self.0.contains_key(&replica) {
            if self.0.len() >= NAMED_MAX {
                return;
            }
            tracing::warn!(replica, why, "a Redis replica was refused");
        }
        let until_ns = now.mono_ns + REFUSAL_KEPT_NS;
        self.0.insert(replica, Refusal { why, until_ns });
    }

    pub(crate) fn remove(&mut self, replica: &str) {
        self.0.remove(replica);
    }
}

impl RespFront {
    pub(crate) fn redis_servers(&self, now: Now) -> RedisServers {
        let subscribers = self.shared.subscriptions.subscribers(HELLO_CHANNEL.into());
        let hosts: BTreeSet<&str> = subscribers
            .take(NAMED_MAX)
            .filter_map(|id| self.conns.get(*self.by_id.get(id)?))
            .map(|conn| host_and_port(&conn.peer).0)
            .collect();
        let RefusedReplicas(refusals) = &self.shared.replica_links.refused;
        RedisServers {
            sentinels: hosts.into_iter().map(str::to_owned).collect(),
            refused_replicas: refusals
                .iter()
                .filter(|(_, refusal)| refusal.until_ns > now.mono_ns)
                .map(|(replica, refusal)| (replica.clone(), refusal.why.clone()))
                .collect(),
        }
    }
}
