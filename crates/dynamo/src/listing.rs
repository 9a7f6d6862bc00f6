//! Listings of keys, for `KEYS` and `SCAN`: what a front-end asks, and how a cursor names a key.
//!
//! A cursor is a number, so it has room only for a hash of the key at which a scan stands. A
//! front-end gets the key back in two ways:
//!
//! 1. [`StatusPoll::Cursor`](crate::api::StatusPoll::Cursor) asks the node that has issued the
//!    cursor.
//! 2. If that node has restarted or forgotten it, [`Goal::Cursor`] has the replicas search their
//!    keys, those of tombstones too.

use bytes::Bytes;
use mds_types::PartitionId;
use mds_types::database::{SHORT_PREFIX_BYTES, database_of, prefix};
use xxhash_rust::xxh3::xxh3_64;

/// Bits of a key's hash in a cursor, at most.
const HASH_BITS_MAX: u32 = 44;

/// A cursor has at most this many bits. Clients in JavaScript keep it as a floating-point number.
const CURSOR_BITS: u32 = 53;

/// A request for keys of one keyspace in one partition. It is answered with a page of records whose
/// values are empty.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct KeyListing {
    /// The partition.
    pub partition: PartitionId,
    /// `None` for the keys of the Cluster port.
    pub database: Option<u8>,
    /// Only stored keys that begin with these bytes.
    pub prefix: Bytes,
    /// Unless it is empty, keys whose names do not match this pattern may be left out.
    pub pattern: Bytes,
    /// Only stored keys after this one.
    pub after: Option<Bytes>,
    /// What is wanted of them.
    pub goal: Goal,
}

/// What a [`KeyListing`] asks for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Goal {
    /// The first keys.
    Page {
        /// Keys at most; the page may hold fewer and still not be the last.
        limit: u32,
        /// The end of the page may become a cursor, so the node remembers it.
        is_cursor: bool,
    },
    /// An empty page that ends with the key that has this [`key_hash`], or earlier if the search
    /// has not come so far.
    Cursor(u64),
}

/// What a cursor says of its key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CursorName {
    /// The partition.
    pub partition: PartitionId,
    /// `None` for a key of the Cluster port.
    pub database: Option<u8>,
    /// The [`key_hash`].
    pub hash: u64,
}

/// The bits that a cursor has for the hash beside the number of a partition, which is counted from
/// one. The clients of a database see one partition.
pub fn hash_bits(partition_count: u16) -> u32 {
    let partition_bits = u32::from(partition_count).next_power_of_two().ilog2() + 1;
    HASH_BITS_MAX.min(CURSOR_BITS - partition_bits)
}

/// The hash by which a cursor names a client's key; never zero.
pub fn key_hash(key: &[u8], bits: u32) -> u64 {
    (xxh3_64(key) & ((1 << bits.min(HASH_BITS_MAX)) - 1)).max(1)
}

/// The cursor of `SCAN` in a database, which has one partition, after a client's key.
pub fn database_cursor(key: &[u8]) -> u64 {
    let bits = hash_bits(1);
    1 << bits | key_hash(key, bits)
}

/// The [`key_hash`] of a stored key.
pub(crate) fn stored_key_hash(key: &[u8], is_in_database: bool, bits: u32) -> u64 {
    let skipped = if is_in_database {
        database_of(key).map_or(SHORT_PREFIX_BYTES, |database| prefix(database).len())
    } else {
        0
    };
    key_hash(key.get(skipped..).unwrap_or_default(), bits)
}
