//! Checks the tables that a merge reads, for the damage that passes the checksums of their blocks.
//!
//! A merge gives whatever it reads a new, valid table, in which no scrub could find the damage.
//! fjall does not tell beforehand which tables it will merge, so they are checked afterwards, while
//! their files still exist.
//!
//! **Invariant**: once a merged table has lowered the engine's [`Trust`], a cell keeps it low after
//! each restart. Only a salvage, which replaces the engine's directory, removes that cell.
//!
//! ```text
//! merged-damage   cell of: 1 if the engine is doubtful, or 2 if it is unusable
//! ```

use std::collections::HashSet;
use std::fs::File;
use std::path::Path;

use fjall::AbstractTree;
use lsm_tree::Table;
use mds_disk::RealDisk;
use mds_disk::cell::{CellError, DurableCell};

use super::checksums::{check_content, check_links};
use super::data_file::DataFile;
use super::hashes::hash_to_end;
use super::merge::Merger;
use super::{EngineError, Health};
use crate::engine::Trust;

const CELL: &str = "merged-damage";
const DOUBTFUL: u8 = 1;
const UNUSABLE: u8 = 2;

impl Merger {
    /// fjall reads the links of all tables in each merge, and panics at one that is damaged.
    pub(super) fn check_all_links(&self) -> Result<(), EngineError> {
        let version = self.records.tree.current_version();
        let exists = |id| version.blob_files.get(id).is_some();
        for table in version.iter_tables() {
            match check_links(table, &exists) {
                Err(error) if error.is_damage() => return Err(error),
                // The merge handles a shortage, if it meets it too.
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks those of the tables that are no longer in the current version.
    pub(super) fn check_replaced<'a>(
        &self,
        before: impl Iterator<Item = &'a Table>,
    ) -> Result<(), EngineError> {
        let version = self.records.tree.current_version();
        let kept: HashSet<u64> = version.iter_tables().map(Table::id).collect();
        for table in before.filter(|table| !kept.contains(&table.id())) {
            if self.health.is_closing() {
                break;
            }
            // The page cache has what the merge has read.
            let hashed = File::open(&*table.path).and_then(hash_to_end);
            if hashed.is_ok_and(|checksum| checksum == table.checksum().into_u128()) {
                continue;
            }
            let checked = check_content(&DataFile::Table(table), &self.confirmed, &self.health);
            if let Err(error) = checked {
                tracing::warn!(%error, table = table.id(), "a merged table has failed its check");
                self.save_trust()?;
            }
        }
        Ok(())
    }

    fn save_trust(&self) -> Result<(), EngineError> {
        let code = match self.health.trust() {
            // The damage was in a part that a merge does not read, such as the index.
            Trust::Full => return Ok(()),
            Trust::Doubtful => DOUBTFUL,
            Trust::Unusable => UNUSABLE,
        };
        let disk = RealDisk::new(self.records.path().to_owned());
        let written = DurableCell::new(CELL).write(&disk, &[code]);
        written.map_err(|error| EngineError::Stopped(error.to_string()))
    }
}

/// Lowers the trust in an engine that has merged a damaged table before this start.
pub(super) fn restore_trust(keyspace: &Path, health: &Health) -> Result<(), EngineError> {
    match DurableCell::new(CELL).read(&RealDisk::new(keyspace.to_owned())) {
        Ok(None) => {}
        Ok(Some(code)) if code == [DOUBTFUL] => health.note_doubt(),
        Err(CellError::Io { source, .. }) => return Err(source.into()),
        Ok(Some(_)) | Err(_) => {
            let what = "compaction has merged a table that had the blocks of another";
            health.note_misplaced_blocks(what.to_owned());
        }
    }
    Ok(())
}
