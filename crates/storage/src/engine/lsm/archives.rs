//! Checks the table, blob and version files before the library sfa parses them.
//!
//! Each is an archive that ends with a table of contents. sfa allocates as many entries as that
//! table declares before it verifies the checksum, so a damaged count would abort the process.
//!
//! ```text
//! contents  "TOC!" | count 4 | entries
//! trailer   "SFA!" | version 1 | checksum type 1 | checksum 16 | contents offset 8 | length 8
//! ```

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Buf;
use xxhash_rust::xxh3::xxh3_128;

use super::strays::has_number_as_name;
use super::{BLOBS_DIRECTORY, TABLES_DIRECTORY};
use crate::engine::EngineError;

const TRAILER_BYTES: u64 = 38;
const OFFSET_IN_TRAILER: u64 = 22;

/// Refuses an archive below `directory` that declares more entries than it has bytes for. All other
/// damage, and files that a crash has cut short, show when a listed file is opened.
pub(super) fn check_all(directory: &Path) -> Result<(), EngineError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            // Another program's directory may not be readable.
            let name = entry.file_name();
            if name == TABLES_DIRECTORY || name == BLOBS_DIRECTORY || has_number_as_name(&path) {
                check_all(&path)?;
            }
        } else if declared(&path).is_some_and(|(entries, bytes)| u64::from(entries) > bytes) {
            return Err(EngineError::Corrupt(format!(
                "the table of contents of {} is damaged",
                path.display()
            )));
        }
    }
    Ok(())
}

/// Whether a file ends as an archive does.
pub(super) fn has_trailer(path: &Path) -> bool {
    declared(path).is_some()
}

/// The number of entries that an archive declares, and the bytes from them to its trailer.
fn declared(path: &Path) -> Option<(u32, u64)> {
    let file = File::open(path).ok()?;
    let trailer = file.metadata().ok()?.len().checked_sub(TRAILER_BYTES)?;
    let contents = u64::from_le_bytes(read_at(&file, trailer + OFFSET_IN_TRAILER)?);
    let bytes = trailer.checked_sub(contents)?;
    let is_archive = read_at(&file, trailer)? == *b"SFA!" && read_at(&file, contents)? == *b"TOC!";
    let entries = u32::from_le_bytes(read_at(&file, contents + 4)?);
    is_archive.then_some((entries, bytes))
}

/// Whether the last bytes of a file are a table of contents, and the trailer that describes it.
pub(super) fn is_tail_intact(tail: &[u8], file_length: u64) -> bool {
    let Some((contents, trailer)) = tail.split_last_chunk::<{ TRAILER_BYTES as usize }>() else {
        return false;
    };
    let Some(mut fields) = trailer.strip_prefix(b"SFA!\x01\x00") else {
        return false;
    };
    let checksum = fields.get_u128_le();
    let offset = fields.get_u64_le();
    checksum == xxh3_128(contents) && Some(offset) == file_length.checked_sub(tail.len() as u64)
}

fn read_at<const BYTES: usize>(file: &File, offset: u64) -> Option<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    file.read_exact_at(&mut bytes, offset).ok()?;
    Some(bytes)
}
