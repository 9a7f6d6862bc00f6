//! A term: this node as the sequencer of a database, under one ballot and one version of the rings.
//!
//! After the [takeover](super::takeover) it has two stages, which overlap. One
//! [runs](super::schedule) the commands that wait. The other [has the result
//! accepted](super::replicate) or the ballot confirmed, and answers.
//!
//! **Invariant**: whatever goes wrong ends the term. The forwarders then find a new one, perhaps on
//! the same node, and that settles the batch that was in flight.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use mds_commands::search::Builds;
use mds_dynamo::coordinator::unavailable;
use mds_dynamo::net::exchange::status_of;
use mds_dynamo::observe::ability::DELAY_NS;
use mds_dynamo::rings::Replicas;
use mds_protocol::quorum::ReplicaSet;
use mds_protocol::sequence::{Batch, Commits, Header};
use mds_types::{Hlc, NodeId, TopologyVersion, Version};

use super::count::KeyCount;
use super::early_reads::EarlyReads;
use super::fetch::Fetch;
use super::lagging::Positions;
use super::late::LateBatches;
use super::limits::COUNTED_BYTES_MAX;
use super::locality::Locality;
use super::mailbox::{Output, Scope, Sent, ToForwarder};
use super::overlay::Overlay;
use super::placement::Window;
use super::relay::Routes;
use super::replica::Local;
use super::replicate::Proposal;
use super::round::{Round, only};
use super::run::{Entry, Indexes, Run, Sender};
use super::schedule::Gathering;
use super::sessions::{OwnAnswers, Sessions, Verdict, Withheld};
use super::takeover::Promises;
use super::worker::RunWatch;
use crate::api::RequestError;
use crate::store_io::ReplyTo;
use crate::wire::{SequenceReply, SequenceRequest, Status, Step};

/// Forwarders hear that their commands make progress once these have waited this long.
const WORKING_AFTER_NS: u64 = 100_000_000;

const PANICKED: &str = "the command was not run: the database's worker thread has failed with an \
    internal error; see the log of the sequencer's node";

/// The state of the takeover, and then of the current run.
pub(super) enum Phase {
    /// It draws its ballot, not before this time.
    Starting(u64),
    Preparing(Round, Promises),
    Idle,
    /// A run waits for a timestamp, since this time.
    Stamping(Box<Run>, u64),
    /// The driver has the run.
    Running,
    Fetching(Round, Box<Run>, Fetch),
    /// A large result waits until this time, so that its announcement leaves first.
    Announcing(Box<Run>, u64),
    /// A run has ended, and waits until the previous proposal is decided, or for the commands of
    /// the clients that it has unblocked.
    Ahead(Box<Run>),
}

/// Why a term has ended.
pub(super) enum End {
    /// This node should be asked next, which may be this one.
    Successor(NodeId),
    Failed(RequestError),
}

pub(super) struct Term {
    pub ballot: Version,
    pub ring: TopologyVersion,
    pub acceptors: Replicas,
    pub phase: Phase,
    /// A batch is being accepted, or the ballot confirmed.
    pub proposed: Option<(Round, Proposal)>,
    pub early_reads: EarlyReads,
    pub started_ns: u64,
    /// A batch is committed under its ballot.
    pub is_established: bool,
    /// See [`read_only`](super::read_only).
    pub is_read_only: bool,
    pub end: Option<End>,
    /// The forwarders that wait for the takeover, with their attempts. There is one for each
    /// connection, because a question from a node's earlier process can arrive last.
    pub seekers: Vec<(u64, ReplyTo)>,
    /// The replicas that the first of them cannot use.
    pub avoided: Vec<NodeId>,
    /// The last proposed batch, and the commits up to the last committed one.
    pub head: Header,
    pub commits: Commits,
    /// When the replicas are told of that commit, unless another request tells them first.
    pub announce_ns: Option<u64>,
    pub late: LateBatches,
    /// When a replica has first refused a committed batch because it has promised a higher ballot.
    pub outvoted_ns: Option<u64>,
    /// The length of the messages that the last decided run has published.
    pub published_bytes: usize,
    pub positions: Positions,
    pub routes: Routes,
    pub sessions: Sessions,
    pub withheld: Withheld,
    pub queue: VecDeque<Entry>,
    pub gathering: Option<Gathering>,
    /// The forwarders whose commands are in the current run, and since when.
    pub running: (Vec<Sender>, u64),
    /// When the first of those commands arrived. Earlier runs may have left it over.
    pub first_arrival_ns: u64,
    pub worker: RunWatch,
    /// The replicas that have missed the last batch, and the earliest time to send them another.
    pub behind: (ReplicaSet, u64),
    pub overlay: Overlay,
    pub count: KeyCount,
    pub indexes: Indexes,
    pub builds: Builds,
    /// The earliest time for the next step of building a search index.
    pub build_step_ns: u64,
    /// When the next step of building an index is due.
    pub step_ns: Option<u64>,
    /// The acceptors without a gap, and the quorum that answered first last time.
    pub complete: ReplicaSet,
    pub fastest: ReplicaSet,
    /// The last batch was committed promptly.
    pub is_quorum_prompt: bool,
    /// The time that commands see, and when a batch was last committed.
    pub now_ms: u64,
    pub written_ns: Option<u64>,
    pub has_progressed: bool,
    pub window: Window,
    pub locality: Locality,
    /// It begins no further run, and leaves the database to this node.
    pub successor: Option<NodeId>,
}

