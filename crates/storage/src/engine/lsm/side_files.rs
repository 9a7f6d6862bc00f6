//! A folder of small files that each describe one data file, and are named by its checksum.
//!
//! They can be computed again, so they are not synced, and a damaged one counts as missing.
//!
//! ```text
//! content | XXH3 of the content 8
//! ```

use std::collections::HashSet;
use std::path::PathBuf;
use std::{fs, io};

use bytes::BufMut;
use xxhash_rust::xxh3::xxh3_64;

use crate::engine::directory::entries;

pub(super) struct SideFiles {
    folder: PathBuf,
}

impl SideFiles {
    pub(super) fn new(folder: PathBuf) -> SideFiles {
        SideFiles { folder }
    }

    pub(super) fn has(&self, checksum: u128) -> bool {
        self.path_of(checksum).exists()
    }

    pub(super) fn read(&self, checksum: u128) -> Option<Vec<u8>> {
        let bytes = fs::read(self.path_of(checksum)).ok()?;
        let (content, own_checksum) = bytes.split_last_chunk()?;
        (xxh3_64(content) == u64::from_le_bytes(*own_checksum)).then(|| content.to_vec())
    }

    pub(super) fn write(&self, checksum: u128, mut content: Vec<u8>) -> io::Result<()> {
        content.put_u64_le(xxh3_64(&content));
        fs::create_dir_all(&self.folder)?;
        fs::write(self.path_of(checksum), content).inspect_err(|_| self.remove(checksum))
    }

    pub(super) fn remove(&self, checksum: u128) {
        // The next start tries again.
        let _ = fs::remove_file(self.path_of(checksum));
    }

    pub(super) fn retain(&self, checksums: &HashSet<u128>) {
        for entry in entries(&self.folder).unwrap_or_default() {
            let name = entry.file_name().unwrap_or_default().to_string_lossy();
            if let Ok(checksum) = u128::from_str_radix(&name, 16)
                && !checksums.contains(&checksum)
            {
                self.remove(checksum);
            }
        }
    }

    fn path_of(&self, checksum: u128) -> PathBuf {
        self.folder.join(format!("{checksum:032x}"))
    }
}
