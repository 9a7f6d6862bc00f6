//! Rows of the epoch index: what was written, where it belongs, and its hash.
//!
//! **The row law.** `row(e, k)` is the greatest version of key `k` *written with epoch `e`* that
//! this replica has met, whether or not it is the current record of `k`: a row is not
//! removed by a later overwrite, and a version that arrives superseded leaves its row all the same.
//! So the rows of a closed epoch only ever grow towards the union of what all replicas hold, and
//! can become equal.
//!
//! *Greatest* is the merge law's order, told from a row: version, then kind, then digest.
//!
//! **Hash.** A row's hash is xxh3-128, seeded with a number that is the cluster's, over
//!
//! ```text
//! key length 4 | key | hlc 8 | node 8 | digest 16 | kind 1
//! ```
//!
//! so over everything that two replicas can disagree on (the digest covers value and
//! expiry). A bucket's hash is the wrapping sum of its rows' hashes: adding, replacing and removing
//! a row cost one addition each, in any order. It tells accidents apart, not an adversary who knows
//! the seed: sums of hashes can be forged by whoever can choose many rows (Bellare and Micciancio,
//! *A New Paradigm for Collision-Free Hashing*, 1997, on why).

use std::cmp::Ordering;

use bytes::{Buf, BufMut, Bytes};
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::planted;
use mds_types::{DecodeError, Digest, Epoch, Hlc, Kind, NodeId, PartitionId, Record, Version};
use xxhash_rust::xxh3::{Xxh3, xxh3_128_with_seed};

use crate::keys::bucket_of;

/// One row of the epoch index: this version of this key was written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IndexRow {
    /// The key's partition.
    pub partition: PartitionId,
    /// Its bucket, a leaf of the partition's Merkle tree.
    pub bucket: u16,
    /// The key.
    pub key: Bytes,
    /// The greatest version of the key in the epoch.
    pub version: Version,
    /// The digest of that record.
    pub digest: Digest,
    /// Whether it is a value or a tombstone.
    pub kind: Kind,
}

impl IndexRow {
    pub(crate) fn new(
        partition: PartitionId,
        bucket_count: u16,
        key: Bytes,
        (version, kind, digest): Rank,
    ) -> IndexRow {
        IndexRow {
            partition,
            bucket: bucket_of(&key, bucket_count),
            key,
            version,
            digest,
            kind,
        }
    }

    pub(crate) fn of(partition: PartitionId, bucket_count: u16, record: &Record) -> IndexRow {
        IndexRow::new(partition, bucket_count, record.key.clone(), record.rank())
    }

    /// The row's hash: see the module. `seed` is the cluster's.
    pub fn hash(&self, seed: u64) -> u128 {
        row_hash(seed, &self.key, self.version, self.digest, self.kind)
    }

    /// What decides which of two rows of a key is the greater.
    pub fn rank(&self) -> Rank {
        (self.version, self.kind, self.digest)
    }

    pub(crate) fn place(&self) -> Place {
        (self.partition, self.bucket)
    }

    /// What the index is sorted by.
    pub fn order(&self) -> ((PartitionId, u16), &[u8]) {
        (self.place(), &self.key)
    }

    /// The order of the index, in which the greatest version of a key comes first.
    pub(crate) fn order_greatest_first(&self, other: &IndexRow) -> Ordering {
        let by_position = self.order().cmp(&other.order());
        by_position.then_with(|| other.rank().cmp(&self.rank()))
    }
}

/// The merge law's order of two records of one key, told without their values.
pub(crate) type Rank = (Version, Kind, Digest);

/// Where rows belong: partition and bucket.
pub(crate) type Place = (PartitionId, u16);

/// Rows with keys up to about this long are hashed from the stack.
const HASH_STACK_BYTES: usize = 192;

/// Bytes that are hashed beside the key.
const HASH_FIXED_BYTES: usize = 4 + 8 + 8 + 16 + 1;

