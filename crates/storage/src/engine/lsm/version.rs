//! A version: the files that make up the content at one instant. It never changes once published.
//!
//! **Invariants**
//!
//! 1. The tables of a run are in key order, and do not overlap. So the entries of a key in one
//!    run are in one table.
//! 2. Of two entries of a key, the one in the newer run has the higher sequence number. It *hides*
//!    the other.
//! 3. The blob file of every entry that is not hidden is in the version. In the old format, that
//!    also holds for hidden entries.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::merge::Merger;
use lsm_tree::{InternalValue, SeqNo, Slice};

use super::blob::{BlobFile, BlobRef};
use super::data_file::{DataFile, Folder, TableFile, blob_file_id, blob_file_number};
use super::health::Health;
use super::limits::{BLOCK_BYTES, LEVELS};
use super::lookup::Wait;
use super::version_file::{ListedBlobFile, ListedTable, Notes, ValueCount, VersionFile};
use super::{archives, unwound_read};
use crate::engine::{EngineError, FileId};

/// The index of the oldest run of level 0.
pub(super) const LEVEL_0: usize = LEVELS - 1;

pub(super) type Run = Vec<Arc<TableFile>>;

#[derive(Clone)]
pub(super) struct Version {
    /// The number of its version file.
    pub(super) number: u64,
    /// Oldest first: levels 6 to 1, which may be empty, and then the runs of level 0. A flush only
    /// appends, so the indexes stay valid during a compaction.
    pub(super) runs: Vec<Run>,
    pub(super) blob_files: BTreeMap<u64, UsedBlobFile>,
    pub(super) notes: Notes,
}

#[derive(Clone)]
pub(super) struct UsedBlobFile {
    pub(super) file: Arc<BlobFile>,
    /// The sequence number of its run, or zero if that is from before the start.
    pub(super) written_at: SeqNo,
    /// The values to which no table refers any more.
    pub(super) stale: ValueCount,
}

/// The level of the run with this index.
pub(super) fn level_of(run: usize) -> usize {
    LEVEL_0.saturating_sub(run)
}

impl Version {
    /// Opens the listed files.
    pub(super) fn open(
        folder: &Folder,
        number: u64,
        listed: VersionFile,
    ) -> Result<Version, EngineError> {
        let open_table = |table: &ListedTable| {
            open_named(folder, FileId(table.number), || folder.open_table(*table))
        };
        let mut runs = vec![Run::new(); LEVEL_0];
        for (index, level) in listed.levels.iter().rev().enumerate() {
            for run in level.iter().rev() {
                let run = run.iter().map(open_table).collect::<Result<Run, _>>()?;
                // fjall allows several runs in any level. Such a run, and all newer ones, move up.
                if index < LEVEL_0 && runs.len() == LEVEL_0 && runs[index].is_empty() {
                    runs[index] = run;
                } else {
                    runs.push(run);
                }
            }
        }
        let mut blob_files = BTreeMap::new();
        for (number, ListedBlobFile { checksum, stale }) in listed.blob_files {
            let open = || folder.open_blob_file(number, checksum);
            let file = open_named(folder, blob_file_id(number), open)?;
            blob_files.insert(
                number,
                UsedBlobFile {
                    file,
                    written_at: 0,
                    stale,
                },
            );
        }
        let mut version = Version {
            number,
            runs,
            blob_files,
            notes: Notes::default(),
        };
        version.notes = listed.notes.unwrap_or_else(|| version.first_notes());
        Ok(version)
    }

    /// The notes on a version that fjall has written.
    fn first_notes(&self) -> Notes {
        let tables = || self.tables().map(|file| &file.table);
        let after_last_entry = tables().map(|table| table.get_highest_seqno() + 1).max();
        Notes {
            next_table: tables().map(|table| table.id() + 1).max().unwrap_or(0),
            next_blob_file: self
                .blob_files
                .keys()
                .next_back()
                .map_or(0, |last| last + 1),
            next_seqno: after_last_entry.unwrap_or(0) + 1,
            unswept: after_last_entry,
            inherited: self.files().map(|file| file.id()).collect(),
            ..Notes::default()
        }
    }

    pub(super) fn to_file(&self) -> VersionFile {
        let list_table = |file: &Arc<TableFile>| ListedTable {
            number: file.table.id(),
            checksum: file.table.checksum().into_u128(),
            seqno: file.table.global_seqno(),
        };
        let mut levels = vec![Vec::new(); LEVELS];
        for (index, run) in self.runs.iter().enumerate().rev() {
            if !run.is_empty() {
                levels[level_of(index)].push(run.iter().map(list_table).collect());
            }
        }
        let blob_files = self.blob_files.iter().map(|(number, used)| {
            (
                *number,
                ListedBlobFile {
                    checksum: used.file.checksum,
                    stale: used.stale,
                },
            )
        });
        VersionFile {
            levels,
            blob_files: blob_files.collect(),
            notes: Some(self.notes.clone()),
        }
    }

