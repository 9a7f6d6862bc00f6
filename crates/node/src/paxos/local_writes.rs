//! A command sees the `local` writes of its client's region.
//!
//! A majority of all replicas need not meet the majority of one region: four of `us=3,eu=3` may
//! have one replica in us. So a round also hears enough replicas in the region of each of its
//! clients. It hears their promises, or on the fast path their accepts, which a newer write would
//! make fail.
//!
//! **Invariant**: if a command's W is `local`, by default or by its client's choice, the command
//! runs only on a record that is at least as new as every `local` write acknowledged in its region.
//! Other commands wait for those replicas only while they can be reached, because a majority is all
//! that they were promised to need.

use mds_dynamo::rings::Replicas;
use mds_protocol::quorum::{ReplicaSet, Shortfall};
use mds_types::{Quorum, planted};

use super::Context;
use super::background::Cause;
use super::round::Round;
use super::submission::Sender;

/// Whether a round has heard the replicas in a client's region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LocalWrites {
    Heard,
    /// The answers that are outstanding are enough.
    Awaited,
    /// Too few answer, and the client does not depend on them.
    Dispensable,
    /// Too few answer, so the command must not run.
    Unheard(Shortfall),
}

/// The acceptors that have answered a phase as asked, and those that still may.
#[derive(Clone, Copy)]
pub(super) struct Answers {
    pub(super) heard: ReplicaSet,
    pub(super) outstanding: ReplicaSet,
}

pub(super) fn local_writes_of(
    cx: &Context<'_>,
    sender: Sender,
    acceptors: &Replicas,
    answers: Answers,
) -> LocalWrites {
    let Sender::Client {
        node,
        writes_locally,
    } = sender
    else {
        return LocalWrites::Heard;
    };
    let coordinator = node.unwrap_or(cx.view.me);
    let Some(member) = cx.view.members.get(&coordinator) else {
        return LocalWrites::Heard;
    };
    let needs = cx
        .rings
        .local_read_needs(acceptors, coordinator, &member.info.region);
    let Some(shortfall) = needs.unmet_by(answers.heard) else {
        return LocalWrites::Heard;
    };
    let is_required = writes_locally || cx.rings.config().w() == Quorum::Local;
    let is_awaited =
        |index: &usize| is_required || !cx.ranking().is_impaired(acceptors.nodes()[*index]);
    let awaited: ReplicaSet = answers.outstanding.iter().filter(is_awaited).collect();
    if needs.are_met_by(answers.heard.union(awaited)) {
        LocalWrites::Awaited
    } else if is_required {
        LocalWrites::Unheard(shortfall)
    } else {
        LocalWrites::Dispensable
    }
}

impl Round {
    /// The worst case among its clients.
    pub(super) fn local_writes(&self, cx: &Context<'_>, answers: Answers) -> LocalWrites {
        if cx.rings.config().regions.is_empty() || planted!(LocalWritesUnread) {
            return LocalWrites::Heard;
        }
        let reader = (self.cause == Cause::StuckRead).then_some(Sender::OWN_CLIENT);
        let senders = self.commands.iter().map(|queued| queued.submission.sender);
        let mut worst = LocalWrites::Heard;
        let mut previous = None;
        for sender in senders.chain(reader) {
            if previous.replace(sender) == Some(sender) {
                continue;
            }
            match local_writes_of(cx, sender, &self.acceptors, answers) {
                unheard @ LocalWrites::Unheard(_) => return unheard,
                LocalWrites::Awaited => worst = LocalWrites::Awaited,
                LocalWrites::Dispensable if worst == LocalWrites::Heard => {
                    worst = LocalWrites::Dispensable;
                }
                LocalWrites::Dispensable | LocalWrites::Heard => {}
            }
        }
        worst
    }
}
