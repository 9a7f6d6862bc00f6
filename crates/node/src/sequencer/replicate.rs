//! The second stage of a term: it replicates the result of a run, and answers its commands.
//!
//! While one quorum on a LAN answers promptly, the other replicas get their batches in groups,
//! which saves them most of their syncs. If that quorum stalls, they stand in after [`GROUP_NS`].

use std::sync::Arc;

use bytes::Bytes;
use mds_commands::Published;
use mds_protocol::quorum::{Needs, ReplicaSet};
use mds_protocol::sequence::Batch;
use mds_types::flush::FlushRecord;
use mds_types::{Epoch, planted};

use super::mailbox::{Output, Scope, ToForwarder};
use super::round::{Round, only};
use super::run::{Effects, Ran};
use super::sessions::OwnAnswers;
use super::term::{Phase, Term};
use crate::api::RequestError;
use crate::loading::closed_in;
use crate::store_io::ReplyTo;
use crate::wire::{SequenceRequest, Status, Step};

/// The replicas learn of a commit with the next request, or after this long.
const ANNOUNCE_NS: u64 = 2_000_000;

/// A batch waits this long for others on its way to a replica that it does not need. If a commit
/// takes longer, no other would join it, so it does not wait.
const GROUP_NS: u64 = 3_000_000;

/// A replica that has missed the last batch is sent an empty one this often, at most.
const CATCH_UP_EVERY_NS: u64 = 1_000_000_000;

/// The replicas are told at once when they can drop a batch of this size from their backlogs.
const RELEASED_BYTES_MIN: usize = 1024 * 1024;

/// The result of a run, while the replicas are asked.
pub(super) struct Proposal {
    /// None if nothing was written.
    pub batch: Option<Arc<Batch>>,
    pub results: Vec<Ran>,
    pub since_ns: u64,
    messages: Vec<Published>,
    /// The count of takeovers in the publish clock when it was proposed.
    takeovers: u64,
    /// The most replicas that one of the commands wants to have its change.
    pub wanted: Needs,
}

impl Proposal {
    pub(super) fn first_epoch(&self) -> Option<Epoch> {
        self.batch.as_ref()?.first_epoch()
    }

    /// Whether a majority has answered, and no command gains by waiting for more.
    pub(super) fn is_decided(&self, round: &Round, now_ns: u64) -> bool {
        let expected = round.waiting.union(round.lagging.replicas);
        let may_be_met = self.wanted.are_met_by(round.acked.union(expected));
        round.is_met()
            && (self.wanted.are_met_by(round.acked) || !may_be_met || now_ns >= round.deadline_ns)
    }
}

impl Term {
    pub(super) fn request_with_commits(&self, cx: &Scope<'_>, step: Step) -> SequenceRequest {
        let (mut request, mut payload) = (self.request(cx, step), Vec::new());
        self.commits.put(&mut payload);
        request.payload = payload.into();
        request
    }

    /// The replicas that are asked first if a quorum is enough: the nearest, and on a LAN those
    /// that were the fastest last time.
    pub(super) fn first_asked(&self, cx: &Scope<'_>, needs: Needs) -> ReplicaSet {
        let acceptors = &self.acceptors;
        if cx.farthest_ns(acceptors) == 0 {
            return self.fastest;
        }
        let among = (cx.usable(acceptors)).without(cx.ranking().dispensable(acceptors, needs));
        let nearest = cx.nearest_quorum(cx.view.me, (acceptors, needs), among);
        nearest.map_or(self.fastest, |(replicas, _)| replicas)
    }

    /// Those that are asked first to confirm the ballot. A distant replica with a gap is one of
    /// them, since only its answers show when it can be the sequencer again.
    fn confirmers(&self, cx: &Scope<'_>, needs: Needs) -> ReplicaSet {
        let nodes = self.acceptors.nodes().iter().enumerate();
        let distant = nodes.filter(|(_, node)| cx.distance_ns(**node) > 0);
        let distant: ReplicaSet = distant.map(|(index, _)| index).collect();
        (self.first_asked(cx, needs)).union(distant.without(self.complete))
    }

    /// Asks a majority whether it has seen a higher ballot.
    pub(super) fn confirm_ballot(&self, cx: &mut Scope<'_>) -> Round {
        let request = self.request_with_commits(cx, Step::Confirm);
        let needs = cx.rings.sequence_needs(&self.acceptors);
        let quorum = (
            &self.acceptors,
            planted!(ReadsUnconfirmed => Needs::default(), else needs),
        );
        Round::start(cx, quorum, request, self.confirmers(cx, needs))
    }

    /// The replicas that get a batch in a group with others, because it does not need them.
    fn grouped(&self, cx: &Scope<'_>, round: &Round, proposal: &Proposal) -> ReplicaSet {
        let usable = cx.usable(&self.acceptors);
        let quorum = self.fastest.intersection(usable);
        let is_enough = round.needs.are_met_by(quorum) && proposal.wanted.are_met_by(quorum);
        if !self.is_quorum_prompt || !is_enough || cx.farthest_ns(&self.acceptors) > 0 {
            return ReplicaSet::EMPTY;
        }
        usable.without(quorum).without(self.routes.involved())
    }

