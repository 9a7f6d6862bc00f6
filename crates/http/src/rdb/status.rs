//! This node's link to a Redis replica, as health and the metrics show it.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use mds_health::{LinkState, RedisReplica};
use mds_node::activity::{Activity, RedisServers, Topic};
use mds_node::wire::ReplicaLink;
use mds_transfer::feed::Written;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::history::HistoryFile;
use crate::App;

/// For how long a link that has failed is shown, unless a new one works. A replica keeps trying.
const FAILURE_SHOWN: Duration = Duration::from_secs(60);

/// For how long a link is shown after it has ended.
const END_SHOWN: Duration = Duration::from_secs(60 * 60);

/// A replica that has stayed away for so long may have been restarted with other modules.
const DOUBT_KEPT: Duration = Duration::from_secs(10);

/// A refused replica asks again each second, so after this time it has gone.
const REFUSAL_SHOWN: Duration = Duration::from_secs(5);

/// The pause after a copy that a replica has not loaded. It doubles with each further one.
const COPY_PAUSE_MIN: Duration = Duration::from_secs(1);
const COPY_PAUSE_MAX: Duration = Duration::from_secs(50);

/// How often the front-end is asked for its Sentinels and refused replicas.
const ASK_EVERY: Duration = Duration::from_secs(1);

struct Refusal {
    replica: String,
    why: String,
    at: Instant,
}

struct FailedCopy {
    replica: String,
    pause: Duration,
    at: Instant,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps [`LinkStatus::servers`] up to date.
pub(super) async fn watch_servers(app: Arc<App>) {
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        let activity = app.database.activity(Topic::RedisServers).await;
        if let Some(Activity::RedisServers(servers)) = activity {
            *lock(&app.replica_link.servers) = servers;
        }
    }
}

#[derive(Default)]
pub(crate) struct LinkStatus {
    pub(super) history: OnceLock<Arc<HistoryFile>>,
    latest: Mutex<Option<(RedisReplica, Instant)>>,
    /// The address of a replica that has dropped a transaction, and the end of its last link.
    doubted: Mutex<Option<(String, Instant)>>,
    servers: Mutex<RedisServers>,
    refusal: Mutex<Option<Refusal>>,
    failed_copy: Mutex<Option<FailedCopy>>,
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
        lock(&self.latest)
    }

    pub(crate) fn shown(&self) -> Option<RedisReplica> {
        let (mut replica, since) = self.latest().clone()?;
        if matches!(replica.state, LinkState::Failed(_)) && since.elapsed() > FAILURE_SHOWN {
            replica.state = LinkState::Closed;
        }
        (since.elapsed() < END_SHOWN).then_some(replica)
    }

    /// The Sentinels, and the replicas that the front-end or a link has refused.
    pub(crate) fn servers(&self) -> RedisServers {
        let mut servers = lock(&self.servers).clone();
        if let Some(Refusal { replica, why, at }) = &*lock(&self.refusal)
            && at.elapsed() < REFUSAL_SHOWN
        {
            servers
                .refused_replicas
                .push((replica.clone(), why.clone()));
        }
        servers
    }

    pub(super) fn on_refusal(&self, replica: &str, why: &str) {
        let earlier = lock(&self.refusal).replace(Refusal {
            replica: replica.to_owned(),
            why: why.to_owned(),
            at: Instant::now(),
        });
        if earlier.is_none_or(|earlier| earlier.at.elapsed() >= REFUSAL_SHOWN) {
            tracing::warn!(replica, why, "a Redis replica was refused");
        }
    }

    pub(super) fn on_failed_copy(&self, replica: &str) {
        let mut failed = lock(&self.failed_copy);
        let earlier = failed.take().filter(|earlier| earlier.replica == replica);
        *failed = Some(FailedCopy {
            replica: replica.to_owned(),
            pause: earlier.map_or(COPY_PAUSE_MIN, |earlier| {
                COPY_PAUSE_MAX.min(2 * earlier.pause)
            }),
            at: Instant::now(),
        });
    }

    pub(super) fn must_pause(&self, replica: &str) -> bool {
        lock(&self.failed_copy)
            .as_ref()
            .is_some_and(|failed| failed.replica == replica && failed.at.elapsed() < failed.pause)
    }

    pub(super) fn on_progress(&self, link: &ReplicaLink) {
        if link.is_online {
            *lock(&self.failed_copy) = None;
            *lock(&self.refusal) = None;
        }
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
        *lock(&self.doubted) = Some((address, Instant::now()));
    }

    pub(super) fn is_doubted(&self, address: &str) -> bool {
        let doubted = lock(&self.doubted);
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
