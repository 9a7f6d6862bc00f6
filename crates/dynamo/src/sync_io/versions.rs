//! What a full repair asks of a store: the versions of its current records, page by page.

use bytes::Bytes;
use mds_storage::IndexRow;
use mds_storage::store::{PartitionState, StoreError, StoreReader};
use mds_types::{Epoch, PartitionId, Record};

use super::{BYTES_MAX, root_of};

/// The most records that are read at a time.
const RECORDS_MAX: usize = 1_024;

/// A range of keys of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionsQuery {
    /// The partition.
    pub partition: PartitionId,
    /// Only keys after this one.
    pub after: Option<Bytes>,
    /// Only keys up to and including this one.
    pub up_to: Option<Bytes>,
    /// The hash of the asking replica's versions in the range; none for this replica's own page.
    pub root: Option<u128>,
    /// Whether [`VersionsPage::size`] is wanted.
    pub wants_size: bool,
}

/// An estimate of a partition's stored bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PartitionSize {
    /// All of it.
    pub whole: u64,
    /// From a page's first key on.
    pub left: u64,
}

/// The current version of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyVersion {
    /// The record's epoch.
    pub epoch: Epoch,
    /// Key, version, kind and digest. The bucket is not used.
    pub row: IndexRow,
    /// When it expires, milliseconds since 1970. Not sent to other replicas.
    pub expires_at_ms: Option<u64>,
}

/// The first versions of a range.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionsPage {
    /// In key order, tombstones included. Empty if `is_equal`.
    pub versions: Vec<KeyVersion>,
    /// The range may have more keys after the last one.
    pub more: bool,
    /// The hash of the versions.
    pub root: u128,
    /// The range has exactly the asker's versions.
    pub is_equal: bool,
    /// The watermark after the records were read: whatever was collected lies at or below it.
    pub settled: Epoch,
    /// The size of the records that were read.
    pub bytes: usize,
    /// The size of the partition, if it was wanted and the engine knows it.
    pub size: Option<PartitionSize>,
}

/// Reads a page. `None` if the partition is not held.
pub(super) fn page(
    reader: &StoreReader,
    query: &VersionsQuery,
) -> Result<Option<VersionsPage>, StoreError> {
    let partition = query.partition;
    let watermark = || {
        let ledger = reader.ledger();
        let entry = ledger.partition(partition);
        (entry.state == PartitionState::Held).then_some(entry.settled)
    };
    if watermark().is_none() {
        return Ok(None);
    }
    let after = query.after.as_deref();
    let is_within = |key: &Bytes| query.up_to.as_ref().is_none_or(|up_to| key <= up_to);
    let is_before_end = |key: &Bytes| query.up_to.as_ref().is_none_or(|up_to| key < up_to);
    let read = |after: Option<&[u8]>| reader.scan_page(partition, after, RECORDS_MAX, BYTES_MAX);
    let (mut records, mut more) = read(after)?;
    // An equal range is covered by now. A second read usually covers one that has more records.
    if let Some(last) = records.last()
        && more
        && query.root.is_some()
        && is_before_end(&last.key)
    {
        let (further, has_more) = read(Some(&last.key))?;
        records.extend(further);
        more = has_more;
    }
    let more = more && records.last().is_some_and(|last| is_before_end(&last.key));
    let within = records.iter().take_while(|record| is_within(&record.key));
    let mut versions: Vec<KeyVersion> = within.map(|it| version_of(partition, it)).collect();
    let rows: Vec<IndexRow> = versions.iter().map(|it| it.row.clone()).collect();
    let root = root_of(&reader.leaves_of(&rows));
    let is_equal = !more && query.root == Some(root);
    if is_equal {
        versions.clear();
    }
    let size = || {
        Some(PartitionSize {
            whole: reader.stored_bytes(partition, None)?,
            left: reader.stored_bytes(partition, after)?,
        })
    };
    Ok(watermark().map(|settled| VersionsPage {
        versions,
        more,
        root,
        is_equal,
        settled,
        bytes: records.iter().map(Record::encoded_len).sum(),
        size: query.wants_size.then(size).flatten(),
    }))
}

/// Those of these versions that are newer than what the store holds.
pub(super) fn missing(
    reader: &StoreReader,
    rows: &[IndexRow],
) -> Result<Vec<IndexRow>, StoreError> {
    let mut missing = Vec::new();
    for row in rows {
        let held = reader.get(&row.key)?.map(|record| record.rank());
        if held < Some((row.version, row.kind, row.digest)) {
            missing.push(row.clone());
        }
    }
    Ok(missing)
}

fn version_of(partition: PartitionId, record: &Record) -> KeyVersion {
    let (version, kind, digest) = record.rank();
    KeyVersion {
        epoch: record.epoch,
        row: IndexRow {
            partition,
            bucket: 0,
            // A slice would keep the value in memory.
            key: Bytes::copy_from_slice(&record.key),
            version,
            digest,
            kind,
        },
        expires_at_ms: record.expires_at_ms,
    }
}
