//! The first stage of a term: when commands run, and what a run needs.
//!
//! While a batch is being synced and replicated, the next commands **run ahead** on its records.
//! That run stays open, and takes further commands until the batch is committed. Batches are
//! therefore as large as without the overlap.
//!
//! If the majority is distant, a command that just misses a round waits for two round trips. So
//! the next round first **gathers** the commands of the clients that were just answered.
//!
//! If a run has pushed elements for blocked clients of this node, it stays open for one more turn,
//! in which these clients send their commands again. A push and its pop then share a batch.
//!
//! **Invariants**
//!
//! 1. A run is proposed only after the previous proposal is decided. If that fails, the run is
//!    dropped with the term, and none of its commands was answered.
//! 2. A command sees a time that is not before its arrival.
//! 3. A run takes no further commands once a forwarder has begun a new attempt. They may be copies
//!    of its own, and the sessions know its answers only when it is proposed.

use bytes::Bytes;
use mds_commands::{Growth, Shortage};
use mds_dynamo::CLOSED_BEHIND;
use mds_dynamo::coordinator::unavailable;
use mds_exec::Environment;
use mds_protocol::quorum::Needs;
use mds_types::database::prefix;
use mds_types::planted;

use super::command::{Action, Command};
use super::fetch::Purpose;
use super::index_builds::is_build_step;
use super::mailbox::{Output, Scope};
use super::replica::Local;
use super::run::{Indexes, Known, Ran, Run, RunDone, Stop};
use super::sessions::Verdict;
use super::term::{End, Phase, Term, refuse};
use crate::GATHERED_MAX;
use crate::api::RequestError;
use crate::loading::{closed, closed_in, refusal_to_write, unless_current};
use crate::paxos::environment_at;

/// The commands of one run, at most. Each may need a timestamp of the same microsecond.
const RUN_COMMANDS_MAX: usize = 4_000;

/// The time for the announcement of a large batch or reply to be written to the sockets.
const TRANSFER_NOTICE_NS: u64 = 1_000_000;

/// A run gets its timestamp in advance if the term has written this recently. Otherwise it has to
/// ask, because a timestamp may cost a sync.
const WRITING_NS: u64 = 1_000_000_000;

/// A run that has got no timestamp after this long ends the term.
const STAMP_NS_MAX: u64 = 1_000_000_000;

/// A round gathers commands for one part in so many of the round trip to a majority, at most.
const GATHERING_PARTS: u64 = 10;

/// After a run that has published less, the next one does not wait for full links. So a database
/// is not held up by the publishers beside it.
const PUBLISHER_BYTES_MIN: usize = 16 * 1024;

/// The next round waits until this time, or for so many commands.
pub(super) struct Gathering {
    pub until_ns: u64,
    commands: usize,
}

const NO_MARK: &str = "the clock's upper bound cannot be synced to disk";

/// Why a load keeps a command from running.
fn refusal_by_load(cx: &Scope<'_>, command: &Command) -> Option<RequestError> {
    let program = match &command.action {
        Action::Run(program) => Some(program),
        Action::Write { .. } => None,
        Action::Flush { load: Some(id), .. } => return unless_current(cx.view, *id),
        Action::Flush { load: None, .. } => {
            return closed_in(cx.view, cx.database).map(|it| closed(Some(cx.database), it));
        }
        Action::Get | Action::Touch | Action::Barrier | Action::Size => return None,
    };
    // A build changes no key of a client, and its index should be ready when the load ends.
    refusal_to_write(cx.view, &command.keys, program).filter(|_| !is_build_step(command))
}

/// Unblocks the clients of this node for which a run has elements, once for each run. Returns
/// whether there are any.
fn unblock_clients(cx: &mut Scope<'_>, run: &mut Run) -> bool {
    if cx.blocked.is_empty() || !run.has_room() || std::mem::replace(&mut run.has_unblocked, true) {
        return false;
    }
    let now = cx.now;
    let clients = cx.blocked.before_proposal(now, run.writes());
    if clients.is_empty() {
        return false;
    }
    cx.output(Output::Unblocked(clients));
    true
}

impl Term {
    /// Whether the waiting commands should run now. Each execution encodes the collections that it
    /// changes, so a few commands rather wait for the commit, unless a read among them need not.
    fn is_worth_a_run(&self, cx: &Scope<'_>) -> bool {
        let enough = cx.layers.run_ahead_commands.max(self.running.0.len() / 2);
        self.proposed.is_none()
            || self.is_established && self.queue.len() >= enough
            || self.early_reads.is_queued && self.allows_early_reads(cx)
    }

