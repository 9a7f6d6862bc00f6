//! The version file: the list of all tables and blob files, in fjall's format.
//!
//! It is an archive of named sections, with little-endian numbers:
//!
//! ```text
//! format_version  3, or 128 once the conversion has begun
//! tables          levels 1 | for each level: runs 1 | for each run, newest first: tables 4
//!                 | for each table: number 8 | 0 | checksum 16 | sequence number 8
//! blob_files      files 4 | for each: number 8 | 0 | checksum 16
//! blob_gc_stats   files 4 | for each: number 8 | stale values 4 | their bytes 8 | the same 8
//! mydatastore     next table 8 | next blob file 8 | next sequence number 8 | unswept, or zero 8
//!                 | inherited files 4 | 8 each | unconverted files 4 | 8 each
//! ```
//!
//! **Invariants**
//!
//! 1. fjall itself, and so release 0.5.0, reads format 3. It ignores and drops the last section.
//! 2. Releases up to 0.5.0 let the number of runs in level 0 wrap around. The decoder takes the
//!    number with which the section parses to its exact end, so no run is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Write};

use bytes::{Buf, BufMut};
use lsm_tree::SeqNo;

use super::limits::LEVELS;
use crate::engine::{EngineError, FileId};

const FJALL_FORMAT: u8 = 3;
/// Far from the numbers that fjall will use.
const CONVERTED_FORMAT: u8 = 128;

const XXH3: u8 = 0;
const TREE_WITH_BLOB_FILES: u8 = 1;
const NOTES: &str = "mydatastore";

/// The bytes of a run of one table.
const RUN_BYTES_MIN: usize = 4 + 8 + 1 + 16 + 8;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct VersionFile {
    /// The runs of each level, newest first.
    pub(super) levels: Vec<Vec<Vec<ListedTable>>>,
    pub(super) blob_files: BTreeMap<u64, ListedBlobFile>,
    /// `None` if fjall has written the file.
    pub(super) notes: Option<Notes>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ListedTable {
    pub(super) number: u64,
    pub(super) checksum: u128,
    /// It is added to the sequence number of each entry.
    pub(super) seqno: SeqNo,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ListedBlobFile {
    pub(super) checksum: u128,
    /// The values to which no table refers any more.
    pub(super) stale: ValueCount,
}

/// Some values of a blob file.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct ValueCount {
    pub(super) values: u64,
    pub(super) bytes: u64,
}

impl std::ops::AddAssign for ValueCount {
    fn add_assign(&mut self, other: ValueCount) {
        self.values += other.values;
        self.bytes += other.bytes;
    }
}

/// What the engine records beside fjall's lists.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Notes {
    /// No number is used twice: a hidden entry may still refer to a deleted blob file.
    pub(super) next_table: u64,
    pub(super) next_blob_file: u64,
    pub(super) next_seqno: SeqNo,
    /// The sequence number of the last deletion, if deleted values may still be on disk.
    pub(super) unswept: Option<SeqNo>,
    /// Whether the conversion has begun, after which 0.5.0 no longer opens the directory.
    pub(super) has_new_format: bool,
    /// The files whose checksums an earlier release has recorded.
    pub(super) inherited: BTreeSet<FileId>,
    /// The files that the conversion has still to rewrite.
    pub(super) unconverted: BTreeSet<FileId>,
}

impl VersionFile {
    pub(super) fn encode(&self) -> Result<Vec<u8>, EngineError> {
        let format = match &self.notes {
            Some(notes) if notes.has_new_format => CONVERTED_FORMAT,
            _ => FJALL_FORMAT,
        };
        let mut sections = vec![
            ("format_version", vec![format]),
            ("tree_type", vec![TREE_WITH_BLOB_FILES]),
            ("level_count", vec![LEVELS as u8]),
            ("filter_hash_type", vec![XXH3]),
            ("tables", self.encode_tables()?),
            ("blob_files", self.encode_blob_files()?),
            ("blob_gc_stats", self.encode_stale()?),
        ];
        if let Some(notes) = &self.notes {
            sections.push((NOTES, notes.encode()?));
        }
        let mut archive = sfa::Writer::from_writer(Cursor::new(Vec::new()));
        for (name, content) in sections {
            archive.start(name)?;
            archive.write_all(&content)?;
        }
        Ok(archive.into_inner()?.into_inner())
    }

