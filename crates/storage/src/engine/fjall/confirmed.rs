//! The recorded checksums that are known to be right.
//!
//! After a short write, as on a disk that is full for a moment, lsm-tree 3.1.10 records a wrong
//! checksum for the file. So a mismatch proves damage only if the file has matched before. The
//! compaction thread reads each new file back, usually from the page cache, to establish that.
//!
//! **Invariant**: the folder has an entry for a checksum only if a whole file has had it, which
//! stays true for ever. So an entry needs no sync and no checksum of its own: if it is lost,
//! outdated or damaged, no intact file counts as damaged, and the scrub writes it again.
//!
//! ```text
//! confirmed/CHECKSUM   format 1 | the list of the file's parts, as in `hashes`
//! ```

use std::collections::HashSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use fjall::{AbstractTree, Keyspace};
use parking_lot::Mutex;

use super::checksums::DataFile;
use super::hashes::{Hashes, LISTED_PART_BYTES};
use crate::engine::directory::entries;

const FOLDER: &str = "confirmed";
const FORMAT_1: [u8; 1] = [1];

/// One call reads back about this much. After an upgrade all files are new, and compaction must not
/// wait for them.
const READ_BACK_BYTES_MAX: u64 = 128 * 1024 * 1024;

pub(super) struct Confirmed {
    folder: PathBuf,
    /// The recorded checksums of the files that [`Confirmed::update`] has handled since the start.
    handled: Mutex<HashSet<u128>>,
}

impl Confirmed {
    pub(super) fn new(keyspace: &Path) -> Confirmed {
        Confirmed {
            folder: keyspace.join(FOLDER),
            handled: Mutex::default(),
        }
    }

    fn path_of(&self, checksum: u128) -> PathBuf {
        self.folder.join(format!("{checksum:032x}"))
    }

    /// The parts of the file with this checksum, if that is confirmed.
    pub(super) fn parts_of(&self, checksum: u128) -> Option<Vec<u8>> {
        let entry = fs::read(self.path_of(checksum)).ok()?;
        Some(entry.strip_prefix(&FORMAT_1)?.to_vec())
    }

    /// A file has matched its recorded checksum.
    pub(super) fn insert(&self, hashes: &Hashes) {
        if self.parts_of(hashes.whole).as_ref() == Some(&hashes.parts) {
            return;
        }
        // It usually exists, and otherwise the write fails too.
        let _ = fs::create_dir(&self.folder);
        let entry = [&FORMAT_1[..], &hashes.parts].concat();
        if let Err(error) = fs::write(self.path_of(hashes.whole), entry) {
            tracing::debug!(%error, "cannot record that a file has matched its checksum");
        }
    }

    /// Reads new files back, and removes the entries of those that are gone.
    pub(super) fn update(&self, records: &Keyspace) {
        let mut handled = self.handled.lock();
        let version = records.tree.current_version();
        let tables = version.iter_tables().map(DataFile::Table);
        let blobs = version.blob_files.iter().map(DataFile::Blobs);
        let mut present = HashSet::new();
        let mut bytes_read = 0;
        for file in tables.chain(blobs) {
            let checksum = file.recorded_checksum().into_u128();
            present.insert(checksum);
            if bytes_read < READ_BACK_BYTES_MAX && handled.insert(checksum) {
                bytes_read += self.read_back_if_new(&file);
            }
        }
        if !handled.is_subset(&present) {
            handled.retain(|checksum| present.contains(checksum));
            self.remove_all_but(&present);
        }
    }

    /// Returns the number of bytes read. Damage is left to the scrub.
    fn read_back_if_new(&self, file: &DataFile<'_>) -> u64 {
        let recorded = file.recorded_checksum().into_u128();
        let entry_bytes = FORMAT_1.len() as u64 + file.part_count() * LISTED_PART_BYTES as u64;
        if fs::metadata(self.path_of(recorded)).is_ok_and(|entry| entry.len() == entry_bytes) {
            return 0;
        }
        let Ok(hashes) = File::open(file.path()).and_then(|content| Hashes::of(file, content))
        else {
            return 0;
        };
        if hashes.whole == recorded {
            self.insert(&hashes);
        }
        hashes.length
    }

    fn remove_all_but(&self, present: &HashSet<u128>) {
        for entry in entries(&self.folder).unwrap_or_default() {
            let name = entry.file_name().unwrap_or_default().to_string_lossy();
            if let Ok(checksum) = u128::from_str_radix(&name, 16)
                && !present.contains(&checksum)
            {
                // The next compaction tries again.
                let _ = fs::remove_file(self.path_of(checksum));
            }
        }
    }
}
