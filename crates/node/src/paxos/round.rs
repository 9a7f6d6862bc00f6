//! A Paxos round: its state, and how it starts, retries and ends.
//!
//! **Invariants**
//!
//! 1. A key stays in the queue for as long as a round that holds it has commands to answer.
//! 2. Each try of a round has its own id, so a late reply to an earlier try is ignored.
//! 3. A caller is told that nothing was done only if no result was ever sent.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_dynamo::coordinator::unavailable;
use mds_dynamo::rings::Replicas;
use mds_protocol::quorum::ReplicaSet;
use mds_types::database::database_of;
use mds_types::{Epoch, Hlc, NodeId, TopologyVersion, Version};

use super::accept::{Accepting, Committed};
use super::background::Cause;
use super::cleanup::LONG_ROUND_TRIPS;
use super::evaluate::{DryRun, Maintenance, Replies};
use super::prepare::Preparing;
use super::queue::Start;
use super::submission::{Queued, bytes_of};
use super::table::Entry;
use super::{Attempt, Caller, Context, Operation, Output, Proposer, Submission};
use crate::api::RequestError;

/// The most commands that wait for rounds. Further ones are refused as overloaded.
const WAITING_MAX: usize = 64 * 1024;

/// How long a round on several keys continues after its commands have timed out.
const RESOLVE_INTENTS_NS: u64 = 500_000_000;

pub(super) enum Phase {
    /// Before the first try, or between two.
    Waiting,
    Preparing(Box<Preparing>),
    Accepting(Accepting),
    /// The callers have their replies. The round waits for the remaining acceptors.
    Committed(Committed),
    Ended,
}

pub(super) struct Round {
    /// The id of the current try.
    pub(super) id: u64,
    pub(super) phase: Phase,
    /// Sorted, without duplicates.
    pub(super) keys: Vec<Bytes>,
    /// The keys that the queue holds for this round.
    held: Vec<Bytes>,
    pub(super) commands: Vec<Queued>,
    pub(super) acceptors: Replicas,
    /// The version of the rings that `acceptors` comes from.
    pub(super) ring: TopologyVersion,
    deadline_ns: u64,
    /// New B-trees of long collections are named after it.
    pub(super) first_ballot: Option<Version>,
    /// Results of earlier tries that too few acceptors took, with their replies.
    pub(super) attempts: Vec<(Attempt, Replies)>,
    /// The greatest timestamp that an acceptor gave as the reason for a rejection.
    pub(super) preempted_by: Hlc,
    pub(super) backoffs: u32,
    /// The ballot of another proposer that this try has waited for.
    pub(super) yielded_to: Option<Version>,
    pub(super) had_dry_run: bool,
    pub(super) dry_run: Option<Box<DryRun>>,
    /// The most commands to run. It shrinks when a batch is too large.
    pub(super) batch_max: usize,
    /// The commands take too long for the data thread.
    pub(super) is_long: bool,
    /// Pages that were read from this node's replica.
    pub(super) pages_read: BTreeSet<Bytes>,
    /// How many answers from other threads are outstanding.
    pub(super) awaited: usize,
    pub(super) cause: Cause,
    /// The [adjacent](super::background) ballot of its next try, and that ballot's epoch.
    pub(super) adjacent_ballot: Option<(Version, Epoch)>,
    pub(super) has_tried_adjacent: bool,
    /// The one other node that all commands of the previous round came from.
    pub(super) previous_origin: Option<NodeId>,
    /// The count of takeovers in the publish clock when the round started.
    pub(super) takeovers: u64,
}

impl Round {
    pub(super) fn is_committed(&self) -> bool {
        matches!(self.phase, Phase::Committed(_))
    }

    /// Whether it is committed on one key. From then on it is treated like a plain write that has
    /// met its quorum.
    pub(super) fn is_like_answered_write(&self) -> bool {
        self.is_committed() && self.keys.len() == 1
    }

    /// Whether a result was sent to an acceptor.
    fn was_sent(&self) -> bool {
        !self.attempts.is_empty() || matches!(self.phase, Phase::Accepting(_))
    }

    /// Whether neither the round nor one of its commands has an earlier attempt.
    pub(super) fn is_first_attempt(&self) -> bool {
        self.attempts.is_empty() && self.commands.iter().all(|it| it.submission.is_new())
    }

    /// The greatest W that one of its commands asks for.
    pub(super) fn write_quorum(&self) -> u8 {
        let asked = self.commands.iter().map(|it| it.submission.write_quorum);
        asked.max().unwrap_or(0)
    }

    /// The commands that it tries to answer.
    pub(super) fn batch(&self) -> &[Queued] {
        &self.commands[..self.commands.len().min(self.batch_max)]
    }
}