    /// A batch has answered so many commands. If they are few, the next one waits for a turn, in
    /// which their clients can send again. Otherwise clients that wait for their replies would form
    /// two groups, and each command would wait for the syncs of both.
    pub(super) fn gather(&self, cx: &mut Scope<'_>, answered: usize) {
        let waiting = self.running.0.len() + self.queue.len();
        if waiting > 0 && (1..=GATHERED_MAX).contains(&answered) && waiting < GATHERED_MAX {
            cx.mailbox.polling_terms.insert(cx.database);
        }
    }

    /// A round is about to answer these commands. If it has taken a long round trip, the next one
    /// waits a little for as many new ones, unless their clients are too far away for that.
    pub(super) fn gather_at_distance(&mut self, cx: &Scope<'_>, answered: &[Ran]) {
        let majority_ns = self.majority_ns(cx, cx.view.me).unwrap_or(0);
        if majority_ns == 0 {
            return;
        }
        let wait_ns = majority_ns / GATHERING_PARTS;
        let by_node = answered.chunk_by(|a, b| a.sender.node == b.sender.node);
        let near = by_node.filter(|it| cx.distance_ns(it[0].sender.node) < wait_ns);
        let commands =
            self.running.0.len() + self.queue.len() + near.map(<[_]>::len).sum::<usize>();
        self.gathering = Some(Gathering {
            until_ns: cx.now.mono_ns + wait_ns,
            commands: commands.min(RUN_COMMANDS_MAX),
        });
    }

    /// Whether its next step waits for further commands.
    pub(super) fn is_gathering(&mut self, cx: &Scope<'_>) -> bool {
        let waiting = self.running.0.len() + self.queue.len();
        let is_between_runs = matches!(self.phase, Phase::Idle | Phase::Ahead(_));
        self.gathering.take_if(|it| {
            !is_between_runs || cx.now.mono_ns >= it.until_ns || waiting >= it.commands
        });
        self.gathering.is_some() || cx.mailbox.polling_terms.contains(cx.database)
    }

    /// Begins a run for the commands that wait.
    pub(super) fn begin_run(&mut self, cx: &mut Scope<'_>, local: &Local) {
        if !self.is_worth_a_run(cx) {
            return;
        }
        let applied = local.applied.filter(|(ballot, _)| *ballot == self.ballot);
        let applied = applied.map(|(_, number)| number);
        let bytes_max = cx.config.memory.budget().recent_results;
        // Before the commit, the store lags by one more batch. That must not count as a gap.
        if self.proposed.is_some() && !self.overlay.bridges(applied, bytes_max) {
            return;
        }
        let reads_store = self.is_read_only || self.overlay.trim(applied, bytes_max);
        let now_ns = cx.now.mono_ns;
        let build_ns = self.continue_builds(cx);
        if self.queue.is_empty() {
            self.step_ns = build_ns;
            return;
        }
        if self.waits_for_links(cx) || !self.may_run(cx) {
            return;
        }
        let run = self.new_run(cx, reads_store);
        self.sessions.has_new_attempt = false;
        self.running.1 = now_ns;
        self.first_arrival_ns = self.queue.front().map_or(now_ns, |entry| entry.since_ns);
        self.run_queue(cx, run);
    }

    /// Adds the waiting commands to a run that has run ahead, or proposes it.
    pub(super) fn continue_run(&mut self, cx: &mut Scope<'_>, mut run: Box<Run>) {
        let takes_more = !self.queue.is_empty()
            && self.is_worth_a_run(cx)
            && self.running.0.len() < RUN_COMMANDS_MAX
            && run.has_room()
            && run.closed.as_deref() == closed_in(cx.view, cx.database)
            && (!self.sessions.has_new_attempt || planted!(ResentJoinsOpenRun))
            && self.successor.is_none()
            && self.ring == cx.rings.version();
        if takes_more && self.may_run(cx) {
            run.resume(self.environment(cx), cx.now.mono_ns);
            self.run_queue(cx, run);
        } else if !self.has_ended() {
            self.on_finished(cx, run);
        }
    }

    /// Whether its scripts publish faster than a link carries their messages.
    fn waits_for_links(&mut self, cx: &mut Scope<'_>) -> bool {
        let has_to_wait = self.published_bytes >= PUBLISHER_BYTES_MIN
            && !cx.ranking().has_room_to_publish(cx.now.mono_ns);
        cx.pubsub.is_room_awaited |= has_to_wait;
        // The link makes progress, or its peer soon counts as unreachable.
        self.has_progressed |= has_to_wait;
        has_to_wait
    }

