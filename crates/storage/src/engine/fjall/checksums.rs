//! Checks whole table and blob files, as the disk has them.
//!
//! A scan cannot do that. It takes blocks from fjall's cache and from the page cache, and reads no
//! filter. So a small database could be damaged for months, and fail only after a restart.
//!
//! **Invariants**
//!
//! 1. A file is intact if it has its recorded checksum. Otherwise it must have the checksum that
//!    was [confirmed](super::confirmed) when it was written, and all its parts must be valid.
//! 2. A damaged file leaves the engine's trust as it is only if the list of its parts shows that
//!    none of them is foreign.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Buf;
use fjall::{AbstractTree, Keyspace};
use lsm_tree::file::MAGIC_BYTES;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, DataBlock};
use lsm_tree::{BlobFile, CompressionType, SeqNo, Slice, Table};
use mds_disk::UncachedReader;

use super::Health;
use super::archives::is_tail_intact;
use super::confirmed::Confirmed;
use super::data_file::DataFile;
use super::hashes::{Hashes, has_foreign_part, hash_to_end};
use super::lookup::{BLOB_HEADER_BYTES, Pinned};
use crate::engine::{EngineError, FileId};

/// fjall numbers tables and blob files separately. This bit tells them apart.
const BLOB_BIT: u64 = 1 << 63;

/// More than the table of contents and the trailer need.
const TAIL_BYTES_MAX: u64 = 64 * 1024;

pub(super) fn files(records: &Keyspace) -> Vec<FileId> {
    let version = records.tree.current_version();
    let tables = version.iter_tables().map(|table| table.id());
    let blobs = version.blob_files.list_ids().map(|id| id | BLOB_BIT);
    tables.chain(blobs).map(FileId).collect()
}

pub(super) fn check(
    records: &Keyspace,
    file: FileId,
    confirmed: &Confirmed,
    health: &Health,
) -> Result<u64, EngineError> {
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
    let checked = check_content(&file, confirmed, health);
    if let (Ok(_), DataFile::Table(table)) = (&checked, &file) {
        check_links(table, &|id| version.blob_files.get(id).is_some())?;
    }
    match checked {
        Err(EngineError::Corrupt(what)) => Err(named(what)),
        Err(error) if error.is_damage() => Err(named(error.to_string())),
        checked => checked,
    }
}

/// Returns the length of the file.
pub(super) fn check_content(
    file: &DataFile<'_>,
    confirmed: &Confirmed,
    health: &Health,
) -> Result<u64, EngineError> {
    let hashes = Hashes::of(file, Reader::open(file.path(), health)?)?;
    let length = hashes.length;
    if hashes.whole == file.recorded_checksum() {
        confirmed.insert(hashes);
        return Ok(length);
    }
    let written = confirmed.entry_of(file);
    let may_have_foreign_part = match &written {
        Some(written) => {
            has_foreign_part(file, &written.parts, Reader::open(file.path(), health)?)?
        }
        None => true,
    };
    if may_have_foreign_part {
        health.note_doubt();
    }
    check_parts(file, length, health)?;
    if written.is_some_and(|written| written.checksum == hashes.whole) {
        return Ok(length);
    }
    health.note_doubt();
    Err(EngineError::Corrupt(
        "it does not have the checksum with which it was written".to_owned(),
    ))
}

/// Checks each block or value by its own checksum, and the file's metadata and trailer.
fn check_parts(file: &DataFile<'_>, length: u64, health: &Health) -> Result<(), EngineError> {
    let mut reader = Reader::open(file.path(), health)?;
    match file {
        DataFile::Table(table) => check_blocks(table, &mut reader)?,
        DataFile::Blobs(blobs) => check_values(blobs, &mut reader)?,
    }
    let mut tail = Vec::new();
    reader.take(TAIL_BYTES_MAX).read_to_end(&mut tail)?;
    if !is_tail_intact(&tail, length) {
        return Err(EngineError::Corrupt("its trailer is damaged".to_owned()));
    }
    Ok(())
}

