//! Gossip datagrams, control messages and Raft's log, decoded for display.
//!
//! The simulator draws the traffic between nodes, of which it sees only bytes, and their logs. No
//! node uses this module.

use foca::Message;
use mds_raft::{Entry, RaftReply, RaftRpc, Vote};
use openraft::EntryPayload;

use crate::gossip::message_in;
use crate::wire::{Body, Envelope};

/// The end of a node's Raft log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DecodedLog {
    /// The index of the last entry that the node has applied.
    pub applied: u64,
    /// The entries, committed or not, oldest first. Those that a snapshot has replaced are missing.
    pub entries: Vec<DecodedEntry>,
}

/// An entry of Raft's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DecodedEntry {
    /// Its place in the log.
    pub index: u64,
    /// The term of the leader that created it.
    pub term: u64,
    /// What it does, in words. `None` for the empty entry with which a leader begins its term.
    pub command: Option<String>,
}

impl From<&Entry> for DecodedEntry {
    fn from(entry: &Entry) -> DecodedEntry {
        DecodedEntry {
            index: entry.log_id.index,
            term: entry.log_id.leader_id.term,
            command: match &entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(command) => Some(command.to_string()),
                EntryPayload::Membership(_) => Some("change Raft's members".to_owned()),
            },
        }
    }
}

/// The kind of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecodedMessage {
    /// Gossip: a probe.
    Ping,
    /// Gossip: the acknowledgement of a probe.
    Pong,
    /// Gossip: any message of an indirect probe.
    IndirectPing,
    /// Gossip: membership updates.
    Gossip,
    /// Gossip: a node's announcement, or the member list in reply.
    Announce,
    /// Raft: `AppendEntries` without entries.
    Heartbeat {
        /// The leader's.
        term: u64,
    },
    /// Raft: `AppendEntries`.
    Entries {
        /// The leader's.
        term: u64,
        /// How many.
        count: usize,
    },
    /// Raft: the reply to entries or a snapshot.
    AppendReply,
    /// Raft: `RequestVote`.
    VoteRequest {
        /// The candidate's.
        term: u64,
        /// Whether it is a pre-vote.
        is_pre_vote: bool,
    },
    /// Raft: the reply to `RequestVote`.
    VoteReply {
        /// The voter's.
        term: u64,
        /// Whether the vote is granted.
        is_granted: bool,
    },
    /// Raft: `InstallSnapshot`.
    Snapshot,
    /// Any other control message.
    Other,
}

impl DecodedMessage {
    /// Decodes a datagram. `None` if it is not gossip.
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

    /// Decodes a control message. `None` if it is invalid.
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
