//! Reads of the replica port, which run on this node's copy of a database.
//!
//! A [run](super::run) reads the store as it is after the last merged batch. The store goes on
//! merging meanwhile, so a run that meets a record of a later batch starts its command again. What
//! the copy cannot answer goes to the sequencer: all commands while the copy is incomplete or
//! catching up, and a long read whose records keep changing.
//!
//! **Invariants**
//!
//! 1. A command sees the state after one committed batch, and nothing of a later one.
//! 2. No command sees an older state than the one before it, also after the sequencer has answered.
//! 3. A run writes nothing, and never delays a batch.
//! 4. After a pub/sub message, commands see the batches that this node has received before it.

use std::collections::VecDeque;
use std::sync::Arc;

use mds_types::database::prefix;
use mds_types::{Hlc, planted};

use super::command::{Command, Origin};
use super::forwarder::Forwarder;
use super::limits::COUNTED_BYTES_MAX;
use super::mailbox::{Output, Scope};
use super::replica::Replica;
use super::run::{Entry, Run, RunDone, Sender, Stop};
use super::worker::RunWatch;
use crate::loading::closed_in;
use crate::paxos::environment_at;
use crate::store_io::ReplyTo;

/// The commands of one run, at most.
const RUN_COMMANDS_MAX: usize = 4_000;

/// Commands wait so long for the store to merge a batch, and then go to the sequencer.
const STORE_WAIT_NS_MAX: u64 = 100_000_000;

/// A command that is not answered or forwarded yet.
struct Read {
    origin: Origin,
    command: Arc<Command>,
    bytes: usize,
    deadline_ns: u64,
    is_patient: bool,
}

#[derive(Default)]
pub(super) struct OwnCopy {
    reads: VecDeque<Read>,
    /// The run that has the first of them.
    running: Option<RunWatch>,
    /// Since when the first of them has found the store behind, or changing.
    stalled_ns: Option<u64>,
    /// The next attempt waits for a step of the store.
    awaits_store: bool,
    /// Those that the sequencer has still to answer, and the latest timestamp in its answers.
    forwarded: usize,
    seen: Hlc,
    /// The greatest timestamp of the batches that have arrived.
    received: Hlc,
    /// The deliveries of messages before the last run, and when that began.
    deliveries: u64,
    began_ns: u64,
}

impl Read {
    /// Removes it from the node's counts of commands in flight.
    fn release(&self, cx: &mut Scope<'_>) {
        cx.release(self.bytes);
        cx.mailbox.unanswered -= 1;
    }
}

impl OwnCopy {
    /// Takes a command. It ends with an [`Output::Answer`].
    pub(super) fn submit(
        &mut self,
        cx: &mut Scope<'_>,
        (origin, command): (Origin, Command),
        (deadline_ns, is_patient): (u64, bool),
    ) {
        let bytes = command.bytes().min(COUNTED_BYTES_MAX);
        *cx.pending_bytes += bytes;
        cx.mailbox.unanswered += 1;
        self.reads.push_back(Read {
            origin,
            command: Arc::new(command),
            bytes,
            deadline_ns,
            is_patient,
        });
        cx.wake_forwarder();
    }

    /// Begins a run for the commands that wait, or forwards them.
    pub(super) fn advance(
        &mut self,
        cx: &mut Scope<'_>,
        replica: &Replica,
        forwarder: &mut Forwarder,
    ) {
        if self.reads.is_empty() || self.running.is_some() {
            return;
        }
        let is_usable = replica.is_complete(cx)
            && cx.rings.is_holder(cx.partition(), cx.view.me)
            && closed_in(cx.view, cx.database).is_none();
        let is_late = |since_ns| cx.now.mono_ns >= since_ns + STORE_WAIT_NS_MAX;
        if !is_usable || self.stalled_ns.is_some_and(is_late) {
            self.forward_all(cx, forwarder);
        } else if self.forwarded == 0 && !self.awaits_store {
            self.begin_run(cx);
        }
    }

