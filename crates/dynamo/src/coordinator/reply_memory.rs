//! Memory admission for the answers of replicas. Their size is not known before they are read, so a
//! pipeline of short requests can ask for gigabytes.
//!
//! **Invariants**
//!
//! 1. A coordinator ends a read whose answer does not fit with [`RequestError::OutOfMemory`].
//! 2. Any other answer that does not fit becomes the refusal of an overloaded replica, which is as
//!    safe as a lost message.

use mds_types::{Hlc, Record};

use super::Pending;
use crate::api::{Now, RequestError};
use crate::net::exchange::{Reading, Rejection, ReplicaPage, ReplicaReply};
use crate::wire::Status;
use crate::{Core, Hooks};

impl ReplicaReply {
    /// The bytes of its records.
    fn bytes(&self) -> usize {
        let bytes = |record: &Option<Record>| record.as_ref().map_or(0, Record::encoded_len);
        match self {
            ReplicaReply::Get(_, reading) => bytes(&reading.record),
            ReplicaReply::Page(_, page) => page.records.iter().map(Record::encoded_len).sum(),
            ReplicaReply::Promise(Ok(it)) => it.held.iter().map(|held| bytes(&held.record)).sum(),
            _ => 0,
        }
    }

    fn into_refusal(self) -> ReplicaReply {
        let status = Status::Overloaded;
        match self {
            ReplicaReply::Get(..) => ReplicaReply::Get(status, Reading::default()),
            ReplicaReply::Page(..) => ReplicaReply::Page(status, ReplicaPage::default()),
            ReplicaReply::Promise(_) => ReplicaReply::Promise(Err(Rejection::new(status, Hlc(0)))),
            other => other,
        }
    }
}

impl Core {
    /// The answer to one of this node's operations as far as it fits. `None`: the operation has
    /// been ended.
    pub(crate) fn admit_reply(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        reply: ReplicaReply,
    ) -> Option<ReplicaReply> {
        let memory = &self.config.memory;
        if !memory.is_limited() {
            return Some(reply);
        }
        if super::is_foreign_id(id) {
            return Some(self.reply_within_reserve(reply));
        }
        match self.pending.get(id) {
            Some(Pending::Read(_)) if !memory.admits(reply.bytes()) => {
                self.end_read(hooks, now, id, Err(RequestError::OutOfMemory));
            }
            Some(Pending::Scan(_)) if !memory.admits_from_reserve(reply.bytes()) => {
                self.end_scan(hooks, now, id, Err(RequestError::OutOfMemory));
            }
            _ => return Some(reply),
        }
        None
    }

    /// An answer for another node or for the proposer, or a refusal in its place.
    pub(crate) fn reply_within_reserve(&self, reply: ReplicaReply) -> ReplicaReply {
        let memory = &self.config.memory;
        match !memory.is_limited() || memory.admits_from_reserve(reply.bytes()) {
            true => reply,
            false => reply.into_refusal(),
        }
    }
}
