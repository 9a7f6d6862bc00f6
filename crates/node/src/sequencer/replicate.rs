//! The cycle of a term: begin a run, fetch what it lacks, replicate its result, and answer.

use std::sync::Arc;

use bytes::Bytes;
use mds_commands::Published;
use mds_dynamo::CLOSED_BEHIND;
use mds_dynamo::coordinator::hints::keep_hint;
use mds_dynamo::coordinator::unavailable;
use mds_dynamo::rings::Replicas;
use mds_protocol::quorum::{Needs, ReplicaSet};
use mds_protocol::sequence::Batch;
use mds_types::database::prefix;
use mds_types::{Epoch, FeatureLevel, planted};

use super::command::{Action, Command};
use super::fetch::Purpose;
use super::mailbox::{Output, Scope, ToForwarder};
use super::replica::Local;
use super::round::Round;
use super::run::{Effects, Known, Ran, Run, RunDone, Stop};
use super::sessions::Verdict;
use super::term::{End, Phase, Term, refuse};
use crate::api::RequestError;
use crate::loading::{is_loading, refusal_to_write};
use crate::paxos::environment_at;
use crate::store_io::ReplyTo;
use crate::wire::{SequenceRequest, Status, Step};

/// The commands of one run, at most. Each may need a timestamp of the same microsecond.
const RUN_COMMANDS_MAX: usize = 4_000;

/// The replicas learn of a commit with the next request, or after this long.
const ANNOUNCE_NS: u64 = 2_000_000;

/// The time for the announcement of a large batch or reply to be written to the sockets.
const TRANSFER_NOTICE_NS: u64 = 1_000_000;

/// A run gets its timestamp in advance if the term has written this recently. Otherwise it has to
/// ask, because a timestamp may cost a sync.
const WRITING_NS: u64 = 1_000_000_000;

/// A run that has got no timestamp after this long ends the term.
const STAMP_NS_MAX: u64 = 1_000_000_000;

const NO_MARK: &str = "the clock's upper bound cannot be synced to disk";

/// A replica that has missed the last batch is sent an empty one this often, at most.
const CATCH_UP_EVERY_NS: u64 = 1_000_000_000;

/// Committed batches that wait for slow replicas, at most. Beyond them these get hints.
const LATE_MAX: usize = 1_024;

/// The result of a run, while the replicas are asked.
pub(super) struct Proposal {
    /// None if nothing was written.
    batch: Option<Arc<Batch>>,
    results: Vec<Ran>,
    messages: Vec<Published>,
    /// The most replicas that one of the commands wants to have its change.
    wanted: Needs,
}

/// A committed batch that not all replicas have acknowledged.
pub(super) struct Late(Round, Arc<Batch>);

impl Proposal {
    pub(super) fn first_epoch(&self) -> Option<Epoch> {
        self.batch.as_ref()?.first_epoch()
    }

    /// Whether a majority has answered, and no command gains by waiting for more.
    pub(super) fn is_decided(&self, round: &Round, now_ns: u64) -> bool {
        let may_be_met = self.wanted.are_met_by(round.acked.union(round.waiting));
        round.is_met()
            && (self.wanted.are_met_by(round.acked) || !may_be_met || now_ns >= round.deadline_ns)
    }
}

impl Late {
    pub(super) fn id(&self) -> u64 {
        self.0.request.id
    }

    pub(super) fn leave_hints(self, cx: &mut Scope<'_>, acceptors: &Replicas) {
        let Late(round, batch) = self;
        let nodes = acceptors.nodes().iter().enumerate();
        for (_, node) in nodes.filter(|(index, _)| !round.acked.contains(*index)) {
            for record in batch.writes() {
                keep_hint(cx.node.store, cx.node.stats, *node, record);
            }
        }
    }
}

/// Why a load keeps a command from running.
fn refusal_by_load(cx: &Scope<'_>, command: &Command) -> Option<RequestError> {
    let program = match &command.action {
        Action::Run(program) => Some(program),
        Action::Write { .. } => None,
        Action::Flush => return refusal_to_write(cx.view, &prefix(cx.database), None),
        Action::Get | Action::Touch | Action::Barrier | Action::Size => return None,
    };
    refusal_to_write(cx.view, command.keys.first()?, program)
}

