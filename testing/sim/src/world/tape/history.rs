//! The verdict on what the clients of a play have seen: the first reply for each key that a single
//! copy could not have given.
//!
//! **Invariants**
//!
//! 1. The verdict is that of [`linearizable::check`], on requests and replies alone.
//! 2. It blames no reply wrongly. A write that was neither acknowledged nor refused may take effect
//!    at any time. A key is no longer judged after a request other than a read, a write or a
//!    delete, or when the search has run out of effort.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_node::api::Outcome as Answer;

use super::Tape;
use super::event::{Told, What};
use super::wish::Wish;
use crate::checks::checkers::linearizable::{self, Verdict};
use crate::checks::checkers::{Op, OpKind, Outcome};
use crate::world::event::ClientEvent;

/// The effort for one reply. A person waits for the play, and each reply is judged anew.
const EFFORT_MAX: u64 = 5_000;

/// The requests of a play's clients.
#[derive(Default)]
pub(super) struct History {
    /// By the number of the request.
    ops: BTreeMap<u64, Op>,
    /// The keys that are no longer judged.
    closed: BTreeSet<Bytes>,
}

impl Tape {
    /// A client of a play sends a request.
    pub(super) fn invokes(&mut self, request: u64, key: &Bytes, wish: &Wish) {
        let kind = match wish {
            // The writes of a database are commands, whose replies the checker does not know.
            _ if self.database.is_some() => return,
            Wish::Get => OpKind::Read { value: None },
            Wish::Put(_) | Wish::Delete => OpKind::Write {
                value: wish.value().cloned(),
            },
            _ => {
                self.history.closed.insert(key.clone());
                return;
            }
        };
        let op = Op {
            number: request as usize,
            client: request,
            key: key.clone(),
            kind,
            version: None,
            invoke_ns: self.now_ns,
            return_ns: None,
            outcome: Outcome::Unknown,
        };
        self.history.ops.insert(request, op);
    }

    /// A client has its reply. The event that blames it, if no order explains it.
    pub(super) fn judge(&mut self, told: &Told, event: &ClientEvent) -> Option<What> {
        let History { ops, closed } = &mut self.history;
        let op = ops.get_mut(&told.request)?;
        op.return_ns = Some(self.now_ns);
        op.outcome = match told.outcome {
            "ok" => Outcome::Ok,
            "refused" => Outcome::Failed,
            _ => Outcome::Unknown,
        };
        if let ClientEvent::Reply { result, .. } = event
            && let Ok(Answer::Read { value, .. }) = &**result
        {
            let value = value.clone();
            op.kind = OpKind::Read { value };
        }
        let key = op.key.clone();
        if closed.contains(&key) {
            return None;
        }
        let of_key: Vec<Op> = ops.values().filter(|op| op.key == key).cloned().collect();
        let culprit = match linearizable::check(&of_key, EFFORT_MAX) {
            Verdict::Linearizable => return None,
            Verdict::Undecided { .. } => None,
            Verdict::NotLinearizable(counterexample) => Some(counterexample.culprit as u64),
        };
        closed.insert(key);
        culprit.map(|request| What::Impossible { request })
    }
}
