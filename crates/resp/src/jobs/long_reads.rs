//! Keeps the [reads that the front-end evaluates](Snapshot) from holding up the data thread.
//!
//! `HGETALL` of a long hash takes time in proportion to the hash, and so do a thousand reads of a
//! short one. Meanwhile the node would answer no ping, and the others would take it for dead.
//!
//! **Invariants**
//!
//! 1. A read of more than [`INLINE_BYTES_MAX`] is evaluated on a worker thread. So is every read
//!    once the evaluations of a turn have taken [`INLINE_NS_MAX`].
//! 2. At most [`LONG_READS_MAX`] reads collect many pages at a time. The others wait in their
//!    order, and hold only their first pages.

use std::collections::VecDeque;

use mds_node::api::{Now, Op, Submit};
use mds_node::front::{Task, TaskResult};

use super::{Evaluated, Snapshot};
use crate::front::RespFront;
use crate::slab::Key;

const INLINE_BYTES_MAX: usize = 256 * 1024;
const INLINE_NS_MAX: u64 = 10_000_000;
pub(crate) const LONG_READS_MAX: usize = 4;

/// The reads that wait for a worker thread, or for each other.
#[derive(Debug, Default)]
pub(crate) struct LongReads {
    /// Monotonic nanoseconds. `None` if the shell has no worker threads.
    pub(crate) clock: Option<fn() -> u64>,
    /// The time that evaluations have taken in this turn.
    inline_ns: u64,
    /// For the worker threads, each with its job.
    evaluations: Vec<(Key, Snapshot)>,
    /// The jobs that may read many pages.
    admitted: Vec<Key>,
    /// Those that wait for that, with their next requests.
    waiting: VecDeque<(Key, Vec<(u32, Op)>)>,
}

impl LongReads {
    /// Evaluates the read of a job. `None`: a worker thread does.
    pub(crate) fn evaluate(&mut self, job: Key, snapshot: &Snapshot) -> Option<Evaluated> {
        let Some(clock) = self.clock else {
            return Some(snapshot.evaluate());
        };
        if snapshot.bytes > INLINE_BYTES_MAX || self.inline_ns >= INLINE_NS_MAX {
            self.evaluations.push((job, snapshot.clone()));
            return None;
        }
        let started_ns = clock();
        let evaluated = snapshot.evaluate();
        self.inline_ns += clock().saturating_sub(started_ns);
        Some(evaluated)
    }

    /// Ends a turn, and returns its work for the worker threads.
    pub(crate) fn take_tasks(&mut self) -> Vec<Task> {
        self.inline_ns = 0;
        let task = |(job, snapshot): (Key, Snapshot)| -> Task {
            Box::new(move || Box::new((job, snapshot.evaluate())))
        };
        self.evaluations.drain(..).map(task).collect()
    }

    /// Whether a job may read many pages now. If not, its requests are kept for later.
    pub(crate) fn admit(&mut self, job: Key, wanted: &mut Vec<(u32, Op)>) -> bool {
        if self.admitted.contains(&job) {
            return true;
        }
        let has_room = self.admitted.len() < LONG_READS_MAX && self.waiting.is_empty();
        match has_room {
            true => self.admitted.push(job),
            false => self.waiting.push_back((job, std::mem::take(wanted))),
        }
        has_room
    }

    /// A job has ended.
    pub(crate) fn release(&mut self, job: Key) {
        self.admitted.retain(|admitted| *admitted != job);
    }
}

impl RespFront {
    /// Continues the reads whose turn has come.
    pub(crate) fn resume_long_reads(&mut self, now: Now, core: &mut dyn Submit) {
        while self.long_reads.admitted.len() < LONG_READS_MAX
            && let Some((job, wanted)) = self.long_reads.waiting.pop_front()
        {
            if self.jobs.get(job).is_some() {
                self.long_reads.admitted.push(job);
                self.advance_job(now, job, wanted, core);
            }
        }
    }

    /// A worker thread has evaluated a read.
    pub(crate) fn end_task(&mut self, now: Now, result: TaskResult, core: &mut dyn Submit) {
        let Ok((job, evaluated)) = result.downcast::<(Key, Evaluated)>().map(|it| *it) else {
            return;
        };
        let Some(running) = self.jobs.get_mut(job) else {
            return;
        };
        running.in_flight -= 1;
        let (conn, mut wanted) = (running.conn, std::mem::take(&mut self.wanted));
        if let Some(snapshot) = running.job.snapshot() {
            snapshot.on_evaluated(evaluated, &mut wanted);
        }
        self.shared.memory.count_collected(running);
        self.advance_job(now, job, wanted, core);
        self.resume(now, conn, core);
        self.resume_long_reads(now, core);
    }
}
