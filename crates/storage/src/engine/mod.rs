//! The engine: an ordered map on disk that takes *sorted runs* in the background.
//!
//! The log in front of it (see the store) makes writes durable and answers for what is fresh, so an
//! engine never sees single writes and is never on the path of one. It is handed whole sorted runs,
//! and asked for keys and ranges. Blocking by nature; implementations are `Send + Sync`.
//!
//! **Contract** (one conformance suite checks every engine):
//!
//! 1. [`Engine::ingest`] is durable and visible as a whole when it returns; a crash in the middle
//!    may leave any *subset* visible, and ingesting the same run again then repairs it. Later runs
//!    overwrite earlier ones **by arrival**, so the caller must keep flush order.
//! 2. [`Engine::get`], [`Engine::visit`] and [`Engine::scan`] see the latest completed ingestion,
//!    from any thread, while others ingest. A visit or a scan is of one snapshot.
//! 3. Keys are 1 to [`ENGINE_KEY_BYTES_MAX`] arbitrary bytes, values any bytes, also none; order is
//!    bytewise on keys. A run that breaks this is refused ([`EngineError::BadRun`]).
//! 4. An error is an error: a failed read is never `None`, a failed ingestion is never `Ok`. After
//!    a failed write to disk an open engine takes no further run: what a failed write left behind
//!    is unknown, and only reopening tells.
//! 5. **A shortage passes.** If all that was wanting was room, or open files and the like, for the
//!    run itself or for background work, the error says so ([`EngineError::shortage`]), reads go
//!    on, and ingesting the same run again, later, is allowed: the engine is then reopened in place
//!    ([`ReopeningEngine`]), so that the fourth clause holds. Any other failed write is final until
//!    the process ends, a failed sync above all.
//! 6. A [`Snapshot`] shows what a visit would have shown when it was taken, whatever is ingested,
//!    dropped or compacted later. It does not keep the engine open: after a closing or a reopening
//!    it fails.
//! 7. The [`Mark`] is kept with the content: files that show an earlier content show an earlier
//!    mark, or do not open.
//!
//! While an ingestion is running, a reader may see any part of its run already, key by key whole:
//! for each key the old value or the new one, never anything else.
//!
//! [`Engine`] has what both engines on disk provide. Only the default engine also lets the store
//! steer its [`Compaction`], and checks whole files for the scrub ([`Scrubbing`]).

mod compaction;
mod directory;
mod kind;
#[cfg(feature = "engine-leveldb")]
pub mod leveldb;
pub mod lsm;
mod mark;
pub mod memory;
mod on_disk;
mod purging;
mod read_pool;
mod reopen;
mod scrubbing;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use mds_disk::{Shortage, is_media_error};
use mds_types::format::NEWER;

use self::compaction::NoCompaction;
use self::scrubbing::NoScrubbing;

pub use self::compaction::{Backlog, Compaction, Recode};
pub use self::kind::{
    CACHE_BYTES_DEFAULT, EngineKind, EngineOptions, UnknownEngine, open, open_with,
};
#[cfg(feature = "engine-leveldb")]
pub use self::leveldb::LevelDbEngine;
pub use self::lsm::LsmEngine;
pub use self::mark::Mark;
pub use self::memory::MemoryEngine;
pub use self::on_disk::EnginesOnDisk;
pub(crate) use self::read_pool::ReadPool;
pub use self::reopen::{Opener, ReopeningEngine};
pub use self::scrubbing::{FileId, Scrubbing, Trust};

/// Longest key that an engine takes, in bytes; a run with a longer one is refused. The store's keys
/// are a client's key with a short prefix, well below.
pub const ENGINE_KEY_BYTES_MAX: usize = u16::MAX as usize;

/// One key and what to do with it: `Some` puts a value, `None` removes the key.
pub type RunItem = (Bytes, Option<Bytes>);

/// The keys `from <= key < to`.
pub type KeyRange = (Bytes, Bytes);

/// Is shown a key and its value, and returns whether it wants the next pair.
pub type Visitor<'a> = &'a mut dyn FnMut(&[u8], Bytes) -> bool;

/// A [`Head`] has at least so many bytes of a longer value.
pub const HEAD_BYTES: usize = 48;

