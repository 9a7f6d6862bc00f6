//! Control messages between nodes: one self-contained envelope for each.
//!
//! An envelope names its cluster, the node and start that sent it, and its receiver. So it can be
//! checked without knowing its connection: a message from another cluster, an older start or a
//! copied data directory is dropped.

use mds_raft::binary;
use mds_raft::state::{Command, Response};
use mds_raft::{RaftReply, RaftRpc};
use mds_types::{ClusterId, Epoch, FeatureLevel, IncarnationId, NodeId, RequestId};
use serde::{Deserialize, Serialize};

use crate::admin::RingRequest;
use crate::bootstrap_plan::BootstrapPlan;
use crate::force_new_cluster::{Plan, Report};
use crate::view::TransitionView;

/// First byte of an encoded envelope.
const ENVELOPE_FORMAT_2: u8 = 2;

/// Bytes of one control message at most; longer ones are dropped. Those that hold the
/// cluster's state travel in pieces.
pub(crate) const CONTROL_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A message, with what the receiver needs to check it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) cluster: ClusterId,
    pub(crate) from: NodeId,
    pub(crate) from_boot: u64,
    pub(crate) from_nonce: u64,
    /// Where an answer finds the sender, should gossip not know it yet.
    pub(crate) reply_addr: String,
    /// The sender's physical clock, microseconds since 1970: floors of epochs are made of these.
    pub(crate) clock_us: u64,
    pub(crate) to: NodeId,
    /// The nonce of the receiver's start that the sender knows to be committed; 0 if none is. A
    /// receiver that neither has nor remembers it runs on a copy of the directory. It must not
    /// reply even once, because Raft would count the reply.
    pub(crate) to_nonce: u64,
    pub(crate) body: Body,
}

/// What a message says. New kinds are added at the end: the position is the encoding.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    /// A Raft request.
    RaftRequest { id: u64, rpc: RaftRpc },
    /// The reply to a Raft request.
    RaftReply { id: u64, reply: RaftReply },
    /// An invitation to the envelope's cluster: with the plan during the bootstrap, later without.
    Invite { plan: Option<BootstrapPlan> },
    /// The answer: the cluster that the invited node is part of now.
    Invited { cluster: ClusterId },
    /// A command for the leader to propose.
    Propose { id: u64, command: Command },
    /// The outcome of the request with this `id`.
    Proposed { id: u64, outcome: Proposed },
    /// The sender knows a later start of the receiver, which should announce itself again.
    SupersededStart,
    /// This start of the receiver lacks a log entry that its node had acknowledged.
    LogReverted { boot: u64, nonce: u64, index: u64 },
    /// An administrator's request, forwarded to the leader.
    RingRequest {
        id: u64,
        change_id: RequestId,
        change: RingRequest,
    },
    /// The outcome of the request with this `id`.
    RingReply { id: u64, outcome: RingOutcome },
    /// The receiver's directory was removed from the cluster.
    Removed { incarnation: IncarnationId },
    /// Asks whether the sender's start is superseded. Every envelope names the receiver's start
    /// that the sender knows.
    WhichStart,
    /// A message to forward around a broken link, or one that has arrived that way.
    Relay(Relay),
    /// Asks for the receiver's vote as the founder, at this time of the sender's clock.
    RequestFounderVote { asked_ns: u64 },
    /// The reply to [`Body::RequestFounderVote`].
    FounderVote { asked_ns: u64, vote: FounderVote },
    /// Releases the votes that were requested until this time of the sender's clock.
    ReleaseVote { until_ns: u64 },
    /// Asks for the receiver's Raft state, to force a new cluster. `acts`: it is not just a
    /// preview.
    AskSurvivor { key: u64, acts: bool },
    /// The sender's Raft state, or why it does not take part.
    SurvivorSays {
        key: u64,
        said: Result<Box<Report>, String>,
    },
    /// Tells the receiver to switch to a forced new cluster. The envelope is of the former cluster.
    SwitchCluster { plan: Box<Plan> },
    /// The highest feature level that the sender's start offers.
    SupportsLevel { level: FeatureLevel },
    /// Asks the leader to reach this epoch ahead of its schedule.
    WantEpoch { epoch: Epoch },
    /// Stands for a long message, which the receiver fetches in pieces.
    Offer(Offer),
    /// Asks for the piece of an offered message that begins at `offset`.
    FetchPiece { digest: u128, offset: u64 },
    /// The reply to [`Body::FetchPiece`].
    Piece {
        digest: u128,
        offset: u64,
        bytes: Vec<u8>,
    },
    /// The leader's hash chain over the entries that it has applied.
    LeadersLog {
        applied: u64,
        chain: mds_raft::Chain,
    },
}

