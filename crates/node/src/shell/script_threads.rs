//! The threads for scripts that take long. They are started when the first one comes.
//!
//! What waits for them is bounded by the votes in flight. A run whose time is over by then ends at
//! its first look at the meter.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use mds_storage::store::StoreReader;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;

use super::clock;
use crate::api::MachineTime;
use crate::core::{Core, LongRun, LongRunDone, Run, RunDone};

/// Commands that take too long for the data thread, or have to read the disk.
pub(super) enum Work {
    Round(Box<LongRun>),
    Sequence(Box<Run>, StoreReader),
}

pub(super) enum WorkDone {
    Round(Box<LongRunDone>),
    Sequence(RunDone),
}

impl WorkDone {
    pub(super) fn tell(self, core: &mut Core, now: MachineTime) {
        match self {
            WorkDone::Round(done) => core.on_long_run(now, *done),
            WorkDone::Sequence(done) => core.on_run(now, done),
        }
    }
}

/// Lua's parser, `pcall` and coroutines go 200 levels deep.
const STACK_BYTES: usize = 8 * 1024 * 1024;

/// How long a script keeps its processor while others may want it.
const SLICE_NS: u64 = 200_000;

/// See the module's chapter. They end when this is gone.
pub(super) struct ScriptThreads {
    /// So many scripts that never end leave no room for one that would.
    threads: usize,
    runs: Option<Sender<Work>>,
    done: UnboundedSender<WorkDone>,
}

impl ScriptThreads {
    pub(super) fn new(threads: usize, done: UnboundedSender<WorkDone>) -> ScriptThreads {
        ScriptThreads {
            threads,
            runs: None,
            done,
        }
    }

    /// Hands a run over. Where there is no thread for it, its vote ends at its deadline.
    pub(super) fn run(&mut self, run: Work) {
        let runs = self
            .runs
            .get_or_insert_with(|| spawn(self.threads, &self.done));
        if runs.send(run).is_err() {
            self.runs = None;
        }
    }
}

fn spawn(threads: usize, done: &UnboundedSender<WorkDone>) -> Sender<Work> {
    let (runs, waiting) = channel();
    let waiting = Arc::new(Mutex::new(waiting));
    for _ in 0..threads {
        let (waiting, done) = (waiting.clone(), done.clone());
        let thread = std::thread::Builder::new().name("mds-script".to_owned());
        if let Err(error) = thread
            .stack_size(STACK_BYTES)
            .spawn(move || work(&waiting, &done))
        {
            tracing::error!(%error, "cannot start a worker thread for long scripts");
        }
    }
    runs
}

fn work(waiting: &Mutex<Receiver<Work>>, done: &UnboundedSender<WorkDone>) {
    mds_exec::limit_time(give_way);
    loop {
        let Ok(run) = waiting.lock().recv() else {
            return;
        };
        let result = match run {
            Work::Round(run) => WorkDone::Round(Box::new(run.run(clock::machine()))),
            Work::Sequence(run, reader) => WorkDone::Sequence(run.run(Some(&reader))),
        };
        if done.send(result).is_err() {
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
