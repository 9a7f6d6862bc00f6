//! The threads for scripts and commands that take long. They are started when the first one comes.
//!
//! Paxos rounds share a pool. What waits for it is bounded by the rounds in flight, and a run whose
//! time is over by then ends at its first look at the meter. Each database has a thread of its own,
//! so that its scripts delay no other database. The long reads of the front-end have another pool.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SendError, Sender, channel};
use std::time::Duration;

use mds_node::api::MachineTime;
use mds_node::front::{Frontend, LocalStore, Task, TaskResult};
use mds_node::{JobDone, Node, WorkerJob};
use mds_storage::store::StoreReader;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;

use super::clock;

/// Commands that take too long for the data thread, or have to read the disk.
pub(super) enum Work {
    Node(WorkerJob, Option<StoreReader>),
    Front(Task, Option<Arc<dyn LocalStore>>),
}

/// Threads that share a queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pool {
    Rounds,
    Database(u8),
    OwnCopy(u8),
    Front,
}

impl Work {
    fn run(self) -> WorkDone {
        match self {
            Work::Node(job, reader) => WorkDone::Node(job.run(clock::machine(), reader.as_ref())),
            Work::Front(task, store) => WorkDone::Front(task(store)),
        }
    }
}

pub(super) enum WorkDone {
    Node(JobDone),
    Front(TaskResult),
}

impl WorkDone {
    pub(super) fn tell(self, core: &mut Node, front: &mut dyn Frontend, now: MachineTime) {
        match self {
            WorkDone::Node(done) => core.on_job_done(now, done),
            WorkDone::Front(result) => front.on_task_done(core.now(now), result, core),
        }
    }
}

/// Lua's parser, `pcall` and coroutines go 200 levels deep.
const STACK_BYTES: usize = 8 * 1024 * 1024;

/// A thread that has no work for this long frees its Lua state.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// How long a script keeps its processor while others may want it.
const SLICE_NS: u64 = 200_000;

/// See the module's chapter. They end when this is gone.
pub(super) struct ScriptThreads {
    /// So many scripts that never end leave no room for one that would.
    threads: usize,
    /// These leave half of the cores to the threads that serve requests.
    front_threads: usize,
    queues: BTreeMap<Pool, Sender<Work>>,
    done: UnboundedSender<WorkDone>,
}

impl ScriptThreads {
    pub(super) fn new(threads: usize, done: UnboundedSender<WorkDone>) -> ScriptThreads {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        ScriptThreads {
            threads,
            front_threads: (cores / 2).min(threads).max(1),
            queues: BTreeMap::new(),
            done,
        }
    }

    /// Hands a run over. If no thread can be started, a Paxos round ends at its deadline. Other
    /// work has no deadline, so it is done on the calling thread.
    pub(super) fn run(&mut self, run: Work) {
        let (pool, threads) = match &run {
            Work::Node(job, _) => match job.database() {
                Some(database) if job.reads_own_copy() => (Pool::OwnCopy(database), 1),
                Some(database) => (Pool::Database(database), 1),
                None => (Pool::Rounds, self.threads),
            },
            Work::Front(..) => (Pool::Front, self.front_threads),
        };
        let queue = self.queues.entry(pool);
        let queue = queue.or_insert_with(|| spawn(threads, &self.done));
        if let Err(SendError(run)) = queue.send(run) {
            self.queues.remove(&pool);
            if pool != Pool::Rounds {
                let _ = self.done.send(run.run());
            }
        }
    }
}

fn spawn(threads: usize, done: &UnboundedSender<WorkDone>) -> Sender<Work> {
    let (runs, waiting) = channel();
    let waiting = Arc::new(Mutex::new(waiting));
    for _ in 0..threads {
        start(waiting.clone(), done.clone());
    }
    runs
}

/// Starts a thread. If a run panics, a new thread replaces it, because its Lua state may be broken.
/// The run is dropped without side effects. A sequencer notices that, and a Paxos round ends at its
/// deadline.
fn start(waiting: Arc<Mutex<Receiver<Work>>>, done: UnboundedSender<WorkDone>) {
    let thread = std::thread::Builder::new().name("mds-script".to_owned());
    let started = thread.stack_size(STACK_BYTES).spawn(move || {
        if catch_unwind(AssertUnwindSafe(|| work(&waiting, &done))).is_err() {
            start(waiting, done);
        }
    });
    if let Err(error) = started {
        tracing::error!(%error, "cannot start a worker thread for long scripts");
    }
}

/// Waits for the next item of a shared queue, and calls `on_idle` if that takes long. Another
/// thread may hold the lock for as long as the queue is empty, so the wait for the lock counts too.
fn next<T>(waiting: &Mutex<Receiver<T>>, idle: Duration, on_idle: impl FnOnce()) -> Option<T> {
    let soon = waiting
        .try_lock_for(idle)
        .and_then(|queue| queue.recv_timeout(idle).ok());
    soon.or_else(|| {
        on_idle();
        waiting.lock().recv().ok()
    })
}

fn work(waiting: &Mutex<Receiver<Work>>, done: &UnboundedSender<WorkDone>) {
    mds_exec::limit_time(give_way);
    while let Some(run) = next(waiting, IDLE_MAX, mds_exec::forget_engine) {
        if done.send(run.run()).is_err() {
            return;
        }
    }
}

/// The clock of these threads. It has them offer their processor to others now and then: else a
/// request would wait for the end of a script's time slice at each of its steps.
fn give_way() -> Duration {
    thread_local!(static OFFERED_NS: Cell<u64> = const { Cell::new(0) });
    let now_ns = clock::now().mono_ns;
    if now_ns >= OFFERED_NS.get() + SLICE_NS {
        std::thread::yield_now();
        OFFERED_NS.set(clock::now().mono_ns);
    }
    Duration::from_nanos(now_ns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_idle_also_while_another_one_holds_the_queue() {
        let (items, waiting) = channel();
        let waiting = Mutex::new(waiting);
        let (idled, has_idled) = channel();
        let held = waiting.lock();
        std::thread::scope(|scope| {
            let wait = || {
                next(&waiting, Duration::from_millis(1), || {
                    idled.send(()).unwrap()
                })
            };
            let thread = scope.spawn(wait);
            let was_idle = has_idled.recv_timeout(Duration::from_secs(60));
            drop(held);
            items.send(7).unwrap();
            assert_eq!(thread.join().unwrap(), Some(7));
            assert_eq!(was_idle, Ok(()));
        });
    }
}
