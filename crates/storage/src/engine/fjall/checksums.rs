//! Compares whole table and blob files with the checksums that fjall has recorded for them.
//!
//! A scan cannot do that. It takes blocks from fjall's cache and from the page cache, and reads no
//! filter. So a small database could be damaged for months, and fail only after a restart.

use std::path::Path;

use fjall::{AbstractTree, Keyspace};
use lsm_tree::Checksum;
use mds_disk::UncachedReader;
use xxhash_rust::xxh3::Xxh3Default;

use super::Health;
use crate::engine::{EngineError, FileId};

/// fjall numbers tables and blob files separately. This bit tells them apart.
const BLOB_BIT: u64 = 1 << 63;

pub(super) fn files(records: &Keyspace) -> Vec<FileId> {
    let version = records.tree.current_version();
    let tables = version.iter_tables().map(|table| table.id());
    let blobs = version.blob_files.list_ids().map(|id| id | BLOB_BIT);
    tables.chain(blobs).map(FileId).collect()
}

pub(super) fn check(records: &Keyspace, file: FileId, health: &Health) -> Result<u64, EngineError> {
    // While this version exists, compaction deletes none of its files.
    let version = records.tree.current_version();
    let recorded = if file.0 & BLOB_BIT == 0 {
        let table = version.iter_tables().find(|table| table.id() == file.0);
        table.map(|table| (table.path.as_path(), table.checksum()))
    } else {
        let blob = version.blob_files.get(file.0 & !BLOB_BIT);
        blob.map(|blob| (blob.path(), blob.checksum()))
    };
    recorded.map_or(Ok(0), |(path, checksum)| compare(path, checksum, health))
}

/// Returns the length of the file.
fn compare(path: &Path, recorded: Checksum, health: &Health) -> Result<u64, EngineError> {
    let named = |error| match EngineError::Io(error) {
        error if error.is_damage() => EngineError::Corrupt(format!("{}: {error}", path.display())),
        error => error,
    };
    let mut reader = UncachedReader::open(path).map_err(named)?;
    let mut hasher = Xxh3Default::new();
    let mut length = 0;
    while let Some(chunk) = reader.next_chunk().map_err(named)? {
        if health.is_closing() {
            return Err(EngineError::closed());
        }
        hasher.update(chunk);
        length += chunk.len() as u64;
    }
    if hasher.digest128() != recorded.into_u128() {
        let what = format!("{} does not match its checksum", path.display());
        return Err(EngineError::Corrupt(what));
    }
    Ok(length)
}
