//! Why the store refused or failed, by what the caller can do about it.

use std::io;
use std::sync::Arc;

use mds_disk::frame::HeaderError;
use mds_disk::{Shortage, is_media_error};
use mds_types::{DecodeError, planted};

use crate::engine::EngineError;

/// Why the store refused or failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// An earlier failure left the disk in doubt; the store answers nothing more. Restart the node:
    /// it then recovers from what is really on disk.
    #[error("the store stopped after a failure ({cause}); repair the disk and restart the node")]
    Poisoned {
        /// The first failure, for people.
        cause: Arc<str>,
    },
    /// The disk is full. Nothing was changed and nothing is lost; try again when there is room.
    #[error("the disk is full; free some space")]
    Full,
    /// The system is short of something else than room. Nothing was changed and nothing is lost;
    /// try again later.
    #[error("{of}")]
    Short {
        /// What there is too little of.
        of: Shortage,
    },
    /// The background flush is behind. Nothing was changed; shed load and try again.
    #[error("{frozen} memtables are waiting to be flushed; the disk is too slow for this load")]
    Behind {
        /// Tables that wait.
        frozen: usize,
    },
    /// A vote on several keys is not known to be decided here, so that nobody may pass on what it
    /// has stored. Try again in a moment.
    #[error("a Paxos round on several keys is not decided yet")]
    Undecided,
    /// A committed batch replaces a record that cannot be read and may be newer. The batch is still
    /// pending; try again later.
    #[error("a committed batch stays in the WAL, because a record that it replaces cannot be read")]
    BatchDeferred,
    /// A record beyond a limit. Nothing of its batch was written.
    #[error("record {index} of the batch: {what}")]
    Limit {
        /// Its place in the batch, from 0.
        index: usize,
        /// What is wrong with it.
        what: &'static str,
    },
    /// Stored bytes are damaged or missing. Let this node join as a new one, with an empty data
    /// directory, or restore the named file.
    #[error("{file} is corrupt at byte {offset}: {what}")]
    Corrupt {
        /// Path within the data directory, or what stands for it.
        file: String,
        /// Offset of the damage, in bytes.
        offset: u64,
        /// What is wrong.
        what: String,
    },
    /// A part of the store is intact, but shows an earlier state than the rest.
    #[error(
        "{part} is older than the rest of the store: {evidence}. A part of the data directory was \
         restored, or the disk has lost writes. Put the current files back, or restore the whole \
         directory from one copy, or restore a backup into a new cluster"
    )]
    RolledBack {
        /// Its path within the data directory.
        part: &'static str,
        /// What shows that.
        evidence: String,
    },
    /// The engine failed.
    #[error(transparent)]
    Engine(EngineError),
    /// The disk failed.
    #[error("cannot {doing}: {source}")]
    Io {
        /// What was tried, with the file's name.
        doing: String,
        /// The disk's answer.
        source: io::Error,
    },
}

impl StoreError {
    /// The error for a failed disk operation; a shortage has a name of its own.
    pub(crate) fn io(doing: impl Into<String>, source: io::Error) -> StoreError {
        if let Some(shortage) = Shortage::of(&source) {
            return StoreError::short(shortage);
        }
        StoreError::Io {
            doing: doing.into(),
            source,
        }
    }

    /// The error for a failed read from `offset` of a file. An unreadable sector is damage.
    pub(crate) fn read(file: &str, offset: usize, source: io::Error) -> StoreError {
        match is_media_error(&source) {
            true => StoreError::corrupt(file, offset, format!("it cannot be read ({source})")),
            false => StoreError::io(format!("read {file}"), source),
        }
    }

    pub(crate) fn short(of: Shortage) -> StoreError {
        match of {
            Shortage::Room => StoreError::Full,
            of => StoreError::Short { of },
        }
    }

    /// What there is too little of, if that is all. Nothing has changed then, and the same may
    /// succeed later.
    pub fn shortage(&self) -> Option<Shortage> {
        match self {
            StoreError::Full => Some(Shortage::Room),
            StoreError::Short { of } => Some(*of),
            _ => None,
        }
    }

    /// Whether stored bytes are missing, unreadable, fail their checksum or make no sense. Reading
    /// them again will not help.
    pub fn is_damage(&self) -> bool {
        match self {
            StoreError::Corrupt { .. } | StoreError::RolledBack { .. } => true,
            StoreError::Engine(error) => error.is_damage(),
            _ => false,
        }
    }

    /// Whether a read has failed for a reason that may concern only what was read: damage, or an
    /// I/O error. Other records may still be readable.
    pub fn is_unreadable(&self) -> bool {
        matches!(
            self,
            StoreError::Corrupt { .. } | StoreError::Engine(_) | StoreError::Io { .. }
        )
    }

    /// The error for damaged bytes.
    pub(crate) fn corrupt(
        file: impl Into<String>,
        offset: usize,
        what: impl Into<String>,
    ) -> StoreError {
        StoreError::Corrupt {
            file: file.into(),
            offset: offset as u64,
            what: what.into(),
        }
    }

    /// Refuses a store of which this part has gone back in time.
    pub(crate) fn refuse_rollback(part: &'static str, evidence: String) -> Result<(), StoreError> {
        planted!(RollbackUnnoticed => return Ok(()));
        Err(StoreError::RolledBack { part, evidence })
    }

    /// The error for a file with a bad header.
    pub(crate) fn header(file: &str, error: HeaderError) -> StoreError {
        match error {
            HeaderError::UnknownFormat(_) => StoreError::newer(file, error),
            error => StoreError::corrupt(file, 0, error.to_string()),
        }
    }

    /// The error for a stored record that cannot be read.
    pub(crate) fn record(file: &str, offset: usize, error: DecodeError) -> StoreError {
        StoreError::corrupt(file, offset, error.to_string())
    }

    /// The error for sound bytes of a later format: `why` says so. Nothing is damaged.
    pub(crate) fn newer(
        file: &str,
        why: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> StoreError {
        StoreError::Io {
            doing: format!("read {file}"),
            source: io::Error::new(io::ErrorKind::Unsupported, why),
        }
    }
}

impl From<EngineError> for StoreError {
    fn from(error: EngineError) -> StoreError {
        match error.shortage() {
            Some(shortage) => StoreError::short(shortage),
            None => StoreError::Engine(error),
        }
    }
}