impl Term {
    pub(super) fn has_ended(&self) -> bool {
        self.end.is_some()
    }

    /// Whether the driver has its run.
    pub(super) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    /// Whether its next step waits for this node's disk.
    fn waits_for_disk(&self) -> bool {
        match self.phase {
            _ if self.proposed.is_some() => false,
            Phase::Starting(_) | Phase::Stamping(..) => true,
            Phase::Running => self.worker.waited_ns() >= DELAY_NS,
            _ => false,
        }
    }

    pub(super) fn is_at_rest(&self) -> bool {
        matches!(self.phase, Phase::Idle)
            && self.proposed.is_none()
            && self.queue.is_empty()
            && self.late.is_empty()
            && self.step_ns.is_none()
    }

    pub(super) fn next_deadline_ns(&self) -> Option<u64> {
        let of_phase = match &self.phase {
            Phase::Starting(at_ns) | Phase::Announcing(_, at_ns) => Some(*at_ns),
            Phase::Preparing(round, promises) => Some(promises.next_deadline_ns(round)),
            Phase::Fetching(round, ..) => Some(round.next_deadline_ns()),
            Phase::Idle => self.announce_ns.into_iter().chain(self.step_ns).min(),
            Phase::Running | Phase::Stamping(..) | Phase::Ahead(_) => self.announce_ns,
        };
        let proposed = self.proposed.iter().map(|it| it.0.next_deadline_ns());
        let gathering = self.gathering.as_ref().map(|it| it.until_ns);
        let early = self.early_reads.round.as_ref().map(Round::next_deadline_ns);
        proposed.chain(of_phase).chain(gathering).chain(early).min()
    }

    /// The rounds that wait for replicas.
    fn rounds(&mut self) -> impl Iterator<Item = &mut Round> {
        let of_phase = match &mut self.phase {
            Phase::Preparing(round, _) | Phase::Fetching(round, ..) => Some(round),
            _ => None,
        };
        let proposed = self.proposed.iter_mut().map(|(round, _)| round);
        proposed.chain(of_phase).chain(&mut self.early_reads.round)
    }

    /// The batch in one of its requests, which this node's replica thus need not decode.
    pub(super) fn batch_in(&self, request: &SequenceRequest) -> Option<Arc<Batch>> {
        let (round, proposal) = self.proposed.as_ref()?;
        (proposal.batch.clone()).filter(|_| round.request.id == request.id)
    }

    pub(super) fn fail(&mut self, error: RequestError) {
        self.end.get_or_insert(End::Failed(error));
    }

    pub(super) fn request(&self, cx: &Scope<'_>, step: Step) -> SequenceRequest {
        SequenceRequest {
            topology: self.ring.0,
            database: cx.database.into(),
            step: step as i32,
            ballot: Some(self.ballot.into()),
            replicated: self.replicated(cx),
            ..SequenceRequest::default()
        }
    }

    pub(super) fn on_find(&mut self, cx: &mut Scope<'_>, from: ReplyTo, attempt: u64) {
        if self.is_established {
            cx.tell_forwarder(from, attempt, ToForwarder::Leading(self.ballot));
        } else {
            self.seekers.retain(|(_, to)| *to != from);
            self.seekers.push((attempt, from));
        }
    }

