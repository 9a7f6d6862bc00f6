//! Holds a replica's transaction until it is complete.
//!
//! **Invariant**: its file takes at most half of the free space above the disk reserve. A longer
//! transaction ends the link, and the full copy that follows needs no file.

use std::io::{self, Write};
use std::path::Path;

use mds_transfer::Error;
use tempfile::SpooledTempFile;

use crate::App;
use crate::database::Reading;

/// A longer transaction waits in a file. The disk is checked again after each such length.
const BYTES_IN_MEMORY_MAX: usize = 8 * 1024 * 1024;

const NO_ROOM: &str = "this node has no disk space for a large transaction, so the replica needs a \
    new copy";

fn gauge(app: &App, name: &str) -> Option<u64> {
    let samples = app.database.samples();
    match samples.iter().find(|sample| sample.name == name)?.reading {
        Reading::Gauge(bytes) => Some(bytes as u64),
        _ => None,
    }
}

/// The free space below which the node refuses new data.
pub fn disk_reserve_bytes(app: &App) -> u64 {
    gauge(app, "disk_reserve_bytes").unwrap_or(0)
}

/// The free space above the reserve. It is unlimited on a node that does not measure its disk.
pub(super) fn spare_disk_bytes(app: &App) -> u64 {
    let free = gauge(app, "disk_free_bytes");
    free.map_or(u64::MAX, |free| {
        free.saturating_sub(disk_reserve_bytes(app))
    })
}

pub(super) struct Spool<F> {
    pub(super) file: SpooledTempFile,
    bytes: usize,
    allowed_bytes: usize,
    spare_disk_bytes: F,
}

impl<F: Fn() -> u64> Spool<F> {
    pub(super) fn new(directory: &Path, spare_disk_bytes: F) -> Spool<F> {
        Spool {
            file: SpooledTempFile::new_in(BYTES_IN_MEMORY_MAX, directory),
            bytes: 0,
            allowed_bytes: BYTES_IN_MEMORY_MAX,
            spare_disk_bytes,
        }
    }
}

impl<F: Fn() -> u64> Write for Spool<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let needed = (self.bytes + bytes.len()).next_multiple_of(BYTES_IN_MEMORY_MAX);
        // The measurement may be older than the file, so all of the file counts against it.
        if needed > self.allowed_bytes && needed as u64 > (self.spare_disk_bytes)() / 2 {
            return Err(io::Error::other(Error::Refused(NO_ROOM.to_owned())));
        }
        self.allowed_bytes = self.allowed_bytes.max(needed);
        let count = self.file.write(bytes)?;
        self.bytes += count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_refused_before_it_takes_half_of_the_spare_disk() {
        let directory = tempfile::tempdir().unwrap();
        let mebibyte = vec![0; 1 << 20];
        for (spare_mib, accepted_mib) in [(0, 8), (40, 16)] {
            let mut spool = Spool::new(directory.path(), || spare_mib << 20);
            (0..accepted_mib).for_each(|_| spool.write_all(&mebibyte).unwrap());
            let error = spool.write_all(&mebibyte).unwrap_err();
            assert!(matches!(error.into(), Error::Refused(_)));
            assert_eq!(spool.file.is_rolled(), spare_mib > 0);
        }
    }
}
