//! Decides which thread merges and syncs the next commit group.
//!
//! Handing a group to the store thread and back costs two wake-ups, and splits the writers into two
//! groups that take turns. So the data thread **borrows** the store for a group, if that is quick
//! and few reads would wait. If the group takes long after all, the store thread **stands in**: it
//! runs the [event loop](crate::event_loop) until the data thread is back.
//!
//! **Invariants**
//!
//! 1. One thread at a time has the store, and groups run in their order.
//! 2. A borrowed store holds up the event loop for [`PATIENCE`] at most, whatever the disk does.
//! 3. No queued batch is left without a thread that will run it.
//! 4. The store thread wakes up in order to watch only while the store has recently been borrowed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mds_node::store_io::{StoreBatch, StoreQueue};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::clock;
use crate::event_loop::EventLoop;

/// The store thread stands in for a data thread that has had the store for this long.
const PATIENCE: Duration = Duration::from_millis(2);

/// The store is borrowed only while its groups take less than this on average.
const QUICK: Duration = Duration::from_micros(800);

/// One part in so many of the average is replaced by each group.
const AVERAGE_PARTS: u32 = 8;

/// A slow group counts as this long at most, so that one of them stops borrowing only briefly.
const COUNTED_MAX: Duration = Duration::from_millis(8);

/// The store, as the thread that has it uses it.
pub(crate) trait GroupRunner: Send + 'static {
    /// Merges and syncs a group, and queues its results for the event loop. Returns whether there
    /// are any.
    fn run(&mut self, group: StoreBatch) -> bool;

    /// How long it may be left alone. An empty group then does what has become due.
    fn rest(&self) -> Duration;
}

/// Where the store is.
enum Place<S> {
    /// It is not open yet, or its thread has ended.
    Absent,
    Free(Box<S>),
    OnStoreThread,
    /// On the data thread, since then.
    Borrowed(Instant),
}

struct State<S> {
    store: Place<S>,
    queue: StoreQueue,
    /// The data thread will run the next group, so the store thread leaves it alone.
    is_reserved: bool,
    /// The store thread looks again within [`PATIENCE`].
    is_watched: bool,
    /// The store was borrowed since the store thread has last looked.
    was_borrowed: bool,
    /// The store thread runs the event loop.
    has_stand_in: bool,
    is_closed: bool,
    group_time: Duration,
    idle_since: Instant,
}

/// The store, and the batches that wait for it.
pub(crate) struct StoreTurns<S> {
    state: Mutex<State<S>>,
    /// Wakes the store thread.
    changed: Condvar,
    /// Has the data thread leave the event loop, and the store thread.
    reserved: Notify,
    returned: Notify,
    pub(crate) event_loop: EventLoop,
}

/// The event loop's end of the queue. Dropping it ends the store thread.
pub(crate) struct BatchSender<S>(pub(crate) Arc<StoreTurns<S>>);

/// The store thread has ended.
pub(crate) struct StoreGone;

/// Whether more reads than writes have been served since the last batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    Writes,
    Reads,
}

impl<S> BatchSender<S> {
    pub(crate) fn send(&self, batch: StoreBatch, load: Load) -> Result<(), StoreGone> {
        let turns = &*self.0;
        let mut state = turns.state.lock();
        // An order is a synced write of the ledger, for which no client waits.
        let may_borrow =
            load == Load::Writes && batch.orders.is_empty() && state.group_time < QUICK;
        let is_first = state.queue.is_empty();
        state.queue.push(batch);
        match state.store {
            Place::Absent => return Err(StoreGone),
            Place::Free(_) if may_borrow && (is_first || state.is_reserved) => {
                state.is_reserved = true;
                turns.reserved.notify_one();
            }
            Place::Free(_) => {
                state.is_reserved = false;
                drop(state);
                turns.changed.notify_one();
            }
            Place::OnStoreThread | Place::Borrowed(_) => {}
        }
        Ok(())
    }
}

impl<S> Drop for BatchSender<S> {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<S> StoreTurns<S> {
    pub(crate) fn new() -> std::io::Result<StoreTurns<S>> {
        Ok(StoreTurns {
            state: Mutex::new(State {
                store: Place::Absent,
                queue: StoreQueue::default(),
                is_reserved: false,
                is_watched: false,
                was_borrowed: false,
                has_stand_in: false,
                is_closed: false,
                group_time: Duration::ZERO,
                idle_since: Instant::now(),
            }),
            changed: Condvar::new(),
            reserved: Notify::new(),
            returned: Notify::new(),
            event_loop: EventLoop::new()?,
        })
    }

    fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.is_reserved = false;
        self.changed.notify_one();
    }
}

