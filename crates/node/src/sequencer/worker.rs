//! What the data thread knows of a run that a worker thread has.
//!
//! A script may compute for seconds, but a read must not wait that long. So the worker counts its
//! steps, and the count shows which of the two it does. It also shows a run that was dropped
//! without a result, because its thread has panicked.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use mds_dynamo::observe::ability::Wait;
use mds_exec::DATABASE_TIME_MAX;

/// A run may compute for this long without a read. The limit of a script is lower.
const COMPUTING_NS_MAX: u64 = DATABASE_TIME_MAX.as_nanos() as u64 + 30_000_000_000;

/// The step counter of a run. It is odd while the run computes, and even while it waits for a
/// thread or for the disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress(Arc<AtomicU64>);

impl Progress {
    /// Does `work` in the other state: it computes in a run that waits, and waits in one that
    /// computes.
    pub(super) fn switched<T>(&self, work: impl FnOnce() -> T) -> T {
        self.0.fetch_add(1, Relaxed);
        let result = work();
        self.0.fetch_add(1, Relaxed);
        result
    }
}

/// Watches the runs of one term, of which there is one at a time.
#[derive(Debug, Default)]
pub(super) struct RunWatch {
    progress: Progress,
    wait: Wait,
}

impl RunWatch {
    /// The counter for a new run.
    pub(super) fn progress(&self) -> Progress {
        self.progress.clone()
    }

    pub(super) fn watches(&self, progress: &Progress) -> bool {
        Arc::ptr_eq(&self.progress.0, &progress.0)
    }

    /// The run is handed to the driver, which begins a new wait.
    pub(super) fn restart(&mut self) {
        self.wait = Wait::default();
    }

    /// Whether the run still exists.
    pub(super) fn is_alive(&self) -> bool {
        Arc::strong_count(&self.progress.0) > 1
    }

    /// Takes the sample of a tick, and returns how long the run has waited.
    pub(super) fn sample(&mut self, now_ns: u64) -> u64 {
        let steps = self.progress.0.load(Relaxed);
        let allowed_ns = steps % 2 * COMPUTING_NS_MAX;
        self.wait.sample(now_ns, Some(steps), allowed_ns);
        self.wait.ns()
    }

    /// How long the run had waited at the last sample.
    pub(super) fn waited_ns(&self) -> u64 {
        self.wait.ns()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mds_dynamo::ticker::TICK_NS;

    #[test]
    fn a_run_may_compute_for_long_but_not_wait() {
        let (mut watch, mut ticks) = (RunWatch::default(), (1..).map(|it| it * TICK_NS));
        let progress = watch.progress();
        let ticks_max = (COMPUTING_NS_MAX / TICK_NS) as usize + 100;
        let mut after = |count| ticks.by_ref().take(count).map(|it| watch.sample(it)).last();
        assert_eq!(after(3), Some(2 * TICK_NS), "it waits for a thread");
        progress.switched(|| {
            assert_eq!(after(200), Some(0), "it computes");
            progress.switched(|| assert_eq!(after(5), Some(4 * TICK_NS), "it reads"));
            assert!(after(ticks_max) > Some(0), "it computes without end");
        });
    }
}