    /// Has the effects of a run accepted, or the ballot confirmed if there are none.
    pub(super) fn propose(&mut self, cx: &mut Scope<'_>, mut effects: Effects) {
        self.phase = Phase::Idle;
        self.running.0.clear();
        (self.overlay, self.count) = (effects.overlay, effects.count);
        self.indexes = effects.indexes;
        self.note_build_steps(&effects.results);
        cx.stats.sequencer_count_corrections += std::mem::take(&mut self.count.corrections);
        if std::mem::take(&mut self.count.is_failure_new) {
            cx.output(Output::ReadFailed);
        }
        for entry in effects.rest.into_iter().rev() {
            self.queue.push_front(entry);
        }
        if effects.results.is_empty() && effects.stamp.is_none() {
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
            takeovers: cx.links.publish_clock.takeovers(),
            results: effects.results,
            since_ns: cx.now.mono_ns,
        };
        let Some((top, epoch)) = effects.stamp else {
            self.proposed = Some((self.confirm_ballot(cx), proposal));
            return cx.wake_term();
        };
        let mut commands = proposal.results.iter().flat_map(|ran| &ran.command);
        self.early_reads.is_search_due = commands.any(|command| command.may_be_answered_early());
        self.early_reads.passed = 0;
        let mut commits = self.commits.clone();
        commits.retain(acceptors.nodes());
        let own = match self.withholds_answers(cx.view.me) {
            true => OwnAnswers::Withheld,
            false => OwnAnswers::Logged(&is_repeatable),
        };
        let sessions = self.sessions.encode(&proposal.results, own);
        let mut header = self.head.next(self.ballot, commits, sessions);
        (header.top, header.epoch) = (top, epoch);
        header.keys = self.count.keys;
        if let Some(command) = effects.flush {
            let at_ms = cx.now.wall_us / 1_000;
            header.is_flush = true;
            header.reload_stamp = (!effects.writes.is_empty()).then_some(top);
            header.last_flush = Some(FlushRecord { command, at_ms });
        }
        header.has_indexes = self.indexes.exist();
        // A view from before the epoch of the last batch may not have its load yet.
        let may_miss_load = self.head.is_loading && cx.view.epoch < self.head.epoch;
        let is_closed = closed_in(cx.view, cx.database).is_some();
        header.is_loading = may_miss_load || is_closed;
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
            since_ns: cx.now.mono_ns,
            messages: Vec::new(),
            takeovers: cx.links.publish_clock.takeovers(),
            wanted: Needs::default(),
        };
        self.send_batch(cx, proposal, deleted);
    }

    fn send_batch(&mut self, cx: &mut Scope<'_>, proposal: Proposal, deleted_streams: Vec<Bytes>) {
        let mut request = self.request(cx, Step::Accept);
        request.is_in_order = true;
        if let Some(batch) = &proposal.batch {
            (request.payload, request.keys) = (batch.bytes().clone(), deleted_streams);
            self.head = batch.header().clone();
            self.head.sessions = Bytes::new();
            self.overlay.push(batch.clone());
        }
        let quorum = (&self.acceptors, cx.rings.sequence_needs(&self.acceptors));
        let mut round = Round::new(cx, quorum, request, ReplicaSet::EMPTY);
        self.choose_relays(cx);
        let grouped = self.grouped(cx, &round, &proposal);
        let at_once = cx.usable(&self.acceptors).without(grouped);
        let mut sent = self.send_in_order(cx, &mut round.request, at_once);
        let until_ns = cx.now.mono_ns + GROUP_NS;
        for index in grouped.iter() {
            if cx.ask_replica_until(self.acceptors.nodes()[index], &round.request, until_ns) {
                sent = sent.union(only(index));
            }
        }
        round.on_sent(cx.now.mono_ns, sent);
        (self.announce_ns, self.proposed) = (None, Some((round, proposal)));
        cx.wake_term();
    }

    pub(super) fn on_decided(&mut self, cx: &mut Scope<'_>, round: Round, proposal: Proposal) {
        let Proposal {
            batch,
            mut results,
            messages,
            takeovers,
            wanted,
            ..
        } = proposal;
        (self.fastest, self.has_progressed) = (round.acked, true);
        if !wanted.are_met_by(round.acked) {
            for ran in results.iter_mut().filter(|ran| ran.has_changed) {
                let needs = cx.rings.result_needs(&self.acceptors, ran.write_quorum());
                if !needs.are_met_by(round.acked) {
                    (ran.answer, ran.encoded) = (Err(RequestError::Undecided), None);
                }
            }
        }
        self.gather_at_distance(cx, &results);
        if let Some(batch) = batch {
            self.commit(cx, round, batch, &results);
        }
        self.published_bytes = messages.iter().map(Published::bytes).sum();
        cx.publish(messages, takeovers);
        answer(cx, results);
        self.establish(cx);
    }

    /// The term serves from now on.
    pub(super) fn establish(&mut self, cx: &mut Scope<'_>) {
        if !std::mem::replace(&mut self.is_established, true) {
            cx.stats.sequencer_takeovers += 1;
            tracing::debug!(database = cx.database, "this node is the sequencer now");
            for (attempt, to) in std::mem::take(&mut self.seekers) {
                cx.tell_forwarder(to, attempt, ToForwarder::Leading(self.ballot));
            }
        }
        cx.wake_term();
    }

    fn commit(&mut self, cx: &mut Scope<'_>, round: Round, batch: Arc<Batch>, results: &[Ran]) {
        let now_ns = cx.now.mono_ns;
        cx.stats.sequencer_batches += 1;
        self.is_quorum_prompt = now_ns <= round.started_ns + GROUP_NS;
        self.gather(cx, results.len());
        let quorum = round.acked.iter().filter_map(|it| self.acceptors.node(it));
        self.commits = batch.header().commits.with(quorum, batch.id());
        for index in round.acked.iter() {
            self.positions.note(index, batch.id().number);
        }
        // Until then, reads of the batch's keys join the gathered commands. A quorum read could
        // find the batch still pending at a distant replica, and lose a round trip.
        let gathered_ns = self.gathering.as_ref().map_or(0, |it| it.until_ns);
        self.announce_ns = Some(gathered_ns.max(now_ns + ANNOUNCE_NS));
        self.written_ns = Some(now_ns);
        if cx.reports_commits {
            let mut changed = results.iter().filter(|ran| ran.has_changed);
            let only = changed.next().filter(|_| changed.next().is_none());
            let only = only.filter(|ran| ran.sender.from == ReplyTo::Me);
            cx.output(Output::Committed(
                batch.clone(),
                only.map(|it| it.sender.number),
            ));
        }
        self.late.push(round, batch);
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
        if let Some((round, batch)) = self.late.round(id) {
            round.on_reply(cx.now.mono_ns, index, status);
            if status == Status::Ok {
                self.positions.note(index, batch.id().number);
                if batch.bytes().len() >= RELEASED_BYTES_MIN && self.proposed.is_none() {
                    self.announce_ns.get_or_insert(cx.now.mono_ns);
                    cx.wake_term();
                }
            }
            self.expire_late(cx);
        }
    }

    /// A replica has deferred a batch, because it has missed earlier ones.
    pub(super) fn on_lagging(&mut self, cx: &mut Scope<'_>, id: u64, index: usize) {
        let proposed = self.proposed.as_mut().map(|(round, _)| round);
        let proposed = proposed.filter(|round| round.request.id == id);
        if let Some(round) = proposed.or_else(|| Some(self.late.round(id)?.0)) {
            round.on_lagging(cx.now.mono_ns, index);
            self.expire_late(cx);
        }
    }

    /// Stops waiting for the oldest batches, and keeps hints for the replicas that lack them.
    pub(super) fn expire_late(&mut self, cx: &mut Scope<'_>) {
        while let Some(late) = self.late.pop_expired(cx, &self.acceptors) {
            let all = ReplicaSet::all(self.acceptors.nodes().len() as u8);
            self.behind.0 = all.without(late.0.acked);
            late.leave_hints(cx, &self.acceptors);
        }
        if self.late.is_empty() && self.successor.is_some() {
            cx.wake_term();
        }
    }

    /// Whether an empty batch is due, because a replica that has missed the last one is back. The
    /// replica learns what it lacks only from a batch.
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
        let mut request = self.request_with_commits(cx, Step::Commit);
        let all = ReplicaSet::all(self.acceptors.nodes().len() as u8);
        self.send_in_order(cx, &mut request, all);
    }
}

/// Sends each forwarder its answers, in their order.
pub(super) fn answer(cx: &mut Scope<'_>, mut results: Vec<Ran>) {
    if cx.view.bounds.contains_key(&cx.database) {
        let commands = results.iter().filter_map(|ran| ran.command.clone());
        cx.mailbox.outputs.extend(commands.map(Output::Used));
    }
    while let Some(first) = results.first() {
        let (to, attempt) = (first.sender.from, first.sender.attempt);
        let is_its = |ran: &mut Ran| (ran.sender.from, ran.sender.attempt) == (to, attempt);
        let count = results.len();
        let its = results.extract_if(.., is_its);
        if to == ReplyTo::Me {
            let mut answers = Vec::with_capacity(count);
            answers.extend(its.map(|ran| (ran.sender.number, ran.answer)));
            cx.tell_forwarder(to, attempt, ToForwarder::Answers(answers));
        } else {
            cx.send_answers(to, attempt, its.map(Ran::into_wire).collect());
        }
    }
}