/// A long message.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Offer {
    /// The ID of its request. In the encoded [`Body`] that is zero, so repetitions are equal.
    pub(crate) id: u64,
    /// The hash and the length of the encoded [`Body`].
    pub(crate) digest: u128,
    pub(crate) length: u64,
}

/// The reply to a candidate for founder.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum FounderVote {
    /// The voter waits for the candidate's plan.
    Granted,
    /// The voter has voted for that node, which may be itself.
    GrantedTo(NodeId),
    /// The voter is a member of a cluster.
    MemberOf(ClusterId),
}

/// A message that is relayed around a broken link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Relay {
    pub(crate) to: NodeId,
    /// The address, if the message is only for the start of `to` that listens there.
    pub(crate) addr: Option<String>,
    /// The most relays between the sender and the receiver.
    pub(crate) hops: u8,
    /// The relays so far, including the node that gets this message.
    pub(crate) hops_taken: u8,
    /// An [`Envelope`] in its encoded form.
    pub(crate) envelope: Vec<u8>,
}

/// The outcome of a forwarded request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum RingOutcome {
    /// Applied, now or earlier. With the state of the rings afterwards.
    Done(TransitionView),
    /// It makes no sense to repeat it as it is.
    Refused(String),
    /// Something else has to happen first.
    NotYet(String),
    /// The node is not the leader.
    NotLeader,
    /// It may or may not have been committed.
    Unknown,
}

/// The answer to a proposal.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Proposed {
    /// Committed, with this result.
    Applied(Response),
    /// The node is not the leader. With the leader, if it knows one.
    NotLeader(Option<NodeId>),
    /// It may or may not have been committed.
    Unknown,
}

impl std::fmt::Display for Proposed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Proposed::Applied(Response::Done) => f.write_str("applied"),
            Proposed::Applied(Response::Refused(reason)) => write!(f, "refused: {reason}"),
            Proposed::Applied(Response::NotYet(reason)) => write!(f, "deferred: {reason}"),
            Proposed::NotLeader(_) => f.write_str("this node is not the leader"),
            Proposed::Unknown => f.write_str("unknown"),
        }
    }
}

impl Envelope {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, binary::EncodeError> {
        binary::with_prefix(&[ENVELOPE_FORMAT_2], self)
    }

    /// Reads an envelope; anything else is `None`.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Envelope> {
        if bytes.len() > CONTROL_MESSAGE_BYTES_MAX {
            return None;
        }
        match bytes.split_first() {
            Some((&ENVELOPE_FORMAT_2, rest)) => match postcard::take_from_bytes(rest) {
                Ok((envelope, [])) => Some(envelope),
                _ => None,
            },
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_envelope_survives_the_way() {
        let envelope = Envelope {
            cluster: ClusterId(7),
            from: NodeId(1),
            from_boot: 2,
            from_nonce: 3,
            reply_addr: "host:1".to_owned(),
            clock_us: 5,
            to: NodeId(4),
            to_nonce: 5,
            body: Body::Invited {
                cluster: ClusterId(7),
            },
        };
        let bytes = envelope.encode().unwrap();
        let read = Envelope::decode(&bytes).unwrap();
        assert_eq!(
            (read.from, read.to, read.from_boot),
            (NodeId(1), NodeId(4), 2)
        );
        assert!(matches!(read.body, Body::Invited { cluster } if cluster == ClusterId(7)));
        assert!(Envelope::decode(&bytes[..bytes.len() - 1]).is_none());
        assert!(Envelope::decode(&[&bytes[..], b"x"].concat()).is_none());
        assert!(Envelope::decode(&[]).is_none());
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = Envelope::decode(&bytes);
            let mut framed = vec![ENVELOPE_FORMAT_2];
            framed.extend_from_slice(&bytes);
            let _ = Envelope::decode(&framed);
        }
    }
}