/// Checks the list of the blob files that a table refers to, which has no checksum.
pub(super) fn check_links(table: &Table, exists: &dyn Fn(u64) -> bool) -> Result<(), EngineError> {
    /// The number of the file, and three counters.
    const LINK_BYTES: usize = 32;
    let Some(region) = table.regions.linked_blob_files else {
        return Ok(());
    };
    let mut bytes = vec![0; region.size() as usize];
    File::open(&*table.path)?.read_exact_at(&mut bytes, region.offset().0)?;
    let mut links = &bytes[..];
    let count = links.try_get_u32_le();
    let is_whole = count.is_ok_and(|count| count as usize == links.len() / LINK_BYTES);
    if is_whole
        && links
            .chunks_exact(LINK_BYTES)
            .all(|mut link| exists(link.get_u64_le()))
    {
        return Ok(());
    }
    let path = table.path.display();
    Err(EngineError::Corrupt(format!(
        "{path}: its list of blob files is damaged"
    )))
}

/// A table begins with the blocks of its data, its index and its filter, without gaps.
fn check_blocks(table: &Table, reader: &mut Reader<'_>) -> Result<(), EngineError> {
    let regions = &table.regions;
    let optional = [regions.index, regions.filter, regions.filter_tli];
    let present = optional.into_iter().flatten().chain([regions.tli]);
    let ends = present.map(|region| region.offset().0 + u64::from(region.size()));
    let end = ends.max().unwrap_or(0);
    let health = reader.health;
    let misplaced =
        || health.note_misplaced_blocks(format!("table {} has the blocks of another", table.id()));
    let mut bytes = Vec::with_capacity(end as usize);
    reader.take(end).read_to_end(&mut bytes)?;
    let mut rest = &bytes[..];
    let index = Pinned::load(table, &File::open(&*table.path)?);
    let mut entries = 0;
    let mut last_key = None;
    let mut first_error = None;
    while let Some((_, after_first_byte)) = rest.split_first() {
        let offset = (bytes.len() - rest.len()) as u64;
        match Block::from_reader(&mut rest, CompressionType::None) {
            Ok(block) if block.header.block_type == BlockType::Data => {
                let keys = keys_of(&DataBlock::new(block));
                let is_indexed = index
                    .as_ref()
                    .is_none_or(|index| finds_all(index, &keys, offset));
                if !is_indexed || !continues_table(table, &keys, &mut last_key) {
                    return Err(misplaced());
                }
                entries += keys.len() as u64;
            }
            Ok(_index_or_filter) => {}
            // A misdirected write tears one block, and may leave valid ones behind it.
            Err(error) => {
                first_error.get_or_insert(error);
                last_key.get_or_insert_with(|| table.metadata.key_range.min().clone());
                rest = from_next_block(after_first_byte);
            }
        }
    }
    if let Some(error) = first_error {
        return Err(fjall::Error::from(error).into());
    }
    // The list of linked blob files lies in between, and has no checksum.
    let between = regions.metadata.offset().0.saturating_sub(end);
    io::copy(&mut reader.take(between), &mut io::sink())?;
    if !has_id(reader, b"table_id", table.id())? || entries != table.metadata.item_count {
        return Err(misplaced());
    }
    if index.is_none() {
        return Err(EngineError::Corrupt("its index cannot be read".to_owned()));
    }
    Ok(())
}

/// Skips to the next bytes that begin like a block, or to the end.
fn from_next_block(bytes: &[u8]) -> &[u8] {
    let mut windows = bytes.windows(MAGIC_BYTES.len());
    let start = windows.position(|window| window == MAGIC_BYTES);
    &bytes[start.unwrap_or(bytes.len())..]
}

fn keys_of(block: &DataBlock) -> Vec<Slice> {
    let bytes = block.as_slice();
    let keys = block.iter().map(|item| {
        let prefix = item.prefix.map_or(0..0, |prefix| prefix.0..prefix.1);
        Slice::from([&bytes[prefix], &bytes[item.key.0..item.key.1]].concat())
    });
    keys.collect()
}

