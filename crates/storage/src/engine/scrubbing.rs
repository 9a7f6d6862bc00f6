//! How the scrub checks the whole files of an engine, and what those checks have shown.

use super::{EngineError, Visitor};

/// Whether a read that succeeds returns what was written. Ordinary damage does not change this,
/// because the reads that meet it fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Trust {
    /// Reads would report existing keys as absent, so all calls fail.
    Unusable,
    /// A file has changed in a way that reads may not notice. That may be a flipped bit in a
    /// header, so calls go on. It may also be an older value, so the store reads only what has no
    /// other copy, and a salvage keeps nothing.
    Doubtful,
    /// Nothing suggests otherwise.
    #[default]
    Full,
}

/// The number by which an engine knows one of its data files.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FileId(pub u64);

/// The checks of an engine's files. The defaults describe an engine without checksums of whole
/// files.
pub trait Scrubbing {
    /// Whether compaction has met damage, which no caller has seen as an error.
    fn has_met_damage(&self) -> bool {
        false
    }

    /// What the checks of its files have shown so far.
    fn trust(&self) -> Trust {
        Trust::Full
    }

    /// The files that have a checksum of their whole content.
    fn files(&self) -> Result<Vec<FileId>, EngineError> {
        Ok(Vec::new())
    }

    /// Reads one of these files past all caches, and fails if it is damaged. Returns its length, or
    /// zero if compaction has replaced it.
    fn check_file(&self, _file: FileId) -> Result<u64, EngineError> {
        Ok(0)
    }

    /// As [`Engine::visit`](super::Engine::visit), for the pages of a scan in key order. It checks
    /// whole files with the same reads. `None` if the engine has no such scan.
    fn visit_to_scrub(
        &self,
        _from: &[u8],
        _to: &[u8],
        _visitor: Visitor<'_>,
    ) -> Option<Result<bool, EngineError>> {
        None
    }

    /// Whether such pages have found a file intact since the last call for it.
    fn take_scrubbed(&self, _file: FileId) -> bool {
        false
    }

    /// A file that such pages have not found intact. [`Scrubbing::check_file`] tells why.
    fn take_suspect_file(&self) -> Option<FileId> {
        None
    }
}

/// For LevelDB, whose checksums cover only single blocks.
pub(super) struct NoScrubbing;

impl Scrubbing for NoScrubbing {}
