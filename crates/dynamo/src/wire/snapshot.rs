//! The messages of a snapshot. They need feature level 11.

use bytes::Bytes;

/// What a [`SnapshotRequest`] asks of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum SnapshotStep {
    /// Get ready to pin, and say which of the partitions are here in full.
    Prepare = 0,
    /// Pin the partitions, and store nothing more until the release.
    Hold = 1,
    /// Go on storing, and say whether the hold has lasted until now.
    Release = 2,
    /// Read from the pin.
    Read = 3,
    /// Keep the pin: the snapshot is being read. It has no reply.
    Keep = 4,
    /// End the hold and drop the pin. It has no reply.
    Drop = 5,
}

/// A step of a snapshot, from its coordinator to a replica.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SnapshotRequest {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The snapshot.
    #[prost(uint64, tag = "2")]
    pub snapshot: u64,
    /// The step.
    #[prost(enumeration = "SnapshotStep", tag = "3")]
    pub step: i32,
    /// The version of the rings by which the replicas were chosen.
    #[prost(uint64, tag = "4")]
    pub topology: u64,
    /// The partitions. A read has one.
    #[prost(uint32, repeated, tag = "5")]
    pub partitions: Vec<u32>,
    /// When a hold ends by itself.
    #[prost(uint32, tag = "6")]
    pub hold_ms: u32,
    /// The databases whose pending batch a read includes, one bit for each.
    #[prost(uint32, tag = "7")]
    pub pending: u32,
    /// The numbers of those from 16 on.
    #[prost(bytes = "vec", tag = "20")]
    pub other_pending: Vec<u8>,
    /// A read begins after this key.
    #[prost(bytes = "bytes", optional, tag = "8")]
    pub after: Option<Bytes>,
    /// If there are any, only these keys are read. They are in ascending order.
    #[prost(bytes = "bytes", repeated, tag = "9")]
    pub keys: Vec<Bytes>,
    /// To `Prepare`: later snapshots will ask for the changes since this one.
    #[prost(bool, tag = "10")]
    pub tracks_changes: bool,
    /// If there are any, a read is for these, and not for `partitions`.
    #[prost(message, repeated, tag = "11")]
    pub parts: Vec<PartRequest>,
    /// A read may return so many pages at once. Zero stands for one.
    #[prost(uint32, tag = "12")]
    pub pages: u32,
}

/// A backup's read of one partition: the changes with `settled`, or else `keys`, or else all.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PartRequest {
    /// The partition.
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// The databases whose pending batch the read includes, one bit for each.
    #[prost(uint32, tag = "2")]
    pub pending: u32,
    /// The numbers of those from 16 on.
    #[prost(bytes = "vec", tag = "20")]
    pub other_pending: Vec<u8>,
    /// The read begins after this key.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub after: Option<Bytes>,
    /// Keys that are read in any case, in ascending order.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub keys: Vec<Bytes>,
    /// The watermark at the earlier snapshot.
    #[prost(uint64, optional, tag = "5")]
    pub settled: Option<u64>,
    /// The replica's position at an earlier snapshot, if it has been a member.
    #[prost(uint64, repeated, tag = "6")]
    pub position: Vec<u64>,
    /// The replica also lists the keys before its position whose epochs are above `settled`.
    #[prost(bool, tag = "7")]
    pub lists_earlier_keys: bool,
}

/// The answer to a [`PartRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PartReply {
    /// As [`SnapshotReply::records`].
    #[prost(bytes = "bytes", tag = "1")]
    pub records: Bytes,
    /// Nothing is said about the keys after this one.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub end: Option<Bytes>,
    /// The pinned watermark.
    #[prost(uint64, tag = "3")]
    pub settled: u64,
    /// The pinned position.
    #[prost(uint64, repeated, tag = "4")]
    pub position: Vec<u64>,
    /// The keys among the records that a pending batch writes.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub pending_keys: Vec<Bytes>,
    /// The replica does not know its changes.
    #[prost(bool, tag = "6")]
    pub is_unknown: bool,
}

/// The answer to a [`SnapshotRequest`]. `NotReplica` means that the replica has no such hold or
/// pin.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SnapshotReply {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The snapshot.
    #[prost(uint64, tag = "2")]
    pub snapshot: u64,
    /// The step.
    #[prost(enumeration = "SnapshotStep", tag = "3")]
    pub step: i32,
    /// A status.
    #[prost(enumeration = "super::Status", tag = "4")]
    pub status: i32,
    /// To `Prepare`: the partitions that it holds in full.
    #[prost(uint32, repeated, tag = "5")]
    pub partitions: Vec<u32>,
    /// To `Prepare`: another replica would be a better choice.
    #[prost(bool, tag = "6")]
    pub is_last_resort: bool,
    /// To `Hold`: its acceptors of the databases in the pinned partitions.
    #[prost(message, repeated, tag = "7")]
    pub acceptors: Vec<PinnedAcceptor>,
    /// To `Read`: records in key order, tombstones included, each after its length in 4 bytes.
    #[prost(bytes = "bytes", tag = "8")]
    pub records: Bytes,
    /// To `Read`: nothing is said about the keys after this one.
    #[prost(bytes = "bytes", optional, tag = "9")]
    pub end: Option<Bytes>,
    /// To `Read`: the pinned watermark of the partition.
    #[prost(uint64, tag = "10")]
    pub settled: u64,
    /// To `Read`: the first of its parts. Only the last may be incomplete.
    #[prost(message, repeated, tag = "11")]
    pub parts: Vec<PartReply>,
}

impl SnapshotReply {
    /// The length of all its records.
    pub fn record_bytes(&self) -> usize {
        self.records.len() + self.parts.iter().map(|it| it.records.len()).sum::<usize>()
    }
}

/// The acceptor of a database at the instant of a snapshot.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PinnedAcceptor {
    /// The database.
    #[prost(uint32, tag = "1")]
    pub database: u32,
    /// Its state.
    #[prost(bytes = "bytes", tag = "2")]
    pub acceptor: Bytes,
    /// Its last batch, without records and sessions.
    #[prost(bytes = "bytes", tag = "3")]
    pub last: Bytes,
}
