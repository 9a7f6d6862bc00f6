//! Control messages between nodes: one self-contained envelope for each.
//!
//! An envelope says which cluster it belongs to, from which start of which node it comes and for
//! whom it is, so that it can be judged without knowing the connection it came through: a message
//! of another cluster, of an older start, or of a copied data directory is dropped.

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

/// Bytes of one control message at most; longer ones are dropped. A snapshot of the largest
/// cluster stays well below.
pub(crate) const CONTROL_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A message with what is needed to judge it.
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
    /// The number of the receiver's start that the sender knows to be agreed on; 0 if none is.
    /// Whoever neither has it nor remembers it runs on a copy of the receiver's directory, and must
    /// not answer in its name: not even once, for an answer to Raft counts.
    pub(crate) to_nonce: u64,
    pub(crate) body: Body,
}

/// What a message says. New kinds are added at the end: the position is the encoding.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    /// A question of Raft.
    RaftRequest { id: u64, rpc: RaftRpc },
    /// Its answer.
    RaftReply { id: u64, reply: RaftReply },
    /// Become part of the envelope's cluster. At birth with the plan, later without.
    Invite { plan: Option<BootstrapPlan> },
    /// The answer: the cluster that the invited node is part of now.
    Invited { cluster: ClusterId },
    /// Have this agreed on, if you lead.
    Propose { id: u64, command: Command },
    /// What it came to.
    Proposed { id: u64, outcome: Proposed },
    /// Your start is over, as far as I know: have yourself judged.
    SupersededStart,
    /// This start of yours lacks an entry that your node had acknowledged to me.
    LogReverted { boot: u64, nonce: u64, index: u64 },
    /// See to this change of the ring, if you lead: an administrator asks for it.
    RingRequest {
        id: u64,
        change_id: RequestId,
        change: RingRequest,
    },
    /// What it came to.
    RingReply { id: u64, outcome: RingOutcome },
    /// The directory that you run on was removed from the cluster.
    Removed { incarnation: IncarnationId },
    /// Is this start of mine over, as far as you know? Whoever says anything to a start says which
    /// one it knows of.
    WhichStart,
    /// Pass this on to a node that its sender does not reach, or take it in if it is for you.
    Relay(Relay),
    /// May I found a cluster with you? Asked at this time of the sender's clock.
    RequestFounderVote { asked_ns: u64 },
    /// The answer.
    FounderVote { asked_ns: u64, vote: FounderVote },
    /// What was asked for until this time of the sender's clock is not needed any more.
    ReleaseVote { until_ns: u64 },
    /// The cluster may have to be formed anew: what do you have? `acts`: and I am about to decide
    /// on it.
    AskSurvivor { key: u64, acts: bool },
    /// What this node has, or why it does not take part.
    SurvivorSays {
        key: u64,
        said: Result<Box<Report>, String>,
    },
    /// The cluster is formed anew, by this plan: go over into it. The envelope is of the former
    /// one.
    SwitchCluster { plan: Box<Plan> },
    /// This start of mine knows features up to this level.
    SupportsLevel { level: FeatureLevel },
    /// Please reach this epoch ahead of the schedule. It needs feature level 10.
    WantEpoch { epoch: Epoch },
}

/// The answer to whoever would found a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum FounderVote {
    /// Found it: this node waits for your plan.
    Granted,
    /// This node has given its word to that one, or would found one itself.
    GrantedTo(NodeId),
    /// This node is part of a cluster.
    MemberOf(ClusterId),
}

/// A message on its way round a broken link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Relay {
    pub(crate) to: NodeId,
    /// Where to, if it is for the start of `to` that lives there and no other.
    pub(crate) addr: Option<String>,
    /// Nodes that may lie between the two ends.
    pub(crate) hops: u8,
    /// How many there are already, whoever gets this included.
    pub(crate) hops_taken: u8,
    /// An [`Envelope`] in its encoded form.
    pub(crate) envelope: Vec<u8>,
}

/// What an administrator's request came to at the node that was asked.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum RingOutcome {
    /// Carried out, now or before. With how the rings stand after it.
    Done(TransitionView),
    /// It makes no sense to repeat it as it is.
    Refused(String),
    /// Something else has to happen first.
    NotYet(String),
    /// Somebody else leads, or nobody.
    NotLeader,
    /// It may or may not have been agreed on.
    Unknown,
}

/// The answer to a proposal.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Proposed {
    /// Agreed on, with this result.
    Applied(Response),
    /// Ask this one, if anybody is known to lead.
    NotLeader(Option<NodeId>),
    /// It may or may not have been agreed on.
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
    pub(crate) fn encode(&self) -> Result<Vec<u8>, postcard::Error> {
        postcard::to_extend(self, vec![ENVELOPE_FORMAT_2])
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
