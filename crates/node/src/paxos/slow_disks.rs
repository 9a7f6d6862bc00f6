//! Rounds that would wait for a slow disk.
//!
//! A proposer needs its own disk to draw ballots and to read pages. If that is slow and another
//! replica is more [able](mds_dynamo::observe::ability), it gives its commands back to be routed
//! again. If no replica is, the commands wait beyond their timeout.
//!
//! **Invariant**: a command is given back only if none of its results was sent to an acceptor.

use mds_types::planted;

use super::round::{Phase, Round};
use super::submission::{Queued, bytes_of};
use super::table::Entry;
use super::{Caller, Context, Proposer, Submission};
use crate::api::RequestError;

fn refusal() -> RequestError {
    RequestError::NotReady("another replica is better able to run this command".to_owned())
}

impl Round {
    /// Whether another replica should run its commands, and may.
    pub(super) fn should_be_given_back(&self, cx: &Context<'_>) -> bool {
        (cx.ranking()).should_step_aside(|| cx.proposers(&self.keys[0])) && self.may_be_given_back()
    }

    /// A round without commands stays: no other replica may know of the intent that it resolves.
    pub(super) fn may_be_given_back(&self) -> bool {
        let is_maintenance = |queued: &Queued| queued.submission.caller.is_maintenance();
        (!self.commands.is_empty() || planted!(CleanupStepsAside))
            && self.is_first_attempt()
            && !self.commands.iter().any(is_maintenance)
    }
}

impl Proposer {
    /// Has a client's submission that this node has not begun routed again.
    pub(crate) fn give_back(&mut self, cx: &mut Context<'_>, submission: Submission) {
        match submission.caller {
            Caller::Peer { .. } => self.complete(cx, &submission, Err(refusal())),
            _ => self.route(cx, submission),
        }
    }

    /// Ends a round that [should be given back](Round::should_be_given_back).
    pub(super) fn give_back_round(&mut self, cx: &mut Context<'_>, round: &mut Round) {
        round.abort_failed_prepare(cx);
        let commands = std::mem::take(&mut round.commands);
        cx.release(bytes_of(&commands));
        for queued in commands {
            self.give_back(cx, queued.submission);
        }
        self.finish(cx, round, Err(refusal()));
    }

    /// Lets rounds go on without the slow disks that they wait for.
    pub(crate) fn bypass_slow_acceptors(&mut self, cx: &mut Context<'_>) {
        for id in self.table.ids() {
            self.with_round(id, |this, round| this.bypass(cx, round));
        }
    }

    fn bypass(&mut self, cx: &mut Context<'_>, round: &mut Round) {
        let is_reading_pages = round.awaited > 0 && !round.is_long;
        if is_reading_pages && round.should_be_given_back(cx) {
            return self.give_back_round(cx, round);
        }
        let needs = (cx.rings).result_needs(&round.acceptors, round.write_quorum());
        let Phase::Accepting(accepting) = &mut round.phase else {
            return;
        };
        // A result that an able acceptor has rejected is tried again sooner than a slow one stores
        // it.
        let slow = cx.ranking().dispensable(&round.acceptors, needs);
        if accepting.quorum.outstanding().without(slow).is_empty() {
            for index in accepting.quorum.outstanding().iter() {
                accepting.quorum.fail(index);
            }
            self.check_accepts(cx, round);
        }
    }

    /// Whether an operation whose timeout has passed goes on waiting for slow disks.
    pub(super) fn is_in_grace(&mut self, cx: &Context<'_>, id: u64) -> bool {
        match self.table.get_mut(id) {
            Some(Entry::Forwarded(it)) => cx.is_in_time(&it.submission),
            Some(Entry::Round(Some(round))) => {
                let mut commands = round.commands.iter();
                commands.any(|it| cx.is_in_time(&it.submission))
            }
            Some(Entry::Round(None)) | None => false,
        }
    }
}
