//! The threads of the store: one that merges and syncs, one that flushes.
//!
//! The data loop sends a batch a turn. In which groups they are carried out, and what stands back
//! meanwhile, is for the [`StoreQueue`](mds_node::store_io::StoreQueue) to say. The data thread may
//! [run a group itself](crate::store_turns).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mds_disk::Shortage;
use mds_node::store_io::{Flushed, StoreBatch, StoreDone, StoreIo, flush};
use mds_storage::store::{Flusher, StoreError, StoreReader};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::spawn_thread;
use crate::store_turns::{GroupRunner, StoreTurns};
use crate::throttle::{RequestThreads, Throttle};

/// How long a merge waits for the flusher to make room before it is refused.
const FLUSH_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// The flusher looks for work at least this often.
const FLUSH_LOOK_EVERY: Duration = Duration::from_secs(1);

/// A flush may be longer by this, so as not to disturb requests: less than it takes, as a rule,
/// until the next segment is full.
const FLUSH_PATIENCE: Duration = Duration::from_secs(8);

/// How long the flusher leaves a full disk alone before it looks for room again; other shortages
/// the same.
const SHORTAGE_LOOK_EVERY: Duration = Duration::from_secs(1);

/// What readiness says while the disk is full.
const DISK_FULL: &str = "the disk is full: this node serves reads and refuses writes that do not \
     fit; free some space, and it recovers automatically";

/// What follows from another shortage.
const SHORT: &str = "this node refuses requests that need this resource, and recovers \
     automatically when it is available again";

/// Finished work on its way back to the data loop.
#[derive(Default)]
pub(super) struct DoneQueue {
    finished: Mutex<Vec<StoreDone>>,
    /// The result of the [clock's thread](crate::mark_thread).
    pub(super) mark: Mutex<Option<StoreDone>>,
    short: Mutex<Short>,
    pub(super) notify: Notify,
}

/// What there was too little of for whom the last time, and not yet enough since.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Short {
    /// A merge, for the log.
    log: Option<Shortage>,
    /// The flusher, for the engine or the run files.
    flush: Option<Shortage>,
}

impl Short {
    /// The one that people should hear of: room comes back only if somebody makes some.
    fn worst(self) -> Option<Shortage> {
        let both = [self.log, self.flush];
        let room = both.into_iter().flatten().find(|&of| of == Shortage::Room);
        room.or(self.log).or(self.flush)
    }
}

impl DoneQueue {
    fn push(&self, done: StoreDone) {
        self.add(done);
        self.notify.notify_one();
    }

    /// As [`DoneQueue::push`], but the caller wakes the data loop.
    fn add(&self, done: StoreDone) {
        if let Some(found) = done.found_shortage {
            self.set_short(|short| short.log = found);
        }
        self.finished.lock().push(done);
    }

    fn short(&self) -> Short {
        *self.short.lock()
    }

    /// Takes note of a disk that is full, or is no longer, and of other shortages.
    fn set_short(&self, change: impl FnOnce(&mut Short)) {
        let (before, now) = {
            let mut short = self.short.lock();
            let before = *short;
            change(&mut short);
            (before, *short)
        };
        if before == now {
            return;
        }
        match (before.worst(), now.worst()) {
            (None, Some(Shortage::Room)) => tracing::error!(
                "the disk is full: data in the WAL is kept and stays readable, and writes that do \
                 not fit are refused. Free some space, and this node recovers automatically"
            ),
            (None, Some(shortage)) => tracing::error!("{shortage}: {SHORT}"),
            (Some(Shortage::Room), None) => tracing::info!("the disk has free space again"),
            (Some(shortage), None) => tracing::info!("resolved: {shortage}"),
            _ => {}
        }
        self.notify.notify_one();
    }

    /// What the store cannot do, though it reads.
    pub(super) fn hindrance(&self) -> Option<String> {
        Some(match self.short().worst()? {
            Shortage::Room => DISK_FULL.to_owned(),
            shortage => format!("{shortage}: {SHORT}"),
        })
    }

    pub(super) fn take(&self) -> Vec<StoreDone> {
        std::mem::take(&mut *self.finished.lock())
    }
}

/// The store with its ends to the flusher and to the event loop.
pub(super) struct OpenedStore {
    io: StoreIo,
    done: Arc<DoneQueue>,
    poke: SyncSender<()>,
}

impl GroupRunner for OpenedStore {
    fn run(&mut self, group: StoreBatch) -> bool {
        let mut begun = self.io.begin(group);
        if let Some(answers) = begun.take_answers() {
            self.done.push(answers);
        }
        let finished = self.io.finish(begun);
        if self.io.store().wants_flush() {
            poke_flusher(&self.poke);
        }
        finished.map(|finished| self.done.add(finished)).is_some()
    }

