//! Asking replicas for promises, and giving these back.
//!
//! **Invariant**: a vote leaves no promise behind, as far as it can. What it stores at a key ends
//! that key's; it gives back those on keys that it has only read, and all if it stores nothing.
//! What is left over all the same, [the queue's node](crate::core::update) sees to.

use bytes::Bytes;
use mds_commands::is_in_pages;
use mds_protocol::database::client_key;
use mds_protocol::quorum::{Outcome as Quorum, VoteQuorum};
use mds_types::{Epoch, NodeId, Version, planted};

use super::judge::{Verdict, is_page};
use super::running::Ran;
use super::{Asking, Phase, Trial};
use crate::api::{Now, RequestError};
use crate::core::exchange::{AskRefusal, Promises, ReplicaRequest, VoteWord};
use crate::core::write::unavailable;
use crate::core::{Core, Pending};
use crate::wire::Status;

/// If a majority has not the same newest record, a vote waits so long for the others' answers,
/// nanoseconds. What it takes up without them may have been on one replica alone: then whoever
/// wrote something else at the same time may never learn what became of that.
const PATIENCE_NS: u64 = 10_000_000;

/// A vote that is outbid at some replica waits so much longer for the others, nanoseconds. One of
/// them may be silent for good, and a greater ballot would do without it.
const OUTBID_PATIENCE_NS: u64 = 100_000_000;

/// What a client hears whose command is on more than replicas can tell in one piece.
const TOO_MUCH: &str = "the values at these keys are too long to be used together";

