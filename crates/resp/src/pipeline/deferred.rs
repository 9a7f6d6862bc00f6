//! What a transaction holds beside the commands that are voted on: `PUBLISH`, `INFO`, `SELECT`.
//!
//! These are no part of its atomic step. They run when the vote is over, one by one, as if their
//! client had sent them then, and their replies take their places among those of the vote.
//!
//! **Invariants**
//!
//! 1. None runs unless the transaction was carried out.
//! 2. Nothing else of the connection is in flight meanwhile: each answer is that of the last step.

use std::collections::{BTreeSet, VecDeque};

use bytes::BytesMut;
use mds_commands::Reply;

use crate::codec::Command;
use crate::connection::space::Space;
use crate::reply::{Protocol, encode};

/// Bytes of their replies together, at most: all are kept until the last one is there.
const REPLIES_BYTES_MAX: usize = 64 * 1024 * 1024;

const TOO_LONG: &str = "ERR this reply was dropped, because the transaction's replies exceed the \
    size limit";

/// A command of a transaction that is no part of its vote.
#[derive(Clone, Debug)]
pub(crate) enum DeferredStep {
    /// It is still to run.
    Command(Command),
    /// It has failed so, which leaves the others standing.
    Failed(Reply),
}

/// See the module's chapter.
#[derive(Debug)]
pub(crate) struct DeferredCommands {
    /// With their places among all replies.
    steps: VecDeque<(usize, DeferredStep)>,
    /// Those of the vote that have no place yet; none until it has answered.
    round_replies: Option<std::vec::IntoIter<Reply>>,
    replies: Vec<Reply>,
    /// Of those among them that are not the vote's.
    bytes: usize,
    /// What the connection had selected at `MULTI`.
    space: Space,
    /// The places of the vote's flushes, each a copy of the command after it, and their database.
    flush_copies: BTreeSet<usize>,
    flushed: Option<u8>,
    /// The ID that the `FLUSHALL`s of the transaction share with their copies.
    pub(crate) flushall: Option<u64>,
    /// Whether its client does not want to hear the reply of `EXEC`.
    pub(crate) is_silent: bool,
}

impl DeferredCommands {
    pub(crate) fn new(
        steps: Vec<(usize, DeferredStep)>,
        space: Space,
        is_silent: bool,
    ) -> DeferredCommands {
        DeferredCommands {
            steps: steps.into(),
            round_replies: None,
            replies: Vec::new(),
            bytes: 0,
            flush_copies: BTreeSet::new(),
            flushed: None,
            flushall: None,
            space,
            is_silent,
        }
    }

    /// The vote flushes `space` at these places, whose replies are not for the client.
    pub(crate) fn set_flush_copies(&mut self, places: BTreeSet<usize>, space: Space) {
        self.flush_copies = places;
        self.flushed = space.database();
    }

    /// The database that the vote has flushed on behalf of the current step.
    pub(crate) fn already_flushed(&self) -> Option<u8> {
        let previous = self.replies.len().checked_sub(1)?;
        self.flushed
            .filter(|_| self.flush_copies.contains(&previous))
    }

    /// Takes the reply of the last step; returns that of `EXEC` once it is whole. `space` is the
    /// connection's, which was that of the transaction's keys for the time of the vote.
    pub(crate) fn take(&mut self, reply: Reply, space: &mut Space) -> Option<Reply> {
        let round_replies = match &mut self.round_replies {
            Some(round_replies) => {
                let mut encoded = BytesMut::new();
                encode(&reply, Protocol::Resp2, &mut encoded);
                if self.bytes + encoded.len() <= REPLIES_BYTES_MAX {
                    self.bytes += encoded.len();
                    self.replies.push(reply);
                } else {
                    self.replies.push(Reply::Error(TOO_LONG.into()));
                }
                round_replies
            }
            None => {
                *space = self.space;
                let Reply::Array(round_replies) = reply else {
                    return Some(reply);
                };
                self.round_replies.insert(round_replies.into_iter())
            }
        };
        let place = self.steps.front().map_or(usize::MAX, |(place, _)| *place);
        self.replies
            .extend(round_replies.take(place - self.replies.len()));
        self.steps.is_empty().then(|| {
            let replies = std::mem::take(&mut self.replies).into_iter().enumerate();
            let shown = replies.filter(|(place, _)| !self.flush_copies.contains(place));
            Reply::Array(shown.map(|(_, reply)| reply).collect())
        })
    }

    /// The next step, once the last one is answered.
    pub(crate) fn next_step(&mut self) -> Option<DeferredStep> {
        Some(self.steps.pop_front()?.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_that_is_too_much_is_left_out_and_the_others_stay() {
        let steps = (0..3).map(|place| (place, DeferredStep::Command(Command::default())));
        let mut space = Space::Cluster;
        let mut deferred = DeferredCommands::new(steps.collect(), space, false);
        let mut whole = deferred.take(Reply::Array(Vec::new()), &mut space);
        let long = Reply::Bulk(vec![0; REPLIES_BYTES_MAX / 2].into());
        for reply in [long.clone(), long.clone(), Reply::Ok] {
            assert!(whole.is_none() && deferred.next_step().is_some());
            whole = deferred.take(reply, &mut space);
        }
        assert!(
            whole
                == Some(Reply::Array(vec![
                    long,
                    Reply::Error(TOO_LONG.into()),
                    Reply::Ok
                ]))
        );
    }
}