    pub(super) fn on_commands(&mut self, cx: &mut Scope<'_>, from: ReplyTo, sent: Sent) {
        let Some(node) = cx.sender(from) else { return };
        let (boot, attempt) = (sent.boot, sent.attempt);
        let numbers = (boot, attempt, sent.confirmed);
        let Some(session) = self.sessions.hear((node, from), numbers, cx.now.mono_ns) else {
            return;
        };
        session.forget_reads(&sent.confirmed_reads);
        session.commands += sent.commands.len() as u64;
        let parsed = sent.commands.iter().flat_map(|it| &it.1);
        session.client_commands += parsed.filter(|it| it.is_of_client()).count() as u64;
        let mut refused = Vec::new();
        for (number, command) in sent.commands {
            // This node's own commands are counted by their forwarder.
            let bytes = match (&command, from) {
                (Ok(command), ReplyTo::Link(_)) => command.bytes().min(COUNTED_BYTES_MAX),
                _ => 0,
            };
            if !cx.may_queue(self.queue.len(), bytes) {
                refused.push(number);
                continue;
            }
            cx.mailbox.queued_bytes += bytes;
            let sender = Sender {
                node,
                from,
                boot,
                attempt,
                number,
                connection: command.as_ref().map_or(0, |command| command.connection),
            };
            self.early_reads.is_queued = self.early_reads.is_queued
                || command
                    .iter()
                    .any(|command| command.may_be_answered_early());
            let work = command.map_err(|why| Box::new(Err(RequestError::BadRequest(why))));
            self.queue.push_back(Entry {
                sender,
                work,
                bytes,
                since_ns: cx.now.mono_ns,
            });
        }
        if !refused.is_empty() {
            self.sessions.note_refused((node, from), &refused);
            cx.tell_forwarder(from, attempt, ToForwarder::Overloaded(refused));
        }
        cx.wake_term();
    }

    /// This node's replica has seen this ballot.
    pub(super) fn on_ballot_seen(&mut self, cx: &mut Scope<'_>, ballot: Version) {
        if ballot > self.ballot && !matches!(self.phase, Phase::Starting(_)) {
            self.on_preempted(cx, ballot);
        }
    }

    pub(super) fn on_reply(&mut self, cx: &mut Scope<'_>, from: NodeId, reply: SequenceReply) {
        let Some(index) = self.acceptors.index_of(from) else {
            return;
        };
        if reply.is_unrelayed {
            return self.send_directly(cx, index);
        }
        self.positions.note(index, reply.merged);
        if reply.is_lagging {
            self.complete = self.complete.without(only(index));
            return self.on_lagging(cx, reply.id, index);
        }
        let mut status = status_of(reply.status);
        if status == Status::Ok {
            self.complete = match reply.is_complete {
                true => self.complete.union(only(index)),
                false => self.complete.without(only(index)),
            };
        }
        let is_it = |round: &Round| round.request.id == reply.id;
        let top = Version::from(reply.top.clone().unwrap_or_default());
        let is_outvoted =
            status == Status::Outvoted && top.hlc >= self.ballot.hlc && top != self.ballot;
        let round = match (
            &mut self.phase,
            &mut self.proposed,
            &mut self.early_reads.round,
        ) {
            (Phase::Preparing(round, promises), ..) if is_it(round) => {
                status = promises.take(index, status, reply);
                round
            }
            (Phase::Fetching(round, _, fetch), ..) if is_it(round) => {
                if status == Status::Ok {
                    status = fetch.take(&round.request.keys, index, reply);
                }
                round
            }
            (_, _, Some(round)) if is_it(round) => round,
            (_, Some((round, proposal)), _) if is_it(round) => {
                if let (Status::EpochClosed, Some(epoch)) = (status, proposal.first_epoch()) {
                    cx.output(Output::EpochClosed(from, epoch));
                }
                round
            }
            _ => {
                if is_outvoted {
                    self.on_outvoted_late(cx, top);
                }
                return self.on_late_reply(cx, reply.id, index, status);
            }
        };
        round.on_reply(cx.now.mono_ns, index, status);
        if is_outvoted {
            self.on_preempted(cx, top);
        } else {
            self.check_rounds(cx);
        }
    }

    pub(super) fn on_peer_lost(&mut self, cx: &mut Scope<'_>, peer: NodeId) {
        let Some(index) = self.acceptors.index_of(peer) else {
            return;
        };
        self.complete = self.complete.without(only(index));
        self.bypass_relay(cx, index);
        for id in self.late.ids() {
            self.on_late_reply(cx, id, index, Status::Overloaded);
        }
        for round in self.rounds() {
            round.on_reply(cx.now.mono_ns, index, Status::Overloaded);
        }
        self.check_rounds(cx);
    }

