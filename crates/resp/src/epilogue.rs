//! What a transaction holds beside the commands that are voted on: `PUBLISH`, `INFO`, `SELECT`.
//!
//! These change no key. They run when the vote is over, one by one, as if their client had sent
//! them then, and their replies take their places among those of the vote.
//!
//! **Invariants**
//!
//! 1. None runs unless the transaction was carried out.
//! 2. Nothing else of the connection is in flight meanwhile: each answer is that of the last step.

use std::collections::VecDeque;

use bytes::Bytes;

use super::codec::Command;
use super::reply::Reply;
use super::space::Space;

/// A command of a transaction that is no part of its vote.
#[derive(Clone, Debug)]
pub(crate) enum Aside {
    /// It is still to run.
    Command(Command),
    /// It has failed so, which leaves the others standing.
    Failed(Reply),
}

/// See the module's chapter.
#[derive(Debug)]
pub(super) struct Epilogue {
    /// With their places among all replies.
    asides: VecDeque<(usize, Aside)>,
    /// Those of the vote that have no place yet; none until it has answered.
    voted: Option<std::vec::IntoIter<Reply>>,
    replies: Vec<Reply>,
    /// What the connection had selected at `MULTI`.
    space: Space,
    /// Whether its client does not want to hear the reply of `EXEC`.
    pub(super) is_silent: bool,
    /// What that client may keep of it.
    pub(super) kept: Vec<Bytes>,
}

impl Epilogue {
    pub(super) fn new(asides: Vec<(usize, Aside)>, space: Space, is_silent: bool) -> Epilogue {
        Epilogue {
            asides: asides.into(),
            voted: None,
            replies: Vec::new(),
            space,
            is_silent,
            kept: Vec::new(),
        }
    }

    /// Takes the reply of the last step; returns that of `EXEC` once it is whole. `space` is the
    /// connection's, which was that of the transaction's keys for the time of the vote.
    pub(super) fn take(&mut self, reply: Reply, space: &mut Space) -> Option<Reply> {
        let voted = match &mut self.voted {
            Some(voted) => {
                self.replies.push(reply);
                voted
            }
            None => {
                *space = self.space;
                let Reply::Array(voted) = reply else {
                    return Some(reply);
                };
                self.voted.insert(voted.into_iter())
            }
        };
        let place = self.asides.front().map_or(usize::MAX, |(place, _)| *place);
        self.replies.extend(voted.take(place - self.replies.len()));
        self.asides
            .is_empty()
            .then(|| Reply::Array(std::mem::take(&mut self.replies)))
    }

    /// The next step, once the last one is answered.
    pub(super) fn next_step(&mut self) -> Option<Aside> {
        Some(self.asides.pop_front()?.1)
    }
}
