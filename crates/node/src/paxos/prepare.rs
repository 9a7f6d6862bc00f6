//! The first phase of a round: prepare and promise. Also abort, which returns the promises.
//!
//! **Invariant**: as far as it can, a round leaves no promise behind. An accepted record ends the
//! promise on its key. The round aborts the promises on keys that it has only read, and all of them
//! if it writes nothing. [`cleanup`](super::cleanup) removes those that remain all the same.

use bytes::Bytes;
use mds_dynamo::coordinator::unavailable;
use mds_dynamo::net::exchange::{Promises, Rejection, ReplicaRequest};
use mds_dynamo::observe::ability::RECHECK_NS;
use mds_protocol::quorum::{ABSENT_BASE, Outcome as Quorum, PrepareQuorum, ReplicaSet};
use mds_types::{Epoch, NodeId, Version};

use super::background::{Cause, Clearance};
use super::decide::Decision;
use super::evaluate::{Evaluation, Ran};
use super::local_writes::{Answers, LocalWrites, local_writes_of};
use super::round::{Phase, Round};
use super::submission::{Queued, bytes_of, refusal_by_load};
use super::{Context, Proposer};
use crate::api::RequestError;
use crate::wire::{BallotAction, Status};

/// How long a round waits for the other promises if a majority does not agree on the newest record.
/// They may have a newer one, and without them the writer of a concurrent value may never learn
/// whether its write took effect. Their round trip is added.
const STRAGGLER_WAIT_NS: u64 = 10_000_000;

/// How much longer a round waits for the other acceptors after one has rejected its ballot. One of
/// them may never answer, and a greater ballot would succeed without it.
const PREEMPTED_WAIT_NS: u64 = 100_000_000;

/// The error for keys whose records do not fit into one promise.
const TOO_LARGE: &str = "the values at these keys are too large to be used in one command";

/// Why a round in the background has written nothing.
const REPLICA_UNHEARD: &str = "not all replicas of the key have answered";

/// The promises for one ballot.
pub(super) struct Preparing {
    pub(super) ballot: Version,
    pub(super) epoch: Epoch,
    /// One for each key. The same acceptors have answered in all of them.
    pub(super) quorums: Vec<PrepareQuorum>,
    /// An acceptor had a write intent of an earlier round on some of the keys.
    pub(super) had_intent: bool,
    /// An acceptor has a greater promise or record.
    is_preempted: bool,
    /// An acceptor's records do not fit into one message.
    is_too_large: bool,
    /// An acceptor has closed the epoch of the prepare. This node will learn of a later one.
    is_epoch_closed: bool,
    /// Until then the round waits for acceptors that may know more.
    pub(super) wait_until_ns: u64,
}

impl Preparing {
    /// An acceptor does not promise.
    pub(super) fn fail(&mut self, acceptor: usize) {
        for quorum in &mut self.quorums {
            quorum.fail(acceptor);
        }
    }
}

impl Round {
    /// Sends a commit or an abort for some of the keys. An acceptor that misses it keeps its
    /// promise or intent until the next round replaces that.
    pub(super) fn notify(
        &self,
        cx: &mut Context<'_>,
        keys: Vec<Bytes>,
        ballot: Version,
        action: BallotAction,
    ) {
        let request = ReplicaRequest::Ballot {
            keys,
            ballot,
            epoch: Epoch(0),
            action,
        };
        cx.broadcast(self.id, &self.acceptors, request);
    }

    /// Aborts the ballot that is being prepared.
    fn abort(&self, cx: &mut Context<'_>) {
        if let Phase::Preparing(preparing) = &self.phase {
            self.notify(cx, self.keys.clone(), preparing.ballot, BallotAction::Abort);
        }
    }

    /// Aborts a prepare that has failed. One that has met a write intent leaves its own to the
    /// round that resolves both.
    pub(super) fn abort_failed_prepare(&self, cx: &mut Context<'_>) {
        let Phase::Preparing(preparing) = &self.phase else {
            return;
        };
        if self.keys.len() == 1 || !preparing.had_intent {
            self.abort(cx);
        }
    }
}

