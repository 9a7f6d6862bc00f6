//! Provisional replies: how a command survives the failure of the node that it was forwarded to.
//!
//! The distinguished proposer may fail before the client's node gets the reply, usually after the
//! other acceptors have stored the result. So before the accept phase, the proposer tells the
//! client's node what the reply will be if the result is chosen. If the proposer then fails, the
//! client's node starts a round that finds out whether it was.
//!
//! **Invariants**
//!
//! 1. A provisional reply is sent before the result that it describes.
//! 2. It becomes the final reply only if that result was chosen.
//! 3. A command is never run again: a proposer that is cut off from the client's node, but alive,
//!    may still be working on it.

use mds_protocol::quorum::{InDoubt, ReplicaSet};
use mds_types::{Epoch, Hlc, NodeId, Version, planted};

use super::accept::Proposal;
use super::evaluate::Reply;
use super::round::Round;
use super::routing::Forwarded;
use super::table::Entry;
use super::{Attempt, Caller, Context, Operation, Proposer};
use crate::api::RequestError;
use crate::codec::{decode_reply, encode_reply};
use crate::wire::{Message, Provisional};

/// The most provisional replies that are kept for a command: one for each rejected result.
const KEPT_MAX: usize = 8;

/// The provisional replies for a forwarded command.
#[derive(Default)]
pub(super) struct ProvisionalReplies {
    /// The latest is last.
    attempts: Vec<(Attempt, Reply)>,
    /// Their share of the bytes in flight.
    pub(super) bytes: usize,
}

impl Proposer {
    /// Sends provisional replies for the forwarded commands of a round, and starts its accept
    /// phase.
    pub(super) fn send_provisional(
        &mut self,
        cx: &mut Context<'_>,
        round: &mut Round,
        proposal: Proposal,
    ) {
        let result = &proposal.records[0];
        let replies = round.commands.iter().zip(&proposal.replies.each);
        for (queued, reply) in replies {
            let (
                Caller::Peer {
                    link,
                    id,
                    wants_provisional: true,
                },
                Some(reply),
            ) = (queued.submission.caller, reply)
            else {
                continue;
            };
            let provisional = Provisional {
                id,
                hlc: result.version.hlc.0,
                node: result.version.node.0,
                epoch: result.epoch.0,
                key: result.key.clone(),
                reply: encode_reply(reply),
                is_multi_key: proposal.records.len() > 1,
            };
            cx.links.reply(link, &Message::Provisional(provisional));
        }
        self.accept(cx, round, proposal);
    }

    /// A provisional reply for a command that this node has forwarded. If it cannot be kept or
    /// decoded, the outcome is unknown should the proposer fail.
    pub(crate) fn on_provisional(
        &mut self,
        cx: &mut Context<'_>,
        peer: NodeId,
        message: Provisional,
    ) {
        let kept = match self.table.get_mut(message.id) {
            Some(Entry::Forwarded(it)) if it.target == peer => &mut it.provisional,
            _ => return,
        };
        let bytes = message.reply.len();
        if !cx.has_room_for(bytes) {
            return;
        }
        let Some(reply) = decode_reply(message.reply) else {
            return;
        };
        if kept.attempts.len() >= KEPT_MAX {
            kept.attempts.remove(0);
        }
        kept.bytes += bytes;
        *cx.pending_bytes += bytes;
        let attempt = Attempt {
            key: message.key,
            result: InDoubt {
                version: Version {
                    hlc: Hlc(message.hlc),
                    node: NodeId(message.node),
                },
                epoch: Epoch(message.epoch),
                never: ReplicaSet::EMPTY,
            },
            ring: cx.rings.version(),
            is_multi_key: message.is_multi_key,
        };
        kept.attempts.push((attempt, reply));
    }

    /// Continues a forwarded command that its proposer has not completed.
    pub(super) fn take_over(&mut self, cx: &mut Context<'_>, forwarded: Forwarded) {
        let is_in_time = cx.is_in_time(&forwarded.submission);
        let (mut submission, provisional) = (forwarded.submission, forwarded.provisional);
        let (Some((_, reply)), true) = (provisional.attempts.last(), is_in_time) else {
            return self.complete(cx, &submission, Err(RequestError::Undecided));
        };
        if planted!(DraftBelieved) {
            return self.complete(cx, &submission, Ok((reply.clone(), Version::default())));
        }
        cx.note_recovered_write(match &submission.operation {
            Operation::Run(program) => Some(program),
            _ => None,
        });
        (submission.operation, submission.keys) = (Operation::Recover, Vec::new());
        let written = provisional.attempts.iter().map(|(it, _)| it.key.clone());
        submission.keys.extend(written);
        submission.keys.sort_unstable();
        submission.keys.dedup();
        submission.attempts = provisional.attempts;
        self.run_in_round(cx, submission);
    }
}
