//! The end of a vote, and what its clients hear.
//!
//! **Invariant**: "nothing was done" is said only if no result was ever sent.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_protocol::strings::Reply;
use mds_types::{Hlc, Version};

use super::{Answers, Caller, Motion, VoteOp};
use crate::api::{Now, Outcome, RequestError};
use crate::core::requests::OpKind;
use crate::core::{Core, Pending};

impl Answers {
    /// What a command's client hears of its version, if the vote has stored `version`.
    fn version(&self, index: usize, version: Version) -> Version {
        match index < self.latest {
            true => Version {
                hlc: Hlc(version.hlc.0.saturating_sub(1)),
                ..version
            },
            false => version,
        }
    }
}

impl Core {
    /// Answers commands that no result was sent for.
    pub(super) fn refuse(&mut self, now: Now, motions: Vec<Motion>, error: &RequestError) {
        for motion in motions {
            let error = motion.errand.told(error.clone());
            self.answer_motion(now, motion.errand.caller, Err(error));
        }
    }

    /// Answers everybody, and begins the next vote on the keys if commands wait for them.
    pub(in crate::core) fn end_vote(
        &mut self,
        now: Now,
        id: u64,
        result: Result<(Answers, Version), RequestError>,
    ) {
        if let Some(Pending::Vote(op)) = self.pending.remove(id) {
            self.conclude(now, *op, result);
        }
    }

    pub(super) fn conclude(
        &mut self,
        now: Now,
        op: VoteOp,
        result: Result<(Answers, Version), RequestError>,
    ) {
        let was_sent = op.was_sent();
        let VoteOp {
            held, mut motions, ..
        } = op;
        let answered = match &result {
            Ok((answers, _)) => answers.replies.len().min(motions.len()),
            Err(_) => motions.len(),
        };
        let others = motions.split_off(answered);
        self.release(&motions);
        match result {
            Ok((mut answers, stored)) => {
                for message in std::mem::take(&mut answers.messages) {
                    self.publish_for_all(message);
                }
                for key in &answers.streams {
                    self.wake_all(now, key);
                }
                let replies = std::mem::take(&mut answers.replies);
                for (index, (motion, reply)) in motions.into_iter().zip(replies).enumerate() {
                    let version = answers.version(index, stored);
                    let caller = motion.errand.caller;
                    let reply = reply.ok_or(RequestError::Undecided);
                    self.answer_motion(now, caller, reply.map(|reply| (reply, version)));
                }
            }
            Err(_) if was_sent => self.refuse(now, motions, &RequestError::Undecided),
            Err(error) => self.refuse(now, motions, &error),
        }
        if others.is_empty() {
            return self.leave_keys(now, held);
        }
        // They keep the keys that they name, and none that those before them have found.
        let named = others.iter().flat_map(|other| &other.errand.keys);
        let named: BTreeSet<Bytes> = named.cloned().collect();
        let found = held.into_iter().filter(|key| !named.contains(key));
        self.leave_keys(now, found.collect());
        self.begin_vote(now, named.into_iter().collect(), others);
    }

    /// Tells whoever has asked for a command what it came to.
    pub(in crate::core) fn answer_motion(
        &mut self,
        now: Now,
        caller: Caller,
        result: Result<(Reply, Version), RequestError>,
    ) {
        match caller {
            Caller::Client { tag, started_ns } => {
                let result = result.map(|(reply, version)| Outcome::Updated { reply, version });
                self.finish_kind(now, started_ns, OpKind::Update, tag, result);
            }
            Caller::Writer {
                tag,
                kind,
                started_ns,
                request_id,
            } => {
                if let (Ok((_, version)), Some(id)) = (&result, request_id) {
                    self.note_written(id, *version);
                }
                let acked = self.rings.config().write_quorum;
                let result = result.map(|(_, version)| Outcome::Written { version, acked });
                self.finish_kind(now, started_ns, kind, tag, result);
            }
            Caller::Peer { link, id, .. } => self.reply_to_update(link, id, result),
            Caller::Bound(database) => self.on_evicted(now, database, result.ok()),
            Caller::Collector(job) => self.on_collected(now, job, result.ok()),
        }
    }
}
