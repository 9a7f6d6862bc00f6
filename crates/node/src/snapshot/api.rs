//! What a front-end asks about snapshots, and what it hears. A snapshot is a consistent snapshot of
//! some partitions, from which a backup is made.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use bytes::{Buf, BufMut, Bytes};
use mds_protocol::quorum::REPLICAS_JOINT_MAX;
use mds_types::changes::{ChangePage, Frontier};
use mds_types::database::{BASE_DATABASES, DatabaseCount, DatabaseSet, LIBRARIES, database_of};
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
    /// The databases that it has.
    pub databases: DatabaseCount,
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
pub struct Keyspaces {
    databases: DatabaseSet,
    has_cluster_port: bool,
}

impl Keyspaces {
    /// These and the keyspaces that a load is filling.
    #[must_use]
    pub(crate) fn with(mut self, load: Option<&mds_cluster::state::Load>) -> Keyspaces {
        if let Some(load) = load.filter(|load| !load.is_handover()) {
            self.databases.insert_all(load.databases);
            self.has_cluster_port |= load.has_cluster_keys;
        }
        self
    }

    /// Its databases.
    pub fn databases(self) -> DatabaseSet {
        self.databases
    }

    /// Whether it has a database. `None` stands for the keys of the Cluster port.
    pub fn includes(self, database: Option<u8>) -> bool {
        database.map_or(self.has_cluster_port, |number| {
            self.databases.contains(number)
        })
    }

    /// Whether a stored key belongs to one of them.
    pub(crate) fn hold(self, key: &[u8]) -> bool {
        self.includes(database_of(key)) && key != LIBRARIES
    }
}

/// In a token, these bits follow those of the base databases that are loading.
const LOADS_CLUSTER_PORT: u32 = 1 << 16;
/// The token names a database from 16 on. It then has a list of such databases behind each mask,
/// and a list of their flushes behind those of the base databases.
const HAS_LISTS: u32 = 1 << 17;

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
    /// The databases whose pending batch on this replica belongs to the snapshot.
    pub(crate) pending: DatabaseSet,
}

impl Token {
    /// The partition that it reads.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The timestamp of the last flush of each database in the partition that has had one.
    pub fn flushes(&self) -> impl Iterator<Item = (u8, u64)> {
        DatabaseCount::MAX
            .all()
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
        let loading = self.loading.databases;
        let base_flushes = &self.flushes[..self.flushes.len().min(BASE_DATABASES.into())];
        let flushed = DatabaseSet::from_iter(self.flushes().map(|(database, _)| database));
        let mut named = flushed;
        named.insert_all(loading);
        for member in &self.members {
            named.insert_all(member.pending);
        }
        let has_lists = !named.others().is_empty();
        let put_list = |bytes: &mut Vec<u8>, set: DatabaseSet| {
            if has_lists {
                let others = set.others();
                bytes.put_u8(others.len() as u8);
                bytes.put_slice(&others);
            }
        };
        let flags = (u32::from(self.loading.has_cluster_port) * LOADS_CLUSTER_PORT)
            | (u32::from(has_lists) * HAS_LISTS);
        bytes.put_u32(u32::from(loading.base_bits()) | flags);
        put_list(&mut bytes, loading);
        bytes.put_u8(base_flushes.len() as u8);
        base_flushes.iter().for_each(|flush| bytes.put_u64(*flush));
        put_list(&mut bytes, flushed);
        for database in flushed.others() {
            bytes.put_u64(self.flushes[usize::from(database)]);
        }
        for member in &self.members {
            bytes.put_u64(member.node.0);
            bytes.put_u16(member.pending.base_bits());
            put_list(&mut bytes, member.pending);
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
            let snapshot = rest.try_get_u64().ok()?;
            let partition = PartitionId(rest.try_get_u16().ok()?);
            let at_ms = rest.try_get_u64().ok()?;
            let bits = rest.try_get_u32().ok()?;
            let take_list = |rest: &mut &[u8]| {
                let length = if bits & HAS_LISTS == 0 {
                    0
                } else {
                    rest.try_get_u8().ok()?
                };
                Some(rest.split_off(..usize::from(length))?.to_vec())
            };
            let mut token = Token {
                snapshot,
                partition,
                at_ms,
                loading: Keyspaces {
                    databases: DatabaseSet::from_parts(bits, &take_list(&mut rest)?),
                    has_cluster_port: bits & LOADS_CLUSTER_PORT != 0,
                },
                flushes: (0..rest.try_get_u8().ok()?)
                    .map(|_| rest.try_get_u64().ok())
                    .collect::<Option<_>>()?,
                members: Vec::new(),
            };
            for index in take_list(&mut rest)?.into_iter().map(usize::from) {
                token.flushes.resize(token.flushes.len().max(index + 1), 0);
                token.flushes[index] = rest.try_get_u64().ok()?;
            }
            while !rest.is_empty() {
                let node = NodeId(rest.try_get_u64().ok()?);
                let base_bits = rest.try_get_u16().ok()?.into();
                let pending = DatabaseSet::from_parts(base_bits, &take_list(&mut rest)?);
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

    fn token(databases: &[u8], flushes: Vec<u64>) -> Token {
        let databases = DatabaseSet::from_iter(databases.iter().copied());
        let member = |node| Member {
            node: NodeId(node),
            pending: databases,
        };
        Token {
            snapshot: u64::MAX,
            partition: PartitionId(7),
            at_ms: 0x1234,
            loading: Keyspaces {
                databases,
                has_cluster_port: true,
            },
            flushes,
            members: vec![member(1), member(2)],
        }
    }

    #[test]
    fn a_token_is_read_whole_or_not_at_all() {
        let all = Vec::from_iter(DatabaseCount::MAX.all());
        let mut last_flushed = vec![0; 255];
        last_flushed.push(9);
        for token in [
            token(&[0, 2], vec![0, 9]),
            token(&[16], vec![]),
            token(&[], last_flushed),
            token(&all, vec![9; 256]),
        ] {
            let text = token.to_string();
            assert_eq!(text.parse(), Ok(token));
            for length in 0..text.len().min(500) {
                assert!(text[..length].parse::<Token>().is_err(), "{length}");
            }
        }
        assert!("aéa".parse::<Token>().is_err());
    }

    #[test]
    fn a_token_of_base_databases_has_the_form_of_release_0_6_0() {
        let fields = "ffffffffffffffff 0007 0000000000001234 00010005 01 0000000000000009 \
            0000000000000001 0005 0000000000000002 0005";
        let text = token(&[0, 2], vec![9]).to_string();
        assert_eq!(text[..text.len() - 8], fields.replace(' ', ""));
    }
}