    /// Goes on if a round has its quorum, and ends the term if one cannot get it.
    fn check_rounds(&mut self, cx: &mut Scope<'_>) {
        let now_ns = cx.now.mono_ns;
        if let Some((round, proposal)) = self.proposed.take_if(|it| it.1.is_decided(&it.0, now_ns))
        {
            self.on_decided(cx, round, proposal);
        }
        if self
            .early_reads
            .round
            .take_if(|round| round.is_met())
            .is_some()
        {
            self.early_reads.is_confirmed = true;
            cx.wake_term();
        }
        let is_done = match &mut self.phase {
            Phase::Preparing(round, promises) => promises.are_enough(cx, round, &self.acceptors),
            Phase::Fetching(round, _, fetch) => fetch.is_done(round, now_ns),
            _ => false,
        };
        match is_done.then(|| std::mem::replace(&mut self.phase, Phase::Idle)) {
            Some(Phase::Preparing(round, promises)) => self.on_promised(cx, &round, promises),
            Some(Phase::Fetching(round, run, fetch)) => self.on_fetched(cx, round, run, fetch),
            _ => {}
        }
        let acceptors = self.acceptors;
        let short = (self.rounds()).find_map(|it| it.needs.unmet_by(it.possible(cx, &acceptors)));
        if let Some(short) = short {
            self.fail(unavailable(short));
        }
    }