    fn encode_tables(&self) -> io::Result<Vec<u8>> {
        let mut out = vec![LEVELS as u8];
        for runs in &self.levels {
            // It wraps only in a store that came with too many runs, until they are merged.
            out.put_u8(runs.len() as u8);
            for run in runs {
                put_count(&mut out, run.len())?;
                for table in run {
                    put_file(&mut out, table.number, table.checksum);
                    out.put_u64_le(table.seqno);
                }
            }
        }
        Ok(out)
    }

    fn encode_blob_files(&self) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        put_count(&mut out, self.blob_files.len())?;
        for (number, file) in &self.blob_files {
            put_file(&mut out, *number, file.checksum);
        }
        Ok(out)
    }

    fn encode_stale(&self) -> io::Result<Vec<u8>> {
        let with_stale = self
            .blob_files
            .iter()
            .filter(|(_, file)| file.stale.values > 0);
        let mut out = Vec::new();
        put_count(&mut out, with_stale.clone().count())?;
        for (number, file) in with_stale {
            out.put_u64_le(*number);
            put_count(&mut out, file.stale.values)?;
            // Before and after fjall's own compression, which is off.
            out.put_u64_le(file.stale.bytes);
            out.put_u64_le(file.stale.bytes);
        }
        Ok(out)
    }

    /// The caller has verified the file's checksum.
    pub(super) fn decode(bytes: &[u8]) -> Result<VersionFile, EngineError> {
        let archive = sfa::Reader::from_reader(&mut Cursor::new(bytes))?;
        let section = |name: &str| {
            let entry = archive.toc().section(name.as_bytes())?;
            bytes
                .get(entry.pos() as usize..)?
                .get(..entry.len() as usize)
        };
        let has_new_format = match section("format_version") {
            Some([FJALL_FORMAT]) => false,
            Some([CONVERTED_FORMAT]) => true,
            _ => return Err(EngineError::newer()),
        };
        let decode = || {
            let notes = match section(NOTES) {
                Some(notes) => Some(Notes::decode(notes, has_new_format)?),
                None => None,
            };
            Some(VersionFile {
                levels: decode_tables(section("tables")?)?,
                blob_files: decode_blob_files(section("blob_files")?, section("blob_gc_stats")?)?,
                notes,
            })
        };
        decode().ok_or_else(|| EngineError::Corrupt("the list of tables is malformed".to_owned()))
    }
}

impl Notes {
    fn encode(&self) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        out.put_u64_le(self.next_table);
        out.put_u64_le(self.next_blob_file);
        out.put_u64_le(self.next_seqno);
        out.put_u64_le(self.unswept.unwrap_or(0));
        for files in [&self.inherited, &self.unconverted] {
            put_count(&mut out, files.len())?;
            files.iter().for_each(|file| out.put_u64_le(file.0));
        }
        Ok(out)
    }

    fn decode(mut bytes: &[u8], has_new_format: bool) -> Option<Notes> {
        let take_files = |bytes: &mut &[u8]| -> Option<BTreeSet<FileId>> {
            let count = bytes.try_get_u32_le().ok()?;
            (0..count)
                .map(|_| bytes.try_get_u64_le().ok().map(FileId))
                .collect()
        };
        Some(Notes {
            next_table: bytes.try_get_u64_le().ok()?,
            next_blob_file: bytes.try_get_u64_le().ok()?,
            next_seqno: bytes.try_get_u64_le().ok()?,
            unswept: Some(bytes.try_get_u64_le().ok()?).filter(|seqno| *seqno > 0),
            has_new_format,
            inherited: take_files(&mut bytes)?,
            unconverted: take_files(&mut bytes)?,
        })
    }
}

