//! What each table and blob file held when it was read back after it was written.
//!
//! The recorded checksum of a file is not enough, for two reasons. It does not show whether a
//! changed file has [foreign parts](super::hashes), which reads would not notice. And releases up
//! to 0.5.0 recorded a wrong one after a short write, as on a disk that is full for a moment.
//!
//! **Invariant**: an entry describes a file that has just been written, or has passed its
//! [check](super::checksums). So it never confirms damage that happened while the node was stopped.
//!
//! ```text
//! confirmed/RECORDED-CHECKSUM   format 2 | the true checksum 16 | the list of the file's parts
//! ```

use std::fs::File;
use std::path::Path;

use bytes::{Buf, BufMut};

use super::data_file::DataFile;
use super::hashes::Hashes;
use super::side_files::SideFiles;

const FORMAT_2: [u8; 1] = [2];

/// A file as it was written.
pub(super) struct Entry {
    pub(super) checksum: u128,
    pub(super) parts: Vec<u8>,
}

/// The entries of one keyspace.
pub(super) struct Confirmed {
    pub(super) files: SideFiles,
}

impl Confirmed {
    pub(super) fn new(keyspace: &Path) -> Confirmed {
        Confirmed {
            files: SideFiles::new(keyspace.join("confirmed")),
        }
    }

    /// What the file held when it was written, if that is known.
    pub(super) fn entry_of(&self, file: &DataFile) -> Option<Entry> {
        let bytes = self.files.read(file.recorded_checksum())?;
        let mut fields = bytes.strip_prefix(&FORMAT_2)?;
        Some(Entry {
            checksum: fields.try_get_u128_le().ok()?,
            parts: fields.to_vec(),
        })
    }

    /// The file with this recorded checksum is intact.
    pub(super) fn insert(&self, recorded: u128, hashes: &Hashes) {
        let mut bytes = FORMAT_2.to_vec();
        bytes.put_u128_le(hashes.whole);
        bytes.put_slice(&hashes.parts);
        if self.files.read(recorded).as_ref() != Some(&bytes)
            && let Err(error) = self.files.write(recorded, bytes)
        {
            tracing::warn!(
                %error,
                "cannot store the checksums of an engine file: if that file is damaged before the \
                 next scrub, a repair will have to fetch all partitions"
            );
        }
    }

    /// Gives a file its entry, if it has none. Returns the bytes read. Damage is left to the scrub.
    pub(super) fn read_back(&self, file: &DataFile) -> u64 {
        let recorded = file.recorded_checksum();
        if self.files.has(recorded) {
            return 0;
        }
        if let Ok(hashes) = File::open(file.path()).and_then(|content| Hashes::of(file, content))
            && hashes.whole == recorded
        {
            self.insert(recorded, &hashes);
        }
        file.bytes()
    }
}
