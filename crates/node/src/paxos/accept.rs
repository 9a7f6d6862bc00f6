//! The second phase of a round: accept, and commit.
//!
//! **Invariant**: a proposed result was computed from the promises for its own ballot, under one
//! version of the rings, or on the [fast path](super::fast_path).

use bytes::Bytes;
use mds_commands::is_in_pages;
use mds_dynamo::coordinator::hints::keep_hint;
use mds_dynamo::coordinator::{is_concurrent, unavailable};
use mds_dynamo::net::exchange::{ReplicaReply, ReplicaRequest};
use mds_protocol::quorum::{InDoubt, Needs, Outcome as Quorum, ReplicaSet, WriteQuorum};
use mds_types::{Epoch, Hlc, NodeId, Record, Version, planted};

use super::affinity::sole_origin;
use super::decide::{MULTI_KEY_BYTES_MAX, too_large};
use super::evaluate::{Evaluation, Replies, is_page};
use super::local_writes::{Answers, LocalWrites};
use super::round::{Phase, Round};
use super::{Attempt, Caller, Context, Operation, Output, Proposer};
use crate::api::RequestError;
use crate::memory::LARGE_BYTES;
use crate::wire::{BallotAction, Status};

/// A result that is ready to be sent to the acceptors.
pub(super) struct Proposal {
    pub(super) records: Vec<Record>,
    /// The version that each record was computed from.
    bases: Vec<Option<Version>>,
    needs: Needs,
    pub(super) replies: Replies,
}

/// A result that was sent.
pub(super) struct Accepting {
    records: Vec<Record>,
    pub(super) quorum: WriteQuorum,
    /// Acceptors that certainly never had it: they rejected it, or it was not sent to them.
    never: ReplicaSet,
    replies: Replies,
}

/// A result that enough acceptors have stored.
pub(super) struct Committed {
    records: Vec<Record>,
    pub(super) quorum: WriteQuorum,
    /// Its share of the bytes in flight.
    bytes: usize,
}

impl Round {
    /// The keys whose promises can be aborted after `written` was committed. There are none while
    /// an earlier attempt may still be on its way, because the promises have to keep that out.
    fn only_read(&self, written: &[Record]) -> Vec<Bytes> {
        if !self.is_first_attempt() || written.len() == self.keys.len() {
            return Vec::new();
        }
        let mut written: Vec<&Bytes> = written.iter().map(|record| &record.key).collect();
        written.sort_unstable();
        let keys = self.keys.iter();
        let only_read = keys.filter(|key| written.binary_search(key).is_err());
        only_read.cloned().collect()
    }

    /// Without a prepare, the accepts have to show that no `local` write is newer than the base.
    fn local_writes_on_fast_path(&self, cx: &Context<'_>) -> LocalWrites {
        let (Phase::Accepting(accepting), None) = (&self.phase, self.first_ballot) else {
            return LocalWrites::Heard;
        };
        let answers = Answers {
            heard: accepting.quorum.acked(),
            outstanding: accepting.quorum.outstanding(),
        };
        self.local_writes(cx, answers)
    }

    /// Ends a committed round. Acceptors that have not stored its result get hints.
    pub(super) fn end_with_hints(&mut self, cx: &mut Context<'_>) {
        let Phase::Committed(committed) = &self.phase else {
            return;
        };
        cx.release(committed.bytes);
        let unacked = committed.quorum.unacked();
        for node in unacked.iter().filter_map(|it| self.acceptors.node(it)) {
            for record in &committed.records {
                keep_hint(cx.store, cx.stats, node, record);
            }
        }
        self.phase = Phase::Ended;
    }
}