/// The hash of a row; see the module.
pub(crate) fn row_hash(
    seed: u64,
    key: &[u8],
    version: Version,
    digest: Digest,
    kind: Kind,
) -> u128 {
    let (version, digest) =
        planted!(RowHashOfKeyOnly => Default::default(), else (version, digest));
    let mut tail = [0; HASH_FIXED_BYTES - 4];
    tail[..8].copy_from_slice(&version.hlc.0.to_le_bytes());
    tail[8..16].copy_from_slice(&version.node.0.to_le_bytes());
    tail[16..32].copy_from_slice(&digest.0.to_le_bytes());
    tail[32] = kind as u8;
    let length = (key.len() as u32).to_le_bytes();
    let mut whole = [0; HASH_STACK_BYTES];
    if let Some(whole) = whole.get_mut(..HASH_FIXED_BYTES + key.len()) {
        whole[..4].copy_from_slice(&length);
        whole[4..4 + key.len()].copy_from_slice(key);
        whole[4 + key.len()..].copy_from_slice(&tail);
        return xxh3_128_with_seed(whole, seed);
    }
    let mut hash = Xxh3::with_seed(seed);
    hash.update(&length);
    hash.update(key);
    hash.update(&tail);
    hash.digest128()
}

/// Sorts rows by (partition, bucket, key) and keeps the greatest of each key, by the merge law.
pub(crate) fn sort_rows(rows: &mut Vec<IndexRow>) {
    rows.sort_unstable_by(IndexRow::order_greatest_first);
    rows.dedup_by(|later, kept| later.key == kept.key);
}

/// Which rows to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RowScope<'a> {
    /// The epoch.
    pub epoch: Epoch,
    /// The partition.
    pub partition: PartitionId,
    /// The buckets in ascending order, or `None` for all.
    pub buckets: Option<&'a [u16]>,
    /// The reader needs only the rows of current tombstones. It gets others too, where they lie in
    /// the same files.
    pub only_tombstones: bool,
}

impl RowScope<'_> {
    /// All rows of a partition in an epoch.
    pub fn of(epoch: Epoch, partition: PartitionId) -> Self {
        RowScope {
            epoch,
            partition,
            buckets: None,
            only_tombstones: false,
        }
    }

    /// The position before its first row.
    pub fn start(&self) -> RowPosition {
        RowPosition::start_of(self.partition, self.bucket_from(0).unwrap_or_default())
    }

    /// Its first bucket from this one on.
    pub(crate) fn bucket_from(&self, bucket: u16) -> Option<u16> {
        let Some(buckets) = self.buckets else {
            return Some(bucket);
        };
        let index = buckets.partition_point(|other| *other < bucket);
        buckets.get(index).copied()
    }

    pub(crate) fn has_bucket(&self, bucket: u16) -> bool {
        self.bucket_from(bucket) == Some(bucket)
    }
}

/// A position in the order of the index. Reading from it gives the rows that are not less.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RowPosition {
    place: Place,
    key: Vec<u8>,
}

impl RowPosition {
    /// Before the first row of a bucket.
    pub fn start_of(partition: PartitionId, bucket: u16) -> RowPosition {
        RowPosition {
            place: (partition, bucket),
            key: Vec::new(),
        }
    }

    /// Directly before a row.
    pub fn at(row: &IndexRow) -> RowPosition {
        RowPosition {
            place: row.place(),
            key: row.key.to_vec(),
        }
    }

    /// Directly behind a row.
    pub fn behind(row: &IndexRow) -> RowPosition {
        RowPosition::behind_key(row.partition, row.bucket, &row.key)
    }

    /// Directly behind the row of a key in this bucket.
    pub fn behind_key(partition: PartitionId, bucket: u16, key: &[u8]) -> RowPosition {
        RowPosition {
            place: (partition, bucket),
            key: [key, &[0]].concat(),
        }
    }

    /// It compares with [`IndexRow::order`].
    pub(crate) fn order(&self) -> (Place, &[u8]) {
        (self.place, &self.key)
    }
}

/// Marks the first format of a row alone in the log.
const FORMAT_1: u8 = 1;

/// Bytes of a row alone before its key.
const ALONE_HEADER_BYTES: usize = 1 + 1 + 8 + 8 + 8 + 16;

/// Bytes of a row alone: see [`put_alone`].
pub(crate) fn alone_len(key: &[u8]) -> usize {
    ALONE_HEADER_BYTES + key.len()
}

/// Appends a row alone, as the log holds it: the row of a version that lost its merge.
///
/// ```text
/// format 1 | kind 1 | epoch 8 | hlc 8 | node 8 | digest 16 | key
/// ```
pub(crate) fn put_alone(
    epoch: Epoch,
    key: &[u8],
    (version, kind, digest): Rank,
    out: &mut impl BufMut,
) {
    out.put_u8(FORMAT_1);
    out.put_u8(kind as u8);
    out.put_u64_le(epoch.0);
    out.put_u64_le(version.hlc.0);
    out.put_u64_le(version.node.0);
    out.put_u128_le(digest.0);
    out.put_slice(key);
}