    pub(super) fn level_0_runs(&self) -> usize {
        self.runs.len() - LEVEL_0
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Arc<TableFile>> {
        self.runs.iter().flatten()
    }

    pub(super) fn files(&self) -> impl Iterator<Item = DataFile> {
        let blob_files = self.blob_files.values().map(|used| Arc::clone(&used.file));
        let tables = self.tables().cloned().map(DataFile::Table);
        tables.chain(blob_files.map(DataFile::Blobs))
    }

    pub(super) fn file(&self, id: FileId) -> Option<DataFile> {
        Some(match blob_file_number(id) {
            Some(number) => DataFile::Blobs(Arc::clone(&self.blob_files.get(&number)?.file)),
            None => DataFile::Table(Arc::clone(self.tables().find(|file| file.id() == id)?)),
        })
    }

    /// The value of an entry that is neither hidden nor a removal.
    pub(super) fn value_of(&self, entry: InternalValue, wait: Wait) -> Result<Bytes, EngineError> {
        match BlobRef::of(&entry)? {
            Some(place) => self.read_blob(&entry.key.user_key, place, wait),
            // A short value would keep its whole block in memory.
            None if entry.value.len() < BLOCK_BYTES as usize => {
                Ok(Bytes::copy_from_slice(&entry.value))
            }
            None => Ok(Bytes::from_owner(entry.value)),
        }
    }

    pub(super) fn read_blob(
        &self,
        key: &[u8],
        place: BlobRef,
        wait: Wait,
    ) -> Result<Bytes, EngineError> {
        match self.blob_files.get(&place.file) {
            Some(used) => used.file.read(key, place, wait),
            None => Err(EngineError::Corrupt(format!(
                "a table refers to the unknown blob file {}",
                place.file
            ))),
        }
    }
}

/// All entries of these runs from the key `from` on, in key order, and for each key newest first.
pub(super) fn entries_in<'a>(
    runs: &'a [Run],
    from: Slice,
    to: Bound<Slice>,
    health: &'a Health,
) -> impl Iterator<Item = Result<InternalValue, EngineError>> {
    entries_through(runs, from, to, health, |file, range| {
        file.table.range(range)
    })
}

/// As [`entries_in`]. `scan` reads a range of one table.
pub(super) fn entries_through<'a, I>(
    runs: &'a [Run],
    from: Slice,
    to: Bound<Slice>,
    health: &'a Health,
    scan: impl Fn(&'a Arc<TableFile>, (Bound<Slice>, Bound<Slice>)) -> I + Copy,
) -> impl Iterator<Item = Result<InternalValue, EngineError>>
where
    I: Iterator<Item = lsm_tree::Result<InternalValue>>,
{
    let readers = runs.iter().filter(|run| !run.is_empty()).map(|run| {
        let later = &run[run.partition_point(|file| *file.last_key() < from)..];
        let count = later.partition_point(|file| match &to {
            Bound::Included(last) => file.first_key() <= last,
            Bound::Excluded(end) => file.first_key() < end,
            Bound::Unbounded => true,
        });
        let range = (Bound::Included(from.clone()), to.clone());
        later[..count].iter().flat_map(move |file| {
            scan(file, range.clone()).map(move |entry| check_owner(entry?, file, health))
        })
    });
    Merger::new(readers.collect()).map(|entry| Ok(entry?))
}

/// A key outside the range of its table comes from a block of another.
fn check_owner(
    entry: InternalValue,
    file: &TableFile,
    health: &Health,
) -> lsm_tree::Result<InternalValue> {
    if (file.first_key()..=file.last_key()).contains(&&entry.key.user_key) {
        return Ok(entry);
    }
    health.note_misplaced_blocks(format!(
        "table {} has the blocks of another",
        file.table.id()
    ));
    Err(lsm_tree::Error::Unrecoverable)
}

/// Opens a file that may be damaged. The error names it.
fn open_named<T>(
    folder: &Folder,
    file: FileId,
    open: impl FnOnce() -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    unwound_read(open).map_err(|error| {
        let path = folder.path_of(file);
        let what = match error {
            EngineError::Io(error) if error.kind() == ErrorKind::NotFound => {
                "is missing".to_owned()
            }
            // The reader has sought a place before the start of the file.
            EngineError::Io(error) if error.kind() == ErrorKind::InvalidInput => {
                "is truncated".to_owned()
            }
            error if !error.is_damage() => return error,
            _ if !archives::has_trailer(&path) => "is truncated, or its end is damaged".to_owned(),
            EngineError::Corrupt(what) => format!("is damaged: {what}"),
            error => format!("cannot be read ({error})"),
        };
        EngineError::Corrupt(format!("{} {what}", path.display()))
    })
}

/// Adds tables to a run, none of whose tables they overlap.
pub(super) fn insert_in_order(run: &mut Run, tables: Run) {
    for table in tables {
        let index = run.partition_point(|other| other.first_key() < table.first_key());
        run.insert(index, table);
    }
}
