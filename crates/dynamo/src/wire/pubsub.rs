//! Numbered pub/sub messages, from feature level 13 on. None of them has an answer.

use super::Publish;

/// The place of a message among those that one node has published.
#[derive(Clone, Copy, PartialEq, ::prost::Message)]
pub struct PublishPosition {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// The start of that node.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// Each start numbers its messages from 1.
    #[prost(uint64, tag = "3")]
    pub number: u64,
}

/// The next message of the sender. Without a message, it says that those up to this position will
/// not arrive any more.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct NumberedPublish {
    /// The sender's position.
    #[prost(message, required, tag = "1")]
    pub position: PublishPosition,
    /// Messages of other nodes that precede this one, and did not precede the sender's last one.
    /// Without a message: the latest that the sender knows of each other node.
    #[prost(message, repeated, tag = "2")]
    pub after: Vec<PublishPosition>,
    /// What is published.
    #[prost(message, optional, tag = "3")]
    pub message: Option<Publish>,
    /// Without a message: how long ago the sender has last published, milliseconds.
    #[prost(uint64, tag = "4")]
    pub idle_ms: u64,
    /// As in [`PublishClock`].
    #[prost(uint64, tag = "5")]
    pub takeovers: u64,
    /// For a message of a proposer or sequencer: that count before it proposed the result.
    #[prost(uint64, optional, tag = "6")]
    pub proposed_at: Option<u64>,
}

/// A vector clock: the latest message of each node that the sender knows of.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct PublishClock {
    /// Those that have changed since the last clock on this connection.
    #[prost(message, repeated, tag = "1")]
    pub positions: Vec<PublishPosition>,
    /// A logical clock. It grows when a node takes over a command that another may publish for.
    #[prost(uint64, tag = "2")]
    pub takeovers: u64,
}
