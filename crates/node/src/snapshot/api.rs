//! What a front-end asks about snapshots, and what it hears. A snapshot is a consistent snapshot of
//! some partitions, from which a backup is made.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use bytes::{Buf, BufMut, Bytes};
use mds_protocol::quorum::REPLICAS_JOINT_MAX;
use mds_types::changes::{ChangePage, Frontier};
use mds_types::database::{LIBRARIES, database_of};
use mds_types::flush::FlushRecord;
use mds_types::{DecodeError, NodeId, PartitionId, Record};

/// A request about a snapshot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum SnapshotOp {
    /// Takes a snapshot.
    Take {
        /// Its partitions.
        partitions: Vec<PartitionId>,
        /// Accepts partitions with too few replicas, or with none.
        whatever_is_left: bool,
        /// Later snapshots will be asked for their changes since this one. All replicas that answer
        /// promptly become members, so that each has a recent position.
        tracks_changes: bool,
    },
    /// Reads a page.
    Page {
        /// The partition and the snapshot.
        token: Token,
        /// Only keys after this one.
        after: Option<Bytes>,
    },
    /// Reads single keys. The answer is a page with those that are live, up to its `next`. It has
    /// a page of a collection even if that is orphaned.
    Get {
        /// The partition and the snapshot.
        token: Token,
        /// The stored keys.
        keys: Vec<Bytes>,
    },
    /// Reads partitions of one snapshot for a backup.
    Changes(Vec<ChangeQuery>),
    /// Drops the pins of the snapshot with this ID.
    Release(u64),
}

/// What a backup wants of one partition.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ChangeQuery {
    /// The partition and the snapshot.
    pub token: Token,
    /// Only keys after this one.
    pub after: Option<Bytes>,
    /// Only keys that may have changed since. `None` for all.
    pub since: Option<Frontier>,
    /// Keys that are read even if they have not changed, in ascending order.
    pub keys: Vec<Bytes>,
}

/// The replicas among which the members of a partition were chosen.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Quorum {
    /// A hash of the replicas and of the sizes of their quorums.
    pub replicas: u64,
    /// A record with this many copies is on a member of every snapshot among these replicas.
    pub copies: u8,
    /// The replicas themselves.
    pub nodes: Vec<NodeId>,
}

/// The answer to a [`SnapshotOp`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum SnapshotOutcome {
    /// To `Take`.
    Taken(Snapshot),
    /// To `Page` and `Get`.
    Page {
        /// Live records in key order. There may be none although the partition goes on.
        records: Vec<Record>,
        /// The key after which the next page begins. `None` at the end of the partition.
        next: Option<Bytes>,
    },
    /// To `Changes`: a page for each of the first partitions, or `None` if a member does not know
    /// its changes. All but the last are complete.
    Changes(Vec<Option<ChangePage>>),
    /// To a read: this node has lost its pin. The partition has to be read again from a new
    /// snapshot.
    Gone(NodeId),
    /// To `Release`.
    Released,
}

/// A snapshot whose holds were all confirmed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Snapshot {
    /// Its ID.
    pub id: u64,
    /// Its instant, in milliseconds since 1970.
    pub at_ms: u64,
    /// The keyspaces that are left out.
    pub loading: Keyspaces,
    /// If any, only the keys of those keyspaces that begin with one of these were closed. A read of
    /// changes has the others as they were.
    pub loading_prefixes: Vec<Vec<u8>>,
    /// Each partition that has a pin, and whether it has a quorum of them.
    pub partitions: Vec<(Token, bool)>,
    /// The partitions without a pin.
    pub missing: Vec<PartitionId>,
    /// One for each of `partitions` if the snapshot tracks changes.
    pub quorums: Vec<Quorum>,
    /// The ring changes before it that may have lost records.
    pub lossy_changes: u64,
    /// The last flush of each database in `partitions`, if that has an ID.
    pub flush_records: BTreeMap<u8, FlushRecord>,
}

/// A set of keyspaces: one bit for each database, and then one for the Cluster port.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Keyspaces(u32);

impl Keyspaces {
    const CLUSTER_PORT: u8 = 16;