    fn begin_run(&mut self, cx: &mut Scope<'_>) {
        let mut environment = environment_at(cx, prefix(cx.database), 0);
        environment.element_bytes_max = Some(cx.config.memory.budget().element);
        if std::mem::replace(&mut self.deliveries, cx.pubsub.deliveries) != self.deliveries {
            self.seen = self.seen.max(self.received);
        }
        self.began_ns = cx.now.mono_ns;
        let watch = RunWatch::default();
        let seen = planted!(OwnCopyGoesBack => Hlc(0), else self.seen);
        let mut run = Box::new(Run::on_own_copy(cx, environment, seen, watch.progress()));
        run.reserve(self.reads.len().min(RUN_COMMANDS_MAX));
        for read in self.reads.iter().take(RUN_COMMANDS_MAX) {
            run.push(Entry {
                sender: Sender {
                    node: cx.view.me,
                    from: ReplyTo::Me,
                    boot: 0,
                    attempt: 0,
                    number: 0,
                    connection: read.command.connection,
                },
                work: Ok(read.command.clone()),
                bytes: 0,
                since_ns: cx.now.mono_ns,
            });
        }
        self.running = Some(watch);
        cx.mailbox.runs.push_back(run);
    }

    pub(super) fn on_run(&mut self, cx: &mut Scope<'_>, done: RunDone, forwarder: &mut Forwarder) {
        let RunDone(run, stop) = done;
        if (self.running.take_if(|watch| watch.watches(&run.progress))).is_none() {
            return;
        }
        let mut is_refused = !matches!(stop, Stop::Finished | Stop::StoreChanged);
        for ran in run.finish().results {
            // The sequencer may have what the copy lacks, and else gives the same error.
            let Some(read) = self.reads.pop_front_if(|_| ran.answer.is_ok()) else {
                is_refused = true;
                break;
            };
            self.stalled_ns = None;
            read.release(cx);
            cx.output(Output::Used(read.command));
            cx.output(Output::Answer(read.origin, ran.answer));
        }
        if is_refused {
            self.forward_all(cx, forwarder);
        } else if matches!(stop, Stop::StoreChanged) && !self.reads.is_empty() {
            self.stalled_ns.get_or_insert(self.began_ns);
            self.awaits_store = true;
        }
        if !self.reads.is_empty() {
            cx.wake_forwarder();
        }
    }

    /// A batch with this greatest timestamp has arrived.
    pub(super) fn on_batch(&mut self, top: Hlc) {
        self.received = self.received.max(top);
    }

    /// The store has accepted or merged a batch.
    pub(super) fn on_store_step(&mut self, cx: &mut Scope<'_>) {
        if std::mem::take(&mut self.awaits_store) {
            cx.wake_forwarder();
        }
    }

    /// The sequencer has ended a forwarded command, which has seen the state at this timestamp.
    pub(super) fn on_forwarded_answer(&mut self, seen: Hlc) {
        self.forwarded -= 1;
        self.seen = self.seen.max(seen);
    }

    /// Gives all commands to the sequencer. A run that has some of them no longer counts.
    pub(super) fn forward_all(&mut self, cx: &mut Scope<'_>, forwarder: &mut Forwarder) {
        self.running = None;
        self.stalled_ns = None;
        self.awaits_store = false;
        self.forwarded += self.reads.len();
        for read in self.reads.drain(..) {
            read.release(cx);
            let renewed_ns = cx.now.mono_ns + cx.config.timeout_ns(None);
            let deadline_ns = if read.is_patient {
                renewed_ns
            } else {
                read.deadline_ns
            };
            let command = Arc::unwrap_or_clone(read.command);
            forwarder.submit(cx, (read.origin, command), (deadline_ns, read.is_patient));
        }
    }

    /// Gives up a run that has panicked, or whose disk does not answer.
    pub(super) fn tick(&mut self, cx: &mut Scope<'_>, forwarder: &mut Forwarder) {
        if let Some(watch) = &mut self.running
            && (!watch.is_alive() || watch.sample(cx.now.mono_ns) > cx.config.timeout_ns(None))
        {
            self.forward_all(cx, forwarder);
        }
        self.awaits_store = false;
        if !self.reads.is_empty() {
            cx.wake_forwarder();
        }
    }
}
