//! Limits the commands whose arguments do not show how long they take: queries and JSON paths.
//!
//! Work is measured in bytes read, and other steps count as the bytes that take about as long.
//!
//! **Invariants**
//!
//! 1. A command that exceeds its limit fails. It never replies with what it has found so far.
//! 2. In a database, work counts towards the pages that an execution may read. So a long command
//!    leaves the data thread, and starts again on a worker thread.
//! 3. The free memory is measured as work is done.

use std::cell::Cell;

use crate::btree::pages::PageReader;
use crate::{OUT_OF_MEMORY, Refusal};

/// The work of one command.
pub(crate) const WORK_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The work of a query together with the documents of its results. It suffices for the longest
/// reply.
const WITH_RESULTS_BYTES_MAX: usize = 3584 * 1024 * 1024;

/// The work that counts as one page.
const PAGE_BYTES: usize = 2 * 1024;

/// The work of one command so far.
pub(crate) struct Work {
    reader: PageReader,
    /// The execution is repeated when it reads too many pages.
    is_repeatable: bool,
    bytes: Cell<usize>,
    bytes_max: Cell<usize>,
    is_interrupted: Cell<bool>,
}

impl Work {
    pub(crate) fn new(reader: PageReader, is_repeatable: bool, bytes_max: usize) -> Work {
        Work {
            reader,
            is_repeatable,
            bytes: Cell::new(0),
            bytes_max: Cell::new(bytes_max),
            is_interrupted: Cell::new(false),
        }
    }

    /// Raises the limit, up to [`WORK_BYTES_MAX`].
    pub(crate) fn allow(&self, bytes: usize) {
        self.bytes_max
            .update(|limit| limit.saturating_add(bytes).min(WORK_BYTES_MAX));
    }

    /// Raises the limit for a result of a query, up to [`WITH_RESULTS_BYTES_MAX`].
    pub(crate) fn allow_for_result(&self, bytes: usize) {
        self.bytes_max
            .update(|limit| limit.saturating_add(bytes).min(WITH_RESULTS_BYTES_MAX));
    }

    pub(crate) fn spend(&self, bytes: usize) -> Result<(), Refusal> {
        let before = self.bytes.get();
        self.bytes.set(before.saturating_add(bytes));
        let pages = self.bytes() / PAGE_BYTES - before / PAGE_BYTES;
        if pages > 0 && !self.count_pages(pages) {
            self.is_interrupted.set(true);
        }
        self.check()
    }

    /// False once the command has to stop.
    fn count_pages(&self, pages: usize) -> bool {
        if self.is_repeatable {
            return self.reader.count_as_lent(pages, PAGE_BYTES);
        }
        self.reader.spend(|| pages * PAGE_BYTES);
        !self.reader.is_out_of_memory()
    }

    pub(crate) fn check(&self) -> Result<(), Refusal> {
        if self.is_exceeded() || self.is_interrupted.get() {
            return Err(self.refusal());
        }
        Ok(())
    }

    #[cold]
    fn refusal(&self) -> Refusal {
        if !self.is_exceeded() {
            // Unless memory is the cause, the execution is repeated and no client sees this.
            return OUT_OF_MEMORY.into();
        }
        let limit = self.bytes_max.get() >> 20;
        format!("ERR the command would process more than {limit} MiB: use a narrower query or path")
            .into()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get().min(self.bytes_max.get())
    }

    pub(crate) fn spare_memory(&self) -> usize {
        self.reader.spare_memory()
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.bytes.get() > self.bytes_max.get()
    }
}
