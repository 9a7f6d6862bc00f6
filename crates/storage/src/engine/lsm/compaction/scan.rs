//! Reads the inputs of a merge past the block cache, and hashes each file in the same pass.
//!
//! **Invariant**: a table counts as verified only if the very bytes that gave its entries, with the
//! rest of its file, have its recorded checksum.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, BufReader};
use std::sync::Arc;

use lsm_tree::InternalValue;

use crate::engine::FileId;
use crate::engine::lsm::data_file::TableFile;
use crate::engine::lsm::hashes::Hashing;

const BUFFER_BYTES: usize = 32 * 1024;

/// The entries of a run's tables, one table after the other. It ends after an error.
pub(super) struct RunScan<'a> {
    /// The first one is being read.
    tables: &'a [Arc<TableFile>],
    open: Option<OpenTable>,
    /// What is left of the last block.
    entries: VecDeque<InternalValue>,
    /// Gets each table that was read to its end, and has its checksum.
    verified: &'a RefCell<BTreeSet<FileId>>,
}

struct OpenTable {
    reader: BufReader<Hashing<File>>,
    blocks_left: u64,
}

impl<'a> RunScan<'a> {
    pub(super) fn new(
        tables: &'a [Arc<TableFile>],
        verified: &'a RefCell<BTreeSet<FileId>>,
    ) -> RunScan<'a> {
        RunScan {
            tables,
            open: None,
            entries: VecDeque::new(),
            verified,
        }
    }

    /// Reads the next block of the table, or the rest of its file.
    fn read_on(&mut self, file: &TableFile) -> lsm_tree::Result<()> {
        let table = &file.table;
        let open = match &mut self.open {
            Some(open) => open,
            None => self.open.insert(OpenTable {
                reader: BufReader::with_capacity(
                    BUFFER_BYTES,
                    Hashing::new(File::open(&*table.path)?),
                ),
                blocks_left: table.metadata.data_block_count,
            }),
        };
        if open.blocks_left == 0 {
            // All entries were read, so the caller decides what damage behind them means.
            let is_read = io::copy(&mut open.reader, &mut io::sink()).is_ok();
            if is_read && open.reader.get_ref().checksum() == table.checksum().into_u128() {
                self.verified.borrow_mut().insert(file.id());
            }
            self.open = None;
            self.tables = &self.tables[1..];
            return Ok(());
        }
        open.blocks_left -= 1;
        self.entries = file.read_block(&mut open.reader)?.into();
        Ok(())
    }
}

impl Iterator for RunScan<'_> {
    type Item = lsm_tree::Result<InternalValue>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.entries.is_empty() {
            if let Err(error) = self.read_on(self.tables.first()?) {
                self.tables = &[];
                return Some(Err(error));
            }
        }
        self.entries.pop_front().map(Ok)
    }
}
