//! Checks whole files while the scrub reads their records, so that it reads the data once.
//!
//! The scrub scans a partition page by page, in key order. Tables and blob files have that order
//! too. So the scan takes their blocks and values from the disk, past all caches, and hashes each
//! file from its start to its end. The scrub then leaves out its next [check](super::checksums) of
//! that file.
//!
//! **Invariants**
//!
//! 1. The scan shows what an ordinary one shows. Whatever is out of order or fails is read in the
//!    ordinary way.
//! 2. A check is left out only if all bytes of the file were read from the disk since the last one,
//!    and have its recorded checksum.
//! 3. The scan never decides that a file is damaged. It only names it for a check.
//! 4. No file stays open between two pages.

mod progress;
mod table;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use lsm_tree::{InternalValue, SeqNo};
use parking_lot::Mutex;

use self::progress::Progress;
use self::table::{Cursor, TableScan};
use super::blob::BlobRef;
use super::data_file::{DataFile, blob_file_id};
use super::lookup::Wait;
use super::snapshot::{live_of, show_all};
use super::tree::Tree;
use super::version::{Version, entries_through};
use crate::engine::{EngineError, FileId, Visitor};

/// A shorter file is simply read twice.
const FILE_BYTES_MIN: u64 = 1 << 20;

/// To catch up with the scan, at most so much of a file is read at once.
const GAP_BYTES_MAX: u64 = 4 << 20;

/// The tables that are being hashed. Each has a buffer, and a scan needs one for each run.
const CURSORS_MAX: usize = 32;

/// The last values of a blob file may be garbage, which no scan reads. So the file is hashed to its
/// end once only one part in so many is left.
const BLOB_REST_PART: u64 = 16;

/// How far the files have been hashed. All of it can be lost.
#[derive(Default)]
pub(super) struct Scrubbed(Mutex<State>);

#[derive(Default)]
struct State {
    /// The least recently used is first.
    tables: VecDeque<(FileId, Cursor)>,
    blob_files: BTreeMap<FileId, Progress>,
    ended: BTreeMap<FileId, Ending>,
    suspects: BTreeSet<FileId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Intact,
    Suspect,
}

impl Scrubbed {
    /// Whether the file was found intact since the last call. Its hash then begins again.
    pub(super) fn take_intact(&self, file: FileId) -> bool {
        let mut state = self.0.lock();
        state.tables.retain(|(table, _)| *table != file);
        state.blob_files.remove(&file);
        state.suspects.remove(&file);
        state.ended.remove(&file) == Some(Ending::Intact)
    }

    pub(super) fn take_suspect(&self) -> Option<FileId> {
        self.0.lock().suspects.pop_first()
    }

    /// Forgets the files that compaction has replaced.
    pub(super) fn retain(&self, files: &[FileId]) {
        let files = BTreeSet::from_iter(files);
        let mut state = self.0.lock();
        state.tables.retain(|(file, _)| files.contains(file));
        state.blob_files.retain(|file, _| files.contains(file));
        state.ended.retain(|file, _| files.contains(file));
    }

    fn wants(&self, file: &DataFile) -> bool {
        file.bytes() >= FILE_BYTES_MIN && !self.0.lock().ended.contains_key(&file.id())
    }

    fn end(&self, file: FileId, ending: Ending) {
        let mut state = self.0.lock();
        state.ended.insert(file, ending);
        if ending == Ending::Suspect {
            state.suspects.insert(file);
        }
    }

    fn take_cursor(&self, file: FileId) -> Option<Cursor> {
        let tables = &mut self.0.lock().tables;
        let index = tables.iter().position(|(table, _)| *table == file)?;
        tables.remove(index).map(|(_, cursor)| cursor)
    }

    fn keep_cursor(&self, file: FileId, cursor: Cursor) {
        let tables = &mut self.0.lock().tables;
        tables.retain(|(table, _)| *table != file);
        if tables.len() == CURSORS_MAX {
            tables.pop_front();
        }
        tables.push_back((file, cursor));
    }

    /// The value of an entry, if it is the next one of its blob file.
    fn next_blob(&self, entry: &InternalValue, version: &Version) -> Option<Bytes> {
        let place = BlobRef::of(entry).ok()??;
        let id = blob_file_id(place.file);
        let file = version.file(id).filter(|file| self.wants(file))?;
        let DataFile::Blobs(blobs) = &file else {
            return None;
        };
        let key = &entry.key.user_key;
        let extent = place.extent(key);
        let mut progress = {
            let blob_files = &mut self.0.lock().blob_files;
            let position = blob_files.get(&id).map_or(0, Progress::position);
            let gap_bytes = extent.start.checked_sub(position)?;
            if gap_bytes > GAP_BYTES_MAX {
                return None;
            }
            blob_files.remove(&id).unwrap_or_default()
        };
        let value = progress.read_range(&file, extent, |content| {
            blobs.read_from(content, key, place)
        });
        let rest_bytes = file.bytes().saturating_sub(progress.position());
        if value.is_err() {
            self.end(id, Ending::Suspect);
        } else if rest_bytes <= file.bytes() / BLOB_REST_PART {
            self.end(id, progress.finish(&file));
        } else {
            self.0.lock().blob_files.insert(id, progress);
        }
        value.ok()
    }
}

/// [`Scrubbing::visit_to_scrub`](crate::engine::Scrubbing::visit_to_scrub).
pub(super) fn visit(
    tree: &Tree,
    from: &[u8],
    to: &[u8],
    visitor: Visitor<'_>,
) -> Result<bool, EngineError> {
    let version = tree.version();
    let runs = if from < to { &version.runs[..] } else { &[] };
    let scrubbed = &tree.scrubbed;
    let end = Bound::Excluded(to.into());
    let entries = entries_through(runs, from.into(), end, &tree.health, |file, _| {
        TableScan::new(scrubbed, file, from.into(), to.into())
    });
    let value_of = |entry: InternalValue| match scrubbed.next_blob(&entry, &version) {
        Some(value) => Ok(value),
        None => version.value_of(entry, Wait::Yes),
    };
    let live = live_of(entries, SeqNo::MAX, from, to, &tree.health);
    show_all(live, value_of, visitor)
}
