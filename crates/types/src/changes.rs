//! What a backup learns of one partition of a snapshot: its records, or only those that have
//! changed since an earlier snapshot.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Body, Epoch, NodeId, Record, Version};

/// The most partitions that one request reads: all those of a cluster with the default number.
pub const PARTITIONS_MAX: usize = 256;

/// A place in the WAL of one replica. Only that replica's store interprets it.
pub type Position = [u64; 5];

/// How far the replicas of a partition had come at a snapshot.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Frontier {
    /// All replicas were equal in the epochs up to this one.
    pub settled: Epoch,
    /// The position of each replica.
    pub positions: BTreeMap<NodeId, Position>,
    /// The replicas that were last read before the partition moved. Each also lists the keys of
    /// its unsettled epochs, so that their copies are counted among today's replicas.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub read_before_move: BTreeSet<NodeId>,
}

/// A key as a snapshot has it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Change {
    /// Its newest record. It is a tombstone also if the key is flushed or [absent].
    pub record: Record,
    /// The number of members that have stored this record. A pending batch does not count.
    pub copies: u8,
}

/// The keys of a range.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct ChangePage {
    /// In key order. Expired values and orphaned pages are among them, since a write that is in
    /// flight can make them live again.
    pub changes: Vec<Change>,
    /// The key after which the next page begins. `None` at the end of the partition.
    pub next: Option<Bytes>,
    /// The frontier of the snapshot's members.
    pub frontier: Frontier,
}

/// Stands for a key without a record. Every record is newer.
pub fn absent(key: Bytes) -> Record {
    Record {
        key,
        version: Version::default(),
        epoch: Epoch(0),
        expires_at_ms: None,
        body: Body::Tombstone,
    }
}

/// Whether [`absent`] has made this record.
pub fn is_absent(record: &Record) -> bool {
    record.version == Version::default() && record.value().is_none()
}