    /// Takes the next step that needs no answer of a replica.
    pub(super) fn advance(&mut self, cx: &mut Scope<'_>, local: &Local) {
        self.step_ns = None;
        if let Some(successor) = self.successor.filter(|_| self.waits_for_disk()) {
            self.end.get_or_insert(End::Successor(successor));
        }
        if self.has_ended() {
            return;
        }
        if !cx.is_serving {
            return self.fail(RequestError::NotReady(NOT_SERVING.to_owned()));
        }
        let acceptors = self.acceptors;
        self.rounds().for_each(|round| round.retry(cx, &acceptors));
        self.ask_lagging(cx);
        self.check_rounds(cx);
        self.advance_early_reads(cx);
        let is_outdated = self.ring != cx.rings.version();
        let is_gathering = self.is_gathering(cx);
        match &self.phase {
            _ if self.has_ended() || is_gathering => {}
            Phase::Starting(_) => self.prepare(cx, local),
            Phase::Stamping(..) => self.stamp(cx),
            Phase::Preparing(..) | Phase::Fetching(..) | Phase::Running => {}
            Phase::Announcing(_, at_ns) if cx.now.mono_ns < *at_ns => {}
            Phase::Announcing(..) | Phase::Ahead(_) => {
                match std::mem::replace(&mut self.phase, Phase::Idle) {
                    Phase::Announcing(run, _) => self.propose(cx, run.finish()),
                    Phase::Ahead(run) => self.continue_run(cx, run),
                    _ => {}
                }
            }
            Phase::Idle if self.proposed.is_some() && (is_outdated || self.successor.is_some()) => {
            }
            Phase::Idle if is_outdated => self.end = Some(End::Successor(cx.view.me)),
            Phase::Idle => match self.successor {
                Some(successor) => self.hand_over(cx, successor),
                None => self.begin_run(cx, local),
            },
        }
        if self
            .announce_ns
            .is_some_and(|at_ns| at_ns <= cx.now.mono_ns)
        {
            self.announce(cx);
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Scope<'_>) {
        if self.is_running() && !self.worker.is_alive() {
            return self.on_run_lost(cx);
        }
        let acceptors = self.acceptors;
        for round in self.rounds() {
            round.allow_for_slow_disks(cx, || cx.rings.result_needs(&acceptors, 0));
        }
        let now_ns = cx.now.mono_ns;
        let is_working = std::mem::take(&mut self.has_progressed)
            || match &self.proposed {
                Some((round, proposal)) => now_ns < proposal.since_ns + round.transfer_ns(),
                None => self.is_running() && !self.waits_for_disk(),
            };
        let is_slow = |since_ns: u64| is_working && now_ns >= since_ns + WORKING_AFTER_NS;
        let queued = self.queue.iter().filter(|entry| is_slow(entry.since_ns));
        let running = self
            .running
            .0
            .iter()
            .filter(|_| is_slow(self.first_arrival_ns));
        let proposed = self.proposed.iter().filter(|it| is_slow(it.1.since_ns));
        let proposed = proposed.flat_map(|it| &it.1.results).map(|it| &it.sender);
        let senders = (proposed.chain(running)).chain(queued.map(|entry| &entry.sender));
        let waiting: BTreeMap<NodeId, Sender> = senders.map(|it| (it.node, *it)).collect();
        for (node, sender) in waiting {
            self.sessions.keep_alive(node, now_ns);
            cx.tell_forwarder(sender.from, sender.attempt, ToForwarder::Working);
        }
        // A takeover may have to wait for a replica that is catching up.
        for (attempt, to) in self.seekers.iter().filter(|_| is_slow(self.started_ns)) {
            cx.tell_forwarder(*to, *attempt, ToForwarder::Working);
        }
        let members = &cx.view.members;
        self.sessions
            .expire(now_ns, |node| members.contains_key(node));
        self.expire_late(cx);
        self.place(cx);
        cx.wake_term();
    }

    /// The worker thread has panicked, and the overlay is lost with the run. The commands of the
    /// run fail, because one of them would probably do the same to the next term.
    fn on_run_lost(&mut self, cx: &mut Scope<'_>) {
        tracing::error!(
            database = cx.database,
            "a worker thread has lost its commands"
        );
        let is_new = |it: &mut Sender| {
            let verdict = self
                .sessions
                .judge(it.node, (it.boot, it.attempt, it.number));
            matches!(verdict, Verdict::Run)
        };
        for sender in self.running.0.extract_if(.., is_new) {
            let error = RequestError::BadRequest(PANICKED.to_owned());
            let answers = ToForwarder::Answers(vec![(sender.number, Err(error))]);
            cx.tell_forwarder(sender.from, sender.attempt, answers);
        }
        self.end = Some(End::Successor(cx.view.me));
    }

    /// Whether its batches leave out the answers for this node, which is the only replica.
    pub(super) fn withholds_answers(&self, me: NodeId) -> bool {
        self.acceptors.nodes() == [me]
    }

    /// The answers that the next term on this node may need, because its batches lack them.
    pub(super) fn take_withheld(&mut self, me: NodeId) -> Withheld {
        let mut withheld = std::mem::take(&mut self.withheld);
        if let Some((_, proposal)) = &self.proposed
            && proposal.batch.is_some()
            && self.is_established
            && self.withholds_answers(me)
        {
            let own = OwnAnswers::Logged(&|_| true);
            withheld.add(&self.head, self.sessions.encode(&proposal.results, own));
        }
        withheld
    }

    /// Tells all forwarders that the term has ended. Returns the node that they are sent to.
    pub(super) fn close(mut self, cx: &mut Scope<'_>) -> NodeId {
        let successor = match &self.end {
            Some(End::Successor(node)) => *node,
            _ => cx.view.me,
        };
        if let Some(End::Failed(error)) = &self.end {
            tracing::debug!(database = cx.database, %error, "the sequencer's term has ended");
        }
        if self.announce_ns.is_some() {
            self.announce(cx);
        }
        while let Some(late) = self.late.pop() {
            late.leave_hints(cx, &self.acceptors);
        }
        // A run has no side effects, even if it is still on a worker thread.
        refuse(cx, std::mem::take(&mut self.running.0));
        cx.mailbox.queued_bytes -= self.queue.iter().map(|it| it.bytes).sum::<usize>();
        refuse(cx, self.queue.iter().map(|entry| entry.sender).collect());
        for (_, session) in self.sessions.iter_mut() {
            if let Some((attempt, to)) = session.route {
                cx.tell_forwarder(to, attempt, ToForwarder::Elsewhere(successor));
            }
        }
        for (attempt, to) in self.seekers {
            let status = match &self.end {
                Some(End::Failed(error)) => ToForwarder::Refused(error.clone()),
                _ => ToForwarder::Elsewhere(successor),
            };
            cx.tell_forwarder(to, attempt, status);
        }
        successor
    }

    /// The greatest timestamp that a new one has to exceed.
    pub(super) fn top(&self) -> Hlc {
        self.head.top.max(self.ballot.hlc)
    }
}

pub(super) const NOT_SERVING: &str = "this replica of the database does not serve";

/// Tells the forwarders that these commands have not run.
pub(super) fn refuse(cx: &mut Scope<'_>, senders: Vec<Sender>) {
    for same in senders.chunk_by(|a, b| (a.from, a.attempt) == (b.from, b.attempt)) {
        let numbers = same.iter().map(|sender| sender.number).collect();
        cx.tell_forwarder(same[0].from, same[0].attempt, ToForwarder::NotRun(numbers));
    }
}