    /// Whether the clock and the replicas allow commands to run. It may end the term.
    fn may_run(&mut self, cx: &mut Scope<'_>) -> bool {
        // The clock decides about expiry too.
        let may_run = cx.node.time.may_stamp(cx.node.links).and_then(|may_stamp| {
            let needs = cx.rings.sequence_needs(&self.acceptors);
            match needs.unmet_by(cx.usable(&self.acceptors)) {
                Some(short) if may_stamp => Err(unavailable(short)),
                _ => Ok(may_stamp),
            }
        });
        may_run.map_err(|error| self.fail(error)) == Ok(true)
    }

    /// Moves the waiting commands into a run, and dispatches it.
    fn run_queue(&mut self, cx: &mut Scope<'_>, mut run: Box<Run>) {
        let usable = cx.usable(&self.acceptors);
        let short_of = |needs: Needs| needs.unmet_by(usable).map(unavailable);
        // While lost replicas are being replaced, the others may commit only empty batches.
        let no_majority = short_of(cx.rings.round_needs(&self.acceptors));
        let needs = cx.rings.result_needs(&self.acceptors, 0);
        run.may_write = short_of(needs).map_or(Ok(()), Err);
        run.may_write = run
            .may_write
            .and(cx.check_space(&self.acceptors, || needs, false));
        if self.is_read_only {
            run.forbid_batch(match cx.time.is_mark_refused() {
                true => RequestError::Overloaded(NO_MARK),
                false => RequestError::DiskFull,
            });
        }
        let majority = cx.rings.sequence_needs(&self.acceptors);
        run.batch_bytes_max =
            cx.ranking()
                .batch_bytes_max(&self.acceptors, majority, &cx.config.memory);
        let mut dropped = Vec::new();
        let count = (self.queue.len()).min(RUN_COMMANDS_MAX - self.running.0.len());
        run.reserve(count);
        for mut entry in self.queue.drain(..count) {
            cx.mailbox.queued_bytes -= std::mem::take(&mut entry.bytes);
            let sender = entry.sender;
            let refusal = |command: &Command| match (&command.action, command.write_quorum) {
                (Action::Barrier, _) => None,
                (_, 0) => no_majority.clone(),
                (_, asked) => short_of(cx.rings.result_needs(&self.acceptors, asked)),
            };
            match self
                .sessions
                .judge(sender.node, (sender.boot, sender.attempt, sender.number))
            {
                Verdict::Drop => {
                    dropped.push(sender);
                    continue;
                }
                Verdict::Repeat(answer) => {
                    if let Some(command) = entry.work.as_deref().ok().filter(|it| !it.only_reads())
                    {
                        cx.note_recovered_write(command.program());
                    }
                    entry.work = Err(Box::new(answer));
                }
                Verdict::Run => {
                    let refusal = |it| refusal_by_load(cx, it).or_else(|| refusal(it));
                    if let Some(error) = entry.work.as_deref().ok().and_then(refusal) {
                        entry.work = Err(Box::new(Err(error)));
                    }
                }
            }
            self.running.0.push(sender);
            run.push(entry);
        }
        refuse(cx, dropped);
        self.early_reads.is_search_due |= std::mem::take(&mut self.early_reads.is_queued);
        let is_writing = |at_ns| cx.now.mono_ns < at_ns + WRITING_NS;
        run.wants_stamp |= self.written_ns.is_some_and(is_writing);
        self.dispatch(cx, run);
    }

    /// Makes the first batch of a term that has none to propose again.
    pub(super) fn begin_first_run(&mut self, cx: &mut Scope<'_>, intent_keys: Vec<Bytes>) {
        let mut run = self.new_run(cx, false);
        (run.is_batch_due, run.wants_stamp) = (true, true);
        match intent_keys.is_empty() {
            true => self.dispatch(cx, run),
            false => self.fetch(cx, run, intent_keys, Purpose::Intents),
        }
    }

