//! A view of the engine's tables, and compaction on request, for the lab's experiment on storage.

use std::path::Path;

use bytes::Bytes;
use fjall::AbstractTree;

use super::{EngineError, EngineOptions, FjallEngine, Merger, value_bytes};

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

impl FjallEngine {
    /// As [`FjallEngine::open`], but only [`FjallEngine::compact`] compacts.
    ///
    /// # Errors
    /// As there.
    pub fn open_without_background_compaction(path: &Path) -> Result<FjallEngine, EngineError> {
        FjallEngine::open_compacting(path, &EngineOptions::default(), false)
    }

    /// Takes the steps of compaction that are due, as the background thread does after a flush.
    ///
    /// # Errors
    /// If a table cannot be read or written.
    pub fn compact(&self) -> Result<(), EngineError> {
        self.call(|open| {
            let merger = Merger {
                db: open.db.clone(),
                records: open.records.clone(),
                companion: open.companion.clone(),
                lookups: open.lookups.clone(),
                ingesting: open.ingesting.clone(),
                confirmed: open.confirmed.clone(),
                health: self.health.clone(),
            };
            merger.compact().map(drop)
        })
    }

    /// Reads all tables into memory, in the order in which a lookup asks them.
    ///
    /// # Errors
    /// If a table cannot be read.
    pub fn tables(&self) -> Result<Vec<TableContent>, EngineError> {
        self.call(|open| {
            let version = open.records.tree.current_version();
            let mut tables = Vec::new();
            for (level, runs) in version.iter_levels().enumerate() {
                for table in runs.iter().flat_map(|run| run.iter()) {
                    let mut pairs = Vec::new();
                    for item in table.iter() {
                        let item = item.map_err(fjall::Error::from)?;
                        pairs.push((value_bytes(item.key.user_key), value_bytes(item.value)));
                    }
                    let id = table.id();
                    tables.push(TableContent { id, level, pairs });
                }
            }
            Ok(tables)
        })
    }
}