    /// These and the keyspaces that a load is filling.
    #[must_use]
    pub(crate) fn with(self, load: Option<&mds_cluster::state::Load>) -> Keyspaces {
        let load = load.filter(|load| !load.is_handover());
        let bits = load.map_or(0, |load| {
            u32::from(load.databases) | u32::from(load.has_cluster_keys) << Self::CLUSTER_PORT
        });
        Keyspaces(self.0 | bits)
    }

    /// Whether it has a database. `None` stands for the keys of the Cluster port.
    pub fn includes(self, database: Option<u8>) -> bool {
        self.0 >> database.unwrap_or(Self::CLUSTER_PORT) & 1 == 1
    }

    /// Whether a stored key belongs to one of them.
    pub(crate) fn hold(self, key: &[u8]) -> bool {
        self.0 != 0 && self.includes(database_of(key)) && key != LIBRARIES
    }
}

/// All that a node needs to read one partition of a snapshot. The client keeps it, so that any node
/// can serve the next page.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Token {
    pub(crate) snapshot: u64,
    pub(crate) partition: PartitionId,
    pub(crate) at_ms: u64,
    pub(crate) loading: Keyspaces,
    /// The last flush of each database, in the wire form of `Flushes`.
    pub(crate) flushes: Vec<u64>,
    pub(crate) members: Vec<Member>,
}

/// A replica that has pinned a partition.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Member {
    pub(crate) node: NodeId,
    /// The databases whose pending batch on this replica belongs to the snapshot, one bit for each.
    pub(crate) pending: u16,
}

impl Token {
    /// The partition that it reads.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The timestamp of the last flush of each database in the partition that has had one.
    pub fn flushes(&self) -> impl Iterator<Item = (u8, u64)> {
        (0..)
            .zip(self.flushes.iter().copied())
            .filter(|(_, at)| *at > 0)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = Vec::new();
        bytes.put_u64(self.snapshot);
        bytes.put_u16(self.partition.0);
        bytes.put_u64(self.at_ms);
        bytes.put_u32(self.loading.0);
        bytes.put_u8(self.flushes.len() as u8);
        self.flushes.iter().for_each(|it| bytes.put_u64(*it));
        for member in &self.members {
            bytes.put_u64(member.node.0);
            bytes.put_u16(member.pending);
        }
        // A token that has lost a member would read as a smaller quorum.
        bytes.put_u32(checksum(&bytes));
        bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

fn checksum(bytes: &[u8]) -> u32 {
    xxhash_rust::xxh3::xxh3_64(bytes) as u32
}

impl FromStr for Token {
    type Err = DecodeError;

    fn from_str(text: &str) -> Result<Token, DecodeError> {
        let read = || {
            let byte = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
            let bytes: Vec<u8> = (0..text.len())
                .step_by(2)
                .map(byte)
                .collect::<Option<_>>()?;
            let (mut rest, sum) = bytes.split_last_chunk()?;
            (u32::from_be_bytes(*sum) == checksum(rest)).then_some(())?;
            let mut token = Token {
                snapshot: rest.try_get_u64().ok()?,
                partition: PartitionId(rest.try_get_u16().ok()?),
                at_ms: rest.try_get_u64().ok()?,
                loading: Keyspaces(rest.try_get_u32().ok()?),
                flushes: (0..rest.try_get_u8().ok()?)
                    .map(|_| rest.try_get_u64().ok())
                    .collect::<Option<_>>()?,
                members: Vec::new(),
            };
            while !rest.is_empty() {
                let node = NodeId(rest.try_get_u64().ok()?);
                let pending = rest.try_get_u16().ok()?;
                token.members.push(Member { node, pending });
            }
            let counts = 1..=usize::from(REPLICAS_JOINT_MAX);
            counts.contains(&token.members.len()).then_some(token)
        };
        read().ok_or(DecodeError::Malformed("token of a cut"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_whole_or_not_at_all() {
        let member = |node| Member {
            node: NodeId(node),
            pending: 0b101,
        };
        let token = Token {
            snapshot: u64::MAX,
            partition: PartitionId(7),
            at_ms: 1_800_000_000_000,
            loading: Keyspaces(1 << 16),
            flushes: vec![0, 9],
            members: vec![member(1), member(2)],
        };
        let text = token.to_string();
        assert_eq!(text.parse(), Ok(token));
        for length in 0..text.len() {
            assert!(text[..length].parse::<Token>().is_err(), "{length}");
        }
        assert!("aéa".parse::<Token>().is_err());
    }
}