/// The first bytes of a value, or all of them.
#[derive(Clone, Copy, Debug)]
pub struct Head<'a> {
    /// Those bytes.
    pub bytes: &'a [u8],
    /// The length of the whole value.
    pub value_bytes: usize,
}

impl Head<'_> {
    /// The head that is a whole value.
    pub fn of(value: &[u8]) -> Head<'_> {
        Head {
            bytes: value,
            value_bytes: value.len(),
        }
    }
}

/// Is shown a key and the head of its value, and returns whether it wants the next pair.
pub type HeadVisitor<'a> = &'a mut dyn FnMut(&[u8], Head<'_>) -> bool;

/// Why an engine failed.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The disk failed, or is full ([`EngineError::is_full`]).
    #[error("engine I/O: {0}")]
    Io(#[from] std::io::Error),
    /// Stored bytes fail their checksum or make no sense.
    #[error("engine data is corrupt: {0}")]
    Corrupt(String),
    /// The run is not strictly ascending, or a key's length is out of bounds: the caller's mistake.
    /// A part of the run may have become visible.
    #[error("the engine rejected a sorted run: {0}")]
    BadRun(String),
    /// The engine gave up (an earlier failure, a bug, a closed handle).
    #[error("engine stopped: {0}")]
    Stopped(String),
}

impl EngineError {
    /// Whether only room was wanting: the disk, or this user's share of it, is full.
    pub fn is_full(&self) -> bool {
        self.shortage() == Some(Shortage::Room)
    }

    /// What there was too little of, if that is all.
    pub fn shortage(&self) -> Option<Shortage> {
        match self {
            EngineError::Io(error) => Shortage::of(error),
            _ => None,
        }
    }

    /// For an error of a read or of opening: whether stored bytes are damaged, unreadable, or
    /// missing with the end of their file or all of it.
    pub fn is_damage(&self) -> bool {
        use std::io::ErrorKind::{NotFound, UnexpectedEof};
        match self {
            EngineError::Corrupt(_) => true,
            EngineError::Io(error) => {
                is_media_error(error) || matches!(error.kind(), NotFound | UnexpectedEof)
            }
            EngineError::BadRun(_) | EngineError::Stopped(_) => false,
        }
    }

    /// The error for files of a later format.
    fn newer() -> EngineError {
        let text = format!("the engine's files were {NEWER}");
        EngineError::Io(std::io::Error::new(std::io::ErrorKind::Unsupported, text))
    }

    /// The error of every call after `close`.
    fn closed() -> EngineError {
        EngineError::Stopped("the engine is closed".to_owned())
    }
}

/// What [`Engine::scan`] found.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct EnginePage {
    /// Keys and values, in key order.
    pub pairs: Vec<(Bytes, Bytes)>,
    /// Whether the range goes on behind them. Exact.
    pub more: bool,
}

/// Checks, key by key, that a run is what the contract asks for.
#[derive(Default)]
struct RunOrder {
    /// Empty before the first key.
    last: Vec<u8>,
}

impl RunOrder {
    /// Accepts the next key of a run, or says what is wrong with it.
    fn check(&mut self, key: &Bytes) -> Result<(), EngineError> {
        if key.is_empty() || key.len() > ENGINE_KEY_BYTES_MAX {
            return Err(EngineError::BadRun(format!(
                "a key has {} bytes; 1 to {ENGINE_KEY_BYTES_MAX} are allowed",
                key.len()
            )));
        }
        if self.last[..] >= key[..] {
            return Err(EngineError::BadRun(format!(
                "key `{}` follows `{}`, so the keys are not strictly ascending",
                key.escape_ascii(),
                self.last.escape_ascii()
            )));
        }
        self.last.clear();
        self.last.extend_from_slice(key);
        Ok(())
    }
}

/// The content of an engine at one instant. The engine keeps what it needs until it is dropped.
pub trait Snapshot: Send + Sync {
    /// As [`Engine::visit`].
    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError>;

    /// As [`Engine::get`].
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let mut found = None;
        self.visit(key, &[key, &[0]].concat(), &mut |_, value| {
            found = Some(value);
            true
        })?;
        Ok(found)
    }
}

/// What a read may cost.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimits {
    /// Whether it may wait for the disk or for a lock.
    pub may_wait: bool,
    /// An engine that stores large values apart reads none that is longer.
    pub bytes_max: usize,
}

