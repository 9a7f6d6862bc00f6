//! The mark of an engine: how far the store has changed it. The engines on disk keep it in a cell
//! among their own files, so it goes back in time with them.
//!
//! It is no key, because a key beyond all partitions would make all sorted runs overlap.
//!
//! ```text
//! cell of: segment 8 | step 4 | the engine's own version, or zero 8
//! ```

use std::io;
use std::path::Path;

use bytes::{Buf, BufMut};
use mds_disk::cell::{CellError, DurableCell};
use mds_disk::{RealDisk, is_media_error};

use super::EngineError;

const CELL: &str = "mark";

/// A place in the history of an engine. Later places compare as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Mark {
    /// The engine has ingested this WAL segment and all earlier ones.
    pub segment: u64,
    /// Counts the other changes since then, such as the steps of a wipe.
    pub step: u32,
}

impl Mark {
    /// The mark after a change that is no flush.
    pub(crate) fn next_step(self) -> Mark {
        Mark {
            step: self.step.saturating_add(1),
            ..self
        }
    }

    pub(crate) fn put(self, out: &mut impl BufMut) {
        out.put_u64_le(self.segment);
        out.put_u32_le(self.step);
    }

    pub(crate) fn take(bytes: &mut impl Buf) -> Option<Mark> {
        Some(Mark {
            segment: bytes.try_get_u64_le().ok()?,
            step: bytes.try_get_u32_le().ok()?,
        })
    }
}

/// The content of the cell.
#[derive(Clone, Copy, Default)]
pub(super) struct MarkFile {
    pub(super) mark: Mark,
    /// The version of the engine's list of files when the mark was set, if it numbers them.
    pub(super) version: u64,
}

impl MarkFile {
    /// All zeroes if there is no cell, and `None` if it is damaged.
    pub(super) fn read(directory: &Path) -> Result<Option<MarkFile>, EngineError> {
        let bytes = match DurableCell::new(CELL).read(&RealDisk::new(directory.to_owned())) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(Some(MarkFile::default())),
            Err(CellError::Io { source, .. }) if !is_media_error(&source) => {
                return Err(source.into());
            }
            Err(error) => {
                tracing::warn!(%error, "cannot check whether the engine has gone back in time");
                return Ok(None);
            }
        };
        let mut rest = &bytes[..];
        let fields = Mark::take(&mut rest).zip(rest.try_get_u64_le().ok());
        Ok(fields.map(|(mark, version)| MarkFile { mark, version }))
    }

    pub(super) fn write(self, directory: &Path) -> Result<(), EngineError> {
        let mut bytes = Vec::new();
        self.mark.put(&mut bytes);
        bytes.put_u64_le(self.version);
        let written = DurableCell::new(CELL).write(&RealDisk::new(directory.to_owned()), &bytes);
        written.map_err(|error| match error {
            CellError::Io { source, .. } => source.into(),
            error => io::Error::other(error).into(),
        })
    }
}