impl Core {
    /// Asks all replicas, under a new ballot.
    pub(super) fn ask_for_promises(&mut self, now: Now, id: u64) {
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return;
        };
        // A ballot below what it is to replace would find that dead, and be outlived by it.
        let attempts = op.attempts.iter().map(|one| one.refused);
        let sent = op.motions.iter().flat_map(|one| &one.errand.sent);
        let tried = attempts
            .chain(sent.map(|one| one.refused))
            .map(|one| one.tried.version.hlc);
        let tried = tried.max();
        let above = tried.unwrap_or_default().max(op.top);
        let deadline_ns = op.deadline_ns;
        let (ballot, epoch) = match self.draw_stamp(now, above) {
            Ok(Some(stamp)) => stamp,
            // The clock's mark is being made durable.
            Ok(None) => return self.rest(now, id),
            Err(error) => return self.end_vote(now, id, Err(error)),
        };
        if let Some(Pending::Vote(op)) = self.pending.get_mut(id)
            && op.name.is_none()
        {
            op.name = Some(ballot);
            if !op.is_tried_out && op.attempts.is_empty() {
                // Pages that it lacks are read when the promises are there.
                self.try_out(now, id);
            }
        }
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return;
        };
        let keys = op.keys.clone();
        if keys.len() > 1 {
            keys.iter().for_each(|key| self.results.overtake(key));
        }
        let replicas = self.rings.write_replicas(self.partition_of(&keys[0]));
        let needs = self.rings.vote_needs(&replicas);
        let quorum = VoteQuorum::new(needs, replicas.nodes().len() as u8);
        let mut quorums = vec![quorum; keys.len()];
        // Others may have gone on since, more than once.
        let word = match tried {
            Some(_) => VoteWord::PromiseAndTell,
            None => VoteWord::Promise,
        };
        for (index, &node) in replicas.nodes().iter().enumerate() {
            let request = ReplicaRequest::Ask {
                keys: keys.clone(),
                ballot,
                epoch,
                word,
            };
            if !self.ask(now, node, id, request, deadline_ns) {
                for quorum in &mut quorums {
                    quorum.fail(index);
                }
            }
        }
        let ring = self.rings.version();
        if let Some(Pending::Vote(op)) = self.pending.get_mut(id) {
            (op.replicas, op.ring) = (replicas, ring);
            op.phase = Phase::Asking(Box::new(Asking {
                ballot,
                epoch,
                quorums,
                were_tied: false,
                is_outbid: false,
                is_too_much: false,
                patient_until_ns: now.mono_ns + PATIENCE_NS,
            }));
        }
        self.settle_promises(now, id);
    }

    /// A replica's answer to a vote.
    pub(in crate::core) fn on_asked_reply(
        &mut self,
        now: Now,
        id: u64,
        from: NodeId,
        answer: Result<Promises, AskRefusal>,
    ) {
        let time_us = self.time.stamping_us(now);
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        let (Phase::Asking(asking), 0) = (&mut op.phase, op.awaited) else {
            return;
        };
        let Some(index) = op.replicas.index_of(from) else {
            return;
        };
        match answer {
            Ok(promises) if promises.held.len() == asking.quorums.len() => {
                asking.were_tied |= promises.were_tied;
                for (quorum, held) in asking.quorums.iter_mut().zip(promises.held) {
                    if let Some(record) = &held.record {
                        // Readable all the same: it was accepted when the clocks stood otherwise.
                        let _ = self.clock.observe(time_us, record.version.hlc);
                    }
                    if promises.were_tied && !planted!(PassedOverByKey) {
                        quorum.pass_over_nothing();
                    }
                    quorum.promise(index, held);
                }
            }
            Ok(_) => asking.fail(index),
            Err(refusal) if !refusal.tied_to.is_empty() => {
                self.add_keys(id, refusal.tied_to);
                return self.rest(now, id);
            }
            Err(refusal) => {
                if refusal.status == Status::Outvoted {
                    asking.is_outbid = true;
                    op.top = op.top.max(refusal.top);
                }
                asking.is_too_much |= refusal.status == Status::Malformed;
                asking.fail(index);
            }
        }
        self.settle_promises(now, id);
    }

    /// Its commands need these keys too: a vote begins anew. Nobody was in its way, so it does not
    /// pause.
    fn widen(&mut self, now: Now, id: u64, keys: Vec<Bytes>, trial: Option<Box<Trial>>) {
        self.add_keys(id, keys);
        if let Some(id) = self.end_try(id)
            && let Some(Pending::Vote(op)) = self.pending.get_mut(id)
        {
            op.trial = trial;
            self.on_rested(now, id);
        }
    }

    pub(super) fn add_keys(&mut self, id: u64, keys: Vec<Bytes>) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        for key in keys {
            // What another vote of this node holds is a matter of ballots.
            if self.updates.queue.hold(&key) {
                op.held.push(key.clone());
            }
            op.keys.push(key);
        }
        op.keys.sort_unstable();
        op.keys.dedup();
    }

    pub(super) fn settle_promises(&mut self, now: Now, id: u64) {
        self.settle_promises_with(now, id, None);
    }

    /// `ran_aside`: what the commands have come to on another thread.
    pub(super) fn settle_promises_with(&mut self, now: Now, id: u64, ran_aside: Option<Ran>) {
        if !self.confirm_expiries(now, id) {
            return;
        }
        let version = self.rings.version();
        let limits = self.vote_limits(now, id);
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return;
        };
        let (Phase::Asking(asking), 0) = (&op.phase, op.awaited) else {
            return;
        };
        let (ballot, epoch) = (asking.ballot, asking.epoch);
        let quorum = &asking.quorums[0];
        let is_waiting = !quorum.outstanding().is_empty();
        match quorum.outcome() {
            Quorum::Pending if asking.is_outbid => {
                let until_ns = asking.patient_until_ns + OUTBID_PATIENCE_NS;
                if now.mono_ns < until_ns {
                    return self.hedges.insert(until_ns, id);
                }
                self.note_rival(now, id);
                return self.rest(now, id);
            }
            Quorum::Pending => return,
            Quorum::Impossible { .. } if asking.is_outbid || !op.attempts.is_empty() => {
                self.note_rival(now, id);
                return self.rest(now, id);
            }
            Quorum::Impossible { .. } => {
                let error = match asking.is_too_much {
                    true => RequestError::BadRequest(TOO_MUCH.to_owned()),
                    false => unavailable(quorum.shortfall()),
                };
                self.give_promise_back(now, id);
                return self.end_vote(now, id, Err(error));
            }
            // Promises given under an older ring say nothing of the replicas that are written now.
            Quorum::Met if op.ring != version => return self.rest(now, id),
            Quorum::Met => {}
        }
        // Who differs may be the one that has not answered.
        let is_agreed =
            asking.quorums.iter().all(VoteQuorum::is_on_majority) && !op.motions.is_empty();
        if is_waiting && now.mono_ns < asking.patient_until_ns && !is_agreed {
            return self.hedges.insert(asking.patient_until_ns, id);
        }
        let verdict = op.judge(asking, is_waiting, limits, &self.pages, ran_aside);
        if let Verdict::Known(..) | Verdict::Store(_) = &verdict {
            let may_find_keys = op.may_find_keys();
            let agreed = asking.quorums.iter().filter(|it| it.is_on_majority());
            for found in agreed.filter_map(VoteQuorum::found) {
                if op.fetched.contains(&found.key) {
                    self.pages.put(&client_key(&found.key), found.value());
                } else if !is_page(&found.key) && (may_find_keys || is_in_pages(&found.body)) {
                    self.results.learn(found, version);
                }
            }
        }
        match verdict {
            Verdict::Wait if is_waiting => {}
            Verdict::Wait => self.rest(now, id),
            Verdict::Known(answers, found) => {
                self.say_to_replicas(now, id, ballot, VoteWord::Over);
                self.end_vote(now, id, Ok((answers, found.unwrap_or(ballot))));
            }
            Verdict::Store(made) => self.store_result(now, id, (ballot, epoch), made),
            Verdict::Widen(keys, trial) => self.widen(now, id, keys, trial),
            Verdict::Fetch(pages) => self.fetch_pages(id, pages),
            Verdict::RunAside => self.run_aside(now, id),
            Verdict::Refuse(error) => self.single_out(now, id, error),
        }
    }

    /// A vote's commands cannot be done together. None of them is refused for what others ask: it
    /// tries half as many, until it is the first one alone.
    fn single_out(&mut self, now: Now, id: u64, error: RequestError) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        (op.batch_max, op.trial) = (op.batch().len() / 2, None);
        if op.batch_max > 0 {
            return self.settle_promises(now, id);
        }
        // Where results were sent, all commands have to find out what became of these.
        let others = match op.attempts.is_empty() && !op.motions.is_empty() {
            true => op.motions.split_off(1),
            false => Vec::new(),
        };
        self.release(&others);
        for other in others {
            self.enqueue(now, other.errand, other.command);
        }
        self.give_up(now, id, error);
    }

    /// Ends a vote that has stored nothing for its clients. Where the keys were tied before, it
    /// goes on without them until that is decided.
    pub(super) fn give_up(&mut self, now: Now, id: u64, error: RequestError) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Phase::Asking(asking) = &op.phase else {
            return self.end_vote(now, id, Err(error));
        };
        if !asking.were_tied {
            let ballot = asking.ballot;
            self.say_to_replicas(now, id, ballot, VoteWord::Over);
        } else if !op.motions.is_empty() {
            let motions = std::mem::take(&mut op.motions);
            self.release(&motions);
            self.refuse(now, motions, &error);
            return self.settle_promises(now, id);
        }
        self.end_vote(now, id, Err(error));
    }

    /// A vote on one key comes to nothing. On several keys this is left to whoever finds them tied:
    /// a replica that was not heard may have had them tied by an earlier vote.
    pub(super) fn give_promise_back(&mut self, now: Now, id: u64) {
        if let Some(Pending::Vote(op)) = self.pending.get(id)
            && let Phase::Asking(asking) = &op.phase
            && op.keys.len() == 1
        {
            self.say_to_replicas(now, id, asking.ballot, VoteWord::Over);
        }
    }

    /// Tells everybody who may have promised that the vote is decided, or needs it no more.
    pub(super) fn say_to_replicas(&mut self, now: Now, id: u64, ballot: Version, word: VoteWord) {
        if let Some(Pending::Vote(op)) = self.pending.get(id) {
            let keys = op.keys.clone();
            self.say_of_keys(now, id, keys, ballot, word);
        }
    }

    /// Tells them that of some of its keys.
    pub(super) fn say_of_keys(
        &mut self,
        now: Now,
        id: u64,
        keys: Vec<Bytes>,
        ballot: Version,
        word: VoteWord,
    ) {
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return;
        };
        let (replicas, deadline_ns) = (op.replicas, op.deadline_ns);
        for &node in replicas.nodes() {
            let request = ReplicaRequest::Ask {
                keys: keys.clone(),
                ballot,
                epoch: Epoch(0),
                word,
            };
            // Who does not hear of it keeps what the next vote replaces.
            let _ = self.ask(now, node, id, request, deadline_ns);
        }
    }
}