impl Proposer {
    /// Runs a task of this node in a round on `keys`, which are sorted and without duplicates.
    pub(crate) fn submit(
        &mut self,
        cx: &mut Context<'_>,
        caller: Caller,
        keys: Vec<Bytes>,
        task: Maintenance,
        deadline_ns: u64,
    ) {
        let operation = Operation::Run(task.into());
        let submission = Submission::new(caller, keys, operation, deadline_ns);
        self.enqueue(cx, submission);
    }

    /// Starts a round without commands, unless a round on the key is in flight anyway.
    pub(crate) fn repair(&mut self, cx: &mut Context<'_>, key: Bytes, cause: Cause) {
        if let Some(database) = database_of(&key) {
            self.outputs.push(Output::Sequenced(database));
        } else if self.queue.hold(&key) {
            self.start_for(cx, vec![key], Vec::new(), cause);
        }
    }

    /// Adds a submission to the next round on its keys.
    pub(super) fn enqueue(&mut self, cx: &mut Context<'_>, submission: Submission) {
        let bytes = submission.operation.bytes();
        if !cx.has_room_for(bytes) {
            let error = cx.config.too_many_bytes();
            return self.complete(cx, &submission, Err(error));
        }
        if self.queue.waiting() >= WAITING_MAX {
            let error = RequestError::Overloaded("too many commands are waiting for Paxos rounds");
            return self.complete(cx, &submission, Err(error));
        }
        *cx.pending_bytes += bytes;
        let keys = submission.keys.clone();
        let queued = Queued { submission, bytes };
        if let Some(Start { keys, commands }) = self.queue.enter(&keys, queued) {
            self.start(cx, keys, commands);
        }
    }

    /// Starts a round on keys that the queue holds for it.
    fn start(&mut self, cx: &mut Context<'_>, keys: Vec<Bytes>, commands: Vec<Queued>) {
        let cause = Cause::of(&commands);
        self.start_for(cx, keys, commands, cause);
    }

    fn start_for(
        &mut self,
        cx: &mut Context<'_>,
        keys: Vec<Bytes>,
        commands: Vec<Queued>,
        cause: Cause,
    ) {
        let deadline_ns = commands.iter().map(|it| it.submission.deadline_ns).max();
        let deadline_ns = deadline_ns.unwrap_or(cx.now.mono_ns + cx.config.timeout_ns(None));
        let mut round = Box::new(Round {
            id: self.table.insert(Entry::Round(None), deadline_ns),
            phase: Phase::Waiting,
            held: keys.clone(),
            keys,
            commands,
            acceptors: Replicas::default(),
            ring: cx.rings.version(),
            deadline_ns,
            first_ballot: None,
            attempts: Vec::new(),
            preempted_by: Hlc(0),
            backoffs: 0,
            yielded_to: None,
            had_dry_run: false,
            dry_run: None,
            batch_max: usize::MAX,
            is_long: false,
            pages_read: BTreeSet::new(),
            awaited: 0,
            cause,
            adjacent_ballot: None,
            has_tried_adjacent: false,
            previous_origin: None,
            takeovers: cx.links.publish_clock.takeovers(),
        });
        cx.stats.votes += 1;
        if self.should_give_back(cx, &round) {
            // That happens after a pause, because it may start the next round.
            self.back_off(cx, &mut round);
        } else if !self.yield_to_rival(cx, &mut round) {
            self.first_try(cx, &mut round);
        }
        self.put_back(round);
    }

    fn should_give_back(&self, cx: &Context<'_>, round: &Round) -> bool {
        round.should_be_given_back(cx) || self.should_leave_shortcut(cx, round)
    }

    pub(super) fn first_try(&mut self, cx: &mut Context<'_>, round: &mut Round) {
        let pages = self.dry_run(cx, round);
        if !pages.is_empty() {
            round.read_pages(cx, pages);
        } else if !self.try_fast_path(cx, round) {
            self.prepare(cx, round);
        }
    }

    /// Ends the current try, and gives the round a new id for the next one.
    pub(super) fn end_try(&mut self, round: &mut Round) {
        self.table.remove(round.id);
        round.id = self.table.insert(Entry::Round(None), round.deadline_ns);
        round.phase = Phase::Waiting;
        (round.yielded_to, round.dry_run, round.awaited) = (None, None, 0);
    }

    pub(super) fn add_keys(&mut self, round: &mut Round, keys: Vec<Bytes>) {
        for key in keys {
            // If another round of this node holds the key, the ballots decide between the two.
            if self.queue.hold(&key) {
                round.held.push(key.clone());
            }
            round.keys.push(key);
        }
        round.keys.sort_unstable();
        round.keys.dedup();
    }

    /// A backoff is over, or the time that the round waits for slow nodes.
    pub(super) fn on_wakeup(&mut self, cx: &mut Context<'_>, round: &mut Round) {
        match round.phase {
            Phase::Waiting if self.should_give_back(cx, round) => self.give_back_round(cx, round),
            Phase::Waiting => {
                if !self.yield_to_rival(cx, round) {
                    self.prepare(cx, round);
                }
            }
            Phase::Preparing(_) => self.check_promises(cx, round, None),
            Phase::Accepting(_) | Phase::Committed(_) | Phase::Ended => {}
        }
    }