impl Proposer {
    /// Sends a prepare with a new ballot to all acceptors.
    pub(super) fn prepare(&mut self, cx: &mut Context<'_>, round: &mut Round) {
        if let Some(error) = refusal_by_load(cx, &round.commands) {
            return self.finish(cx, round, Err(error));
        }
        // A ballot below an earlier attempt would find it lost, and then lose against it.
        let attempted = round.newest_attempt();
        let above = attempted.unwrap_or_default().max(round.preempted_by);
        let (ballot, epoch) = match cx.new_ballot(above) {
            Ok(Some(ballot)) => ballot,
            Ok(None) => return self.back_off(cx, round),
            Err(error) => return self.finish(cx, round, Err(error)),
        };
        let (ballot, epoch) = match round.adjacent_ballot.take() {
            Some(adjacent) => adjacent,
            None if round.is_backdated() => {
                (self.backdating.ballot(cx, ballot, epoch, above), epoch)
            }
            None => (ballot, epoch),
        };
        if round.first_ballot.is_none() {
            round.first_ballot = Some(ballot);
            if !round.had_dry_run && round.attempts.is_empty() {
                // Missing pages are read after the promises have arrived.
                self.dry_run(cx, round);
            }
        }
        if round.keys.len() > 1 {
            round.keys.iter().for_each(|key| self.recent.retire(key));
        }
        (round.acceptors, round.ring) = (cx.acceptors(&round.keys[0]), cx.rings.version());
        let needs = if round.commands.is_empty() {
            cx.rings.recovery_needs(&round.acceptors)
        } else {
            cx.rings.round_needs(&round.acceptors)
        };
        let quorum = PrepareQuorum::new(needs, round.acceptors.nodes().len() as u8);
        let quorum = quorum.at_time(cx.now.wall_ms());
        let mut preparing = Box::new(Preparing {
            ballot,
            epoch,
            quorums: vec![quorum; round.keys.len()],
            had_intent: false,
            is_preempted: false,
            is_too_large: false,
            is_epoch_closed: false,
            wait_until_ns: cx.now.mono_ns + STRAGGLER_WAIT_NS + cx.farthest_ns(&round.acceptors),
        });
        // Other proposers may have written several times since an earlier attempt.
        let wants_lineage = attempted.is_some();
        let request = ReplicaRequest::Ballot {
            keys: round.keys.clone(),
            ballot,
            epoch,
            action: BallotAction::Prepare {
                wants_lineage,
                is_cleanup: round.commands.is_empty(),
            },
        };
        // A prepare that cannot succeed would only leave write intents. Those of clients that keep
        // trying would replace each other before cleanup takes any of them for abandoned.
        let usable = cx.usable(&round.acceptors);
        let unsent = if needs.are_met_by(usable) {
            cx.broadcast(round.id, &round.acceptors, request)
        } else {
            ReplicaSet::all(round.acceptors.nodes().len() as u8).without(usable)
        };
        unsent.iter().for_each(|index| preparing.fail(index));
        round.phase = Phase::Preparing(preparing);
        self.check_promises(cx, round, None);
    }

    /// An acceptor has answered the prepare.
    pub(super) fn on_promise(
        &mut self,
        cx: &mut Context<'_>,
        round: &mut Round,
        from: NodeId,
        answer: Result<Promises, Rejection>,
    ) {
        let (Phase::Preparing(preparing), 0, Some(index)) = (
            &mut round.phase,
            round.awaited,
            round.acceptors.index_of(from),
        ) else {
            return;
        };
        match answer {
            Ok(promises) if promises.held.len() == preparing.quorums.len() => {
                preparing.had_intent |= promises.had_intent;
                for (quorum, held) in preparing.quorums.iter_mut().zip(promises.held) {
                    if let Some(record) = &held.record {
                        // A record from the future is still valid: the clocks have changed since.
                        let _ = cx.observe(record.version.hlc);
                    }
                    quorum.promise(index, held);
                }
                if preparing.had_intent {
                    PrepareQuorum::find_hidden(&mut preparing.quorums);
                }
            }
            Ok(_) => preparing.fail(index),
            Err(rejection) if !rejection.intent_keys.is_empty() => {
                preparing.had_intent = true;
                self.add_keys(round, rejection.intent_keys);
                return self.back_off(cx, round);
            }
            Err(rejection) => {
                if rejection.status == Status::Outvoted {
                    preparing.is_preempted = true;
                    round.preempted_by = round.preempted_by.max(rejection.top);
                }
                preparing.is_too_large |= rejection.status == Status::Malformed;
                preparing.is_epoch_closed |= rejection.status == Status::EpochClosed;
                preparing.fail(index);
            }
        }
        self.check_promises(cx, round, None);
    }

