//! A view of the engine's tables, and compaction on request, for the lab's experiment on storage.

use std::path::Path;
use std::time::Instant;

use bytes::Bytes;

use super::compaction::Next;
use super::version::level_of;
use super::{EngineError, EngineOptions, LsmEngine};

/// An SSTable with its content.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableContent {
    /// The name of its file.
    pub id: u64,
    /// Its level. Flushes write to level 0.
    pub level: usize,
    /// Keys and values in key order. For a value that is stored apart, its address.
    pub pairs: Vec<(Bytes, Bytes)>,
}

impl LsmEngine {
    /// As [`LsmEngine::open`], but only [`LsmEngine::compact`] compacts.
    ///
    /// # Errors
    /// As there.
    pub fn open_without_background_compaction(path: &Path) -> Result<LsmEngine, EngineError> {
        LsmEngine::open_idle(path, &EngineOptions::default())
    }

    /// Takes the steps of compaction that are due, as the background thread does after a flush.
    /// The engine must have been opened without that thread.
    ///
    /// # Errors
    /// If a table cannot be read or written.
    pub fn compact(&self) -> Result<(), EngineError> {
        // No time passes, so the same runs always give the same tables.
        let now = Instant::now();
        let mut compactor = self.compactor()?;
        self.change(|_| {
            while compactor.turn(now)? == Next::Continue {}
            Ok(())
        })
    }

    /// Reads all tables into memory, in the order in which a lookup asks them.
    ///
    /// # Errors
    /// If a table cannot be read.
    pub fn tables(&self) -> Result<Vec<TableContent>, EngineError> {
        self.call(|open| {
            let version = open.tree.version();
            let mut tables = Vec::new();
            for (index, run) in version.runs.iter().enumerate().rev() {
                let level = level_of(index);
                for table in run.iter().map(|file| &file.table) {
                    let mut pairs = Vec::new();
                    for item in table.iter() {
                        let item = item?;
                        pairs.push((
                            Bytes::from_owner(item.key.user_key),
                            Bytes::from_owner(item.value),
                        ));
                    }
                    let id = table.id();
                    tables.push(TableContent { id, level, pairs });
                }
            }
            Ok(tables)
        })
    }
}
