//! The recorded checksums that are known to be right.
//!
//! After a short write, as on a disk that is full for a moment, lsm-tree 3.1.10 records a wrong
//! checksum for the file. So a mismatch proves damage only if the file has matched before. The
//! compaction thread reads each new file back, usually from the page cache, to establish that.
//!
//! **Invariant**: a checksum is listed only if a whole file has had it. That stays true for ever,
//! and random bytes equal no checksum. So the list needs no sync and no checksum of its own: if it
//! is lost, outdated or damaged, no intact file counts as damaged.
//!
//! ```text
//! confirmed   format 1 | for each file: checksum 16 | hash of its headers 8
//! ```

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut};
use fjall::{AbstractTree, Keyspace};
use lsm_tree::Checksum;
use parking_lot::Mutex;

use super::checksums::DataFile;
use super::hashes::Hashes;

const FILE: &str = "confirmed";
const FORMAT_1: u8 = 1;
const ENTRY_BYTES: usize = 24;

/// One call reads back about this much. After an upgrade all files are new, and compaction must not
/// wait for them.
const READ_BACK_BYTES_MAX: u64 = 128 * 1024 * 1024;

pub(super) struct Confirmed {
    path: PathBuf,
    checksums: Mutex<Checksums>,
}

#[derive(Default)]
struct Checksums {
    /// Each with the hash of its file's headers.
    right: HashMap<u128, u64>,
    /// Their files were read back since the start, and did not match.
    unmatched: HashSet<u128>,
    is_unsaved: bool,
}

impl Confirmed {
    pub(super) fn load(keyspace: &Path) -> Confirmed {
        let path = keyspace.join(FILE);
        let bytes = fs::read(&path).unwrap_or_default();
        let entries = bytes.strip_prefix(&[FORMAT_1]).unwrap_or_default();
        let decode = |mut entry: &[u8]| (entry.get_u128_le(), entry.get_u64_le());
        let checksums = Checksums {
            right: entries.chunks_exact(ENTRY_BYTES).map(decode).collect(),
            ..Checksums::default()
        };
        Confirmed {
            path,
            checksums: Mutex::new(checksums),
        }
    }

    /// The hash of the headers of the file with this checksum, if that is confirmed.
    pub(super) fn headers_of(&self, checksum: Checksum) -> Option<u64> {
        self.checksums
            .lock()
            .right
            .get(&checksum.into_u128())
            .copied()
    }

    /// A file has matched its recorded checksum.
    pub(super) fn insert(&self, hashes: &Hashes) {
        if let Some(headers) = hashes.headers {
            let mut checksums = self.checksums.lock();
            let before = checksums.right.insert(hashes.whole, headers);
            checksums.is_unsaved |= before != Some(headers);
        }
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
            .retain(|checksum, _| present.contains(checksum));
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
        if is_unmatched || self.headers_of(recorded).is_some() {
            return 0;
        }
        let hashed = File::open(file.path()).and_then(|content| Hashes::of(file, content));
        match &hashed {
            Ok(hashes) if hashes.whole == recorded.into_u128() => self.insert(hashes),
            _ => _ = self.checksums.lock().unmatched.insert(recorded.into_u128()),
        }
        hashed.map_or(0, |hashes| hashes.length)
    }

    fn save(&self, right: &HashMap<u128, u64>) -> io::Result<()> {
        let mut bytes = vec![FORMAT_1];
        for (checksum, headers) in right {
            bytes.put_u128_le(*checksum);
            bytes.put_u64_le(*headers);
        }
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&self.path)?;
        file.write_all(&bytes)?;
        file.set_len(bytes.len() as u64)
    }
}
