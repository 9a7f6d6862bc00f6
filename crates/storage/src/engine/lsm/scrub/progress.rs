//! Reads a file from the disk in many steps, from its start on, and hashes it.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;

use mds_disk::UncachedReader;
use xxhash_rust::xxh3::Xxh3Default;

use super::Ending;
use crate::engine::EngineError;
use crate::engine::lsm::data_file::DataFile;

/// The size of one read.
const CHUNK_BYTES: u64 = 128 * 1024;

#[derive(Default)]
pub(super) struct Progress {
    hasher: Xxh3Default,
    hashed_bytes: u64,
    /// The last of those bytes.
    unread: VecDeque<u8>,
}

impl Progress {
    /// The offset of the next byte.
    pub(super) fn position(&self) -> u64 {
        self.hashed_bytes - self.unread.len() as u64
    }

    /// The rest of the file. It is read ahead.
    pub(super) fn rest<'a>(&'a mut self, file: &'a DataFile) -> Content<'a> {
        Content {
            progress: self,
            end: file.bytes(),
            file,
        }
    }

    /// Has `read` take all of a range, which does not begin before the position. No buffer is kept.
    pub(super) fn read_range<T>(
        &mut self,
        file: &DataFile,
        range: Range<u64>,
        read: impl FnOnce(&mut Content<'_>) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let gap_bytes = range.start - self.position();
        let mut content = Content {
            progress: self,
            end: range.end,
            file,
        };
        io::copy(&mut content.by_ref().take(gap_bytes), &mut io::sink())?;
        let found = read(&mut content)?;
        self.unread.shrink_to_fit();
        Ok(found)
    }

    /// Hashes the rest of the file.
    pub(super) fn finish(&mut self, file: &DataFile) -> Ending {
        let is_read = io::copy(&mut self.rest(file), &mut io::sink()).is_ok();
        let length = file.path().metadata().map(|metadata| metadata.len());
        let has_length = length.is_ok_and(|length| length == self.hashed_bytes);
        if is_read && has_length && self.hasher.digest128() == file.recorded_checksum() {
            Ending::Intact
        } else {
            Ending::Suspect
        }
    }
}

/// The bytes of a file from the position to `end`.
pub(super) struct Content<'a> {
    progress: &'a mut Progress,
    file: &'a DataFile,
    end: u64,
}

impl Read for Content<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let progress = &mut *self.progress;
        let offset = progress.hashed_bytes;
        if progress.unread.is_empty() && offset < self.end {
            let mut chunk = vec![0; CHUNK_BYTES.min(self.end - offset) as usize];
            UncachedReader::read_part(self.file.path(), offset, &mut chunk)?;
            progress.hasher.update(&chunk);
            progress.hashed_bytes += chunk.len() as u64;
            progress.unread = chunk.into();
        }
        progress.unread.read(buffer)
    }
}