impl Proposer {
    /// Turns an evaluation into records with this version, and proposes them if they can be stored.
    pub(super) fn propose(
        &mut self,
        cx: &mut Context<'_>,
        round: &mut Round,
        (version, epoch): (Version, Epoch),
        Evaluation { changes, replies }: Evaluation,
    ) {
        let bases = changes.iter().map(|change| change.base).collect();
        let records = changes.into_iter().map(|change| Record {
            key: round.keys[change.key].clone(),
            version,
            epoch,
            expires_at_ms: change.expires_at_ms,
            body: change.body,
        });
        let records: Vec<Record> = records.collect();
        if round.keys.len() > 1 {
            let bytes = records.iter().map(Record::encoded_len).sum();
            if bytes > MULTI_KEY_BYTES_MAX {
                return self.give_up(cx, round, too_large(bytes, MULTI_KEY_BYTES_MAX));
            }
        }
        let acceptors = &round.acceptors;
        let needs = if round.commands.is_empty() {
            // No client is told that W replicas have it. And if the round waited for a dead node,
            // it could block the replacement of that node.
            cx.rings.recovery_needs(acceptors)
        } else {
            cx.rings.result_needs(acceptors, round.write_quorum())
        };
        let usable = cx.usable(acceptors);
        if round.attempts.is_empty() && !needs.are_met_by(usable) {
            // If W is more than a majority, this is known before anything is written.
            return self.give_up(cx, round, unavailable(needs.shortfall(usable)));
        }
        // Commands that add data were refused one by one, when they ran.
        let is_for_clients = round.attempts.is_empty() && !round.commands.is_empty();
        if is_for_clients && let Err(error) = cx.check_space(acceptors, || needs, false) {
            return self.give_up(cx, round, error);
        }
        let bytes = records.iter().map(Record::encoded_len).sum();
        if is_for_clients && bytes > LARGE_BYTES && !cx.config.memory.admits(bytes) {
            return self.give_up(cx, round, RequestError::OutOfMemory);
        }
        planted!(PublishedBeforeStored => cx.publish(replies.messages.clone(), round.takeovers));
        let proposal = Proposal {
            records,
            bases,
            needs,
            replies,
        };
        self.send_provisional(cx, round, proposal);
    }

    /// Sends an accept to all acceptors.
    pub(super) fn accept(&mut self, cx: &mut Context<'_>, round: &mut Round, proposal: Proposal) {
        let records = proposal.records;
        let request = ReplicaRequest::Accept {
            keys: match round.keys.len() {
                1 => Vec::new(),
                _ => round.keys.clone(),
            },
            records: std::iter::zip(proposal.bases, records.iter().cloned()).collect(),
        };
        let never = cx.broadcast(round.id, &round.acceptors, request);
        let mut quorum = WriteQuorum::joint(proposal.needs, round.acceptors.nodes().len() as u8);
        for index in never.iter() {
            quorum.fail(index);
        }
        round.phase = Phase::Accepting(Accepting {
            records,
            quorum,
            never,
            replies: proposal.replies,
        });
        self.check_accepts(cx, round);
    }

    /// An acceptor has stored the result, or has rejected it.
    pub(super) fn on_accept_reply(
        &mut self,
        cx: &mut Context<'_>,
        round: &mut Round,
        from: NodeId,
        reply: &ReplicaReply,
    ) {
        let Some(index) = round.acceptors.index_of(from) else {
            return;
        };
        let mut is_stored = matches!(reply, ReplicaReply::Put(Status::Ok));
        let quorum = match &mut round.phase {
            Phase::Accepting(accepting) => {
                if let ReplicaReply::Preempted(top, never) | ReplicaReply::Newer(top, never) =
                    *reply
                {
                    round.preempted_by = round.preempted_by.max(top);
                    if never {
                        accepting.never = accepting.never.union(ReplicaSet::from_iter([index]));
                    }
                }
                &mut accepting.quorum
            }
            Phase::Committed(committed) => {
                if !is_stored && round.keys.len() == 1 {
                    is_stored = self.on_late_rejection(cx, &committed.records[0], from, reply);
                }
                &mut committed.quorum
            }
            _ => return,
        };
        match is_stored {
            true => quorum.ack(index),
            false => quorum.fail(index),
        };
        self.check_accepts(cx, round);
    }

    /// An acceptor rejects a record that is already committed. The proposer learns from that what
    /// the coordinator of a plain write would. True if the acceptor needs no hint.
    fn on_late_rejection(
        &mut self,
        cx: &mut Context<'_>,
        record: &Record,
        from: NodeId,
        reply: &ReplicaReply,
    ) -> bool {
        match *reply {
            ReplicaReply::Newer(newer, _) => {
                let _ = cx.observe(newer);
                return is_concurrent(newer, cx.time.stamping_us(cx.now));
            }
            ReplicaReply::Preempted(top, _) => {
                let _ = cx.observe(top);
                self.contention.note_race(cx.now, &record.key);
            }
            ReplicaReply::Put(Status::EpochClosed) => {
                self.outputs.push(Output::EpochClosed(from, record.epoch));
            }
            _ => {}
        }
        false
    }

