//! The number of keys in a partition, for `INFO` and for `DBSIZE` on the Cluster port.

use mds_storage::store::{StoreError, StoreReader, Totals};
use mds_types::database::{LIBRARIES, PREFIX_BYTES, database_of};
use mds_types::{Census, PartitionId, Record};

use super::Flushes;

/// A partition of up to this size is read, so that its expired keys do not count until their
/// deletion. A count of the Cluster keyspace asks all partitions, so its limit is lower.
const DATABASE_READ_BYTES_MAX: u64 = 1024 * 1024;
const CLUSTER_READ_BYTES_MAX: u64 = 16 * 1024;

/// Counts the keys with a prefix. An empty one stands for the Cluster keyspace.
pub(super) fn answer(
    reader: &StoreReader,
    partition: PartitionId,
    prefix: &[u8],
    wall_ms: u64,
) -> Result<Census, StoreError> {
    if let Some(totals) = kept_totals(reader, partition, prefix) {
        return Ok(totals.census(wall_ms));
    }
    let flushes = Flushes::in_partition(reader, partition);
    let is_hidden = |it: &Record| match prefix.is_empty() {
        true => database_of(&it.key).is_some() || it.key == LIBRARIES,
        false => flushes.hide(it),
    };
    reader.census(partition, prefix, wall_ms, &is_hidden)
}

/// `None` if the records have to be read.
fn kept_totals(reader: &StoreReader, partition: PartitionId, prefix: &[u8]) -> Option<Totals> {
    let (database, read_bytes_max) = match prefix.len() {
        0 => (None, CLUSTER_READ_BYTES_MAX),
        PREFIX_BYTES => (Some(database_of(prefix)?), DATABASE_READ_BYTES_MAX),
        _ => return None,
    };
    reader.finish_replay();
    let totals = reader.totals(partition).ok()?;
    let bytes: u64 = totals.values().map(Totals::bytes).sum();
    (totals.get(&database).copied()).filter(|_| bytes > read_bytes_max)
}
