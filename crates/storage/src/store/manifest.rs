//! The manifest: the oldest WAL segment, the run files and the engine's mark that a store must
//! find when it opens.
//!
//! Without it, a deleted segment would look flushed, and a deleted run file like an epoch without
//! writes. The newest segment is vouched for by its [synced length](mds_disk::synced_length).
//!
//! ```text
//! cell of: oldest segment 8 | (epoch 8 | segment 8)* | format 1 | mark 12
//!          | 1 if compression is allowed
//! ```
//!
//! Older releases ignore the last fields, which are shorter than a run, and do not write them.
//!
//! **Invariants**
//!
//! 1. The manifest names only durable files, and is replaced before one of them is deleted. Both
//!    happen under the flusher's lock.
//! 2. If there is no room to replace it, it is deleted, because deleting files is what makes room.
//! 3. A manifest that is missing or damaged proves nothing, and is no error.

use std::io;

use bytes::{Buf, BufMut};
use mds_disk::cell::{CellError, DurableCell, TEMPORARY_SUFFIX};
use mds_disk::datadir::MANIFEST;
use mds_disk::{Disk, Shortage, remove_durably};
use mds_types::Epoch;

use super::StoreError;
use super::shared::Shared;
use crate::engine::Mark;
use crate::runs::RunInfo;

const MARK_FORMAT_1: u8 = 1;
const ALLOWS_COMPRESSION: u8 = 1;

/// The files that a store has had.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Manifest {
    pub(super) oldest_segment: u64,
    /// The epoch and the segment of each run file.
    pub(super) runs: Vec<(Epoch, u64)>,
    /// The engine has reached at least this mark.
    pub(super) mark: Option<Mark>,
    /// See [`compression`](super::compression). It is recorded only with a mark.
    pub(super) allows_compression: bool,
}

/// The limit on run files bounds its size.
fn cell() -> DurableCell {
    DurableCell::with_bytes_max(MANIFEST, u32::MAX as usize)
}

impl Manifest {
    pub(super) fn read(disk: &dyn Disk) -> Option<Manifest> {
        let bytes = cell().read(disk).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot check whether files of the store are missing");
            None
        })?;
        let mut rest = &bytes[..];
        let oldest_segment = rest.try_get_u64_le().ok()?;
        let run = |mut entry: &[u8]| (Epoch(entry.get_u64_le()), entry.get_u64_le());
        let (runs, remainder) = rest.as_chunks::<16>();
        let mut tail = remainder.strip_prefix(&[MARK_FORMAT_1]);
        let mark = tail.as_mut().and_then(Mark::take);
        Some(Manifest {
            oldest_segment,
            runs: runs.iter().map(|bytes| run(bytes)).collect(),
            mark,
            allows_compression: mark.is_some() && tail == Some(&[ALLOWS_COMPRESSION]),
        })
    }

    pub(super) fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut bytes = self.oldest_segment.to_le_bytes().to_vec();
        for (epoch, segment) in &self.runs {
            bytes.put_u64_le(epoch.0);
            bytes.put_u64_le(*segment);
        }
        if let Some(mark) = self.mark {
            bytes.put_u8(MARK_FORMAT_1);
            mark.put(&mut bytes);
            bytes.extend(self.allows_compression.then_some(ALLOWS_COMPRESSION));
        }
        match cell().write(disk, &bytes) {
            Err(CellError::Io { source, .. }) if Shortage::of(&source).is_some() => {
                // The next write removes it too.
                let _ = disk.remove(&format!("{MANIFEST}{TEMPORARY_SUFFIX}"));
                remove_durably(disk, MANIFEST)
            }
            written => written.map_err(io::Error::other),
        }
    }
}

impl Shared {
    /// The first segment that is not flushed.
    pub(super) fn oldest_segment(&self) -> u64 {
        let tables = self.tables.read();
        let oldest = tables.frozen.front().map(|table| &**table);
        oldest.unwrap_or(&tables.active).segment()
    }

    /// Records the segments of the memtables, and the run files that `is_kept` chooses.
    ///
    /// # Errors
    /// Never a shortage: no file may be deleted after a failure.
    pub(super) fn write_manifest(
        &self,
        is_kept: impl Fn(&RunInfo) -> bool,
    ) -> Result<(), StoreError> {
        let oldest_segment = self.oldest_segment();
        let kept = self.runs.list().into_iter().filter(is_kept);
        let manifest = Manifest {
            oldest_segment,
            runs: kept.map(|info| (info.epoch, info.segment)).collect(),
            mark: Some(*self.mark.lock()),
            allows_compression: self.conversion.is_allowed(),
        };
        let doing = format!("write {MANIFEST}");
        let written = manifest.write(&*self.disk);
        written.map_err(|source| StoreError::Io { doing, source })
    }

    /// Deletes the run files that `pick` chooses, and returns their number. The caller holds the
    /// flusher's lock.
    ///
    /// # Errors
    /// A failure poisons the store.
    pub(super) fn remove_runs(&self, pick: impl Fn(&RunInfo) -> bool) -> Result<usize, StoreError> {
        if !self.runs.list().iter().any(&pick) {
            return Ok(0);
        }
        self.write_manifest(|info| !pick(info))
            .and_then(|()| self.runs.remove(&pick))
            .map_err(|error| self.poison(error.to_string()))
    }
}