    pub(super) fn on_node_lost(&mut self, cx: &mut Context<'_>, round: &mut Round, peer: NodeId) {
        match (&mut round.phase, round.acceptors.index_of(peer)) {
            (Phase::Preparing(preparing), Some(index)) if round.awaited == 0 => {
                preparing.fail(index);
                self.check_promises(cx, round, None);
            }
            (
                Phase::Accepting(Accepting { quorum, .. })
                | Phase::Committed(Committed { quorum, .. }),
                Some(index),
            ) => {
                quorum.fail(index);
                self.check_accepts(cx, round);
            }
            _ => {}
        }
    }

    pub(super) fn on_deadline(&mut self, cx: &mut Context<'_>, round: &mut Round) {
        let needs = cx.rings.round_needs(&round.acceptors);
        let error = match &round.phase {
            Phase::Committed(_) => return round.end_with_hints(cx),
            _ if round.awaited > 0 => {
                RequestError::Overloaded("the commands on these keys take too long")
            }
            Phase::Preparing(preparing) => unavailable(preparing.quorums[0].shortfall()),
            _ => unavailable(needs.shortfall(ReplicaSet::EMPTY)),
        };
        if round.keys.len() > 1 && !round.commands.is_empty() && round.was_sent() {
            // The round has left write intents, and may have lacked only the last of W acceptors.
            // It resolves them before it frees its keys: if every round left that to the next one
            // and timed out, the intents would stay forever.
            let commands = std::mem::take(&mut round.commands);
            let round_ns = LONG_ROUND_TRIPS * cx.farthest_ns(&round.acceptors);
            round.deadline_ns = cx.now.mono_ns + RESOLVE_INTENTS_NS + round_ns;
            self.fail(cx, &commands, &RequestError::Undecided);
            return self.back_off(cx, round);
        }
        round.abort_failed_prepare(cx);
        self.finish(cx, round, Err(error));
    }

    /// Ends a round that commits nothing.
    pub(super) fn finish(
        &mut self,
        cx: &mut Context<'_>,
        round: &mut Round,
        result: Result<(Replies, Version), RequestError>,
    ) {
        let was_sent = round.was_sent();
        round.phase = Phase::Ended;
        let error = match result {
            Ok((replies, version)) => return self.answer(cx, round, replies, version),
            Err(_) if was_sent => RequestError::Undecided,
            Err(error) => error,
        };
        self.fail(cx, &round.commands, &error);
        self.free_keys(cx, std::mem::take(&mut round.held));
    }

    /// Sends the replies, and starts the next rounds on the keys.
    pub(super) fn answer(
        &mut self,
        cx: &mut Context<'_>,
        round: &mut Round,
        replies: Replies,
        version: Version,
    ) {
        let held = std::mem::take(&mut round.held);
        let mut answered = std::mem::take(&mut round.commands);
        let others = answered.split_off(replies.each.len().min(answered.len()));
        cx.release(bytes_of(&answered));
        cx.publish(replies.messages, round.takeovers);
        for (index, (queued, reply)) in answered.iter().zip(replies.each).enumerate() {
            let hlc = Hlc(version
                .hlc
                .0
                .saturating_sub((index < replies.latest).into()));
            let result = reply.map(|reply| (reply, Version { hlc, ..version }));
            let result = result.ok_or(RequestError::Undecided);
            self.reply(cx, queued.submission.caller, result);
        }
        if others.is_empty() {
            return self.free_keys(cx, held);
        }
        // The remaining commands keep the keys that they name, but none that the others found.
        let named = others.iter().flat_map(|other| &other.submission.keys);
        let named: BTreeSet<Bytes> = named.cloned().collect();
        let found = held.into_iter().filter(|key| !named.contains(key));
        self.free_keys(cx, found.collect());
        self.start(cx, named.into_iter().collect(), others);
    }

    /// Frees the keys of a round, and starts rounds for the commands that wait for them.
    fn free_keys(&mut self, cx: &mut Context<'_>, keys: Vec<Bytes>) {
        for Start { keys, commands } in self.queue.leave(keys) {
            let is_in_time = |queued: &Queued| cx.is_in_time(&queued.submission);
            let (commands, late): (Vec<Queued>, Vec<Queued>) =
                commands.into_iter().partition(is_in_time);
            let why = "too many commands are waiting for Paxos rounds on this key";
            self.fail(cx, &late, &RequestError::Overloaded(why));
            let is_plain = |it: &Queued| it.program().is_none() && it.submission.is_new();
            if !commands.iter().all(is_plain) {
                self.start(cx, keys, commands);
                continue;
            }
            // Plain writes from one coordinator do not race, so they need no round.
            self.free_keys(cx, keys);
            cx.release(bytes_of(&commands));
            let writes = commands.into_iter().map(|it| Output::Write(it.submission));
            self.outputs.extend(writes);
        }
    }
}
