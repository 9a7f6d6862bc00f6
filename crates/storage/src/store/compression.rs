//! When flushes begin to [compress](crate::stored) values, and the engine to convert its files.
//!
//! **Invariants**
//!
//! 1. Nothing is compressed or converted before [`Store::allow_compression`], so until then an
//!    older release can open the store.
//! 2. After each start, the flusher calls [`convert`](crate::engine::Compaction::convert) until
//!    that has succeeded once. Only then does it ingest a compressed value.
//! 3. The engine does not convert later runs. So the manifest records the permission first, and the
//!    flushes after a restart compress before the node has learnt the cluster's level. A lost
//!    manifest costs only the space of those flushes.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use super::{Flusher, Store, StoreError};
use crate::engine::{EngineError, Recode};
use crate::stored;

/// How new values are stored in the engine. Both forms are always readable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Compression {
    /// Each value that gains from it is one LZ4 block.
    #[default]
    Lz4,
    /// Values stay plain.
    None,
}

impl Compression {
    pub(super) fn recode(self) -> Recode {
        match self {
            Compression::Lz4 => stored::compress,
            Compression::None => |_| None,
        }
    }
}

/// How far the store is since its start.
#[derive(Default)]
pub(super) struct Conversion {
    is_allowed: AtomicBool,
    /// It changes only under the flusher's lock.
    has_begun: AtomicBool,
}

impl Conversion {
    pub(super) fn allow(&self) {
        self.is_allowed.store(true, Relaxed);
    }

    pub(super) fn is_allowed(&self) -> bool {
        self.is_allowed.load(Relaxed)
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_allowed() && !self.has_begun.load(Relaxed)
    }
}

impl Store {
    /// Says that the cluster has reached [`mds_types::FeatureLevel::FLOOR`].
    pub fn allow_compression(&mut self) {
        self.shared.conversion.allow();
    }
}

impl Flusher {
    /// The caller holds the flusher's lock.
    pub(super) fn begin_conversion(&self) -> Result<(), StoreError> {
        let shared = &*self.shared;
        shared.write_manifest(|_| true)?;
        match shared
            .engine
            .compaction()
            .convert(shared.options.compression.recode())
        {
            // A failed write says nothing about the stored data.
            Err(error @ EngineError::Io(_)) => return Err(error.into()),
            converted => shared.noting_damage(None, converted)?,
        }
        shared.conversion.has_begun.store(true, Relaxed);
        Ok(())
    }

    /// How the engine's new records are stored now.
    pub(super) fn compression(&self) -> Compression {
        if self.shared.conversion.has_begun.load(Relaxed) {
            self.shared.options.compression
        } else {
            Compression::None
        }
    }

    /// What gives the records of a flush their stored form.
    pub(super) fn recode(&self) -> Recode {
        self.compression().recode()
    }
}
