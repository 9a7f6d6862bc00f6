//! The number of keys in a partition, for `INFO` and for `DBSIZE` on the Cluster port.

use mds_storage::pace::Unpaced;
use mds_storage::store::{StoreError, StoreReader};
use mds_types::database::{LIBRARIES, PREFIX_BYTES, database_of};
use mds_types::{Census, PartitionId, Record};

use super::Flushes;

/// Counts the keys with a prefix. An empty one stands for the Cluster keyspace.
pub(super) fn answer(
    reader: &StoreReader,
    partition: PartitionId,
    prefix: &[u8],
    wall_ms: u64,
) -> Result<Census, StoreError> {
    if let Some(census) = from_totals(reader, partition, prefix, wall_ms) {
        return Ok(census);
    }
    let flushes = Flushes::in_partition(reader, partition);
    let is_hidden = |record: &Record| match prefix {
        [] => database_of(&record.key).is_some() || record.key == LIBRARIES,
        _ => flushes.hide(record),
    };
    reader.census(partition, prefix, wall_ms, &is_hidden)
}

/// `None` if the records have to be read.
fn from_totals(
    reader: &StoreReader,
    partition: PartitionId,
    prefix: &[u8],
    wall_ms: u64,
) -> Option<Census> {
    let database = match prefix.len() {
        0 => None,
        PREFIX_BYTES => Some(database_of(prefix)?),
        _ => return None,
    };
    let usage = reader.usage(partition, wall_ms, &Unpaced).ok()?;
    Some(usage.get(&database)?.census)
}
