//! What a replica holds, in a few numbers: to show that replicas are equal, byte for byte.

use mds_storage::store::{StoreError, StoreReader};
use mds_types::PartitionId;
use xxhash_rust::xxh3::Xxh3;

use crate::store_io::Flushes;

/// The content of one partition of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionDigest {
    /// The partition.
    pub partition: PartitionId,
    /// Records, tombstones included.
    pub records: u64,
    /// Tombstones among them, and keys that a flush has deleted.
    pub tombstones: u64,
    /// xxh3-128 over the binary forms of all records in key order.
    pub hash: u128,
}

/// Records read at a time, at most.
const CHUNK_RECORDS: usize = 1024;

/// Bytes of the records read at a time, at most.
const CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// Reads a whole partition and digests it. Takes as long as reading it does.
///
/// # Errors
/// The store's.
pub fn digest(reader: &StoreReader, partition: PartitionId) -> Result<PartitionDigest, StoreError> {
    let mut hash = Xxh3::new();
    let mut digest = PartitionDigest {
        partition,
        records: 0,
        tombstones: 0,
        hash: 0,
    };

    let mut bytes = Vec::new();
    let flushes = Flushes::in_partition(reader, partition);
    for page in reader.pages(partition, None, CHUNK_RECORDS, CHUNK_BYTES) {
        for record in &page? {
            bytes.clear();
            record.encode(&mut bytes);
            hash.update(&(bytes.len() as u64).to_le_bytes());
            hash.update(&bytes);
            digest.records += 1;
            digest.tombstones += u64::from(record.value().is_none() || flushes.hide(record));
        }
    }
    digest.hash = hash.digest128();
    Ok(digest)
}