    /// Commits, retries or ends the round if the answers to its accept allow it.
    pub(super) fn check_accepts(&mut self, cx: &mut Context<'_>, round: &mut Round) {
        let outcome = match &round.phase {
            Phase::Accepting(accepting) => accepting.quorum.outcome(),
            Phase::Committed(committed) if committed.quorum.outstanding().is_empty() => {
                return round.end_with_hints(cx);
            }
            _ => return,
        };
        let is_committed = match outcome {
            Quorum::Pending => return,
            Quorum::Impossible { .. } => false,
            Quorum::Met => match round.local_writes_on_fast_path(cx) {
                LocalWrites::Heard => true,
                LocalWrites::Awaited => return,
                // A replica may have rejected the result because it has such a write.
                LocalWrites::Dispensable => round.preempted_by == Hlc(0),
                LocalWrites::Unheard(_) => false,
            },
        };
        let Phase::Accepting(accepting) = std::mem::replace(&mut round.phase, Phase::Waiting)
        else {
            return;
        };
        if is_committed {
            return self.commit(cx, round, accepting);
        }
        let first = &accepting.records[0];
        let attempt = Attempt {
            key: first.key.clone(),
            result: InDoubt {
                version: first.version,
                epoch: first.epoch,
                never: accepting.never,
            },
            ring: round.ring,
            is_multi_key: accepting.records.len() > 1,
        };
        round.attempts.push((attempt, accepting.replies));
        self.on_preempted(cx, round);
    }

    /// The result is chosen. Only a round on several keys sends a commit, to end its write intent.
    fn commit(&mut self, cx: &mut Context<'_>, round: &mut Round, accepted: Accepting) {
        let (version, records) = (accepted.records[0].version, accepted.records);
        let bytes = records.iter().map(Record::encoded_len).sum();
        *cx.pending_bytes += bytes;
        let is_multi_key = round.keys.len() > 1;
        let mut origin = None;
        // Few keys return after their expiry or eviction, and they would push other results out.
        let mut callers = round
            .commands
            .iter()
            .map(|command| command.submission.caller);
        let is_cleanup =
            callers.all(|caller| matches!(caller, Caller::Gc(_) | Caller::Eviction(_)));
        let is_cleaned_up = |record: &Record| is_cleanup && record.value().is_none();
        if is_multi_key {
            // A load writes most keys once, and would push all other results out.
            let mut operations = round.commands.iter().map(|it| &it.submission.operation);
            let is_load =
                operations.any(|it| matches!(it, Operation::Run(it) if it.load().is_some()));
            for record in &records {
                match is_page(&record.key) {
                    true => self.evaluator.cache_page(record),
                    false if is_cleaned_up(record) => self.recent.forget(&record.key),
                    false if is_load && !is_in_pages(&record.body) => {}
                    false => self.recent.keep(record.clone(), round.ring, None),
                }
            }
            round.notify(cx, round.keys.clone(), version, BallotAction::Commit);
            let only_read = round.only_read(&records);
            if !only_read.is_empty() {
                round.notify(cx, only_read, version, BallotAction::Abort);
            }
        } else if is_cleaned_up(&records[0]) {
            self.recent.forget(&records[0].key);
        } else {
            origin = sole_origin(&round.commands, cx.links);
            let node = origin.map(|(_, node)| node);
            self.recent.keep(records[0].clone(), round.ring, node);
        }
        if cx.reports_commits {
            let writer = match &round.commands[..] {
                [only] => only.submission.caller.tag(),
                _ => None,
            };
            let committed = |record: &Record| Output::Committed(record.key.clone(), writer);
            self.outputs.extend(records.iter().map(committed));
        }
        self.answer(cx, round, accepted.replies, version);
        if let Some(origin) = origin {
            self.affinity.offer(cx, round, origin);
        }
        let has_blocked_clients = !cx.blocked.is_empty();
        for record in &records {
            if has_blocked_clients && !(is_multi_key && is_page(&record.key)) {
                self.outputs.push(Output::Changed(record.clone()));
            }
        }
        // Only the records count as bytes in flight from here on.
        (round.attempts, round.dry_run) = (Vec::new(), None);
        round.pages_read.clear();
        round.phase = Phase::Committed(Committed {
            records,
            quorum: accepted.quorum,
            bytes,
        });
        self.check_accepts(cx, round);
    }
}