impl Term {
    /// Runs the commands that wait.
    pub(super) fn begin_run(&mut self, cx: &mut Scope<'_>, local: &Local) {
        let applied = local.applied.filter(|(ballot, _)| *ballot == self.ballot);
        let bytes_max = cx.config.memory.budget().recent_results;
        let reads_store = self.is_read_only || self.overlay.trim(applied.map(|it| it.1), bytes_max);
        let (may_count, now_ns) = (
            reads_store && !self.is_read_only && cx.view.level >= FeatureLevel::FLUSH_MARKS,
            cx.now.mono_ns,
        );
        let count_ns = self.count.next_step_ns(now_ns).filter(|_| may_count);
        if self.queue.is_empty() && count_ns.is_none_or(|at_ns| at_ns > now_ns) {
            self.count_ns = count_ns;
            return;
        }
        match cx.node.time.may_stamp(cx.node.links) {
            Ok(true) => {}
            // The clock decides about expiry too.
            Ok(false) => return,
            Err(error) => return self.fail(error),
        }
        let usable = cx.usable(&self.acceptors);
        let short_of = |needs: Needs| needs.unmet_by(usable).map(unavailable);
        if let Some(error) = short_of(cx.rings.sequence_needs(&self.acceptors)) {
            return self.fail(error);
        }
        // While lost replicas are being replaced, the others may commit only empty batches.
        let no_majority = short_of(cx.rings.round_needs(&self.acceptors));
        let count_after = may_count.then(|| self.count.begin_step(cx.database, now_ns));
        let mut run = self.new_run(cx, reads_store);
        run.count_after = count_after.flatten();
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
        for mut entry in self.queue.drain(..self.queue.len().min(RUN_COMMANDS_MAX)) {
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
                    entry.work = Err(answer);
                }
                Verdict::Run => {
                    let refusal = |it| refusal_by_load(cx, it).or_else(|| refusal(it));
                    if let Some(error) = entry.work.as_deref().ok().and_then(refusal) {
                        entry.work = Err(Err(error));
                    }
                }
            }
            run.push(entry);
        }
        refuse(cx, dropped);
        let is_writing = |at_ns| cx.now.mono_ns < at_ns + WRITING_NS;
        run.wants_stamp |= self.written_ns.is_some_and(is_writing);
        self.running = (run.senders().collect(), cx.now.mono_ns);
        self.dispatch(cx, Box::new(run));
    }

    /// Makes the first batch of a term that has none to propose again.
    pub(super) fn begin_first_run(&mut self, cx: &mut Scope<'_>, intent_keys: Vec<Bytes>) {
        let mut run = Box::new(self.new_run(cx, false));
        (run.is_batch_due, run.wants_stamp) = (true, true);
        match intent_keys.is_empty() {
            true => self.dispatch(cx, run),
            false => self.fetch(cx, run, intent_keys, Purpose::Intents),
        }
    }

    fn new_run(&mut self, cx: &Scope<'_>, reads_store: bool) -> Run {
        let mut environment = environment_at(cx, &prefix(cx.database), 0);
        // The time of commands goes back only if the clock was set back by more than its bound.
        let behind_ms = self.now_ms.saturating_sub(environment.now_ms);
        if behind_ms <= cx.config.clock_skew_us_max / 1_000 {
            environment.now_ms += behind_ms;
        }
        self.now_ms = environment.now_ms;
        let (overlay, count) = (
            std::mem::take(&mut self.overlay),
            std::mem::take(&mut self.count),
        );
        let known = Known::new(overlay, self.head.flushed_after(), count);
        Run::new(
            cx,
            (self.ballot, self.top()),
            environment,
            (known, reads_store),
            self.worker.progress(),
        )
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
            if !run.is_loading && is_loading(cx.view, &prefix(cx.database)) {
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
            cx.mailbox.runs.push(*run);
        }
    }

    /// The driver has done what it could of a run.
    pub(super) fn on_run(&mut self, cx: &mut Scope<'_>, RunDone(mut run, stop): RunDone) {
        self.has_progressed = true;
        match stop {
            Stop::Finished
                if cx
                    .node
                    .links
                    .announce_transfer(cx.node.now.mono_ns, run.bytes()) =>
            {
                self.phase = Phase::Announcing(run, cx.now.mono_ns + TRANSFER_NOTICE_NS);
            }
            Stop::Finished => self.propose(cx, run.finish()),
            Stop::NeedsStamp => {
                run.wants_stamp = true;
                self.dispatch(cx, run);
            }
            Stop::NeedsRecords(keys) => self.fetch(cx, run, keys, Purpose::Records),
            Stop::NeedsListing => self.fetch(cx, run, Vec::new(), Purpose::Listing),
            Stop::StoreChanged => {
                self.phase = Phase::Stamping(run, 0);
                self.end = Some(End::Successor(cx.view.me));
            }
        }
    }

    pub(super) fn request_with_commits(&self, cx: &Scope<'_>, step: Step) -> SequenceRequest {
        let (mut request, mut payload) = (self.request(cx, step), Vec::new());
        self.commits.put(&mut payload);
        request.payload = payload.into();
        request
    }

    /// Has the effects of a run accepted, or the ballot confirmed if there are none.
    pub(super) fn propose(&mut self, cx: &mut Scope<'_>, mut effects: Effects) {
        (self.overlay, self.count) = (effects.overlay, effects.count);
        cx.stats.sequencer_count_corrections += std::mem::take(&mut self.count.corrections);
        if std::mem::take(&mut self.count.is_failure_new) {
            cx.output(Output::ReadFailed);
        }
        for entry in effects.rest.into_iter().rev() {
            self.queue.push_front(entry);
        }
        if effects.results.is_empty() && effects.stamp.is_none() {
            // The run has only counted keys.
            self.phase = Phase::Idle;
            return cx.wake_term();
        }
        let (acceptors, rings) = (self.acceptors, cx.rings);
        let majority = rings.round_needs(&acceptors);
        let needs_of = |ran: &Ran| rings.result_needs(&acceptors, ran.write_quorum());
        let is_plain = rings.result_needs(&acceptors, 0) == majority;
        let is_repeatable =
            |ran: &Ran| is_plain && (ran.write_quorum() == 0 || needs_of(ran) == majority);
        self.sessions.keep(&mut effects.results, is_repeatable);
        let changed = effects.results.iter().filter(|ran| ran.has_changed);
        let strictest = changed.max_by_key(|ran| ran.write_quorum());
        let mut proposal = Proposal {
            wanted: strictest.map(needs_of).unwrap_or_default(),
            batch: None,
            messages: effects.messages,
            results: effects.results,
        };
        let Some((top, epoch)) = effects.stamp else {
            let request = self.request_with_commits(cx, Step::Confirm);
            let needs = rings.sequence_needs(&acceptors);
            let quorum = (
                &acceptors,
                planted!(ReadsUnconfirmed => Needs::default(), else needs),
            );
            let round = Round::start(cx, quorum, request, self.fastest);
            self.phase = Phase::Proposing(round, proposal);
            return cx.wake_term();
        };
        let mut commits = self.commits.clone();
        commits.retain(acceptors.nodes());
        let mut header = self.head.next(self.ballot, commits, self.sessions.encode());
        (header.top, header.epoch) = (top, epoch);
        (header.is_flush, header.keys) = (effects.is_flush, self.count.keys);
        proposal.batch = Some(Arc::new(Batch::new(header, effects.writes)));
        self.send_batch(cx, proposal, effects.deleted_streams);
    }

    /// Proposes the last batch of an earlier term.
    pub(super) fn propose_again(&mut self, cx: &mut Scope<'_>, batch: Batch) {
        let keys = batch.writes().iter().filter(|it| it.value().is_none());
        let deleted = keys.map(|record| record.key.clone()).collect();
        let proposal = Proposal {
            batch: Some(Arc::new(batch)),
            results: Vec::new(),
            messages: Vec::new(),
            wanted: Needs::default(),
        };
        self.send_batch(cx, proposal, deleted);
    }

    fn send_batch(&mut self, cx: &mut Scope<'_>, proposal: Proposal, deleted_streams: Vec<Bytes>) {
        let mut request = self.request(cx, Step::Accept);
        let bytes = proposal.batch.as_ref().map(|batch| batch.bytes().clone());
        (request.payload, request.keys) = (bytes.unwrap_or_default(), deleted_streams);
        let quorum = (&self.acceptors, cx.rings.sequence_needs(&self.acceptors));
        let round = Round::start(cx, quorum, request, ReplicaSet::EMPTY);
        (self.announce_ns, self.running.1) = (None, cx.now.mono_ns);
        self.phase = Phase::Proposing(round, proposal);
        cx.wake_term();
    }

    pub(super) fn on_decided(&mut self, cx: &mut Scope<'_>, round: Round, proposal: Proposal) {
        let Proposal {
            batch,
            mut results,
            messages,
            wanted,
        } = proposal;
        self.running.0.clear();
        (self.fastest, self.has_progressed) = (round.acked, true);
        if !wanted.are_met_by(round.acked) {
            for ran in results.iter_mut().filter(|ran| ran.has_changed) {
                let needs = cx.rings.result_needs(&self.acceptors, ran.write_quorum());
                if !needs.are_met_by(round.acked) {
                    (ran.answer, ran.encoded) = (Err(RequestError::Undecided), None);
                }
            }
        }
        if let Some(batch) = batch {
            self.commit(cx, round, batch, &results);
        }
        cx.publish(messages);
        if cx.view.bounds.contains_key(&cx.database) {
            let commands = results.iter().filter_map(|ran| ran.command.clone());
            cx.mailbox.outputs.extend(commands.map(Output::Used));
        }
        answer(cx, results);
        self.establish(cx);
    }

    /// The term serves from now on.
    pub(super) fn establish(&mut self, cx: &mut Scope<'_>) {
        if !std::mem::replace(&mut self.is_established, true) {
            cx.stats.sequencer_takeovers += 1;
            tracing::debug!(database = cx.database, "this node is the sequencer now");
            for (attempt, to) in std::mem::take(&mut self.seekers).into_values() {
                cx.tell_forwarder(to, attempt, ToForwarder::Leading(self.ballot));
            }
        }
        cx.wake_term();
    }

    fn commit(&mut self, cx: &mut Scope<'_>, round: Round, batch: Arc<Batch>, results: &[Ran]) {
        let now_ns = cx.now.mono_ns;
        cx.stats.sequencer_batches += 1;
        let quorum = round.acked.iter().filter_map(|it| self.acceptors.node(it));
        self.commits = batch.header().commits.with(quorum, batch.id());
        self.head = batch.header().clone();
        self.head.sessions = Bytes::new();
        self.announce_ns = Some(now_ns + ANNOUNCE_NS);
        self.written_ns = Some(now_ns);
        self.overlay.push(batch.clone());
        if cx.reports_commits {
            let mut changed = results.iter().filter(|ran| ran.has_changed);
            let only = changed.next().filter(|_| changed.next().is_none());
            let only = only.filter(|ran| ran.sender.from == ReplyTo::Me);
            cx.output(Output::Committed(
                batch.clone(),
                only.map(|it| it.sender.number),
            ));
        }
        self.late.push_back(Late(round, batch));
        self.expire_late(cx);
    }

    /// A replica has answered about a batch that is committed already.
    pub(super) fn on_late_reply(
        &mut self,
        cx: &mut Scope<'_>,
        id: u64,
        index: usize,
        status: Status,
    ) {
        if let Some(late) = self.late.iter_mut().find(|late| late.id() == id) {
            late.0.on_reply(cx.now.mono_ns, index, status);
            self.expire_late(cx);
        }
    }

    /// Stops waiting for the oldest batches, and keeps hints for the replicas that lack them.
    pub(super) fn expire_late(&mut self, cx: &mut Scope<'_>) {
        let bytes_max = cx.config.memory.budget().link;
        while let Some(Late(round, _)) = self.late.front() {
            let is_too_much = || {
                let later = self.late.iter().skip(1).map(|it| it.1.bytes().len());
                self.late.len() > LATE_MAX || later.sum::<usize>() > bytes_max
            };
            if !round.waiting.is_empty() && cx.now.mono_ns < round.deadline_ns && !is_too_much() {
                return;
            }
            if let Some(late) = self.late.pop_front() {
                let all = ReplicaSet::all(self.acceptors.nodes().len() as u8);
                self.behind.0 = all.without(late.0.acked);
                late.leave_hints(cx, &self.acceptors);
            }
        }
        if self.successor.is_some() {
            cx.wake_term();
        }
    }

    /// Whether an empty batch is due, because a replica that has missed the last one is back. The
    /// replica learns of its gap only from a batch, and then reports and closes it.
    pub(super) fn owes_batch(&mut self, cx: &Scope<'_>) -> bool {
        let ((behind, at_ns), nodes) = (&mut self.behind, self.acceptors.nodes());
        let behind = behind.intersection(cx.usable(&self.acceptors));
        let is_back = |index: usize| !cx.ranking().is_impaired(nodes[index]);
        let is_due = cx.now.mono_ns >= *at_ns && self.late.is_empty() && behind.iter().any(is_back);
        if is_due {
            *at_ns = cx.now.mono_ns + CATCH_UP_EVERY_NS;
        }
        is_due
    }

    /// Tells all replicas that the last batch is committed.
    pub(super) fn announce(&mut self, cx: &mut Scope<'_>) {
        self.announce_ns = None;
        let request = self.request_with_commits(cx, Step::Commit);
        for node in self.acceptors.nodes() {
            cx.ask_replica(*node, &request);
        }
    }
}

/// Sends each forwarder its answers, in their order.
fn answer(cx: &mut Scope<'_>, mut results: Vec<Ran>) {
    while let Some(first) = results.first() {
        let (to, attempt) = (first.sender.from, first.sender.attempt);
        let is_its = |ran: &mut Ran| (ran.sender.from, ran.sender.attempt) == (to, attempt);
        let its = results.extract_if(.., is_its);
        if to == ReplyTo::Me {
            let answers = its.map(|ran| (ran.sender.number, ran.answer)).collect();
            cx.tell_forwarder(to, attempt, ToForwarder::Answers(answers));
        } else {
            cx.send_answers(to, attempt, its.map(Ran::into_wire).collect());
        }
    }
}