/// A row alone, read back.
pub(crate) struct RowAlone {
    pub(crate) epoch: Epoch,
    pub(crate) key: Bytes,
    pub(crate) rank: Rank,
}

/// Reads what [`put_alone`] wrote, or says what is wrong.
pub(crate) fn take_alone(mut bytes: Bytes) -> Result<RowAlone, DecodeError> {
    match bytes.first() {
        None => return Err(DecodeError::Truncated("row")),
        Some(&FORMAT_1) => {}
        Some(&format) => return Err(DecodeError::UnknownFormat(format)),
    }
    if bytes.len() <= ALONE_HEADER_BYTES || bytes.len() > ALONE_HEADER_BYTES + KEY_BYTES_MAX {
        return Err(DecodeError::Malformed("row length"));
    }
    bytes.advance(1);
    let kind = Kind::try_from(bytes.get_u8())?;
    let epoch = Epoch(bytes.get_u64_le());
    let version = Version {
        hlc: Hlc(bytes.get_u64_le()),
        node: NodeId(bytes.get_u64_le()),
    };
    let digest = Digest(bytes.get_u128_le());
    Ok(RowAlone {
        epoch,
        key: bytes,
        rank: (version, kind, digest),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use mds_types::Body;
    use proptest::prelude::*;

    fn version(hlc: u64, node: u64) -> Version {
        Version {
            hlc: Hlc(hlc),
            node: NodeId(node),
        }
    }

    proptest! {
        /// Every part of a row is hashed, and the length of a key does not change how.
        #[test]
        fn a_hash_depends_on_every_part(
            key in prop::collection::vec(any::<u8>(), 1..400), seed: u64, hlc: u64, node: u64,
            digest: u128,
        ) {
            let hash = |seed, key: &[u8], hlc, node, digest, kind| {
                row_hash(seed, key, version(hlc, node), Digest(digest), kind)
            };
            let base = hash(seed, &key, hlc, node, digest, Kind::Value);
            let mut bytes = (key.len() as u32).to_le_bytes().to_vec();
            bytes.extend_from_slice(&key);
            bytes.extend_from_slice(&hlc.to_le_bytes());
            bytes.extend_from_slice(&node.to_le_bytes());
            bytes.extend_from_slice(&digest.to_le_bytes());
            bytes.push(Kind::Value as u8);
            prop_assert_eq!(base, xxh3_128_with_seed(&bytes, seed));
            let mut longer = key.clone();
            longer.push(0);
            let others = [
                hash(seed ^ 1, &key, hlc, node, digest, Kind::Value),
                hash(seed, &longer, hlc, node, digest, Kind::Value),
                hash(seed, &key, hlc ^ 1, node, digest, Kind::Value),
                hash(seed, &key, hlc, node ^ 1, digest, Kind::Value),
                hash(seed, &key, hlc, node, digest ^ 1, Kind::Value),
                hash(seed, &key, hlc, node, digest, Kind::Tombstone),
            ];
            prop_assert!(!others.contains(&base));
        }

        #[test]
        fn a_row_alone_round_trips_and_garbage_is_refused(
            key in prop::collection::vec(any::<u8>(), 1..60), epoch: u64, hlc: u64, node: u64,
            garbage in prop::collection::vec(any::<u8>(), 0..100),
        ) {
            let record = Record {
                key: Bytes::from(key),
                version: version(hlc, node),
                epoch: Epoch(epoch),
                expires_at_ms: None,
                body: Body::Tombstone,
            };
            let mut bytes = Vec::new();
            put_alone(record.epoch, &record.key, record.rank(), &mut bytes);
            prop_assert_eq!(bytes.len(), alone_len(&record.key));
            let row = take_alone(Bytes::from(bytes)).unwrap();
            prop_assert_eq!(row.key, record.key.clone());
            prop_assert_eq!(row.epoch, record.epoch);
            prop_assert_eq!(row.rank, record.rank());
            let _ = take_alone(Bytes::from(garbage));
        }
    }

    #[test]
    fn the_hash_is_part_of_the_format() {
        // Replicas of different builds compare it.
        let hash = row_hash(7, b"foo", version(1, 2), Digest(3), Kind::Value);
        assert_eq!(hash, GOLDEN, "{hash:#034x}");
    }

    const GOLDEN: u128 = 0x45c2_34d3_c628_fdc7_f3f0_b8cd_26bd_69e9;
}
