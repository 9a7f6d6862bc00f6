//! A connection's quorums, and the versions that give it session guarantees.

use mds_commands::Reply;
use mds_node::api::{Op, RequestOptions};
use mds_types::{Quorum, Version};

use crate::pipeline::answer::Answer;

/// What a client has chosen for its requests, by `MDS.CONSISTENCY`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Consistency {
    pub(crate) read_quorum: Option<Quorum>,
    pub(crate) write_quorum: Option<Quorum>,
    pub(crate) timeout_ms: Option<u32>,
    /// Whether reads must see what the connection has seen, though that may take more replicas than
    /// it chose.
    pub(crate) session: bool,
}

impl Default for Consistency {
    fn default() -> Consistency {
        Consistency {
            read_quorum: None,
            write_quorum: None,
            timeout_ms: None,
            session: true,
        }
    }
}

/// What a connection's requests carry along.
#[derive(Debug, Default)]
pub(crate) struct Session {
    pub(crate) consistency: Consistency,
    /// Its reads may be answered from this node's copy.
    pub(crate) allows_stale: bool,
    /// The greatest version that it has read or written.
    seen: Option<Version>,
    /// Replicas that held its last write when that was answered.
    last_acked: Option<u8>,
}

impl Session {
    /// The options of this request, submitted now.
    pub(crate) fn options(&self, op: &Op) -> RequestOptions {
        // A write always comes after what its client has seen.
        let carries_token =
            self.consistency.session || matches!(op, Op::Put { .. } | Op::Delete { .. });
        RequestOptions {
            read_quorum: self.consistency.read_quorum,
            write_quorum: self.consistency.write_quorum,
            timeout_ms: self.consistency.timeout_ms,
            seen: self.seen.filter(|_| carries_token),
            allows_stale: self.allows_stale,
            ..RequestOptions::default()
        }
    }

    /// Remembers the greatest version that this client has had to do with.
    pub(crate) fn saw(&mut self, version: Option<Version>) {
        self.seen = self.seen.max(version);
    }

    /// The reply for an answer. Answers come here in the order of their commands, so `WAIT`
    /// reports on the write before it.
    pub(super) fn reply_for(&mut self, answer: Answer) -> Reply {
        match answer {
            Answer::Reply(reply) => reply,
            Answer::Written(reply, acked) => {
                self.last_acked = Some(acked);
                reply
            }
            Answer::AckedReplicas => self.further_replicas(),
            Answer::SyncedReplicas => {
                let first = Reply::Integer((self.last_acked != Some(0)).into());
                Reply::Array(vec![first, self.further_replicas()])
            }
        }
    }

    /// How many replicas beyond the first have acknowledged its last write.
    fn further_replicas(&self) -> Reply {
        Reply::Integer(self.last_acked.unwrap_or(0).saturating_sub(1).into())
    }
}
