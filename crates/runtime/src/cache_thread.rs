//! The thread that resizes the caches, as [`CacheShares`] decides.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use mds_node::PageCache;
use mds_node::memory::{CacheShares, Memory};
use mds_storage::store::StoreReader;
use mds_types::cache::Resizable;
use parking_lot::Mutex;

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
        let bases = [
            Some(self.memory.budget().page_cache),
            self.record_base_bytes,
            self.record_base_bytes.map(mds_storage::large_cache_bytes),
        ];
        let shares = Mutex::new(CacheShares::new(bases.into_iter().flatten()));
        let shared = Arc::new((self, shares));
        let thread = crate::spawn_thread("mds-caches", move || {
            let (caches, shares) = &*shared;
            let mut for_flushes = Some(Arc::downgrade(&shared));
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(store) = caches.store.get()
                    && let Some(shared) = for_flushes.take()
                {
                    store.resize_caches_with(move || resize_for_flush(&shared));
                }
                caches.resize(&mut shares.lock());
            }
        })?;
        let thread = Some(thread);
        Ok(CacheThread { stop, thread })
    }

    /// A cache without a share is left alone.
    fn resize(&self, shares: &mut CacheShares) {
        let Some([records, large_records]) = self.store.get().map(StoreReader::caches) else {
            return;
        };
        let caches: [&dyn Resizable; 3] = [&self.pages, records, large_records];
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

fn resize_for_flush(shared: &Weak<(Caches, Mutex<CacheShares>)>) {
    if let Some((caches, shares)) = shared.upgrade().as_deref() {
        let mut shares = shares.lock();
        if !shares.is_held_back() {
            caches.resize(&mut shares);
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