    fn environment(&mut self, cx: &Scope<'_>) -> Environment {
        let mut environment = environment_at(cx, prefix(cx.database), 0);
        environment.element_bytes_max = Some(cx.config.memory.budget().element);
        // A load cannot wait for space, and its cap is checked when it has ended.
        let is_over_cap = cx.is_over_cap && closed_in(cx.view, cx.database).is_none();
        if is_over_cap && environment.growth == Growth::Allowed {
            environment.growth = Growth::Refused;
            environment.shortage = Shortage::Cap;
        }
        // The time of commands goes back only if the clock was set back by more than its bound.
        let behind_ms = self.now_ms.saturating_sub(environment.now_ms);
        if behind_ms <= cx.config.clock_skew_us_max / 1_000 {
            environment.now_ms += behind_ms;
        }
        self.now_ms = environment.now_ms;
        environment
    }

    fn new_run(&mut self, cx: &Scope<'_>, reads_store: bool) -> Box<Run> {
        let (overlay, count) = (
            std::mem::take(&mut self.overlay),
            std::mem::take(&mut self.count),
        );
        if self.head.has_indexes && !self.indexes.exist() && !planted!(TakeoverForgetsIndexes) {
            self.indexes = Indexes::Unread;
        }
        let known = Known::new(overlay, &self.head, count, self.indexes.clone());
        Box::new(Run::new(
            cx,
            (self.ballot, self.top()),
            self.environment(cx),
            (known, reads_store),
            self.worker.progress(),
        ))
    }

    pub(super) fn dispatch(&mut self, cx: &mut Scope<'_>, run: Box<Run>) {
        self.phase = Phase::Stamping(run, cx.now.mono_ns);
        self.stamp(cx);
    }

    /// Gives the waiting run a timestamp if it wants one, and hands it to the driver.
    pub(super) fn stamp(&mut self, cx: &mut Scope<'_>) {
        let Phase::Stamping(run, since_ns) = &mut self.phase else {
            return;
        };
        if run.wants_stamp {
            // The run must not be stamped with an epoch in which its database is closed by a load.
            if closed_in(cx.view, cx.database).is_some_and(|it| run.closed.as_deref() != Some(it)) {
                return self.end = Some(End::Successor(cx.view.me));
            }
            if self.head.epoch.0 >= cx.view.epoch.0 + CLOSED_BEHIND {
                let why = "the sequencer of the database does not know the current epoch yet";
                return self.fail(RequestError::NotReady(why.to_owned()));
            }
            match cx.new_ballot(run.top()) {
                Ok(Some((stamp, epoch))) => {
                    let epoch = planted!(BatchEpochFalls => epoch, else epoch.max(self.head.epoch));
                    run.set_stamp(stamp, epoch);
                }
                Ok(None) if cx.now.mono_ns < *since_ns + STAMP_NS_MAX + cx.grace_ns() => return,
                Ok(None) => return self.fail(RequestError::Overloaded(NO_MARK)),
                Err(error) => return self.fail(error),
            }
        }
        if let Phase::Stamping(run, _) = std::mem::replace(&mut self.phase, Phase::Running) {
            self.worker.restart();
            cx.mailbox.runs.push_back(run);
        }
    }

    /// The driver has done what it could of a run.
    pub(super) fn on_run(&mut self, cx: &mut Scope<'_>, RunDone(mut run, stop): RunDone) {
        self.has_progressed = true;
        match stop {
            Stop::Finished => self.on_finished(cx, run),
            Stop::NeedsStamp => {
                run.wants_stamp = true;
                self.dispatch(cx, run);
            }
            Stop::NeedsRecords(keys) => self.fetch(cx, run, keys, Purpose::Records),
            Stop::NeedsListing => self.fetch(cx, run, Vec::new(), Purpose::Listing),
            Stop::StoreChanged => self.end = Some(End::Successor(cx.view.me)),
        }
    }

    fn on_finished(&mut self, cx: &mut Scope<'_>, mut run: Box<Run>) {
        let now_ns = cx.now.mono_ns;
        if self.proposed.is_some() {
            planted!(RunAheadAnswered => for ran in run.results() {
                let answer = vec![(ran.sender.number, ran.answer.clone())];
                let answer = super::mailbox::ToForwarder::Answers(answer);
                cx.tell_forwarder(ran.sender.from, ran.sender.attempt, answer);
            });
            self.phase = Phase::Ahead(run);
            self.advance_early_reads(cx);
        } else if unblock_clients(cx, &mut run) {
            self.phase = Phase::Ahead(run);
            cx.mailbox.polling_terms.insert(cx.database);
        } else if cx.node.links.announce_transfer(now_ns, run.bytes()) {
            self.phase = Phase::Announcing(run, now_ns + TRANSFER_NOTICE_NS);
        } else {
            self.propose(cx, run.finish());
        }
    }
}
