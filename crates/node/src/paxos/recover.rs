//! Recovery: finding out from the promises whether an earlier attempt was chosen.
//!
//! **Invariant**: a command whose result was sent, and did not reach a quorum, runs again only when
//! that result is certainly lost. If the result was chosen, the caller gets the reply that belongs
//! to it ([`PrepareQuorum::resolve`]).

use bytes::Bytes;
use mds_protocol::quorum::{InDoubt, PrepareQuorum, ReplicaSet, Resolution};
use mds_types::{Hlc, TopologyVersion};

use super::evaluate::Reply;
use super::prepare::Preparing;
use super::round::Round;
use super::submission::Queued;

/// A result, or a plain write, that was sent to replicas and is not known to be chosen.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    /// One of the keys that it writes.
    pub(super) key: Bytes,
    pub(super) result: InDoubt,
    /// The version of the rings in which `result` numbers the replicas.
    pub(super) ring: TopologyVersion,
    /// It writes several keys.
    pub(super) is_multi_key: bool,
}

impl Attempt {
    /// The attempt of a plain write, and its reply.
    pub(crate) fn of_write(
        key: &Bytes,
        result: InDoubt,
        ring: TopologyVersion,
    ) -> (Attempt, Reply) {
        let attempt = Attempt {
            key: key.clone(),
            result,
            ring,
            is_multi_key: false,
        };
        (attempt, Reply::Ok)
    }
}

/// What the promises say about the attempts that a command had before this round.
pub(super) enum Earlier {
    /// There were none, or all are lost. Only this round can run the command.
    Nothing,
    /// One was chosen, with this reply.
    Chosen {
        reply: Reply,
        /// The key has been written since.
        is_superseded: bool,
    },
    /// The acceptors that have promised cannot tell.
    Unknown,
}

impl Round {
    /// The greatest timestamp among the attempts of the round and of its commands.
    pub(super) fn newest_attempt(&self) -> Option<Hlc> {
        let own = self.attempts.iter().map(|(attempt, _)| attempt);
        let inherited = self.commands.iter().flat_map(|it| &it.submission.attempts);
        let all = own.chain(inherited.map(|(attempt, _)| attempt));
        all.map(|attempt| attempt.result.version.hlc).max()
    }

    fn quorum_of<'a>(&self, preparing: &'a Preparing, key: &Bytes) -> Option<&'a PrepareQuorum> {
        preparing.quorums.get(self.keys.binary_search(key).ok()?)
    }

    pub(super) fn resolve(&self, preparing: &Preparing, attempt: &Attempt) -> Resolution {
        let mut result = attempt.result;
        if attempt.ring != self.ring {
            // The replicas have other indexes in this version of the rings.
            result.never = ReplicaSet::EMPTY;
        }
        match self.quorum_of(preparing, &attempt.key) {
            Some(it) if attempt.is_multi_key => it.resolve_multi_key(&preparing.quorums, &result),
            Some(it) => it.resolve(&result),
            None => Resolution::Unknown,
        }
    }

    /// Whether the key of a chosen attempt holds another record by now.
    pub(super) fn is_superseded(&self, preparing: &Preparing, attempt: &Attempt) -> bool {
        let quorum = self.quorum_of(preparing, &attempt.key);
        let found = quorum.and_then(PrepareQuorum::found);
        found.map(|found| found.version) != Some(attempt.result.version)
    }

    /// Resolves the earlier attempts of each command.
    pub(super) fn earlier(&self, preparing: &Preparing) -> Vec<Earlier> {
        let of_command = |queued: &Queued| {
            let mut earlier = Earlier::Nothing;
            for (attempt, reply) in &queued.submission.attempts {
                match self.resolve(preparing, attempt) {
                    Resolution::Chosen => {
                        return Earlier::Chosen {
                            reply: reply.clone(),
                            is_superseded: self.is_superseded(preparing, attempt),
                        };
                    }
                    Resolution::Lost => {}
                    Resolution::Unknown => earlier = Earlier::Unknown,
                }
            }
            earlier
        };
        self.commands.iter().map(of_command).collect()
    }
}