fn decode_tables(section: &[u8]) -> Option<Vec<Vec<Vec<ListedTable>>>> {
    let (stored_runs, lists) = section.strip_prefix(&[LEVELS as u8])?.split_first()?;
    let possible_runs = usize::from(*stored_runs)..=lists.len() / RUN_BYTES_MIN;
    possible_runs.step_by(256).find_map(|level_0_runs| {
        let mut rest = lists;
        let mut levels = vec![take_runs(&mut rest, level_0_runs)?];
        for _ in 1..LEVELS {
            let runs = rest.try_get_u8().ok()?;
            levels.push(take_runs(&mut rest, runs.into())?);
        }
        rest.is_empty().then_some(levels)
    })
}

fn take_runs(bytes: &mut &[u8], runs: usize) -> Option<Vec<Vec<ListedTable>>> {
    let take_run = |_| {
        let tables = bytes.try_get_u32_le().ok().filter(|tables| *tables > 0)?;
        let take_table = |_| {
            let (number, checksum) = take_file(bytes)?;
            let seqno = bytes.try_get_u64_le().ok()?;
            Some(ListedTable {
                number,
                checksum,
                seqno,
            })
        };
        (0..tables).map(take_table).collect()
    };
    (0..runs).map(take_run).collect()
}

fn decode_blob_files(mut list: &[u8], mut stats: &[u8]) -> Option<BTreeMap<u64, ListedBlobFile>> {
    let mut files = BTreeMap::new();
    for _ in 0..list.try_get_u32_le().ok()? {
        let (number, checksum) = take_file(&mut list)?;
        let stale = ValueCount::default();
        files.insert(number, ListedBlobFile { checksum, stale });
    }
    for _ in 0..stats.try_get_u32_le().ok()? {
        let number = stats.try_get_u64_le().ok()?;
        let values = stats.try_get_u32_le().ok()?.into();
        let bytes = stats.try_get_u64_le().ok()?;
        let _compressed_bytes = stats.try_get_u64_le().ok()?;
        if let Some(file) = files.get_mut(&number) {
            file.stale = ValueCount { values, bytes };
        }
    }
    Some(files)
}

fn put_count(out: &mut Vec<u8>, count: impl TryInto<u32>) -> io::Result<()> {
    let too_many = |_| io::Error::other("a count in the list of tables exceeds 32 bits");
    out.put_u32_le(count.try_into().map_err(too_many)?);
    Ok(())
}

fn put_file(out: &mut Vec<u8>, number: u64, checksum: u128) {
    out.put_u64_le(number);
    out.put_u8(XXH3);
    out.put_u128_le(checksum);
}

fn take_file(bytes: &mut &[u8]) -> Option<(u64, u128)> {
    let number = bytes.try_get_u64_le().ok()?;
    *bytes = bytes.strip_prefix(&[XXH3])?;
    Some((number, bytes.try_get_u128_le().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_runs_is_read_back() {
        for runs in (0..800).chain([5_000]) {
            let table = |number| ListedTable {
                number,
                checksum: 0,
                seqno: number,
            };
            let run = |number: u64| vec![table(number); 1 + number as usize % 3];
            let mut levels = vec![Vec::new(); LEVELS];
            levels[0] = (0..runs).map(run).collect();
            levels[LEVELS - 1] = (0..runs % 2).map(run).collect();
            let stale = ValueCount {
                values: runs,
                bytes: 9 * runs,
            };
            let notes = Notes {
                next_table: 1,
                next_blob_file: 2,
                next_seqno: 3,
                unswept: Some(4),
                has_new_format: runs % 2 == 0,
                inherited: [FileId(5)].into(),
                unconverted: [FileId(6), FileId(7)].into(),
            };
            let file = VersionFile {
                levels,
                blob_files: [(7, ListedBlobFile { checksum: 8, stale })].into(),
                notes: (runs % 3 == 0).then_some(notes),
            };
            assert_eq!(VersionFile::decode(&file.encode().unwrap()).unwrap(), file);
        }
    }
}
