//! `FLUSHDB` within a transaction or a script. Its cost does not depend on the database's size.
//!
//! **Invariants**
//!
//! 1. After a flush, commands find no key and no search index from before it.
//! 2. The results have no tombstones for these. The caller stores the flush and the results in one
//!    step.
//! 3. A rollback to an earlier savepoint undoes the flush.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::{Cell, Found, Source, WorkingSet};
use crate::args::{Args, SYNTAX_ERROR};
use crate::btree::pages::is_page;
use crate::search::{Catalog, KeyPage, is_index_key};
use crate::{Refusal, Reply};

const NEEDS_DATABASE: &str = "ERR a script can call FLUSHDB only on the single-Redis port";

/// What a flush counts for in [`WorkingSet::take_extra_steps`], for each key of the working set.
const WORK_BYTES_PER_CELL: usize = 128;

/// What a rollback of the first flush restores, and the `FLUSHALL` that it takes back.
#[derive(Debug)]
pub(super) struct BeforeFlush {
    source: Option<Rc<dyn Source>>,
    catalog: Option<Arc<Catalog>>,
    flushall: Option<u64>,
}

/// A database without keys.
#[derive(Debug)]
struct Empty;

impl Source for Empty {
    fn find(&self, _key: &Bytes) -> Option<Option<Found>> {
        Some(None)
    }

    fn documents_from(&self, _key: &[u8]) -> Option<KeyPage> {
        Some(KeyPage::default())
    }
}

/// Checks the options of `FLUSHDB` or `FLUSHALL`.
///
/// # Errors
/// The error reply.
pub fn check_flush(words: &[Bytes]) -> Result<(), Refusal> {
    match words.len() {
        1 => Ok(()),
        2 if words.is(1, "ASYNC") || words.is(1, "SYNC") => Ok(()),
        _ => Err(SYNTAX_ERROR.into()),
    }
}

impl WorkingSet {
    /// Deletes all keys and search indexes of the database, perhaps for the `FLUSHALL` with an ID.
    ///
    /// # Errors
    /// The error reply. Nothing has changed then.
    pub fn flush(&mut self, flushall: Option<u64>) -> Result<Reply, Refusal> {
        self.begin_write(|| false)?;
        self.require_sequencer().map_err(|_| NEEDS_DATABASE)?;
        let before = self.before_flush.get_or_insert(BeforeFlush {
            source: self.source.replace(Rc::new(Empty)),
            catalog: self.search.found.take(),
            flushall,
        });
        before.flushall = before.flushall.or(flushall);
        self.keys_found = 0;
        for index in 0..self.cells.len() {
            let entry = self.cells.get_index(index);
            if entry.is_some_and(|(key, _)| !is_page(key) || is_index_key(key)) {
                let cell = self.cell_at(index);
                *cell = Cell {
                    saved_in: cell.saved_in,
                    ..Cell::default()
                };
            }
        }
        self.work_bytes += WORK_BYTES_PER_CELL * self.cells.len();
        self.changes += 1;
        Ok(Reply::Ok)
    }

    /// Whether a command has flushed the database.
    pub fn is_flushed(&self) -> bool {
        self.before_flush.is_some()
    }

    /// The ID of the `FLUSHALL` that has flushed the database.
    pub fn flushall(&self) -> Option<u64> {
        self.before_flush.as_ref()?.flushall
    }

    /// Completes a rollback to a savepoint from before any flush.
    pub(super) fn undo_flush(&mut self) {
        let Some(before) = self.before_flush.take() else {
            return;
        };
        self.source = before.source;
        self.search.found = before.catalog;
    }
}