/// An ordered map on disk. See the module's contract.
pub trait Engine: Send + Sync + 'static {
    /// The name a data directory remembers: `fjall`, `leveldb`, `memory`.
    fn name(&self) -> &'static str;

    /// Takes a run, strictly ascending by key; durable when it returns.
    fn ingest(&self, run: &mut dyn Iterator<Item = RunItem>) -> Result<(), EngineError>;

    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// As [`Engine::get`]. `None` if that would exceed the limits, and in place of any error.
    fn try_get(&self, key: &[u8], limits: ReadLimits) -> Option<Option<Bytes>> {
        limits.may_wait.then(|| self.get(key).ok())?
    }

    /// Shows the pairs with `from <= key < to`, in order and of one snapshot, until `visitor`
    /// returns false. Returns whether it left pairs unseen.
    ///
    /// Values are loaded one at a time, and only those that are shown. Closing and, in some
    /// engines, ingesting wait for it: a visitor should stop in time and continue from where it
    /// was. It must not call the engine.
    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError>;

    /// As [`Engine::visit`], for the keys alone. An engine that stores large values apart does not
    /// read them.
    fn visit_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visitor: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), EngineError> {
        self.visit(from, to, &mut |key, _| visitor(key)).map(drop)
    }

    /// As [`Engine::visit`], for the heads of the values. An engine that stores large values apart
    /// avoids reading them.
    fn visit_heads(
        &self,
        (from, to): (&[u8], &[u8]),
        visitor: HeadVisitor<'_>,
    ) -> Result<(), EngineError> {
        let visitor = &mut |key: &[u8], value: Bytes| visitor(key, Head::of(&value));
        self.visit(from, to, visitor).map(drop)
    }

    /// The first pairs with `from <= key < to`, in order and of one snapshot: up to `limit`, and no
    /// further than the pair with which their keys and values come to `bytes_max` bytes. So unless
    /// `limit` is 0 or the range is empty there is one pair at least, and never more than
    /// `bytes_max` and one pair in memory.
    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<EnginePage, EngineError> {
        let mut pairs = Vec::new();
        let mut bytes = 0usize;
        let mut refused = false;
        let unseen = self.visit(from, to, &mut |key, value| {
            refused = limit == 0;
            if refused {
                return false;
            }
            bytes = bytes.saturating_add(key.len() + value.len());
            pairs.push((Bytes::copy_from_slice(key), value));
            pairs.len() < limit && bytes < bytes_max
        })?;
        Ok(EnginePage {
            pairs,
            more: unseen || refused,
        })
    }

    /// Takes a snapshot. It reads no file, and does not wait for an ingestion that is writing one.
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, EngineError>;

    /// Removes every key with `from <= key < to` of any of these ranges, durably. They are
    /// ascending and do not overlap. As with a run, a crash in the middle may leave any subset
    /// removed.
    fn drop_ranges(&self, ranges: &[KeyRange]) -> Result<(), EngineError>;

    /// The mark that was set last: the default if there is none, and `None` if it is damaged.
    fn mark(&self) -> Result<Option<Mark>, EngineError>;

    /// Marks the present content, durably.
    fn set_mark(&self, mark: Mark) -> Result<(), EngineError>;

    /// The last run replaced values of about this many bytes with tombstones. To the engine a
    /// tombstone is an ordinary value, so only the caller knows that a purge would free space.
    fn note_superseded(&self, _bytes: u64) {}

    /// Whether the engine is behind with its background work, so that the flusher should wait.
    fn is_behind(&self) -> bool {
        false
    }

    /// An estimate of the size of the pairs with `from <= key < to`, if the engine has one. It
    /// reads no file.
    fn range_bytes(&self, _from: &[u8], _to: &[u8]) -> Option<u64> {
        None
    }

    /// Its compaction, if the store can watch and steer that.
    fn compaction(&self) -> &dyn Compaction {
        &NoCompaction
    }

    /// The checks of its whole files, if it has any.
    fn scrubbing(&self) -> &dyn Scrubbing {
        &NoScrubbing
    }

    /// Bytes on disk, roughly.
    fn disk_bytes(&self) -> u64;

    /// Stops background work and waits for it, within a time bound. Further calls fail.
    fn close(&self) -> Result<(), EngineError>;
}
