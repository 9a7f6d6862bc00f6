//! The recorded checksums that are known to be right.
//!
//! After a short write, as on a disk that is full for a moment, lsm-tree 3.1.10 records a wrong
//! checksum for the file. So a mismatch proves damage only if the file has matched before. The
//! compaction thread reads each new file back, usually from the page cache, to establish that.
//!
//! **Invariant**: a checksum is listed only if a whole file has had it. That stays true for ever,
//! and random bytes equal no checksum. So the list needs no sync and no checksum of its own: if it
//! is lost, outdated or damaged, the files are only read back again.
//!
//! ```text
//! confirmed   format 1 | checksums, 16 each
//! ```

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use fjall::{AbstractTree, Keyspace};
use lsm_tree::Checksum;
use parking_lot::Mutex;

use super::checksums::{DataFile, hash_to_end};

const FILE: &str = "confirmed";
const FORMAT_1: u8 = 1;

/// One call reads back about this much. After an upgrade all files are new, and compaction must not
/// wait for them.
const READ_BACK_BYTES_MAX: u64 = 128 * 1024 * 1024;

pub(super) struct Confirmed {
    path: PathBuf,
    checksums: Mutex<Checksums>,
}

#[derive(Default)]
struct Checksums {
    right: HashSet<u128>,
    /// Their files were read back since the start, and did not match.
    unmatched: HashSet<u128>,
    is_unsaved: bool,
}

impl Confirmed {
    pub(super) fn load(keyspace: &Path) -> Confirmed {
        let path = keyspace.join(FILE);
        let bytes = fs::read(&path).unwrap_or_default();
        let entries = bytes.strip_prefix(&[FORMAT_1]).unwrap_or_default();
        let (entries, _torn_end) = entries.as_chunks();
        let checksums = Checksums {
            right: entries.iter().copied().map(u128::from_le_bytes).collect(),
            ..Checksums::default()
        };
        Confirmed {
            path,
            checksums: Mutex::new(checksums),
        }
    }

    pub(super) fn contains(&self, checksum: Checksum) -> bool {
        self.checksums.lock().right.contains(&checksum.into_u128())
    }

    /// A whole file has had this checksum.
    pub(super) fn insert(&self, checksum: Checksum) {
        let mut checksums = self.checksums.lock();
        checksums.is_unsaved |= checksums.right.insert(checksum.into_u128());
    }

    /// Reads new files back, forgets those that are gone, and saves the list.
    pub(super) fn update(&self, records: &Keyspace) {
        let version = records.tree.current_version();
        let tables = version.iter_tables().map(DataFile::Table);
        let blobs = version.blob_files.iter().map(DataFile::Blobs);
        let mut present = HashSet::new();
        let mut bytes_read = 0;
        for file in tables.chain(blobs) {
            present.insert(file.recorded_checksum().into_u128());
            if bytes_read < READ_BACK_BYTES_MAX {
                bytes_read += self.read_back_if_new(&file);
            }
        }
        let mut checksums = self.checksums.lock();
        checksums
            .right
            .retain(|checksum| present.contains(checksum));
        checksums
            .unmatched
            .retain(|checksum| present.contains(checksum));
        if checksums.is_unsaved {
            checksums.is_unsaved = self.save(&checksums.right).is_err();
        }
    }

    /// Returns the number of bytes read. Damage is left to the scrub.
    fn read_back_if_new(&self, file: &DataFile<'_>) -> u64 {
        let recorded = file.recorded_checksum();
        let is_unmatched = self
            .checksums
            .lock()
            .unmatched
            .contains(&recorded.into_u128());
        if is_unmatched || self.contains(recorded) {
            return 0;
        }
        let hashed = File::open(file.path()).and_then(hash_to_end);
        match hashed {
            Ok((checksum, _)) if checksum == recorded.into_u128() => self.insert(recorded),
            _ => _ = self.checksums.lock().unmatched.insert(recorded.into_u128()),
        }
        hashed.map_or(0, |(_, length)| length)
    }

    fn save(&self, right: &HashSet<u128>) -> io::Result<()> {
        let mut bytes = vec![FORMAT_1];
        bytes.extend(right.iter().flat_map(|checksum| checksum.to_le_bytes()));
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&self.path)?;
        file.write_all(&bytes)?;
        file.set_len(bytes.len() as u64)
    }
}
