//! Reads and plain writes that arrive together, and share a request if they have the same key.
//!
//! The front-end collects the requests of one pass over a connection's input, and submits them at
//! its end. A command whose key is in the batch need not wait for the reply:
//!
//! - A read takes the record that the earlier read finds.
//! - A plain write replaces the value of the earlier one. Both take effect at the same instant, in
//!   their order, so no client can tell that the first value was never stored.
//!
//! **Invariants**
//!
//! 1. A command shares only a request that is submitted after the command has arrived.
//! 2. A batch ends before any other kind of command, so all of its requests have the same database
//!    and quorums.
//! 3. Each command gets the reply that it would have had alone.

use bytes::Bytes;
use mds_node::api::{Now, Op, Request, Submit};

use super::action::{Action, Then};
use super::join::{Joined, OpenRequest};
use crate::connection::Conn;
use crate::front::{Pending, RespFront};
use crate::jobs::Job;
use crate::slab::Key;

/// A command looks for its key among this many of the latest requests. Beyond them it waits.
const WINDOW: usize = 128;

/// The requests of the pass in hand.
#[derive(Debug, Default)]
pub(crate) struct Coalescer {
    /// Not submitted yet, with their places among the pending requests.
    pub(crate) requests: Vec<(Key, Request)>,
    /// Jobs that read one key. Their requests are submitted, and cannot be answered in this pass.
    pub(crate) snapshots: Vec<Key>,
    /// The request behind those, which commands may still [join](super::join).
    pub(super) open: Option<OpenRequest>,
}

/// Whether an action may be part of a batch.
pub(crate) fn may_coalesce(action: &Action) -> bool {
    match action {
        Action::Ask { op, then, .. } => matches!(op, Op::Put { .. }) || then.looks_up(),
        Action::Run(job) => job.only_read().is_some(),
        _ => false,
    }
}

impl RespFront {
    /// Submits the requests of the batch, and ends it.
    pub(crate) fn submit_coalesced(&mut self, now: Now, core: &mut dyn Submit) {
        self.coalescer.snapshots.clear();
        self.close_open_request();
        for (pending, request) in self.coalescer.requests.drain(..) {
            let is_alone = || match self.pending.get(pending) {
                Some(Pending::Single { conn, .. } | Pending::Joined(Joined { conn, .. })) => {
                    self.conns.get(*conn).is_some_and(Conn::has_one_command)
                }
                _ => false,
            };
            (self.shared.throttle).submit(now, (pending, request), is_alone, core);
        }
    }

    /// Lets a command share an earlier request on its key. Returns the command if it cannot.
    pub(crate) fn share(&mut self, conn: Key, action: Action, core: &dyn Submit) -> Option<Action> {
        match action {
            action if !may_coalesce(&action) => Some(action),
            Action::Ask {
                ref op,
                ref key,
                ref then,
                ..
            } => match self.share_request(conn, key, op, then, core) {
                Some(()) => None,
                None => Some(action),
            },
            Action::Run(job) => self.follow_snapshot(conn, job).map(Action::Run),
            action => Some(action),
        }
    }

    fn share_request(
        &mut self,
        conn: Key,
        name: &Bytes,
        op: &Op,
        then: &Then,
        core: &dyn Submit,
    ) -> Option<()> {
        let mut latest = self.coalescer.requests.iter_mut().rev().take(WINDOW);
        let (pending, request) = latest.find(|(pending, _)| {
            let pending = self.pending.get(*pending);
            matches!(pending, Some(Pending::Single { asked, .. }) if asked.key == name)
        })?;
        match (&mut request.op, op) {
            (Op::Get { .. }, Op::Get { .. }) => {}
            (
                Op::Put {
                    value,
                    expires_at_ms,
                    ..
                },
                Op::Put {
                    value: later,
                    expires_at_ms: later_expiry,
                    ..
                },
                // Each write has a keyspace event, and a value that is too long its own error.
            ) if !core.events().is_any()
                && value.len().max(later.len()) <= core.value_bytes_max() =>
            {
                (*value, *expires_at_ms) = (later.clone(), *later_expiry);
            }
            _ => return None,
        }
        if let Pending::Single { asked, .. } = self.pending.get_mut(*pending)? {
            asked
                .sharing
                .push((self.conns.get_mut(conn)?.reserve_slot(), then.clone()));
        }
        Some(())
    }

    fn follow_snapshot(&mut self, conn: Key, mut job: Box<Job>) -> Option<Box<Job>> {
        job.set_seed(self.shared.random.draw());
        let reads_same = |earlier: &&Key| {
            let earlier = self.jobs.get(**earlier);
            earlier.is_some_and(|earlier| earlier.job.only_read() == job.only_read())
        };
        let mut latest = self.coalescer.snapshots.iter().rev().take(WINDOW);
        let earlier = latest.find(reads_same).copied();
        let earlier = earlier.and_then(|earlier| self.jobs.get_mut(earlier));
        let (Some(earlier), Some(conn)) = (earlier, self.conns.get_mut(conn)) else {
            return Some(job);
        };
        earlier.following.push_back((conn.reserve_slot(), job));
        None
    }
}
