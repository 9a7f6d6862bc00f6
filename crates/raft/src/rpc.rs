//! Raft's requests and replies as they are sent between nodes.
//!
//! Their encoding is part of the peer protocol, although most fields are openraft's. The test below
//! holds it fixed when openraft is upgraded.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use crate::{LogId, SnapshotMeta, TypeConfig, Vote};

/// A question of one Raft node to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RaftRpc {
    /// Take these entries up. Without any it is a heartbeat.
    Append(AppendEntriesRequest<TypeConfig>),
    /// Vote for me.
    Vote(VoteRequest<TypeConfig>),
    /// Would you vote for me?
    PreVote(VoteRequest<TypeConfig>),
    /// Go on from this state: the entries that led to it are gone.
    Snapshot {
        /// The leader's.
        vote: Vote,
        /// Where in the log it stands.
        meta: SnapshotMeta,
        /// As [`Machine`](crate::Machine) encodes it.
        state: Vec<u8>,
    },
}

/// The answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RaftReply {
    /// To [`RaftRpc::Append`].
    Append(AppendReply),
    /// To [`RaftRpc::Vote`].
    Vote(VoteResponse<TypeConfig>),
    /// To [`RaftRpc::PreVote`].
    PreVote(VoteResponse<TypeConfig>),
    /// To [`RaftRpc::Snapshot`].
    Snapshot(SnapshotResponse<TypeConfig>),
    /// The asked node cannot answer; the text is for its log.
    Failed(String),
}

impl RaftReply {
    /// Whether the answering node turned out to have the log that the leader thinks it has.
    pub fn confirms_log(&self) -> bool {
        match self {
            RaftReply::Append(response) => matches!(
                response,
                AppendReply::Success | AppendReply::PartialSuccess(_)
            ),
            RaftReply::Snapshot(_) => true,
            RaftReply::Vote(_) | RaftReply::PreVote(_) | RaftReply::Failed(_) => false,
        }
    }
}

/// A follower's reply to [`RaftRpc::Append`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AppendReply {
    /// The follower has all entries of the request.
    Success,
    /// The follower has the log up to this entry. No release sends it, but it has its number.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry before those of the request.
    Conflict,
    /// The follower knows a later term.
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendReply {
    fn from(result: AppendResult<TypeConfig>) -> AppendReply {
        match result {
            Ok(_) => AppendReply::Success,
            Err(AppendError::Conflict { .. }) => AppendReply::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote(vote),
        }
    }
}

impl AppendReply {
    /// The result of a request whose entries follow `before` and end with `last`. There is none if
    /// the reply is impossible: a request that begins the log cannot conflict.
    pub(crate) fn result(
        self,
        before: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        let result = match self {
            AppendReply::Success => Ok(last),
            AppendReply::PartialSuccess(accepted) => Ok(accepted),
            AppendReply::Conflict => Err(AppendError::Conflict {
                log_id: before?,
                hint: None,
            }),
            AppendReply::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        };
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use mds_types::NodeId;
    use openraft::vote::RaftLeaderId;
    use openraft::{EntryPayload, Membership};

    use super::*;
    use crate::{Entry, StoredMembership};

    fn vote() -> Vote {
        Vote::new_committed(3, NodeId(2))
    }

    fn log_id(index: u64) -> LogId {
        LogId::new(vote().leader_id.to_committed(), index)
    }

    fn encoded(message: impl Serialize) -> Vec<u8> {
        postcard::to_vec(&message).unwrap()
    }

    #[test]
    fn requests_have_the_encoding_of_the_releases() {
        let voters = BTreeSet::from([NodeId(1), NodeId(2)]);
        let members = Membership::new_with_defaults(vec![voters], [NodeId(4)]);
        let entry = |index, payload| Entry {
            log_id: log_id(index),
            payload,
        };
        let append = RaftRpc::Append(AppendEntriesRequest {
            vote: vote(),
            prev_log_id: Some(log_id(7)),
            entries: vec![
                entry(8, EntryPayload::Blank),
                entry(9, EntryPayload::Membership(members.clone())),
            ],
            leader_commit: Some(log_id(6)),
        });
        assert_eq!(
            encoded(append),
            [
                0, 3, 1, 2, 1, 1, 3, 7, 2, 3, 8, 0, 3, 9, 2, 1, 2, 1, 2, 3, 1, 2, 4, 1, 3, 6
            ]
        );

        let request = RaftRpc::Vote(VoteRequest::new(vote(), Some(log_id(7))));
        assert_eq!(encoded(request), [1, 3, 1, 2, 1, 1, 3, 7, 0]);
        let request = RaftRpc::PreVote(VoteRequest::new(vote(), None));
        assert_eq!(encoded(request), [2, 3, 1, 2, 1, 0, 0]);

        let snapshot = RaftRpc::Snapshot {
            vote: vote(),
            meta: SnapshotMeta {
                last_log_id: Some(log_id(9)),
                last_membership: StoredMembership::new(Some(log_id(9)), members),
            },
            state: vec![5],
        };
        assert_eq!(
            encoded(snapshot),
            [
                3, 3, 1, 2, 1, 1, 3, 9, 1, 3, 9, 1, 2, 1, 2, 3, 1, 2, 4, 0, 1, 5
            ]
        );
    }

    #[test]
    fn replies_have_the_encoding_of_the_releases() {
        let append = |reply| encoded(RaftReply::Append(reply));
        assert_eq!(append(AppendReply::Success), [0, 0]);
        let partial = AppendReply::PartialSuccess(Some(log_id(7)));
        assert_eq!(append(partial), [0, 1, 1, 3, 7]);
        assert_eq!(append(AppendReply::Conflict), [0, 2]);
        assert_eq!(append(AppendReply::HigherVote(vote())), [0, 3, 3, 1, 2, 1]);

        let granted = RaftReply::Vote(VoteResponse::new(vote(), Some(log_id(7)), true));
        assert_eq!(encoded(granted), [1, 3, 1, 2, 1, 1, 1, 3, 7]);
        let refused = RaftReply::PreVote(VoteResponse::new(vote(), None, false));
        assert_eq!(encoded(refused), [2, 3, 1, 2, 1, 0, 0]);
        let installed = RaftReply::Snapshot(SnapshotResponse::new(vote()));
        assert_eq!(encoded(installed), [3, 3, 1, 2, 1]);
    }

    #[test]
    fn a_conflict_at_the_beginning_of_the_log_is_no_result() {
        assert_eq!(AppendReply::Conflict.result(None, Some(log_id(1))), None);
    }
}