/// Whether the filter and the index lead to the block at `offset` for each of its keys. The
/// versions of its first key may begin in an earlier block.
fn finds_all(index: &Pinned, keys: &[Slice], offset: u64) -> bool {
    keys.iter().all(|key| match index.offset_of(key) {
        Some(indexed) if keys.first() == Some(key) => indexed <= offset,
        indexed => indexed == Some(offset),
    })
}

/// Whether the keys of a block follow `last_key` and belong to the table. It advances `last_key`.
fn continues_table(table: &Table, keys: &[Slice], last_key: &mut Option<Slice>) -> bool {
    let range = &table.metadata.key_range;
    keys.iter().all(|key| match last_key.replace(key.clone()) {
        None => key == range.min(),
        Some(last) => last <= *key && key <= range.max(),
    })
}

/// A blob file begins with its values, each behind a header and its key.
fn check_values(blobs: &BlobFile, reader: &mut Reader<'_>) -> Result<(), EngineError> {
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
        let checksum = hash_to_end(reader.by_ref().take(key_length + stored_length))?;
        if checksum != recorded {
            return Err(damaged());
        }
    }
    let mut magic = [0; 4];
    reader.read_exact(&mut magic)?;
    if &magic != b"META" || !has_id(reader, b"id", blobs.id())? {
        return Err(EngineError::Corrupt("its metadata is wrong".to_owned()));
    }
    Ok(())
}

