//! The messages of a full repair (`mds_protocol::full_repair`). Records are fetched with
//! [`Fetch`](super::Fetch).

use bytes::Bytes;

use super::EpochRow;

/// The sender's reports about the partitions that need a full repair. The receiver answers with its
/// own about the same partitions, unless it has another version of the rings.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct RepairReports {
    /// Topology version of the sender.
    #[prost(uint64, tag = "1")]
    pub topology: u64,
    /// One for each partition.
    #[prost(message, repeated, tag = "2")]
    pub reports: Vec<RepairReport>,
}

/// What a replica reports about one partition: `mds_protocol::full_repair::Report`.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct RepairReport {
    /// The partition.
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// It has the whole partition.
    #[prost(bool, tag = "2")]
    pub is_held: bool,
    /// Its watermark.
    #[prost(uint64, tag = "3")]
    pub settled: u64,
    /// Its chain up to there.
    #[prost(bytes = "bytes", tag = "4")]
    pub chain: Bytes,
    /// It has no usable rows up to this epoch.
    #[prost(uint64, tag = "5")]
    pub rows_lost: u64,
    /// Its target.
    #[prost(uint64, tag = "6")]
    pub target: u64,
    /// It is complete up to its target.
    #[prost(bool, tag = "7")]
    pub is_complete: bool,
}

/// Asks for the versions of the records in a range of keys, unless they are the asker's.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Versions {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The partition.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// Only keys after this one.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub after: Option<Bytes>,
    /// Only keys up to and including this one.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub up_to: Option<Bytes>,
    /// The hash of the asker's versions in the range.
    #[prost(bytes = "bytes", tag = "5")]
    pub root: Bytes,
}

/// Answer to [`Versions`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct VersionsReply {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// A status.
    #[prost(enumeration = "super::Status", tag = "2")]
    pub status: i32,
    /// The replica has the same versions in the whole range; no rows follow.
    #[prost(bool, tag = "3")]
    pub is_equal: bool,
    /// The versions in key order, tombstones included.
    #[prost(message, repeated, tag = "4")]
    pub rows: Vec<EpochRow>,
    /// The range may have more keys after the last row.
    #[prost(bool, tag = "5")]
    pub more: bool,
    /// The replica's watermark after it read the versions.
    #[prost(uint64, tag = "6")]
    pub settled: u64,
}
