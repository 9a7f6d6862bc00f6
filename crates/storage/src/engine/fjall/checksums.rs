//! Checks whole table and blob files, as the disk has them.
//!
//! A scan cannot do that. It takes blocks from fjall's cache and from the page cache, and reads no
//! filter. So a small database could be damaged for months, and fail only after a restart.
//!
//! **Invariant**: only the checksum of a block or of a value proves damage. The one that fjall has
//! recorded for a whole file can only prove that it is intact. After a short write, as on a disk
//! that is full for a moment, lsm-tree 3.1.10 hashes the rest twice, and records a wrong one.

use std::io::{self, Read};
use std::path::Path;

use bytes::Buf;
use fjall::{AbstractTree, Keyspace};
use lsm_tree::table::Block;
use lsm_tree::{BlobFile, Checksum, CompressionType, Table};
use mds_disk::UncachedReader;
use xxhash_rust::xxh3::Xxh3Default;

use super::Health;
use super::lookup::BLOB_HEADER_BYTES;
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
    let file = if file.0 & BLOB_BIT == 0 {
        let table = version.iter_tables().find(|table| table.id() == file.0);
        table.map(DataFile::Table)
    } else {
        let blobs = version.blob_files.get(file.0 & !BLOB_BIT);
        blobs.map(DataFile::Blobs)
    };
    let Some(file) = file else {
        return Ok(0);
    };
    let named = |what: String| EngineError::Corrupt(format!("{}: {what}", file.path().display()));
    match file.check(file.recorded_checksum(), health) {
        Err(EngineError::Corrupt(what)) => Err(named(what)),
        Err(error) if error.is_damage() => Err(named(error.to_string())),
        checked => checked,
    }
}

enum DataFile<'a> {
    Table(&'a Table),
    Blobs(&'a BlobFile),
}

impl DataFile<'_> {
    fn path(&self) -> &Path {
        match self {
            DataFile::Table(table) => &table.path,
            DataFile::Blobs(blobs) => blobs.path(),
        }
    }

    fn recorded_checksum(&self) -> Checksum {
        match self {
            DataFile::Table(table) => table.checksum(),
            DataFile::Blobs(blobs) => blobs.checksum(),
        }
    }

    /// Returns the length of the file.
    fn check(&self, recorded: Checksum, health: &Health) -> Result<u64, EngineError> {
        let (checksum, length) = hash_to_end(Reader::open(self.path(), health)?)?;
        if checksum != recorded.into_u128() {
            let reader = Reader::open(self.path(), health)?;
            match self {
                DataFile::Table(table) => check_blocks(table, reader)?,
                DataFile::Blobs(blobs) => check_values(blobs, reader)?,
            }
        }
        Ok(length)
    }
}

/// A table begins with the blocks of its data, its index and its filter, without gaps.
fn check_blocks(table: &Table, reader: Reader<'_>) -> Result<(), EngineError> {
    let regions = &table.regions;
    let optional = [regions.index, regions.filter, regions.filter_tli];
    let present = optional.into_iter().flatten().chain([regions.tli]);
    let ends = present.map(|region| region.offset().0 + u64::from(region.size()));
    let mut blocks = reader.take(ends.max().unwrap_or(0));
    while blocks.limit() > 0 {
        Block::from_reader(&mut blocks, CompressionType::None).map_err(fjall::Error::from)?;
    }
    Ok(())
}

/// A blob file begins with its values, each behind a header and its key.
fn check_values(blobs: &BlobFile, mut reader: Reader<'_>) -> Result<(), EngineError> {
    for number in 0..blobs.len() {
        let damaged = || EngineError::Corrupt(format!("value {number} fails its checksum"));
        let mut header = [0; BLOB_HEADER_BYTES];
        reader.read_exact(&mut header)?;
        let mut fields = header.strip_prefix(b"BLOB").ok_or_else(damaged)?;
        let recorded = fields.get_u128_le();
        let _sequence_number = fields.get_u64_le();
        let key_length = u64::from(fields.get_u16_le());
        let _value_length = fields.get_u32_le();
        let stored_length = u64::from(fields.get_u32_le());
        let (checksum, _) = hash_to_end(reader.by_ref().take(key_length + stored_length))?;
        if checksum != recorded {
            return Err(damaged());
        }
    }
    Ok(())
}

/// Returns the checksum and the number of the bytes.
fn hash_to_end(mut reader: impl Read) -> io::Result<(u128, u64)> {
    let mut hasher = Xxh3Default::new();
    let mut buffer = [0; 4_096];
    let mut length = 0;
    loop {
        let count = reader.read(&mut buffer)?;
        if count == 0 {
            return Ok((hasher.digest128(), length));
        }
        hasher.update(&buffer[..count]);
        length += count as u64;
    }
}

/// Reads a file past all caches, and gives up when the engine closes.
struct Reader<'a> {
    file: UncachedReader,
    health: &'a Health,
}

impl<'a> Reader<'a> {
    fn open(path: &Path, health: &'a Health) -> io::Result<Reader<'a>> {
        Ok(Reader {
            file: UncachedReader::open(path)?,
            health,
        })
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.health.is_closing() {
            return Err(io::Error::other(EngineError::closed()));
        }
        self.file.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::FjallEngine;
    use super::*;
    use crate::engine::Engine;

    fn check_all_with_wrong_checksums(engine: &FjallEngine) -> Result<(), EngineError> {
        engine.call(|open| {
            let version = open.records.tree.current_version();
            assert!(version.table_count() > 0 && version.blob_file_count() > 0);
            let tables = version.iter_tables().map(DataFile::Table);
            for file in tables.chain(version.blob_files.iter().map(DataFile::Blobs)) {
                file.check(Checksum::from_raw(0), &engine.health)?;
            }
            Ok(())
        })
    }

    #[test]
    fn an_intact_file_with_a_wrong_recorded_checksum_is_not_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let engine = FjallEngine::open_without_background_compaction(directory.path()).unwrap();
        let item = |number: usize| {
            let value = Bytes::from(vec![7; number % 1_100]);
            (Bytes::from(format!("key-{number:05}")), Some(value))
        };
        for _run in 0..6 {
            engine.ingest(&mut (0..5_000).map(item)).unwrap();
        }
        check_all_with_wrong_checksums(&engine).unwrap();
        // Compaction writes tables whose filters have partitions.
        engine.compact().unwrap();
        check_all_with_wrong_checksums(&engine).unwrap();
    }
}
