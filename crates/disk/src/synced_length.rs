//! A side file that records how much of a log is known to be durable.
//!
//! A log that was truncated, or whose last sectors read as zeroes, looks like one that a crash has
//! torn. Only a length that is stored elsewhere tells them apart. The WAL, the ledger and Raft's
//! log each have such a file.
//!
//! ```text
//! (log number 8 | length 8 | checksum 8)*      the last valid entry counts
//! ```
//!
//! **Invariants**
//!
//! 1. An entry is written after the sync that it reports. It is a lower bound however old it is, so
//!    the side file is never synced, and a failed write is ignored.
//! 2. A log is replaced by a shorter one of the same number only after [`SyncedLength::forget`].
//! 3. A side file that is missing or damaged proves nothing, and is no error.

use std::io;

use xxhash_rust::xxh3::xxh3_64;

use crate::{Disk, DiskFile};

const ENTRY_BYTES: usize = 24;

/// The file starts over at this size, so it needs one block of the disk.
const FILE_BYTES_MAX: u64 = 4_096 - ENTRY_BYTES as u64;

/// A place in a sequence of numbered log files. Later places compare as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LogPosition {
    /// The number of the file.
    pub number: u64,
    /// The bytes before that place, with the file's header.
    pub length: u64,
}

impl LogPosition {
    fn encode(self) -> [u8; ENTRY_BYTES] {
        let mut entry = [0; ENTRY_BYTES];
        entry[..8].copy_from_slice(&self.number.to_le_bytes());
        entry[8..16].copy_from_slice(&self.length.to_le_bytes());
        let checksum = xxh3_64(&entry[..16]);
        entry[16..].copy_from_slice(&checksum.to_le_bytes());
        entry
    }

    fn decode(entry: &[u8]) -> Option<LogPosition> {
        let (number, rest) = entry.split_first_chunk()?;
        let position = LogPosition {
            number: u64::from_le_bytes(*number),
            length: u64::from_le_bytes(*rest.first_chunk()?),
        };
        (position.encode() == entry).then_some(position)
    }
}

/// The writer of a side file.
pub struct SyncedLength {
    path: &'static str,
    /// `None` before the first entry, and after a failed write.
    file: Option<Box<dyn DiskFile>>,
    last: Option<LogPosition>,
}

impl SyncedLength {
    /// Leaves the file as it is until the first entry.
    pub fn new(path: &'static str) -> SyncedLength {
        SyncedLength {
            path,
            file: None,
            last: None,
        }
    }

    /// The last position in the side file at `path`, if it has one.
    pub fn read(disk: &dyn Disk, path: &str) -> Option<LogPosition> {
        let bytes = disk.read(path).unwrap_or_default();
        let (entries, _) = bytes.as_chunks::<ENTRY_BYTES>();
        entries
            .iter()
            .rev()
            .find_map(|entry| LogPosition::decode(entry))
    }

    /// Checks a log that is intact up to `end` against its side file at `path`.
    ///
    /// # Errors
    /// What is missing, if the log was durable beyond `end`.
    pub fn check(disk: &dyn Disk, path: &str, end: LogPosition) -> Result<(), String> {
        match SyncedLength::read(disk, path) {
            Some(synced) if synced.number > end.number => Err(format!(
                "its successor with the number {} is missing",
                synced.number
            )),
            Some(synced) if synced > end => Err(format!(
                "it is intact only up to there, but was synced up to byte {}",
                synced.length
            )),
            _ => Ok(()),
        }
    }

    /// Records that the log is durable up to `synced`. False if that is no news.
    pub fn note(&mut self, disk: &dyn Disk, synced: LogPosition) -> bool {
        if self.last.replace(synced) == Some(synced) {
            return false;
        }
        if let Err(error) = self.append(disk, &synced.encode()) {
            tracing::debug!(path = self.path, %error, "cannot record the synced length of a log");
        }
        true
    }

    fn append(&mut self, disk: &dyn Disk, entry: &[u8]) -> io::Result<()> {
        let (mut file, starts_over) = match self.file.take() {
            Some(file) => {
                let is_full = file.len()? > FILE_BYTES_MAX;
                (file, is_full)
            }
            // It may end within an entry.
            None => match disk.open(self.path) {
                Ok(file) => (file, true),
                Err(_) => (disk.create(self.path)?, false),
            },
        };
        if starts_over {
            file.truncate(0)?;
        }
        file.append(entry)?;
        self.file = Some(file);
        Ok(())
    }

    /// Removes the side file, durably.
    ///
    /// # Errors
    /// If the disk fails. The old entries may still be found then.
    pub fn forget(&mut self, disk: &dyn Disk) -> io::Result<()> {
        (self.file, self.last) = (None, None);
        crate::remove_durably(disk, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FaultyDisk;

    const PATH: &str = "synced";

    fn at(number: u64, length: u64) -> LogPosition {
        LogPosition { number, length }
    }

    #[test]
    fn a_log_must_reach_the_last_entry_and_the_file_stays_small() {
        let (disk, mut side) = (FaultyDisk::new(1), SyncedLength::new(PATH));
        let is_whole = |end| SyncedLength::check(&disk, PATH, end).is_ok();
        assert!(is_whole(at(0, 0)));
        for length in 1..500 {
            assert!(side.note(&disk, at(3, length)));
            assert!(!side.note(&disk, at(3, length)));
            assert!(is_whole(at(3, length)) && is_whole(at(4, 0)));
            assert!(!is_whole(at(3, length - 1)) && !is_whole(at(2, 999)));
            assert!(disk.used_bytes() <= 4_096);
        }
        assert_eq!(disk.counts().syncs, 0);
        side.forget(&disk).unwrap();
        disk.crash();
        assert!(is_whole(at(0, 0)));
    }

    #[test]
    fn a_damaged_or_torn_entry_is_passed_over() {
        let (disk, mut side) = (FaultyDisk::new(1), SyncedLength::new(PATH));
        let is_whole = |end| SyncedLength::check(&disk, PATH, end).is_ok();
        side.note(&disk, at(1, 10));
        side.note(&disk, at(1, 20));
        assert!(disk.rot(PATH, ENTRY_BYTES as u64 + 9, 1));
        assert!(is_whole(at(1, 10)) && !is_whole(at(1, 9)));
        disk.fail_append_in(0);
        side.note(&disk, at(1, 30));
        side.note(&disk, at(1, 40));
        assert!(!is_whole(at(1, 39)));
    }
}
