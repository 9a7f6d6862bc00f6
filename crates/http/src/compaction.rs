//! Whether this node's compaction keeps up, for its portrait and for `/metrics`.

use std::sync::{Mutex, MutexGuard, PoisonError};

use mds_health::{BacklogReading, BacklogTrend, CompactionReport};
use mds_storage::store::StoreStats;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// [`crate::history::record`] feeds it, so it does not depend on anybody asking.
#[derive(Default)]
pub(crate) struct CompactionStatus {
    state: Mutex<State>,
    behind: Gauge,
}

#[derive(Default)]
struct State {
    trend: BacklogTrend,
    latest: CompactionReport,
}

impl CompactionStatus {
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register(
            "store_compaction_behind",
            "1 if the garbage or the compaction debt keeps growing",
            self.behind.clone(),
        );
    }

    /// Takes a reading, at a time of the monotonic clock.
    pub(crate) fn observe(&self, now_ms: u64, store: &StoreStats) {
        let reading = BacklogReading {
            engine_bytes: store.engine_bytes,
            garbage_bytes: store.backlog.garbage_bytes,
            debt_bytes: store.backlog.debt_bytes,
            is_stalled: store.backlog.is_stalled,
        };
        let mut state = self.state();
        state.latest = state.trend.observe(now_ms, reading);
        self.behind.set(state.latest.is_behind().into());
    }

    /// None: nothing needs attention.
    pub(crate) fn shown(&self) -> Option<CompactionReport> {
        let latest = self.state().latest;
        (latest != CompactionReport::default()).then_some(latest)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