/// Reads the block of metadata, and returns whether this property is the number of the file.
fn has_id(reader: &mut Reader<'_>, property: &[u8], id: u64) -> Result<bool, EngineError> {
    let block = Block::from_reader(reader, CompressionType::None).map_err(fjall::Error::from)?;
    if block.header.block_type != BlockType::Meta {
        return Ok(false);
    }
    let stored = DataBlock::new(block).point_read(property, SeqNo::MAX);
    Ok(stored.is_some_and(|stored| *stored.value == id.to_le_bytes()))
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

    fn check_all_parts(engine: &FjallEngine) -> Result<(), EngineError> {
        engine.call(|open| {
            let version = open.records.tree.current_version();
            assert!(version.table_count() > 0 && version.blob_file_count() > 0);
            let tables = version.iter_tables().map(DataFile::Table);
            for file in tables.chain(version.blob_files.iter().map(DataFile::Blobs)) {
                let length = std::fs::metadata(file.path())?.len();
                check_parts(&file, length, &engine.health)?;
            }
            Ok(())
        })
    }

    #[test]
    fn all_parts_of_an_intact_file_are_valid() {
        let directory = tempfile::tempdir().unwrap();
        let engine = FjallEngine::open_without_background_compaction(directory.path()).unwrap();
        let item = |number: usize| {
            let value = Bytes::from(vec![7; number % 1_100]);
            (Bytes::from(format!("key-{number:05}")), Some(value))
        };
        for _run in 0..6 {
            engine.ingest(&mut (0..5_000).map(item)).unwrap();
        }
        check_all_parts(&engine).unwrap();
        // Compaction writes tables whose filters have partitions.
        engine.compact().unwrap();
        check_all_parts(&engine).unwrap();
    }

    #[test]
    fn a_damaged_end_and_the_content_of_another_file_are_damage() {
        let directory = tempfile::tempdir().unwrap();
        let engine = FjallEngine::open_without_background_compaction(directory.path()).unwrap();
        for key in ["a", "b"] {
            let item = (Bytes::from(key), Some(Bytes::from(vec![7; 2_000])));
            engine.ingest(&mut std::iter::once(item)).unwrap();
        }
        let version = engine.call(|open| Ok(open.records.tree.current_version()));
        let version = version.unwrap();
        let tables: Vec<_> = version.iter_tables().map(DataFile::Table).collect();
        let blobs: Vec<_> = version.blob_files.iter().map(DataFile::Blobs).collect();
        for files in [tables, blobs] {
            let file = &files[0];
            let intact = std::fs::read(file.path()).unwrap();
            let flipped = |from_end: usize| {
                let mut bytes = intact.clone();
                bytes[intact.len() - from_end] ^= 0x80;
                bytes
            };
            let truncated = intact[..intact.len() - 1].to_vec();
            let other = std::fs::read(files[1].path()).unwrap();
            // fjall does not use the last 8 bytes.
            let cases = (9..300).map(flipped).chain([truncated, other]);
            for (case, bytes) in cases.enumerate() {
                std::fs::write(file.path(), &bytes).unwrap();
                let checked = check_parts(file, bytes.len() as u64, &engine.health);
                assert!(checked.is_err_and(|error| error.is_damage()), "case {case}");
            }
        }
    }

    #[test]
    fn no_key_reads_as_absent_once_a_check_or_a_scan_has_met_the_blocks_of_another_table() {
        for (is_scanned, start) in [(false, 0), (false, 512), (false, 8_192), (true, 0)] {
            let directory = tempfile::tempdir().unwrap();
            let engine = FjallEngine::open_without_background_compaction(directory.path()).unwrap();
            for prefix in ["a", "b"] {
                let item = |number| (format!("{prefix}{number:04}").into(), Some("value".into()));
                engine.ingest(&mut (0..5_000).map(item)).unwrap();
            }
            let version = engine.call(|open| Ok(open.records.tree.current_version()));
            let mut tables: Vec<Table> = version.unwrap().iter_tables().cloned().collect();
            tables.sort_by_key(Table::id);
            let other = std::fs::read(&*tables[0].path).unwrap();
            let mut bytes = std::fs::read(&*tables[1].path).unwrap();
            let half = bytes.len() / 2;
            bytes[start..half].copy_from_slice(&other[start..half]);
            std::fs::write(&*tables[1].path, bytes).unwrap();

            let error = if is_scanned {
                engine.scan(b"a", b"c", 10_000, 1 << 20).unwrap_err()
            } else {
                engine.check_file(FileId(tables[1].id())).unwrap_err()
            };
            assert!(error.is_damage());
            assert!(engine.get(b"b0001").unwrap_err().is_damage());
            assert_eq!(engine.get_without_waiting(b"b0001"), None);
        }
    }

    #[test]
    fn foreign_blocks_are_damage_even_if_their_keys_are_in_order() {
        for is_filter in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let engine = FjallEngine::open_without_background_compaction(directory.path()).unwrap();
            // The two tables have the same layout, and the same first and last keys.
            for suffix in ['a', 'b'] {
                let item = |number| {
                    let suffix = if (1..4_999).contains(&number) {
                        suffix
                    } else {
                        '-'
                    };
                    (format!("{number:04}{suffix}").into(), Some("value".into()))
                };
                engine.ingest(&mut (0..5_000).map(item)).unwrap();
            }
            let version = engine.call(|open| Ok(open.records.tree.current_version()));
            let tables: Vec<Table> = version.unwrap().iter_tables().cloned().collect();
            let regions = &tables[1].regions;
            let overwritten = if is_filter {
                let filter = regions.filter.unwrap();
                let start = filter.offset().0 as usize;
                start..start + filter.size() as usize
            } else {
                0..regions.index.unwrap_or(regions.tli).offset().0 as usize
            };
            let other = std::fs::read(&*tables[0].path).unwrap();
            let mut bytes = std::fs::read(&*tables[1].path).unwrap();
            bytes[overwritten.clone()].copy_from_slice(&other[overwritten]);
            std::fs::write(&*tables[1].path, bytes).unwrap();

            let checked = engine.check_file(FileId(tables[1].id()));
            assert!(checked.unwrap_err().is_damage());
            assert!(engine.get(b"0001a").unwrap_err().is_damage());
        }
    }
}
