//! Checks whole table and blob files, as the disk has them.
//!
//! A scan cannot do that. It takes blocks from the block cache and from the page cache, and reads
//! no filter. So a small database could be damaged for months, and fail only after a restart.
//!
//! **Invariants**
//!
//! 1. A file is intact if it has its recorded checksum. Otherwise it must have the checksum that
//!    was [confirmed](super::confirmed) when it was written, and all its parts must be valid.
//! 2. A damaged file leaves the engine's trust as it is only if the list of its parts shows that
//!    none of them is foreign.
//! 3. Releases before 0.5.0 confirmed no file. If a short write can have made the recorded checksum
//!    of such a file wrong, it is intact if all its parts are valid, and is confirmed then.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use lsm_tree::file::MAGIC_BYTES;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, DataBlock};
use lsm_tree::{CompressionType, SeqNo, Slice, Table};
use mds_disk::UncachedReader;

use super::archives::is_tail_intact;
use super::blob::{BlobFile, read_metadata};
use super::data_file::DataFile;
use super::hashes::{Hashes, has_foreign_part};
use super::health::Health;
use super::lookup::Pinned;
use super::tree::Tree;
use super::version::Version;
use crate::engine::EngineError;

/// More than the table of contents and the trailer need.
const TAIL_BYTES_MAX: u64 = 64 * 1024;

/// The sizes of lsm-tree's write buffers.
const TABLE_BUFFER_BYTES: u32 = 65_535;
const BLOB_BUFFER_BYTES: u32 = 8 * 1024;

/// Checks a file of this version, and returns its length. A file that cannot be read is damaged,
/// whatever the error, unless that is a shortage.
pub(super) fn check(file: &DataFile, version: &Version, tree: &Tree) -> Result<u64, EngineError> {
    let named = |what: String| EngineError::Corrupt(format!("{}: {what}", file.path().display()));
    match check_content(file, version, tree) {
        Err(EngineError::Corrupt(what)) => Err(named(what)),
        Err(error) if error.is_damage() => Err(named(error.to_string())),
        Err(error) if error.shortage().is_none() && !tree.health.is_closing() => {
            Err(named(format!("it cannot be read ({error})")))
        }
        checked => checked,
    }
}

fn check_content(file: &DataFile, version: &Version, tree: &Tree) -> Result<u64, EngineError> {
    let health = &*tree.health;
    let recorded = file.recorded_checksum();
    let hashes = Hashes::of(file, Reader::open(file.path(), health)?)?;
    if hashes.whole != recorded {
        let written = tree.confirmed.entry_of(file);
        if let Some(written) = &written
            && has_foreign_part(file, &written.parts, Reader::open(file.path(), health)?)?
        {
            health.note_doubt();
        }
        check_parts(file, hashes.length, health).inspect_err(|error| {
            if written.is_none() && error.is_damage() {
                health.note_doubt();
            }
        })?;
        let is_as_written = match written {
            Some(written) => written.checksum == hashes.whole,
            None => {
                version.notes.inherited.contains(&file.id()) && has_unbuffered_part(file, &hashes)
            }
        };
        if !is_as_written {
            health.note_doubt();
            let what = "it does not have the checksum with which it was written";
            return Err(EngineError::Corrupt(what.to_owned()));
        }
    }
    tree.confirmed.insert(recorded, &hashes);
    Ok(hashes.length)
}

/// Whether lsm-tree has written a part past its buffer. Only then can a short write make it hash
/// some bytes twice.
fn has_unbuffered_part(file: &DataFile, hashes: &Hashes) -> bool {
    let DataFile::Table(file) = file else {
        return hashes.longest_part_bytes() >= BLOB_BUFFER_BYTES;
    };
    let regions = &file.table.regions;
    let optional = [regions.index, regions.filter, regions.filter_tli];
    let present = optional
        .into_iter()
        .flatten()
        .chain([regions.tli, regions.metadata]);
    let mut sizes = present
        .map(|region| region.size())
        .chain([hashes.longest_part_bytes()]);
    sizes.any(|bytes| bytes >= TABLE_BUFFER_BYTES)
}

