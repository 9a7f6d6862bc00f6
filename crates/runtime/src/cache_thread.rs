//! The thread that resizes the caches, as [`CacheShares`] decides.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mds_node::PageCache;
use mds_node::memory::{CacheShares, Memory};
use mds_storage::store::StoreReader;
use mds_types::cache::Resizable;

const INTERVAL: Duration = Duration::from_secs(1);

/// The caches of a node.
pub(crate) struct Caches {
    pub(crate) memory: Memory,
    pub(crate) pages: PageCache,
    /// The store, once it is open.
    pub(crate) store: Arc<OnceLock<StoreReader>>,
    /// The first capacity of its record cache. None if that has a fixed size.
    pub(crate) record_base_bytes: Option<usize>,
}

/// The thread ends when this is dropped.
pub(crate) struct CacheThread {
    stop: mpsc::Sender<()>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Caches {
    pub(crate) fn spawn(self) -> std::io::Result<CacheThread> {
        let (stop, stopped) = mpsc::channel();
        let thread = crate::spawn_thread("mds-caches", move || {
            let bases = [
                Some(self.memory.budget().page_cache),
                self.record_base_bytes,
                self.record_base_bytes.map(mds_storage::large_cache_bytes),
            ];
            let mut shares = CacheShares::new(bases.into_iter().flatten());
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(store) = self.store.get() {
                    let [records, large_records] = store.caches();
                    self.resize([&self.pages, records, large_records], &mut shares);
                }
            }
        })?;
        let thread = Some(thread);
        Ok(CacheThread { stop, thread })
    }

    /// A cache without a share is left alone.
    fn resize(&self, caches: [&dyn Resizable; 3], shares: &mut CacheShares) {
        let usages = caches.map(Resizable::usage);
        let before = shares.capacities();
        shares.step(&usages, self.memory.refusals(), || {
            self.memory.spare_bytes()
        });
        let mut has_evicted = false;
        for (at, capacity) in shares.capacities().into_iter().enumerate() {
            if capacity != before[at] {
                caches[at].set_capacity(capacity);
                has_evicted |= usages[at].bytes > capacity;
            }
        }
        if has_evicted {
            self.memory.release();
        }
    }
}

impl Drop for CacheThread {
    fn drop(&mut self) {
        // Either fails only if the thread has panicked, which has been logged.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(std::thread::JoinHandle::join);
    }
}
