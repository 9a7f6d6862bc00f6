//! Answers reads while a batch that does not concern them is being synced.
//!
//! Such a read runs in its order like any command. Its result is that of the committed state, so it
//! needs only what a run without writes needs: that a majority confirms the ballot. A second round
//! does that beside the batch. This is Raft's ReadIndex.
//!
//! **Invariants**
//!
//! 1. No uncommitted write or flush touches a key of such a read, and it reads no other keys.
//! 2. It has run before the round began.
//! 3. All earlier commands of its connection are answered before it. A takeover would otherwise
//!    run them after the read.
//! 4. The sessions keep its answer until the forwarder has it, since it must not run again after a
//!    later write of its connection.

use std::collections::BTreeSet;

use super::mailbox::Scope;
use super::replicate::answer;
use super::round::Round;
use super::run::{Ran, Sender};
use super::term::{Phase, Term};

/// So many reads may pass one batch. Each leaves an entry in its forwarder until the commit.
const PASSING_READS_MAX: usize = 65_536;

#[derive(Default)]
pub(super) struct EarlyReads {
    /// It confirms the ballot for the results that are [marked](Ran::is_early).
    pub round: Option<Round>,
    /// That round has its quorum, and the marked results are still to be answered.
    pub is_confirmed: bool,
    /// The queue has a read that may be answered early.
    pub is_queued: bool,
    /// Such a read has run, or was proposed, since the results were last searched.
    pub is_search_due: bool,
    /// The reads that have passed the proposed batch.
    pub passed: usize,
}

impl Term {
    /// Whether reads may pass the proposal. With a distant majority, a sync is the lesser part of
    /// a round, and all commands rather [share](super::schedule) the rounds.
    pub(super) fn allows_early_reads(&self, cx: &Scope<'_>) -> bool {
        let proposal = self.proposed.as_ref().map(|(_, proposal)| proposal);
        self.is_established
            && proposal.is_some_and(|proposal| proposal.batch.is_some())
            && self.ring == cx.rings.version()
            && self.early_reads.passed < PASSING_READS_MAX
            && self.majority_ns(cx, cx.view.me) == Some(0)
    }

    /// Answers the reads that are confirmed, and begins a round for the next ones.
    pub(super) fn advance_early_reads(&mut self, cx: &mut Scope<'_>) {
        if self.has_ended() || !matches!(self.phase, Phase::Idle | Phase::Ahead(_)) {
            return;
        }
        if std::mem::take(&mut self.early_reads.is_confirmed) {
            self.answer_marked_reads(cx);
        }
        if self.early_reads.round.is_none()
            && std::mem::take(&mut self.early_reads.is_search_due)
            && self.allows_early_reads(cx)
            && self.mark_reads()
        {
            self.early_reads.round = Some(self.confirm_ballot(cx));
            cx.wake_term();
        }
    }

    /// Marks the results of the connections that wait only for independent reads. Returns whether
    /// there are any.
    fn mark_reads(&mut self) -> bool {
        let Some((_, proposal)) = &mut self.proposed else {
            return false;
        };
        let Some(batch) = &proposal.batch else {
            return false;
        };
        let run = match &mut self.phase {
            Phase::Ahead(run) => Some(run),
            _ => None,
        };
        let is_uncommitted = |key: &[u8]| {
            batch.header().is_flush
                || batch.get(key).is_some()
                || run.as_ref().is_some_and(|run| run.changes(key))
        };
        let is_independent = |ran: &Ran| {
            let command = ran.command.as_ref().filter(|_| ran.answer.is_ok());
            command.is_some_and(|command| {
                command.may_be_answered_early()
                    && !command.keys.iter().any(|key| is_uncommitted(key))
            })
        };
        let connection_of = |sender: Sender| (sender.node, sender.connection);
        let ahead = run.iter().flat_map(|run| run.results());
        let mut waiting = BTreeSet::new();
        for ran in proposal.results.iter().chain(ahead) {
            if !is_independent(ran) {
                waiting.insert(connection_of(ran.sender));
            }
        }
        let ahead = run.into_iter().flat_map(|run| run.results_mut());
        let mut marked = 0;
        for ran in proposal.results.iter_mut().chain(ahead) {
            ran.is_early = !waiting.contains(&connection_of(ran.sender));
            marked += usize::from(ran.is_early);
        }
        self.early_reads.passed += marked;
        marked > 0
    }

    fn answer_marked_reads(&mut self, cx: &mut Scope<'_>) {
        let mut reads = Vec::new();
        if let Some((_, proposal)) = &mut self.proposed {
            reads.extend(proposal.results.extract_if(.., |ran| ran.is_early));
        }
        if let Phase::Ahead(run) = &mut self.phase {
            let mut ahead = run.take_early_results();
            self.sessions.keep(&mut ahead, |_| true);
            self.running.0 = run.senders().collect();
            reads.append(&mut ahead);
        }
        answer(cx, reads);
    }
}
