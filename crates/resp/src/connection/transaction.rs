//! A connection's transaction, from `WATCH` to the reply of `EXEC`.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::commands::{Queue, Watch};
use crate::pipeline::deferred::DeferredCommands;

/// The watched keys, queued commands and deferred commands of one connection.
#[derive(Debug, Default)]
pub(crate) struct TransactionState {
    pub(crate) watches: Vec<Watch>,
    /// The commands since `MULTI`.
    pub(crate) queue: Option<Box<Queue>>,
    /// What is left to run for its `EXEC`.
    pub(crate) deferred: Option<Box<DeferredCommands>>,
}

impl TransactionState {
    /// Whether a transaction is being prepared, queued or executed.
    pub(super) fn is_open(&self) -> bool {
        self.queue.is_some() || self.deferred.is_some() || !self.watches.is_empty()
    }

    /// Its part of `RESET`.
    pub(super) fn reset(&mut self) {
        (self.queue, self.watches) = (None, Vec::new());
    }

    /// The keys that it watches, each once, with their databases.
    pub(crate) fn watched_keys(&self) -> impl Iterator<Item = (Option<u8>, &Bytes)> {
        BTreeSet::from_iter(self.watches.iter().map(Watch::place)).into_iter()
    }
}
