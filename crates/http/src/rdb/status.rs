//! This node's link to a Redis replica, as health and the metrics show it.

use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mds_health::{LinkState, RedisReplica};
use mds_node::wire::ReplicaLink;
use mds_transfer::feed::Written;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// For how long a link that has failed is shown, unless a new one works. A replica keeps trying.
const FAILURE_SHOWN: Duration = Duration::from_secs(60);

/// For how long a link is shown after it has ended.
const END_SHOWN: Duration = Duration::from_secs(60 * 60);

/// A replica that has stayed away for so long may have been restarted with other modules.
const DOUBT_KEPT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct LinkStatus {
    latest: Mutex<Option<(RedisReplica, Instant)>>,
    /// The address of a replica that has dropped a transaction, and the end of its last link.
    doubted: Mutex<Option<(String, Instant)>>,
    is_up: Gauge,
    lag_seconds: Gauge<f64, AtomicU64>,
    copies: Counter,
    bytes: Counter,
    whole_key_bytes: Counter,
}

impl LinkStatus {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "1 if a Redis replica follows through this node, and has loaded its copy";
        registry.register("redis_replica_up", help, self.is_up.clone());
        let help = "The age of the newest snapshot that this replica has; 0 if there is none";
        registry.register("redis_replica_lag_seconds", help, self.lag_seconds.clone());
        let help = "Full copies sent to Redis replicas";
        registry.register("redis_replica_copies", help, self.copies.clone());
        let help = "Bytes of the transactions sent to Redis replicas";
        registry.register("redis_replica_bytes", help, self.bytes.clone());
        let help = "Those of them that create whole collections and paged strings";
        let whole_key_bytes = self.whole_key_bytes.clone();
        registry.register("redis_replica_whole_key_bytes", help, whole_key_bytes);
    }

    fn latest(&self) -> MutexGuard<'_, Option<(RedisReplica, Instant)>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn shown(&self) -> Option<RedisReplica> {
        let (mut replica, since) = self.latest().clone()?;
        if matches!(replica.state, LinkState::Failed(_)) && since.elapsed() > FAILURE_SHOWN {
            replica.state = LinkState::Closed;
        }
        (since.elapsed() < END_SHOWN).then_some(replica)
    }

    pub(super) fn on_progress(&self, link: &ReplicaLink) {
        self.is_up.set(link.is_online.into());
        self.lag_seconds.set(link.lag_ms as f64 / 1e3);
        let shown = self.shown().map(|replica| replica.state);
        let state = match shown {
            // Health changes less often with tenths of a second.
            _ if link.is_online => LinkState::Online(link.lag_ms / 100 * 100),
            // This attempt may fail for the same reason.
            Some(LinkState::Failed(_)) => return,
            _ => LinkState::Copying,
        };
        let address = format!("{}:{}", link.host, link.port);
        *self.latest() = Some((RedisReplica { address, state }, Instant::now()));
    }

    /// Notes that a replica may lack the JSON module. A copy with a document would make it exit.
    pub(super) fn doubt(&self, address: String) {
        *self.doubted.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((address, Instant::now()));
    }

    pub(super) fn is_doubted(&self, address: &str) -> bool {
        let doubted = self.doubted.lock().unwrap_or_else(PoisonError::into_inner);
        doubted
            .as_ref()
            .is_some_and(|(own, since)| own == address && since.elapsed() < DOUBT_KEPT)
    }

    pub(super) fn on_copy(&self) {
        self.copies.inc();
    }

    pub(super) fn on_transaction(&self, written: Written) {
        self.bytes.inc_by(written.bytes);
        self.whole_key_bytes.inc_by(written.whole_key_bytes);
    }

    /// `why` is `None` if the replica has closed a working link.
    pub(super) fn on_end(&self, address: String, why: Option<String>) {
        self.is_up.set(0);
        self.lag_seconds.set(0.0);
        let state = why.map_or(LinkState::Closed, LinkState::Failed);
        *self.latest() = Some((RedisReplica { address, state }, Instant::now()));
    }
}
