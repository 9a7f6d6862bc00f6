//! Threads that keep several point reads in flight.
//!
//! A cloud's disk takes about as long for 64 reads at a time as for one. Plain blocking reads on
//! several threads get that on every system and file system.
//!
//! **Invariants**
//!
//! 1. The reads in flight are at most the pool's threads plus its callers.
//! 2. A caller takes part in its own reads, and waits for no others. It therefore makes progress
//!    if all threads are busy, or if none can be started.
//! 3. A thread is started when it is first needed.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

/// Each thread that joins a group wakes so many more. If the reads end quickly, few are woken.
const FAN_OUT: usize = 2;

/// As from [`Engine::try_get`](super::Engine::try_get).
type Value = Option<Option<Bytes>>;

type Read = dyn Fn(&[u8]) -> Value + Send + Sync;

pub(crate) struct ReadPool(Arc<Pool>);

struct Pool {
    read: Box<Read>,
    threads_max: usize,
    state: Mutex<State>,
    has_work: Condvar,
}

#[derive(Default)]
struct State {
    threads: Vec<JoinHandle<()>>,
    /// The threads that work for a group, or are about to.
    busy: usize,
    /// One entry for each thread that is to join a group.
    wanted: Vec<Arc<Group>>,
    is_closed: bool,
}

/// The keys of one call.
struct Group {
    keys: Vec<Bytes>,
    next_key: AtomicUsize,
    /// The threads that were asked to join it.
    helpers: AtomicUsize,
    /// Each with the index of its key.
    values: Mutex<Vec<(usize, Value)>>,
    is_done: Condvar,
}

impl ReadPool {
    pub(crate) fn new(
        threads_max: usize,
        read: impl Fn(&[u8]) -> Value + Send + Sync + 'static,
    ) -> ReadPool {
        ReadPool(Arc::new(Pool {
            read: Box::new(read),
            threads_max,
            state: Mutex::default(),
            has_work: Condvar::new(),
        }))
    }

    /// The value of each key, in order.
    pub(crate) fn read_all(&self, keys: Vec<Bytes>) -> impl Iterator<Item = Value> {
        let group = Arc::new(Group {
            values: Mutex::new(Vec::with_capacity(keys.len())),
            keys,
            next_key: AtomicUsize::new(0),
            helpers: AtomicUsize::new(0),
            is_done: Condvar::new(),
        });
        self.0.take_part(&group);
        let mut values = group.values.lock();
        while values.len() < group.keys.len() {
            group.is_done.wait(&mut values);
        }
        values.sort_unstable_by_key(|(index, _)| *index);
        let values = std::mem::take(&mut *values);
        values.into_iter().map(|(_, value)| value)
    }
}

impl Drop for ReadPool {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_closed = true;
        let threads = std::mem::take(&mut state.threads);
        drop(state);
        self.0.has_work.notify_all();
        for thread in threads {
            // The threads catch the panics of their reads.
            let _ = thread.join();
        }
    }
}

impl Pool {
    fn take_part(self: &Arc<Pool>, group: &Arc<Group>) {
        let count = group.keys.len();
        for _ in 0..FAN_OUT {
            let has_spare_keys = group.next_key.load(Relaxed) + 1 < count;
            if has_spare_keys && group.helpers.fetch_add(1, Relaxed) + 1 < count {
                self.call_helper(group);
            }
        }
        loop {
            let index = group.next_key.fetch_add(1, Relaxed);
            let Some(key) = group.keys.get(index) else {
                return;
            };
            let value = catch_unwind(AssertUnwindSafe(|| (self.read)(key))).unwrap_or(None);
            let mut values = group.values.lock();
            values.push((index, value));
            if values.len() == count {
                group.is_done.notify_one();
            }
        }
    }

    fn call_helper(self: &Arc<Pool>, group: &Arc<Group>) {
        let mut state = self.state.lock();
        if state.busy == self.threads_max || state.is_closed {
            return;
        }
        if state.busy == state.threads.len() {
            let pool = Arc::clone(self);
            let thread = thread::Builder::new().name("mds-disk".to_owned());
            match thread.spawn(move || pool.serve()) {
                Ok(thread) => state.threads.push(thread),
                Err(error) => return tracing::debug!(%error, "cannot start a thread for reads"),
            }
        }
        state.busy += 1;
        state.wanted.push(Arc::clone(group));
        drop(state);
        self.has_work.notify_one();
    }

    fn serve(self: &Arc<Pool>) {
        let mut state = self.state.lock();
        while !state.is_closed {
            let Some(group) = state.wanted.pop() else {
                self.has_work.wait(&mut state);
                continue;
            };
            drop(state);
            self.take_part(&group);
            state = self.state.lock();
            state.busy -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    fn keys(count: u8) -> Vec<Bytes> {
        (0..count).map(|key| vec![key].into()).collect()
    }

    #[test]
    fn all_threads_read_at_a_time_and_the_values_keep_their_order() {
        let all_in_flight = Barrier::new(16);
        let pool = ReadPool::new(15, move |key| {
            all_in_flight.wait();
            Some(Some(Bytes::copy_from_slice(key)))
        });
        assert!(pool.read_all(keys(64)).flatten().flatten().eq(keys(64)));
        assert_eq!(pool.0.state.lock().threads.len(), 15);
    }

    #[test]
    fn a_read_that_panics_fails_alone() {
        for threads_max in [0, 4] {
            let pool = ReadPool::new(threads_max, |key| {
                assert_ne!(key, [1]);
                Some(None)
            });
            assert!(pool.read_all(keys(3)).eq([Some(None), None, Some(None)]));
        }
    }
}
