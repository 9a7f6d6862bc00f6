//! The event loop of the data thread, which the store thread can run in its place.
//!
//! The tasks of the loop share their state through `Rc` and `RefCell`. That stays sound on two
//! threads, because the state moves between them as a whole.
//!
//! **Invariants**
//!
//! 1. Only the tasks of the loop hold that state. The first task creates it. The futures that
//!    [`EventLoop::run_until`] waits for are `Send`, so they hold none of it.
//! 2. One thread at a time runs the tasks. Tokio's single-threaded scheduler ensures this, and
//!    synchronises each change of the thread.
//! 3. No task shares an `Rc` or a cell with a thread-local variable across an `await`.
//! 4. Thread-local settings are made in [`EventLoop::run_until`], so that both threads have them.

use std::pin::Pin;
use std::task::{Context, Poll};

use parking_lot::RwLock;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use crate::throttle::recent_processor_time;

/// A task that is not `Send`, and moves only together with all other tasks of its loop.
pub(crate) struct LoopTask<F>(Pin<Box<F>>);

// SAFETY: see the invariants of the module. Tokio polls and drops a task only on the thread that
// holds its scheduler, and all runtimes of this crate have a single-threaded scheduler.
unsafe impl<F: Future<Output: Send>> Send for LoopTask<F> {}

impl<F: Future> LoopTask<F> {
    /// It must be spawned at once, by a task of the same loop.
    pub(crate) fn new(task: F) -> LoopTask<F> {
        LoopTask(Box::pin(task))
    }
}

impl<F: Future> Future for LoopTask<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.0.as_mut().poll(cx)
    }
}

/// Starts a task in the loop of the calling task.
pub(crate) fn spawn(task: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    tokio::spawn(LoopTask::new(task))
}

/// A loop that any thread can run. `None` once it has ended.
pub(crate) struct EventLoop(RwLock<Option<Runtime>>);

impl EventLoop {
    pub(crate) fn new() -> std::io::Result<EventLoop> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        Ok(EventLoop(RwLock::new(Some(runtime))))
    }

    /// Starts the first task. `None` if the loop has ended.
    pub(crate) fn start<F: Future<Output: Send + 'static> + 'static>(
        &self,
        make: impl FnOnce() -> F + Send + 'static,
    ) -> Option<JoinHandle<F::Output>> {
        let first = async move { LoopTask::new(make()).await };
        Some(self.0.read().as_ref()?.spawn(first))
    }

    /// Runs the tasks until a future is ready. While another thread runs them, it only waits.
    /// `None` if the loop has ended.
    pub(crate) fn run_until<T>(&self, end: impl Future<Output = T> + Send) -> Option<T> {
        mds_exec::limit_time(recent_processor_time);
        Some(self.0.read().as_ref()?.block_on(end))
    }

    /// Drops all tasks.
    pub(crate) fn end(&self) {
        // A name that is being looked up may take longer than a node has for its end.
        let runtime = self.0.write().take();
        runtime.into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Drop for EventLoop {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_have_a_time_limit_on_any_thread_that_runs_the_loop() {
        let event_loop = EventLoop::new().unwrap();
        let task = event_loop.start(|| async { mds_exec::has_time_limit() });
        let run = move || event_loop.run_until(task.unwrap());
        assert!(std::thread::spawn(run).join().unwrap().unwrap().unwrap());
    }
}