    fn rest(&self) -> Duration {
        Duration::from_millis(self.io.rest_ms())
    }
}

/// Starts both threads. Dropping the sender of batches ends them: the store is then synced and
/// closed, after `mark_thread` has ended too.
pub(super) fn spawn(
    mut io: StoreIo,
    mut flusher: Flusher,
    turns: Arc<StoreTurns<OpenedStore>>,
    done: Arc<DoneQueue>,
    requests: Arc<RequestThreads>,
    mark_thread: JoinHandle<()>,
) -> std::io::Result<JoinHandle<Result<(), StoreError>>> {
    let (poke, pokes) = std::sync::mpsc::sync_channel(1);
    let (flushed_tx, flushed) = std::sync::mpsc::sync_channel(1);
    let is_stopping = Arc::new(AtomicBool::new(false));
    // Nobody waits as long as the log has room: the flusher sees to that by itself.
    let throttle = Throttle::new(FLUSH_PATIENCE, requests.clone(), is_stopping.clone());
    flusher.set_pace(Arc::new(throttle));
    // Compaction has too much work for long pauses.
    let throttle = Throttle::new(Duration::ZERO, requests.clone(), is_stopping.clone());
    flusher.set_compaction_pace(Arc::new(throttle));
    let (flush_done, reader) = (done.clone(), io.store().reader());
    let flush_thread = spawn_thread("mds-flush", move || {
        flush_loop(&flusher, &reader, &pokes, &flushed_tx, &flush_done)
    })?;
    let waiting_poke = poke.clone();
    let waiting_done = done.clone();
    io.set_wait_for_flusher(Box::new(move || {
        // A flusher that waits for room is not waited for.
        if waiting_done.short().flush.is_some() {
            return false;
        }
        poke_flusher(&waiting_poke);
        flushed.recv_timeout(FLUSH_WAIT_MAX).is_ok()
    }));
    turns.open(OpenedStore {
        io,
        done: done.clone(),
        poke,
    });
    spawn_thread("mds-store", move || {
        requests.join();
        let Some(store) = turns.serve(|| done.notify.notify_one()) else {
            let cause = "the data thread panicked while it wrote to the store".into();
            return Err(StoreError::Poisoned { cause });
        };
        let OpenedStore { mut io, poke, .. } = *store;
        // Both ends of the flusher's bell go, and with them the flusher, as soon as it can.
        is_stopping.store(true, Ordering::Relaxed);
        io.set_wait_for_flusher(Box::new(|| false));
        drop(poke);
        if flush_thread.join().is_err() {
            tracing::error!("the flush thread panicked");
        }
        if mark_thread.join().is_err() {
            tracing::error!("the clock's thread panicked");
        }
        io.close()
    })
}

fn poke_flusher(poke: &SyncSender<()>) {
    // Full: it has been poked already and will look again.
    let _ = poke.try_send(());
}

fn flush_loop(
    flusher: &Flusher,
    reader: &StoreReader,
    pokes: &Receiver<()>,
    flushed: &SyncSender<()>,
    done: &DoneQueue,
) {
    loop {
        match flush(flusher, reader) {
            Ok(step) => {
                // Nobody may be writing, so that merges would never find out.
                let log_has_room = done.short().log.is_some() && flusher.has_room(0);
                done.set_short(|short| {
                    short.flush = None;
                    short.log = short.log.filter(|_| !log_has_room);
                });
                if step == Flushed::Some {
                    // Full: whoever waits will see the earlier one.
                    let _ = flushed.try_send(());
                    continue;
                }
                match pokes.recv_timeout(FLUSH_LOOK_EVERY) {
                    Ok(()) | Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
            // The next attempt looks for room.
            Err(error) if error.shortage().is_some() => {
                done.set_short(|short| short.flush = error.shortage());
                if !pause(pokes, SHORTAGE_LOOK_EVERY) {
                    return;
                }
            }
            Err(error) => {
                let failed = Some(format!("memtable flush failed: {error}"));
                tracing::error!(%error, "memtable flush failed: this node stops serving requests");
                let damaged = reader.damaged_partitions();
                return done.push(StoreDone {
                    failed,
                    damaged: damaged.map(|all| all.iter().map(|it| it.0).collect()),
                    ..StoreDone::default()
                });
            }
        }
    }
}

/// Lets time pass, whoever pokes. False when nobody is left to poke: the node is stopping.
fn pause(pokes: &Receiver<()>, time: Duration) -> bool {
    let end = Instant::now() + time;
    loop {
        match pokes.recv_timeout(end.saturating_duration_since(Instant::now())) {
            Ok(()) => {}
            Err(RecvTimeoutError::Timeout) => return true,
            Err(RecvTimeoutError::Disconnected) => return false,
        }
    }
}