    /// Continues the round if the promises allow it. `ran`: the result of a worker thread.
    pub(super) fn check_promises(
        &mut self,
        cx: &mut Context<'_>,
        round: &mut Round,
        ran: Option<Ran>,
    ) {
        if !self.confirm_expiries(cx, round) {
            return;
        }
        let (Phase::Preparing(preparing), 0) = (&round.phase, round.awaited) else {
            return;
        };
        let (ballot, epoch) = (preparing.ballot, preparing.epoch);
        let quorum = &preparing.quorums[0];
        let is_waiting = !quorum.outstanding().is_empty();
        match quorum.outcome() {
            Quorum::Pending if preparing.is_preempted => {
                let until_ns = preparing.wait_until_ns + PREEMPTED_WAIT_NS;
                if cx.now.mono_ns < until_ns {
                    return self.table.wakeups.insert(until_ns, round.id);
                }
                return self.on_preempted(cx, round);
            }
            Quorum::Pending => return,
            Quorum::Impossible { .. } if preparing.is_preempted || !round.attempts.is_empty() => {
                return self.on_preempted(cx, round);
            }
            Quorum::Impossible { .. } if preparing.is_epoch_closed => {
                return self.back_off(cx, round);
            }
            Quorum::Impossible { .. } => {
                let error = if preparing.is_too_large {
                    RequestError::BadRequest(TOO_LARGE.to_owned())
                } else {
                    unavailable(quorum.shortfall())
                };
                round.abort_failed_prepare(cx);
                return self.finish(cx, round, Err(error));
            }
            // Promises under an older ring say nothing about the replicas that are written now.
            Quorum::Met if round.ring != cx.rings.version() => return self.back_off(cx, round),
            Quorum::Met => {}
        }
        if let Some(short) = preparing.quorums.iter().find_map(PrepareQuorum::dispute) {
            if is_waiting {
                return;
            }
            if preparing.is_preempted || !round.attempts.is_empty() {
                return self.on_preempted(cx, round);
            }
            round.abort_failed_prepare(cx);
            return self.finish(cx, round, Err(unavailable(short)));
        }
        let answers = Answers {
            heard: quorum.promised(),
            outstanding: quorum.outstanding(),
        };
        match round.local_writes(cx, answers) {
            LocalWrites::Heard => {}
            LocalWrites::Awaited => {
                return (self.table.wakeups).insert(cx.now.mono_ns + RECHECK_NS, round.id);
            }
            // A replica may have rejected the ballot because it has such a write.
            _ if preparing.is_preempted => return self.on_preempted(cx, round),
            LocalWrites::Dispensable => {}
            LocalWrites::Unheard(_) if !round.attempts.is_empty() => {
                return self.back_off(cx, round);
            }
            LocalWrites::Unheard(short) => {
                return self.refuse_unheard(cx, round, answers, unavailable(short));
            }
        }
        // If the records differ, the acceptor that has not answered may settle the question.
        let is_agreed = preparing.quorums.iter().all(PrepareQuorum::is_on_majority)
            && !round.commands.is_empty();
        if is_waiting && cx.now.mono_ns < preparing.wait_until_ns && !is_agreed {
            return self.table.wakeups.insert(preparing.wait_until_ns, round.id);
        }
        let mut decision = round.decide(cx, &self.evaluator, preparing, is_waiting, ran);
        if let Decision::Accept(Evaluation { changes, .. }) = &mut decision {
            for change in changes {
                let quorum = &preparing.quorums[change.key];
                if quorum.hides_adopted() {
                    change.base = Some(ballot);
                } else if quorum.is_absent() {
                    change.base = Some(ABSENT_BASE);
                }
            }
        }
        if let Decision::Reply(..) | Decision::Accept(_) = &decision {
            self.remember_found(round, preparing);
        }
        match decision {
            Decision::Wait if is_waiting => {}
            Decision::Wait => self.back_off(cx, round),
            // The replica that has rejected this ballot may be the one whose repair is blocked.
            Decision::Reply(..)
                if round.cause == Cause::BlockedRepair && preparing.is_preempted =>
            {
                self.on_preempted(cx, round);
            }
            Decision::Reply(replies, found) => {
                round.abort(cx);
                self.finish(cx, round, Ok((replies, found.unwrap_or(ballot))));
            }
            Decision::Accept(evaluation) => {
                match round.clearance(cx, preparing, &evaluation.changes) {
                    Clearance::Propose => self.propose(cx, round, (ballot, epoch), evaluation),
                    Clearance::Wait { until_ns } => self.table.wakeups.insert(until_ns, round.id),
                    // The acceptor that has rejected this ballot may promise a greater one.
                    _ if preparing.is_preempted => self.on_preempted(cx, round),
                    Clearance::UseAdjacent(ballot, epoch) => {
                        round.adjacent_ballot = Some((ballot, epoch));
                        round.has_tried_adjacent = true;
                        self.back_off(cx, round);
                    }
                    Clearance::Refuse => {
                        let error = RequestError::NotReady(REPLICA_UNHEARD.to_owned());
                        self.finish_unwritten(cx, round, error);
                    }
                }
            }
            Decision::AddKeys(keys, dry_run) => {
                // No other proposer was in the way, so the next try needs no backoff.
                self.add_keys(round, keys);
                self.end_try(round);
                round.dry_run = dry_run;
                self.on_wakeup(cx, round);
            }
            Decision::ReadPages(pages) => round.read_pages(cx, pages),
            Decision::RunOnWorker => self.evaluator.run_on_worker(cx, round),
            Decision::Refuse(error) => self.halve_batch(cx, round, error),
        }
    }

