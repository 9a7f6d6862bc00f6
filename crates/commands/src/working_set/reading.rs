//! The pages of commands that only read, and that run outside a sequencer or a Paxos round.

use super::WorkingSet;
use crate::{LocalPages, PageCache};

/// Where such commands get the pages that were not placed.
pub struct PageSources {
    /// It is asked first, and gets the pages that were placed or are local.
    pub cache: Option<PageCache>,
    /// Only a worker thread may use them.
    pub local: Option<LocalPages>,
    /// The most pages that these two lend.
    pub pages_max: usize,
    /// Commands are stopped once [`WorkingSet::page_bytes_read`] exceeds this.
    pub bytes_max: usize,
}

impl WorkingSet {
    /// Sets the sources of pages, and the memory limit of their cache.
    pub fn read_pages_from(&mut self, sources: PageSources) {
        if let Some(cache) = &sources.cache {
            self.limit_memory(cache);
        }
        self.reader.set_sources(sources);
    }

    /// The size of the pages that commands have read, whether placed or lent.
    pub fn page_bytes_read(&self) -> usize {
        self.reader.read_bytes()
    }
}
