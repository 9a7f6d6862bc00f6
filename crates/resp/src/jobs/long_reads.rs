//! Keeps the [reads that the front-end evaluates](Snapshot) from holding up the data thread.
//!
//! `HGETALL` of a long hash takes time in proportion to the hash, and so do a thousand reads of a
//! short one. Meanwhile the node would answer no ping, and the others would take it for dead.
//!
//! **Invariants**
//!
//! 1. A long read is evaluated on a worker thread, and so is one of more than [`INLINE_BYTES_MAX`].
//!    So is every read once the evaluations of a turn have taken [`INLINE_NS_MAX`].
//! 2. At most [`LONG_READS_MAX`] long reads run at a time. The others wait in their order, and hold
//!    only their first pages.
//! 3. What is remembered of earlier reads decides only where a read begins.

use std::collections::{BTreeSet, VecDeque};

use mds_node::api::{Now, Op, Submit};
use mds_node::front::{Task, TaskResult};

use super::{Evaluated, Snapshot};
use crate::front::RespFront;
use crate::slab::Key;

const INLINE_BYTES_MAX: usize = 256 * 1024;
const INLINE_NS_MAX: u64 = 10_000_000;
pub(crate) const LONG_READS_MAX: usize = 4;

/// So many long reads are remembered. Beyond them, all are forgotten.
const REMEMBERED_MAX: usize = 4_096;

/// Where a read stands after [`LongReads::advance`].
pub(crate) enum Step {
    /// It has its reply, or wants further records.
    GoesOn,
    OnWorker,
    WaitsForTurn,
}

/// The reads that wait for a worker thread, or for each other.
#[derive(Debug, Default)]
pub(crate) struct LongReads {
    /// Monotonic nanoseconds. `None` if the shell has no worker threads.
    pub(crate) clock: Option<fn() -> u64>,
    /// The time that evaluations have taken in this turn.
    inline_ns: u64,
    /// For the worker threads, each with its job.
    evaluations: Vec<(Key, Snapshot)>,
    /// The long reads that may run.
    admitted: Vec<Key>,
    /// Those that wait for that.
    waiting: VecDeque<Key>,
    /// The fingerprints of the commands that were long when they last ran. They do not begin on the
    /// data thread again.
    remembered: BTreeSet<u64>,
}

impl LongReads {
    /// Evaluates the read of a job as often as that is due.
    pub(crate) fn advance(
        &mut self,
        job: Key,
        snapshot: &mut Snapshot,
        wanted: &mut Vec<(u32, Op)>,
    ) -> Step {
        while snapshot.is_evaluation_due() {
            snapshot.is_long = snapshot.is_long
                || !self.remembered.is_empty() && self.remembered.contains(&snapshot.fingerprint());
            if snapshot.is_long && !self.admit(job) {
                return Step::WaitsForTurn;
            }
            snapshot.take_evaluation();
            match self.evaluate(job, snapshot) {
                Some(evaluated) => self.on_evaluated(snapshot, evaluated, wanted),
                None => return Step::OnWorker,
            }
        }
        Step::GoesOn
    }

    /// `None`: a worker thread evaluates it.
    fn evaluate(&mut self, job: Key, snapshot: &Snapshot) -> Option<Evaluated> {
        let Some(clock) = self.clock else {
            return Some(snapshot.evaluate(None));
        };
        if snapshot.is_long || snapshot.bytes > INLINE_BYTES_MAX || self.inline_ns >= INLINE_NS_MAX
        {
            self.evaluations.push((job, snapshot.clone()));
            return None;
        }
        let started_ns = clock();
        let evaluated = snapshot.evaluate(None);
        self.inline_ns += clock().saturating_sub(started_ns);
        Some(evaluated)
    }

    fn on_evaluated(
        &mut self,
        snapshot: &mut Snapshot,
        evaluated: Evaluated,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        if let Evaluated::Reply { was_long, .. } = evaluated
            && snapshot.is_long
        {
            if self.remembered.len() >= REMEMBERED_MAX {
                self.remembered.clear();
            }
            if was_long {
                self.remembered.insert(snapshot.fingerprint());
            } else {
                self.remembered.remove(&snapshot.fingerprint());
            }
        }
        snapshot.on_evaluated(evaluated, wanted);
    }

    /// Ends a turn, and returns its work for the worker threads.
    pub(crate) fn take_tasks(&mut self) -> Vec<Task> {
        self.inline_ns = 0;
        let task = |(job, snapshot): (Key, Snapshot)| -> Task {
            Box::new(move |store| Box::new((job, snapshot.evaluate(store))))
        };
        self.evaluations.drain(..).map(task).collect()
    }

    /// Whether a long read may run now. If not, it waits for its turn.
    fn admit(&mut self, job: Key) -> bool {
        if self.admitted.contains(&job) {
            return true;
        }
        let has_room = self.admitted.len() < LONG_READS_MAX && self.waiting.is_empty();
        if has_room {
            self.admitted.push(job);
        } else {
            self.waiting.push_back(job);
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
            && let Some(job) = self.long_reads.waiting.pop_front()
        {
            if self.jobs.get(job).is_some() {
                self.long_reads.admitted.push(job);
                let wanted = std::mem::take(&mut self.wanted);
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
            (self.long_reads).on_evaluated(snapshot, evaluated, &mut wanted);
        }
        self.shared.memory.count_collected(running);
        self.advance_job(now, job, wanted, core);
        self.resume(now, conn, core);
        self.resume_long_reads(now, core);
    }
}
