//! How the store watches and steers the compaction of an engine.

use std::sync::Arc;

use bytes::Bytes;

use super::EngineError;
use crate::pace::Pace;

/// Gives a stored value its current form, or returns `None` to leave it as it is.
pub type Recode = fn(&[u8]) -> Option<Bytes>;

/// Estimates for metrics and health. An engine that cannot tell leaves them at zero.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Backlog {
    /// Bytes of overwritten and deleted values in the current files.
    pub garbage_bytes: u64,
    /// Bytes of overwritten and deleted values that stay on disk for a snapshot.
    pub snapshot_bytes: u64,
    /// The compaction debt: bytes that have to be merged or moved before compaction can rest.
    pub debt_bytes: u64,
    /// Bytes of files that the [conversion](Compaction::convert) has still to rewrite.
    pub unconverted_bytes: u64,
    /// Whether compaction cannot go on, for lack of space or because of a damaged file.
    pub is_stalled: bool,
}

/// The background work of an engine. The defaults describe an engine that shows none of it.
pub trait Compaction {
    /// Gives up compatibility with release 0.5.0, durably, and starts or resumes the conversion of
    /// older files: in the background, each of their values passes through `recode`. The caller
    /// repeats this after each start. An engine that has nothing to convert ignores it.
    fn convert(&self, _recode: Recode) -> Result<(), EngineError> {
        Ok(())
    }

    /// Its garbage and its compaction debt. It reads no file, and does not wait.
    fn backlog(&self) -> Backlog {
        Backlog::default()
    }

    /// Lets compaction pause between small pieces of its work. It is called once at most.
    fn set_pace(&self, _pace: Arc<dyn Pace>) {}

    /// Whether the engine is compacting now, so that a run that can wait had better wait.
    fn is_compacting(&self) -> bool {
        false
    }
}

/// For LevelDB, which compacts out of sight, and for the engine in memory.
pub(super) struct NoCompaction;

impl Compaction for NoCompaction {}
