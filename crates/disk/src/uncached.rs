//! Reading what the device holds of a file, where the page cache could hide damage.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;

use crate::direct::{BLOCK_BYTES, set_direct};

/// The size of one read. A sync of the WAL may have to wait for it.
const CHUNK_BYTES: usize = 256 * 1024;

/// Reads a file from its start with direct I/O, which neither uses nor changes the page cache. A
/// file system without direct I/O is read through its cache.
pub struct UncachedReader {
    file: File,
    is_direct: bool,
    /// One block longer than a chunk, so that it contains an aligned one.
    memory: Vec<u8>,
    /// The part of the memory that was not returned yet.
    unread: Range<usize>,
}

impl UncachedReader {
    /// Opens the file.
    ///
    /// # Errors
    /// Those of [`File::open`].
    pub fn open(path: &Path) -> io::Result<UncachedReader> {
        Ok(UncachedReader::with_chunks(File::open(path)?, CHUNK_BYTES))
    }

    /// Reads a part of a file, and no further block.
    ///
    /// # Errors
    /// The file cannot be read, or ends earlier.
    pub fn read_part(path: &Path, offset: u64, part: &mut [u8]) -> io::Result<()> {
        let skipped_bytes = offset % BLOCK_BYTES as u64;
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(offset - skipped_bytes))?;
        let chunk_bytes = (skipped_bytes as usize + part.len()).next_multiple_of(BLOCK_BYTES);
        let mut reader = UncachedReader::with_chunks(file, chunk_bytes);
        io::copy(&mut reader.by_ref().take(skipped_bytes), &mut io::sink())?;
        reader.read_exact(part)
    }

    fn with_chunks(file: File, chunk_bytes: usize) -> UncachedReader {
        UncachedReader {
            is_direct: set_direct(&file, true).is_ok(),
            file,
            memory: vec![0; chunk_bytes + BLOCK_BYTES],
            unread: 0..0,
        }
    }

    /// Reads the next chunk, and returns its place in the memory. It is empty at the end.
    fn read_chunk(&mut self) -> io::Result<Range<usize>> {
        let skew = self.memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        let chunk_bytes = self.memory.len() - BLOCK_BYTES;
        let buffer = &mut self.memory[skew..skew + chunk_bytes];
        loop {
            match self.file.read(buffer) {
                Ok(length) => return Ok(skew..skew + length),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The device needs another alignment, or the last read has ended within a block.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput && self.is_direct => {
                    set_direct(&self.file, false)?;
                    self.is_direct = false;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl Read for UncachedReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.unread = self.read_chunk()?;
        }
        let mut unread = &self.memory[self.unread.clone()];
        let count = unread.read(buffer)?;
        self.unread.start += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_any_length_is_read_whole_and_from_any_offset() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        for length in [0, 1, BLOCK_BYTES, CHUNK_BYTES, 2 * CHUNK_BYTES + 7] {
            let written: Vec<u8> = (0..length).map(|index| (index % 251) as u8).collect();
            std::fs::write(&path, &written).unwrap();
            let mut reader = UncachedReader::open(&path).unwrap();
            let mut read = Vec::new();
            reader.read_to_end(&mut read).unwrap();
            assert!(read == written, "{length} bytes");

            for offset in [0, length / 3, length / 2, length] {
                let mut part = vec![0; length - offset + 1];
                let beyond_end = UncachedReader::read_part(&path, offset as u64, &mut part);
                assert_eq!(beyond_end.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
                part.pop();
                UncachedReader::read_part(&path, offset as u64, &mut part).unwrap();
                assert!(part == written[offset..], "{offset} of {length} bytes");
            }
        }
    }
}