/// Checks each block or value by its own checksum, and the file's metadata and trailer.
fn check_parts(file: &DataFile, length: u64, health: &Health) -> Result<(), EngineError> {
    let mut reader = Reader::open(file.path(), health)?;
    match file {
        DataFile::Table(file) => check_blocks(&file.table, &mut reader)?,
        DataFile::Blobs(blobs) => check_values(blobs, &mut reader)?,
    }
    let mut tail = Vec::new();
    reader.take(TAIL_BYTES_MAX).read_to_end(&mut tail)?;
    if !is_tail_intact(&tail, length) {
        return Err(EngineError::Corrupt("its trailer is damaged".to_owned()));
    }
    Ok(())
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
        return Err(error.into());
    }
    // The list of linked blob files lies in between, and has no checksum.
    let between = regions.metadata.offset().0.saturating_sub(end);
    io::copy(&mut reader.take(between), &mut io::sink())?;
    if !has_id(reader, table.id())? || entries != table.metadata.item_count {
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
    blobs
        .walk(&mut *reader)
        .try_for_each(|value| value.map(drop))?;
    read_metadata(reader, blobs.number).map(drop)
}

/// Reads the block of metadata, and returns whether it has this number of a table.
fn has_id(reader: &mut Reader<'_>, id: u64) -> Result<bool, EngineError> {
    let block = Block::from_reader(reader, CompressionType::None)?;
    if block.header.block_type != BlockType::Meta {
        return Ok(false);
    }
    let stored = DataBlock::new(block).point_read(b"table_id", SeqNo::MAX);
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

    use super::super::LsmEngine;
    use super::super::limits::SEPARATED_BYTES_MIN;
    use super::*;
    use crate::engine::{Engine, FileId, Scrubbing};

    fn check_all_parts(engine: &LsmEngine) -> Result<(), EngineError> {
        engine.call(|open| {
            let version = open.tree.version();
            assert!(!version.blob_files.is_empty());
            for file in version.files() {
                let length = std::fs::metadata(file.path())?.len();
                check_parts(&file, length, &engine.health)?;
            }
            Ok(())
        })
    }

    #[test]
    fn all_parts_of_an_intact_file_are_valid() {
        let directory = tempfile::tempdir().unwrap();
        let engine = LsmEngine::open_without_background_compaction(directory.path()).unwrap();
        let item = |number: usize| {
            let length = if number < 9 {
                SEPARATED_BYTES_MIN
            } else {
                number % 1_100
            };
            let value = Bytes::from(vec![7; length]);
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
        let engine = LsmEngine::open_without_background_compaction(directory.path()).unwrap();
        for key in ["a", "b"] {
            let item = (
                Bytes::from(key),
                Some(Bytes::from(vec![7; SEPARATED_BYTES_MIN])),
            );
            engine.ingest(&mut std::iter::once(item)).unwrap();
        }
        let version = engine.call(|open| Ok(open.tree.version()));
        let version = version.unwrap();
        let files: Vec<DataFile> = version.files().collect();
        // Two tables, and two blob files.
        for files in files.chunks(2) {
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
            let engine = LsmEngine::open_without_background_compaction(directory.path()).unwrap();
            for prefix in ["a", "b"] {
                let item = |number| (format!("{prefix}{number:04}").into(), Some("value".into()));
                engine.ingest(&mut (0..5_000).map(item)).unwrap();
            }
            let version = engine.call(|open| Ok(open.tree.version()));
            let mut tables: Vec<Table> = version
                .unwrap()
                .tables()
                .map(|file| file.table.clone())
                .collect();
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
            assert_eq!(engine.try_get(b"b0001", super::super::tests::NO_WAIT), None);
        }
    }

    #[test]
    fn foreign_blocks_are_damage_even_if_their_keys_are_in_order() {
        for is_filter in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let engine = LsmEngine::open_without_background_compaction(directory.path()).unwrap();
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
            let version = engine.call(|open| Ok(open.tree.version()));
            let tables: Vec<Table> = version
                .unwrap()
                .tables()
                .map(|file| file.table.clone())
                .collect();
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
