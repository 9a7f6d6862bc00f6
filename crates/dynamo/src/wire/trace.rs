//! What nodes tell each other of single requests, for those who want to see what becomes of them.
//!
//! All moments are microseconds since 1970 by the clock of the node that noted them: clocks differ.

use bytes::Bytes;

/// What has become of requests since? The node that is asked notes some of its next ones for a
/// while.
#[derive(Clone, Copy, PartialEq, ::prost::Message)]
pub struct Trace {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The number of the last request that the asker has heard of.
    #[prost(uint64, tag = "2")]
    pub since: u64,
}

/// Answer to [`Trace`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct TraceReply {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Requests that have ended, the oldest first.
    #[prost(message, repeated, tag = "2")]
    pub requests: Vec<TracedRequest>,
}

/// What a traced request was.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, ::prost::Enumeration)]
#[repr(i32)]
pub enum TracedOp {
    /// A read.
    Get = 0,
    /// A write.
    Put = 1,
    /// The write of a tombstone.
    Delete = 2,
}

/// One request, as its coordinator saw it.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct TracedRequest {
    /// The coordinator's number for it: those that end later have greater ones.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// A [`TracedOp`].
    #[prost(enumeration = "TracedOp", tag = "2")]
    pub op: i32,
    /// The key.
    #[prost(bytes = "bytes", tag = "3")]
    pub key: Bytes,
    /// The quorum.
    #[prost(uint32, tag = "4")]
    pub needed: u32,
    /// When it came.
    #[prost(uint64, tag = "5")]
    pub began_us: u64,
    /// When its client was answered; 0: it was not, since a round on the key has taken it over.
    #[prost(uint64, tag = "6")]
    pub answered_us: u64,
    /// Whether the answer was a success.
    #[prost(bool, tag = "7")]
    pub is_ok: bool,
    /// What was written, or read.
    #[prost(message, optional, tag = "8")]
    pub record: Option<TracedRecord>,
    /// Its replicas, the first one first.
    #[prost(message, repeated, tag = "9")]
    pub replicas: Vec<TracedReplica>,
}

/// A record without most of its value.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct TracedRecord {
    /// The version's stamp.
    #[prost(fixed64, tag = "1")]
    pub hlc: u64,
    /// The node that gave it.
    #[prost(fixed64, tag = "2")]
    pub node: u64,
    /// The epoch.
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    /// The value's beginning; absent: a tombstone.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub value: Option<Bytes>,
}

/// What one replica had to do with a request.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct TracedReplica {
    /// The replica.
    #[prost(fixed64, tag = "1")]
    pub node: u64,
    /// When it was asked, by the coordinator's clock; 0: it was not.
    #[prost(uint64, tag = "2")]
    pub asked_us: u64,
    /// What the replica says of itself.
    #[prost(message, optional, tag = "3")]
    pub moments: Option<Moments>,
    /// When its answer came, by the coordinator's clock; 0: it has not come.
    #[prost(uint64, tag = "4")]
    pub heard_us: u64,
    /// A [`super::Status`].
    #[prost(enumeration = "super::Status", tag = "5")]
    pub status: i32,
    /// What it has answered to a read.
    #[prost(message, optional, tag = "6")]
    pub record: Option<TracedRecord>,
}

/// When a replica had to do with a traced request, by its own clock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Moments {
    /// It took the request in.
    #[prost(uint64, tag = "1")]
    pub received_us: u64,
    /// It answered. What it was to store was durable by then.
    #[prost(uint64, tag = "2")]
    pub done_us: u64,
}
