//! Clients that wait for something to come to a key: `BLPOP` and its kin.
//!
//! Nothing is done for them while they wait. A client's node has asked once, and there was nothing;
//! so it asks the keys' preferred replica to say when that may be different, and then asks again.
//! Whatever goes wrong in between, a client is at most told too early, or too late: nothing is
//! taken from a key for somebody who is gone.
//!
//! **Invariants**
//!
//! 1. Whoever waits is told once: when something has come, when its time is over, or when this node
//!    serves no more.
//! 2. What came between the answer that there was nothing and the waiting is not missed: the
//!    answer's version tells.
//! 3. One result wakes a bounded number, those that have waited for longest first. Each of them
//!    that leaves something stores a result itself, which wakes the next. Entries of a stream are
//!    for all of its readers and groups, and wake them all.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::Reply;
use mds_types::{Body, Collection, Record, Version};

use super::paxos::{Caller, LossyCache, Operation, Submission, check_keys};
use super::{Core, Pending};
use crate::api::{Now, Outcome, RequestError, Tag};

/// Clients that one result wakes, at most.
const WOKEN_MAX: usize = 16;

/// Clients that wait at a node for keys of its own, at most; further ones are refused.
const WAITING_MAX: usize = 32 * 1024;

/// How long it may take from the answer that there was nothing until its client waits here.
const CAME_NS: u64 = 200_000_000;

/// One that waits.
pub(super) struct AwaitOp {
    submission: Submission,
    /// Whoever came earlier has a smaller one.
    turn: u64,
}

/// All that wait here, by their numbers among what is in flight.
#[derive(Default)]
pub(super) struct Awaits {
    by_key: BTreeMap<(Bytes, u64), u64>,
    waiting: usize,
    next_turn: u64,
    /// What the votes of other nodes have left at keys.
    came: LossyCache<Version>,
}

impl Core {
    /// Begins to wait.
    ///
    /// # Errors
    /// When it is refused at once.
    pub(super) fn begin_await(
        &mut self,
        now: Now,
        keys: &[Bytes],
        seen: Version,
        timeout_ms: u32,
        tag: Tag,
    ) -> Result<(), RequestError> {
        let keys = check_keys(keys, self.view.level)?;
        self.coordinating()?;
        let deadline_ns = now.mono_ns + self.config.timeout_ns(Some(timeout_ms));
        let submission = Submission::of_client(now, tag, keys, Operation::Block(seen), deadline_ns);
        self.with_proposer(now, |proposer, cx| proposer.route(cx, submission));
        Ok(())
    }

    /// Has somebody wait, unless something has come already.
    pub(super) fn wait_for_result(&mut self, now: Now, submission: Submission) {
        let Operation::Block(seen) = submission.operation else {
            return;
        };
        self.proposer.pin(now, &submission.keys);
        let mut keys = submission.keys.iter();
        let has_come = |key: &Bytes| {
            self.proposer.has_committed_since(key, seen)
                || self.awaits.came.get(now, key) > Some(seen)
        };
        if self.is_draining || keys.any(has_come) {
            return self.tell(now, submission.caller);
        }
        if self.awaits.waiting >= WAITING_MAX {
            let error = RequestError::Overloaded("too many clients wait for keys");
            return self.reply(now, submission.caller, Err(error));
        }
        self.make_room(now);
        self.awaits.waiting += 1;
        self.awaits.next_turn += 1;
        let (turn, deadline_ns, keys) = (
            self.awaits.next_turn,
            submission.deadline_ns,
            submission.keys.clone(),
        );
        let op = AwaitOp { submission, turn };
        let id = self.pending.insert(Pending::Await(Box::new(op)));
        self.deadlines.insert(deadline_ns, id);
        let places = keys.into_iter().map(|key| ((key, turn), id));
        self.awaits.by_key.extend(places);
    }

    /// Whether anybody waits here.
    #[cfg(test)]
    pub(super) fn has_awaits(&self) -> bool {
        !self.awaits.by_key.is_empty()
    }

    /// A vote has left something at a key.
    pub(super) fn wake(&mut self, now: Now, key: Bytes) {
        self.wake_first(now, &key, WOKEN_MAX);
    }

    /// What has happened to a key concerns all that wait for it.
    pub(super) fn wake_all(&mut self, now: Now, key: &Bytes) {
        self.wake_first(now, key, WAITING_MAX);
    }

    /// The vote of another node stores this here.
    pub(super) fn wake_for_other(&mut self, now: Now, record: &Record) {
        let most = match record.body {
            Body::Collection(Collection::List | Collection::SortedSet, _) => WOKEN_MAX,
            Body::Collection(Collection::Stream, _) => WAITING_MAX,
            _ => return,
        };
        self.awaits
            .came
            .insert(&record.key, record.version, now.mono_ns + CAME_NS);
        self.wake_first(now, &record.key, most);
    }

    fn wake_first(&mut self, now: Now, key: &Bytes, most: usize) {
        if self.awaits.waiting == 0 {
            return;
        }
        let waiting = self
            .awaits
            .by_key
            .range((key.clone(), 0)..=(key.clone(), u64::MAX));
        let woken: Vec<u64> = waiting.take(most).map(|(_, id)| *id).collect();
        for id in woken {
            self.end_await(now, id);
        }
    }

    /// Tells one that waits to ask again.
    pub(super) fn end_await(&mut self, now: Now, id: u64) {
        let Some(Pending::Await(op)) = self.pending.remove(id) else {
            return;
        };
        self.awaits.waiting -= 1;
        for key in &op.submission.keys {
            self.awaits.by_key.remove(&(key.clone(), op.turn));
        }
        self.tell(now, op.submission.caller);
    }

    /// This node takes no new work: whoever waits has to ask another one.
    pub(super) fn end_awaits(&mut self, now: Now) {
        let waiting: Vec<u64> = self.awaits.by_key.values().copied().collect();
        for id in waiting {
            self.end_await(now, id);
        }
    }

    /// Its client may look again. How long it has waited is no latency.
    pub(super) fn tell(&mut self, now: Now, caller: Caller) {
        let (reply, version) = (Reply::Ok, Version::default());
        match caller {
            Caller::Client { tag, .. } => {
                self.done
                    .push((tag, Ok(Outcome::Updated { reply, version })));
            }
            caller => self.reply(now, caller, Ok((reply, version))),
        }
    }
}
