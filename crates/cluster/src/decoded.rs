//! What a datagram of gossip or a control message says, for somebody who looks on.
//!
//! The simulator draws what travels between nodes. It sees bytes, and this is where they are
//! understood. No node reads what is made here, and nothing here changes anything.

use foca::Message;
use mds_raft::{RaftReply, RaftRpc, Vote};

use crate::gossip::message_in;
use crate::wire::{Body, Envelope};

/// What was said, as far as it can be told in a word.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecodedMessage {
    /// Gossip: are you there?
    Ping,
    /// Gossip: I am here.
    Pong,
    /// Gossip: ask somebody for me whether he is there; and all that follows from it.
    IndirectPing,
    /// Gossip: news of who lives.
    Gossip,
    /// Gossip: who I am, and who is there?
    Announce,
    /// Raft: I lead, and have nothing new.
    Heartbeat {
        /// The leader's.
        term: u64,
    },
    /// Raft: take these entries up.
    Entries {
        /// The leader's.
        term: u64,
        /// How many.
        count: usize,
    },
    /// Raft: I have them.
    AppendReply,
    /// Raft: vote for me.
    VoteRequest {
        /// The candidate's.
        term: u64,
        /// Would you, if I asked?
        is_pre_vote: bool,
    },
    /// Raft: the answer to that.
    VoteReply {
        /// The term of who answers.
        term: u64,
        /// Yes.
        is_granted: bool,
    },
    /// Raft: go on from this state.
    Snapshot,
    /// Anything else of the control part.
    Other,
}

impl DecodedMessage {
    /// What a datagram says. None: it is no gossip.
    pub fn in_datagram(bytes: &[u8]) -> Option<DecodedMessage> {
        Some(match message_in(bytes)? {
            Message::Ping(_) => DecodedMessage::Ping,
            Message::Ack(_) => DecodedMessage::Pong,
            Message::PingReq { .. }
            | Message::IndirectPing { .. }
            | Message::IndirectAck { .. }
            | Message::ForwardedAck { .. } => DecodedMessage::IndirectPing,
            Message::Gossip | Message::Broadcast | Message::TurnUndead => DecodedMessage::Gossip,
            Message::Announce | Message::Feed => DecodedMessage::Announce,
        })
    }

    /// What a control message says. None: it is none.
    pub fn in_message(bytes: &[u8]) -> Option<DecodedMessage> {
        let term = |vote: &Vote| vote.leader_id.term;
        Some(match Envelope::decode(bytes)?.body {
            Body::RaftRequest { rpc, .. } => match rpc {
                RaftRpc::Append(append) if append.entries.is_empty() => DecodedMessage::Heartbeat {
                    term: term(&append.vote),
                },
                RaftRpc::Append(append) => DecodedMessage::Entries {
                    term: term(&append.vote),
                    count: append.entries.len(),
                },
                RaftRpc::Vote(asked) => DecodedMessage::VoteRequest {
                    term: term(&asked.vote),
                    is_pre_vote: false,
                },
                RaftRpc::PreVote(asked) => DecodedMessage::VoteRequest {
                    term: term(&asked.vote),
                    is_pre_vote: true,
                },
                RaftRpc::Snapshot { .. } => DecodedMessage::Snapshot,
            },
            Body::RaftReply { reply, .. } => match reply {
                RaftReply::Vote(said) | RaftReply::PreVote(said) => DecodedMessage::VoteReply {
                    term: term(&said.vote),
                    is_granted: said.vote_granted,
                },
                RaftReply::Append(_) | RaftReply::Snapshot(_) | RaftReply::Failed(_) => {
                    DecodedMessage::AppendReply
                }
            },
            _ => DecodedMessage::Other,
        })
    }
}