/// Gives up a store whose thread panics, so that the other thread does not wait for it.
struct Unwinding<'a, S>(&'a StoreTurns<S>);

impl<S> Drop for Unwinding<'_, S> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.state.lock().store = Place::Absent;
            self.0.returned.notify_one();
            self.0.changed.notify_one();
        }
    }
}

impl<S: GroupRunner> StoreTurns<S> {
    /// Takes the opened store. [`StoreTurns::serve`] has to follow, on the store thread.
    pub(crate) fn open(&self, store: S) {
        self.state.lock().store = Place::Free(Box::new(store));
    }

    /// The work of the data thread: runs the event loop until `end` is ready, and the groups that
    /// it has reserved. `wake` wakes the task that takes their results. `None` if the loop has
    /// ended.
    pub(crate) fn run_loop<T>(
        &self,
        mut end: impl Future<Output = T> + Send + Unpin,
        wake: impl Fn() + Sync,
    ) -> Option<T> {
        let _unwinding = Unwinding(self);
        let mut has_results = false;
        loop {
            let ended = self.event_loop.run_until(async {
                // From outside the loop, waking a task would take a system call.
                if has_results {
                    wake();
                }
                tokio::select! {
                    biased;
                    () = self.reserved.notified() => None,
                    output = &mut end => Some(output),
                }
            })?;
            if ended.is_some() {
                return ended;
            }
            has_results = self.borrow();
        }
    }

    /// Runs the reserved group. Returns whether it has results.
    fn borrow(&self) -> bool {
        let mut state = self.state.lock();
        if !std::mem::take(&mut state.is_reserved) {
            return false;
        }
        state.was_borrowed = true;
        if !state.is_watched {
            self.changed.notify_one();
        }
        let has_results = Self::run_group(&mut state, Place::Borrowed(Instant::now()));
        if state.has_stand_in {
            self.returned.notify_one();
        }
        if !state.queue.is_empty() || state.is_closed {
            self.changed.notify_one();
        }
        has_results
    }

    /// Runs the next group without the lock, if the store is free. Returns whether it has results.
    fn run_group(state: &mut MutexGuard<'_, State<S>>, place: Place<S>) -> bool {
        let mut store = match std::mem::replace(&mut state.store, place) {
            Place::Free(store) => store,
            elsewhere => {
                state.store = elsewhere;
                return false;
            }
        };
        let group = state.queue.next_group(clock::now());
        let has_writes = group.records() > 0;
        let started = Instant::now();
        let has_results = MutexGuard::unlocked(state, || store.run(group));
        state.idle_since = Instant::now();
        if has_writes {
            let time = (state.idle_since - started).min(COUNTED_MAX);
            state.group_time = (state.group_time * (AVERAGE_PARTS - 1) + time) / AVERAGE_PARTS;
        }
        state.store = Place::Free(store);
        has_results
    }

    /// The work of the store thread: runs the other groups, and stands in for the data thread.
    /// Returns the store once the sender is gone and no batch waits. `None` after a panic.
    pub(crate) fn serve(&self, wake: impl Fn()) -> Option<Box<S>> {
        let _unwinding = Unwinding(self);
        let mut state = self.state.lock();
        loop {
            let now = Instant::now();
            let rest_end = match &state.store {
                Place::Absent | Place::OnStoreThread => return None,
                Place::Borrowed(since) if now >= *since + PATIENCE => {
                    self.stand_in(&mut state);
                    continue;
                }
                Place::Borrowed(since) => *since + PATIENCE,
                Place::Free(_) if state.is_reserved => now + PATIENCE,
                Place::Free(_) if state.is_closed && state.queue.is_empty() => break,
                Place::Free(store) if state.queue.is_empty() => state.idle_since + store.rest(),
                Place::Free(_) => now,
            };
            if rest_end <= now {
                if Self::run_group(&mut state, Place::OnStoreThread) {
                    MutexGuard::unlocked(&mut state, &wake);
                }
                continue;
            }
            let watch_end = std::mem::take(&mut state.was_borrowed).then(|| now + PATIENCE);
            let until = watch_end.map_or(rest_end, |end| end.min(rest_end));
            state.is_watched = until <= now + PATIENCE;
            self.changed.wait_until(&mut state, until);
        }
        match std::mem::replace(&mut state.store, Place::Absent) {
            Place::Free(store) => Some(store),
            _ => None,
        }
    }

    /// Runs the event loop until the data thread has returned the store.
    fn stand_in(&self, state: &mut MutexGuard<'_, State<S>>) {
        state.has_stand_in = true;
        MutexGuard::unlocked(state, || {
            self.event_loop.run_until(self.returned.notified())
        });
        state.has_stand_in = false;
    }
}

#[cfg(test)]
mod tests;