    /// Ends a round that must not write with these promises. A write intent that it has met stays
    /// for a later round.
    fn finish_unwritten(&mut self, cx: &mut Context<'_>, round: &mut Round, error: RequestError) {
        if matches!(&round.phase, Phase::Preparing(preparing) if !preparing.had_intent) {
            round.abort(cx);
        }
        self.finish(cx, round, Err(error));
    }

    /// Fails the commands whose region has too few replicas among the promises. The others go on.
    fn refuse_unheard(
        &mut self,
        cx: &mut Context<'_>,
        round: &mut Round,
        answers: Answers,
        error: RequestError,
    ) {
        let is_unheard = |queued: &Queued| {
            let sender = queued.submission.sender;
            let local_writes = local_writes_of(cx, sender, &round.acceptors, answers);
            matches!(local_writes, LocalWrites::Unheard(_))
        };
        if round.commands.iter().all(is_unheard) {
            return self.finish_unwritten(cx, round, error);
        }
        let refused: Vec<Queued> = (round.commands)
            .extract_if(.., |queued| is_unheard(queued))
            .collect();
        self.fail(cx, &refused, &error);
        round.dry_run = None;
        self.check_promises(cx, round, None);
    }

    /// The commands cannot run together. A command must not fail because of the others in its
    /// batch, so the round tries half as many, until the first one has failed alone.
    fn halve_batch(&mut self, cx: &mut Context<'_>, round: &mut Round, error: RequestError) {
        (round.batch_max, round.dry_run) = (round.batch().len() / 2, None);
        if round.batch_max > 0 {
            return self.check_promises(cx, round, None);
        }
        // After an attempt, all commands stay to learn whether it was chosen.
        if round.attempts.is_empty() && !round.commands.is_empty() {
            let others = round.commands.split_off(1);
            cx.release(bytes_of(&others));
            for other in others {
                self.enqueue(cx, other.submission);
            }
        }
        self.give_up(cx, round, error);
    }

    /// Fails the commands of a round that has written nothing for them. If it has met a write
    /// intent, the round continues without them until the intent is resolved.
    pub(super) fn give_up(&mut self, cx: &mut Context<'_>, round: &mut Round, error: RequestError) {
        if !matches!(&round.phase, Phase::Preparing(preparing) if preparing.had_intent) {
            round.abort(cx);
        } else if !round.commands.is_empty() {
            self.fail(cx, &std::mem::take(&mut round.commands), &error);
            return self.check_promises(cx, round, None);
        }
        self.finish(cx, round, Err(error));
    }
}
